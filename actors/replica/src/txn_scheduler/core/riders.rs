//! Lets a commit that nobody waits for share the Raft entry of its Region's next write.
//!
//! Such a *rider* keeps its latches, but does not run yet. A delay is always safe: to the rest of the
//! Store, the command has merely not been executed. The riders of a Region start together when
//!
//! * another write of the Region starts, right behind it;
//! * a command needs one of their latches. Whoever meets a lock checks or resolves it with a command
//!   on its key or its primary, so readers and writers do not wait for the timeout;
//! * they have enough keys for an entry of their own, the Region changes, or the wait is over.
//!
//! A lock that stays longer is met more often. So commits wait only where that is likely to pay: in a
//! Region with frequent prewrites and rare conflicts, and while there is more than one client.
use super::{CommandId, SchedulerCore, Task};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use troupe_types::txn::TxnCommand;
use troupe_types::{Moment, RegionId, Timestamp};

/// Maximum number of keys that wait in one Region. They must fit in the scheduler's own batch
/// (`OWN_KEYS`), or they would run on a worker and miss the entry.
const MAX_KEYS: usize = 16;
/// After a rider was in another command's way, this many commits of its Region do not wait.
const COMMITS_AFTER_CONFLICT: u32 = 32;
/// How long a sign of concurrent clients counts.
const CONCURRENCY_WINDOW: Duration = Duration::from_secs(1);

/// The riders of a Region, and the traffic that decides whether more may wait.
#[derive(Debug, Default)]
struct Stop {
    waiting: Vec<CommandId>,
    keys: usize,
    /// When the riders start at the latest.
    due: Option<Moment>,
    /// When the last two prewrites started, oldest first.
    prewrites: [Option<Moment>; 2],
    commits_to_skip: u32,
}

#[derive(Debug, Default)]
pub(super) struct Riders {
    /// Has only Regions that the Store leads.
    stops: BTreeMap<RegionId, Stop>,
    due: BTreeSet<(Moment, RegionId)>,
    newest_start_ts: Timestamp,
    /// A lone client's prewrites arrive in the order of their timestamps, so it is never delayed.
    last_out_of_order: Option<Moment>,
}

impl Riders {
    pub(super) fn next_due(&self) -> Option<Moment> {
        self.due.first().map(|(at, _)| *at)
    }
}

fn is_commit(command: &TxnCommand) -> bool {
    use TxnCommand::{Commit, CommitKeys, ResolveKeys};
    matches!(command, Commit { .. } | ResolveKeys { .. } | CommitKeys(_))
}

impl<W> SchedulerCore<W> {
    /// Makes command `id`, which holds its latches, a rider if it should wait. Returns whether it did.
    pub(super) fn try_ride(&mut self, id: CommandId, task: &Task<W>) -> bool {
        if !is_commit(&task.command) {
            return false;
        }
        let (region, now, wait) = (task.target.region, self.now, self.options.commit_wait);
        let stop = self.riders.stops.get_mut(&region);
        let Some(stop) = stop.filter(|_| task.hints.is_background) else { return false };
        if stop.commits_to_skip > 0 {
            stop.commits_to_skip -= 1;
            return false;
        }
        let keys = task.command.keys();
        let is_within = |at: Option<Moment>, span| at.is_some_and(|at| now.since(at) < span);
        let should_wait = is_within(stop.prewrites[0], 2 * wait)
            && is_within(self.riders.last_out_of_order, CONCURRENCY_WINDOW)
            && stop.keys + keys.len() <= MAX_KEYS
            && task.deadline > now.after(2 * wait)
            && keys
                .iter()
                .all(|key| self.waits.oldest(key).is_none() && !self.claims.is_claimed(key));
        if should_wait {
            stop.waiting.push(id);
            stop.keys += keys.len();
            self.riders.due.insert((*stop.due.get_or_insert(now.after(wait)), region));
        }
        should_wait
    }

    /// Call when `task` starts. If it is likely to propose an entry, the Region's riders follow it.
    pub(super) fn pick_up_riders(&mut self, task: &Task<W>) {
        let region = task.target.region;
        match &*task.command {
            TxnCommand::Prewrite(prewrite) => self.note_prewrite(region, prewrite.start_ts),
            TxnCommand::Rollback { .. } => {}
            command if is_commit(command) => {}
            _ => return,
        }
        self.start_riders(region);
    }

    fn note_prewrite(&mut self, region: RegionId, start_ts: Timestamp) {
        let riders = &mut self.riders;
        if start_ts < riders.newest_start_ts {
            riders.last_out_of_order = Some(self.now);
        }
        riders.newest_start_ts = riders.newest_start_ts.max(start_ts);
        if self.led.contains_key(&region) {
            let stop = riders.stops.entry(region).or_default();
            stop.prewrites = [stop.prewrites[1], Some(self.now)];
        }
    }

    /// Call when a command of `region` has to wait for a latch, which a rider may hold.
    pub(super) fn hurry_riders(&mut self, region: RegionId) {
        let Some(stop) = self.riders.stops.get_mut(&region) else { return };
        let mut riders = stop.waiting.iter().filter_map(|id| self.entries.get(id));
        if riders.any(|entry| self.latches.is_awaited(&entry.slots)) {
            stop.commits_to_skip = COMMITS_AFTER_CONFLICT;
            self.start_riders(region);
        }
    }

    pub(super) fn start_due_riders(&mut self) {
        while let Some((at, region)) = self.riders.due.first().copied()
            && at <= self.now
        {
            self.start_riders(region);
        }
    }

    /// Call when the Store's tenure of `region` ends.
    pub(super) fn close_stop(&mut self, region: RegionId) {
        self.start_riders(region);
        self.riders.stops.remove(&region);
    }

    fn start_riders(&mut self, region: RegionId) {
        let Some(stop) = self.riders.stops.get_mut(&region) else { return };
        let Some(due) = stop.due.take() else { return };
        self.riders.due.remove(&(due, region));
        stop.keys = 0;
        self.ready.extend(stop.waiting.drain(..));
    }
}
