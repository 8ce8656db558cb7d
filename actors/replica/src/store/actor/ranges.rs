//! Starts and stops replicas as Regions split and merge, and creates replicas for incoming messages.
use super::{EmptyReplica, Store};
use crate::log_writer::LogMessage;
use crate::ranges::{MapChange, Neighbours};
use crate::region_peer::{Origin, PeerMessage};
use crate::store::core::{Addressee, Known, Unrouted, addressee, unrouted};
use crate::store::wake::MAX_RECENT_ELECTIONS;
use crate::store::{chores, inbox, recovery};
use raft::eraftpb::MessageType;
use troupe_runtime::cell::Cx;
use troupe_types::raft_message::RaftEnvelope;
use troupe_types::support::PledgeNote;
use troupe_types::{Key, RegionEpoch, RegionId, TraceTags};

impl Store {
    /// Handles a message for a Region whose replica was not running when it arrived.
    pub(super) fn on_unrouted(&mut self, envelope: RaftEnvelope, cx: &mut Cx<'_, Self>) {
        let region = envelope.region;
        let handle = self.parts.router.get(region);
        if let PledgeNote::Reminder(term) = envelope.note
            && handle.as_ref().is_none_or(|handle| handle.peer.id != envelope.to.id)
        {
            // A replica that has stopped running never leads the same term again.
            let (from, to, note) = (envelope.to, envelope.from, PledgeNote::Released(term));
            let (is_halted, room) =
                (self.quarantined.contains_key(&region), self.parts.space.disk_room());
            let release = RaftEnvelope { from, to, note, is_halted, room, ..envelope };
            return self.parts.transport.send_raft(to.store, vec![release], TraceTags::NONE);
        }
        if let Some(handle) = handle {
            inbox::deliver(&handle, envelope);
            return;
        }
        if self.reply_for_quarantined(&envelope) {
            return;
        }
        // A Store holds one replica per Region, so a message for a newer one expels the old one.
        let is_replaced = |(peer, _): &(_, _)| addressee(*peer, &envelope) == Addressee::Successor;
        if self.starting.get(&region).is_some_and(is_replaced) {
            self.stop_starting(region);
        }
        if self.changing.contains(&region) || self.stopping.is_some() {
            return;
        }
        if let Some(replica) = self.quarantined.get(&region) {
            if is_replaced(replica) {
                self.remove_quarantined(region, replica.0, cx);
            }
            return;
        }
        if let Some(start) = envelope.start.clone() {
            self.on_first_message(envelope, start, cx);
        }
    }

    fn on_first_message(&mut self, envelope: RaftEnvelope, start: Key, cx: &mut Cx<'_, Self>) {
        let (region, peer) = (envelope.region, envelope.to);
        let decision = match self.children.contains_key(&region) {
            true => Unrouted::Wait,
            false => unrouted(&self.known(&envelope, &start), &envelope),
        };
        match decision {
            Unrouted::Drop => return,
            Unrouted::Report => return self.lost.note(&envelope, start, cx.now()),
            Unrouted::Remove => {
                self.lost.note(&envelope, start, cx.now());
                return self.remove_expelled(region, peer.id, cx);
            }
            // The sender already has the initial Regions. Send PD a heartbeat now to get them too.
            Unrouted::Wait if !self.bootstrapped && envelope.epoch == RegionEpoch::INITIAL => {
                if !self.bootstrapping {
                    self.measure_disk();
                }
            }
            Unrouted::Wait => self.suspect_holder(&start, envelope.epoch),
            Unrouted::Create => {
                self.lost.forget(region);
                self.empty.insert(region, EmptyReplica { peer, start, epoch: envelope.epoch });
                self.start_peer(region, Origin::Empty(peer.id), cx);
            }
        }
        self.early.keep(envelope, cx.now());
    }

    /// The replica that holds `start` may have been removed while it slept. It would keep a newer
    /// Region off this Store until its turn in the audit.
    fn suspect_holder(&mut self, start: &Key, epoch: RegionEpoch) {
        let ranges = self.parts.ranges.lock();
        let holder = ranges.holder_of(start).map(|holder| &holder.region);
        self.suspects.extend(holder.filter(|it| it.epoch.version < epoch.version).map(|it| it.id));
    }

