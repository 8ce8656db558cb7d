//! PD's HTTP paths.
use super::*;
use serde_json::{Value, json};
use troupe_grpc_api::proto::keyspacepb::*;
use troupe_grpc_api::proto::pdpb::GetMembersResponse;
use troupe_tests::sim::node::Plan;
use troupe_tests::sim::world::World;
use troupe_types::request::Consistency;

impl Wire {
    /// Returns the status and the body.
    pub(super) async fn pd_http(&self, method: &str, path: &str, body: &[u8]) -> (u16, Value) {
        self.http_at(method, &format!("/pd/api/{path}"), body).await
    }

    pub(super) async fn pd_json(&self, method: &str, path: &str, body: Value) -> (u16, Value) {
        self.pd_http(method, path, body.to_string().as_bytes()).await
    }

    async fn http_at(&self, method: &str, path: &str, body: &[u8]) -> (u16, Value) {
        let request = http::Request::builder()
            .method(method)
            .uri(path)
            .header("authorization", format!("Bearer {}", self.token.get()))
            .body(Body::new(http_body_util::Full::new(Bytes::copy_from_slice(body))));
        let port = match self.listener.get() {
            Some(listener) => self.gateway(N1).at(listener),
            None => self.gateway(N1),
        };
        let response = port.call(request.unwrap(), Arc::default()).await;
        let (status, body) = (response.status(), response.collect().await.unwrap().to_bytes());
        (status.as_u16(), serde_json::from_slice(&body).expect(path))
    }

    pub(super) async fn pd_report(&self, path: &str) -> Value {
        let (status, body) = self.pd_http("GET", &format!("v1/{path}"), b"").await;
        assert_eq!(status, 200, "{path}: {body}");
        body
    }
}

#[test]
fn the_http_paths_describe_the_cluster() {
    with_wire(async |wire| {
        let get = async |path: &str| wire.pd_report(path).await;
        let (all, totals) = (get("regions").await, get("stats/region").await);
        assert_eq!(totals["count"], all["count"]);
        assert_eq!(get("regions/store/1").await["count"], totals["store_peer_count"]["1"]);
        assert_eq!(get("regions/store/99").await["count"], 0);
        assert_eq!(get("stats/region?end_key=r").await["count"], 1);
        assert_ne!(get("stats/region?start_key=x%00%00%00").await["count"], 0, "not encoded");
        assert!(get("schedulers").await.as_array().unwrap().contains(&"missing-replicas".into()));
        let rules = get("config/rules").await;
        assert_eq!(
            (&rules[0]["role"], &rules[0]["count"]),
            (&"voter".into(), &3.into()),
            "{rules}"
        );
        assert!(rules.as_array().unwrap().iter().all(|it| it["id"] != "pd"), "{rules}");
        assert_eq!(get("health").await[1]["health"], true);
        wire.world.set_isolated(NodeId(2), true);
        sleep(45 * SECOND).await;
        assert_eq!(get("health").await[1]["health"], false);
        assert_ne!(get("store/2").await["store"]["state_name"], "Up");
    });
}

#[test]
fn a_filter_is_honoured_or_refused() {
    with_wire(async |wire| {
        let count = async |path: &str| wire.pd_report(path).await["count"].take();
        assert_eq!(count("stores?state=2").await, 0);
        assert_eq!(count("stores?state=2&state=0").await, count("stores").await);
        assert_eq!(wire.pd_report("schedulers?status=paused").await, json!([]));
        for path in ["stores?state=3", "stores?label=a", "schedulers?status=idle"] {
            assert_eq!(wire.pd_http("GET", &format!("v1/{path}"), b"").await.0, 400, "{path}");
        }
    });
}

