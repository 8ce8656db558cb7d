//! Decides when a Store runs garbage collection. Pure; a dedicated worker does the actual work.
//!
//! Every GC safe point from PD is passed to the engine. A run starts when the safe point advances,
//! when the last run left work undone, and otherwise at long intervals, to pick up garbage that
//! compactions have exposed. After each run the Store waits for as long as the run took, so that it
//! spends at most half of its time on garbage collection.
//!
//! While the disk is low on space, the Store requests extra runs, which also reclaim deleted data.
use std::time::Duration;
use troupe_storage::engine::Collected;
use troupe_types::{Moment, Timestamp};

/// Timing of a Store's garbage collection.
#[derive(Clone, Copy, Debug)]
pub struct CollectOptions {
    /// Minimum delay between runs.
    pub min_interval: Duration,
    /// Run after this long even if the safe point has not advanced.
    pub max_interval: Duration,
}

/// Schedules garbage collection runs, one at a time.
#[derive(Debug)]
pub struct Collector {
    options: CollectOptions,
    /// The highest safe point received; 0 if none.
    safe_point: Timestamp,
    /// The safe point of the last completed run.
    collected: Timestamp,
    /// The safe point and start time of the current run.
    running: Option<(Timestamp, Moment)>,
    has_more: bool,
    /// Whether the current pass has removed records. It lasts until a run leaves no work undone.
    has_removed: bool,
    is_requested: bool,
    not_before: Moment,
    ended: Moment,
}

impl Collector {
    /// Creates a collector that stays idle until it receives a safe point.
    #[must_use]
    pub fn new(options: CollectOptions) -> Self {
        Self {
            options,
            safe_point: Timestamp::ZERO,
            collected: Timestamp::ZERO,
            running: None,
            has_more: false,
            has_removed: false,
            is_requested: false,
            not_before: Moment(0),
            ended: Moment(0),
        }
    }

    /// Records a safe point; a stale one is ignored.
    pub fn heard(&mut self, safe_point: Timestamp) {
        self.safe_point = self.safe_point.max(safe_point);
    }

    /// Requests a run, even if there is no safe point.
    pub fn request(&mut self) {
        self.is_requested = true;
    }

    /// Returns whether a run is due, and if so marks it as started.
    pub fn begin(&mut self, now: Moment) -> bool {
        let is_idle = self.running.is_none() && now >= self.not_before;
        let is_worth_it = self.is_requested
            || self.has_more
            || self.safe_point > self.collected
            || self.safe_point != Timestamp::ZERO
                && now.since(self.ended) >= self.options.max_interval;
        if !is_idle || !is_worth_it {
            return false;
        }
        self.is_requested = false;
        self.running = Some((self.safe_point, now));
        true
    }

    /// Records that the current run has finished. Returns whether it ends a pass that removed records.
    pub fn ended(&mut self, now: Moment, collected: Collected) -> bool {
        let Some((safe_point, since)) = self.running.take() else { return false };
        self.collected = safe_point;
        self.has_more = collected.has_more;
        self.has_removed |= collected.records > 0;
        self.ended = now;
        self.not_before = now.after(self.options.min_interval.max(now.since(since)));
        !self.has_more && std::mem::take(&mut self.has_removed)
    }
}

#[cfg(test)]
mod tests;
