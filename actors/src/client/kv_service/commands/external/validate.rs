//! Stores trust the commands of a node's own coordinator. A client's must earn that trust here.
use super::KvService;
use crate::client::kv_service::{CallOptions, ServiceError};
use troupe_types::access::Level;
use troupe_types::pd::indexes::Upkeep;
use troupe_types::txn::{Mutation, MutationOp, TxnCommand};
use troupe_types::{Code, Timestamp};

/// Each lock holds a copy of the primary key. This limits their total size in one command.
const MAX_PRIMARY_COPIES_BYTES: usize = 4 << 20;
/// `lock_only_if_exists` makes a Store return all values at once.
const MAX_CONDITIONAL_LOCKS: usize = 16;

fn objection(command: &TxnCommand) -> Option<&'static str> {
    let mut keys = command.keys();
    keys.sort();
    match command {
        _ if keys.is_empty() => Some("the request has no keys"),
        _ if keys.windows(2).any(|pair| pair[0] == pair[1]) => {
            Some("a key appears twice in the request")
        }
        _ if command.start_ts() == Some(Timestamp::ZERO) => {
            Some("the start timestamp must not be 0")
        }
        TxnCommand::Flush { generation: 0, .. } => Some("the generation of a flush must not be 0"),
        TxnCommand::PessimisticLock(lock) if lock.for_update_ts == Timestamp::ZERO => {
            Some("for_update_ts must not be 0")
        }
        TxnCommand::PessimisticLock(lock)
            if lock.lock_only_if_exists
                && (!lock.return_values || keys.len() > MAX_CONDITIONAL_LOCKS) =>
        {
            Some("lock_only_if_exists needs return_values, and at most 16 keys")
        }
        _ => None,
    }
}

impl KvService {
    pub(super) async fn validate(
        &self,
        command: &TxnCommand,
        options: &CallOptions,
    ) -> Result<(), ServiceError> {
        let keys = command.keys();
        options.caller.check_keys(Level::Write, keys.iter().copied())?;
        if let Some(why) = objection(command) {
            return Err(ServiceError::new(Code::BadParameter, why));
        }
        let (primary, secondaries, mutations) = match command {
            TxnCommand::Prewrite(it) => {
                (&it.primary, it.async_commit.as_deref(), &it.mutations[..])
            }
            TxnCommand::Flush { primary, mutations, .. } => (primary, None, &mutations[..]),
            TxnCommand::PessimisticLock(it) => (&it.primary, None, &[][..]),
            _ => return Ok(()),
        };
        // Whoever resolves the locks writes to these keys.
        options
            .caller
            .check_keys(Level::Write, secondaries.into_iter().flatten().chain([primary]))?;
        let copies = primary.len() * keys.len();
        if copies > MAX_PRIMARY_COPIES_BYTES {
            return Err(ServiceError::new(
                Code::TooLarge,
                "the primary key is too long for this many locks; send fewer keys at a time",
            ));
        }
        options
            .memory
            .grow(copies as u64)
            .map_err(|full| ServiceError::new(Code::ServerBusy, full))?;
        self.check_not_indexed(mutations, options).await
    }

    /// A client's transaction would not update the entries of a secondary index.
    async fn check_not_indexed(
        &self,
        mutations: &[Mutation],
        options: &CallOptions,
    ) -> Result<(), ServiceError> {
        let mut copy = self.catalog.latest();
        if self.oracle.latest_time().is_none_or(|now| now.get() >= copy.valid_until.physical_ms()) {
            copy = self.catalog.valid_at(self.timestamp(options).await?, options).await?;
        }
        let changed = mutations
            .iter()
            .filter(|it| !matches!(it.op, MutationOp::Lock | MutationOp::CheckNotExists));
        for index in copy.catalog.indexes.iter().filter(|it| it.state.upkeep() != Upkeep::None) {
            if changed.clone().any(|it| it.key.starts_with(&index.definition.prefix)) {
                let detail = format!(
                    "a key is covered by the index {}; write it through the JSON API",
                    index.definition.name
                );
                return Err(ServiceError::new(Code::NotSupported, detail));
            }
        }
        Ok(())
    }
}
