//! How long a transaction waits for locks.
use std::collections::BTreeSet;
use std::time::Duration;
use troupe_types::txn::LockInfo;
use troupe_types::txn::session::DEFAULT_LOCK_WAIT_MS;
use troupe_types::{Key, Moment, Timestamp};

/// Maximum wait of one lock request. Between requests, the transaction checks for dead holders and
/// keeps its own locks alive.
const MAX_REQUEST_WAIT: Duration = Duration::from_secs(1);
/// Maximum wait while the lock keeps changing hands, which implies live holders and many waiters.
const MAX_WAIT_IN_MOVING_QUEUE: Duration = Duration::from_secs(3);

/// Tracks a lock wait across successive lock requests.
#[derive(Clone, Debug)]
pub struct LockWaitBudget {
    pub until: Moment,
    /// Keys found locked after `until`. Each gets one more attempt.
    late: BTreeSet<Key>,
    /// Newest timestamp of the locks seen. A newer one shows that the lock has changed hands.
    newest: Timestamp,
    queue_moves: bool,
    /// The client has set no limit. It then waits for as long as the queue moves.
    is_default: bool,
}

impl LockWaitBudget {
    /// Starts a wait of `wait_ms`. Locks acquired after `ts` show that the queue is moving.
    #[must_use]
    pub fn new(wait_ms: Option<u64>, now: Moment, ts: Timestamp) -> Self {
        let until = now.after(Duration::from_millis(wait_ms.unwrap_or(DEFAULT_LOCK_WAIT_MS)));
        let is_default = wait_ms.is_none();
        Self { until, late: BTreeSet::new(), newest: ts, queue_moves: false, is_default }
    }

    /// Returns how long the next lock request may wait.
    #[must_use]
    pub const fn max_request_wait(&self) -> Duration {
        if self.queue_moves { MAX_WAIT_IN_MOVING_QUEUE } else { MAX_REQUEST_WAIT }
    }

    /// Records that `lock` blocked a request, and returns whether to give up. If the holder has
    /// finished, the key may be free, so it is retried even after the deadline. Each key gets only
    /// one such retry, because a contended key is always locked again by then.
    pub fn record_lock(&mut self, lock: &LockInfo, is_alive: bool, now: Moment) -> bool {
        let acquired = lock.for_update_ts.max(lock.start_ts);
        self.queue_moves = acquired > self.newest;
        self.newest = self.newest.max(acquired);
        if self.queue_moves && self.is_default {
            self.until = now.after(Duration::from_millis(DEFAULT_LOCK_WAIT_MS));
        }
        now >= self.until && (is_alive || !self.late.insert(lock.key.clone()))
    }
}
