//! Both generations of PD's calls for garbage collection.
//!
//! A client that drives collection is a barrier named `gc_worker`, which holds the cluster's own
//! collector at the client's safe point. That collector still resolves all locks before it removes
//! anything, because no client can see them all. The cluster has one safe point, so a call for a
//! single keyspace can hold it back but never advances it.
//!
//! On a port with a keyspace of its own, a call that names no keyspace is for that one. TiDB thus keeps
//! as much history as it is set to, whatever other applications ask for.
use super::records::text;
use super::reports::Report;
use super::{keyspaces, refusal};
use crate::call::Call;
use crate::proto::pdpb::*;
use bytes::Bytes;
use serde_json::json;
use tonic::Status;
use troupe_actors::client::kv_service::ServiceError;
use troupe_types::pd::{PdReply, PdRequest};
use troupe_types::txn::gc::{self, GcBarrier};
use troupe_types::{Code, Timestamp, UnixMillis};

const DRIVER: &str = GcBarrier::DRIVER;
/// The prefix of the barriers that clients set for every keyspace.
const GLOBAL: &str = "global.";
/// Below this key of etcd, each TiDB server keeps the start of its oldest transaction.
const OLDEST_TRANSACTIONS: &str = "/tidb/server/minstartts/";
/// Older clients read the transaction safe point from this key of etcd.
const SAVED_SAFE_POINT: &str = "/tidb/store/gcworker/saved_safe_point";

type Result<T, E = Status> = std::result::Result<T, E>;

/// The id by which clients name no keyspace.
const NO_KEYSPACE: u32 = u32::MAX;

/// A keyspace, or the whole cluster.
#[derive(Clone, Copy)]
struct Scope {
    /// The id in the request.
    named: u32,
    /// `None` for the whole cluster.
    keyspace: Option<u32>,
}

impl Scope {
    fn new(call: &Call, named: u32) -> Self {
        let of_port = Some(call.view().keyspace).filter(|it| *it != 0);
        Self { named, keyspace: if named == NO_KEYSPACE { of_port } else { Some(named) } }
    }

    fn of(call: &Call, scope: Option<KeyspaceScope>) -> Self {
        Self::new(call, scope.map_or(NO_KEYSPACE, |it| it.keyspace_id()))
    }

    fn prefix(self) -> String {
        self.keyspace.map(GcBarrier::prefix_for).unwrap_or_default()
    }

    fn etcd_key(self, key: &str) -> String {
        match self.named {
            NO_KEYSPACE => key.to_owned(),
            id => format!("/keyspaces/tidb/{id}{key}"),
        }
    }

    fn service(self, name: &str) -> String {
        self.prefix() + name
    }

    fn safe_point(self, state: &gc::GcState) -> u64 {
        let service = self.service(DRIVER);
        state
            .barriers
            .iter()
            .find(|it| it.service == service)
            .map_or(state.txn_safe_point, |it| it.ts)
            .get()
    }

    fn describe(self, call: &Call, state: &gc::GcState, with_barriers: bool) -> GcState {
        GcState {
            keyspace_scope: Some(KeyspaceScope { keyspace_id: Some(self.named) }),
            txn_safe_point: self.safe_point(state),
            gc_safe_point: state.gc_safe_point.get(),
            gc_barriers: if with_barriers {
                barriers(call, state, &self.prefix())
            } else {
                Vec::new()
            },
        }
    }
}

/// Returns the barriers under `prefix` other than its driver, with the names that clients know.
fn barriers(call: &Call, state: &gc::GcState, prefix: &str) -> Vec<GcBarrierInfo> {
    let now = call.service().cluster_time().get();
    let info = |it: &GcBarrier| {
        let name = it.service.strip_prefix(prefix).filter(|name| *name != DRIVER)?;
        let ttl_seconds = it
            .expires_at
            .map_or(i64::MAX, |end| end.get().saturating_sub(now).div_ceil(1000).cast_signed());
        Some(GcBarrierInfo { barrier_id: name.to_owned(), barrier_ts: it.ts.get(), ttl_seconds })
    };
    state.barriers.iter().filter_map(info).collect()
}

