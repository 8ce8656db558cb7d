//! Executes transaction commands against the stored state, producing changes and a reply. Pure,
//! with one file per command.
//!
//! ```text
//!   snapshot of the leader ──┐
//!   locks held in memory ────┤          ┌─► result       reply or rejection
//!   largest read timestamp ──┼─► execute┼─► changes      one Raft entry, valid in this term only
//!   the command ─────────────┘          ├─► published    locks that readers see until it is applied
//!                                       ├─► remembered, forgotten   pessimistic locks in memory
//!                                       └─► released, waits_for     unlocked keys, lock to wait for
//! ```
//! The caller latches the command's keys from before the snapshot is taken until the changes are
//! applied, which serialises the commands on each key.
//!
//! | file | subject |
//! |---|---|
//! | `prewrite`, `judge` | phase one: checks each key, then writes all of them in one commit mode |
//! | `formulas`, `prefetched` | works out the values of a prewrite that adds or has conditions |
//! | `commit`, `rollback`, `resolve` | releasing locks |
//! | `status`, `secondaries` | determining a transaction's outcome; heartbeats |
//! | `pessimistic` | locks acquired before the prewrite |
//! | `lock_first` | pessimistic locking that skips locked keys |
//! | `turn` | waiting for a busy key without locking it |
//! | `flush` | transactions larger than memory |
//! | `ingest` | sorted rows in bulk |
//! | `fence` | what a flashback's fence lets through |
//! | `account` | a summary of a key's records for one transaction |
//! | `draft` | a command's pending output |
use crate::engine::KvSnapshot;
use crate::error::StorageError;
use crate::mvcc::Lock;
use crate::mvcc::keys::Ordered;
use draft::{Draft, Stop};
use std::collections::BTreeMap;
use troupe_types::command::TxnChange;
use troupe_types::txn::{LockInfo, TxnCommand, TxnReply, TxnResult};
use troupe_types::{Key, KeyRange, Timestamp};

mod account;
mod commit;
mod draft;
pub mod fence;
mod flush;
mod formulas;
mod ingest;
mod judge;
mod lock_first;
mod pessimistic;
mod prefetched;
mod prewrite;
mod resolve;
mod rollback;
mod secondaries;
mod status;
mod turn;

pub use ingest::IngestPlan;

/// The state that a command executes against.
pub struct TxnContext<'a> {
    /// Includes everything applied before the latches were acquired.
    pub snapshot: &'a dyn KvSnapshot,
    /// In-memory pessimistic locks on the command's keys, or in the entire Region for
    /// [`TxnCommand::PersistLocks`]. They take precedence over stored locks.
    pub memory: &'a BTreeMap<Key, Lock>,
    /// An upper bound on the read timestamps served by this Region's current and past leaders,
    /// excluding reads blocked by the locks that the caller published for the command's keys. Set
    /// for commands that choose a commit timestamp.
    pub max_ts: Timestamp,
    /// Whether pessimistic locks may be kept in memory only.
    pub may_remember: bool,
    /// Transactions that started below this are resolved everywhere, and records below it may have
    /// been garbage-collected. Must be read after the snapshot is taken.
    pub gc_safe_point: Timestamp,
}

/// The output of a command.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Executed {
    /// The reply or rejection, or `None` if the command must rerun after [`Executed::waits_for`].
    pub result: Option<TxnResult>,
    /// Must be replicated before the result is returned.
    pub changes: Vec<TxnChange>,
    /// Locks of an asynchronous or one-phase commit: readers at or above their `min_commit_ts` wait
    /// for them until the changes are applied.
    pub published: Vec<LockInfo>,
    /// Pessimistic locks to be held in memory instead of being stored.
    pub remembered: Vec<(Key, Lock)>,
    /// Keys whose in-memory lock is dropped once the changes are applied.
    pub forgotten: Vec<Key>,
    /// Keys that are unlocked once the changes are applied, so their waiters can proceed.
    pub released: Vec<Key>,
    /// The lock that a pessimistic lock command has to wait for.
    pub waits_for: Option<Box<LockInfo>>,
}

