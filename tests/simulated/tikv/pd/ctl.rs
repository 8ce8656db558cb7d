//! The requests that pd-ctl sends, and the parameters that PD's HTTP paths refuse.
use super::*;
use serde_json::{Value, json};
use troupe_actors::runtime::observe::history::{self, Capacity};
use troupe_actors::runtime::registry::ActorId;
use troupe_grpc_api::proto::pdpb::{
    GetAllStoresResponse, UpdateServiceGcSafePointRequest, UpdateServiceSafePointV2Response,
};
use troupe_tests::sim::node::Plan;
use troupe_types::key::encode_ordered;
use troupe_types::pd::PdReply;
use troupe_types::pd::schedule::{ScheduleReply, ScheduleRequest};

const EVICTIONS: &str = "scheduler-config/evict-leader-scheduler";

/// Runs `test` on four nodes, so that a replica has somewhere to go.
fn with_four_nodes(test: impl AsyncFnOnce(&Wire)) {
    in_cluster(Plan { nodes: 4, ..plan(1) }, |cluster| async move {
        test(&Wire::new(&cluster, TikvApi::V2)).await;
    });
}

fn ids(list: &Value, pointer: &str) -> Vec<u64> {
    let entries = list["stores"].as_array().or(list["regions"].as_array()).or(list.as_array());
    entries.unwrap().iter().map(|it| it.pointer(pointer).unwrap().as_u64().unwrap()).collect()
}

fn as_hex(key: &Key) -> String {
    encode_ordered(key).iter().map(|it| format!("{it:02X}")).collect()
}

impl Wire {
    async fn ctl(&self, method: &str, path: &str, body: Value) {
        let (status, reply) = self.pd_json(method, &format!("v1/{path}"), body).await;
        assert_eq!(status, 200, "{method} {path}: {reply}");
    }

    /// Checks that the request fails, and that the error contains `advice`.
    async fn ctl_refused(&self, method: &str, path: &str, body: Value, advice: &str) {
        let (status, reply) = self.pd_json(method, &format!("v1/{path}"), body).await;
        let has_advice = reply.as_str().is_some_and(|it| it.contains(advice));
        assert!((400..500).contains(&status) && has_advice, "{method} {path}: {status} {reply}");
    }

    async fn as_pd_ctl(&self, path: &str) -> Bytes {
        let request = http::Request::get(path).header("x-caller-id", "pd-ctl").body(Body::empty());
        let response = self.gateway(N1).call(request.unwrap(), Arc::default()).await;
        response.collect().await.unwrap().to_bytes()
    }

    async fn until_reported(&self, path: &str, is_so: impl Fn(&Value) -> bool) -> Value {
        for _ in 0..240 {
            let (status, report) = self.pd_http("GET", &format!("v1/{path}"), b"").await;
            if status == 200 && is_so(&report) {
                return report;
            }
            sleep(millis(500)).await;
        }
        panic!("{path}: {}", self.pd_report(path).await);
    }

    async fn listed_stores(&self, path: &str) -> Vec<u64> {
        ids(&self.pd_report(path).await, "/store/id")
    }

    async fn listed_regions(&self, path: &str) -> Vec<u64> {
        ids(&self.pd_report(&format!("regions/{path}")).await, "/id")
    }

    /// Adds an operator, and returns the Region once that has succeeded.
    async fn operate(&self, name: &str, region: u64, mut operator: Value) -> Value {
        (operator["name"], operator["region_id"]) = (name.into(), region.into());
        self.ctl("POST", "operators", operator).await;
        let has_succeeded = |it: &Value| it.as_str().unwrap().contains("status:SUCCESS");
        self.until_reported(&format!("operators/{region}"), has_succeeded).await;
        self.pd_report(&format!("region/id/{region}")).await
    }

    /// Returns a Region's id, and its leader's Store, its followers' and the one without a replica.
    async fn region_and_stores(&self) -> (u64, [u64; 4]) {
        let path = format!("region/key/{}?format=hex", as_hex(&key(3)));
        let region = self.until_reported(&path, |it| it["leader"].is_object()).await;
        let (peers, mut stores) = (ids(&region["peers"], "/store_id"), [1, 2, 3, 4]);
        stores.sort_by_key(|it| (region["leader"]["store_id"] != *it, !peers.contains(it)));
        (region["id"].as_u64().unwrap(), stores)
    }