/// Lists the barriers that hold back the port's keyspace, for PD's HTTP API.
pub(super) async fn report(call: &Call) -> Report {
    let (scope, state) = (Scope::new(call, NO_KEYSPACE), ask(call, PdRequest::GcState).await?);
    let prefix = scope.prefix();
    let entry = |it: &GcBarrier| {
        let own = it.service.strip_prefix(&prefix);
        let name = own.or_else(|| it.holds_everything().then_some(&it.service))?;
        let expired_at = it.expires_at.map_or(i64::MAX, |end| (end.get() / 1000).cast_signed());
        Some(json!({ "service_id": name, "expired_at": expired_at, "safe_point": it.ts.get() }))
    };
    let all = Vec::from_iter(state.barriers.iter().filter_map(entry));
    let oldest = all.iter().filter_map(|it| it["safe_point"].as_u64()).min().unwrap_or_default();
    Ok(json!({
        "service_gc_safe_points": all, "min_service_gc_safe_point": oldest, "gc_safe_point": state.gc_safe_point.get(),
    }))
}

/// Removes a barrier by its name in [`report`].
pub(super) async fn remove_listed(call: &Call, name: &str) -> Result<()> {
    call.administer()?;
    let own = barrier_service(&Scope::new(call, NO_KEYSPACE).prefix(), name).map_err(|_| {
        Status::invalid_argument(
            "this barrier belongs to a collector or a job; see `troupe ctl gc barrier remove` and `troupe job`",
        )
    })?;
    let all = ask(call, PdRequest::GcState).await?.barriers;
    let found = (all.iter().find(|it| it.service == own))
        .or_else(|| all.iter().find(|it| it.service == name && it.holds_everything()));
    let service =
        found.ok_or_else(|| Status::not_found("there is no such barrier"))?.service.clone();
    Ok(ask(call, PdRequest::RemoveGcBarrier { service }).await.map(drop)?)
}

async fn ask(call: &Call, request: PdRequest) -> Result<gc::GcState, ServiceError> {
    match call.pd(request).await? {
        PdReply::Gc(state) => Ok(state),
        other => Err(ServiceError::unexpected(&other)),
    }
}

async fn put_barrier(
    call: &Call,
    service: String,
    ts: u64,
    ttl_seconds: i64,
) -> Result<gc::GcState, ServiceError> {
    let end = ttl_seconds
        .max(0)
        .checked_mul(1000)
        .map(|ms| UnixMillis(call.service().cluster_time().get() + ms.cast_unsigned()));
    ask(call, PdRequest::SetGcBarrier(GcBarrier { service, ts: Timestamp(ts), expires_at: end }))
        .await
}

/// Sets a client's barrier, unless the driver of `scope` has passed it. PD compares only with the
/// collector's safe point, which may be lower. A barrier that is in force can always be renewed.
async fn hold(
    call: &Call,
    scope: Scope,
    service: String,
    ts: u64,
    ttl_seconds: i64,
) -> Result<(), ServiceError> {
    let state = ask(call, PdRequest::GcState).await?;
    let is_renewal = state.barriers.iter().any(|it| it.service == service && it.ts.get() <= ts);
    let safe_point = scope.safe_point(&state);
    if ts < safe_point && !is_renewal {
        let detail = format!("{ts} is below the safe point, which is {safe_point}");
        return Err(ServiceError::new(Code::SnapshotGone, detail));
    }
    put_barrier(call, service, ts, ttl_seconds).await.map(drop)
}

/// Returns a barrier for the oldest transaction of each TiDB server.
async fn running_transactions(call: &Call, scope: Scope) -> Result<Vec<GcBarrierInfo>> {
    let records = call.with_meta(|draft| draft.list(&scope.etcd_key(OLDEST_TRANSACTIONS))).await?;
    let barriers = records.iter().filter_map(|it| {
        let barrier_ts = text(&it.value).parse().ok().filter(|ts| *ts > 0)?;
        Some(GcBarrierInfo { barrier_id: text(&it.key), barrier_ts, ttl_seconds: i64::MAX })
    });
    Ok(barriers.collect())
}

