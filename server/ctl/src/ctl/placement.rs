//! Maps the commands for schedulers, placement rules and settings to their API requests.
use super::request::{given, range_json};
use crate::api::{ApiRequest, Body, path_segment};
use crate::cli::{ConfigCommand, PreviewArgs, RuleArgs, RuleCommand, SchedulerCommand};
use reqwest::Method;
use serde_json::{Map, Value, json};
use troupe_config::units::duration::to_text;

fn put(path: impl Into<String>, body: Value) -> ApiRequest {
    ApiRequest::new(Method::PUT, path).with_body(Body::Json(body))
}

pub(super) fn scheduler(command: &SchedulerCommand) -> ApiRequest {
    let path = |name: &str| format!("/v1/schedulers/{}", path_segment(name));
    match command {
        SchedulerCommand::Show { name } => ApiRequest::get(path(name)),
        SchedulerCommand::On { name } => put(path(name), json!({ "enabled": true })),
        SchedulerCommand::Off { name } => put(path(name), json!({ "enabled": false })),
        SchedulerCommand::Pause { name, length } => {
            ApiRequest::new(Method::POST, path(name) + "/pause").with_query("for", to_text(*length))
        }
    }
}

pub(super) fn rule(command: &RuleCommand) -> ApiRequest {
    let path = |name: &str| format!("/v1/placement/rules/{name}");
    let check = |body, cursor: &Option<String>| {
        ApiRequest::post("/v1/placement/check", body).with_optional("cursor", cursor.as_deref())
    };
    match command {
        RuleCommand::List => ApiRequest::get("/v1/placement/rules"),
        RuleCommand::Set(args) if args.preview.dry_run => check(
            json!({ "set": { "name": args.name, "rule": rule_json(args) } }),
            &args.preview.cursor,
        ),
        RuleCommand::Set(args) => put(path(&args.name), rule_json(args)),
        RuleCommand::Remove { name, preview: PreviewArgs { dry_run: true, cursor } } => {
            check(json!({ "remove": name }), cursor)
        }
        RuleCommand::Remove { name, .. } => ApiRequest::new(Method::DELETE, path(name)),
        RuleCommand::Check { cursor } => check(json!({}), cursor),
    }
}

fn rule_json(args: &RuleArgs) -> Value {
    let sets = [("voter", &args.voters), ("learner", &args.learners)].into_iter().flat_map(|(role, sets)| {
        sets.iter().map(move |(count, constraints)| json!({ "role": role, "count": count, "constraints": constraints }))
    });
    let fields = [
        ("space", Some(json!(args.space))),
        ("replicas", Some(sets.collect())),
        ("isolation", args.isolation.as_deref().map(Value::from)),
        ("leaders", (!args.leaders.is_empty()).then(|| json!(args.leaders))),
        ("priority", args.priority.map(Value::from)),
    ];
    given(range_json(&args.range, args.hex).into_iter().chain(fields))
}

/// Returns `None` for the commands that only read local files.
pub(super) fn config(command: &ConfigCommand) -> Option<ApiRequest> {
    let change = |settings: Map<String, Value>| put("/v1/config", json!({ "settings": settings }));
    Some(match command {
        ConfigCommand::List => ApiRequest::get("/v1/config"),
        ConfigCommand::Show { key } => {
            ApiRequest::get("/v1/config/explain").with_optional("prefix", key.as_deref())
        }
        ConfigCommand::Set { settings } => {
            change(settings.iter().map(|(key, value)| (key.clone(), json!(value))).collect())
        }
        ConfigCommand::Unset { keys } => {
            change(keys.iter().map(|key| (key.clone(), Value::Null)).collect())
        }
        ConfigCommand::History { limit } => {
            ApiRequest::get("/v1/config/history").with_optional("limit", *limit)
        }
        ConfigCommand::Check { .. } | ConfigCommand::Explain { .. } => return None,
    })
}
