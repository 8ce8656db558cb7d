//! Decides when an idle replica stops sending heartbeats, and when it goes to sleep.
//!
//! A leader with nothing to replicate sends a last heartbeat, and *rests* once its followers have
//! answered. A replica that has rested for a while *sleeps*: its core is dropped, and everything
//! about it that is not on disk fits in a [`Slot`]. Neither affects safety, because a pledged
//! follower does not expect heartbeats.
use super::heard::LastContact;
use super::lease::Lease;
use super::{Delegate, Output, RegionCore};
use crate::support::core::{Backing, SupportView};
use raft::StateRole;
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use std::time::Duration;
use troupe_types::census::Standing;
use troupe_types::pd::RegionReport;
use troupe_types::raft_message::{DiskRoom, Room};
use troupe_types::support::{Pledge, PledgeNote, SupportEpoch};
use troupe_types::{LogIndex, Moment, Peer, PeerId, Region, SYSTEM_REGION, StoreId, Term};

/// What remains in memory of a sleeping replica, besides its [`Delegate`] and its lease.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Slot {
    pub role: Sleeper,
    /// When it last served or stored a request; 0 if it has not since the Store started.
    pub last_used: Moment,
    /// The entry up to which its log may be truncated once the engine has been flushed.
    pub cut: Option<(LogIndex, Term)>,
}

/// The role of a sleeping replica.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Sleeper {
    /// It has pledged to the leader on this Store, and has applied all it knows to be committed.
    Follower(StoreId),
    Leader {
        since: Moment,
        /// The last entry that may store client values.
        last_value: LogIndex,
        followers: Box<[Follower]>,
    },
    /// It has no data, and waits for its first snapshot.
    Empty,
    /// It has not run since the Store started at `since`, and has work to do.
    Stored {
        since: Moment,
        /// It led until then.
        has_led: bool,
        /// Its log holds committed entries that a crash has undone in the engine.
        must_replay: bool,
    },
}

/// What a sleeping leader knows about another replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Follower {
    id: PeerId,
    store: StoreId,
    matched: u64,
    heard_at: Moment,
    pledged: Option<SupportEpoch>,
    /// It has every entry and knows that they are committed.
    is_current: bool,
    wait: Option<Wait>,
    /// As last reported to PD.
    is_down: bool,
    is_pending: bool,
}

/// What a follower that answers but lacks entries is waiting for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Wait {
    /// Its snapshot was refused, and the leader may retry at this time.
    Snapshot { retry_at: Moment },
    /// Its disk has no space for a snapshot of this size. The Region may shrink, so a leader that is
    /// awake after `retry_at` measures it again.
    SnapshotRoom { bytes: u64, retry_at: Moment },
    /// Its disk is low on space, so entries have been withheld since this time.
    Room { since: Moment },
}

impl Wait {
    /// Returns whether `store` says that it lacks the space that its follower waits for.
    fn is_for_room_on(self, store: StoreId, view: &SupportView) -> bool {
        match self {
            Self::Snapshot { .. } => false,
            Self::SnapshotRoom { bytes, .. } => view.room_on(store).snapshot < bytes,
            Self::Room { .. } => view.room_on(store).writes != Room::Enough,
        }
    }
}

impl Follower {
    fn waits_for_room(&self) -> bool {
        matches!(self.wait, Some(Wait::Room { .. } | Wait::SnapshotRoom { .. }))
    }

    fn needs_leader(&self, view: &SupportView) -> bool {
        if self.wait.is_some_and(|wait| wait.is_for_room_on(self.store, view)) {
            // It can take no entries, but the lease may depend on its pledge.
            return self.pledged.is_some() && view.needs_leader(self.store, true, self.pledged);
        }
        view.needs_leader(self.store, self.is_current || planted!(LaggardForgotten), self.pledged)
    }
}

/// Why a sleeping replica must wake, most urgent first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum WakeReason {
    Replay,
    /// Its Region has no leader, and this replica is the first to campaign.
    Campaign,
    /// One of its followers lacks entries or must pledge again.
    Follower,
    /// Its Region has no leader, and another replica campaigns first.
    StandBy,
}

