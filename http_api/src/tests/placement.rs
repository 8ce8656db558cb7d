//! Tests how the gateway checks and translates rules, weights and settings.
use super::fake::{app, gateway, request, send};
use serde_json::json;
use troupe_config::Config;
use troupe_types::KeyRange;
use troupe_types::pd::schedule::ScheduleRequest;

#[actix_web::test]
async fn a_rule_is_shown_as_it_was_given() {
    let (state, fake) = gateway(Config::default());
    let app = app!(state);
    let replicas = json!([
        {"role": "voter", "count": 3, "constraints": ["region=eu|uk", "!hdd"]},
        {"role": "learner", "count": 1, "constraints": ["region!=eu"]},
    ]);
    let body = json!({"start": "m", "replicas": replicas, "isolation": "zone", "leaders": ["ssd"]});
    let shown =
        send!(app, request("PUT", "/v1/placement/rules/shop/eu").set_payload(body.to_string()))
            .json();
    let range = json!({"space": "kv", "start": "m", "end": null});
    assert_eq!(
        shown,
        json!({"name": "shop/eu", "range": range, "priority": 0, "replicas": replicas, "isolation": "zone", "leaders": ["ssd"]})
    );
    let Some(ScheduleRequest::SetRule(rule)) = fake.scheduled.lock().unwrap().pop() else {
        panic!()
    };
    assert!(rule.range.end < KeyRange::txn_space().end, "leases and sessions keep their rule");
}

/// Regression: such a rule was shown like one without keys, but left out the database's own rows.
#[actix_web::test]
async fn a_rule_with_an_empty_prefix_covers_the_whole_space() {
    let (state, fake) = gateway(Config::default());
    let app = app!(state);
    let body = json!({"prefix": "", "replicas": [{"count": 5}]});
    send!(app, request("PUT", "/v1/placement/rules/a/b").set_payload(body.to_string()));
    let Some(ScheduleRequest::SetRule(rule)) = fake.scheduled.lock().unwrap().pop() else {
        panic!()
    };
    assert_eq!(rule.range, KeyRange::txn_space());
}

#[actix_web::test]
async fn a_rule_that_is_too_large_is_measured_in_bytes() {
    let (state, _) = gateway(Config::default());
    let app = app!(state);
    let body = json!({"replicas": [{"count": 1}], "isolation": "x".repeat(5000)});
    let refused =
        send!(app, request("PUT", "/v1/placement/rules/a/b").set_payload(body.to_string())).json();
    assert!(
        refused["detail"].as_str().unwrap().ends_with(" bytes; the limit is 4096"),
        "{refused}"
    );
}

#[actix_web::test]
async fn bad_requests_change_nothing() {
    let (state, fake) = gateway(Config::default());
    let app = app!(state);
    let (rule, one) = ("/v1/placement/rules/a/b", json!([{"count": 1}]));
    for (method, path, body, code) in [
        ("PUT", "/v1/placement/rules/a/b%20c", json!({"replicas": one}), "BAD_PARAMETER"),
        ("PUT", rule, json!({"replicas": one, "leaders": ["zone=="]}), "BAD_PARAMETER"),
        ("PUT", rule, json!({"replicas": [{"count": 1, "role": "witness"}]}), "BAD_PARAMETER"),
        ("PUT", rule, json!({"replicas": one, "space": "all", "prefix": "a"}), "BAD_RANGE"),
        ("PUT", rule, json!({"replicas": one, "isolation": "x".repeat(5000)}), "TOO_LARGE"),
        ("DELETE", rule, json!({}), "NOT_FOUND"),
        ("PATCH", "/v1/stores/1", json!({}), "BAD_PARAMETER"),
        ("PATCH", "/v1/stores/1", json!({"state": "up", "leader_weight": 2}), "BAD_PARAMETER"),
        ("PATCH", "/v1/stores/1", json!({"labels": {}, "leader_weight": 2}), "BAD_PARAMETER"),
        ("PATCH", "/v1/stores/1", json!({"leader_weight": -1}), "BAD_PARAMETER"),
        ("PATCH", "/v1/stores/1", json!({"leader_weight": 0.001}), "BAD_PARAMETER"),
        ("PATCH", "/v1/stores/1", json!({"region_weight": 1e300}), "BAD_PARAMETER"),
        ("PUT", "/v1/schedulers/balance", json!({"enabled": true}), "NOT_FOUND"),
        ("PUT", "/v1/config", json!({"settings": {"schedule.balanse": true}}), "BAD_PARAMETER"),
        ("PUT", "/v1/config", json!({"settings": {"schedule.balanse": null}}), "BAD_PARAMETER"),
        // `serde_json::Value` would parse the string, however deep that leads.
        (
            "PUT",
            "/v1/config",
            json!({"settings": {"schedule.balance": {"$serde_json::private::RawValue": "true"}}}),
            "BAD_PARAMETER",
        ),
        (
            "PUT",
            "/v1/config",
            json!({"settings": {"schedule.balance": false, "cluster.replicas": 2}}),
            "BAD_PARAMETER",
        ),
        (
            "PUT",
            "/v1/config",
            json!({"settings": {"schedule.balance": false}, "revision": 7}),
            "CAS_MISMATCH",
        ),
    ] {
        assert_eq!(
            send!(app, request(method, path).set_payload(body.to_string())).code(),
            code,
            "{body}"
        );
    }
    assert_eq!(
        send!(app, request("POST", "/v1/schedulers/hot-reads/pause")).code(),
        "BAD_PARAMETER"
    );
    assert_eq!(*fake.scheduled.lock().unwrap(), []);
}

#[actix_web::test]
async fn a_setting_says_where_it_comes_from_and_whether_it_needs_a_restart() {
    let (state, _fake) = gateway(Config::default());
    let app = app!(state);
    let body = json!({"settings": {"schedule.location-labels": ["dc", "host"], "http.workers": 7}});
    let changed = send!(app, request("PUT", "/v1/config").set_payload(body.to_string())).json();
    let brief = |key: &str| {
        let item = changed["items"].as_array().unwrap().iter().find(|it| it["key"] == key).unwrap();
        json!([item["value"], item["source"], item["scope"], item["needs_restart"]])
    };
    assert_eq!(
        brief("schedule.location-labels"),
        json!([["dc", "host"], "cluster", "online", false])
    );
    assert_eq!(brief("http.workers"), json!([7, "cluster", "restart", true]));
    assert_eq!(send!(app, request("GET", "/v1/config")).json(), changed);
    let all = send!(app, request("GET", "/v1/config/explain")).json();
    let pending = all["items"].as_array().unwrap().iter().filter(|it| it["needs_restart"] == true);
    assert_eq!(pending.count(), 1);
}
