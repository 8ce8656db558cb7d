//! Divides a result into pages. Each page is a query of its own at the same snapshot, so no node
//! keeps anything in between.
//!
//! | result | how a page finds its start |
//! |---|---|
//! | in key order | its range starts after the last key |
//! | sorted | Stores drop the rows up to the last one; an index is read from that row's value |
//! | grouped | the gateway computes all groups, and skips those of earlier pages |
use crate::error::QueryError;
use crate::index::IndexScan;
use crate::merger::Merger;
use crate::number::Number;
use crate::plan::{Layout, MAX_COLUMNS, Plan};
use crate::value::{Row, Value};
use serde::{Deserialize, Serialize};
use std::num::NonZeroU64;
use troupe_types::key::{PREFIX_LEN, successor};
use troupe_types::{Code, Key, KeyRange, codec};

/// Each task carries a copy of the [`Window`], whose values come from the client. A larger one stays at the gateway.
const MAX_WINDOW_BYTES: usize = 64 << 10;

/// The part of a result that a query returns.
#[derive(Clone, Debug)]
pub struct Page {
    pub start: Bookmark,
    /// Maximum number of rows.
    pub size: NonZeroU64,
}

/// A place between two rows of a result. The default is its start.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Bookmark {
    /// The number of rows before it.
    rows: u64,
    /// What the last of them is sorted by. Empty for groups.
    last: Row,
}

/// A [`Value`] that passes through a client. A number is text, so that decoding checks its size.
#[derive(Serialize, Deserialize)]
enum Saved {
    Null,
    Bool(bool),
    Number(String),
    Text(Vec<u8>),
    Json(String),
}

impl Bookmark {
    /// Returns the input for [`Bookmark::decode`].
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        let mut bytes = codec::encode(&self.rows);
        for value in self.last.iter().cloned() {
            let saved = match value {
                Value::Null => Saved::Null,
                Value::Bool(truth) => Saved::Bool(truth),
                Value::Number(number) => Saved::Number(number.to_string()),
                Value::Text(text) => Saved::Text(text),
                Value::Json(json) => Saved::Json(json),
            };
            append(&saved, &mut bytes);
        }
        bytes
    }

    /// Returns `None` if `bytes` are not a bookmark. They need not be trusted.
    #[must_use]
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let (rows, mut rest) = codec::decode_first(bytes).ok()?;
        let mut last = Row::new();
        while !rest.is_empty() && last.len() <= MAX_COLUMNS {
            last.push(match codec::take(&mut rest).ok()? {
                Saved::Null => Value::Null,
                Saved::Bool(truth) => Value::Bool(truth),
                Saved::Number(text) => Value::Number(Number::parse(&text)?),
                Saved::Text(text) => Value::Text(text),
                Saved::Json(json) => Value::Json(json),
            });
        }
        rest.is_empty().then_some(Self { rows, last })
    }
}

/// Adds `value` after an encoded message. A node that does not expect it ignores it.
pub(crate) fn append(value: &impl Serialize, message: &mut Vec<u8>) {
    codec::append(value, message).expect("invariant: a plain value can be encoded");
}

/// The rows of a sorted result that a page needs. It follows the encoded plan, whose own limit also
/// covers all earlier pages. A Store that ignores it thus returns more rows, but misses none.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Window {
    /// See [`Layout::after`].
    after: Row,
    limit: u64,
}

