//! The clock, the disk and the actors of a node that can be broken.
use crate::faults::api::Conditions;
use parking_lot::{Condvar, Mutex};
use std::collections::BTreeMap;
use std::path::Path;
use std::sync::{Arc, Weak};
use troupe_actors::runtime::env::{Clock, Crash, EnvParts, FaultPoint, Faults};
use troupe_actors::runtime::real_env::SystemClock;
use troupe_actors::runtime::registry::ActorEntry;
use troupe_node::node::NodeParts;
use troupe_storage::StorageError;
use troupe_storage::raft_log::{Cut, Entry, LogBatch, LogState, LogStats, RaftLog};
use troupe_types::{LogIndex, Moment, RegionId, Term, UnixMillis};

static CONDITIONS: Mutex<Option<Conditions>> = Mutex::new(None);
static CHANGED: Condvar = Condvar::new();
/// The latest incarnation of each actor, and the size at which the ended ones are removed next.
static ACTORS: Mutex<(Targets, usize)> = Mutex::new((BTreeMap::new(), 0));

type Targets = BTreeMap<Box<str>, Weak<dyn Crash>>;

pub(super) fn conditions() -> Conditions {
    CONDITIONS.lock().unwrap_or_default()
}

pub(super) fn suffer(conditions: Conditions) {
    *CONDITIONS.lock() = Some(conditions);
    CHANGED.notify_all();
}

pub(super) fn find(actor: &str) -> Option<Arc<dyn Crash>> {
    ACTORS.lock().0.get(actor)?.upgrade()
}

pub(super) fn env(env: &mut EnvParts) {
    (env.clock, env.faults) = (Arc::new(ShiftedClock), Arc::new(Roster));
}

pub(super) fn parts(parts: &mut NodeParts) {
    parts.options.store.space_of = space_of;
    for directory in &mut parts.data {
        directory.disks.log = Arc::new(SlowLog(directory.disks.log.clone()));
    }
}

fn space_of(folder: &Path) -> Option<(u64, u64)> {
    let (capacity, free) = troupe_storage::space::space_of(folder)?;
    Some((capacity, if conditions().is_disk_full { 0 } else { free }))
}

struct Roster;

impl Faults for Roster {
    fn hit(&self, _point: FaultPoint, _region: RegionId) {}

    fn meet(&self, actor: &ActorEntry, target: Weak<dyn Crash>) {
        let (targets, limit) = &mut *ACTORS.lock();
        targets.insert(actor.name.clone(), target);
        if targets.len() > *limit {
            targets.retain(|_, target| target.strong_count() > 0);
            *limit = 2 * targets.len();
        }
    }
}

/// As on a real machine, setting the wall clock leaves the monotonic one alone.
struct ShiftedClock;

impl Clock for ShiftedClock {
    fn now(&self) -> Moment {
        SystemClock.now()
    }

    fn unix(&self) -> UnixMillis {
        UnixMillis(self.unix_micros() / 1000)
    }

    fn unix_micros(&self) -> u64 {
        let shift = conditions().clock_shift_ms.saturating_mul(1000);
        SystemClock.unix_micros().saturating_add_signed(shift)
    }
}

struct SlowLog(Arc<dyn RaftLog>);

impl SlowLog {
    /// Returns the log after the delay of a sync, which ends early if its fault does.
    fn after_delay(&self) -> &dyn RaftLog {
        let (began, mut conditions) = (SystemClock.now(), CONDITIONS.lock());
        loop {
            let left =
                began.after(conditions.unwrap_or_default().sync_delay).since(SystemClock.now());
            if left.is_zero() {
                return &*self.0;
            }
            CHANGED.wait_for(&mut conditions, left);
        }
    }
}

impl RaftLog for SlowLog {
    fn append(&self, batch: LogBatch) -> Result<(), StorageError> {
        self.after_delay().append(batch)
    }

    fn save_promises(&self, record: &[u8]) -> Result<(), StorageError> {
        self.after_delay().save_promises(record)
    }

    fn save_lineage(&self, record: &[u8]) -> Result<(), StorageError> {
        self.after_delay().save_lineage(record)
    }

    fn state(&self, region: RegionId) -> Result<Option<LogState>, StorageError> {
        self.0.state(region)
    }

    fn regions(&self) -> Vec<RegionId> {
        self.0.regions()
    }

    fn entries(
        &self,
        region: RegionId,
        low: LogIndex,
        high: LogIndex,
        max_bytes: u64,
    ) -> Result<Vec<Entry>, StorageError> {
        self.0.entries(region, low, high, max_bytes)
    }

    fn term(&self, region: RegionId, index: LogIndex) -> Result<Term, StorageError> {
        self.0.term(region, index)
    }

    fn compact(&self, cuts: &[Cut]) -> Result<(), StorageError> {
        self.0.compact(cuts)
    }

    fn remove(&self, region: RegionId) -> Result<(), StorageError> {
        self.0.remove(region)
    }

    fn purge(&self) -> Result<Vec<(RegionId, LogIndex)>, StorageError> {
        self.0.purge()
    }

    fn promises(&self) -> Option<Vec<u8>> {
        self.0.promises()
    }

    fn lineage(&self) -> Option<Vec<u8>> {
        self.0.lineage()
    }

    fn figures(&self) -> LogStats {
        self.0.figures()
    }
}
