//! Operates small clusters at random, and compares the outcome with a search of all placements.
use super::*;
use troupe_actors::runtime::env::Rngs;
use troupe_actors::runtime::real_env::SeededRngs;
use troupe_types::pd::rules::Constraint;

const SEEDS: u64 = 400;
const MAX_STORES: usize = 9;
const CONSTRAINTS: [&str; 8] = ["", "", "", "zone=a", "zone=a|b", "zone!=a", "ssd", "typo"];

/// An administrator who does not wait for one change to finish before making the next.
struct Admin {
    cluster: Cluster,
    rng: Box<dyn Rng>,
    /// The rule for all Regions, including PD's own.
    rule: PlacementRule,
    leaving: BTreeSet<StoreId>,
    history: Vec<String>,
}

fn random_store(rng: &mut dyn Rng) -> ModelStore {
    let zone = one_of(rng, &["a", "b", "c", "d"]);
    ModelStore::new(&[("zone", zone), ("ssd", "")][..one_of(rng, &[1, 2])])
}

fn random_rule(rng: &mut dyn Rng) -> PlacementRule {
    let voters = one_of(rng, &[&[3][..], &[3], &[2, 1], &[2, 1], &[5], &[1], &[2, 2, 1]]);
    let learners = one_of(rng, &[&[][..], &[], &[1], &[1], &[2]]);
    let sets = [(PeerRole::Voter, voters), (PeerRole::Learner, learners)].into_iter();
    let sets = sets.flat_map(|(role, counts)| counts.iter().map(move |count| (role, *count)));
    let sets: Vec<_> = sets.map(|(role, count)| (role, count, one_of(rng, &CONSTRAINTS))).collect();
    let leaders = one_of(rng, &CONSTRAINTS).split_whitespace().map(|it| it.parse().unwrap());
    PlacementRule {
        range: KeyRange::default(),
        leaders: leaders.collect(),
        isolation: one_of(rng, &[None, None, Some("zone")]).map(str::to_owned),
        ..rule(&sets)
    }
}

impl Admin {
    fn new(seed: u64) -> Self {
        let mut rng = SeededRngs::new(seed).rng("admin");
        let stores: Vec<_> = (0..rng.between(3, 8)).map(|_| random_store(&mut *rng)).collect();
        let mut options = Cluster::options();
        options.schedule.cooldown = Duration::from_secs(1);
        options.schedule.replace_down_after = Duration::from_secs(20);
        let mut cluster = Cluster::new(options, stores);
        cluster.fill(4, |number| ((20 + number * 100) * MIB, vec![1, 2, 3]));
        let rule = rule(&[(PeerRole::Voter, 3, "")]);
        Self { cluster, rng, rule, leaving: BTreeSet::new(), history: Vec::new() }
    }

    fn act(&mut self) {
        let stores: Vec<StoreId> = self.cluster.stores.keys().copied().collect();
        let store = one_of(&mut *self.rng, &stores);
        let action = match self.rng.between(0, 12) {
            0..=2 if stores.len() < MAX_STORES => {
                format!("join {}", self.cluster.join(random_store(&mut *self.rng)))
            }
            11 if stores.len() < MAX_STORES && self.cluster.stores[&store].died.is_none() => {
                let ModelStore { node, labels, .. } = self.cluster.stores[&store].clone();
                let mut disk = ModelStore::new(&[]);
                (disk.node, disk.labels) = (node, labels);
                format!("add {} beside {store}", self.cluster.join(disk))
            }
            3..=5 if self.cluster.pd.ask(PdRequest::DrainStore { store }).is_ok() => {
                self.leaving.insert(store);
                format!("drain {store}")
            }
            6 if self.cluster.regions.values().all(|it| self.survives(it, Some(store))) => {
                self.cluster.kill(store);
                format!("kill {store}")
            }
            7..=8 => {
                self.rule = random_rule(&mut *self.rng);
                self.cluster.pd.schedule(ScheduleRequest::SetRule(self.rule.clone()));
                "set a rule".to_owned()
            }
            9 => {
                tune(&mut self.cluster, store.get(), 100, 0);
                format!("take the leaders off {store}")
            }
            10 => {
                self.cluster.pd.fail_over();
                "fail over".to_owned()
            }
            _ => return,
        };
        let pause = one_of(&mut *self.rng, &[0, 0, 1, 5, 15, 100]);
        self.history.push(format!("{action}, wait {pause} s"));
        self.cluster.run(pause);
    }

    /// Returns whether the Region has a live majority, even without `store`.
    fn survives(&self, it: &ModelRegion, store: Option<StoreId>) -> bool {
        let voters = members(it, PeerRole::Voter);
        let is_alive =
            |id: &&StoreId| Some(**id) != store && self.cluster.stores[id].died.is_none();
        voters.iter().filter(is_alive).count() * 2 > voters.len()
    }

    /// Returns the Stores that are alive and not leaving.
    fn usable(&self) -> Vec<StoreId> {
        let alive = self.cluster.stores.iter().filter(|(_, store)| store.died.is_none());
        alive.map(|(id, _)| *id).filter(|id| !self.leaving.contains(id)).collect()
    }

