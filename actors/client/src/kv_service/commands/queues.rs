//! Commands for a `take` that waits for rows.
use super::KvService;
use crate::kv_service::{CallOptions, ServiceError, Waiter};
use troupe_types::KeyRange;
use troupe_types::access::{Level, Need};
use troupe_types::txn::session::{OneShot, OneShotOutcome};

impl KvService {
    /// Like [`Self::txn_once`], but if no step takes a row, the transaction is rolled back. Its idempotency
    /// key then stays unused, so the caller must send it again before it reports that outcome.
    pub async fn txn_once_if_taken(
        &self,
        mut request: OneShot,
        options: &CallOptions,
    ) -> Result<OneShotOutcome, ServiceError> {
        let options = &self.traced("txn_once", options);
        self.authorize_one_shot(&mut request, options).await?;
        let outcome = self.coordinator.run_if_taken(request, options).await;
        outcome.map_err(|error| options.caller.censor(error))
    }

    /// Joins this node's line of those who wait for a row in `range`.
    ///
    /// # Errors
    /// `PREFIX_FORBIDDEN` unless the caller may take from the range.
    pub fn waiter(&self, range: KeyRange, options: &CallOptions) -> Result<Waiter, ServiceError> {
        options.caller.check(Need::Range(Level::Write, &range))?;
        Ok(Waiter::new(self, range))
    }
}