    async fn stored_settings(&self) -> Value {
        let deadline = self.options(N1, 5 * SECOND).deadline;
        let reply = self.service(N1).pd(ScheduleRequest::Settings.into(), deadline).await;
        let Ok(PdReply::Schedule(ScheduleReply::Settings(settings))) = reply else { panic!() };
        json!(settings.values)
    }
}

#[test]
fn every_path_refuses_a_parameter_that_it_does_not_honour() {
    with_wire(async |wire| {
        for path in fuzz::HTTP_PATHS.split_whitespace() {
            let (status, reply) = wire.pd_http("GET", &format!("{path}?other=1"), b"").await;
            // The list has one path that only takes changes.
            assert_eq!(
                status,
                if path.ends_with("label/rule") { 404 } else { 400 },
                "{path}: {reply}"
            );
        }
        for (method, path, advice) in [
            ("DELETE", "store/1?force=true", "`force` is not supported"),
            ("DELETE", "config/placement-rule/TiDB.*?regexp", "`regexp` is not supported"),
            ("GET", "regions/key?limit=1&limit=2", "only once"),
            ("GET", "regions/key?limit=many", "`limit` is not valid"),
            ("GET", "regions/key?format=base64", "`format`"),
            ("GET", "stats/region?engine=tiflash", "`engine`"),
            ("GET", "operators?kind=other", "`kind`"),
        ] {
            wire.ctl_refused(method, path, Value::Null, advice).await;
        }
        assert_eq!(wire.listed_stores("stores?state=0").await, [1, 2, 3]);
    });
}

#[test]
fn the_parameters_of_tidb_and_its_tools_are_accepted() {
    with_wire(async |wire| {
        let count = wire.pd_report("regions").await["count"].take();
        for path in [
            "regions/key?key=&end_key=&limit=-1",
            "stats/region?start_key=&end_key=&count",
            "stats/region?use_hot&start_key=&end_key=&engine=",
        ] {
            assert_eq!(wire.pd_report(path).await["count"], count, "{path}");
        }
        assert_eq!(wire.pd_report("health/").await, wire.pd_report("health").await);
        let group = json!({ "ranges": [{}] });
        let groups = json!({ "affinity_groups": { "a": group, "b": group, "c": group } });
        let path = "v2/affinity-groups";
        assert_eq!(
            wire.pd_json("POST", &format!("{path}?skip_exist_check=true"), groups).await.0,
            200
        );
        assert_eq!(wire.pd_http("DELETE", &format!("{path}/b?force=true"), b"").await.0, 200);
        let (_, found) = wire.pd_http("GET", &format!("{path}?ids=a&ids=b"), b"").await;
        assert_eq!(Vec::from_iter(found["affinity_groups"].as_object().unwrap().keys()), ["a"]);
        let for_pd_ctl = wire.as_pd_ctl("/pd/api/v1/config/schedule").await;
        let for_pd_ctl: Value = serde_json::from_slice(&for_pd_ctl).unwrap();
        // BR overrides each of these for a limited time if it is listed, and fails if it cannot.
        let listed = wire.pd_report("config/schedule").await;
        for name in ["leader-schedule-limit", "region-schedule-limit", "max-snapshot-count"] {
            assert!(listed.get(name).is_none() && for_pd_ctl[name].is_number(), "{name}");
        }
        wire.ctl("POST", "config/schedule?ttlSecond=300", json!({ "merge-schedule-limit": 0 }))
            .await;
    });
}

#[test]
fn a_command_without_a_counterpart_names_another() {
    with_wire(async |wire| {
        for (method, path, body, advice) in [
            ("POST", "admin/unsafe/remove-failed-stores", json!({}), "troupe recover"),
            ("DELETE", "members/name/node-2", json!({}), "troupe ctl store drain"),
            ("POST", "store/1/limit", json!({ "rate": 5 }), "--snapshot-limit"),
            ("GET", "regions/readflow?limit=3", json!({}), "troupe ctl hot"),
            ("POST", "config/cluster-version", json!({}), "troupe ctl cluster"),
            ("POST", "config", json!({ "max-merge-region-size": 1 }), "regions.split-size"),
            (
                "POST",
                "schedulers",
                json!({ "name": "scatter-range", "range_name": "a" }),
                "troupe ctl scatter",
            ),
            (
                "POST",
                "schedulers",
                json!({ "name": "shuffle-leader-scheduler" }),
                "troupe ctl schedulers",
            ),
        ] {
            wire.ctl_refused(method, path, body, advice).await;
        }
        assert_eq!(wire.pd_http("POST", "v1/admin/reset-ts", b"").await.0, 403, "BR needs this");
    });
}