impl Slot {
    /// Returns why the replica on Store `me` must wake, if it must.
    #[must_use]
    pub fn alarm(
        &self,
        delegate: &Delegate,
        me: StoreId,
        view: &SupportView,
    ) -> Option<WakeReason> {
        let region = &delegate.region;
        // A candidate that cannot win would stay awake and not count towards any limit.
        let may_win = || view.can_commit(&region.peers);
        match &self.role {
            _ if view.sits_out(&region.peers, me) => None,
            Sleeper::Stored { must_replay: true, .. } => Some(WakeReason::Replay),
            Sleeper::Stored { has_led: true, .. } => may_win().then_some(WakeReason::Campaign),
            Sleeper::Stored { .. } => may_win().then_some(WakeReason::StandBy),
            Sleeper::Follower(leader) => {
                (view.is_deserted(*leader, &region.peers, me) && may_win()).then(|| {
                    let is_first = view.rank(&region.peers, me, region.id.get()) == 0;
                    if is_first { WakeReason::Campaign } else { WakeReason::StandBy }
                })
            }
            Sleeper::Leader { followers, .. } => {
                followers.iter().any(|it| it.needs_leader(view)).then_some(WakeReason::Follower)
            }
            Sleeper::Empty => None,
        }
    }

    /// Like [`RegionCore::laggards`]. Any missing value counts, because the log is cut during sleep.
    #[must_use]
    pub fn laggards(&self) -> Option<Vec<(PeerId, Standing)>> {
        let Sleeper::Leader { followers, last_value, .. } = &self.role else { return None };
        let standing = |it: &Follower| {
            if it.waits_for_room() {
                Standing::Stuck
            } else if it.is_pending || it.matched < last_value.get() {
                Standing::Behind
            } else {
                Standing::Unconfirmed
            }
        };
        Some(followers.iter().filter(|it| !it.is_current).map(|it| (it.id, standing(it))).collect())
    }

    /// Returns the report that the replica on Store `me` would send to PD, if it leads or is about
    /// to resume leading.
    #[must_use]
    pub fn report(&self, delegate: &Delegate, me: StoreId) -> Option<RegionReport> {
        let followers = match &self.role {
            Sleeper::Leader { followers, .. } => &followers[..],
            Sleeper::Stored { has_led: true, .. } => &[],
            Sleeper::Stored { .. } | Sleeper::Follower(_) | Sleeper::Empty => return None,
        };
        let (down, pending) = trouble(followers);
        let without_room = ids(followers, |it| it.is_down && it.waits_for_room());
        let (region, term) = (Region::clone(&delegate.region), delegate.term);
        let leader = region.peer_on(me)?;
        let plain = RegionReport::new(region, leader, term);
        Some(RegionReport { down, without_room, pending, ..plain })
    }
}

fn ids(followers: &[Follower], is_match: fn(&&Follower) -> bool) -> Vec<PeerId> {
    followers.iter().filter(is_match).map(|it| it.id).collect()
}

fn trouble(followers: &[Follower]) -> (Vec<PeerId>, Vec<PeerId>) {
    (ids(followers, |it| it.is_down), ids(followers, |it| it.is_pending))
}

/// A replica's idle state.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct Rest {
    pub(super) last_used: Moment,
    /// On a leader: when it announced that it will rest, and its last index at the time.
    announced: Option<(Moment, u64)>,
    /// On a leader: its last index at the previous tick.
    ticked_index: u64,
    /// On a follower: the leader's latest message said that it rests, and whether every replica
    /// has every entry.
    leader_rests: Option<bool>,
    /// There was nothing to do at the last check.
    is_resting: bool,
    /// On a leader: until when it has a place in its Store's wake queue.
    has_place_until: Moment,
}

impl Rest {
    /// Records what a message from the leader says.
    pub(super) fn hear(&mut self, note: PledgeNote) {
        self.leader_rests = match note {
            PledgeNote::Resting { is_complete } => Some(is_complete),
            _ => None,
        };
    }
}