/// Like [`drive`], and raises the safe point in etcd. Callers of `UpdateGCSafePoint` do that themselves.
async fn drive_and_save(call: &Call, scope: Scope, target: u64) -> Result<AdvanceResponse> {
    let (response, key) = (drive(call, scope, target).await?, scope.etcd_key(SAVED_SAFE_POINT));
    call.with_meta(|draft| match draft.get(&key)?.map(|it| text(&it.value).parse::<u64>()) {
        Some(Ok(saved)) if saved >= response.new_safe_point => Ok(()),
        _ => draft.set(&key, response.new_safe_point.to_string()),
    })
    .await?;
    Ok(response)
}

/// Moves the driver of `scope` towards `target`, but not past a running transaction, a barrier of that scope,
/// or one that holds everything, such as an operator's.
///
/// A job's barrier holds back only the cluster's collector. The job waits for the driver before it breaks
/// an old lock, so the driver must not wait for the job.
///
/// The driver takes over even if `target` is below the safe point. Otherwise one that keeps more
/// history than `gc.life-time` would never catch up with the cluster's collector.
async fn drive(call: &Call, scope: Scope, target: u64) -> Result<AdvanceResponse> {
    call.administer()?;
    let running = running_transactions(call, scope).await?;
    let state = ask(call, PdRequest::GcState).await?;
    let for_all = state.barriers.iter().filter(|it| it.holds_everything()).map(|it| {
        let barrier_id = it.service.strip_prefix(GLOBAL).unwrap_or(&it.service).to_owned();
        GcBarrierInfo { barrier_id, barrier_ts: it.ts.get(), ttl_seconds: i64::MAX }
    });
    let own = barriers(call, &state, &scope.prefix()).into_iter();
    let blocker = for_all
        .chain(own.filter(|it| !it.barrier_id.starts_with(GcBarrier::JOB_PREFIX)))
        .chain(running)
        .filter(|it| it.barrier_ts < target)
        .min_by_key(|it| it.barrier_ts);
    let old_safe_point = scope.safe_point(&state);
    let new_safe_point = blocker.as_ref().map_or(target, |it| it.barrier_ts).max(old_safe_point);
    put_barrier(call, scope.service(DRIVER), new_safe_point, i64::MAX).await?;
    if scope.keyspace.is_none() {
        ask(call, PdRequest::AdvanceTxnSafePoint { target: Timestamp(new_safe_point) }).await?;
    }
    Ok(AdvanceResponse {
        header: None,
        old_safe_point,
        new_safe_point,
        blocker_description: blocker.map(|it| it.barrier_id).unwrap_or_default(),
    })
}

pub(super) async fn safe_point(call: &Call, _: PlainRequest) -> Result<SafePointResponse> {
    keyspace_safe_point(call, SafePointRequest { header: None, keyspace_id: NO_KEYSPACE }).await
}

pub(super) async fn keyspace_safe_point(
    call: &Call,
    request: SafePointRequest,
) -> Result<SafePointResponse> {
    let scope = Scope::new(call, request.keyspace_id);
    Ok(SafePointResponse {
        header: None,
        safe_point: scope.safe_point(&ask(call, PdRequest::GcState).await?),
    })
}

pub(super) async fn update(
    call: &Call,
    request: UpdateGcSafePointRequest,
) -> Result<SafePointResponse> {
    let UpdateGcSafePointRequest { header, safe_point } = request;
    update_keyspace(
        call,
        UpdateGcSafePointV2Request { header, keyspace_id: NO_KEYSPACE, safe_point },
    )
    .await
}

