//! The faults that a run can inject, and their generation from the seed.
use super::clients::crowded_key;
use super::disk::DiskFault;
use super::net::{NetConditions, millis};
use super::plan::{FREEZE_MS, leases};
use super::world::World;
use std::fmt;
use std::time::Duration;
use troupe_actors::runtime::env::{FaultPoint, Rng};
use troupe_types::pd::OperatorRequest;
use troupe_types::{NodeId, Peer, PeerRole, Region, RegionId, StoreId};

/// A fault, a repair, or a badly timed administrative action.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Fault {
    /// One node is partitioned from all others.
    Isolate(NodeId),
    /// These nodes are partitioned from the rest.
    Split(Vec<NodeId>),
    /// Two groups are partitioned, but the first node can reach both.
    Bridge(NodeId, Vec<NodeId>),
    /// Messages from the first node to the second are dropped.
    OneWay(NodeId, NodeId),
    /// The first node cannot send, and receives only from the second.
    ReceiveOnly(NodeId, NodeId),
    /// Two nodes cannot reach each other, but both can reach the rest.
    Part(NodeId, NodeId),
    /// The link between two nodes flaps for this duration.
    Flap(NodeId, NodeId, Duration),
    /// All partitions heal.
    Heal,
    /// Network conditions change.
    NetConditions(NetConditions),
    /// A node crashes, loses all but some of its unsynced writes, and restarts later.
    Crash(NodeId),
    /// All nodes crash simultaneously and restart.
    PowerCut,
    /// A node is paused for this duration, then resumes and processes its backlog.
    Hold(NodeId, Duration),
    /// The Region's replica panics the next time it reaches this fault point.
    Panic(NodeId, FaultPoint, RegionId),
    /// A replica keeps panicking at this point until it is permanently out of service.
    LoseReplica(NodeId, FaultPoint, RegionId),
    /// A disk fault strikes after this many successful writes.
    DiskFault(NodeId, DiskFault, u64),
    /// The next snapshot that a node receives loses a file on its disk.
    CorruptSnapshot(NodeId),
    /// A disk rejects log appends for this duration.
    FullDisk(NodeId, Duration),
    /// Disk writes are delayed by up to the first duration. The fault lasts for the second.
    SlowDisk(NodeId, Duration, Duration),
    /// Syncs of the Raft log hang for this long.
    StuckDisk(NodeId, Duration),
    /// A node's clock and timers drift by this many parts per million.
    Drift(NodeId, i64),
    /// A monotonic clock freezes for this duration, then resumes from the same reading.
    Freeze(NodeId, Duration),
    /// A wall clock jumps by this many milliseconds.
    Step(NodeId, i64),
    /// All wall clocks jump together, which the cluster follows.
    StepAll(i64),
    /// A wall clock freezes for this duration, then catches up.
    FreezeWall(NodeId, Duration),
    /// A leader transfer is requested.
    Transfer(Region, Peer),
    /// A leader is isolated until it is replaced, then immediately regains leadership.
    Comeback(Region),
    /// PD is asked to change the replicas of a Region.
    Operator(RegionId, OperatorRequest),
    /// A new node joins.
    Join,
    /// All replicas are moved off a Store.
    Drain(StoreId),
}

impl Fault {
    /// Returns the label used in fault statistics.
    #[must_use]
    pub fn kind(&self) -> &'static str {
        match self {
            Self::Isolate(_) => "network: node cut off",
            Self::Split(_) => "network: split in two",
            Self::Bridge(..) => "network: bridge between halves",
            Self::OneWay(..) => "network: one-way cut",
            Self::ReceiveOnly(..) => "network: node can only receive",
            Self::Part(..) => "network: pair cut",
            Self::Flap(..) => "network: flapping link",
            Self::Heal => "network: healed",
            Self::NetConditions(_) => "network: conditions change",
            Self::Crash(_) => "process: crash",
            Self::PowerCut => "process: power cut of all",
            Self::Hold(..) => "process: stopped and continued",
            Self::Panic(_, FaultPoint::Apply, _) => "actor: panic while applying",
            Self::Panic(..) => "actor: panic of a replica",
            Self::LoseReplica(_, FaultPoint::Apply, _) => "actor: replica halted",
            Self::LoseReplica(..) => "actor: replica quarantined",
            Self::DiskFault(..) => "disk: fault scheduled",
            Self::CorruptSnapshot(_) => "disk: file of a snapshot lost",
            Self::FullDisk(..) => "disk: full",
            Self::SlowDisk(..) => "disk: slow",
            Self::StuckDisk(..) => "disk: stuck",
            Self::Drift(..) => "clock: pace",
            Self::Freeze(..) => "clock: monotonic stands still",
            Self::StepAll(_) => "clock: all walls step",
            Self::Step(..) => "clock: wall steps",
            Self::FreezeWall(..) => "clock: wall stands still",
            Self::Transfer(..) => "members: leader transfer",
            Self::Comeback(_) => "members: leader replaced for a moment",
            Self::Operator(..) => "members: replica change",
            Self::Join => "members: node joins",
            Self::Drain(_) => "members: node leaves",
        }
    }
}