#[test]
fn a_deleted_store_becomes_a_tombstone_and_is_then_removed() {
    with_four_nodes(async |wire| {
        let (region, [.., store, _]) = wire.region_and_stores().await;
        let others = Vec::from_iter((1..=4).filter(|it| *it != store));
        let path = format!("store/{store}");
        wire.ctl("DELETE", "schedulers/misplaced-replicas", Value::Null).await;
        for is_cancelled in [true, false] {
            wire.ctl("DELETE", &path, Value::Null).await;
            wire.ctl("DELETE", "stores/remove-tombstone", Value::Null).await;
            assert_eq!(wire.listed_stores("stores?state=1").await, [store]);
            assert!(wire.listed_regions("check/offline-peer").await.contains(&region));
            if is_cancelled {
                wire.ctl("POST", &format!("{path}/state?state=Up"), Value::Null).await;
                assert_eq!(wire.listed_stores("stores/check?state=Up").await, [1, 2, 3, 4]);
            }
        }
        wire.ctl_refused("DELETE", &format!("store/{}", others[0]), Value::Null, "add a node")
            .await;
        wire.ctl("POST", "schedulers", json!({ "name": "misplaced-replicas" })).await;
        wire.until_reported(&path, |it| it["store"]["state_name"] == "Tombstone").await;
        assert_eq!(wire.pd_report(&format!("regions/store/{store}")).await["count"], 0);
        assert_eq!(wire.listed_stores("stores?state=2").await, [store]);
        assert_eq!(wire.listed_stores("stores").await, others);
        wire.ctl("DELETE", "stores/remove-tombstone", Value::Null).await;
        wire.ctl_refused("GET", &path, Value::Null, "there is no Store").await;
    });
}

#[test]
fn a_store_that_a_new_leader_has_not_heard_from_is_a_tombstone_only_once_it_is_empty() {
    with_four_nodes(async |wire| {
        let pd = wire.pd_report("leader").await["member_id"].take();
        let (_, stores) = wire.region_and_stores().await;
        let store = stores[..3].iter().copied().find(|it| *it != 1 && pd != *it).unwrap();
        wire.ctl("DELETE", "schedulers/misplaced-replicas", Value::Null).await;
        wire.ctl("DELETE", &format!("store/{store}"), Value::Null).await;
        wire.world.set_isolated(NodeId(store), true);
        sleep(45 * SECOND).await;
        wire.ctl("POST", "leader/resign", Value::Null).await;
        assert_ne!(wire.pd_report("leader").await["member_id"], pd);
        let report = wire.pd_report(&format!("store/{store}")).await;
        assert_eq!(report["store"]["state_name"], "Offline", "{report}");
        wire.until_reported("regions/check/down-peer", |it| it["count"] != 0).await;
        wire.ctl("POST", "schedulers", json!({ "name": "misplaced-replicas" })).await;
        wire.until_reported("stores?state=2", |it| it["count"] == 1).await;
        wire.ctl("DELETE", "stores/remove-tombstone", Value::Null).await;
        wire.ctl_refused("GET", &format!("store/{store}"), Value::Null, "there is no Store").await;
    });
}

