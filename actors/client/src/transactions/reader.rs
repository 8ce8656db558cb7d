//! Snapshot reads across any number of Regions. Blocking locks are resolved or waited for.
use crate::lane::uses_lane;
use crate::routing::{
    Causes, Group, Quota, Read, RegionClient, ScanPart, keep_memory, remaining_range,
};
use crate::transactions::oracle::Oracle;
use crate::transactions::resolver::{LockResolver, ReadContext, can_resolve, or_locked};
use crate::{CallOptions, ScanOptions, ScanPage, ServedBy, ServiceError, TxnScanPage};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use troupe_types::request::Consistency;
use troupe_types::txn::{LockInfo, TxnRow, TxnValue};
use troupe_types::{Code, Footprint, Key, KeyRange, ReadCommand, ReadReply, Timestamp, UnixMillis};

/// The locks that a read returns instead of rows, by key.
type LeftLocks = Mutex<BTreeMap<Key, LockInfo>>;

/// Reads the transactional key space at a timestamp.
pub(crate) struct SnapshotReader {
    client: Arc<RegionClient>,
    oracle: Arc<Oracle>,
    resolver: Arc<LockResolver>,
}

impl SnapshotReader {
    pub(crate) fn new(
        client: &Arc<RegionClient>,
        oracle: &Arc<Oracle>,
        resolver: &Arc<LockResolver>,
    ) -> Arc<Self> {
        Arc::new(Self {
            client: client.clone(),
            oracle: oracle.clone(),
            resolver: resolver.clone(),
        })
    }

    /// Creates the context for a new read at `ts`.
    pub(crate) fn context(&self, ts: Timestamp) -> ReadContext {
        ReadContext::new(ts, self.client.read_bytes)
    }

    /// Returns the row for `key` as of `at`, or its latest commit if `at` is `None`.
    pub(crate) async fn get(
        &self,
        key: Key,
        at: Option<Timestamp>,
        options: &CallOptions,
    ) -> Result<(Option<TxnRow>, ServedBy), ServiceError> {
        let ts = match at {
            Some(at) => self.oracle.read_ts(Some(at), options).await?,
            None => Timestamp::MAX,
        };
        self.get_in(key, self.context(ts), options).await
    }

    async fn get_in(
        &self,
        key: Key,
        mut context: ReadContext,
        options: &CallOptions,
    ) -> Result<(Option<TxnRow>, ServedBy), ServiceError> {
        let (mut causes, held) = (Causes::default(), options.memory.bytes());
        let mut has_met_lock = false;
        loop {
            let build = |max_bytes| ReadCommand::TxnGet {
                keys: vec![key.clone()],
                view: context.view(),
                keys_only: false,
                max_bytes,
            };
            let lock = match self.client.read_one(&key, build, held, options, &mut causes).await? {
                Read::Reply(ReadReply::TxnValues(mut values), served_by) if values.len() == 1 => {
                    match values.pop() {
                        Some(TxnValue::Locked(lock)) => lock,
                        // The value may have expired, and the transaction that was passed may renew it.
                        Some(TxnValue::Row(None)) if context.may_miss_commit() => {
                            context = self.context(context.ts());
                            continue;
                        }
                        Some(TxnValue::Row(row)) => {
                            let end = row.as_ref().and_then(|row| row.expires_at);
                            // With an explicit timestamp, the Region has already checked expiry.
                            if let Some(end) = end
                                && context.ts() == Timestamp::MAX
                                && self.may_have_expired(&key, end, options)
                            {
                                // Only a read at a timestamp sees a renewal made since, and keeps a
                                // delayed one from committing before the expiry.
                                keep_memory(held, 0, options);
                                context = self.context(self.oracle.timestamp(options).await?);
                                continue;
                            }
                            self.check_expiry(&context, &row)?;
                            return Ok((row, served_by));
                        }
                        None => return Ok((None, served_by)),
                    }
                }
                Read::Reply(other, _) => return Err(ServiceError::unexpected(&other)),
                Read::Blocked(lock) => lock,
                // A single key cannot span Regions, so only its route has changed. Retry.
                Read::Moved => continue,
            };
            keep_memory(held, 0, options);
            // Every lock blocks a read of the latest value, and a busy key has a new one each time.
            // A timestamp leaves only the transactions that have already begun.
            if context.ts() == Timestamp::MAX
                && (has_met_lock || self.resolver.outcomes().get(&lock).is_none())
            {
                if uses_lane(options) && self.client.lane.serves(&key) {
                    let get = |ts| self.get_in(key.clone(), self.context(ts).in_lane(), options);
                    if let Some(found) = Box::pin(self.client.lane.read(get)).await? {
                        return Ok(found);
                    }
                }
                let ts = self.oracle.timestamp(options).await;
                context = self.context(ts.map_err(|error| or_locked(error, &lock))?).of_latest();
                continue;
            }
            has_met_lock = true;
            self.resolver.unblock_read(&[*lock], &mut context, options).await?;
        }
    }

