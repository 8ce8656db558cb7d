//! Breaks Stores and replicas at random. PD must repair every Region that can be repaired, even if
//! many others cannot.
use super::*;
use troupe_actors::runtime::env::Rngs;
use troupe_actors::runtime::real_env::SeededRngs;
use troupe_types::{Peer, SYSTEM_REGION};

const SEEDS: u64 = 60;
const REGIONS: u64 = 24;
/// The size of every sixth Region.
const LARGE_REGION_BYTES: u64 = 600 * MIB;
/// Too little free space for a snapshot of a large Region.
const TIGHT_FREE_BYTES: u64 = 1400 * MIB;
/// The time limit for all repairs.
const REPAIR_SECS: u64 = 1500;

struct Run {
    cluster: Cluster,
    rng: Box<dyn Rng>,
    /// The number of voters that the rule asks for.
    voters: usize,
    leaving: BTreeSet<StoreId>,
    history: Vec<String>,
}

impl Run {
    fn new(seed: u64) -> Self {
        let mut rng = SeededRngs::new(seed).rng("faults");
        let mut options = Cluster::options();
        options.schedule.cooldown = Duration::from_secs(1);
        options.schedule.replace_down_after = Duration::from_secs(20);
        options.schedule.snapshots_per_store = one_of(&mut *rng, &[1, 2]);
        let count = rng.between(3, 6);
        let mut cluster = Cluster::new(options, plain(usize::try_from(count).unwrap()));
        cluster.fill(REGIONS, |number| {
            let bytes = if number % 6 == 0 { LARGE_REGION_BYTES } else { 20 * MIB };
            (bytes, (0..3).map(|at| (number / 2 + at) % count + 1).collect())
        });
        cluster.run(30);
        Self { cluster, rng, voters: 3, leaving: BTreeSet::new(), history: Vec::new() }
    }

    fn act(&mut self) {
        let (cluster, rng) = (&mut self.cluster, &mut *self.rng);
        let store = StoreId(rng.between(0, cluster.stores.len() as u64) + 1);
        let replicas = cluster.stores[&store].replicas.iter().copied();
        let affected: Vec<RegionId> = replicas.filter(|_| rng.between(0, 3) == 0).collect();
        let action = match rng.between(0, 14) {
            0..=2 => format!("join {}", cluster.join(ModelStore::new(&[]))),
            3..=4 => {
                cluster.kill(store);
                format!("kill {store}")
            }
            5 => {
                cluster.store(store).is_stalled = true;
                format!("stall {store}")
            }
            6 => {
                cluster.store(store).max_free_bytes = 100 * MIB;
                affected.iter().for_each(|region| cluster.leave_behind(*region, store));
                format!("fill {store}")
            }
            7 => {
                cluster
                    .stores
                    .values_mut()
                    .for_each(|it| it.max_free_bytes = it.max_free_bytes.min(TIGHT_FREE_BYTES));
                format!("nearly fill all, join {}", cluster.join(ModelStore::new(&[])))
            }
            8 => {
                affected.iter().for_each(|region| cluster.quarantine(*region, store));
                format!("quarantine on {store}")
            }
            9 => {
                cluster.heal(store);
                format!("heal {store}")
            }
            10..=11 if cluster.pd.ask(PdRequest::DrainStore { store }).is_ok() => {
                self.leaving.insert(store);
                format!("drain {store}")
            }
            12 => {
                let count = one_of(rng, &[3, 5]);
                let all = rule(&[(PeerRole::Voter, count, "")]);
                let all = PlacementRule { range: KeyRange::default(), ..all };
                cluster.pd.schedule(ScheduleRequest::SetRule(all));
                self.voters = count as usize;
                format!("ask for {count} voters")
            }
            _ => {
                cluster.pd.fail_over();
                "fail over".to_owned()
            }
        };
        let pause = one_of(rng, &[0, 0, 1, 5, 15, 100]);
        self.history.push(format!("{action}, wait {pause} s"));
        self.keep_pd_running();
        self.cluster.run(pause);
    }

