//! Cleans up a transaction after its client has been given the outcome or has disconnected. Cleanup
//! is retried for a while; if the node dies, any request that encounters the locks resolves them.
use super::core::fate::TxnOutcome;
use super::tell::resolve_keys;
use crate::kv_service::api::Inner;
use crate::kv_service::core::Causes;
use crate::kv_service::{CallOptions, ServiceError};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Semaphore;
use troupe_types::txn::{CheckTxnStatus, TxnCommand, TxnError, TxnStatus};
use troupe_types::{Key, Timestamp};

/// The cleanup that a transaction still needs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Cleanup {
    /// Also used when the transaction is so old that its outcome is no longer known.
    Nothing,
    /// Committed: turn these locks into commit records.
    Commit { keys: Vec<Key>, start_ts: Timestamp, commit_ts: Timestamp },
    /// Aborted: remove these locks and reject any that arrive late.
    RollBack { keys: Vec<Key>, start_ts: Timestamp },
    /// Nothing was prewritten: release these pessimistic locks.
    Release { keys: Vec<Key>, start_ts: Timestamp, for_update_ts: Timestamp },
    /// The primary's commit was sent, but its outcome is unknown.
    Recommit { primary: Key, keys: Vec<Key>, start_ts: Timestamp, commit_ts: Timestamp },
    /// The prewrites alone decide the commit, and the outcome of one of them is unknown.
    Settle { primary: Key, keys: Vec<Key>, start_ts: Timestamp },
}

impl Cleanup {
    /// Returns the memory that this entry occupies while queued.
    fn bytes(&self) -> usize {
        let keys = match self {
            Self::Nothing => &[][..],
            Self::Commit { keys, .. }
            | Self::RollBack { keys, .. }
            | Self::Release { keys, .. }
            | Self::Recommit { keys, .. }
            | Self::Settle { keys, .. } => keys,
        };
        ENTRY_OVERHEAD_BYTES + keys.iter().map(|key| size_of::<Key>() + key.len()).sum::<usize>()
    }
}

/// Timeout for one cleanup attempt.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(5);
/// Delay after a failed attempt.
const RETRY_PAUSE: Duration = Duration::from_millis(200);
/// Cleanup is abandoned after this long.
const GIVE_UP_AFTER: Duration = Duration::from_secs(120);
/// Maximum number of cleanups retried concurrently. First attempts are not limited.
const MAX_CONCURRENT_RETRIES: usize = 8;
/// Maximum total size of the cleanups waiting to be retried.
const MAX_WAITING_BYTES: usize = 16 << 20;
/// Size of a queued cleanup, excluding its keys.
const ENTRY_OVERHEAD_BYTES: usize = 512;

/// Bounds the retries of failed cleanups. An unavailable Region can leave thousands per minute; they
/// take turns, so that the request rate does not depend on their number.
pub(super) struct RetryLimits {
    turns: Semaphore,
    /// One permit per byte.
    room: Semaphore,
}

impl Default for RetryLimits {
    fn default() -> Self {
        Self {
            turns: Semaphore::new(MAX_CONCURRENT_RETRIES),
            room: Semaphore::new(MAX_WAITING_BYTES),
        }
    }
}

impl Inner {
    /// Runs `work` in the background.
    pub(crate) fn finish(self: &Arc<Self>, work: Cleanup) {
        if work == Cleanup::Nothing {
            return;
        }
        let inner = self.clone();
        self.spawn(async move {
            if let Err(error) = inner.finish_in_turn(&work).await {
                tracing::debug!(%error, "gave up cleaning up a transaction; later requests will resolve its locks");
            }
        });
    }

    async fn finish_in_turn(self: &Arc<Self>, work: &Cleanup) -> Result<(), ServiceError> {
        let now = || self.parts.env.now();
        let until = now().after(GIVE_UP_AFTER);
        // Boxed to keep waiting tasks small.
        let attempt = || {
            let o = CallOptions { deadline: now().after(ATTEMPT_TIMEOUT), ..self.background() };
            Box::pin(async move { self.finish_once(work, &o).await })
        };
        let Err(mut error) = attempt().await else { return Ok(()) };
        let RetryLimits { turns, room } = &self.txn.retry_limits;
        let bytes = u32::try_from(work.bytes()).unwrap_or(u32::MAX);
        let Ok(_room) = room.try_acquire_many(bytes) else { return Err(error) };
        while let Ok(_turn) = turns.acquire().await
            && now() < until
        {
            match attempt().await {
                Ok(()) => return Ok(()),
                Err(again) => error = again,
            }
            // Hold the permit during the delay, to bound the request rate.
            self.pause(RETRY_PAUSE, until).await;
        }
        Err(error)
    }

