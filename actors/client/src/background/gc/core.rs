//! The state machine of a GC round. Pure. At most one request is in flight, and the next input is
//! either its response or a timer.
use crate::Walked;
use std::time::Duration;
use troupe_config::units::duration::from_text;
use troupe_types::pd::schedule::{ScheduleReply, ScheduleRequest};
use troupe_types::pd::settings::Settings;
use troupe_types::pd::{PdError, PdReply, PdRequest, PdResult};
use troupe_types::txn::gc::{GcPhase, GcRound, GcState};
use troupe_types::{KeyRange, Moment, Timestamp, UnixMillis, to_millis};

/// Garbage collection settings.
#[derive(Clone, Copy, Debug)]
pub struct GcOptions {
    /// Time from the end of one round to the start of the next.
    pub interval: Duration,
    /// How long superseded versions are retained.
    pub life_time: Duration,
    /// Upper bound on how long any Store relies on its cached safe point.
    pub trust: Duration,
    /// Steps per round of the sweep for expired values. Each step scans a few thousand records.
    pub sweep_steps: u32,
}

impl GcOptions {
    /// Returns how long after a safe point becomes durable a Store may still rely on an older one.
    /// Assumes that clock rates differ by at most 10%.
    fn wait(&self) -> Duration {
        self.trust + self.trust / 4
    }
}

/// Returns how long versions are kept, given this node's `own` setting. A node that has not restarted since the
/// cluster's life time was raised must not collect too much.
#[must_use]
pub fn life_time(own: Duration, settings: &Settings) -> Duration {
    let set = settings.values.get("gc.life-time").and_then(|text| from_text(text).ok());
    own.max(set.unwrap_or_default())
}

/// An input to [`GcCore`].
#[derive(Clone, Debug)]
pub enum Input {
    /// The timer fired.
    Wake,
    /// The response to [`Output::Ask`].
    Answered(PdResult),
    /// The progress or failure of an [`Output::Resolve`] or [`Output::Sweep`].
    Walked(Result<Walked, String>),
}

/// An action requested by [`GcCore`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Output {
    /// Send a request to the local PD. Completes with [`Input::Answered`].
    Ask(PdRequest),
    /// Resolve locks older than the safe point in the first part of the range. Completes with
    /// [`Input::Walked`].
    Resolve(KeyRange, Timestamp),
    /// Remove expired values in the first part of the range. Completes with [`Input::Walked`].
    Sweep(KeyRange),
    /// The round progressed or finished.
    Report(GcRound),
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum State {
    /// Waiting until the next round is due.
    Idle(Moment),
    /// Fetching the cluster's settings.
    Configuring,
    /// Fetching a timestamp; versions are retained for this long before it.
    Timing(Duration),
    /// Advancing the transaction safe point.
    Moving,
    /// Waiting until the Stores' cached safe points have expired.
    Waiting(Moment),
    /// Resolving locks in the remaining range.
    Resolving(KeyRange),
    /// Advancing the GC safe point.
    Releasing,
    /// Removing expired values, with this many steps left in the round.
    Sweeping(u32),
}

/// Runs GC rounds, one step at a time.
#[derive(Debug)]
pub struct GcCore {
    options: GcOptions,
    state: State,
    round: GcRound,
    /// Where the sweep resumes, in this round or a later one.
    unswept: KeyRange,
}

impl GcCore {
    /// Creates a core whose first round starts one interval from `now`.
    #[must_use]
    pub fn new(options: GcOptions, now: Moment) -> Self {
        Self {
            options,
            state: State::Idle(now.after(options.interval)),
            round: GcRound::default(),
            unswept: KeyRange::txn_space(),
        }
    }

    /// Returns when the next [`Input::Wake`] is due.
    #[must_use]
    pub fn next_wake(&self) -> Option<Moment> {
        match self.state {
            State::Idle(until) | State::Waiting(until) => Some(until),
            State::Configuring
            | State::Timing(_)
            | State::Moving
            | State::Resolving(_)
            | State::Releasing
            | State::Sweeping(_) => None,
        }
    }

    /// Returns the latest round.
    #[must_use]
    pub fn round(&self) -> &GcRound {
        &self.round
    }

