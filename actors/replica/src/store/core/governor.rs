//! Decides how much bulk writing a Store asks for. Pure; gateways enforce it.
//!
//! The engine's share falls as compactions fall behind, and is zero before RocksDB would slow everyone.
//!
//! The clients' share follows the latencies at this node's gateway. While no bulk work runs, the governor
//! learns their quiet p99. During bulk work, each request that takes much longer lowers the share, and each
//! other one raises it a little, so that 0.8% of reads or of writes end up slow. Without clients there is no limit.
use std::collections::VecDeque;
use std::time::Duration;
use troupe_runtime::observe::histogram::Counts;
use troupe_types::Moment;
use troupe_types::bulk::{Pace, Share};

/// Bulk work is slowed, and then stopped, at these percentages of the debt that stalls the engine.
const SLOW_DEBT: u64 = 50;
const STOP_DEBT: u64 = 80;
/// The share at which bulk work starts beside clients, and the one that it always keeps.
const FIRST_SHARE: Share = Share(200);
const MIN_SHARE: Share = Share(30);
/// A request is slow if it takes twice the quiet p99 plus this. Any busy thread causes shorter delays,
/// and they vanish in a client's round trip.
const JITTER_US: u64 = 1000;
/// How many of a million requests may be slow.
const SLOW_TARGET: u64 = 8_000;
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
/// The quiet p99 is that of the latest ticks, if they had enough requests.
const QUIET_TICKS: usize = 10;
const MIN_QUIET_REQUESTS: u64 = 20;
/// Bulk work has ended if no gateway has asked for this long.
const IDLE_AFTER: Duration = Duration::from_secs(3);
/// If the quiet p99 is unknown or out of reach, bulk work pauses so that it can be measured.
const PAUSE_TICKS: u8 = 3;
const PAUSE_INTERVAL: Duration = Duration::from_secs(60);
const MAX_FUTILE_TICKS: u8 = 10;

/// The latencies of reads and of writes.
pub(crate) type Latencies = [Counts; 2];

/// A Store's limits on bulk work.
#[derive(Debug)]
pub struct Governor {
    pace: Pace,
    ticked: Moment,
    totals: Latencies,
    quiet: VecDeque<Latencies>,
    had_clients: bool,
    bulk_until: Moment,
    /// Consecutive ticks in which clients were slow even at [`MIN_SHARE`].
    futile_ticks: u8,
    pause_ticks: u8,
    next_pause: Moment,
}

impl Governor {
    pub(crate) fn new(now: Moment) -> Self {
        Self {
            pace: Pace::FULL,
            ticked: now,
            totals: Latencies::default(),
            quiet: VecDeque::new(),
            had_clients: false,
            bulk_until: now,
            futile_ticks: 0,
            pause_ticks: 0,
            next_pause: now,
        }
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
        self.pace.clients = if is_quiet || self.pause_ticks > 0 {
            self.learn(recent)
        } else if self.had_clients {
            self.steer(&recent)
        } else {
            // Not all at once: the clients may only have been stuck for a tick.
            Share(self.pace.clients.0 * 8).clamp(Share::SERIAL, Share::UNLIMITED)
        };
    }

    fn learn(&mut self, recent: Latencies) -> Share {
        if self.pause_ticks == PAUSE_TICKS {
            // Bulk writes were still in flight.
            self.quiet.clear();
        } else {
            self.quiet.push_front(recent);
            self.quiet.truncate(QUIET_TICKS);
        }
        self.pause_ticks = self.pause_ticks.saturating_sub(1);
        match (self.pause_ticks, self.had_clients) {
            (0, true) => FIRST_SHARE,
            (0, false) => Share::UNLIMITED,
            _ => Share::NONE,
        }
    }

    fn steer(&mut self, recent: &Latencies) -> Share {
        let slow = [0, 1].map(|kind| self.slow_per_million(kind, &recent[kind]));
        let is_unknown =
            (0..2).any(|kind| slow[kind].is_none() && recent[kind].total() >= MIN_QUIET_REQUESTS);
        let share = self.pace.clients;
        let sample = recent[0].total().max(recent[1].total()).min(FULL_SAMPLE);
        let allowed = SLOW_TARGET * sample / FULL_SAMPLE;
        let next = Share(match slow.into_iter().flatten().max().unwrap_or_default() {
            slow if slow > SLOW_ALARM => share.min(Share::SERIAL).0 / 4,
            slow => (u64::from(share.0) * (INERTIA + allowed)).div_ceil(INERTIA + slow) as u32,
        });
        self.futile_ticks = if next < MIN_SHARE { self.futile_ticks.saturating_add(1) } else { 0 };
        if (is_unknown || self.futile_ticks >= MAX_FUTILE_TICKS) && self.ticked >= self.next_pause {
            (self.pause_ticks, self.next_pause) = (PAUSE_TICKS, self.ticked.after(PAUSE_INTERVAL));
            return Share::NONE;
        }
        next.clamp(MIN_SHARE, Share::UNLIMITED)
    }

    /// Returns how many of a million `recent` requests were slow, if the quiet p99 is known.
    fn slow_per_million(&self, kind: usize, recent: &Counts) -> Option<u64> {
        let quiet = self.quiet.iter().fold(Counts::default(), |sum, it| sum.plus(&it[kind]));
        let p99 = quiet.percentile_us(99).filter(|_| quiet.total() >= MIN_QUIET_REQUESTS)?;
        let slow = recent.total() - recent.below(2 * p99 + JITTER_US);
        Some(slow * 1_000_000 / recent.total().max(FULL_SAMPLE))
    }
}

#[cfg(test)]
mod tests;