struct Names<'a>(&'a [NodeId]);

impl fmt::Display for Names<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let names: Vec<_> = self.0.iter().map(ToString::to_string).collect();
        write!(f, "{}", names.join(", "))
    }
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Isolate(node) => write!(f, "node {node} is isolated"),
            Self::Split(nodes) => write!(f, "nodes {} are partitioned from the rest", Names(nodes)),
            Self::Bridge(node, nodes) => {
                write!(f, "only node {node} reaches both nodes {} and the rest", Names(nodes))
            }
            Self::OneWay(from, to) => write!(f, "messages from node {from} to node {to} are lost"),
            Self::ReceiveOnly(node, other) => {
                write!(f, "node {node} cannot send, and receives only from node {other}")
            }
            Self::Part(one, other) => write!(f, "nodes {one} and {other} cannot reach each other"),
            Self::Flap(one, other, time) => {
                write!(f, "the link between nodes {one} and {other} flaps for {time:?}")
            }
            Self::Heal => f.write_str("all partitions heal"),
            Self::NetConditions(weather) => write!(f, "the network is now {weather:?}"),
            Self::Crash(node) => write!(f, "node {node} crashes"),
            Self::PowerCut => f.write_str("all nodes crash"),
            Self::Hold(node, time) => write!(f, "node {node} is paused for {time:?}"),
            Self::Panic(node, point, region) => {
                write!(f, "region {region} on node {node} will panic at {point:?}")
            }
            Self::LoseReplica(node, point, region) => {
                write!(f, "region {region} on node {node} will panic repeatedly at {point:?}")
            }
            Self::DiskFault(node, mishap, after) => {
                write!(f, "disk fault on node {node} after {after} more writes: ")?;
                f.write_str(mishap.name())
            }
            Self::CorruptSnapshot(node) => {
                write!(f, "the next snapshot that node {node} receives loses a file")
            }
            Self::FullDisk(node, time) => write!(f, "the disk of node {node} is full for {time:?}"),
            Self::StuckDisk(node, time) => write!(f, "the log of node {node} hangs for {time:?}"),
            Self::SlowDisk(node, extra, time) => {
                write!(f, "writes on node {node} take up to {extra:?} longer, for {time:?}")
            }
            Self::Drift(node, ppm) => write!(f, "the clock of node {node} drifts by {ppm} ppm"),
            Self::Freeze(node, time) => {
                write!(f, "the monotonic clock of node {node} freezes for {time:?}")
            }
            Self::StepAll(ms) => write!(f, "all wall clocks step by {ms} ms"),
            Self::Step(node, ms) => write!(f, "the wall clock of node {node} steps by {ms} ms"),
            Self::FreezeWall(node, time) => {
                write!(f, "the wall clock of node {node} freezes for {time:?}")
            }
            Self::Transfer(region, to) => {
                write!(f, "region {} leader moves to replica {} on {}", region.id, to.id, to.store)
            }
            Self::Comeback(region) => {
                write!(f, "the leader of region {} is briefly replaced", region.id)
            }
            Self::Operator(region, request) => {
                write!(f, "PD is asked to change region {region}: {request:?}")
            }
            Self::Join => f.write_str("a new node joins"),
            Self::Drain(store) => write!(f, "PD is asked to drain store {store}"),
        }
    }
}

/// A [`Fault`] without its parameters.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    Isolate,
    Split,
    Bridge,
    OneWay,
    ReceiveOnly,
    Part,
    Flap,
    Heal,
    NetConditions,
    Crash,
    PowerCut,
    Hold,
    Panic,
    LoseReplica,
    DiskFault,
    CorruptSnapshot,
    FullDisk,
    SlowDisk,
    StuckDisk,
    Drift,
    Freeze,
    Step,
    FreezeWall,
    Transfer,
    Comeback,
    Operator,
    Join,
    Drain,
}

