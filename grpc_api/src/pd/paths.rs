//! The table of HTTP paths. A request reaches a handler only with the parameters that its row names.
//!
//! A pattern without a leading slash is below `/pd/api/`, and `*` stands for one segment. The
//! parameters follow `?`. One that ends in `+` may be repeated.
use super::bundles::Bundle;
use super::keyspaces::{self, Which};
use super::regions::Lookup;
use super::reports::Report;
use super::request::{Request, invalid, is_from_pd_ctl};
use super::rest::Reply;
use super::{
    VERSION, affinity, evictions, gc, labels, members, operators, placement, processes, refusals,
    region_checks, region_reports, reports, rule_groups, schedulers, settings, stores,
};
use crate::call::Call;
use crate::proto::keyspacepb::{GetAllKeyspacesRequest, KeyspaceState};
use futures::future::LocalBoxFuture;
use serde_json::{Value, json};
use tonic::Status;
use troupe_types::plain_json::PlainJson;

pub(super) struct Path {
    pub(super) method: &'static str,
    pub(super) pattern: &'static str,
    pub(super) serve:
        for<'a> fn(&'a Call, &'a Request) -> LocalBoxFuture<'a, Result<Reply, Status>>,
}

macro_rules! paths {
    (|$call:ident, $request:ident| $($method:ident $pattern:literal => $reply:expr;)*) => {
        pub(super) static PATHS: &[Path] = &[$(Path {
            method: stringify!($method),
            pattern: $pattern,
            serve: |$call, $request| Box::pin(async move {
                let _ = ($call, $request);
                Ok(Reply::from($reply))
            }),
        },)*];
    };
}