#[test]
fn labels_and_weights_change_and_are_checked() {
    with_wire(async |wire| {
        let labels = async || wire.pd_report("store/2").await["store"]["labels"].take();
        let label = |key, value| json!({ "key": key, "value": value });
        wire.ctl("POST", "store/2/label?force=true", json!({ "disk": "ssd" })).await;
        wire.ctl("POST", "store/2/label", json!({ "team": "a" })).await;
        assert_eq!(labels().await, json!([label("disk", "ssd"), label("team", "a")]));
        assert_eq!(wire.listed_stores("labels/stores?name=disk&value=^SS").await, [2]);
        assert!(wire.listed_stores("labels/stores?name=disk&value=a").await.is_empty());
        assert!(wire.pd_report("labels").await.as_array().unwrap().contains(&label("team", "a")));
        wire.ctl("DELETE", "store/2/label", json!("disk")).await;
        wire.ctl_refused("DELETE", "store/2/label", json!("disk"), "has no label").await;
        wire.ctl("POST", "store/2/label?force=true", json!({ "rack": "r" })).await;
        assert_eq!(labels().await, json!([label("rack", "r")]));

        wire.ctl("POST", "store/2/weight", json!({ "leader": 2, "region": 0.5 })).await;
        for (leader, region) in [(0.001, 1.0), (-1.0, 1.0), (1.0, 0.0), (1e30, 1.0)] {
            let weights = json!({ "leader": leader, "region": region });
            wire.ctl_refused("POST", "store/2/weight", weights, "weight must be").await;
        }
        let status = wire.pd_report("store/2").await["status"].take();
        assert_eq!([&status["leader_weight"], &status["region_weight"]], [2.0, 0.5]);
    });
}

#[test]
fn an_evicted_store_loses_its_leaders_and_later_gets_its_weight_back() {
    with_four_nodes(async |wire| {
        let (_, [first, second, ..]) = wire.region_and_stores().await;
        let name = "evict-leader-scheduler";
        let is_listed =
            async || wire.pd_report("schedulers").await.as_array().unwrap().contains(&name.into());
        let weight = async |store| {
            wire.pd_report(&format!("store/{store}")).await["status"]["leader_weight"].take()
        };
        let eviction = |store: u64| json!({ "name": name, "store_id": store });
        wire.ctl("POST", &format!("store/{first}/weight"), json!({ "leader": 3, "region": 1 }))
            .await;
        assert!(!is_listed().await);
        wire.ctl_refused("POST", "schedulers", eviction(9), "there is no Store").await;
        wire.ctl("POST", "schedulers", eviction(first)).await;
        for store in [first, second] {
            wire.ctl("POST", &format!("{EVICTIONS}/config"), eviction(store)).await;
        }
        assert!(is_listed().await);
        let path = format!("regions/store/{first}?type=leader");
        wire.until_reported(&path, |it| it["count"] == 0).await;
        wire.until_reported("leader", |it| it["member_id"] != first && it["member_id"] != second)
            .await;
        wire.ctl("DELETE", &format!("{EVICTIONS}/delete/{first}"), Value::Null).await;
        assert_eq!([weight(first).await, weight(second).await], [3.0, 0.0]);
        let ranges = wire.pd_report(&format!("{EVICTIONS}/list")).await["store-id-ranges"].take();
        assert_eq!(Vec::from_iter(ranges.as_object().unwrap().keys()), [&second.to_string()]);
        wire.ctl("DELETE", &format!("schedulers/{name}"), Value::Null).await;
        assert!(weight(second).await == 1.0 && !is_listed().await);
        wire.ctl("DELETE", "schedulers/evict-leaders", Value::Null).await;
        wire.ctl_refused("POST", "schedulers", eviction(first), "no leader would move").await;
    });
}

#[test]
fn a_scheduler_is_paused_removed_and_added() {
    in_cluster(Plan { balances: true, ..plan(1) }, |cluster| async move {
        let (wire, name) = (Wire::new(&cluster, TikvApi::V2), "balance-hot-region-scheduler");
        let path = format!("schedulers/{name}");
        let status = async || {
            wire.pd_report(&format!("schedulers/diagnostic/{name}")).await["status"].take()
        };
        wire.ctl("POST", &path, json!({ "delay": 600 })).await;
        assert_eq!(status().await, "paused");
        let paused = wire.pd_report("schedulers?status=paused&timestamp=true").await;
        assert!(paused[3]["name"] == name && paused[3]["resume_at"].is_string(), "{paused}");
        wire.ctl("DELETE", &path, Value::Null).await;
        assert_eq!(status().await, "disabled");
        wire.ctl("POST", &path, json!({ "delay": 0 })).await;
        assert_eq!(status().await, "disabled", "the end of a pause adds no scheduler");
        wire.ctl("POST", "schedulers", json!({ "name": name })).await;
        assert_eq!(status().await, "normal");
    });
}

