//! Decides which of a backup's users, roles and tokens a cluster gets. Pure.
//!
//! 1. Nothing that the cluster has is changed or removed. So no one is locked out, and no one who
//!    can already sign in gains a right.
//! 2. A user and its tokens come back with exactly the rights and limits that they had, or not at all.
use super::Report;
use troupe_types::access::{ADMIN, Access, AccessChange, MONITOR, Role, User};

/// Returns the changes that add `saved` to `current`, in order, and notes the outcome in `report`.
pub(super) fn additions(
    saved: &Access,
    current: &Access,
    report: &mut Report,
) -> Vec<AccessChange> {
    let mut changes = Vec::new();
    for (name, role) in saved.roles.iter().filter(|it| ![ADMIN, MONITOR].contains(&it.0.as_str())) {
        let own = current.roles.get(name);
        if own.is_some_and(|own| own != role) {
            report.skip(&format!("role {name}"), "the cluster has another role with this name");
            continue;
        }
        changes
            .extend(own.is_none().then(|| AccessChange::PutRole(name.clone(), Role::clone(role))));
        report.count("roles", 1);
    }
    for (name, user) in &saved.users {
        let tokens = Vec::from_iter(saved.tokens.iter().filter(|it| it.1.user == *name));
        // Every cluster creates its own first user.
        if user.id == 0 && tokens.is_empty() {
            continue;
        }
        if let Some(why) = obstacle((name, user), saved, current) {
            let what = if current.users.contains_key(name) { "the backup's user" } else { "user" };
            report.skip(&format!("{what} {name} and its tokens"), why);
            continue;
        }
        if !current.users.contains_key(name) {
            changes.push(AccessChange::PutUser(name.clone(), user.clone()));
        }
        report.count("users", 1);
        report.count("tokens", tokens.len());
        let new = tokens.into_iter().filter(|it| !current.tokens.contains_key(it.0));
        changes.extend(
            new.map(|(digest, token)| AccessChange::AddToken(digest.clone(), token.clone())),
        );
    }
    changes
}

fn obstacle(
    (name, user): (&String, &User),
    saved: &Access,
    current: &Access,
) -> Option<&'static str> {
    let is_same = |role: &String| {
        saved.roles.get(role).is_some_and(|it| current.roles.get(role).is_none_or(|own| own == it))
    };
    match current.users.get(name) {
        Some(own) if own != user => Some("the cluster has another user with this name"),
        // An id owns leases and transactions, and nodes have the id 0.
        None if user.id == 0 || current.users.values().any(|it| it.id == user.id) => {
            Some("its id is in use")
        }
        _ if !user.roles.iter().all(is_same) => {
            Some("one of its roles is different in this cluster")
        }
        _ => None,
    }
}
