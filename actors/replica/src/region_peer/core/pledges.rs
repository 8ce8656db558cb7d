//! Pledges: how followers bind their votes, and how a leader gets a lease from that.
//! `docs/internals/leases.md` gives the rules and the reason for each.
use super::serde_raft;
use super::{Output, RegionCore, is_vote_request};
use crate::support::core::{Backing, SupportView, is_quorum};
use raft::StateRole;
use raft::eraftpb::{Message, MessageType};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;
use troupe_types::support::{Pledge, PledgeNote, SupportEpoch};
use troupe_types::{Moment, Peer, PeerId, StoreId, Term};

/// A replica's own pledge.
#[derive(Default, Serialize, Deserialize)]
pub(super) struct Pledged {
    pub(super) current: Option<Pledge>,
    /// The latest pledge that was handed to the log writer, and the latest that is durable.
    pub(super) written: Option<Pledge>,
    pub(super) durable: Option<Pledge>,
    /// There is reason to think that the leader no longer leads, so it is reminded of the pledge.
    pub(super) has_doubts: bool,
    /// The latest request for a vote that the pledge has ruled out. The pledge may be about to end.
    #[serde(with = "serde_raft")]
    refused: Option<Box<Message>>,
    /// The Store of the leader whose pledge has ended, until a leader is heard again.
    pub(super) lost: Option<StoreId>,
    /// When to campaign for the lost leader's place, and how often that was tried.
    campaign: Option<(Moment, u32)>,
    last_note: Moment,
}

/// The pledges that a leader has collected in its term, by replica.
pub(super) type Collected = BTreeMap<PeerId, SupportEpoch>;

impl Pledged {
    pub(super) fn recovered(pledge: Option<Pledge>) -> Self {
        Self { current: pledge, written: pledge, durable: pledge, ..Self::default() }
    }

    /// Returns the pledge that the next write must persist, if any. The end of one is not persisted:
    /// a replica that remembers it too long only refuses votes until it is released again.
    pub(super) fn take_unwritten(&mut self) -> Option<Pledge> {
        let unwritten = self.current.filter(|pledge| Some(*pledge) != self.written);
        self.written = unwritten.or(self.written);
        unwritten
    }
}

fn is_forced(message: &Message) -> bool {
    message.context[..] == *raft::CAMPAIGN_TRANSFER
}

fn is_from_leader(message: &Message) -> bool {
    matches!(message.get_msg_type(), MessageType::MsgAppend | MessageType::MsgHeartbeat)
}

impl<W> RegionCore<W> {
    /// Replaces the view of support that the following steps rely on, if `view` has changed.
    pub fn set_support_view(&mut self, view: &Arc<SupportView>) {
        if !Arc::ptr_eq(&self.support, view) {
            self.support = view.clone();
        }
    }

    /// Returns the pledge that binds this replica's vote.
    pub(super) fn binding_pledge(&self) -> Option<Pledge> {
        let is_outdated = |it: &Pledge| planted!(PledgeEndsWithTerm) && it.term < self.term();
        self.pledged.current.filter(|it| it.leader.id != self.me.id && !is_outdated(it))
    }

    /// Returns the epoch of the pledge that this leader has collected from `peer`.
    pub(super) fn pledge_of(&self, peer: Peer) -> Option<SupportEpoch> {
        let collected = self.lease.collected.as_ref()?;
        let by_store =
            || collected.get(&PeerId(peer.store.get())).filter(|_| planted!(PledgeByStore));
        collected.get(&peer.id).or_else(by_store).copied()
    }

    /// Returns what `message`, which is about to be sent, says about pledges.
    pub fn note_for(&self, message: &Message) -> PledgeNote {
        let given = self.binding_pledge().filter(|pledge| {
            pledge.leader.id.get() == message.to
                && (self.pledged.durable == Some(*pledge) || planted!(PledgeNotSynced))
        });
        if is_from_leader(message) {
            let is_asking =
                self.lease.collected.is_some() && message.term == self.lease.term().get();
            if is_asking || planted!(PledgeUnasked) {
                self.request_for_pledges()
            } else {
                PledgeNote::None
            }
        } else if is_vote_request(message) && !planted!(CampaignDoesNotFree) {
            self.release_note()
        } else {
            given.map_or(PledgeNote::None, |Pledge { term, epoch, .. }| PledgeNote::Given {
                term,
                epoch,
            })
        }
    }

