//! Users, roles and tokens. PD stores them, and every node holds a copy. See `docs/operating/security.md`.
mod audit;
mod policy;

pub use audit::AuditKind;
pub use policy::{ClusterLevel, Grant, Level, Need, Role};

use crate::codec;
use crate::error::Code;
use crate::ids::UnixMillis;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The name of the first user, and of the role that allows everything.
pub const ADMIN: &str = "admin";
/// The name of the role that may see the cluster's health, but no keys.
pub const MONITOR: &str = "monitor";

/// Maximum encoded size of all users, roles and tokens; enough for about 3,500 users with a token each.
pub const MAX_ACCESS_BYTES: usize = 512 << 10;
/// Maximum number of grants in a role. Every key of a request is compared with them.
pub const MAX_GRANTS: usize = 64;
/// Maximum number of roles that a user holds.
pub const MAX_ROLES: usize = 16;
/// Every JSON client can represent this number exactly.
const MAX_LIMIT: u64 = 1_000_000_000_000;

/// A SHA-256 hash in hexadecimal: of a token, a public key or a certificate.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Digest(pub String);

impl Digest {
    /// Returns the first digits, which serve as a token's id.
    #[must_use]
    pub fn id(&self) -> &str {
        self.0.get(..16).unwrap_or(&self.0)
    }
}

/// What a user, or all holders of a role together, may use on each node. `None` means no limit.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Limits {
    pub requests_per_second: Option<u64>,
    /// Counts requests and responses together.
    pub bytes_per_second: Option<u64>,
    pub connections: Option<u64>,
}

/// A person or a program.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct User {
    /// Random, but no secret. Identifies the user's leases, transactions and idempotency keys.
    pub id: u64,
    pub roles: BTreeSet<String>,
    pub limits: Limits,
}

/// What is kept of a client's token.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Token {
    pub user: String,
    pub created_at: UnixMillis,
    pub expires_at: Option<UnixMillis>,
}

impl Token {
    /// Returns whether the token's time is up at `now`.
    #[must_use]
    pub fn has_expired(&self, now: UnixMillis) -> bool {
        self.expires_at.is_some_and(|end| end <= now)
    }
}

/// Who may use the cluster, and for what.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Access {
    /// Increases with every change.
    pub version: u64,
    pub users: BTreeMap<String, User>,
    pub roles: BTreeMap<String, Arc<Role>>,
    pub tokens: BTreeMap<Digest, Token>,
    /// The public keys of removed nodes.
    pub revoked_keys: BTreeSet<Digest>,
}

impl Default for Access {
    fn default() -> Self {
        let role = |cluster| Arc::new(Role { cluster, ..Role::default() });
        let roles = [(ADMIN, ClusterLevel::Admin), (MONITOR, ClusterLevel::Monitor)];
        let admin = User { roles: [ADMIN.to_owned()].into(), ..User::default() };
        Self {
            version: 0,
            users: [(ADMIN.to_owned(), admin)].into(),
            roles: roles.map(|(name, cluster)| (name.to_owned(), role(cluster))).into(),
            tokens: BTreeMap::new(),
            revoked_keys: BTreeSet::new(),
        }
    }
}

/// A change to [`Access`]. Each is safe to repeat.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum AccessChange {
    /// An existing user keeps its id, except the first one when it loses the role `admin`.
    PutUser(String, User),
    /// Also deletes the user's tokens.
    DeleteUser(String),
    PutRole(String, Role),
    DeleteRole(String),
    AddToken(Digest, Token),
    DeleteToken(Digest),
}

/// Who asks for a change. PD checks it again, because a gateway's copy of [`Access`] may be outdated.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Author {
    /// A node, or a client that needs no credentials.
    Trusted,
    /// The holder of a certificate for this user.
    User(String),
    Token(Digest),
}

/// Why a change is refused.
pub type Refusal = (Code, String);

fn require(holds: bool, code: Code, detail: impl FnOnce() -> String) -> Result<(), Refusal> {
    if holds { Ok(()) } else { Err((code, detail())) }
}

/// Returns whether `name` can be the name of a user or a role.
#[must_use]
pub fn is_valid_name(name: &str) -> bool {
    name.len() <= 64
        && name.starts_with(|c: char| c.is_ascii_alphanumeric())
        && name.chars().all(|c| c.is_ascii_alphanumeric() || "-_.@".contains(c))
}

fn check_name(name: &str) -> Result<(), Refusal> {
    require(is_valid_name(name), Code::BadParameter, || {
        "a name must be 1 to 64 letters, digits, `-`, `_`, `.` or `@`, and begin with a letter or digit".to_owned()
    })
}

fn check_not_built_in(role: &str) -> Result<(), Refusal> {
    require(![ADMIN, MONITOR].contains(&role), Code::BadParameter, || {
        format!("the role {role} is built in, and cannot be changed")
    })
}

