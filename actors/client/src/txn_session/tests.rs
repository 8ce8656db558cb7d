//! Tests of the session core: request order, phases, idle timeout and heartbeats.
use super::core::{
    CommitEnd, HEARTBEAT_INTERVAL, Input, Output, SessionCore, SessionStats, Ticket,
};
use super::ended::{Ended, EndedLog};
use std::time::Duration;
use troupe_types::txn::session::{
    CommittedBy, SessionError, SessionPhase, SessionReply, SessionRequest, SessionResult, TxnId,
    TxnSettings,
};
use troupe_types::{Code, Moment, StoreId, Timestamp, UnixMillis};

const ID: TxnId = TxnId { store: StoreId(1), start_ts: Timestamp(7), nonce: 9 };
const IDLE: Duration = Duration::from_secs(30);
const LOCKS: SessionStats = SessionStats { keys: 1, holds_locks: true };
const NO_LOCKS: SessionStats = SessionStats { keys: 1, holds_locks: false };
const COMMIT: SessionRequest = SessionRequest::Commit { id: ID, idempotency: None };
const ROLLBACK: SessionRequest = SessionRequest::Rollback { id: ID };
const STATUS: SessionRequest = SessionRequest::Status { id: ID };
const KEEPALIVE: SessionRequest = SessionRequest::KeepAlive { id: ID };

fn ops() -> SessionRequest {
    SessionRequest::Ops { id: ID, ops: Vec::new() }
}

/// A core, its clock, and the number of the last request.
struct Bench {
    core: SessionCore,
    now: Moment,
    last: Ticket,
}

impl Bench {
    fn new() -> Self {
        let now = Moment(1);
        let core = SessionCore::new((ID, TxnSettings::default()), IDLE, (now, UnixMillis(1_000)));
        Self { core, now, last: 0 }
    }

    fn step(&mut self, input: Input<'_>) -> Vec<Output> {
        let mut out = Vec::new();
        self.core.step(self.now, input, &mut out);
        out.retain(|output| !matches!(output, Output::WakeAt(_)));
        out
    }

    fn call(&mut self, request: &SessionRequest) -> Vec<Output> {
        self.last += 1;
        let ticket = self.last;
        self.step(Input::Call(ticket, request))
    }

    fn steps_done(&mut self, stats: SessionStats) -> Vec<Output> {
        self.step(Input::StepsDone(Ok(Vec::new()), stats))
    }

    fn pass(&mut self, time: Duration) -> Vec<Output> {
        self.now = self.now.after(time);
        self.step(Input::Woken)
    }
}

fn error(code: Code) -> SessionError {
    SessionError { code, detail: "for a test".to_owned(), txn: None }
}

/// Returns the phase or error code in the single reply to `ticket`.
fn answer(out: &[Output], ticket: Ticket) -> Result<Option<SessionPhase>, Code> {
    let mut found: Vec<&SessionResult> = out
        .iter()
        .filter_map(|output| match output {
            Output::Answer(of, answer) if *of == ticket => Some(answer),
            _ => None,
        })
        .collect();
    assert_eq!(found.len(), 1, "expected one reply to {ticket} in {out:?}");
    match found.remove(0) {
        Ok(SessionReply::State(state)) => Ok(Some(state.phase)),
        Ok(_) => Ok(None),
        Err(error) => Err(error.code),
    }
}

fn is_over(out: &[Output]) -> bool {
    out.iter().any(|output| matches!(output, Output::Over(_)))
}

const ROLLED_BACK: Result<Option<SessionPhase>, Code> = Ok(Some(SessionPhase::RolledBack));

