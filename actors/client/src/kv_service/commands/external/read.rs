//! Reads at a client's timestamp. The node resolves or bypasses locks where it can, which saves the
//! client's round trips. It returns a lock only if that still blocks the read after a short wait.
//! Only [`KvService::external_get_or_locks`] leaves all of that to the client.
use super::{KvService, moved};
use crate::routing::{Causes, Read};
use crate::transactions::resolver::{LockFilter, ReadContext, can_resolve};
use crate::{CallOptions, ScanOptions, ServiceError};
use std::collections::BTreeSet;
use troupe_runtime::trace;
use troupe_types::access::{ClusterLevel, Level, Need};
use troupe_types::command::{SMALL_READ, SMALL_VALUE};
use troupe_types::key::successor;
use troupe_types::request::RegionTarget;
use troupe_types::txn::{
    LockInfo, LockKind, MvccHistory, ReadIsolation, ReadView, TxnError, TxnValue,
};
use troupe_types::{Footprint, Key, KeyRange, ReadCommand, ReadReply, Timestamp};

/// Together about an eighth of a second.
const MAX_WAITS: u32 = 7;
pub(super) const PAGE_ROWS: u32 = 1024;
/// The number of values to fetch with a command that has no limit in bytes.
const FEW_VALUES: usize = 4;

/// A scan that returns fewer than `limit` items only at the end of `range`, or because of `page_bytes`.
#[derive(Clone, Debug)]
pub struct ExternalScan {
    pub range: KeyRange,
    pub limit: u32,
    pub reverse: bool,
    pub keys_only: bool,
    /// Returns the first of every `step` rows; at least 1.
    pub step: u32,
    /// If set, the scan also ends after a lock, or once its keys and values have this size.
    pub page_bytes: Option<usize>,
}

/// A part of a scan that is still to be done.
enum Pending {
    Range(KeyRange),
    Lock(Box<LockInfo>),
}

/// Divides `range` at `lock`. The part that comes first in the scan is last.
fn around(range: KeyRange, lock: LockInfo, reverse: bool) -> [Pending; 3] {
    let below = Pending::Range(KeyRange::new(range.start, lock.key.clone()));
    let above = Pending::Range(KeyRange::new(successor(&lock.key), range.end));
    let lock = Pending::Lock(lock.into());
    if reverse { [below, lock, above] } else { [above, lock, below] }
}

/// Returns the lock that caused `error`, if the client can deal with it.
fn lock_for_client(error: ServiceError, options: &CallOptions) -> Result<LockInfo, ServiceError> {
    match error.lock() {
        Some(lock) if can_resolve(&options.caller, lock) => Ok(lock.clone()),
        Some(_) => Err(ServiceError::new(error.code, error.detail)),
        None => Err(options.caller.censor(error)),
    }
}

/// Keeps the lock in `error` only if the client can deal with it.
pub(super) fn for_client(error: ServiceError, options: &CallOptions) -> ServiceError {
    match lock_for_client(error, options) {
        Ok(lock) => TxnError::Locked(lock.into()).into(),
        Err(error) => error,
    }
}

/// Returns whether a read at `ts` must be repeated. Only a real timestamp can tell whether a row has expired.
fn needs_timestamp(ts: Timestamp, values: &[TxnValue]) -> bool {
    let can_expire =
        |it: &TxnValue| matches!(it, TxnValue::Row(Some(row)) if row.expires_at.is_some());
    ts == Timestamp::MAX && values.iter().any(can_expire)
}

fn value_bytes(value: &TxnValue) -> u64 {
    match value {
        TxnValue::Row(row) => row.footprint(),
        TxnValue::Locked(lock) => lock.footprint(),
    }
}

impl KvService {
    pub(super) fn external_context(&self, view: &ReadView, ts: Timestamp) -> ReadContext {
        let context = self.reader.context(ts).waiting_at_most(MAX_WAITS);
        let context = view.bypass.iter().copied().fold(context, ReadContext::bypassing);
        if view.isolation == ReadIsolation::ReadCommitted {
            context.read_committed()
        } else {
            context
        }
    }

    /// Returns one value for each of `keys`.
    pub async fn external_get(
        &self,
        keys: &[Key],
        view: &ReadView,
        options: &CallOptions,
    ) -> Result<Vec<TxnValue>, ServiceError> {
        self.get_values(keys, view, |context| context, options).await
    }

    /// Like [`Self::external_get`], but returns at once, and untouched, any lock that the client can resolve.
    ///
    /// The client has found that the transactions in `view.access` have committed. Only an administrator
    /// is believed, because the claim reveals uncommitted values. For other callers, and if the client
    /// `needs_commit_ts`, which a lock does not have, the node resolves those locks itself.
    pub async fn external_get_or_locks(
        &self,
        keys: &[Key],
        view: &ReadView,
        needs_commit_ts: bool,
        options: &CallOptions,
    ) -> Result<Vec<TxnValue>, ServiceError> {
        let reads_through = !needs_commit_ts && options.caller.is_admin();
        self.get_values(keys, view, |it| it.leaving_locks(&view.access, reads_through), options)
            .await
    }

