//! The leader's timestamp oracle: when to persist the bound, and when timestamps may be issued.
//!
//! *Unique and increasing.* Every timestamp is below a bound that was durable before it was issued,
//! and a new leader starts at the durable bound. Hence the old leader's last timestamp < persisted
//! bound ≤ the new leader's first, and timestamps never go back. If the wall clock is set back or
//! stalls, timestamps advance with the monotonic clock instead. Lock expiry depends on them, so a
//! dead client's lock would otherwise remain until the wall clock caught up. They advance slightly
//! slower than the monotonic clock, so that the wall clock does catch up and drift cannot build up.
//!
//! *Externally consistent.* Increasing values are not enough: a leader unaware that it was deposed
//! could serve from its old window after the new leader has issued larger timestamps. So taking a
//! timestamp is a lease read: after the request has arrived, this node must have the system Region's
//! lease, in the term of its claim. No other node can have claimed leadership by then.
//!
//! *In step with the wall clock.* TTLs and the age of stale reads are measured in timestamps. After a
//! quick hand-over the bound is still in the future, so the new leader waits for its clock to reach it.
//!
//! *Shifted.* The wall clock here is the cluster's time, which no single machine can move. If all clocks
//! were a year ahead and are corrected, catching up would take eight years. So timestamps then keep
//! their distance, the [`TimestampShift`], and advance at the normal pace.
use super::rows::{SHIFT, State, TSO, put};
use super::writer::Writer;
use super::{PdOptions, RequestId, Turn};
use crate::oracle::{TakeError, TsoOracle};
use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;
use troupe_types::pd::clock::TimestampShift;
use troupe_types::pd::{MAX_TIMESTAMP_BATCH, PdError, PdReply};
use troupe_types::{Code, Moment, Term, Timestamp, UnixMillis, to_millis};

/// Maximum number of requests waiting for a window.
const MAX_WAITERS: usize = 16_384;
/// The longest wait for the wall clock, which may be wrong.
const CATCH_UP_TICKS: u32 = 3;
/// The wall clock catches up with timestamps that are at most this far ahead, besides the window.
const MAX_CATCH_UP_MS: u64 = 30_000;
/// A lane is granted for at least this many milliseconds of timestamps. More would let a cut-off region write
/// for longer, but a new leader begins beyond them, ahead of its clock.
const LANE_MS: u64 = 2_000;

/// Controls the shared [`TsoOracle`] for one leadership term.
#[derive(Debug)]
pub struct Tso {
    oracle: Arc<TsoOracle>,
    window_ms: u64,
    /// No timestamps are issued until the wall clock reaches the previous leader's bound.
    in_step_at: Moment,
    /// The system Region's term when this node claimed leadership.
    term: Term,
    /// Largest bound staged.
    staged_ms: u64,
    /// Whether a new bound is being persisted.
    is_staged: bool,
    /// The oracle's position when the bound was last raised.
    position: u64,
    waiters: VecDeque<(RequestId, u32)>,
    /// The monotonic time and the oracle's time at the last tick.
    last_tick: Option<(Moment, u64)>,
}

impl Tso {
    /// Starts a leadership term at the durable bound.
    #[must_use]
    pub fn new(
        oracle: Arc<TsoOracle>,
        term: Term,
        state: &State,
        options: &PdOptions,
        (now, unix): (Moment, UnixMillis),
    ) -> Self {
        oracle.begin(state.tso_ms);
        oracle.set_shift(state.shift);
        let lead = Duration::from_millis(state.tso_ms.saturating_sub(unix.get() + state.shift.ms));
        let position = oracle.position();
        Self {
            oracle,
            window_ms: to_millis(options.tso_window).max(1),
            in_step_at: now.after(lead.min(options.tso_window).min(options.tick * CATCH_UP_TICKS)),
            term,
            staged_ms: state.tso_ms,
            is_staged: false,
            position,
            waiters: VecDeque::new(),
            last_tick: None,
        }
    }

    /// Returns the oracle's time, which trails neither the wall clock nor any issued timestamp.
    #[must_use]
    pub fn reached_ms(&self, unix: UnixMillis) -> u64 {
        if self.oracle.awaits_clock() {
            return self.oracle.next_ms();
        }
        self.oracle.next_ms().max(unix.get() + self.shift_at(unix).ms)
    }

    /// Returns the shift with which timestamps carry on from where they are.
    fn shift_at(&self, unix: UnixMillis) -> TimestampShift {
        let (shift, slack) = (self.oracle.shift(), self.window_ms + MAX_CATCH_UP_MS);
        let reached = self.oracle.next_ms().max(self.last_tick.map_or(0, |(_, ms)| ms));
        let ahead = reached.saturating_sub(unix.get());
        // If the clock makes up most of the shift, it was wrong to go back. A smaller gain is downtime.
        if (shift.ms / 2..=shift.ms + slack).contains(&ahead) {
            shift
        } else if ahead > slack {
            TimestampShift { ms: ahead, since: unix }
        } else {
            TimestampShift::default()
        }
    }

