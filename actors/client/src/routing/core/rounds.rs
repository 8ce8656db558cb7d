//! Plans multi-key reads: which Regions to query next, and for how many bytes. Pure.
//!
//! Small rounds reserve no memory. They repeat until every remaining value is too large for a small
//! round. The request then reserves the estimated size of those values and reads them in large
//! rounds. Anything that would block a large round, such as a lock, is left to the next small one.
use std::collections::VecDeque;
use troupe_types::command::SMALL_READ;

/// Value bytes that each Region may return in a small round, however many Regions are queried.
const SMALL_PART: u64 = 32 << 10;
/// A large round reads at most this much, or one value from each Region.
const LARGE_ROUND: u64 = 32 << 20;
/// Maximum number of in-flight commands per request.
pub const MAX_CONCURRENT_COMMANDS: usize = 32;
/// A round considers at most this many keys. Each one groups all of its keys anew, even those it defers.
const MAX_ROUND_KEYS: usize = 1024 * MAX_CONCURRENT_COMMANDS;

/// The size limit for one Region's reply.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Quota {
    /// Maximum total size of the values.
    pub bytes: u64,
    /// The request has reserved memory for the values, so the read must not block.
    pub is_large: bool,
}

impl Quota {
    /// Creates the quota for a read of a single Region.
    pub fn of(bytes: u64) -> Self {
        Self { bytes, is_large: bytes > SMALL_READ }
    }
}

/// The result of reading one Region's keys. Keys are identified by their index in the request.
pub struct Group<R> {
    pub rows: Vec<(usize, Option<R>)>,
    /// Total size of the values read.
    pub bytes: u64,
    /// Size of the largest value seen, including one that did not fit.
    pub longest: u64,
    /// The next value did not fit.
    pub is_full: bool,
    /// Keys not read because the quota ran out, the read was blocked, or the Region changed.
    pub left: Vec<usize>,
}

impl<R> Group<R> {
    /// Creates an empty result with all of `left` still to read.
    pub fn unread(left: Vec<usize>) -> Self {
        Self { rows: Vec::new(), bytes: 0, longest: 0, is_full: false, left }
    }

    /// Creates the result of a read whose first value, of size `bytes`, exceeds the quota.
    pub fn too_long(bytes: u64, left: Vec<usize>) -> Self {
        Self { longest: bytes, is_full: true, ..Self::unread(left) }
    }

    /// Adds the row for the key at index `index`. `bytes` is the size of its value.
    pub fn add(&mut self, index: usize, row: Option<R>, bytes: u64) {
        self.rows.push((index, row));
        self.bytes += bytes;
        self.longest = self.longest.max(bytes);
    }
}

/// The state of a multi-key read between rounds.
pub struct Rounds<R> {
    rows: Vec<Option<R>>,
    /// Keys of the next small round.
    small: Vec<usize>,
    /// Keys whose values did not fit.
    large: Vec<usize>,
    /// Byte budget for the remaining values.
    budget: u64,
    /// Bytes read so far.
    bytes: u64,
    /// Size of the largest value seen so far.
    longest: u64,
    /// Maximum number of Regions in a large round.
    max_large_regions: usize,
    /// Number of Regions in the current round.
    regions: usize,
    /// The current round may use the entire remaining budget.
    is_last: bool,
}

/// A set of Regions to query concurrently.
pub struct Round {
    /// The keys to read from each Region.
    pub groups: VecDeque<Vec<usize>>,
    /// The limit for each Region.
    pub quota: Quota,
    /// The limit for the whole round.
    pub bytes: u64,
}

impl<R> Rounds<R> {
    /// Starts a read of `keys` keys whose values may total `budget` bytes.
    pub fn new(keys: usize, budget: u64) -> Self {
        Self {
            rows: std::iter::repeat_with(|| None).take(keys).collect(),
            small: (0..keys).collect(),
            large: Vec::new(),
            budget,
            bytes: 0,
            longest: 0,
            max_large_regions: MAX_CONCURRENT_COMMANDS,
            regions: 0,
            is_last: false,
        }
    }

    /// Returns the next keys to read and whether they need a large round, or `None` when done.
    pub fn next_keys(&mut self) -> Option<(Vec<usize>, bool)> {
        let is_large = self.small.is_empty();
        let waiting = if is_large { &mut self.large } else { &mut self.small };
        let keys = match waiting.len().checked_sub(MAX_ROUND_KEYS) {
            Some(later) => waiting.split_off(later),
            None => std::mem::take(waiting),
        };
        (!keys.is_empty()).then_some((keys, is_large))
    }

    /// Plans a round for the keys from [`Rounds::next_keys`], grouped by Region. Groups beyond the
    /// concurrency limit are deferred.
    pub fn begin(&mut self, mut groups: VecDeque<Vec<usize>>, is_large: bool) -> Round {
        let max_regions = if is_large { self.max_large_regions } else { MAX_CONCURRENT_COMMANDS };
        let later = groups.split_off(groups.len().min(max_regions)).into_iter().flatten();
        if is_large {
            self.large.extend(later)
        } else {
            self.small.extend(later)
        }
        let (regions, keys) =
            (groups.len().max(1) as u64, groups.iter().map(Vec::len).sum::<usize>());
        // Assume that every value is as large as the largest one so far.
        let estimate = u64::saturating_mul(self.longest, keys as u64).max(SMALL_READ);
        let estimate = estimate.min(LARGE_ROUND.max(self.longest * regions));
        let small = SMALL_READ.max(SMALL_PART * regions);
        let bytes = self.budget.min(if is_large { estimate } else { small });
        (self.regions, self.is_last) = (groups.len(), is_large && bytes == self.budget);
        Round { groups, quota: Quota { bytes: bytes / regions, is_large }, bytes }
    }

    /// Records a Region's result. Returns `false` if the values exceed the budget.
    #[must_use]
    pub fn record(&mut self, group: Group<R>) -> bool {
        self.budget = self.budget.saturating_sub(group.bytes);
        self.bytes += group.bytes;
        self.longest = self.longest.max(group.longest);
        group.rows.into_iter().for_each(|(i, row)| self.rows[i] = row);
        if !group.is_full {
            self.small.extend(group.left);
            return true;
        }
        self.large.extend(group.left);
        if self.is_last {
            // This Region's share of the budget was too small, so query fewer Regions next time.
            self.max_large_regions = self.regions / 2;
        }
        self.max_large_regions > 0
    }

    /// Returns the total size of the values read so far.
    pub fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Returns all rows, in the order in which their keys were requested.
    pub fn into_rows(self) -> Vec<Option<R>> {
        self.rows
    }
}

#[cfg(test)]
mod tests;
