//! Finds out who sends a request, and what they may do and use. All gateways share this.
//!
//! | file | subject |
//! |---|---|
//! | `caller` | a user's permissions, as the service layer checks them |
//! | `quota` | a user's or role's limits |
mod caller;
mod quota;

pub use caller::{Account, Caller};
pub use quota::{Exceeded, Seat};
pub use troupe_runtime::meter::Meter;
pub use troupe_transport::Strangers;

use crate::ServiceError;
use arc_swap::ArcSwapOption;
use quota::{MAX_PAUSES, Quota};
use std::collections::BTreeMap;
use std::sync::Arc;
use tokio::sync::Semaphore;
use troupe_transport::REVOKED;
use troupe_transport::node::AccessInbox;
use troupe_transport::tls::{Certificate, secrets};
use troupe_types::access::{Access, Author, Digest, Limits, User};
use troupe_types::{Code, UnixMillis};

/// The start of every client's token. It lets scanners for secrets recognise one.
pub const TOKEN_PREFIX: &str = "troupe_";

/// What a client has presented to prove who it is.
#[derive(Clone, Debug)]
pub enum Credential {
    /// The node does not use TLS, so everyone may do everything.
    NotRequired,
    Missing,
    Token(Digest),
    Certificate(Arc<Certificate>),
}

impl Credential {
    /// A token in the `authorization` header takes precedence over a certificate. Without TLS, a token
    /// is optional, and one that is not ours was meant for a proxy.
    #[must_use]
    pub fn new(
        authorization: Option<&[u8]>,
        certificate: Option<&Arc<Certificate>>,
        has_tls: bool,
    ) -> Self {
        let value = authorization.map(String::from_utf8_lossy);
        let token = value.as_deref().and_then(|value| value.split_once(' '));
        let token = token
            .filter(|(scheme, _)| scheme.eq_ignore_ascii_case("bearer"))
            .map(|(_, token)| token.trim());
        match token {
            Some(token) if has_tls || token.starts_with(TOKEN_PREFIX) => {
                Self::Token(secrets::digest(token.as_bytes()))
            }
            _ if !has_tls => Self::NotRequired,
            _ => certificate.cloned().map_or(Self::Missing, Self::Certificate),
        }
    }

    /// Names the credential without revealing it.
    #[must_use]
    pub fn describe(&self) -> String {
        match self {
            Self::NotRequired | Self::Missing => "none".to_owned(),
            Self::Token(digest) => format!("token {}", digest.id()),
            Self::Certificate(it) if it.is_of_node => {
                format!("node certificate {}", it.key.digest.id())
            }
            Self::Certificate(it) => format!("certificate {}", it.key.digest.id()),
        }
    }

    /// Returns what PD needs to check this client's permissions itself.
    #[must_use]
    pub fn author(&self) -> Author {
        match self {
            Self::NotRequired => Author::Trusted,
            Self::Certificate(it) if it.is_of_node => Author::Trusted,
            Self::Certificate(it) => Author::User(it.name.clone()),
            Self::Token(digest) => Author::Token(digest.clone()),
            // No user has an empty name.
            Self::Missing => Author::User(String::new()),
        }
    }
}

/// One version of [`Access`], prepared for lookups.
struct Accounts {
    access: Arc<Access>,
    by_name: BTreeMap<String, Arc<Account>>,
    quotas: BTreeMap<String, Arc<Quota>>,
}

