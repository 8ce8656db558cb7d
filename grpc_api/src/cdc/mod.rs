//! Change capture for TiCDC and TiKV-CDC (`cdcpb.ChangeData`). `docs/operating/ticdc.md` is its manual.
//!
//! A client opens a stream to each node, and *subscribes* there to the Regions that the node leads. Each
//! subscription is an ordinary watch (ADR 26), so no replica knows about it:
//!
//! ```text
//! client: Region 7, after ts 100 ─► a watch from 100
//!   node: INITIALIZED
//!         COMMITTED a=1 at 104, COMMITTED b=2 at 109     in order of commit
//!         resolved 112                                   nothing up to 112 will follow
//!         COMMITTED a=3 at 115
//!         error: the Region has changed                  the client subscribes to its parts after 112,
//!                                                        gets a=3 again, and drops one copy
//! ```
//! TiKV sends prewrites and commits for the client to match, and committed rows only in a first scan that
//! ends with `INITIALIZED`. A watch yields committed rows all along. Its resolved timestamp also advances while
//! it catches up, so `INITIALIZED` comes first, and a client that is interrupted keeps its progress.
//!
//! A watch would survive splits, merges and elections. The subscription still ends at them, because clients
//! lock each range under its Region's id, and wait for the old Region's error before they use the id again.
//!
//! | file | subject |
//! |---|---|
//! | this one | a stream: its requests, and the order of its messages |
//! | `subscription` | the task that reads one Region |
//! | `progress` | pure: which resolved timestamps to report together |
mod progress;
mod subscription;

use crate::call::Client;
use crate::exchange::Exchange;
use crate::gateway::unimplemented;
use crate::proto::cdcpb::change_data_request::Request;
use crate::proto::cdcpb::*;
use futures::FutureExt;
use futures::future::{AbortHandle, abortable};
use progress::Progress;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use subscription::{Outlet, Update};
use tokio::sync::{Semaphore, mpsc};
use tonic::Status;
use troupe_actors::client::access::Caller;
use troupe_actors::client::memory::{MemoryLimit, MemoryShare};
use troupe_types::Timestamp;

const MAX_REQUEST_BYTES: usize = 64 << 10;
/// A stream holds at most this many pages of changes that its client has not read.
const MAX_UPDATES: usize = 16;
/// TiCDC writes to etcd whenever its checkpoint moves, so each report costs the cluster a commit.
const REPORT_INTERVAL: Duration = Duration::from_millis(400);
/// About what a subscription and its task take, and the limit for all on a node. That allows 200,000 or so.
const SUBSCRIPTION_BYTES: usize = 4 << 10;
const MAX_SUBSCRIPTION_BYTES: u64 = 1 << 30;

/// What a node keeps for all streams.
pub(crate) struct CdcState {
    subscriptions: Arc<MemoryLimit>,
}

impl Default for CdcState {
    fn default() -> Self {
        Self { subscriptions: MemoryLimit::strict(MAX_SUBSCRIPTION_BYTES, "change capture") }
    }
}

/// What a resolved timestamp names a subscription by.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Name {
    /// The client's id of the request. Always 0 in `EventFeed`, which has one subscription for a Region.
    request: u64,
    region: u64,
}

/// A subscription, whose task ends when this is dropped.
struct Subscribed {
    /// Tells its updates from those of an earlier subscription with the same name.
    number: u64,
    request_id: u64,
    progress: Progress,
    task: AbortHandle,
    _place: Arc<MemoryShare>,
}

impl Drop for Subscribed {
    fn drop(&mut self) {
        self.task.abort();
    }
}

struct Feed {
    client: Rc<Client>,
    /// Whether several requests may subscribe to one Region.
    is_multiplexed: bool,
    subscribed: BTreeMap<Name, Subscribed>,
    last_number: u64,
    updates: mpsc::Sender<Update>,
    slow_turns: Rc<Semaphore>,
}

fn message(region_id: u64, request_id: u64, event: event::Event) -> ChangeDataEvent {
    let events = vec![Event { region_id, request_id, event: Some(event) }];
    ChangeDataEvent { events, resolved_ts: None }
}

/// Returns an error that the changefeed shows. Clients retry all other kinds for ever, and so they do a status.
fn refusal(why: impl std::fmt::Display) -> Box<Error> {
    let compatibility = Some(Compatibility { required_version: format!("Troupe: {why}") });
    Box::new(Error { compatibility, ..Default::default() })
}

impl Feed {
    fn handle(&mut self, request: ChangeDataRequest) -> Result<(), Box<Error>> {
        let ChangeDataRequest { region_id, request_id, .. } = request;
        let name =
            Name { request: if self.is_multiplexed { request_id } else { 0 }, region: region_id };
        match request.request {
            // Watches resolve locks by themselves.
            Some(Request::NotifyTxnStatus(_)) => {}
            Some(Request::Deregister(_)) if region_id != 0 => return self.deregister(name),
            Some(Request::Register(_)) | None if region_id != 0 => {
                return self.register(name, request);
            }
            // TiCDC 7.5 ends a request with a message that has only its id.
            _ => self.subscribed.retain(|_, it| it.request_id != request_id),
        }
        Ok(())
    }

