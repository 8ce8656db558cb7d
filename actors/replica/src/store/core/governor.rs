//! Decides how much bulk writing a Store asks for. Pure; gateways enforce it.
//!
//! The engine's share falls as compactions fall behind, and is zero before RocksDB would slow everyone.
//!
//! The clients' share follows the latencies at this node's gateway. During bulk work, each request that
//! comes close to the tolerated latency lowers the share, and each other one raises it a little, so that
//! 0.5% of reads or of writes end up slow. Without clients there is no limit.
use std::time::Duration;
use troupe_runtime::observe::histogram::Counts;
use troupe_types::Moment;
use troupe_types::bulk::{Pace, Share};

/// Bulk work is slowed, and then stopped, at these percentages of the debt that stalls the engine.
const SLOW_DEBT: u64 = 50;
const STOP_DEBT: u64 = 80;
/// Beside clients, bulk work starts with two writes at once: one is built while the other is applied.
const FIRST_SHARE: Share = Share(2000);
/// The share that bulk work keeps even if clients are slow, as they may be for other reasons.
const MIN_SHARE: Share = Share(250);
/// Beside clients, the share stays below unlimited, because gateways then send smaller files.
const MAX_SHARE: Share = Share(15_000);
/// The default of `limits.bulk-latency`.
const DEFAULT_LATENCY: Duration = Duration::from_millis(50);
/// How many of a million requests may be slow. Half of what a p99 allows, since they come in bursts.
const SLOW_TARGET: u64 = 5_000;
/// In the same unit. With this much, a tick without slow requests raises the share by a quarter.
const INERTIA: u64 = 4 * SLOW_TARGET;
/// With more slow requests than this, the share drops at once.
const SLOW_ALARM: u64 = 50_000;
/// A tick with fewer requests says less about a percentile, and moves the share less.
const FULL_SAMPLE: u64 = 150;
/// Fewer requests per second are taken for housekeeping, such as that of an idle TiDB.
const MIN_RATE: u64 = 50;
/// The same limit if some request is in progress half of the time.
const MIN_BUSY_RATE: u64 = 10;
/// Bulk work has ended if no gateway has asked for this long.
const IDLE_AFTER: Duration = Duration::from_secs(3);

/// The latencies of reads and of writes.
pub(crate) type Latencies = [Counts; 2];

/// A Store's limits on bulk work.
#[derive(Debug)]
pub struct Governor {
    pace: Pace,
    ticked: Moment,
    totals: Latencies,
    /// The p99 that clients tolerate.
    latency: Duration,
    had_clients: bool,
    bulk_until: Moment,
}

impl Governor {
    pub(crate) fn new(now: Moment) -> Self {
        Self {
            pace: Pace::FULL,
            ticked: now,
            totals: Latencies::default(),
            latency: DEFAULT_LATENCY,
            had_clients: false,
            bulk_until: now,
        }
    }

    /// Sets the p99 that the node's clients tolerate during bulk work.
    pub const fn tolerate(&mut self, latency: Duration) {
        self.latency = latency;
    }

    /// Returns the limits on the bulk work that is running. There are none without such work.
    #[must_use]
    pub fn pace(&self) -> Pace {
        if self.ticked < self.bulk_until { self.pace } else { Pace::FULL }
    }

    /// Answers a gateway that has bulk work.
    pub(crate) fn ask(&mut self, now: Moment, debt_percent: u64) -> Pace {
        self.bulk_until = now.after(IDLE_AFTER);
        self.pace.engine = if debt_percent < SLOW_DEBT {
            Share::UNLIMITED
        } else {
            let room = STOP_DEBT.saturating_sub(debt_percent);
            Share((u64::from(Share::SERIAL.0) * room / (STOP_DEBT - SLOW_DEBT)) as u32)
        };
        self.pace
    }

    /// Takes the latencies since the node started. Call it about once a second.
    pub(crate) fn tick(&mut self, now: Moment, totals: Latencies) {
        let recent = [0, 1].map(|kind| totals[kind].since(&self.totals[kind]));
        let (all, elapsed_ms) =
            (recent[0].plus(&recent[1]), now.since(self.ticked).as_millis() as u64);
        let rate = all.total() * 1000 / elapsed_ms.max(1);
        // Clients that wait for each reply send less when they are slowed, but are still there.
        let are_waiting = all.sum_us / 1000 >= elapsed_ms / 2;
        let is_quiet = self.ticked >= self.bulk_until;
        let may_be_clients = if is_quiet { rate >= MIN_BUSY_RATE } else { self.had_clients };
        self.had_clients = rate >= MIN_RATE || (are_waiting && may_be_clients);
        (self.ticked, self.totals) = (now, totals);
        self.pace.clients = match (self.had_clients, is_quiet) {
            (true, true) => FIRST_SHARE,
            (true, false) => self.steer(&recent),
            (false, true) => Share::UNLIMITED,
            // Not all at once: the clients may only have been stuck for a tick.
            (false, false) => Share(self.pace.clients.0 * 8).clamp(Share::SERIAL, Share::UNLIMITED),
        };
    }

    fn steer(&self, [reads, writes]: &Latencies) -> Share {
        let share = self.pace.clients;
        let sample = reads.total().max(writes.total()).min(FULL_SAMPLE);
        let allowed = SLOW_TARGET * sample / FULL_SAMPLE;
        let next = match self.slow_per_million(reads).max(self.slow_per_million(writes)) {
            slow if slow > SLOW_ALARM => share.min(FIRST_SHARE).0 / 2,
            slow => (u64::from(share.0) * (INERTIA + allowed)).div_ceil(INERTIA + slow) as u32,
        };
        Share(next).clamp(MIN_SHARE, MAX_SHARE)
    }

    fn slow_per_million(&self, recent: &Counts) -> u64 {
        // The histogram may round this up by a quarter.
        let threshold_us = (self.latency * 4 / 5).as_micros() as u64;
        let slow = recent.total() - recent.below(threshold_us);
        slow * 1_000_000 / recent.total().max(FULL_SAMPLE)
    }
}

#[cfg(test)]
mod tests;
