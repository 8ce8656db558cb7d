//! A test cluster for one Region, with manually stepped disks, apply threads and network.
use super::node::build;
pub(super) use super::node::{Node, Work};
use super::transcript::{self, Transcript};
use crate::region_peer::core::{CoreOptions, Input};
use crate::snapshot::NoSnapshot;
use raft::eraftpb::{Message, MessageType};
use std::collections::{BTreeMap, VecDeque};
use std::path::PathBuf;
use std::time::Duration;
use troupe_storage::raft_log::{LogBatch, RaftLog};
use troupe_types::command::RawChange;
use troupe_types::raft_message::{DiskRoom, SnapshotFile, SnapshotManifest};
use troupe_types::request::{AdminCommand, PeerChange, PeerStatus, RegionResult};
use troupe_types::support::PledgeNote;
use troupe_types::{
    KeyRange, Merge, Moment, Peer, PeerId, Region, RegionEpoch, RegionId, StoreId, WriteCommand,
};

pub(super) const REGION: RegionId = RegionId(7);
pub(super) const TICK: Duration = Duration::from_millis(100);
/// Nine tenths of nine ticks.
pub(super) const LEASE: Duration = Duration::from_millis(810);

/// The time at which a cluster is created: one hour.
pub(super) const START: Moment = Moment(3_600_000_000_000);
/// A deadline that never expires.
pub(super) const FOREVER: Moment = Moment(u64::MAX);

pub(super) fn options() -> CoreOptions {
    CoreOptions {
        tick: TICK,
        heartbeat_ticks: 2,
        election_ticks: 10,
        lease: Duration::from_secs(9),
        max_entry_bytes: 1000,
        max_message_bytes: 4096,
        max_inflight_messages: 64,
        max_uncommitted_bytes: 8 << 10,
        batch_commands: 4,
        batch_bytes: 2000,
        batch_wait: Duration::ZERO,
        proposals: 12,
        log_keep_entries: 10,
        log_keep_bytes: 4096,
        log_after_snapshot: 64 << 10,
        log_memory: 1 << 20,
        down_after: Duration::from_secs(5),
        report_interval: Duration::from_secs(60),
        sleep_after: Duration::MAX,
    }
}

/// Returns the voter on Store `store`.
pub(super) fn voter(store: u64) -> Peer {
    Peer::voter(PeerId(100 + store), StoreId(store))
}

pub(super) fn learner(store: u64) -> Peer {
    Peer::learner(PeerId(100 + store), StoreId(store))
}

pub(super) fn region_of(peers: Vec<Peer>) -> Region {
    let range = KeyRange::new(&b"a"[..], &b"n"[..]);
    Region { id: REGION, range, epoch: RegionEpoch::INITIAL, peers, merge: Merge::None }
}

pub(super) fn put(key: &str, value: &str) -> WriteCommand {
    let value = value.to_owned().into();
    let change = RawChange::Put { value, expires_at: None };
    WriteCommand::RawWrite { changes: vec![(key.to_owned().into(), change)] }
}

/// A message in flight between two replicas.
#[derive(Clone, Debug)]
pub(super) struct Packet {
    pub from: Peer,
    pub to: Peer,
    pub epoch: RegionEpoch,
    pub is_halted: bool,
    pub room: DiskRoom,
    pub message: Message,
    pub snapshot: Option<(SnapshotManifest, PathBuf)>,
}

impl Packet {
    pub(super) fn is(&self, kind: MessageType) -> bool {
        self.message.get_msg_type() == kind
    }

    /// Returns the input that reports this snapshot transfer's result to its sender.
    pub(super) fn sent(&self, ok: bool) -> Input<u64> {
        let (manifest, _) = self.snapshot.as_ref().expect("a snapshot");
        Input::SnapshotSent { to: self.to.id, index: manifest.index, ok }
    }

    pub(super) fn input(self) -> Input<u64> {
        let Self { from, epoch, is_halted, room, message, .. } = self;
        match self.snapshot {
            Some((manifest, folder)) => {
                Input::SnapshotReceived { from, message, manifest: Box::new(manifest), folder }
            }
            None => Input::RaftReceived {
                from,
                epoch,
                is_halted,
                room,
                message: Box::new(message),
                note: PledgeNote::None,
            },
        }
    }
}

/// The replicas of one Region and the network between them.
pub(super) struct Cluster {
    pub now: Moment,
    pub nodes: BTreeMap<u64, Node>,
    pub wire: VecDeque<Packet>,
    /// Selects the packets that the network drops.
    pub loses: Box<dyn Fn(&Packet) -> bool>,
    /// Delivered packets, for tests that replay them.
    pub arrived: Vec<Packet>,
    /// Snapshots stay in `held` instead of arriving.
    pub holds_snapshots: bool,
    pub held: Vec<Packet>,
    /// If set, records every event.
    pub transcript: Option<Transcript>,
    next_waiter: u64,
}