impl Window {
    pub(crate) fn apply(self, layout: &mut Layout) {
        layout.after = self.after;
        layout.limit = self.limit.try_into().unwrap_or(usize::MAX);
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Shape {
    KeyOrder,
    Sorted,
    Grouped,
}

/// Makes a query return one page, and tracks where the next one starts.
#[derive(Debug)]
pub struct Pager {
    shape: Shape,
    /// The columns for [`Bookmark::last`].
    sort_columns: Vec<usize>,
    /// The number of columns that the user sees.
    width: usize,
    /// The keys that may have rows of this page.
    rest: KeyRange,
    /// Follows the rows that have been returned.
    bookmark: Bookmark,
    /// How many more rows fit in the page.
    room: u64,
    /// One more than the size of the page, to see whether it is the last, unless the limit comes first.
    wanted: u64,
    has_more: bool,
}

impl Pager {
    /// Changes `plan` to cover `page`. `range` must lie within one keyspace.
    ///
    /// # Errors
    /// `PLAN_INVALID`, or `BAD_CURSOR` if the start of the page cannot be from this plan.
    pub fn new(plan: &mut Plan, range: &KeyRange, page: Page) -> Result<Self, QueryError> {
        let (layout, Page { start, size }) = (plan.layout()?, page);
        let left = plan.limit.unwrap_or(u64::MAX).saturating_sub(start.rows);
        let wanted = left.min(size.get().saturating_add(1));
        let (shape, sort_columns) = if layout.functions.is_some() {
            (Shape::Grouped, Vec::new())
        } else if layout.is_streaming() {
            plan.select = plan.columns();
            (Shape::KeyOrder, vec![plan.select_key()])
        } else {
            (Shape::Sorted, layout.sort_columns().collect())
        };
        if left == 0 || start.last.len() != if start.rows == 0 { 0 } else { sort_columns.len() } {
            let detail = "the cursor belongs to another query; start again without a cursor";
            return Err(QueryError { code: Code::BadCursor, detail: detail.to_owned() });
        }
        // Stores ignore the limit on groups. With the same plan, all pages share their cached results.
        if shape != Shape::Grouped {
            plan.limit = Some(wanted);
        }
        let mut rest = range.clone();
        if let (Shape::KeyOrder, [Value::Text(last)]) = (shape, &start.last[..]) {
            let keyspace = range.start.get(..PREFIX_LEN).unwrap_or_default();
            let last = Key::from([keyspace, &last[..]].concat());
            rest.start = successor(&last).max(rest.start);
        }
        let (width, room) = (layout.width, size.get());
        Ok(Self {
            shape,
            sort_columns,
            width,
            rest,
            bookmark: start,
            room,
            wanted,
            has_more: false,
        })
    }

    /// Moves `merger` and `scans` to the start of the page, and returns the encoded plan for tasks.
    pub fn seek(&self, plan: &Plan, merger: &mut Merger, scans: &mut [IndexScan]) -> Vec<u8> {
        let Bookmark { rows, last } = &self.bookmark;
        match self.shape {
            Shape::KeyOrder => {
                scans.iter_mut().for_each(|scan| scan.skip_to_key(&self.rest.start));
                codec::encode(plan)
            }
            Shape::Grouped => {
                merger.skip(*rows, self.wanted);
                codec::encode(plan)
            }
            Shape::Sorted => {
                if let Some(value) = last.first() {
                    scans.iter_mut().for_each(|scan| scan.skip_to_value(value));
                }
                let limit = Some(rows.saturating_add(self.wanted));
                let mut encoded = codec::encode(&Plan { limit, ..plan.clone() });
                let window = Window { after: last.clone(), limit: self.wanted };
                if codec::encoded_bytes(&window) <= MAX_WINDOW_BYTES {
                    append(&window, &mut encoded);
                }
                merger.narrow(window);
                encoded
            }
        }
    }

    /// Returns the only keys that the query may read.
    #[must_use]
    pub fn rest(&self) -> &KeyRange {
        &self.rest
    }

    /// Reduces the merger's next `rows` to the rows and columns of the page.
    pub fn trim(&mut self, rows: &mut Vec<Row>) {
        self.has_more |= rows.len() as u64 > self.room;
        rows.truncate(self.room.try_into().unwrap_or(usize::MAX));
        self.room -= rows.len() as u64;
        if let Some(last) = rows.last() {
            self.bookmark = Bookmark {
                rows: self.bookmark.rows + rows.len() as u64,
                last: self.sort_columns.iter().map(|column| last[*column].clone()).collect(),
            };
        }
        rows.iter_mut().for_each(|row| row.truncate(self.width));
    }

    /// Returns the place after the rows so far, unless the query `is_done` and found none beyond them.
    #[must_use]
    pub fn next(&self, is_done: bool) -> Option<&Bookmark> {
        (self.has_more || !is_done).then_some(&self.bookmark)
    }
}