paths! { |call, it|
    // A Store's status address.
    GET "/status" => json!({ "version": VERSION });
    GET "/config" => reports::store_config(call);
    POST "/config" => configure_store(call, it).await?;
    GET "/metrics" => Reply::Text(processes::metrics(call).await?);

    GET "v1/ping" => ();
    GET "v1/status" => processes::status(call);
    GET "v1/version" => json!({ "version": format!("v{VERSION}") });
    GET "v1/cluster" => reports::cluster(call).await?;
    GET "v1/cluster/status" => json!({ "is_initialized": members::cluster(call).await?.bootstrapped });
    GET "v1/members" => reports::all_members(call).await?;
    GET "v1/health" => reports::health(call).await?;
    // TiCDC adds the slash.
    GET "v1/health/" => reports::health(call).await?;
    GET "v1/leader" => reports::all_members(call).await?["leader"].take();
    POST "v1/leader/resign" => operators::move_pd_leader(call, None).await?;
    POST "v1/leader/transfer/*" => operators::move_pd_leader(call, Some(&it.name(0))).await?;
    GET "v1/min-resolved-ts?scope" => reports::resolved_ts(call, &it.text("scope")?).await?;
    GET "v1/gc/safepoint" => gc::report(call).await?;
    DELETE "v1/gc/safepoint/*" => gc::remove_listed(call, &it.name(0)).await?;
    GET "v1/replication_mode/status" => json!({ "mode": "majority" });

    GET "v1/stores?state+" => stores::in_states(call, &it.all("state")?).await?;
    GET "v1/stores/check?state+" => stores::with_state_names(call, &it.all("state")?).await?;
    DELETE "v1/stores/remove-tombstone" => stores::remove_tombstones(call).await?;
    GET "v1/stores/limit?type" => settings::store_limits(call, &it.text("type")?).await?;
    POST "v1/stores/limit" => settings::limit_stores(call, it.json(call).await?).await?;
    GET "v1/store/*" => stores::one(call, it.id()?).await?;
    DELETE "v1/store/*" => stores::set_state(call, it.id()?, "Offline").await?;
    POST "v1/store/*/state?state" => stores::set_state(call, it.id()?, &it.text("state")?).await?;
    POST "v1/store/*/weight" => stores::set_weights(call, it.id()?, it.json(call).await?).await?;
    POST "v1/store/*/label?force" =>
        stores::set_labels(call, it.id()?, it.json(call).await?, it.is_true("force")?).await?;
    DELETE "v1/store/*/label" => stores::remove_label(call, it.id()?, it.json(call).await?).await?;
    GET "v1/labels" => stores::labels(call).await?;
    GET "v1/labels/stores?name&value" =>
        stores::with_label(call, &it.text("name")?, &it.text("value")?).await?;

    GET "v1/regions?key&end_key&limit&format" => scan(call, it).await?;
    GET "v1/regions/key?key&end_key&limit&format" => scan(call, it).await?;
    GET "v1/region/id/*" => region_reports::one(call, Lookup::Id(it.id()?)).await?;
    GET "v1/region/key/*?format" =>
        region_reports::one(call, Lookup::Key(it.decode_key(&it.names[0])?)).await?;
    GET "v1/regions/sibling/*" => region_reports::siblings(call, it.id()?).await?;
    GET "v1/regions/store/*?type" => region_checks::on_store(call, it.id()?, &it.text("type")?).await?;
    GET "v1/regions/check/hist-size?bound" =>
        region_checks::histogram(call, it.one("bound")?, region_checks::size).await?;
    GET "v1/regions/check/hist-keys?bound" =>
        region_checks::histogram(call, it.one("bound")?, |it| it.approximate_keys).await?;
    GET "v1/regions/check/*" => region_checks::check(call, &it.name(0)).await?;
    GET "v1/regions/size?limit" => region_reports::top(call, it.limit()?, |it| it.approximate_bytes).await?;
    GET "v1/regions/keys?limit" => region_reports::top(call, it.limit()?, |it| it.approximate_keys).await?;
    GET "v1/regions/confver?limit" => region_reports::top(call, it.limit()?, |it| it.region.epoch.conf_ver).await?;
    GET "v1/regions/version?limit" => region_reports::top(call, it.limit()?, |it| it.region.epoch.version).await?;
    GET "v1/regions/readquery?limit" => region_reports::top(call, it.limit()?, |it| it.load.reads).await?;
    GET "v1/regions/writequery?limit" => region_reports::top(call, it.limit()?, |it| it.load.writes).await?;
    GET "v1/regions/replicated?startKey&endKey" =>
        Value::from(placement::progress(call, &it.key("startKey")?, &it.key("endKey")?).await?);
    // The totals always include what `count` and `use_hot` ask for.
    GET "v1/stats/region?start_key&end_key&count&use_hot&engine" => totals(call, it).await?;
    GET "v1/hotspot/regions/read?store_id+" => region_reports::hot(call, &it.all("store_id")?, |it| it.reads).await?;
    GET "v1/hotspot/regions/write?store_id+" => region_reports::hot(call, &it.all("store_id")?, |it| it.writes).await?;
    GET "v1/hotspot/stores" => region_reports::store_rates(call).await?;

    GET "v1/operators?kind+" => operators::running(call, &it.all("kind")?).await?;
    POST "v1/operators" => operators::add(call, it.json(call).await?).await?;
    GET "v1/operators/records?from" => operators::history(call, it.one("from")?).await?;
    GET "v1/operators/*" => operators::latest(call, it.id()?).await?;
    DELETE "v1/operators/*" => operators::cancel(call, it.id()?).await?;

    GET "v1/schedulers?status&timestamp" =>
        schedulers::list(call, &it.text("status")?, it.is_true("timestamp")?).await?;
    POST "v1/schedulers" => schedulers::add(call, it.json(call).await?).await?;
    POST "v1/schedulers/*" => schedulers::pause(call, &it.name(0), it.json(call).await?).await?;
    DELETE "v1/schedulers/*" => schedulers::remove(call, &it.name(0)).await?;
    GET "v1/schedulers/diagnostic/*" => schedulers::describe(call, &it.name(0)).await?;
    GET "v1/scheduler-config/evict-leader-scheduler/list" => evictions::report(call).await?;
    POST "v1/scheduler-config/evict-leader-scheduler/config" => evictions::begin(call, it.json(call).await?).await?;
    DELETE "v1/scheduler-config/evict-leader-scheduler/delete/*" => evictions::end(call, Some(it.id()?)).await?;

    GET "v1/config" => settings::all(call).await?;
    POST "v1/config?ttlSecond" => settings::change(call, it.json(call).await?, it.one("ttlSecond")?).await?;
    GET "v1/config/schedule" => settings::schedule_section(call, is_from_pd_ctl(&it.head.headers)).await?;
    POST "v1/config/schedule?ttlSecond" => settings::change(call, it.json(call).await?, it.one("ttlSecond")?).await?;
    GET "v1/config/replicate" => settings::all(call).await?["replication"].take();
    POST "v1/config/replicate" => settings::change(call, it.json(call).await?, None).await?;
    GET "v1/config/cluster-version" => Value::from(VERSION);
    GET "v1/config/replication-mode" => json!({ "replication-mode": "majority" });
    POST "v1/admin/log" => set_log_level(call, it).await?;

    GET "v1/config/rules" => rules(call, it).await?;
    GET "v1/config/rules/group/*" => rules(call, it).await?;
    GET "v1/config/rule/*/*" => rules(call, it).await?;
    GET "v1/config/rule_groups" => rules(call, it).await?;
    GET "v1/config/rule_group/*" => rules(call, it).await?;
    GET "v1/config/placement-rule" => rules(call, it).await?;
    GET "v1/config/placement-rule/*" => rules(call, it).await?;
    POST "v1/config/rule" => placement::edit(call, vec![it.json(call).await?]).await?;
    POST "v1/config/rules" => placement::edit(call, it.list(call).await?).await?;
    POST "v1/config/rules/batch" => placement::edit(call, it.list(call).await?).await?;
    DELETE "v1/config/rule/*/*" => {
        let edit = json!({ "action": "del", "group_id": it.name(0), "id": it.name(1) });
        placement::edit(call, vec![PlainJson(edit)]).await?
    };
    POST "v1/config/rule_group" => rule_groups::set(call, it.json(call).await?).await?;
    DELETE "v1/config/rule_group/*" => rule_groups::delete(call, &it.name(0)).await?;
    POST "v1/config/placement-rule?partial" => set_bundles(call, it).await?;
    POST "v1/config/placement-rule/*" => set_bundle(call, it).await?;
    DELETE "v1/config/placement-rule/*" => placement::set_bundles(call, vec![Bundle::empty(&it.name(0))]).await?;

    GET "v1/config/region-label/rules" => Value::from(labels::list(call, None).await?);
    GET "v1/config/region-label/rules/ids" => Value::from(labels::list(call, Some(it.list(call).await?)).await?);
    GET "v1/config/region-label/rule/*" => labels::list(call, Some(vec![it.name(0)])).await?.pop().ok_or_else(no_rule)?;
    PATCH "v1/config/region-label/rules" => labels::change(call, it.json(call).await?).await?;
    POST "v1/config/region-label/rule" =>
        labels::change(call, labels::Patch { sets: Some(vec![it.json(call).await?]), deletes: None }).await?;
    DELETE "v1/config/region-label/rule/*" =>
        labels::change(call, labels::Patch { sets: None, deletes: Some(vec![it.name(0)]) }).await?;

    GET "v2/keyspaces?page_token&limit" => list_keyspaces(call, it).await?;
    POST "v2/keyspaces" => reports::keyspace(keyspaces::create(call, it.json(call).await?).await?);
    // A keyspace belongs to no group, so there is no stale id to refresh.
    GET "v2/keyspaces/*?force_refresh_group_id" => reports::keyspace(keyspaces::get(call, Which::Name(&it.name(0))).await?);
    GET "v2/keyspaces/id/*" => reports::keyspace(keyspaces::get(call, Which::Id(it.id()?)).await?);
    PATCH "v2/keyspaces/*/config" =>
        reports::keyspace(keyspaces::configure(call, &it.name(0), it.json(call).await?).await?);
    PUT "v2/keyspaces/*/state" => set_keyspace_state(call, it).await?;

    GET "v2/affinity-groups?ids+" => affinity::list(call, &it.all("ids")?).await?;
    GET "v2/affinity-groups/*" =>
        affinity::list(call, &[]).await?["affinity_groups"].get(it.name(0)).cloned().ok_or_else(no_rule)?;
    // Neither an existing group nor a group's ranges are ever an obstacle.
    POST "v2/affinity-groups?delete&skip_exist_check" => match it.has("delete") {
        true => Reply::from(affinity::delete(call, it.json(call).await?).await?),
        false => Reply::from(affinity::create(call, it.json(call).await?).await?),
    };
    DELETE "v2/affinity-groups/*?force" => affinity::delete(call, affinity::Deletion { ids: [it.name(0)].into() }).await?;
}

