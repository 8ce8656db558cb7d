//! Watches of the users' keys, which etcd's clients find under `/troupe/kv/` and `/troupe/raw/`. Revisions are timestamps.
//!
//! A client resumes after the revision of its last event, so a response never ends within a commit.
use super::draft::COMPACTED;
use crate::call::Client;
use crate::proto::etcdserverpb::{WatchCreateRequest, WatchResponse};
use crate::proto::mvccpb::event::EventType;
use crate::proto::mvccpb::{Event, KeyValue};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Semaphore, mpsc};
use troupe_actors::client::access::Caller;
use troupe_actors::client::kv_service::{
    CallOptions, ServiceError, Watch, WatchEvents, WatchOptions,
};
use troupe_actors::client::memory::MemoryShare;
use troupe_types::changes::{Change, ChangeId};
use troupe_types::key::{PREFIX_LEN, prefix_end, raw_key, txn_key};
use troupe_types::raw_value::RawValue;
use troupe_types::{Code, Footprint, Key, KeyRange, Timestamp};

const KV: &[u8] = b"/troupe/kv/";
const RAW: &[u8] = b"/troupe/raw/";
const PROGRESS_INTERVAL: Duration = Duration::from_secs(5);
/// How often a watch checks whether a commit has ended. The hub does not wake it if the commit's
/// remaining changes belong to other watches.
const COMMIT_CHECK_INTERVAL: Duration = Duration::from_millis(100);
/// How often a watch that has lost its history checks whether the drop has ended.
const DROP_CHECK_INTERVAL: Duration = Duration::from_millis(500);
/// About what a watch and its task take.
const WATCH_BYTES: usize = 4 << 10;
const MAX_COMMIT_BYTES: u64 = 64 << 20;

/// Returns whether `key` stands for a user's key.
pub(super) fn is_reserved(key: &[u8]) -> bool {
    key.starts_with(KV) || key.starts_with(RAW)
}

/// Returns the stored keys that `request` selects, if they are the users'.
pub(super) fn user_keys(request: &WatchCreateRequest) -> Option<KeyRange> {
    let prefix = [KV, RAW].into_iter().find(|prefix| request.key.starts_with(prefix))?;
    let stored = |key: &[u8]| if prefix == KV { txn_key } else { raw_key }(0, &key[prefix.len()..]);
    let start = stored(&request.key);
    let end = match &request.range_end[..] {
        [] => return Some(KeyRange::single(&start)),
        end if end.starts_with(prefix) => stored(end),
        end if end == [0] || end > prefix => prefix_end(&stored(prefix)),
        _ => start.clone(),
    };
    Some(KeyRange::new(start, end))
}

/// A response, with the memory that it holds. One without events reports progress.
pub(super) struct Update {
    pub response: WatchResponse,
    /// Whether the client expects it.
    pub is_wanted: bool,
    _memory: Arc<MemoryShare>,
}

pub(super) struct UserWatch {
    client: Rc<Client>,
    request: WatchCreateRequest,
    watch: Watch,
    options: CallOptions,
    /// The changes of a commit that has not been read in full.
    pending: Vec<Change>,
    _place: Arc<MemoryShare>,
}

fn busy(full: String) -> ServiceError {
    ServiceError::new(Code::ServerBusy, full)
}

impl UserWatch {
    pub(super) async fn start(
        client: &Rc<Client>,
        request: WatchCreateRequest,
        range: KeyRange,
    ) -> Result<Self, ServiceError> {
        if range.is_empty() {
            return Err(ServiceError::new(Code::BadRange, "the range is empty"));
        }
        let (call, place) = (client.begin(None)?, client.shared.etcd.user_watchers.share());
        if let Caller::User(account) = &call.options.caller {
            account.charge_memory(&place);
        }
        place
            .grow((WATCH_BYTES + 4 * prost::Message::encoded_len(&request)) as u64)
            .map_err(busy)?;
        let from = (request.start_revision > 0)
            .then(|| ChangeId { ts: Timestamp(request.start_revision as u64), key: Key::new() });
        let watch = call
            .service()
            .watch(
                WatchOptions { range, from, with_old: request.prev_kv, with_rows: false },
                &call.options,
            )
            .await?;
        let options = CallOptions { memory: client.charge(0), ..call.options.clone() };
        Ok(Self {
            client: client.clone(),
            request,
            watch,
            options,
            pending: Vec::new(),
            _place: place,
        })
    }

    pub(super) fn response(&self) -> WatchResponse {
        let header = Some(self.client.etcd_header(self.watch.resolved().get() as i64));
        WatchResponse { header, watch_id: self.request.watch_id, ..Default::default() }
    }

