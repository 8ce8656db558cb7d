//! Transactional reads.
use super::context::RegionCall;
use super::failure::{lock_info, locked};
use crate::proto::kvrpcpb::*;
use crate::view::View;
use troupe_actors::client::kv_service::{CallOptions, ExternalScan, ServiceError};
use troupe_types::request::Consistency;
use troupe_types::txn::error::ConflictReason;
use troupe_types::txn::{
    LockKind, MvccHistory, ReadIsolation, ReadView, TxnError, TxnValue, WriteKind,
};
use troupe_types::{Key, Timestamp};

type Result<T> = std::result::Result<T, ServiceError>;

pub(super) enum Wanted {
    Keys(Vec<Key>),
    Range(ExternalScan),
}

impl RegionCall {
    async fn pairs_at(&self, wanted: &Wanted, ts: Timestamp) -> Result<Vec<KvPair>> {
        let (mut view, mut options): (_, CallOptions) = (ReadView::at(ts), self.options.clone());
        // `committed_locks` is only a hint. The node finds out for itself, so no client can read uncommitted data.
        view.bypass = self.context.resolved_locks.iter().copied().map(Timestamp).collect();
        if self.context.isolation_level() == IsolationLevel::Rc {
            view.isolation = ReadIsolation::ReadCommitted;
        }
        if self.context.stale_read && ts != Timestamp::MAX {
            options.consistency = Consistency::Stale { at: ts, oldest: ts };
        }
        let values = match wanted {
            Wanted::Keys(keys) => self.service().external_get(keys, &view, &options).await?,
            Wanted::Range(scan) => {
                Box::pin(self.service().external_scan(scan.clone(), &view, &options)).await?
            }
        };
        Ok(values.into_iter().filter_map(|value| pair(value, self.view())).collect())
    }

    /// With `RCCheckTS`, a read fails if a lock blocks it, or if it would now return something else.
    pub(super) async fn pairs(&self, wanted: Wanted, version: u64) -> Result<Vec<KvPair>> {
        let pairs = self.pairs_at(&wanted, Timestamp(version)).await?;
        if self.context.isolation_level() != IsolationLevel::RcCheckTs {
            return Ok(pairs);
        }
        let latest = self.pairs_at(&wanted, self.service().timestamp(&self.options).await?).await?;
        let same = pairs
            .iter()
            .zip(&latest)
            .take_while(|(then, now)| then == now && now.error.is_none())
            .count();
        let Some(changed) = latest.get(same).or(pairs.get(same)) else { return Ok(pairs) };
        let key = self.view().stored(changed.key.clone());
        Err(ServiceError::from(TxnError::WriteConflict {
            start_ts: Timestamp(version),
            conflict_start_ts: Timestamp::ZERO,
            conflict_commit_ts: Timestamp(changed.commit_ts),
            primary: key.clone(),
            key,
            reason: ConflictReason::ReadChanged,
        }))
    }
}

fn pair(value: TxnValue, view: View) -> Option<KvPair> {
    match value {
        TxnValue::Row(row) => row.map(|row| KvPair {
            error: None,
            key: view.shown(row.key),
            value: row.value,
            commit_ts: row.commit_ts.get(),
        }),
        TxnValue::Locked(lock) => Some(KvPair {
            key: view.shown(lock.key.clone()),
            error: Some(locked(*lock, view).into()),
            ..Default::default()
        }),
    }
}

pub(super) async fn get(call: &RegionCall, request: GetRequest) -> Result<GetResponse> {
    let pair = call.pairs(Wanted::Keys(vec![call.key(request.key)?]), request.version).await?.pop();
    let (not_found, KvPair { error, value, commit_ts, .. }) =
        (pair.is_none(), pair.unwrap_or_default());
    Ok(GetResponse { region_error: None, error, value, not_found, commit_ts })
}

pub(super) async fn batch_get(
    call: &RegionCall,
    request: BatchGetRequest,
) -> Result<BatchGetResponse> {
    let pairs = call.pairs(Wanted::Keys(call.keys(request.keys)?), request.version).await?;
    Ok(BatchGetResponse { pairs, ..Default::default() })
}

pub(super) async fn scan(call: &RegionCall, request: ScanRequest) -> Result<ScanResponse> {
    let ScanRequest { start_key, end_key, limit, reverse, key_only, sample_step, version, .. } =
        request;
    let Some(range) = call.range(start_key, end_key, reverse)? else {
        return Ok(Default::default());
    };
    let scan = ExternalScan {
        range,
        limit,
        reverse,
        keys_only: key_only,
        step: sample_step.max(1),
        page_bytes: None,
    };
    Ok(ScanResponse {
        pairs: call.pairs(Wanted::Range(scan), version).await?,
        ..Default::default()
    })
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
        .filter_map(|it| pair(it, call.view()))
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
