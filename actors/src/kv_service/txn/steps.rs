//! The steps of a transaction, and its state between them.
//!
//! An optimistic transaction reads its snapshot at `start_ts`. A pessimistic transaction locks the
//! keys that it will change and reads them at a newer timestamp; the locks exclude further commits.
//!
//! A pessimistic transaction may also read a key from its snapshot and lock it later, to write a value
//! derived from that read. It therefore tracks such keys ([`SnapshotReads`]) and can lock one only if
//! it is unchanged since the snapshot. A key that was never read may have changed: overwriting it
//! cannot lose an update.
use super::core::buffer::{Occupied, WriteBuffer, Written};
use super::core::reads::{RangeRead, ReadSet, SnapshotReads, versions};
use super::core::{eval, plan};
use super::leases::binding_of;
use super::turns::HeldTurn;
use crate::kv_service::api::Inner;
use crate::kv_service::core::Causes;
use crate::kv_service::{CallOptions, ScanOptions, ServiceError};
use crate::memory::MemoryShare;
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Weak};
use troupe_types::key::successor;
use troupe_types::txn::session::{
    Condition, TxnCompare, TxnIsolation, TxnMode, TxnOp, TxnOpResult, TxnSettings,
};
use troupe_types::txn::{TxnError, TxnRow};
use troupe_types::{Code, Footprint, Key, KeyRange, Moment, Timestamp, UnixMillis};

/// Maximum size of a one-shot transaction's writes, and of its read set. Gateways impose a lower
/// limit on writes.
const MAX_BYTES: usize = 64 << 20;
/// Maximum total size of the rows returned by one scan.
pub(super) const SCAN_BYTES: u64 = 8 << 20;

/// Prefetched committed rows, by key.
pub(crate) type Known = BTreeMap<Key, Option<TxnRow>>;

/// The state of a transaction between its steps.
#[derive(Clone, Debug)]
pub(crate) struct Transaction {
    pub(crate) settings: TxnSettings,
    pub(crate) start_ts: Timestamp,
    /// The timestamp at which locked keys are read. Equals `start_ts` until the first lock.
    pub(crate) for_update_ts: Timestamp,
    /// The local time at which `start_ts` was requested.
    pub(crate) began: Moment,
    pub(crate) buffer: WriteBuffer,
    /// Maximum size of the write buffer, and of the read set.
    pub(crate) size_limit: usize,
    /// Memory held between requests. `None` for a one-shot transaction, which uses its request's.
    pub(crate) share: Option<Arc<MemoryShare>>,
    /// Size of the current request.
    pub(crate) bytes_asked: usize,
    /// For a one-shot transaction, tracks whether the client is still waiting.
    pub(crate) client: Option<Weak<()>>,
    /// The turn on a contended key, if any. Released before waiting for a lock.
    pub(crate) turn: HeldTurn,
    /// Reads to validate at the commit: all reads of a serializable transaction; otherwise only conditions on
    /// values with a time to live.
    pub(crate) reads: ReadSet,
    /// A condition read a value with a TTL, which must still exist at commit.
    pub(crate) has_expiring_condition: bool,
    /// Total size of the rows read by the current request.
    pub(crate) bytes_read: u64,
    /// Maximum size of the response to the current request.
    pub(crate) answer_bytes: u64,
    /// Remaining byte budget for taken rows.
    pub(crate) take_bytes: u64,
    /// Keys that a pessimistic transaction read without a lock.
    pub(crate) seen: SnapshotReads,
    /// The `for_update_ts` of each lock. A mismatch at commit means that the lock was lost and then
    /// reacquired by a late duplicate request, so other transactions may have committed in between.
    pub(crate) locked: BTreeMap<Key, Timestamp>,
    /// The keys in `locked`, plus those whose lock request has an unknown outcome.
    pub(crate) may_be_locked: BTreeSet<Key>,
    /// A lock request went unanswered. It may still arrive, even if a later request got the lock.
    pub(crate) may_lock_late: bool,
    /// Keys that the current request has locked or tried to lock.
    pub(crate) newly_locked: Vec<Key>,
    /// When the primary lock's TTL was last set.
    pub(crate) beaten: Moment,
    /// The key that decides the outcome, once chosen.
    pub(crate) primary: Option<Key>,
}