pub(super) async fn update_keyspace(
    call: &Call,
    request: UpdateGcSafePointV2Request,
) -> Result<SafePointResponse> {
    let UpdateGcSafePointV2Request { header, keyspace_id, safe_point } = request;
    // Backup tools read the safe point this way, and never advance it.
    if safe_point == 0 {
        call.client.check_admin()?;
        return keyspace_safe_point(call, SafePointRequest { header, keyspace_id }).await;
    }
    let safe_point = drive(call, Scope::new(call, keyspace_id), safe_point).await?.new_safe_point;
    Ok(SafePointResponse { header: None, safe_point })
}

pub(super) async fn update_service(
    call: &Call,
    request: UpdateServiceGcSafePointRequest,
) -> Result<UpdateServiceSafePointV2Response> {
    let UpdateServiceGcSafePointRequest { header, service_id, ttl, safe_point } = request;
    update_keyspace_service(
        call,
        UpdateServiceSafePointV2Request {
            header,
            keyspace_id: NO_KEYSPACE,
            service_id,
            safe_point,
            ttl,
        },
    )
    .await
}

/// Returns the lowest safe point of all services. A service that comes too late sees that it is above its own.
pub(super) async fn update_keyspace_service(
    call: &Call,
    request: UpdateServiceSafePointV2Request,
) -> Result<UpdateServiceSafePointV2Response> {
    call.administer()?;
    let (scope, name) =
        (Scope::new(call, request.keyspace_id), String::from_utf8_lossy(&request.service_id));
    // TiKV-CDC says this once its last changefeed is gone.
    let holds_nothing = request.safe_point >= u64::MAX - 1 && name != DRIVER;
    if request.ttl <= 0 || holds_nothing {
        ask(call, PdRequest::RemoveGcBarrier { service: scope.service(&name) }).await?;
    } else if name == DRIVER {
        drive_and_save(call, scope, request.safe_point).await?;
    } else if let Err(error) =
        hold(call, scope, barrier_service(&scope.prefix(), &name)?, request.safe_point, request.ttl)
            .await
        && error.code != Code::SnapshotGone
    {
        return Err(error.into());
    }
    let min_safe_point = scope.safe_point(&ask(call, PdRequest::GcState).await?);
    Ok(UpdateServiceSafePointV2Response {
        header: None,
        service_id: Bytes::from(DRIVER),
        ttl: i64::MAX,
        min_safe_point,
    })
}

pub(super) async fn advance_txn(call: &Call, request: AdvanceRequest) -> Result<AdvanceResponse> {
    let scope = Scope::of(call, request.keyspace_scope);
    let mut response = drive_and_save(call, scope, request.target).await?;
    if request.target < response.old_safe_point {
        // Clients match the text in brackets.
        response.header = refusal(
            ErrorType::Unknown,
            format!(
                "[PD:gc:ErrDecreasingTxnSafePoint] the safe point is already {}, and collection \
                 now waits for a client to advance it; to make collection automatic again, run \
                 `troupe ctl gc barrier remove {}`",
                response.old_safe_point,
                scope.service(DRIVER)
            ),
        );
    }
    Ok(response)
}

/// Only checks the target, because the cluster's collector follows the transaction safe point by itself.
pub(super) async fn advance_gc(call: &Call, request: AdvanceRequest) -> Result<AdvanceResponse> {
    call.client.check_admin()?;
    let state = ask(call, PdRequest::GcState).await?;
    if request.target > Scope::of(call, request.keyspace_scope).safe_point(&state) {
        return Err(ServiceError::new(
            Code::BadParameter,
            "the GC safe point cannot pass the transaction safe point",
        )
        .into());
    }
    let old_safe_point = state.gc_safe_point.get();
    Ok(AdvanceResponse {
        old_safe_point,
        new_safe_point: request.target.max(old_safe_point),
        ..Default::default()
    })
}

