//! Watchers read this node's copy of the log. One that falls behind it is cancelled, as in etcd.
use super::POLL_INTERVAL;
use super::draft::COMPACTED;
use super::state::is_in;
use crate::call::Client;
use crate::exchange::{Exchange, busy};
use crate::proto::etcdserverpb::watch_request::RequestUnion;
use crate::proto::etcdserverpb::*;
use crate::proto::mvccpb::Event;
use prost::Message;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
use tonic::Status;
use troupe_actors::client::memory::MemoryShare;

/// Limits for one stream.
const MAX_WATCHERS: usize = 1024;
const MAX_REQUEST_BYTES: usize = 16 << 10;
/// The id in a response that concerns no single watcher.
const NO_WATCHER: i64 = -1;

pub(crate) struct Watcher {
    /// Its `start_revision` advances as the watcher reads.
    request: WatchCreateRequest,
    /// Whether the start revision was already compacted when the watcher was created. A later
    /// `Compact` removes nothing from the log, so the watcher continues.
    is_too_late: bool,
    _memory: Arc<MemoryShare>,
}

impl Watcher {
    pub(crate) async fn start(
        client: &Rc<Client>,
        mut request: WatchCreateRequest,
    ) -> Result<Self, Status> {
        client.check_admin()?;
        let memory = client.shared.watchers.share();
        let filters = request.filters.capacity() * size_of::<i32>();
        memory.grow((size_of::<Self>() + request.encoded_len() + filters) as u64).map_err(busy)?;
        let (revision, compacted) = client
            .begin(None)?
            .with_meta(|draft| Ok((draft.revision(), draft.change.compacted)))
            .await?;
        if request.start_revision <= 0 {
            request.start_revision = revision + 1;
        }
        Ok(Self { is_too_late: request.start_revision < compacted, request, _memory: memory })
    }

    fn response(&self, client: &Client) -> WatchResponse {
        WatchResponse {
            header: Some(client.etcd_header(self.request.start_revision - 1)),
            watch_id: self.request.watch_id,
            ..Default::default()
        }
    }

    /// Returns the events of the next revision that has any, or the watcher's cancellation.
    pub(crate) fn next(&mut self, client: &Client) -> Option<WatchResponse> {
        let state = client.shared.meta.state.read();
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

#[derive(Default)]
struct Watchers {
    by_id: BTreeMap<i64, Watcher>,
    next_id: i64,
}

impl Watchers {
    async fn create(
        &mut self,
        client: &Rc<Client>,
        mut request: WatchCreateRequest,
    ) -> Result<WatchResponse, Status> {
        if request.watch_id == 0 {
            request.watch_id =
                (self.next_id..).find(|id| !self.by_id.contains_key(id)).unwrap_or_default();
            self.next_id = request.watch_id + 1;
        }
        let watcher = Watcher::start(client, request).await?;
        let created = WatchResponse { created: true, ..watcher.response(client) };
        if self.by_id.len() >= MAX_WATCHERS || self.by_id.contains_key(&created.watch_id) {
            let cancel_reason =
                format!("a stream can have {MAX_WATCHERS} watchers, each with an id of its own");
            return Ok(WatchResponse {
                watch_id: NO_WATCHER,
                canceled: true,
                cancel_reason,
                ..created
            });
        }
        self.by_id.insert(created.watch_id, watcher);
        Ok(created)
    }

    /// Sends all new events. Returns a revision up to which every watcher has had them.
    async fn flush(&mut self, exchange: &mut Exchange) -> Result<i64, Status> {
        let (revision, mut cancelled) =
            (exchange.client.shared.meta.state.read().next_change().revision, Vec::new());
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
    let (client, mut watchers, mut is_open) = (exchange.client.clone(), Watchers::default(), true);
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
            () = client.shared.env().spawner.sleep(POLL_INTERVAL), if !watchers.by_id.is_empty() => None,
        };
        client.poll_meta().await?;
        let header = Some(client.etcd_header(watchers.flush(exchange).await?));
        let response = match request {
            Some(RequestUnion::CreateRequest(request)) => watchers.create(&client, request).await?,
            Some(RequestUnion::CancelRequest(WatchCancelRequest { watch_id }))
                if watchers.by_id.remove(&watch_id).is_some() =>
            {
                WatchResponse { header, watch_id, canceled: true, ..Default::default() }
            }
            Some(RequestUnion::ProgressRequest(_)) => {
                WatchResponse { header, watch_id: NO_WATCHER, ..Default::default() }
            }
            Some(RequestUnion::CancelRequest(_)) | None => continue,
        };
        exchange.send(&response).await?;
    }
}