    /// Returns whether the rule's replicas with `roles` can be placed on `stores`.
    fn can_place(&self, roles: &[PeerRole], stores: &[StoreId]) -> bool {
        let sets = self.rule.replicas.iter().filter(|set| roles.contains(&set.role));
        let slots: Vec<_> = sets.flat_map(|set| vec![set; set.count as usize]).collect();
        self.can_fill(&slots, stores, &[])
    }

    fn can_fill(
        &self,
        slots: &[&ReplicaSet],
        stores: &[StoreId],
        filled: &[(PeerRole, StoreId)],
    ) -> bool {
        let Some((set, rest)) = slots.split_first() else { return true };
        stores.iter().any(|&store| {
            let clashes = |&(role, other): &(PeerRole, StoreId)| {
                let share_zone = zone(&self.cluster, other) == zone(&self.cluster, store);
                self.share_node(other, store)
                    || (self.rule.isolation.is_some() && role == set.role && share_zone)
            };
            Constraint::all_hold(&set.constraints, &self.cluster.stores[&store].labels)
                && !filled.iter().any(clashes)
                && self.can_fill(rest, stores, &[filled, &[(set.role, store)]].concat())
        })
    }

    fn share_node(&self, a: StoreId, b: StoreId) -> bool {
        self.cluster.stores[&a].node == self.cluster.stores[&b].node
    }

    /// PD moves voters to make room for learners, but not to keep learners apart.
    fn can_place_learners(&self, it: &ModelRegion) -> bool {
        let (voters, mut stores) = (members(it, PeerRole::Voter), self.usable());
        if self.rule.isolation.is_none() {
            return self.can_place(&[PeerRole::Voter, PeerRole::Learner], &stores);
        }
        stores.retain(|store| !voters.iter().any(|voter| self.share_node(*voter, *store)));
        self.can_place(&[PeerRole::Learner], &stores)
    }

    fn meets_rule(&self, it: &ModelRegion, role: PeerRole) -> bool {
        let (stores, usable) = (members(it, role), self.usable());
        stores.len() == self.rule.count(role)
            && stores.iter().all(|store| usable.contains(store))
            && self.can_place(&[role], &stores)
    }

    /// Returns what PD has failed to do for the Region, although it was possible.
    fn defect(&self, it: &ModelRegion) -> Option<&'static str> {
        let (voter, learner, usable) = (PeerRole::Voter, PeerRole::Learner, self.usable());
        let is_leaving = |store: &StoreId| self.leaving.contains(store);
        let nodes: BTreeSet<_> =
            members(it, voter).iter().map(|id| self.cluster.stores[id].node).collect();
        if !self.survives(it, None) {
            Some("it has lost its majority")
        } else if nodes.len() < members(it, voter).len() {
            Some("two voters share a node")
        } else if !self.can_place(&[voter], &usable) {
            None
        } else if !self.meets_rule(it, voter) {
            Some("its voters break the rule")
        } else if members(it, learner).iter().any(is_leaving) {
            Some("a learner holds up a drain")
        } else if self.can_place_learners(it) && !self.meets_rule(it, learner) {
            Some("its learners break the rule")
        } else {
            None
        }
    }

    fn describe(&self, it: &ModelRegion) -> String {
        let usable = self.usable();
        let store = |(id, store): (&StoreId, &ModelStore)| {
            let state = if usable.contains(id) {
                ""
            } else if store.died.is_some() {
                " dead"
            } else {
                " leaving"
            };
            format!("{id}: {}{}{state}", store.labels[0].1, " ssd".repeat(store.labels.len() - 1))
        };
        let set = |set: &ReplicaSet| {
            let constraints: String = set.constraints.iter().map(ToString::to_string).collect();
            format!("{} {:?} {constraints}", set.count, set.role)
        };
        format!(
            "Region {}, voters {:?}, learners {:?}\n  rule {:?}, isolation {:?}\n  Stores {:?}\n  {:?}",
            it.region.id,
            members(it, PeerRole::Voter),
            members(it, PeerRole::Learner),
            self.rule.replicas.iter().map(set).collect::<Vec<_>>(),
            self.rule.isolation,
            self.cluster.stores.iter().map(store).collect::<Vec<_>>(),
            self.history,
        )
    }
}

fn members(it: &ModelRegion, role: PeerRole) -> Vec<StoreId> {
    it.region.peers.iter().filter(|peer| peer.role == role).map(|peer| peer.store).collect()
}

fn failure(seed: u64) -> Option<String> {
    let mut admin = Admin::new(seed);
    (0..14).for_each(|_| admin.act());
    let is_at_rest = admin.cluster.comes_to_rest(QUIET * 2, 3600);
    // A learner that was left behind at the last moment has its grace period.
    admin.cluster.run(QUIET * 2);
    admin.cluster.regions.values().find_map(|it| {
        let defect = if is_at_rest { admin.defect(it)? } else { "PD never comes to rest" };
        Some(format!("seed {seed}: {defect}: {}", admin.describe(it)))
    })
}

#[test]
fn pd_meets_every_rule_that_can_be_met_and_comes_to_rest() {
    check_seeds(SEEDS, failure);
}