impl Cluster {
    /// Creates voters on Stores 1 to `count`, with no leader.
    pub(super) fn of(count: u64) -> Self {
        Self::with(region_of((1..=count).map(voter).collect()))
    }

    /// Creates the replicas of `region`, with no leader.
    pub(super) fn with(region: Region) -> Self {
        let now = START;
        let node = |me: Peer| (me.store.get(), Node::new(me, region.clone(), now));
        Self {
            now,
            nodes: region.peers.iter().copied().map(node).collect(),
            wire: VecDeque::new(),
            loses: Box::new(|_| false),
            arrived: Vec::new(),
            holds_snapshots: false,
            held: Vec::new(),
            transcript: None,
            next_waiter: 0,
        }
    }

    /// Creates three voters and elects the one on Store 1.
    pub(super) fn led() -> Self {
        let mut cluster = Self::of(3);
        cluster.elect(1);
        cluster
    }

    pub(super) fn node(&mut self, store: u64) -> &mut Node {
        self.nodes.get_mut(&store).unwrap()
    }

    /// Adds a replica that knows only its id.
    pub(super) fn create(&mut self, me: Peer) {
        let nobody = Region { range: KeyRange::default(), ..region_of(Vec::new()) };
        let nobody = Region { epoch: RegionEpoch::default(), ..nobody };
        self.nodes.insert(me.store.get(), Node::new(me, nobody, self.now));
    }

    /// Feeds one input without flushing.
    pub(super) fn step(&mut self, store: u64, input: Input<u64>) {
        self.record(|cluster| transcript::input(cluster.nodes[&store].me, &input));
        let mut out = Vec::new();
        self.nodes.get_mut(&store).unwrap().core.step(self.now, input, &mut out);
        for output in out {
            self.record(|cluster| transcript::output(&cluster.nodes[&store], &output));
            let earlier = self.wire.len();
            self.nodes.get_mut(&store).unwrap().perform(output, &mut self.wire);
            self.record(|cluster| {
                let sent = cluster.wire.range(earlier..);
                sent.map(|it| transcript::packet(it, cluster.is_lost(it))).collect::<Vec<_>>()
            });
        }
    }

    fn record<L: IntoIterator<Item = String>>(&mut self, describe: impl FnOnce(&Self) -> L) {
        if let Some(mut transcript) = self.transcript.take() {
            transcript.add(self.now, describe(self));
            self.transcript = Some(transcript);
        }
    }

    fn is_lost(&self, packet: &Packet) -> bool {
        let receiver = self.nodes.get(&packet.to.store.get());
        receiver.is_none_or(|node| node.me.id != packet.to.id) || (self.loses)(packet)
    }

    /// Feeds one input and flushes.
    pub(super) fn give(&mut self, store: u64, input: Input<u64>) {
        self.step(store, input);
        let node = self.node(store);
        if node.core.seeks_donor() && !node.far.is_empty() {
            let far = node.far.clone();
            self.step(store, Input::DistancesMeasured(far));
        }
        self.step(store, Input::Flush);
    }

    fn step_disk(&mut self, store: u64) -> bool {
        let node = self.node(store);
        if node.hold_disk {
            return false;
        }
        let Some((number, write)) = node.persists.pop_front() else { return false };
        node.log.append(LogBatch { regions: vec![(node.region.id, write)] }).unwrap();
        self.give(store, Input::EntriesPersisted { number });
        true
    }

    pub(super) fn step_apply(&mut self, store: u64) -> bool {
        let node = self.node(store);
        if node.hold_apply {
            return false;
        }
        let input = match node.applies.pop_front() {
            None => return false,
            Some(Work::Entries(entries)) => {
                self.record(|cluster| transcript::applied(&cluster.nodes[&store], &entries));
                Input::EntriesApplied(self.node(store).apply(entries))
            }
            Some(Work::Install(manifest)) => {
                node.is_halted = false;
                node.applied = (manifest.index, manifest.term);
                node.region = manifest.region;
                Input::SnapshotInstalled { index: manifest.index, term: manifest.term }
            }
        };
        self.give(store, input);
        true
    }

    /// Starts generating the snapshot that `store` requested.
    pub(super) fn begin_snapshot(&mut self, store: u64) {
        let node = self.node(store);
        assert!(std::mem::take(&mut node.wants_snapshot), "no snapshot was requested");
        let (bytes, (index, term)) = (node.snapshot_bytes, node.applied);
        if bytes > node.snapshot_for.room {
            return self.give(store, Input::SnapshotGenerated(Err(NoSnapshot::TooLarge { bytes })));
        }
        let file = SnapshotFile { cf: "default".to_owned(), bytes, crc32c: 0, keys: 1 };
        let (region, files) = (node.region.clone(), vec![file]);
        node.making = Some(SnapshotManifest { region, index, term, files });
        self.give(store, Input::SnapshotBegun { index });
    }

