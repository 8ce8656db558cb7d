//! Decides whether the cluster can do without a node: every Region that has a voter there, and PD, must
//! keep a majority that is up and caught up. Pure.
//!
//! The facts come from the leaders themselves, because PD's routes are stale for Regions that sleep,
//! and empty after it changes its leader. If the leaders' ranges hold every key once, none was missed.
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use troupe_types::census::{Group, SomeRegions, Standing, Voter, have_majority};
use troupe_types::{NodeId, SYSTEM_REGION, StoreId};

/// Why a voter would not count towards a majority.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Cause {
    Down,
    Stopping,
    Stalled,
    Stuck,
    Behind,
    Unconfirmed,
    /// Every write would wait for its Store.
    Sick,
}

impl Cause {
    /// Returns the name in the API.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Down => "down",
            Self::Stopping => "stopping",
            Self::Stalled => "stalled",
            Self::Stuck => "stuck",
            Self::Behind => "behind",
            Self::Unconfirmed => "unconfirmed",
            Self::Sick => "sick",
        }
    }

    const fn phrase(self) -> &'static str {
        match self {
            Self::Down => "does not respond",
            Self::Stopping => "is stopping",
            Self::Stalled => "cannot write to its disk",
            Self::Stuck => "has a replica that is halted or lacks disk space",
            Self::Behind => "is still catching up",
            Self::Unconfirmed => "has not answered the leader",
            Self::Sick => "is much slower than its peers",
        }
    }
}

/// A voter on another node that would not count.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Missing {
    /// `None` if the Store has been removed.
    pub node: Option<NodeId>,
    pub store: StoreId,
    pub cause: Cause,
}

/// Whether waiting can help, from worst to best.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Outlook {
    /// Somebody must act first.
    Lasting,
    /// Leaders are being elected, or have yet to hear from their followers. That takes moments, if it ends at all.
    Settling,
    /// Replicas are catching up, and will then suffice.
    CatchingUp,
}

/// Regions that need the node for the same reason.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Obstacle {
    pub regions: SomeRegions,
    /// Empty if the Regions have too few voters on other nodes.
    pub missing: Vec<Missing>,
    pub outlook: Outlook,
}

impl Obstacle {
    /// Returns whether this is about the system Region, which is never grouped with others.
    #[must_use]
    pub fn is_pd(&self) -> bool {
        self.regions.first == SYSTEM_REGION
    }
}

impl fmt::Display for Obstacle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.regions {
            _ if self.is_pd() => write!(f, "The Placement Driver")?,
            SomeRegions { count: 1, first } => write!(f, "Region {first}")?,
            SomeRegions { count, first } => write!(f, "Region {first} and {} more", count - 1)?,
        }
        let describe = |Missing { node, store, cause }: &Missing| match node {
            Some(node) => format!("Store {store} on node {node} {}", cause.phrase()),
            None => format!("Store {store} {}", cause.phrase()),
        };
        let mut causes: Vec<String> = self.missing.iter().map(describe).collect();
        if causes.is_empty() {
            causes.push("too few voters are on other nodes".to_owned());
        }
        write!(f, " would have no majority: {}.", causes.join(", and "))
    }
}

/// What is known about the cluster.
#[derive(Clone, Debug, Default)]
pub(crate) struct Findings {
    /// The node of each Store.
    pub nodes: BTreeMap<StoreId, NodeId>,
    /// The Stores that are down, stopping or stalled.
    pub absent: BTreeMap<StoreId, Cause>,
    pub sick: BTreeSet<StoreId>,
    /// The Stores that take no values. A leader that sleeps or is idle does not know that.
    pub full: BTreeSet<StoreId>,
    pub groups: Vec<Group>,
    /// Why `groups` may lack some Regions.
    pub gap: Option<String>,
}

/// Whether a node can stop.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StopCheck {
    /// PD first, then by the number of Regions.
    pub obstacles: Vec<Obstacle>,
    /// Why there may be further obstacles.
    pub unknown: Option<String>,
    /// The best that waiting can do.
    pub outlook: Outlook,
}

