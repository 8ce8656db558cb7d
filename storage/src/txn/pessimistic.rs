//! Pessimistic locks, which are acquired before the prewrite and leave no record when released.
use super::TxnContext;
use super::account::{Depth, KeyHistory, TxnOutcome};
use super::draft::{Decision, Draft, EncodedKey, Held, Stop, may_share};
use crate::mvcc::{Lock, Version};
use troupe_types::txn::command::LockedKey;
use troupe_types::txn::error::ConflictReason;
use troupe_types::txn::{LockInfo, LockKind, PessimisticLock, TxnError, TxnReply};
use troupe_types::{Key, Timestamp, UnixMillis};

/// The locked keys, or the lock to wait for before retrying.
pub(super) enum Outcome {
    Locked(Vec<LockedKey>),
    Wait(Box<LockInfo>),
}

/// Executes [`troupe_types::TxnCommand::PessimisticLock`] or [`troupe_types::TxnCommand::SharedLock`].
pub(super) fn lock(
    request: &PessimisticLock,
    wants_shared: bool,
    context: &TxnContext<'_>,
    draft: &mut Draft,
) -> Result<Outcome, Stop> {
    if request.lock_only_if_exists && !request.return_values && !request.check_existence {
        return Err(TxnError::LockIfExistsNeedsValues { start_ts: request.start_ts }.into());
    }
    let mut locked = Vec::with_capacity(request.keys.len());
    for (key, must_be_absent) in &request.keys {
        let (place, held) = context.open(key, request.start_ts)?;
        let is_shared = wants_shared && may_share(&request.primary, held.as_ref());
        if let Some(other) = place.blocker(held.as_ref(), request.start_ts, is_shared) {
            let info = Box::new(other.info(key.clone()));
            return match request.wait_ms {
                Some(_) => Ok(Outcome::Wait(info)),
                None => Err(TxnError::Locked(info).into()),
            };
        }
        locked.push(lock_key(
            (request, is_shared),
            (&place, held, *must_be_absent),
            context,
            draft,
        )?);
    }
    Ok(Outcome::Locked(locked))
}