    /// Heals the system Region if it has lost its majority, because PD cannot run without one.
    fn keep_pd_running(&mut self) {
        let system = self.cluster.regions[&SYSTEM_REGION].clone();
        if !self.cluster.can_commit(&system) {
            for peer in system.voters() {
                self.cluster.heal(peer.store);
                self.cluster.store(peer.store).quarantined.remove(&SYSTEM_REGION);
            }
            self.history.push("heal PD".to_owned());
        }
    }

    /// Returns whether `store` can accept a replica of any size.
    fn can_accept_replicas(&self, store: StoreId) -> bool {
        let it = &self.cluster.stores[&store];
        it.died.is_none()
            && !it.is_stalled
            && it.max_free_bytes == u64::MAX
            && !self.leaving.contains(&store)
    }

    /// Returns a defect of the Region that PD could have repaired.
    fn defect(&self, it: &ModelRegion) -> Option<&'static str> {
        let cluster = &self.cluster;
        let is_current = |peer: &Peer| cluster.is_current(it, *peer);
        let has_room = |peer: &Peer| cluster.stores[&peer.store].has_room(it.bytes);
        let has_source = it.voters().any(|peer| is_current(&peer) && has_room(&peer));
        let can_take_voter = |store: &StoreId| match it.region.peer_on(*store) {
            Some(peer) => peer.role == PeerRole::Learner && is_current(&peer),
            None => true,
        };
        let has_target = cluster
            .stores
            .keys()
            .any(|store| self.can_accept_replicas(*store) && can_take_voter(store));
        // A voter on a stalled Store is not lost, because an idle Region never writes to it.
        let is_lost = |peer: Peer| !is_current(&peer) && !cluster.stores[&peer.store].is_stalled;
        if !(cluster.can_commit(it) && has_source && has_target) {
            None
        } else if it.voters().count() < self.voters {
            Some("it has too few voters")
        } else if it.voters().any(is_lost) {
            Some("a lost voter is not replaced")
        } else if it.voters().any(|peer| self.leaving.contains(&peer.store)) {
            Some("it holds up a drain")
        } else if it.voters().count() > self.voters && it.voters().all(|peer| is_current(&peer)) {
            Some("it has too many voters")
        } else {
            None
        }
    }

    fn first_defect(&self) -> Option<String> {
        self.cluster.regions.values().find_map(|it| {
            let peers = it.region.peers.iter().map(|peer| {
                let state = if self.cluster.is_current(it, *peer) { "" } else { " (out)" };
                format!("{:?} on {}{state}", peer.role, peer.store)
            });
            let (defect, peers) = (self.defect(it)?, peers.collect::<Vec<_>>());
            Some(format!("{defect}: Region {} of {} bytes, {peers:?}", it.region.id, it.bytes))
        })
    }

    fn check(&mut self) -> Result<(), String> {
        (0..8).for_each(|_| self.act());
        let is_repaired = (0..REPAIR_SECS / QUIET).any(|_| {
            self.cluster.run(QUIET);
            self.first_defect().is_none()
        });
        if !is_repaired {
            return Err(self.first_defect().unwrap());
        }
        self.history.push("heal all".to_owned());
        for store in self.cluster.stores.keys().copied().collect::<Vec<_>>() {
            self.cluster.heal(store);
            self.cluster.store(store).quarantined.clear();
        }
        if !self.cluster.comes_to_rest(QUIET * 2, 3600) {
            return Err("PD never comes to rest".to_owned());
        }
        self.first_defect().map_or(Ok(()), Err)
    }
}

fn failure(seed: u64) -> Option<String> {
    let mut run = Run::new(seed);
    let defect = run.check().err()?;
    let verdicts = [Scheduler::MissingReplicas, Scheduler::MisplacedReplicas]
        .map(|scheduler| verdict(&mut run.cluster, scheduler));
    Some(format!("seed {seed}: {defect}\n  {:?}\n  {verdicts:?}", run.history))
}

#[test]
fn pd_repairs_every_region_that_can_be_repaired() {
    check_seeds(SEEDS, failure);
}