    /// Updates the shift. Returns false if the clock cannot be used yet.
    fn follow_clock(&self, writer: &mut Writer, unix: UnixMillis) -> bool {
        if self.oracle.awaits_clock() {
            return false;
        }
        let shift = self.shift_at(unix);
        if shift != self.oracle.shift() {
            // If this write is lost, the next leader finds the shift again.
            writer.stage(put(SHIFT, &shift));
            self.oracle.set_shift(shift);
        }
        true
    }

    /// Records that the bound `persisted_ms` is durable.
    pub fn persisted(&mut self, persisted_ms: u64) {
        self.oracle.raise(persisted_ms);
        self.position = self.oracle.position();
        self.is_staged = false;
    }

    /// Queues a request for `count` timestamps that arrived through the mailbox.
    pub fn request(&mut self, id: RequestId, count: u32, turn: &mut Turn<'_>) {
        if !(1..=MAX_TIMESTAMP_BATCH).contains(&count) {
            let detail = format!("count must be between 1 and {MAX_TIMESTAMP_BATCH}");
            turn.reply(id, Err(PdError::Refused { code: Code::BadParameter, detail }));
        } else if self.waiters.len() >= MAX_WAITERS {
            let why = "too many requests are waiting for timestamps".to_owned();
            turn.reply(id, Err(PdError::Unavailable { why }));
        } else {
            self.waiters.push_back((id, count));
        }
    }

    /// Serves queued requests in order, and stages a higher bound when needed.
    pub fn serve(&mut self, writer: &mut Writer, turn: &mut Turn<'_>) {
        if !self.follow_clock(writer, turn.unix) {
            return;
        }
        if turn.now >= self.in_step_at {
            self.oracle.open(self.term);
        }
        while let Some((id, count)) = self.waiters.front().copied() {
            match self.oracle.take_beside_lanes(count, (turn.now, turn.unix), turn.lease_term()) {
                Ok(last) => {
                    turn.reply(id, Ok(PdReply::Timestamps { last, count }));
                    self.waiters.pop_front();
                }
                Err(TakeError::Exhausted) => {
                    self.stage(writer, turn.unix);
                    return;
                }
                Err(TakeError::Revoked) => return,
            }
        }
    }

    /// Returns a timestamp, and the millisecond until which the lanes after it may be granted. That is the
    /// staged bound, so the reply must wait until it is durable.
    pub(super) fn make_room_for_lanes(
        &mut self,
        writer: &mut Writer,
        turn: &Turn<'_>,
    ) -> Result<(Timestamp, u64), PdError> {
        let not_yet =
            || PdError::Unavailable { why: "timestamps are not being issued yet".to_owned() };
        if !self.follow_clock(writer, turn.unix) {
            return Err(not_yet());
        }
        let wanted_ms = self.reached_ms(turn.unix) + LANE_MS;
        if self.staged_ms < wanted_ms {
            self.stage_bound(writer, wanted_ms + LANE_MS / 2);
        }
        self.oracle.reserve_lanes(self.staged_ms);
        let from = self.oracle.take_beside_lanes(1, (turn.now, turn.unix), turn.lease_term());
        Ok((from.map_err(|_| not_yet())?, self.staged_ms))
    }

    /// Keeps the bound ahead while timestamps are in use; an idle oracle writes nothing.
    pub fn tick(&mut self, writer: &mut Writer, turn: &mut Turn<'_>) {
        if !self.follow_clock(writer, turn.unix) {
            return;
        }
        let is_used = self.oracle.position() != self.position;
        self.advance_time(turn, is_used);
        let reached = self.reached_ms(turn.unix);
        if is_used && reached + self.window_ms * 2 / 3 > self.staged_ms {
            self.stage(writer, turn.unix);
        }
    }

    fn stage(&mut self, writer: &mut Writer, unix: UnixMillis) {
        if !self.is_staged {
            self.stage_bound(writer, self.reached_ms(unix) + self.window_ms);
        }
    }

    fn stage_bound(&mut self, writer: &mut Writer, bound_ms: u64) {
        self.staged_ms = self.staged_ms.max(bound_ms);
        self.is_staged = true;
        writer.stage_tso(put(TSO, &self.staged_ms), self.staged_ms);
    }

    /// Advances the oracle by the monotonic clock while the wall clock lags.
    fn advance_time(&mut self, turn: &Turn<'_>, is_used: bool) {
        if let Some((moment, ms)) = self.last_tick {
            let ms = ms + to_millis(turn.now.since(moment)) * 7 / 8;
            if turn.unix.get() + self.oracle.shift().ms < ms {
                self.oracle.pass(ms);
            }
        }
        let is_running = turn.now >= self.in_step_at;
        self.last_tick = is_running.then(|| (turn.now, self.reached_ms(turn.unix)));
        if !is_used {
            // Advancing the time does not count as use.
            self.position = self.oracle.position();
        }
    }

    /// Ends the leadership term: revokes the window first, then rejects the queued requests.
    pub fn abandon(self, refusal: &PdError, turn: &mut Turn<'_>) {
        self.oracle.revoke();
        for (id, _) in self.waiters {
            turn.reply(id, Err(refusal.clone()));
        }
    }
}
