//! The pure state machine of one interactive transaction.
//!
//! ```text
//!            fatal step error · idle · rollback request ─────────► rolled back
//!           │                                                        ▲
//!  open ────┴─ commit ─► committing ─┬─ rejected ────────────────────┤
//!                                    ├─ done ─► committed ◄──────┐   │
//!                                    └─ no reply ─────► unknown ─┴───┘
//! ```
//! Steps run one request at a time, in arrival order. A commit waits for running steps, whereas a
//! rollback cancels them. Nothing is cancelled once the commit has begun.
use super::ended::Ended;
use std::collections::VecDeque;
use std::time::Duration;
use troupe_types::txn::session::{
    CommittedBy, SessionError, SessionPhase, SessionReply, SessionRequest, SessionResult,
    SessionState, TxnId, TxnOpResult, TxnSettings,
};
use troupe_types::{Code, Moment, Timestamp, UnixMillis, to_millis};

/// Identifies a request within a transaction.
pub type Ticket = u64;

/// Maximum number of requests queued behind running steps. With the default `limits.txn-open`, all
/// queued requests fit in the share that `transport/src/service.rs` gives to sessions.
const QUEUE: usize = 7;
/// Interval between heartbeats for the locks of an open transaction.
pub const HEARTBEAT_INTERVAL: Duration = crate::transactions::coordinator::HEARTBEAT_INTERVAL;

/// A summary of the keys and locks that a transaction holds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SessionStats {
    /// Keys written or guarded.
    pub keys: u64,
    /// If set, the transaction needs heartbeats.
    pub holds_locks: bool,
}

/// The outcome of a commit.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CommitEnd {
    Committed {
        commit_ts: Timestamp,
        by: CommittedBy,
    },
    /// The transaction did not commit and never will.
    RolledBack(SessionError),
    /// Not known yet. Another `CommitDone` follows once it is.
    Unknown(SessionError),
}

/// An event for the core to handle.
#[derive(Debug)]
pub enum Input<'a> {
    /// A request from the client.
    Call(Ticket, &'a SessionRequest),
    StepsDone(Result<Vec<TxnOpResult>, SessionError>, SessionStats),
    CommitDone(CommitEnd),
    /// A heartbeat completed. `false` means that another request rolled the transaction back.
    HeartbeatDone(bool),
    /// A new transaction needs this one's slot. Roll back if idle for at least this long.
    GiveWay(Duration),
    /// A timer set by [`Output::WakeAt`] fired.
    Woken,
}

/// An action for the actor to perform.
#[derive(Debug, PartialEq, Eq)]
pub enum Output {
    /// Run this request's steps, then report [`Input::StepsDone`].
    RunSteps(Ticket),
    /// Cancel the running steps. [`Input::StepsDone`] still follows.
    CancelSteps,
    /// Commit, then report [`Input::CommitDone`].
    RunCommit(Ticket),
    /// Release all locks. Completion is not reported.
    RollBack,
    /// Send a heartbeat, then report [`Input::HeartbeatDone`].
    Beat,
    Answer(Ticket, SessionResult),
    /// Deliver [`Input::Woken`] at this time.
    WakeAt(Moment),
    /// The transaction has finished.
    Over(Box<Ended>),
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum Phase {
    Open,
    /// Holds the requests that are waiting for the commit to finish.
    Committing(Vec<Ticket>),
    Unknown(SessionError),
    Over(Box<Ended>),
}

/// Orders a transaction's requests and tracks its phase, idle timeout and heartbeats.
#[derive(Debug)]
pub struct SessionCore {
    id: TxnId,
    settings: TxnSettings,
    began_at: UnixMillis,
    idle: Duration,
    phase: Phase,
    stats: SessionStats,
    /// The request whose steps are running.
    running: Option<Ticket>,
    heartbeat_in_flight: bool,
    queue: VecDeque<(Ticket, SessionRequest)>,
    idle_until: Moment,
    beat_at: Moment,
    /// The next scheduled wake-up.
    wakes_at: Option<Moment>,
}

impl SessionCore {
    /// Creates an open transaction that rolls back after `idle` without a request.
    #[must_use]
    pub fn new(
        (id, settings): (TxnId, TxnSettings),
        idle: Duration,
        (now, began_at): (Moment, UnixMillis),
    ) -> Self {
        Self {
            id,
            settings,
            began_at,
            idle,
            phase: Phase::Open,
            stats: SessionStats::default(),
            running: None,
            heartbeat_in_flight: false,
            queue: VecDeque::new(),
            idle_until: now.after(idle),
            beat_at: now.after(HEARTBEAT_INTERVAL),
            wakes_at: None,
        }
    }

