//! Keeps clients from writing keys with a secondary index, whose entries they would not update. This
//! is rule 10 of ADR 21.
use super::KvService;
use crate::queries::indexes::LEASE_MS;
use crate::{CallOptions, ServiceError};
use troupe_types::pd::indexes::Upkeep;
use troupe_types::txn::error::ConflictReason;
use troupe_types::txn::{ClientHints, Prewrite, TxnCommand, TxnError, TxnReply};
use troupe_types::{Code, Timestamp};

impl KvService {
    /// Runs a prewrite or a flush, unless it changes an indexed key.
    pub(super) async fn write_unindexed(
        &self,
        mut command: TxnCommand,
        hints: &ClientHints,
        options: &CallOptions,
    ) -> Result<TxnReply, ServiceError> {
        let valid_until = self.check_not_indexed(&command, options).await?;
        let mut refuses_fallback = false;
        if let TxnCommand::Prewrite(Prewrite { max_commit_ts, async_commit, .. }) = &mut command {
            // The Rust client sets no limit, and would take a fallback for a commit at timestamp 0.
            let is_unlimited = *max_commit_ts == Timestamp::ZERO;
            refuses_fallback = is_unlimited && async_commit.is_some();
            // A request that arrives late falls back to two phases.
            *max_commit_ts =
                if is_unlimited { valid_until } else { valid_until.min(*max_commit_ts) };
        }
        let reply = self.run_command(&command, hints, options).await?;
        if !matches!(
            reply,
            TxnReply::Prewritten {
                min_commit_ts: Timestamp::ZERO,
                one_pc_commit_ts: Timestamp::ZERO
            }
        ) {
            return Ok(reply);
        }
        if refuses_fallback {
            return Err(too_late(&command).into());
        }
        // The locks now exist, so any index that is created from here on waits for them.
        self.check_not_indexed(&command, options).await.map(|_| reply)
    }

    /// Fails if a changed key is indexed. Returns the end of the catalog's lease.
    async fn check_not_indexed(
        &self,
        command: &TxnCommand,
        options: &CallOptions,
    ) -> Result<Timestamp, ServiceError> {
        let mut copy = self.catalog.latest();
        // The client may know of a jump of the oracle's clock before this node does.
        let now_ms =
            self.oracle.latest_time().map(|it| it.get().max(command.newest_ts().physical_ms()));
        if now_ms.is_none_or(|now_ms| now_ms + LEASE_MS / 2 > copy.valid_until.physical_ms()) {
            copy = self.catalog.valid_at(self.timestamp(options).await?, options).await?;
        }
        let changed = command.mutations().iter().filter(|it| it.op.is_change());
        for index in copy.catalog.indexes.iter().filter(|it| it.state.upkeep() != Upkeep::None) {
            if changed.clone().any(|it| it.key.starts_with(&index.definition.prefix)) {
                let detail = format!(
                    "a key is covered by the index {}; write it through the JSON API",
                    index.definition.name
                );
                return Err(ServiceError::new(Code::NotSupported, detail));
            }
        }
        Ok(copy.valid_until)
    }
}

/// Returns an error after which clients retry the transaction.
fn too_late(command: &TxnCommand) -> TxnError {
    let (start_ts, key) = (command.start_ts().unwrap_or_default(), command.keys()[0].clone());
    TxnError::WriteConflict {
        start_ts,
        conflict_start_ts: start_ts,
        conflict_commit_ts: Timestamp::ZERO,
        primary: key.clone(),
        key,
        reason: ConflictReason::SelfRolledBack,
    }
}