impl Limits {
    fn check(self) -> Result<(), Refusal> {
        let all = [self.requests_per_second, self.bytes_per_second, self.connections];
        let are_valid = all.iter().flatten().all(|limit| (1..=MAX_LIMIT).contains(limit));
        require(are_valid, Code::BadParameter, || {
            format!("a limit must be between 1 and {MAX_LIMIT}; omit it for no limit")
        })
    }
}

impl Access {
    /// Returns the next version, with `change` applied and without the tokens that have expired.
    pub fn changed(&self, change: AccessChange, now: UnixMillis) -> Result<Self, Refusal> {
        let mut next = Self { version: self.version + 1, ..self.clone() };
        next.apply(change)?;
        next.tokens.retain(|_, token| !token.has_expired(now));
        require(
            next.users.values().any(|user| next.is_admin(user)),
            Code::OperatorConflict,
            || {
                "no user would be left to administer the cluster; give another user the role admin first".to_owned()
            },
        )?;
        let bytes = codec::encoded_bytes(&(&next.users, &next.roles, &next.tokens));
        require(bytes <= MAX_ACCESS_BYTES, Code::TooLarge, || {
            format!(
                "users, roles and tokens may take at most {MAX_ACCESS_BYTES} bytes; delete some first"
            )
        })?;
        Ok(next)
    }

    /// Checks that `author` may administer the cluster.
    pub fn check_author(&self, author: &Author, now: UnixMillis) -> Result<(), Refusal> {
        let name = match author {
            Author::Trusted => return Ok(()),
            Author::User(name) => Some(name),
            Author::Token(digest) => {
                self.tokens.get(digest).filter(|it| !it.has_expired(now)).map(|it| &it.user)
            }
        };
        let user = name.and_then(|name| self.users.get(name));
        require(user.is_some_and(|user| self.is_admin(user)), Code::Forbidden, || {
            "these credentials may no longer administer the cluster".to_owned()
        })
    }

    fn is_admin(&self, user: &User) -> bool {
        let mut roles = user.roles.iter().filter_map(|name| self.roles.get(name));
        roles.any(|role| role.cluster == ClusterLevel::Admin)
    }

    fn apply(&mut self, change: AccessChange) -> Result<(), Refusal> {
        match change {
            AccessChange::PutUser(name, user) => self.put_user(name, user)?,
            AccessChange::DeleteUser(name) => {
                self.users.remove(&name);
                self.tokens.retain(|_, token| token.user != name);
            }
            AccessChange::PutRole(name, role) => self.put_role(name, role)?,
            AccessChange::DeleteRole(name) => self.delete_role(&name)?,
            AccessChange::AddToken(digest, token) => {
                check_name(&token.user)?;
                let missing = || format!("there is no user {}", token.user);
                require(self.users.contains_key(&token.user), Code::NotFound, missing)?;
                self.tokens.insert(digest, token);
            }
            AccessChange::DeleteToken(digest) => drop(self.tokens.remove(&digest)),
        }
        Ok(())
    }

    fn put_user(&mut self, name: String, user: User) -> Result<(), Refusal> {
        check_name(&name)?;
        user.limits.check()?;
        let too_many = || format!("a user may have at most {MAX_ROLES} roles");
        require(user.roles.len() <= MAX_ROLES, Code::TooLarge, too_many)?;
        for role in &user.roles {
            check_name(role)?;
            let missing = || format!("there is no role {role}");
            require(self.roles.contains_key(role), Code::BadParameter, missing)?;
        }
        // The first user shares the id 0 with trusted callers, and so owns their leases.
        let known =
            self.users.get(&name).filter(|known| known.id != 0 || user.roles.contains(ADMIN));
        let id = known.map_or(user.id, |known| known.id);
        self.users.insert(name, User { id, ..user });
        Ok(())
    }

    fn put_role(&mut self, name: String, role: Role) -> Result<(), Refusal> {
        check_name(&name)?;
        check_not_built_in(&name)?;
        role.limits.check()?;
        let too_many = || format!("a role may have at most {MAX_GRANTS} grants");
        require(role.grants.len() <= MAX_GRANTS, Code::TooLarge, too_many)?;
        self.roles.insert(name, Arc::new(role));
        Ok(())
    }

    fn delete_role(&mut self, name: &str) -> Result<(), Refusal> {
        check_not_built_in(name)?;
        if let Some((user, _)) = self.users.iter().find(|(_, user)| user.roles.contains(name)) {
            let detail =
                format!("user {user} still has the role {name}; remove it from the user first");
            return Err((Code::OperatorConflict, detail));
        }
        self.roles.remove(name);
        Ok(())
    }
}

#[cfg(test)]
mod tests;
