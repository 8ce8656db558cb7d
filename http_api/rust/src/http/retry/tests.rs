//! Tests which failures are retried, and what is said about the outcome afterwards.
use super::{Attempts, Patience, Safety};
use crate::http::{ApiRequest, Cause, Failure, Method, Problem};
use serde_json::json;
use std::time::Duration;

const LONG: Duration = Duration::from_secs(3600);

fn refused(status: u16, code: &str, outcome: &str) -> Cause {
    let retryable =
        matches!(status, 429 | 503) || matches!(code, "WRITE_CONFLICT" | "SNAPSHOT_GONE");
    let how = if status < 429 { "new_transaction" } else { "same_request" };
    let retry = if retryable { json!({ "how": how }) } else { json!({}) };
    let body = json!({ "code": code, "outcome": outcome, "retryable": retryable, "retry": retry });
    Cause::Refused(Box::new(Problem::from_reply(status, body.to_string().as_bytes())))
}

fn lost() -> Cause {
    Cause::NoReply(String::new())
}

/// Returns `retried`, `no effect` or `unknown` for the last of `causes`. The others must be retried.
fn verdict(path: &str, safety: Safety, causes: &[Cause]) -> &'static str {
    let request = ApiRequest::new(Method::POST, path);
    let patience = Patience::Until { timeout: LONG, attempt_timeout: LONG };
    let mut attempts = Attempts::new(&request, safety, patience, 2);
    let mut result = Ok(Duration::ZERO);
    for cause in causes {
        assert!(result.is_ok(), "{causes:?}");
        result = attempts.failed(&Failure { node: String::new(), cause: cause.clone() });
    }
    match result {
        Ok(_) => "retried",
        Err(gave_up) if gave_up.is_in_doubt => "unknown",
        Err(_) => "no effect",
    }
}

#[test]
fn a_write_without_a_key_is_sent_again_only_if_it_had_no_effect() {
    let after = |cause| verdict("/v1/raw/put", Safety::Once, &[cause]);
    assert_eq!(after(Cause::Unreachable(String::new())), "retried");
    assert_eq!(after(refused(503, "SERVER_BUSY", "not_applied")), "retried");
    assert_eq!(after(refused(400, "BAD_JSON", "not_applied")), "no effect");
    assert_eq!(after(refused(504, "OUTCOME_UNKNOWN", "unknown")), "unknown");
    assert_eq!(after(lost()), "unknown");
}

#[test]
fn only_a_recorded_refusal_settles_a_lost_attempt() {
    let after = |cause| verdict("/v1/txn", Safety::FreshKey, &[lost(), cause]);
    assert_eq!(after(refused(409, "ALREADY_EXISTS", "not_applied")), "no effect");
    assert_eq!(after(refused(400, "BAD_PARAMETER", "unknown")), "unknown");
    assert_eq!(after(refused(401, "UNAUTHENTICATED", "not_applied")), "unknown");
}

#[test]
fn a_first_refusal_leaves_doubt_only_if_an_earlier_call_may_have_used_the_key() {
    let invalid = [refused(400, "BAD_PARAMETER", "unknown")];
    assert_eq!(verdict("/v1/txn", Safety::FreshKey, &invalid), "no effect");
    assert_eq!(verdict("/v1/txn", Safety::UsersKey, &invalid), "unknown");
    let from_a_newer_node = [refused(400, "SOMETHING_NEW", "unknown")];
    assert_eq!(verdict("/v1/txn", Safety::FreshKey, &from_a_newer_node), "unknown");
}

#[test]
fn a_request_is_not_repeated_if_its_transaction_or_snapshot_is_gone() {
    let conflict = [refused(409, "WRITE_CONFLICT", "not_applied")];
    assert_eq!(verdict("/v1/txn", Safety::FreshKey, &conflict), "retried");
    assert_eq!(verdict("/v1/txns/tx_1/commit", Safety::Once, &conflict), "no effect");
    let gone = [refused(410, "SNAPSHOT_GONE", "none")];
    assert_eq!(verdict("/v1/kv/scan", Safety::Read, &gone), "no effect");
}

#[test]
fn wrong_certificates_are_reported_once_every_node_has_rejected_them() {
    let rejected = || Cause::Insecure(String::new());
    assert_eq!(verdict("/v1/kv/get", Safety::Read, &[rejected(), rejected()]), "no effect");
    let with_a_node_that_may_return = [rejected(), lost(), rejected()];
    assert_eq!(verdict("/v1/kv/get", Safety::Read, &with_a_node_that_may_return), "retried");
}
