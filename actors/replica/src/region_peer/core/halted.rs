//! A replica that cannot apply an entry is *halted*: it serves no requests, but its group may still
//! need its vote and its log for a quorum.
//!
//! * If it leads, it immediately transfers leadership, and only to a replica that is not halted.
//! * It is elected only if the others lack some of its entries: its low priority keeps replicas
//!   with an equal log from voting for it, unless there has been no leader for a while. Once
//!   elected, it replicates the missing entries and transfers leadership.
//! * Its messages are marked as halted. The leader reports it as down, so that PD replaces it.
//! * It cannot truncate its log, so it stops accepting entries after `max_uncommitted_bytes`. It
//!   then requests a snapshot, which replaces the bad entry and clears the halt. Waiting until then
//!   limits the snapshot rate if every new entry halts it again, as during an upgrade.
//! * Its next incarnation retries the entry, since a newer build may be able to apply it.
//!
//! If the same entry halts every replica, one of them leads and reports itself as down. PD then
//! leaves the Region alone, so as not to spread the entry to more Stores.
use super::storage::entry_bytes;
use super::{Output, RegionCore};
use raft::eraftpb::{Message, MessageType};
use troupe_types::error::UnknownReason;
use troupe_types::{PeerId, RegionError};

/// Number of leaderless election timeouts after which a halted replica regains normal priority.
/// Needed because raft-rs compares priorities even if the candidate's log is newer but shorter.
const LOW_PRIORITY_TIMEOUTS: u32 = 4;

impl<W> RegionCore<W> {
    pub(super) fn set_priority(&mut self) {
        let leaderless = self.now.since(self.leader_known);
        let has_low_priority =
            self.halted && leaderless < self.options.election_timeout() * LOW_PRIORITY_TIMEOUTS;
        self.node.raft.set_priority(if has_low_priority { -1 } else { 0 });
    }

    pub(super) fn halt(&mut self, out: &mut Vec<Output<W>>) {
        self.halted = true;
        self.set_priority();
        self.forfeit_lease(out);
        self.refuse_reads(&self.region_halted(), out);
        self.fail_all_proposals(UnknownReason::ActorCrashed, out);
        self.step_aside(false, out);
    }

    /// Clears the halt after a snapshot has replaced the entry that could not be applied.
    pub(super) fn recover_from_halt(&mut self) {
        self.halted = false;
        self.halted_backlog = 0;
        self.set_priority();
    }

    pub(super) fn region_halted(&self) -> RegionError {
        RegionError::RegionHalted { region: self.region().id, store: self.me.store }
    }

    /// Strips `message` down to what a halted replica accepts. Returns whether to process it.
    ///
    /// An emptied append gets the usual response, so the leader learns where this log ends. Entries
    /// are accepted until the log ends in the leader's term, as a snapshot request requires.
    pub(super) fn filter_while_halted(&mut self, message: &mut Message) -> bool {
        let is_full = self.halted_backlog >= self.options.max_uncommitted_bytes;
        let has_more = is_full && !message.entries.is_empty();
        if has_more && self.node.raft.raft_log.last_term() == message.term {
            message.mut_entries().clear();
            self.request_snapshot();
        }
        self.halted_backlog += message.entries.iter().map(entry_bytes).sum::<u64>();
        message.get_msg_type() != MessageType::MsgTimeoutNow
    }

    fn request_snapshot(&mut self) {
        if self.node.request_snapshot().is_ok() {
            // Otherwise raft-rs would acknowledge no heartbeat until the snapshot arrives, and a
            // leader with a halted majority could not even serve reads.
            self.node.raft.pending_request_snapshot = raft::INVALID_INDEX;
        }
    }

    /// Drops the snapshot request of a replica that restarted and is no longer halted. It needs
    /// only entries, but raft-rs would send none until it had received that snapshot.
    pub(super) fn forget_snapshot_request(&mut self, from: PeerId, is_halted: bool) {
        if !is_halted && let Some(progress) = self.node.raft.mut_prs().get_mut(from.get()) {
            progress.pending_request_snapshot = raft::INVALID_INDEX;
        }
    }

    /// Passes a received snapshot's message to raft-rs, which ignores a snapshot whose last entry
    /// is already in the log unless one was requested. A halted replica marks it as requested only
    /// if it covers the whole log, because those entries may be counted towards a quorum.
    ///
    /// The leader may have been re-elected while the files were in flight. They hold only committed
    /// data and remain valid, but raft-rs checks the message's term, so the term is raised here.
    /// That does not hold for a donor's files, whose entries the leader may have lost in between.
    pub(super) fn step_snapshot(&mut self, sender: PeerId, mut message: Message) {
        if message.from == self.node.raft.leader_id && message.from == sender.get() {
            message.term = message.term.max(self.node.raft.term);
        }
        let index = message.get_snapshot().get_metadata().index;
        if self.halted && index >= self.node.raft.raft_log.last_index() {
            self.node.raft.pending_request_snapshot = index;
        }
        let _ = self.node.step(message);
        self.node.raft.pending_request_snapshot = raft::INVALID_INDEX;
    }

    pub(super) fn is_peer_halted(&self, id: PeerId) -> bool {
        self.last_contact.get(&id).is_some_and(|heard| heard.is_halted)
    }
}