    /// Names the last term that this replica can never lead again, even after a crash.
    fn release_note(&self) -> PledgeNote {
        let may_lead = matches!(self.node.raft.state, StateRole::Candidate | StateRole::Leader)
            && !planted!(LateVoteRequestFrees);
        let term = Term(self.term().get().saturating_sub(u64::from(may_lead)));
        PledgeNote::Released(term.min(self.durable_term))
    }

    /// Frees the vote of `peer`. A note is sent at once, so a lease lost in this batch must end first.
    fn release_voter(&mut self, peer: Peer, out: &mut Vec<Output<W>>) {
        self.on_role(out);
        out.push(Output::Note(peer, self.release_note()));
    }

    /// Handles the part of `note` that must come before its message.
    pub(super) fn before_message(
        &mut self,
        from: Peer,
        note: PledgeNote,
        out: &mut Vec<Output<W>>,
    ) {
        match note {
            PledgeNote::Given { term, epoch }
                if self.is_leader() && (term == self.lease.term() || planted!(PledgeOfOldTerm)) =>
            {
                if let Some(collected) = &mut self.lease.collected {
                    let known = collected.entry(from.id).or_default();
                    *known = epoch.max(*known);
                    if planted!(PledgeByStore) {
                        collected.insert(PeerId(from.store.get()), epoch);
                    }
                }
            }
            PledgeNote::Released(term) => {
                let is_ended = |it: Pledge| it.term <= term || planted!(ReleaseWithoutTerm);
                if self.binding_pledge().is_some_and(|it| it.leader.id == from.id && is_ended(it)) {
                    self.end_pledge();
                }
            }
            PledgeNote::Reminder(term) if self.is_leader() && term == self.term() => self.ping(),
            PledgeNote::Reminder(_) => self.release_voter(from, out),
            _ => {}
        }
    }

    /// Holds `message` back if it asks for a vote that is pledged. A forced campaign ends the pledge
    /// instead: only the leader of the term before can cause one, and it has given up its lease.
    pub(super) fn filter_vote_request(
        &mut self,
        message: Message,
        out: &mut Vec<Output<W>>,
    ) -> Option<Message> {
        if is_vote_request(&message) {
            if self.would_elect_in_vain(PeerId(message.from)) {
                self.pledged.refused.get_or_insert(Box::new(message));
                return None;
            }
            self.give_way_to_candidate();
        }
        let Some(pledge) = self.binding_pledge() else { return Some(message) };
        let is_order = message.get_msg_type() == MessageType::MsgTimeoutNow;
        if is_order && message.term >= pledge.term.get()
            || is_vote_request(&message) && is_forced(&message) && message.term > pledge.term.get()
        {
            self.end_pledge();
        } else if is_vote_request(&message) && !planted!(PledgedVotes) {
            if self.support.promise_to(pledge.leader.store).is_missed {
                out.push(Output::Withdraw(pledge.leader.store));
            }
            (self.pledged.refused, self.pledged.has_doubts) = (Some(Box::new(message)), true);
            return None;
        }
        Some(message)
    }

    /// Returns whether `candidate` is on a sick Store without support, which could not be deposed
    /// again. It may be the only one that can win, so it waits for one election timeout at most.
    fn would_elect_in_vain(&self, candidate: PeerId) -> bool {
        let is_unfit = |it: Peer| {
            self.support.sick.contains(&it.store) && self.support.promise_to(it.store).is_missed
        };
        self.region().peer(candidate).is_some_and(is_unfit)
            && self.now.since(self.leader_known) < self.options.election_timeout()
    }

    /// Pledges to `leader`, whose append or heartbeat in `term` was just handled, if it asks for that.
    pub(super) fn after_leader_message(&mut self, leader: Peer, term: Term, note: PledgeNote) {
        if (self.node.raft.leader_id, self.term()) != (leader.id.get(), term) {
            return;
        }
        let pledged = &mut self.pledged;
        // A majority elected this leader, so the lease of an earlier one is over.
        pledged.current.take_if(|pledge| pledge.term < term);
        (pledged.has_doubts, pledged.refused) = (false, None);
        (pledged.lost, pledged.campaign) = (None, None);
        let promise = self.support.promise_to(leader.store);
        let is_supported = !promise.is_missed || planted!(PledgeWithoutSupport);
        let is_asked = matches!(note, PledgeNote::Asked | PledgeNote::Resting { .. });
        let has_data = !self.region().peers.is_empty();
        if is_asked && is_supported && promise.epoch > SupportEpoch(0) && has_data {
            self.pledged.current = Some(Pledge { term, leader, epoch: promise.epoch });
        }
        self.rest.hear(note);
    }

