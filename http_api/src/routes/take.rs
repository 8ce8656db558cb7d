//! `/v1/kv/take`: takes jobs from a queue, and waits if it has none.
//!
//! A waiting request holds no transaction. Each attempt is a new one, because a `take` sees only the rows that
//! were committed before its transaction began.
use super::params::{ENC, IDEMPOTENCY};
use super::txn::TXN_ERRORS;
use super::{HandlerResult, json_rows};
use crate::error::Problem;
use crate::gate::body::Body;
use crate::gate::call::{Call, read_duration, read_wait};
use crate::json::bytes::BytesOut;
use crate::json::reply::{Decimal, user_part};
use crate::json::take::{TakeBody, TakeOut};
use crate::json::txn::id;
use crate::json::txn::request::{StepIn, TakeStep};
use crate::json::txn::row::{KvRow, RowStyle};
use crate::limits::max_waiting_takes;
use crate::operation::{
    Audience, BodyKind, Content, Operation, ParamType, Reply, Verb, query, schema,
};
use crate::services::txn::idempotency;
use crate::services::txn::steps::{Steps, check_size};
use actix_web::{HttpRequest, HttpResponse, web};
use std::time::Duration;
use troupe_actors::client::kv_service::Waiter;
use troupe_config::units::duration;
use troupe_types::txn::TxnRow;
use troupe_types::txn::session::{
    Idempotency, OneShot, SessionReply, SessionRequest, TakeStop, TxnId, TxnOp, TxnOpResult,
    TxnSettings,
};
use troupe_types::{Key, KeyRange, Moment, Timestamp, to_millis};

/// How long a client that has hung up may keep its place.
const CHECK_CLIENT: Duration = Duration::from_secs(1);

pub const OPERATIONS: &[Operation] = &[Operation {
    verb: Verb::Post,
    path: "/v1/kv/take",
    name: "kv_take",
    tag: "kv",
    summary: "Take jobs from a queue",
    about: "Deletes and returns the first rows of a range that no transaction has locked, like a `take` step. \
            If there are none, it waits up to `wait` for the first. A lost response loses the rows, unless the \
            request has `hold` or an Idempotency-Key.",
    params: &[
        query(
            "wait",
            ParamType::Duration,
            "How long to wait for a row, up to `limits.deadline-max`. `timeout` applies to each attempt. Default: 0s.",
        ),
        ENC,
        IDEMPOTENCY,
    ],
    body: BodyKind::Json,
    takes: Content::Json(schema::<TakeBody>),
    replies: &[Reply::json::<TakeOut>(200, "The rows; there may be none.")],
    errors: TXN_ERRORS,
    curl: "curl 'localhost:20180/v1/kv/take?wait=1s' -d '{\"prefix\":\"jobs/\"}'",
    writes: true,
    data: true,
    audience: Audience::Users,
    route: || web::to(take),
}];

/// What becomes of the rows.
enum Mode {
    Delete(Option<Idempotency>),
    /// In an interactive transaction with this idle time.
    Hold(Duration),
}

struct Take<'a> {
    call: &'a Call,
    range: KeyRange,
    limit: u32,
    mode: Mode,
}

/// The result of an attempt.
struct Taken {
    rows: Vec<TxnRow>,
    stopped_by: TakeStop,
    next: Option<Key>,
    txn: Option<TxnId>,
    version: Option<Timestamp>,
    repeated: bool,
}

async fn take(request: HttpRequest, call: Call, body: Body) -> HandlerResult {
    let idempotency = idempotency::of_request(&request, &body.0)?;
    let wait = call.query.get("wait").map_or(Ok(Duration::ZERO), |text| read_wait("wait", text))?;
    let wait = at_most("wait", wait, call.state.parts.config.limits.deadline_max)?;
    let (enc, body) = (call.enc()?.or_auto(), call.json::<TakeBody>(body).await?);
    let taken = Take::new(&call, body, idempotency)?.within(wait).await?;
    let Taken { rows, stopped_by, next, txn, version, repeated } = taken;
    let style = RowStyle { enc, keys_only: false, now: call.service().cluster_time() };
    let show = move |rows: Vec<TxnRow>| TakeOut {
        items: rows.into_iter().map(|row| KvRow::new(row, style)).collect(),
        stopped_by,
        next_start: next.map(|next| BytesOut::key(user_part(&next), enc)),
        txn: txn.as_ref().map(id::format),
        version: version.map(|ts| Decimal(ts.get())),
        repeated,
    };
    json_rows(&call, HttpResponse::Ok(), rows, show).await
}

fn at_most(name: &str, given: Duration, max: Duration) -> Result<Duration, Problem> {
    if given <= max {
        return Ok(given);
    }
    let max = duration::to_text(max);
    Err(Problem::bad_parameter(name, format!("`{name}` must be at most {max}")).with("max", max))
}

fn unexpected() -> Problem {
    Problem::internal("unexpected reply to a take")
}

impl Mode {
    fn new(call: &Call, hold: Option<&str>, key: Option<Idempotency>) -> Result<Self, Problem> {
        let Some(hold) = hold else { return Ok(Self::Delete(key)) };
        if key.is_some() {
            let detail =
                "with `hold`, omit Idempotency-Key: if the response is lost, the rows come back";
            return Err(Problem::bad_parameter("hold", detail));
        }
        if call.keyspace != 0 {
            let detail =
                "`hold` needs an interactive transaction, and those exist only in keyspace 0";
            return Err(Problem::bad_parameter("hold", detail));
        }
        let max = call.state.parts.config.limits.txn_idle_max;
        at_most("hold", read_duration("hold", hold)?, max).map(Self::Hold)
    }
}

