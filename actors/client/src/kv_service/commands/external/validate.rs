//! Checks a client's command before a Store sees it. Stores assume that a coordinator follows the protocol.
use super::KvService;
use crate::transactions::resolver::MIN_SWEEP_KEYS;
use crate::{CallOptions, ServiceError};
use troupe_types::access::{ClusterLevel, Level, Need};
use troupe_types::footprint::ITEM_BYTES;
use troupe_types::txn::{MutationOp, Prewrite, TxnCommand, TxnError};
use troupe_types::{Code, Footprint, Timestamp};

/// Each lock holds a copy of the primary key. In one command, they may fill a Raft entry of the default size.
const MAX_PRIMARY_COPIES_BYTES: usize = 8 << 20;
/// The memory of an async commit's other keys. Everyone who meets its primary lock gets a copy of them.
const MAX_SECONDARY_BYTES: u64 = 4 << 20;
/// The same for a user with limits, who does not pay for those copies.
const MAX_LIMITED_SECONDARY_BYTES: u64 = 256 << 10;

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
        _ => None,
    }
}

fn check_secondaries(command: &TxnCommand, options: &CallOptions) -> Result<(), ServiceError> {
    let (TxnCommand::Prewrite(Prewrite { async_commit: Some(keys), .. })
    | TxnCommand::CheckSecondaryLocks { keys, .. }) = command
    else {
        return Ok(());
    };
    let limit =
        if options.memory.is_limited() { MAX_LIMITED_SECONDARY_BYTES } else { MAX_SECONDARY_BYTES };
    if keys.footprint() <= limit {
        return Ok(());
    }
    let detail = format!(
        "the keys of an async commit may take {limit} bytes, with {ITEM_BYTES} extra for each; commit in two phases"
    );
    Err(ServiceError::new(Code::BadParameter, detail))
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
        check_secondaries(command, options)?;
        self.admit_external_keys(Level::Write, keys.iter().copied(), options).await?;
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
        let bytes = options.memory.bytes() + copies as u64;
        options.memory.grow(bytes).map_err(|full| ServiceError::new(Code::ServerBusy, full))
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