    /// Returns the state reported to clients.
    #[must_use]
    pub fn state(&self, now: Moment) -> SessionState {
        let phase = match &self.phase {
            Phase::Open => SessionPhase::Open,
            Phase::Committing(_) => SessionPhase::Committing,
            Phase::Unknown(_) => SessionPhase::Unknown,
            Phase::Over(ended) => return ended.state.clone(),
        };
        self.state_in(phase, self.idle_until.since(now))
    }

    fn state_in(&self, phase: SessionPhase, left: Duration) -> SessionState {
        SessionState {
            id: self.id,
            settings: Some(self.settings),
            phase,
            keys: self.stats.keys,
            expires_in_ms: to_millis(left),
            began_at: self.began_at,
        }
    }

    /// Returns whether the transaction has committed or rolled back.
    #[must_use]
    pub fn is_over(&self) -> bool {
        matches!(self.phase, Phase::Over(_))
    }

    /// Handles `input` and appends the resulting actions to `out`.
    pub fn step(&mut self, now: Moment, input: Input<'_>, out: &mut Vec<Output>) {
        match input {
            Input::Call(ticket, request) => self.call(now, ticket, request, out),
            Input::StepsDone(answer, stats) => self.steps_done(now, answer, stats, out),
            Input::CommitDone(end) => self.commit_done(now, end, out),
            Input::HeartbeatDone(is_alive) => self.on_heartbeat_result(now, is_alive, out),
            Input::GiveWay(idle) => self.give_way(now, idle, out),
            Input::Woken => self.woken(now, out),
        }
        self.plan_wake(now, out);
    }

    fn call(
        &mut self,
        now: Moment,
        ticket: Ticket,
        request: &SessionRequest,
        out: &mut Vec<Output>,
    ) {
        if let Phase::Over(ended) = &self.phase {
            out.push(Output::Answer(ticket, ended.answer(request)));
            return;
        }
        let is_status_query = matches!(request, SessionRequest::Status { .. });
        if self.phase == Phase::Open && !is_status_query {
            self.idle_until = now.after(self.idle);
        }
        match request {
            SessionRequest::Status { .. } => self.answer_state(now, ticket, out),
            SessionRequest::KeepAlive { .. } if self.phase == Phase::Open => {
                self.answer_state(now, ticket, out);
            }
            SessionRequest::Rollback { .. } if self.phase == Phase::Open => {
                let detail = "the transaction was rolled back by its client".to_owned();
                let why = SessionError { code: Code::TxnRolledBack, detail, txn: None };
                self.give_up(why, out);
                self.answer_state(now, ticket, out);
            }
            SessionRequest::Ops { .. }
            | SessionRequest::OpsWithin { .. }
            | SessionRequest::Commit { .. }
                if self.phase == Phase::Open =>
            {
                self.enqueue(ticket, request, out);
            }
            _ => self.call_after_commit(ticket, request, out),
        }
    }

    /// Handles a request that arrives while the commit is in progress or its outcome is unknown.
    fn call_after_commit(
        &mut self,
        ticket: Ticket,
        request: &SessionRequest,
        out: &mut Vec<Output>,
    ) {
        match (&mut self.phase, request) {
            (
                Phase::Committing(waiting),
                SessionRequest::Commit { .. } | SessionRequest::Rollback { .. },
            ) => {
                if waiting.len() > QUEUE {
                    out.push(Output::Answer(ticket, Err(too_many())));
                    return;
                }
                waiting.push(ticket);
                self.queue.push_back((ticket, request.clone()));
            }
            (Phase::Unknown(error), SessionRequest::Commit { .. }) => {
                out.push(Output::Answer(ticket, Err(error.clone())));
            }
            _ => {
                let detail = "the transaction is being committed; check its status".to_owned();
                let error = SessionError { code: Code::TxnOutcomeUnknown, detail, txn: None };
                out.push(Output::Answer(ticket, Err(error)));
            }
        }
    }