impl Accounts {
    /// Limits that have not changed since `before` keep their counts.
    fn new(access: Arc<Access>, before: Option<&Self>) -> Self {
        let users = access.users.iter().map(|(name, user)| (format!("user {name}"), user.limits));
        let roles = access.roles.iter().map(|(name, role)| (format!("role {name}"), role.limits));
        let quota = |(holder, limits): (String, Limits)| {
            let kept =
                before.and_then(|it| it.quotas.get(&holder)).filter(|it| it.limits == limits);
            (holder.clone(), kept.cloned().unwrap_or_else(|| Quota::new(holder, limits)))
        };
        let limited = users.chain(roles).filter(|(_, limits)| *limits != Limits::default());
        let quotas: BTreeMap<_, _> = limited.map(quota).collect();
        let account = |(name, user): (&String, &User)| {
            let holders = user
                .roles
                .iter()
                .map(|role| format!("role {role}"))
                .chain([format!("user {name}")]);
            let former = before.and_then(|it| it.by_name.get(name));
            let account = Account {
                name: name.clone(),
                user: user.clone(),
                pauses: former
                    .map_or_else(|| Semaphore::new(MAX_PAUSES).into(), |it| it.pauses.clone()),
                memory: former.map(|it| it.memory.clone()).unwrap_or_default(),
                roles: user
                    .roles
                    .iter()
                    .filter_map(|role| access.roles.get(role).cloned())
                    .collect(),
                quotas: holders.filter_map(|holder| quotas.get(&holder).cloned()).collect(),
            };
            (name.clone(), Arc::new(account))
        };
        let by_name = access.users.iter().map(account).collect();
        Self { access, by_name, quotas }
    }
}

/// A node's copy of the users, roles and tokens. It is not saved, so that a node cannot start with
/// outdated permissions. Cheap to clone, and reads are lock-free.
#[derive(Clone, Default)]
pub struct SharedAccess(Arc<ArcSwapOption<Accounts>>);

impl SharedAccess {
    /// Returns the current copy, once PD has sent one.
    #[must_use]
    pub fn load(&self) -> Option<Arc<Access>> {
        self.0.load().as_ref().map(|accounts| accounts.access.clone())
    }

    /// Replaces the copy if `access` is newer.
    pub fn advance(&self, access: Arc<Access>) {
        self.update(access, None);
    }

    /// Like [`SharedAccess::advance`], for PD's reply to a poll that was sent with version `asked_at`.
    /// That reply is right even if its version is lower.
    pub fn update(&self, access: Arc<Access>, asked_at: Option<u64>) {
        self.0.rcu(|before| match before.as_ref().map(|it| it.access.version) {
            Some(version) if version >= access.version && Some(version) != asked_at => {
                before.clone()
            }
            Some(_) | None => Some(Arc::new(Accounts::new(access.clone(), before.as_deref()))),
        });
    }

    /// Returns whom `credential` stands for at this moment.
    ///
    /// # Errors
    /// `UNAUTHENTICATED`, or `NOT_READY` until PD has sent the users.
    pub fn caller(
        &self,
        credential: &Credential,
        now: impl FnOnce() -> UnixMillis,
    ) -> Result<Caller, ServiceError> {
        let rejected = |why: &str| ServiceError::new(Code::Unauthenticated, why);
        match credential {
            Credential::NotRequired => Ok(Caller::Trusted),
            Credential::Missing => {
                Err(rejected("this request needs a token or a client certificate"))
            }
            Credential::Certificate(it) if it.is_revoked => Err(rejected(REVOKED)),
            Credential::Certificate(it) if it.is_withdrawn() => {
                Err(rejected("the certificate has expired or was revoked"))
            }
            Credential::Certificate(it) if it.is_of_node => Ok(Caller::Trusted),
            Credential::Certificate(it) => self.user(|_| Some(it.name.clone()))?.ok_or_else(|| {
                rejected(&format!(
                    "the certificate is for `{:.64}`, but there is no such user",
                    it.name
                ))
            }),
            Credential::Token(digest) => self
                .user(|access| {
                    access
                        .tokens
                        .get(digest)
                        .filter(|it| !it.has_expired(now()))
                        .map(|it| it.user.clone())
                })?
                .ok_or_else(|| rejected("the token is unknown, has expired or was revoked")),
        }
    }

    fn user(
        &self,
        name: impl FnOnce(&Access) -> Option<String>,
    ) -> Result<Option<Caller>, ServiceError> {
        let accounts = self.0.load();
        let Some(accounts) = accounts.as_ref() else {
            let detail = "this node has not reached the Placement Driver since it started, so it accepts only the certificates of nodes";
            return Err(ServiceError::new(Code::NotReady, detail));
        };
        let account = name(&accounts.access).and_then(|name| accounts.by_name.get(&name));
        Ok(account.cloned().map(Caller::User))
    }
}

impl AccessInbox for SharedAccess {
    fn deliver(&self, access: Arc<Access>) {
        self.advance(access);
    }
}

#[cfg(test)]
mod tests;