impl Transaction {
    pub(crate) fn new(settings: TxnSettings, start_ts: Timestamp, began: Moment) -> Self {
        Self {
            settings,
            start_ts,
            for_update_ts: start_ts,
            began,
            buffer: WriteBuffer::default(),
            size_limit: MAX_BYTES,
            share: None,
            bytes_asked: 0,
            client: None,
            turn: HeldTurn::default(),
            reads: ReadSet::default(),
            has_expiring_condition: false,
            bytes_read: 0,
            answer_bytes: u64::MAX,
            take_bytes: u64::MAX,
            seen: SnapshotReads::default(),
            locked: BTreeMap::new(),
            may_be_locked: BTreeSet::new(),
            may_lock_late: false,
            newly_locked: Vec::new(),
            beaten: began,
            primary: None,
        }
    }

    pub(crate) fn is_pessimistic(&self) -> bool {
        self.settings.mode == TxnMode::Pessimistic
    }

    pub(crate) fn is_serializable(&self) -> bool {
        self.settings.isolation == TxnIsolation::Serializable
    }

    /// Returns whether the client has stopped waiting.
    pub(crate) fn is_abandoned(&self) -> bool {
        self.client.as_ref().is_some_and(|client| client.strong_count() == 0)
    }

    /// Releases the turn on a contended key to the next waiter.
    pub(crate) fn release_turn(&self) {
        self.turn.pass_on();
    }

    /// Returns the lock wait timeout.
    pub(crate) fn lock_wait_ms(&self) -> u64 {
        const DEFAULT_MS: u64 = 1_000;
        self.settings.lock_wait_ms.unwrap_or(DEFAULT_MS)
    }

    /// See [`ttl_from`].
    pub(crate) fn ttl_from(&self, now: Moment, ttl_ms: u64) -> u64 {
        ttl_from(self.began, now, ttl_ms)
    }

    /// Returns whether reads must be validated at commit.
    pub(crate) fn needs_validation(&self) -> bool {
        self.is_serializable() || self.reads.has_expiring() || self.binds_keys()
    }

    /// Returns whether the transaction holds locks before its prewrite.
    pub(crate) fn locks_early(&self) -> bool {
        self.is_pessimistic() || !self.locked.is_empty()
    }

    /// Returns the expiry time of a value that lives for `ttl_ms` from `now`.
    fn expiry(&self, now: Moment, ttl_ms: Option<u64>) -> Option<UnixMillis> {
        let from_begin = ttl_ms.map(|ttl_ms| self.ttl_from(now, ttl_ms));
        from_begin.map(|ms| UnixMillis(self.start_ts.physical_ms().saturating_add(ms)))
    }

    /// Returns the row for `key` as the transaction sees it, and records any read of committed data.
    pub(crate) fn row(&mut self, key: &Key, known: &Known) -> Option<TxnRow> {
        if let Some(written) = self.buffer.written(key) {
            return written.row(key);
        }
        let row = known.get(key).cloned().flatten();
        if self.is_pessimistic() && !self.locked.contains_key(key) {
            self.seen.add_key(key);
        }
        if self.is_serializable() {
            self.reads.note_point(key.clone(), row.as_ref());
        }
        row
    }

    /// Sets the expiry of `key`. Returns its row without the value, or `None` if the key is absent.
    fn touch(
        &mut self,
        key: &Key,
        known: &Known,
        expires_at: Option<UnixMillis>,
    ) -> Option<TxnRow> {
        let row = self.row(key, known)?;
        if row.expires_at.is_some() && row.commit_ts != Timestamp::ZERO {
            // If the value expires before the commit, it must not be resurrected.
            self.reads.note_point(key.clone(), Some(&row));
        }
        self.buffer.write(key.clone(), Written::Value { value: row.value, expires_at });
        Some(TxnRow { key: row.key, value: Bytes::new(), commit_ts: Timestamp::ZERO, expires_at })
    }

