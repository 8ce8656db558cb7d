//! Decides in which order and how fast sleeping replicas wake. Pure.
//!
//! When a Store dies, tens of thousands of Regions need an election. Starting them all at once
//! would exhaust memory and time them all out, so only a few hundred are under way at any time.
use crate::region_peer::core::sleep::WakeReason;
use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::time::Duration;
use troupe_types::{Moment, RegionId};

/// Maximum number of replicas woken for elections, and again of leaders woken for their followers.
pub const MAX_WAKING: usize = 256;

/// Maximum number of elections that began within [`RECENT`]. That many saturate a core, and more would
/// only take memory and delay requests. Older ones are usually waiting for a link or a timer.
pub const MAX_RECENT_ELECTIONS: usize = 48;
const RECENT: Duration = Duration::from_millis(160);

/// How long a leader that was woken for a follower holds its place, per other Store. The rate at
/// which a returning Store's replicas wake then does not depend on the size of the cluster.
const CATCH_UP: Duration = Duration::from_millis(100);

/// Maximum time that a leader holds its place while its follower catches up.
pub const LONGEST_CATCH_UP: Duration = Duration::from_secs(600);

/// The most time that counts between two turns. Longer gaps show that the node is overloaded, and
/// waking more replicas because the others are slow would make them slower still.
const LONGEST_TURN: Duration = Duration::from_millis(20);

/// How far a woken replica has come.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stage {
    /// It is still asleep, or has no leader yet.
    Waking,
    /// It leads, and a follower lacks entries.
    OwesEntries,
    Done,
}

/// The replicas that must wake, and the search for more.
#[derive(Debug)]
pub struct WakeQueue {
    /// The number of places in each lane.
    places: usize,
    /// The last Region that the search has looked at.
    cursor: Option<RegionId>,
    /// Support has changed since the search began, so another must follow.
    is_outdated: bool,
    elections: Lane,
    /// Leaders woken for a lagging follower. Catching up can take hours and must not delay elections.
    catch_ups: Lane,
    /// Leaders that join `catch_ups` once all those in it have had their turn.
    postponed: BTreeSet<RegionId>,
    /// The last turn, if it left replicas waiting.
    last_turn: Option<Moment>,
}

#[derive(Debug, Default)]
struct Lane {
    waiting: BTreeSet<(WakeReason, Reverse<Moment>, RegionId)>,
    /// The replicas that have a place, and since when.
    waking: Vec<(RegionId, Moment)>,
}

impl WakeQueue {
    /// Creates an empty queue.
    #[must_use]
    pub fn new(places: usize) -> Self {
        let (elections, catch_ups, postponed) = Default::default();
        Self {
            places,
            cursor: None,
            is_outdated: false,
            elections,
            catch_ups,
            postponed,
            last_turn: None,
        }
    }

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
        let is_catch_up = alarm == WakeReason::Follower;
        let lane = if is_catch_up { &mut self.catch_ups } else { &mut self.elections };
        lane.waiting.insert((alarm, Reverse(last_used), region));
    }

    /// Queues a leader that has fallen asleep while it owes a snapshot, behind all others.
    pub fn postpone(&mut self, region: RegionId) {
        self.postponed.insert(region);
    }

    /// Frees the places of the replicas that have a leader, or have had `patience` to find one, and
    /// of the leaders that have had their turn and owe no entries.
    pub fn settle(
        &mut self,
        now: Moment,
        (patience, neighbours): (Duration, usize),
        stage: impl Fn(RegionId) -> Stage,
    ) {
        let catch_up =
            CATCH_UP * u32::try_from(neighbours).unwrap_or(u32::MAX).saturating_sub(1).max(1);
        let delay = self.last_turn.take().map(|last| now.since(last).saturating_sub(LONGEST_TURN));
        for (_, since) in self.elections.waking.iter_mut().chain(&mut self.catch_ups.waking) {
            *since = since.after(delay.unwrap_or_default());
        }
        self.elections.waking.retain(|(region, since)| {
            now.since(*since) < patience && stage(*region) == Stage::Waking
        });
        self.catch_ups.waking.retain(|(region, since)| {
            let held = now.since(*since);
            held < catch_up || held < LONGEST_CATCH_UP && stage(*region) == Stage::OwesEntries
        });
    }

    /// Offers waiting replicas to `wake`, which returns whether they had to, until all places are
    /// taken or `limit` of each kind have been offered.
    pub fn admit(&mut self, now: Moment, limit: usize, mut wake: impl FnMut(RegionId) -> bool) {
        if self.catch_ups.waiting.is_empty() {
            for region in std::mem::take(&mut self.postponed) {
                self.add(region, WakeReason::Follower, Moment(0));
            }
        }
        let older = self.elections.waking.iter().filter(|it| now.since(it.1) >= RECENT).count();
        let elections = (&mut self.elections, self.places.min(older + MAX_RECENT_ELECTIONS));
        for (lane, places) in [elections, (&mut self.catch_ups, self.places)] {
            for _ in 0..limit {
                if lane.waking.len() >= places {
                    break;
                }
                let Some((_, _, region)) = lane.waiting.pop_first() else { break };
                if wake(region) {
                    lane.waking.push((region, now));
                }
            }
            if !lane.waiting.is_empty() {
                self.last_turn = Some(now);
            }
        }
    }

    /// Returns whether more replicas may have to wake to find a leader.
    #[must_use]
    pub fn is_electing(&self) -> bool {
        self.is_outdated || self.cursor.is_some() || !self.elections.waiting.is_empty()
    }

    /// Returns whether more replicas may have to wake.
    #[must_use]
    pub fn is_busy(&self) -> bool {
        self.is_electing() || !self.catch_ups.waiting.is_empty() || !self.postponed.is_empty()
    }
}

#[cfg(test)]
mod tests;