#[test]
fn steps_run_one_request_at_a_time_and_the_commit_waits_for_them() {
    let mut bench = Bench::new();
    assert_eq!(bench.call(&ops()), [Output::RunSteps(1)]);
    assert_eq!(bench.call(&ops()), []);
    assert_eq!(bench.call(&COMMIT), []);
    let out = bench.steps_done(NO_LOCKS);
    assert_eq!(answer(&out, 1), Ok(None));
    assert_eq!(out[1..], [Output::RunSteps(2)]);
    let out = bench.steps_done(NO_LOCKS);
    assert_eq!(answer(&out, 2), Ok(None));
    assert_eq!(out[1..], [Output::RunCommit(3)]);
    let committed = CommitEnd::Committed { commit_ts: Timestamp(9), by: CommittedBy::Async };
    let out = bench.step(Input::CommitDone(committed));
    let by = Some(CommittedBy::Async);
    let phase = SessionPhase::Committed { commit_ts: Timestamp(9), by };
    assert_eq!(answer(&out, 3), Ok(Some(phase)));
    assert!(is_over(&out));
    assert_eq!(answer(&bench.call(&COMMIT), 4), Ok(Some(phase)), "commit is idempotent");
    assert_eq!(answer(&bench.call(&ROLLBACK), 5), Err(Code::TxnCommitted), "too late");
    assert_eq!(answer(&bench.call(&ops()), 6), Err(Code::TxnCommitted));
}

#[test]
fn a_rollback_cancels_running_steps_then_releases_their_locks() {
    let mut bench = Bench::new();
    bench.call(&ops());
    bench.call(&ops());
    let out = bench.call(&ROLLBACK);
    assert_eq!(answer(&out, 2), Err(Code::TxnRolledBack), "the queued request fails");
    assert_eq!(answer(&out, 3), ROLLED_BACK);
    assert!(out.contains(&Output::CancelSteps) && !out.contains(&Output::RollBack), "{out:?}");
    let out = bench.step(Input::StepsDone(Err(error(Code::TxnRolledBack)), LOCKS));
    assert_eq!(answer(&out, 1), Err(Code::TxnRolledBack));
    assert!(out.contains(&Output::RollBack) && is_over(&out), "{out:?}");
    assert_eq!(answer(&bench.call(&ROLLBACK), 4), ROLLED_BACK, "rollback is idempotent");
    assert_eq!(answer(&bench.call(&COMMIT), 5), Err(Code::TxnRolledBack));
}

#[test]
fn an_idle_transaction_rolls_back_and_reports_txn_expired() {
    let mut bench = Bench::new();
    assert_eq!(bench.pass(IDLE / 2), []);
    bench.call(&KEEPALIVE);
    assert_eq!(bench.pass(IDLE * 3 / 4), [], "the idle timer was reset");
    bench.call(&STATUS);
    let out = bench.pass(IDLE / 4);
    assert!(out.contains(&Output::RollBack) && is_over(&out), "status is not a keepalive: {out:?}");
    for request in [ops(), COMMIT, KEEPALIVE] {
        let out = bench.call(&request);
        assert_eq!(answer(&out, bench.last), Err(Code::TxnExpired), "{request:?}");
    }
    let out = bench.call(&STATUS);
    assert_eq!(answer(&out, bench.last), ROLLED_BACK);
}

#[test]
fn wake_ups_are_scheduled_for_the_idle_timeout_and_heartbeats() {
    let mut bench = Bench::new();
    let mut out = Vec::new();
    bench.core.step(bench.now, Input::Woken, &mut out);
    assert_eq!(out, [Output::WakeAt(bench.now.after(IDLE))]);
    bench.call(&ops());
    out.clear();
    let done = Input::StepsDone(Ok(Vec::new()), LOCKS);
    bench.core.step(bench.now, done, &mut out);
    assert_eq!(out.last(), Some(&Output::WakeAt(bench.now.after(HEARTBEAT_INTERVAL))));
}

#[test]
fn running_steps_do_not_count_as_idle_time() {
    let mut bench = Bench::new();
    bench.call(&ops());
    assert_eq!(bench.pass(IDLE * 2), []);
    bench.steps_done(NO_LOCKS);
    assert_eq!(bench.pass(IDLE / 2), []);
    assert!(is_over(&bench.pass(IDLE)));
}

