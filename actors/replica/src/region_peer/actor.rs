//! The actor shell around [`super::core::RegionCore`]. See `mod.rs` for an overview and
//! `core/io.rs` for the messages.
use super::core::{Delegate, Input, MISSED_COMMIT, Output, RegionCore};
use super::replay::StepRecorder;
use super::{PeerMessage, PeerParts, Waiter};
use crate::apply::ApplyMessage;
use crate::apply::executor::Task;
use crate::apply::install::Installation;
use crate::log_writer::LogMessage;
use crate::router::RegionView;
use crate::snapshot::{
    GenerateSnapshot, NoSnapshot, Receivers, SendSnapshot, SnapshotMessage, folders,
};
use crate::store::StoreMessage;
use crate::support::SupportMessage;
use crate::txn_scheduler::core::{Input as SchedulerInput, Tenure};
use crate::txn_scheduler::{SchedulerMessage, Waiter as SchedulerWaiter};
use bytes::Bytes;
use hand_over::HandOvers;
use protobuf::Message as _;
use raft::eraftpb;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use traces::EntryTraces;
use troupe_runtime::cell::{ActorBehavior, Cx, ReplyTo};
use troupe_runtime::env::FaultPoint;
use troupe_runtime::trace;
use troupe_storage::failure::RegionScope;
use troupe_transport::OutgoingSnapshot;
use troupe_types::key::TXN_PREFIX;
use troupe_types::raft_message::{RaftEnvelope, SnapshotManifest};
use troupe_types::request::{AdminCommand, RegionReply};
use troupe_types::{Generation, Moment, Peer, Region, RegionEpoch, RegionId, StoreId, TraceTags};

mod donors;
mod hand_over;
mod traces;

/// The actor that runs one replica of a Region.
pub struct RegionPeer {
    region: RegionId,
    me: Peer,
    epoch: RegionEpoch,
    is_halted: bool,
    generation: Generation,
    core: RegionCore<Waiter>,
    view: Arc<RegionView>,
    parts: Arc<PeerParts>,
    /// The tenure in which this replica serves as leader, as last reported to the scheduler.
    serves: Option<Tenure>,
    hand_overs: HandOvers,
    /// Whether a timer is set to flush batched writes.
    has_timer: bool,
    traces: EntryTraces,
    recorder: StepRecorder,
    out: Vec<Output<Waiter>>,
}

impl RegionPeer {
    /// Creates a replica that has just started or woken.
    #[must_use]
    pub fn new(
        me: Peer,
        generation: Generation,
        mut core: RegionCore<Waiter>,
        view: Arc<RegionView>,
        parts: Arc<PeerParts>,
    ) -> Self {
        core.fetch_in_background();
        let serves = view.delegate().and_then(|delegate| tenure(&delegate));
        Self {
            region: core.region().id,
            me,
            epoch: core.region().epoch,
            is_halted: false,
            generation,
            core,
            view,
            parts,
            serves,
            hand_overs: HandOvers::default(),
            has_timer: false,
            traces: EntryTraces::default(),
            recorder: StepRecorder::default(),
            out: Vec::new(),
        }
    }

    fn step(&mut self, input: PeerMessage, cx: &mut Cx<'_, Self>) {
        let point = match input {
            Input::PeerTick => FaultPoint::PeerTick,
            Input::Flush => FaultPoint::PeerFlush,
            _ => FaultPoint::PeerStep,
        };
        let _scope = RegionScope::enter(self.region);
        cx.env().faults.hit(point, self.region);
        let mut out = std::mem::take(&mut self.out);
        self.core.set_support_view(&self.parts.support_view.load());
        self.recorder.step(&mut self.core, input, &mut out, cx);
        let step_tags = self.trace_proposed_step(&out, cx);
        self.traces.note(&out, cx.now());
        let mut perform = || out.drain(..).for_each(|output| self.perform(output, cx));
        match step_tags {
            Some(tags) => trace::with_tags(tags, perform),
            None => perform(),
        }
        self.out = out;
    }

