//! Resolves the locks of transactions whose outcome is known.
use super::TxnContext;
use super::commit::commit_lock;
use super::draft::{Decision, Draft, Stop};
use super::rollback::roll_back;
use troupe_types::txn::TxnReply;
use troupe_types::txn::command::KeyCommit;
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

/// Executes [`troupe_types::TxnCommand::CommitKeys`].
pub(super) fn commit_keys(
    commits: &[KeyCommit],
    context: &TxnContext<'_>,
    draft: &mut Draft,
) -> Decision {
    let mut last = None;
    for commit in commits.iter().filter(|it| it.commit_ts > Timestamp::ZERO) {
        // If a key came twice, two sharers of its lock would each write the other one back.
        if last >= Some(&commit.key) {
            continue;
        }
        last = Some(&commit.key);
        let times = (commit.start_ts, commit.commit_ts);
        match resolve_keys(std::slice::from_ref(&commit.key), times, context, draft) {
            // A key is rejected before it is changed.
            Ok(_) | Err(Stop::Rejected(_)) => {}
            Err(failed) => return Err(failed),
        }
    }
    Ok(TxnReply::Done)
}
