//! Every code has a status and retry advice that match its class.
use super::retry::{RetryAdvice, how};
use super::{Effect, Problem, status_of};
use http::StatusCode;
use serde_json::{Value, json};
use troupe_types::{Class, Code};

#[test]
fn the_status_matches_the_class() {
    for code in Code::ALL {
        let status = status_of(code);
        let fits = match code.class() {
            Class::Retry => matches!(status.as_u16(), 408 | 429 | 503 | 504),
            Class::Conflict => matches!(status.as_u16(), 409 | 410 | 412),
            Class::BadInput => status.is_client_error() || code == Code::NotSupported,
            Class::Unknown => matches!(status.as_u16(), 500 | 504),
            Class::Fatal => status == StatusCode::INTERNAL_SERVER_ERROR,
        };
        assert!(fits, "{code:?} is {status}");
        // Transient conflicts: the same request may succeed once the other party has finished.
        let waits = [
            Code::OperatorRunning,
            Code::LockWaitTimeout,
            Code::CommitTsExpired,
            Code::IdempotentInProgress,
        ]
        .contains(&code);
        assert_eq!(
            how(code) == RetryAdvice::SameRequest,
            code.class() == Class::Retry || waits,
            "{code:?}"
        );
    }
}

#[test]
fn statuses_match_the_published_table() {
    let table = [
        (
            400,
            "BAD_JSON UNKNOWN_FIELD BAD_ENCODING BAD_RANGE BAD_CURSOR BAD_CONSISTENCY BAD_PARAMETER IDEMPOTENCY_UNSUPPORTED",
        ),
        (401, "UNAUTHENTICATED"),
        (403, "CONFIRMATION_NEEDED FORBIDDEN PREFIX_FORBIDDEN"),
        (
            404,
            "KEY_NOT_FOUND REGION_NOT_FOUND STORE_NOT_FOUND NOT_FOUND TXN_NOT_FOUND MODULE_NOT_FOUND LEASE_NOT_FOUND INDEX_NOT_FOUND JOB_NOT_FOUND",
        ),
        (405, "METHOD_NOT_ALLOWED"),
        (408, "REQUEST_TIMEOUT"),
        (
            409,
            "OPERATOR_CONFLICT OPERATOR_RUNNING STORE_NOT_EMPTY WRITE_CONFLICT DEADLOCK LOCK_WAIT_TIMEOUT ALREADY_EXISTS ASSERTION_FAILED COMMIT_TS_EXPIRED TXN_ROLLED_BACK TXN_COMMITTED IDEMPOTENT_IN_PROGRESS INDEX_EXISTS JOB_CONFLICT",
        ),
        (410, "SNAPSHOT_GONE TXN_EXPIRED"),
        (412, "CAS_MISMATCH"),
        (413, "TOO_LARGE"),
        (421, "BAD_HOST"),
        (
            422,
            "NOT_UTF8 NOT_AN_INTEGER IDEMPOTENCY_MISMATCH PLAN_INVALID PLAN_TOO_COSTLY QUERY_FAILED MODULE_INVALID BACKUP_INVALID",
        ),
        (429, "RATE_LIMITED"),
        (500, "INTERNAL ACTOR_CRASHED CORRUPTION"),
        (501, "NOT_SUPPORTED"),
        (
            503,
            "SERVER_BUSY REGION_UNAVAILABLE NO_QUORUM DISK_FULL PD_UNAVAILABLE NOT_READY DATA_NOT_READY LOCATION_UNAVAILABLE",
        ),
        (504, "DEADLINE_EXCEEDED OUTCOME_UNKNOWN TXN_OUTCOME_UNKNOWN"),
    ];
    let mut listed = 0;
    for (status, codes) in table {
        for name in codes.split(' ') {
            let code = Code::parse(name).unwrap();
            assert_eq!(status_of(code).as_u16(), status, "{name}");
            listed += 1;
        }
    }
    assert_eq!(listed, Code::ALL.len());
}

#[test]
fn a_problem_has_all_its_fields() {
    let mut problem = Problem::new(Code::ServerBusy, "full").with("depth", 7_u64);
    problem.retry_after_ms = Some(1500);
    #[cfg(feature = "gateway")]
    {
        let reply = problem.response("00ab", Effect::Write);
        assert_eq!(reply.headers().get("retry-after").unwrap(), "2");
        assert_eq!(reply.headers().get("content-type").unwrap(), "application/problem+json");
    }
    let shown: Value = serde_json::to_value(problem.render("00ab", Effect::Write)).unwrap();
    assert_eq!(
        shown,
        json!({
            "type": "/docs/errors/SERVER_BUSY", "title": "The node is too busy to handle the request", "status": 503,
            "code": "SERVER_BUSY", "detail": "full", "retryable": true, "outcome": "not_applied",
            "tikv_code": "KV:Raftstore:ServerIsBusy",
            "retry": {"how": "same_request", "after_ms": 1500},
            "context": {"depth": 7}, "request_id": "00ab",
        })
    );
}

fn outcome(code: Code, effect: Effect) -> &'static str {
    Problem::new(code, "").outcome(effect)
}

#[test]
fn a_read_has_no_outcome() {
    for code in Code::ALL {
        assert_eq!(outcome(code, Effect::ReadOnly), "none");
    }
    assert_eq!(outcome(Code::OutcomeUnknown, Effect::Write), "unknown");
    assert_eq!(outcome(Code::DeadlineExceeded, Effect::Write), "not_applied");
}

/// An earlier attempt may have taken effect or may still be running, unless the error applies to
/// every attempt.
#[test]
fn a_request_that_may_have_taken_effect_before_has_an_unknown_outcome() {
    let cases = [
        (Code::ServerBusy, "unknown", "unknown"),
        (Code::RequestTimeout, "unknown", "unknown"),
        (Code::WriteConflict, "unknown", "not_applied"),
        (Code::AlreadyExists, "not_applied", "not_applied"),
        (Code::NotAnInteger, "not_applied", "not_applied"),
        (Code::TxnNotFound, "unknown", "not_applied"),
        // The first attempt may have had a shorter `timeout`, or reached a node that allows its Host.
        (Code::BadParameter, "unknown", "unknown"),
        (Code::BadEncoding, "unknown", "unknown"),
        (Code::BadHost, "unknown", "unknown"),
        (Code::IdempotencyMismatch, "unknown", "unknown"),
        // The first attempt may have reached a newer node, or one with higher limits.
        (Code::UnknownField, "unknown", "unknown"),
        (Code::BadJson, "unknown", "unknown"),
        (Code::TooLarge, "unknown", "unknown"),
    ];
    for (code, once, commit) in cases {
        assert_eq!(outcome(code, Effect::KeyedWrite), once, "{code:?}");
        assert_eq!(outcome(code, Effect::Commit), commit, "{code:?}");
    }
    let recorded = Problem { is_from_service: true, ..Problem::new(Code::TooLarge, "") };
    assert_eq!(recorded.outcome(Effect::KeyedWrite), "not_applied");
}
