//! Checks a client's command before a Store sees it. Stores assume that a coordinator follows the protocol.
use super::KvService;
use crate::transactions::resolver::MIN_SWEEP_KEYS;
use crate::{CallOptions, ServiceError};
use troupe_types::access::{ClusterLevel, Level, Need};
use troupe_types::txn::{MutationOp, Prewrite, TxnCommand, TxnError};
use troupe_types::{Code, Key, Timestamp};

/// Each lock holds a copy of the primary key. This limits their total size in one command.
const MAX_PRIMARY_COPIES_BYTES: usize = 4 << 20;
/// Limits for an async commit. Everyone who meets its primary lock gets a copy of its other keys.
const MAX_SECONDARIES: usize = 1024;
const MAX_SECONDARY_BYTES: usize = 64 << 10;

fn shares_primary(command: &TxnCommand) -> bool {
    match command {
        TxnCommand::SharedLock(lock) => lock.keys.iter().any(|(key, _)| *key == lock.primary),
        TxnCommand::Prewrite(Prewrite { mutations, primary, .. })
        | TxnCommand::Flush { mutations, primary, .. } => {
            mutations.iter().any(|it| it.op == MutationOp::SharedLock && it.key == *primary)
        }
        _ => false,
    }
}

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
        _ if shares_primary(command) => Some("the primary key needs an exclusive lock"),
        TxnCommand::Flush { generation: 0, .. } => Some("the generation of a flush must not be 0"),
        TxnCommand::PessimisticLock(lock) | TxnCommand::SharedLock(lock)
            if lock.for_update_ts == Timestamp::ZERO =>
        {
            Some("for_update_ts must not be 0")
        }
        TxnCommand::Prewrite(Prewrite { async_commit: Some(keys), .. })
        | TxnCommand::CheckSecondaryLocks { keys, .. }
            if keys.len() > MAX_SECONDARIES
                || keys.iter().map(Key::len).sum::<usize>() > MAX_SECONDARY_BYTES =>
        {
            Some("an async commit may have 1,024 keys of 64 KiB in all; commit in two phases")
        }
        _ => None,
    }
}

impl KvService {
    pub(super) async fn validate(
        &self,
        command: &mut TxnCommand,
        options: &CallOptions,
    ) -> Result<(), ServiceError> {
        // A sweep goes by the start timestamp alone, so it could reach the locks of other users.
        match command {
            TxnCommand::Prewrite(it) if !options.caller.is_admin() => {
                it.txn_size = it.txn_size.min(MIN_SWEEP_KEYS - 1)
            }
            TxnCommand::Flush { .. } => options.caller.check(Need::Cluster(ClusterLevel::Admin))?,
            _ => {}
        }
        let (command, keys) = (&*command, command.keys());
        self.admit_keys(Level::Write, keys.iter().copied(), options)?;
        if let Some(why) = objection(command) {
            return Err(ServiceError::new(Code::BadParameter, why));
        }
        // A commit timestamp may be one more than any that has been issued.
        self.check_issued(Timestamp(command.newest_ts().get().saturating_sub(1)), options).await?;
        let (primary, secondaries) = match command {
            TxnCommand::Prewrite(it) => (&it.primary, it.async_commit.as_deref()),
            TxnCommand::Flush { primary, .. } => (primary, None),
            TxnCommand::PessimisticLock(it) | TxnCommand::SharedLock(it) => (&it.primary, None),
            _ => return Ok(()),
        };
        // Whoever resolves the locks writes to these keys.
        self.admit_keys(Level::Write, secondaries.into_iter().flatten().chain([primary]), options)?;
        command
            .mutations()
            .iter()
            .try_for_each(|it| self.limits.check(&it.key, it.op.value_bytes()))?;
        let copies = primary.len() * keys.len();
        if copies > MAX_PRIMARY_COPIES_BYTES {
            return Err(ServiceError::new(
                Code::TooLarge,
                "the primary key is too long for this many locks; send fewer keys at a time",
            ));
        }
        options.memory.grow(copies as u64).map_err(|full| ServiceError::new(Code::ServerBusy, full))
    }

    /// Stores accept a timestamp that is slightly ahead of the oracle, which would move other users'
    /// commits into the future. The check costs a request to PD, so administrators are exempt.
    pub(super) async fn check_issued(
        &self,
        ts: Timestamp,
        options: &CallOptions,
    ) -> Result<(), ServiceError> {
        if options.caller.is_admin() || ts == Timestamp::MAX {
            return Ok(());
        }
        self.oracle.read_ts(Some(ts), &options.at_leaders()).await.map(drop).map_err(|error| {
            if error.code == Code::BadParameter {
                TxnError::FutureTimestamp { ts }.into()
            } else {
                error
            }
        })
    }
}
