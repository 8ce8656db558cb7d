//! Pessimistic locks, and the methods with which clients resolve each other's locks.
use super::context::{RegionCall, invalid};
use super::failure::{deadlock, key_error, lock_info};
use crate::proto::kvrpcpb::*;
use bytes::Bytes;
use std::collections::BTreeMap;
use troupe_actors::client::kv_service::ServiceError;
use troupe_types::txn::command::{LockedKey, StatusAction};
use troupe_types::txn::{
    CheckTxnStatus, ClientHints, HeartBeat, PessimisticLock, TxnCommand, TxnError, TxnReply,
    TxnStatus,
};
use troupe_types::{Key, Timestamp, to_millis};

/// The default and the longest wait for a lock. The client then checks whether its holder is alive.
const LOCK_WAIT_MS: u64 = 1000;
/// A longer tag is dropped. TiDB's holds two digests and a few small fields.
const MAX_TAG_BYTES: usize = 512;

type Result<T> = std::result::Result<T, ServiceError>;

pub(super) async fn acquire(
    call: &RegionCall,
    request: PessimisticLockRequest,
) -> Result<PessimisticLockResponse> {
    let is_forced = request.wake_up_mode() == PessimisticLockWakeUpMode::WakeUpModeForceLock;
    if is_forced && request.mutations.len() != 1 {
        return Err(invalid("WakeUpModeForceLock needs exactly one key"));
    }
    let shared = request.mutations.iter().filter(|it| it.op() == Op::SharedPessimisticLock).count();
    if shared > 0 && shared < request.mutations.len() {
        return Err(invalid("request shared and exclusive locks separately"));
    }
    let keys = request
        .mutations
        .iter()
        .map(|it| Ok((call.key(it.key.clone())?, it.assertion() == Assertion::NotExist)));
    let longest = LOCK_WAIT_MS.min(to_millis(call.time_left() * 2 / 3));
    let wait_ms = u64::try_from(request.wait_timeout)
        .ok()
        .map(|ms| if ms == 0 { longest } else { ms.min(longest) });
    let lock = PessimisticLock {
        keys: keys.collect::<Result<_>>()?,
        primary: call.any_key(request.primary_lock)?,
        start_ts: Timestamp(request.start_version),
        for_update_ts: Timestamp(request.for_update_ts),
        lock_ttl_ms: request.lock_ttl,
        wait_ms: wait_ms.filter(|ms| *ms > 0),
        return_values: request.return_values,
        check_existence: request.check_existence,
        lock_only_if_exists: request.lock_only_if_exists,
        allow_conflict: is_forced,
        unchanged_since: None,
        min_commit_ts: Timestamp(request.min_commit_ts),
    };
    let tag = Some(&call.context.resource_group_tag).filter(|it| it.len() <= MAX_TAG_BYTES);
    let hints = ClientHints {
        // The other clients would pass the conflict on to the application, so they get the lock.
        restarts_after_wait: call.is_client_go() && !is_forced,
        tag: tag.cloned().unwrap_or_default(),
        ..call.hints()
    };
    let mut response = PessimisticLockResponse::default();
    match call.service().hinted_lock(lock, shared > 0, &hints, &call.options).await {
        Ok(keys) if is_forced => response.results = keys.into_iter().map(key_result).collect(),
        Ok(keys) => {
            for key in keys {
                response.not_founds.extend(
                    (request.return_values || request.check_existence).then_some(!key.exists),
                );
                response
                    .values
                    .extend(request.return_values.then(|| key.value.unwrap_or_default()));
            }
        }
        Err(ServiceError { txn: Some(error), .. })
            if is_forced || matches!(*error, TxnError::Deadlock { .. }) =>
        {
            response.errors.push(Box::pin(tagged_error(call, *error, hints.tag)).await);
            response.results.extend(is_forced.then(|| PessimisticLockKeyResult {
                r#type: PessimisticLockKeyResultType::LockResultFailed.into(),
                ..Default::default()
            }));
        }
        Err(error) => return Err(error),
    }
    Ok(response)
}

