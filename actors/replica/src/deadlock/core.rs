//! The wait-for graph. Pure.
//!
//! A reported wait would close a cycle if the holder is already waiting, directly or transitively,
//! for the waiter. Such a wait is rejected, and its transaction is the victim. When a lock changes
//! hands, only one of its waiters is reported immediately; cycles through the others are found by
//! the next full report, within a second. Ranks (`ranks.rs`) avoid most searches, and the rest
//! share a per-second budget, so long wait chains cannot monopolise the thread.
//!
//! Messages may arrive out of order, so the detector remembers ended waits (`ended.rs`) and ignores
//! stale reports of them.
use super::ended::EndedWaits;
use super::ranks::Ranks;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;
use troupe_types::txn::deadlock::{
    DeadlockRecord, DetectReply, DetectRequest, WaitChange, WaitEdge, WaitReport,
};
use troupe_types::{Key, Moment, StoreId, Timestamp, UnixMillis};

/// Number of recent deadlocks to keep.
pub const MAX_RECENT: usize = 64;
/// Maximum number of edges reported per deadlock. Longer cycles are truncated.
pub const MAX_CYCLE: usize = 16;
/// Transactions visited per search once the per-second budget is spent. Most cycles are shorter
/// than this, so one client's long chains cannot hide another client's deadlocks.
const SHORT_SEARCH: usize = 32;
/// Size of a wait in bytes, excluding its key.
const OVERHEAD: usize = 128;

/// Time and memory limits of a [`Detector`].
#[derive(Clone, Copy, Debug)]
pub struct DetectorOptions {
    /// How long a wait, or the end of a wait, is remembered after it was last reported.
    pub forget_after: Duration,
    /// Maximum total size of all waits. Further waits are not tracked, and any deadlocks among them
    /// are broken by wait timeouts.
    pub max_bytes: usize,
    /// Maximum number of ended waits to remember. The oldest are evicted first; at worst, this
    /// causes a false deadlock.
    pub max_ended: usize,
    /// Maximum number of transactions visited per search.
    pub max_steps: usize,
    /// Budget of visits per second, across all searches. Once it is spent, only short cycles are
    /// found; longer ones are found when their waits are reported again.
    pub steps_per_second: usize,
}

impl Default for DetectorOptions {
    fn default() -> Self {
        Self {
            forget_after: Duration::from_secs(5),
            max_bytes: 32 << 20,
            max_ended: 100_000,
            max_steps: 10_000,
            steps_per_second: 100_000,
        }
    }
}

/// Origin and arrival time of a report.
#[derive(Clone, Copy, Debug)]
pub(super) struct Stamp {
    pub(super) at: Moment,
    pub(super) store: StoreId,
    pub(super) number: u64,
}

impl Stamp {
    /// Returns whether the same Store sent this report after `other`.
    fn is_newer_than(&self, other: &Self) -> bool {
        self.store == other.store && self.number > other.number
    }
}

/// The waiters for one key. They share a holder, so a single report is enough when the lock on a
/// hot row changes hands.
#[derive(Debug)]
struct Queue {
    holder: Timestamp,
    holder_report: Stamp,
    waiters: BTreeMap<Timestamp, Stamp>,
}

/// Maintains the wait-for graph and finds cycles in it.
#[derive(Debug, Default)]
pub struct Detector {
    options: DetectorOptions,
    queues: BTreeMap<Key, Queue>,
    keys_by_waiter: BTreeMap<Timestamp, BTreeSet<Key>>,
    /// Total size of all waits.
    bytes: usize,
    ended: EndedWaits,
    recent: VecDeque<DeadlockRecord>,
    last_sweep: Moment,
    ranks: Ranks,
    /// Search steps taken since `second`.
    steps: usize,
    second: Moment,
}

fn size(key: &Key) -> usize {
    key.len() + OVERHEAD
}

impl Detector {
    /// Creates a detector with an empty graph.
    #[must_use]
    pub fn new(options: DetectorOptions) -> Self {
        Self { options, ..Self::default() }
    }