    /// Keeps the current request's locks on keys that the transaction has read: validation relies on
    /// them if the keys are written later. The other new locks may be released.
    pub(crate) fn keep_locks_of_reads(&mut self) {
        let read: BTreeSet<&Key> = self.reads.points().map(|(key, _)| key).collect();
        self.newly_locked.retain(|key| !read.contains(key));
    }

    fn check_size(&self, o: &CallOptions) -> Result<(), ServiceError> {
        let (written, read, allowed) = (self.buffer.bytes(), self.reads.bytes(), self.size_limit);
        if written > allowed {
            let detail = format!(
                "the transaction writes {written} bytes; the limit is {allowed}: split it up"
            );
            return Err(Inner::error(Code::TooLarge, detail));
        }
        if read > allowed {
            let detail = format!(
                "the keys read by this serializable transaction take up {read} bytes, and the \
                 limit is {allowed}; read less, or use \"snapshot\" isolation"
            );
            return Err(Inner::error(Code::TooLarge, detail));
        }
        self.reserve_memory(o)
    }

    /// Updates the memory accounting. Rows read are charged to the current request.
    pub(crate) fn reserve_memory(&self, o: &CallOptions) -> Result<(), ServiceError> {
        let (written, read, asked) = (self.buffer.bytes(), self.reads.bytes(), self.bytes_asked);
        let taken = match &self.share {
            Some(share) => share
                .resize((written + read) as u64)
                .and_then(|()| o.memory.resize(asked as u64 + self.bytes_read)),
            // Buffered writes share their memory with the request.
            None => o.memory.resize((written.max(asked) + read) as u64 + self.bytes_read),
        };
        taken.map_err(|full| Inner::error(Code::ServerBusy, full))
    }
}

/// Returns the keys for which `ops` need point reads.
fn read_keys(ops: &[TxnOp], pessimistic: bool) -> Vec<Key> {
    let key = |op: &TxnOp| match op.without_lease() {
        TxnOp::Get { key, .. } | TxnOp::Add { key, .. } | TxnOp::Touch { key, .. } => {
            Some(key.clone())
        }
        // Checked under the lock if pessimistic, otherwise at prewrite.
        TxnOp::Insert { key, .. } => pessimistic.then(|| key.clone()),
        TxnOp::Scan { .. }
        | TxnOp::Put { .. }
        | TxnOp::Delete { .. }
        | TxnOp::Lock { .. }
        | TxnOp::Take { .. }
        | TxnOp::Leased { .. } => None,
    };
    ops.iter().filter_map(key).collect()
}

/// Returns whether `op` uses or returns the value of a point read.
fn reads_value(op: &TxnOp) -> bool {
    match op.without_lease() {
        TxnOp::Get { keys_only, .. } => !keys_only,
        TxnOp::Add { .. } | TxnOp::Touch { .. } => true,
        TxnOp::Insert { .. }
        | TxnOp::Scan { .. }
        | TxnOp::Put { .. }
        | TxnOp::Delete { .. }
        | TxnOp::Lock { .. }
        | TxnOp::Take { .. }
        | TxnOp::Leased { .. } => false,
    }
}

/// Returns the keys that a pessimistic transaction must lock for `ops`.
fn lock_keys(ops: &[TxnOp]) -> Vec<Key> {
    let keys = |op: &TxnOp| match op.without_lease() {
        TxnOp::Get { key, for_update: true, .. }
        | TxnOp::Add { key, .. }
        | TxnOp::Insert { key, .. }
        | TxnOp::Put { key, .. }
        | TxnOp::Delete { key }
        | TxnOp::Touch { key, .. } => vec![key.clone()],
        TxnOp::Lock { keys, wait_ms: None } => keys.clone(),
        TxnOp::Get { .. }
        | TxnOp::Scan { .. }
        | TxnOp::Lock { .. }
        | TxnOp::Take { .. }
        | TxnOp::Leased { .. } => Vec::new(),
    };
    // Lock the bindings too, so that the holder of a key's lock can also bind it.
    ops.iter().flat_map(keys).chain(ops.iter().filter_map(binding_of)).collect()
}

