//! Tells other Stores about replicas that have a Raft log here, but do not run. Pure.
//!
//! A sleeping follower watches its leader's Store, not its leader. If the leader is gone from a live
//! Store, only a client's request makes the follower ask for it. That request may never come: PD learns
//! routes from leaders, so the Region may have none.
//!
//! A crash never undoes the Raft log, so the Store knows which replicas it lacks. It may not know their
//! ids or their Regions' members, so it sends a *notice* to each of its neighbours. A notice only raises
//! doubts. The follower's reminder and the Store's release then end the pledge as usual.
use crate::region_peer::core::Delegate;
use bytes::Bytes;
use std::collections::BTreeMap;
use troupe_types::raft_message::{DiskRoom, RaftEnvelope};
use troupe_types::support::PledgeNote;
use troupe_types::{ClusterId, Moment, Peer, PeerId, RegionEpoch, RegionId, StoreId};

/// No replica has this id, so a build that knows nothing of notices drops them.
const NOBODY: PeerId = PeerId(0);

/// The replicas that a Store may have to announce, each with the time from which it does.
#[derive(Debug, Default)]
pub struct AbsentReplicas {
    due: BTreeMap<RegionId, Moment>,
    /// The last Region that was announced.
    cursor: RegionId,
}

impl AbsentReplicas {
    /// Records a replica that is announced from `due` on, unless it runs by then. A replica that fails
    /// to start again and again keeps its first time.
    pub fn add(&mut self, region: RegionId, due: Moment) {
        self.due.entry(region).or_insert(due);
    }

    /// Forgets the replicas that are no longer absent, and returns up to `limit` of the others, in turn.
    pub fn next_turn(
        &mut self,
        now: Moment,
        limit: usize,
        is_absent: impl Fn(RegionId) -> bool,
    ) -> Vec<RegionId> {
        self.due.retain(|region, _| is_absent(*region));
        let all = self.due.range(self.cursor.next()..).chain(self.due.range(..=self.cursor));
        let due = all.filter(|(_, due)| **due <= now).map(|(region, _)| *region);
        let turn: Vec<_> = due.take(limit).collect();
        self.cursor = turn.last().copied().unwrap_or_default();
        turn
    }
}

/// Returns the notice that no replica of `region` runs on Store `from`.
#[must_use]
pub fn notice(
    cluster: ClusterId,
    region: RegionId,
    (from, to): (StoreId, StoreId),
) -> RaftEnvelope {
    RaftEnvelope {
        cluster,
        region,
        from: Peer::learner(NOBODY, from),
        to: Peer::learner(NOBODY, to),
        epoch: RegionEpoch::default(),
        is_halted: true,
        room: DiskRoom::PLENTY,
        message: Bytes::new(),
        is_tombstone: false,
        start: None,
        note: PledgeNote::None,
    }
}

/// Returns whether `envelope` is a [`notice`].
#[must_use]
pub fn is_notice(envelope: &RaftEnvelope) -> bool {
    envelope.to.id == NOBODY
}

/// Returns whether replica `me` must wake for a notice from `store`, which has its leader or one of
/// its followers.
#[must_use]
pub fn concerns(me: PeerId, delegate: &Delegate, store: StoreId) -> bool {
    delegate.leader.is_some_and(|leader| {
        leader.store == store || leader.id == me && delegate.region.peer_on(store).is_some()
    })
}

#[cfg(test)]
mod tests;
