//! Maps each `troupe ctl` command to its API request.
use super::placement;
use crate::api::{ApiRequest, Body, path_segment};
use crate::cli::{
    BarrierCommand, BoundaryCommand, CtlCommand, GcCommand, KeepTogetherCommand, KeyRangeArgs,
    LockListArgs, LocksArgs, LocksCommand, NodeCommand, OperatorsArgs, PeerTarget, RegionCommand,
    RegionTarget, SpaceArgs, StoreCommand,
};
use reqwest::Method;
use serde_json::{Value, json};
use troupe_config::units::duration::to_text;
use troupe_terminal::cli::{RangeArgs, SpaceName};

/// Builds the request for `command`, or returns `None` if it only reads local files.
#[must_use]
pub fn request(command: &CtlCommand) -> Option<ApiRequest> {
    Some(match command {
        CtlCommand::Cluster | CtlCommand::Encryption => ApiRequest::get("/v1/cluster"),
        CtlCommand::Problems => ApiRequest::get("/v1/problems"),
        CtlCommand::Node(NodeCommand::CanStop { id, .. }) => {
            ApiRequest::get("/v1/nodes/can-stop").with_optional("node", *id)
        }
        CtlCommand::Stores => ApiRequest::get("/v1/stores"),
        CtlCommand::Store(command) => store(command),
        CtlCommand::Regions(args) => ApiRequest::get("/v1/regions")
            .with_optional("store", args.store)
            .with_optional("key", args.key.as_deref())
            .with_optional("kenc", args.hex.then_some("hex"))
            .with_optional("space", args.space.map(SpaceName::as_str))
            .with_optional("keyspace", args.keyspace)
            .with_optional("limit", args.limit)
            .with_optional("cursor", args.cursor.as_deref()),
        CtlCommand::Region(command) => region(command),
        CtlCommand::Boundary(command) => boundary(command),
        CtlCommand::KeepTogether(command) => keep_together(command),
        CtlCommand::Actors { kind, state, sort, limit } => ApiRequest::get("/v1/actors")
            .with_optional("kind", kind.as_deref())
            .with_optional("state", state.as_deref())
            .with_optional("sort", sort.as_deref())
            .with_optional("limit", *limit),
        CtlCommand::Actor { id } => ApiRequest::get(format!("/v1/actors/{}", path_segment(id))),
        CtlCommand::Restarts => ApiRequest::get("/v1/actors/restarts"),
        CtlCommand::Slow => ApiRequest::get("/v1/requests"),
        CtlCommand::Calls { start_ts } => ApiRequest::get(format!("/v1/requests/txn/{start_ts}")),
        CtlCommand::Traces { id: None, .. } => ApiRequest::get("/v1/traces"),
        CtlCommand::Traces { id: Some(id), format, all } => {
            ApiRequest::get(format!("/v1/traces/{}", path_segment(id)))
                .with_optional("format", format.as_ref())
                .with_optional("all", all.then_some("true"))
        }
        CtlCommand::Operators(args) => operators(args),
        CtlCommand::Hot { limit } => {
            ApiRequest::get("/v1/regions/hot").with_optional("limit", *limit)
        }
        CtlCommand::Schedulers => ApiRequest::get("/v1/schedulers"),
        CtlCommand::Scheduler(command) => placement::scheduler(command),
        CtlCommand::Home(command) => super::geo::home(command),
        CtlCommand::Geo => ApiRequest::get("/v1/geo"),
        CtlCommand::WhatIf { lose } => ApiRequest::get("/v1/what-if").with_query("lose", lose),
        CtlCommand::Rule(command) => placement::rule(command),
        CtlCommand::Scatter { range, keys } => {
            let space = ("space", Some(json!(keys.space.as_str())));
            ApiRequest::post(
                "/v1/placement/scatter",
                given(range_json(range, keys.hex).into_iter().chain([space])),
            )
            .with_optional("keyspace", keys.keyspace)
        }
        CtlCommand::Locks(LocksArgs { command: None, list })
        | CtlCommand::Locks(LocksArgs { command: Some(LocksCommand::List(list)), .. }) => {
            locks(list)
        }
        CtlCommand::Locks(LocksArgs { command: Some(LocksCommand::Resolve { range }), .. }) => {
            resolve(range)
        }
        CtlCommand::Deadlocks => ApiRequest::get("/v1/deadlocks"),
        CtlCommand::Gc { command } => gc(command.as_ref().unwrap_or(&GcCommand::Status)),
        CtlCommand::Config(command) => placement::config(command)?,
    })
}

