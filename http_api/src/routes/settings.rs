//! `/v1/config`: settings for the whole cluster, and the configuration of this node.
use super::pages::{LIMIT, limit};
use super::{HandlerResult, ok};
use crate::error::Problem;
use crate::gate::body::Body;
use crate::gate::call::Call;
use crate::json::settings::{SettingChangesOut, SettingOut, SettingsBody, SettingsOut};
use crate::operation::{BodyKind, Content, Operation, ParamType, READ, Reply, Verb, query, schema};
use crate::services::pd;
use actix_web::web;
use serde_json::json;
use std::collections::BTreeMap;
use troupe_config::{Combined, Explained, Layers, Origin, Scope};
use troupe_types::pd::schedule::{ScheduleReply, ScheduleRequest};
use troupe_types::pd::settings::{MAX_SETTING_CHANGES, MAX_SETTINGS_BYTES, Settings};
use troupe_types::{Code, codec};

const KEYS: Operation = Operation {
    path: "/v1/config",
    tag: "cluster",
    replies: &[Reply::json::<SettingsOut>(200, "The keys.")],
    errors: &[Code::PdUnavailable],
    ..READ
};

pub const OPERATIONS: &[Operation] = &[
    Operation {
        name: "config",
        summary: "List the cluster's settings",
        about: "Lists the keys that are set for the whole cluster, and their effective values on this node.",
        curl: "curl localhost:20180/v1/config",
        route: || web::to(list),
        ..KEYS
    },
    Operation {
        verb: Verb::Put,
        name: "config_put",
        summary: "Change the cluster's settings",
        about: "Checks the new values, stores them, and returns the keys that the request names. Every node \
                applies them within seconds or at its next start, depending on their `scope`.",
        body: BodyKind::SmallJson,
        takes: Content::Json(schema::<SettingsBody>),
        errors: &[
            Code::BadJson,
            Code::TooLarge,
            Code::WriteConflict,
            Code::CasMismatch,
            Code::PdUnavailable,
        ],
        curl: "curl -X PUT localhost:20180/v1/config -d '{\"settings\":{\"schedule.replace-down-after\":\"10m\"}}'",
        writes: true,
        route: || web::to(change),
        ..KEYS
    },
    Operation {
        path: "/v1/config/explain",
        name: "config_explain",
        summary: "Explain this node's configuration",
        about: "Lists every key with its value, its source, and whether the node needs a restart to apply it.",
        params: &[query("prefix", ParamType::Text, "Only keys with this prefix, e.g. `schedule`.")],
        curl: "curl 'localhost:20180/v1/config/explain?prefix=schedule'",
        route: || web::to(explain),
        ..KEYS
    },
    Operation {
        path: "/v1/config/history",
        name: "config_history",
        summary: "List changes to the cluster's settings",
        about: "The Placement Driver remembers the last 500 changes.",
        params: &[LIMIT],
        replies: &[Reply::json::<SettingChangesOut>(200, "The changes.")],
        curl: "curl localhost:20180/v1/config/history",
        route: || web::to(history),
        ..KEYS
    },
];

async fn settings_after(call: &Call, request: ScheduleRequest) -> Result<Settings, Problem> {
    let ScheduleReply::Settings(settings) = pd::schedule(call, request).await? else {
        return Err(pd::other());
    };
    Ok(settings)
}

/// Describes the keys that pass `is_wanted`, as they are on this node with `settings`.
fn describe(
    call: &Call,
    settings: &Settings,
    is_wanted: impl Fn(&str) -> bool,
) -> Result<SettingsOut, Problem> {
    let parts = &call.state.parts;
    let invalid = |_| Problem::internal("this node's own configuration is invalid");
    let Combined { loaded, ignored } = parts.layers.combine(&settings.values).map_err(invalid)?;
    let mut running = Layers::new();
    running.profile("running", &parts.config.with_online_values(&loaded.config));
    let keys = loaded.explain().into_iter().zip(running.load().map_err(invalid)?.explain());
    let item = |(Explained { key, value, origin, about }, running): (Explained, Explained)| {
        let cluster_value = settings.values.get(&key).cloned();
        let is_overridden = cluster_value.is_some() && origin != Origin::Cluster;
        let overridden = || is_overridden.then(|| format!("{origin} takes precedence"));
        SettingOut {
            needs_restart: value != running.value,
            value: serde_json::to_value(value).unwrap_or_default(),
            source: origin.to_string(),
            scope: match Scope::of(&key) {
                Scope::Online => "online",
                Scope::Restart => "restart",
                Scope::Node => "node",
            },
            ignored: ignored.get(&key).cloned().or_else(overridden),
            cluster_value,
            about,
            key,
        }
    };
    let items = keys.filter(|(it, _)| is_wanted(&it.key)).map(item).collect();
    Ok(SettingsOut { revision: settings.version, items })
}

async fn list(call: Call) -> HandlerResult {
    let settings = settings_after(&call, ScheduleRequest::Settings).await?;
    ok(&describe(&call, &settings, |key| settings.values.contains_key(key))?)
}

async fn explain(call: Call) -> HandlerResult {
    let settings = settings_after(&call, ScheduleRequest::Settings).await?;
    let prefix = call.query.get("prefix").unwrap_or_default();
    ok(&describe(&call, &settings, |key| key.starts_with(prefix))?)
}

async fn change(call: Call, body: Body) -> HandlerResult {
    let body = call.json::<SettingsBody>(body).await?;
    let (revision, changes) = (body.revision, body.changes()?);
    let bytes = codec::encoded_bytes(&changes);
    if bytes > MAX_SETTINGS_BYTES {
        return Err(Problem::too_large("change_bytes", MAX_SETTINGS_BYTES as u64, bytes as u64));
    }
    let before = settings_after(&call, ScheduleRequest::Settings).await?;
    call.note_for_audit(&json!(changes).to_string());
    if revision.is_some_and(|revision| revision != before.version) {
        let detail =
            format!("the settings have changed and are now at revision {}", before.version);
        return Err(Problem::new(Code::CasMismatch, detail));
    }
    check(&call.state.parts.layers, &before, &changes)?;
    let request =
        ScheduleRequest::ChangeSettings { version: before.version, changes: changes.clone() };
    let after = settings_after(&call, request).await?;
    ok(&describe(&call, &after, |key| changes.contains_key(key))?)
}

/// Checks the settings that would result. Those that this node already ignores are no obstacle.
fn check(
    layers: &Layers,
    before: &Settings,
    changes: &BTreeMap<String, Option<String>>,
) -> Result<(), Problem> {
    let bad =
        |error: troupe_config::ConfigError| Problem::bad_parameter("settings", error.to_string());
    let ignored = layers.combine(&before.values).map_err(bad)?.ignored;
    let mut after = before.values.clone();
    after.retain(|key, _| !ignored.contains_key(key) && !changes.contains_key(key));
    for (key, value) in changes {
        match value {
            Some(value) => _ = after.insert(key.clone(), value.clone()),
            None if before.values.contains_key(key) => {}
            None => troupe_config::check_key(key).map_err(bad)?,
        }
    }
    layers.check_changes(&after, |key| changes.contains_key(key)).map_err(bad)
}

async fn history(call: Call) -> HandlerResult {
    let limit = limit(&call)?.min(u32::try_from(MAX_SETTING_CHANGES).unwrap_or(u32::MAX));
    let ScheduleReply::SettingChanges(changes) =
        pd::schedule(&call, ScheduleRequest::SettingChanges { limit }).await?
    else {
        return Err(pd::other());
    };
    ok(&SettingChangesOut { items: changes.into_iter().map(Into::into).collect() })
}