/// Executes `command`. A rejected command changes nothing.
///
/// # Errors
/// Fails on a read error, an undecodable row, or a command that the scheduler should have split.
pub fn execute(command: &TxnCommand, context: &TxnContext<'_>) -> Result<Executed, StorageError> {
    let mut draft = Draft::default();
    match decide(command, context, &mut draft) {
        Ok(Outcome::Reply(reply)) => Ok(Executed { result: Some(Ok(reply)), ..draft.out }),
        Ok(Outcome::Wait(lock)) => Ok(Executed { waits_for: Some(lock), ..Executed::default() }),
        Err(Stop::Rejected(error)) => {
            Ok(Executed { result: Some(Err(error)), ..Executed::default() })
        }
        Err(Stop::Failed(error)) => Err(error),
    }
}

/// Returns a view of `snapshot` that is faster for `command`, if that has many keys in order.
#[must_use]
pub fn sweep<'a>(
    command: &TxnCommand,
    snapshot: &'a dyn KvSnapshot,
) -> Option<Box<dyn KvSnapshot + 'a>> {
    const MIN_KEYS: usize = 8;
    let keys = command.keys();
    let (first, last) = (keys.first()?, keys.get(MIN_KEYS - 1..)?.last()?);
    let rows =
        KeyRange::new(Ordered::of(first).bytes().clone(), Ordered::of(last).after_versions());
    keys.is_sorted().then(|| snapshot.sweep(rows))?
}

/// A reply, or the lock to wait for.
enum Outcome {
    Reply(TxnReply),
    Wait(Box<LockInfo>),
}

fn decide(
    command: &TxnCommand,
    context: &TxnContext<'_>,
    draft: &mut Draft,
) -> Result<Outcome, Stop> {
    let reply = match command {
        TxnCommand::Prewrite(request) if request.has_formulas() => {
            formulas::prewrite(request, context, draft)
        }
        TxnCommand::Prewrite(request) => prewrite::prewrite(request, context, draft),
        TxnCommand::Commit { keys, start_ts, commit_ts } => {
            commit::commit(keys, (*start_ts, *commit_ts), context, draft)
        }
        TxnCommand::Rollback { keys, start_ts } => {
            rollback::rollback(keys, *start_ts, context, draft)
        }
        TxnCommand::Cleanup { key, start_ts, current_ts } => {
            rollback::cleanup(key, (*start_ts, *current_ts), context, draft)
        }
        TxnCommand::PessimisticLock(request) | TxnCommand::SharedLock(request) => {
            let wants_shared = matches!(command, TxnCommand::SharedLock(_));
            return match pessimistic::lock(request, wants_shared, context, draft)? {
                pessimistic::Outcome::Locked(keys) => Ok(Outcome::Reply(TxnReply::Locked(keys))),
                pessimistic::Outcome::Wait(lock) => Ok(Outcome::Wait(lock)),
            };
        }
        TxnCommand::LockFirst { lock, rows, bytes } => {
            lock_first::lock_first(lock, (*rows, *bytes), context, draft)
        }
        TxnCommand::PessimisticRollback { keys, start_ts, for_update_ts } => {
            pessimistic::rollback(keys, (*start_ts, *for_update_ts), context, draft)
        }
        TxnCommand::Turn(request) => return turn::check(request, context),
        TxnCommand::HeartBeat(beat) => status::heart_beat(beat, context, draft),
        TxnCommand::CheckTxnStatus(check) => status::check_txn_status(check, context, draft),
        TxnCommand::CheckSecondaryLocks { keys, start_ts } => {
            secondaries::check(keys, *start_ts, context, draft)
        }
        TxnCommand::ResolveKeys { keys, start_ts, commit_ts } => {
            resolve::resolve_keys(keys, (*start_ts, *commit_ts), context, draft)
        }
        TxnCommand::CommitKeys(commits) => resolve::commit_keys(commits, context, draft),
        TxnCommand::Ingest(piece) => ingest::as_changes(piece, context, draft),
        TxnCommand::PersistLocks { .. } => Ok(pessimistic::persist(context, draft)),
        TxnCommand::ResolveLocks { .. } => {
            let detail = "ResolveLocks must be split into ResolveKeys commands".to_owned();
            Err(StorageError::Inconsistent { detail }.into())
        }
        TxnCommand::Flush { mutations, primary, start_ts, lock_ttl_ms, generation } => {
            let (start_ts, lock_ttl_ms, generation) = (*start_ts, *lock_ttl_ms, *generation);
            let part = flush::Part { mutations, primary, start_ts, lock_ttl_ms, generation };
            flush::flush(&part, context, draft)
        }
    };
    reply.map(Outcome::Reply)
}

#[cfg(test)]
mod tests;
