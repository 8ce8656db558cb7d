//! Decides when a replica campaigns, votes and steps down, beyond what raft-rs does by itself.
use super::{RegionCore, is_response};
use raft::StateRole;
use raft::eraftpb::{Message, MessageType};
use serde::{Deserialize, Serialize};
use troupe_types::support::Pledge;
use troupe_types::{PeerId, PeerRole, Term};

/// Steele, Lea, Flood: "Fast splittable pseudorandom number generators" (2014), the finaliser.
#[derive(Serialize, Deserialize)]
pub(super) struct SplitMix(pub(super) u64);

impl SplitMix {
    fn next(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9E37_79B9_7F4A_7C15);
        let mut z = self.0;
        z = (z ^ (z >> 30)).wrapping_mul(0xBF58_476D_1CE4_E5B9);
        z = (z ^ (z >> 27)).wrapping_mul(0x94D0_49BB_1331_11EB);
        z ^ (z >> 31)
    }
}

impl<W> RegionCore<W> {
    /// Campaigns immediately if this is the Region's only replica.
    pub fn campaign_if_alone(&mut self) {
        let alone = self.region().peers.len() == 1 && self.region().peer(self.me.id).is_some();
        if alone && !self.is_leader() {
            // This fails only if a campaign is already in progress.
            let _ = self.node.campaign();
        }
    }

    /// Campaigns immediately, as after a leader transfer, so that the Region need not wait for an
    /// election timeout. The replica must have led in `term` and just given up its lease, because
    /// it crashed or because a leader transfer failed.
    ///
    /// Followers vote despite having just heard from a leader, which is safe because that leader
    /// was this replica. A leader of a later term is not disrupted: its voters have moved past
    /// `term` and reject the request. This holds only for the term after `term`.
    pub fn resume_lead(&mut self, term: Term) {
        let vote = self.node.raft.vote;
        if self.term() != term || vote != self.me.id.get() {
            return;
        }
        let mut order = Message::default();
        order.set_msg_type(MessageType::MsgTimeoutNow);
        order.from = self.me.id.get();
        order.to = order.from;
        order.term = term.get();
        let queued = self.node.raft.msgs.len();
        // Ignored if this replica may no longer lead; the others then hold an election.
        let _ = self.node.step(order);
        self.vote_requests = self.node.raft.msgs[queued..].to_vec();
        self.campaigns_until = self.now.after(self.support.length);
        self.spread_elections();
    }

    /// Repeats the requests of [`RegionCore::resume_lead`] for a short while. Right after a restart,
    /// the Store may have had no connections yet. Each repeat delays the voters' own campaigns.
    pub(super) fn repeat_vote_requests(&mut self) {
        let raft = &mut self.node.raft;
        let is_open = |it: &Message| raft.state == StateRole::Candidate && it.term == raft.term;
        if self.now < self.campaigns_until && self.vote_requests.first().is_some_and(is_open) {
            raft.msgs.extend(self.vote_requests.iter().cloned());
        } else {
            self.vote_requests = Vec::new();
        }
    }

    /// Returns the current term if the stored pledge shows that this replica led it. Having voted
    /// for itself would prove nothing.
    pub fn term_led_before_restart(&self) -> Option<Term> {
        let is_own = |it: &Pledge| (it.leader.id, it.term) == (self.me.id, self.term());
        let has_led = self.pledged.durable.as_ref().is_some_and(is_own) || planted!(VotedMeansLed);
        (has_led && self.may_campaign()).then(|| self.term())
    }

    /// Draws the election timeout from this core's seed, as raft-rs would use the process's random
    /// source. Sets it on every call, because raft-rs may have drawn its own in the meantime.
    pub(super) fn spread_elections(&mut self) {
        let key = (self.node.raft.term, self.node.raft.state);
        if key != self.last_timeout_key {
            self.last_timeout_key = key;
            let ticks = self.options.election_ticks + self.rng.next() % self.options.election_ticks;
            self.election_ticks = usize::try_from(ticks).unwrap_or(usize::MAX);
        }
        self.node.raft.set_randomized_election_timeout(self.election_ticks);
    }

    /// Steps down when no replica has taken over. A forfeited lease cannot be renewed in the same
    /// term (see `lease.rs`), so the leader campaigns for the next term unless it should not lead.
    pub(super) fn end_term(&mut self) {
        let term = self.term();
        let may_return = !self.must_step_down();
        if self.is_only_voter() && self.has_unpersisted_entries() {
            return; // It would win immediately, which raft-rs allows only with a durable log.
        }
        self.node.raft.become_follower(term.get(), raft::INVALID_ID);
        if may_return {
            self.resume_lead(term);
        }
    }

    /// Returns whether this leader must step down. With a stuck disk it would complete no writes,
    /// while its heartbeats kept other replicas from taking over (etcd#15247).
    pub(super) fn must_step_down(&self) -> bool {
        let has_lost_support =
            self.support.is_stalled && self.lease.backing.is_some() && !self.is_backed();
        self.halted || self.is_demoted() || self.is_stalled_alone() || has_lost_support
    }

    pub(super) fn is_only_voter(&self) -> bool {
        self.is_majority(|_| false)
    }

    /// A replica may win an election while the entry that demotes it to learner is in flight.
    /// raft-rs lets it keep leading, which would block its removal: a leader cannot be removed.
    pub(super) fn is_demoted(&self) -> bool {
        self.region().peer(self.me.id).is_some_and(|peer| peer.role == PeerRole::Learner)
    }

    /// A campaign reads every committed entry that raft-rs considers unapplied. There must be few
    /// of them, so a lagging replica catches up first; a halted one cannot, and may campaign anyway.
    /// They must also be in the log, which after a snapshot holds only once the reset is durable.
    pub(super) fn may_campaign(&self) -> bool {
        let has_caught_up = self.halted || !self.backlog.is_behind();
        let has_entries = self.node.raft.raft_log.applied >= self.node.store().truncated().0.get();
        self.node.raft.promotable() && has_caught_up && has_entries
    }

    /// Forgets a silent leader. raft-rs does so only when it campaigns, which a learner never does,
    /// nor a replica that cannot apply a membership change. A removed replica must notice that it
    /// has no leader, or it is never destroyed.
    pub(super) fn forget_silent_leader(&mut self) {
        let leader = self.node.raft.leader_id;
        let keeps_leader = match self.binding_pledge() {
            Some(_) => !self.pledged.has_doubts,
            None => self.may_campaign() && !self.halted,
        };
        if leader == raft::INVALID_ID || keeps_leader {
            return;
        }
        if self.time_since_contact(PeerId(leader)) >= self.options.election_timeout() * 2 {
            let term = self.term().get();
            self.node.raft.become_follower(term, raft::INVALID_ID);
        }
    }

    /// A restarted replica without a pledge does not know which leader it last acknowledged; see
    /// `lease.rs`.
    pub(super) fn may_vote(&self) -> bool {
        self.now >= self.votes_from || planted!(NoSilence)
    }

    /// A response with a higher term makes raft-rs forget its leader, freeing it to vote at once.
    /// That response may be a late one to an old campaign, while the leader's lease still relies on
    /// this follower not voting for an election timeout. Leaders and candidates do step down.
    pub(super) fn would_abandon_leader(&self, message: &Message) -> bool {
        let raft = &self.node.raft;
        let follows = raft.state == StateRole::Follower
            && raft.leader_id != raft::INVALID_ID
            && raft.election_elapsed < raft.election_timeout();
        follows && message.term > raft.term && is_response(message)
    }
}
