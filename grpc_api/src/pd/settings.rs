//! The settings of PD that have a counterpart in Troupe. A change applies to the whole cluster.
use super::reports::{Report, go_duration, schedule};
use super::request::invalid;
use super::{VERSION, members, refusals, schedulers};
use crate::call::Call;
use serde::Deserialize;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::time::Duration;
use tonic::Status;
use troupe_actors::client::kv_service::ServiceError;
use troupe_config::{Config, ConfigError, Origin};
use troupe_types::duration::to_text;
use troupe_types::pd::schedule::{
    ScheduleReply, ScheduleRequest, Scheduler, SchedulerView, Switch,
};
use troupe_types::pd::settings::Settings;
use troupe_types::plain_json::PlainJson;

/// The number of automatic merges that PD runs at a time.
const MERGES: u32 = 16;
const MERGE_LIMIT: &str = "schedule.merge-schedule-limit";
/// BR raises these for a limited time if it finds them in `config/schedule`, and Troupe cannot do that.
const HIDDEN_FROM_BR: [&str; 3] =
    ["leader-schedule-limit", "region-schedule-limit", "max-snapshot-count"];

struct Setting {
    /// PD's section and name.
    name: &'static str,
    /// Troupe's.
    key: &'static str,
    show: fn(&Config) -> Value,
    /// Converts PD's value to Troupe's, or says what it must be.
    convert: fn(&str) -> Result<String, String>,
    /// The scheduler that a value of 0 switches off.
    scheduler: Option<Scheduler>,
}

const fn same(name: &'static str, key: &'static str, show: fn(&Config) -> Value) -> Setting {
    Setting { name, key, show, convert: |text| Ok(text.to_owned()), scheduler: None }
}

const SETTINGS: [Setting; 10] = [
    same("log.level", "log.level", |it| json!(it.log.level)),
    same("replication.max-replicas", "cluster.replicas", |it| json!(it.cluster.replicas)),
    same("replication.location-labels", "schedule.location-labels", |it| {
        json!(it.schedule.location_labels.join(","))
    }),
    same("schedule.max-snapshot-count", "schedule.snapshots-per-store", |it| {
        json!(it.schedule.snapshots_per_store)
    }),
    same("schedule.max-store-down-time", "schedule.replace-down-after", |it| {
        json!(go_duration(it.schedule.replace_down_after))
    }),
    same("schedule.split-merge-interval", "regions.merge-after", |it| {
        json!(go_duration(it.regions.merge_after))
    }),
    Setting {
        convert: |text| match text.parse::<f64>() {
            Ok(ratio) => Ok((ratio * 100.0).round().to_string()),
            Err(_) => Err("a number, such as 0.8".to_owned()),
        },
        ..same("schedule.low-space-ratio", "schedule.low-space-percent", |it| {
            json!(f64::from(it.schedule.low_space_percent) / 100.0)
        })
    },
    Setting {
        scheduler: Some(Scheduler::BalanceLeaders),
        ..same("schedule.leader-schedule-limit", "schedule.transfers-per-store", |it| {
            json!(it.schedule.transfers_per_store)
        })
    },
    Setting {
        scheduler: Some(Scheduler::BalanceRegions),
        ..same("schedule.region-schedule-limit", "schedule.max-operators", |it| {
            json!(it.schedule.max_operators)
        })
    },
    Setting {
        scheduler: Some(Scheduler::MergeRegions),
        convert: |text| match text.parse::<u32>() {
            Ok(MERGES..) => Ok("true".to_owned()),
            _ => Err(format!("0 or {MERGES}, because the number of merges at a time is fixed")),
        },
        ..same(MERGE_LIMIT, "regions.merge", |_| json!(MERGES))
    },
];

/// PD's settings that have only one value here.
const FIXED: [(&str, &str); 1] = [("replication.enable-placement-rules", "true")];

