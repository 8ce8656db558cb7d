//! Label rules, single placement rules and groups, mostly at TiDB's port.
use super::*;
use serde_json::{Value, json};
use troupe_grpc_api::proto::etcdserverpb::PutRequest;
use troupe_tests::sim::node::Plan;

const LABEL_RULE: &str = "v1/config/region-label/rule";

/// Returns a rule that puts `label` on all keys.
fn label_rule(label: Value) -> Value {
    json!({ "id": "all", "labels": [label], "data": [{ "start_key": "", "end_key": "" }] })
}

async fn split_into(wire: &Wire, regions: u8) -> Vec<u64> {
    let split_keys = (1..regions).map(|it| encode_ordered(&[it])).collect();
    let request = SplitRegionsRequest { header: None, split_keys };
    wire.pd::<SplitRegionsResponse>("SplitRegions", request).await.regions_id
}

#[test]
fn a_label_stops_merges_until_it_expires() {
    let mut plan = plan(1);
    plan.reshaping.is_automatic = true;
    in_cluster(plan, |cluster| async move {
        let wire = Wire::new(&cluster, TikvApi::V2);
        wire.listener.set(Some(TikvListener::Tidb));
        for (ttl, status) in [("1m0s", 200), ("soon", 400)] {
            let rule = label_rule(json!({ "key": "merge_option", "value": "deny", "ttl": ttl }));
            assert_eq!(wire.pd_json("POST", LABEL_RULE, rule).await.0, status);
        }
        split_into(&wire, 4).await;
        for (regions, rules) in [(4, 1), (1, 0)] {
            sleep(55 * SECOND).await;
            assert_eq!(wire.pd_report("regions").await["count"], regions);
            let listed = wire.pd_report("config/region-label/rules").await;
            assert_eq!(listed.as_array().unwrap().len(), rules);
        }
    });
}

#[test]
fn a_label_that_only_etcd_knows_stops_balancing_from_the_next_request_until_it_is_deleted() {
    in_cluster(Plan { balances: true, ..plan(1) }, |cluster| async move {
        let wire = Wire::new(&cluster, TikvApi::V2);
        wire.listener.set(Some(TikvListener::Tidb));
        let rule = label_rule(json!({ "key": "schedule", "value": "deny" }));
        let (key, value) = ("/pd/region_label/all".into(), rule.to_string().into());
        wire.etcd::<()>(1, "KV/Put", PutRequest { key, value, ..Default::default() })
            .await
            .unwrap();
        assert_eq!(wire.pd_http("DELETE", &format!("{LABEL_RULE}/absent"), b"").await.0, 200);
        let ids = split_into(&wire, 20).await;
        for nodes in [1, 3] {
            sleep(60 * SECOND).await;
            let leaders =
                ids.iter().filter_map(|id| wire.newest_leader(troupe_types::RegionId(*id)));
            assert_eq!(BTreeSet::from_iter(leaders).len(), nodes);
            assert_eq!(wire.pd_http("DELETE", &format!("{LABEL_RULE}/all"), b"").await.0, 200);
        }
    });
}

fn voters(id: &str, start_key: &str, count: u32) -> Value {
    json!({ "group_id": "g", "id": id, "start_key": start_key, "end_key": "", "role": "voter", "count": count })
}

/// Returns a `field` of each rule in the group.
async fn listed(wire: &Wire, field: &str) -> Value {
    let rules = wire.pd_report("config/rules/group/g").await;
    rules.as_array().unwrap().iter().map(|it| it[field].clone()).collect()
}

#[test]
fn the_index_of_a_group_applies_to_its_earlier_and_later_rules() {
    with_wire(async |wire| {
        wire.listener.set(Some(TikvListener::Tidb));
        let change = async |method: &str, path: &str, body: Value| {
            let (status, why) = wire.pd_json(method, &format!("v1/config/{path}"), body).await;
            assert_eq!(status, 200, "{path}: {why}");
            listed(wire, "index").await
        };
        let group = json!({ "id": "g", "index": 120, "override": false });
        assert_eq!(change("POST", "rule", voters("a1", "61", 3)).await, json!([0]));
        assert_eq!(change("POST", "rule_group", group.clone()).await, json!([120]));
        assert_eq!(wire.pd_report("config/rule_group/g").await, group);
        let delete =
            json!({ "action": "del", "group_id": "g", "id": "a", "delete_by_id_prefix": true });
        let batch = json!([delete, voters("b", "62", 3), voters("c", "63", 3)]);
        assert_eq!(change("POST", "rules/batch", batch).await, json!([120, 120]));
        assert_eq!(change("DELETE", "rule/g/b", Value::Null).await, json!([120]));
        assert_eq!(change("DELETE", "rule_group/g", Value::Null).await, json!([0]));
        for id in ["", "default", "a/b"] {
            let refused = wire.pd_json("POST", "v1/config/rule_group", json!({ "id": id })).await;
            assert_eq!(refused.0, 400);
        }
    });
}

#[test]
fn two_keyspaces_can_have_rules_of_the_same_name() {
    with_wire(async |wire| {
        let ports = [(TikvListener::Tidb, 2), (TikvListener::V1Txn, 3)];
        for (listener, count) in ports {
            wire.listener.set(Some(listener));
            let bundle = json!({ "group_id": "g", "rules": [voters("a", "", count)] });
            assert_eq!(wire.pd_json("POST", "v1/config/placement-rule/g", bundle).await.0, 200);
        }
        for (listener, count) in ports {
            wire.listener.set(Some(listener));
            assert_eq!(listed(wire, "count").await, json!([count]));
        }
    });
}

#[test]
fn a_table_can_have_an_affinity_group_for_each_of_many_partitions() {
    with_wire(async |wire| {
        let (path, ids) =
            ("v2/affinity-groups", Vec::from_iter((0..600).map(|it| format!("p{it}"))));
        for (ranges, status) in [(json!([{ "start_key": "YQ==" }]), 200), (json!([]), 400)] {
            let groups = Value::from_iter(ids.iter().map(|id| (id, json!({ "ranges": ranges }))));
            let request = json!({ "affinity_groups": groups });
            assert_eq!(wire.pd_json("POST", path, request).await.0, status);
        }
        wire.pd_json("POST", &format!("{path}?delete"), json!({ "ids": ids[1..] })).await;
        assert_eq!(
            wire.pd_http("GET", path, b"").await.1["affinity_groups"],
            json!({ "p0": { "id": "p0", "phase": "pending", "range_count": 1 } })
        );
    });
}

#[test]
fn the_rules_of_one_range_change_only_together() {
    with_wire(async |wire| {
        wire.listener.set(Some(TikvListener::Tidb));
        let both = |first, second| json!([voters("a", "", first), voters("a-1", "", second)]);
        assert_eq!(wire.pd_json("POST", "v1/config/rules/batch", both(1, 2)).await.0, 200);
        assert_eq!(wire.pd_json("POST", "v1/config/rule", voters("a", "", 1)).await.0, 400);
        assert_eq!(wire.pd_json("DELETE", "v1/config/rule/g/a-1", Value::Null).await.0, 400);
        assert_eq!(listed(wire, "count").await, json!([1, 2]));
        assert_eq!(wire.pd_json("POST", "v1/config/rules/batch", both(2, 1)).await.0, 200);
        assert_eq!(listed(wire, "count").await, json!([2, 1]));
    });
}
