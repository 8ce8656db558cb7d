//! Decides which messages can wait for a replica's next input.
//!
//! Among thousands of replicas, most of a write's cost is in the turns that its replicas take, because
//! each turn finds the replica outside the CPU's caches. Many turns only take note of something that
//! nobody waits for. Such a message is handled with the next one that matters, or with the next tick.
//!
//! Every flush decides anew. Safety does not depend on it: to the core, the message has merely been slow.
//! A [doze](super::doze) puts that tick off for half an election timeout at most.
use super::{Input, RegionCore};
use raft::ProgressState;
use raft::eraftpb::MessageType;
use troupe_types::{Peer, PeerRole, SYSTEM_REGION};

// The topics, as bits.
const APPLIED: u8 = 1;
const PERSISTED: u8 = 2;
const ACKNOWLEDGED: u8 = 4;
const HEARTBEAT_ANSWERED: u8 = 8;

/// Entries count against the Store's memory until the replica knows that it can let go of them.
const MAX_HELD_BYTES: u64 = 8 << 10;

impl<W> Input<W> {
    /// Returns the topic of a message that reports nothing unusual, and otherwise 0.
    pub(in crate::region_peer) fn routine_topic(&self) -> u8 {
        match self {
            Self::EntriesApplied(outcome)
                if outcome.conf_changes.is_empty()
                    && outcome.range_change.is_none()
                    && !outcome.halted =>
            {
                APPLIED
            }
            Self::EntriesPersisted { .. } => PERSISTED,
            Self::RaftReceived { is_halted: false, message, .. } => match message.get_msg_type() {
                // A response without an index announces a later term.
                MessageType::MsgAppendResponse if !message.reject && message.index > 0 => {
                    ACKNOWLEDGED
                }
                MessageType::MsgHeartbeatResponse => HEARTBEAT_ANSWERED,
                _ => 0,
            },
            _ => 0,
        }
    }
}

impl<W> RegionCore<W> {
    /// Returns the topics of the messages that can wait. Call after a flush.
    pub fn deferred_topics(&self) -> u8 {
        if !self.is_in_routine() {
            return 0;
        }
        if !self.is_leader() {
            return APPLIED;
        }
        let log = &self.node.raft.raft_log;
        if log.committed < log.last_index() {
            return if self.awaits_follower() { APPLIED | PERSISTED } else { APPLIED };
        }
        let has_told_all = self.others().all(|it| self.has_all_entries(it.id));
        // In answer to any other heartbeat, a follower may show that it has missed entries.
        let is_last_heartbeat = has_told_all && self.announcement().is_some();
        APPLIED | ACKNOWLEDGED | if is_last_heartbeat { HEARTBEAT_ANSWERED } else { 0 }
    }

    /// Returns whether this leader has committed everything, and no answer is urgent.
    pub(super) fn awaits_only_late_answers(&self) -> bool {
        self.deferred_topics() & ACKNOWLEDGED != 0
    }

    /// Returns whether this replica does nothing but replicate ordinary writes, and nobody waits for
    /// more than their commit.
    fn is_in_routine(&self) -> bool {
        let (region, cached) = (self.region(), self.node.store().held());
        self.reads.is_empty()
            && !self.proposals.has_pending()
            && !self.is_unused()
            && !(self.halted || self.destroyed || self.backlog.is_behind())
            && self.snapshots.is_idle()
            && region.id != SYSTEM_REGION
            && !(region.merge.is_under_way() || region.is_joint())
            && cached.bytes() + self.backlog.held_bytes() <= MAX_HELD_BYTES
            && !cached.memory().is_short()
            && if self.is_leader() { self.leads_in_routine() } else { self.follows_in_routine() }
    }

    fn leads_in_routine(&self) -> bool {
        let raft = &self.node.raft;
        let is_sent_all = |peer: &Peer| {
            let progress = raft.prs().get(peer.id.get());
            progress.is_some_and(|it| {
                it.state == ProgressState::Replicate && it.next_idx > raft.raft_log.last_index()
            })
        };
        // A lease by support needs no answers, and ends with any step, transfer or loss of service.
        self.is_backed()
            && raft.lead_transferee.is_none()
            && !raft.has_pending_conf()
            && self.conf_waiters.is_empty()
            && self.throttled.is_empty()
            && self.others().all(is_sent_all)
    }

    fn follows_in_routine(&self) -> bool {
        self.proposals.is_empty() && self.binding_pledge().is_some_and(|it| self.follows(it))
    }

    /// Returns whether nothing more can commit before another voter answers.
    fn awaits_follower(&self) -> bool {
        let committed = self.node.raft.raft_log.committed;
        self.others().any(|it| it.role == PeerRole::Voter)
            && self.others().all(|it| self.matched_by(it.id) <= committed)
    }
}
