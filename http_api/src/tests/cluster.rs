//! Tests for the cluster, Store, Region and operator endpoints.
use super::fake::{Fake, app, gateway, regions, request, route, send};
use crate::json::stores::StoreOut;
use crate::routes::cluster::mark_dead_in;
use serde_json::json;
use std::sync::atomic::Ordering;
use troupe_config::Config;
use troupe_types::pd::{PdError, PdRequest, StoreStats};
use troupe_types::{Peer, PeerId, RegionError, StoreId};

#[actix_web::test]
async fn the_cluster_and_its_stores_are_shown() {
    let (state, _fake) = gateway(Config::default());
    let app = app!(state);
    let cluster = send!(app, request("GET", "/v1/cluster")).json();
    assert_eq!(cluster["id"], "77");
    assert_eq!(cluster["pd_leader"], json!({"node": 1, "http": "127.0.0.1:20180"}));
    assert_eq!(cluster["nodes"][0]["grpc"], "127.0.0.1:20160");
    assert_eq!((&cluster["stores"], &cluster["regions"]), (&json!(1), &json!(5)));
    let stores = send!(app, request("GET", "/v1/stores")).json();
    let one = send!(app, request("GET", "/v1/stores/1")).json();
    assert_eq!(stores["items"][0], one);
    assert_eq!((&one["state"], &one["alive"]), (&json!("up"), &json!(true)));
    assert_eq!(one["labels"], json!({"zone": "a"}));
    assert_eq!(send!(app, request("GET", "/v1/stores/9")).code(), "STORE_NOT_FOUND");
}

/// Regression test: such a Store showed zero Regions and could be mistaken for a drained one.
#[test]
fn store_statistics_are_null_until_reported() {
    let view = Fake::store_view(StoreStats::default());
    let shown = json!(StoreOut::new(&view, None, 1000));
    assert_eq!((&shown["alive"], &shown["regions"]), (&json!(true), &json!(null)));
}

#[actix_web::test]
async fn a_store_is_drained_and_removed() {
    let (state, _fake) = gateway(Config::default());
    let app = app!(state);
    let drain = request("PATCH", "/v1/stores/1").set_payload("{\"state\":\"leaving\"}");
    let drained = send!(app, drain);
    assert_eq!(
        (drained.status.as_u16(), drained.json()),
        (202, json!({"id": 1, "state": "leaving"}))
    );
    let store = send!(app, request("GET", "/v1/stores/1")).json();
    assert_eq!(store["state"], "leaving");
    assert_eq!(send!(app, request("DELETE", "/v1/stores/1")).code(), "STORE_NOT_EMPTY");
    let undrain = request("PATCH", "/v1/stores/1").set_payload("{\"state\":\"up\"}");
    assert_eq!(send!(app, undrain).json(), json!({"id": 1, "state": "up"}));
    assert_eq!(send!(app, request("GET", "/v1/stores/1")).json()["state"], "up");
    assert_eq!(send!(app, request("DELETE", "/v1/stores/9")).code(), "STORE_NOT_FOUND");
}

#[actix_web::test]
async fn regions_are_listed_page_by_page() {
    let (state, fake) = gateway(Config::default());
    let app = app!(state);
    let ids = |page: &serde_json::Value| {
        let items = page["items"].as_array().unwrap();
        items.iter().map(|item| item["id"].as_u64().unwrap()).collect::<Vec<_>>()
    };
    let all = send!(app, request("GET", "/v1/regions")).json();
    assert_eq!(ids(&all), [2, 3, 1, 4, 5]);
    assert_eq!(all["items"][0]["range"], json!({"space": "raw", "start": null, "end": "m"}));
    assert_eq!(all["items"][0]["epoch"], json!({"conf_ver": 1, "version": "1"}));
    let first = send!(app, request("GET", "/v1/regions?limit=2")).json();
    assert_eq!(ids(&first), [2, 3]);
    let cursor = first["next_cursor"].as_str().unwrap();
    let second = send!(app, request("GET", &format!("/v1/regions?cursor={cursor}"))).json();
    assert_eq!(ids(&second), [1, 4, 5]);
    assert!(second.get("next_cursor").is_none());
    assert_eq!(ids(&send!(app, request("GET", "/v1/regions?key=z")).json()), [5]);
    assert_eq!(ids(&send!(app, request("GET", "/v1/regions?start=z")).json()), [5]);
    let raw = send!(app, request("GET", "/v1/regions?key=z&space=raw")).json();
    assert_eq!(ids(&raw), [3]);
    let raw = send!(app, request("GET", "/v1/regions?start=z&space=raw")).json();
    assert_eq!(ids(&raw), [3, 1, 4, 5]);
    assert_eq!(ids(&send!(app, request("GET", "/v1/regions?store=1")).json()).len(), 5);
    assert_eq!(ids(&send!(app, request("GET", "/v1/regions?store=2")).json()).len(), 0);
    let one = send!(app, request("GET", "/v1/regions?store=1&limit=2")).json();
    let cursor = one["next_cursor"].as_str().unwrap();
    let rest = send!(app, request("GET", &format!("/v1/regions?store=1&cursor={cursor}"))).json();
    assert_eq!((ids(&one).len(), ids(&rest).len()), (2, 3));
    // This used to send one request to PD per Region.
    *fake.pd_fails.lock().unwrap() = Some(|request| {
        let is_small = matches!(request, PdRequest::Regions { limit, .. } if *limit < 1000);
        is_small.then(|| PdError::Unavailable { why: "asked for a small page".to_owned() })
    });
    let none = send!(app, request("GET", "/v1/regions?store=2&limit=1"));
    assert_eq!(none.status, 200, "{:?}", none.body);
}

