//! The schedulers, under their own names and PD's. Lightning and BR pause them for an import, and a
//! pause ends by itself unless it is renewed.
use super::evictions::{self, Eviction};
use super::records::text;
use super::reports::{Report, date, schedule};
use super::request::invalid;
use super::{refusals, settings};
use crate::call::Call;
use serde::Deserialize;
use serde_json::json;
use std::time::Duration;
use tonic::Status;
use troupe_actors::client::kv_service::ServiceError;
use troupe_config::Config;
use troupe_types::pd::schedule::{
    ScheduleReply, ScheduleRequest, Scheduler, SchedulerView, Switch,
};
use troupe_types::plain_json::PlainJson;

/// Clients pause only the schedulers that they find under these names.
const PD_NAMES: [(&str, &[Scheduler]); 3] = [
    ("balance-leader-scheduler", &[Scheduler::BalanceLeaders]),
    ("balance-region-scheduler", &[Scheduler::BalanceRegions]),
    (
        "balance-hot-region-scheduler",
        &[Scheduler::HotReads, Scheduler::HotWrites, Scheduler::GroupLeaders],
    ),
];
/// Below this key of the gRPC port's etcd is the end of the pause that [`switch`] has interrupted.
const PAUSES: &str = "/pd/scheduler_pauses/";

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Pause {
    /// In seconds. 0 ends the pause.
    delay: u32,
}

pub(super) async fn all(call: &Call) -> Result<Vec<SchedulerView>, Status> {
    match schedule(call, ScheduleRequest::Schedulers).await? {
        ScheduleReply::Schedulers(all) => Ok(all),
        other => Err(ServiceError::unexpected(&other).into()),
    }
}

pub(super) fn switch_of(all: &[SchedulerView], scheduler: Scheduler) -> Switch {
    all.iter().find(|it| it.scheduler == scheduler).map_or(Switch::Off, |it| it.switch)
}

/// Returns the schedulers that `name` stands for. There is at least one.
async fn named(call: &Call, name: &str) -> Result<Vec<SchedulerView>, Status> {
    let alias = PD_NAMES.iter().find(|(alias, _)| *alias == name).map_or(&[][..], |it| it.1);
    let mut all = all(call).await?;
    all.retain(|it| it.scheduler.name() == name || alias.contains(&it.scheduler));
    if all.is_empty() {
        return Err(Status::not_found("there is no such scheduler; see `troupe ctl schedulers`"));
    }
    Ok(all)
}

pub(super) async fn list(call: &Call, status: &str, with_times: bool) -> Report {
    let is_listed: fn(Switch) -> bool = match (status, with_times) {
        ("", false) => |switch| switch != Switch::Off,
        ("paused", _) => |switch| matches!(switch, Switch::PausedUntil(_)),
        ("disabled", false) => |switch| switch == Switch::Off,
        (_, false) => return Err(invalid("`status` must be `paused` or `disabled`")),
        (_, true) => return Err(invalid("only the status `paused` has timestamps")),
    };
    let all = all(call).await?;
    let mut listed = Vec::from_iter(all.iter().map(|it| (it.scheduler.name(), it.switch)));
    for (name, ours) in PD_NAMES {
        // During an upgrade, a new scheduler does not exist yet.
        let mut switches = all.iter().filter(|it| ours.contains(&it.scheduler)).map(|it| it.switch);
        listed.extend(switches.find(|it| is_listed(*it)).map(|switch| (name, switch)));
    }
    if !evictions::evicted(call).await?.is_empty() {
        listed.push((evictions::NAME, switch_of(&all, Scheduler::EvictLeaders)));
    }
    let entry = |(name, switch)| match switch {
        Switch::PausedUntil(end) if with_times => {
            json!({ "name": name, "resume_at": date(end.get()) })
        }
        _ => json!(name),
    };
    Ok(listed.into_iter().filter(|it| is_listed(it.1)).map(entry).collect())
}

pub(super) async fn describe(call: &Call, name: &str) -> Report {
    let named = named(call, name).await?;
    let status = match named.iter().map(|it| it.switch).find(|it| *it != Switch::Off) {
        None => "disabled",
        Some(Switch::PausedUntil(_)) => "paused",
        Some(_) if named.iter().any(|it| it.totals.running > 0) => "scheduling",
        Some(_) => "normal",
    };
    let summary = Vec::from_iter(named.iter().map(|it| &*it.verdict)).join("; ");
    let timestamp = call.service().cluster_time().get() / 1000;
    Ok(json!({ "name": name, "status": status, "summary": summary, "timestamp": timestamp }))
}

