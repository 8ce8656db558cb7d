//! Scores how slow a Store's disk is, from the time that the Raft log's syncs take.
//!
//! Each sample, about a second apart, moves the score halfway towards the share of sync time that was
//! spent in slow syncs. One hiccup therefore cannot reach
//! [`SLOW_SCORE`](troupe_types::pd::schedule::SLOW_SCORE), but three slow seconds in a row do.
use parking_lot::Mutex;
use std::time::Duration;
use troupe_types::Moment;

/// A sync is slow if it takes longer than this, plus the time to write its bytes at `MIN_RATE`.
const SLOW_SYNC: Duration = Duration::from_millis(100);
/// Bytes per second.
const MIN_RATE: u64 = 20 << 20;

#[derive(Debug, Default)]
struct Syncs {
    /// When the sync in progress began, and when it becomes slow.
    running: Option<(Moment, Moment)>,
    sampled: Moment,
    /// Time spent in syncs since the last sample, and in slow ones.
    total: Duration,
    slow: Duration,
    score: u8,
}

impl Syncs {
    fn count(&mut self, (began, slow_from): (Moment, Moment), now: Moment) {
        let time = now.since(began.max(self.sampled));
        self.total += time;
        self.slow += time * u32::from(now > slow_from);
    }
}

/// The sync times of one Store, shared between its log thread and its actor.
#[derive(Debug, Default)]
pub struct SlowDisk(Mutex<Syncs>);

impl SlowDisk {
    /// Records the start of a sync of `bytes`.
    pub fn begin(&self, bytes: u64, now: Moment) {
        let allowed = SLOW_SYNC + Duration::from_millis(bytes.saturating_mul(1000) / MIN_RATE);
        self.0.lock().running = Some((now, now.after(allowed)));
    }

    /// Records the end of that sync.
    pub fn end(&self, now: Moment) {
        let mut syncs = self.0.lock();
        if let Some(sync) = syncs.running.take() {
            syncs.count(sync, now);
        }
    }

    /// Updates and returns the score, from 0 to 100. Without syncs, it decays slowly.
    pub fn sample(&self, now: Moment) -> u8 {
        let mut syncs = self.0.lock();
        if let Some(sync) = syncs.running.filter(|(_, slow_from)| now > *slow_from) {
            syncs.count(sync, now);
        }
        let share = (syncs.slow.as_micros() * 100).checked_div(syncs.total.as_micros());
        let score = match share.and_then(|share| u8::try_from(share).ok()) {
            Some(share) => syncs.score.midpoint(share),
            None => syncs.score - syncs.score.div_ceil(8),
        };
        *syncs = Syncs { running: syncs.running, sampled: now, score, ..Syncs::default() };
        score
    }
}

#[cfg(test)]
mod tests;