    fn known(&self, envelope: &RaftEnvelope, start: &Key) -> Known {
        let region = envelope.region;
        // Apply writes a row before it updates the map, so check in the opposite order.
        let is_start_held = self.parts.ranges.lock().holder_of(start).is_some();
        if is_start_held && !planted!(NewcomerUnderParent) {
            // No row could make a difference, and a lagging Store gets many such messages.
            return Known { is_start_held, ..Known::default() };
        }
        let row = chores::or_fatal(recovery::replica_state(&*self.parts.engine, region));
        let log = chores::or_fatal(self.parts.log.state(region));
        let has_commits = log.is_some_and(|log| log.hard_state.commit > 0);
        // A heartbeat commits no more than its recipient has acknowledged.
        let has_acknowledged = inbox::parse(envelope)
            .is_some_and(|it| it.get_msg_type() == MessageType::MsgHeartbeat && it.commit > 0);
        let awaits_bootstrap = !self.bootstrapped;
        Known { row, is_start_held, has_commits, has_acknowledged, awaits_bootstrap }
    }

    /// Delivers the message that arrived before the replica was running, if any.
    pub(super) fn on_peer_started(&mut self, region: RegionId) {
        if let Some(handle) = self.parts.router.get(region)
            && self.created_late.remove(&region)
        {
            let _ = handle.mailbox.tell(PeerMessage::StateCreated);
            return;
        }
        if let Some((envelope, handle)) = self.early.take(region).zip(self.parts.router.get(region))
        {
            inbox::deliver(&handle, envelope);
        }
    }

    pub(super) fn on_ranges_changed(&mut self, events: Vec<MapChange>, cx: &mut Cx<'_, Self>) {
        for event in events {
            match event {
                MapChange::Created { region, parent } => self.on_created(region, parent, cx),
                MapChange::Changed(region) => drop(self.empty.remove(&region)),
                MapChange::Absorbed(region) => self.on_absorbed(region),
            }
        }
        self.advance_merges();
    }

    fn on_created(&mut self, region: RegionId, parent: Option<RegionId>, cx: &mut Cx<'_, Self>) {
        self.empty.remove(&region);
        if let Some(handle) = self.parts.router.get(region) {
            let _ = handle.mailbox.tell(PeerMessage::StateCreated);
            return;
        }
        if self.children.contains_key(&region) {
            // It is being built on another thread, and may have looked for its state just too early.
            self.created_late.insert(region);
            return;
        }
        let is_taken = self.changing.contains(&region) || self.quarantined.contains_key(&region);
        // A snapshot may have displaced the replica already.
        if is_taken || self.stopping.is_some() || self.parts.ranges.lock().get(region).is_none() {
            return;
        }
        let Some(parent) = parent else { return self.start_initial(region, cx) };
        let leads = self.parts.router.get(parent).is_some_and(|parent| parent.is_leader());
        self.start_peer(region, if leads { Origin::FirstLeader } else { Origin::Stored }, cx);
    }

    /// Thousands of elections at once would all time out, so most of them wait for their turn.
    fn start_initial(&mut self, region: RegionId, cx: &mut Cx<'_, Self>) {
        if self.children.len() < MAX_RECENT_ELECTIONS {
            return self.start_peer(region, Origin::Stored, cx);
        }
        let first = self.parts.ranges.lock().get(region).map(|it| it.region.peers[0].store);
        let is_first = first == Some(self.parts.ident.store);
        self.start_asleep(region, if is_first { Origin::FirstLeader } else { Origin::Stored }, cx);
    }

    fn on_absorbed(&mut self, region: RegionId) {
        self.stop_peer(region);
        if self.quarantined.remove(&region).is_some() {
            self.forget_quarantined(region);
        }
        self.absorbed.insert(region);
        if planted!(SourceLogForgottenEarly) {
            let _ = self.parts.log_writer.tell(LogMessage::ForgetLog(region));
        }
    }

    /// Shows each replica that takes part in a merge how far the other Region has come.
    pub(super) fn advance_merges(&self) {
        let merging = self.parts.ranges.lock().merging();
        for region in merging {
            self.show_neighbours(region, false);
        }
    }

    /// Handles PD's notice that an orphan's Region was merged.
    pub(super) fn on_merged(&mut self, region: RegionId, cx: &mut Cx<'_, Self>) {
        self.lost.forget(region);
        // The neighbour that waits for it can still absorb it once it is released.
        let is_expected = self.parts.ranges.lock().neighbours(region).expect(region);
        match self.quarantined.get(&region).filter(|_| !is_expected) {
            Some((peer, _)) => self.remove_quarantined(region, *peer, cx),
            None => self.show_neighbours(region, true),
        }
    }

    fn show_neighbours(&self, region: RegionId, is_merged: bool) {
        if let Some(handle) = self.parts.router.get(region) {
            let neighbours =
                Neighbours { is_merged, ..self.parts.ranges.lock().neighbours(region) };
            let _ = handle.mailbox.tell(PeerMessage::NeighboursSeen(Box::new(neighbours)));
        }
    }
}
