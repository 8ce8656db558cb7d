//! Tracks the liveness and progress of the other replicas.
use super::RegionCore;
use raft::eraftpb::Message;
use serde::{Deserialize, Serialize};
use std::time::Duration;
use troupe_types::raft_message::DiskRoom;
use troupe_types::{Moment, PeerId};

/// The state that another replica last reported.
#[derive(Clone, Copy, Serialize, Deserialize)]
pub(super) struct LastContact {
    pub at: Moment,
    pub is_halted: bool,
    /// Free disk space on its Store.
    pub room: DiskRoom,
    /// The last entry it acknowledged.
    matched: u64,
    /// When `matched` last changed, or equalled the leader's last entry.
    progress_at: Moment,
}

impl LastContact {
    pub(super) fn new(at: Moment, is_halted: bool, room: DiskRoom) -> Self {
        Self { at, is_halted, room, matched: 0, progress_at: Moment(0) }
    }
}

impl<W> RegionCore<W> {
    /// Records the state reported by `from`. A Store responds for a quarantined replica with an
    /// empty Raft message, which does not count as contact with the replica.
    pub(super) fn record_contact(
        &mut self,
        from: PeerId,
        (is_halted, room): (bool, DiskRoom),
        message: &Message,
    ) {
        let heard =
            self.last_contact.entry(from).or_insert(LastContact::new(Moment(0), is_halted, room));
        let before = std::mem::replace(&mut heard.room, room);
        heard.is_halted = is_halted;
        if message.from != raft::INVALID_ID {
            heard.at = self.now;
        }
        self.snapshots.note_room(before.snapshot, room.snapshot);
    }

    /// Returns the time since the last message from `peer`, or since this replica started.
    pub(super) fn time_since_contact(&self, peer: PeerId) -> Duration {
        self.now.since(self.last_contact.get(&peer).map_or(self.started, |heard| heard.at))
    }

    /// Records progress if `peer` has just acknowledged new entries or is up to date.
    pub(super) fn note_progress(&mut self, peer: PeerId) {
        let (matched, last) = (self.matched_by(peer), self.node.raft.raft_log.last_index());
        if let Some(heard) = self.last_contact.get_mut(&peer)
            && (matched != heard.matched || matched == last)
        {
            (heard.matched, heard.progress_at) = (matched, self.now);
        }
    }

    /// Returns the time since `peer` last acknowledged an entry or was up to date.
    pub(super) fn time_since_progress(&self, peer: PeerId) -> Duration {
        self.now.since(self.last_contact.get(&peer).map_or(Moment(0), |heard| heard.progress_at))
    }
}