    /// Sends updates until the stream closes or the watch fails. A transient error ends the whole
    /// stream, because clients then resume it by themselves.
    pub(super) async fn run(
        mut self,
        updates: mpsc::Sender<Result<Update, ServiceError>>,
        slow_turns: Rc<Semaphore>,
    ) {
        let mut reported_at = self.client.shared.env().now();
        loop {
            let wait =
                if self.pending.is_empty() { PROGRESS_INTERVAL } else { COMMIT_CHECK_INTERVAL };
            self.watch.ready(wait).await;
            while let Some(pause) = self.pause() {
                self.client.shared.env().spawner.sleep(pause).await;
            }
            let turn = if self.watch.is_behind() { slow_turns.acquire().await.ok() } else { None };
            // Only a few watches of a stream at a time may hold events that its client has not read.
            let Ok(place) = updates.reserve().await else { return };
            let response = match self.next().await {
                Ok(events) => WatchResponse { events, ..self.response() },
                Err(error) => {
                    // The cancellation may wait, and must not hold up the stream's other watches.
                    drop((place, turn));
                    return drop(updates.send(Box::pin(self.cancellation(error)).await).await);
                }
            };
            let (now, memory) = (self.client.shared.env().now(), self.client.charge(0));
            let is_due =
                self.request.progress_notify && now.since(reported_at) >= PROGRESS_INTERVAL;
            let is_wanted = is_due || !response.events.is_empty();
            reported_at = if is_wanted { now } else { reported_at };
            self.options.memory.hold(self.pending.footprint());
            memory.hold(prost::Message::encoded_len(&response) as u64);
            place.send(Ok(Update { response, is_wanted, _memory: memory }));
        }
    }

    /// Returns how long to wait before checking again, if the user is over its limit on bytes.
    fn pause(&self) -> Option<Duration> {
        let Ok(Caller::User(account)) = self.client.caller() else { return None };
        Some(account.pause(self.client.shared.env().now()).min(PROGRESS_INTERVAL))
            .filter(|it| !it.is_zero())
    }

    async fn next(&mut self) -> Result<Vec<Event>, ServiceError> {
        self.options.caller = self.client.caller()?;
        let WatchEvents::Changes(changes, resolved) = self.watch.next(&self.options).await? else {
            return Ok(Vec::new());
        };
        self.pending.extend(changes);
        let bytes = self.pending.footprint();
        if bytes > MAX_COMMIT_BYTES {
            return Err(ServiceError::new(
                Code::TooLarge,
                "a commit is too large for one response; use GET /v1/watch",
            ));
        }
        self.options.memory.resize(bytes).map_err(busy)?;
        let incomplete =
            self.pending.split_off(self.pending.partition_point(|it| it.id.ts <= resolved));
        let complete = std::mem::replace(&mut self.pending, incomplete);
        // A filter has the number of the kind of event that it excludes.
        Ok(complete
            .iter()
            .map(|it| self.event(it))
            .filter(|it| !self.request.filters.contains(&it.r#type))
            .collect())
    }

    fn event(&self, change: &Change) -> Event {
        let prefix = if self.request.key.starts_with(KV) { KV } else { RAW };
        let key: Key = [prefix, &change.id.key[PREFIX_LEN..]].concat().into();
        let record = |value: Option<&RawValue>| KeyValue {
            key: key.clone(),
            value: value.map(|it| it.value.clone()).unwrap_or_default(),
            ..Default::default()
        };
        Event {
            r#type: if change.new.is_some() { EventType::Put } else { EventType::Delete }.into(),
            kv: Some(KeyValue {
                mod_revision: change.id.ts.get() as i64,
                ..record(change.new.as_ref())
            }),
            prev_kv: change
                .previous()
                .filter(|_| self.request.prev_kv)
                .map(|old| record(Some(old))),
        }
    }

    /// Returns the last update of a watch that has failed with `error`, unless its client should resume it.
    async fn cancellation(mut self, error: ServiceError) -> Result<Update, ServiceError> {
        self.pending = Vec::new();
        self.options.memory.hold(0);
        // Only a `compact_revision` makes etcd's clients report an error, after which their users list again.
        let (compact_revision, cancel_reason) = match error.code {
            code if code.is_retryable() => return Err(error),
            Code::SnapshotGone => (self.fresh_revision().await?, COMPACTED.to_owned()),
            Code::TooLarge => (self.fresh_revision().await?, error.to_string()),
            _ => (0, error.to_string()),
        };
        let response =
            WatchResponse { canceled: true, compact_revision, cancel_reason, ..self.response() };
        Ok(Update { response, is_wanted: true, _memory: self.options.memory })
    }

    /// Waits for a revision from which a new watch succeeds. The safe point would not do: it keeps
    /// moving, and a drop may follow it.
    async fn fresh_revision(&self) -> Result<i64, ServiceError> {
        let (env, limits) = (self.client.shared.env(), &self.client.shared.parts.config.limits);
        loop {
            let deadline = env.now().after(limits.deadline_default);
            let options = CallOptions { deadline, ..self.options.clone() };
            if let Some(ts) = self.watch.fresh_start(&options).await? {
                return Ok(ts.next().get() as i64);
            }
            env.spawner.sleep(DROP_CHECK_INTERVAL).await;
        }
    }
}
