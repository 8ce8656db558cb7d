//! Response bodies for locks, lock waits, key history and safe points.
use super::row::version;
use super::when::WallTime;
use crate::bytes::{BytesOut, Enc};
use crate::reply::{Decimal, user_part};
use serde::Serialize;
use troupe_types::pd::clock::TimestampShift;
use troupe_types::txn::deadlock::{DeadlockRecord, LockWait, WaitEdge};
use troupe_types::txn::gc::{GcBarrier, GcRound, GcState};
use troupe_types::txn::{LockInfo, LockKind, MvccHistory, MvccVersion, WriteKind};
use troupe_types::{Key, UnixMillis};
use utoipa::ToSchema;

fn shown(key: &Key) -> BytesOut {
    BytesOut::key(user_part(key), Enc::Auto)
}

/// A lock.
#[derive(Debug, Serialize, ToSchema)]
pub struct LockOut {
    /// Locked key.
    pub key: BytesOut,
    /// Key whose lock or commit record decides whether the transaction commits.
    pub primary: BytesOut,
    /// Start timestamp of the transaction.
    #[schema(value_type = String)]
    pub start_ts: Decimal,
    /// `put`, `delete`, `lock` or `pessimistic`.
    #[schema(value_type = String)]
    pub kind: LockKind,
    /// Milliseconds since the transaction began.
    pub age_ms: u64,
    /// Milliseconds until the lock expires, unless its transaction is kept alive.
    pub ttl_ms: u64,
    /// Whether the lock has expired. The next request to encounter an expired lock resolves it.
    pub expired: bool,
    /// Number of keys known to be in the transaction.
    pub txn_size: u64,
    /// For a pessimistic lock, the timestamp up to which it was checked for conflicts.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    pub for_update_ts: Option<Decimal>,
    /// Lowest timestamp at which the transaction may commit.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    pub min_commit_ts: Option<Decimal>,
    /// Whether the transaction uses async commit.
    pub async_commit: bool,
}

impl LockOut {
    /// Converts `lock`, computing its age and remaining TTL at `now`.
    #[must_use]
    pub fn new(lock: &LockInfo, now: UnixMillis) -> Self {
        let age_ms = now.get().saturating_sub(lock.start_ts.physical_ms());
        Self {
            key: shown(&lock.key),
            primary: shown(&lock.primary),
            start_ts: Decimal(lock.start_ts.get()),
            kind: lock.kind,
            age_ms,
            ttl_ms: lock.ttl_ms.saturating_sub(age_ms),
            expired: age_ms > lock.ttl_ms,
            txn_size: lock.txn_size,
            for_update_ts: version(lock.for_update_ts),
            min_commit_ts: version(lock.min_commit_ts),
            async_commit: lock.use_async_commit,
        }
    }
}

/// A page of locks.
#[derive(Debug, Serialize, ToSchema)]
pub struct LocksOut {
    /// Locks, in key order. A short or empty page is not necessarily the last.
    pub items: Vec<LockOut>,
    /// Cursor for the next page; absent on the last page.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub next_cursor: Option<String>,
}

/// Result of resolving locks.
#[derive(Debug, Serialize, ToSchema)]
pub struct ResolvedOut {
    /// Number of locks that were committed or rolled back.
    pub resolved: u64,
    /// Number of locks left in place because their transactions are alive.
    pub alive: u64,
}

/// A transaction that is waiting for a lock.
#[derive(Debug, Serialize, ToSchema)]
pub struct EdgeOut {
    /// Start timestamp of the waiting transaction.
    #[schema(value_type = String)]
    pub waiter: Decimal,
    /// Start timestamp of the transaction that holds the lock.
    #[schema(value_type = String)]
    pub holder: Decimal,
    /// Locked key.
    pub key: BytesOut,
}

impl From<&WaitEdge> for EdgeOut {
    fn from(edge: &WaitEdge) -> Self {
        Self {
            waiter: Decimal(edge.waiter.get()),
            holder: Decimal(edge.holder.get()),
            key: shown(&edge.key),
        }
    }
}

