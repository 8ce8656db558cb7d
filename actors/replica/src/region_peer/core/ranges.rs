//! The leader's part in splits and merges. `docs/internals/regions.md` describes the protocol.
//!
//! From proposing a step until it has applied it, the leader has no lease and holds new writes back.
//! Other Stores may apply the step first, and a child could then take writes for keys that this
//! leader still believes it owns.
use super::storage::RANGE_STEP;
use super::{Output, RegionCore};
use crate::ranges::{Neighbours, change};
use raft::StateRole;
use serde::{Deserialize, Serialize};
use troupe_types::command::EntryPayload;
use troupe_types::error::NotReadyReason;
use troupe_types::range_change::{Handover, RangeChange};
use troupe_types::{LogIndex, Merge, Moment, Peer, Region, RegionError, codec};

/// A leader's progress with the current split or merge.
#[derive(Default, Serialize, Deserialize)]
pub(super) struct Steps {
    /// The index of the step that is proposed but not applied.
    pub(super) pending: Option<LogIndex>,
    /// When this leader began waiting to seal.
    frozen_since: Option<Moment>,
    /// The index of the last entry with raw files, until it is applied. Like a step, it suspends the lease.
    pub(super) raw_files: Option<LogIndex>,
}

impl Steps {
    pub(super) fn suspend_lease(&self) -> bool {
        self.pending.is_some() && !planted!(LeaseKeptInSplit) || self.raw_files.is_some()
    }
}