    fn perform(&mut self, output: Output<Waiter>, cx: &mut Cx<'_, Self>) {
        let (region, generation) = (self.region, self.generation);
        match output {
            Output::Persist { number, write } => {
                let tags = self.traces.of_entries(&write.entries);
                let message = LogMessage::append(region, generation, number, write);
                let log_writer = &self.parts.log_writer;
                trace::with_tags(tags, || must(log_writer.tell(message), "the log writer"));
            }
            Output::Send(messages) => self.send(messages),
            Output::Apply(entries) => {
                let tags = self.tags_of_committed(&entries, cx);
                let message =
                    ApplyMessage::Task(Task::ApplyCommitted { region, generation, entries });
                trace::with_tags(tags, || must(self.parts.apply.tell(message), "Apply"));
            }
            Output::InstallSnapshot { manifest, folder } => {
                let installation = Box::new(Installation { peer: self.me.id, manifest, folder });
                let message = ApplyMessage::InstallSnapshot { generation, installation };
                must(self.parts.apply.tell(message), "Apply");
            }
            Output::GenerateSnapshot(to) => self.generate_snapshot(to, cx),
            Output::SendSnapshot { to, message, manifest, folder } => {
                self.send_snapshot(to, &message, (manifest, folder), cx);
            }
            Output::AskDonor(donor, order) => self.ask_donor(donor, order, cx),
            Output::DiscardSnapshot(folder) => folders::discard(cx.env(), folder),
            Output::Reply(waiter, result) => waiter.send(result),
            Output::Permit(waiter, index) => waiter.send(Ok(RegionReply::ReadIndex(index))),
            Output::Describe(waiter, status) => waiter.send(Ok(RegionReply::Status(status))),
            Output::Publish(mut delegate) => {
                delegate.region = self.parts.ranges.lock().share(delegate.region);
                self.epoch = delegate.region.epoch;
                self.is_halted = delegate.halted;
                self.parts.split_check.published(self.me.id, &delegate);
                // In this order, the scheduler hears of a tenure before any command that ran in it.
                self.notify_leader_change(&delegate);
                self.view.note_tenure(&delegate, cx.now());
                self.view.publish(delegate);
            }
            Output::Lease(until) => self.view.set_lease(until),
            Output::Backed(backing) => self.view.set_backing(backing),
            Output::Note(to, note) => {
                let envelope =
                    RaftEnvelope { note, ..self.envelope(to, &eraftpb::Message::default()) };
                self.parts.transport.send_raft(to.store, vec![envelope], TraceTags::NONE);
            }
            Output::Withdraw(store) => {
                self.parts.support.cast(SupportMessage::WithdrawSupport(store))
            }
            Output::Compact(through) => {
                let message = LogMessage::CompactLog(region, through);
                must(self.parts.log_writer.tell(message), "the log writer");
            }
            Output::Report(report) => {
                let message = StoreMessage::RegionReported(Box::new(report));
                // A report is not caused by any request, so it carries no trace.
                let tell = || self.parts.store.tell(message).is_err();
                // Retry early, or a report rejected at the same point of every period never arrives.
                if trace::with_tags(TraceTags::NONE, tell) {
                    self.recorder.step(&mut self.core, Input::ReportNow, &mut Vec::new(), cx);
                }
            }
            Output::Tombstone(to) => self.send_tombstone(to),
            Output::Destroy => self.destroy(cx),
            Output::Refuse { from, why } => {
                tracing::error!(%region, peer = %self.me.id, %from, why, "rejected a Raft message");
                if why == MISSED_COMMIT {
                    self.parts.router.missed_commits.fetch_add(1, Ordering::Relaxed);
                }
            }
            Output::Role { role, term } => {
                tracing::debug!(%region, peer = %self.me.id, role, %term, "role");
            }
        }
    }

    /// Tells the scheduler when a transactional Region's tenure begins or ends.
    fn notify_leader_change(&mut self, delegate: &Delegate) {
        let serves = tenure(delegate);
        if serves == self.serves {
            return;
        }
        self.serves = serves;
        let Delegate { region, term, leader, .. } = delegate.clone();
        self.tell_scheduler(match serves {
            Some(_) => SchedulerInput::Led { region: Box::new(Region::clone(&region)), term },
            None => SchedulerInput::LeadLost { region: region.id, leader },
        });
    }

    fn tell_scheduler(&self, input: SchedulerInput<SchedulerWaiter>) {
        self.parts.scheduler.cast(SchedulerMessage::Core(input));
    }