fn no_rule() -> Status {
    Status::not_found("the rule or group does not exist")
}

async fn configure_store(call: &Call, request: &Request) -> Result<(), Status> {
    let PlainJson(settings) = request.json(call).await?;
    if crate::br::log::configure(call, &settings).await? {
        return Ok(());
    }
    Err(invalid(refusals::OWN_SETTINGS))
}

async fn scan(call: &Call, request: &Request) -> Report {
    let bounds = (request.key("key")?, &request.key("end_key")?);
    region_reports::list(call, bounds, request.limit()?, &|_| true).await
}

async fn totals(call: &Call, request: &Request) -> Report {
    if !matches!(&*request.text("engine")?, "" | "tikv") {
        return Err(invalid("`engine` must be `tikv`"));
    }
    region_reports::totals(call, request.key("start_key")?, &request.key("end_key")?).await
}

async fn set_log_level(call: &Call, request: &Request) -> Result<(), Status> {
    // This is how pd-ctl asks for one member alone.
    if request.head.headers.contains_key("pd-allow-follower-handle") {
        return Err(invalid(
            "the level is the same for all nodes; leave out the address, or use `troupe ctl config set log.level=…`",
        ));
    }
    settings::change(call, [("log.level".to_owned(), request.json(call).await?)].into(), None).await
}

