//! Rollback: removes a transaction's lock and value, and leaves a record that rejects a delayed
//! prewrite.
use super::TxnContext;
use super::account::{Depth, KeyHistory, TxnOutcome};
use super::commit::earliest_commit_ts;
use super::draft::{Decision, Draft, EncodedKey, Held, Stop, has_expired};
use crate::mvcc::{Version, WriteRecord};
use troupe_types::txn::{TxnError, TxnReply, WriteKind};
use troupe_types::{Key, Timestamp};

/// Executes [`troupe_types::TxnCommand::Rollback`].
pub(super) fn rollback(
    keys: &[Key],
    start_ts: Timestamp,
    context: &TxnContext<'_>,
    draft: &mut Draft,
) -> Decision {
    for key in keys {
        let (place, held) = context.open(key, start_ts)?;
        roll_back(&place, held, start_ts, (context, &mut *draft))?;
    }
    Ok(TxnReply::Done)
}

/// Executes [`troupe_types::TxnCommand::Cleanup`].
pub(super) fn cleanup(
    key: &Key,
    (start_ts, current_ts): (Timestamp, Timestamp),
    context: &TxnContext<'_>,
    draft: &mut Draft,
) -> Decision {
    let (place, held) = context.open(key, start_ts)?;
    let own = held.as_ref().filter(|held| held.is_of(start_ts));
    if let Some(Held { lock, .. }) = own
        && current_ts != Timestamp::ZERO
        && !has_expired(lock, current_ts)
    {
        return Err(TxnError::Locked(Box::new(lock.info(key.clone()))).into());
    }
    roll_back(&place, held, start_ts, (context, draft))?;
    Ok(TxnReply::Done)
}

/// Rolls the transaction back on one key, whether or not it holds the lock.
pub(super) fn roll_back(
    place: &EncodedKey<'_>,
    held: Option<Held>,
    start_ts: Timestamp,
    (context, draft): (&TxnContext<'_>, &mut Draft),
) -> Result<(), Stop> {
    let history = KeyHistory::of(context.reader(), &place.ordered, start_ts, Depth::Below)?;
    if let TxnOutcome::Committed(commit_ts) = history.txn_outcome {
        return Err(TxnError::Committed { start_ts, commit_ts, key: place.key.clone() }.into());
    }
    // Protect the record, except for a pessimistic lock on a secondary. There, a delayed prewrite
    // either fails because the lock is missing or leaves a lock that is resolved via the primary.
    let is_protected = held.as_ref().is_none_or(|held| {
        !held.is_of(start_ts) || !held.is_pessimistic() || held.lock.primary == *place.key
    });
    end(place, held, (start_ts, is_protected, history), (context.gc_safe_point, draft));
    Ok(())
}

/// Writes a protected rollback for a key that the transaction has not prewritten.
pub(super) fn write_protected_rollback(
    place: &EncodedKey<'_>,
    held: Option<Held>,
    (start_ts, history): (Timestamp, KeyHistory),
    (context, draft): (&TxnContext<'_>, &mut Draft),
) {
    end(place, held, (start_ts, true, history), (context.gc_safe_point, draft));
}

/// Releases the lock and records the rollback. No record is written below `settled`: no request of
/// such a transaction can still arrive, and the record could overwrite one that was
/// garbage-collected here but not yet on other replicas.
fn end(
    place: &EncodedKey<'_>,
    held: Option<Held>,
    (start_ts, is_protected, history): (Timestamp, bool, KeyHistory),
    (settled, draft): (Timestamp, &mut Draft),
) {
    match held {
        Some(held) if held.is_of(start_ts) => {
            draft.remove_value(place, &held.lock);
            draft.release_lock(place, &held);
        }
        Some(other) => mark_on(place, other, start_ts, draft),
        None => {}
    }
    if history.txn_outcome == TxnOutcome::Open && start_ts >= settled {
        write_rollback(place, (start_ts, is_protected), history, draft);
    }
}

/// Writes a rollback record, or marks the commit record that already has its timestamp.
fn write_rollback(
    place: &EncodedKey<'_>,
    (start_ts, protected): (Timestamp, bool),
    history: KeyHistory,
    draft: &mut Draft,
) {
    if let Some(committed) = history.at_start {
        let marked = WriteRecord { protects_rollback: true, ..committed };
        draft.mark_record(place, start_ts, &marked);
        return;
    }
    draft.put_record(place, start_ts, &rollback_record(start_ts, protected));
    if let Some(Version { commit_ts, record }) = history.below
        && record.kind == WriteKind::Rollback
        && !record.protects_rollback
    {
        draft.remove_record(place, commit_ts);
    }
}

fn rollback_record(start_ts: Timestamp, protected: bool) -> WriteRecord {
    WriteRecord {
        kind: WriteKind::Rollback,
        start_ts,
        short_value: None,
        expires_at: None,
        protects_rollback: protected,
        last_change: None,
    }
}

/// Records the rollback on another transaction's lock if that lock could commit at `start_ts`. A shared
/// lock cannot: it commits in two phases, at a timestamp that PD has issued to nobody else.
fn mark_on(place: &EncodedKey<'_>, mut other: Held, start_ts: Timestamp, draft: &mut Draft) {
    let may_meet = start_ts >= earliest_commit_ts(&other.lock);
    if may_meet && !other.lock.rollbacks.contains(&start_ts) {
        other.lock.rollbacks.push(start_ts);
        draft.update_lock(place, other);
    }
}
