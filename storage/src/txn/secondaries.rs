//! Checks whether the secondary keys of an async commit are locked.
use super::TxnContext;
use super::account::{Depth, KeyHistory, TxnOutcome};
use super::draft::{Decision, Draft, Held};
use super::rollback::write_protected_rollback;
use troupe_types::txn::{LockInfo, TxnReply};
use troupe_types::{Key, Timestamp};

/// Executes [`troupe_types::TxnCommand::CheckSecondaryLocks`]. Stops at the first key that
/// determines the outcome.
pub(super) fn check(
    keys: &[Key],
    start_ts: Timestamp,
    context: &TxnContext<'_>,
    draft: &mut Draft,
) -> Decision {
    let mut locks = Vec::with_capacity(keys.len());
    for key in keys {
        let (place, held) = context.open(key, start_ts)?;
        if let Some(Held { lock, .. }) =
            held.as_ref().filter(|held| held.is_of(start_ts) && !held.is_pessimistic())
        {
            // A client may ask about primaries, whose lists would make the reply huge.
            locks.push(LockInfo { secondaries: Vec::new(), ..lock.info(key.clone()) });
            continue;
        }
        let history = KeyHistory::of(context.reader(), &place.ordered, start_ts, Depth::Below)?;
        let commit_ts = match history.txn_outcome {
            TxnOutcome::Committed(commit_ts) => commit_ts,
            TxnOutcome::Open | TxnOutcome::RolledBack => {
                write_protected_rollback(&place, held, (start_ts, history), (context, &mut *draft));
                Timestamp::ZERO
            }
        };
        return Ok(TxnReply::Secondaries { locks: Vec::new(), commit_ts });
    }
    Ok(TxnReply::Secondaries { locks, commit_ts: Timestamp::ZERO })
}
