//! The actor shell around [`super::core::RegionCore`]. See `mod.rs` for an overview and
//! `messages.rs` for the messages.
use super::core::{CommittedEntry, Delegate, Input, Output, RegionCore};
use super::messages::*;
use crate::apply::install::Installation;
use crate::apply::{ApplyCommitted, DestroyData, InstallSnapshot};
use crate::cell::{Acts, Cx, Mailbox, On, Port, ReplyTo};
use crate::env::FaultPoint;
use crate::log_writer::{AppendEntries, CompactLog};
use crate::router::RegionView;
use crate::snapshot::{GenerateSnapshot, NoSnapshot, Receivers, SendSnapshot, folders};
use crate::store::space::DiskSpace;
use crate::store::{PeerDestroyed, RegionReported};
use crate::trace;
use crate::transport::{OutgoingSnapshot, Transport};
use crate::txn_scheduler::{LeadChanged, SubmitTxn};
use bytes::Bytes;
use protobuf::Message as _;
use raft::eraftpb;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use traces::EntryTraces;
use troupe_storage::failure::RegionScope;
use troupe_types::key::TXN_PREFIX;
use troupe_types::raft_message::{RaftEnvelope, SnapshotManifest};
use troupe_types::request::{RegionReply, RegionResult};
use troupe_types::{ClusterId, Generation, Peer, RegionEpoch, RegionId, StoreId, Term, TraceTags};

mod hand_over;
mod traces;

/// The reply channel of a request that the core is handling.
#[derive(Debug)]
pub enum Waiter {
    /// A write, a membership change or a status query.
    Result(ReplyTo<RegionResult>),
    /// A read.
    Permit(ReplyTo<ReadPermit>),
}

impl Waiter {
    fn answer(self, result: RegionResult) {
        match self {
            Self::Result(reply) => reply.send(result),
            Self::Permit(reply) => match result {
                Err(error) => reply.send(Err(error)),
                Ok(reply) => unreachable!("a reader gets a permit, not {reply:?}"),
            },
        }
    }
}

/// Dependencies of a peer. All of them live as long as its Store.
#[derive(Clone)]
pub struct PeerParts {
    pub cluster: ClusterId,
    pub log_writer: Mailbox<crate::log_writer::LogWriter>,
    pub apply: Mailbox<crate::apply::Apply>,
    pub transport: Arc<dyn Transport>,
    pub generate_snapshot: Port<GenerateSnapshot>,
    pub send_snapshot: Port<SendSnapshot>,
    pub space: Arc<DiskSpace>,
    /// Sends Region reports to the Store.
    pub reported: Port<RegionReported>,
    /// Notifies the Store that the peer has been destroyed.
    pub destroyed: Port<PeerDestroyed>,
    /// Notifies the Store's transaction scheduler of leadership changes.
    pub lead_changed: Port<LeadChanged>,
    /// Used to have the transaction scheduler replicate its in-memory locks.
    pub submit_txn: Port<SubmitTxn>,
}

/// The actor that runs one replica of a Region.
pub struct RegionPeer {
    region: RegionId,
    me: Peer,
    epoch: RegionEpoch,
    is_halted: bool,
    generation: Generation,
    core: RegionCore<Waiter>,
    view: Arc<RegionView>,
    parts: PeerParts,
    /// The term in which this replica serves as leader, as last reported to the scheduler.
    serves: Option<Term>,
    /// Number of leader transfers waiting for locks to be replicated; see `hand_over.rs`.
    pending_transfers: usize,
    traces: EntryTraces,
    out: Vec<Output<Waiter>>,
}

impl RegionPeer {
    /// Creates one incarnation of a replica.
    #[must_use]
    pub fn new(
        (region, me, epoch): (RegionId, Peer, RegionEpoch),
        generation: Generation,
        core: RegionCore<Waiter>,
        view: Arc<RegionView>,
        parts: PeerParts,
    ) -> Self {
        Self {
            region,
            me,
            epoch,
            is_halted: false,
            generation,
            core,
            view,
            parts,
            serves: None,
            pending_transfers: 0,
            traces: EntryTraces::default(),
            out: Vec::new(),
        }
    }