    /// Frees the vote. raft-rs would still refuse it while it knows the leader.
    fn end_pledge(&mut self) {
        let Some(pledge) = self.pledged.current.take() else { return };
        self.pledged.has_doubts = false;
        self.forget_leader_of(pledge);
    }

    /// Returns this term's pledge if it has ended, and a majority misses its leader. That leader is
    /// ignored, or the few messages that get through a bad link would prevent an election for ever.
    ///
    /// It has no timed lease, because it asked for a pledge in this term. If the others cannot replace
    /// it, it wins a later term and is followed again.
    pub(super) fn deserted_pledge(&self) -> Option<Pledge> {
        let ended = self.pledged.written.filter(|_| self.pledged.current.is_none())?;
        let is_deserted = ended.term == self.term()
            && self.support.is_deserted(ended.leader.store, &self.region().peers, self.me.store);
        (is_deserted && !planted!(DesertedLeaderHeard)).then_some(ended)
    }

    fn forget_leader_of(&mut self, pledge: Pledge) {
        self.pledged.lost = Some(pledge.leader.store);
        if self.term() == pledge.term && self.node.raft.leader_id == pledge.leader.id.get() {
            self.node.raft.become_follower(pledge.term.get(), raft::INVALID_ID);
        }
    }

    /// Acts on the current view of support: ends a pledge whose epoch was withdrawn, and campaigns
    /// if nobody has taken the leader's place.
    pub(super) fn follow_support(&mut self, out: &mut Vec<Output<W>>) {
        if let Some(Pledge { leader, epoch, .. }) = self.binding_pledge() {
            let promise = self.support.promise_to(leader.store);
            if promise.epoch <= epoch && !(planted!(EpochNotRaised) && promise.is_missed) {
                return;
            }
            self.end_pledge();
        }
        if let Some(pledge) = self.deserted_pledge() {
            self.forget_leader_of(pledge);
        }
        if let Some(request) = self.pledged.refused.take() {
            self.step_message(*request, out);
        }
        let Some(lost) = self.pledged.lost else { return };
        let region = self.region();
        let is_deserted = self.support.is_deserted(lost, &region.peers, self.me.store);
        let rank = self.support.rank(&region.peers, self.me.store, region.id.get());
        let (gap, rank) = (self.support.length / 3, if planted!(NoOrder) { 0 } else { rank });
        let (due, tries) = self.pledged.campaign.unwrap_or((self.now.after(gap * rank), 0));
        self.pledged.campaign = Some((due, tries));
        // After a restart, the pledge may be older than a timed lease that this replica has renewed.
        let is_free = self.node.raft.leader_id == raft::INVALID_ID && self.may_vote();
        // A leader that has let go usually has a successor, who is given time to ask for votes.
        let due = if is_deserted { due } else { due.after(gap * (3 + rank)) };
        let is_vacant = is_deserted || !self.awaits_successor();
        if self.now >= due && is_free && is_vacant && self.may_campaign() {
            // The waits grow, so that an election can finish however slow the disks are.
            let wait = gap * (rank + (2 << tries.min(8)));
            self.pledged.campaign = Some((self.now.after(wait), tries + 1));
            self.set_priority();
            // This fails only if a campaign is already in progress.
            let _ = self.node.campaign();
        }
    }

    /// Returns whether this replica has voted for a sound candidate since its last pledge. On slow disks
    /// that election may take long, and another would only delay it.
    fn awaits_successor(&self) -> bool {
        let is_sound = |it: Peer| {
            self.support.is_usable(it.store)
                && !self.support.sick.contains(&it.store)
                && !self.support.promise_to(it.store).is_missed
        };
        let has_voted = self.pledged.written.is_some_and(|it| it.term < self.term())
            && self.region().peer(PeerId(self.node.raft.vote)).is_some_and(is_sound);
        has_voted && !planted!(SuccessorDisturbed) || planted!(SuccessorAwaited)
    }

    /// Postpones this replica's own campaign, which would split the vote.
    fn give_way_to_candidate(&mut self) {
        if self.pledged.lost.is_some() || self.binding_pledge().is_some() {
            let (due, tries) = self.pledged.campaign.unwrap_or_default();
            self.pledged.campaign = Some((due.max(self.now.after(self.support.length / 3)), tries));
        }
    }

