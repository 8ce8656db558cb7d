//! Transactional reads. Who deals with a lock depends on the request:
//!
//! | request | a blocking lock |
//! |---|---|
//! | a get from client-go, which alone uses `BatchCommands` | goes to the client at once, as with TiKV |
//! | a get from another client, which cannot read past a live transaction | the node pushes or resolves it |
//! | a scan, whose locks clients resolve one by one | the node pushes or resolves it |
//! | any read with `RCCheckTS` | is a write conflict, and so is a newer commit |
use super::context::RegionCall;
use super::failure::{lock_info, locked};
use crate::proto::kvrpcpb::*;
use crate::view::View;
use bytes::Bytes;
use troupe_actors::client::kv_service::{
    CallOptions, ExternalScan, LocalScan, OpenScan, ServiceError,
};
use troupe_types::key::successor;
use troupe_types::request::Consistency;
use troupe_types::txn::{
    LockKind, MvccHistory, ReadIsolation, ReadView, TxnRow, TxnValue, WriteKind,
};
use troupe_types::{Footprint, Key, KeyRange, Timestamp};

type Result<T> = std::result::Result<T, ServiceError>;

/// How many of a request's `resolved_locks` count, and how many of its `committed_locks`. Each lock
/// that a read meets is compared with all.
pub(super) const MAX_KNOWN_TRANSACTIONS: usize = 16_384;
const BATCH_ROWS: usize = 1024;

/// Returns those of a client's known transactions that count for a read at `version`. Clients never
/// forget one, but the newest are the likeliest to have locks left. A lock of any other is met again.
fn newest_known(all: &[u64], version: u64) -> Vec<Timestamp> {
    let mut known = Vec::from_iter(all.iter().copied().map(Timestamp));
    if known.len() > MAX_KNOWN_TRANSACTIONS {
        known.retain(|it| it.get() <= version);
        known.sort_unstable();
        known = known.split_off(known.len().saturating_sub(MAX_KNOWN_TRANSACTIONS));
    }
    known
}

impl RegionCall {
    fn read_at(&self, version: u64) -> (ReadView, CallOptions) {
        let ts = Timestamp(version);
        let (mut view, mut options) = (ReadView::at(ts), self.options.clone());
        view.bypass = newest_known(&self.context.resolved_locks, version);
        if self.context.isolation_level() == IsolationLevel::Rc {
            view.isolation = ReadIsolation::ReadCommitted;
        }
        if self.context.stale_read && ts != Timestamp::MAX {
            options.consistency = Consistency::Stale { at: ts, oldest: ts };
        }
        (view, options)
    }

    fn rejects_newer(&self) -> bool {
        self.context.isolation_level() == IsolationLevel::RcCheckTs
    }

    /// Prepares a scan of this node's replica, with the isolation and consistency of the request.
    pub(super) async fn open_scan(&self, ranges: Vec<KeyRange>, version: u64) -> Result<OpenScan> {
        let (view, options) = self.read_at(version);
        self.service().open_scan(ranges, &view, self.rejects_newer(), &options).await
    }

    /// Returns up to `limit` rows: the first of every `step`. Only a local scan sees newer versions
    /// in the same pass as the rows, which `RCCheckTS` needs.
    async fn collect(
        &self,
        mut scan: LocalScan,
        limit: usize,
        step: usize,
    ) -> Result<Vec<TxnValue>> {
        let (service, options) = (self.service(), &self.options);
        let (mut values, mut bytes, mut seen) = (Vec::new(), 0, 0_usize);
        while values.len() < limit && !scan.is_done() {
            if scan.is_blocked() {
                scan = service.unblock_local_scan(scan, options).await?;
            }
            let rows = (limit - values.len()).saturating_mul(step).min(BATCH_ROWS);
            let advance = move || scan.advance(rows).map(|_| scan);
            scan = service.run_pushed_down(0, options, advance).await??;
            for row in scan.consume(rows) {
                let [key, value] = [row.key, row.value].map(Bytes::copy_from_slice);
                let row = TxnRow { key, value, commit_ts: row.commit_ts, expires_at: None };
                if seen.is_multiple_of(step) {
                    bytes += row.footprint();
                    values.push(TxnValue::Row(Some(row)));
                } else {
                    options.caller.charge_bytes(row.footprint(), self.shared().env().now());
                }
                seen += 1;
            }
            service.reserve_unpaged(bytes, options).await?;
        }
        Ok(values)
    }

    async fn look_up(
        &self,
        keys: &[Key],
        version: u64,
        needs_commit_ts: bool,
    ) -> Result<Vec<KvPair>> {
        let (service, (mut view, options)) = (self.service(), self.read_at(version));
        let values = if self.rejects_newer() {
            service.reserve_for_keys(keys.len(), &options).await?;
            let ranges = keys.iter().map(|it| KeyRange::new(it.clone(), successor(it))).collect();
            let scan = Box::pin(self.open_scan(ranges, version)).await?;
            Box::pin(self.collect(scan.start(false, false), keys.len(), 1)).await?
        } else if self.is_client_go() {
            view.access = newest_known(&self.context.committed_locks, version);
            service.external_get_or_locks(keys, &view, needs_commit_ts, &options).await?
        } else {
            service.external_get(keys, &view, &options).await?
        };
        Ok(pairs(values, self.view(), needs_commit_ts))
    }
}

