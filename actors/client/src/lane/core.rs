//! Which timestamp of its lane a node uses next, and from when on. Pure.
use troupe_types::pd::lanes::{LaneGrant, NODE_PACE};
use troupe_types::{Moment, Timestamp};

/// A node's position in its lane.
#[derive(Clone, Copy, Debug)]
pub(super) struct LaneClock {
    grant: LaneGrant,
    /// The highest timestamp that PD is known to have reached.
    seen: Timestamp,
    /// PD had reached the millisecond of `seen` by then.
    seen_at: Moment,
    taken: Timestamp,
}

impl LaneClock {
    /// Begins to use `grant`, above everything that `before` has seen or taken.
    pub(super) fn new(grant: LaneGrant, before: Option<Self>, now: Moment) -> Self {
        let (seen, taken) = before.map(|it| (it.seen, it.taken)).unwrap_or_default();
        Self { grant, seen: seen.max(grant.from), seen_at: now, taken }
    }

    /// Moves above `ts`, which PD has issued or at which something has committed.
    pub(super) fn observe(&mut self, ts: Timestamp, now: Moment) {
        if ts.physical_ms() > self.seen.physical_ms() {
            self.seen_at = now;
        }
        self.seen = self.seen.max(ts);
    }

    /// Returns the next timestamp, and when PD will have left its millisecond (rule 2).
    pub(super) fn peek(&self) -> Option<(Timestamp, Moment)> {
        let ts = self.grant.after(self.seen.max(self.taken))?;
        let ahead_ms = u32::try_from(ts.physical_ms() + 1 - self.seen.physical_ms()).ok()?;
        Some((ts, self.seen_at.after(NODE_PACE * ahead_ms)))
    }

    /// Like [`Self::peek`], but the timestamp is never returned again.
    pub(super) fn take(&mut self) -> Option<(Timestamp, Moment)> {
        self.peek().inspect(|(ts, _)| self.taken = *ts)
    }
}
