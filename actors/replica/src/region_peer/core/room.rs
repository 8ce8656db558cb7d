//! Handles replicas that are low on disk space.
//!
//! Every message carries its sender's free disk space. How a leader treats client values depends on
//! how many voters *take values*, meaning that they have free space and acknowledge entries. A
//! halted replica does not count, since it accepts only a limited amount. (The leader's own disk is
//! checked before a command gets here. If it is low, the leader rejects values and transfers
//! leadership.)
//!
//! | voters that take values | new values | values already in the log |
//! |---|---|---|
//! | all | accepted | sent to all |
//! | a majority | accepted | not sent to replicas that are low on space |
//! | fewer, and some are low | rejected: `DISK_FULL` | sent to all, since deletes follow them; to an exhausted disk only if few are missing |
//!
//! Everything else is always accepted: deletes, membership changes, PD's rows, commits and
//! rollbacks, and lease keep-alives. The last free space on a disk is thus reserved for operations
//! that free more, and a majority can always store them.
//!
//! A log has no gaps, so withholding a value from a replica also withholds everything after it,
//! until the replica has space again or is needed for a quorum. If this persists, the leader
//! reports it and PD replaces the replica. In Regions without new values it receives every delete.
//! While catching up it gets one message at a time, since each response may report less free space.
use super::RegionCore;
use crate::support::core::is_quorum;
use raft::eraftpb::Message;
use raft::{Progress, ProgressState};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use troupe_types::raft_message::{DiskRoom, Room};
use troupe_types::{LogIndex, Moment, Peer, PeerId, PeerRole, SYSTEM_REGION, StoreId};

/// The send limit for a replica that is low on disk space or catching up afterwards.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(super) struct Throttle {
    /// Maximum number of messages with entries in flight: 0 or 1.
    messages: usize,
    /// When the current limit took effect.
    since: Moment,
}

impl<W> RegionCore<W> {
    /// Returns the Store whose full disk keeps this leader from accepting values, if any.
    pub(super) fn store_out_of_space(&self) -> Option<StoreId> {
        let is_short = |peer: &&Peer| {
            peer.role != PeerRole::Learner && !self.has_room(peer.id) && self.answers(peer.id)
        };
        let short = self.region().peers.iter().find(is_short)?;
        // A new leader does not know its followers' progress yet.
        let may_take = |id| self.has_room(id) && !self.is_peer_halted(id);
        let is_accepted =
            self.majority_takes_values() || self.is_new_leader() && self.is_majority(may_take);
        (!is_accepted).then_some(short.store)
    }

    /// Throttles replicas that are low on space. raft-rs resumes on the next heartbeat response.
    pub(super) fn throttle_full_disks(&mut self) {
        let all_have_room = self.region().peers.iter().all(|peer| self.has_room(peer.id));
        if !self.is_leader() || (all_have_room && self.throttled.is_empty()) {
            return;
        }
        let is_needed = !self.majority_takes_values();
        if is_needed {
            self.measure_missing_entries();
        }
        let peers = &self.region().peers;
        // A disk that has free space again may still not fit all the missing entries.
        let catches_up = |id| self.throttled.contains_key(&id) && !self.is_nearly_caught_up(id);
        let short = peers.iter().filter(|peer| !self.has_room(peer.id) || catches_up(peer.id));
        let limits: BTreeMap<PeerId, Throttle> = short
            .map(|peer| {
                let gets_values =
                    is_needed && peer.role != PeerRole::Learner && self.may_catch_up(peer.id);
                let is_transfer_target = self.node.raft.lead_transferee == Some(peer.id.get());
                let gets_next = is_transfer_target
                    || self.has_room(peer.id)
                    || !self.lacks_value(peer.id)
                    || gets_values;
                let messages = usize::from(gets_next);
                let before = self.throttled.get(&peer.id).filter(|it| it.messages == messages);
                (peer.id, Throttle { messages, since: before.map_or(self.now, |it| it.since) })
            })
            .collect();
        let before = std::mem::replace(&mut self.throttled, limits);
        for id in before.into_keys().filter(|id| !self.throttled.contains_key(id)) {
            self.node.raft.adjust_max_inflight_msgs(id.get(), self.options.max_inflight_messages);
        }
        for (id, throttle) in &self.throttled {
            self.node.raft.adjust_max_inflight_msgs(id.get(), throttle.messages);
            let progress = self.node.raft.mut_prs().get_mut(id.get());
            progress.filter(|_| throttle.messages == 0).into_iter().for_each(stop_probing);
        }
    }

    /// Strips the entries from a message to a fully throttled replica. A new leader's probes carry
    /// entries regardless of the limit.
    pub(super) fn withhold_entries(&self, message: &mut Message) {
        if self.withholds_entries_from(PeerId(message.to)) {
            message.entries.clear();
        }
    }

    /// Returns whether entries are withheld from `id` because it has no space for a missing value.
    pub(super) fn withholds_entries_from(&self, id: PeerId) -> bool {
        self.withheld_since(id).is_some()
    }

    pub(super) fn withheld_since(&self, id: PeerId) -> Option<Moment> {
        self.throttled.get(&id).filter(|throttle| throttle.messages == 0).map(|it| it.since)
    }

    /// Restores [`RegionCore::withheld_since`] after sleep.
    pub(super) fn resume_withholding(&mut self, id: PeerId, since: Moment) {
        self.throttled.insert(id, Throttle { messages: 0, since });
    }

