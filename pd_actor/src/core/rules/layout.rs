//! Where Stores are, according to their labels.
use std::collections::{BTreeMap, BTreeSet};
use troupe_types::pd::rules::PlacementRule;
use troupe_types::pd::{StoreInfo, StoreState};
use troupe_types::raw_value::value_hash;
use troupe_types::{NodeId, StoreId};

/// The most location labels that the configuration allows.
const LEVELS: usize = 8;
/// Each level outweighs all narrower ones, for up to this many pairs of replicas.
const LEVEL_WEIGHT: u64 = 64;
/// The closeness of two replicas that break their rule's isolation.
pub const BREACH: u64 = LEVEL_WEIGHT.pow(LEVELS as u32);

/// For each level, a hash of the Store's labels down to that level. Rack 1 in one zone thus differs
/// from rack 1 in another. A missing label counts as an empty one.
type Location = [u64; LEVELS];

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
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Layout {
    levels: Vec<String>,
    locations: BTreeMap<StoreId, Location>,
    /// For each level, the number of different locations among the Stores that accept replicas.
    choices: [usize; LEVELS],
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
        let locations: BTreeMap<_, _> = stores.values().map(|it| (it.id, locate(it))).collect();
        let choices = std::array::from_fn(|level| {
            let up = stores.values().filter(|store| store.state == StoreState::Up);
            up.map(|store| locations[&store.id][level]).collect::<BTreeSet<_>>().len()
        });
        Self { levels: levels.to_vec(), locations, choices }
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

    /// Returns whether the cluster has no locations that could keep `places` further apart.
    #[must_use]
    pub fn is_spread(&self, places: &[Place<'_>]) -> bool {
        (0..self.levels.len().min(LEVELS)).all(|level| {
            let shared = pairs(places).filter(|(a, b)| a.location[level] == b.location[level]);
            // Dealt out in turn, replica `i` joins `i / choices` earlier ones.
            shared.count() <= (0..places.len()).map(|i| i / self.choices[level].max(1)).sum()
        })
    }
}

/// Returns each pair of `items` once.
pub fn pairs<T>(items: &[T]) -> impl Iterator<Item = (&T, &T)> {
    items.iter().enumerate().flat_map(move |(i, a)| items[..i].iter().map(move |b| (a, b)))
}
