//! Lease commands.
use super::KvService;
use crate::kv_service::{CallOptions, Lease, LeaseRounds, Revoked, ServiceError};
use crate::leases::Missing;
use troupe_types::access::{Level, Need};
use troupe_types::{Code, Key, KeyRange, Timestamp};

impl KvService {
    /// Grants a lease that expires after `ttl_ms` without a keepalive.
    ///
    /// # Errors
    /// The lease may have been granted despite an error, in which case it simply expires.
    pub async fn grant_lease(
        &self,
        ttl_ms: u64,
        options: &CallOptions,
    ) -> Result<Lease, ServiceError> {
        options.caller.check(Need::AnyKey(Level::Write))?;
        let options = &self.traced("grant_lease", options);
        self.leases.grant(ttl_ms, options).await.map_err(|error| options.caller.censor(error))
    }

    /// Renews a lease for its full time to live.
    ///
    /// # Errors
    /// `LEASE_NOT_FOUND` if the lease has expired or been revoked.
    pub async fn keep_lease(
        &self,
        id: Timestamp,
        options: &CallOptions,
    ) -> Result<Lease, ServiceError> {
        options.caller.check(Need::AnyKey(Level::Write))?;
        let options = &self.traced("keep_lease", options);
        self.leases.renew(id, options).await.map_err(|error| options.caller.censor(error))
    }

    /// Ends a lease immediately and deletes its keys.
    ///
    /// # Errors
    /// See [`KvService::keep_lease`].
    pub async fn revoke_lease(
        &self,
        id: Timestamp,
        options: &CallOptions,
    ) -> Result<Revoked, ServiceError> {
        let options = &self.traced("revoke_lease", options);
        options.caller.check(Need::AnyKey(Level::Write))?;
        self.leases.check_owners(&[id], Missing::Refused, options).await?;
        self.leases.revoke(id, options).await.map_err(|error| options.caller.censor(error))
    }

    /// Returns the current state of a lease.
    ///
    /// # Errors
    /// See [`KvService::keep_lease`].
    pub async fn lease(&self, id: Timestamp, options: &CallOptions) -> Result<Lease, ServiceError> {
        self.leases.get(id, options).await.map_err(|error| options.caller.censor(error))
    }

    /// Returns up to `limit` of the caller's live leases, and the range left to list. Pass `None` for the first page.
    pub async fn leases(
        &self,
        range: Option<KeyRange>,
        limit: u32,
        options: &CallOptions,
    ) -> Result<(Vec<Lease>, Option<KeyRange>), ServiceError> {
        options.caller.check(Need::AnyKey(Level::Write))?;
        let (mut leases, rest) = self
            .leases
            .list(range, limit, options)
            .await
            .map_err(|error| options.caller.censor(error))?;
        leases.retain(|lease| lease.is_for(&options.caller));
        Ok((leases, rest))
    }

    /// Looks for the lease of the stored key `key` among up to `limit` live leases, because a row does not
    /// name its lease. Also returns the range left to search. Pass `None` for the first page.
    ///
    /// # Errors
    /// `FORBIDDEN` if the lease belongs to another user.
    pub async fn lease_of_key(
        &self,
        key: &Key,
        (range, limit): (Option<KeyRange>, u32),
        options: &CallOptions,
    ) -> Result<(Option<Lease>, Option<KeyRange>), ServiceError> {
        let caller = &options.caller;
        caller.check(Need::Key(Level::Write, key))?;
        let censor = |error| caller.censor(error);
        let (leases, rest) = self.leases.list(range, limit, options).await.map_err(censor)?;
        match self.leases.find_bound(key, leases, options).await.map_err(censor)? {
            None => Ok((None, rest)),
            Some(lease) if lease.is_for(caller) => Ok((Some(lease), None)),
            Some(_) => {
                Err(ServiceError::new(Code::Forbidden, "the key's lease belongs to another user"))
            }
        }
    }

    /// Scans up to `limit` bindings of a lease. Returns the keys that are still bound and the range
    /// left to list. Pass `None` for the first page.
    ///
    /// # Errors
    /// See [`KvService::keep_lease`].
    pub async fn lease_keys(
        &self,
        id: Timestamp,
        (range, limit): (Option<KeyRange>, u32),
        options: &CallOptions,
    ) -> Result<(Vec<Key>, Option<KeyRange>), ServiceError> {
        self.leases
            .list_keys(id, range, limit, options)
            .await
            .map_err(|error| options.caller.censor(error))
    }

    /// Processes the due rows of a list.
    ///
    /// # Errors
    /// Progress made before an error is kept in `rounds`.
    pub async fn run_lease_round(&self, rounds: &mut LeaseRounds) -> Result<(), ServiceError> {
        self.leases.run_round(rounds).await
    }
}
