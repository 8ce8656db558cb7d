//! Runs the steps of a transaction.
//!
//! An optimistic transaction reads its snapshot at `start_ts`. A pessimistic transaction locks the
//! keys that it will change and reads them at a newer timestamp; the locks exclude further commits.
//!
//! A pessimistic transaction may also read a key from its snapshot and lock it later, to write a value
//! derived from that read. It therefore tracks such keys (`SnapshotReads`) and can lock one only if
//! it is unchanged since the snapshot. A key that was never read may have changed: overwriting it
//! cannot lose an update.
use super::Coordinator;
use super::core::buffer::Occupied;
use super::core::read_set::{RangeRead, versions};
use super::patch::ParseBudget;
use super::transaction::{Prefetched, Transaction};
use crate::transactions::resolver::ReadContext;
use crate::{CallOptions, ScanOptions, ServiceError};
use std::collections::BTreeMap;
use troupe_types::key::successor;
use troupe_types::txn::session::{Condition, TxnCompare, TxnOp, TxnOpResult};
use troupe_types::txn::{TxnError, TxnRow, eval};
use troupe_types::{Code, Footprint, Key, KeyRange, Timestamp};

/// Maximum total size of the rows returned by one scan.
pub(super) const SCAN_BYTES: u64 = 8 << 20;

impl Coordinator {
    /// Returns the context in which `txn` reads at `ts`.
    pub(super) fn context(&self, txn: &Transaction, ts: Timestamp) -> ReadContext {
        let context = self.reader.context(ts);
        if txn.is_in_lane { context.in_lane() } else { context }
    }

    /// Prefetches the keys that `ops` and `conditions` need, locking first if pessimistic.
    pub(super) async fn prefetch(
        &self,
        txn: &mut Transaction,
        ops: &[TxnOp],
        conditions: &[TxnCompare],
        options: &CallOptions,
    ) -> Result<Prefetched, ServiceError> {
        let pessimistic = txn.is_pessimistic();
        if pessimistic {
            let mut wanted = keys_to_lock(txn, ops);
            wanted.extend(conditions.iter().map(|compare| compare.key.clone()));
            let wait_ms = txn.settings.lock_wait_ms;
            self.lock(txn, wanted, wait_ms, options).await?;
            for op in ops {
                if let TxnOp::Lock { keys, wait_ms: Some(wait_ms) } = op {
                    self.lock(txn, keys.clone(), Some(*wait_ms), options).await?;
                }
            }
        }
        let mut keys = keys_to_read(ops, pessimistic || txn.is_in_lane);
        keys.extend(conditions.iter().map(|compare| compare.key.clone()));
        keys.retain(|key| !txn.buffer.is_written(key));
        keys.sort();
        keys.dedup();
        let (locked, free): (Vec<Key>, Vec<Key>) =
            keys.into_iter().partition(|key| txn.locked.contains_key(key));
        let is_about_value = |compare: &TxnCompare| {
            matches!(
                compare.condition,
                Condition::Value(..) | Condition::Int(..) | Condition::Field(..)
            )
        };
        let keys_only = !ops.iter().any(reads_value) && !conditions.iter().any(is_about_value);
        let mut prefetched = Prefetched::new();
        for (keys, ts) in [(locked, txn.for_update_ts), (free, txn.start_ts)] {
            if keys.is_empty() {
                continue;
            }
            let mut context = self.context(txn, ts).bypassing(txn.start_ts);
            context.keys_only = keys_only;
            context.max_bytes = context.max_bytes.saturating_sub(txn.bytes_read);
            let rows = self.reader.read_rows(&keys, &context, options).await?;
            txn.bytes_read += rows.footprint();
            txn.reserve_memory(options)?;
            prefetched.extend(keys.into_iter().zip(rows));
        }
        Ok(prefetched)
    }

    /// Runs `ops`, using the rows prefetched in `prefetched`.
    pub(super) async fn run_steps(
        &self,
        txn: &mut Transaction,
        ops: &[TxnOp],
        prefetched: &Prefetched,
        options: &CallOptions,
    ) -> Result<Vec<TxnOpResult>, ServiceError> {
        let (mut results, mut bytes) = (Vec::with_capacity(ops.len()), 0);
        let mut budget = ParseBudget::default();
        for op in ops {
            let result =
                self.run_step(txn, op.without_lease(), prefetched, &mut budget, options).await;
            txn.bind(op);
            // Check the size first, because the reads of a rejected step may be kept too.
            txn.check_size(options)?;
            let result = result?;
            bytes += result.footprint();
            self.client.check_read_limit(bytes)?;
            results.push(result);
        }
        if bytes > txn.max_reply_bytes {
            let error = TxnError::ReplyTooLong { bytes };
            return Err(ServiceError::from(error));
        }
        if bytes > txn.bytes_read {
            // A row that several steps return was read only once, but the response repeats it.
            txn.bytes_read = bytes;
            txn.reserve_memory(options)?;
        }
        Ok(results)
    }