#[test]
fn the_http_paths_find_members_stores_and_regions() {
    with_wire(async |wire| {
        let get = async |path: &str| wire.pd_report(path).await;
        let leader = wire.pd::<GetMembersResponse>("GetMembers", ()).await.leader.unwrap();
        for (path, field, expected) in [
            ("status", "/version", json!("v8.5.5")),
            ("version", "/version", json!("v8.5.5")),
            ("config", "/replication/max-replicas", json!(3)),
            ("replication_mode/status", "/mode", json!("majority")),
            ("members", "/header/cluster_id", json!(7)),
            ("members", "/leader/client_urls", json!(leader.client_urls)),
            ("stores", "/count", json!(3)),
            ("stores", "/stores/2/store/state_name", json!("Up")),
            ("leader", "/member_id", json!(leader.member_id)),
            ("cluster", "/max_peer_count", json!(3)),
            ("cluster/status", "/is_initialized", json!(true)),
            ("stats/region?use_hot", "/store_engine/1", json!("tikv")),
            ("store/2", "/status/leader_weight", json!(1.0)),
            ("store/2", "/store/id", json!(2)),
        ] {
            assert_eq!(get(path).await.pointer(field), Some(&expected), "{path}");
        }
        let (id, node) = wire.locate(&key(3)).await;
        let region = get(&format!("region/id/{}", id.get())).await;
        assert_eq!(region["id"], id.get());
        assert_eq!(region["leader"]["store_id"], node.get());
        let bound = troupe_types::key::encode_ordered(&key(3));
        let escaped = String::from_iter(bound.iter().map(|byte| format!("%{byte:02x}")));
        assert_eq!(get(&format!("regions/key?key={escaped}")).await["regions"][0], region);
        assert_eq!(get(&format!("region/key/{escaped}")).await, region);
        assert!(region["approximate_keys"].is_u64());
        assert_eq!(get("regions/key?limit=2").await["count"], 2);
        for path in ["v1/store/99", "v1/store/x", "v1/region/id/9999"] {
            assert_eq!(wire.pd_http("GET", path, b"").await.0, 404, "{path}");
        }
    });
}

#[test]
fn rules_are_listed_by_group() {
    with_wire(async |wire| {
        let get = async |path: &str| wire.pd_report(&format!("config/{path}")).await;
        let rules = get("rules").await;
        let bundle = json!({ "group_id": "default", "group_index": 0, "group_override": false, "rules": rules });
        assert_eq!(get("placement-rule").await, json!([bundle]));
        assert_eq!(get("placement-rule/default").await, bundle);
        assert_eq!(get("placement-rule/other").await["rules"], json!([]));
        assert_eq!(get("rules/group/default").await, rules);
        assert_eq!(
            get(&format!("rule/default/{}", rules[0]["id"].as_str().unwrap())).await,
            rules[0]
        );
        assert_eq!(get("rule_groups").await, json!([{ "id": "default" }]));
        assert_eq!(get("rule_group/default").await["id"], "default");
        for path in ["v1/config/rule/default/other", "v1/config/rule_group/other"] {
            assert_eq!(wire.pd_http("GET", path, b"").await.0, 404, "{path}");
        }
    });
}

fn rule(id: &str, keys: [u8; 2], role: &str, count: u32) -> Value {
    let hex = |number| {
        String::from_iter(
            troupe_types::key::encode_ordered(&key(number)).iter().map(|it| format!("{it:02x}")),
        )
    };
    json!({ "id": id, "start_key": hex(keys[0]), "end_key": hex(keys[1]), "role": role, "count": count })
}

