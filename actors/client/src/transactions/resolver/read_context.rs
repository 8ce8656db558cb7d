//! The state that a snapshot read carries from one attempt to the next.
use super::TxnOutcome;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use troupe_types::Timestamp;
use troupe_types::txn::{LockInfo, ReadIsolation, ReadView};

/// A read's settings, and what it has learned about locks so far.
#[derive(Clone, Debug)]
pub(crate) struct ReadContext {
    view: ReadView,
    /// Omit values from point reads.
    pub(crate) keys_only: bool,
    /// Maximum total size of the values of point reads.
    pub(crate) max_bytes: u64,
    /// Number of times that the read has backed off.
    pub(super) waits: u32,
    /// The read has skipped a lock that may hide a commit.
    pub(crate) skipped_lock: bool,
    /// After this many waits, the read fails with any lock that the client [can resolve](super::can_resolve).
    pub(crate) max_waits: u32,
    /// The live transactions that the read has pushed or has stopped waiting for, by start timestamp.
    /// Clones share them. Only a read that continues after a lock has failed it needs this.
    pub(super) live: Option<Arc<Mutex<BTreeMap<Timestamp, TxnOutcome>>>>,
    /// Set if the client resolves locks itself. It has found that these transactions have committed.
    known_to_client: Option<Vec<Timestamp>>,
    /// The read wants the latest value, and has a timestamp only to get past later locks.
    is_latest: bool,
}

impl ReadContext {
    pub(crate) fn new(ts: Timestamp, max_bytes: u64) -> Self {
        Self {
            view: ReadView::at(ts),
            keys_only: false,
            max_bytes,
            waits: 0,
            skipped_lock: false,
            max_waits: u32::MAX,
            live: None,
            known_to_client: None,
            is_latest: false,
        }
    }

    /// Returns the read timestamp.
    pub(crate) fn ts(&self) -> Timestamp {
        self.view.ts
    }

    /// Passes uncommitted transactions as a read at [`Timestamp::MAX`] does, without delaying their commits.
    pub(crate) fn of_latest(self) -> Self {
        Self { is_latest: true, ..self }
    }

    /// Returns the timestamp above which a transaction must commit for the read to pass its lock.
    pub(super) fn pushes_to(&self) -> Timestamp {
        if self.is_latest { Timestamp::MAX } else { self.ts() }
    }

    /// Returns whether the read has passed a transaction that may still commit below its timestamp.
    pub(crate) fn may_miss_commit(&self) -> bool {
        self.is_latest && !self.view.bypass.is_empty()
    }

    /// Returns how often the read has waited for a lock.
    pub(crate) fn waits(&self) -> u32 {
        self.waits
    }

    /// Returns the view to send with a read command.
    pub(crate) fn view(&self) -> ReadView {
        self.view.clone()
    }

    /// Ignores the locks of the transaction that started at `start_ts`.
    pub(crate) fn bypassing(mut self, start_ts: Timestamp) -> Self {
        self.view.bypass.push(start_ts);
        self
    }

    /// Sets [`Self::max_waits`], and remembers live transactions from one key to the next.
    pub(crate) fn waiting_at_most(self, max_waits: u32) -> Self {
        Self { max_waits, live: Some(Arc::default()), ..self }
    }

    /// Gives the next lock the full number of waits.
    pub(crate) fn forget_waits(&mut self) {
        self.waits = 0;
    }

    /// Leaves locks to the client, except those of the transactions that it reports as `committed`.
    /// If `reads_through` is set, the read takes the values of those locks without asking their primaries.
    pub(crate) fn leaving_locks(mut self, committed: &[Timestamp], reads_through: bool) -> Self {
        if reads_through {
            self.view.access = committed.to_vec();
        }
        Self { known_to_client: Some(committed.to_vec()), ..self }
    }

    /// Returns whether the client wants to see `lock` before anything is done about it.
    pub(crate) fn leaves(&self, lock: &LockInfo) -> bool {
        // A locked primary of a two-phase commit has not committed, so TiKV reads the latest value past it.
        let is_passable =
            self.ts() == Timestamp::MAX && lock.key == lock.primary && !lock.use_async_commit;
        !is_passable && self.known_to_client.as_ref().is_some_and(|it| !it.contains(&lock.start_ts))
    }

    /// Reads only committed data and never waits for locks.
    pub(crate) fn read_committed(mut self) -> Self {
        self.view.isolation = ReadIsolation::ReadCommitted;
        self
    }

    /// Makes the read fail if its timestamp, which is from the lane, is too old.
    pub(crate) fn in_lane(mut self) -> Self {
        self.view.isolation = ReadIsolation::Current;
        self
    }

    pub(crate) fn is_in_lane(&self) -> bool {
        self.view.isolation == ReadIsolation::Current
    }

    /// See [`ReadView::needs_commits_until`].
    pub(super) fn needs_commits_until(&self) -> Timestamp {
        self.view.needs_commits_until()
    }

    pub(crate) fn is_read_committed(&self) -> bool {
        self.view.isolation == ReadIsolation::ReadCommitted
    }

    /// Merges in what another read at the same timestamp has learned.
    pub(crate) fn learn(&mut self, other: &Self) {
        other.view.bypass.iter().for_each(|start_ts| self.bypass(*start_ts));
        self.waits = self.waits.max(other.waits);
        self.skipped_lock |= other.skipped_lock;
    }

    pub(super) fn bypass(&mut self, start_ts: Timestamp) {
        if !self.view.bypass.contains(&start_ts) {
            self.view.bypass.push(start_ts);
        }
    }
}
