//! Each node's copies of etcd's state.
//!
//! A port with a keyspace of its own has an etcd of its own. TiDB's keys in etcd have fixed names, so
//! two databases would otherwise elect one owner for their schema changes.
use super::Draft;
use super::round::{Rounds, Turn};
use super::state::State;
use super::wake::{Announcements, Checked};
use crate::call::{Call, Client};
use crate::proto::etcdserverpb::ResponseHeader;
use crate::proto::troupe::meta::Change;
use crate::shared::Shared;
use parking_lot::RwLock;
use std::collections::BTreeMap;
use std::sync::Arc;
use tokio::sync::{Mutex, watch};
use tonic::Status;
use troupe_actors::client::memory::MemoryLimit;

/// Memory for all of etcd's watchers. They live too long to share the budget for requests.
const MAX_WATCHER_BYTES: u64 = 16 << 20;

/// What a node keeps for every etcd.
pub(crate) struct EtcdState {
    /// By the keyspace of the port.
    copies: parking_lot::Mutex<BTreeMap<u32, Arc<MetaCopy>>>,
    pub(super) announcements: Announcements,
    pub(super) watchers: Arc<MemoryLimit>,
    /// Separate, so that users cannot lock out the watchers of metadata.
    pub(super) user_watchers: Arc<MemoryLimit>,
}

impl EtcdState {
    pub(crate) fn new() -> Self {
        Self {
            copies: parking_lot::Mutex::default(),
            announcements: Announcements::default(),
            watchers: MemoryLimit::strict(MAX_WATCHER_BYTES, "etcd watchers"),
            user_watchers: MemoryLimit::strict(4 * MAX_WATCHER_BYTES, "etcd watchers"),
        }
    }

    pub(super) fn copy(&self, keyspace: u32) -> Arc<MetaCopy> {
        let empty = || Arc::new(MetaCopy { keyspace, ..Default::default() });
        self.copies.lock().entry(keyspace).or_insert_with(empty).clone()
    }
}

/// This node's copy of one etcd.
#[derive(Default)]
pub(super) struct MetaCopy {
    pub(super) keyspace: u32,
    pub(super) state: RwLock<State>,
    /// The revision of `state`. Watchers wait on it.
    pub(super) revision: watch::Sender<i64>,
    pub(super) checked: Checked,
    pub(super) turn: Mutex<Turn>,
}

impl MetaCopy {
    /// Applies committed changes, to a `reloaded` state if there is one. Returns whether there are new events.
    pub(super) fn apply(&self, reloaded: Option<State>, log: Vec<Change>) -> bool {
        let mut state = self.state.write();
        if let Some(reloaded) = reloaded {
            *state = reloaded;
        }
        log.iter().for_each(|change| state.apply(change));
        let new = state.next_change().revision;
        self.revision.send_if_modified(|it| std::mem::replace(it, new) != new)
    }
}

impl Shared {
    pub(super) fn etcd_header(&self, revision: i64) -> ResponseHeader {
        ResponseHeader {
            cluster_id: self.parts.cluster.get(),
            member_id: self.parts.node.get(),
            revision,
        }
    }
}

impl Client {
    pub(super) fn etcd_header(&self, revision: i64) -> ResponseHeader {
        self.shared.etcd_header(revision)
    }
}

impl Call {
    /// Runs `work` on the current state of the caller's etcd, and commits its changes. It may run several times.
    pub(crate) async fn with_meta<T>(
        &self,
        work: impl FnMut(&mut Draft<'_>) -> Result<T, Status>,
    ) -> Result<T, Status> {
        self.with_meta_of(self.view().keyspace, work).await
    }

    /// Like [`Self::with_meta`], for the etcd of the ports that have `keyspace`.
    pub(crate) async fn with_meta_of<T>(
        &self,
        keyspace: u32,
        mut work: impl FnMut(&mut Draft<'_>) -> Result<T, Status>,
    ) -> Result<T, Status> {
        let (copy, mut result) = (self.shared().etcd.copy(keyspace), None);
        let rounds = Rounds { shared: &self.client.shared, options: &self.options };
        Box::pin(rounds.transact(&copy, &mut |draft| work(draft).map(|it| result = Some(it))))
            .await?;
        Ok(result.expect("invariant: the work has run"))
    }
}
