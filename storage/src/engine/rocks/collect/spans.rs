//! Divides a column family into spans that can be rewritten separately. Pure.
//!
//! ```text
//! level 5      [───]      [────────]        [▓▓▓▓▓▓]
//! level 6   [▓▓▓▓▓▓▓▓] [▓▓▓▓▓▓] [▓][▓][▓]                ▓ the floor: files with none below them
//! spans     |          |        |           |
//! ```
use super::super::reclaim::{LEVELS, Table};
use crate::gc;
use bytes::Bytes;
use std::cmp::Reverse;
use std::collections::BTreeMap;
use troupe_types::KeyRange;

/// Tombstones are worth a compaction once there is one for this many rows below them.
const ROWS_PER_TOMBSTONE: u64 = 4;
/// Stands in for the size of a row until RocksDB has read the properties of its file.
const ASSUMED_ROW_BYTES: u64 = 64;
/// Fewer small files than this are not worth merging.
const MIN_MERGED_FILES: usize = 4;

pub(super) struct Span {
    /// Never divides the versions of a key, or a delete could be removed without what it hides.
    pub(super) range: KeyRange,
    /// The size of the floor.
    pub(super) bytes: u64,
    rows: u64,
    /// An estimate of the tombstones above the floor.
    tombstones: u64,
}

impl Span {
    fn starting_at(start: &[u8]) -> Self {
        let range = KeyRange::new(Bytes::copy_from_slice(start), Bytes::new());
        Self { range, bytes: 0, rows: 0, tombstones: 0 }
    }

    pub(super) fn has_tombstones(&self) -> bool {
        self.tombstones > 0
    }

    /// A compaction frees the `blob_bytes` of deleted rows too, but does not rewrite those of the others.
    pub(super) fn has_many_tombstones(&self, blob_bytes: u64) -> bool {
        let weight = 1 + blob_bytes / self.bytes.max(1);
        self.tombstones.saturating_mul(weight * ROWS_PER_TOMBSTONE) > self.rows
    }
}

/// Returns spans that cover all keys. All but the last have at least `min_bytes`.
pub(super) fn divide(tables: &[Table], min_bytes: u64) -> Vec<Span> {
    let (floor, above) = floor_of(tables);
    let (mut spans, mut span) = (Vec::new(), Span::starting_at(b""));
    for table in floor {
        let start = gc::without_version(&table.first);
        if span.bytes >= min_bytes && span.range.start < start {
            let next = Span::starting_at(start);
            span.range.end = next.range.start.clone();
            spans.push(std::mem::replace(&mut span, next));
        }
        span.bytes += table.bytes;
        span.rows += if table.rows > 0 { table.rows } else { table.bytes / ASSUMED_ROW_BYTES };
    }
    spans.push(span);
    for table in above {
        let position = |row: &[u8]| spans[1..].partition_point(|span| span.range.start <= row);
        let (first, last) = (position(&table.first), position(&table.last));
        for span in &mut spans[first..=last] {
            span.tombstones += table.tombstones / (last - first + 1) as u64;
        }
    }
    spans
}

/// Returns the floor in key order, and the other files.
fn floor_of(tables: &[Table]) -> (Vec<&Table>, Vec<&Table>) {
    let mut deepest_first: Vec<_> = tables.iter().collect();
    deepest_first.sort_by_key(|table| Reverse((table.level, table.bytes)));
    let (mut floor, mut above) = (BTreeMap::<&Vec<u8>, &Table>::new(), Vec::new());
    for table in deepest_first {
        let before = floor.range::<&Vec<u8>, _>(..=&table.last).next_back();
        if before.is_some_and(|(_, before)| before.last >= table.first) {
            above.push(table);
        } else {
            floor.insert(&table.first, table);
        }
    }
    (floor.into_values().collect(), above)
}

/// Returns ranges of up to about `max_bytes` in which all files of the last level are `mergeable`.
/// RocksDB rewrites such files only when new rows arrive between their keys.
pub(super) fn to_merge(
    tables: &[Table],
    max_bytes: u64,
    mergeable: impl Fn(&Table) -> bool,
) -> Vec<KeyRange> {
    let mut last_level: Vec<_> = tables.iter().filter(|it| it.level == LEVELS - 1).collect();
    last_level.sort_by_key(|table| &table.first);
    let mut ranges = Vec::new();
    for run in last_level.split(|table| !mergeable(table)).filter(|run| !run.is_empty()) {
        let groups = run.iter().map(|table| table.bytes).sum::<u64>() / max_bytes + 1;
        let files = run.len().div_ceil(usize::try_from(groups).unwrap_or(usize::MAX));
        for group in run.chunks(files).filter(|group| group.len() >= MIN_MERGED_FILES) {
            ranges.push(KeyRange::new(group[0].first.clone(), group[group.len() - 1].last.clone()));
        }
    }
    ranges
}