    async fn run_step(
        &self,
        txn: &mut Transaction,
        op: &TxnOp,
        prefetched: &Prefetched,
        budget: &mut ParseBudget,
        options: &CallOptions,
    ) -> Result<TxnOpResult, ServiceError> {
        match op {
            TxnOp::Get { key, for_update, keys_only } => {
                let row = txn.row(key, prefetched);
                if *for_update {
                    txn.buffer.guard(key.clone());
                }
                Ok(value_result(row, *keys_only))
            }
            TxnOp::Scan { range, limit, reverse, keys_only } => {
                let scan = ScanOptions {
                    limit: *limit,
                    max_bytes: SCAN_BYTES,
                    reverse: *reverse,
                    keys_only: *keys_only,
                };
                // `Scan`, `Take` and `Patch` are boxed, so that the futures of simple steps stay small.
                Box::pin(self.scan_step(txn, range.clone(), scan, options)).await
            }
            TxnOp::Put { key, value, ttl_ms } => {
                let expires_at = txn.expiry(self.client.now(), *ttl_ms);
                txn.buffer.put(key.clone(), value.clone(), expires_at);
                Ok(TxnOpResult::Done)
            }
            TxnOp::Insert { key, value, ttl_ms } => {
                let expires_at = txn.expiry(self.client.now(), *ttl_ms);
                let is_taken = txn.is_pessimistic()
                    && !txn.buffer.is_written(key)
                    && txn.row(key, prefetched).is_some();
                if is_taken {
                    // A row does not record the start timestamp of its writer.
                    return Err(exists(key, Timestamp::ZERO));
                }
                let inserted = txn.buffer.insert(key.clone(), value.clone(), expires_at);
                inserted.map_err(|Occupied| exists(key, txn.start_ts))?;
                Ok(TxnOpResult::Done)
            }
            TxnOp::Delete { key } => {
                txn.buffer.delete(key.clone());
                Ok(TxnOpResult::Done)
            }
            TxnOp::Add { key, by } => {
                let row = txn.row(key, prefetched);
                let value =
                    eval::sum(row.as_ref(), *by).map_err(|error| not_an_integer(error, key))?;
                let expires_at = row.and_then(|row| row.expires_at);
                txn.buffer.put(key.clone(), value, expires_at);
                Ok(TxnOpResult::Value(txn.buffer.row(key)))
            }
            TxnOp::Lock { keys, .. } => {
                keys.iter().for_each(|key| txn.buffer.guard(key.clone()));
                Ok(TxnOpResult::Done)
            }
            TxnOp::Leased { .. } => {
                Err(ServiceError::new(Code::BadParameter, "a key can be bound to only one lease"))
            }
            TxnOp::Take { range, limit } => Box::pin(self.take(txn, range, *limit, options)).await,
            TxnOp::Touch { key, ttl_ms } => {
                let expires_at = txn.expiry(self.client.now(), *ttl_ms);
                Ok(TxnOpResult::Value(txn.touch(key, prefetched, expires_at)))
            }
            TxnOp::Patch { key, patch, keys_only } => {
                Box::pin(self.patch(txn, (key, patch), prefetched, budget, options)).await?;
                Ok(value_result(txn.buffer.row(key), *keys_only))
            }
        }
    }