#[test]
fn operators_move_replicas_and_checks_find_the_results() {
    with_four_nodes(async |wire| {
        for checker in ["missing-replicas", "surplus-replicas", "learners"] {
            wire.ctl("DELETE", &format!("schedulers/{checker}"), Value::Null).await;
        }
        let (id, [_, b, c, d]) = wire.region_and_stores().await;
        let has_replica =
            |region: &Value, store| ids(&region["peers"], "/store_id").contains(&store);
        let checks = async || {
            let mut found = Vec::new();
            for name in ["miss-peer", "extra-peer", "learner-peer"] {
                let listed = wire.listed_regions(&format!("check/{name}")).await;
                assert!(listed.iter().all(|it| *it == id), "{name}: {listed:?}");
                found.extend(listed.first().map(|_| name));
            }
            found
        };
        let region = wire.operate("transfer-leader", id, json!({ "to_store_id": b })).await;
        assert_eq!(region["leader"]["store_id"], b);
        assert!(checks().await.is_empty());
        wire.operate("add-learner", id, json!({ "store_id": d })).await;
        assert_eq!(checks().await, ["extra-peer", "learner-peer"]);
        assert_eq!(wire.listed_regions(&format!("store/{d}?type=learner")).await, [id]);
        wire.operate("remove-peer", id, json!({ "store_id": d })).await;
        let region = wire
            .operate("transfer-peer", id, json!({ "from_store_id": c, "to_store_id": d }))
            .await;
        assert!(has_replica(&region, d) && !has_replica(&region, c));
        let stores =
            ids(&region["peers"], "/store_id").into_iter().map(|it| if it == d { c } else { it });
        let region = wire
            .operate("transfer-region", id, json!({ "to_store_ids": Vec::from_iter(stores) }))
            .await;
        assert!(has_replica(&region, c) && !has_replica(&region, d));
        wire.operate("add-peer", id, json!({ "store_id": d })).await;
        assert_eq!(checks().await, ["extra-peer"]);
        let rule = json!({ "group_id": "g", "id": "four", "role": "voter", "count": 4, "start_key": region["start_key"], "end_key": region["end_key"] });
        wire.operate("remove-peer", id, json!({ "store_id": d })).await;
        wire.ctl("POST", "config/rule", rule).await;
        assert_eq!(checks().await, ["miss-peer"]);
        let history = wire.pd_report("operators/records").await;
        assert_eq!(
            history
                .as_array()
                .unwrap()
                .iter()
                .filter(|it| it.as_str().unwrap().contains("kind:admin"))
                .count(),
            7
        );
        assert_eq!(wire.pd_report("operators/records?from=99999999999").await, json!([]));
    });
}

#[test]
fn a_running_operator_is_listed_by_kind_and_cancelled() {
    with_four_nodes(async |wire| {
        let (id, stores) = wire.region_and_stores().await;
        let (store, path) = (stores[3], format!("operators/{id}"));
        // A Store that is cut off never catches up. Requests go to node 1, which must stay connected.
        assert_ne!(store, 1);
        wire.world.set_isolated(NodeId(store), true);
        wire.ctl(
            "POST",
            "operators",
            json!({ "name": "add-peer", "region_id": id, "store_id": store }),
        )
        .await;
        for (kind, count) in [("admin", 1), ("region", 1), ("merge", 0), ("waiting", 0)] {
            let listed = wire.pd_report(&format!("operators?kind={kind}")).await;
            assert_eq!(listed.as_array().unwrap().len(), count, "{kind}: {listed}");
        }
        wire.ctl("DELETE", &path, Value::Null).await;
        assert!(wire.pd_report(&path).await.as_str().unwrap().contains("status:CANCEL"));
        wire.ctl_refused("DELETE", &path, Value::Null, "has no operator").await;
        let unknown = json!({ "name": "add-peer", "region_id": 9999, "store_id": 1 });
        wire.ctl_refused("POST", "operators", unknown, "there is no Region").await;
        let extra = json!({ "name": "add-peer", "region_id": id, "store_id": 1, "witness": true });
        wire.ctl_refused("POST", "operators", extra, "unknown field").await;
    });
}