pub(super) fn pairs(values: Vec<TxnValue>, view: View, needs_commit_ts: bool) -> Vec<KvPair> {
    values.into_iter().filter_map(|it| pair(it, view, needs_commit_ts)).collect()
}

fn pair(value: TxnValue, view: View, needs_commit_ts: bool) -> Option<KvPair> {
    match value {
        TxnValue::Row(row) => row.map(|row| KvPair {
            error: None,
            key: view.shown(row.key),
            value: row.value,
            commit_ts: if needs_commit_ts { row.commit_ts.get() } else { 0 },
        }),
        TxnValue::Locked(lock) => Some(KvPair {
            key: view.shown(lock.key.clone()),
            error: Some(locked(*lock, view).into()),
            ..Default::default()
        }),
    }
}

pub(super) async fn get(call: &RegionCall, request: GetRequest) -> Result<GetResponse> {
    let keys = [call.key(request.key)?];
    Ok(get_response(call.look_up(&keys, request.version, request.need_commit_ts).await?.pop()))
}

pub(super) fn get_response(pair: Option<KvPair>) -> GetResponse {
    let (not_found, KvPair { error, value, commit_ts, .. }) =
        (pair.is_none(), pair.unwrap_or_default());
    GetResponse { region_error: None, error, value, not_found, commit_ts }
}

pub(super) async fn batch_get(
    call: &RegionCall,
    request: BatchGetRequest,
) -> Result<BatchGetResponse> {
    let pairs =
        call.look_up(&call.keys(request.keys)?, request.version, request.need_commit_ts).await?;
    Ok(BatchGetResponse { pairs, ..Default::default() })
}

pub(super) async fn scan(call: &RegionCall, request: ScanRequest) -> Result<ScanResponse> {
    let ScanRequest { start_key, end_key, limit, reverse, key_only, sample_step, version, .. } =
        request;
    let Some(range) = call.range(start_key, end_key, reverse)? else {
        return Ok(Default::default());
    };
    let step = sample_step.max(1);
    let values = if call.rejects_newer() {
        let scan = call.open_scan(vec![range], version).await?.start(reverse, key_only);
        call.collect(scan, limit as usize, step as usize).await?
    } else {
        let scan =
            ExternalScan { range, limit, reverse, keys_only: key_only, step, page_bytes: None };
        let (view, options) = call.read_at(version);
        call.service().external_scan(scan, &view, &options).await?
    };
    Ok(ScanResponse { pairs: pairs(values, call.view(), false), ..Default::default() })
}

pub(super) async fn buffer_get(
    call: &RegionCall,
    request: BufferBatchGetRequest,
) -> Result<BufferBatchGetResponse> {
    let values = call
        .service()
        .external_buffer_get(&call.keys(request.keys)?, Timestamp(request.version), &call.options)
        .await?;
    // An empty value stands for a deletion.
    let changes = values
        .into_iter()
        .filter(|it| !matches!(it, TxnValue::Locked(lock) if lock.kind != LockKind::Delete));
    let pairs = changes
        .filter_map(|it| pair(it, call.view(), false))
        .map(|it| KvPair { error: None, ..it })
        .collect();
    Ok(BufferBatchGetResponse { pairs, ..Default::default() })
}

pub(super) async fn history(
    call: &RegionCall,
    request: MvccGetByKeyRequest,
) -> Result<MvccGetByKeyResponse> {
    let history =
        call.service().txn_history(call.key(request.key)?, Timestamp::MAX, &call.options).await?;
    Ok(MvccGetByKeyResponse {
        info: Some(history.map(|it| mvcc_info(it, call.view())).unwrap_or_default()),
        ..Default::default()
    })
}

pub(super) async fn history_by_start(
    call: &RegionCall,
    request: MvccGetByStartTsRequest,
) -> Result<MvccGetByStartTsResponse> {
    let mut response = MvccGetByStartTsResponse::default();
    if let Some(range) = call.whole_region()
        && let Some(history) = call
            .service()
            .history_by_start(range, Timestamp(request.start_ts), &call.options)
            .await?
    {
        response.key = call.view().shown(history.key.clone());
        response.info = Some(mvcc_info(history, call.view()));
    }
    Ok(response)
}

fn mvcc_info(history: MvccHistory, view: View) -> MvccInfo {
    let lock = history.lock.map(|it| lock_info(it, view)).map(|lock| MvccLock {
        r#type: lock.lock_type,
        start_ts: lock.lock_version,
        primary: lock.primary_lock,
        ttl: lock.lock_ttl,
        for_update_ts: lock.lock_for_update_ts,
        txn_size: lock.txn_size,
        use_async_commit: lock.use_async_commit,
        secondaries: lock.secondaries,
    });
    let writes = history.versions.into_iter().map(|version| {
        let kind = match version.kind {
            WriteKind::Put => Op::Put,
            WriteKind::Delete => Op::Del,
            WriteKind::Lock => Op::Lock,
            WriteKind::Rollback => Op::Rollback,
        };
        MvccWrite {
            r#type: kind.into(),
            start_ts: version.start_ts.get(),
            commit_ts: version.commit_ts.get(),
            short_value: version.value.unwrap_or_default(),
        }
    });
    MvccInfo { lock, writes: writes.collect() }
}
