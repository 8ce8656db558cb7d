//! Answers the gets of a batch at once, without a task for any of them. Those for one Region
//! share a call and a snapshot.
//!
//! Only the usual case is served here: a few small rows that are in the leader's memory and not
//! locked. Any other get is handed back unchanged, so `read` and `raw` alone decide what a client sees of it.
use super::batch::Answer;
use super::context::{RegionCall, may_read_at_once, target_of};
use super::record::{Record, Subject};
use super::{Method, Request, Response, raw, read};
use crate::call::Client;
use crate::proto::kvrpcpb::{
    BatchGetRequest, BatchGetResponse, Context, GetRequest, IsolationLevel, RawGetRequest,
};
use crate::view::View;
use bytes::Bytes;
use futures::FutureExt;
use std::rc::Rc;
use troupe_types::Timestamp;
use troupe_types::txn::TxnValue;

/// Other work on the thread waits meanwhile, so a wave gets at most this many keys at once.
const MAX_KEYS: usize = 128;

/// A `Get`, a `BatchGet` or a `RawGet`.
struct Get<'a> {
    /// Its place in the list of requests.
    index: usize,
    context: &'a Context,
    keys: &'a [Bytes],
    version: u64,
    needs_commit_ts: bool,
    is_batch: bool,
    is_raw: bool,
}

impl<'a> Get<'a> {
    fn of(index: usize, request: &'a Request) -> Option<Self> {
        let (context, keys, version, needs_commit_ts) = match request {
            Request::Get(it) => {
                (&it.context, std::slice::from_ref(&it.key), it.version, it.need_commit_ts)
            }
            Request::BatchGet(it) => (&it.context, &it.keys[..], it.version, it.need_commit_ts),
            Request::RawGet(it) if raw::check_family(&it.cf).is_ok() => {
                (&it.context, std::slice::from_ref(&it.key), 0, false)
            }
            _ => return None,
        };
        let (context, is_batch) = (context.as_ref()?, matches!(request, Request::BatchGet(_)));
        let is_raw = matches!(request, Request::RawGet(_));
        let is_usual = context.isolation_level() == IsolationLevel::Si
            && !(context.replica_read || context.stale_read)
            // They matter only to a get that meets a lock, but the context is copied.
            && context.resolved_locks.len() <= read::MAX_KNOWN_TRANSACTIONS
            && context.committed_locks.is_empty();
        is_usual.then_some(Self {
            index,
            context,
            keys,
            version,
            needs_commit_ts,
            is_batch,
            is_raw,
        })
    }

    /// Returns the fields of the context that matter to a usual get.
    fn route(&self) -> impl Ord + use<> {
        let Context { region_id, region_epoch, api_version, keyspace_id, cluster_id, .. } =
            *self.context;
        let version = region_epoch.map(|it| it.version);
        (self.is_raw, region_id, version, api_version, keyspace_id, cluster_id)
    }

    fn subject(&self) -> Subject {
        let plain = match self {
            Self { is_raw: true, .. } => RawGetRequest::SUBJECT,
            Self { is_batch: true, .. } => BatchGetRequest::SUBJECT,
            _ => GetRequest::SUBJECT,
        };
        Subject { start_ts: Timestamp(self.version), ..plain }
    }

    fn response(&self, values: Vec<TxnValue>, view: View) -> Response {
        let mut pairs = read::pairs(values, view, self.needs_commit_ts);
        if self.is_batch {
            Response::BatchGet(BatchGetResponse { pairs, ..Default::default() })
        } else {
            Response::Get(read::get_response(pairs.pop()))
        }
    }
}

/// Moves the gets that it can answer at once from `requests` to `answers`.
pub(super) fn answer_at_once(
    client: &Rc<Client>,
    requests: &mut Vec<(usize, Request)>,
    answers: &mut Vec<Answer>,
) {
    let mut room = MAX_KEYS;
    let all = requests.iter().enumerate().filter_map(|(index, (_, it))| Get::of(index, it));
    let fits =
        |get: &Get<'_>| room.checked_sub(get.keys.len().max(1)).map(|it| room = it).is_some();
    let mut gets = Vec::from_iter(all.filter(fits));
    if gets.is_empty() || !client.caller().is_ok_and(|it| may_read_at_once(&it)) {
        return;
    }
    gets.sort_by_key(Get::route);
    let mut is_answered = vec![false; requests.len()];
    for group in gets.chunk_by(|a, b| a.route() == b.route()) {
        read_group(client, group, |get, response| {
            is_answered[get.index] = true;
            answers.push((requests[get.index].0, Some(response)));
        });
    }
    let mut is_answered = is_answered.into_iter();
    requests.retain(|_| is_answered.next() != Some(true));
}

/// Calls `answer` for some of `gets`, which have the same route.
fn read_group(
    client: &Rc<Client>,
    gets: &[Get<'_>],
    mut answer: impl FnMut(&Get<'_>, Response),
) -> Option<()> {
    let mut call = client.try_begin(None).ok()?;
    let record = Record::begin(&mut call, gets[0].subject());
    let kind = if gets[0].is_raw { RawGetRequest::KIND } else { GetRequest::KIND };
    let entered = RegionCall::enter(call, gets[0].context.clone(), kind);
    let call = entered.now_or_never()?.ok().filter(|it| !it.seems_fenced)?;
    let responses = if gets[0].is_raw { read_raw(&call, gets) } else { read_txn(&call, gets) };
    // Those with the method of the first, and the others.
    let mut answered = [0, 0];
    for (get, response) in gets.iter().zip(responses?) {
        if let Some(response) = response {
            answer(get, response);
            answered[usize::from(get.is_batch != gets[0].is_batch)] += 1;
        }
    }
    let other = if gets[0].is_batch { GetRequest::SUBJECT } else { BatchGetRequest::SUBJECT };
    record.end_gets(&call, answered[0], Subject { requests: answered[1], ..other });
    Some(())
}

fn read_raw(call: &RegionCall, gets: &[Get<'_>]) -> Option<Vec<Option<Response>>> {
    let keys = call.keys(gets.iter().flat_map(|get| get.keys).cloned().collect()).ok()?;
    let rows = call.service().raw_gets_at_once(target_of(&call.context), keys, &call.options);
    Some(rows.into_iter().map(|row| row.map(raw::get_response).map(Response::RawGet)).collect())
}

fn read_txn(call: &RegionCall, gets: &[Get<'_>]) -> Option<Vec<Option<Response>>> {
    let stored = |get: &Get<'_>| Some((call.keys(get.keys.to_vec()).ok()?, Timestamp(get.version)));
    let reads = gets.iter().map(stored).collect::<Option<_>>()?;
    let found =
        call.service().external_gets_at_once(target_of(&call.context), reads, &call.options);
    Some(gets.iter().zip(found).map(|(get, it)| Some(get.response(it?, call.view()))).collect())
}
