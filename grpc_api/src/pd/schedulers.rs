//! The schedulers, as Lightning and BR pause them for an import. A pause ends by itself unless it is renewed.
use super::reports::{Report, schedule};
use crate::call::Call;
use serde::Deserialize;
use serde_json::json;
use std::collections::BTreeMap;
use std::time::Duration;
use tonic::Status;
use troupe_actors::client::kv_service::ServiceError;
use troupe_types::pd::schedule::{
    ScheduleReply, ScheduleRequest, Scheduler, SchedulerView, Switch,
};

/// Clients pause only the schedulers that they find under these names.
const PD_NAMES: [(&str, &[Scheduler]); 3] = [
    ("balance-leader-scheduler", &[Scheduler::BalanceLeaders]),
    ("balance-region-scheduler", &[Scheduler::BalanceRegions]),
    ("balance-hot-region-scheduler", &[Scheduler::HotReads, Scheduler::HotWrites]),
];

#[derive(Deserialize)]
pub(super) struct Pause {
    /// In seconds. 0 ends the pause.
    delay: u32,
}

/// Clients change only the settings that [`config`] shows.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct TemporaryConfig {
    #[serde(rename = "schedule.merge-schedule-limit")]
    merge_limit: Option<f64>,
}

async fn all(call: &Call) -> Result<Vec<SchedulerView>, Status> {
    match schedule(call, ScheduleRequest::Schedulers).await? {
        ScheduleReply::Schedulers(all) => Ok(all),
        other => Err(ServiceError::unexpected(&other).into()),
    }
}

pub(super) async fn list(call: &Call, status: &[&str]) -> Report {
    let is_listed: fn(Switch) -> bool = match status {
        [] | [""] => |switch| switch != Switch::Off,
        ["paused"] => |switch| matches!(switch, Switch::PausedUntil(_)),
        ["disabled"] => |switch| switch == Switch::Off,
        _ => return Err(Status::invalid_argument("`status` must be `paused` or `disabled`")),
    };
    let mut all = all(call).await?;
    all.retain(|it| is_listed(it.switch));
    let aliases =
        PD_NAMES.iter().filter(|(_, ours)| all.iter().any(|it| ours.contains(&it.scheduler)));
    Ok(all.iter().map(|it| it.scheduler.name()).chain(aliases.map(|(name, _)| *name)).collect())
}

pub(super) async fn config(call: &Call) -> Report {
    let is_merging =
        |it: &SchedulerView| it.scheduler == Scheduler::MergeRegions && it.switch == Switch::On;
    let limit = call.shared().parts.config.schedule.max_operators;
    Ok(
        json!({ "merge-schedule-limit": if all(call).await?.iter().any(is_merging) { limit } else { 0 } }),
    )
}

/// Accepts settings only with the values that they have. TiDB takes a missing path for success, so its
/// `FLASHBACK CLUSTER` stops in time only if the change is refused, and then restores what it has found.
pub(super) async fn confirm(call: &Call, settings: BTreeMap<String, f64>) -> Result<(), Status> {
    let current = config(call).await?;
    if settings.iter().all(|(name, value)| current[name].as_f64() == Some(*value)) {
        return Ok(());
    }
    Err(Status::invalid_argument(
        "Troupe does not support FLASHBACK CLUSTER or PD's settings; use `troupe ctl scheduler` and `troupe ctl config`",
    ))
}

async fn pause_for(call: &Call, scheduler: Scheduler, seconds: u32) -> Result<(), Status> {
    call.administer()?;
    let length = Duration::from_secs(seconds.into());
    schedule(call, ScheduleRequest::PauseScheduler { scheduler, length }).await.map(drop)
}

pub(super) async fn pause(call: &Call, name: &str, Pause { delay }: Pause) -> Result<(), Status> {
    let is_named = |it: &Scheduler| {
        it.name() == name
            || PD_NAMES.iter().any(|(alias, ours)| *alias == name && ours.contains(it))
    };
    let named = Vec::from_iter(Scheduler::ALL.into_iter().filter(is_named));
    if named.is_empty() {
        return Err(Status::not_found("there is no such scheduler"));
    }
    for scheduler in named {
        pause_for(call, scheduler, delay).await?;
    }
    Ok(())
}

/// Applies `config` for some `seconds`. A client ends by sending what it has found, for 0 seconds.
pub(super) async fn configure(
    call: &Call,
    config: TemporaryConfig,
    seconds: u32,
) -> Result<(), Status> {
    match config.merge_limit {
        Some(limit) if limit > 0.0 => pause_for(call, Scheduler::MergeRegions, 0).await,
        Some(_) if seconds > 0 => pause_for(call, Scheduler::MergeRegions, seconds).await,
        Some(_) | None => Ok(()),
    }
}
