//! Schedules the scans for expired raw values in each Region of a Store.
//!
//! Apply notes each expiring value, and the Store scans the Region when one is due. If the scan
//! finds that no remaining value expires, Apply records that with its next write.
//!
//! The Store therefore scans a Region only when there is something to remove. A scan reads all of
//! the Region's raw rows, so the next one waits for [`MIN_SCAN_INTERVAL`] or ten times the scan's duration,
//! whichever is longer, regardless of new writes. Otherwise values with a one-second TTL would
//! cause back-to-back scans.
//!
//! The record is a row in the engine (see [`troupe_storage::region_state::may_expire`]). Without
//! it, every restart would scan all raw rows.
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use troupe_types::{RegionId, UnixMillis, to_millis};

/// How long an expired value is kept, so that a node with a slow clock can still read it.
pub const GRACE: Duration = Duration::from_secs(60);
/// Minimum interval between two scans of a Region.
pub const MIN_SCAN_INTERVAL: Duration = Duration::from_secs(60);
/// Minimum interval between two scans, as a multiple of the last scan's duration.
const SCAN_INTERVAL_FACTOR: u32 = 10;

/// The result of scanning a Region.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ExpiryScanResult {
    /// The next value expires at this time.
    NextExpiry(UnixMillis),
    NoneExpire,
    /// The scan stopped early.
    Incomplete,
}

/// Tracks when each Region is due for a scan. Shared between threads.
#[derive(Debug, Default)]
pub struct ExpirySchedule(Mutex<Known>);

/// Invariant: `by_time` holds [`Due::at`] of each Region that has one.
#[derive(Debug, Default)]
struct Known {
    regions: BTreeMap<RegionId, Due>,
    by_time: BTreeSet<(UnixMillis, RegionId)>,
    /// The time of the last call to [`ExpirySchedule::take_due`].
    last_asked: UnixMillis,
}

#[derive(Clone, Copy, Debug, Default)]
struct Due {
    /// The earliest time at which a value can be removed, if any.
    first: Option<UnixMillis>,
    not_before: UnixMillis,
    /// A scan found no expiring values. Cleared when Apply records that or stores such a value.
    none_to_record: bool,
}

impl Due {
    fn at(&self) -> Option<UnixMillis> {
        self.first.map(|first| first.max(self.not_before))
    }
}

impl ExpirySchedule {
    /// Records that `region` holds a value that expires at `expires_at`.
    pub fn note(&self, region: RegionId, expires_at: UnixMillis) {
        self.0.lock().schedule(region, later(expires_at, GRACE));
    }

    /// Schedules a scan of `region` because its contents are unknown.
    pub fn note_unknown(&self, region: RegionId) {
        self.0.lock().schedule(region, UnixMillis(0));
    }

    /// Removes `region` from the schedule.
    pub fn forget(&self, region: RegionId) {
        let mut known = self.0.lock();
        known.update(region, |due| due.first = None);
        known.regions.remove(&region);
    }

    /// Takes the most overdue Region at `now`. The caller must scan the rows as of this call or
    /// later, and report what remains.
    pub fn take_due(&self, now: UnixMillis) -> Option<RegionId> {
        let mut known = self.0.lock();
        known.follow_clock(now);
        let (at, region) = known.by_time.first().copied()?;
        if at > now {
            return None;
        }
        known.update(region, |due| {
            *due = Due { not_before: later(now, MIN_SCAN_INTERVAL), ..Due::default() }
        });
        Some(region)
    }

    /// Records that a scan of `region` finished at `now` after running for `took`.
    pub fn finish_scan(
        &self,
        region: RegionId,
        now: UnixMillis,
        took: Duration,
        result: ExpiryScanResult,
    ) {
        let rest = MIN_SCAN_INTERVAL.max(took.saturating_mul(SCAN_INTERVAL_FACTOR));
        let mut known = self.0.lock();
        known.update(region, |due| due.not_before = later(now, rest));
        match result {
            ExpiryScanResult::NextExpiry(at) => known.schedule(region, later(at, GRACE)),
            ExpiryScanResult::NoneExpire => {
                known.update(region, |due| due.none_to_record = due.first.is_none());
            }
            ExpiryScanResult::Incomplete => known.schedule(region, UnixMillis(0)),
        }
    }

    /// Returns `true`, once, if Apply must record that no value in `region` expires. Apply calls
    /// this between writes, when it has noted every expiring value stored so far.
    pub fn take_none_expire(&self, region: RegionId) -> bool {
        let mut known = self.0.lock();
        known.regions.get_mut(&region).is_some_and(|due| std::mem::take(&mut due.none_to_record))
    }
}

impl Known {
    /// Ends all pauses between scans if the clock has been set back. They might last for years.
    fn follow_clock(&mut self, now: UnixMillis) {
        if later(now, MIN_SCAN_INTERVAL) < std::mem::replace(&mut self.last_asked, now) {
            for region in self.regions.keys().copied().collect::<Vec<_>>() {
                self.update(region, |due| due.not_before = now);
            }
        }
    }

    fn schedule(&mut self, region: RegionId, at: UnixMillis) {
        self.update(region, |due| {
            due.first = Some(due.first.map_or(at, |first| first.min(at)));
            due.none_to_record = false;
        });
    }

    fn update(&mut self, region: RegionId, change: impl FnOnce(&mut Due)) {
        let due = self.regions.entry(region).or_default();
        let before = due.at();
        change(due);
        let after = due.at();
        if let Some(at) = before {
            self.by_time.remove(&(at, region));
        }
        if let Some(at) = after {
            self.by_time.insert((at, region));
        }
    }
}

/// Returns `time + by`, saturating on overflow.
pub(crate) fn later(time: UnixMillis, by: Duration) -> UnixMillis {
    UnixMillis(time.get().saturating_add(to_millis(by)))
}

#[cfg(test)]
mod tests;
