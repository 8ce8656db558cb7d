//! The results of recent tasks on one Store.
//!
//! A Region's applied index identifies its data, so a write makes its results unreachable and nothing
//! has to be invalidated. The cache replaces only the scan: a task still needs a lease, records its
//! timestamp, and is checked against commits in flight and the safe point.
use bytes::Bytes;
use lru::LruCache;
use std::ops::Range;
use troupe_types::command::{QueryPage, QueryTask};
use troupe_types::{KeyRange, LogIndex, RegionId, Timestamp};

pub(crate) const MAX_BYTES: usize = 16 << 20;
/// Keeps one large result from evicting many small ones.
const MAX_ENTRY_BYTES: usize = 1 << 20;
const ENTRY_OVERHEAD_BYTES: usize = 512;

/// A Region and its applied index.
pub type DataVersion = (RegionId, LogIndex);

#[derive(PartialEq, Eq, Hash)]
struct Question {
    version: DataVersion,
    range: KeyRange,
    plan: Bytes,
}

impl Question {
    fn new(version: DataVersion, task: &QueryTask) -> Self {
        Self { version, range: task.range.clone(), plan: task.plan.clone() }
    }
}

struct Answer {
    page: QueryPage,
    valid: Range<Timestamp>,
    bytes: usize,
}

pub(crate) struct ResultCache {
    answers: LruCache<Question, Answer>,
    bytes: usize,
}

impl Default for ResultCache {
    fn default() -> Self {
        Self { answers: LruCache::unbounded(), bytes: 0 }
    }
}

impl ResultCache {
    pub(crate) fn get(&mut self, version: DataVersion, task: &QueryTask) -> Option<QueryPage> {
        let Answer { page, valid, .. } = self.answers.get(&Question::new(version, task))?;
        (valid.contains(&task.view.ts) && page.memory_bytes <= task.max_bytes).then(|| page.clone())
    }

    /// Keeps `page` for the timestamps from that of `task` up to, but excluding, `until`.
    pub(crate) fn insert(
        &mut self,
        version: DataVersion,
        task: &QueryTask,
        page: QueryPage,
        until: Timestamp,
    ) {
        let ranges = page.rest.iter().chain([&task.range]);
        let key_bytes: usize = ranges.map(|it| it.start.len() + it.end.len()).sum();
        let bytes = ENTRY_OVERHEAD_BYTES + key_bytes + task.plan.len() + page.output.len();
        if bytes > MAX_ENTRY_BYTES {
            return;
        }
        let answer = Answer { page, valid: task.view.ts..until, bytes };
        self.bytes += bytes;
        self.bytes -=
            self.answers.put(Question::new(version, task), answer).map_or(0, |it| it.bytes);
        while self.bytes > MAX_BYTES
            && let Some((_, oldest)) = self.answers.pop_lru()
        {
            self.bytes -= oldest.bytes;
        }
    }
}