/// Checks that switching on `scheduler` would have an effect.
pub(super) fn check_allowed(scheduler: Scheduler, config: &Config) -> Result<(), Status> {
    let key = match scheduler {
        Scheduler::MergeRegions if !config.regions.merge => "regions.merge",
        _ if scheduler.is_balancer() && !config.schedule.balance => "schedule.balance",
        _ => return Ok(()),
    };
    Err(invalid(format!("{key} is false; run `troupe ctl config set {key}=true`")))
}

pub(super) async fn add(call: &Call, PlainJson(request): PlainJson) -> Result<(), Status> {
    let name = request["name"].as_str().ok_or_else(|| invalid("a scheduler needs a `name`"))?;
    if name == evictions::NAME {
        let eviction = Eviction::deserialize(&request);
        let eviction = eviction.map_err(|error| invalid(format!("{:.300}", error.to_string())))?;
        return evictions::begin(call, eviction).await;
    }
    let is_known = Scheduler::from_name(name).is_some() || PD_NAMES.iter().any(|it| it.0 == name);
    if !is_known || request.as_object().is_some_and(|it| it.len() > 1) {
        return Err(refusals::for_scheduler(name));
    }
    call.administer()?;
    let config = settings::current(call).await?;
    for SchedulerView { scheduler, switch, .. } in named(call, name).await? {
        if switch == Switch::Off {
            check_allowed(scheduler, &config)?;
            schedule(call, ScheduleRequest::SwitchScheduler { scheduler, is_on: true }).await?;
        }
    }
    Ok(())
}

pub(super) async fn remove(call: &Call, name: &str) -> Result<(), Status> {
    if let Some(rest) = name.strip_prefix(evictions::NAME) {
        let store = rest.strip_prefix('-').and_then(|id| id.parse().ok());
        if rest.is_empty() || store.is_some() {
            return evictions::end(call, store).await;
        }
    }
    call.administer()?;
    for SchedulerView { scheduler, .. } in named(call, name).await? {
        schedule(call, ScheduleRequest::SwitchScheduler { scheduler, is_on: false }).await?;
    }
    Ok(())
}

/// Switches a scheduler off or on. TiDB does that to merges around a flashback, so a pause outlasts it.
pub(super) async fn switch(call: &Call, scheduler: Scheduler, is_on: bool) -> Result<(), Status> {
    let old = switch_of(&all(call).await?, scheduler);
    if is_on == (old != Switch::Off) {
        return Ok(());
    }
    let key = format!("{PAUSES}{}", scheduler.name());
    let pause = call.with_meta_of(0, |draft| match old {
        Switch::Off => draft.get(&key),
        Switch::On => draft.unset(&key).map(|()| None),
        Switch::PausedUntil(end) => draft.set(&key, end.get().to_string()).map(|()| None),
    });
    let end_ms = pause.await?.and_then(|it| text(&it.value).parse::<u64>().ok()).unwrap_or(0);
    schedule(call, ScheduleRequest::SwitchScheduler { scheduler, is_on }).await?;
    match end_ms.saturating_sub(call.service().cluster_time().get()) {
        0 => Ok(()),
        ms => pause_for(call, scheduler, Duration::from_millis(ms)).await,
    }
}

pub(super) async fn pause_for(
    call: &Call,
    scheduler: Scheduler,
    length: Duration,
) -> Result<(), Status> {
    schedule(call, ScheduleRequest::PauseScheduler { scheduler, length }).await.map(drop)
}

pub(super) async fn pause(call: &Call, name: &str, Pause { delay }: Pause) -> Result<(), Status> {
    call.administer()?;
    if name == evictions::NAME {
        return Err(invalid(
            "remove it instead, or run `troupe ctl scheduler pause evict-leaders`, which also leaves slow Stores their leaders",
        ));
    }
    for view in named(call, name).await? {
        pause_for(call, view.scheduler, Duration::from_secs(delay.into())).await?;
    }
    Ok(())
}
