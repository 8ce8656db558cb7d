//! Follows the Regions that the Store leads through elections, splits and merges.
//!
//! Latches, published locks and deadlock edges belong to keys, so a range change leaves them alone,
//! even if it moves a key to another shard (`shards.rs`). In-memory locks, lock waits and the
//! permission to choose commit timestamps belong to a Region, and are brought up to date here.
use super::{Output, SchedulerCore, Task, Tenure};
use troupe_types::{Key, Peer, Region, RegionError, RegionId, Term};

/// A Region that the Store serves as leader.
#[derive(Debug)]
pub(super) struct LedRegion {
    region: Region,
    term: Term,
    /// The version before the latest step in this term; the current one if there was no step.
    previous_version: u64,
}

impl LedRegion {
    /// Returns whether the Region has held `key` without interruption since a command locked it in
    /// `tenure`. Two steps ago is too long: the key may have been split off and merged back.
    pub(super) fn has_held(&self, key: &Key, tenure: Tenure) -> bool {
        let is_recent = tenure.term >= self.term && tenure.version >= self.previous_version;
        is_recent && (self.region.range.contains(key) || planted!(MemoryLocksKept))
    }
}

impl<W> SchedulerCore<W> {
    pub(super) fn on_led(&mut self, region: Region, term: Term, out: &mut Vec<Output<W>>) {
        let (id, tenure) = (region.id, Tenure::of(&region, term));
        let before = self.led.get(&id).map(|led| Tenure::of(&led.region, led.term));
        if before >= Some(tenure) {
            return;
        }
        self.close_stop(id);
        self.end_claims_in(id, out);
        self.max_ts.on_led(id, tenure);
        self.memory.enter_term(id, term);
        if !planted!(MemoryLocksKept) {
            // If such a key came back in a merge, its old lock would hide the commits made since.
            self.memory.keep_inside(id, &region.range);
        }
        let previous_version = before.filter(|it| it.term == term).unwrap_or(tenure).version;
        self.led.insert(id, LedRegion { region, term, previous_version });
        if previous_version < tenure.version {
            self.end_outdated_waits(id, out);
        }
    }

    /// Ends the waits that were routed by an older version, even on keys that stay. They would be
    /// rejected once woken and miss their turn, whereas now they can queue again in time.
    fn end_outdated_waits(&mut self, region: RegionId, out: &mut Vec<Output<W>>) {
        for id in self.waits.in_region(region) {
            if let Some(error) = self.waits.get(id).and_then(|it| self.outdated_route(&it.task)) {
                self.end_wait(id, Err(error), out);
            }
        }
    }

    /// Returns the error for `task` if its Region has moved on from the version it was routed by.
    pub(super) fn outdated_route(&self, task: &Task<W>) -> Option<RegionError> {
        let region = &self.led.get(&task.target.region)?.region;
        let is_outdated = task.target.epoch.version < region.epoch.version;
        is_outdated.then(|| RegionError::epoch_not_match(region))
    }

    pub(super) fn on_lead_lost(
        &mut self,
        region: RegionId,
        leader: Option<Peer>,
        out: &mut Vec<Output<W>>,
    ) {
        self.led.remove(&region);
        self.close_stop(region);
        self.end_claims_in(region, out);
        self.max_ts.forget(region);
        self.memory.drop_region(region);
        // A proposal stays undecided while its Region has no quorum. Its data is in the Raft log by
        // now, and must not use up the capacity that other Regions need.
        for entry in self.entries.values_mut().filter(|entry| entry.is_running_in(region)) {
            self.bytes -= std::mem::take(&mut entry.bytes);
        }
        for id in self.waits.in_region(region) {
            let error = RegionError::NotLeader { region, leader };
            self.end_wait(id, Err(error), out);
        }
    }
}
