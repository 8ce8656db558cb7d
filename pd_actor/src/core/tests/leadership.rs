//! Tests claims, fencing and the replies to waiting requests.
use super::*;

fn not_leader(result: &PdResult) -> bool {
    matches!(result, Err(PdError::NotLeader { .. }))
}

#[test]
fn a_follower_names_the_leader() {
    let mut pd = Bench::new(2, &Rows::default(), None);
    assert_eq!(pd.ask(PdRequest::Cluster), Err(PdError::NotLeader { leader: None }));
    pd.status(None, Some("n1:1"));
    let leader = Some("n1:1".to_owned());
    assert_eq!(pd.ask(PdRequest::Cluster), Err(PdError::NotLeader { leader }));
}

#[test]
fn no_claim_without_a_valid_lease() {
    let mut pd = Bench::new(1, &Rows::default(), Some(bootstrap_plan(1, 1)));
    pd.status(Some(Term(6)), None);
    assert!(pd.rows.0.borrow().is_empty());
    assert!(!pd.core.is_serving());
}

#[test]
fn a_deposed_leader_stops_serving_when_its_write_is_rejected() {
    let mut old = Bench::first(3, 4);
    old.holds_writes = true;
    let ids = old.send(PdRequest::AllocateIds { count: 5 });
    let behind = old.send(PdRequest::AllocateIds { count: 5 });
    let reads = old.send(PdRequest::Cluster);
    assert!(old.replies.is_empty(), "all replies wait for the write");

    let mut new = Bench::new(2, &old.rows, None);
    new.lead();
    assert_eq!(old.release(), WriteOutcome::Rejected);
    assert!(!old.core.is_serving());
    for id in [ids, behind, reads] {
        assert!(not_leader(&old.replies.remove(&id).unwrap()), "request {id}");
    }
    assert!(not_leader(&old.ask(PdRequest::Timestamps { count: 1 })));
    assert!(old.oracle.take(1, old.unix, Some(old.term)).is_err(), "the fast path is revoked too");
}

#[test]
fn losing_leadership_fails_waiting_requests_and_reports_unknown_outcomes() {
    let mut pd = Bench::first(3, 4);
    pd.holds_writes = true;
    let sent = pd.send(PdRequest::AllocateIds { count: 5 });
    // The second request needs another row, which stays staged while the first is in flight.
    let staged = pd.send(PdRequest::AllocateIds { count: 5000 });
    pd.status(None, Some("n2:1"));
    assert!(matches!(pd.replies.remove(&sent), Some(Err(PdError::Unknown { .. }))));
    let leader = Some("n2:1".to_owned());
    assert_eq!(pd.replies.remove(&staged), Some(Err(PdError::NotLeader { leader })));
}

#[test]
fn a_late_write_of_the_predecessor_is_loaded_or_rejected() {
    let mut old = Bench::first(3, 4);
    old.holds_writes = true;
    old.send(PdRequest::AllocateIds { count: 5 });
    // The new leader has read the claim, but not yet written its own.
    let mut new = Bench::new(2, &old.rows, None);
    new.holds_writes = true;
    new.tick(true);
    assert_eq!(new.held.len(), 1, "the claim");
    assert_eq!(old.release(), WriteOutcome::Done);
    let Some(Ok(PdReply::Ids { first, count })) = old.replies.pop_first().map(|(_, r)| r) else {
        panic!("a durable write must be acknowledged")
    };
    new.holds_writes = false;
    assert_eq!(new.release(), WriteOutcome::Done);
    new.lead();
    let Ok(PdReply::Ids { first: next, .. }) = new.ask(PdRequest::AllocateIds { count: 1 }) else {
        panic!("ids")
    };
    assert!(next >= first + u64::from(count), "{next} was already issued");
}

#[test]
fn only_one_of_two_concurrent_claims_wins() {
    let rows = Rows::default();
    let (mut a, mut b) = (
        Bench::new(1, &rows, Some(bootstrap_plan(1, 1))),
        Bench::new(2, &rows, Some(bootstrap_plan(1, 1))),
    );
    (a.holds_writes, b.holds_writes) = (true, true);
    a.tick(true);
    b.tick(true);
    assert_eq!(a.release(), WriteOutcome::Done);
    assert_eq!(b.release(), WriteOutcome::Rejected);
    assert!(a.core.is_serving());
    assert!(!b.core.is_serving());
}

#[test]
fn an_unknown_write_outcome_forces_a_new_claim() {
    let mut pd = Bench::first(3, 4);
    pd.holds_writes = true;
    let id = pd.send(PdRequest::AllocateIds { count: 5 });
    let (write, ..) = pd.held.pop_front().unwrap();
    pd.holds_writes = false;
    let outcome = WriteOutcome::Unknown { why: "test".to_owned() };
    pd.step(Input::WriteDone { id: write, outcome });
    assert!(matches!(pd.replies.remove(&id), Some(Err(PdError::Unknown { .. }))));
    assert!(!pd.core.is_serving());
    pd.tick(true);
    assert!(pd.core.is_serving());
}

#[test]
fn a_write_without_effect_is_sent_again() {
    let mut pd = Bench::first(3, 4);
    pd.holds_writes = true;
    let id = pd.send(PdRequest::AllocateIds { count: 5 });
    let (first, ..) = pd.held.pop_front().unwrap();
    pd.step(Input::WriteDone { id: first, outcome: WriteOutcome::TryAgain });
    assert!(pd.replies.is_empty());
    assert_eq!(pd.release(), WriteOutcome::Done);
    assert!(matches!(pd.replies.remove(&id), Some(Ok(PdReply::Ids { .. }))));
}

#[test]
fn a_new_raft_term_forces_a_new_claim() {
    let mut pd = Bench::first(3, 4);
    (pd.term, pd.holds_writes) = (Term(8), true);
    assert_eq!(pd.code(PdRequest::Cluster), "unavailable", "another node may have led in between");
    assert_eq!(pd.release(), WriteOutcome::Done);
    assert_eq!(pd.code(PdRequest::Cluster), "ok");
}

#[test]
fn nothing_is_served_without_a_lease() {
    let mut pd = Bench::first(3, 4);
    pd.has_lease = false;
    pd.status(Some(pd.term), None);
    assert_eq!(pd.code(PdRequest::Cluster), "unavailable");
    assert_eq!(pd.code(PdRequest::Timestamps { count: 1 }), "unavailable");
    pd.has_lease = true;
    assert_eq!(pd.code(PdRequest::Cluster), "ok");
}

#[test]
fn a_status_from_before_the_election_is_ignored() {
    let mut pd = Bench::first(3, 4);
    let leader = Some("n2:1".to_owned());
    pd.step(Input::LocalStatus(LocalStatus { store: pd.store, leads: None, leader }));
    assert_eq!(pd.code(PdRequest::Cluster), "ok");
}

/// Regression: a new leader waited for its next tick, and then five more.
#[test]
fn the_first_request_after_an_election_starts_the_takeover_and_the_second_is_served() {
    let mut old = Bench::first(3, 4);
    assert_eq!(old.code(PdRequest::Timestamps { count: 1 }), "ok");
    let mut new = Bench::new(2, &old.rows, None);
    // The election has outlasted the old leader's window.
    (new.has_lease, new.unix.0) = (true, old.unix.0 + 2_000);
    assert_eq!(new.code(PdRequest::Timestamps { count: 1 }), "unavailable");
    assert_eq!(new.code(PdRequest::Timestamps { count: 1 }), "ok");
    assert_eq!(new.polled, [StoreId(1)], "it has asked for the routes");
}
