//! Wakes watchers when a key changes, on whichever node.
//!
//! ```text
//! commit ─┬─► this node's copy ──────────────────────────────► its watchers
//!         └─► notice to each other node ─► one of its watchers
//!                                          reads the log ────► all its watchers
//! ```
//! A notice carries no data, so losing one only delays events. Watchers also read the log a few times
//! a second, which finds expired leases, and the changes of a node that died before it sent notices.
use super::store::MetaCopy;
use crate::call::Client;
use crate::shared::Shared;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tonic::Status;
use troupe_actors::runtime::observe::Query;
use troupe_types::{Moment, NodeId};

const CHECK_INTERVAL: Duration = Duration::from_millis(250);

/// The nodes to which a notice is on its way, and whether another has to follow it.
pub(super) type Announcements = Mutex<BTreeMap<NodeId, bool>>;
/// When a watcher last began to update a copy, and the node's count of notices at that time.
pub(super) type Checked = Mutex<(Moment, u64)>;

/// Tells the other nodes of a change, without waiting for them.
pub(super) fn announce(shared: &Arc<Shared>) {
    for node in shared.parts.service.nodes().iter().filter(|it| it.id != shared.parts.node) {
        let is_idle = shared.etcd.announcements.lock().insert(node.id, true).is_none();
        if is_idle {
            shared.env().spawner.spawn_local(Box::pin(send_notices(shared.clone(), node.id)));
        }
    }
}

async fn send_notices(shared: Arc<Shared>, node: NodeId) {
    let take_next = || {
        let mut all = shared.etcd.announcements.lock();
        let is_due = all.remove(&node) == Some(true);
        all.extend(is_due.then_some((node, false)));
        is_due
    };
    let env = shared.env();
    while take_next() {
        let deadline = env.now().after(CHECK_INTERVAL);
        // The node may be down, or run a release that refuses notices.
        if shared.parts.service.inspect(node, Query::EtcdChanged, deadline).await.is_err() {
            env.spawner.sleep(deadline.since(env.now())).await;
        }
    }
}

/// Keeps a copy up to date for the watchers of one stream.
pub(super) struct Follower {
    client: Rc<Client>,
    pub(super) copy: Arc<MetaCopy>,
    revision: watch::Receiver<i64>,
    notices: watch::Receiver<u64>,
}

impl Follower {
    pub(super) fn new(client: &Rc<Client>, keyspace: u32) -> Self {
        let copy = client.shared.etcd.copy(keyspace);
        let notices = client.shared.env().observer.etcd_notices.subscribe();
        Self { client: client.clone(), revision: copy.revision.subscribe(), copy, notices }
    }

    /// Waits until there may be new events. Safe to cancel.
    pub(super) async fn wait(&mut self) {
        tokio::select! {
            biased;
            _ = self.revision.changed() => {}
            _ = self.notices.changed() => {}
            () = self.client.shared.env().spawner.sleep(CHECK_INTERVAL) => {}
        }
    }

    /// Ends the next wait at once.
    pub(super) fn wake(&mut self) {
        self.revision.mark_changed();
    }

    /// Reads the log if that is due, unless another stream does. Only a lost permission is an error.
    pub(super) async fn update(&self) -> Result<(), Status> {
        self.client.check_admin()?;
        if self.claim_update()
            && let Ok(call) = self.client.begin(None)
        {
            let _ = call.with_meta_of(self.copy.keyspace, |_| Ok(())).await;
        }
        Ok(())
    }

    fn claim_update(&self) -> bool {
        let mut last = self.copy.checked.lock();
        let (now, notices) = (self.client.shared.env().now(), *self.notices.borrow());
        let is_due = now.since(last.0) >= CHECK_INTERVAL || notices > last.1;
        if is_due {
            *last = (now, notices);
        }
        is_due
    }
}