async fn rules(call: &Call, request: &Request) -> Report {
    let (rules, groups) = (placement::rules(call).await?, rule_groups::all(call).await?);
    let below_config = &request.segments()[4..];
    placement::select_rules(&rules, &groups, below_config).ok_or_else(no_rule)
}

async fn set_bundles(call: &Call, request: &Request) -> Result<(), Status> {
    if !request.is_true("partial")? {
        return Err(invalid("replacing all rules is not supported; add ?partial=true"));
    }
    placement::set_bundles(call, request.list(call).await?).await
}

async fn set_bundle(call: &Call, request: &Request) -> Result<(), Status> {
    let bundle: Bundle = request.json(call).await?;
    if bundle.group_id != request.name(0) {
        return Err(invalid("`group_id` must name the group in the path"));
    }
    placement::set_bundles(call, vec![bundle]).await
}

async fn list_keyspaces(call: &Call, request: &Request) -> Report {
    let start_id = request.one("page_token")?.unwrap_or(0);
    let all = keyspaces::all(call, GetAllKeyspacesRequest { start_id, ..Default::default() });
    let (limit, mut rest) = (request.limit()?, all.await?.keyspaces.into_iter());
    let page = rest.by_ref().take(limit.unwrap_or(usize::MAX)).map(reports::keyspace);
    let page = Vec::from_iter(page);
    let next = rest.next().map(|it| it.id().to_string()).unwrap_or_default();
    Ok(json!({ "keyspaces": page, "next_page_token": next }))
}

async fn set_keyspace_state(call: &Call, request: &Request) -> Report {
    let PlainJson(body) = request.json(call).await?;
    let state = body["state"].as_str().unwrap_or_default().to_uppercase();
    let (name, state) = (request.name(0), KeyspaceState::from_str_name(&state));
    keyspaces::set_state(call, Which::Name(&name), state).await.map(reports::keyspace)
}
