//! Keeps a transaction's locks alive by extending the TTL of its primary lock.
use super::Coordinator;
use super::core::plan;
use super::session_record::is_session_key;
use super::transaction::{Transaction, ttl_from};
use crate::routing::Causes;
use crate::{CallOptions, ServiceError};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use troupe_types::txn::{HeartBeat, TxnCommand, TxnError};
use troupe_types::{Code, Key, Moment, Timestamp};

/// A lock's TTL, both initially and after each heartbeat.
pub(super) const LOCK_TTL_MS: u64 = plan::MAX_LOCK_TTL_MS;
pub(crate) const HEARTBEAT_INTERVAL: Duration = Duration::from_millis(LOCK_TTL_MS / 3);

/// The primary lock that heartbeats keep alive.
pub(super) struct HeartbeatTarget {
    primary: Key,
    start_ts: Timestamp,
    began: Moment,
    /// The lock's initial TTL.
    ttl_ms: u64,
}

impl HeartbeatTarget {
    pub(super) fn new(txn: &Transaction, primary: Key, ttl_ms: u64) -> Self {
        Self { primary, start_ts: txn.start_ts, began: txn.began, ttl_ms }
    }
}

impl Coordinator {
    /// Runs `work` while sending heartbeats.
    ///
    /// A heartbeat has no effect until the primary is locked, so heartbeats are sent more frequently
    /// until one succeeds. The caller pins `work`; pinning it here would store it twice.
    pub(super) async fn with_heartbeats<T>(
        self: &Arc<Self>,
        heartbeat: HeartbeatTarget,
        mut work: impl Future<Output = T> + Unpin,
    ) -> T {
        let heartbeat_succeeded = Arc::new(AtomicBool::new(false));
        loop {
            let is_extended = heartbeat_succeeded.load(Ordering::Relaxed);
            let pause = if is_extended {
                HEARTBEAT_INTERVAL
            } else {
                Duration::from_millis(heartbeat.ttl_ms / 3)
            };
            if let Some(done) = self.client.env.timeout(pause, &mut work).await {
                return done;
            }
            let (this, primary, start_ts) =
                (self.clone(), heartbeat.primary.clone(), heartbeat.start_ts);
            let ttl_ms = ttl_from(heartbeat.began, self.client.now(), LOCK_TTL_MS);
            let heartbeat_succeeded = heartbeat_succeeded.clone();
            self.client.spawn(async move {
                let options = this.client.background_options();
                match this.extend_lock(primary, start_ts, ttl_ms, &options).await {
                    Ok(()) => heartbeat_succeeded.store(true, Ordering::Relaxed),
                    Err(error) => tracing::debug!(%error, %start_ts, "lock heartbeat failed"),
                }
            });
        }
    }

    /// Sends a heartbeat for the locks of `txn` if one is due.
    ///
    /// # Errors
    /// Carries the Region's error if another request has rolled the transaction back.
    pub(crate) async fn keep_alive(
        &self,
        txn: &mut Transaction,
        options: &CallOptions,
    ) -> Result<(), ServiceError> {
        let now = self.client.now();
        let primary = txn.primary.clone().filter(|primary| txn.locked.contains_key(primary));
        let Some(primary) = primary.filter(|_| now.since(txn.last_heartbeat) >= HEARTBEAT_INTERVAL)
        else {
            return Ok(());
        };
        let ttl_ms = txn.ttl_from(now, LOCK_TTL_MS);
        match self.extend_lock(primary.clone(), txn.start_ts, ttl_ms, options).await {
            Err(error) if is_not_found(&error) && is_session_key(&primary) => {
                self.relock(txn, primary, options).await?;
            }
            // The lock existed only on the leader and was lost, so the key may have changed.
            Err(error) if is_not_found(&error) => {
                return Err(ServiceError { code: Code::TxnRolledBack, ..error });
            }
            other => other?,
        }
        txn.last_heartbeat = now;
        Ok(())
    }

    /// Reacquires the lock on a session's record after the leader lost its only copy. No other
    /// transaction writes that key, so only a rollback can have happened in between. This would be
    /// unsafe for any other key.
    async fn relock(
        &self,
        txn: &Transaction,
        primary: Key,
        options: &CallOptions,
    ) -> Result<(), ServiceError> {
        let keys = std::slice::from_ref(&primary);
        let command = self.lock_command(txn, keys, None, 0);
        match self.client.send_to_key(&primary, command, options, &mut Causes::default()).await? {
            Ok(_) => Ok(()),
            Err(error) => Err(ServiceError::from(error)),
        }
    }

    /// Extends the primary lock's TTL to `ttl_ms`, counted from the start of the transaction.
    async fn extend_lock(
        &self,
        primary: Key,
        start_ts: Timestamp,
        ttl_ms: u64,
        options: &CallOptions,
    ) -> Result<(), ServiceError> {
        let readers_wait_until = Timestamp::ZERO;
        self.send_heartbeat(HeartBeat { primary, start_ts, ttl_ms, readers_wait_until }, options)
            .await
    }

    /// Makes readers wait for the transaction until the given timestamp, instead of delaying its commit.
    pub(super) async fn make_readers_wait(
        &self,
        primary: Key,
        start_ts: Timestamp,
        until: Timestamp,
        options: &CallOptions,
    ) -> Result<(), ServiceError> {
        let beat = HeartBeat { primary, start_ts, ttl_ms: 0, readers_wait_until: until };
        self.send_heartbeat(beat, options).await
    }

    async fn send_heartbeat(
        &self,
        beat: HeartBeat,
        options: &CallOptions,
    ) -> Result<(), ServiceError> {
        let key = beat.primary.clone();
        let command = TxnCommand::HeartBeat(beat);
        match self.client.send_to_key(&key, command, options, &mut Causes::default()).await? {
            Ok(_) => Ok(()),
            Err(error) => Err(ServiceError::from(error)),
        }
    }
}

fn is_not_found(error: &ServiceError) -> bool {
    matches!(error.txn.as_deref(), Some(TxnError::TxnNotFound { .. }))
}
