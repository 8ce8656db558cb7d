//! A leader asks a *donor*, a follower near a far replica, to send that replica's snapshot.
//! `donate.rs` is the donor's side, and `../tests/donor_model.rs` shows why each rule is needed.
//!
//! ```text
//!  leader ── order, repeated with each heartbeat ──► donor ══ snapshot ══► target
//!     ▲ ◄─── Working … Sent, TooFar or Failed ─────────┘                     │
//!     └───────────────────────── acknowledgement ────────────────────────────┘
//! ```
//! raft-rs keeps asking for a snapshot in the meantime, and is ignored. To fall back, the leader only
//! has to stop ignoring it. It makes one attempt until the target has caught up, because a target may
//! discard a snapshot that was delivered.
use super::{Output, RegionCore};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::time::Duration;
use troupe_types::donor::{DonorAnswer, DonorOrder};
use troupe_types::{LogIndex, Moment, Peer, PeerId, StoreId};

/// A leader's attempts, by target.
#[derive(Default, Serialize, Deserialize)]
pub(super) struct Donors(BTreeMap<PeerId, Attempt>);

#[derive(Serialize, Deserialize)]
enum Attempt {
    Running {
        order: DonorOrder,
        donor: Peer,
        /// The followers to ask if `donor` is too far, the most promising one last.
        others: Vec<Peer>,
        /// `None` during a call. Every call ends by its deadline.
        ask_at: Option<Moment>,
    },
    Over,
}

impl Donors {
    /// Returns the replicas that a donor is serving.
    pub(super) fn targets(&self) -> impl Iterator<Item = PeerId> {
        self.0.iter().filter(|(_, it)| matches!(it, Attempt::Running { .. })).map(|(id, _)| *id)
    }
}

impl<W> RegionCore<W> {
    /// Returns whether `DistancesMeasured` could start an attempt. Call before a flush, which would
    /// make this leader generate the snapshot.
    pub fn seeks_donor(&self) -> bool {
        self.node.store().wanted().iter().any(|(id, index)| self.may_have_donor(*id, *index))
    }

    /// Only a halted replica names the `index` that it needs. Its snapshot is left to the leader.
    fn may_have_donor(&self, target: PeerId, index: LogIndex) -> bool {
        index == LogIndex(0) && !self.snapshots.donors.0.contains_key(&target)
    }

    pub(super) fn on_distances(
        &mut self,
        far: &BTreeMap<StoreId, Duration>,
        out: &mut Vec<Output<W>>,
    ) {
        // The snapshot must end in this term, and a Region that cannot commit has no time to lose.
        let may_ask = self.is_leader()
            && !self.halted
            && self.applied_term == self.term()
            && !self.snapshots.is_generating()
            && !self.is_snapshot_urgent();
        if !may_ask {
            return;
        }
        let wanted = self.node.store().wanted().clone();
        for (target, index) in wanted {
            if self.may_have_donor(target, index) {
                self.seek_donor(target, far, out);
            }
        }
    }

    /// A donor must at least halve the round trip. This leader knows only its own round trips, but a
    /// follower near the target is about as far away as the target. The follower itself knows for sure.
    fn seek_donor(
        &mut self,
        target: PeerId,
        far: &BTreeMap<StoreId, Duration>,
        out: &mut Vec<Output<W>>,
    ) {
        let Some(distance) = self.region().peer(target).and_then(|it| far.get(&it.store)) else {
            return;
        };
        let within = *distance / 2;
        let gap = |it: &Peer| far.get(&it.store).map_or(Duration::MAX, |it| it.abs_diff(*distance));
        let is_candidate = |it: &Peer| {
            gap(it) < within
                && self.is_fit_to_donate(*it)
                && self.answers(it.id)
                && !self.is_far_behind(it.id)
        };
        let mut others: Vec<Peer> =
            self.others().copied().filter(|it| it.id != target).filter(is_candidate).collect();
        others.sort_by_key(|it| std::cmp::Reverse(gap(it)));
        let Some(donor) = others.pop() else { return };
        let order = DonorOrder {
            leader: self.me.id,
            term: self.term(),
            target,
            floor: self.applied,
            room: self.disk_of(target).snapshot,
            within_ms: u32::try_from(within.as_millis()).unwrap_or(u32::MAX),
            is_repeat: false,
        };
        self.snapshots
            .donors
            .0
            .insert(target, Attempt::Running { order, donor, others, ask_at: None });
        self.keep_entries_for(target, order.floor);
        out.push(Output::AskDonor(donor, order));
    }

    fn is_fit_to_donate(&self, peer: Peer) -> bool {
        self.support.is_fit_to_lead(peer.store) && !self.is_peer_halted(peer.id)
    }

    pub(super) fn on_donor_answered(
        &mut self,
        answered: DonorOrder,
        answer: DonorAnswer,
        out: &mut Vec<Output<W>>,
    ) {
        let next_call = self.now.after(self.options.heartbeat_interval());
        let is_current = self.is_leader() && answered.term == self.term();
        let attempt = self.snapshots.donors.0.get_mut(&answered.target).filter(|_| is_current);
        let Some(Attempt::Running { order, donor, others, ask_at }) = attempt else { return };
        match answer {
            DonorAnswer::Working => (order.is_repeat, *ask_at) = (true, Some(next_call)),
            DonorAnswer::TooFar if !others.is_empty() => {
                *donor = others.remove(others.len() - 1);
                out.push(Output::AskDonor(*donor, *order));
            }
            DonorAnswer::Sent(index) => self.end_attempt(answered, Some(index)),
            DonorAnswer::TooFar | DonorAnswer::Failed => self.end_attempt(answered, None),
        }
    }

    fn end_attempt(&mut self, order: DonorOrder, sent: Option<LogIndex>) {
        self.snapshots.donors.0.insert(order.target, Attempt::Over);
        // The request may predate the snapshot's arrival. raft-rs repeats it if it still holds.
        self.node.mut_store().forget_wanted(order.target);
        let possible = order.floor..=LogIndex(self.node.raft.raft_log.last_index());
        self.on_donation_ended(order.target, order.floor, sent.filter(|it| possible.contains(it)));
    }

    /// Repeats the orders that are due, and forgets the targets that need nothing more.
    pub(super) fn tick_donors(&mut self, out: &mut Vec<Output<W>>) {
        if self.snapshots.donors.0.is_empty() {
            return;
        }
        for (target, mut attempt) in std::mem::take(&mut self.snapshots.donors.0) {
            let is_member = self.region().peer(target).is_some();
            match &mut attempt {
                _ if !is_member => continue,
                Attempt::Over if !self.needs_snapshot(target) => continue,
                Attempt::Running { order, donor, ask_at: ask_at @ Some(_), .. } => {
                    // A donor may wait minutes for its turn, which a Region that cannot commit does not have.
                    if !self.is_fit_to_donate(*donor) || self.is_snapshot_urgent() {
                        self.end_attempt(*order, None);
                        continue;
                    }
                    if ask_at.take_if(|at| *at <= self.now).is_some() {
                        out.push(Output::AskDonor(*donor, *order));
                    }
                }
                Attempt::Over | Attempt::Running { .. } => {}
            }
            self.snapshots.donors.0.insert(target, attempt);
        }
    }
}