impl<'a> Take<'a> {
    fn new(call: &'a Call, body: TakeBody, key: Option<Idempotency>) -> Result<Self, Problem> {
        let TakeBody { prefix, start, end, limit, hold } = body;
        let mut steps =
            Steps::read(call, vec![StepIn::Take(TakeStep { prefix, start, end, limit })])?;
        check_size(call, &[], &[&steps])?;
        let Some(TxnOp::Take { range, limit }) = steps.ops.pop() else { return Err(unexpected()) };
        Ok(Self { call, range, limit, mode: Mode::new(call, hold.as_deref(), key)? })
    }

    async fn within(&self, wait: Duration) -> Result<Taken, Problem> {
        let (call, state) = (self.call, &self.call.state);
        let until = state.parts.env.now().after(wait);
        let mut taken = self.attempt(wait.is_zero()).await?;
        if wait.is_zero() || taken.is_final() {
            return Ok(taken);
        }
        let Ok(_place) = state.waiting_takes.try_acquire() else {
            let max = max_waiting_takes(&state.parts.config);
            return Err(state.admission.refuse("waiting takes", max as u64));
        };
        let mut waiter = call.service().waiter(self.range.clone(), &call.options())?;
        while self.wait(&mut waiter, taken.stopped_by, until).await? {
            taken = self.attempt(false).await?;
            if taken.is_final() {
                return Ok(taken);
            }
        }
        drop(waiter);
        self.attempt(true).await
    }

    /// Waits for the next attempt. Returns `false` if it must be the last.
    async fn wait(
        &self,
        waiter: &mut Waiter,
        last: TakeStop,
        until: Moment,
    ) -> Result<bool, Problem> {
        let (call, env) = (self.call, &self.call.state.parts.env);
        let (began, options, mut stopping) =
            (env.now(), call.options(), call.state.stopping.subscribe());
        let has_hung_up = || call.connection.upgrade().is_some_and(|it| it.has_hung_up());
        let hang_up = async {
            while !has_hung_up() {
                env.spawner.sleep(CHECK_CLIENT).await;
            }
        };
        let ready = tokio::select! {
            biased;
            _ = stopping.wait_for(|is_stopping| *is_stopping) => None,
            () = hang_up => None,
            ready = env.within(until, waiter.ready(last, &options)) => ready,
        };
        let waited = &call.context.waited;
        waited.set(waited.get() + env.now().since(began));
        // A handler outlives its client, and would take a job that nobody receives.
        if has_hung_up() {
            let detail =
                "nothing was taken, because the client has closed its side of the connection";
            return Err(Problem::bad_parameter("wait", detail));
        }
        Ok(ready.transpose()?.is_some() && env.now() < until)
    }

    /// Only the last attempt may record an empty result under the idempotency key.
    async fn attempt(&self, is_last: bool) -> Result<Taken, Problem> {
        let (service, options) = (self.call.service(), self.call.options());
        let ops = vec![TxnOp::Take { range: self.range.clone(), limit: self.limit }];
        let idempotency = match &self.mode {
            Mode::Delete(idempotency) => idempotency.clone(),
            Mode::Hold(idle) => return self.hold(ops, *idle).await,
        };
        let request = OneShot { then: ops, idempotency, ..OneShot::default() };
        let outcome = match is_last {
            true => service.txn_once(request, &options).await?,
            false => service.txn_once_if_taken(request, &options).await?,
        };
        let taken = Taken::of(outcome.results)?;
        let version = (!taken.rows.is_empty()).then_some(outcome.commit_ts);
        Ok(Taken { version, repeated: outcome.repeated, ..taken })
    }

    async fn hold(&self, ops: Vec<TxnOp>, idle: Duration) -> Result<Taken, Problem> {
        let ask = async |request| self.call.service().session(request, &self.call.options()).await;
        let (settings, idle_ms) = (TxnSettings::default(), to_millis(idle).max(1));
        let SessionReply::State(state) = ask(SessionRequest::Begin { settings, idle_ms }).await?
        else {
            return Err(unexpected());
        };
        let taken = match ask(SessionRequest::Ops { id: state.id, ops }).await {
            Ok(SessionReply::Results(results)) => Taken::of(results),
            Ok(_) => Err(unexpected()),
            Err(error) => Err(error.into()),
        };
        if taken.as_ref().is_ok_and(Taken::is_final) {
            return taken.map(|taken| Taken { txn: Some(state.id), ..taken });
        }
        // If this fails, the transaction expires.
        let _ = ask(SessionRequest::Rollback { id: state.id }).await;
        taken
    }
}

impl Taken {
    fn of(mut results: Vec<TxnOpResult>) -> Result<Self, Problem> {
        let Some(TxnOpResult::Taken { rows, stopped_by, next }) = results.pop() else {
            return Err(unexpected());
        };
        Ok(Self { rows, stopped_by, next, txn: None, version: None, repeated: false })
    }

    fn is_final(&self) -> bool {
        self.repeated || !self.rows.is_empty()
    }
}