    /// Serves the `gets` that need no waiting, from one snapshot of a Region that this node leads.
    /// Each has its keys and its timestamp. The others get no values, and the list may end early.
    ///
    /// The caller must be an administrator, whose timestamps need no check.
    pub fn external_gets_at_once(
        &self,
        target: RegionTarget,
        gets: Vec<(Vec<Key>, Timestamp)>,
        options: &CallOptions,
    ) -> Vec<Option<Vec<TxnValue>>> {
        let keys = gets.iter().flat_map(|(keys, _)| keys);
        if !options.caller.is_admin() || self.admit_keys(Level::Read, keys, options).is_err() {
            return Vec::new();
        }
        let gets = Vec::from_iter(gets.into_iter().map(|(keys, ts)| ReadCommand::TxnGet {
            keys,
            view: ReadView::at(ts),
            keys_only: false,
            max_bytes: SMALL_VALUE.min(self.client.read_bytes),
        }));
        let tags = options.tags.clone();
        let replies = trace::with_tags(tags, || self.client.local.get_at_once(target, &gets));
        let values = |(reply, get): (Option<ReadReply>, &ReadCommand)| {
            let Some(ReadReply::TxnValues(values)) = reply else { return None };
            (!needs_timestamp(get.view()?.ts, &values)).then_some(values)
        };
        replies.into_iter().zip(&gets).map(values).collect()
    }

    async fn get_values(
        &self,
        keys: &[Key],
        view: &ReadView,
        adjust: impl Fn(ReadContext) -> ReadContext,
        options: &CallOptions,
    ) -> Result<Vec<TxnValue>, ServiceError> {
        self.admit_external_keys(Level::Read, keys, options).await?;
        let options = &self.traced("external_get", options);
        self.check_issued(view.ts, options).await?;
        let mut ts = view.ts;
        loop {
            let mut context = adjust(self.external_context(view, ts));
            context.max_bytes = self.client.allow_unpaged(options);
            let values = self.reader.read_rows_or_locks(keys, &context, options).await;
            let values = values.map_err(|error| for_client(error, options))?;
            if !needs_timestamp(ts, &values) {
                return Ok(values);
            }
            ts = self.timestamp(options).await?;
        }
    }

    /// Returns rows and locks in scan order.
    ///
    /// # Errors
    /// `TOO_LARGE` instead of a short result, which clients would take for the end of the range.
    pub async fn external_scan(
        &self,
        scan: ExternalScan,
        view: &ReadView,
        options: &CallOptions,
    ) -> Result<Vec<TxnValue>, ServiceError> {
        let ExternalScan { range, limit, reverse, keys_only, step, page_bytes } = scan;
        options.caller.check(Need::Range(Level::Read, &range))?;
        let options = &self.traced("external_scan", options);
        self.check_issued(view.ts, options).await?;
        let mut context = self.external_context(view, view.ts);
        let (mut pending, met) = (vec![Pending::Range(range)], &mut BTreeSet::new());
        let (mut values, mut bytes, mut seen, mut max_bytes) = (Vec::new(), 0, 0_u64, SMALL_READ);
        let mut room = page_bytes;
        while values.len() < limit as usize && room != Some(0) {
            let range = match pending.pop() {
                None => break,
                Some(Pending::Range(range)) => range,
                Some(Pending::Lock(lock)) => {
                    bytes += lock.footprint();
                    self.reserve_unpaged(bytes, options).await?;
                    values.push(TxnValue::Locked(lock));
                    room = room.and(Some(0));
                    continue;
                }
            };
            let limit = (limit - values.len() as u32).saturating_mul(step).min(PAGE_ROWS);
            let (page, causes) =
                (ScanOptions { limit, max_bytes, reverse, keys_only }, &mut Causes::default());
            let part =
                match self.reader.scan_region(&range, page, &mut context, causes, options).await {
                    Ok(part) => part,
                    Err(error) => {
                        pending.extend(around(range, lock_for_client(error, options)?, reverse));
                        continue;
                    }
                };
            if context.ts() == Timestamp::MAX
                && part.rows.iter().any(|row| row.expires_at.is_some())
            {
                context = self.external_context(view, self.timestamp(options).await?);
                pending.push(Pending::Range(range));
                continue;
            }
            for row in part.rows {
                if seen.is_multiple_of(step.into()) {
                    bytes += row.footprint();
                    room = room.map(|it| it.saturating_sub(row.value.len() + row.key.len()));
                    values.push(TxnValue::Row(Some(row)));
                    if room == Some(0) {
                        return self.reserve_unpaged(bytes, options).await.map(|()| values);
                    }
                } else {
                    options.caller.charge_bytes(row.footprint(), self.client.now());
                }
                seen += 1;
            }
            self.reserve_unpaged(bytes, options).await?;
            max_bytes = part.next_row_bytes.max(SMALL_READ);
            if max_bytes > SMALL_READ {
                self.client.reserve_memory(bytes, max_bytes, options).await?;
            }
            let Some(rest) = part.rest else { continue };
            if let Some(lock) = part.lock
                && let Err(error) =
                    self.unblock_scan(*lock, &rest, met, &mut context, options).await
            {
                pending.extend(around(rest, lock_for_client(error, options)?, reverse));
            } else {
                pending.push(Pending::Range(rest));
            }
        }
        Ok(values)
    }