/// Adds the tags of its waits to a deadlock. TiDB finds the statements by them.
async fn tagged_error(call: &RegionCall, error: TxnError, own_tag: Bytes) -> KeyError {
    let TxnError::Deadlock { lock_ts, key, cycle, .. } = error else {
        return key_error(error, call.view());
    };
    let others = call.service().wait_tags(cycle.get(1..).unwrap_or_default(), &call.options).await;
    let tags = std::iter::once(own_tag).chain(others);
    deadlock(key, lock_ts, cycle.into_iter().zip(tags).collect(), call.view())
}

fn key_result(key: LockedKey) -> PessimisticLockKeyResult {
    let kind = match key.conflict_ts {
        Timestamp::ZERO => PessimisticLockKeyResultType::LockResultNormal,
        _ => PessimisticLockKeyResultType::LockResultLockedWithConflict,
    };
    PessimisticLockKeyResult {
        r#type: kind.into(),
        value: key.value.unwrap_or_default(),
        existence: key.exists,
        locked_with_conflict_ts: key.conflict_ts.get(),
    }
}

impl RegionCall {
    /// Runs a command for the `keys` of transaction `start_ts`. Without keys, runs one for each
    /// transaction that started at or before `start_ts` and has locks in the Region.
    async fn for_locks(
        &self,
        keys: Vec<Bytes>,
        start_ts: Timestamp,
        build: &dyn Fn(Timestamp, Vec<Key>) -> Option<TxnCommand>,
    ) -> Result<()> {
        if let Some(range) = self.whole_region().filter(|_| keys.is_empty()) {
            self.service().external_sweep(range, start_ts, build, &self.options).await?;
        } else if !keys.is_empty()
            && let Some(command) = build(start_ts, self.distinct_keys(keys)?)
        {
            self.command(command).await?;
        }
        Ok(())
    }
}

pub(super) async fn release(
    call: &RegionCall,
    request: PessimisticRollbackRequest,
) -> Result<PessimisticRollbackResponse> {
    let (start_ts, for_update_ts) =
        (Timestamp(request.start_version), Timestamp(request.for_update_ts));
    let build = |holder, keys| {
        (holder == start_ts).then_some(TxnCommand::PessimisticRollback {
            keys,
            start_ts,
            for_update_ts,
        })
    };
    call.for_locks(request.keys, start_ts, &build).await.map(|()| Default::default())
}

pub(super) async fn resolve(
    call: &RegionCall,
    request: ResolveLockRequest,
) -> Result<ResolveLockResponse> {
    let (outcomes, keys) = match request.start_version {
        0 => (request.txn_infos.iter().map(|it| (it.txn, it.status)).collect(), Vec::new()),
        start => (BTreeMap::from([(start, request.commit_version)]), request.keys),
    };
    let newest = Timestamp(outcomes.keys().next_back().copied().unwrap_or_default());
    let build = |start_ts: Timestamp, keys| {
        Some(TxnCommand::ResolveKeys {
            keys,
            start_ts,
            commit_ts: Timestamp(*outcomes.get(&start_ts.get())?),
        })
    };
    call.for_locks(keys, newest, &build).await.map(|()| Default::default())
}

pub(super) async fn keep_alive(
    call: &RegionCall,
    request: TxnHeartBeatRequest,
) -> Result<TxnHeartBeatResponse> {
    let (primary, start_ts) = (call.key(request.primary_lock)?, Timestamp(request.start_version));
    let beat = HeartBeat {
        primary: primary.clone(),
        start_ts,
        ttl_ms: request.advise_lock_ttl,
        readers_wait_until: Timestamp::ZERO,
    };
    let reply = call.command(TxnCommand::HeartBeat(beat)).await?;
    let TxnReply::Alive { ttl_ms } = reply else { return Err(ServiceError::unexpected(&reply)) };
    if request.min_commit_ts > request.start_version {
        // A status check raises `min_commit_ts` past its caller, and nothing has expired at `start_ts`.
        let push = CheckTxnStatus {
            primary,
            start_ts,
            caller_start_ts: Timestamp(request.min_commit_ts - 1),
            current_ts: start_ts,
            rollback_if_not_exist: false,
            force_sync_commit: false,
            resolving_pessimistic_lock: false,
            verify_is_primary: false,
        };
        call.command(TxnCommand::CheckTxnStatus(push)).await?;
    }
    Ok(TxnHeartBeatResponse { lock_ttl: ttl_ms, ..Default::default() })
}

