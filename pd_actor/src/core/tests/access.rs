//! Tests join tokens, certificates and the revocation of removed nodes.
use super::*;
use troupe_types::access::{Access, AccessChange, Author, Digest, Token, User};
use troupe_types::pd::access::{AccessReply, AccessRequest, Authority, NodeKey};

fn digest(text: &str) -> Digest {
    Digest(text.to_owned())
}

fn authority(name: &str, valid_from: u64) -> AccessRequest {
    let (certificate, key) = (name.to_owned(), "secret".to_owned());
    AccessRequest::SetAuthority(Authority {
        certificate,
        key,
        fingerprint: digest(name),
        valid_from: UnixMillis(valid_from),
    })
}

fn add_token(token: &str) -> AccessRequest {
    add_token_as(token, Author::Trusted)
}

fn add_token_as(token: &str, author: Author) -> AccessRequest {
    let expires_at = UnixMillis(UNIX + 60_000);
    AccessRequest::AddJoinToken { token: digest(token), expires_at, author }
}

fn node_key(key: &str) -> NodeKey {
    NodeKey { public_key: Bytes::new(), digest: digest(key), hosts: Vec::new() }
}

/// A node whose disk has the identity `disk`, at an address of its own.
fn enrol(token: &str, key: &str, disk: u64) -> AccessRequest {
    let node = NodeInfo { id: NodeId(0), ..node(disk) };
    AccessRequest::Enrol { token: digest(token), key: node_key(key), node, identities: vec![disk] }
}

impl Bench {
    fn with_authority() -> Self {
        let mut pd = Self::first(3, 4);
        pd.access(authority("ours", 1)).unwrap();
        pd.access(add_token("t")).unwrap();
        pd
    }

    fn access(&mut self, request: AccessRequest) -> Result<AccessReply, String> {
        match self.ask(request.into()) {
            Ok(PdReply::Access(reply)) => Ok(reply),
            other => Err(other.unwrap_err().to_string()),
        }
    }

    /// Returns the node that gets a certificate, or the reason why none does.
    fn certified(&mut self, request: AccessRequest) -> String {
        match self.access(request) {
            Ok(AccessReply::Unsigned { node, .. }) => format!("certified {node}"),
            other => other.unwrap_err(),
        }
    }

    fn users(&mut self) -> Arc<Access> {
        let Ok(AccessReply::Access(access)) = self.access(AccessRequest::Get) else {
            panic!("access")
        };
        access
    }

    fn successor(&self) -> Self {
        let mut pd = Self::new(1, &self.rows, None);
        pd.lead();
        let reports = vec![report(&region(1, KeyRange::system(), &[1]), 1)];
        pd.ask(PdRequest::RegionHeartbeat { reports }).unwrap();
        pd
    }
}

#[test]
fn a_join_token_admits_one_node_however_often_it_asks() {
    let mut pd = Bench::with_authority();
    assert_eq!(pd.certified(enrol("t", "a", 50)), "certified 2");
    let mut pd = pd.successor();
    assert_eq!(pd.certified(enrol("t", "a", 50)), "certified 2");
    for (key, disk) in [("b", 60), ("b", 50), ("a", 60)] {
        assert!(pd.certified(enrol("t", key, disk)).contains("already used by node 2"));
    }
    pd.access(add_token("t")).unwrap();
    assert!(
        pd.certified(enrol("t", "b", 60)).contains("already used"),
        "a late copy of the request"
    );
}

#[test]
fn a_join_token_must_be_known_and_current() {
    let mut pd = Bench::with_authority();
    assert!(pd.certified(enrol("other", "a", 50)).contains("unknown, has expired"));
    pd.access(AccessRequest::RevokeJoinTokens).unwrap();
    assert!(pd.certified(enrol("t", "a", 50)).contains("unknown, has expired"));
    pd.access(add_token("u")).unwrap();
    pd.unix.0 += 60_000;
    assert!(pd.certified(enrol("u", "a", 50)).contains("unknown, has expired"));
}

#[test]
fn a_refused_node_does_not_use_up_the_token() {
    let mut pd = Bench::with_authority();
    let at_node_1 = AccessRequest::Enrol {
        token: digest("t"),
        key: node_key("a"),
        node: node(1),
        identities: vec![50],
    };
    assert!(pd.certified(at_node_1).contains("already uses the address"));
    assert_eq!(pd.certified(enrol("t", "b", 60)), "certified 2");
}