    /// Clears doubts if the leader's Store is unreachable, because no reminder would be answered.
    /// Keeps them while a refused vote request is pending.
    pub(super) fn drop_futile_doubts(&mut self, leader: StoreId) {
        self.pledged.has_doubts &=
            self.support.is_connected(leader) || self.pledged.refused.is_some();
    }

    /// Reminds the leader of the pledge if there are doubts. A former leader releases its voters:
    /// its Store is alive, so nothing else would free them.
    pub(super) fn send_notes(&mut self, out: &mut Vec<Output<W>>) {
        if self.now.since(self.pledged.last_note) < self.options.heartbeat_interval() {
            return;
        }
        let is_leaderless = self.node.raft.leader_id == raft::INVALID_ID;
        let before = out.len();
        match self.pledged.current {
            Some(Pledge { leader, .. }) if leader.id == self.me.id => {
                if is_leaderless && !planted!(NoRelease) {
                    for peer in self.others().copied().collect::<Vec<_>>() {
                        self.release_voter(peer, out);
                    }
                }
            }
            Some(Pledge { leader, term, .. }) if self.pledged.has_doubts || is_leaderless => {
                // The leader would wake in vain for a replica that cannot store anything.
                if !self.support.is_stalled && !planted!(NoReminder) {
                    out.push(Output::Note(leader, PledgeNote::Reminder(term)));
                }
            }
            Some(_) | None => {}
        }
        if out.len() > before {
            self.pledged.last_note = self.now;
        }
    }

    /// Records that this replica has become leader, so that it can resume after a restart.
    pub(super) fn pledge_to_self(&mut self) {
        let pledge = Pledge { term: self.term(), leader: self.me, epoch: SupportEpoch(0) };
        let Pledged { written, durable, .. } = self.pledged;
        let current = self.support.is_on().then_some(pledge);
        self.pledged = Pledged { current, written, durable, ..Pledged::default() };
        self.ask_for_pledges_if_supported();
    }

    /// Switches to a lease by support once a majority of Stores gives it and none runs an older
    /// build. A replica on such a Store never pledges, but may be needed for a majority.
    pub(super) fn ask_for_pledges_if_supported(&mut self) -> bool {
        let supports =
            |store| store == self.me.store || self.support.granted_by(store, self.now).is_some();
        let switches = self.lease.collected.is_none()
            && self.support.is_on()
            && !self.support.has_outdated(&self.region().peers)
            && is_quorum(self.region().peers.iter().map(|peer| (peer.role, supports(peer.store))));
        if switches {
            self.lease.collected = Some(Collected::new());
        }
        switches
    }

    /// Returns whether this leader collects pledges although a member cannot give one. Returning to a
    /// timed lease requires a new term, because a follower whose pledge ends forgets its leader.
    pub(super) fn needs_timed_lease(&self) -> bool {
        self.lease.collected.is_some() && self.support.has_outdated(&self.region().peers)
    }

    /// Gives up the lease for the rest of the term.
    pub(super) fn forfeit_lease(&mut self, out: &mut Vec<Output<W>>) {
        self.lease.forfeit();
        out.push(Output::Lease(Moment(0)));
    }

    /// Publishes the pledges that readers may rely on, if they have changed.
    pub(super) fn publish_backing(&mut self, out: &mut Vec<Output<W>>) {
        let may_serve = self.published.as_ref().is_some_and(|delegate| delegate.may_serve);
        let is_changing = self.steps.suspend_lease()
            || planted!(LeaseReturns) && self.node.raft.lead_transferee.is_some();
        let has_lease = may_serve && self.is_leader() && !self.lease.is_forfeited() && !is_changing;
        if !has_lease || self.lease.collected.is_none() {
            return out.extend(self.lease.backing.take().map(|_| Output::Lease(Moment(0))));
        }
        let members = self.region().peers.iter().map(|peer| (*peer, self.pledge_of(*peer)));
        let is_same = |it: &Arc<Backing>| {
            members.clone().eq(it.members.iter().copied())
                || planted!(LeaseOutlivesMembers) && self.support.upholds(it, self.now)
        };
        if !self.lease.backing.as_ref().is_some_and(is_same) {
            let backing = Arc::new(Backing { leader: self.me.store, members: members.collect() });
            self.lease.backing = Some(backing.clone());
            out.push(Output::Backed(backing));
        }
    }

    /// Returns whether this leader has a lease by support.
    pub(super) fn is_backed(&self) -> bool {
        self.lease.backing.as_ref().is_some_and(|backing| self.support.upholds(backing, self.now))
    }
}
