//! Remembers dropped ranges until the safe point has passed them, and keeps drops away from
//! secondary indexes and from the history that a barrier protects.
use super::rows::{drop_key, put};
use super::serving::Serving;
use troupe_types::key::prefix_end;
use troupe_types::pd::drops::{DropMark, DropReply, DropRequest, droppable};
use troupe_types::pd::indexes::{IndexState, Upkeep};
use troupe_types::version::Feature;
use troupe_types::{KeyRange, Timestamp, UnixMillis};

/// Beyond these limits, marks are widened. A reader may then start over needlessly, but misses nothing.
pub(super) const MAX_MARKS: usize = 1024;
const MAX_BOUND_BYTES: usize = 256;

impl Serving {
    pub(super) fn on_drop_request(&mut self, request: DropRequest, now: UnixMillis) -> DropReply {
        let mark = match request {
            DropRequest::After { ts, within } => {
                let marks = self.state.drops.values();
                let later = marks.filter(|it| it.until > ts && !it.is_given_up());
                return DropReply::Ranges(
                    later.filter_map(|it| it.range.intersect(&within)).collect(),
                );
            }
            DropRequest::Marks { within } => {
                let overlaps = |it: &&DropMark| it.range.intersect(&within).is_some();
                return DropReply::Marks(
                    self.state.drops.values().filter(overlaps).cloned().collect(),
                );
            }
            DropRequest::Begin { mark, .. } if self.state.drops.contains_key(&mark.id) => {
                return DropReply::Recorded;
            }
            DropRequest::Begin { mark, .. }
                if self.is_indexed(&mark.range) || self.holds_drops(now) =>
            {
                return DropReply::Indexed;
            }
            DropRequest::Begin { mark, yields: true }
                if self.running_drops(now).any(|it| it.covers(&mark.range)) =>
            {
                return DropReply::Running;
            }
            DropRequest::Begin { mark, .. } | DropRequest::End(mark) => mark,
        };
        let now_ms = self.tso.reached_ms(now);
        self.store_mark(mark, now_ms);
        self.trim_marks(now_ms);
        DropReply::Recorded
    }

    /// Records that `range` has been lost with its history.
    pub(super) fn mark_given_up(&mut self, range: &KeyRange, now: UnixMillis) {
        let is_understood = self.state.cluster_version().allows(Feature::DropTimes);
        let Some(range) = range.intersect(&droppable()).filter(|_| is_understood) else { return };
        let mut at = Timestamp::compose(self.tso.reached_ms(now), 0);
        while self.state.drops.contains_key(&at) {
            at = at.next();
        }
        self.on_drop_request(DropRequest::End(DropMark::given_up(range, at)), now);
    }

    /// Returns the ranges in which rows may still vanish.
    pub(super) fn running_drops(&self, now: UnixMillis) -> impl Iterator<Item = &KeyRange> {
        let now_ms = self.tso.reached_ms(now);
        self.state
            .drops
            .values()
            .filter(move |it| it.until.physical_ms() > now_ms)
            .map(|it| &it.range)
    }

    fn is_indexed(&self, range: &KeyRange) -> bool {
        let mut indexes = self.state.catalog.indexes.iter();
        indexes.any(|it| {
            (it.state.upkeep() != Upkeep::None || it.state == IndexState::Placing)
                && it.documents().intersect(range).is_some()
        })
    }

    fn store_mark(&mut self, mut mark: DropMark, now_ms: u64) {
        mark.range.start.truncate(MAX_BOUND_BYTES);
        if mark.range.end.len() > MAX_BOUND_BYTES {
            mark.range.end = prefix_end(&mark.range.end[..MAX_BOUND_BYTES]);
        }
        // A mark that has ended may have absorbed another, so a late `End` must not narrow it.
        if let Some(old) =
            self.state.drops.get(&mark.id).filter(|it| it.until.physical_ms() <= now_ms)
        {
            mark = merged(old, &mark);
        }
        self.writer.stage(put(drop_key(mark.id), &mark));
        self.state.drops.insert(mark.id, mark);
    }

    fn trim_marks(&mut self, now_ms: u64) {
        let safe_point = self.state.gc.gc_safe_point;
        self.state.drops.retain(|id, mark| {
            if mark.until <= safe_point {
                self.writer.stage((drop_key(*id), None));
            }
            mark.until > safe_point
        });
        if self.state.drops.len() <= MAX_MARKS {
            return;
        }
        let may_merge = |it: &&DropMark| it.until.physical_ms() <= now_ms && !it.is_given_up();
        let mut ended = Vec::from_iter(self.state.drops.values().filter(may_merge));
        ended.sort_by(|a, b| a.range.cmp(&b.range));
        let Some([first, second]) = ended.windows(2).max_by_key(|it| closeness(it[0], it[1]))
        else {
            return;
        };
        let (both, absorbed) = (merged(first, second), first.id.min(second.id));
        self.store_mark(both, now_ms);
        self.writer.stage((drop_key(absorbed), None));
        self.state.drops.remove(&absorbed);
    }
}

/// Returns the length of the prefix that all keys between two marks share.
fn closeness(first: &DropMark, second: &DropMark) -> usize {
    let (from, to) = (&first.range.end, &second.range.start);
    if from >= to { usize::MAX } else { from.iter().zip(to).take_while(|(a, b)| a == b).count() }
}

fn merged(one: &DropMark, other: &DropMark) -> DropMark {
    let (a, b) = (one.range.clone(), other.range.clone());
    let range = KeyRange::new(a.start.min(b.start), a.end.max(b.end));
    DropMark { id: one.id.max(other.id), range, until: one.until.max(other.until) }
}
