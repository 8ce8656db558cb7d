//! Tests of credentials and limits.
use super::*;
use std::time::Duration;
use troupe_types::Moment;
use troupe_types::access::{Role, Token};

const NOW: Moment = Moment(100_000_000_000);

/// Ann and Bob share a role with `shared` limits, and Ann has her `own`. Their tokens are their names.
fn access(version: u64, own: Limits, shared: Limits) -> Arc<Access> {
    let mut access = Access { version, ..Access::default() };
    access.roles.insert("app".to_owned(), Arc::new(Role { limits: shared, ..Role::default() }));
    for (name, limits) in [("ann", own), ("bob", Limits::default())] {
        access
            .users
            .insert(name.to_owned(), User { id: 1, roles: ["app".to_owned()].into(), limits });
        let token = Token {
            user: name.to_owned(),
            created_at: UnixMillis(0),
            expires_at: Some(UnixMillis(10)),
        };
        access.tokens.insert(Digest(name.to_owned()), token);
    }
    Arc::new(access)
}

fn unlimited(version: u64) -> Arc<Access> {
    access(version, Limits::default(), Limits::default())
}

fn sign_in(shared: &SharedAccess, token: &str, now: u64) -> Result<Arc<Account>, Code> {
    match shared.caller(&Credential::Token(Digest(token.to_owned())), || UnixMillis(now)) {
        Ok(Caller::User(account)) => Ok(account),
        other => Err(other.unwrap_err().code),
    }
}

fn requests(limit: u64) -> Limits {
    Limits { requests_per_second: Some(limit), ..Limits::default() }
}

#[test]
fn a_token_works_from_the_first_copy_until_it_expires() {
    let shared = SharedAccess::default();
    assert_eq!(sign_in(&shared, "ann", 0).unwrap_err(), Code::NotReady);
    shared.advance(unlimited(1));
    assert_eq!(sign_in(&shared, "ann", 9).unwrap().name, "ann");
    assert_eq!(sign_in(&shared, "ann", 10).unwrap_err(), Code::Unauthenticated);
    assert_eq!(sign_in(&shared, "eve", 0).unwrap_err(), Code::Unauthenticated);
}

#[test]
fn only_pd_can_take_the_version_back_and_not_with_a_late_reply() {
    let shared = SharedAccess::default();
    let version = || shared.load().unwrap().version;
    shared.advance(unlimited(7));
    shared.advance(unlimited(6));
    shared.update(unlimited(6), Some(5));
    assert_eq!(version(), 7);
    shared.update(unlimited(6), Some(7));
    assert_eq!(version(), 6);
}

#[test]
fn a_role_shares_its_limit_and_a_refused_request_is_not_counted() {
    let shared = SharedAccess::default();
    shared.advance(access(1, requests(10), requests(100)));
    let admitted = |name, at| {
        (0..1000).filter(|_| sign_in(&shared, name, 0).unwrap().admit(at).is_ok()).count()
    };
    assert_eq!((admitted("ann", NOW), admitted("bob", NOW)), (11, 90));
    shared.advance(access(2, requests(10), requests(100)));
    assert_eq!(admitted("bob", NOW), 0, "another change does not reset the count");
    assert_eq!(admitted("bob", NOW.after(Duration::from_millis(500))), 50);
}

#[test]
fn bytes_are_paid_for_afterwards() {
    let shared = SharedAccess::default();
    shared.advance(access(
        1,
        Limits { bytes_per_second: Some(1000), ..Limits::default() },
        Limits::default(),
    ));
    let (ann, debt) = (sign_in(&shared, "ann", 0).unwrap(), Duration::from_secs(4));
    ann.charge_bytes(5000, NOW);
    assert_eq!((ann.admit(NOW).unwrap_err().wait, ann.pause(NOW)), (debt, debt));
    assert_eq!(ann.admit(NOW.after(debt)), Ok(()));
    let pauses: Vec<_> = (0..100).filter_map(|_| ann.start_pause().ok()).collect();
    assert_eq!(pauses.len(), MAX_PAUSES);
    shared.advance(unlimited(2));
    assert!(sign_in(&shared, "ann", 0).unwrap().start_pause().is_err(), "a change adds no pauses");
}

#[test]
fn a_closed_or_refused_connection_frees_its_seat() {
    let shared = SharedAccess::default();
    shared.advance(access(
        1,
        Limits::default(),
        Limits { connections: Some(1), ..Limits::default() },
    ));
    let take = |name| Seat::take(&sign_in(&shared, name, 0).unwrap());
    let first = take("ann").unwrap();
    let refused = take("bob").unwrap_err().to_string();
    assert_eq!(refused, "role app has reached its limit of 1 connections on this node");
    drop(first);
    assert!(take("bob").is_ok());
}
