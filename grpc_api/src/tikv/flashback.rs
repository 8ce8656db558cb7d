//! The two phases of TiDB's `FLASHBACK CLUSTER`, which it sends to each Region. ADR 42 has the protocol.
use super::context::{RegionCall, clamp, invalid, target_of};
use super::failure::Failure;
use crate::pd;
use crate::proto::errorpb;
use crate::proto::kvrpcpb::*;
use troupe_actors::client::kv_service::{CallOptions, ServiceError};
use troupe_types::{Code, KeyRange, Timestamp};

type Result<T> = std::result::Result<T, ServiceError>;

/// Turns away a read that would otherwise wait for the flashback's locks. TiDB then loads its schema from
/// before the flashback. Only the leader can refuse a write, because a repeated one may have succeeded.
pub(super) async fn admit_read(
    call: RegionCall,
    read_ts: Timestamp,
) -> std::result::Result<RegionCall, Failure> {
    let fence = fence_of(&call).await.map_err(|error| super::fail(&call, error))?;
    let Some(start_ts) = fence.filter(|it| read_ts >= *it) else {
        return Ok(call);
    };
    let (region_id, flashback_start_ts) = (call.context.region_id, start_ts.get());
    Err(Failure::Region(Box::new(errorpb::Error {
        message: format!("a flashback is in progress in Region {region_id}"),
        flashback_in_progress: Some(errorpb::FlashbackInProgress { region_id, flashback_start_ts }),
        ..Default::default()
    })))
}

pub(super) async fn prepare(
    call: &RegionCall,
    request: PrepareFlashbackToVersionRequest,
) -> Result<FlashbackToVersionResponse> {
    call.administer()?;
    let (service, options) = (call.service(), &patient(call));
    let (version, start_ts) = (Timestamp(request.version), Timestamp(request.start_ts));
    match fence_of(call).await? {
        Some(fence) if fence == start_ts => {}
        Some(fence) => {
            return Err(invalid(format!(
                "the flashback that started at {fence} must finish first"
            )));
        }
        None => {
            if version >= start_ts || start_ts > service.timestamp(options).await? {
                return Err(invalid(
                    "a flashback must start after its version, and not in the future",
                ));
            }
            let outside = || invalid("the range lies outside the Region");
            let wanted = clamp(
                call,
                request.start_key,
                request.end_key,
                &call.whole_region().ok_or_else(outside)?,
            )?;
            let wanted = wanted.ok_or_else(outside)?;
            // A fence cannot be taken back, so find out first whether the old rows are still there.
            let first = KeyRange::single(&wanted.start);
            service.diff_ignoring_drops(&first, (version, version), options).await?;
            cut_out(call, wanted).await?;
            service.set_fence(target_of(&call.context), Some(start_ts), options).await?;
        }
    }
    service.prepare_flashback(call.region.clone(), (version, start_ts), options).await?;
    Ok(Default::default())
}

pub(super) async fn commit(
    call: &RegionCall,
    request: FlashbackToVersionRequest,
) -> Result<FlashbackToVersionResponse> {
    call.administer()?;
    let (service, options) = (call.service(), &patient(call));
    let (start_ts, commit_ts) = (Timestamp(request.start_ts), Timestamp(request.commit_ts));
    // TiDB takes this for success, because it is also the reply to a repeat.
    if fence_of(call).await? != Some(start_ts) {
        let region_id = call.context.region_id;
        let error = errorpb::Error {
            message: format!("Region {region_id} is not prepared for this flashback"),
            flashback_not_prepared: Some(errorpb::FlashbackNotPrepared { region_id }),
            ..Default::default()
        };
        return Ok(FlashbackToVersionResponse {
            region_error: Some(error.into()),
            ..Default::default()
        });
    }
    if commit_ts <= start_ts || commit_ts > service.timestamp(options).await? {
        return Err(invalid("a flashback must commit after its start, and not in the future"));
    }
    service.commit_flashback(call.region.clone(), (start_ts, commit_ts), options).await?;
    service.set_fence(target_of(&call.context), None, options).await?;
    Ok(Default::default())
}

async fn fence_of(call: &RegionCall) -> Result<Option<Timestamp>> {
    call.service().fence_of(target_of(&call.context), &call.options).await
}

/// A fence covers its whole Region. If that has keys beside `wanted`, such as TiDB's own tables or another
/// keyspace, splits them off and has the client ask again.
async fn cut_out(call: &RegionCall, wanted: KeyRange) -> Result<()> {
    if wanted == call.region {
        return Ok(());
    }
    let bounds = [wanted.start, wanted.end].into_iter();
    pd::split(call, bounds.filter(|key| call.region.contains(key)).collect()).await?;
    Err(ServiceError::new(Code::RegionNotFound, "the Region was split at the ends of the range"))
}

/// TiDB waits for minutes, since a Region may have millions of changes.
fn patient(call: &RegionCall) -> CallOptions {
    let shared = call.shared();
    let deadline = shared.env().now().after(shared.parts.config.limits.deadline_max);
    CallOptions { deadline, ..call.options.clone() }
}
