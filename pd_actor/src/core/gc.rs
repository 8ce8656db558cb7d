//! Safe points of the transactional space, and the barriers that hold them back.
//!
//! ```text
//! versions   ──────────┬──────────────────┬──────────────────┬───────────► time
//!     may be collected │ no longer served │ served           │ now
//!                gc_safe_point  ≤   txn_safe_point   ≤   every live barrier
//! ```
//! Neither safe point ever moves back, even across PD leader changes: both are stored in a row,
//! and replies only expose durable state.
//!
//! Stores cache a reply for a limited time, and the garbage collector waits that long between
//! advancing the two safe points. A reply must therefore reflect every change acknowledged before
//! it, on any node. So the leader replies only while it has the system Region's lease,
//! as with timestamps (see [`super::tso`]).
use super::Turn;
use super::rows::{GC, put};
use super::serving::{Serving, refuse};
use troupe_types::pd::{PdError, PdReply, PdResult};
use troupe_types::txn::gc::{GcBarrier, GcState};
use troupe_types::{Code, Timestamp, UnixMillis};

const MAX_BARRIERS: usize = 1000;
const MAX_SERVICE_BYTES: usize = 128;

impl Serving {
    /// Returns the safe points and the unexpired barriers.
    pub(super) fn on_gc_state(&self, turn: &Turn<'_>) -> PdResult {
        let now = self.oracle_clock(turn);
        let mut shown = self.state.gc.clone();
        shown.barriers.retain(|barrier| is_alive(barrier, now));
        Ok(PdReply::Gc(shown))
    }

    /// Advances the transaction safe point towards `target`, stopping at the lowest barrier.
    pub(super) fn on_advance_txn_safe_point(
        &mut self,
        target: Timestamp,
        turn: &Turn<'_>,
    ) -> PdResult {
        self.check_change(target, turn)?;
        let mut next = self.live_gc_state(turn);
        let barrier = next.barriers.iter().map(|barrier| barrier.ts).min();
        let reached = barrier.map_or(target, |barrier| barrier.min(target));
        next.txn_safe_point = next.txn_safe_point.max(reached);
        self.put_gc(next, turn)
    }

    pub(super) fn on_advance_gc_safe_point(
        &mut self,
        target: Timestamp,
        turn: &Turn<'_>,
    ) -> PdResult {
        self.check_change(target, turn)?;
        let mut next = self.live_gc_state(turn);
        if target > next.txn_safe_point {
            let detail = format!(
                "the GC safe point cannot pass the transaction safe point {}; \
                 requested {target}",
                next.txn_safe_point
            );
            return refuse(Code::BadParameter, detail);
        }
        next.gc_safe_point = next.gc_safe_point.max(target);
        self.put_gc(next, turn)
    }

    /// Sets or replaces the barrier of a service.
    pub(super) fn on_set_gc_barrier(&mut self, barrier: GcBarrier, turn: &Turn<'_>) -> PdResult {
        self.check_change(barrier.ts, turn)?;
        if !(1..=MAX_SERVICE_BYTES).contains(&barrier.service.len()) {
            let detail = format!("a service name must be 1 to {MAX_SERVICE_BYTES} bytes long");
            return refuse(Code::BadParameter, detail);
        }
        if !is_alive(&barrier, self.oracle_clock(turn)) {
            return refuse(Code::BadParameter, "the barrier has already expired");
        }
        let mut next = self.live_gc_state(turn);
        if barrier.ts < next.txn_safe_point {
            let detail = format!(
                "versions at {} may have been garbage-collected: the safe point is {}",
                barrier.ts, next.txn_safe_point
            );
            return refuse(Code::SnapshotGone, detail);
        }
        next.barriers.retain(|other| other.service != barrier.service);
        if next.barriers.len() >= MAX_BARRIERS {
            return refuse(Code::TooLarge, format!("there are already {MAX_BARRIERS} barriers"));
        }
        next.barriers.push(barrier);
        next.barriers.sort_by(|a, b| a.service.cmp(&b.service));
        self.put_gc(next, turn)
    }

    /// Removes the barrier of a service, if it has one.
    pub(super) fn on_remove_gc_barrier(&mut self, service: &str, turn: &Turn<'_>) -> PdResult {
        self.check_change(Timestamp::ZERO, turn)?;
        let mut next = self.live_gc_state(turn);
        next.barriers.retain(|barrier| barrier.service != service);
        self.put_gc(next, turn)
    }

    /// Returns whether a barrier needs the history that a drop would erase.
    pub(super) fn holds_drops(&self, now: UnixMillis) -> bool {
        let now = UnixMillis(self.tso.reached_ms(now));
        self.state.gc.barriers.iter().any(|it| it.holds_everything() && is_alive(it, now))
    }

    /// Returns the oracle's time, which never trails an issued timestamp even if the wall clock does.
    fn oracle_clock(&self, turn: &Turn<'_>) -> UnixMillis {
        UnixMillis(self.tso.reached_ms(turn.unix))
    }

    /// Returns the GC state without expired barriers.
    fn live_gc_state(&self, turn: &Turn<'_>) -> GcState {
        let now = self.oracle_clock(turn);
        let mut next = self.state.gc.clone();
        next.barriers.retain(|barrier| is_alive(barrier, now));
        next
    }

    /// Checks that the cluster exists and that `ts` is not in the future.
    fn check_change(&self, ts: Timestamp, turn: &Turn<'_>) -> Result<(), PdError> {
        self.cluster()?;
        if ts.physical_ms() > self.oracle_clock(turn).get() {
            return refuse(Code::BadParameter, format!("timestamp {ts} is in the future"));
        }
        Ok(())
    }

    fn put_gc(&mut self, next: GcState, turn: &Turn<'_>) -> PdResult {
        let before = &self.state.gc;
        assert!(next.txn_safe_point >= before.txn_safe_point, "the safe point never goes back");
        assert!(next.gc_safe_point >= before.gc_safe_point, "the GC safe point never goes back");
        assert!(next.gc_safe_point <= next.txn_safe_point, "GC must not remove readable versions");
        if next != *before {
            self.writer.stage(put(GC, &next));
            self.state.gc = next;
        }
        self.on_gc_state(turn)
    }
}

fn is_alive(barrier: &GcBarrier, now: UnixMillis) -> bool {
    barrier.expires_at.is_none_or(|end| now < end)
}