/// Regression test: while the leader's Store was up, replicas on dead Stores were listed as healthy.
#[test]
fn replicas_on_dead_stores_are_down_and_a_minority_has_no_leader() {
    let peers: Vec<_> = (1..=3).map(|id| Peer::voter(PeerId(10 + id), StoreId(id))).collect();
    let mut reported = route(regions().remove(0));
    (reported.leader, reported.region.peers) = (Some(peers[0]), peers);
    let cases: [(&[u64], &[u64], bool); 4] = [
        (&[1, 2, 3], &[], true),
        (&[1, 2], &[13], true),
        (&[1], &[12, 13], false),
        (&[2, 3], &[11], false),
    ];
    for (alive, down, has_leader) in cases {
        let mut route = reported.clone();
        mark_dead_in(&mut route, &alive.iter().copied().map(StoreId).collect());
        let shown: Vec<u64> = route.down.iter().map(|peer| peer.get()).collect();
        assert_eq!((&shown[..], route.leader.is_some()), (down, has_leader), "{alive:?}");
    }
}

#[actix_web::test]
async fn a_region_is_shown_with_its_replicas() {
    let (state, _fake) = gateway(Config::default());
    let app = app!(state);
    let region = send!(app, request("GET", "/v1/regions/2")).json();
    assert_eq!(region["peers"], json!([{"id": 20, "store": 1, "role": "voter"}]));
    assert_eq!(
        region["replicas"],
        json!([{
            "store": 1, "term": "6", "first_index": "6", "last_index": "9", "committed": "9",
            "applied": "8", "lease_valid": true,
            "matched": [{"peer": 20, "store": 1, "index": "9"}],
        }])
    );
    assert_eq!(send!(app, request("GET", "/v1/regions/99")).code(), "REGION_NOT_FOUND");
}

#[actix_web::test]
async fn replica_changes_create_operators() {
    let (state, fake) = gateway(Config::default());
    let app = app!(state);
    let add = request("POST", "/v1/regions/2/add-peer").set_payload("{\"store\":4}");
    let added = send!(app, add);
    assert_eq!((added.status.as_u16(), added.header("location")), (202, "/v1/operators/1"));
    assert_eq!(added.json()["request"], json!({"kind": "add-peer", "store": 4}));
    assert_eq!(added.json()["state"], "running");
    let again = request("POST", "/v1/regions/2/remove-peer").set_payload("{\"store\":1}");
    let busy = send!(app, again);
    assert_eq!((busy.code(), &busy.json()["retryable"]), ("OPERATOR_RUNNING".into(), &json!(true)));
    let moved = request("POST", "/v1/regions/3/move-peer?wait=5s");
    let moved = send!(app, moved.set_payload("{\"from\":1,\"to\":4}"));
    assert_eq!((moved.status.as_u16(), &moved.json()["state"]), (200, &json!("succeeded")));
    assert_eq!(
        moved.json()["request"],
        json!({"kind": "move-peer", "store": 1, "from": 1, "to": 4})
    );
    let transfer = request("POST", "/v1/regions/1/transfer-leader").set_payload("{\"store\":1}");
    assert_eq!(send!(app, transfer).status, 202);
    let of_two = send!(app, request("GET", "/v1/operators?region=2")).json();
    assert_eq!(of_two["items"].as_array().unwrap().len(), 1);
    let one = send!(app, request("GET", "/v1/operators/1")).json();
    assert_eq!(one["steps"][0], json!({"what": "add a learner", "done": false}));
    assert_eq!(send!(app, request("GET", "/v1/operators/99")).code(), "NOT_FOUND");
    let release = request("POST", "/v1/regions/2/quarantine/release").set_payload("{\"store\":1}");
    assert_eq!(send!(app, release).json(), json!({"region": 2, "store": 1, "released": true}));
    let why = "the replica is not in quarantine".to_owned();
    *fake.refuse_right.lock().unwrap() = Some(RegionError::ChangeRefused { why });
    let release = request("POST", "/v1/regions/3/quarantine/release").set_payload("{\"store\":1}");
    assert_eq!(send!(app, release).code(), "OPERATOR_CONFLICT");
    let forced = request("POST", "/v1/regions/3/quarantine/release");
    assert_eq!(send!(app, forced.set_payload("{\"store\":1,\"force\":true}")).status, 200);
}

