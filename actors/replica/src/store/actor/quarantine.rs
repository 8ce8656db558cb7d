//! Moves replicas into and out of quarantine.
//!
//! Only Apply writes the state row of a replica that has data, because it may still be applying a
//! membership change for the crashed replica. Until Apply replies, the Region stays in `changing`,
//! and this Store does not create, release or remove a replica of it.
use super::Store;
use crate::apply::ApplyMessage;
use crate::apply::executor::Task;
use crate::log_writer::LogMessage;
use crate::region_peer::Origin;
use crate::store::{chores, recovery};
use bytes::Bytes;
use troupe_runtime::cell::{Cx, ReplyTo};
use troupe_runtime::observe::{self, recording::Cause};
use troupe_runtime::trace;
use troupe_storage::region_state::ReplicaState;
use troupe_types::raft_message::RaftEnvelope;
use troupe_types::request::{RegionReply, RegionResult};
use troupe_types::support::PledgeNote;
use troupe_types::{Peer, PeerId, RegionEpoch, RegionError, RegionId};

/// An order to quarantine a replica that failed a consistency check.
pub(super) struct Diverged {
    pub reason: String,
    pub reply: ReplyTo<Result<(), RegionError>>,
}

impl Store {
    /// Quarantines a replica that can no longer run.
    pub(super) fn quarantine(&mut self, region: RegionId, reason: String, cx: &mut Cx<'_, Self>) {
        self.set_quarantine(region, Some(reason), cx, move |store, replica, _| {
            let row = chores::or_fatal(recovery::replica_state(&*store.parts.engine, region));
            let empty = store.empty.get(&region).map(|it| (it.peer.id, RegionEpoch::default()));
            let lives = |(peer, _): &(_, _)| !row.as_ref().is_some_and(|row| row.has_ended(*peer));
            match (replica.or(empty).filter(lives), row) {
                // A replica without data has no row, so it stays here only until the node restarts.
                (Some(replica), _) => drop(store.quarantined.insert(region, replica)),
                // Its log must outlive a merge that is not yet durable.
                (None, Some(ReplicaState::Tombstone { merged: true, .. })) => {
                    store.forget_quarantined(region);
                }
                // The replica crashed while it was being destroyed.
                (None, _) => store.forget_replica(region),
            }
        });
    }

    /// Stops replica `peer`, which is quarantined once its supervision has ended. A leader stops at
    /// once too, since it would serve wrong data during a transfer.
    pub(super) fn stop_diverged(&mut self, region: RegionId, peer: PeerId, order: Diverged) {
        let is_running = self.parts.router.get(region).is_some_and(|it| it.peer.id == peer);
        let is_first = !self.diverged.contains_key(&region);
        let Some(child) = self.children.get(&region).filter(|_| is_running && is_first) else {
            return order.reply.send(Err(self.not_found(region)));
        };
        let (store, reason) = (self.parts.ident.store, &order.reason);
        tracing::error!(%region, %store, reason, "a replica failed a consistency check");
        if let Some(actor) = self.parts.env.registry.get(child.id) {
            observe::save_later(&self.parts.env, &actor, Cause::Quarantine(reason.clone()));
        }
        child.stop();
        self.diverged.insert(region, order);
    }

    fn not_found(&self, region: RegionId) -> RegionError {
        RegionError::RegionNotFound { region, store: self.parts.ident.store }
    }

    /// Removes a quarantined replica that has left its group, according to PD or a message for its
    /// successor. It can no longer be released, and its data must be gone before a successor starts.
    pub(super) fn remove_quarantined(
        &mut self,
        region: RegionId,
        peer: PeerId,
        cx: &mut Cx<'_, Self>,
    ) {
        if self.quarantined.remove(&region).is_some() {
            self.remove_expelled(region, peer, cx);
        }
    }

    /// Stops supervising a replica that left its group while waiting to start, so that it cannot
    /// start while its data is being removed. [`Store::remove_expelled`] then removes the data.
    pub(super) fn stop_starting(&self, region: RegionId) {
        if let Some(child) = self.children.get(&region) {
            child.stop();
        }
    }

    /// Removes a replica that has left its group and is not running.
    pub(super) fn remove_expelled(
        &mut self,
        region: RegionId,
        peer: PeerId,
        cx: &mut Cx<'_, Self>,
    ) {
        tracing::info!(%region, %peer, "removing a stopped replica that has left its group");
        self.changing.insert(region);
        let (reply, removed) = ReplyTo::channel();
        let sent = self.parts.apply.tell(ApplyMessage::DestroyData { region, peer, reply });
        assert!(sent.is_ok(), "Apply outlives the Store's work");
        cx.spawn(removed, move |store, _, _| {
            store.forget_replica(region);
            store.changed(region);
        });
    }