    /// The error tells the client that no more events will follow.
    fn deregister(&mut self, name: Name) -> Result<(), Box<Error>> {
        self.subscribed.remove(&name).map_or(Ok(()), |_| Err(subscription::reload(name.region)))
    }

    fn register(&mut self, name: Name, request: ChangeDataRequest) -> Result<(), Box<Error>> {
        let request_id = request.request_id;
        // Events name their request, so a client can only tell the two apart if their ids differ.
        if self.subscribed.remove(&name).is_some_and(|it| it.request_id == request_id) {
            let duplicate_request = Some(DuplicateRequest { region_id: name.region });
            return Err(Box::new(Error { duplicate_request, ..Default::default() }));
        }
        let place = self.client.shared.cdc.subscriptions.share();
        if let Ok(Caller::User(account)) = self.client.caller() {
            account.charge_memory(&place);
        }
        let bytes = SUBSCRIPTION_BYTES + 4 * prost::Message::encoded_len(&request);
        place.grow(bytes as u64).map_err(refusal)?;
        self.last_number += 1;
        let (number, progress) = (self.last_number, Progress::at(Timestamp(request.checkpoint_ts)));
        let outlet = Outlet {
            client: self.client.clone(),
            name,
            number,
            updates: self.updates.clone(),
            slow_turns: self.slow_turns.clone(),
        };
        // In a task of its own, so that a client that stops reading cannot hold up other watches.
        let (run, task) = abortable(outlet.run(request));
        self.client.shared.env().spawner.spawn_local(Box::pin(run.map(drop)));
        let subscribed = Subscribed { number, request_id, progress, task, _place: place };
        self.subscribed.insert(name, subscribed);
        Ok(())
    }

    /// Returns the message for `update`, if any. It must be sent before the next report.
    fn take(&mut self, update: Update) -> Option<ChangeDataEvent> {
        let Update { name, number, outcome, .. } = update;
        let subscribed = self.subscribed.get_mut(&name).filter(|it| it.number == number)?;
        let request_id = subscribed.request_id;
        let event = match outcome {
            Ok((entries, resolved)) => {
                subscribed.progress.reached = resolved;
                (!entries.is_empty())
                    .then_some(event::Event::Entries(event::Entries { entries }))?
            }
            Err(error) => {
                self.subscribed.remove(&name);
                event::Event::Error(*error)
            }
        };
        Some(message(name.region, request_id, event))
    }

    fn report(&mut self) -> Vec<ResolvedTs> {
        progress::report(self.subscribed.iter_mut().map(|(name, it)| (*name, &mut it.progress)))
    }
}

pub(crate) async fn serve(method: &str, exchange: &mut Exchange) -> Result<(), Status> {
    let is_multiplexed = match method {
        "EventFeed" => false,
        "EventFeedV2" => true,
        _ => return Err(unimplemented()),
    };
    let client = exchange.client.clone();
    client.begin(None)?.check_reader()?;
    let (sender, mut updates) = mpsc::channel(MAX_UPDATES);
    let mut feed = Feed {
        client: client.clone(),
        is_multiplexed,
        subscribed: BTreeMap::new(),
        last_number: 0,
        updates: sender,
        slow_turns: Semaphore::new(MAX_UPDATES / 2).into(),
    };
    exchange.max_message_bytes = MAX_REQUEST_BYTES;
    exchange.start_stream();
    let env = client.shared.env();
    let mut report_due = env.spawner.sleep(REPORT_INTERVAL);
    loop {
        tokio::select! {
            biased;
            () = exchange.closed() => return Ok(()),
            () = &mut report_due, if !feed.subscribed.is_empty() => {
                for resolved in feed.report() {
                    let resolved_ts = Some(resolved);
                    exchange.send(&ChangeDataEvent { events: Vec::new(), resolved_ts }).await?;
                }
                report_due = env.spawner.sleep(REPORT_INTERVAL);
            }
            received = exchange.receive::<ChangeDataRequest>() => {
                // TiCDC probes for this method with an empty stream, and waits for its end.
                let Some((request, _)) = received? else { return Ok(()) };
                let (region_id, request_id) = (request.region_id, request.request_id);
                if let Err(error) = feed.handle(request) {
                    exchange.send(&message(region_id, request_id, event::Event::Error(*error))).await?;
                }
            }
            Some(update) = updates.recv() => {
                // The encoded message is counted in its place.
                let sent = feed.take(update).map(|message| exchange.send(&message));
                if let Some(sent) = sent {
                    sent.await?;
                }
            }
        }
    }
}
