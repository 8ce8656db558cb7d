//! Homes: key prefixes that belong in certain regions. ADR 37 has the protocol.
use super::indexes::Index;
use super::lanes::LaneGrant;
use super::rules::{Constraint, RuleName};
use crate::ids::{NodeId, StoreId, Timestamp};
use crate::key::{COORDINATOR_KEYSPACE, Key, KeyRange, PREFIX_LEN, RAW_PREFIX, TXN_PREFIX};
use crate::key::{prefix_end, txn_key};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// Maximum number of homes, including those removed in the last day. Every node polls the whole list.
pub const MAX_HOMES: usize = 256;
/// Maximum size of a home's prefix.
pub const MAX_HOME_PREFIX_BYTES: usize = 256;
/// Maximum number of regions that a home names.
pub const MAX_HOME_REGIONS: usize = 16;
/// The label that names a node's region.
pub const REGION_LABEL: &str = "region";
const AREAS: &str = "home/";
const AREA_DIGITS: usize = 16;

/// A part of the coordinators' keyspace. Each home has one for its records, under its own id.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Area(pub u64);

impl Area {
    /// The area for everything that has no home.
    pub const SHARED: Self = Self(0);

    /// Returns the stored key of the record called `name`.
    #[must_use]
    pub fn key(self, name: &[u8]) -> Key {
        match self {
            Self::SHARED => txn_key(COORDINATOR_KEYSPACE, name),
            Self(id) => {
                let prefix = format!("{AREAS}{id:0AREA_DIGITS$x}/");
                txn_key(COORDINATOR_KEYSPACE, &[prefix.as_bytes(), name].concat())
            }
        }
    }

    /// Returns the area and name of a record, or `None` if `key` is a user's.
    #[must_use]
    pub fn split(key: &[u8]) -> Option<(Self, &[u8])> {
        let [_, high, middle, low] = COORDINATOR_KEYSPACE.to_be_bytes();
        let name = key.strip_prefix(&[TXN_PREFIX, high, middle, low])?;
        let Some(rest) = name.strip_prefix(AREAS.as_bytes()) else {
            return Some((Self::SHARED, name));
        };
        let id = u64::from_str_radix(str::from_utf8(rest.get(..AREA_DIGITS)?).ok()?, 16).ok()?;
        Some((Self(id), rest.get(AREA_DIGITS + 1..)?))
    }
}

/// The largest failure that a home's data stays available through.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Survive {
    Zone,
    Region,
}

/// What an administrator wants for a prefix.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HomeGoal {
    /// Values of [`REGION_LABEL`]. The leaders belong in the first.
    pub regions: Vec<String>,
    pub survive: Survive,
    /// Whether the data must never be stored outside of `regions`.
    pub is_strict: bool,
    /// Whether the nodes in `regions` take timestamps from their [lanes](super::lanes), instead of from PD.
    pub has_local_timestamps: bool,
}

/// The stages in the life of a home, in order.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum HomeState {
    /// Some nodes may not know the home yet.
    Announced,
    /// All nodes have known it `since` then. Its area points to the shared records before `next`.
    Adopting { since: Timestamp, next: Key },
    /// Its area has, or points to, every record that a request could need.
    Settled { since: Timestamp },
    /// Removed, but some nodes may not know that yet.
    Leaving,
    /// Removed before `at`. It is listed until its records have expired.
    Left { at: Timestamp },
}

/// A home as PD records it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Home {
    /// Never reused.
    pub area: Area,
    /// A stored key of the transactional space. The raw keys with the same prefix belong to the home too.
    pub prefix: Key,
    pub goal: HomeGoal,
    pub state: HomeState,
    /// The ids of its latest dropped indexes. Their ranges stay, because they hold old versions of the entries.
    pub dropped_indexes: Vec<u64>,
}

impl Home {
    /// Returns whether the home has been removed.
    #[must_use]
    pub fn is_removed(&self) -> bool {
        matches!(self.state, HomeState::Leaving | HomeState::Left { .. })
    }

    /// Returns whether the home has a border now.
    #[must_use]
    pub fn is_strict(&self) -> bool {
        self.goal.is_strict && !self.is_removed()
    }

    /// Returns whether every node that has a timestamp from `ts` on also knows the home.
    #[must_use]
    pub fn is_known_at(&self, ts: Timestamp) -> bool {
        matches!(self.state, HomeState::Adopting { since, .. } | HomeState::Settled { since } if since <= ts)
    }

