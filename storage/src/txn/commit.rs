//! Commit: turns a transaction's locks into commit records.
use super::TxnContext;
use super::account::{Depth, KeyHistory, TxnOutcome};
use super::draft::{Decision, Draft, EncodedKey, Held, Stop, commit_kind, next_ts};
use crate::error::StorageError;
use crate::mvcc::{LastChange, Lock, WriteRecord};
use bytes::Bytes;
use troupe_types::txn::{TxnError, TxnReply, WriteKind};
use troupe_types::{Key, Timestamp};

/// Executes [`troupe_types::TxnCommand::Commit`].
pub(super) fn commit(
    keys: &[Key],
    (start_ts, commit_ts): (Timestamp, Timestamp),
    context: &TxnContext<'_>,
    draft: &mut Draft,
) -> Decision {
    for key in keys {
        let (place, held) = context.open(key, start_ts)?;
        match held {
            Some(held) if held.is_of(start_ts) && !held.is_pessimistic() => {
                commit_lock(&place, held, commit_ts, (context, &mut *draft))?;
            }
            held => {
                let history =
                    KeyHistory::of(context.reader(), &place.ordered, start_ts, Depth::Start)?;
                let TxnOutcome::Committed(at) = history.txn_outcome else {
                    let key = key.clone();
                    return Err(TxnError::LockNotFound { start_ts, commit_ts, key }.into());
                };
                // The sender would go on to commit its other keys at the wrong timestamp.
                if at != commit_ts {
                    return Err(
                        TxnError::Committed { start_ts, commit_ts: at, key: key.clone() }.into()
                    );
                }
                // Remove a stale pessimistic lock that a delayed request reacquired.
                if let Some(stale) = held.filter(|held| held.is_of(start_ts)) {
                    draft.release_lock(&place, &stale);
                }
            }
        }
    }
    Ok(TxnReply::Done)
}

/// Turns a prewritten lock into a commit record.
pub(super) fn commit_lock(
    place: &EncodedKey<'_>,
    held: Held,
    commit_ts: Timestamp,
    (context, draft): (&TxnContext<'_>, &mut Draft),
) -> Result<(), Stop> {
    let lock = &held.lock;
    let min_commit_ts = earliest_commit_ts(lock);
    if commit_ts < min_commit_ts && !planted!(CommitBelowMin) {
        let (start_ts, attempted, key) = (lock.start_ts, commit_ts, place.key.clone());
        return Err(TxnError::CommitTsExpired { start_ts, attempted, key, min_commit_ts }.into());
    }
    let record = commit_record(place, lock, commit_ts, context)?;
    draft.put_record(place, commit_ts, &record);
    draft.release_lock(place, &held);
    Ok(())
}

/// Returns the earliest timestamp at which `lock` may commit.
pub(super) fn earliest_commit_ts(lock: &Lock) -> Timestamp {
    lock.min_commit_ts.max(next_ts(lock.start_ts)).max(next_ts(lock.for_update_ts))
}

/// Builds the record that commits `lock` at `commit_ts`.
pub(super) fn commit_record(
    place: &EncodedKey<'_>,
    lock: &Lock,
    commit_ts: Timestamp,
    context: &TxnContext<'_>,
) -> Result<WriteRecord, StorageError> {
    let kind = commit_kind(lock.kind);
    let last_change: Option<LastChange> = match kind {
        WriteKind::Lock => Some(context.reader().last_change(&place.ordered, commit_ts)?),
        WriteKind::Put | WriteKind::Delete | WriteKind::Rollback => None,
    };
    Ok(WriteRecord {
        kind,
        start_ts: lock.start_ts,
        short_value: if lock.is_shared { Some(Bytes::new()) } else { lock.short_value.clone() },
        expires_at: lock.expires_at,
        protects_rollback: lock.rollbacks.contains(&commit_ts),
        last_change,
    })
}
