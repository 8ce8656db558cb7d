//! The actor shell around [`SupportCore`].
use super::core::{Input, Output, Promises, SupportCore, SupportView, TICKS};
use crate::ranges::Ranges;
use crate::store::space::DiskSpace;
use crate::store::{StoreMessage, chores};
use arc_swap::ArcSwap;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use troupe_runtime::cell::Delivery::{self, Ask, Droppable, Must};
use troupe_runtime::cell::{ActorBehavior, Cx, Message, Port, ReplyTo};
use troupe_runtime::env::{Worker, essential};
use troupe_storage::StorageError;
use troupe_storage::raft_log::RaftLog;
use troupe_transport::Transport;
use troupe_transport::node::SharedDirectory;
use troupe_types::support::{SupportAnswer, SupportRequest};
use troupe_types::{Moment, StoreId, codec};

/// A Store's latest [`SupportView`]. Reads are lock-free.
pub type SharedSupport = Arc<ArcSwap<SupportView>>;

type Waiter = ReplyTo<Option<SupportAnswer>>;

/// The message type of a Store's support actor.
#[derive(Debug)]
pub enum SupportMessage {
    /// Inbox → Support: another Store asks for support. Idempotent; repeated by the sender.
    SupportRequested { request: SupportRequest, waiter: Waiter },
    /// RegionPeer → Support: withdraw the expired support of a Store, so that the replica can vote.
    /// Best effort; repeated by the sender.
    WithdrawSupport(StoreId),
    /// Health → Support: these Stores are sick now, which the replicas learn from the view. The
    /// `helpless` ones among them lose their support.
    SickStores { sick: BTreeSet<StoreId>, helpless: BTreeSet<StoreId> },
}

impl Message for SupportMessage {
    fn label(&self) -> (&'static str, Delivery) {
        match self {
            Self::SupportRequested { .. } => ("SupportRequested", Ask),
            Self::WithdrawSupport(_) => ("WithdrawSupport", Droppable),
            Self::SickStores { .. } => ("SickStores", Must),
        }
    }

    fn detail(&self) -> [u64; 2] {
        match self {
            Self::SupportRequested { request, .. } => [request.from.get(), 0],
            Self::WithdrawSupport(store) => [store.get(), 0],
            Self::SickStores { sick, helpless } => [sick.len() as u64, helpless.len() as u64],
        }
    }
}

/// Dependencies of [`Support`].
pub struct SupportParts {
    pub me: StoreId,
    /// How long support lasts; zero to act as an older build.
    pub length: Duration,
    pub log: Arc<dyn RaftLog>,
    /// The thread that writes the Raft log.
    pub log_thread: Arc<dyn Worker>,
    pub ranges: Ranges,
    pub space: Arc<DiskSpace>,
    pub transport: Arc<dyn Transport>,
    pub directory: SharedDirectory,
    pub shared: SharedSupport,
    pub store: Port<StoreMessage>,
}

/// The actor that gives and gets support for a Store.
pub struct Support {
    core: SupportCore,
    parts: SupportParts,
}

impl Support {
    /// Recovers the Store's promises and publishes them, before any replica can vote.
    #[must_use]
    pub fn new(parts: SupportParts, now: Moment) -> Self {
        let promises = parts.log.promises().map_or(Ok(Promises::new()), |it| codec::decode(&it));
        let promises =
            promises.map_err(|source| StorageError::Corrupt { what: "promises", source });
        let core = SupportCore::new(parts.me, parts.length, chores::or_fatal(promises), now);
        parts.shared.store(core.view());
        Self { core, parts }
    }

    fn step(&mut self, input: Input<Waiter>, cx: &mut Cx<'_, Self>) {
        let mut out = Vec::new();
        self.core.step(cx.now(), input, &mut out);
        for output in out {
            match output {
                Output::Ask(store, request) => self.ask(store, request, cx),
                Output::Answer(waiter, answer) => waiter.send(answer),
                Output::Save(promises) => self.save(&promises, cx),
                Output::Publish { view, affects_replicas } => {
                    let before = self.parts.shared.swap(view.clone());
                    if affects_replicas {
                        self.parts.store.cast(match before.changed_stores(&view) {
                            Some(stores) => StoreMessage::StandingChanged(stores),
                            None => StoreMessage::SupportChanged,
                        });
                    }
                }
            }
        }
    }

    fn ask(&self, store: StoreId, request: SupportRequest, cx: &mut Cx<'_, Self>) {
        let sent = cx.now();
        let asked = self.parts.transport.ask_support(store, request, sent.after(self.parts.length));
        cx.spawn(asked, move |support, result, cx| match result {
            Ok(answer) => support.step(Input::Answered { store, sent, answer }, cx),
            Err(error) => tracing::debug!(%store, %error, "cannot ask a Store for support"),
        });
    }

    fn save(&self, promises: &Promises, cx: &mut Cx<'_, Self>) {
        let (log, record) = (self.parts.log.clone(), codec::encode(promises));
        let (reply, saved) = ReplyTo::channel();
        self.parts.log_thread.run(essential("the log thread", move || {
            reply.send(chores::unless_full(log.save_promises(&record)).is_some());
        }));
        // The leaders on a hung actor thread cannot serve, so it counts as a stuck disk.
        let saved = futures::future::join(saved, cx.env().spawner.ping_threads());
        cx.spawn(saved, |support, (saved, ()), cx| {
            support.step(Input::Saved(saved == Ok(true)), cx);
        });
    }
}

impl ActorBehavior for Support {
    const KIND: &'static str = "support";
    type Message = SupportMessage;

    fn on(&mut self, message: SupportMessage, cx: &mut Cx<'_, Self>) {
        match message {
            // Promises are kept for ever, so none is made to a Store that may not exist.
            SupportMessage::SupportRequested { request, .. }
                if !self.parts.directory.load().stores.contains_key(&request.from) => {}
            SupportMessage::SupportRequested { request, waiter } => {
                let room = self.parts.space.disk_room();
                self.step(Input::Asked { request, room, waiter }, cx);
            }
            SupportMessage::WithdrawSupport(store) => self.step(Input::Withdraw(store), cx),
            SupportMessage::SickStores { sick, helpless } => {
                self.step(Input::Sick { sick, helpless }, cx);
            }
        }
    }

    fn started(&mut self, cx: &mut Cx<'_, Self>) {
        if !self.parts.length.is_zero() {
            self.wake(0, cx);
        }
    }

    fn flush(&mut self, cx: &mut Cx<'_, Self>) {
        self.step(Input::Flush, cx);
    }

    fn wake(&mut self, token: u64, cx: &mut Cx<'_, Self>) {
        let others = self.parts.ranges.lock().stores().filter(|it| *it != self.parts.me).collect();
        self.step(Input::Tick(others), cx);
        cx.wake_after(self.parts.length / TICKS, token);
    }
}