impl Inner {
    /// Prefetches the keys that `ops` and `conditions` need, locking first if pessimistic.
    pub(crate) async fn prepare(
        self: &Arc<Self>,
        txn: &mut Transaction,
        ops: &[TxnOp],
        conditions: &[TxnCompare],
        o: &CallOptions,
    ) -> Result<Known, ServiceError> {
        let pessimistic = txn.is_pessimistic();
        if pessimistic {
            let mut wanted = lock_keys(ops);
            wanted.extend(conditions.iter().map(|compare| compare.key.clone()));
            let wait_ms = txn.lock_wait_ms();
            self.lock(txn, wanted, wait_ms, o).await?;
            for op in ops {
                if let TxnOp::Lock { keys, wait_ms: Some(wait_ms) } = op {
                    self.lock(txn, keys.clone(), *wait_ms, o).await?;
                }
            }
        }
        let mut keys = read_keys(ops, pessimistic);
        keys.extend(conditions.iter().map(|compare| compare.key.clone()));
        keys.retain(|key| txn.buffer.written(key).is_none());
        keys.sort();
        keys.dedup();
        let (locked, free): (Vec<Key>, Vec<Key>) =
            keys.into_iter().partition(|key| txn.locked.contains_key(key));
        let is_about_value = |compare: &TxnCompare| {
            matches!(compare.condition, Condition::Value(..) | Condition::Int(..))
        };
        let keys_only = !ops.iter().any(reads_value) && !conditions.iter().any(is_about_value);
        let mut known = Known::new();
        for (keys, ts) in [(locked, txn.for_update_ts), (free, txn.start_ts)] {
            if keys.is_empty() {
                continue;
            }
            let mut look = self.look(ts).bypassing(txn.start_ts);
            look.keys_only = keys_only;
            look.room = look.room.saturating_sub(txn.bytes_read);
            let rows = self.snapshot_rows(&keys, &look, o).await?;
            txn.bytes_read += rows.footprint();
            txn.reserve_memory(o)?;
            known.extend(keys.into_iter().zip(rows));
        }
        Ok(known)
    }

    /// Runs `ops`, using the rows prefetched in `known`.
    pub(crate) async fn run_steps(
        self: &Arc<Self>,
        txn: &mut Transaction,
        ops: &[TxnOp],
        known: &Known,
        o: &CallOptions,
    ) -> Result<Vec<TxnOpResult>, ServiceError> {
        let (mut results, mut bytes) = (Vec::with_capacity(ops.len()), 0);
        for op in ops {
            let result = self.run_step(txn, op.without_lease(), known, o).await;
            txn.bind(op);
            // Check the size first, because the reads of a rejected step may be kept too.
            txn.check_size(o)?;
            let result = result?;
            bytes += result.footprint();
            self.check_rows(bytes)?;
            results.push(result);
        }
        if bytes > txn.answer_bytes {
            let error = TxnError::ReplyTooLong { bytes };
            return Err(ServiceError::of_txn(error, &Causes::default()));
        }
        Ok(results)
    }

