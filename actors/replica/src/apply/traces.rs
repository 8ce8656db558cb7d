//! Tracks, per Region, the traces that a round's entries belong to.
use std::collections::{BTreeMap, VecDeque};
use troupe_runtime::trace;
use troupe_types::{RegionId, TraceTags};

/// Trace tags of the current round and the next.
#[derive(Default)]
pub(super) struct RoundTraces {
    /// One item per message that carried entries, in arrival order.
    queued: Vec<(RegionId, TraceTags)>,
    in_flight: BTreeMap<RegionId, VecDeque<TraceTags>>,
}

impl RoundTraces {
    /// Records that the current message carries entries for `region`.
    pub(super) fn add(&mut self, region: RegionId) {
        self.queued.push((region, trace::current().tags));
    }

    /// Starts a round with everything queued and returns its traces.
    pub(super) fn begin_round(&mut self) -> TraceTags {
        let mut all = TraceTags::NONE;
        self.queued.iter().for_each(|(_, tags)| all.merge(tags));
        self.in_flight.clear();
        let is_traced = !all.is_empty();
        for (region, tags) in self.queued.drain(..).filter(|_| is_traced) {
            self.in_flight.entry(region).or_default().push_back(tags);
        }
        all
    }

    /// Returns the tags for the next reply to `region`'s peer about the finished round. Replies are
    /// matched to messages in order.
    pub(super) fn next_reply_tags(&mut self, region: RegionId) -> TraceTags {
        let Some(own) = self.in_flight.get_mut(&region) else { return TraceTags::NONE };
        let tags = if own.len() > 1 { own.pop_front() } else { own.front().cloned() };
        tags.map_or(TraceTags::NONE, |own| trace::current().tags.only(&own))
    }
}