#[test]
fn a_transaction_survives_rejected_steps_but_not_a_conflict() {
    let goes_on = [Code::LockWaitTimeout, Code::AlreadyExists, Code::NotAnInteger, Code::TooLarge];
    for code in goes_on {
        let mut bench = Bench::new();
        bench.call(&ops());
        let out = bench.step(Input::StepsDone(Err(error(code)), NO_LOCKS));
        assert_eq!(answer(&out, 1), Err(code));
        assert_eq!(bench.call(&ops()), [Output::RunSteps(2)], "{code:?}");
    }
    for code in [Code::Deadlock, Code::WriteConflict, Code::SnapshotGone, Code::TxnRolledBack] {
        let mut bench = Bench::new();
        bench.call(&ops());
        let out = bench.step(Input::StepsDone(Err(error(code)), LOCKS));
        assert_eq!(answer(&out, 1), Err(code));
        assert!(out.contains(&Output::RollBack) && is_over(&out), "{code:?}");
        assert_eq!(answer(&bench.call(&ops()), 2), Err(Code::TxnRolledBack));
        assert_eq!(answer(&bench.call(&COMMIT), 3), Err(code), "commit reports the cause");
    }
}

#[test]
fn heartbeats_keep_locks_alive_and_detect_a_rollback() {
    let mut bench = Bench::new();
    assert_eq!(bench.pass(HEARTBEAT_INTERVAL), [], "nothing to keep alive");
    bench.call(&ops());
    assert_eq!(bench.pass(HEARTBEAT_INTERVAL), [], "steps send heartbeats themselves");
    bench.steps_done(LOCKS);
    assert_eq!(bench.pass(HEARTBEAT_INTERVAL), [Output::Beat]);
    assert_eq!(bench.call(&ops()), [], "steps wait for the heartbeat");
    assert_eq!(bench.step(Input::HeartbeatDone(true)), [Output::RunSteps(2)]);
    bench.steps_done(LOCKS);
    assert_eq!(bench.pass(HEARTBEAT_INTERVAL), [Output::Beat]);
    let out = bench.step(Input::HeartbeatDone(false));
    assert!(out.contains(&Output::RollBack) && is_over(&out), "{out:?}");
    assert_eq!(answer(&bench.call(&COMMIT), 3), Err(Code::TxnRolledBack));
}

#[test]
fn a_rollback_during_a_heartbeat_releases_locks_afterwards() {
    let mut bench = Bench::new();
    bench.call(&ops());
    bench.steps_done(LOCKS);
    assert_eq!(bench.pass(HEARTBEAT_INTERVAL), [Output::Beat]);
    let out = bench.call(&ROLLBACK);
    assert_eq!(answer(&out, 2), ROLLED_BACK);
    assert!(!out.contains(&Output::RollBack), "the heartbeat task still owns the transaction");
    let out = bench.step(Input::HeartbeatDone(true));
    assert!(out.contains(&Output::RollBack) && is_over(&out), "{out:?}");
}

#[test]
fn an_unanswered_commit_is_unknown_until_it_is_settled() {
    for (end, later) in [
        (
            CommitEnd::Committed { commit_ts: Timestamp(9), by: CommittedBy::TwoPhase },
            Ok(Some(SessionPhase::Committed {
                commit_ts: Timestamp(9),
                by: Some(CommittedBy::TwoPhase),
            })),
        ),
        (CommitEnd::RolledBack(error(Code::TxnRolledBack)), Err(Code::TxnRolledBack)),
    ] {
        let mut bench = Bench::new();
        bench.call(&COMMIT);
        assert_eq!(bench.call(&COMMIT), [], "both wait");
        assert_eq!(answer(&bench.call(&STATUS), 3), Ok(Some(SessionPhase::Committing)));
        assert_eq!(answer(&bench.call(&ops()), 4), Err(Code::TxnOutcomeUnknown));
        let unknown = CommitEnd::Unknown(error(Code::TxnOutcomeUnknown));
        let out = bench.step(Input::CommitDone(unknown));
        assert_eq!(answer(&out, 1), Err(Code::TxnOutcomeUnknown));
        assert_eq!(answer(&out, 2), Err(Code::TxnOutcomeUnknown));
        assert_eq!(answer(&bench.call(&STATUS), 5), Ok(Some(SessionPhase::Unknown)));
        assert_eq!(answer(&bench.call(&COMMIT), 6), Err(Code::TxnOutcomeUnknown));
        assert_eq!(bench.pass(IDLE * 2), [], "it is not rolled back meanwhile");
        let out = bench.step(Input::CommitDone(end));
        assert!(is_over(&out));
        assert_eq!(answer(&bench.call(&COMMIT), 7), later);
    }
}

