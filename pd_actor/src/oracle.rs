//! The shared timestamp window. Any thread can take from it without a lock or a message.
//!
//! The PD leader's core controls the window (see `core/tso.rs`): it persists a bound, raises
//! `limit` to it, and opens the window for one Raft term. Other callers only take timestamps.
//!
//! ```text
//!      issued            available           withheld until a higher bound is durable
//! ───────────────┬──────────────────────┬─────────────────────────────────────────────►
//!               next                  limit
//! ```
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use troupe_types::ids::TIMESTAMP_LOGICAL_BITS;
use troupe_types::pd::clock::TimestampShift;
use troupe_types::pd::lanes::{FIRST_LANE, PD_PACE};
use troupe_types::{Moment, Term, Timestamp, UnixMillis};

/// Number of timestamps per millisecond.
pub const PER_MS: u32 = 1 << TIMESTAMP_LOGICAL_BITS;

/// Why no timestamp was issued.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TakeError {
    /// The persisted window is used up.
    Exhausted,
    /// This node does not lead PD, or has no lease.
    Revoked,
}

/// The window of available timestamps. Invariant: `next` and `limit` never decrease.
#[derive(Debug, Default)]
pub struct TsoOracle {
    /// The lowest timestamp that can still be issued.
    next: AtomicU64,
    /// Exclusive end of the persisted window.
    limit: AtomicU64,
    /// The system Region's term for which the window is open; 0 means revoked.
    term: AtomicU64,
    /// The fields of the [`TimestampShift`]. Only the actor reads both.
    shift_ms: AtomicU64,
    shift_since: AtomicU64,
    /// Set until this node has checked its clock. The core keeps the window closed meanwhile.
    awaits_clock: AtomicBool,
    /// The millisecond at which the grants of lanes end.
    lanes_until_ms: AtomicU64,
    /// The highest lead that a timestamp has had over the monotonic clock, if a millisecond counts as [`PD_PACE`].
    lead_micros: AtomicU64,
}

impl TsoOracle {
    /// Takes `count` timestamps (1 to [`PER_MS`]) within one millisecond and returns the last.
    ///
    /// `lease` is the term in which this node has the system Region's lease. It must have been read
    /// after the request arrived. The request then began before any later leader issued a
    /// timestamp, so it may be ordered first, however late it returns.
    ///
    /// `limit` may be read before `next`: both only increase and a persisted bound stays valid, so a
    /// stale limit is merely conservative.
    pub fn take(
        &self,
        count: u32,
        unix: UnixMillis,
        lease: Option<Term>,
    ) -> Result<Timestamp, TakeError> {
        assert!((1..=PER_MS).contains(&count), "the caller checked the count");
        if lease != Some(Term(self.term.load(Ordering::SeqCst))) {
            return Err(TakeError::Revoked);
        }
        let limit = self.limit.load(Ordering::SeqCst);
        // A shift that does not fit `unix` is harmless: the sum is below `next` or beyond `limit`.
        let clock = (unix.get() + self.shift_ms.load(Ordering::SeqCst)) << TIMESTAMP_LOGICAL_BITS;
        let reserve = |next: u64| {
            let last = last_of(next.max(clock), count);
            (last < limit).then_some(last + 1)
        };
        let before = self.next.try_update(Ordering::SeqCst, Ordering::SeqCst, reserve);
        let before = before.map_err(|_| TakeError::Exhausted)?;
        Ok(Timestamp(last_of(before.max(clock), count)))
    }

