//! Observes every write to the rows that describe replicas, on all Stores of a world.
use super::checkers::changes::TrueHistory;
use super::checkers::ranges::{Holder, RangeWatch, Step, brief};
use super::log::EventLog;
use std::sync::{Arc, Mutex, MutexGuard};
use tokio::sync::broadcast;
use troupe_storage::engine::{Cf, Modify, WriteBatch};
use troupe_types::{NodeId, Region, StoreId};

/// Steps that a slow subscriber may fall behind before it misses some.
const BACKLOG: usize = 64;

/// A step that a node has just applied. The write is usually not durable yet.
#[derive(Clone, Debug)]
pub struct Applied {
    pub node: NodeId,
    pub step: Step,
    /// The descriptor after the step.
    pub region: Region,
}

/// Checks and logs changes to replica rows, and announces the steps among them.
pub struct Rows {
    log: Arc<EventLog>,
    watch: Mutex<RangeWatch>,
    steps: broadcast::Sender<Applied>,
    /// Set in worlds with watchers.
    pub history: Mutex<Option<TrueHistory>>,
}

impl Rows {
    /// Creates an observer that has seen no rows.
    #[must_use]
    pub fn new(log: Arc<EventLog>) -> Arc<Self> {
        Arc::new(Self {
            history: Mutex::default(),
            log,
            watch: Mutex::default(),
            steps: broadcast::channel(BACKLOG).0,
        })
    }

    /// Returns the checker that has seen all writes so far.
    pub fn watch(&self) -> MutexGuard<'_, RangeWatch> {
        self.watch.lock().unwrap()
    }

    /// Returns a receiver for the steps that any node applies from now on.
    #[must_use]
    pub fn subscribe(&self) -> broadcast::Receiver<Applied> {
        self.steps.subscribe()
    }

    /// Returns whether `batch` changes a replica's row.
    pub(super) fn are_changed_by(batch: &WriteBatch) -> bool {
        batch.changes.iter().any(|change| match change {
            Modify::Put(Cf::Raft, key, _) | Modify::Delete(Cf::Raft, key) => key.starts_with(b"R"),
            _ => false,
        })
    }

    pub(super) fn written(&self, node: NodeId, before: &[Holder], after: &[Holder]) {
        for gone in before.iter().filter(|old| after.iter().all(|new| new.region != old.region)) {
            self.log.note(node, format_args!("row: region {} holds no keys", gone.region));
        }
        for Holder { region, range, shape } in after.iter().filter(|new| !before.contains(new)) {
            let installs = || format!("region {region} {range:?} installs a snapshot");
            self.log
                .note(node, format_args!("row: {}", shape.as_ref().map_or_else(installs, brief)));
        }
        let steps = self.watch().written(StoreId(node.get()), before, after);
        for (step, region) in steps {
            let _ = self.steps.send(Applied { node, step, region });
        }
    }
}