#[test]
fn only_a_newer_authority_replaces_the_stored_one() {
    assert!(Bench::first(3, 4).access(add_token("t")).unwrap_err().contains("troupe init"));
    let mut pd = Bench::with_authority();
    for (name, valid_from, used) in
        [("older", 0, "ours"), ("future", u64::MAX, "ours"), ("newer", 2, "newer")]
    {
        pd.access(authority(name, valid_from)).unwrap();
        assert_eq!(pd.access(add_token("t")), Ok(AccessReply::Fingerprint(digest(used))));
    }
}

#[test]
fn join_tokens_do_not_outlast_their_authority() {
    let mut pd = Bench::with_authority();
    pd.access(authority("newer", 2)).unwrap();
    assert!(pd.successor().certified(enrol("t", "a", 50)).contains("unknown, has expired"));
}

#[test]
fn a_removed_node_loses_its_key_unless_another_shares_it() {
    let mut pd = Bench::with_authority();
    pd.access(add_token("u")).unwrap();
    pd.certified(enrol("t", "shared", 50));
    pd.certified(enrol("u", "own", 60));
    let key = Some(digest("shared"));
    pd.access(AccessRequest::Poll { node: NodeId(1), key, version: None }).unwrap();
    let renew = |node, key| AccessRequest::Renew { node: NodeId(node), key: node_key(key) };
    assert_eq!(pd.certified(renew(3, "own")), "certified 3");

    let mut pd = pd.successor();
    for store in [2, 3] {
        pd.ask(PdRequest::RemoveStore { store: StoreId(store) }).unwrap();
    }
    let mut pd = pd.successor();
    assert_eq!(pd.users().revoked_keys, [digest("own")].into());
    assert!(pd.certified(renew(2, "shared")).contains("not a member"));
    pd.access(add_token("v")).unwrap();
    assert!(pd.certified(enrol("v", "own", 70)).contains("removed node"));
}

#[test]
fn a_node_gets_the_users_only_if_they_have_changed() {
    let mut pd = Bench::first(3, 4);
    let poll = || AccessRequest::Poll { node: NodeId(1), key: None, version: Some(0) };
    assert_eq!(pd.access(poll()), Ok(AccessReply::Done));
    let change = AccessChange::PutUser("ann".to_owned(), User::default());
    let changed = pd.access(AccessRequest::Change(change, Author::Trusted));
    assert_eq!(pd.successor().access(poll()), changed);
}

/// Regression: requests that a gateway had already authorized undid the revocation.
#[test]
fn a_revoked_administrator_cannot_change_access() {
    let eve = |roles: &[&str]| {
        let roles = roles.iter().map(|role| (*role).to_owned()).collect();
        AccessChange::PutUser("eve".to_owned(), User { id: 7, roles, ..User::default() })
    };
    let token = Token { user: "eve".to_owned(), created_at: UnixMillis(0), expires_at: None };
    let (by_token, by_name) = (Author::Token(digest("e")), Author::User("eve".to_owned()));
    for (author, revocation) in [
        (by_token.clone(), AccessChange::DeleteToken(digest("e"))),
        (by_token, eve(&["monitor"])),
        (by_name, AccessChange::DeleteUser("eve".to_owned())),
    ] {
        let mut pd = Bench::with_authority();
        for change in [eve(&["admin"]), AccessChange::AddToken(digest("e"), token.clone())] {
            pd.access(AccessRequest::Change(change, Author::Trusted)).unwrap();
        }
        pd.access(AccessRequest::Change(revocation, author.clone())).unwrap();
        let restore = AccessRequest::Change(eve(&["admin"]), author.clone());
        for request in [restore, add_token_as("u", author)] {
            assert!(pd.access(request).unwrap_err().contains("may no longer administer"));
        }
    }
}

#[test]
fn an_expired_authority_admits_no_node() {
    use troupe_actors::transport::tls::authority::create;
    let (mut pd, ten_years) = (Bench::first(3, 4), 3650 * 86_400_000);
    pd.access(AccessRequest::SetAuthority(create(UnixMillis(UNIX + 5_000 - ten_years)))).unwrap();
    pd.access(add_token("t")).unwrap();
    pd.unix.0 += 10_000;
    assert!(pd.certified(enrol("t", "a", 50)).contains("authority has expired"));
    assert!(pd.access(add_token("u")).unwrap_err().contains("authority has expired"));

    pd.access(AccessRequest::SetAuthority(create(UnixMillis(UNIX)))).unwrap();
    pd.access(add_token("u")).unwrap();
    assert_eq!(pd.certified(enrol("u", "b", 60)), "certified 2", "the refused node took no id");
}
