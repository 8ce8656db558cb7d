//! Tests for the idempotency checker.
use super::*;

fn attempt(fate: Fate, commit_ts: u64, repeated: bool) -> Attempt {
    let commit_ts = (commit_ts > 0).then_some(Timestamp(commit_ts));
    let key = "order 7".to_owned();
    Attempt { key, fate, commit_ts, succeeded: true, repeated, is_refused: false }
}

#[test]
fn a_repeated_outcome_passes() {
    let unknown = attempt(Fate::Unknown, 0, false);
    let failed = attempt(Fate::Failed, 0, false);
    let first = attempt(Fate::Committed, 5, false);
    let again = attempt(Fate::Committed, 5, true);
    assert_eq!(check(&[unknown.clone(), again.clone(), again.clone()]), Vec::<String>::new());
    assert_eq!(check(&[failed.clone(), unknown, first, failed, again]), Vec::<String>::new());
}

#[test]
fn a_second_outcome_is_reported() {
    let first = attempt(Fate::Committed, 5, false);
    for second in [attempt(Fate::Committed, 6, true), attempt(Fate::Committed, 5, false)] {
        assert_eq!(check(&[first.clone(), second]).len(), 1);
    }
    let otherwise = Attempt { succeeded: false, ..attempt(Fate::Committed, 5, true) };
    assert_eq!(check(&[first, otherwise]).len(), 1);
    assert_eq!(check(&[attempt(Fate::Committed, 5, true)]).len(), 1, "repeated on first attempt");
}

#[test]
fn a_permanently_rejected_request_must_not_commit() {
    let refused = Attempt { is_refused: true, ..attempt(Fate::Failed, 0, false) };
    let unknown = attempt(Fate::Unknown, 0, false);
    let committed = attempt(Fate::Committed, 5, true);
    assert_eq!(check(&[unknown.clone(), refused.clone(), refused.clone()]), Vec::<String>::new());
    assert_eq!(check(&[unknown.clone(), refused.clone(), committed.clone()]).len(), 1);
    assert_eq!(check(&[unknown, committed, refused]).len(), 1);
}
