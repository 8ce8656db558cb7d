//! Decides which Raft messages reach raft-rs.
use super::{Output, RegionCore, is_vote_request};
use raft::eraftpb::{Message, MessageType};
use troupe_types::support::PledgeNote;
use troupe_types::{Peer, PeerId, RegionEpoch, Term};

impl<W> RegionCore<W> {
    pub(super) fn on_message(
        &mut self,
        from: Peer,
        epoch: RegionEpoch,
        (message, note): (Message, PledgeNote),
        out: &mut Vec<Output<W>>,
    ) {
        if self.region().peer(from.id).is_none() {
            let is_older = epoch.conf_ver < self.region().epoch.conf_ver;
            if is_older && !self.region().peers.is_empty() && is_campaign(&message) {
                out.push(Output::Tombstone(from));
                return;
            }
            self.unknown_peers.insert(from.id, from);
        }
        let term = Term(message.term);
        let is_leader_message =
            matches!(message.get_msg_type(), MessageType::MsgAppend | MessageType::MsgHeartbeat);
        if is_leader_message && self.deserted_pledge().is_some_and(|it| it.term == term) {
            return;
        }
        if self.is_leader() && message.get_msg_type() == MessageType::MsgRequestPreVote {
            // The candidate may not know of this leader, which sends no heartbeats while it rests.
            self.ping();
        }
        self.step_message(message, out);
        if is_leader_message {
            self.after_leader_message(from, term, note);
        }
    }

    pub(super) fn step_message(&mut self, message: Message, out: &mut Vec<Output<W>>) {
        let Some(mut message) = self.filter_vote_request(message, out) else { return };
        let is_refused = is_vote_request(&message) && !self.may_vote()
            || message.get_msg_type() == MessageType::MsgTimeoutNow && !self.may_campaign()
            || self.would_abandon_leader(&message)
            || self.lacks_memory_for(&message);
        if is_refused {
            return;
        }
        if self.halted && !self.filter_while_halted(&mut message) {
            return;
        }
        if !self.halted && self.is_overrun() {
            message.mut_entries().clear();
        }
        // Only the leader's own contexts confirm reads (see `read.rs`). Snapshots arrive with their
        // files as a separate input.
        if matches!(
            message.get_msg_type(),
            MessageType::MsgReadIndex | MessageType::MsgPropose | MessageType::MsgSnapshot
        ) {
            return;
        }
        if message.get_msg_type() == MessageType::MsgTimeoutNow {
            self.received_lead_from = Some((PeerId(message.from), Term(message.term).next()));
        }
        // No response is needed if raft-rs rejects the message (unknown sender, stale term, or the
        // empty message sent for a quarantined replica).
        let _ = self.node.step(message);
    }
}

fn is_campaign(message: &Message) -> bool {
    is_vote_request(message) || message.get_msg_type() == MessageType::MsgTimeoutNow
}