#[test]
fn a_bundle_replaces_the_rules_of_its_group_or_changes_nothing() {
    with_wire(async |wire| {
        let set = async |rules: Value| {
            let bundles =
                json!([{ "group_id": "table", "group_index": 40, "rules": rules }]).to_string();
            wire.pd_http("POST", "v1/config/placement-rule?partial=true", bundles.as_bytes()).await
        };
        let current = async || {
            let all = wire.pd_report("config/rules/group/table").await;
            Vec::from_iter(
                all.as_array().unwrap().iter().map(|it| format!("{} {}", it["id"], it["count"])),
            )
        };
        let two_ranges = json!([
            rule("a", [0, 1], "leader", 1),
            rule("b", [0, 1], "follower", 2),
            rule("c", [1, 2], "voter", 3)
        ]);
        assert_eq!(set(two_ranges).await.0, 200);
        let before = current().await;
        assert_eq!(before, [r#""a" 1"#, r#""a-1" 2"#, r#""c" 3"#]);
        let with = |field: &str, value| {
            let mut rule = rule("e", [1, 2], "voter", 1);
            rule[field] = value;
            rule
        };
        for bad in [
            rule("e", [1, 2], "learner", 1),
            rule("e", [2, 1], "voter", 1),
            rule("d", [1, 2], "voter", 1),
            rule("e", [1, 2], "x", 1),
            with(
                "label_constraints",
                json!([{ "key": "zone", "op": "in", "values": ["nowhere"] }]),
            ),
            with("start_key", json!(7480)),
            with("label_constraints", json!({})),
            with("location_labels", json!(["zone", "region"])),
        ] {
            let (status, why) = set(json!([rule("d", [0, 1], "voter", 2), bad])).await;
            assert_eq!((status, current().await), (400, before.clone()), "{why}");
        }
        assert_eq!(set(wire.pd_report("config/rules/group/table").await).await.0, 200);
        let swapped = json!([rule("c", [0, 1], "voter", 1), rule("a", [1, 2], "voter", 2)]);
        assert_eq!(set(swapped).await.0, 200);
        assert_eq!(current().await, [r#""a" 2"#, r#""c" 1"#]);
        assert_eq!(set(json!([rule("d", [0, 1], "voter", 2)])).await.0, 200);
        assert_eq!(current().await, [r#""d" 2"#]);
        assert_eq!(wire.pd_http("DELETE", "v1/config/placement-rule/default", b"").await.0, 400);
        assert_eq!(wire.pd_http("DELETE", "v1/config/placement-rule/table", b"").await.0, 200);
        assert!(current().await.is_empty());
    });
}

/// Regression: `ALTER TABLE … PARTITION BY` could not finish on a table with a policy.
#[test]
fn a_table_with_a_new_id_takes_over_its_rules() {
    with_wire(async |wire| {
        let set = async |group: &str| {
            let rules = [rule("a", [0, 1], "voter", 3)];
            let bundle =
                json!({ "group_id": group, "group_index": 40, "rules": rules }).to_string();
            wire.pd_http("POST", &format!("v1/config/placement-rule/{group}"), bundle.as_bytes())
                .await
                .0
        };
        assert_eq!(
            [set("TiDB_DDL_1").await, set("TiDB_DDL_2").await, set("other").await],
            [200, 200, 400]
        );
        let groups = wire.pd_report("config/rule_groups").await;
        assert_eq!(groups, json!([{ "id": "TiDB_DDL_2" }, { "id": "default" }]));
    });
}

#[test]
fn placement_is_pending_while_there_are_too_few_stores() {
    with_wire(async |wire| {
        assert_eq!(wire.pd_report("regions/replicated").await, "REPLICATED");
        let rules =
            [json!({ "id": "a", "start_key": "", "end_key": "", "role": "voter", "count": 7 })];
        let bundle = json!({ "group_id": "all", "rules": rules }).to_string();
        assert_eq!(
            wire.pd_http("POST", "v1/config/placement-rule/all", bundle.as_bytes()).await.0,
            200
        );
        assert_eq!(wire.pd_report("regions/replicated?startKey=&endKey=").await, "PENDING");
        assert_eq!(wire.pd_http("GET", "v1/regions/replicated?startKey=x", b"").await.0, 400);
    });
}

#[test]
fn label_rules_change_together() {
    with_wire(async |wire| {
        let send = async |method, path: &str, body: Value| {
            wire.pd_http(
                method,
                &format!("v1/config/region-label/{path}"),
                body.to_string().as_bytes(),
            )
            .await
        };
        let (a, b) = (json!({ "id": "schema/a" }), json!({ "id": "schema/b", "index": 2 }));
        assert_eq!(send("POST", "rule", a.clone()).await.0, 200);
        assert_eq!(
            send("PATCH", "rules", json!({ "sets": [b, {}], "deletes": ["schema/a"] })).await.0,
            400
        );
        assert_eq!(send("GET", "rule/schema%2Fa", Value::Null).await.1, a);
        // `DROP DATABASE` names every table, with or without a rule.
        let deletes = Vec::from_iter((0..1000).map(|it| it.to_string()).chain(["schema/a".into()]));
        assert_eq!(send("PATCH", "rules", json!({ "sets": [b], "deletes": deletes })).await.0, 200);
        assert_eq!(send("GET", "rules/ids", json!(["schema/a", "schema/b"])).await.1, json!([b]));
        assert_eq!(send("DELETE", "rule/schema%2Fb", Value::Null).await.0, 200);
        assert_eq!(send("GET", "rules", Value::Null).await.1, json!([]));
    });
}

#[test]
fn hot_regions_and_the_resolved_timestamp_follow_the_load() {
    in_cluster(Plan { balances: true, ..plan(1) }, |cluster| async move {
        let wire = Wire::new(&cluster, TikvApi::V2);
        let region = |key| wire.shape(&World::key(key)).id.get();
        let (written, read) = (0, (1..99).find(|key| region(*key) != region(0)).unwrap());
        let before = wire.now().await;
        // A Region sleeps through reads, and then reports only a rise of over 60 requests a second.
        for i in 0..150 {
            let client = |_| async {
                wire.get(N1, read, (Consistency::Leader, 5 * SECOND)).await.unwrap();
                wire.put(N1, written, i).await;
            };
            futures::join!(futures::future::join_all((0..6).map(client)), sleep(millis(50)));
        }
        for (kind, key) in [("read", read), ("write", written)] {
            let report = wire.pd_report(&format!("hotspot/regions/{kind}")).await;
            let stores = report["as_leader"].as_object().unwrap().values();
            let hot = Vec::from_iter(stores.flat_map(|it| it["statistics"].as_array().unwrap()));
            assert!(hot.len() == 1 && hot[0]["region_id"] == region(key), "{kind}: {report}");
            assert!((10..150).contains(&hot[0]["flow_query"].as_u64().unwrap()), "{report}");
        }
        let resolved = wire.pd_report("min-resolved-ts").await["min_resolved_ts"].as_u64().unwrap();
        assert!(before < resolved && resolved < wire.now().await);
    });
}

#[test]
fn keyspaces_are_listed_in_the_order_of_their_creation() {
    with_wire(async |wire| {
        for (name, status) in [("shop", 200), ("bank", 200), ("shop", 409), ("a b", 400)] {
            let body = json!({ "name": name }).to_string();
            assert_eq!(wire.pd_http("POST", "v2/keyspaces", body.as_bytes()).await.0, status);
        }
        let (_, all) = wire.pd_http("GET", "v2/keyspaces", b"").await;
        let all = all["keyspaces"].as_array().unwrap();
        assert_eq!(
            Value::from_iter(all.iter().map(|it| json!([it["id"], it["name"], it["state"]]))),
            json!([[0, "DEFAULT", "ENABLED"], [1, "shop", "ENABLED"], [2, "bank", "ENABLED"]])
        );
        let (_, page) = wire.pd_http("GET", "v2/keyspaces?page_token=1&limit=1", b"").await;
        assert_eq!(page, json!({ "keyspaces": [all[1]], "next_page_token": "2" }));
        let request = GetAllKeyspacesRequest { header: None, start_id: 1, limit: 1 };
        let page: GetAllKeyspacesResponse =
            wire.call(N1, "/keyspacepb.Keyspace/GetAllKeyspaces", &request).await.unwrap();
        assert_eq!(
            Vec::from_iter(page.keyspaces.iter().map(|it| (it.id, &*it.name))),
            [(Some(1), "shop")]
        );
    });
}

#[test]
fn a_store_reports_the_api_version_of_the_port() {
    with_wire(async |wire| {
        for (listener, version) in [(None, 2), (Some(TikvListener::Tidb), 1)] {
            wire.listener.set(listener);
            let (_, config) = wire.http_at("GET", "/config", b"").await;
            assert_eq!(config["storage"]["api-version"], version);
            assert_eq!(config["coprocessor"]["region-split-size"], "205MiB", "TiDB needs over 192");
        }
    });
}

#[test]
fn only_live_stores_have_a_resolved_timestamp() {
    in_cluster(Plan { balances: true, ..plan(1) }, |cluster| async move {
        let wire = Wire::new(&cluster, TikvApi::V2);
        let get = async |path: &str| wire.pd_report(path).await;
        wire.world.set_isolated(NodeId(2), true);
        sleep(45 * SECOND).await;
        let resolved = get("min-resolved-ts?scope=cluster").await;
        let ts = resolved["min_resolved_ts"].as_u64().filter(|it| *it > 0).unwrap();
        assert_eq!(resolved["stores_min_resolved_ts"], json!({ "1": ts, "2": 0, "3": ts }));
        let some = get("min-resolved-ts?scope=3,99").await;
        assert_eq!(
            some["stores_min_resolved_ts"],
            json!({ "3": some["min_resolved_ts"], "99": 0 })
        );
        assert_eq!(wire.pd_http("GET", "v1/min-resolved-ts?scope=x", b"").await.0, 400);
    });
}