impl Setting {
    /// A pause does not show. Otherwise a client that restores what it has read would make it last.
    fn value(&self, config: &Config, schedulers: &[SchedulerView]) -> Value {
        match self.scheduler.map(|it| schedulers::switch_of(schedulers, it)) {
            Some(Switch::Off) => json!(0),
            _ => (self.show)(config),
        }
    }
}

/// Clients may leave out the section.
fn is_named(full: &str, name: &str) -> bool {
    full == name || full.split_once('.').is_some_and(|(_, short)| short == name)
}

fn as_text(value: &Value) -> String {
    match value {
        Value::String(text) => text.clone(),
        _ => value.as_f64().map_or_else(|| value.to_string(), |it| it.to_string()),
    }
}

fn bad(error: ConfigError) -> Status {
    invalid(format!("{:.500}", error.to_string()))
}

/// Returns the cluster's settings, and this node's configuration with them.
async fn load(call: &Call) -> Result<(Settings, Config), Status> {
    let settings = match schedule(call, ScheduleRequest::Settings).await? {
        ScheduleReply::Settings(settings) => settings,
        other => return Err(ServiceError::unexpected(&other).into()),
    };
    let config = call.shared().parts.layers.combine(&settings.values).map_err(bad)?.loaded.config;
    Ok((settings, config))
}

pub(super) async fn current(call: &Call) -> Result<Config, Status> {
    Ok(load(call).await?.1)
}

pub(super) async fn all(call: &Call) -> Report {
    let (config, schedulers) = (current(call).await?, schedulers::all(call).await?);
    let mut all = json!({ "cluster-version": VERSION });
    let values = SETTINGS.iter().map(|it| (it.name, it.value(&config, &schedulers)));
    for (name, value) in values.chain(FIXED.map(|(name, value)| (name, value.into()))) {
        let (section, name) = name.split_once('.').unwrap_or_default();
        all[section][name] = value;
    }
    Ok(all)
}

pub(super) async fn schedule_section(call: &Call, shows_all: bool) -> Report {
    let mut section = all(call).await?["schedule"].take();
    if let Some(section) = section.as_object_mut().filter(|_| !shows_all) {
        section.retain(|name, _| !HIDDEN_FROM_BR.contains(&name.as_str()));
    }
    Ok(section)
}

/// Sets Troupe's own keys, unless the result is invalid or this node would ignore one of them.
async fn store(
    call: &Call,
    before: Settings,
    changes: BTreeMap<String, String>,
) -> Result<(), Status> {
    if changes.is_empty() {
        return Ok(());
    }
    let (layers, mut after) = (&call.shared().parts.layers, before.values);
    let ignored = layers.combine(&after).map_err(bad)?.ignored;
    after.retain(|key, _| !ignored.contains_key(key));
    after.extend(changes.clone());
    layers.check_changes(&after, |key| changes.contains_key(key)).map_err(bad)?;
    let loaded = layers.combine(&after).map_err(bad)?.loaded;
    if let Some(key) = changes.keys().find(|key| loaded.origin(key) != Origin::Cluster) {
        return Err(invalid(format!("{} takes precedence for {key}", loaded.origin(key))));
    }
    let changes = changes.into_iter().map(|(key, value)| (key, Some(value))).collect();
    let request = ScheduleRequest::ChangeSettings { version: before.version, changes };
    schedule(call, request).await.map(drop)
}

