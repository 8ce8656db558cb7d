//! Cleans up a transaction after its client has been given the outcome or has disconnected. Cleanup
//! is retried for a while; if the node dies, any request that encounters the locks resolves them.
use super::Coordinator;
use super::transaction::Transaction;
use crate::routing::Causes;
use crate::transactions::resolver::committed_at;
use crate::transactions::resolver::resolve_keys;
use crate::{CallOptions, ServiceError};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Semaphore;
use troupe_types::txn::{ClientHints, TxnCommand, TxnError};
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
    /// Returns the cleanup for a transaction that prewrote nothing.
    ///
    /// An unanswered lock request may still arrive. Its lock would be orphaned and would block other
    /// transactions until it expired. In that case a rollback record is written, which either rejects
    /// the late request or shows that the lock's transaction has finished.
    pub(crate) fn all_locks(txn: &Transaction) -> Self {
        if !txn.may_lock_late {
            return Self::release_if(txn, |_| true);
        }
        let keys = txn.may_be_locked.iter().cloned().collect();
        Self::RollBack { keys, start_ts: txn.start_ts }
    }

    /// Returns the cleanup for locks that `txn` may have acquired but did not use.
    pub(crate) fn unused_locks(txn: &Transaction) -> Self {
        Self::release_if(txn, |key| !txn.buffer.holds(key))
    }

    fn release_if(txn: &Transaction, is_wanted: impl Fn(&Key) -> bool) -> Self {
        let keys: Vec<Key> =
            txn.may_be_locked.iter().filter(|key| is_wanted(key)).cloned().collect();
        if keys.is_empty() {
            return Self::Nothing;
        }
        Self::Release { keys, start_ts: txn.start_ts, for_update_ts: txn.for_update_ts }
    }

    /// Returns the cleanup for a known outcome. A `commit_ts` of 0 means rolled back.
    fn for_outcome(keys: Vec<Key>, start_ts: Timestamp, commit_ts: Timestamp) -> Self {
        if commit_ts > Timestamp::ZERO {
            Self::Commit { keys, start_ts, commit_ts }
        } else {
            Self::RollBack { keys, start_ts }
        }
    }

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
pub(super) const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(5);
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
pub(super) struct CleanupLimits {
    attempts: Semaphore,
    /// One permit per byte.
    waiting_bytes: Semaphore,
}

impl Default for CleanupLimits {
    fn default() -> Self {
        Self {
            attempts: Semaphore::new(MAX_CONCURRENT_RETRIES),
            waiting_bytes: Semaphore::new(MAX_WAITING_BYTES),
        }
    }
}

impl Coordinator {
    /// Runs `cleanup` in the background.
    pub(crate) fn clean_up(self: &Arc<Self>, cleanup: Cleanup) {
        match &cleanup {
            Cleanup::Nothing => {}
            Cleanup::Commit { keys, start_ts, commit_ts }
                if self.try_commit_jointly(keys, *start_ts, *commit_ts) => {}
            _ => self.clean_up_alone(cleanup),
        }
    }

    pub(super) fn clean_up_alone(self: &Arc<Self>, cleanup: Cleanup) {
        let this = self.clone();
        self.client.spawn(async move {
            if let Err(error) = this.clean_up_with_retries(&cleanup).await {
                tracing::debug!(%error, "gave up cleaning up a transaction; later requests will resolve its locks");
            }
        });
    }

    async fn clean_up_with_retries(&self, cleanup: &Cleanup) -> Result<(), ServiceError> {
        let now = || self.client.now();
        let until = now().after(GIVE_UP_AFTER);
        let hints = &ClientHints { is_background: true, ..ClientHints::default() };
        // Boxed to keep waiting tasks small.
        let attempt = || {
            let options = CallOptions {
                deadline: now().after(ATTEMPT_TIMEOUT),
                ..self.client.background_options()
            };
            Box::pin(async move { self.clean_up_with_hints(cleanup, hints, &options).await })
        };
        let Err(mut error) = attempt().await else { return Ok(()) };
        let CleanupLimits { attempts, waiting_bytes } = &self.cleanup_limits;
        let bytes = u32::try_from(cleanup.bytes()).unwrap_or(u32::MAX);
        let Ok(_reserved) = waiting_bytes.try_acquire_many(bytes) else { return Err(error) };
        while let Ok(_permit) = attempts.acquire().await
            && now() < until
        {
            match attempt().await {
                Ok(()) => return Ok(()),
                Err(again) => error = again,
            }
            // Hold the permit during the delay, to bound the request rate.
            self.client.back_off(RETRY_PAUSE, until).await;
        }
        Err(error)
    }

    /// Makes a single attempt at `cleanup`, for a caller that waits for it.
    pub(super) async fn try_clean_up(
        &self,
        cleanup: &Cleanup,
        options: &CallOptions,
    ) -> Result<(), ServiceError> {
        self.clean_up_with_hints(cleanup, &ClientHints::default(), options).await
    }

    /// Only a plain commit gets the `hints`. Other transactions may be waiting for any other cleanup.
    async fn clean_up_with_hints(
        &self,
        cleanup: &Cleanup,
        hints: &ClientHints,
        options: &CallOptions,
    ) -> Result<(), ServiceError> {
        match cleanup.clone() {
            Cleanup::Nothing => Ok(()),
            Cleanup::Commit { keys, start_ts, commit_ts } => {
                let build = resolve_keys(start_ts, commit_ts);
                self.client
                    .send_hinted_to_regions(&keys, &build, hints, options, |_, _| Ok(()))
                    .await
            }
            Cleanup::RollBack { keys, start_ts } => {
                let build = move |keys| TxnCommand::Rollback { keys, start_ts };
                self.client.send_to_regions(&keys, &build, options, |_, _| Ok(())).await
            }
            Cleanup::Release { keys, start_ts, for_update_ts } => {
                let build =
                    move |keys| TxnCommand::PessimisticRollback { keys, start_ts, for_update_ts };
                self.client.send_to_regions(&keys, &build, options, |_, _| Ok(())).await
            }
            Cleanup::Recommit { primary, keys, start_ts, commit_ts } => {
                let command =
                    TxnCommand::Commit { keys: vec![primary.clone()], start_ts, commit_ts };
                let causes = &mut Causes::default();
                let result = self.client.send_to_key(&primary, command, options, causes).await?;
                if let Err(TxnError::SnapshotGone { .. }) = result {
                    // The transaction is so old that garbage collection has resolved it.
                    return Ok(());
                }
                let commit_ts = committed_at(result, commit_ts).unwrap_or(Timestamp::ZERO);
                let rest = Cleanup::for_outcome(keys, start_ts, commit_ts);
                Box::pin(self.try_clean_up(&rest, options)).await
            }
            Cleanup::Settle { primary, keys, start_ts } => {
                let commit_ts = self.resolver.force_outcome(&primary, start_ts, options).await?;
                let rest = Cleanup::for_outcome(keys, start_ts, commit_ts);
                Box::pin(self.try_clean_up(&rest, options)).await
            }
        }
    }
}
