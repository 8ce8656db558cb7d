//! Routes incoming messages to the replicas on this node's Stores. Runs on the network threads.
use super::core::{Addressee, absent, addressee};
use super::{StoreHandle, StoreMessage};
use crate::region_peer::PeerMessage;
use crate::router::PeerHandle;
use crate::support::SupportMessage;
use protobuf::Message as _;
use raft::eraftpb;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use troupe_runtime::cell::ReplyTo;
use troupe_runtime::trace;
use troupe_storage::encryption::Encryption;
use troupe_transport::OutgoingSnapshot;
use troupe_transport::node::{RaftInbox, SessionService, SupportReply};
use troupe_types::census::Census;
use troupe_types::raft_message::{RaftEnvelope, Room};
use troupe_types::support::{PledgeNote, SupportRequest};
use troupe_types::{StoreId, TraceTags};

/// The Stores of this node.
#[derive(Clone, Default)]
pub struct LocalStores(Arc<Inner>);

#[derive(Default)]
struct Inner {
    stores: BTreeMap<StoreId, StoreHandle>,
    /// Serves interactive transactions. Weak, because the service holds these Stores in turn.
    sessions: OnceLock<Weak<dyn SessionService>>,
    is_stopping: AtomicBool,
}

/// A weak [`LocalStores`] for components that a Store owns. Set once all Stores have started.
#[derive(Clone, Default)]
pub struct WeakStores(Arc<OnceLock<Weak<Inner>>>);

impl WeakStores {
    /// Returns the Stores, if they are running.
    #[must_use]
    pub fn get(&self) -> Option<LocalStores> {
        self.0.get().and_then(Weak::upgrade).map(LocalStores)
    }
}

impl LocalStores {
    /// Groups `stores` and gives each a weak reference to the whole set.
    #[must_use]
    pub fn new(stores: impl IntoIterator<Item = StoreHandle>) -> Self {
        let stores = stores.into_iter().map(|handle| (handle.id, handle)).collect();
        let all = Self(Arc::new(Inner { stores, ..Inner::default() }));
        for store in all.iter() {
            let _ = store.siblings.0.set(Arc::downgrade(&all.0));
        }
        all
    }

    /// Registers the service for interactive transactions. Only a weak reference is kept.
    pub fn serve_sessions(&self, sessions: &Arc<dyn SessionService>) {
        let _ = self.0.sessions.set(Arc::downgrade(sessions));
    }

    /// Returns the service for interactive transactions, if there is one.
    #[must_use]
    pub fn sessions(&self) -> Option<Arc<dyn SessionService>> {
        self.0.sessions.get().and_then(Weak::upgrade)
    }

    /// Records that the node will stop, so that others do not count on it. It serves as before.
    pub fn announce_stop(&self) {
        self.0.is_stopping.store(true, Ordering::SeqCst);
    }

    pub(super) fn census(&self, store: &StoreHandle, of: &[StoreId]) -> Census {
        let is_stopping = self.0.is_stopping.load(Ordering::SeqCst);
        let support = store.support_view.load();
        let is_sick = support.sick.contains(&store.id);
        let is_full = store.space.room() != Room::Enough;
        let relays = store.env.observer.relays.lock().values().copied().collect();
        Census { is_stopping, is_sick, is_full, relays, ..store.router.census(of, &support) }
    }

    /// Returns the Store with `id`, if it is on this node.
    #[must_use]
    pub fn get(&self, id: StoreId) -> Option<&StoreHandle> {
        self.0.stores.get(&id)
    }

    /// Iterates over the Stores in id order.
    pub fn iter(&self) -> impl Iterator<Item = &StoreHandle> {
        self.0.stores.values()
    }
}

fn route(store: &StoreHandle, envelope: RaftEnvelope) {
    if envelope.cluster != store.cluster || envelope.to.store != store.id {
        return;
    }
    if absent::is_notice(&envelope) {
        return heed_notice(store, &envelope);
    }
    // The Store answers a reminder for a replica that has been replaced since.
    let is_reminder = matches!(envelope.note, PledgeNote::Reminder(_));
    let handle = store.router.get(envelope.region);
    let Some(handle) = handle.filter(|it| !is_reminder || it.peer.id == envelope.to.id) else {
        let _ = store.mailbox.tell(StoreMessage::UnroutedRaft(Box::new(envelope)));
        return;
    };
    if !is_left_asleep(store, &handle) {
        deliver(&handle, envelope);
    }
}

