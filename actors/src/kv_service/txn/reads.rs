//! Snapshot reads across any number of Regions. Blocking locks are resolved or waited for.
use super::api::TxnScanPage;
use super::resolve::ReadContext;
use crate::kv_service::api::Inner;
use crate::kv_service::core::Causes;
use crate::kv_service::core::rounds::{Group, Quota};
use crate::kv_service::large::{Page, ScanPart, keep_memory};
use crate::kv_service::ranges::left_of;
use crate::kv_service::reads::Read;
use crate::kv_service::{CallOptions, ScanOptions, ServedBy, ServiceError};
use std::sync::{Arc, Mutex, PoisonError};
use troupe_types::request::Consistency;
use troupe_types::txn::{LockInfo, TxnRow, TxnValue};
use troupe_types::{Key, KeyRange, ReadCommand, ReadReply, Timestamp, UnixMillis};

impl Inner {
    pub(super) async fn txn_get_one(
        self: &Arc<Self>,
        key: Key,
        at: Option<Timestamp>,
        o: &CallOptions,
    ) -> Result<(Option<TxnRow>, ServedBy), ServiceError> {
        let ts = match at {
            Some(at) => self.read_ts(Some(at), o).await?,
            None => Timestamp::MAX,
        };
        let mut look = self.look(ts);
        let (mut causes, before) = (Causes::default(), o.memory.bytes());
        loop {
            let ask_for = |max_bytes| ReadCommand::TxnGet {
                keys: vec![key.clone()],
                view: look.view(),
                keys_only: false,
                max_bytes,
            };
            let lock = match self.read_one(&key, ask_for, (before, o), &mut causes).await? {
                Read::Reply(ReadReply::TxnValues(mut values), by) if values.len() == 1 => {
                    match values.pop() {
                        Some(TxnValue::Locked(lock)) => lock,
                        Some(TxnValue::Row(row)) => {
                            let end = row.as_ref().and_then(|row| row.expires_at);
                            // With an explicit timestamp, the Region has already checked expiry.
                            if let Some(end) = end
                                && look.ts() == Timestamp::MAX
                                && self.may_have_expired(end, o)
                            {
                                // Only a read at a timestamp sees a renewal made since, and keeps a
                                // delayed one from committing before the expiry.
                                keep_memory(before, 0, o);
                                look = self.look(self.timestamp(o).await?);
                                continue;
                            }
                            return Ok((row, by));
                        }
                        None => return Ok((None, by)),
                    }
                }
                Read::Reply(other, _) => return Err(ServiceError::unexpected(&other)),
                Read::Blocked(lock) => lock,
                // A single key cannot span Regions, so only its route has changed. Retry.
                Read::Moved => continue,
            };
            keep_memory(before, 0, o);
            self.pass(&[*lock], &mut look, o).await?;
        }
    }

    /// Returns whether a value needs a read at a timestamp to decide if it has expired. The local
    /// estimate of the oracle's clock misses jumps, so only the default consistency relies on it.
    fn may_have_expired(&self, end: UnixMillis, o: &CallOptions) -> bool {
        o.consistency != Consistency::Leader || self.has_reached(end) != Some(false)
    }

    pub(super) async fn txn_get_many(
        self: &Arc<Self>,
        keys: Vec<Key>,
        at: Option<Timestamp>,
        o: &CallOptions,
    ) -> Result<(Vec<Option<TxnRow>>, Timestamp), ServiceError> {
        let ts = self.read_ts(at, o).await?;
        Ok((self.snapshot_rows(&keys, &self.look(ts), o).await?, ts))
    }

    /// Returns the rows for `keys`, in request order. Queries Regions concurrently.
    ///
    /// # Errors
    /// `TOO_LARGE` if the values exceed the byte limit in `look`.
    pub(super) async fn snapshot_rows(
        self: &Arc<Self>,
        keys: &[Key],
        look: &ReadContext,
        o: &CallOptions,
    ) -> Result<Vec<Option<TxnRow>>, ServiceError> {
        // Carry what is known about locks from one round to the next.
        let known = Mutex::new(look.clone());
        let read = |group, quota| self.snapshot_group(keys, group, (&known, quota), o);
        self.read_keys(keys, look.room, o, read).await
    }