/// All kinds and their default weights.
const KINDS: [(Kind, u64); 28] = [
    (Kind::Isolate, 10),
    (Kind::Split, 6),
    (Kind::Bridge, 4),
    (Kind::OneWay, 8),
    (Kind::ReceiveOnly, 6),
    (Kind::Part, 6),
    (Kind::Flap, 5),
    (Kind::Heal, 24),
    (Kind::NetConditions, 9),
    (Kind::Crash, 12),
    (Kind::PowerCut, 3),
    (Kind::Hold, 8),
    (Kind::Panic, 8),
    (Kind::LoseReplica, 8),
    (Kind::DiskFault, 12),
    (Kind::CorruptSnapshot, 4),
    (Kind::FullDisk, 4),
    (Kind::SlowDisk, 5),
    (Kind::StuckDisk, 4),
    (Kind::Drift, 4),
    (Kind::Freeze, 4),
    (Kind::Step, 4),
    (Kind::FreezeWall, 2),
    (Kind::Transfer, 12),
    (Kind::Comeback, 8),
    (Kind::Operator, 8),
    (Kind::Join, 2),
    (Kind::Drain, 2),
];

/// Weight of a kind that a run favours.
const FAVOURED_WEIGHT: u64 = 100;

/// Fault points at which panics are injected.
const POINTS: [FaultPoint; 4] =
    [FaultPoint::PeerStep, FaultPoint::PeerFlush, FaultPoint::PeerTick, FaultPoint::Apply];

pub(super) fn pick(rng: &mut dyn Rng, count: usize) -> usize {
    usize::try_from(rng.between(0, count as u64)).unwrap()
}

fn signed(rng: &mut dyn Rng, half: u64) -> i64 {
    let number = rng.between(0, 2 * half + 1);
    i64::try_from(number).unwrap() - i64::try_from(half).unwrap()
}

/// Generates faults. Each seed disables about a third of the kinds and boosts others, so that rare
/// combinations are common in some seeds (Groce et al., "Swarm testing", 2012).
pub struct Draw {
    rng: Box<dyn Rng>,
    weights: Vec<(Kind, u64)>,
}

impl Draw {
    /// Creates a generator driven by `rng` that favours the kinds in `likes`.
    #[must_use]
    pub fn new(mut rng: Box<dyn Rng>, likes: &[Kind]) -> Self {
        let mut liked = |(kind, weight): (Kind, u64)| match (kind, rng.between(0, 6)) {
            _ if likes.contains(&kind) => (kind, FAVOURED_WEIGHT),
            (Kind::Heal, _) | (_, 2 | 3) => (kind, weight),
            (_, 0 | 1) => (kind, 0),
            (_, _) => (kind, 2 * weight),
        };
        let weights = KINDS.into_iter().map(&mut liked).collect();
        Self { rng, weights }
    }

    /// Returns a random number in `[low, high)`.
    pub fn between(&mut self, low: u64, high: u64) -> u64 {
        self.rng.between(low, high)
    }

    fn kind(&mut self) -> Kind {
        let sum = self.weights.iter().map(|(_, weight)| weight).sum();
        let mut left = self.rng.between(0, sum);
        for (kind, weight) in &self.weights {
            if left < *weight {
                return *kind;
            }
            left -= weight;
        }
        unreachable!("the number is below the sum of all weights")
    }

