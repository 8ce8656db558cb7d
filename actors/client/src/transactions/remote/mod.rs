//! Runs a request on the node that leads its data, if that node is far away.
//!
//! A transaction takes a timestamp, reads, and commits. From a far gateway, each step is a long round trip:
//!
//! ```text
//!  gateway        PD and the leader            gateway        PD and the leader
//!     │── timestamp ──►│                          │──── request ────►│ timestamp,
//!     │───── read ────►│          becomes         │                  │ read,
//!     │──── commit ───►│                          │◄──── outcome ────│ commit
//! ```
//! The far node runs its own coordinator, exactly as for a client of its own, so the commit protocol does
//! not change. What is new is one more way to lose a reply. Hence two rules:
//!
//! 1. The gateway runs a request itself only if the far node is sure to have done nothing, or if the
//!    request only reads.
//! 2. Otherwise a lost reply is an unknown outcome.
//!
//! | file | subject |
//! |---|---|
//! | `choice` | pure: which requests may leave, and when that saves time |
//! | `send` | the gateway's side |
//! | `serve` | the far node's side |
//! | `etcd` | both sides, for calls to etcd's API |
mod choice;
mod etcd;
mod send;
mod serve;

pub use etcd::EtcdJob;

use crate::routing::RegionClient;
use crate::transactions::coordinator::Coordinator;
use crate::transactions::oracle::Oracle;
use crate::transactions::reader::SnapshotReader;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use tokio::sync::watch;
use troupe_types::{Moment, StoreId};

/// Runs one-request transactions and reads of the current data, here or on a far node.
pub(crate) struct Remote {
    client: Arc<RegionClient>,
    oracle: Arc<Oracle>,
    reader: Arc<SnapshotReader>,
    coordinator: Arc<Coordinator>,
    /// When each Store has last said that PD is far from it.
    far_from_pd: Mutex<BTreeMap<StoreId, Moment>>,
    /// Whether this node is stopping. Each request that it runs for another holds a receiver.
    is_stopping: watch::Sender<bool>,
    etcd_inbox: Mutex<Option<etcd::Inbox>>,
}

impl Remote {
    pub(crate) fn new(
        client: &Arc<RegionClient>,
        oracle: &Arc<Oracle>,
        reader: &Arc<SnapshotReader>,
        coordinator: &Arc<Coordinator>,
    ) -> Arc<Self> {
        Arc::new(Self {
            client: client.clone(),
            oracle: oracle.clone(),
            reader: reader.clone(),
            coordinator: coordinator.clone(),
            far_from_pd: Mutex::default(),
            is_stopping: watch::Sender::new(false),
            etcd_inbox: Mutex::default(),
        })
    }
}
