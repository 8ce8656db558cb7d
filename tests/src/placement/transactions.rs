//! Clients whose transactions span two Regions, and the CPU time that those take.
//!
//! A Store can use one core. Leading 10,000 prewrites a second fills it, and those whose partner is led
//! elsewhere cost half as much again. Clients slow down when a Store or a machine is full.
use super::cluster::Cluster;
use std::collections::BTreeMap;
use std::ops::Range;
use troupe_actors::runtime::env::{Rng, Rngs};
use troupe_actors::runtime::real_env::SeededRngs;
use troupe_types::StoreId;
use troupe_types::pd::schedule::ScheduleRequest;
use troupe_types::pd::schedule::sharing::{CpuPressure, MAX_SAMPLES, SharingReport};

/// Percent of a core for one prewrite a second.
const LEADER_COST: f64 = 0.01;
const APART_COST: f64 = 0.015;
const FOLLOWER_COST: f64 = 0.002;
/// Number of random transactions that stand for a tenant's second.
const DRAWS: u32 = 256;

/// Clients that pick each transaction's primary key from one range of raw Regions, and its other key from another.
#[derive(Clone, Debug)]
pub struct Tenant {
    pub primaries: Range<u64>,
    pub others: Range<u64>,
    /// Transactions per second, if the Stores keep up.
    pub rate: f64,
}

impl Tenant {
    /// Creates a tenant whose transactions pick any two of `regions`.
    #[must_use]
    pub fn new(regions: Range<u64>, rate: f64) -> Self {
        Self { primaries: regions.clone(), others: regions, rate }
    }
}

/// The load on a [`Cluster`].
pub struct Clients {
    pub tenants: Vec<Tenant>,
    /// The cores of the one machine that all Stores share. With `None`, each has its own.
    pub shared_cores: Option<f64>,
    pub memory_bytes: u64,
    /// Transactions in the last second.
    pub throughput: f64,
    /// The requests per second that PD was last told, by the number of the Region.
    reported: BTreeMap<u64, u64>,
    rng: Box<dyn Rng>,
    seconds: u64,
}

#[derive(Default)]
struct Work {
    percent: f64,
    /// The Region, the primary's Region, and the number of such prewrites.
    prewrites: Vec<(u64, u64, f64)>,
}

impl Clients {
    /// Creates the load of `tenants`.
    #[must_use]
    pub fn new(seed: u64, tenants: impl IntoIterator<Item = Tenant>) -> Self {
        Self {
            tenants: tenants.into_iter().collect(),
            shared_cores: None,
            memory_bytes: 64 << 30,
            throughput: 0.0,
            reported: BTreeMap::new(),
            rng: SeededRngs::new(seed).rng("clients"),
            seconds: 0,
        }
    }

    /// Lets `seconds` pass under this load.
    pub fn run(&mut self, cluster: &mut Cluster, seconds: u64) {
        for _ in 0..seconds {
            self.seconds += 1;
            let work = self.draw(cluster);
            let total: f64 = work.values().map(|it| it.percent).sum();
            let machine = self.shared_cores.map_or(0.0, |cores| total / cores);
            let pace =
                100.0 / work.values().map(|it| it.percent).fold(machine.max(100.0), f64::max);
            self.throughput = pace * self.tenants.iter().map(|it| it.rate).sum::<f64>();
            self.set_loads(cluster, pace);
            for (store, work) in work {
                self.report(cluster, store, &work, (pace, machine));
            }
            cluster.run(1);
        }
    }

    fn draw(&mut self, cluster: &Cluster) -> BTreeMap<StoreId, Work> {
        let alive = cluster.stores.keys().filter(|store| cluster.is_alive(**store));
        let mut work: BTreeMap<_, _> = alive.map(|store| (*store, Work::default())).collect();
        for Tenant { primaries, others, rate } in &self.tenants {
            let count = rate / f64::from(DRAWS);
            for _ in 0..DRAWS {
                let [a, b] = [primaries, others].map(|it| self.rng.between(it.start, it.end));
                let [first, second] = [a, b].map(|it| &cluster.regions[&Cluster::id(it)]);
                let cost = if first.leader == second.leader { LEADER_COST } else { APART_COST };
                for region in [first, second] {
                    for peer in &region.region.peers {
                        let cost = if peer.store == region.leader { cost } else { FOLLOWER_COST };
                        work.entry(peer.store).and_modify(|it| it.percent += cost * count);
                    }
                }
                if a != b {
                    work.entry(second.leader).and_modify(|it| it.prewrites.push((b, a, count)));
                }
            }
        }
        work
    }

    /// Like a real leader, reports a twofold change at once, and others with its next heartbeat.
    fn set_loads(&mut self, cluster: &mut Cluster, pace: f64) {
        let mut loads: BTreeMap<u64, f64> = self.reported.keys().map(|it| (*it, 0.0)).collect();
        for Tenant { primaries, others, rate } in &self.tenants {
            for range in [primaries, others] {
                let each = rate * pace / (range.end - range.start) as f64;
                range.clone().for_each(|number| *loads.entry(number).or_default() += each);
            }
        }
        for (number, load) in loads {
            let (new, old) = (load as u64, self.reported.entry(number).or_default());
            if new.max(*old) > 2 * new.min(*old) || (new > 0 && self.seconds.is_multiple_of(10)) {
                *old = new;
                cluster.set_load(Cluster::id(number), 0, new);
            }
        }
    }

    fn report(
        &mut self,
        cluster: &mut Cluster,
        store: StoreId,
        work: &Work,
        (pace, machine): (f64, f64),
    ) {
        let prewrites = pace * work.prewrites.iter().map(|it| it.2).sum::<f64>();
        if prewrites < 1.0 && !self.seconds.is_multiple_of(5) {
            return;
        }
        let most = work.prewrites.iter().map(|it| it.2).fold(0.0, f64::max);
        let mut samples = Vec::new();
        while samples.len() < MAX_SAMPLES.min(prewrites as usize) {
            let at = self.rng.between(0, work.prewrites.len() as u64);
            let (region, primary, count) = work.prewrites[at as usize];
            if (self.rng.between(0, 1000) as f64) < count / most * 1000.0 {
                samples.push((Cluster::id(region), Cluster::key(primary)));
            }
        }
        let mut noisy = |percent: f64| {
            (percent * pace * self.rng.between(92, 109) as f64 / 100.0).min(100.0) as u8
        };
        let pressure = CpuPressure {
            own_percent: noisy(work.percent),
            machine_percent: noisy(machine),
            machine: if self.shared_cores.is_some() { 1 } else { store.get() },
            memory_bytes: self.memory_bytes,
        };
        let (prewrites, pressure) = (prewrites as u64, Some(pressure));
        let report = SharingReport { store, prewrites, samples, pressure };
        cluster.pd.schedule(ScheduleRequest::ReportSharing(report));
    }
}