    /// Returns the next fault, or `None` if the chosen kind does not currently apply.
    pub fn next(&mut self, world: &World) -> Option<Fault> {
        let kind = self.kind();
        let rng = &mut *self.rng;
        let ids = world.ids();
        let mut others = ids.clone();
        let node = others.remove(pick(rng, ids.len()));
        let other = others[pick(rng, others.len())];
        let seconds = |rng: &mut dyn Rng, most: u64| millis(rng.between(200, most * 1_000));
        Some(match kind {
            Kind::Isolate => Fault::Isolate(node),
            Kind::Split => Fault::Split(half(rng, &ids)),
            Kind::Bridge => Fault::Bridge(node, half(rng, &others)),
            Kind::OneWay => Fault::OneWay(node, other),
            Kind::ReceiveOnly => Fault::ReceiveOnly(node, other),
            Kind::Part => Fault::Part(node, other),
            Kind::Flap => Fault::Flap(node, other, seconds(rng, 6)),
            Kind::Heal => Fault::Heal,
            Kind::NetConditions => Fault::NetConditions(weather(rng)),
            Kind::Crash => Fault::Crash(node),
            Kind::PowerCut => Fault::PowerCut,
            Kind::Hold => Fault::Hold(node, leases(rng, 1, 5)),
            Kind::Panic if world.plan.ailing.is_some() => return None,
            Kind::Panic => Fault::Panic(node, POINTS[pick(rng, POINTS.len())], region(rng, world)),
            Kind::LoseReplica => {
                let point = POINTS[pick(rng, POINTS.len())];
                Fault::LoseReplica(world.plan.ailing?, point, region(rng, world))
            }
            Kind::DiskFault => {
                let mishap = DiskFault::ALL[pick(rng, DiskFault::ALL.len())];
                Fault::DiskFault(node, mishap, rng.between(0, 20))
            }
            Kind::CorruptSnapshot => Fault::CorruptSnapshot(node),
            Kind::FullDisk => Fault::FullDisk(node, seconds(rng, 5)),
            Kind::SlowDisk => Fault::SlowDisk(node, leases(rng, 0, 2), seconds(rng, 5)),
            Kind::StuckDisk => Fault::StuckDisk(node, seconds(rng, 8)),
            Kind::Drift => Fault::Drift(node, signed(rng, world.plan.drift_ppm)),
            Kind::Freeze if !world.plan.has_freezes() => return None,
            Kind::Freeze => Fault::Freeze(node, millis(rng.between(FREEZE_MS.0, FREEZE_MS.1))),
            Kind::Step => {
                // Steps of a few seconds are the hardest to notice.
                let ms = signed(rng, 3_600_000);
                match ms.rem_euclid(6) {
                    0 => Fault::StepAll(ms),
                    1 => Fault::StepAll(ms / 900),
                    2 => Fault::Step(node, ms * 24 * 365),
                    3 => Fault::Step(node, ms),
                    _ => Fault::Step(node, ms / 900),
                }
            }
            Kind::FreezeWall => Fault::FreezeWall(node, seconds(rng, 10)),
            Kind::Transfer => return transfer(rng, world),
            Kind::Comeback => Fault::Comeback(busy_shape(rng, world)?),
            Kind::Operator => return operator(rng, world),
            Kind::Join => Fault::Join,
            Kind::Drain => Fault::Drain(StoreId(node.get())),
        })
    }
}

/// Returns a random non-empty proper subset of `ids`.
fn half(rng: &mut dyn Rng, ids: &[NodeId]) -> Vec<NodeId> {
    let mut rest = ids.to_vec();
    let count = rng.between(1, ids.len() as u64);
    (0..count).map(|_| rest.remove(pick(rng, rest.len()))).collect()
}

fn weather(rng: &mut dyn Rng) -> NetConditions {
    if rng.between(0, 3) == 0 {
        return NetConditions::CALM;
    }
    let high = [3, 20, 80, 300][pick(rng, 4)];
    NetConditions {
        lost: rng.between(0, 120),
        doubled: rng.between(0, 80),
        late: rng.between(0, 80),
        stray: [0, 0, 50, 300][pick(rng, 4)],
        delay_ms: (0, high),
    }
}

fn shape(rng: &mut dyn Rng, world: &World) -> Option<Region> {
    let mut shapes: Vec<Region> = world.shapes().into_values().collect();
    (!shapes.is_empty()).then(|| shapes.swap_remove(pick(rng, shapes.len())))
}

fn region(rng: &mut dyn Rng, world: &World) -> RegionId {
    let regions: Vec<RegionId> = world.replicas().into_keys().collect();
    regions[pick(rng, regions.len())]
}

/// Returns the crowd's Region most of the time, and otherwise a random one.
fn busy_shape(rng: &mut dyn Rng, world: &World) -> Option<Region> {
    match rng.between(0, 4) {
        0 => shape(rng, world),
        _ => world.shape_of(&World::key(crowded_key(0))),
    }
}

fn transfer(rng: &mut dyn Rng, world: &World) -> Option<Fault> {
    let region = shape(rng, world)?;
    let to = region.peers[pick(rng, region.peers.len())];
    Some(Fault::Transfer(region, to))
}

fn operator(rng: &mut dyn Rng, world: &World) -> Option<Fault> {
    let region = shape(rng, world)?;
    let members: Vec<StoreId> =
        region.peers.iter().filter(|p| p.role == PeerRole::Voter).map(|p| p.store).collect();
    let stores = world.ids().into_iter().map(|id| StoreId(id.get()));
    let free: Vec<StoreId> = stores.filter(|store| !members.contains(store)).collect();
    let member = members[pick(rng, members.len())];
    let request = match rng.between(0, 4) {
        0 => OperatorRequest::TransferLeader { store: member },
        _ if free.is_empty() => OperatorRequest::RemovePeer { store: member },
        1 if members.len() > world.plan.replicas as usize => {
            OperatorRequest::RemovePeer { store: member }
        }
        1 => OperatorRequest::AddPeer { store: free[pick(rng, free.len())] },
        _ => OperatorRequest::MovePeer { from: member, to: free[pick(rng, free.len())] },
    };
    Some(Fault::Operator(region.id, request))
}