#[test]
fn regions_are_split_ranked_and_merged() {
    with_wire(async |wire| {
        let (id, _) = wire.region_and_stores().await;
        let at = as_hex(&key(3));
        let split =
            json!({ "name": "split-region", "region_id": id, "policy": "usekey", "keys": [at] });
        wire.ctl("POST", "operators", split.clone()).await;
        let right = wire.pd_report(&format!("region/key/{at}?format=hex")).await;
        assert_eq!(right["start_key"], at);
        wire.ctl_refused("POST", "operators", split, "inside Region").await;
        let right = right["id"].as_u64().unwrap();
        let left = wire.listed_regions(&format!("sibling/{right}")).await[0];
        let mut newest = wire.listed_regions("version?limit=2").await;
        newest.sort_unstable();
        assert_eq!(newest, [left.min(right), left.max(right)]);
        let count = wire.pd_report("regions").await["count"].as_u64().unwrap();
        let histogram = wire.pd_report("regions/check/hist-keys?bound=10000").await;
        assert_eq!(histogram, json!([{ "start": 0, "end": 9999, "count": count }]));

        let merge = |source, target| json!({ "name": "merge-region", "source_region_id": source, "target_region_id": target });
        wire.ctl_refused("POST", "operators", merge(left, left), "not neighbours").await;
        sleep(5 * SECOND).await;
        wire.ctl("POST", "operators", merge(left, right)).await;
        wire.until_reported("regions", |it| it["count"] == count - 1).await;
    });
}

#[test]
fn settings_change_together_or_not_at_all() {
    in_cluster(Plan { balances: true, ..plan(1) }, |cluster| async move {
        let wire = Wire::new(&cluster, TikvApi::V2);
        let before = wire.stored_settings().await;
        let shown = wire.pd_report("config").await;
        for section in ["schedule", "replication"] {
            wire.ctl("POST", "config", shown[section].clone()).await;
        }
        for (name, value, advice) in [
            ("max-replicas", json!(0), "replicas"),
            ("max-store-down-time", json!("soon"), "replace-down-after"),
            ("merge-schedule-limit", json!(8), "0 or 16"),
            ("enable-placement-rules", json!("false"), "must be true"),
            ("patrol-region-interval", json!("10ms"), "troupe ctl config"),
        ] {
            let values = json!({ name: value, "leader-schedule-limit": 0, "low-space-ratio": 0.7 });
            wire.ctl_refused("POST", "config", values, advice).await;
        }
        wire.ctl_refused(
            "POST",
            "config?ttlSecond=9",
            json!({ "max-replicas": 1 }),
            "limited time",
        )
        .await;
        assert_eq!((wire.stored_settings().await, wire.pd_report("config").await), (before, shown));

        for (section, name, value, key, stored) in [
            (
                "schedule",
                "max-store-down-time",
                json!("48h0m0s"),
                "schedule.replace-down-after",
                "48h0m0s",
            ),
            ("schedule", "low-space-ratio", json!(0.7), "schedule.low-space-percent", "70"),
            ("schedule", "leader-schedule-limit", json!(8), "schedule.transfers-per-store", "8"),
            (
                "replication",
                "location-labels",
                json!("zone,host"),
                "schedule.location-labels",
                "zone,host",
            ),
            ("replication", "max-replicas", json!(1), "cluster.replicas", "1"),
        ] {
            wire.ctl("POST", "config", json!({ name: value })).await;
            assert_eq!(wire.pd_report("config").await[section][name], value);
            assert_eq!(wire.stored_settings().await[key], stored);
        }
        for (limit, status) in [(0, "disabled"), (8, "normal")] {
            wire.ctl("POST", "config", json!({ "schedule.leader-schedule-limit": limit })).await;
            assert_eq!(wire.pd_report("config").await["schedule"]["leader-schedule-limit"], limit);
            let path = "schedulers/diagnostic/balance-leader-scheduler";
            wire.until_reported(path, |it| it["status"] == status).await;
        }
        wire.ctl("POST", "stores/limit", json!({ "rate": 15, "type": "add-peer" })).await;
        assert_eq!(wire.stored_settings().await["schedule.snapshot-interval"], "4s");
        assert_eq!(wire.pd_report("stores/limit").await["2"]["add-peer"], 15.0);
        wire.ctl_refused(
            "POST",
            "stores/limit",
            json!({ "rate": 5, "type": "remove-peer" }),
            "only",
        )
        .await;
        wire.ctl_refused("POST", "stores/limit", json!({ "rate": 5, "labels": {} }), "same rate")
            .await;
    });
}

