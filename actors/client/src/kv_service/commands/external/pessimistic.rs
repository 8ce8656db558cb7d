//! A client's pessimistic locks, their values, and the tags of the requests that wait for them.
use super::KvService;
use crate::routing::{Causes, RequestOutcome};
use crate::transactions::resolver::{LockFilter, is_expired};
use crate::{CallOptions, ServiceError};
use bytes::Bytes;
use std::time::Duration;
use troupe_types::KeyRange;
use troupe_types::access::{Level, Need};
use troupe_types::key::successor;
use troupe_types::request::{RegionBody, RegionReply};
use troupe_types::txn::command::LockedKey;
use troupe_types::txn::deadlock::WaitEdge;
use troupe_types::txn::{
    ClientHints, LockInfo, PessimisticLock, ReadIsolation, ReadView, TxnCommand, TxnError,
    TxnReply, TxnValue,
};

/// Tags only help diagnosis, and a deadlock lasts until its victim has been told.
const TAG_TIMEOUT: Duration = Duration::from_millis(200);
/// A lock request for up to this many keys reads their values itself.
const FEW_KEYS: usize = 16;

impl KvService {
    /// Like [`Self::hinted_lock`], without hints.
    pub async fn external_lock(
        &self,
        lock: PessimisticLock,
        is_shared: bool,
        options: &CallOptions,
    ) -> Result<Vec<LockedKey>, ServiceError> {
        self.hinted_lock(lock, is_shared, &ClientHints::default(), options).await
    }

    /// Acquires pessimistic locks. Large or many values are read afterwards, within the memory limit, so an
    /// error may leave the keys locked. A key that is locked despite a conflict always has its value.
    pub async fn hinted_lock(
        &self,
        mut lock: PessimisticLock,
        is_shared: bool,
        hints: &ClientHints,
        options: &CallOptions,
    ) -> Result<Vec<LockedKey>, ServiceError> {
        let wants_values = lock.return_values;
        lock.return_values &= lock.keys.len() <= FEW_KEYS;
        lock.check_existence |= wants_values || lock.allow_conflict;
        let hints = &ClientHints { small_values_only: lock.return_values, ..hints.clone() };
        let mut locked = self.acquire(&mut lock, is_shared, hints, options).await?;
        let ts = locked.iter().fold(lock.for_update_ts, |ts, key| key.for_update_ts(ts));
        let (keys, results): (Vec<_>, Vec<_>) = (lock.keys.into_iter().map(|(key, _)| key))
            .zip(&mut locked)
            .filter(|(_, it)| it.exists && it.value.is_none())
            .filter(|(_, it)| wants_values || it.conflict_ts.get() > 0)
            .unzip();
        if !keys.is_empty() {
            let view = ReadView { isolation: ReadIsolation::ReadCommitted, ..ReadView::at(ts) };
            let values = self.external_get(&keys, &view, &options.at_leaders()).await?;
            for (result, value) in results.into_iter().zip(values) {
                let TxnValue::Row(row) = value else {
                    return Err(ServiceError::unexpected(&value));
                };
                result.value = row.map(|it| it.value);
            }
        }
        Ok(locked)
    }

    async fn acquire(
        &self,
        lock: &mut PessimisticLock,
        is_shared: bool,
        hints: &ClientHints,
        options: &CallOptions,
    ) -> Result<Vec<LockedKey>, ServiceError> {
        let command = if is_shared { TxnCommand::SharedLock } else { TxnCommand::PessimisticLock };
        loop {
            let error = match self.hinted_command(command(lock.clone()), hints, options).await {
                Ok(TxnReply::Locked(locked)) => return Ok(locked),
                Ok(other) => return Err(ServiceError::unexpected(&other)),
                Err(error) => error,
            };
            match error.txn.as_deref() {
                // A row that the statement could not see is a conflict, not a duplicate: with a newer
                // snapshot, the statement may insert something else.
                Some(TxnError::AlreadyExists { .. }) if lock.allow_conflict => {
                    lock.allow_conflict = false;
                }
                Some(TxnError::Locked(other)) if is_expired(other, lock.for_update_ts) => {
                    // Best effort: the client retries either way.
                    let _ = Box::pin(self.resolve_sharers(other, options)).await;
                    return Err(error);
                }
                _ => return Err(error),
            }
        }
    }

    /// Resolves the other dead holders of the key of `lock`. The client would wait for each in turn.
    async fn resolve_sharers(
        &self,
        lock: &LockInfo,
        options: &CallOptions,
    ) -> Result<(), ServiceError> {
        let range = KeyRange::new(lock.key.clone(), successor(&lock.key));
        let filter = LockFilter { max_ts: None, except: Some(lock.start_ts) };
        let (sharers, _) = self.resolver.list_locks(range, filter, 1, options).await?;
        self.resolver.unblock_write(&sharers, options).await.map(drop)
    }

    /// Returns the [tag](ClientHints::tag) of each wait. It is empty if the wait has ended, if the
    /// caller may not read the key, or if its Store is slow or too old to know of tags.
    pub async fn wait_tags(&self, waits: &[WaitEdge], options: &CallOptions) -> Vec<Bytes> {
        let deadline = options.deadline.min(self.client.now().after(TAG_TIMEOUT));
        let (options, mut tags) = (&CallOptions { deadline, ..options.at_leaders() }, Vec::new());
        for wait in waits {
            tags.push(self.wait_tag(wait, options).await.unwrap_or_default());
        }
        tags
    }

    async fn wait_tag(&self, wait: &WaitEdge, options: &CallOptions) -> Option<Bytes> {
        options.caller.check(Need::Key(Level::Read, &wait.key)).ok()?;
        let body = RegionBody::WaitTag { waiter: wait.waiter, key: wait.key.clone() };
        match self.client.send_to_leader(&wait.key, &body, options, &mut Causes::default()).await {
            Ok(RequestOutcome::Reply(RegionReply::WaitTag(tag), _)) => Some(tag),
            _ => None,
        }
    }
}
