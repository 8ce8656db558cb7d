//! Checks a client's command before a Store sees it. Stores assume that a coordinator follows the protocol.
use super::KvService;
use super::read::PAGE_ROWS;
use crate::client::kv_service::resolver::{LockFilter, MIN_SWEEP_KEYS, group_by_txn};
use crate::client::kv_service::{CallOptions, ServiceError};
use std::collections::BTreeSet;
use troupe_types::access::{ClusterLevel, Level, Need};
use troupe_types::key::successor;
use troupe_types::pd::indexes::Upkeep;
use troupe_types::txn::{LockKind, Mutation, MutationOp, Prewrite, TxnCommand, TxnError};
use troupe_types::{Code, Key, KeyRange, Timestamp};

/// Each lock holds a copy of the primary key. This limits their total size in one command.
const MAX_PRIMARY_COPIES_BYTES: usize = 4 << 20;
/// Limits for an async commit. Everyone who meets its primary lock gets a copy of its other keys.
const MAX_SECONDARIES: usize = 1024;
const MAX_SECONDARY_BYTES: usize = 64 << 10;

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
        options.caller.check_keys(Level::Write, keys.iter().copied())?;
        if let Some(why) = objection(command) {
            return Err(ServiceError::new(Code::BadParameter, why));
        }
        // A commit timestamp may be one more than any that has been issued.
        self.check_issued(Timestamp(command.newest_ts().get().saturating_sub(1)), options).await?;
        let (primary, secondaries, mutations) = match command {
            TxnCommand::Prewrite(it) => {
                (&it.primary, it.async_commit.as_deref(), &it.mutations[..])
            }
            TxnCommand::Flush { primary, mutations, .. } => (primary, None, &mutations[..]),
            TxnCommand::PessimisticLock(it) => (&it.primary, None, &[][..]),
            TxnCommand::Rollback { keys, start_ts } => {
                // Otherwise a late prewrite could complete an async commit between the decision and the rollback.
                let fence = |keys| TxnCommand::CheckSecondaryLocks { keys, start_ts: *start_ts };
                Box::pin(self.client.send_to_regions(keys, &fence, options, |_, _| Ok(()))).await?;
                return Box::pin(self.decide_rollback(keys, *start_ts, true, options)).await;
            }
            TxnCommand::ResolveKeys { keys, start_ts, commit_ts: Timestamp::ZERO } => {
                return Box::pin(self.decide_rollback(keys, *start_ts, false, options)).await;
            }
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

    /// Makes the primary decide before any other key is rolled back. Some clients roll back all keys
    /// at once, even after a commit whose outcome they do not know.
    async fn decide_rollback(
        &self,
        keys: &[Key],
        start_ts: Timestamp,
        is_own: bool,
        options: &CallOptions,
    ) -> Result<(), ServiceError> {
        let (keys, filter) =
            (BTreeSet::from_iter(keys), LockFilter { max_ts: Some(start_ts), except: None });
        let mut left = keys
            .first()
            .zip(keys.last())
            .map(|(first, last)| KeyRange::new(Key::clone(first), successor(last)));
        while let Some(range) = left {
            let (mut locks, rest) =
                self.resolver.list_locks(range, filter, PAGE_ROWS, options).await?;
            locks.retain(|it| {
                it.start_ts == start_ts
                    && it.kind != LockKind::Pessimistic
                    && keys.contains(&it.key)
            });
            for group in group_by_txn(locks) {
                // Only the client knows of checks that have failed. A resolver that disagrees must commit the primary first.
                if is_own && keys.contains(&group[0].primary) {
                    continue;
                }
                let lock = &group[0];
                options.caller.check(Need::Key(Level::Write, &lock.primary))?;
                let commit_ts =
                    self.resolver.force_outcome(&lock.primary, start_ts, options).await?;
                if commit_ts > Timestamp::ZERO {
                    return Err(
                        TxnError::Committed { start_ts, commit_ts, key: lock.key.clone() }.into()
                    );
                }
            }
            left = rest;
        }
        Ok(())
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
