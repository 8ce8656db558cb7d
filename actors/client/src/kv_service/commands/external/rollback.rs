//! Lets the primary decide before a client rolls back any other key. Some clients roll back all keys
//! at once, even after a commit whose outcome they do not know.
use super::KvService;
use super::read::PAGE_ROWS;
use crate::transactions::resolver::{LockFilter, group_by_txn, resolve_keys};
use crate::{CallOptions, ServiceError};
use std::collections::BTreeSet;
use troupe_types::access::{Level, Need};
use troupe_types::key::successor;
use troupe_types::txn::{ClientHints, LockKind, TxnCommand, TxnError, TxnReply};
use troupe_types::{Key, KeyRange, Timestamp};

impl KvService {
    /// Rolls back keys for their owner.
    pub(super) async fn roll_back_own(
        &self,
        keys: Vec<Key>,
        start_ts: Timestamp,
        options: &CallOptions,
    ) -> Result<TxnReply, ServiceError> {
        // Otherwise a late prewrite could complete an async commit between the decision and the rollback.
        let fence = |keys| TxnCommand::CheckSecondaryLocks { keys, start_ts };
        self.client.send_to_regions(&keys, &fence, options, |_, _| Ok(())).await?;
        self.decide_rollback(&keys, start_ts, true, options).await?;
        self.run_command(&TxnCommand::Rollback { keys, start_ts }, &ClientHints::default(), options)
            .await
    }

    /// Rolls back another transaction's keys. Pessimistic locks are only released, because the owner may
    /// still prewrite those keys and commit.
    pub(super) async fn roll_back_other(
        &self,
        keys: Vec<Key>,
        start_ts: Timestamp,
        options: &CallOptions,
    ) -> Result<TxnReply, ServiceError> {
        let decided = self.decide_rollback(&keys, start_ts, false, options).await?;
        let for_update_ts = Timestamp::MAX;
        let release = TxnCommand::PessimisticRollback { keys, start_ts, for_update_ts };
        let reply = self.run_command(&release, &ClientHints::default(), options).await?;
        if decided.is_empty() {
            return Ok(reply);
        }
        self.run_command(
            &resolve_keys(start_ts, Timestamp::ZERO)(decided),
            &ClientHints::default(),
            options,
        )
        .await
    }

    /// Returns those of `keys` that are prewritten and whose transaction is now rolled back. Fails if it has committed.
    async fn decide_rollback(
        &self,
        keys: &[Key],
        start_ts: Timestamp,
        is_own: bool,
        options: &CallOptions,
    ) -> Result<Vec<Key>, ServiceError> {
        let mut decided = Vec::new();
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
                decided.extend(group.into_iter().map(|it| it.key));
            }
            left = rest;
        }
        Ok(decided)
    }
}
