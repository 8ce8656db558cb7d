//! What the fence of a flashback lets through. ADR 42 has the protocol.
//!
//! Other transactions may finish, but take no new locks. The flashback's own locks can only commit.
use super::Executed;
use crate::error::StorageError;
use troupe_types::txn::error::ConflictReason;
use troupe_types::txn::{CheckTxnStatus, TxnCommand, TxnError};
use troupe_types::{Key, Timestamp};

/// Runs `command` with `execute`, in a Region that is fenced by the flashback that started at `fence`.
pub fn execute(
    fence: Timestamp,
    command: &TxnCommand,
    execute: impl FnOnce(&TxnCommand) -> Result<Executed, StorageError>,
) -> Result<Executed, StorageError> {
    let is_own = command.start_ts() == Some(fence);
    let executed = match command {
        // However old its locks are, the flashback is alive and cannot be pushed.
        TxnCommand::CheckTxnStatus(check) if is_own => {
            execute(&TxnCommand::CheckTxnStatus(CheckTxnStatus {
                caller_start_ts: Timestamp::ZERO,
                current_ts: Timestamp::ZERO,
                rollback_if_not_exist: false,
                ..check.clone()
            }))?
        }
        _ => execute(command)?,
    };
    // A repeat changes nothing, and must get its first reply: its transaction may have committed.
    let has_effect = !executed.changes.is_empty() || !executed.remembered.is_empty();
    let is_barred = if is_own { !commits(command) } else { takes_locks(command) };
    Ok(match command.keys().first() {
        Some(key) if has_effect && is_barred => {
            Executed { result: Some(Err(conflict(fence, command, key))), ..Executed::default() }
        }
        _ => executed,
    })
}

/// Returns the error for a `command` that the fence keeps from changing `key`.
#[must_use]
pub fn conflict(fence: Timestamp, command: &TxnCommand, key: &Key) -> TxnError {
    TxnError::WriteConflict {
        start_ts: command.start_ts().unwrap_or_default(),
        conflict_start_ts: fence,
        conflict_commit_ts: Timestamp::ZERO,
        key: key.clone(),
        primary: key.clone(),
        reason: match command.lock_request() {
            Some(_) => ConflictReason::PessimisticRetry,
            None => ConflictReason::Optimistic,
        },
    }
}

fn takes_locks(command: &TxnCommand) -> bool {
    !command.mutations().is_empty() || command.lock_request().is_some()
}

/// Returns whether `command` is a step towards its transaction's commit.
fn commits(command: &TxnCommand) -> bool {
    match command {
        TxnCommand::Prewrite(_) | TxnCommand::Commit { .. } => true,
        TxnCommand::ResolveKeys { commit_ts, .. } => *commit_ts != Timestamp::ZERO,
        _ => false,
    }
}
