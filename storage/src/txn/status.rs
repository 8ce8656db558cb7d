//! Status checks and heartbeats on a transaction's primary key.
use super::TxnContext;
use super::account::{Depth, KeyHistory, TxnOutcome};
use super::draft::{Decision, Draft, EncodedKey, Held, has_expired, next_ts};
use super::rollback::roll_back;
use troupe_types::Timestamp;
use troupe_types::txn::command::StatusAction;
use troupe_types::txn::{CheckTxnStatus, HeartBeat, TxnError, TxnReply, TxnStatus};

/// Executes [`troupe_types::TxnCommand::CheckTxnStatus`].
pub(super) fn check_txn_status(
    check: &CheckTxnStatus,
    context: &TxnContext<'_>,
    draft: &mut Draft,
) -> Decision {
    let (place, held) = context.open(&check.primary, check.start_ts)?;
    let status = match held {
        Some(held) if held.is_of(check.start_ts) => {
            let is_primary = !check.verify_is_primary || held.lock.primary == check.primary;
            if is_primary {
                locked(check, (&place, held), context, draft)?
            } else if held.is_pessimistic() && !check.resolving_pessimistic_lock {
                // The primary is fixed once a transaction prewrites, so this lock is stale.
                draft.release_lock(&place, &held);
                missing(check, (&place, None), context, draft)?
            } else {
                let info = held.lock.info(check.primary.clone());
                return Err(TxnError::PrimaryMismatch(Box::new(info)).into());
            }
        }
        other => missing(check, (&place, other), context, draft)?,
    };
    Ok(TxnReply::Status(status))
}

/// Handles a primary key that the transaction still has locked.
fn locked(
    check: &CheckTxnStatus,
    (place, held): (&EncodedKey<'_>, Held),
    context: &TxnContext<'_>,
    draft: &mut Draft,
) -> Result<TxnStatus, super::draft::Stop> {
    let alive = |held: &Held, action| TxnStatus::Alive {
        lock: Box::new(held.lock.info(place.key.clone())),
        action,
    };
    // An async commit is committed once all its locks exist, so its age alone decides nothing.
    if held.lock.use_async_commit && !check.force_sync_commit {
        return Ok(alive(&held, StatusAction::None));
    }
    if has_expired(&held.lock, check.current_ts) {
        let action = if held.is_pessimistic() && check.resolving_pessimistic_lock {
            draft.release_lock(place, &held);
            StatusAction::ExpiredPessimisticRolledBack
        } else {
            roll_back(place, Some(held), check.start_ts, (context, draft))?;
            StatusAction::ExpiredRolledBack
        };
        return Ok(TxnStatus::RolledBack { action });
    }
    if held.lock.use_async_commit || check.caller_start_ts == Timestamp::ZERO {
        return Ok(alive(&held, StatusAction::None));
    }
    let status = push(check, held.clone());
    if status.lock.min_commit_ts != held.lock.min_commit_ts {
        if check.current_ts < held.lock.readers_wait_until {
            return Ok(alive(&held, StatusAction::None));
        }
        draft.update_lock(place, status.clone());
    }
    Ok(alive(&status, StatusAction::MinCommitTsPushed))
}

/// Pushes the lock's `min_commit_ts` past the caller's timestamp. A read of the latest value needs
/// no push: it can ignore the lock, which is not committed at this point.
fn push(check: &CheckTxnStatus, mut held: Held) -> Held {
    let (caller, min_commit_ts) = (check.caller_start_ts, held.lock.min_commit_ts);
    if caller != Timestamp::MAX && caller >= min_commit_ts {
        held.lock.min_commit_ts = next_ts(caller).max(check.current_ts);
    }
    held
}

/// Handles a primary key that the transaction has no lock on.
fn missing(
    check: &CheckTxnStatus,
    (place, other): (&EncodedKey<'_>, Option<Held>),
    context: &TxnContext<'_>,
    draft: &mut Draft,
) -> Result<TxnStatus, super::draft::Stop> {
    let start_ts = check.start_ts;
    let history = KeyHistory::of(context.reader(), &place.ordered, start_ts, Depth::Start)?;
    let action = match history.txn_outcome {
        TxnOutcome::Committed(commit_ts) => return Ok(TxnStatus::Committed { commit_ts }),
        TxnOutcome::RolledBack => StatusAction::None,
        TxnOutcome::Open if !check.rollback_if_not_exist => {
            return Err(TxnError::TxnNotFound { start_ts, primary: place.key.clone() }.into());
        }
        TxnOutcome::Open if check.resolving_pessimistic_lock => StatusAction::MissingDoNothing,
        TxnOutcome::Open => {
            roll_back(place, other, start_ts, (context, draft))?;
            StatusAction::MissingRolledBack
        }
    };
    Ok(TxnStatus::RolledBack { action })
}

/// Executes [`troupe_types::TxnCommand::HeartBeat`]. A heartbeat implies a long-running
/// transaction, so an in-memory primary lock is replicated to let it survive a leader crash.
pub(super) fn heart_beat(
    beat: &HeartBeat,
    context: &TxnContext<'_>,
    draft: &mut Draft,
) -> Decision {
    let HeartBeat { primary, start_ts, ttl_ms, readers_wait_until } = beat;
    let (place, held) = context.open(primary, *start_ts)?;
    let Some(mut held) = held.filter(|held| held.is_of(*start_ts)) else {
        let (start_ts, primary) = (*start_ts, primary.clone());
        return Err(TxnError::TxnNotFound { start_ts, primary }.into());
    };
    let lock = &mut held.lock;
    let is_longer = lock.ttl_ms < *ttl_ms || lock.readers_wait_until < *readers_wait_until;
    lock.ttl_ms = lock.ttl_ms.max(*ttl_ms);
    lock.readers_wait_until = lock.readers_wait_until.max(*readers_wait_until);
    if is_longer || held.in_memory {
        draft.store_lock(&place, &held.lock, Some(&held));
    }
    Ok(TxnReply::Alive { ttl_ms: held.lock.ttl_ms })
}
