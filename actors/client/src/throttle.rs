//! A rate limit for background work that many requests may trigger.
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::time::Duration;
use troupe_types::Moment;

/// Rate-limits work per item. Maps each recent item to the time at which it is allowed again.
#[derive(Default)]
pub(crate) struct Throttle<T>(Mutex<BTreeMap<T, Moment>>);

impl<T: Clone + Ord> Throttle<T> {
    /// Returns whether work on `item` may start now. Admits up to `max_count` distinct items per `interval`.
    pub(crate) fn try_start(
        &self,
        item: &T,
        max_count: usize,
        interval: Duration,
        now: Moment,
    ) -> bool {
        let mut recent = self.0.lock();
        if recent.get(item).is_some_and(|until| *until > now) {
            return false;
        }
        recent.retain(|_, until| *until > now);
        let has_room = recent.len() < max_count;
        if has_room {
            recent.insert(item.clone(), now.after(interval));
        }
        has_room
    }

    /// Allows `item` again immediately.
    pub(crate) fn forget(&self, item: &T) {
        self.0.lock().remove(item);
    }
}