impl<W> RegionCore<W> {
    /// Proposes `change`, or returns the reason why it cannot be proposed.
    pub(super) fn propose_step(
        &mut self,
        change: RangeChange,
        out: &mut Vec<Output<W>>,
    ) -> Option<&'static str> {
        if !self.may_propose_step() {
            return Some("another change is in progress");
        }
        if let Some(why) = change::refusal(self.region(), &change) {
            return Some(why);
        }
        // Writes that arrived first go first, since the step would make them fail.
        self.submit_proposals(out);
        let payload = EntryPayload::Range { epoch: self.region().epoch, change };
        if self.node.propose(vec![RANGE_STEP], codec::encode(&payload)).is_err() {
            return Some("the leader cannot accept the change right now");
        }
        let index = self.node.raft.raft_log.last_index();
        // raft-rs now refuses membership changes, and tells followers of the commit at once.
        self.node.raft.pending_conf_index = index;
        self.steps.pending = Some(LogIndex(index));
        if !planted!(LeaseKeptInSplit) {
            self.lease.suspend();
            out.push(Output::Lease(Moment(0)));
        }
        None
    }

    /// Returns the step that this leader has proposed, if `outputs` append it to the log, and the
    /// Region that takes it.
    pub fn step_in(&self, outputs: &[Output<W>]) -> Option<(RangeChange, &Region)> {
        let index = self.steps.pending?.get();
        let entry = outputs.iter().find_map(|output| match output {
            Output::Persist { write, .. } => write.entries.iter().find(|it| it.index == index),
            _ => None,
        })?;
        let Ok(EntryPayload::Range { change, .. }) = codec::decode(&entry.data) else {
            return None;
        };
        Some((change, self.region()))
    }

    fn may_propose_step(&self) -> bool {
        let raft = &self.node.raft;
        self.is_leader()
            && !self.halted
            && !raft.has_pending_conf()
            && raft.lead_transferee.is_none()
    }

    /// Starts to absorb `source`, or continues if this Region already expects it.
    pub(super) fn merge(
        &mut self,
        source: &Region,
        out: &mut Vec<Output<W>>,
    ) -> Option<&'static str> {
        if matches!(self.region().merge, Merge::Expecting { source: id, .. } if id == source.id) {
            let step = change::target_step(self.region(), source)?;
            return self.propose_step(step, out);
        }
        if let Some(why) = change::merge_refusal(self.region(), source) {
            return Some(why);
        }
        if !self.are_all_in_step() {
            return Some("a replica is down or lagging");
        }
        self.propose_step(RangeChange::Expect { source: source.id, epoch: source.epoch }, out)
    }

    /// Returns whether every replica is responsive, not halted and near the end of the log.
    fn are_all_in_step(&self) -> bool {
        let answers = |peer: &Peer| {
            peer.id == self.me.id || (self.answers(peer.id) && !self.is_peer_halted(peer.id))
        };
        self.region().peers.iter().all(answers) && self.pending().is_empty()
    }

    /// Returns whether seeing `neighbours` would make this leader freeze its Region.
    pub fn would_freeze(&self, neighbours: &Neighbours) -> bool {
        matches!(self.next_step(neighbours), Some(RangeChange::Freeze { .. }))
    }

    fn next_step(&self, Neighbours { left, right, .. }: &Neighbours) -> Option<RangeChange> {
        let region = self.region();
        if !self.may_propose_step() {
            return None;
        }
        let expecting = Merge::Expecting { source: region.id, epoch: region.epoch };
        let Some(target) = left.as_ref().filter(|left| left.merge == expecting) else {
            return change::target_step(region, right.as_ref()?);
        };
        if self.are_all_in_step() {
            return Some(RangeChange::Freeze {
                target: target.id,
                target_version: target.epoch.version,
            });
        }
        // A new leader needs time to hear from the others.
        let has_waited = self.now.since(self.led_since) >= self.options.election_timeout();
        has_waited.then_some(RangeChange::Cancel)
    }

    pub(super) fn on_neighbours(&mut self, neighbours: &Neighbours, out: &mut Vec<Output<W>>) {
        if self.is_left_behind(neighbours) {
            self.destroy(out);
        } else if let Some(step) = self.next_step(neighbours) {
            // If it is refused, the Store repeats this input with its next tick.
            self.propose_step(step, out);
        }
    }

    /// Returns whether the Region was merged, and no replica on this Store can still absorb this one.
    /// Only the left neighbour could, and only if it has not yet passed the target's version.
    fn is_left_behind(&self, neighbours: &Neighbours) -> bool {
        let merge = self.region().merge;
        let is_merged = neighbours.is_merged || matches!(merge, Merge::Sealed(_));
        // A member knows that its Freeze is committed, so it is frozen once it has applied its log.
        let has_applied = self.halted || self.applied.get() >= self.node.raft.raft_log.committed;
        let both = merge.handover().zip(neighbours.left.as_ref());
        let is_needed = neighbours.expect(self.region().id)
            || both.is_some_and(|(it, left)| left.epoch.version <= it.target_version);
        is_merged && has_applied && (!is_needed || planted!(SourceRemovedEarly))
    }

    /// Seals a frozen Region as soon as possible, or gives up so that it can serve again.
    pub(super) fn seal_or_cancel(&mut self, out: &mut Vec<Output<W>>) {
        let step = match self.region().merge {
            Merge::Frozen(handover) if self.is_leader() => {
                let since = *self.steps.frozen_since.get_or_insert(self.now);
                if self.is_known_to_all(handover) || planted!(SealByMajority) {
                    RangeChange::Seal
                } else if self.now.since(since) >= self.options.election_timeout() / 2 {
                    RangeChange::Cancel
                } else {
                    return;
                }
            }
            Merge::Sealed(_) if planted!(CancelAfterSeal) => RangeChange::Cancel,
            _ => return self.steps.frozen_since = None,
        };
        self.propose_step(step, out);
    }

    /// Returns whether every replica has persisted that the Freeze entry is committed. Each Store can
    /// then finish this Region on its own, even after a crash. A follower reports a commit index
    /// that covers a step only once it is durable (see `ready.rs`).
    fn is_known_to_all(&self, handover: Handover) -> bool {
        let knows = |peer: &Peer| {
            let progress = self.node.raft.prs().get(peer.id.get());
            let known = progress.map_or(0, |it| it.matched.min(it.committed_index));
            known >= handover.frozen_at.get() && !self.is_peer_halted(peer.id)
        };
        let mut others = self.region().peers.iter().filter(|peer| peer.id != self.me.id);
        self.unpersisted.is_empty() && others.all(knows)
    }

    /// Returns the error for a request to a frozen Region.
    pub(super) fn merging(&self) -> RegionError {
        RegionError::NotReady { region: self.region().id, why: NotReadyReason::Merging }
    }

    /// Makes a child whose parent leads on this Store campaign without waiting for a timeout. This is
    /// safe because a new Region has never had a lease, unless a crash has made the Store repeat the
    /// split. The replica has then voted or pledged, or may not vote yet.
    pub fn campaign_at_once(&mut self) {
        self.campaigns_until = self.now.after(self.options.election_timeout());
        self.campaign_early();
    }

    /// Repeats a child's first campaign, whose messages may have been lost.
    pub(super) fn campaign_early(&mut self) {
        let raft = &self.node.raft;
        let is_waiting = raft.leader_id == raft::INVALID_ID && raft.state != StateRole::Candidate;
        let is_new = raft.vote == 0 && self.pledged.current.is_none() && self.may_vote();
        if self.now < self.campaigns_until && is_waiting && is_new && self.may_campaign() {
            // This fails only if a campaign is already in progress.
            let _ = self.node.campaign();
        }
    }
}
