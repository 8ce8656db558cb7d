//! Watchers read this node's copy of the log. One that falls behind it is cancelled, as in etcd.
use super::draft::COMPACTED;
use super::keys::is_in;
use super::store::MetaCopy;
use super::user_watch::{Update, UserWatch, user_keys};
use super::wake::Follower;
use crate::call::Client;
use crate::exchange::{Exchange, busy};
use crate::proto::etcdserverpb::watch_request::RequestUnion;
use crate::proto::etcdserverpb::*;
use crate::proto::mvccpb::Event;
use futures::FutureExt;
use futures::future::{AbortHandle, abortable};
use prost::Message;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
use tokio::sync::{Semaphore, mpsc};
use tonic::Status;
use troupe_actors::client::kv_service::ServiceError;
use troupe_actors::client::memory::MemoryShare;

/// Limits for one stream.
const MAX_REQUEST_BYTES: usize = 16 << 10;
const MAX_UPDATES: usize = 8;
/// The id in a response that concerns no single watcher.
const NO_WATCHER: i64 = -1;

struct Watcher {
    copy: Arc<MetaCopy>,
    /// Its `start_revision` advances as the watcher reads.
    request: WatchCreateRequest,
    /// Whether the start revision was already compacted when the watcher was created. A later
    /// `Compact` removes nothing from the log, so the watcher continues.
    is_too_late: bool,
    _memory: Arc<MemoryShare>,
}

impl Watcher {
    async fn start(
        client: &Rc<Client>,
        copy: Arc<MetaCopy>,
        mut request: WatchCreateRequest,
    ) -> Result<Self, Status> {
        client.check_admin()?;
        let memory = client.shared.etcd.watchers.share();
        let filters = request.filters.capacity() * size_of::<i32>();
        memory.grow((size_of::<Self>() + request.encoded_len() + filters) as u64).map_err(busy)?;
        let (revision, compacted) = client
            .begin(None)?
            .with_meta_of(copy.keyspace, |draft| Ok((draft.revision(), draft.change.compacted)))
            .await?;
        if request.start_revision <= 0 {
            request.start_revision = revision + 1;
        }
        Ok(Self { copy, is_too_late: request.start_revision < compacted, request, _memory: memory })
    }

    fn response(&self, client: &Client) -> WatchResponse {
        WatchResponse {
            header: Some(client.etcd_header(self.request.start_revision - 1)),
            watch_id: self.request.watch_id,
            ..Default::default()
        }
    }

