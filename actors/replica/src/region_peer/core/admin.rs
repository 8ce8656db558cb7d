//! Admin commands, membership changes and leader transfer.
use super::members::{after_entry, conf_change, refusal};
use super::{Output, RegionCore};
use std::time::Duration;
use troupe_types::range_change::RangeChange;
use troupe_types::request::{AdminCommand, PeerChange, RegionReply};
use troupe_types::{Peer, PeerId, PeerRole, RegionEpoch, RegionError};

/// How long a stopping node takes, at most, to transfer its leaders and exit.
const MAX_SHUTDOWN_TIME: Duration = Duration::from_secs(10);

impl<W> RegionCore<W> {
    pub(super) fn on_admin(
        &mut self,
        command: AdminCommand,
        planned_for: Option<RegionEpoch>,
        waiter: W,
        out: &mut Vec<Output<W>>,
    ) {
        if !self.is_leader() {
            out.push(Output::Reply(waiter, Err(self.not_leader())));
            return;
        }
        // A late order could add back a replica that has been removed and destroyed since.
        let is_stale = planned_for.is_some_and(|epoch| epoch != self.region().epoch);
        let is_transfer = matches!(command, AdminCommand::TransferLeader { .. });
        let refused = match command {
            _ if is_stale => Some("the Region has changed since the command was planned"),
            AdminCommand::Report => {
                self.report_due = true;
                return out
                    .push(Output::Reply(waiter, Ok(RegionReply::Admin(self.region().clone()))));
            }
            AdminCommand::ChangePeers { changes } => self.change_peers(&changes),
            AdminCommand::TransferLeader { to } => self.transfer_leader(to, out),
            AdminCommand::Split { children } => {
                self.propose_step(RangeChange::Split { children }, out)
            }
            AdminCommand::Merge { source } => self.merge(&source, out),
            AdminCommand::Check => return self.propose_check(waiter, out),
            AdminCommand::Donate(_) => Some("only a follower can be a donor"),
            AdminCommand::SetFence(start_ts) => {
                self.propose_step(start_ts.map_or(RangeChange::Unfence, RangeChange::Fence), out)
            }
            AdminCommand::CancelMerge => self.propose_step(RangeChange::Cancel, out),
        };
        let result = match refused {
            None if !is_transfer && self.node.raft.has_pending_conf() => {
                return self.conf_waiters.push(waiter);
            }
            None => Ok(RegionReply::Admin(self.region().clone())),
            Some(why) => Err(RegionError::ChangeRefused { why: why.to_owned() }),
        };
        out.push(Output::Reply(waiter, result));
    }