    async fn run_step(
        self: &Arc<Self>,
        txn: &mut Transaction,
        op: &TxnOp,
        known: &Known,
        o: &CallOptions,
    ) -> Result<TxnOpResult, ServiceError> {
        match op {
            TxnOp::Get { key, for_update, keys_only } => {
                let mut row = txn.row(key, known);
                if let Some(row) = row.as_mut().filter(|_| *keys_only) {
                    row.value.clear();
                }
                if *for_update {
                    txn.buffer.guard(key.clone());
                }
                Ok(TxnOpResult::Value(row))
            }
            TxnOp::Scan { range, limit, reverse, keys_only } => {
                let scan = ScanOptions {
                    limit: *limit,
                    max_bytes: SCAN_BYTES,
                    reverse: *reverse,
                    keys_only: *keys_only,
                };
                self.scan_step(txn, range.clone(), scan, o).await
            }
            TxnOp::Put { key, value, ttl_ms } => {
                let expires_at = txn.expiry(self.parts.env.now(), *ttl_ms);
                let written = Written::Value { value: value.clone(), expires_at };
                txn.buffer.write(key.clone(), written);
                Ok(TxnOpResult::Done)
            }
            TxnOp::Insert { key, value, ttl_ms } => {
                let expires_at = txn.expiry(self.parts.env.now(), *ttl_ms);
                let is_taken = txn.is_pessimistic()
                    && txn.buffer.written(key).is_none()
                    && txn.row(key, known).is_some();
                if is_taken {
                    // A row does not record the start timestamp of its writer.
                    return Err(exists(key, Timestamp::ZERO));
                }
                let inserted = txn.buffer.insert(key.clone(), value.clone(), expires_at);
                inserted.map_err(|Occupied| exists(key, txn.start_ts))?;
                Ok(TxnOpResult::Done)
            }
            TxnOp::Delete { key } => {
                txn.buffer.write(key.clone(), Written::Deleted);
                Ok(TxnOpResult::Done)
            }
            TxnOp::Add { key, by } => {
                let row = txn.row(key, known);
                let value =
                    eval::sum(row.as_ref(), *by).map_err(|error| not_an_integer(error, key))?;
                let expires_at = row.and_then(|row| row.expires_at);
                let written = Written::Value { value, expires_at };
                let sum = written.row(key);
                txn.buffer.write(key.clone(), written);
                Ok(TxnOpResult::Value(sum))
            }
            TxnOp::Lock { keys, .. } => {
                keys.iter().for_each(|key| txn.buffer.guard(key.clone()));
                Ok(TxnOpResult::Done)
            }
            TxnOp::Leased { .. } => {
                Err(Self::error(Code::BadParameter, "a key can be bound to only one lease"))
            }
            TxnOp::Take { range, limit } => self.take(txn, range, *limit, o).await,
            TxnOp::Touch { key, ttl_ms } => {
                let expires_at = txn.expiry(self.parts.env.now(), *ttl_ms);
                Ok(TxnOpResult::Value(txn.touch(key, known, expires_at)))
            }
        }
    }

    /// Scans `range` with the transaction's own writes overlaid on the committed rows.
    async fn scan_step(
        self: &Arc<Self>,
        txn: &mut Transaction,
        range: KeyRange,
        scan: ScanOptions,
        o: &CallOptions,
    ) -> Result<TxnOpResult, ServiceError> {
        let (mut rows, mut bytes) = (Vec::new(), 0);
        let mut left = Some(range);
        let mut look = self.look(txn.start_ts).bypassing(txn.start_ts);
        while let Some(range) = left.clone() {
            let page = self.snapshot_scan(range.clone(), scan, &mut look, o).await?;
            // From here on, the transaction accounts for these rows.
            page.memory.keep();
            let covered = covered(&range, page.rest.as_ref(), scan.reverse);
            let committed = self.with_locked(txn, page.rows, (&covered, scan.keys_only), o).await?;
            if txn.is_pessimistic() {
                txn.seen.add(covered.clone());
            }
            if txn.is_serializable() {
                let rows = versions(&committed);
                txn.reads.note_range(RangeRead { range: covered.clone(), rows });
                txn.check_size(o)?;
            }
            left = page.rest;
            for mut row in txn.buffer.overlay(committed, &covered, scan.reverse) {
                if rows.len() == scan.limit as usize || bytes >= SCAN_BYTES {
                    let rest = beyond(&rows, left, &covered, scan.reverse);
                    rows.shrink_to_fit();
                    return Ok(TxnOpResult::Rows { rows, rest });
                }
                if scan.keys_only {
                    row.value.clear();
                }
                bytes += row.footprint();
                txn.bytes_read += row.footprint();
                rows.push(row);
            }
            txn.reserve_memory(o)?;
            if rows.len() >= scan.limit as usize {
                break;
            }
        }
        rows.shrink_to_fit();
        Ok(TxnOpResult::Rows { rows, rest: left })
    }

