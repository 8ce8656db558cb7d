//! The cluster, load and faults of one liveness run.
use super::ailments::{Ailment, Delay, Fault, Part, Peers};
use super::kinds::Kind;
use crate::sim::faults::pick;
use crate::sim::plan::{Plan, one_of};
use std::time::Duration;
use troupe_actors::runtime::env::Rngs;
use troupe_actors::runtime::real_env::SeededRngs;
use troupe_config::Config;
use troupe_node::boot::node_options;
use troupe_node::node::NodeOptions;
use troupe_types::NodeId;

/// Everything that distinguishes one liveness run from another, apart from chance.
#[derive(Clone, Copy, Debug)]
pub struct Case {
    pub kind: Kind,
    pub nodes: u32,
    /// Voters of each Region, and of PD.
    pub replicas: u32,
    /// Regions in each key space.
    pub regions: u32,
    pub load: Load,
    /// One in this many reads misses the cache; 0 means none.
    pub cold_views: u64,
    /// Milliseconds that every node's syncs take even before the faults.
    pub usual_sync_ms: u64,
    /// Whether PD balances, and if so, how long it leaves a moved leader alone.
    pub cooldown: Option<Duration>,
    /// Where PD's leader is when the faults begin.
    pub pd_leader: Lead,
    pub data_leaders: Lead,
    pub faults: [Option<Fault>; 5],
    /// Time from the faults until progress is demanded.
    pub grace_ms: u64,
    /// How long progress is demanded.
    pub judged_for: Duration,
}

/// How much the clients ask of the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Load {
    /// A request every second or two. The faults begin while all Regions sleep.
    Idle,
    Busy,
    /// A crowd writes to one Region, and every disk has moments in which it is slow.
    Crowded,
}

/// A leader's place, relative to the node of the first fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Lead {
    There,
    Elsewhere,
    Anywhere,
}

impl Case {
    /// Returns three busy nodes with these faults. The node of the first fault leads everything.
    #[must_use]
    pub fn of(kind: Kind, faults: &[Fault]) -> Self {
        assert!(faults.len() <= 5, "too many faults");
        Self {
            kind,
            nodes: 3,
            replicas: 3,
            regions: 4,
            load: Load::Busy,
            cold_views: 2,
            usual_sync_ms: 0,
            cooldown: kind.has_victims().then(|| Config::default().schedule.cooldown),
            pd_leader: Lead::There,
            data_leaders: Lead::There,
            faults: std::array::from_fn(|index| faults.get(index).copied()),
            // As in docs/guarantees.md.
            grace_ms: 15_000,
            judged_for: Duration::from_secs(20),
        }
    }

    /// Returns the case of this kind that `seed` chooses.
    #[must_use]
    pub fn draw(seed: u64, kind: Kind) -> Self {
        use Lead::{Anywhere, Elsewhere, There};
        let rng = &mut *SeededRngs::new(seed).rng("case");
        let (nodes, replicas) = one_of(rng, &[(3, 3), (3, 3), (3, 3), (5, 5), (5, 3)]);
        let mut ids: Vec<NodeId> = (1..=u64::from(nodes)).map(NodeId).collect();
        let count = if kind.has_victims() { replicas / 2 } else { nodes };
        let victims: Vec<NodeId> = (0..count).map(|_| ids.remove(pick(rng, ids.len()))).collect();
        let plain = Self::of(kind, &kind.faults(rng, &victims, &ids));
        let load = match kind {
            Kind::Healthy => Load::Crowded,
            _ => one_of(rng, &[Load::Busy, Load::Busy, Load::Idle]),
        };
        let data_leaders = one_of(rng, &[There, There, Anywhere, Anywhere, Elsewhere]);
        // The short cooldown stands for a cluster whose leaders have not moved for a long time.
        let cooldown = one_of(rng, &[plain.cooldown, plain.cooldown.and(Some(SHORT_COOLDOWN))]);
        // PD would spread the leaders again while the Regions fall asleep.
        let is_undone = load == Load::Idle && data_leaders != Anywhere;
        Self {
            nodes,
            replicas,
            regions: one_of(rng, &[2, 4, 4, 8]),
            load,
            cold_views: one_of(rng, if kind == Kind::SlowReads { &[7, 2] } else { &[0, 7, 2] }),
            usual_sync_ms: one_of(rng, &[0, 0, 0, 0, 0, 10]),
            cooldown: cooldown.filter(|_| !is_undone),
            pd_leader: one_of(rng, &[There, There, Elsewhere]),
            data_leaders,
            // The long runs outlast every timer after which a sick node might be trusted again.
            judged_for: Duration::from_secs(if rng.between(0, 12) == 0 { 150 } else { 25 }),
            ..plain
        }
    }

    pub(super) fn faults(&self) -> impl Iterator<Item = Fault> {
        self.faults.into_iter().flatten()
    }

    pub(super) fn usual_disk(&self, node: NodeId) -> Option<Fault> {
        let ailment = Ailment::Disk(Part::Log, Delay::Ms(self.usual_sync_ms));
        (self.usual_sync_ms > 0).then_some(Fault::steady(node, ailment))
    }

    /// Returns whether the clients of `node` are promised progress. Either end of a single bad link
    /// forms a healthy majority with the other nodes, so both ends count as healthy.
    pub(super) fn is_healthy(&self, node: NodeId) -> bool {
        let mut own = self.faults().filter(|fault| fault.node == node).map(|fault| fault.ailment);
        matches!((own.next(), own.next()), (None | Some(Ailment::Links(Peers::Only(_), ..)), None))
    }

    pub(in crate::sim) fn plan(self, seed: u64) -> Plan {
        let is_crowded = self.load == Load::Crowded;
        Plan {
            nodes: self.nodes,
            replicas: self.replicas,
            regions: self.regions,
            cold_views: self.cold_views,
            slow_job: if is_crowded { 200 } else { 0 },
            crowd: if is_crowded { 24 } else { 0 },
            pause_factor: if is_crowded { 1 } else { 5 },
            apply_threads: 1 + usize::from(seed.is_multiple_of(3)),
            records: false,
            live: Some(self),
            ..Plan::of_seed(seed)
        }
    }

    /// Returns the options of a server that has nothing but the cluster's shape configured.
    pub(in crate::sim) fn node_options(&self, plan: &Plan) -> NodeOptions {
        let mut config = Config::default();
        config.node.cores = 2 * plan.apply_threads;
        (config.cluster.replicas, config.cluster.pd_replicas) = (self.replicas, self.replicas);
        config.cluster.bootstrap_stores = self.nodes;
        config.cluster.bootstrap_regions = self.regions;
        config.schedule.balance = self.cooldown.is_some();
        config.schedule.cooldown = self.cooldown.unwrap_or(config.schedule.cooldown);
        let mut options = node_options(&config);
        (options.store.space_of, options.store.reserve_bytes) = (plan.space_of, plan.reserve_bytes);
        options
    }
}

const SHORT_COOLDOWN: Duration = Duration::from_secs(5);