    /// Returns whether a user's `key`, in either space, has the home's prefix.
    #[must_use]
    pub fn has_key(&self, key: &[u8]) -> bool {
        matches!(key, [RAW_PREFIX | TXN_PREFIX, rest @ ..] if rest.starts_with(&self.prefix[1..]))
    }

    /// Returns the home's transactional and raw keys.
    #[must_use]
    pub fn data(&self) -> [KeyRange; 2] {
        [TXN_PREFIX, RAW_PREFIX].map(|space| {
            let start = [&[space], &self.prefix[1..]].concat();
            // The end of keyspace 255 would be too short for a Region's boundary.
            let mut end = Vec::from(prefix_end(&start));
            end.resize(end.len().max(PREFIX_LEN), 0);
            KeyRange::new(start, end)
        })
    }

    /// Returns the rows of the home's area.
    #[must_use]
    pub fn records(&self) -> KeyRange {
        KeyRange::prefix(&self.area.key(b""))
    }

    /// Returns whether any key in `range` has the home's prefix.
    #[must_use]
    pub fn touches(&self, range: &KeyRange) -> bool {
        self.data().iter().any(|data| data.intersect(range).is_some())
    }

    /// Returns whether all documents of `index` are in the home. Its entries then are too.
    #[must_use]
    pub fn has_index(&self, index: &Index) -> bool {
        self.has_key(&index.definition.prefix)
    }

    /// Returns the constraint that the nodes in the home's regions meet.
    #[must_use]
    pub fn border(&self) -> Constraint {
        in_regions(&self.goal.regions)
    }
}

/// Returns the constraint that the nodes in `regions` meet.
#[must_use]
pub fn in_regions(regions: &[String]) -> Constraint {
    Constraint { label: REGION_LABEL.to_owned(), values: regions.to_vec(), is_negated: false }
}

/// Returns whether data of the home `owner` may be stored in the home `holder`. `None` is no home.
#[must_use]
pub fn may_hold(holder: Option<&Home>, owner: Option<&Home>) -> bool {
    owner.filter(|it| it.is_strict()).is_none_or(|owner| {
        let is_inside = |region| owner.goal.regions.contains(region);
        holder.is_some_and(|it| it.is_strict() && it.goal.regions.iter().all(is_inside))
    })
}

/// All homes of the cluster. Those that are not removed do not overlap.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Homes {
    /// In the order of their creation.
    pub list: Vec<Home>,
    /// The nodes in each region that a strict home, or one with local timestamps, names.
    pub nodes: BTreeMap<String, BTreeSet<NodeId>>,
}

impl Homes {
    /// Returns the homes that are not removed.
    pub fn live(&self) -> impl Iterator<Item = &Home> + Clone {
        self.list.iter().filter(|it| !it.is_removed())
    }

    /// Returns the homes that have a border.
    pub fn strict(&self) -> impl Iterator<Item = &Home> + Clone {
        self.list.iter().filter(|it| it.is_strict())
    }

    /// Returns the homes with local timestamps.
    pub fn local(&self) -> impl Iterator<Item = &Home> + Clone {
        self.live().filter(|it| it.goal.has_local_timestamps)
    }

    /// Returns the home of a user's key or of a record.
    #[must_use]
    pub fn of(&self, key: &[u8]) -> Option<&Home> {
        match Area::split(key) {
            Some((area, _)) => self.live().find(|it| it.area == area),
            None => self.live().find(|it| it.has_key(key)),
        }
    }

    /// Returns the nodes in the regions of a `home` that is strict or has local timestamps.
    #[must_use]
    pub fn nodes_in(&self, home: &Home) -> BTreeSet<NodeId> {
        home.goal.regions.iter().filter_map(|it| self.nodes.get(it)).flatten().copied().collect()
    }

    /// Returns the areas that may have the idempotency record of a request whose first key is `key`.
    /// A new record goes to the first, and the others get pointers to it.
    #[must_use]
    pub fn record_areas(&self, key: &[u8]) -> Vec<Area> {
        let mut areas = match self.of(key) {
            None => vec![Area::SHARED],
            Some(Home { area, state: HomeState::Settled { .. }, .. }) => vec![*area],
            Some(home) => vec![home.area, Area::SHARED],
        };
        let former = self.list.iter().filter(|it| it.is_removed() && it.has_key(key));
        areas.extend(former.map(|it| it.area));
        areas
    }
}