    /// Handles `request`. `at` is the wall-clock time to record with any deadlock.
    pub fn step(&mut self, now: Moment, at: UnixMillis, request: DetectRequest) -> DetectReply {
        self.sweep(now);
        if now.since(self.second) >= Duration::from_secs(1) {
            (self.steps, self.second) = (0, now);
        }
        match request {
            DetectRequest::Report(WaitReport { changes, store, number }) => {
                let stamp = Stamp { at: now, store, number };
                let mut cycles = Vec::new();
                for change in changes {
                    match change {
                        WaitChange::Waiting(edge) => cycles.extend(self.on_waiting(edge, stamp)),
                        WaitChange::Ended { waiter, key } => self.on_ended(waiter, &key, &stamp),
                    }
                }
                for cycle in &cycles {
                    self.record(DeadlockRecord {
                        at,
                        victim: cycle[0].waiter,
                        cycle: cycle.clone(),
                    });
                }
                DetectReply::Deadlocks(cycles)
            }
            DetectRequest::List => {
                let recent = self.recent.iter().cloned().collect();
                DetectReply::Waits { edges: self.edges(now), recent }
            }
        }
    }

    /// Adds a wait to the graph, or returns the cycle it would close.
    fn on_waiting(&mut self, mut edge: WaitEdge, stamp: Stamp) -> Option<Vec<WaitEdge>> {
        if edge.waiter == edge.holder || self.is_outdated(&edge, &stamp) {
            return None;
        }
        edge.holder = self.update_holder(&edge, stamp);
        let (waiter, holder) = (edge.waiter, edge.holder);
        if !self.ranks.ranks_below(stamp.at, waiter, holder) {
            let has_budget = self.steps < self.options.steps_per_second;
            let max_visits = if has_budget { self.options.max_steps } else { SHORT_SEARCH };
            let mut reached = BTreeSet::new();
            if let Some(mut cycle) = self.path(stamp.at, (holder, waiter), max_visits, &mut reached)
            {
                self.remove(waiter, &edge.key);
                cycle.insert(0, edge);
                if cycle.len() > MAX_CYCLE {
                    // The last edge names the lock that the victim must give up.
                    cycle.drain(MAX_CYCLE - 1..cycle.len() - 1);
                }
                return Some(cycle);
            }
            if has_budget {
                self.ranks.raise(waiter, holder, &reached);
            }
        }
        self.note(&edge, stamp);
        None
    }

    fn on_ended(&mut self, waiter: Timestamp, key: &Key, stamp: &Stamp) {
        self.ended.add(waiter, key, stamp, &self.options);
        // If another Store reported the wait, the leader has moved and the transaction waits there.
        let known = self.last_report(waiter, key);
        if known.is_some_and(|known| known.store == stamp.store && !known.is_newer_than(stamp)) {
            self.remove(waiter, key);
        }
    }

    /// Returns whether a newer report of this wait, or of its end, has already arrived.
    fn is_outdated(&self, edge: &WaitEdge, stamp: &Stamp) -> bool {
        let known = self.last_report(edge.waiter, &edge.key);
        known.is_some_and(|known| known.is_newer_than(stamp))
            || self.ended.is_over(edge.waiter, &edge.key, stamp)
    }

    /// Updates the key's holder from `edge`, unless a newer report set it. Returns the holder.
    fn update_holder(&mut self, edge: &WaitEdge, stamp: Stamp) -> Timestamp {
        let Some(queue) = self.queues.get_mut(&edge.key) else { return edge.holder };
        if !queue.holder_report.is_newer_than(&stamp) {
            (queue.holder, queue.holder_report) = (edge.holder, stamp);
        }
        queue.holder
    }

    fn last_report(&self, waiter: Timestamp, key: &Key) -> Option<Stamp> {
        self.queues.get(key)?.waiters.get(&waiter).copied()
    }

