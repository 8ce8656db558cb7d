//! Tests of what a restore adds to a cluster that has definitions of its own.
use super::restore::merged_setting;
use super::{LOCATION_LABELS, Report, TIKV_API, TIKV_LISTENERS, Takeover, users};
use troupe_types::UnixMillis;
use troupe_types::access::{
    ADMIN, Access, AccessChange, ClusterLevel, Digest, MONITOR, Role, Token, User,
};

const EVERYTHING: Takeover = Takeover { is_data_only: false, ..Takeover::DATA_ONLY };

fn after(access: &Access, changes: Vec<AccessChange>) -> Access {
    changes
        .into_iter()
        .fold(access.clone(), |it, change| it.changed(change, UnixMillis(0)).unwrap_or(it))
}

/// Returns every cluster with up to one further role, user and token.
fn clusters() -> Vec<Access> {
    let role = |cluster| AccessChange::PutRole("team".into(), Role { cluster, ..Role::default() });
    let user = |(name, id, role): (&str, u64, &str)| {
        AccessChange::PutUser(
            name.into(),
            User { id, roles: [role.into()].into(), ..User::default() },
        )
    };
    let token = |(secret, user): (&str, &str)| {
        let token = Token { user: user.into(), created_at: UnixMillis(0), expires_at: None };
        AccessChange::AddToken(Digest(secret.into()), token)
    };
    let choices = [
        [ClusterLevel::Monitor, ClusterLevel::Admin].map(role).to_vec(),
        [("ann", 1, "team"), ("ann", 1, MONITOR), ("ann", 2, ADMIN), ("bob", 1, "team")]
            .map(user)
            .to_vec(),
        [("a", "ann"), ("b", "ann"), ("a", ADMIN)].map(token).to_vec(),
    ];
    let mut all = vec![Access::default()];
    for changes in choices {
        for before in all.clone() {
            all.extend(changes.iter().map(|it| after(&before, vec![it.clone()])));
        }
    }
    all
}

/// Returns each user and token with the roles that it stands for.
fn rights(access: &Access) -> Vec<(String, Vec<Role>)> {
    let users = access.users.keys().map(|name| (name, name));
    let all = users.chain(access.tokens.iter().map(|(digest, token)| (&digest.0, &token.user)));
    let roles = |user: &String| {
        access.users[user].roles.iter().map(|it| Role::clone(&access.roles[it])).collect()
    };
    all.map(|(holder, user)| (holder.clone(), roles(user))).collect()
}

/// Returns whether `decide` keeps all rights as they are, and adds only those that the backup had.
fn is_safe(decide: impl Fn(&Access, &Access) -> Vec<AccessChange>) -> bool {
    let all = clusters();
    all.iter().flat_map(|saved| all.iter().map(move |own| (saved, own))).all(|(saved, own)| {
        let (had, has) = (rights(own), rights(&after(own, decide(saved, own))));
        had.iter().all(|it| has.contains(it))
            && has.iter().all(|it| had.contains(it) || rights(saved).contains(it))
    })
}

fn additions(saved: &Access, own: &Access) -> Vec<AccessChange> {
    users::additions(saved, own, &mut Report::default())
}

#[test]
fn a_restore_neither_raises_nor_removes_rights() {
    assert!(is_safe(additions));
    assert!(!is_safe(|saved, _| additions(saved, &Access::default())), "names are overwritten");
}

#[test]
fn a_new_cluster_gets_all_users_wherever_the_restore_is_interrupted() {
    for saved in clusters() {
        let changes = additions(&saved, &Access::default());
        for done in 0..=changes.len() {
            let halfway = after(&Access::default(), changes[..done].to_vec());
            assert_eq!(after(&halfway, additions(&saved, &halfway)), saved);
        }
    }
}

#[test]
fn a_restore_closes_no_port_and_keeps_chosen_settings() {
    for (key, saved, own, expected) in [
        (TIKV_LISTENERS, "tidb,v2", Some(r#"["v1-raw", "v2"]"#), Some("v1-raw,v2,tidb")),
        (TIKV_API, "v1-txn", Some("v2"), Some("v1-txn")),
        (TIKV_API, "v2", Some("v1-raw"), None),
        (LOCATION_LABELS, "hall", None, Some("hall")),
        (LOCATION_LABELS, "hall", Some("zone"), None),
    ] {
        assert_eq!(merged_setting(key, saved, own, &EVERYTHING).as_deref(), expected);
    }
}

#[test]
fn definitions_alone_never_change_the_api_version() {
    let takeover = Takeover { is_definitions_only: true, ..EVERYTHING };
    for (key, saved, own, expected) in [
        (TIKV_API, "v1-txn", Some("v2"), None),
        (TIKV_API, "v1-txn", None, None),
        (TIKV_API, "v2", Some("v2"), Some("v2")),
        (LOCATION_LABELS, "hall", None, Some("hall")),
    ] {
        assert_eq!(merged_setting(key, saved, own, &takeover).as_deref(), expected);
    }
}