    /// Like [`Self::take`], but keeps rules 1 and 2 of ADR 38. `now` must have been read after the request arrived.
    pub(crate) fn take_beside_lanes(
        &self,
        count: u32,
        (now, unix): (Moment, UnixMillis),
        lease: Option<Term>,
    ) -> Result<Timestamp, TakeError> {
        let until_ms = || self.lanes_until_ms.load(Ordering::SeqCst);
        if until_ms() <= self.next_ms() {
            let last = self.take(count, unix, lease)?;
            // A lane may have been granted meanwhile.
            if until_ms() <= last.physical_ms() {
                return Ok(last);
            }
        }
        let (now, pace) = (now.0 / 1000, PD_PACE.as_micros() as u64);
        let mut least_ms = ((self.lead_micros.load(Ordering::SeqCst) + now) / pace).min(until_ms());
        loop {
            self.next.fetch_max(least_ms << TIMESTAMP_LOGICAL_BITS, Ordering::SeqCst);
            let last = self.take(count, unix, lease)?;
            if last.logical() < FIRST_LANE || until_ms() <= last.physical_ms() {
                let lead = (last.physical_ms() * pace).saturating_sub(now);
                self.lead_micros.fetch_max(lead, Ordering::SeqCst);
                return Ok(last);
            }
            least_ms = last.physical_ms() + 1;
        }
    }

    /// Leaves the lanes before the millisecond `until_ms` to the nodes.
    pub(crate) fn reserve_lanes(&self, until_ms: u64) {
        self.lanes_until_ms.fetch_max(until_ms, Ordering::SeqCst);
    }

    /// Starts a leadership term, leaving the oracle revoked. Timestamps below `persisted_ms` are
    /// skipped, and higher ones are withheld until [`TsoOracle::raise`] extends the window.
    pub fn begin(&self, persisted_ms: u64) {
        self.revoke();
        let floor = persisted_ms << TIMESTAMP_LOGICAL_BITS;
        self.next.fetch_max(floor, Ordering::SeqCst);
        self.limit.fetch_max(floor, Ordering::SeqCst);
    }

    /// Extends the window to `persisted_ms`, which must be durable.
    pub fn raise(&self, persisted_ms: u64) {
        self.limit.fetch_max(persisted_ms << TIMESTAMP_LOGICAL_BITS, Ordering::SeqCst);
    }

    /// Skips all timestamps before `ms`, stopping at the end of the persisted window.
    pub fn pass(&self, ms: u64) {
        let limit = self.limit.load(Ordering::SeqCst);
        self.next.fetch_max((ms << TIMESTAMP_LOGICAL_BITS).min(limit), Ordering::SeqCst);
    }

    /// Lets callers take timestamps while this node has the lease in `term`.
    pub fn open(&self, term: Term) {
        self.term.store(term.get(), Ordering::SeqCst);
    }

    /// Revokes the window. No call that starts after this one gets a timestamp.
    pub fn revoke(&self) {
        self.term.store(0, Ordering::SeqCst);
    }

    pub(crate) fn shift(&self) -> TimestampShift {
        let since = UnixMillis(self.shift_since.load(Ordering::SeqCst));
        TimestampShift { ms: self.shift_ms.load(Ordering::SeqCst), since }
    }

    pub(crate) fn set_shift(&self, shift: TimestampShift) {
        self.shift_ms.store(shift.ms, Ordering::SeqCst);
        self.shift_since.store(shift.since.get(), Ordering::SeqCst);
    }

    pub(crate) fn awaits_clock(&self) -> bool {
        self.awaits_clock.load(Ordering::SeqCst)
    }

    pub(crate) fn set_awaits_clock(&self, awaits: bool) {
        self.awaits_clock.store(awaits, Ordering::SeqCst);
    }

    /// Returns whether this node has opened the window as the leader in `term`.
    pub(crate) fn is_open(&self, term: Term) -> bool {
        self.term.load(Ordering::SeqCst) == term.get()
    }

    /// Returns the millisecond of the next timestamp.
    #[must_use]
    pub fn next_ms(&self) -> u64 {
        Timestamp(self.next.load(Ordering::SeqCst)).physical_ms()
    }

    /// Returns the lowest timestamp that can still be issued. Compare two readings to detect use.
    #[must_use]
    pub fn position(&self) -> u64 {
        self.next.load(Ordering::SeqCst)
    }
}

/// Returns the last of `count` timestamps from `start`, all within one millisecond. Skips to the
/// next millisecond if they do not fit in the current one.
fn last_of(start: u64, count: u32) -> u64 {
    let per_ms = u64::from(PER_MS);
    let left = per_ms - start % per_ms;
    let start = if left < u64::from(count) { start + left } else { start };
    start + u64::from(count) - 1
}

#[cfg(test)]
mod tests;