impl StopCheck {
    /// Returns whether the node is known not to be needed.
    #[must_use]
    pub fn is_safe(&self) -> bool {
        self.obstacles.is_empty() && self.unknown.is_none()
    }
}

impl Findings {
    pub(crate) fn judge(&self, node: NodeId) -> StopCheck {
        let mut alike: BTreeMap<_, SomeRegions> = BTreeMap::new();
        for group in &self.groups {
            if let Some(Obstacle { regions, missing, outlook }) = self.obstacle(group, node) {
                let key = (regions.first == SYSTEM_REGION, missing, outlook);
                alike.entry(key).and_modify(|it| it.add(regions)).or_insert(regions);
            }
        }
        let obstacle = |((_, missing, outlook), regions)| Obstacle { regions, missing, outlook };
        let mut obstacles: Vec<Obstacle> = alike.into_iter().map(obstacle).collect();
        obstacles.sort_by_key(|it| (!it.is_pd(), u64::MAX - it.regions.count));

        let absent = self.absent.iter().filter(|(store, _)| !self.is_on(**store, node));
        let absent: BTreeSet<NodeId> =
            absent.filter_map(|(store, _)| self.nodes.get(store).copied()).collect();
        let unknown = self.gap.as_ref().map(|gap| match (absent.first(), absent.len()) {
            (None, _) => format!("{gap}."),
            (Some(first), 1) => format!("{gap}, and node {first} is out of service."),
            (Some(first), count) => {
                format!("{gap}, and node {first} and {} more are out of service.", count - 1)
            }
        });
        let otherwise = if absent.is_empty() { Outlook::Settling } else { Outlook::Lasting };
        let outlook = obstacles.iter().map(|it| it.outlook).max().unwrap_or(otherwise);
        StopCheck { obstacles, unknown, outlook }
    }

    fn is_on(&self, store: StoreId, node: NodeId) -> bool {
        self.nodes.get(&store) == Some(&node)
    }

    fn cause(&self, voter: &Voter, is_pd: bool) -> Option<Cause> {
        // A full disk still takes the rows of PD.
        let full = (!is_pd && self.full.contains(&voter.store)).then_some(Cause::Stuck);
        let removed = (!self.nodes.contains_key(&voter.store)).then_some(Cause::Down);
        self.absent.get(&voter.store).copied().or(removed).or(full).or(match voter.standing {
            Standing::Current => self.sick.contains(&voter.store).then_some(Cause::Sick),
            Standing::Unconfirmed => Some(Cause::Unconfirmed),
            Standing::Behind => Some(Cause::Behind),
            Standing::Stuck => Some(Cause::Stuck),
        })
    }

    fn obstacle(&self, Group { voters, regions }: &Group, node: NodeId) -> Option<Obstacle> {
        let stays = |voter: &Voter| !self.is_on(voter.store, node);
        let cause = |voter: &Voter| self.cause(voter, regions.first == SYSTEM_REGION);
        let suffice = |excused: &[Cause]| {
            let counts = |it: &Voter| cause(it).is_none_or(|cause| excused.contains(&cause));
            have_majority(voters, |it| stays(it) && counts(it))
        };
        if voters.iter().all(stays) || suffice(&[]) {
            return None;
        }
        let missing = voters.iter().filter(|it| stays(it)).filter_map(|it| {
            let node = self.nodes.get(&it.store).copied();
            Some(Missing { node, store: it.store, cause: cause(it)? })
        });
        let missing: Vec<Missing> = missing.collect();
        let is_behind = missing.iter().any(|it| it.cause == Cause::Behind);
        // Slow writes are better than none, so a sick voter does not make waiting pointless.
        let outlook = if is_behind && suffice(&[Cause::Behind, Cause::Unconfirmed, Cause::Sick]) {
            Outlook::CatchingUp
        } else if suffice(&[Cause::Unconfirmed]) {
            Outlook::Settling
        } else {
            Outlook::Lasting
        };
        Some(Obstacle { regions: *regions, missing, outlook })
    }
}

#[cfg(test)]
mod tests;