    fn note(&mut self, edge: &WaitEdge, stamp: Stamp) {
        let WaitEdge { waiter, holder, key } = edge;
        if self.last_report(*waiter, key).is_none() {
            if self.bytes + size(key) > self.options.max_bytes {
                return;
            }
            self.bytes += size(key);
            self.keys_by_waiter.entry(*waiter).or_default().insert(key.clone());
        }
        let new = || Queue { holder: *holder, holder_report: stamp, waiters: BTreeMap::new() };
        let queue = self.queues.entry(key.clone()).or_insert_with(new);
        queue.waiters.insert(*waiter, stamp);
    }

    fn remove(&mut self, waiter: Timestamp, key: &Key) {
        let Some(queue) = self.queues.get_mut(key) else { return };
        if queue.waiters.remove(&waiter).is_none() {
            return;
        }
        if queue.waiters.is_empty() {
            self.queues.remove(key);
        }
        self.bytes -= size(key);
        if let Some(keys) = self.keys_by_waiter.get_mut(&waiter) {
            keys.remove(key);
            if keys.is_empty() {
                self.keys_by_waiter.remove(&waiter);
            }
        }
    }

    /// Returns the unexpired outgoing edges of `waiter`.
    fn waits_of(&self, now: Moment, waiter: Timestamp) -> impl Iterator<Item = WaitEdge> {
        self.keys_by_waiter.get(&waiter).into_iter().flatten().filter_map(move |key| {
            let queue = self.queues.get(key)?;
            let is_fresh = self.is_fresh(now, queue.waiters.get(&waiter)?);
            is_fresh.then(|| WaitEdge { waiter, holder: queue.holder, key: key.clone() })
        })
    }

    /// Finds the shortest wait chain from `from` to `to`, visiting at most `max_visits` transactions. If
    /// there is none, `seen` holds the transactions reached from `from`.
    fn path(
        &mut self,
        now: Moment,
        (from, to): (Timestamp, Timestamp),
        max_visits: usize,
        seen: &mut BTreeSet<Timestamp>,
    ) -> Option<Vec<WaitEdge>> {
        let mut reached: BTreeMap<Timestamp, WaitEdge> = BTreeMap::new();
        seen.insert(from);
        let mut next = VecDeque::from([from]);
        while let Some(waiter) = next.pop_front().filter(|_| seen.len() <= max_visits) {
            self.steps += 1;
            for edge in self.waits_of(now, waiter) {
                let holder = edge.holder;
                if !seen.insert(holder) {
                    continue;
                }
                reached.insert(holder, edge);
                if holder == to {
                    return Some(walk_back(&reached, from, to));
                }
                next.push_back(holder);
            }
        }
        None
    }

    fn is_fresh(&self, now: Moment, stamp: &Stamp) -> bool {
        now.since(stamp.at) < self.options.forget_after
    }

    /// Periodically removes waits that are no longer being reported.
    fn sweep(&mut self, now: Moment) {
        if now.since(self.last_sweep) < self.options.forget_after {
            return;
        }
        self.ranks.forget_before(self.last_sweep);
        self.last_sweep = now;
        let mut old = Vec::new();
        for (key, queue) in &self.queues {
            let waiters = queue.waiters.iter().filter(|(_, stamp)| !self.is_fresh(now, stamp));
            old.extend(waiters.map(|(waiter, _)| (*waiter, key.clone())));
        }
        for (waiter, key) in old {
            self.remove(waiter, &key);
        }
    }

    fn record(&mut self, record: DeadlockRecord) {
        if self.recent.len() == MAX_RECENT {
            self.recent.pop_front();
        }
        self.recent.push_back(record);
    }

    fn edges(&self, now: Moment) -> Vec<WaitEdge> {
        self.keys_by_waiter.keys().flat_map(|waiter| self.waits_of(now, *waiter)).collect()
    }
}

/// Rebuilds the chain from `from` to `to`. `reached` maps each transaction to its incoming edge.
fn walk_back(
    reached: &BTreeMap<Timestamp, WaitEdge>,
    from: Timestamp,
    to: Timestamp,
) -> Vec<WaitEdge> {
    let mut chain = VecDeque::new();
    let mut at = to;
    while let Some(edge) = reached.get(&at).filter(|_| at != from) {
        chain.push_front(edge.clone());
        at = edge.waiter;
    }
    chain.into()
}
