//! Tests of the policy, and of changes to users, roles and tokens.
use super::AccessChange::{AddToken, DeleteRole, DeleteUser, PutRole, PutUser};
use super::*;
use crate::key::{KeyRange, raw_key, txn_key, txn_range};

const NOW: UnixMillis = UnixMillis(1000);

fn writer(prefix: &[u8]) -> Role {
    Role {
        grants: vec![Grant { prefix: txn_key(0, prefix), level: Level::Write }],
        ..Role::default()
    }
}

fn user(id: u64, role: &str) -> User {
    User { id, roles: [role.to_owned()].into(), limits: Limits::default() }
}

fn token(digest: &str, user: &str, expires_at: Option<u64>) -> AccessChange {
    let token =
        Token { user: user.to_owned(), created_at: NOW, expires_at: expires_at.map(UnixMillis) };
    AddToken(Digest(digest.to_owned()), token)
}

fn after(changes: impl IntoIterator<Item = AccessChange>) -> Result<Access, Code> {
    let mut changes = changes.into_iter();
    changes.try_fold(Access::default(), |access, change| {
        access.changed(change, NOW).map_err(|it| it.0)
    })
}

#[test]
fn a_grant_covers_its_prefix_in_one_space_up_to_its_level() {
    let role = writer(b"a/");
    assert!(role.allows(Need::Key(Level::Read, &txn_key(0, b"a/1"))));
    assert!(role.allows(Need::Key(Level::Write, &txn_key(0, b"a/"))));
    assert!(!role.allows(Need::Key(Level::Admin, &txn_key(0, b"a/1"))));
    assert!(!role.allows(Need::Key(Level::Read, &txn_key(0, b"a"))));
    assert!(!role.allows(Need::Key(Level::Read, &raw_key(0, b"a/1"))));
    assert!(!role.allows(Need::Cluster(ClusterLevel::Monitor)));
}

#[test]
fn a_range_must_end_at_the_border() {
    let may_scan = |prefix: &[u8], range| writer(prefix).allows(Need::Range(Level::Read, &range));
    assert!(may_scan(b"a/", txn_range(0, b"a/", b"a0")));
    assert!(may_scan(b"\xff", txn_range(0, b"\xff", b"")));
    assert!(may_scan(b"", txn_range(0, b"", b"")));
    assert!(!may_scan(b"a/", txn_range(0, b"a/", b"a0\0")));
    assert!(!may_scan(b"a/", txn_range(0, b"a.\xff", b"a0")));
    assert!(!may_scan(b"a/", txn_range(0, b"z", b"a/1")));
    assert!(!may_scan(b"a/", KeyRange::new(txn_key(0, b"a/"), "")));
    assert!(!may_scan(b"", KeyRange::txn_space()), "it includes the coordinators' rows");
}

#[test]
fn the_last_administrator_stays() {
    let delete = || DeleteUser(ADMIN.to_owned());
    assert_eq!(after([delete()]), Err(Code::OperatorConflict));
    assert_eq!(after([PutUser(ADMIN.to_owned(), user(0, MONITOR))]), Err(Code::OperatorConflict));
    assert_eq!(after([PutRole(ADMIN.to_owned(), writer(b""))]), Err(Code::BadParameter));
    assert!(after([PutUser("root".to_owned(), user(1, ADMIN)), delete()]).is_ok());
}

#[test]
fn nothing_refers_to_what_does_not_exist() {
    let (role, ann) =
        (|| PutRole("app".to_owned(), writer(b"")), || PutUser("ann".to_owned(), user(1, "app")));
    assert_eq!(after([ann()]), Err(Code::BadParameter));
    assert_eq!(after([token("1", "ann", None)]), Err(Code::NotFound));
    assert_eq!(after([role(), ann(), DeleteRole("app".to_owned())]), Err(Code::OperatorConflict));
    let again =
        after([role(), ann(), token("1", "ann", None), DeleteUser("ann".to_owned()), ann()]);
    assert!(again.unwrap().tokens.is_empty());
}

#[test]
fn a_changed_user_keeps_its_id() {
    let put = |id| PutUser("ann".to_owned(), user(id, MONITOR));
    assert_eq!(after([put(1), put(2)]).unwrap().users["ann"].id, 1);
}

/// Regression: it could still revoke the leases of trusted callers, whatever their keys.
#[test]
fn the_first_user_loses_its_id_with_the_role_admin() {
    let put = |name: &str, id, role| PutUser(name.to_owned(), user(id, role));
    let id_as =
        |role| after([put("ann", 1, "admin"), put("admin", 2, role)]).unwrap().users["admin"].id;
    assert_eq!([id_as("admin"), id_as("monitor")], [0, 2]);
}

#[test]
fn expired_tokens_make_room_for_others() {
    let (old, new) = ("o".repeat(MAX_ACCESS_BYTES / 2), "n".repeat(MAX_ACCESS_BYTES / 2));
    let mut full = after([token(&old, ADMIN, Some(2000))]).unwrap();
    // These cannot be deleted, so they must not count.
    full.revoked_keys.insert(Digest("k".repeat(MAX_ACCESS_BYTES)));
    let add = |now| full.changed(token(&new, ADMIN, None), UnixMillis(now));
    assert_eq!(add(1999).unwrap_err().0, Code::TooLarge);
    assert_eq!(add(2000).unwrap().tokens.len(), 1);
}

/// Regression: a limit of 2^63 was accepted, although OpenAPI calls the field `int64`.
#[test]
fn a_limit_has_bounds() {
    let accepts = |limit| {
        let limits = Limits { connections: Some(limit), ..Limits::default() };
        after([PutUser("ann".to_owned(), User { limits, ..User::default() })]).is_ok()
    };
    assert_eq!([0, 1, MAX_LIMIT, MAX_LIMIT + 1].map(accepts), [false, true, true, false]);
}
