//! The sequences of splits and merges that a world goes through.
use super::Reshaper;
use crate::sim::faults::pick;
use crate::sim::log::Place;
use crate::sim::net::millis;
use crate::sim::plan::one_of;
use std::collections::BTreeSet;
use std::time::Duration;
use tokio::time::Instant;
use troupe_actors::runtime::env::Rng;
use troupe_types::key::successor;
use troupe_types::pd::{OperatorRequest, PdRequest};
use troupe_types::range_change::SplitCause;
use troupe_types::request::AdminCommand;
use troupe_types::{Key, Merge, Region, RegionId, StoreId};

/// How long a move waits for one change before it goes on.
const PATIENCE: Duration = Duration::from_millis(2_500);
/// A key space is not split once the workloads' keys lie in this many Regions, because every Region
/// slows the simulation down.
const MANY_REGIONS: usize = 7;

/// A sequence of splits and merges around one key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Move {
    Split,
    /// A split at several keys at once.
    Shatter,
    Merge,
    SplitThenMerge,
    /// A merge, then a split at the key where the two Regions met.
    MergeThenSplit,
    /// Two merges among three neighbours, in either order, and sometimes at the same time.
    Chain,
    /// A merge whose source is told to cancel at about the time that it freezes or seals.
    Cancel,
}

impl Move {
    /// All moves. The mix keeps the number of Regions about level.
    pub const ALL: &[Self] = &[
        Self::Split,
        Self::Split,
        Self::Shatter,
        Self::Merge,
        Self::SplitThenMerge,
        Self::MergeThenSplit,
        Self::Chain,
        Self::Cancel,
    ];
}

fn stores(region: &Region) -> BTreeSet<StoreId> {
    region.peers.iter().map(|peer| peer.store).collect()
}

impl Reshaper {
    /// Makes a move at one of `keys`. Any part of it may be refused or get lost.
    pub(super) async fn make(&self, what: Move, keys: &[Key], rng: &mut dyn Rng) {
        let mut key = keys[pick(rng, keys.len())].clone();
        let Some(region) = self.world.shape_of(&key) else { return };
        // The new boundary lies just before or just after the key.
        if key == region.range.start || rng.between(0, 4) == 0 {
            key = successor(&key);
        }
        let mut edges = [region.range.start.clone(), region.range.end.clone()];
        edges.rotate_left(pick(rng, 2));
        if self.world.neighbours_at(&edges[0]).is_none() {
            edges.reverse();
        }
        let [edge, other_edge] = edges;
        let regions: BTreeSet<RegionId> =
            keys.iter().filter_map(|key| Some(self.world.shape_of(key)?.id)).collect();
        match what {
            Move::Split | Move::Shatter if regions.len() >= MANY_REGIONS => {
                self.merge(&edge, rng).await;
            }
            Move::Split => self.split(&[key], rng).await,
            Move::Shatter => {
                let is_inside =
                    |key: &&Key| region.range.contains(key) && **key != region.range.start;
                let inside = keys.iter().filter(is_inside).filter(|_| rng.between(0, 2) == 0);
                let inside: BTreeSet<Key> = inside.take(3).cloned().chain([key]).collect();
                self.split(&Vec::from_iter(inside), rng).await;
            }
            Move::Merge => self.merge(&edge, rng).await,
            Move::SplitThenMerge => {
                self.split(std::slice::from_ref(&key), rng).await;
                tokio::time::sleep(millis(rng.between(0, self.plan.pause_ms))).await;
                self.merge(&key, rng).await;
            }
            Move::MergeThenSplit => {
                self.merge(&edge, rng).await;
                self.split(&[edge], rng).await;
            }
            Move::Chain => {
                match rng.between(0, 3) {
                    0 => drop(self.begin_merge(&edge, rng)),
                    _ => self.merge(&edge, rng).await,
                }
                self.merge(&other_edge, rng).await;
            }
            Move::Cancel => self.cancel(&edge, rng).await,
        }
    }

    /// Splits the Region that contains `keys`, which are sorted, and waits for the result.
    async fn split(&self, keys: &[Key], rng: &mut dyn Rng) {
        let world = &self.world;
        let is_split = || world.shape_of(&keys[0]).is_some_and(|now| now.range.start == keys[0]);
        let Some(region) = world.shape_of(&keys[0]).filter(|_| !is_split()) else { return };
        self.note(&format!("split region {} at {keys:?}", region.id));
        let is_ordered = if rng.between(0, 100) < self.plan.by_pd {
            let cause = SplitCause::Requested;
            self.strike_before_step(&region, rng);
            self.add_operator(&region, OperatorRequest::Split { keys: keys.to_vec(), cause })
        } else {
            let Some(command) = world.plan_split(&region, keys).await else { return };
            self.strike_before_step(&region, rng);
            !self.is_over.get() && world.order(&region, command)
        };
        wait_until(|| !is_ordered || is_split()).await;
    }

    /// Merges the Regions that meet at `key`, and waits for the result.
    async fn merge(&self, key: &Key, rng: &mut dyn Rng) {
        if self.begin_merge(key, rng).is_some() {
            wait_until(|| self.world.neighbours_at(key).is_none()).await;
        }
    }

    /// Returns the source if the merge was requested.
    fn begin_merge(&self, key: &Key, rng: &mut dyn Rng) -> Option<Region> {
        let (target, source) = self.world.neighbours_at(key).filter(|_| !self.is_over.get())?;
        // The raw key space ends where the system Region starts.
        if target.range.start.first() != key.first() {
            return None;
        }
        self.note(&format!("merge region {} into region {}", source.id, target.id));
        self.strike_before_step(&source, rng);
        // Only PD can bring the replicas together, but leaders must also refuse what it would not ask.
        let needs_pd = stores(&target) != stores(&source) && rng.between(0, 4) > 0;
        let is_ordered = match needs_pd || rng.between(0, 100) < self.plan.by_pd {
            true => self.add_operator(&target, OperatorRequest::Merge { source: source.id }),
            false => {
                self.world.order(&target, AdminCommand::Merge { source: source.clone().into() })
            }
        };
        is_ordered.then_some(source)
    }

    async fn cancel(&self, key: &Key, rng: &mut dyn Rng) {
        let Some(planned) = self.begin_merge(key, rng) else { return };
        let source = || self.world.shape_of(key).filter(|now| now.id == planned.id);
        let is_late_enough = one_of::<fn(Merge) -> bool>(
            rng,
            &[|_| true, |merge| merge != Merge::None, |merge| matches!(merge, Merge::Sealed(_))],
        );
        wait_until(|| source().is_none_or(|source| is_late_enough(source.merge))).await;
        let longest = one_of(rng, &[1, 20, 200]);
        tokio::time::sleep(millis(rng.between(0, longest))).await;
        if let Some(source) = source() {
            self.note(&format!("cancel the merge of region {}", source.id));
            self.world.order(&source, AdminCommand::CancelMerge);
        }
    }

    fn add_operator(&self, region: &Region, request: OperatorRequest) -> bool {
        !self.is_over.get()
            && self.injector.ask_pd(PdRequest::AddOperator { region: region.id, request })
    }

    fn note(&self, what: &str) {
        self.world.log.note(Place::World, format_args!("move: {what}"));
    }
}

async fn wait_until(is_so: impl Fn() -> bool) {
    let (start, mut pause) = (Instant::now(), 2);
    while !is_so() && start.elapsed() < PATIENCE {
        tokio::time::sleep(millis(pause)).await;
        pause += 1;
    }
}