    /// Scans `range` with the transaction's own writes overlaid on the committed rows.
    async fn scan_step(
        &self,
        txn: &mut Transaction,
        range: KeyRange,
        scan: ScanOptions,
        options: &CallOptions,
    ) -> Result<TxnOpResult, ServiceError> {
        let (mut rows, mut bytes) = (Vec::new(), 0);
        let mut left = Some(range);
        let mut context = self.context(txn, txn.start_ts).bypassing(txn.start_ts);
        while let Some(range) = left.clone() {
            let page = self.reader.scan_page(range.clone(), scan, &mut context, options).await?;
            // From here on, the transaction accounts for these rows.
            page.memory.keep();
            let covered = covered(&range, page.rest.as_ref(), scan.reverse);
            let committed =
                self.refresh_locked(txn, page.rows, &covered, scan.keys_only, options).await?;
            if txn.is_pessimistic() {
                txn.snapshot_reads.add(covered.clone());
            }
            if txn.is_serializable() {
                let rows = versions(&committed);
                txn.reads.record_range(RangeRead { range: covered.clone(), rows });
                txn.check_size(options)?;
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
            txn.reserve_memory(options)?;
            if rows.len() >= scan.limit as usize {
                break;
            }
        }
        rows.shrink_to_fit();
        Ok(TxnOpResult::Rows { rows, rest: left })
    }

    /// Updates the locked keys in `range` to their current values, to match what point reads return.
    async fn refresh_locked(
        &self,
        txn: &Transaction,
        rows: Vec<TxnRow>,
        range: &KeyRange,
        keys_only: bool,
        options: &CallOptions,
    ) -> Result<BTreeMap<Key, TxnRow>, ServiceError> {
        let mut rows: BTreeMap<Key, TxnRow> =
            rows.into_iter().map(|row| (row.key.clone(), row)).collect();
        // A buffered write hides the committed row from everything except validation.
        let matters = |key: &&Key| txn.is_serializable() || !txn.buffer.is_written(key);
        let locked = txn.locked.range(range.start.clone()..).map(|(key, _)| key);
        let locked = locked.take_while(|key| range.contains(key));
        let locked: Vec<Key> = locked.filter(matters).cloned().collect();
        if !locked.is_empty() && txn.for_update_ts > txn.start_ts {
            let mut context = self.reader.context(txn.for_update_ts).bypassing(txn.start_ts);
            context.keys_only = keys_only;
            let now = self.reader.read_rows(&locked, &context, options).await?;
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

/// Checks that all keys of a transaction are in the transactional key space.
///
/// # Errors
/// `BAD_PARAMETER` if any key is outside it.
pub(super) fn check_keys<'a>(
    conditions: &[TxnCompare],
    mut ops: impl Iterator<Item = &'a TxnOp>,
) -> Result<(), ServiceError> {
    if conditions.iter().all(|compare| is_txn_key(&compare.key)) && ops.all(is_txn_op) {
        return Ok(());
    }
    Err(ServiceError::new(Code::BadParameter, "a key is outside the transactional space"))
}

fn value_result(mut row: Option<TxnRow>, keys_only: bool) -> TxnOpResult {
    if let Some(row) = row.as_mut().filter(|_| keys_only) {
        row.value.clear();
    }
    TxnOpResult::Value(row)
}

fn is_txn_key(key: &Key) -> bool {
    KeyRange::txn_space().contains(key)
}

fn is_txn_op(op: &TxnOp) -> bool {
    match op {
        TxnOp::Get { key, .. }
        | TxnOp::Put { key, .. }
        | TxnOp::Insert { key, .. }
        | TxnOp::Delete { key }
        | TxnOp::Add { key, .. }
        | TxnOp::Patch { key, .. }
        | TxnOp::Touch { key, .. } => is_txn_key(key),
        TxnOp::Scan { range, .. } | TxnOp::Take { range, .. } => {
            KeyRange::txn_space().covers(range)
        }
        TxnOp::Lock { keys, .. } => keys.iter().all(is_txn_key),
        TxnOp::Leased { op, .. } => is_txn_op(op),
    }
}

/// Returns the keys for which `ops` need point reads.
fn keys_to_read(ops: &[TxnOp], with_inserts: bool) -> Vec<Key> {
    let key = |op: &TxnOp| match op.without_lease() {
        TxnOp::Get { key, .. }
        | TxnOp::Add { key, .. }
        | TxnOp::Patch { key, .. }
        | TxnOp::Touch { key, .. } => Some(key.clone()),
        // Checked under the lock if pessimistic, otherwise at prewrite. That would miss an expiry in a lane.
        TxnOp::Insert { key, .. } => with_inserts.then(|| key.clone()),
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
        TxnOp::Add { .. } | TxnOp::Patch { .. } | TxnOp::Touch { .. } => true,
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
fn keys_to_lock(txn: &Transaction, ops: &[TxnOp]) -> Vec<Key> {
    let keys = |op: &TxnOp| match op.without_lease() {
        TxnOp::Get { key, for_update: true, .. }
        | TxnOp::Add { key, .. }
        | TxnOp::Insert { key, .. }
        | TxnOp::Put { key, .. }
        | TxnOp::Delete { key }
        | TxnOp::Patch { key, .. }
        | TxnOp::Touch { key, .. } => vec![key.clone()],
        TxnOp::Lock { keys, wait_ms: None } => keys.clone(),
        TxnOp::Get { .. }
        | TxnOp::Scan { .. }
        | TxnOp::Lock { .. }
        | TxnOp::Take { .. }
        | TxnOp::Leased { .. } => Vec::new(),
    };
    // Lock the bindings too, so that the holder of a key's lock can also bind it.
    ops.iter().flat_map(keys).chain(ops.iter().flat_map(|op| txn.bindings_of(op))).collect()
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
    ServiceError::from(error)
}

/// Builds the `NOT_AN_INTEGER` error for `key`.
pub(super) fn not_an_integer(error: eval::NotAnInteger, key: &Key) -> ServiceError {
    let error = TxnError::NotAnInteger { key: key.clone(), overflows: error.overflows };
    ServiceError::from(error)
}