    /// Returns whether a message is for this incarnation. Late messages for others are dropped.
    fn is_own(&self, generation: Generation) -> bool {
        generation == self.generation || planted!(FenceForgotten)
    }

    fn step(&mut self, input: Input<Waiter>, point: FaultPoint, cx: &mut Cx<'_, Self>) {
        let _scope = RegionScope::enter(self.region);
        cx.env().faults.hit(point, self.region);
        let mut out = std::mem::take(&mut self.out);
        self.core.step(cx.now(), input, &mut out);
        self.traces.note(&out, cx.now());
        for output in out.drain(..) {
            self.perform(output, cx);
        }
        self.out = out;
    }

    fn perform(&mut self, output: Output<Waiter>, cx: &mut Cx<'_, Self>) {
        let (region, generation) = (self.region, self.generation);
        match output {
            Output::Persist { number, write } => {
                let tags = self.traces.of_entries(&write.entries);
                let message = AppendEntries { region, generation, number, write };
                let log_writer = &self.parts.log_writer;
                trace::with_tags(tags, || must(log_writer.tell(message), "the log writer"));
            }
            Output::Send(messages) => self.send(messages),
            Output::Apply(entries) => {
                let tags = self.tags_of_committed(&entries, cx);
                let entries = entries.into_iter().map(for_apply).collect();
                let message = ApplyCommitted { region, generation, entries };
                trace::with_tags(tags, || must(self.parts.apply.tell(message), "Apply"));
            }
            Output::InstallSnapshot { manifest, folder } => {
                let installation = Installation { peer: self.me.id, manifest, folder };
                let message = InstallSnapshot { generation, installation };
                must(self.parts.apply.tell(message), "Apply");
            }
            Output::GenerateSnapshot(to) => self.generate_snapshot(to, cx),
            Output::SendSnapshot { to, message, manifest, folder } => {
                self.send_snapshot(to, &message, (manifest, folder), cx);
            }
            Output::DiscardSnapshot(folder) => folders::discard(cx.env(), folder),
            Output::Reply(waiter, result) => waiter.answer(result),
            Output::Permit(waiter, index) => match waiter {
                Waiter::Permit(reply) => reply.send(Ok(index)),
                Waiter::Result(reply) => reply.send(Ok(RegionReply::ReadIndex(index))),
            },
            Output::Describe(waiter, status) => waiter.answer(Ok(RegionReply::Status(status))),
            Output::Publish(delegate) => {
                self.epoch = delegate.region.epoch;
                self.is_halted = delegate.halted;
                self.view.publish(delegate.clone());
                self.notify_leader_change(&delegate);
            }
            Output::Lease(until) => self.view.set_lease(until),
            Output::Compact(through) => {
                must(self.parts.log_writer.tell(CompactLog { region, through }), "the log writer");
            }
            Output::Report(report) => {
                let message = RegionReported { report };
                // A report is not caused by any request, so it carries no trace.
                let tell = || self.parts.reported.tell(message).is_err();
                // Retry early, or a report rejected at the same point of every period never arrives.
                if trace::with_tags(TraceTags::NONE, tell) {
                    self.core.report_again();
                }
            }
            Output::Tombstone(to) => self.send_tombstone(to),
            Output::Destroy => self.destroy(cx),
            Output::Refuse { from, why } => {
                tracing::error!(%region, peer = %self.me.id, %from, why, "rejected a Raft message");
            }
            Output::Role { role, term } => {
                tracing::debug!(%region, peer = %self.me.id, role, %term, "role");
            }
        }
    }