impl<W> RegionCore<W> {
    /// Returns whether nothing is in flight, and the log has been applied.
    pub(super) fn is_quiet(&self) -> bool {
        let (log, region) = (&self.node.raft.raft_log, self.region());
        let last = log.last_index();
        // A follower may rest with uncommitted entries: its leader knows that it lags, and wakes for it.
        let may_lag = !self.is_leader() && self.rest.leader_rests == Some(false);
        (log.committed == last || may_lag)
            && (log.persisted, self.applied.get()) == (last, log.committed)
            && region.id != SYSTEM_REGION
            && !region.merge.is_under_way()
            && !region.is_joint()
            && !self.halted
            && self.unpersisted.is_empty()
            && self.pledged.current.is_some()
            && self.pledged.current == self.pledged.durable
            && self.proposals.is_empty()
            && self.reads.is_empty()
            && self.snapshots.is_idle()
            && self.conf_waiters.is_empty()
    }

    pub(super) fn others(&self) -> impl Iterator<Item = &Peer> {
        self.region().peers.iter().filter(|peer| peer.id != self.me.id)
    }

    pub(super) fn has_all_entries(&self, peer: PeerId) -> bool {
        self.matched_by(peer) == self.node.raft.raft_log.last_index() && !self.is_peer_halted(peer)
    }

    /// Returns whether `peer` has every entry and has answered the last heartbeat.
    pub(super) fn is_current(&self, peer: PeerId) -> bool {
        let Some((at, last)) = self.announcement() else { return false };
        let committed = self.node.raft.prs().get(peer.get()).map(|it| it.committed_index);
        self.has_all_entries(peer)
            && committed == Some(last)
            && self.last_contact.get(&peer).is_some_and(|heard| heard.at >= at)
    }

    pub(super) fn announcement(&self) -> Option<(Moment, u64)> {
        self.rest.announced.filter(|(_, last)| *last == self.node.raft.raft_log.last_index())
    }

    fn no_follower_needs_leader(&self, is_current: impl Fn(PeerId) -> bool) -> bool {
        let needs =
            |it: &Peer| self.support.needs_leader(it.store, is_current(it.id), self.pledge_of(*it));
        !self.others().filter(|it| !self.is_postponed(**it)).any(needs)
    }

    /// Returns whether `peer` cannot catch up now. An unused leader then sleeps. Otherwise every
    /// leader with a follower on a returning or full Store would stay in memory for hours.
    fn is_postponed(&self, peer: Peer) -> bool {
        self.is_unused()
            && (self.room_awaited_by(peer).is_some() || self.snapshot_must_wait(peer.id))
    }

    /// Returns why `peer` waits for disk space, if its Store's latest answer confirms the shortage.
    fn room_awaited_by(&self, Peer { id, store, .. }: Peer) -> Option<Wait> {
        let mut waits = self.withheld_entries(id).into_iter().chain(self.oversized_snapshot(id));
        waits.find(|wait| wait.is_for_room_on(store, &self.support))
    }

    fn withheld_entries(&self, peer: PeerId) -> Option<Wait> {
        // A new leader does not know what the follower lacks until it answers.
        let has_answered = self.matched_by(peer) > 0 || self.has_asked_for_snapshot(peer);
        self.withheld_since(peer).filter(|_| has_answered).map(|since| Wait::Room { since })
    }

    fn oversized_snapshot(&self, peer: PeerId) -> Option<Wait> {
        let retry_at = self.snapshots.not_before().filter(|it| self.now < *it)?;
        let is_too_large = self.has_asked_for_snapshot(peer) && !self.takes_last_snapshot(peer);
        is_too_large.then_some(Wait::SnapshotRoom { bytes: self.snapshots.bytes, retry_at })
    }

    pub(super) fn has_asked_for_snapshot(&self, peer: PeerId) -> bool {
        let truncated = self.node.store().truncated().0.get();
        self.node.raft.prs().get(peer.get()).is_some_and(|it| it.next_idx <= truncated)
    }

    /// Returns whether `peer` needs a snapshot that it cannot get now.
    fn snapshot_must_wait(&self, peer: PeerId) -> bool {
        let (down, ..) = &self.reported_trouble;
        // Sleep would lose the reason why a follower is down, and PD would never replace it.
        let was_refused = self.snapshot_retry_at(peer).is_some() && !down.contains(&peer);
        let must_queue = was_refused && self.now >= self.rest.has_place_until;
        self.needs_snapshot(peer) && (must_queue || self.is_absent(peer))
    }

    /// Returns the end of the backoff, if `peer` has asked for a snapshot that was turned down.
    fn snapshot_retry_at(&self, peer: PeerId) -> Option<Moment> {
        let has_asked = self.has_asked_for_snapshot(peer);
        self.snapshots.refused_until().filter(|until| has_asked && self.now < *until)
    }