    fn answer_state(&self, now: Moment, ticket: Ticket, out: &mut Vec<Output>) {
        out.push(Output::Answer(ticket, Ok(SessionReply::State(self.state(now)))));
    }

    fn enqueue(&mut self, ticket: Ticket, request: &SessionRequest, out: &mut Vec<Output>) {
        if self.queue.len() >= QUEUE {
            out.push(Output::Answer(ticket, Err(too_many())));
            return;
        }
        self.queue.push_back((ticket, request.clone()));
        self.start_next(out);
    }

    /// Starts the next queued request if nothing is running.
    fn start_next(&mut self, out: &mut Vec<Output>) {
        if self.running.is_some() || self.heartbeat_in_flight || self.phase != Phase::Open {
            return;
        }
        let Some((ticket, request)) = self.queue.pop_front() else { return };
        if let SessionRequest::Commit { .. } = request {
            self.phase = Phase::Committing(vec![ticket]);
            out.push(Output::RunCommit(ticket));
        } else {
            self.running = Some(ticket);
            out.push(Output::RunSteps(ticket));
        }
    }

    fn steps_done(
        &mut self,
        now: Moment,
        answer: Result<Vec<TxnOpResult>, SessionError>,
        stats: SessionStats,
        out: &mut Vec<Output>,
    ) {
        self.stats = stats;
        self.idle_until = now.after(self.idle);
        let Some(ticket) = self.running.take() else { return };
        if let Phase::Over(ended) = &self.phase {
            // The steps were cancelled. Only now is the full set of locks known.
            let ended = ended.clone();
            let error = ended.why.clone().map_or_else(|| answer.err(), Some);
            out.extend(error.map(|error| Output::Answer(ticket, Err(error))));
            out.push(Output::RollBack);
            out.push(Output::Over(ended));
            return;
        }
        match answer {
            Ok(results) => out.push(Output::Answer(ticket, Ok(SessionReply::Results(results)))),
            Err(error) => {
                out.push(Output::Answer(ticket, Err(error.clone())));
                if aborts_txn(error.code) {
                    self.give_up(error, out);
                    return;
                }
            }
        }
        self.start_next(out);
    }

    fn commit_done(&mut self, now: Moment, end: CommitEnd, out: &mut Vec<Output>) {
        let waiting = match &mut self.phase {
            Phase::Committing(waiting) => std::mem::take(waiting),
            Phase::Open | Phase::Unknown(_) | Phase::Over(_) => Vec::new(),
        };
        let first = waiting.first().copied();
        match end {
            CommitEnd::Committed { commit_ts, by } => {
                let phase = SessionPhase::Committed { commit_ts, by: Some(by) };
                self.finish(phase, None);
                out.extend(first.map(|ticket| {
                    Output::Answer(ticket, Ok(SessionReply::State(self.state(now))))
                }));
            }
            CommitEnd::RolledBack(why) => {
                out.extend(first.map(|ticket| Output::Answer(ticket, Err(why.clone()))));
                self.finish(SessionPhase::RolledBack, Some(why));
            }
            CommitEnd::Unknown(error) => {
                self.phase = Phase::Unknown(error.clone());
                out.extend(waiting.iter().map(|t| Output::Answer(*t, Err(error.clone()))));
                self.queue.retain(|(ticket, _)| !waiting.contains(ticket));
            }
        }
        if let Phase::Over(ended) = &self.phase {
            let ended = ended.clone();
            self.answer_queued(&ended, out);
            out.push(Output::Over(ended));
        }
    }