    /// Returns the events of the next revision that has any, or the watcher's cancellation.
    fn next(&mut self, client: &Client) -> Option<WatchResponse> {
        let copy = self.copy.clone();
        let state = copy.state.read();
        let last = state.log.back()?;
        if self.is_too_late || self.request.start_revision <= last.dropped_revision {
            return Some(WatchResponse {
                canceled: true,
                compact_revision: last.compacted.max(last.dropped_revision + 1),
                cancel_reason: COMPACTED.to_owned(),
                ..self.response(client)
            });
        }
        state.since(self.request.start_revision).find_map(|change| {
            self.request.start_revision = change.revision + 1;
            let WatchCreateRequest { key, range_end, filters, prev_kv, .. } = &self.request;
            // A filter has the number of the kind of event that it excludes.
            let wanted = change
                .events
                .iter()
                .filter(|it| is_in(it.key(), key, range_end) && !filters.contains(&it.r#type));
            let events = Vec::from_iter(
                wanted.cloned().map(|it| Event { prev_kv: it.prev_kv.filter(|_| *prev_kv), ..it }),
            );
            (!events.is_empty()).then(|| WatchResponse { events, ..self.response(client) })
        })
    }
}

/// Serves a stream with a single watcher, whose updates `convert` turns into the messages of another service.
pub(crate) async fn watch_one<R: Message>(
    exchange: &mut Exchange,
    wanted: WatchCreateRequest,
    convert: impl Fn(WatchResponse) -> R,
) -> Result<(), Status> {
    let keyspace = exchange.client.view().keyspace;
    watch_one_of(keyspace, exchange, wanted, None, convert).await
}

/// Like [`watch_one`], for the etcd of the ports that have `keyspace`. The stream begins with `first`.
pub(crate) async fn watch_one_of<R: Message>(
    keyspace: u32,
    exchange: &mut Exchange,
    wanted: WatchCreateRequest,
    first: Option<R>,
    convert: impl Fn(WatchResponse) -> R,
) -> Result<(), Status> {
    exchange.close_input();
    let client = exchange.client.clone();
    let mut follower = Follower::new(&client, keyspace);
    let mut watcher = Watcher::start(&client, follower.copy.clone(), wanted).await?;
    exchange.start_stream();
    if let Some(first) = first {
        exchange.send_event(&first).await?;
    }
    loop {
        while let Some(update) = watcher.next(&client) {
            if update.canceled {
                return exchange.send(&convert(update)).await;
            }
            exchange.send_event(&convert(update)).await?;
        }
        tokio::select! {
            biased;
            () = exchange.closed() => return Ok(()),
            () = follower.wait() => {}
        }
        follower.update().await?;
    }
}

/// The task of a [`UserWatch`], which ends when this is dropped.
struct UserTask {
    task: AbortHandle,
    /// How far the client has had its events.
    header: Option<ResponseHeader>,
}

impl Drop for UserTask {
    fn drop(&mut self) {
        self.task.abort();
    }
}

struct Watchers {
    follower: Follower,
    by_id: BTreeMap<i64, Watcher>,
    of_users: BTreeMap<i64, UserTask>,
    updates: mpsc::Sender<Result<Update, ServiceError>>,
    /// Keeps watches that are behind from taking all places in `updates`.
    slow_turns: Rc<Semaphore>,
    next_id: i64,
}

fn refusal(client: &Client, cancel_reason: String) -> WatchResponse {
    let header = Some(client.etcd_header(0));
    WatchResponse {
        header,
        watch_id: NO_WATCHER,
        created: true,
        canceled: true,
        cancel_reason,
        ..Default::default()
    }
}

/// Tells the client to resume its watches on a new stream.
fn interrupted(error: ServiceError) -> Status {
    Status::unavailable(error.to_string())
}

impl Watchers {
    fn has(&self, id: i64) -> bool {
        self.by_id.contains_key(&id) || self.of_users.contains_key(&id)
    }

    async fn create(
        &mut self,
        client: &Rc<Client>,
        mut request: WatchCreateRequest,
    ) -> Result<WatchResponse, Status> {
        if request.watch_id == 0 {
            request.watch_id = (self.next_id..).find(|id| !self.has(*id)).unwrap_or_default();
            self.next_id = request.watch_id + 1;
        }
        let id = request.watch_id;
        if self.has(id) {
            return Ok(refusal(
                client,
                format!("the stream already has a watcher with the id {id}"),
            ));
        }
        let Some(range) = user_keys(&request) else {
            let watcher = Watcher::start(client, self.follower.copy.clone(), request).await?;
            let watcher = self.by_id.entry(id).or_insert(watcher);
            // It may start in the past.
            self.follower.wake();
            return Ok(WatchResponse { created: true, ..watcher.response(client) });
        };
        let watch = match UserWatch::start(client, request, range).await {
            Ok(watch) => watch,
            Err(error) if error.code.is_retryable() => return Err(interrupted(error)),
            Err(error) => {
                client.audit_refusal(&error);
                return Ok(refusal(client, error.to_string()));
            }
        };
        let created = WatchResponse { created: true, ..watch.response() };
        // In a task of its own, so that a client that stops reading cannot hold up other watches.
        let (run, task) = abortable(watch.run(self.updates.clone(), self.slow_turns.clone()));
        client.shared.env().spawner.spawn_local(Box::pin(run.map(drop)));
        self.of_users.insert(id, UserTask { task, header: created.header });
        Ok(created)
    }

    async fn forward(&mut self, update: Update, exchange: &mut Exchange) -> Result<(), Status> {
        let WatchResponse { watch_id, header, canceled, .. } = update.response;
        let Some(task) = self.of_users.get_mut(&watch_id) else { return Ok(()) };
        task.header = header;
        if canceled {
            self.of_users.remove(&watch_id);
        }
        if update.is_wanted { exchange.send_event(&update.response).await } else { Ok(()) }
    }

    /// The two kinds of watcher count revisions differently, so then each gets its own response.
    fn progress(&self, header: Option<ResponseHeader>) -> Vec<WatchResponse> {
        let of = |watch_id, header| WatchResponse { header, watch_id, ..Default::default() };
        if self.of_users.is_empty() {
            return vec![of(NO_WATCHER, header)];
        }
        self.by_id
            .keys()
            .map(|id| of(*id, header))
            .chain(self.of_users.iter().map(|(id, it)| of(*id, it.header)))
            .collect()
    }

    /// Sends all new events. Returns a revision up to which every watcher has had them.
    async fn flush(&mut self, exchange: &mut Exchange) -> Result<i64, Status> {
        let (revision, mut cancelled) =
            (self.follower.copy.state.read().next_change().revision, Vec::new());
        for (id, watcher) in &mut self.by_id {
            while let Some(response) = watcher.next(&exchange.client) {
                exchange.send_event(&response).await?;
                if response.canceled {
                    cancelled.push(*id);
                    break;
                }
            }
        }
        self.by_id.retain(|id, _| !cancelled.contains(id));
        Ok(revision)
    }
}

pub(super) async fn serve(exchange: &mut Exchange) -> Result<(), Status> {
    let (client, mut is_open) = (exchange.client.clone(), true);
    let (sender, mut updates) = mpsc::channel(MAX_UPDATES);
    let mut watchers = Watchers {
        follower: Follower::new(&client, client.view().keyspace),
        by_id: BTreeMap::new(),
        of_users: BTreeMap::new(),
        updates: sender,
        slow_turns: Semaphore::new(MAX_UPDATES / 2).into(),
        next_id: 0,
    };
    exchange.max_message_bytes = MAX_REQUEST_BYTES;
    exchange.start_stream();
    loop {
        let request = tokio::select! {
            biased;
            () = exchange.closed() => return Ok(()),
            received = exchange.receive::<WatchRequest>(), if is_open => {
                let received = received?;
                is_open = received.is_some();
                received.and_then(|(request, _)| request.request_union)
            }
            Some(update) = updates.recv() => {
                watchers.forward(update.map_err(interrupted)?, exchange).await?;
                None
            }
            () = watchers.follower.wait(), if !watchers.by_id.is_empty() => None,
        };
        let asks_revision = watchers.of_users.is_empty()
            && matches!(request, Some(RequestUnion::ProgressRequest(_)));
        let mut header = Some(client.etcd_header(0));
        if asks_revision || !watchers.by_id.is_empty() {
            watchers.follower.update().await?;
            header = Some(client.etcd_header(watchers.flush(exchange).await?));
        }
        let responses = match request {
            Some(RequestUnion::CreateRequest(request)) => {
                vec![watchers.create(&client, request).await?]
            }
            Some(RequestUnion::CancelRequest(WatchCancelRequest { watch_id }))
                if watchers.has(watch_id) =>
            {
                watchers.by_id.remove(&watch_id);
                watchers.of_users.remove(&watch_id);
                // A new watcher with the same id must not get this one's updates.
                for _ in 0..updates.len() {
                    let Ok(update) = updates.try_recv() else { break };
                    watchers.forward(update.map_err(interrupted)?, exchange).await?;
                }
                vec![WatchResponse { header, watch_id, canceled: true, ..Default::default() }]
            }
            Some(RequestUnion::ProgressRequest(_)) => watchers.progress(header),
            Some(RequestUnion::CancelRequest(_)) | None => continue,
        };
        for response in responses {
            exchange.send(&response).await?;
        }
    }
}