#[test]
fn the_merge_limit_is_the_one_that_pd_has() {
    let mut plan = plan(1);
    plan.reshaping.is_automatic = true;
    in_cluster(plan, |cluster| async move {
        let shown = Wire::new(&cluster, TikvApi::V2).pd_report("config/schedule").await;
        assert_eq!(shown["merge-schedule-limit"], troupe_pd_actor::MergeLimits::AT_A_TIME);
    });
}

#[test]
fn pd_is_handed_to_a_named_member() {
    with_wire(async |wire| {
        for name in ["node-2", "node-3", "node-3"] {
            wire.ctl("POST", &format!("leader/transfer/{name}"), Value::Null).await;
            assert_eq!(wire.pd_report("leader").await["name"], name);
            // The Stores have not reported to the new leader yet.
            let health = wire.pd_report("health").await;
            assert!(health.as_array().unwrap().iter().all(|it| it["health"] == true), "{health}");
        }
        wire.ctl_refused("POST", "leader/transfer/node-9", Value::Null, "voter of PD").await;
    });
}

#[test]
fn a_service_loses_its_safe_point_but_a_collector_does_not() {
    with_wire(async |wire| {
        wire.listener.set(Some(TikvListener::Tidb));
        let safe_point = wire.now().await;
        for name in ["ticdc-a", "gc_worker"] {
            let request = UpdateServiceGcSafePointRequest {
                header: None,
                service_id: name.into(),
                ttl: 600,
                safe_point,
            };
            wire.pd::<UpdateServiceSafePointV2Response>("UpdateServiceGCSafePoint", request).await;
        }
        wire.ctl("DELETE", "gc/safepoint/ticdc-a", Value::Null).await;
        wire.ctl_refused("DELETE", "gc/safepoint/ticdc-a", Value::Null, "no such barrier").await;
        wire.ctl_refused("DELETE", "gc/safepoint/gc_worker", Value::Null, "collector").await;
        let left = wire.pd_report("gc/safepoint").await["service_gc_safe_points"].take();
        assert!(left[0]["service_id"] == "gc_worker" && left[1].is_null(), "{left}");
    });
}

#[test]
fn stores_have_start_times_and_a_quota_of_cores() {
    with_wire(async |wire| {
        let start = |node| {
            let capacity = Capacity { millicores: 2500, memory_bytes: None };
            let env = wire.service(NodeId(node)).env().clone();
            history::start(&env, ActorId(0), capacity, || (Duration::ZERO, 0))
        };
        let times = async || {
            let all: GetAllStoresResponse = wire.pd("GetAllStores", ()).await;
            Vec::from_iter(all.stores.iter().map(|it| it.start_timestamp))
        };
        let now = || (wire.service(N1).cluster_time().get() / 1000).cast_signed();
        let (began, _samplers) = (now(), [1, 2].map(start));
        sleep(90 * SECOND).await;
        let first = times().await;
        assert!(first[..2].iter().all(|it| it.abs_diff(began) <= 1) && first[2] == 0, "{first:?}");
        assert!(
            wire.pd_report("status").await["start_timestamp"].as_i64().unwrap().abs_diff(began)
                <= 1
        );
        let status = wire.pd_report("store/2").await["status"].take();
        assert!(
            status["uptime"].as_str().unwrap().starts_with("1m") && status["start_ts"].is_string(),
            "{status}"
        );
        // BR takes any change for a restart.
        for _ in 0..8 {
            sleep(millis(5130)).await;
            assert_eq!(times().await, first);
        }
        let (restarted, _sampler) = (now(), start(2));
        sleep(6 * SECOND).await;
        assert!(times().await[1].abs_diff(restarted) <= 1);

        let text = wire.as_pd_ctl("/metrics").await;
        assert!(str::from_utf8(&text).unwrap().contains("\ntikv_server_cpu_cores_quota 2.5\n"));
    });
}