/// A command that is waiting for a lock.
#[derive(Debug, Serialize, ToSchema)]
pub struct WaitOut {
    /// Id of the Store on which it is waiting.
    pub store: u64,
    /// Start timestamp of the waiting transaction.
    #[schema(value_type = String)]
    pub waiter: Decimal,
    /// Start timestamp of the transaction that holds the lock.
    #[schema(value_type = String)]
    pub holder: Decimal,
    /// Locked key.
    pub key: BytesOut,
    /// How long it has been waiting, in milliseconds.
    pub waited_ms: u64,
}

impl From<&LockWait> for WaitOut {
    fn from(wait: &LockWait) -> Self {
        let EdgeOut { waiter, holder, key } = EdgeOut::from(&wait.edge);
        Self { store: wait.store.get(), waiter, holder, key, waited_ms: wait.waited_ms }
    }
}

/// A deadlock that was broken.
#[derive(Debug, Serialize, ToSchema)]
pub struct DeadlockOut {
    /// Time of the deadlock, in Unix milliseconds.
    pub at_ms: u64,
    /// Start timestamp of the transaction that was rolled back.
    #[schema(value_type = String)]
    pub victim: Decimal,
    /// The cycle of waiting transactions, beginning with the victim.
    pub cycle: Vec<EdgeOut>,
}

impl From<&DeadlockRecord> for DeadlockOut {
    fn from(record: &DeadlockRecord) -> Self {
        Self {
            at_ms: record.at.get(),
            victim: Decimal(record.victim.get()),
            cycle: record.cycle.iter().map(EdgeOut::from).collect(),
        }
    }
}

/// Transactions that are waiting for locks, and recent deadlocks.
#[derive(Debug, Serialize, ToSchema)]
pub struct DeadlocksOut {
    /// Commands that are waiting for locks.
    pub waits: Vec<WaitOut>,
    /// Whether the waits of some Stores were left out, because the list had reached 1 MiB.
    pub has_more_waits: bool,
    /// Edges of the deadlock detector's wait-for graph.
    pub edges: Vec<EdgeOut>,
    /// Recent deadlocks, newest last.
    pub recent: Vec<DeadlockOut>,
}

/// One commit record of a key.
#[derive(Debug, Serialize, ToSchema)]
pub struct RecordOut {
    /// `put`, `delete`, `lock` or `rollback`.
    #[schema(value_type = String)]
    pub kind: WriteKind,
    /// Start timestamp of the transaction.
    #[schema(value_type = String)]
    pub start_ts: Decimal,
    /// Commit timestamp; absent for a rollback.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    pub version: Option<Decimal>,
    /// Date and time of `version`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>, format = DateTime)]
    pub committed_at: Option<WallTime>,
    /// Value of a `put`, unless it has been garbage-collected.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub value: Option<BytesOut>,
    /// When the value expires, in Unix milliseconds.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub expires_at_ms: Option<u64>,
    /// Use `version`.
    #[schema(deprecated, value_type = String, required = false)]
    pub commit_ts: Decimal,
}

impl RecordOut {
    fn new(key: &Key, version: &MvccVersion, enc: Enc) -> Self {
        let committed = (version.kind != WriteKind::Rollback).then_some(version.commit_ts);
        Self {
            kind: version.kind,
            commit_ts: Decimal(version.commit_ts.get()),
            start_ts: Decimal(version.start_ts.get()),
            version: committed.map(|ts| Decimal(ts.get())),
            committed_at: committed.map(WallTime::from),
            value: version.value.clone().map(|value| BytesOut::value(key, value, enc)),
            expires_at_ms: version.expires_at.map(UnixMillis::get),
        }
    }
}

/// Everything that is stored for a key.
#[derive(Debug, Serialize, ToSchema)]
pub struct HistoryOut {
    pub key: BytesOut,
    /// Its lock; null if there is none.
    pub lock: Option<LockOut>,
    /// Commit records, newest first.
    pub versions: Vec<RecordOut>,
    /// Cursor for older records, if they do not all fit in one response (8 MiB).
    #[serde(skip_serializing_if = "Option::is_none")]
    pub next_cursor: Option<String>,
}