    /// Notifies the scheduler of a leadership change, for transactional Regions only.
    fn notify_leader_change(&mut self, delegate: &Delegate) {
        let serves = delegate.may_serve.then_some(delegate.term);
        let is_txn = delegate.region.range.start.first() == Some(&TXN_PREFIX);
        if is_txn && serves != self.serves {
            self.serves = serves;
            let (region, leader) = (self.region, delegate.leader);
            self.parts.lead_changed.cast(LeadChanged { region, term: serves, leader });
        }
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
        let asked = self.parts.generate_snapshot.tell(message);
        cx.spawn(begins, |peer, index, cx| {
            if let Ok(index) = index {
                peer.step(Input::SnapshotBegun { index }, FaultPoint::PeerStep, cx);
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
            |peer, made, cx| peer.step(Input::SnapshotGenerated(made), FaultPoint::PeerStep, cx),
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
        let asked = self.parts.send_snapshot.tell(SendSnapshot { to: to.store, snapshot, reply });
        cx.spawn(
            async move { asked.is_ok() && sent.await.unwrap_or(false) },
            move |peer, ok, cx| {
                let sent = Input::SnapshotSent { to: to.id, index, ok };
                peer.step(sent, FaultPoint::PeerStep, cx);
            },
        );
    }

    fn destroy(&mut self, cx: &mut Cx<'_, Self>) {
        self.view.close();
        let (reply, removed) = ReplyTo::channel();
        let message = DestroyData { region: self.region, peer: self.me.id, reply };
        must(self.parts.apply.tell(message), "Apply");
        let destroyed = self.parts.destroyed.clone();
        let message = PeerDestroyed { region: self.region, generation: self.generation };
        cx.spawn(removed, move |_, _, _| {
            must(destroyed.tell(message), "the Store");
        });
    }
}

fn for_apply(entry: CommittedEntry<Waiter>) -> CommittedEntry<crate::apply::executor::Waiter> {
    let waiters = entry.waiters.into_iter().map(|waiter| match waiter {
        Waiter::Result(reply) => reply,
        Waiter::Permit(_) => unreachable!("only writes wait for entries"),
    });
    CommittedEntry { waiters: waiters.collect(), entry: entry.entry }
}

/// Panics if a *Must* message was rejected. The recipient has to outlive the sender.
fn must<M>(told: Result<(), (crate::cell::Refused, M)>, who: &str) {
    if let Err((refused, _)) = told {
        panic!("{who} rejected a message that must be delivered: {refused}");
    }
}

impl Acts for RegionPeer {
    const KIND: &'static str = "region_peer";

    fn started(&mut self, _cx: &mut Cx<'_, Self>) {
        // A previous incarnation may have crashed while leader and left locks in memory.
        let region = self.region;
        self.parts.lead_changed.cast(LeadChanged { region, term: None, leader: None });
        self.core.campaign_if_alone();
    }

    fn flush(&mut self, cx: &mut Cx<'_, Self>) {
        self.step(Input::Flush, FaultPoint::PeerFlush, cx);
        self.traces.end_flush();
    }
}

impl On<ProposeWrite> for RegionPeer {
    fn on(&mut self, message: ProposeWrite, cx: &mut Cx<'_, Self>) {
        let ProposeWrite { epoch, term, command, reply } = message;
        if reply.is_abandoned() {
            return;
        }
        self.traces.add_write();
        let input = Input::Propose { epoch, term, command, waiter: Waiter::Result(reply) };
        self.step(input, FaultPoint::PeerStep, cx);
    }
}

impl On<ReadIndexQuery> for RegionPeer {
    fn on(&mut self, message: ReadIndexQuery, cx: &mut Cx<'_, Self>) {
        self.traces.add_read();
        let (deadline, waiter) = (cx.deadline(), Waiter::Permit(message.reply));
        self.step(Input::ReadIndex { deadline, waiter }, FaultPoint::PeerStep, cx);
    }
}

impl On<AppliedQuery> for RegionPeer {
    fn on(&mut self, message: AppliedQuery, cx: &mut Cx<'_, Self>) {
        let AppliedQuery { index, reply } = message;
        let (deadline, waiter) = (cx.deadline(), Waiter::Permit(reply));
        let input = Input::AwaitApplied { index, deadline, waiter };
        self.step(input, FaultPoint::PeerStep, cx);
    }
}

impl On<StatusQuery> for RegionPeer {
    fn on(&mut self, message: StatusQuery, cx: &mut Cx<'_, Self>) {
        let waiter = Waiter::Result(message.reply);
        self.step(Input::Status { waiter }, FaultPoint::PeerStep, cx);
    }
}

impl On<RaftReceived> for RegionPeer {
    fn on(&mut self, message: RaftReceived, cx: &mut Cx<'_, Self>) {
        let RaftReceived { from, epoch, is_halted, room, message } = message;
        self.traces.add_received(&message);
        let input = Input::Raft { from, epoch, is_halted, room, message };
        self.step(input, FaultPoint::PeerStep, cx);
    }
}

impl On<SnapshotReceived> for RegionPeer {
    fn on(&mut self, message: SnapshotReceived, cx: &mut Cx<'_, Self>) {
        let SnapshotReceived { from, message, manifest, folder } = message;
        let input = Input::SnapshotReceived { from, message, manifest, folder };
        self.step(input, FaultPoint::PeerStep, cx);
    }
}

impl On<EntriesPersisted> for RegionPeer {
    fn on(&mut self, message: EntriesPersisted, cx: &mut Cx<'_, Self>) {
        if self.is_own(message.generation) {
            let input = Input::Persisted { number: message.number };
            self.step(input, FaultPoint::PeerStep, cx);
        }
    }
}

impl On<EntriesApplied> for RegionPeer {
    fn on(&mut self, message: EntriesApplied, cx: &mut Cx<'_, Self>) {
        if self.is_own(message.generation) {
            self.step(Input::Applied(message.outcome), FaultPoint::PeerStep, cx);
        }
    }
}

impl On<SnapshotInstalled> for RegionPeer {
    fn on(&mut self, message: SnapshotInstalled, cx: &mut Cx<'_, Self>) {
        let SnapshotInstalled { generation, index, term } = message;
        if self.is_own(generation) {
            self.step(Input::SnapshotInstalled { index, term }, FaultPoint::PeerStep, cx);
        }
    }
}

impl On<SnapshotUnusable> for RegionPeer {
    fn on(&mut self, message: SnapshotUnusable, cx: &mut Cx<'_, Self>) {
        // raft-rs has accepted the snapshot and cannot undo that, but nothing was persisted or
        // acknowledged. The next incarnation starts as if the snapshot had never arrived.
        if self.is_own(message.generation) {
            cx.stop();
        }
    }
}

impl On<PeerTick> for RegionPeer {
    fn on(&mut self, _: PeerTick, cx: &mut Cx<'_, Self>) {
        self.step(Input::Tick, FaultPoint::PeerTick, cx);
    }
}

impl On<LogMayBeCut> for RegionPeer {
    fn on(&mut self, message: LogMayBeCut, cx: &mut Cx<'_, Self>) {
        let LogMayBeCut { durable, is_nearly_full } = message;
        self.step(Input::CutLog { durable, is_nearly_full }, FaultPoint::PeerStep, cx);
    }
}

impl On<LogIsLarge> for RegionPeer {
    fn on(&mut self, _: LogIsLarge, cx: &mut Cx<'_, Self>) {
        self.step(Input::LogIsLarge, FaultPoint::PeerStep, cx);
    }
}

impl On<StoreUnreachable> for RegionPeer {
    fn on(&mut self, message: StoreUnreachable, cx: &mut Cx<'_, Self>) {
        self.step(Input::Unreachable { store: message.store }, FaultPoint::PeerStep, cx);
    }
}

impl On<Expelled> for RegionPeer {
    fn on(&mut self, message: Expelled, cx: &mut Cx<'_, Self>) {
        self.step(Input::Expelled { epoch: message.epoch }, FaultPoint::PeerStep, cx);
    }
}
