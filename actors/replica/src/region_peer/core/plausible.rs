//! Detects messages that no correct replica would send. raft-rs trusts its peers: it panics on a
//! commit index beyond its log, and adopts even the maximum term, after which no election can succeed.
use super::RegionCore;
use raft::StateRole;
use raft::eraftpb::{Message, MessageType};
use troupe_types::PeerId;
use troupe_types::raft_message::SnapshotManifest;

/// Maximum number of terms that a replica can have missed: one every few seconds for years.
const MAX_MISSED_TERMS: u64 = 1 << 26;

/// The refusal that a correct leader gets if this replica's disk was rolled back.
pub(crate) const MISSED_COMMIT: &str = "it commits entries that this replica never acknowledged";

impl<W> RegionCore<W> {
    /// Returns why `message` is invalid, or `None` if a correct replica could have sent it.
    pub(super) fn invalid_reason(&self, from: PeerId, message: &Message) -> Option<&'static str> {
        let raft = &self.node.raft;
        let last = raft.raft_log.last_index();
        // A replica waiting for its first snapshot does not know its Region's term.
        let is_new = self.region().peers.is_empty();
        let latest = if is_new { u64::MAX / 2 } else { raft.term.saturating_add(MAX_MISSED_TERMS) };
        let kind = message.get_msg_type();
        if matches!(kind, MessageType::MsgHup | MessageType::MsgPropose | MessageType::MsgReadIndex)
        {
            // A Store sends `MsgHup` on behalf of a quarantined replica. A deposed leader forwards
            // the other two without a term; they are dropped later.
            None
        } else if matches!(kind, MessageType::MsgTransferLeader | MessageType::MsgReadIndexResp) {
            Some("replicas never send this kind of message")
        } else if message.from != from.get() {
            Some("its sender does not match the envelope")
        } else if message.term == 0 || message.term > latest {
            Some("its term is out of range")
        } else if kind == MessageType::MsgAppend && !is_contiguous(message) {
            Some("its entries are not contiguous")
        } else if kind == MessageType::MsgAppend && message.log_term == 0 && message.index > last {
            // raft-rs reports term 0 for a missing entry, so this would count as a match.
            Some("it follows an entry that has no term")
        } else if kind == MessageType::MsgHeartbeat
            && message.term >= raft.term
            && message.commit > last
        {
            Some(MISSED_COMMIT)
        } else if kind == MessageType::MsgAppendResponse
            && (raft.state, raft.term) == (StateRole::Leader, message.term)
            && message.index.max(message.request_snapshot) > last
        {
            Some("it acknowledges entries that this leader does not have")
        } else {
            None
        }
    }

    /// Like `invalid_reason`, but also checks that a snapshot message matches `manifest`.
    pub(super) fn invalid_snapshot_reason(
        &self,
        from: PeerId,
        message: &Message,
        manifest: &SnapshotManifest,
    ) -> Option<&'static str> {
        let metadata = message.get_snapshot().get_metadata();
        let matches_manifest = message.get_msg_type() == MessageType::MsgSnapshot
            && (metadata.index, metadata.term) == (manifest.index.get(), manifest.term.get());
        // A donor sends in the name of the leader that wrote the snapshot's last entry.
        let leader = PeerId(message.from);
        let may_be_donated = manifest.term.get() == message.term
            && leader != self.me.id
            && [from, leader].iter().all(|id| manifest.region.peer(*id).is_some());
        if matches_manifest {
            self.invalid_reason(if may_be_donated { leader } else { from }, message)
        } else {
            Some("its manifest does not match")
        }
    }
}

/// Returns whether the entries have consecutive indexes and non-decreasing terms.
fn is_contiguous(message: &Message) -> bool {
    let (mut index, mut term) = (message.index, message.log_term);
    message.entries.iter().all(|entry| {
        let fits = index.checked_add(1) == Some(entry.index)
            && (term..=message.term).contains(&entry.term);
        (index, term) = (entry.index, entry.term);
        fits
    })
}