    /// Handles the result of a heartbeat and schedules the next one.
    fn on_heartbeat_result(&mut self, now: Moment, is_alive: bool, out: &mut Vec<Output>) {
        self.heartbeat_in_flight = false;
        self.beat_at = now.after(HEARTBEAT_INTERVAL);
        match self.phase.clone() {
            Phase::Open if is_alive => self.start_next(out),
            Phase::Open => {
                let detail =
                    "the transaction was rolled back because its locks had expired".to_owned();
                let why = SessionError { code: Code::TxnRolledBack, detail, txn: None };
                self.give_up(why, out);
            }
            // Rolled back while the heartbeat was in flight.
            Phase::Over(ended) => {
                out.push(Output::RollBack);
                out.push(Output::Over(ended));
            }
            Phase::Committing(_) | Phase::Unknown(_) => {}
        }
    }

    fn give_way(&mut self, now: Moment, idle: Duration, out: &mut Vec<Output>) {
        let works = self.phase != Phase::Open || self.running.is_some() || !self.queue.is_empty();
        if !works && now.after(self.idle).since(self.idle_until) >= idle {
            let detail = "the transaction was idle, and was rolled back to make room for another one \
                          (limits.txn-open, limits.txn-idle)";
            self.give_up(
                SessionError { code: Code::TxnExpired, detail: detail.to_owned(), txn: None },
                out,
            );
        }
    }

    fn woken(&mut self, now: Moment, out: &mut Vec<Output>) {
        self.wakes_at = None;
        if self.phase != Phase::Open || self.running.is_some() || self.heartbeat_in_flight {
            return;
        }
        if now >= self.idle_until {
            let detail = format!(
                "the transaction was rolled back after {} s without a request",
                self.idle.as_secs_f64()
            );
            self.give_up(SessionError { code: Code::TxnExpired, detail, txn: None }, out);
        } else if now >= self.beat_at {
            self.beat_at = now.after(HEARTBEAT_INTERVAL);
            if self.stats.holds_locks {
                self.heartbeat_in_flight = true;
                out.push(Output::Beat);
            }
        }
    }

    /// Rolls back the open transaction.
    fn give_up(&mut self, why: SessionError, out: &mut Vec<Output>) {
        self.finish(SessionPhase::RolledBack, Some(why));
        let Phase::Over(ended) = self.phase.clone() else { return };
        self.answer_queued(&ended, out);
        if self.running.is_some() {
            out.push(Output::CancelSteps);
        } else if !self.heartbeat_in_flight {
            out.push(Output::RollBack);
            out.push(Output::Over(ended));
        }
    }

    fn finish(&mut self, phase: SessionPhase, why: Option<SessionError>) {
        let state = self.state_in(phase, Duration::ZERO);
        self.phase = Phase::Over(Box::new(Ended { state, why }));
    }

    fn answer_queued(&mut self, ended: &Ended, out: &mut Vec<Output>) {
        for (ticket, request) in std::mem::take(&mut self.queue) {
            out.push(Output::Answer(ticket, ended.answer(&request)));
        }
    }

    fn plan_wake(&mut self, now: Moment, out: &mut Vec<Output>) {
        if self.phase != Phase::Open || self.running.is_some() || self.heartbeat_in_flight {
            return;
        }
        let next = if self.stats.holds_locks {
            self.idle_until.min(self.beat_at)
        } else {
            self.idle_until
        };
        let next = next.max(now);
        if self.wakes_at.is_none_or(|at| next < at) {
            self.wakes_at = Some(next);
            out.push(Output::WakeAt(next));
        }
    }
}

fn too_many() -> SessionError {
    let detail = format!("{QUEUE} requests for this transaction are already waiting");
    SessionError { code: Code::ServerBusy, detail, txn: None }
}

/// Returns whether a step error aborts the transaction. After any other error, the transaction
/// continues as if the steps had never been sent.
fn aborts_txn(code: Code) -> bool {
    matches!(
        code,
        Code::Deadlock
            | Code::WriteConflict
            | Code::TxnRolledBack
            | Code::TxnCommitted
            | Code::TxnNotFound
            | Code::TxnExpired
            | Code::CommitTsExpired
            | Code::SnapshotGone
            | Code::Corruption
            | Code::Internal
    )
}