fn operators(args: &OperatorsArgs) -> ApiRequest {
    match args.id {
        Some(id) if args.cancel => ApiRequest::new(Method::DELETE, format!("/v1/operators/{id}")),
        Some(id) => ApiRequest::get(format!("/v1/operators/{id}")),
        None => ApiRequest::get("/v1/operators")
            .with_optional("region", args.region)
            .with_optional("state", args.state.as_deref())
            .with_optional("since", args.since)
            .with_optional("limit", args.limit),
    }
}

fn locks(list: &LockListArgs) -> ApiRequest {
    let KeyRangeArgs { keys: RangeArgs { prefix, start, end }, hex, keyspace, began_by } =
        &list.range;
    ApiRequest::get("/v1/locks")
        .with_optional("keyspace", *keyspace)
        .with_optional("prefix", prefix.as_deref())
        .with_optional("start", start.as_deref())
        .with_optional("end", end.as_deref())
        .with_optional("kenc", hex.then_some("hex"))
        .with_optional("began_by", began_by.as_deref())
        .with_optional("limit", list.limit)
        .with_optional("cursor", list.cursor.as_deref())
}

pub(super) fn key_json(text: &str, hex: bool) -> Value {
    if hex { json!({ "hex": text }) } else { json!(text) }
}

/// A field of a request body, unless it is `None`.
type Field = (&'static str, Option<Value>);

pub(super) fn range_json(RangeArgs { prefix, start, end }: &RangeArgs, hex: bool) -> [Field; 3] {
    let bounds = [("prefix", prefix), ("start", start), ("end", end)];
    bounds.map(|(name, key)| (name, key.as_ref().map(|text| key_json(text, hex))))
}

pub(super) fn given(fields: impl IntoIterator<Item = Field>) -> Value {
    fields.into_iter().filter_map(|(name, value)| Some((name, value?))).collect()
}

fn resolve(range: &KeyRangeArgs) -> ApiRequest {
    let began_by = ("began_by", range.began_by.as_deref().map(Value::from));
    let fields = range_json(&range.keys, range.hex).into_iter().chain([began_by]);
    ApiRequest::post("/v1/locks/resolve", given(fields)).with_optional("keyspace", range.keyspace)
}

fn gc(command: &GcCommand) -> ApiRequest {
    let path = |service: &str| format!("/v1/gc/barriers/{}", path_segment(service));
    match command {
        GcCommand::Status => ApiRequest::get("/v1/gc"),
        GcCommand::Advance { safe_point } => {
            ApiRequest::post("/v1/gc", json!({ "safe_point": safe_point }))
        }
        GcCommand::Barrier(BarrierCommand::Set { service, at, ttl }) => {
            let body = match ttl {
                Some(ttl) => json!({ "at": at, "ttl": ttl }),
                None => json!({ "at": at }),
            };
            ApiRequest::new(Method::PUT, path(service)).with_body(Body::Json(body))
        }
        GcCommand::Barrier(BarrierCommand::Remove { service }) => {
            ApiRequest::new(Method::DELETE, path(service))
        }
    }
}

fn store(command: &StoreCommand) -> ApiRequest {
    let path = |id: &u64| format!("/v1/stores/{id}");
    let patch =
        |id: &u64, body| ApiRequest::new(Method::PATCH, path(id)).with_body(Body::Json(body));
    match command {
        StoreCommand::Show { id } => ApiRequest::get(path(id)),
        StoreCommand::Drain { id } => patch(id, json!({ "state": "leaving" })),
        StoreCommand::Undrain { id } => patch(id, json!({ "state": "up" })),
        StoreCommand::Set { id, region_weight, leader_weight, snapshot_limit } => {
            let fields = [
                ("region_weight", region_weight.map(Value::from)),
                ("leader_weight", leader_weight.map(Value::from)),
                ("snapshot_limit", snapshot_limit.map(Value::from)),
            ];
            patch(id, given(fields))
        }
        StoreCommand::Label { id, set, remove } => {
            let removed = remove.iter().map(|name| (name.trim(), Value::Null));
            let set = set.iter().map(|(name, value)| (name.as_str(), value.as_str().into()));
            patch(id, json!({ "labels": removed.chain(set).collect::<Value>() }))
        }
        StoreCommand::Remove { id } => ApiRequest::new(Method::DELETE, path(id)),
    }
}

fn region(command: &RegionCommand) -> ApiRequest {
    match command {
        RegionCommand::Show { id } => ApiRequest::get(format!("/v1/regions/{id}")),
        RegionCommand::Split { target, keys, .. } if keys.is_empty() => {
            change(target, "split", json!({}))
        }
        RegionCommand::Split { target, keys, keyspace, hex } => {
            let keys: Vec<Value> = keys.iter().map(|key| key_json(key, *hex)).collect();
            change(target, "split", json!({ "keys": keys })).with_optional("keyspace", *keyspace)
        }
        RegionCommand::Merge { target, with } => {
            change(target, "merge", with.map_or_else(|| json!({}), |id| json!({ "with": id })))
        }
        RegionCommand::History { id, limit } => ApiRequest::get("/v1/regions/history")
            .with_optional("region", *id)
            .with_optional("limit", *limit),
        RegionCommand::AddPeer { target, store, learner } => {
            let learner = ("learner", learner.then_some(json!(true)));
            place(target, "add-peer", given([("store", Some(json!(store))), learner]))
        }
        RegionCommand::RemovePeer { target, store } => {
            place(target, "remove-peer", json!({ "store": store }))
        }
        RegionCommand::MovePeer { target, from, to } => {
            place(target, "move-peer", json!({ "from": from, "to": to }))
        }
        RegionCommand::TransferLeader { target, store } => {
            place(target, "transfer-leader", json!({ "store": store }))
        }
        RegionCommand::Release { id, store, force } => {
            let path = format!("/v1/regions/{id}/quarantine/release");
            ApiRequest::post(path, json!({ "store": store, "force": force }))
        }
        RegionCommand::Check { id } => {
            ApiRequest::new(Method::POST, format!("/v1/regions/{id}/consistency-check"))
        }
    }
}

fn change(target: &RegionTarget, what: &str, body: Value) -> ApiRequest {
    ApiRequest::post(format!("/v1/regions/{}/{what}", target.id), body)
        .with_optional("wait", target.wait.map(to_text))
}

fn place(target: &PeerTarget, what: &str, body: Value) -> ApiRequest {
    change(&target.region, what, body).with_optional("dry_run", target.dry_run.then_some("true"))
}

fn boundary(command: &BoundaryCommand) -> ApiRequest {
    const PATH: &str = "/v1/boundaries";
    match command {
        BoundaryCommand::List { space, limit, cursor } => ApiRequest::get(PATH)
            .with_optional("space", space.map(SpaceName::as_str))
            .with_optional("limit", *limit)
            .with_optional("cursor", cursor.as_deref()),
        BoundaryCommand::Unpin { key, keys } => delete(PATH, keys).with_query("key", key),
    }
}

fn keep_together(command: &KeepTogetherCommand) -> ApiRequest {
    const PATH: &str = "/v1/keep-together";
    match command {
        KeepTogetherCommand::List => ApiRequest::get(PATH),
        KeepTogetherCommand::Set { prefix, delimiter, keys } => {
            let prefix = key_json(prefix, keys.hex);
            let mut body = json!({ "space": keys.space.as_str(), "prefix": prefix });
            if let Some(delimiter) = delimiter {
                body["delimiter"] = key_json(delimiter, keys.hex);
            }
            ApiRequest::new(Method::PUT, PATH)
                .with_optional("keyspace", keys.keyspace)
                .with_body(Body::Json(body))
        }
        KeepTogetherCommand::Remove { prefix, keys } => {
            delete(PATH, keys).with_query("prefix", prefix)
        }
    }
}

fn delete(path: &str, keys: &SpaceArgs) -> ApiRequest {
    ApiRequest::new(Method::DELETE, path)
        .with_query("space", keys.space.as_str())
        .with_optional("keyspace", keys.keyspace)
        .with_optional("kenc", keys.hex.then_some("hex"))
}