    fn step_snapshot(&mut self, store: u64) -> bool {
        if self.node(store).hold_snapshots {
            return false;
        }
        if self.node(store).wants_snapshot {
            self.begin_snapshot(store);
        }
        let Some(manifest) = self.node(store).making.take() else { return false };
        let folder = PathBuf::from(format!("snapshot-{store}-{}", manifest.index));
        self.give(store, Input::SnapshotGenerated(Ok((manifest, folder))));
        true
    }

    fn step_wire(&mut self) -> bool {
        let Some(packet) = self.wire.pop_front() else { return false };
        if self.holds_snapshots && packet.snapshot.is_some() {
            self.held.push(packet);
            return true;
        }
        let (to, is_lost) = (packet.to.store.get(), self.is_lost(&packet));
        if packet.snapshot.is_some() {
            self.give(packet.from.store.get(), packet.sent(!is_lost));
        }
        if !is_lost {
            self.arrived.push(packet.clone());
            self.give(to, packet.input());
            assert!(self.node(to).refused.is_empty(), "{:?}", self.node(to).refused);
        }
        true
    }

    /// Runs the cluster until it is quiescent.
    pub(super) fn settle(&mut self) {
        let stores: Vec<u64> = self.nodes.keys().copied().collect();
        for _ in 0..10_000 {
            let mut moved = self.step_wire();
            for store in &stores {
                moved |= self.step_disk(*store);
                moved |= self.step_apply(*store);
                moved |= self.step_snapshot(*store);
            }
            if !moved {
                return;
            }
        }
        panic!("the cluster did not settle");
    }

    /// Advances time, ticking only `stores`.
    pub(super) fn tick(&mut self, stores: &[u64], ticks: u32) {
        for _ in 0..ticks {
            self.now = self.now.after(TICK);
            for store in stores {
                self.give(*store, Input::PeerTick);
            }
            self.settle();
        }
    }

    /// Ticks only `store` until it is the leader and can serve.
    pub(super) fn elect(&mut self, store: u64) {
        for _ in 0..60 {
            self.tick(&[store], 1);
            if self.node(store).delegate.as_ref().is_some_and(|d| d.may_serve) {
                return;
            }
        }
        panic!("store {store} was not elected");
    }

    /// Drops all packets to and from `store`.
    pub(super) fn isolate(&mut self, store: u64) {
        self.loses = Box::new(move |p| p.from.store.get() == store || p.to.store.get() == store);
    }

    pub(super) fn heal(&mut self) {
        self.loses = Box::new(|_| false);
    }

    pub(super) fn waiter(&mut self) -> u64 {
        self.next_waiter += 1;
        self.next_waiter
    }

    /// Proposes without flushing.
    pub(super) fn propose(&mut self, store: u64, command: WriteCommand) -> u64 {
        let waiter = self.waiter();
        let epoch = self.node(store).region.epoch;
        self.step(store, Input::ProposeWrite { epoch, term: None, command, waiter });
        waiter
    }

    /// Proposes, flushes and lets the cluster settle.
    pub(super) fn write(&mut self, store: u64, command: WriteCommand) -> u64 {
        let waiter = self.propose(store, command);
        self.step(store, Input::Flush);
        self.settle();
        waiter
    }

    pub(super) fn read(&mut self, store: u64) -> u64 {
        let waiter = self.waiter();
        self.step(store, Input::ReadIndexQuery { deadline: FOREVER, waiter });
        waiter
    }

    pub(super) fn admin(&mut self, store: u64, command: AdminCommand) -> u64 {
        let waiter = self.waiter();
        self.give(store, Input::AdminRequest { command, planned_for: None, waiter });
        self.settle();
        waiter
    }

    pub(super) fn change(&mut self, store: u64, changes: Vec<PeerChange>) -> u64 {
        self.admin(store, AdminCommand::ChangePeers { changes })
    }

    pub(super) fn reply(&mut self, store: u64, waiter: u64) -> Option<RegionResult> {
        self.node(store).replies.get(&waiter).cloned()
    }

    pub(super) fn status(&mut self, store: u64) -> PeerStatus {
        self.give(store, Input::StatusQuery { waiter: 0 });
        self.node(store).status.clone().unwrap()
    }

    /// Rebuilds the replica from its disks, losing any work in flight.
    pub(super) fn restart(&mut self, store: u64) {
        let now = self.now;
        let node = self.node(store);
        let region = node.region.clone();
        node.core = build(node.me, &region, node.applied, &node.log, (options(), now));
        node.persists.clear();
        node.applies.clear();
        node.delegate = None;
        node.lease = Moment(0);
    }
}
