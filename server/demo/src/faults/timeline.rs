//! What has happened in the demo, and what its clients have seen of it.
use super::api::{TimelineEvent, TimelineLane, TimelinePoint};
use std::collections::VecDeque;
use troupe_http_api::json::txn::when::WallTime;
use troupe_types::UnixMillis;

pub(super) const STEP_MS: u64 = 500;
/// How far back a page can look.
const SHOWN_MS: u64 = 300_000;
const MAX_EVENTS: usize = 2000;

#[derive(Default)]
pub(super) struct Timeline {
    events: VecDeque<TimelineEvent>,
    points: VecDeque<TimelinePoint>,
}

/// Returns an event without a time.
pub(super) fn event(lane: TimelineLane, trouble: bool, text: String) -> TimelineEvent {
    TimelineEvent { at_ms: 0, lane, trouble, text }
}

impl Timeline {
    pub(super) fn add(&mut self, event: TimelineEvent, now: UnixMillis) {
        if self.events.len() == MAX_EVENTS {
            self.events.pop_front();
        }
        self.events.push_back(TimelineEvent { at_ms: now.get(), ..event });
    }

    pub(super) fn count(&mut self, new: TimelinePoint, now: UnixMillis) {
        let at_ms = now.get() / STEP_MS * STEP_MS;
        match self.points.back_mut().filter(|last| last.at_ms == at_ms) {
            Some(last) => {
                last.requests += new.requests;
                last.errors += new.errors;
                last.slowest_us = last.slowest_us.max(new.slowest_us);
            }
            None if new == TimelinePoint::default() => {}
            None => self.points.push_back(TimelinePoint { at_ms, ..new }),
        }
        while self.points.pop_front_if(|first| first.at_ms + SHOWN_MS < at_ms).is_some() {}
    }

    pub(super) fn recent(&self, now: UnixMillis) -> (Vec<TimelineEvent>, Vec<TimelinePoint>) {
        let is_recent = |at_ms: u64| at_ms + SHOWN_MS >= now.get();
        let events = self.events.iter().filter(|it| is_recent(it.at_ms)).cloned().collect();
        (events, self.points.iter().filter(|it| is_recent(it.at_ms)).copied().collect())
    }

    pub(super) fn as_text(&self) -> String {
        let line = |it: &TimelineEvent| format!("{} {}\n", WallTime(UnixMillis(it.at_ms)), it.text);
        self.events.iter().map(line).collect()
    }
}