/// Makes a replica look for its leader, or a leader for its follower, if that is absent from its Store.
fn heed_notice(store: &StoreHandle, notice: &RaftEnvelope) {
    let Some(handle) = store.router.get(notice.region) else { return };
    let Some(delegate) = handle.view.delegate() else { return };
    if absent::concerns(handle.peer.id, &delegate, notice.from.store)
        && !is_left_asleep(store, &handle)
    {
        let _ = handle.mailbox.tell(PeerMessage::LeaderSought);
    }
}

/// Returns whether to drop messages for a sleeping replica because this Store cannot write. Its
/// leader catches it up later.
fn is_left_asleep(store: &StoreHandle, handle: &PeerHandle) -> bool {
    let support = store.support_view.load();
    support.is_stalled
        && handle.sleeping_region().is_some_and(|it| support.sits_out(&it.peers, store.id))
}

/// Passes a message to a running replica. Drops it if it is undecodable or for an older one.
pub(super) fn deliver(handle: &PeerHandle, envelope: RaftEnvelope) {
    let RaftEnvelope { from, epoch, is_halted, room, note, .. } = envelope;
    let message = match addressee(handle.peer.id, &envelope) {
        Addressee::Nobody => return,
        Addressee::Here if !envelope.is_tombstone => {
            let Some(message) = parse(&envelope) else { return };
            PeerMessage::RaftReceived {
                from,
                epoch,
                is_halted,
                room,
                note,
                message: Box::new(message),
            }
        }
        Addressee::Here | Addressee::Successor => PeerMessage::Expelled { epoch },
    };
    let _ = handle.mailbox.tell(message);
}

/// Decodes the Raft message without copying its entries.
pub(super) fn parse(envelope: &RaftEnvelope) -> Option<eraftpb::Message> {
    let mut message = eraftpb::Message::default();
    let mut stream = protobuf::CodedInputStream::from_carllerche_bytes(&envelope.message);
    message.merge_from(&mut stream).ok()?;
    Some(message)
}

impl RaftInbox for LocalStores {
    fn deliver(&self, to: StoreId, messages: Vec<RaftEnvelope>, tags: TraceTags) {
        let Some(store) = self.0.stores.get(&to) else { return };
        trace::with_tags(tags, || {
            for envelope in messages {
                route(store, envelope);
            }
        });
    }

    fn deliver_snapshot(&self, to: StoreId, snapshot: OutgoingSnapshot) {
        if let Some(store) = self.0.stores.get(&to) {
            // If the message is dropped, the periodic cleanup removes the snapshot's files.
            let _ = store.mailbox.tell(StoreMessage::SnapshotArrived(Box::new(snapshot)));
        }
    }

    fn snapshot_folder(&self, to: StoreId) -> Option<PathBuf> {
        self.0.stores.get(&to).map(|store| store.snapshot_folder.clone())
    }

    fn encryption(&self, store: StoreId) -> Encryption {
        self.0.stores.get(&store).map(|store| store.engine.encryption()).unwrap_or_default()
    }

    fn answer_support(&self, to: StoreId, request: SupportRequest) -> SupportReply {
        let (waiter, answer) = ReplyTo::channel();
        if let Some(store) = self.0.stores.get(&to) {
            store.support.cast(SupportMessage::SupportRequested { request, waiter });
        }
        answer
    }

    fn report_unreachable(&self, to: StoreId) {
        for store in self.0.stores.values() {
            for handle in store.router.awake() {
                let talks_to_it = handle
                    .view
                    .delegate()
                    .is_some_and(|d| d.may_serve && d.region.peer_on(to).is_some());
                if talks_to_it {
                    let _ = handle.mailbox.tell(PeerMessage::StoreUnreachable { store: to });
                }
            }
        }
    }
}
