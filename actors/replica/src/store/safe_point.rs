//! A Store's view of the transaction safe point, below which it rejects reads and prewrites.
//!
//! Versions are garbage-collected below a *second* safe point, which PD advances later. By then
//! every Store that is still serving must know the first. A Store therefore trusts PD's reply for a
//! limited time, measured on its own monotonic clock from before the request:
//!
//! ```text
//! Store     query ── trusted for `trust` ────┤ rejects requests unless refreshed
//! collector       T is durable in PD ── waits 1.25 × `trust` ─────────┤ then collects below T
//! ```
//! By that point, a Store that queried before T was durable no longer trusts the reply, and one
//! that queried later knows T. This holds even for a Store that is unreachable, was down or is
//! hung. As with leases, the clock *rates* of different machines must be within 10% of each other.
//!
//! A read is checked *after* it reads the engine, since garbage collection may run concurrently. A
//! write is also checked after it reads the engine, and before it is proposed.
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;
use troupe_types::txn::TxnError;
use troupe_types::{Moment, Timestamp};

/// Why a timestamp is not served.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SafePointRefusal {
    /// The required versions may have been garbage-collected ([`TxnError::SnapshotGone`]).
    Gone(TxnError),
    /// The Store has not heard from PD for too long: try again.
    Unknown,
}

/// The safe points that a Store has received from PD. Cheap to clone; clones share their state.
#[derive(Clone, Debug)]
pub struct TxnSafePoint(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    trust: Duration,
    /// Never decreases.
    safe_point: AtomicU64,
    /// When the latest successful request was sent; 0 if there was none.
    asked: AtomicU64,
    /// Never decreases.
    gc_safe_point: AtomicU64,
    has_gc_safe_point: AtomicBool,
}

impl TxnSafePoint {
    /// Starts with no safe point. Each one received is trusted for `trust`.
    #[must_use]
    pub fn unknown(trust: Duration) -> Self {
        Self(Arc::new(Shared {
            trust,
            safe_point: AtomicU64::new(0),
            asked: AtomicU64::new(0),
            gc_safe_point: AtomicU64::new(0),
            has_gc_safe_point: AtomicBool::new(false),
        }))
    }

    /// Records the safe point that PD returned for a request sent at `asked` or later.
    pub fn heard(&self, safe_point: Timestamp, asked: Moment) {
        // Order matters: `admit` loads these in the opposite order.
        self.0.safe_point.fetch_max(safe_point.get(), Ordering::SeqCst);
        self.0.asked.fetch_max(asked.0.max(1), Ordering::SeqCst);
    }

    /// Records that versions invisible at `gc_safe_point` may be garbage-collected. Call this after
    /// recording the transaction safe point from the same reply, which is at least as high.
    pub fn record_gc_safe_point(&self, gc_safe_point: Timestamp) {
        self.0.gc_safe_point.fetch_max(gc_safe_point.get(), Ordering::SeqCst);
        self.0.has_gc_safe_point.store(true, Ordering::SeqCst);
    }

    /// Returns whether PD has replied since the Store started. Until then, the Store does not know
    /// what it had collected before.
    #[must_use]
    pub fn knows_gc(&self) -> bool {
        self.0.has_gc_safe_point.load(Ordering::SeqCst)
    }

    /// Returns the highest GC safe point received; 0 if none. Local GC never goes beyond it.
    #[must_use]
    pub fn gc(&self) -> Timestamp {
        Timestamp(self.0.gc_safe_point.load(Ordering::SeqCst))
    }

    /// Returns the highest transaction safe point received; 0 if none.
    #[must_use]
    pub fn get(&self) -> Timestamp {
        Timestamp(self.0.safe_point.load(Ordering::SeqCst))
    }

    /// Returns whether PD's latest reply is still trusted at `now`.
    #[must_use]
    pub fn is_trusted(&self, now: Moment) -> bool {
        let asked = self.0.asked.load(Ordering::SeqCst);
        asked != 0 && now < Moment(asked).after(self.0.trust)
    }

    /// Checks that a read at `ts`, or a write by the transaction that started at `ts`, may be
    /// served. [`Timestamp::MAX`] always passes, as the newest version is never garbage-collected.
    pub fn admit(&self, ts: Timestamp, now: Moment) -> Result<(), SafePointRefusal> {
        if ts == Timestamp::MAX {
            return Ok(());
        }
        let trusted = self.is_trusted(now);
        let safe_point = self.get();
        if ts < safe_point {
            return Err(SafePointRefusal::Gone(TxnError::SnapshotGone { ts, safe_point }));
        }
        if trusted { Ok(()) } else { Err(SafePointRefusal::Unknown) }
    }

    /// Like [`Self::admit`], but a Region that has been led from here `since` before PD's last reply goes on
    /// serving lanes without PD. Garbage collection cannot pass it until this Store learns a new safe point:
    /// see rule 7 of ADR 38.
    pub(crate) fn admit_at_leader(
        &self,
        ts: Timestamp,
        now: Moment,
        since: impl FnOnce() -> Option<Moment>,
    ) -> Result<(), SafePointRefusal> {
        let asked = Moment(self.0.asked.load(Ordering::SeqCst));
        match self.admit(ts, now) {
            Err(SafePointRefusal::Unknown)
                if ts.is_in_lane() && since().is_some_and(|it| it < asked) =>
            {
                Ok(())
            }
            verdict => verdict,
        }
    }
}

#[cfg(test)]
mod tests;
