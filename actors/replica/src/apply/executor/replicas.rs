//! Creates, quarantines, replaces and removes replicas.
//!
//! The installer thread does the slow parts of an installation or removal by itself. It takes the
//! executor's lock for the parts here, which decide who holds which keys.
use super::{Executor, Replica};
use crate::apply::install::{InstallError, Installation};
use crate::ranges::{Holder, MapChange, Phase};
use troupe_storage::engine::{Durability, Modify, WriteBatch};
use troupe_storage::failure;
use troupe_storage::region_state::{
    ReplicaState, initial_rows, may_expire, read_apply_state, read_replica_state, replica_row,
    tombstone_rows,
};
use troupe_types::{Generation, KeyRange, LogIndex, PeerId, Region, RegionEpoch, RegionId};

impl Executor {
    /// Starts applying entries for an incarnation whose log is committed up to `committed`.
    pub(super) fn adopt(&mut self, region: RegionId, generation: Generation, committed: LogIndex) {
        let Some(mut state) = self.load(region, generation) else { return };
        state.replay_to = (committed > state.applied).then_some(committed);
        let phase = if state.replay_to.is_some() { Phase::Replaying } else { Phase::Settled };
        self.ranges.lock().set_phase(region, phase);
        if self.may_expire(region) {
            self.shared.expiry.note_unknown(region);
        }
        self.regions.insert(region, state);
    }

    /// Reads the state of a replica that is in service and has data. An entry that halted it is
    /// tried again.
    pub(super) fn load(&self, id: RegionId, generation: Generation) -> Option<Replica> {
        let ReplicaState::Normal { peer, region } = self.replica_state(id)? else { return None };
        let progress = read_apply_state(self.engine.as_ref(), id);
        let progress = progress.unwrap_or_else(|error| failure::fatal(&error))?;
        let (applied, applied_term) = (progress.applied, progress.applied_term);
        Some(Replica {
            generation,
            peer,
            region: self.ranges.lock().share(region.into()),
            applied,
            applied_term,
            halted: None,
            replay_to: None,
        })
    }

    /// Ignores the Region's entries from now on.
    pub(super) fn forget(&mut self, region: RegionId) {
        self.regions.remove(&region);
        self.shared.expiry.forget(region);
    }

    /// Durably creates the cluster's first replicas, along with the `rows`. A Store that starts late
    /// skips Regions that it already knows, or whose keys have reached it in other Regions.
    pub(super) fn create(&mut self, mut regions: Vec<Region>, mut rows: Vec<Modify>) {
        regions.retain(|region| {
            let is_free = self.ranges.lock().overlapping(&region.range).next().is_none();
            let is_new = is_free && self.replica_state(region.id).is_none();
            let peer = region.peer_on(self.store).filter(|_| is_new);
            rows.extend(peer.iter().flat_map(|peer| initial_rows(region, peer.id, false)));
            peer.is_some()
        });
        self.write_synced(rows);
        for region in regions {
            // It may replace a lost range.
            self.shared.dropped.doubt(&region.range);
            let mut ranges = self.ranges.lock();
            ranges.announce(MapChange::Created { region: region.id, parent: None });
            ranges.insert(Holder::new(region, Phase::Replaying));
        }
    }

    /// Quarantines or releases the Region's replica, and returns it if it has data.
    pub(super) fn set_quarantine(
        &mut self,
        region: RegionId,
        reason: Option<String>,
    ) -> Option<(PeerId, RegionEpoch)> {
        self.regions.remove(&region);
        let found = self.replica_state(region)?;
        let member = found.member();
        let (ReplicaState::Normal { peer, region: descriptor }
        | ReplicaState::Quarantined { peer, region: descriptor, .. }) = found
        else {
            return member;
        };
        let state = match reason {
            Some(reason) => {
                tracing::warn!(%region, store = %self.store, reason, "replica quarantined");
                self.ranges.lock().set_phase(region, Phase::Settled);
                ReplicaState::Quarantined { peer, region: descriptor, reason }
            }
            None => {
                tracing::info!(%region, store = %self.store, "replica released from quarantine");
                ReplicaState::Normal { peer, region: descriptor }
            }
        };
        self.write_synced(vec![replica_row(region, &state)]);
        member
    }