    /// Handles the `lock` that has stopped a scan of `rest`. `met` holds the transactions that have
    /// stopped it before. If one of them has finished, a page of its locks is resolved in one write.
    pub(super) async fn unblock_scan(
        &self,
        lock: LockInfo,
        rest: &KeyRange,
        met: &mut BTreeSet<Timestamp>,
        context: &mut ReadContext,
        options: &CallOptions,
    ) -> Result<(), ServiceError> {
        let mut locks = Vec::new();
        if !met.insert(lock.start_ts) && self.resolver.outcomes().get(&lock).is_some() {
            let filter = LockFilter { max_ts: Some(lock.start_ts), except: None };
            (locks, _) = self.resolver.list_locks(rest.clone(), filter, PAGE_ROWS, options).await?;
            locks.retain(|it| {
                (it.start_ts, &it.primary) == (lock.start_ts, &lock.primary)
                    && it.key != lock.key
                    && matches!(it.kind, LockKind::Put | LockKind::Delete)
            });
        }
        locks.push(lock);
        self.resolver.unblock_read(&locks, context, options).await
    }

    /// Returns what a transaction has flushed, as [`ReadCommand::TxnBufferGet`] does.
    pub async fn external_buffer_get(
        &self,
        keys: &[Key],
        start_ts: Timestamp,
        options: &CallOptions,
    ) -> Result<Vec<TxnValue>, ServiceError> {
        options.caller.check(Need::Cluster(ClusterLevel::Admin))?;
        self.admit_external_keys(Level::Read, keys, options).await?;
        let (mut values, mut bytes, options) = (Vec::new(), 0, &options.at_leaders());
        for keys in keys.chunks(FEW_VALUES) {
            let command = ReadCommand::TxnBufferGet { keys: keys.to_vec(), start_ts };
            let Read::Reply(ReadReply::TxnValues(more), _) =
                self.client.read(&keys[0], &command, options, &mut Causes::default()).await?
            else {
                return Err(moved());
            };
            bytes += more.iter().map(value_bytes).sum::<u64>();
            self.reserve_unpaged(bytes, options).await?;
            values.extend(more);
        }
        Ok(values)
    }

    /// Returns the first `limit` locks up to `max_ts` that the client can resolve. The garbage
    /// collector resolves the others.
    pub async fn external_locks(
        &self,
        range: KeyRange,
        max_ts: Timestamp,
        limit: usize,
        options: &CallOptions,
    ) -> Result<Vec<LockInfo>, ServiceError> {
        options.caller.check(Need::Range(Level::Admin, &range))?;
        let (mut locks, mut bytes, mut left) = (Vec::new(), 0, Some(range));
        while let Some(range) = left.take().filter(|_| locks.len() < limit) {
            let (more, rest) = self.resolvable_locks(range, max_ts, options).await?;
            bytes += more.footprint();
            self.reserve_unpaged(bytes, options).await?;
            locks.extend(more);
            left = rest;
        }
        locks.truncate(limit);
        Ok(locks)
    }

    pub(super) async fn resolvable_locks(
        &self,
        range: KeyRange,
        max_ts: Timestamp,
        options: &CallOptions,
    ) -> Result<(Vec<LockInfo>, Option<KeyRange>), ServiceError> {
        let filter = LockFilter { max_ts: Some(max_ts), except: None };
        let (mut locks, rest) = self.resolver.list_locks(range, filter, PAGE_ROWS, options).await?;
        locks.retain(|lock| can_resolve(&options.caller, lock));
        Ok((locks, rest))
    }

    /// Returns the history of the first key that a transaction has touched. `range` must be within one Region.
    pub async fn history_by_start(
        &self,
        range: KeyRange,
        start_ts: Timestamp,
        options: &CallOptions,
    ) -> Result<Option<MvccHistory>, ServiceError> {
        options.caller.check(Need::Cluster(ClusterLevel::Admin))?;
        let (start, command) = (range.start.clone(), ReadCommand::MvccByStart { range, start_ts });
        match self
            .client
            .read(&start, &command, &options.at_leaders(), &mut Causes::default())
            .await?
        {
            Read::Reply(ReadReply::Mvcc(history), _) => Ok(history.map(|it| *it)),
            Read::Reply(..) | Read::Blocked(_) | Read::Moved => Err(moved()),
        }
    }
}
