//! The journal: the ids of the changes that a Store has applied recently, and the gaps in that knowledge.
//!
//! It is only a cache, because the engine has the same changes by key. It starts when a reader asks, and
//! stops once it has filled up unread.
use std::collections::{BTreeSet, VecDeque};
use std::ops::RangeInclusive;
use std::sync::Arc;
use troupe_types::changes::{ChangeId, Listing};
use troupe_types::{Footprint, Key, KeyRange, Timestamp};

const SEGMENT_BYTES: u64 = if cfg!(test) { 128 } else { 128 << 10 };
const MAX_SEGMENTS: usize = 256;
const MAX_GAPS: usize = 256;

/// Changes that were applied at about the same time, by key.
#[derive(Clone, Debug)]
struct Segment {
    ids: BTreeSet<(Key, Timestamp)>,
    times: RangeInclusive<Timestamp>,
    bytes: u64,
}

/// Keys that may have changes up to `until` that are not in the journal.
#[derive(Clone, Debug)]
struct Gap {
    number: u64,
    range: KeyRange,
    until: Option<Timestamp>,
}

/// The recent changes of all replicas on a Store. Readers take a clone, which is cheap, so that they do not block Apply.
#[derive(Clone, Debug, Default)]
pub struct Journal {
    is_running: bool,
    segments: VecDeque<Arc<Segment>>,
    /// The number of segments begun since the last read.
    unread: usize,
    /// Changes of any key up to this timestamp may have been forgotten.
    forgotten: Timestamp,
    gaps: VecDeque<Gap>,
    last_gap: u64,
}

impl Journal {
    /// Returns whether changes must be [noted](Self::note).
    #[must_use]
    pub fn is_running(&self) -> bool {
        self.is_running
    }

    /// Starts the journal, or keeps it running. If it returns a number, get a new timestamp from PD and
    /// pass both to [`Self::close_gaps`].
    pub fn keep_running(&mut self) -> Option<u64> {
        self.unread = 0;
        if !std::mem::replace(&mut self.is_running, true) {
            self.note_gap(KeyRange::default());
        }
        self.gaps.back().filter(|gap| gap.until.is_none()).map(|gap| gap.number)
    }

    /// Records that the gaps up to `number` hide no change above `ts`.
    pub fn close_gaps(&mut self, number: u64, ts: Timestamp) {
        for gap in self.gaps.iter_mut().filter(|gap| gap.number <= number) {
            gap.until.get_or_insert(ts);
        }
    }

    /// Records a change. Must be called before the change is visible in the engine.
    pub fn note(&mut self, id: ChangeId) {
        if self.unread > MAX_SEGMENTS {
            self.stop();
        }
        if !self.is_running {
            return;
        }
        if self.segments.back().is_none_or(|last| last.bytes >= SEGMENT_BYTES) {
            self.segments
                .push_back(Segment { ids: BTreeSet::new(), times: id.ts..=id.ts, bytes: 0 }.into());
            self.unread += 1;
        }
        if self.segments.len() > MAX_SEGMENTS
            && let Some(oldest) = self.segments.pop_front()
        {
            self.forgotten = self.forgotten.max(*oldest.times.end());
        }
        let last = self
            .segments
            .back_mut()
            .map(Arc::make_mut)
            .expect("invariant: there is a segment with room");
        last.bytes += id.footprint();
        last.times = id.ts.min(*last.times.start())..=id.ts.max(*last.times.end());
        last.ids.insert((id.key, id.ts));
    }

    /// Records that `range` is about to get earlier changes from a snapshot.
    pub fn note_gap(&mut self, range: KeyRange) {
        if self.gaps.len() == MAX_GAPS {
            match self.gaps.pop_front().and_then(|oldest| oldest.until) {
                Some(until) => self.forgotten = self.forgotten.max(until),
                None => self.stop(),
            }
        }
        if self.is_running {
            self.last_gap += 1;
            self.gaps.push_back(Gap { number: self.last_gap, range, until: None });
        }
    }

    fn stop(&mut self) {
        *self = Self { last_gap: self.last_gap, ..Self::default() };
    }

    /// Adds the changes in `range` to `listing`. Returns the parts of `range` that may have others.
    pub fn list(&self, range: &KeyRange, listing: &mut Listing) -> Vec<KeyRange> {
        let first = listing.window().start.ts;
        if !self.reaches(first) {
            return vec![range.clone()];
        }
        for segment in self.segments.iter().filter(|it| first <= *it.times.end()) {
            if *segment.times.start() <= listing.window().end.ts {
                let ids = segment.ids.range((range.start.clone(), Timestamp::ZERO)..);
                let ids =
                    ids.take_while(|(key, _)| range.contains(key)).filter(|(_, ts)| first <= *ts);
                ids.cloned().for_each(|(key, ts)| listing.add(ChangeId { ts, key }));
            }
        }
        self.gaps_in(range, first).collect()
    }

    /// Returns whether the journal has every change in `range` from `first` on.
    #[must_use]
    pub fn is_complete(&self, range: &KeyRange, first: Timestamp) -> bool {
        self.reaches(first) && self.gaps_in(range, first).next().is_none()
    }

    fn reaches(&self, first: Timestamp) -> bool {
        self.is_running && first > self.forgotten
    }

    fn gaps_in(&self, range: &KeyRange, first: Timestamp) -> impl Iterator<Item = KeyRange> {
        let gaps = self.gaps.iter().filter(move |gap| gap.until.is_none_or(|until| first <= until));
        gaps.filter_map(|gap| gap.range.intersect(range))
    }
}