    /// Gives the snapshot's keys to its replica and ends the replicas that it displaces, in one
    /// buffered write. Returns the keys to replace, or the reason to refuse the snapshot.
    pub(in crate::apply) fn begin_install(
        &mut self,
        task: &Installation,
    ) -> Result<KeyRange, InstallError> {
        let region = &task.manifest.region;
        self.shared.dropped.doubt(&region.range);
        if !planted!(SnapshotIsNoGap) {
            self.shared.journal.lock().note_gap(region.range.clone());
        }
        match self.replica_state(region.id) {
            Some(ReplicaState::Applying { held, .. }) => return Ok(held),
            Some(state) if state.has_ended(task.peer) => {
                return Err(InstallError::Unusable("its replica has ended".to_owned()));
            }
            Some(_) | None => {}
        }
        let displaced = self.ranges.lock().displaced_by(region);
        let displaced = displaced.map_err(|why| InstallError::Unusable(why.to_owned()))?;
        let (mut held, mut changes) = (region.range.clone(), Vec::new());
        for id in displaced.iter().chain([&region.id]) {
            if let Some(old) = self.ranges.lock().get(*id).filter(|old| !held.covers(old.keys())) {
                held.end = old.keys().end.clone();
            }
        }
        for id in &displaced {
            let peer = self.replica_state(*id).map(|state| state.peer()).unwrap_or_default();
            changes.extend(tombstone_rows(*id, peer, true));
        }
        changes.push(task.promise(held.clone()));
        self.engine.write(WriteBatch { changes }, Durability::Buffered)?;
        self.regions.remove(&region.id);
        displaced.iter().for_each(|id| self.forget(*id));
        // The Store must not see the gap: a sealed source would take it for a missing target.
        let mut ranges = self.ranges.lock();
        for id in displaced {
            ranges.remove(id);
            ranges.announce(MapChange::Absorbed(id));
        }
        ranges.insert(Holder::installing(region.clone(), held.clone()));
        Ok(held)
    }

    /// Puts the replica back into service with the snapshot's state, in one buffered write.
    pub(in crate::apply) fn finish_install(
        &mut self,
        task: &Installation,
    ) -> Result<(), InstallError> {
        self.engine.write(WriteBatch { changes: task.end() }, Durability::Buffered)?;
        self.ranges.lock().insert(Holder::new(task.manifest.region.clone(), Phase::Settled));
        self.ranges.lock().announce(MapChange::Changed(task.region()));
        Ok(())
    }

    /// Takes replica `peer` out of service. Returns its keys and the rows to write as they are
    /// deleted. A replica without data gets its buffered tombstone here, or a split could create it
    /// in between.
    pub(in crate::apply) fn begin_removal(
        &mut self,
        region: RegionId,
        peer: PeerId,
    ) -> Option<(KeyRange, Vec<Modify>)> {
        self.forget(region);
        let state = self.replica_state(region);
        let newest = state.as_ref().map_or(peer, |state| state.peer().max(peer));
        let changes = tombstone_rows(region, newest, false).to_vec();
        self.ranges.lock().set_phase(region, Phase::Replacing);
        if let Some(holder) = self.ranges.lock().get(region) {
            return Some((holder.keys().clone(), changes));
        }
        if !state.is_some_and(|state| state.has_ended(peer)) {
            self.write(WriteBatch { changes });
        }
        None
    }

    pub(super) fn replica_state(&self, region: RegionId) -> Option<ReplicaState> {
        read_replica_state(self.engine.as_ref(), region)
            .unwrap_or_else(|error| failure::fatal(&error))
    }

    pub(super) fn may_expire(&self, region: RegionId) -> bool {
        may_expire(self.engine.as_ref(), region).unwrap_or_else(|error| failure::fatal(&error))
    }
}
