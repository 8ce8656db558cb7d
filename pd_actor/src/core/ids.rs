//! Allocates ids for Regions, peers and other callers. A cluster never issues an id twice.
//!
//! An upper bound is persisted in advance. A reply with an id at or above the durable bound waits
//! until a higher bound is durable. A leader that starts at the durable bound therefore repeats
//! no id, whether or not its predecessor's last write succeeded.
use super::rows::{IDS, RowChange, put};

/// Lower ids are reserved for the first node, its Stores and the system Region.
pub const FIRST_ID: u64 = 100;
/// How far ahead the bound is persisted.
const WINDOW: u64 = 1000;
/// Maximum number of ids per request.
pub const MAX_IDS: u32 = 10_000;

/// The id allocator for one leadership term.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Ids {
    next: u64,
    /// The most recently staged bound.
    bound: u64,
}

impl Ids {
    /// Starts at the durable bound.
    #[must_use]
    pub fn new(bound: u64) -> Self {
        let bound = bound.max(FIRST_ID);
        Self { next: bound, bound }
    }

    /// Allocates `count` ids. Returns the first, and any row that must be durable before replying.
    pub fn take(&mut self, count: u32) -> (u64, Option<RowChange>) {
        let first = self.next;
        self.next += u64::from(count);
        if self.next <= self.bound {
            return (first, None);
        }
        self.bound = self.next + WINDOW;
        (first, Some(put(IDS, &self.bound)))
    }
}