    fn envelope(&self, to: Peer, message: &eraftpb::Message) -> RaftEnvelope {
        let bytes = message.write_to_bytes().expect("invariant: a Raft message encodes");
        RaftEnvelope {
            cluster: self.parts.cluster,
            region: self.region,
            from: self.me,
            to,
            epoch: self.epoch,
            is_halted: self.is_halted,
            room: self.parts.space.disk_room(),
            message: Bytes::from(bytes),
            is_tombstone: false,
            start: self.core.start_key_for(message),
            note: self.core.note_for(message),
        }
    }

    fn send(&self, messages: Vec<(Peer, eraftpb::Message)>) {
        // Preserve order, batching consecutive messages that belong to the same traces.
        let mut by_store: BTreeMap<StoreId, Vec<(TraceTags, Vec<RaftEnvelope>)>> = BTreeMap::new();
        for (to, message) in messages {
            let (tags, envelope) = (self.traces.of_message(&message), self.envelope(to, &message));
            let of_store = by_store.entry(to.store).or_default();
            match of_store.last_mut() {
                Some((last, envelopes)) if *last == tags => envelopes.push(envelope),
                Some(_) | None => of_store.push((tags, vec![envelope])),
            }
        }
        for (store, of_store) in by_store {
            for (tags, envelopes) in of_store {
                self.parts.transport.send_raft(store, envelopes, tags);
            }
        }
    }

    fn send_tombstone(&self, to: Peer) {
        let mut envelope = self.envelope(to, &eraftpb::Message::default());
        envelope.is_tombstone = true;
        self.parts.transport.send_raft(to.store, vec![envelope], TraceTags::NONE);
    }

    fn generate_snapshot(&mut self, to: Receivers, cx: &mut Cx<'_, Self>) {
        let (begun, begins) = ReplyTo::channel();
        let (reply, made) = ReplyTo::channel();
        let message = GenerateSnapshot { region: self.region, to, begun, reply };
        let asked = self.parts.snapshots.tell(SnapshotMessage::GenerateSnapshot(message));
        cx.spawn(begins, |peer, index, cx| {
            if let Ok(index) = index {
                peer.step(Input::SnapshotBegun { index }, cx);
            }
        });
        cx.spawn(
            async move {
                if asked.is_err() {
                    return Err(NoSnapshot::NotNow);
                }
                let made = made.await.unwrap_or(Err(NoSnapshot::NotNow));
                made.map(|made| (made.manifest, made.folder))
            },
            |peer, made, cx| peer.step(Input::SnapshotGenerated(made), cx),
        );
    }

    fn send_snapshot(
        &mut self,
        to: Peer,
        message: &eraftpb::Message,
        (manifest, folder): (SnapshotManifest, PathBuf),
        cx: &mut Cx<'_, Self>,
    ) {
        let (envelope, index) = (self.envelope(to, message), manifest.index);
        let (reply, sent) = ReplyTo::channel();
        let snapshot = OutgoingSnapshot { envelope, manifest, folder };
        let is_donation = message.from != self.me.id.get();
        let message = Box::new(SendSnapshot { to: to.store, snapshot, is_donation, reply });
        let asked = self.parts.snapshots.tell(SnapshotMessage::SendSnapshot(message));
        cx.spawn(
            async move { asked.is_ok() && sent.await.unwrap_or(false) },
            move |peer, ok, cx| {
                let sent = Input::SnapshotSent { to: to.id, index, ok };
                peer.step(sent, cx);
            },
        );
    }

    /// Reads the entries that the core waits for. The flush after each result uses it.
    fn start_fetches(&mut self, cx: &mut Cx<'_, Self>) {
        for fetch in self.core.take_fetches() {
            let (log, (reply, page)) = (self.parts.log.clone(), ReplyTo::channel());
            self.parts.wake_reads.run(Box::new(move || reply.send(fetch.read(&*log))));
            cx.spawn(page, move |peer, page, _| {
                let page = page.unwrap_or_else(|_| Err("the read panicked".to_owned()));
                peer.core.on_fetched(fetch, page);
            });
        }
    }

    fn destroy(&mut self, cx: &mut Cx<'_, Self>) {
        self.view.close();
        let (reply, removed) = ReplyTo::channel();
        let region = self.region;
        let message = ApplyMessage::DestroyData { region, peer: self.me.id, reply };
        must(self.parts.apply.tell(message), "Apply");
        cx.spawn(removed, move |peer, _, _| {
            must(peer.parts.store.tell(StoreMessage::PeerDestroyed(region)), "the Store");
        });
    }
}