    pub(super) fn is_new_leader(&self) -> bool {
        self.now.since(self.led_since) < self.options.election_timeout()
    }

    /// Unblocks the leader transfer target `id`, which needs all entries regardless of free space.
    pub(super) fn send_to_next_leader(&mut self, id: PeerId) {
        if let Some(throttle) = self.throttled.get_mut(&id) {
            *throttle = Throttle { messages: 1, since: self.now };
            self.node.raft.adjust_max_inflight_msgs(id.get(), throttle.messages);
        }
    }

    /// Returns the replicas that have no space for a snapshot they need, or that have had values
    /// withheld for `down_after`.
    pub(super) fn without_room(&self) -> Vec<PeerId> {
        // A new leader does not know its followers' progress yet.
        if self.is_new_leader() {
            return Vec::new();
        }
        let lacks_room = |id: &PeerId| !self.has_room(*id) || !self.takes_last_snapshot(*id);
        let gets_nothing = |id: PeerId| {
            self.withheld_since(id).is_some_and(|it| self.now.since(it) >= self.options.down_after)
        };
        let waits = |id: &PeerId| {
            (self.needs_snapshot(*id) || gets_nothing(*id))
                && !self.is_installing(*id, self.matched_by(*id))
                && self.time_since_contact(*id) < self.options.down_after
        };
        self.region().peers.iter().map(|peer| peer.id).filter(lacks_room).filter(waits).collect()
    }

    pub(super) fn has_room(&self, id: PeerId) -> bool {
        self.room_of(id) == Room::Enough
    }

    fn room_of(&self, id: PeerId) -> Room {
        self.disk_of(id).writes
    }

    pub(super) fn disk_of(&self, id: PeerId) -> DiskRoom {
        self.last_contact.get(&id).map_or(DiskRoom::PLENTY, |heard| heard.room)
    }

    /// Returns the replica's match index; 0 until it acknowledges an entry in this term.
    pub(super) fn matched_by(&self, id: PeerId) -> u64 {
        self.node.raft.prs().get(id.get()).map_or(0, |progress| progress.matched)
    }

    /// Returns whether `id` is missing a client value. The system Region has none.
    fn lacks_value(&self, id: PeerId) -> bool {
        let last = self.node.store().last_value();
        self.region().id != SYSTEM_REGION && self.matched_by(id) < last.get()
    }

    fn may_catch_up(&self, id: PeerId) -> bool {
        self.matched_by(id) > 0
            && (self.room_of(id) != Room::Exhausted || self.is_nearly_caught_up(id))
    }

    /// Returns whether `id` lacks at most `max_message_bytes` of entries. A replica with every
    /// committed entry always qualifies, so a majority does.
    pub(super) fn is_nearly_caught_up(&self, id: PeerId) -> bool {
        let (log, matched) = (&self.node.raft.raft_log, LogIndex(self.matched_by(id)));
        let store = self.node.store();
        let lacking = store.bytes_between(matched, LogIndex(log.last_index()));
        let is_little = matched.get() >= log.committed
            || store.knows_sizes_after(matched) && lacking <= self.options.max_message_bytes;
        is_little && !self.is_far_behind(id)
    }

    /// A leader that has slept or restarted does not know how much its followers lack. That decides
    /// whether an exhausted disk may catch up.
    fn measure_missing_entries(&mut self) {
        let may_fit =
            |id: &PeerId| self.room_of(*id) == Room::Exhausted && !self.is_far_behind(*id);
        let voters = self.others().filter(|it| it.role != PeerRole::Learner && self.answers(it.id));
        let matched = voters.map(|it| it.id).filter(may_fit).map(|id| self.matched_by(id));
        if let Some(most) = matched.filter(|it| *it < self.node.raft.raft_log.committed).max() {
            self.node.mut_store().measure_after(LogIndex(most), self.options.max_message_bytes);
        }
    }

    /// Returns whether `id` has responded to a recent heartbeat.
    pub(super) fn answers(&self, id: PeerId) -> bool {
        self.time_since_contact(id) < self.options.election_timeout() / 2
    }

    /// Returns whether `id` can help commit values. A replica may respond yet accept no entries, if
    /// it is halted and has reached its limit or if its Apply is stalled.
    pub(super) fn takes_values(&self, id: PeerId) -> bool {
        self.has_room(id)
            && self.answers(id)
            && !self.is_peer_halted(id)
            && self.time_since_progress(id) < self.options.election_timeout()
            && self.is_nearly_caught_up(id)
    }

    fn majority_takes_values(&self) -> bool {
        self.is_majority(|id| self.takes_values(id))
    }

    /// Returns whether this leader and the replicas that satisfy `counts` form a quorum.
    pub(super) fn is_majority(&self, counts: impl Fn(PeerId) -> bool) -> bool {
        let peers = self.region().peers.iter();
        is_quorum(peers.map(|peer| (peer.role, peer.id == self.me.id || counts(peer.id))))
    }
}

/// Leaves the probe state, since probes ignore the in-flight limit. None is needed after a lost
/// connection, as the match index for this term is known. If the replica is installing a snapshot,
/// replication continues from the entry after it.
fn stop_probing(progress: &mut Progress) {
    if progress.state == ProgressState::Probe && progress.matched > 0 {
        let next = progress.next_idx;
        progress.become_replicate();
        progress.next_idx = next;
    }
}
