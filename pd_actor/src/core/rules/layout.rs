//! Where Stores are, according to their labels.
use std::collections::{BTreeMap, BTreeSet};
use troupe_types::pd::rules::{Constraint, PlacementRule, ReplicaSet};
use troupe_types::pd::{StoreInfo, StoreState};
use troupe_types::raw_value::value_hash;
use troupe_types::{NodeId, PeerRole, StoreId};

/// The most location labels that the configuration allows.
const LEVELS: usize = 8;
/// Each level outweighs all narrower ones, for up to this many pairs of replicas.
const LEVEL_WEIGHT: u64 = 64;
/// The closeness of two replicas that break their rule's isolation.
pub const BREACH: u64 = LEVEL_WEIGHT.pow(LEVELS as u32);

/// For each level, a hash of the Store's labels down to that level. Rack 1 in one zone thus differs
/// from rack 1 in another. A missing label counts as an empty one.
type Location = [u64; LEVELS];

/// For each level, a number of pairs of replicas that share a location.
pub type SharedPairs = [usize; LEVELS];

/// A Store's position.
#[derive(Clone, Copy, Debug)]
pub struct Place<'a> {
    pub store: StoreId,
    pub node: NodeId,
    pub labels: &'a [(String, String)],
    location: &'a Location,
}

fn value<'a>(labels: &'a [(String, String)], label: &str) -> &'a str {
    labels.iter().find(|(name, _)| name == label).map_or("", |(_, value)| value)
}

/// The locations of all Stores.
#[derive(Clone, Debug, Default)]
pub struct Layout {
    levels: Vec<String>,
    locations: BTreeMap<StoreId, Location>,
}

impl Layout {
    /// Locates `stores` by the labels `levels`, widest first.
    #[must_use]
    pub fn new(stores: &BTreeMap<StoreId, StoreInfo>, levels: &[String]) -> Self {
        let locate = |store: &StoreInfo| -> Location {
            let mut path = Vec::new();
            std::array::from_fn(|level| {
                path.extend(levels.get(level).map_or("", |it| value(&store.labels, it)).bytes());
                path.push(0);
                value_hash(&path)
            })
        };
        let locations = stores.values().map(|it| (it.id, locate(it))).collect();
        Self { levels: levels.to_vec(), locations }
    }

    /// Returns the position of `store`.
    #[must_use]
    pub fn place<'a>(&'a self, store: &'a StoreInfo) -> Place<'a> {
        let location = self.locations.get(&store.id).unwrap_or(&[0; LEVELS]);
        Place { store: store.id, node: store.node, labels: &store.labels, location }
    }

    /// Returns how likely two replicas under `rule` are to fail together; 0 if they share no location.
    #[must_use]
    pub fn closeness(&self, rule: &PlacementRule, a: &Place<'_>, b: &Place<'_>) -> u64 {
        let is_breach = rule.isolation.as_ref().is_some_and(|label| {
            match self.levels.iter().take(LEVELS).position(|level| level == label) {
                Some(level) => a.location[level] == b.location[level],
                None => value(a.labels, label) == value(b.labels, label),
            }
        });
        let shared = a.location.iter().zip(b.location).map(|(a, b)| u64::from(a == b));
        shared.fold(u64::from(is_breach), |sum, is_shared| sum * LEVEL_WEIGHT + is_shared)
    }

    /// Returns a lower bound on the pairs that share a location, wherever `rule` puts its replicas with
    /// `role`. Looks at all `stores`.
    #[must_use]
    pub fn fewest_pairs(
        &self,
        stores: &BTreeMap<StoreId, StoreInfo>,
        rule: &PlacementRule,
        role: PeerRole,
    ) -> SharedPairs {
        let allowed = |set: &ReplicaSet| -> Vec<&Location> {
            let up = stores.values().filter(|store| store.state == StoreState::Up);
            let matching = up.filter(|store| Constraint::all_hold(&set.constraints, &store.labels));
            matching.map(|store| self.place(store).location).collect()
        };
        let sets: Vec<_> = rule.sets(role).map(|set| (set.count as usize, allowed(set))).collect();
        std::array::from_fn(|level| {
            let pairs_in = |sets: &[(usize, Vec<&Location>)]| -> usize {
                let locations = sets.iter().flat_map(|(_, allowed)| allowed).map(|it| it[level]);
                let choices = locations.collect::<BTreeSet<_>>().len().max(1);
                // Dealt out in turn, replica `i` joins `i / choices` earlier ones.
                (0..sets.iter().map(|(count, _)| count).sum()).map(|i: usize| i / choices).sum()
            };
            pairs_in(&sets).max(sets.chunks(1).map(pairs_in).sum())
        })
    }
}

/// Returns whether no more of `places` share a location than `fewest`.
#[must_use]
pub fn is_spread(places: &[Place<'_>], fewest: &SharedPairs) -> bool {
    fewest.iter().enumerate().all(|(level, fewest)| {
        pairs(places).filter(|(a, b)| a.location[level] == b.location[level]).count() <= *fewest
    })
}

/// Returns each pair of `items` once.
pub fn pairs<T>(items: &[T]) -> impl Iterator<Item = (&T, &T)> {
    items.iter().enumerate().flat_map(move |(i, a)| items[..i].iter().map(move |b| (a, b)))
}