    /// Replies on behalf of a quarantined replica, so that a new leader immediately reports it as
    /// down. Returns `false` if the recipient is not quarantined.
    pub(super) fn reply_for_quarantined(&self, envelope: &RaftEnvelope) -> bool {
        let known = self.quarantined.get(&envelope.region);
        let Some((_, epoch)) = known.filter(|(peer, _)| *peer == envelope.to.id) else {
            return false;
        };
        // Never reply to such a reply, or two Stores would exchange them forever.
        if !envelope.is_tombstone && !envelope.message.is_empty() {
            self.say_quarantined((envelope.region, *epoch), envelope.to, envelope.from);
        }
        true
    }

    /// Tells the other members of each quarantined replica. They may be asleep, and would neither
    /// replace it as their leader nor report it as down.
    pub(super) fn announce_quarantines(&self) {
        for (region, (peer, epoch)) in &self.quarantined {
            let members = self.parts.ranges.lock().get(*region).map(|it| it.region.peers.clone());
            let members = members.unwrap_or_default();
            let Some(from) = members.iter().find(|it| it.id == *peer) else { continue };
            for to in members.iter().filter(|it| it.id != *peer) {
                self.say_quarantined((*region, *epoch), *from, *to);
            }
        }
    }

    fn say_quarantined(&self, (region, epoch): (RegionId, RegionEpoch), from: Peer, to: Peer) {
        let envelope = RaftEnvelope {
            cluster: self.parts.ident.cluster,
            region,
            from,
            to,
            epoch,
            is_halted: true,
            room: self.parts.space.disk_room(),
            message: Bytes::new(),
            is_tombstone: false,
            start: None,
            note: PledgeNote::None,
        };
        self.parts.transport.send_raft(to.store, vec![envelope], trace::current().tags.next_hop());
    }

    fn set_quarantine(
        &mut self,
        region: RegionId,
        reason: Option<String>,
        cx: &mut Cx<'_, Self>,
        then: impl FnOnce(&mut Self, Option<(PeerId, RegionEpoch)>, &mut Cx<'_, Self>) + 'static,
    ) {
        self.changing.insert(region);
        let (reply, written) = ReplyTo::channel();
        let task = Task::SetQuarantine { region, reason, reply };
        let sent = self.parts.apply.tell(ApplyMessage::Task(task));
        assert!(sent.is_ok(), "Apply outlives the Store's work");
        cx.spawn(written, move |store, replica, cx| {
            then(store, replica.ok().flatten(), cx);
            store.changed(region);
        });
    }

    fn changed(&mut self, region: RegionId) {
        self.changing.remove(&region);
        if let Some(Diverged { reply, .. }) = self.diverged.remove(&region) {
            // The replica may have been destroyed or absorbed in the meantime.
            reply.send(self.quarantined.get(&region).map(|_| ()).ok_or(self.not_found(region)));
        }
        self.check_stopped();
    }

    /// Deletes a replica's log and actor registry entry once its data is durably gone.
    fn forget_replica(&mut self, region: RegionId) {
        self.empty.remove(&region);
        self.leaderless.remove(&region);
        let _ = self.parts.log_writer.tell(LogMessage::ForgetLog(region));
        self.forget_quarantined(region);
    }

    pub(super) fn forget_quarantined(&self, region: RegionId) {
        let name = format!("store-{}/region-{region}", self.parts.ident.store);
        self.parts.env.registry.forget_quarantined(&name);
    }

    /// Returns a quarantined replica to service.
    pub(super) fn release(
        &mut self,
        region: RegionId,
        reply: ReplyTo<RegionResult>,
        cx: &mut Cx<'_, Self>,
    ) {
        if self.quarantined.remove(&region).is_none() {
            let why = "the replica is not in quarantine".to_owned();
            reply.send(Err(RegionError::ChangeRefused { why }));
            return;
        }
        self.set_quarantine(region, None, cx, move |store, _, cx| {
            store.forget_quarantined(region);
            // If the Store is stopping, the replica starts when the node restarts.
            if store.stopping.is_none() {
                let empty = store.empty.get(&region).map(|it| Origin::Empty(it.peer.id));
                store.start_peer(region, empty.unwrap_or(Origin::Stored), cx);
            }
            reply.send(Ok(RegionReply::Released));
        });
    }
}