    /// Makes a single attempt at `work`.
    pub(crate) async fn finish_once(
        self: &Arc<Self>,
        work: &Cleanup,
        o: &CallOptions,
    ) -> Result<(), ServiceError> {
        match work.clone() {
            Cleanup::Nothing => Ok(()),
            Cleanup::Commit { keys, start_ts, commit_ts } => {
                self.send_to_regions(&keys, &resolve_keys(start_ts, commit_ts), o, |_, _| Ok(()))
                    .await
            }
            Cleanup::RollBack { keys, start_ts } => {
                let make = move |keys| TxnCommand::Rollback { keys, start_ts };
                self.send_to_regions(&keys, &make, o, |_, _| Ok(())).await
            }
            Cleanup::Release { keys, start_ts, for_update_ts } => {
                let make =
                    move |keys| TxnCommand::PessimisticRollback { keys, start_ts, for_update_ts };
                self.send_to_regions(&keys, &make, o, |_, _| Ok(())).await
            }
            Cleanup::Recommit { primary, keys, start_ts, commit_ts } => {
                let command =
                    TxnCommand::Commit { keys: vec![primary.clone()], start_ts, commit_ts };
                let told = self.send_to_key(&primary, command, o, &mut Causes::default()).await?;
                if let Err(TxnError::SnapshotGone { .. }) = told {
                    // The transaction is so old that garbage collection has resolved it.
                    return Ok(());
                }
                let commit_ts = if told.is_ok() { commit_ts } else { Timestamp::ZERO };
                let rest = self.rest_of(keys, start_ts, commit_ts);
                Box::pin(self.finish_once(&rest, o)).await
            }
            Cleanup::Settle { primary, keys, start_ts } => {
                let commit_ts = self.settle(&primary, start_ts, o).await?;
                let rest = self.rest_of(keys, start_ts, commit_ts);
                Box::pin(self.finish_once(&rest, o)).await
            }
        }
    }

    /// Returns the cleanup for a known outcome. A `commit_ts` of 0 means rolled back.
    pub(super) fn rest_of(
        &self,
        keys: Vec<Key>,
        start_ts: Timestamp,
        commit_ts: Timestamp,
    ) -> Cleanup {
        if commit_ts > Timestamp::ZERO {
            Cleanup::Commit { keys, start_ts, commit_ts }
        } else {
            Cleanup::RollBack { keys, start_ts }
        }
    }

    /// Forces a transaction to an outcome. Returns its commit timestamp, or 0 if it is rolled back.
    ///
    /// An async commit is committed once all its keys are locked, so its primary must not simply be
    /// rolled back. A prewrite may turn a pessimistic lock into such a lock at any time, so checking
    /// the lock and rolling it back must be a single command.
    pub(super) async fn settle(
        self: &Arc<Self>,
        primary: &Key,
        start_ts: Timestamp,
        o: &CallOptions,
    ) -> Result<Timestamp, ServiceError> {
        let mut check = CheckTxnStatus {
            primary: primary.clone(),
            start_ts,
            caller_start_ts: Timestamp::ZERO,
            // Every lock has expired by then, so only the lock of an async commit survives.
            current_ts: Timestamp::MAX,
            rollback_if_not_exist: true,
            force_sync_commit: false,
            resolving_pessimistic_lock: false,
            verify_is_primary: false,
        };
        loop {
            let status = self.ask_status(&check, o).await?;
            let lock = match status.map_err(|e| ServiceError::of_txn(e, &Causes::default()))? {
                TxnStatus::Committed { commit_ts } => return Ok(commit_ts),
                TxnStatus::RolledBack { .. } => return Ok(Timestamp::ZERO),
                TxnStatus::Alive { lock, .. } => lock,
            };
            match self.ask_secondaries((start_ts, &lock.secondaries, lock.min_commit_ts), o).await?
            {
                Some(TxnOutcome::Committed(commit_ts)) => return Ok(commit_ts),
                Some(_) => return Ok(Timestamp::ZERO),
                // It fell back to two-phase commit, so the primary alone decides.
                None => check.force_sync_commit = true,
            }
        }
    }
}