fn barrier_service(prefix: &str, id: &str) -> Result<String, ServiceError> {
    if id.rsplit('.').next() == Some(DRIVER) || id.starts_with(GcBarrier::JOB_PREFIX) {
        let detail = format!("the id {DRIVER} and those that start with `job.` are reserved");
        return Err(ServiceError::new(Code::BadParameter, detail));
    }
    Ok(format!("{prefix}{id}"))
}

async fn set(
    call: &Call,
    scope: Scope,
    prefix: &str,
    barrier: GcBarrierInfo,
) -> Result<BarrierResponse> {
    call.administer()?;
    let service = barrier_service(prefix, &barrier.barrier_id)?;
    hold(call, scope, service, barrier.barrier_ts, barrier.ttl_seconds).await?;
    Ok(BarrierResponse { header: None, barrier: Some(barrier) })
}

pub(super) async fn set_barrier(
    call: &Call,
    request: SetGcBarrierRequest,
) -> Result<BarrierResponse> {
    let SetGcBarrierRequest { keyspace_scope, barrier_id, barrier_ts, ttl_seconds, .. } = request;
    let scope = Scope::of(call, keyspace_scope);
    set(call, scope, &scope.prefix(), GcBarrierInfo { barrier_id, barrier_ts, ttl_seconds }).await
}

pub(super) async fn set_global_barrier(
    call: &Call,
    request: SetGlobalGcBarrierRequest,
) -> Result<BarrierResponse> {
    let SetGlobalGcBarrierRequest { barrier_id, barrier_ts, ttl_seconds, .. } = request;
    set(call, Scope::of(call, None), GLOBAL, GcBarrierInfo { barrier_id, barrier_ts, ttl_seconds })
        .await
}

async fn delete(call: &Call, prefix: &str, id: &str) -> Result<BarrierResponse> {
    call.administer()?;
    let before = barriers(call, &ask(call, PdRequest::GcState).await?, prefix);
    ask(call, PdRequest::RemoveGcBarrier { service: barrier_service(prefix, id)? }).await?;
    Ok(BarrierResponse { header: None, barrier: before.into_iter().find(|it| it.barrier_id == id) })
}

pub(super) async fn delete_barrier(
    call: &Call,
    request: DeleteGcBarrierRequest,
) -> Result<BarrierResponse> {
    delete(call, &Scope::of(call, request.keyspace_scope).prefix(), &request.barrier_id).await
}

pub(super) async fn delete_global_barrier(
    call: &Call,
    request: DeleteGlobalGcBarrierRequest,
) -> Result<BarrierResponse> {
    delete(call, GLOBAL, &request.barrier_id).await
}

/// Only administrators see barriers.
pub(super) async fn state(call: &Call, request: GetGcStateRequest) -> Result<GetGcStateResponse> {
    let (scope, is_admin) =
        (Scope::of(call, request.keyspace_scope), call.options.caller.is_admin());
    let state = ask(call, PdRequest::GcState).await?;
    Ok(GetGcStateResponse {
        header: None,
        gc_state: Some(scope.describe(call, &state, is_admin && !request.exclude_gc_barriers)),
        global_gc_barriers: (is_admin && request.include_global_gc_barriers)
            .then(|| GlobalGcBarriersInfo { barriers: barriers(call, &state, GLOBAL) }),
    })
}

pub(super) async fn all_states(
    call: &Call,
    request: AllGcStatesRequest,
) -> Result<AllGcStatesResponse> {
    call.client.check_admin()?;
    let keyspaces = keyspaces::all(call, Default::default()).await?.keyspaces;
    let scopes =
        keyspaces.iter().map(|it| it.id()).chain([NO_KEYSPACE]).map(|id| Scope::new(call, id));
    let state = ask(call, PdRequest::GcState).await?;
    let global = (!request.exclude_global_gc_barriers).then(|| barriers(call, &state, GLOBAL));
    Ok(AllGcStatesResponse {
        header: None,
        gc_states: scopes
            .map(|it| it.describe(call, &state, !request.exclude_gc_barriers))
            .collect(),
        global_gc_barriers: global.unwrap_or_default(),
    })
}