/// Locks a key on which no other lock is in the way.
pub(super) fn lock_key(
    (request, is_shared): (&PessimisticLock, bool),
    (place, held, must_be_absent): (&EncodedKey<'_>, Option<Held>, bool),
    context: &TxnContext<'_>,
    draft: &mut Draft,
) -> Result<LockedKey, Stop> {
    let (start_ts, key) = (request.start_ts, place.key);
    if held.as_ref().is_some_and(|held| !held.is_pessimistic()) {
        // This is a delayed request: the prewrite has already replaced the pessimistic lock.
        return Err(TxnError::PessimisticLockNotFound { start_ts, key: key.clone() }.into());
    }
    let wants_value = request.return_values || request.check_existence || must_be_absent;
    let depth = if wants_value { Depth::Below } else { Depth::Start };
    let mut history = KeyHistory::of(context.reader(), &place.ordered, start_ts, depth)?;
    match history.txn_outcome {
        TxnOutcome::Open => {}
        TxnOutcome::RolledBack => {
            return Err(TxnError::RolledBack { start_ts, key: key.clone() }.into());
        }
        TxnOutcome::Committed(commit_ts) => {
            return Err(TxnError::Committed { start_ts, commit_ts, key: key.clone() }.into());
        }
    }
    let newest = history.conflict(is_shared);
    let conflict_ts = conflict(request, key, newest, request.allow_conflict)?;
    let rollbacks = std::mem::take(&mut history.rollbacks);
    let mut locked = LockedKey { conflict_ts, ..LockedKey::default() };
    if wants_value {
        let version = history.newest_change(context.reader(), &place.ordered)?;
        let clock = UnixMillis(request.for_update_ts.max(start_ts).physical_ms());
        let version = version.filter(|version| version.is_live(clock));
        read(request, (place, must_be_absent), version, (context, &mut locked))?;
    }
    locked.skipped = request.lock_only_if_exists && !locked.exists;
    if locked.skipped {
        // A client would take a tolerated conflict to mean that it holds the lock.
        conflict(request, key, newest, false)?;
    } else {
        take((request, is_shared), (place, held), (conflict_ts, rollbacks), (context, draft));
    }
    Ok(locked)
}

/// Checks for a write conflict. Returns the timestamp of a tolerated conflict, or 0 if there is none.
fn conflict(
    request: &PessimisticLock,
    key: &Key,
    newest: Option<(Timestamp, Timestamp)>,
    is_tolerated: bool,
) -> Result<Timestamp, TxnError> {
    let seen = request.unchanged_since.unwrap_or(Timestamp::MAX).min(request.for_update_ts);
    match newest {
        Some((conflict_start_ts, commit_ts)) if commit_ts > seen => {
            if is_tolerated {
                return Ok(commit_ts);
            }
            Err(TxnError::WriteConflict {
                start_ts: request.start_ts,
                conflict_start_ts,
                conflict_commit_ts: commit_ts,
                key: key.clone(),
                primary: request.primary.clone(),
                reason: ConflictReason::PessimisticRetry,
            })
        }
        Some(_) | None => Ok(Timestamp::ZERO),
    }
}

/// Records the key's value in `locked`. Fails if the key exists but must be absent.
fn read(
    request: &PessimisticLock,
    (place, must_be_absent): (&EncodedKey<'_>, bool),
    version: Option<Version>,
    (context, locked): (&TxnContext<'_>, &mut LockedKey),
) -> Result<(), Stop> {
    let Some(Version { record, commit_ts }) = version else {
        return Ok(());
    };
    if must_be_absent {
        let (key, existing_start_ts) = (place.key.clone(), record.start_ts);
        return Err(TxnError::AlreadyExists { key, existing_start_ts }.into());
    }
    locked.exists = request.return_values || request.check_existence;
    if request.return_values {
        locked.value = Some(context.reader().value(&place.ordered, &record)?);
        (locked.commit_ts, locked.expires_at) = (commit_ts, record.expires_at);
    }
    Ok(())
}

/// Acquires or renews the lock.
fn take(
    (request, is_shared): (&PessimisticLock, bool),
    (place, held): (&EncodedKey<'_>, Option<Held>),
    (conflict_ts, rollbacks): (Timestamp, Vec<Timestamp>),
    (context, draft): (&TxnContext<'_>, &mut Draft),
) {
    let asked = Lock {
        kind: LockKind::Pessimistic,
        primary: request.primary.clone(),
        start_ts: request.start_ts,
        ttl_ms: request.lock_ttl_ms,
        short_value: None,
        expires_at: None,
        for_update_ts: request.for_update_ts.max(conflict_ts),
        txn_size: 0,
        min_commit_ts: request.min_commit_ts,
        use_async_commit: false,
        secondaries: Vec::new(),
        rollbacks: if is_shared { Vec::new() } else { rollbacks },
        generation: 0,
        locked_with_conflict: conflict_ts != Timestamp::ZERO,
        readers_wait_until: Timestamp::ZERO,
        is_shared,
    };
    let Some(held) = held else {
        // The table in memory has room for only one lock per key.
        if context.may_remember && !is_shared {
            draft.out.remembered.push((place.key.clone(), asked));
        } else {
            draft.store_lock(place, &asked, None);
        }
        return;
    };
    let lock = renewed(&held.lock, asked);
    if held.in_memory && !context.may_remember {
        draft.store_lock(place, &lock, Some(&held));
    } else if lock != held.lock {
        draft.update_lock(place, Held { lock, ..held });
    }
}

/// Merges a repeated request into an existing lock. A delayed request never overrides a newer one.
fn renewed(held: &Lock, asked: Lock) -> Lock {
    let newer = asked.for_update_ts > held.for_update_ts;
    let mut lock = held.clone();
    lock.ttl_ms = held.ttl_ms.max(asked.ttl_ms);
    lock.min_commit_ts = held.min_commit_ts.max(asked.min_commit_ts);
    if held.is_shared && !asked.is_shared {
        // Rollbacks are not recorded on shared locks.
        (lock.is_shared, lock.rollbacks) = (false, asked.rollbacks);
    }
    if newer {
        lock.for_update_ts = asked.for_update_ts;
        lock.primary = asked.primary;
        lock.locked_with_conflict = asked.locked_with_conflict;
    }
    lock
}

/// Executes [`troupe_types::TxnCommand::PessimisticRollback`].
pub(super) fn rollback(
    keys: &[Key],
    (start_ts, for_update_ts): (Timestamp, Timestamp),
    context: &TxnContext<'_>,
    draft: &mut Draft,
) -> Decision {
    for key in keys {
        let (place, held) = context.open(key, start_ts)?;
        let own = |held: &Held| {
            held.is_of(start_ts)
                && held.is_pessimistic()
                && held.lock.for_update_ts <= for_update_ts
        };
        if let Some(held) = held.filter(own) {
            draft.release_lock(&place, &held);
        }
    }
    Ok(TxnReply::Done)
}

/// Executes [`troupe_types::TxnCommand::PersistLocks`].
pub(super) fn persist(context: &TxnContext<'_>, draft: &mut Draft) -> TxnReply {
    for (key, lock) in context.memory {
        let held = Held { lock: lock.clone(), in_memory: true };
        draft.store_lock(&EncodedKey::of(key), lock, Some(&held));
    }
    TxnReply::Done
}