    /// Reads keys from one Region. A large read stops at a lock; a small read waits for it.
    async fn snapshot_group(
        self: &Arc<Self>,
        keys: &[Key],
        left: Vec<usize>,
        (known, quota): (&Mutex<ReadContext>, Quota),
        o: &CallOptions,
    ) -> Result<Group<TxnRow>, ServiceError> {
        let known = || known.lock().unwrap_or_else(PoisonError::into_inner);
        let mut look = known().clone();
        let (mut read, mut causes) = (Group::unread(left), Causes::default());
        while let Some(first) = read.left.first()
            && !read.is_full
        {
            let anchor = keys[*first].clone();
            let command = ReadCommand::TxnGet {
                keys: read.left.iter().map(|i| keys[*i].clone()).collect(),
                view: look.view(),
                keys_only: look.keys_only,
                max_bytes: quota.bytes.saturating_sub(read.bytes),
            };
            let locks = match self.read_within(&anchor, &command, quota, o, &mut causes).await? {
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
            if !locks.is_empty() {
                self.pass(&locks, &mut look, o).await?;
                known().learn(&look);
            }
        }
        Ok(read)
    }

    /// Checks `bytes` against the per-request read limit. A request holds all its rows in memory.
    pub(super) fn check_rows(&self, bytes: u64) -> Result<(), ServiceError> {
        if bytes <= self.parts.read_bytes { Ok(()) } else { Err(self.reads_too_much()) }
    }

    pub(super) async fn txn_scan_page(
        self: &Arc<Self>,
        range: KeyRange,
        scan: ScanOptions,
        at: Option<Timestamp>,
        o: &CallOptions,
    ) -> Result<TxnScanPage, ServiceError> {
        let ts = self.read_ts(at, o).await?;
        self.snapshot_scan(range, scan, &mut self.look(ts), o).await
    }

    /// Returns one page of `range` as seen by `look`.
    pub(super) async fn snapshot_scan(
        self: &Arc<Self>,
        range: KeyRange,
        scan: ScanOptions,
        look: &mut ReadContext,
        o: &CallOptions,
    ) -> Result<TxnScanPage, ServiceError> {
        let read_ts = look.ts();
        let range = range.intersect(&KeyRange::txn_space()).filter(|_| scan.limit > 0);
        let (mut causes, mut lock) = (Causes::default(), None::<Box<LockInfo>>);
        let read = async |left, scan| {
            if let Some(lock) = lock.take() {
                self.pass(&[*lock], look, o).await?;
            }
            let mut part = self.snapshot_part(&left, scan, (look, &mut causes), o).await?;
            lock = part.lock.take();
            part.has_more &= lock.is_none();
            Ok(part)
        };
        let Page { rows, rest, stopped_by, memory } = self.fill_page(range, scan, o, read).await?;
        Ok(TxnScanPage { rows, rest, stopped_by, read_ts, memory })
    }

    /// Scans the first Region of `range` in scan order, stopping at a lock.
    pub(super) async fn snapshot_part(
        self: &Arc<Self>,
        range: &KeyRange,
        scan: ScanOptions,
        (look, causes): (&mut ReadContext, &mut Causes),
        o: &CallOptions,
    ) -> Result<ScanPart<TxnRow>, ServiceError> {
        let ScanOptions { limit, max_bytes, reverse, keys_only } = scan;
        let (quota, unread) = (Quota::of(max_bytes), ScanPart::unread(range));
        loop {
            let route = self.first_route(range, reverse, o, causes).await?;
            let Some(part) = range.intersect(&route.region.range) else {
                // The route changed between two lookups.
                continue;
            };
            let command = ReadCommand::TxnScan {
                range: part.clone(),
                view: look.view(),
                limit,
                max_bytes,
                reverse,
                keys_only,
            };
            match self.read_within(&part.start, &command, quota, o, causes).await? {
                Read::Reply(ReadReply::TxnRows { rows, rest, lock }, _) => {
                    let lock = match lock {
                        Some(_) if look.is_past_locks() => {
                            look.has_passed_lock = true;
                            None
                        }
                        lock => lock,
                    };
                    let has_more = rest.is_some();
                    let rest = left_of(range, &part, rest, reverse);
                    return Ok(ScanPart { rows, rest, has_more, lock, ..unread });
                }
                Read::Reply(ReadReply::TooLong(next_row_bytes), _) => {
                    return Ok(ScanPart { next_row_bytes, ..unread });
                }
                Read::Reply(other, _) => return Err(ServiceError::unexpected(&other)),
                Read::Blocked(lock) if quota.is_large => {
                    return Ok(ScanPart { lock: Some(lock), ..unread });
                }
                Read::Blocked(lock) => self.pass(&[*lock], look, o).await?,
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
