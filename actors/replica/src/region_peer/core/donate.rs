//! A follower generates and sends a snapshot in its leader's name. See `donors.rs` for the protocol.
//!
//! The target acknowledges the snapshot to that leader, which takes it for a copy of its own log. The
//! leader may have been deposed, and this replica may have applied its successor's entries. So the
//! snapshot must end with an entry from the order's term: only that leader can have written it.
use super::snapshots::Files;
use super::storage::raft_snapshot;
use super::{Output, RegionCore};
use crate::snapshot::{NoSnapshot, Receivers};
use raft::eraftpb::{Message, MessageType};
use serde::{Deserialize, Serialize};
use std::time::Duration;
use troupe_types::donor::{DonorAnswer, DonorOrder};
use troupe_types::request::RegionReply;
use troupe_types::{LogIndex, Moment, PeerId};

/// How long a donor waits for its Store to have room for another snapshot. When a node returns, the leaders of
/// all its Regions turn to the same neighbour at once.
const MAX_WAIT: Duration = Duration::from_secs(300);

/// The order that a follower is carrying out. It takes one at a time.
#[derive(Clone, Copy, Serialize, Deserialize)]
pub(super) struct Donation {
    order: DonorOrder,
    stage: Stage,
    /// The leader is taken to have given up unless it repeats the order by then.
    expires: Moment,
    began: Moment,
}

#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
enum Stage {
    /// The Store was busy. The next repetition of the order tries again.
    Waiting,
    Generating,
    Sending(LogIndex),
    /// The leader has yet to fetch this answer.
    Done(DonorAnswer),
}

impl Donation {
    fn is_at_rest(&self) -> bool {
        matches!(self.stage, Stage::Waiting | Stage::Done(_))
    }
}

impl<W> RegionCore<W> {
    pub(super) fn on_snapshot_ordered(
        &mut self,
        order: DonorOrder,
        round_trip: Option<Duration>,
        waiter: W,
        out: &mut Vec<Output<W>>,
    ) {
        let answer = match order.is_repeat {
            true => self.progress_of(DonorOrder { is_repeat: false, ..order }, out),
            false if round_trip.is_none_or(|it| it.as_millis() >= order.within_ms.into()) => {
                DonorAnswer::TooFar
            }
            false => self.begin_donation(order, self.now, out),
        };
        out.push(Output::Reply(waiter, Ok(RegionReply::Donor(answer))));
    }

    fn begin_donation(
        &mut self,
        order: DonorOrder,
        began: Moment,
        out: &mut Vec<Output<W>>,
    ) -> DonorAnswer {
        let is_able = self.obeys(order) && self.applied >= order.floor && self.snapshots.is_idle();
        let Some(target) = self.region().peer(order.target).filter(|_| is_able) else {
            return DonorAnswer::Failed;
        };
        let (stage, expires) = (Stage::Generating, self.next_expiry());
        self.snapshots.donation = Some(Donation { order, stage, expires, began });
        let to = Receivers { stores: vec![target.store], room: order.room, is_urgent: false };
        self.request_generation(to, out);
        DonorAnswer::Working
    }

    fn obeys(&self, order: DonorOrder) -> bool {
        (order.leader.get(), order.term) == (self.node.raft.leader_id, self.term())
            && !self.is_leader()
            && !self.halted
    }

    fn next_expiry(&self) -> Moment {
        self.now.after(self.options.election_timeout() * 2)
    }

    fn progress_of(&mut self, order: DonorOrder, out: &mut Vec<Output<W>>) -> DonorAnswer {
        let expires = self.next_expiry();
        let Some(donation) = self.snapshots.donation.as_mut().filter(|it| it.order == order) else {
            return DonorAnswer::Failed;
        };
        donation.expires = expires;
        let Donation { stage, began, .. } = *donation;
        self.snapshots.donation.take_if(|it| it.is_at_rest());
        match stage {
            Stage::Generating | Stage::Sending(_) => DonorAnswer::Working,
            Stage::Waiting if self.now.since(began) < MAX_WAIT => {
                self.begin_donation(order, began, out)
            }
            Stage::Waiting => DonorAnswer::Failed,
            Stage::Done(answer) => answer,
        }
    }

    /// Returns whether the snapshot that is being generated is for a donation.
    pub(super) fn generates_donation(&self) -> bool {
        self.snapshots.donation.is_some_and(|it| it.stage == Stage::Generating)
    }

    pub(super) fn on_donation_generated(
        &mut self,
        result: Result<Files, NoSnapshot>,
        out: &mut Vec<Output<W>>,
    ) {
        let Some(donation) = self.snapshots.donation else { return };
        let stage = match result {
            Ok(files) => self.send_donation(donation, files, out),
            Err(why) => (why == NoSnapshot::NotNow).then_some(Stage::Waiting),
        };
        let stage = stage.unwrap_or(Stage::Done(DonorAnswer::Failed));
        self.snapshots.donation = Some(Donation { stage, ..donation });
    }

    fn send_donation(
        &self,
        Donation { order, expires, .. }: Donation,
        (manifest, folder): Files,
        out: &mut Vec<Output<W>>,
    ) -> Option<Stage> {
        let is_wanted = self.obeys(order) && self.now < expires;
        let is_valid = manifest.term == order.term && manifest.region.peer(order.leader).is_some();
        let Some(to) = manifest.region.peer(order.target).filter(|_| is_wanted && is_valid) else {
            out.push(Output::DiscardSnapshot(folder));
            return None;
        };
        let mut message = Message::default();
        message.set_msg_type(MessageType::MsgSnapshot);
        message.set_snapshot(raft_snapshot(&manifest));
        (message.from, message.to) = (order.leader.get(), to.id.get());
        message.term = order.term.get();
        let stage = Stage::Sending(manifest.index);
        out.push(Output::SendSnapshot { to, message, manifest, folder });
        Some(stage)
    }

    /// Records the end of a transfer. Returns whether it was a donation.
    pub(super) fn note_donation_sent(&mut self, to: PeerId, index: LogIndex, ok: bool) -> bool {
        let is_match =
            |it: &&mut Donation| (it.order.target, it.stage) == (to, Stage::Sending(index));
        let Some(donation) = self.snapshots.donation.as_mut().filter(is_match) else {
            return false;
        };
        donation.stage =
            Stage::Done(if ok { DonorAnswer::Sent(index) } else { DonorAnswer::Failed });
        true
    }

    /// Forgets an order that the leader no longer repeats, so that this replica can rest.
    pub(super) fn expire_donation(&mut self) {
        let now = self.now;
        self.snapshots.donation.take_if(|it| it.is_at_rest() && it.expires <= now);
    }
}