    /// Returns whether `peer` does not answer, although this replica has been awake for long enough.
    fn is_absent(&self, peer: PeerId) -> bool {
        self.now.since(self.started) >= self.options.election_timeout() && !self.answers(peer)
    }

    /// Returns whether this replica leads, and is awake only because a follower lacks entries.
    pub fn owes_entries(&self) -> bool {
        let last = self.node.raft.raft_log.last_index();
        let can_take_them = |id| !self.is_absent(id) && !self.withholds_entries_from(id);
        let is_owed = |it: &Peer| {
            self.support.is_usable(it.store)
                && self.matched_by(it.id) < last
                && self.room_awaited_by(*it).is_none()
                && (self.needs_snapshot(it.id) || can_take_them(it.id))
        };
        self.is_leader() && self.is_unused() && self.others().any(is_owed)
    }

    pub(super) fn request_for_pledges(&self) -> PledgeNote {
        if self.announcement().is_none() {
            return PledgeNote::Asked;
        }
        PledgeNote::Resting { is_complete: self.others().all(|it| self.has_all_entries(it.id)) }
    }

    /// Sends heartbeats now. The leader rests again once they are answered.
    pub(super) fn ping(&mut self) {
        self.rest.announced = self.announcement().map(|(_, last)| (self.now, last));
        self.node.ping();
    }

    /// Sends heartbeats at once, because other leaders wait for this place in the wake queue.
    pub(super) fn take_place(&mut self, until: Moment) {
        (self.rest.has_place_until, self.rest.announced) = (until, None);
        self.node.ping();
    }

    /// Moves a leader towards rest with a tick. Returns whether its followers need heartbeats, which
    /// they do not if they have just had an append or the announcement of rest.
    pub(super) fn needs_heartbeats(&mut self) -> bool {
        let last = self.node.raft.raft_log.last_index();
        let has_appended = std::mem::replace(&mut self.rest.ticked_index, last) != last;
        let had_announced = self.announcement().is_some();
        if !self.rest_as_leader() {
            return true;
        }
        let has_just_announced = !had_announced && self.announcement().is_some();
        !(self.rest.is_resting || has_appended || has_just_announced)
    }

    /// Returns whether this leader has a lease and nothing to replicate.
    pub(super) fn is_settled(&self) -> bool {
        self.is_quiet()
            // Without a lease it must keep ticking, or it would never step down and free its voters.
            && (self.is_backed() || planted!(LapsedLeaderSleeps) && self.lease.backing.is_some())
            && !self.must_step_down()
            && self.no_follower_needs_leader(|peer| self.has_all_entries(peer))
    }

    /// The announcement of rest carries the last commit, so it comes no later than a heartbeat would.
    pub(super) fn pause_before_rest(&self) -> Duration {
        self.options.heartbeat_interval().saturating_sub(self.options.tick)
    }

    /// Moves a leader towards rest. Returns whether it has nothing to replicate.
    fn rest_as_leader(&mut self) -> bool {
        let (is_settled, pause) = (self.is_settled(), self.pause_before_rest());
        let is_idle = is_settled && self.now.since(self.rest.last_used) >= pause;
        if !is_idle {
            self.rest.announced = None;
        } else if self.announcement().is_none() {
            self.rest.announced = Some((self.now, self.node.raft.raft_log.last_index()));
            self.node.ping();
        }
        self.rest.is_resting = is_idle && self.no_follower_needs_leader(|it| self.is_current(it));
        if self.rest.is_resting {
            self.count_support_as_contact(self.now);
        }
        is_settled
    }

    /// A resting leader hears nothing from its followers, and relies on their Stores instead.
    pub(super) fn count_support_as_contact(&mut self, at: Moment) {
        self.node.raft.election_elapsed = 0;
        for peer in self.others().copied().collect::<Vec<_>>() {
            let Some(store) = self.support.supporters.get(&peer.store) else { continue };
            let is_responsive = store.is_heard && self.is_current(peer.id);
            if let Some(heard) = self.last_contact.get_mut(&peer.id).filter(|_| is_responsive) {
                (heard.at, heard.room) = (heard.at.max(at), store.room);
                self.note_progress(peer.id);
            }
            if let Some(progress) = self.node.raft.mut_prs().get_mut(peer.id.get()) {
                progress.recent_active = is_responsive;
            }
        }
    }