/// Returns the tenure in which the replica serves transactions, if it does.
fn tenure(delegate: &Delegate) -> Option<Tenure> {
    let is_txn = delegate.region.range.start.first() == Some(&TXN_PREFIX);
    (is_txn && delegate.may_serve).then(|| Tenure::of(&delegate.region, delegate.term))
}

/// Panics if a *Must* message was rejected. The recipient has to outlive the sender.
fn must<M>(sent: Result<(), (troupe_runtime::cell::Refused, M)>, who: &str) {
    if let Err((refused, _)) = sent {
        panic!("{who} rejected a message that must be delivered: {refused}");
    }
}

impl ActorBehavior for RegionPeer {
    const KIND: &'static str = "region_peer";
    type Message = PeerMessage;

    fn on(&mut self, input: PeerMessage, cx: &mut Cx<'_, Self>) {
        match &input {
            Input::ProposeWrite { waiter, .. } if waiter.is_abandoned() => return,
            Input::ProposeWrite { command, .. } => {
                self.parts.split_check.record_write(self.region, &self.view.meter, command);
                self.traces.add_write();
            }
            Input::ReadIndexQuery { .. } => self.traces.add_read(),
            Input::RaftReceived { message, .. } => self.traces.add_received(message),
            Input::AdminRequest { command: AdminCommand::TransferLeader { .. }, .. } => {
                return self.hand_over(input, cx);
            }
            Input::AdminRequest { command: AdminCommand::Split { .. }, .. }
                if !planted!(MemoryLocksKept) =>
            {
                return self.hand_over(input, cx);
            }
            Input::NeighboursSeen(neighbours) if self.core.would_freeze(neighbours) => {
                return self.freeze(input, cx);
            }
            Input::StepAside { require_free_space } => {
                return self.step_aside(*require_free_space, cx);
            }
            // raft-rs cannot undo accepting an unusable snapshot, but nothing was persisted or
            // acknowledged. The next incarnation starts as if the snapshot had never arrived.
            Input::SnapshotUnusable | Input::StateCreated => return cx.stop(),
            _ => {}
        }
        match input {
            Input::AdminRequest { command: AdminCommand::Donate(order), waiter, .. } => {
                self.take_order(*order, waiter, cx);
            }
            input => self.step(input, cx),
        }
    }

    fn started(&mut self, cx: &mut Cx<'_, Self>) {
        // A previous incarnation may have crashed while leader and left locks in memory.
        if self.view.delegate().is_none() {
            self.tell_scheduler(SchedulerInput::LeadLost { region: self.region, leader: None });
        }
        self.core.campaign_if_alone();
        self.step(Input::SupportChanged, cx);
    }

    fn wake(&mut self, _token: u64, _cx: &mut Cx<'_, Self>) {
        self.has_timer = false;
    }

    fn flush(&mut self, cx: &mut Cx<'_, Self>) {
        self.offer_distances(cx);
        trace::with_tags(self.traces.of_flush(), || self.step(Input::Flush, cx));
        self.start_fetches(cx);
        let batch_wait = self.core.batch_wait();
        if let Some(wait) = batch_wait
            && !std::mem::replace(&mut self.has_timer, true)
        {
            cx.wake_after(wait, 0);
        }
        let owes_entries = self.core.owes_entries();
        self.view.owes_entries.store(owes_entries, Ordering::Relaxed);
        self.view.set_laggards(self.core.laggards());
        self.reopen_lock_table();
        let may_doze = self.hand_overs.is_idle();
        self.view.doze_until(if may_doze { self.core.dozes_until() } else { Moment(0) });
        cx.defer(if may_doze { self.core.deferred_topics() } else { 0 });
        self.traces.end_flush(batch_wait.is_some());
        if self.hand_overs.is_idle()
            && let Some(slot) = self.core.slot()
            && cx.try_sleep()
        {
            self.parts.router.put_to_sleep(self.region, &self.view, slot);
            if owes_entries {
                let _ = self.parts.store.tell(StoreMessage::CatchUpPostponed(self.region));
            }
        }
    }
}