    /// Handles one input.
    pub fn step(&mut self, now: Moment, unix: UnixMillis, input: Input, out: &mut Vec<Output>) {
        let clock = (now, unix);
        match (self.state.clone(), input) {
            (State::Idle(until), Input::Wake) if now >= until => {
                self.state = State::Configuring;
                out.push(Output::Ask(ScheduleRequest::Settings.into()));
            }
            (State::Waiting(until), Input::Wake) if now >= until => {
                self.resolve(KeyRange::txn_space(), out);
            }
            (
                State::Configuring | State::Timing(_) | State::Moving | State::Releasing,
                Input::Answered(answer),
            ) => {
                self.on_answer(clock, answer, out);
            }
            (State::Resolving(_), Input::Walked(Ok(walked))) => {
                self.round.locks_resolved += walked.done;
                match walked.rest {
                    Some(rest) => self.resolve(rest, out),
                    None => {
                        let target = self.round.safe_point;
                        self.enter(State::Releasing, GcPhase::Releasing, out);
                        out.push(Output::Ask(PdRequest::AdvanceGcSafePoint { target }));
                    }
                }
            }
            (State::Sweeping(steps), Input::Walked(Ok(walked))) => {
                self.round.values_removed += walked.done;
                let is_complete = walked.rest.is_none();
                self.unswept = walked.rest.unwrap_or_else(KeyRange::txn_space);
                self.sweep(if is_complete { 0 } else { steps - 1 }, clock, out);
            }
            (State::Resolving(_) | State::Sweeping(_), Input::Walked(Err(why))) => {
                self.fail(clock, why, out);
            }
            // Spurious wake-up: the state holds the real deadline.
            (_, Input::Wake) => {}
            (state, Input::Answered(_) | Input::Walked(_)) => {
                unreachable!("no request is in flight in state {state:?}")
            }
        }
    }

    fn on_answer(&mut self, clock: (Moment, UnixMillis), answer: PdResult, out: &mut Vec<Output>) {
        match (self.state.clone(), answer) {
            // Another node leads PD and runs GC.
            (State::Configuring | State::Timing(_), Err(PdError::NotLeader { .. })) => {
                self.state = State::Idle(clock.0.after(self.options.interval));
            }
            (_, Err(error)) => self.fail(clock, error.to_string(), out),
            (State::Configuring, Ok(PdReply::Schedule(ScheduleReply::Settings(settings)))) => {
                self.state = State::Timing(life_time(self.options.life_time, &settings));
                out.push(Output::Ask(PdRequest::Timestamps { count: 1 }));
            }
            (State::Timing(life_time), Ok(PdReply::Timestamps { last, .. })) => {
                self.begin(clock, (last, life_time), out);
            }
            (State::Moving, Ok(PdReply::Gc(state))) => self.on_moved(clock, &state, out),
            (State::Releasing, Ok(PdReply::Gc(_))) => {
                self.sweep(self.options.sweep_steps, clock, out);
            }
            (_, Ok(other)) => {
                self.fail(clock, format!("unexpected response from PD: {other:?}"), out)
            }
        }
    }

    fn begin(
        &mut self,
        clock: (Moment, UnixMillis),
        (now, life_time): (Timestamp, Duration),
        out: &mut Vec<Output>,
    ) {
        self.round = GcRound {
            number: self.round.number + 1,
            safe_point: Timestamp::ZERO,
            locks_resolved: 0,
            values_removed: 0,
            began_at: clock.1,
            ..self.round.clone()
        };
        let life_ms = to_millis(life_time);
        let target = Timestamp::compose(now.physical_ms().saturating_sub(life_ms), 0);
        self.enter(State::Moving, GcPhase::Moving, out);
        out.push(Output::Ask(PdRequest::AdvanceTxnSafePoint { target }));
    }

    /// Continues once the transaction safe point is durable. It may be above or below the target.
    fn on_moved(&mut self, clock: (Moment, UnixMillis), state: &GcState, out: &mut Vec<Output>) {
        self.round.safe_point = state.txn_safe_point;
        if state.txn_safe_point == state.gc_safe_point {
            // A barrier is holding it back, or the cluster is younger than the retention period.
            return self.sweep(self.options.sweep_steps, clock, out);
        }
        let until = clock.0.after(self.options.wait());
        self.enter(State::Waiting(until), GcPhase::Waiting, out);
    }

    fn resolve(&mut self, range: KeyRange, out: &mut Vec<Output>) {
        self.enter(State::Resolving(range.clone()), GcPhase::Resolving, out);
        out.push(Output::Resolve(range, self.round.safe_point));
    }

    fn sweep(&mut self, steps: u32, clock: (Moment, UnixMillis), out: &mut Vec<Output>) {
        if steps == 0 {
            self.round.finished_at = Some(clock.1);
            self.round.last_error = None;
            return self.rest(clock, out);
        }
        self.enter(State::Sweeping(steps), GcPhase::Sweeping, out);
        out.push(Output::Sweep(self.unswept.clone()));
    }

    fn fail(&mut self, clock: (Moment, UnixMillis), why: String, out: &mut Vec<Output>) {
        self.round.last_error = Some(why);
        self.rest(clock, out);
    }

    fn rest(&mut self, clock: (Moment, UnixMillis), out: &mut Vec<Output>) {
        let until = clock.0.after(self.options.interval);
        self.enter(State::Idle(until), GcPhase::Idle, out);
    }

    fn enter(&mut self, state: State, phase: GcPhase, out: &mut Vec<Output>) {
        self.state = state;
        self.round.phase = phase;
        out.push(Output::Report(self.round.clone()));
    }
}