    /// Moves a follower towards rest. One that cannot rest begins to doubt a silent leader.
    pub(super) fn rest_as_follower(&mut self) {
        self.rest.is_resting = false;
        let Some(pledge) = self.binding_pledge() else { return };
        let follows = self.follows(pledge);
        let is_silent = self.time_since_contact(pledge.leader.id) >= self.patience();
        if follows && self.is_quiet() {
            self.drop_futile_doubts(pledge.leader.store);
            self.rest.is_resting = (is_silent || self.rest.leader_rests.is_some())
                && !self.pledged.has_doubts
                && !self.support.is_deserted(
                    pledge.leader.store,
                    &self.region().peers,
                    self.me.store,
                );
        } else if is_silent && !(follows && self.waits_only_for_apply()) {
            self.pledged.has_doubts = true;
        }
    }

    /// Returns whether `pledge` is to the member that leads the current term.
    pub(super) fn follows(&self, pledge: Pledge) -> bool {
        (pledge.leader.id.get(), pledge.term) == (self.node.raft.leader_id, self.term())
            && self.region().peer(pledge.leader.id).is_some()
    }

    /// Returns how long a follower that has work left waits for its leader before it has doubts.
    pub(super) fn patience(&self) -> Duration {
        self.options.heartbeat_interval() * 2
    }

    /// Returns whether every entry is committed, but not applied yet. No leader can help with that.
    pub(super) fn waits_only_for_apply(&self) -> bool {
        let log = &self.node.raft.raft_log;
        !self.halted && log.committed == log.last_index() && self.applied.get() < log.committed
    }

    pub(super) fn is_unused(&self) -> bool {
        self.now.since(self.rest.last_used) >= self.options.sleep_after
    }

    /// Moves an unused replica towards rest after a flush. If it waited for ticks, all the replicas
    /// that a failover wakes within a few seconds would be in memory at once.
    pub(super) fn rest_if_unused(&mut self, out: &mut Vec<Output<W>>) {
        if !self.is_unused() || !self.is_quiet() {
            return;
        }
        if self.is_leader() {
            self.rest_as_leader();
            self.drain_ready(out);
        } else {
            self.rest_as_follower();
        }
    }

    /// Returns whether this replica has no data, and has heard nothing for an election timeout. Any
    /// timed lease that it has renewed is then over, so it may vote as soon as it wakes.
    fn is_empty_and_idle(&self) -> bool {
        let last_heard = self.last_contact.values().map(|it| it.at).fold(self.started, Moment::max);
        self.region().peers.is_empty()
            && self.now.since(last_heard) >= self.options.election_timeout()
            && self.is_unused()
            && !self.destroyed
            && self.unpersisted.is_empty()
            && self.reads.is_empty()
            && self.snapshots.is_idle()
    }

    /// Returns the replica's slot if it may sleep now. Call after a flush.
    pub fn slot(&self) -> Option<Slot> {
        if self.is_empty_and_idle() {
            return Some(Slot { role: Sleeper::Empty, last_used: self.rest.last_used, cut: None });
        }
        if !self.rest.is_resting || !self.is_unused() || self.destroyed || !self.is_quiet() {
            return None;
        }
        let role = match self.binding_pledge() {
            Some(pledge) => Sleeper::Follower(pledge.leader.store),
            None if self.is_leader() && !self.report_due => {
                let followers = self.others().map(|peer| self.follower(*peer)).collect();
                let last_value = self.node.store().last_value();
                Sleeper::Leader { since: self.led_since, last_value, followers }
            }
            None => return None,
        };
        let is_complete = !self.is_leader() && self.rest.leader_rests == Some(true);
        let through = if is_complete {
            self.applied
        } else {
            self.kept_after(self.applied).max(self.held_by_all())
        };
        let through = through.max(self.node.store().truncated().0);
        let term = if through == self.applied {
            Some(self.applied_term)
        } else {
            self.node.store().term_at(through).ok()
        };
        let slot = Slot { role, last_used: self.rest.last_used, cut: term.map(|it| (through, it)) };
        let alarm = slot.alarm(self.published.as_ref()?, self.me.store, &self.support);
        let can_wait = self.is_leader() && self.no_follower_needs_leader(|it| self.is_current(it));
        (alarm.is_none() || can_wait).then_some(slot)
    }