/// A request about homes and regions.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum GeoRequest {
    /// Returns [`GeoReply::View`], as do the next two.
    View,
    /// Adds a home, or changes the goal of the one with this prefix.
    SetHome { prefix: Key, goal: HomeGoal },
    /// Does nothing if there is no such home.
    RemoveHome { prefix: Key },
    /// Moves a home on, or forgets it, provided that it is still in the state `from`. Returns [`GeoReply::Done`].
    AdvanceHome { area: Area, from: HomeState, to: Option<HomeState> },
    /// The round trips from the node of `store`, in milliseconds. Returns [`GeoReply::Done`].
    ReportRoundTrips { store: StoreId, round_trips: Vec<(NodeId, u32)> },
    /// Examines the first Regions in `range` as if the Stores that meet all of `lose` were gone.
    /// Returns [`GeoReply::Loss`].
    WhatIf { lose: Vec<Constraint>, range: KeyRange },
    /// Returns [`GeoReply::Lane`].
    Lane { node: NodeId },
}

impl GeoRequest {
    /// See [`super::PdRequest::is_change`].
    #[must_use]
    pub fn is_change(&self) -> bool {
        matches!(self, Self::SetHome { .. } | Self::RemoveHome { .. } | Self::AdvanceHome { .. })
    }
}

impl From<GeoRequest> for super::PdRequest {
    fn from(request: GeoRequest) -> Self {
        Self::Geo(Box::new(request))
    }
}

/// The reply to a [`GeoRequest`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum GeoReply {
    Done,
    View(GeoView),
    Loss(Loss),
    Lane(LaneGrant),
}

/// The cluster's regions, as PD's leader sees them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct GeoView {
    /// By name. Stores without a region are left out.
    pub sites: Vec<Site>,
    /// Two regions in order, and the shortest recent round trip between them in milliseconds.
    pub links: Vec<(String, String, u32)>,
    /// Those that are not removed, by prefix.
    pub homes: Vec<HomeStatus>,
    /// Whether the shared records are left to the default rule, so that nobody has chosen what they survive.
    pub has_default_placement: bool,
}

/// The Stores in one region.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Site {
    pub name: String,
    pub nodes: BTreeSet<NodeId>,
    /// The nodes with a Store that is silent.
    pub silent: BTreeSet<NodeId>,
    pub replicas: u64,
    pub leaders: u64,
    pub leads_pd: bool,
}

/// A home, and how far its Regions are from its goal.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HomeStatus {
    pub home: Home,
    /// Regions that do not meet their rule yet.
    pub misplaced: u64,
    /// Regions of a strict home that have a replica beyond its border.
    pub outside: u64,
    /// Whether PD has looked at all Regions since the last change of rules or of its leader.
    pub is_checked: bool,
}

impl HomeStatus {
    /// Returns whether the home's goal holds.
    #[must_use]
    pub fn is_in_place(&self) -> bool {
        self.is_checked
            && self.misplaced == 0
            && matches!(self.home.state, HomeState::Settled { .. })
    }
}

/// One page of [`GeoRequest::WhatIf`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Loss {
    pub stores: Vec<StoreId>,
    /// For the Regions that have a replica on one of those Stores.
    pub harm: BTreeMap<Owner, Harm>,
    /// What remains to be examined.
    pub rest: Option<KeyRange>,
}

/// Whose Regions are harmed.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Owner {
    PlacementDriver,
    /// The home with this prefix.
    Home(Key),
    Rule(RuleName),
}

/// Numbers of Regions, by what a loss would do to them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Harm {
    /// They would lose a replica.
    pub regions: u64,
    /// They would go on, after a pause to elect a leader.
    pub paused: u64,
    /// They would have no majority.
    pub stopped: u64,
    /// A majority would be gone, and with it perhaps the latest acknowledged writes.
    pub at_risk: u64,
    /// All replicas would be gone.
    pub lost: u64,
}

impl std::ops::AddAssign for Harm {
    fn add_assign(&mut self, other: Self) {
        self.regions += other.regions;
        self.paused += other.paused;
        self.stopped += other.stopped;
        self.at_risk += other.at_risk;
        self.lost += other.lost;
    }
}

#[cfg(test)]
mod tests;