    /// Returns whether a value needs a read at a timestamp to decide if it has expired. The local
    /// estimate of the oracle's clock misses jumps, so only the default consistency relies on it.
    fn may_have_expired(&self, key: &Key, end: UnixMillis, options: &CallOptions) -> bool {
        let is_ahead = match self.client.lane.serves(key) {
            true => self.oracle.is_ahead(end),
            false => self.oracle.has_reached(end) == Some(false),
        };
        options.consistency != Consistency::Leader || !is_ahead
    }

    /// The lane's time lags, so a read at it may have returned a value that has expired since.
    fn check_expiry<'a>(
        &self,
        context: &ReadContext,
        rows: impl IntoIterator<Item = &'a TxnRow>,
    ) -> Result<(), ServiceError> {
        let mut ends = rows.into_iter().filter_map(|row| row.expires_at);
        if context.is_in_lane() && !ends.all(|end| self.oracle.is_ahead(end)) {
            let detail = "a value's TTL may have ended, and the Placement Driver is needed to tell";
            return Err(ServiceError::new(Code::PdUnavailable, detail));
        }
        Ok(())
    }

    /// Returns the rows for `keys` as of `at`, by default now, and the timestamp of that snapshot.
    pub(crate) async fn batch_get(
        &self,
        keys: Vec<Key>,
        at: Option<Timestamp>,
        options: &CallOptions,
    ) -> Result<(Vec<Option<TxnRow>>, Timestamp), ServiceError> {
        let read = async |context: ReadContext| {
            Ok((self.read_rows(&keys, &context, options).await?, context.ts()))
        };
        let lane = &self.client.lane;
        if at.is_none()
            && uses_lane(options)
            && !keys.is_empty()
            && keys.iter().all(|key| lane.serves(key))
            && let Some(found) = Box::pin(lane.read(|ts| read(self.context(ts).in_lane()))).await?
        {
            return Ok(found);
        }
        read(self.context(self.oracle.read_ts(at, options).await?)).await
    }

    /// Returns the rows for `keys`, in request order. Queries Regions concurrently.
    ///
    /// # Errors
    /// `TOO_LARGE` if the values exceed the byte limit in `context`.
    pub(crate) async fn read_rows(
        &self,
        keys: &[Key],
        context: &ReadContext,
        options: &CallOptions,
    ) -> Result<Vec<Option<TxnRow>>, ServiceError> {
        // Carry what is known about locks from one round to the next.
        let known = Mutex::new(context.clone());
        let read = |group, quota| self.read_group(keys, group, &known, None, quota, options);
        let rows = self.client.read_keys(keys, context.max_bytes, options, read).await?;
        self.check_expiry(context, rows.iter().flatten())?;
        Ok(rows)
    }

    /// Like [`Self::read_rows`], but a lock that `context` leaves to the client takes the place of its row.
    pub(crate) async fn read_rows_or_locks(
        &self,
        keys: &[Key],
        context: &ReadContext,
        options: &CallOptions,
    ) -> Result<Vec<TxnValue>, ServiceError> {
        let (known, left) = (Mutex::new(context.clone()), LeftLocks::default());
        let read = |group, quota| self.read_group(keys, group, &known, Some(&left), quota, options);
        let rows = self.client.read_keys(keys, context.max_bytes, options, read).await?;
        let left = left.into_inner();
        let value = |(key, row): (&Key, Option<TxnRow>)| match left.get(key) {
            Some(lock) => TxnValue::Locked(Box::new(lock.clone())),
            None => TxnValue::Row(row),
        };
        Ok(keys.iter().zip(rows).map(value).collect())
    }

    /// Reads keys from one Region. A large read stops at a lock; a small read waits for it.
    async fn read_group(
        &self,
        keys: &[Key],
        left: Vec<usize>,
        known: &Mutex<ReadContext>,
        left_locks: Option<&LeftLocks>,
        quota: Quota,
        options: &CallOptions,
    ) -> Result<Group<TxnRow>, ServiceError> {
        let mut context = known.lock().clone();
        let (mut read, mut causes) = (Group::unread(left), Causes::default());
        while let Some(first) = read.left.first()
            && !read.is_full
        {
            let anchor = keys[*first].clone();
            let command = ReadCommand::TxnGet {
                keys: read.left.iter().map(|i| keys[*i].clone()).collect(),
                view: context.view(),
                keys_only: context.keys_only,
                max_bytes: quota.bytes.saturating_sub(read.bytes),
            };
            let reply = self.client.read_within(&anchor, &command, quota, options, &mut causes);
            let locks = match reply.await? {
                Read::Reply(ReadReply::TxnValues(values), _) if values.len() <= read.left.len() => {
                    add_values(&mut read, values)
                }
                Read::Reply(ReadReply::TooLong(bytes), _) => {
                    (read.longest, read.is_full) = (read.longest.max(bytes), true);
                    Vec::new()
                }
                Read::Reply(other, _) => return Err(ServiceError::unexpected(&other)),
                Read::Blocked(lock) => vec![*lock],
                Read::Moved => break,
            };
            if !locks.is_empty() && quota.is_large {
                break;
            }
            if locks.is_empty() {
                continue;
            }
            // Boxed, because most reads meet no lock.
            let unblocked =
                Box::pin(self.resolver.unblock_read(&locks, &mut context, options)).await;
            known.lock().learn(&context);
            let Err(error) = unblocked else { continue };
            let blocker = error.lock().filter(|it| can_resolve(&options.caller, it));
            let (Some(start_ts), Some(left_locks)) = (blocker.map(|it| it.start_ts), left_locks)
            else {
                return Err(error);
            };
            let for_client = locks.into_iter().filter(|it| {
                (it.start_ts == start_ts || context.leaves(it)) && can_resolve(&options.caller, it)
            });
            left_locks.lock().extend(for_client.map(|it| (it.key.clone(), it)));
            let bytes = skip_locked(&mut read, keys, left_locks);
            if read.bytes > context.max_bytes {
                return Err(self.client.read_limit_error(context.max_bytes));
            }
            Box::pin(self.client.reserve_memory(options.memory.bytes(), bytes, options)).await?;
        }
        Ok(read)
    }

    /// Returns one page of `range` as of `at`, by default now.
    pub(crate) async fn scan(
        &self,
        range: KeyRange,
        scan: ScanOptions,
        at: Option<Timestamp>,
        options: &CallOptions,
    ) -> Result<TxnScanPage, ServiceError> {
        let lane = &self.client.lane;
        if at.is_none() && uses_lane(options) && lane.serves_range(&range) {
            let read = async |ts| {
                self.scan_page(range.clone(), scan, &mut self.context(ts).in_lane(), options).await
            };
            // The next page could not move to a newer snapshot, so only a complete scan counts.
            if let Some(page) = Box::pin(lane.read(read)).await?.filter(|it| it.rest.is_none()) {
                return Ok(page);
            }
        }
        let ts = self.oracle.read_ts(at, options).await?;
        self.scan_page(range, scan, &mut self.context(ts), options).await
    }

    /// Returns one page of `range` as seen by `context`.
    pub(crate) async fn scan_page(
        &self,
        range: KeyRange,
        scan: ScanOptions,
        context: &mut ReadContext,
        options: &CallOptions,
    ) -> Result<TxnScanPage, ServiceError> {
        let read_ts = context.ts();
        let range = range.intersect(&KeyRange::txn_space()).filter(|_| scan.limit > 0);
        let (mut causes, mut lock) = (Causes::default(), None::<Box<LockInfo>>);
        let read = async |left, scan| {
            if let Some(lock) = lock.take() {
                self.resolver.unblock_read(&[*lock], context, options).await?;
            }
            let mut part = self.scan_region(&left, scan, context, &mut causes, options).await?;
            lock = part.lock.take();
            part.has_more &= lock.is_none();
            Ok(part)
        };
        let ScanPage { rows, rest, stopped_by, memory } =
            self.client.fill_page(range, scan, options, read).await?;
        Ok(TxnScanPage { rows, rest, stopped_by, read_ts, memory })
    }

    /// Scans the first Region of `range` in scan order, stopping at a lock.
    pub(crate) async fn scan_region(
        &self,
        range: &KeyRange,
        scan: ScanOptions,
        context: &mut ReadContext,
        causes: &mut Causes,
        options: &CallOptions,
    ) -> Result<ScanPart<TxnRow>, ServiceError> {
        let ScanOptions { limit, max_bytes, reverse, keys_only } = scan;
        let (quota, unread) = (Quota::of(max_bytes), ScanPart::unread(range));
        if range.is_empty() {
            return Ok(ScanPart { rest: None, ..unread });
        }
        loop {
            let route = self.client.first_route(range, reverse, options, causes).await?;
            let Some(part) = range.intersect(&route.region.range) else {
                // The route changed between two lookups.
                continue;
            };
            let command = ReadCommand::TxnScan {
                range: part.clone(),
                view: context.view(),
                limit,
                max_bytes,
                reverse,
                keys_only,
            };
            match self.client.read_within(&part.start, &command, quota, options, causes).await? {
                Read::Reply(ReadReply::TxnRows { rows, rest, lock }, _) => {
                    self.check_expiry(context, &rows)?;
                    let lock = match lock {
                        Some(_) if context.is_read_committed() => {
                            context.skipped_lock = true;
                            None
                        }
                        lock => lock,
                    };
                    let has_more = rest.is_some();
                    let rest = remaining_range(range, &part, rest, reverse);
                    return Ok(ScanPart { rows, rest, has_more, lock, ..unread });
                }
                Read::Reply(ReadReply::TooLong(next_row_bytes), _) => {
                    return Ok(ScanPart { next_row_bytes, ..unread });
                }
                Read::Reply(other, _) => return Err(ServiceError::unexpected(&other)),
                Read::Blocked(lock) if quota.is_large => {
                    return Ok(ScanPart { lock: Some(lock), ..unread });
                }
                Read::Blocked(lock) => {
                    self.resolver.unblock_read(&[*lock], context, options).await?
                }
                Read::Moved if quota.is_large => return Ok(unread),
                Read::Moved => {}
            }
        }
    }
}