impl HistoryOut {
    /// Corrects the dates for timestamps that are ahead.
    pub fn dated(mut self, shift: TimestampShift) -> Self {
        for version in &mut self.versions {
            version.committed_at = version.committed_at.map(|at| at.dated(shift));
            version.expires_at_ms =
                version.expires_at_ms.map(|ms| shift.date_of(UnixMillis(ms)).get());
        }
        self
    }

    /// Converts `history`, computing the age of any lock at `now`.
    #[must_use]
    pub fn new(
        history: &MvccHistory,
        next_cursor: Option<String>,
        (enc, now): (Enc, UnixMillis),
    ) -> Self {
        let key = user_part(&history.key);
        Self {
            lock: history.lock.as_ref().map(|lock| LockOut::new(lock, now)),
            versions: history.versions.iter().map(|v| RecordOut::new(&key, v, enc)).collect(),
            key: BytesOut::key(key, enc),
            next_cursor,
        }
    }
}

/// A barrier, which protects old versions from garbage collection.
#[derive(Debug, Serialize, ToSchema)]
pub struct BarrierOut {
    /// Name of the service.
    pub service: String,
    /// Versions from this timestamp onwards are kept.
    #[schema(value_type = String)]
    pub at: Decimal,
    /// When the barrier expires, in Unix milliseconds; null if it stays until removed.
    pub expires_at_ms: Option<u64>,
    /// Use `at`.
    #[schema(deprecated, value_type = String, required = false)]
    pub ts: Decimal,
}

impl From<&GcBarrier> for BarrierOut {
    fn from(barrier: &GcBarrier) -> Self {
        Self {
            service: barrier.service.clone(),
            at: Decimal(barrier.ts.get()),
            ts: Decimal(barrier.ts.get()),
            expires_at_ms: barrier.expires_at.map(UnixMillis::get),
        }
    }
}

/// Progress of garbage collection.
#[derive(Debug, Serialize, ToSchema)]
pub struct GcRoundOut {
    /// Round number, counted from when the collector started.
    pub number: u64,
    /// `idle`, `moving`, `waiting`, `resolving`, `releasing` or `sweeping`.
    pub phase: &'static str,
    /// Safe point of the round.
    #[schema(value_type = String)]
    pub safe_point: Decimal,
    /// Locks resolved in this round.
    pub locks_resolved: u64,
    /// Expired values deleted in this round.
    pub values_removed: u64,
    /// When the round began, in Unix milliseconds.
    pub began_at_ms: u64,
    /// When a round last finished, in Unix milliseconds.
    pub finished_at_ms: Option<u64>,
    /// Why the last round failed.
    pub last_error: Option<String>,
}

impl From<GcRound> for GcRoundOut {
    fn from(round: GcRound) -> Self {
        Self {
            number: round.number,
            phase: round.phase.as_str(),
            safe_point: Decimal(round.safe_point.get()),
            locks_resolved: round.locks_resolved,
            values_removed: round.values_removed,
            began_at_ms: round.began_at.get(),
            finished_at_ms: round.finished_at.map(UnixMillis::get),
            last_error: round.last_error,
        }
    }
}

/// Safe points and barriers.
#[derive(Debug, Serialize, ToSchema)]
pub struct GcOut {
    /// Reads and transactions at earlier timestamps are rejected.
    #[schema(value_type = String)]
    pub txn_safe_point: Decimal,
    /// Versions that were replaced before this timestamp may have been garbage-collected.
    #[schema(value_type = String)]
    pub gc_safe_point: Decimal,
    /// Barriers, by service.
    pub barriers: Vec<BarrierOut>,
    /// Latest round; null if none has begun since the Placement Driver's last leader change.
    pub round: Option<GcRoundOut>,
    /// The requested safe point; only in the response to that request. If `txn_safe_point` is later,
    /// it had already passed this time. If it is earlier, a barrier is holding it back.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    pub requested: Option<Decimal>,
}

impl From<(GcState, Option<GcRound>)> for GcOut {
    fn from((state, round): (GcState, Option<GcRound>)) -> Self {
        Self {
            round: round.map(GcRoundOut::from),
            txn_safe_point: Decimal(state.txn_safe_point.get()),
            gc_safe_point: Decimal(state.gc_safe_point.get()),
            barriers: state.barriers.iter().map(BarrierOut::from).collect(),
            requested: None,
        }
    }
}