#[actix_web::test]
async fn a_consistency_check_shows_the_result_of_each_replica() {
    let (state, _fake) = gateway(Config::default());
    let app = app!(state);
    let found = send!(app, request("POST", "/v1/regions/2/consistency-check")).json();
    let replicas = json!([
        {"peer": 10, "store": 1, "result": "agrees", "quarantined": false,
         "checksum": "00000000000000ab", "rows": 2, "bytes": 30},
        {"peer": 20, "store": 2, "result": "differs", "quarantined": true,
         "checksum": "00000000000000cd", "rows": 2, "bytes": 30},
        {"peer": 30, "store": 3, "result": "differs", "quarantined": false,
         "checksum": "00000000000000ef", "rows": 2, "bytes": 30, "reason": "busy"},
        {"peer": 40, "store": 4, "result": "not_checked", "quarantined": false, "reason": "down"},
    ]);
    assert_eq!(
        found,
        json!({"region": 2, "verdict": "diverged", "index": "9", "replicas": replicas})
    );
    let missing = send!(app, request("POST", "/v1/regions/99/consistency-check"));
    assert_eq!(missing.code(), "REGION_NOT_FOUND");
}

/// Issue 11, 1.4: changes that took effect were reported as not applied.
#[actix_web::test]
async fn a_possibly_applied_change_is_never_reported_as_not_applied() {
    let (state, fake) = gateway(Config::default());
    let app = app!(state);
    *fake.pd_fails.lock().unwrap() = Some(|request| match request {
        PdRequest::DrainStore { .. } => Some(PdError::Unknown { why: "planted".to_owned() }),
        PdRequest::Operator { .. } | PdRequest::GcRound => {
            Some(PdError::Unavailable { why: "planted".to_owned() })
        }
        _ => None,
    });
    let drain = request("PATCH", "/v1/stores/1").set_payload("{\"state\":\"leaving\"}");
    let drained = send!(app, drain);
    assert_eq!(drained.code(), "OUTCOME_UNKNOWN");
    assert_eq!(drained.json()["outcome"], "unknown");

    let add = request("POST", "/v1/regions/2/add-peer?wait=200ms").set_payload("{\"store\":4}");
    assert_eq!(send!(app, add).status, 202, "accepted even though polling fails");

    let barrier = request("PUT", "/v1/gc/barriers/backup").set_payload("{\"at\":\"77\"}");
    assert_eq!(send!(app, barrier).json()["outcome"], "not_applied");
    assert!(fake.gc.lock().unwrap().barriers.is_empty());
}

#[actix_web::test]
async fn timestamps_grow() {
    let (state, _fake) = gateway(Config::default());
    let app = app!(state);
    let first = send!(app, request("GET", "/v1/ts")).json();
    let second = send!(app, request("GET", "/v1/ts?count=10")).json();
    let ts = |reply: &serde_json::Value| reply["ts"].as_str().unwrap().parse::<u64>().unwrap();
    assert!(ts(&second) >= ts(&first) + 10);
    assert_eq!(second["count"], 10);
}

#[actix_web::test]
async fn without_pd_the_cluster_is_503() {
    let (state, fake) = gateway(Config::default());
    let app = app!(state);
    fake.pd_down.store(true, Ordering::Relaxed);
    for path in ["/v1/cluster", "/v1/stores", "/v1/regions", "/v1/operators", "/v1/ts"] {
        let seen = send!(app, request("GET", path));
        assert_eq!((seen.code().as_str(), seen.status.as_u16()), ("PD_UNAVAILABLE", 503), "{path}");
        assert!(!seen.header("retry-after").is_empty());
    }
}
