//! Chooses the replica that each key continues from.
//!
//! 1. The highest version wins, because a key's later owner has all the writes of its earlier ones
//!    (invariant G2). Reports contain only versions that were committed; see `tail.rs`.
//! 2. Replicas that hold a key at the same version belong to one Region. The log that would win
//!    an election wins.
//! 3. A Region is left to Raft if a majority survives and all survivors agree on its descriptor.
//!    No later descriptor can have been committed without one of them.
//! 4. Any other range becomes a new Region, on the winner and the replicas that equal it.
//!
//! ```text
//! Store 1   [a ──────── version 1 ──────── z)     missed the split at m
//! Store 2                    [m ─ version 2 z)
//! result    [a ─ Store 1 ─ m)[m ── Store 2 ─ z)
//! ```
use super::report::{Position, Replica, Report};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use troupe_storage::region_state::StoreIdent;
use troupe_types::{Key, KeyRange, Peer, PeerRole, Region, RegionId, StoreId, Timestamp};

/// Which acknowledged writes a range may have lost.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Loss {
    Nothing,
    /// Those that had not reached the chosen replica.
    LatestWrites,
    /// Any: the chosen replica was in quarantine, so its data may be wrong.
    Unknown,
    /// No replica is left.
    Everything,
}

/// A Region that the recovery creates.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Part {
    pub region: Region,
    /// `None` if it starts empty.
    pub source: Option<Source>,
    pub loss: Loss,
}

/// The replica that a [`Part`] takes its data from, on each of its Stores.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct Source {
    pub region: RegionId,
    pub applied: Position,
    /// See [`Replica::newest`].
    pub newest: Timestamp,
}

type Holder<'a> = (&'a StoreIdent, &'a Replica);

/// Consecutive keys with the same winner.
pub(super) struct Span<'a> {
    pub(super) range: KeyRange,
    pub(super) winner: Option<Holder<'a>>,
    /// All replicas that hold any of the keys. Some may be listed twice.
    holders: Vec<Holder<'a>>,
}

/// Divides all key spaces by winner, in key order.
pub(super) fn spans(reports: &[Report]) -> Vec<Span<'_>> {
    let spaces = [KeyRange::raw_space(), KeyRange::system(), KeyRange::txn_space()];
    spaces.iter().flat_map(|space| spans_of(space, reports)).collect()
}

fn spans_of<'a>(space: &KeyRange, reports: &'a [Report]) -> Vec<Span<'a>> {
    let all =
        reports.iter().flat_map(|report| report.replicas.iter().map(|it| (&report.ident, it)));
    let all: Vec<Holder<'a>> = all.filter(|(_, it)| space.covers(&it.region.range)).collect();
    let ranges = all.iter().map(|(_, it)| &it.region.range).chain([space]);
    let bounds: BTreeSet<&Key> = ranges.flat_map(|range| [&range.start, &range.end]).collect();
    let bounds = Vec::from_iter(bounds);
    let place = |key: &Key| bounds.partition_point(|bound| *bound < key);
    let mut between: Vec<Vec<Holder<'a>>> = vec![Vec::new(); bounds.len() - 1];
    for holder in &all {
        let range = &holder.1.region.range;
        between[place(&range.start)..place(&range.end)].iter_mut().for_each(|it| it.push(*holder));
    }
    let name = |holder: Option<Holder<'_>>| holder.map(|(ident, it)| (ident.store, it.region.id));
    let mut spans: Vec<Span<'a>> = Vec::new();
    for (ends, holders) in bounds.windows(2).zip(between) {
        let range = KeyRange::new(ends[0].clone(), ends[1].clone());
        let winner = holders.iter().copied().max_by_key(|(ident, it)| {
            (it.region.epoch.version, it.last, !it.was_quarantined, ident.store)
        });
        match spans.last_mut().filter(|span| name(span.winner) == name(winner)) {
            Some(span) => {
                span.range.end = range.end;
                span.holders.extend(holders);
            }
            None => spans.push(Span { range, winner, holders }),
        }
    }
    spans
}

impl Span<'_> {
    pub(super) fn loss(&self) -> Loss {
        let Some((_, winner)) = self.winner else { return Loss::Everything };
        let region = &winner.region;
        // The target of a merge may have taken writes for these keys since.
        let may_be_owner = region.range == self.range && !region.is_frozen();
        if winner.was_quarantined {
            Loss::Unknown
        } else if may_be_owner && self.has_majority(region) {
            Loss::Nothing
        } else {
            Loss::LatestWrites
        }
    }

    fn has_majority(&self, region: &Region) -> bool {
        let survives =
            |peer: &&Peer| self.holders.iter().any(|(_, it)| it.peer == peer.id && !it.is_stuck);
        [PeerRole::IncomingVoter, PeerRole::DemotingVoter].into_iter().all(|half| {
            let voters =
                region.peers.iter().filter(|it| it.role == PeerRole::Voter || it.role == half);
            voters.clone().filter(survives).count() * 2 > voters.count()
        })
    }

    /// Returns the Region, if it can go on as it is.
    pub(super) fn intact(&self) -> Option<RegionId> {
        let region = &self.winner?.1.region;
        let is_agreed = self.holders.iter().all(|(_, it)| it.is_settled && it.region == *region);
        // A merge needs another Region, which may be rebuilt.
        (is_agreed && !region.merge.is_under_way() && self.loss() == Loss::Nothing)
            .then_some(region.id)
    }

    /// Returns the Stores that have exactly the winner's data, at most one for each node.
    pub(super) fn stores(&self) -> Vec<StoreId> {
        let Some(winner) = self.winner else { return Vec::new() };
        if winner.1.was_quarantined {
            return vec![winner.0.store];
        }
        let state =
            |(ident, it): Holder<'_>| (ident.cluster, it.region.id, it.applied, it.was_quarantined);
        let equal = self.holders.iter().filter(|it| state(**it) == state(winner));
        let by_node: BTreeMap<_, _> = equal.map(|(ident, _)| (ident.node, ident.store)).collect();
        by_node.into_values().collect()
    }
}