pub(super) async fn check_status(
    call: &RegionCall,
    request: CheckTxnStatusRequest,
) -> Result<CheckTxnStatusResponse> {
    let check = CheckTxnStatus {
        primary: call.key(request.primary_key)?,
        start_ts: Timestamp(request.lock_ts),
        caller_start_ts: Timestamp(request.caller_start_ts),
        current_ts: Timestamp(request.current_ts),
        rollback_if_not_exist: request.rollback_if_not_exist,
        force_sync_commit: request.force_sync_commit,
        resolving_pessimistic_lock: request.resolving_pessimistic_lock,
        verify_is_primary: request.verify_is_primary,
    };
    let mut response = CheckTxnStatusResponse::default();
    match call.command(TxnCommand::CheckTxnStatus(check)).await? {
        TxnReply::Status(TxnStatus::Committed { commit_ts }) => {
            response.commit_version = commit_ts.get()
        }
        TxnReply::Status(TxnStatus::RolledBack { action }) => {
            response.set_action(action_of(action))
        }
        TxnReply::Status(TxnStatus::Alive { lock, action }) => {
            response.set_action(action_of(action));
            // 0 would mean that it was rolled back.
            response.lock_ttl = lock.ttl_ms.max(1);
            response.lock_info = Some(lock_info(*lock, call.view()));
        }
        other => return Err(ServiceError::unexpected(&other)),
    }
    Ok(response)
}

fn action_of(action: StatusAction) -> Action {
    match action {
        StatusAction::None => Action::NoAction,
        StatusAction::ExpiredRolledBack => Action::TtlExpireRollback,
        StatusAction::MissingRolledBack => Action::LockNotExistRollback,
        StatusAction::MinCommitTsPushed => Action::MinCommitTsPushed,
        StatusAction::ExpiredPessimisticRolledBack => Action::TtlExpirePessimisticRollback,
        StatusAction::MissingDoNothing => Action::LockNotExistDoNothing,
    }
}

pub(super) async fn check_secondaries(
    call: &RegionCall,
    request: CheckSecondaryLocksRequest,
) -> Result<CheckSecondaryLocksResponse> {
    let reply = call
        .command(TxnCommand::CheckSecondaryLocks {
            keys: call.keys(request.keys)?,
            start_ts: Timestamp(request.start_version),
        })
        .await?;
    let TxnReply::Secondaries { locks, commit_ts } = reply else {
        return Err(ServiceError::unexpected(&reply));
    };
    let locks = locks.into_iter().map(|lock| lock_info(lock, call.view())).collect();
    Ok(CheckSecondaryLocksResponse { locks, commit_ts: commit_ts.get(), ..Default::default() })
}

/// Runs as a status check. A plain rollback could undo an async commit, which old clients do not know about.
pub(super) async fn clean_up(
    call: &RegionCall,
    request: CleanupRequest,
) -> Result<CleanupResponse> {
    let check = CheckTxnStatusRequest {
        primary_key: request.key,
        lock_ts: request.start_version,
        current_ts: if request.current_ts == 0 { u64::MAX } else { request.current_ts },
        rollback_if_not_exist: true,
        ..Default::default()
    };
    let CheckTxnStatusResponse { commit_version, lock_info, .. } =
        check_status(call, check).await?;
    let error = lock_info.map(|lock| KeyError { locked: Some(lock), ..Default::default() }.into());
    Ok(CleanupResponse { region_error: None, error, commit_version })
}

pub(super) async fn scan(call: &RegionCall, request: ScanLockRequest) -> Result<ScanLockResponse> {
    let Some(range) = call.range(request.start_key, request.end_key, false)? else {
        return Ok(Default::default());
    };
    let limit = if request.limit == 0 { usize::MAX } else { request.limit as usize };
    let locks = call
        .service()
        .external_locks(range, Timestamp(request.max_version), limit, &call.options)
        .await?;
    Ok(ScanLockResponse {
        locks: locks.into_iter().map(|lock| lock_info(lock, call.view())).collect(),
        ..Default::default()
    })
}
