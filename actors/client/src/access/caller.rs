//! The sender of a request, and the check of its permissions.
use super::quota::Quota;
use crate::ServiceError;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use tokio::sync::Semaphore;
use troupe_types::access::{ClusterLevel, Level, Need, Role, User};
use troupe_types::key::txn_key;
use troupe_types::{Code, Key, Moment};

/// A user with its roles and limits.
#[derive(Debug)]
pub struct Account {
    pub name: String,
    pub user: User,
    /// In the order of `user.roles`.
    pub roles: Vec<Arc<Role>>,
    pub(super) quotas: Vec<Arc<Quota>>,
    pub(super) pauses: Arc<Semaphore>,
    /// The bytes that the user's requests hold.
    pub(super) memory: Arc<AtomicU64>,
}

/// On whose behalf a request runs.
#[derive(Clone, Debug)]
pub enum Caller {
    /// A node, or any client of a node without TLS.
    Trusted,
    User(Arc<Account>),
    /// May do nothing.
    Anonymous,
}

impl Caller {
    /// Returns whether the caller meets `need`.
    #[must_use]
    pub fn allows(&self, need: Need<'_>) -> bool {
        match self {
            Self::Trusted => true,
            Self::User(account) => account.roles.iter().any(|role| role.allows(need)),
            Self::Anonymous => false,
        }
    }

    /// Like [`Caller::allows`], with an error for the client.
    ///
    /// # Errors
    /// `PREFIX_FORBIDDEN` for keys, `FORBIDDEN` for anything else, or `UNAUTHENTICATED`.
    pub fn check(&self, need: Need<'_>) -> Result<(), ServiceError> {
        if self.allows(need) {
            return Ok(());
        }
        let Self::User(account) = self else {
            return Err(ServiceError::new(
                Code::Unauthenticated,
                "the credentials are no longer valid",
            ));
        };
        let verb = |level| match level {
            Level::Read => "read",
            Level::Write => "write",
            Level::Admin => "administer",
        };
        let (code, what) = match need {
            Need::Key(level, _) => {
                (Code::PrefixForbidden, format!("{} a key in this request", verb(level)))
            }
            Need::Range(level, _) => (
                Code::PrefixForbidden,
                format!("{} this whole range; stay within one granted prefix", verb(level)),
            ),
            Need::AnyKey(level) => (Code::Forbidden, format!("{} any keys", verb(level))),
            Need::Cluster(ClusterLevel::Admin) => {
                (Code::Forbidden, "administer the cluster".to_owned())
            }
            Need::Cluster(_) => (Code::Forbidden, "monitor the cluster".to_owned()),
        };
        Err(ServiceError::new(code, format!("user {} may not {what}", account.name)))
    }

    /// Checks each of `keys`.
    pub(crate) fn check_keys<'a>(
        &self,
        level: Level,
        keys: impl IntoIterator<Item = &'a Key>,
    ) -> Result<(), ServiceError> {
        keys.into_iter().try_for_each(|key| self.check(Need::Key(level, key)))
    }

    /// Counts `bytes` towards the caller's limit.
    pub fn charge_bytes(&self, bytes: u64, now: Moment) {
        if let Self::User(account) = self {
            account.charge_bytes(bytes, now);
        }
    }

    /// Returns whether the caller may do everything.
    #[must_use]
    pub fn is_admin(&self) -> bool {
        self.allows(Need::Cluster(ClusterLevel::Admin))
    }

    /// Returns whether it may use what belongs to the user with the id `owner`.
    pub(crate) fn owns(&self, owner: u64) -> bool {
        self.is_admin() || (matches!(self, Self::User(_)) && self.id() == owner)
    }

    /// Returns [`User::id`]. Trusted callers share 0 with the first user, so that what they have
    /// begun remains theirs once the cluster uses TLS.
    pub(crate) fn id(&self) -> u64 {
        if let Self::User(account) = self { account.user.id } else { 0 }
    }

    /// Replaces those of `keys` that the caller may not read. A lock or a conflict can name any key
    /// of another transaction.
    pub(crate) fn hide<'a>(&self, keys: impl IntoIterator<Item = &'a mut Key>) {
        for key in keys.into_iter().filter(|key| !self.allows(Need::Key(Level::Read, key))) {
            *key = txn_key(0, b"(hidden)");
        }
    }

    /// Applies [`Caller::hide`] to an error.
    pub(crate) fn censor(&self, mut error: ServiceError) -> ServiceError {
        self.hide(error.txn.iter_mut().flat_map(|txn| txn.keys_mut()));
        error
    }
}
