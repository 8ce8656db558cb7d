//! Breaks a startup cycle: Stores need the transport, which reports back to the Stores.
use std::path::PathBuf;
use std::sync::OnceLock;
use troupe_actors::node::{RaftInbox, SupportReply};
use troupe_actors::replica::store::inbox::LocalStores;
use troupe_actors::transport::OutgoingSnapshot;
use troupe_storage::encryption::Encryption;
use troupe_types::raft_message::RaftEnvelope;
use troupe_types::support::SupportRequest;
use troupe_types::{StoreId, TraceTags};

/// This node's Stores. Until they start, messages are dropped.
#[derive(Default)]
pub(super) struct LateStores(OnceLock<LocalStores>);

impl LateStores {
    pub(super) fn fill(&self, stores: LocalStores) {
        let _ = self.0.set(stores);
    }
}

impl RaftInbox for LateStores {
    fn deliver(&self, to: StoreId, messages: Vec<RaftEnvelope>, tags: TraceTags) {
        if let Some(stores) = self.0.get() {
            stores.deliver(to, messages, tags);
        }
    }

    fn deliver_snapshot(&self, to: StoreId, snapshot: OutgoingSnapshot) {
        if let Some(stores) = self.0.get() {
            stores.deliver_snapshot(to, snapshot);
        }
    }

    fn snapshot_folder(&self, to: StoreId) -> Option<PathBuf> {
        self.0.get().and_then(|stores| stores.snapshot_folder(to))
    }

    fn encryption(&self, store: StoreId) -> Encryption {
        self.0.get().map(|stores| stores.encryption(store)).unwrap_or_default()
    }

    fn answer_support(&self, to: StoreId, request: SupportRequest) -> SupportReply {
        match self.0.get() {
            Some(stores) => stores.answer_support(to, request),
            None => tokio::sync::oneshot::channel().1,
        }
    }

    fn report_unreachable(&self, to: StoreId) {
        if let Some(stores) = self.0.get() {
            stores.report_unreachable(to);
        }
    }
}
