//! Resolves the locks of a transaction whose outcome is known.
use super::TxnContext;
use super::commit::commit_lock;
use super::draft::{Decision, Draft};
use super::rollback::roll_back;
use troupe_types::txn::TxnReply;
use troupe_types::{Key, Timestamp};

/// Executes [`troupe_types::TxnCommand::ResolveKeys`], skipping keys that the transaction has not
/// locked. A pessimistic lock has no pending write, so a commit simply releases it.
pub(super) fn resolve_keys(
    keys: &[Key],
    (start_ts, commit_ts): (Timestamp, Timestamp),
    context: &TxnContext<'_>,
    draft: &mut Draft,
) -> Decision {
    for key in keys {
        let (place, held) = context.open(key, start_ts)?;
        let Some(held) = held.filter(|held| held.is_of(start_ts)) else {
            continue;
        };
        if commit_ts == Timestamp::ZERO {
            roll_back(&place, Some(held), start_ts, (context, &mut *draft))?;
        } else if held.is_pessimistic() {
            draft.release_lock(&place, &held);
        } else {
            commit_lock(&place, held, commit_ts, (context, &mut *draft))?;
        }
    }
    Ok(TxnReply::Done)
}