/// Adds `values` for the first unread keys. Returns any locks found; their keys remain unread.
fn add_values(read: &mut Group<TxnRow>, values: Vec<TxnValue>) -> Vec<LockInfo> {
    let mut left = read.left.split_off(values.len());
    // A reply that ends with a lock may have been truncated because of its locks, not its values.
    read.is_full = !left.is_empty() && !matches!(values.last(), Some(TxnValue::Locked(_)));
    let mut locks = Vec::new();
    for (i, value) in std::mem::take(&mut read.left).into_iter().zip(values) {
        match value {
            TxnValue::Row(row) => {
                let bytes = row.as_ref().map_or(0, |row| row.value.len() as u64);
                read.add(i, row, bytes);
            }
            TxnValue::Locked(lock) => {
                locks.push(*lock);
                left.push(i);
            }
        }
    }
    read.left = left;
    locks
}

/// Counts the keys that have one of `locks` as read. Returns the size of their locks.
fn skip_locked(read: &mut Group<TxnRow>, keys: &[Key], locks: &LeftLocks) -> u64 {
    let (locks, before) = (locks.lock(), read.bytes);
    for i in std::mem::take(&mut read.left) {
        match locks.get(&keys[i]) {
            Some(lock) => read.add(i, None, lock.footprint()),
            None => read.left.push(i),
        }
    }
    read.bytes - before
}
