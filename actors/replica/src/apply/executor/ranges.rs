//! Applies the steps of splits and merges. Each step is one write batch of its own, and the range map
//! is updated right after it.
use super::{Executor, RegionOutcome, Replica};
use crate::ranges::{Holder, MapChange, Phase, change};
use crate::region_peer::core::CommittedEntry;
use raft::eraftpb::Entry;
use std::panic::{AssertUnwindSafe, catch_unwind};
use troupe_runtime::env::FaultPoint;
use troupe_runtime::supervision::life::panic_message;
use troupe_storage::engine::{Cf, Modify, WriteBatch};
use troupe_storage::failure;
use troupe_storage::region_state::{initial_rows, may_expire_key, tombstone_rows};
use troupe_types::command::EntryPayload;
use troupe_types::range_change::RangeChange;
use troupe_types::{Generation, LogIndex, Region, RegionId, Term, codec};

/// Maximum size of the entries read at a time from a source's log.
const CATCH_UP_BYTES: u64 = 4 << 20;

impl Executor {
    /// Applies `entry`, which is a step of a split or merge. Halts the replica if that is impossible.
    pub(super) fn apply_step(
        &mut self,
        (region, generation): (RegionId, Generation),
        entry: &Entry,
        done: &mut Vec<RegionOutcome>,
    ) {
        let Some(before) = self.regions.get(&region).cloned() else { return };
        let mut changed = None;
        if !before.skips(entry) {
            // Like any other entry, it halts the replica only if it panics twice.
            let decode = || catch_unwind(AssertUnwindSafe(|| self.decode_step(&before, entry)));
            let decoded =
                decode().or_else(|_| decode()).map_err(|panic| panic_message(panic.as_ref()));
            match decoded.and_then(|step| self.take_step(before.clone(), step, entry, done)) {
                Ok(after) => changed = after,
                Err(message) => self.halt(before, entry, message),
            }
        }
        self.report((region, generation), changed, done);
    }

    /// Returns the step in `entry`, or `None` if it has no effect.
    fn decode_step(&self, state: &Replica, entry: &Entry) -> Option<RangeChange> {
        let _scope = failure::RegionScope::enter(state.region.id);
        self.faults.hit(FaultPoint::Apply, state.region.id);
        assert!(entry.index == state.applied.get() + 1, "entries are applied without a gap");
        let Ok(EntryPayload::Range { epoch, change }) = codec::decode(&entry.data) else {
            panic!("this build cannot decode the split or merge step");
        };
        let applies =
            epoch == state.region.epoch && change::refusal(&state.region, &change).is_none();
        applies.then_some(change)
    }

    /// Writes the effects of `step`, and returns the new descriptor if there is one.
    fn take_step(
        &mut self,
        mut state: Replica,
        step: Option<RangeChange>,
        entry: &Entry,
        done: &mut Vec<RegionOutcome>,
    ) -> Result<Option<Region>, String> {
        let id = state.region.id;
        (state.applied, state.applied_term) = (LogIndex(entry.index), Term(entry.term));
        let Some(step) = step else {
            self.write(WriteBatch { changes: vec![state.apply_row()] });
            self.regions.insert(id, state);
            return Ok(None);
        };
        let (region, mut children) = change::apply(&state.region, &step, state.applied);
        state.region = region.clone().into();
        let mut changes = vec![state.replica_row(), state.apply_row()];
        children.retain(|child| self.add_child_rows(child, id, &mut changes));
        let source = match &step {
            RangeChange::Absorb { source } => {
                Some(self.add_source_rows(source, &mut changes, done)?)
            }
            _ => None,
        };
        self.write(WriteBatch { changes });
        self.regions.insert(id, state);
        self.update_ranges(&region, children, source);
        tracing::debug!(region = %id, store = %self.store, step = troupe_storage::failure::redact(&format!("{step:?}")), "applied a split or merge step");
        Ok(Some(region))
    }