    /// Updates the locked keys in `range` to their current values, to match what point reads return.
    async fn with_locked(
        self: &Arc<Self>,
        txn: &Transaction,
        rows: Vec<TxnRow>,
        (range, keys_only): (&KeyRange, bool),
        o: &CallOptions,
    ) -> Result<BTreeMap<Key, TxnRow>, ServiceError> {
        let mut rows: BTreeMap<Key, TxnRow> =
            rows.into_iter().map(|row| (row.key.clone(), row)).collect();
        // A buffered write hides the committed row from everything except validation.
        let matters = |key: &&Key| txn.is_serializable() || txn.buffer.written(key).is_none();
        let locked = txn.locked.range(range.start.clone()..).map(|(key, _)| key);
        let locked = locked.take_while(|key| range.contains(key));
        let locked: Vec<Key> = locked.filter(matters).cloned().collect();
        if !locked.is_empty() && txn.for_update_ts > txn.start_ts {
            let mut look = self.look(txn.for_update_ts).bypassing(txn.start_ts);
            look.keys_only = keys_only;
            let now = self.snapshot_rows(&locked, &look, o).await?;
            for (key, row) in locked.into_iter().zip(now) {
                match row {
                    Some(row) => drop(rows.insert(key, row)),
                    None => drop(rows.remove(&key)),
                }
            }
        }
        Ok(rows)
    }
}

/// Returns the part of `range` covered by a page that left `rest`.
fn covered(range: &KeyRange, rest: Option<&KeyRange>, reverse: bool) -> KeyRange {
    match rest {
        None => range.clone(),
        Some(rest) if reverse => KeyRange::new(rest.end.clone(), range.end.clone()),
        Some(rest) => KeyRange::new(range.start.clone(), rest.start.clone()),
    }
}

/// Returns the range remaining after the last of `rows`, for a scan that stops inside `covered`.
fn beyond(
    rows: &[TxnRow],
    left: Option<KeyRange>,
    covered: &KeyRange,
    reverse: bool,
) -> Option<KeyRange> {
    let Some(last) = rows.last() else { return left };
    let rest = if reverse {
        let start = left.map_or_else(|| covered.start.clone(), |left| left.start);
        KeyRange::new(start, last.key.clone())
    } else {
        let end = left.map_or_else(|| covered.end.clone(), |left| left.end);
        KeyRange::new(successor(&last.key), end)
    };
    (!rest.is_empty()).then_some(rest)
}

fn exists(key: &Key, existing_start_ts: Timestamp) -> ServiceError {
    let error = TxnError::AlreadyExists { key: key.clone(), existing_start_ts };
    ServiceError::of_txn(error, &Causes::default())
}

/// Converts a TTL counted from `now` to a lock TTL, which counts from the transaction's start.
pub(crate) fn ttl_from(began: Moment, now: Moment, ttl_ms: u64) -> u64 {
    let age = u64::try_from(now.since(began).as_millis()).unwrap_or(u64::MAX);
    age.saturating_add(ttl_ms)
}

/// Builds the `NOT_AN_INTEGER` error for `key`.
pub(super) fn not_an_integer(error: eval::NotAnInteger, key: &Key) -> ServiceError {
    let error = TxnError::NotAnInteger { key: key.clone(), overflows: error.overflows };
    ServiceError::of_txn(error, &Causes::default())
}

/// A lock's TTL, both initially and after each heartbeat.
pub(crate) const LOCK_TTL_MS: u64 = plan::MAX_LOCK_TTL_MS;
