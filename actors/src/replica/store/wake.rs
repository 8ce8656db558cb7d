//! Decides in which order and how fast sleeping replicas wake. Pure.
//!
//! When a Store dies, tens of thousands of Regions need an election. Starting them all at once
//! would exhaust memory and time them all out, so only a few hundred are under way at any time.
use crate::replica::region_peer::core::sleep::WakeReason;
use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::time::Duration;
use troupe_types::{Moment, RegionId};

/// Maximum number of woken replicas that have not found their leader yet.
pub const MAX_WAKING: usize = 256;

/// How long a leader that wakes for a follower keeps its place, for each other Store that may be
/// doing the same. A Store that returns then gets them at the same rate in a cluster of any size.
const CATCH_UP: Duration = Duration::from_millis(100);

/// The most time that counts between two turns. Longer gaps show that the node is overloaded, and
/// waking more replicas because the others are slow would make them slower still.
const LONGEST_TURN: Duration = Duration::from_millis(20);

/// The replicas that must wake, and the search for more.
#[derive(Debug, Default)]
pub struct WakeQueue {
    /// The last Region that the search has looked at.
    cursor: Option<RegionId>,
    /// Support has changed since the search began, so another must follow.
    is_outdated: bool,
    waiting: BTreeSet<(WakeReason, Reverse<Moment>, RegionId)>,
    waking: Vec<(RegionId, WakeReason, Moment)>,
    /// The last turn, if it left replicas waiting.
    last_turn: Option<Moment>,
}

impl WakeQueue {
    /// Requests a search through all sleeping replicas.
    pub fn search_again(&mut self) {
        self.is_outdated = true;
    }

    /// Returns the Region after which the search continues, or `None` if there is no search.
    pub fn cursor(&mut self) -> Option<RegionId> {
        if self.cursor.is_none() && std::mem::take(&mut self.is_outdated) {
            self.cursor = Some(RegionId(0));
        }
        self.cursor
    }

    /// Records that the search has reached `last`, or its end.
    pub fn searched(&mut self, last: Option<RegionId>) {
        self.cursor = last;
    }

    /// Queues a replica. For the same alarm, the most recently used one goes first.
    pub fn add(&mut self, region: RegionId, alarm: WakeReason, last_used: Moment) {
        self.waiting.insert((alarm, Reverse(last_used), region));
    }

    /// Frees the places of the replicas that are done, or have had `patience` to get there.
    pub fn settle(
        &mut self,
        now: Moment,
        (patience, neighbours): (Duration, usize),
        is_done: impl Fn(RegionId) -> bool,
    ) {
        let catch_up =
            CATCH_UP * u32::try_from(neighbours).unwrap_or(u32::MAX).saturating_sub(1).max(1);
        let delay = self.last_turn.take().map(|last| now.since(last).saturating_sub(LONGEST_TURN));
        for (_, _, since) in &mut self.waking {
            *since = since.after(delay.unwrap_or_default());
        }
        self.waking.retain(|(region, alarm, since)| match alarm {
            WakeReason::Follower => now.since(*since) < catch_up,
            _ => now.since(*since) < patience && !is_done(*region),
        });
    }

    /// Offers waiting replicas to `wake`, which returns whether they had to, until all places are
    /// taken or `limit` have been offered.
    pub fn admit(&mut self, now: Moment, limit: usize, mut wake: impl FnMut(RegionId) -> bool) {
        for _ in 0..limit {
            if self.waking.len() == MAX_WAKING {
                self.last_turn = Some(now).filter(|_| !self.waiting.is_empty());
                return;
            }
            let Some((alarm, _, region)) = self.waiting.pop_first() else { return };
            if wake(region) {
                self.waking.push((region, alarm, now));
            }
        }
    }

    /// Returns whether more replicas may have to wake.
    #[must_use]
    pub fn is_busy(&self) -> bool {
        self.is_outdated || self.cursor.is_some() || !self.waiting.is_empty()
    }
}

#[cfg(test)]
mod tests;