#[test]
fn a_rejected_commit_replies_to_all_waiters_and_repeats_its_error() {
    let mut bench = Bench::new();
    bench.call(&COMMIT);
    bench.call(&COMMIT);
    bench.call(&ROLLBACK);
    let out = bench.step(Input::CommitDone(CommitEnd::RolledBack(error(Code::WriteConflict))));
    assert_eq!(answer(&out, 1), Err(Code::WriteConflict));
    assert_eq!(answer(&out, 2), Err(Code::WriteConflict));
    assert_eq!(answer(&out, 3), ROLLED_BACK);
    assert_eq!(answer(&bench.call(&COMMIT), 4), Err(Code::WriteConflict));
}

#[test]
fn only_an_idle_transaction_can_be_evicted() {
    let mut bench = Bench::new();
    let wanted = IDLE / 3;
    let give_way = |bench: &mut Bench| {
        bench.now = bench.now.after(wanted);
        bench.step(Input::GiveWay(wanted))
    };
    bench.call(&ops());
    assert_eq!(give_way(&mut bench), [], "steps are running");
    bench.steps_done(LOCKS);
    assert_eq!(bench.step(Input::GiveWay(wanted)), [], "recently active");
    let out = give_way(&mut bench);
    assert!(out.contains(&Output::RollBack) && is_over(&out), "{out:?}");
    assert_eq!(answer(&bench.call(&COMMIT), 2), Err(Code::TxnExpired));
    let mut bench = Bench::new();
    bench.call(&COMMIT);
    assert_eq!(give_way(&mut bench), [], "a commit is in progress");
}

#[test]
fn requests_beyond_the_queue_limit_are_rejected() {
    let mut bench = Bench::new();
    bench.call(&ops());
    let refused = (0..100)
        .filter(|_| {
            let out = bench.call(&ops());
            !out.is_empty() && answer(&out, bench.last) == Err(Code::ServerBusy)
        })
        .count();
    assert_eq!(refused, 100 - 7);
    let mut bench = Bench::new();
    bench.call(&COMMIT);
    let waits = (0..100).filter(|_| bench.call(&COMMIT).is_empty()).count();
    assert_eq!(waits, 7);
}

#[test]
fn only_the_latest_outcomes_are_remembered() {
    let mut log = EndedLog::new(2);
    let bench = Bench::new();
    let ended = |start_ts| {
        let mut state = bench.core.state(bench.now);
        state.id.start_ts = Timestamp(start_ts);
        state.phase = SessionPhase::RolledBack;
        Ended { state, why: None }
    };
    for start_ts in [1, 2, 2, 3] {
        log.push(ended(start_ts));
    }
    let id = |start_ts| TxnId { start_ts: Timestamp(start_ts), ..ID };
    let known: Vec<bool> = (1..=3).map(|start_ts| log.get(&id(start_ts)).is_some()).collect();
    assert_eq!(known, [false, true, true]);
}

/// Regression: lock heartbeats were mistaken for client activity.
#[test]
fn an_idle_transaction_expires_even_if_it_holds_locks() {
    let mut bench = Bench::new();
    bench.call(&ops());
    bench.steps_done(LOCKS);
    let mut idle = Duration::ZERO;
    while idle <= IDLE {
        idle += HEARTBEAT_INTERVAL;
        let out = bench.pass(HEARTBEAT_INTERVAL);
        if is_over(&out) {
            return;
        }
        if out.contains(&Output::Beat) {
            bench.step(Input::HeartbeatDone(true));
        }
    }
    panic!("still open after {idle:?}; the idle timeout is {IDLE:?}");
}