    fn change_peers(&mut self, changes: &[PeerChange]) -> Option<&'static str> {
        if let Some(why) = refusal(self.region(), changes) {
            return Some(why);
        }
        if self.region().merge.is_under_way() {
            return Some("a merge is in progress");
        }
        let demotes_me = changes.iter().any(|change| match change {
            PeerChange::AddLearner(peer) | PeerChange::Remove(peer) => peer.id == self.me.id,
            PeerChange::AddVoter(_) => false,
        });
        if demotes_me {
            return Some("the leader cannot be demoted or removed; transfer leadership first");
        }
        if self.node.raft.has_pending_conf() {
            return Some("another change is in progress");
        }
        if changes.iter().any(|change| self.promotes_unresponsive_learner(change)) {
            return Some("the learner to be promoted is not responding");
        }
        if !self.leaves_a_majority(changes) {
            return Some("too few of the remaining voters are responding to form a majority");
        }
        let before = self.node.raft.raft_log.last_index();
        let proposed = self.node.propose_conf_change(Vec::new(), conf_change(changes));
        let is_logged = proposed.is_ok() && self.node.raft.has_pending_conf();
        (!is_logged || self.node.raft.raft_log.last_index() == before)
            .then_some("the leader cannot accept the change right now")
    }

    /// Returns whether `change` promotes an unresponsive learner. A dead voter can cost the Region
    /// its quorum, and PD learns of failures late.
    fn promotes_unresponsive_learner(&self, change: &PeerChange) -> bool {
        let PeerChange::AddVoter(peer) = change else { return false };
        let role = self.region().peer(peer.id).map(|known| known.role);
        let timeout = self.options.election_timeout() * 2;
        let heard = self.last_contact.get(&peer.id);
        let is_silent = heard.is_none_or(|heard| self.now.since(heard.at) >= timeout);
        role == Some(PeerRole::Learner) && (is_silent || !self.support.is_usable(peer.store))
    }

    /// Returns whether a majority of the voters left after `changes` is responsive, since PD may
    /// not know yet that one is down. Always true if the changes remove no vote.
    fn leaves_a_majority(&self, changes: &[PeerChange]) -> bool {
        let after = after_entry(self.region(), changes);
        let votes = |peer: &&Peer| matches!(peer.role, PeerRole::Voter | PeerRole::IncomingVoter);
        let voters: Vec<&Peer> = after.peers.iter().filter(votes).collect();
        let keeps_vote = |peer: &Peer| voters.iter().any(|voter| voter.id == peer.id);
        if self.region().peers.iter().filter(votes).all(keeps_vote) {
            return true;
        }
        let timeout = self.options.election_timeout() * 2;
        // Support notices a dead Store sooner, and also one that answers but cannot write.
        let responds = |peer: &&&Peer| {
            peer.id == self.me.id
                || (self.time_since_contact(peer.id) < timeout
                    && self.support.is_usable(peer.store))
        };
        voters.iter().filter(responds).count() * 2 > voters.len()
    }

    /// Starts a leader transfer. This forfeits the lease for the rest of the term, because the
    /// target campaigns as soon as `MsgTimeoutNow` arrives, however late that is.
    fn transfer_leader(&mut self, to: Peer, out: &mut Vec<Output<W>>) -> Option<&'static str> {
        let member = self.region().peer(to.id);
        if to.id == self.me.id {
            return None;
        }
        if member.is_none_or(|peer| peer.role != PeerRole::Voter) {
            return Some("the target is not a voter");
        }
        // Children campaign at once only beside a replica that leads when it applies the split.
        if self.steps.pending.is_some() {
            return Some("another change is in progress");
        }
        if self.is_peer_halted(to.id) {
            return Some("the target is halted");
        }
        // Writes are rejected until the target takes over or an election timeout passes.
        if self.is_far_behind(to.id) {
            return Some("the target is far behind");
        }
        if self.time_since_contact(to.id) >= self.options.election_timeout()
            || !self.is_on_usable_store(to.id)
        {
            return Some("the target is not responding");
        }
        if self.support.sick.contains(&to.store) && !self.support.sick.contains(&self.me.store) {
            return Some("the target is sick; see `troupe ctl problems`");
        }
        self.hand_over(to, out);
        None
    }

    /// Returns whether this leader has started to give up leadership. If so, its term ends whether
    /// or not the target takes over.
    pub fn is_giving_up_leadership(&self) -> bool {
        self.is_leader() && self.lease.is_forfeited()
    }

    /// Returns whether this leader has yet to apply a change of its members or range.
    pub fn has_unapplied_change(&self) -> bool {
        self.is_leader() && self.node.raft.has_pending_conf()
    }

    fn hand_over(&mut self, to: Peer, out: &mut Vec<Output<W>>) {
        // Writes that arrived first go first, since the transfer would make them fail.
        self.submit_proposals(out);
        let keeps_lease = [planted!(TransferKeepsLease), planted!(LeaseReturns)].contains(&true);
        if !keeps_lease {
            self.forfeit_lease(out);
        }
        self.send_to_next_leader(to.id);
        self.node.transfer_leader(to.id.get());
    }

    /// Gives up a target whose Store has failed, or else repeats the order to take over. Writes are
    /// rejected during a transfer, which would otherwise last for an election timeout.
    pub(super) fn pursue_transfer(&mut self, target: u64) {
        if !self.is_on_usable_store(PeerId(target)) {
            self.node.raft.abort_leader_transfer();
            return self.end_term();
        }
        self.resend_timeout_now(target);
    }

    /// Re-sends `MsgTimeoutNow` in case it was lost.
    pub(super) fn resend_timeout_now(&mut self, target: u64) {
        let last = self.node.raft.raft_log.last_index();
        if self.node.raft.prs().get(target).is_some_and(|progress| progress.matched == last) {
            self.node.raft.send_timeout_now(target);
        }
    }

    /// Returns whether `StepAside` would start a leader transfer. False until the term's first
    /// commit, as the followers' progress is unknown until then. The Store repeats the request.
    pub fn may_step_aside(&self, require_free_space: bool) -> bool {
        self.is_leader()
            && self.node.raft.commit_to_current_term()
            && self.next_leader(require_free_space).is_some_and(|peer| self.can_take_over(peer.id))
    }

    /// Returns whether a transfer to `id` can be expected to succeed. A failed one ends the term,
    /// and if the next term cannot commit an entry, reads stop as well.
    fn can_take_over(&self, id: PeerId) -> bool {
        self.answers(id)
            && self.is_on_usable_store(id)
            && !self.is_far_behind(id)
            && (self.has_room(id) || self.is_nearly_caught_up(id))
    }

    fn is_on_usable_store(&self, id: PeerId) -> bool {
        self.region().peer(id).is_none_or(|peer| self.support.is_usable(peer.store))
            || planted!(SilentStoreLeads)
    }

    pub(super) fn on_step_aside(&mut self, require_free_space: bool, out: &mut Vec<Output<W>>) {
        if self.may_step_aside(require_free_space) {
            self.step_aside(require_free_space, out);
        }
    }

    /// Returns whether `peer` transferred leadership to us for this term and has not been heard
    /// from after the point by which a stopping node would have exited.
    fn may_be_stopping(&self, peer: PeerId) -> bool {
        let led_until = self.led_since.after(MAX_SHUTDOWN_TIME);
        self.received_lead_from == Some((peer, self.term()))
            && self.last_contact.get(&peer).is_none_or(|heard| heard.at < led_until)
    }

    pub(super) fn step_aside(&mut self, require_free_space: bool, out: &mut Vec<Output<W>>) {
        if self.is_leader()
            && let Some(peer) = self.next_leader(require_free_space)
        {
            self.hand_over(peer, out);
        }
    }

    /// Picks the most up-to-date active voter, preferring a healthy one with free disk space. A replica
    /// that has just transferred leadership to us ranks last, because it may be stopping too.
    fn next_leader(&self, require_free_space: bool) -> Option<Peer> {
        let is_healthy = |peer: &Peer| !self.support.sick.contains(&peer.store);
        let may_lead = |peer: &&Peer| {
            peer.id != self.me.id
                && peer.role == PeerRole::Voter
                && !self.is_peer_halted(peer.id)
                && (!require_free_space || self.takes_values(peer.id) && is_healthy(peer))
        };
        let fitness = |peer: &&Peer| {
            let progress = self.node.raft.prs().get(peer.id.get());
            let matched = progress.filter(|p| p.recent_active).map_or(0, |p| p.matched);
            let is_staying = matched > 0 && !self.may_be_stopping(peer.id);
            (
                self.can_take_over(peer.id),
                is_staying,
                self.has_room(peer.id),
                is_healthy(peer),
                matched,
            )
        };
        self.region().peers.iter().filter(may_lead).max_by_key(fitness).copied()
    }
}