    fn follower(&self, peer @ Peer { id, store, .. }: Peer) -> Follower {
        let (down, pending, _) = &self.reported_trouble;
        let snapshot = self.snapshot_retry_at(id).filter(|_| self.answers(id));
        Follower {
            id,
            store,
            matched: self.matched_by(id),
            heard_at: self.last_contact.get(&id).map_or(self.started, |heard| heard.at),
            pledged: self.pledge_of(peer),
            is_current: self.is_current(id),
            wait: self
                .room_awaited_by(peer)
                .or(snapshot.map(|retry_at| Wait::Snapshot { retry_at })),
            is_down: down.contains(&id),
            is_pending: pending.contains(&id),
        }
    }

    /// Continues where the replica fell asleep, with what it had published then. Call before the
    /// first step, and after [`RegionCore::set_support_view`].
    pub fn wake(&mut self, slot: Slot, delegate: Delegate, backing: Option<Arc<Backing>>) {
        (self.rest.last_used, self.published) = (slot.last_used, Some(delegate));
        match slot.role {
            Sleeper::Stored { since, .. } => {
                self.votes_from = self.votes_from.min(since.after(self.options.election_timeout()))
            }
            Sleeper::Empty => self.votes_from = self.now,
            Sleeper::Follower(_) => {
                let last = self.node.raft.raft_log.last_index();
                let is_cut = self.node.store().truncated().0.get() == last;
                self.rest.leader_rests = Some(is_cut);
            }
            Sleeper::Leader { since, last_value, followers } => {
                self.node.mut_store().note_value(last_value);
                self.lead_again(&followers);
                self.lease = Lease::of_term(self.term());
                let pledges = followers.iter().filter_map(|it| Some((it.id, it.pledged?)));
                (self.lease.collected, self.lease.backing) = (Some(pledges.collect()), backing);
                let (down, pending) = trouble(&followers);
                self.reported_trouble = (down, pending, false);
                (self.led_since, self.last_report) = (since, self.now);
                self.count_support_as_contact(self.now);
            }
        }
    }

    /// Makes raft-rs the leader of its current term again. That is safe only in the process that
    /// slept, where every entry of the term is known to be in the log. `become_leader` is not used,
    /// because it appends an entry.
    fn lead_again(&mut self, followers: &[Follower]) {
        let raft = &mut self.node.raft;
        (raft.state, raft.leader_id, self.role) = (StateRole::Leader, raft.id, StateRole::Leader);
        let last = raft.raft_log.last_index();
        for (id, progress) in raft.mut_prs().iter_mut() {
            let follower = followers.iter().find(|it| it.id.get() == *id);
            progress.matched = follower.map_or(last, |it| it.matched);
            if follower.is_none_or(|it| it.is_current) {
                progress.committed_index = last;
                progress.become_replicate();
            } else if follower.is_some_and(|it| it.wait.is_some()) {
                progress.next_idx = progress.matched + 1;
            }
        }
        followers.iter().for_each(|follower| self.restore_follower(follower));
        let heard = followers.iter().filter(|it| it.is_current).map(|it| it.heard_at);
        self.rest.announced = Some((heard.min().unwrap_or(self.now), last));
    }

    fn restore_follower(&mut self, follower: &Follower) {
        // It was silent only because the leader slept, and must not be reported as down.
        let is_responsive = follower.wait.is_some() && self.support.is_usable(follower.store);
        let at = if is_responsive { self.now } else { follower.heard_at };
        let room = match follower.waits_for_room() {
            true => self.support.room_on(follower.store),
            false => DiskRoom::PLENTY,
        };
        self.last_contact.insert(follower.id, LastContact::new(at, false, room));
        match follower.wait {
            Some(Wait::Room { since }) => self.resume_withholding(follower.id, since),
            Some(Wait::SnapshotRoom { bytes, retry_at }) => {
                self.snapshots.bytes = bytes;
                self.snapshots.refuse_until(retry_at);
            }
            // Otherwise a late heartbeat response would request the snapshot again.
            Some(Wait::Snapshot { retry_at }) => self.snapshots.refuse_until(retry_at),
            None => {}
        }
    }
}