    /// Adds the rows that create `child`, and returns whether it is created. A replica that has
    /// already been removed from this Store must not come back, so its data is deleted instead.
    fn add_child_rows(&self, child: &Region, parent: RegionId, changes: &mut Vec<Modify>) -> bool {
        let is_new = self.replica_state(child.id).is_none();
        match child.peer_on(self.store).filter(|_| is_new) {
            Some(peer) => {
                changes.extend(initial_rows(child, peer.id, self.may_expire(parent)));
                true
            }
            None => {
                let range = child.range.data_range();
                changes.extend(Cf::DATA.map(|cf| Modify::DeleteRange(cf, cf.rows(&range))));
                false
            }
        }
    }

    /// Brings the local replica of `source` up to date, and adds the rows that end it.
    fn add_source_rows(
        &mut self,
        source: &Region,
        changes: &mut Vec<Modify>,
        done: &mut Vec<RegionOutcome>,
    ) -> Result<RegionId, String> {
        let id = source.id;
        let state = self.catch_up(source, done);
        let state = state.map_err(|why| format!("cannot absorb Region {id}: {why}"))?;
        changes.extend(tombstone_rows(id, state.peer, true));
        if let Some(handover) = source.merge.handover().filter(|_| self.may_expire(id)) {
            changes.push(Modify::Delete(Cf::Raft, may_expire_key(handover.target)));
            self.shared.expiry.note_unknown(handover.target);
        }
        Ok(id)
    }

    /// Applies the log of the sealed `source` up to the entry that froze it. Its own actor may be
    /// slow or not running yet, and the target's entries must not wait for it.
    fn catch_up(
        &mut self,
        source: &Region,
        done: &mut Vec<RegionOutcome>,
    ) -> Result<Replica, &'static str> {
        let (id, handover) = (source.id, source.merge.handover());
        let frozen_at = handover.map_or(LogIndex(0), |handover| handover.frozen_at);
        if self.ranges.lock().get(id).is_none_or(|holder| holder.phase == Phase::Replacing) {
            return Err("its data is not on this Store");
        }
        if !self.regions.contains_key(&id) {
            let state = self.load(id, Generation::default()).ok_or("it is in quarantine")?;
            self.regions.insert(id, state);
        }
        loop {
            let state = self.regions[&id].clone();
            if state.region.merge.handover() == handover {
                return Ok(state);
            }
            if state.halted.is_some() || state.has_left() || state.applied >= frozen_at {
                return Err("its log cannot be applied");
            }
            let entries = self.committed_entries(id, state.applied.next(), frozen_at);
            let entries = entries.ok_or("its log is incomplete")?.into_iter();
            let entries = entries.map(|entry| CommittedEntry { entry, waiters: Vec::new() });
            let mut work = Vec::new();
            self.queue((id, state.generation, entries.collect()), &mut work, done);
            self.apply_in_batches(work, done);
        }
    }

    /// Reads the first of the entries in `[first, last]`, if the log calls all of them committed.
    fn committed_entries(
        &self,
        region: RegionId,
        first: LogIndex,
        last: LogIndex,
    ) -> Option<Vec<Entry>> {
        let log = self.log.state(region).ok()??;
        let entries = self.log.entries(region, first, last.next(), CATCH_UP_BYTES).ok()?;
        (log.hard_state.commit >= last.get()).then_some(entries)
    }

    fn update_ranges(&mut self, region: &Region, children: Vec<Region>, source: Option<RegionId>) {
        let ranges = self.ranges.clone();
        let mut ranges = ranges.lock();
        if let Some(source) = source {
            ranges.remove(source);
            self.forget(source);
            ranges.announce(MapChange::Absorbed(source));
        }
        ranges.update(region);
        ranges.announce(MapChange::Changed(region.id));
        for child in children {
            ranges.announce(MapChange::Created { region: child.id, parent: Some(region.id) });
            ranges.insert(Holder::new(child, Phase::Replaying));
        }
    }
}