/// Checks all `values`, and then applies them, for good or for some `seconds`.
pub(super) async fn change(
    call: &Call,
    values: BTreeMap<String, PlainJson>,
    seconds: Option<u32>,
) -> Result<(), Status> {
    call.administer()?;
    let values = values.into_iter().map(|(name, PlainJson(value))| (name, as_text(&value)));
    if let Some(seconds) = seconds {
        return pause_merges(call, values.collect(), seconds).await;
    }
    let ((before, config), views) = (load(call).await?, schedulers::all(call).await?);
    let (mut changes, mut switches) = (BTreeMap::new(), Vec::new());
    for (name, text) in values {
        let must_be = |what: &str| invalid(format!("{name} must be {what}"));
        let Some(setting) = SETTINGS.iter().find(|it| is_named(it.name, &name)) else {
            match FIXED.iter().find(|it| is_named(it.0, &name)) {
                Some((_, value)) if *value == text => continue,
                Some((_, value)) => {
                    return Err(must_be(&format!("{value}; see `troupe ctl rule`")));
                }
                None => return Err(refusals::for_setting(&name)),
            }
        };
        if text == as_text(&setting.value(&config, &views)) {
            continue;
        }
        if let Some(scheduler) = setting.scheduler {
            switches.push((scheduler, text != "0"));
            if text == "0" {
                continue;
            } else if scheduler.is_balancer() {
                schedulers::check_allowed(scheduler, &config)?;
            }
        }
        let new = (setting.convert)(&text).map_err(|what| must_be(&what))?;
        let is_in_force = match setting.name {
            MERGE_LIMIT => config.regions.merge,
            _ => text == as_text(&(setting.show)(&config)),
        };
        if !is_in_force {
            changes.insert(setting.key.to_owned(), new);
        }
    }
    store(call, before, changes).await?;
    for (scheduler, is_on) in switches {
        schedulers::switch(call, scheduler, is_on).await?;
    }
    Ok(())
}

/// A client ends its pause by sending the limit that it has found, for 0 seconds.
async fn pause_merges(
    call: &Call,
    values: Vec<(String, String)>,
    seconds: u32,
) -> Result<(), Status> {
    if values.iter().any(|(name, _)| !is_named(MERGE_LIMIT, name)) {
        return Err(invalid("only merge-schedule-limit can be changed for a limited time"));
    }
    let Some((_, limit)) = values.last() else { return Ok(()) };
    let seconds = match limit.parse::<u32>() {
        Ok(0) if seconds == 0 => return Ok(()),
        Ok(0) => seconds,
        Ok(_) => 0,
        Err(_) => return Err(invalid("merge-schedule-limit must be a whole number")),
    };
    schedulers::pause_for(call, Scheduler::MergeRegions, Duration::from_secs(seconds.into())).await
}

/// The number of new replicas that each Store may get in a minute.
#[derive(Deserialize)]
pub(super) struct StoreLimit {
    rate: f64,
    #[serde(default)]
    r#type: String,
    #[serde(flatten)]
    others: BTreeMap<String, serde::de::IgnoredAny>,
}

fn check_limit_type(name: &str) -> Result<(), Status> {
    if matches!(name, "" | "add-peer") {
        return Ok(());
    }
    Err(invalid(
        "only `add-peer` has a rate; to hold up removals, run `troupe ctl scheduler pause surplus-replicas`",
    ))
}

pub(super) async fn store_limits(call: &Call, limit_type: &str) -> Report {
    check_limit_type(limit_type)?;
    let rate = 60.0 / current(call).await?.schedule.snapshot_interval.as_secs_f64();
    let limit = json!({ "add-peer": (rate * 100.0).round() / 100.0 });
    let stores = members::cluster(call).await?.stores;
    Ok(stores.iter().map(|it| (it.info.id.to_string(), limit.clone())).collect())
}

pub(super) async fn limit_stores(call: &Call, limit: StoreLimit) -> Result<(), Status> {
    call.administer()?;
    check_limit_type(&limit.r#type)?;
    if !limit.others.is_empty() {
        return Err(invalid(
            "all Stores have the same rate; use `troupe ctl store set ID --snapshot-limit COUNT`",
        ));
    } else if !(0.01..=60_000.0).contains(&limit.rate) {
        return Err(invalid("`rate` must be between 0.01 and 60000"));
    }
    let interval = to_text(Duration::from_millis((60_000.0 / limit.rate).round() as u64));
    let change = ("schedule.snapshot-interval".to_owned(), interval);
    store(call, load(call).await?.0, [change].into()).await
}
