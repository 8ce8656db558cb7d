//! Leases, end to end.
use super::access::{Gateway, on, text};
use super::fake::{app, gateway, request, send};
use serde_json::json;
use std::time::Duration;
use troupe_config::Config;

#[actix_web::test]
async fn keys_are_deleted_with_their_lease() {
    let (state, _fake) = gateway(Config::default());
    let app = app!(state);
    let granted = send!(app, request("POST", "/v1/leases").set_payload("{\"ttl\":\"30s\"}"));
    assert_eq!(granted.status, 201, "{:?}", granted.body);
    let id = granted.json()["lease"].as_str().unwrap().to_owned();
    let path = format!("/v1/leases/{id}");
    assert_eq!(granted.header("location"), path);
    send!(app, request("PUT", &format!("/v1/kv/keys/a?lease={id}")).set_payload("1"));
    let steps = json!({"then": [
        {"put": {"key": "b", "value": "1", "lease": id}},
        {"put": {"key": "c", "value": "1", "lease": id}},
    ]});
    let put = send!(app, request("POST", "/v1/txn").set_payload(steps.to_string()));
    assert_eq!(put.status, 200, "{:?}", put.body);
    send!(app, request("PUT", "/v1/kv/keys/c").set_payload("2"));
    let page = send!(app, request("GET", &format!("{path}/keys?limit=1"))).json();
    assert_eq!(page["items"], json!([{"key": "a"}]), "{page}");
    let next = page["next_cursor"].as_str().unwrap();
    let page = send!(app, request("GET", &format!("{path}/keys?cursor={next}"))).json();
    assert_eq!(page, json!({"items": [{"key": "b"}]}));
    assert_eq!(send!(app, request("GET", "/v1/leases")).json()["items"][0]["lease"], id);
    let began = state.parts.env.now();
    let kept = send!(app, request("POST", &format!("{path}/keepalive"))).json();
    assert_eq!((&kept["lease"], &kept["granted_ttl_ms"]), (&json!(id), &json!(30_000)));
    // The time to live runs while the keepalive is written.
    let used = Duration::from_millis(30_000 - kept["ttl_ms"].as_u64().unwrap());
    assert!(used <= state.parts.env.now().since(began), "{kept}");
    let revoked = send!(app, request("DELETE", &path)).json();
    assert_eq!((&revoked["deleted"], &revoked["done"]), (&json!(2), &json!(true)), "{revoked}");
    for (key, found) in [("a", false), ("b", false), ("c", true)] {
        let row = send!(app, request("GET", &format!("/v1/kv/keys/{key}")));
        assert_eq!(row.status == 200, found, "{key}");
    }
}

#[actix_web::test]
async fn a_new_time_to_live_may_keep_the_lease() {
    let (state, _fake) = gateway(Config::default());
    let app = app!(state);
    let granted = send!(app, request("POST", "/v1/leases").set_payload("{\"ttl\":\"30s\"}"));
    let id = granted.json()["lease"].as_str().unwrap().to_owned();
    for key in ["a", "b", "c"] {
        send!(app, request("PUT", &format!("/v1/kv/keys/{key}?lease={id}")).set_payload("1"));
    }
    let touched = send!(app, request("PATCH", &format!("/v1/kv/keys/a?ttl=1h&lease={id}")));
    assert_eq!(touched.status, 200, "{:?}", touched.body);
    let body = json!({"keys": ["b"], "ttl": "1h", "lease": id}).to_string();
    send!(app, request("POST", "/v1/kv/touch").set_payload(body));
    send!(app, request("PATCH", "/v1/kv/keys/c?ttl=1h"));
    let keys = send!(app, request("GET", &format!("/v1/leases/{id}/keys"))).json();
    assert_eq!(keys["items"], json!([{"key": "a"}, {"key": "b"}]));
}

/// Regression test: `add` detached the key from its lease, so it was never deleted.
#[actix_web::test]
async fn a_counter_may_keep_its_lease() {
    let (state, _fake) = gateway(Config::default());
    let app = app!(state);
    let granted = send!(app, request("POST", "/v1/leases").set_payload("{\"ttl\":\"30s\"}"));
    let id = granted.json()["lease"].as_str().unwrap().to_owned();
    for _ in 0..2 {
        let steps = json!({"then": [{"add": {"key": "clicks", "by": 1, "lease": id}}]});
        let added = send!(app, request("POST", "/v1/txn").set_payload(steps.to_string()));
        assert_eq!(added.status, 200, "{:?}", added.body);
    }
    let keys = send!(app, request("GET", &format!("/v1/leases/{id}/keys"))).json();
    assert_eq!(keys["items"], json!([{"key": "clicks"}]));
}

#[actix_web::test]
async fn a_missing_lease_accepts_no_keys() {
    let (state, _fake) = gateway(Config::default());
    let app = app!(state);
    let put = send!(app, request("PUT", "/v1/kv/keys/a?lease=77").set_payload("1"));
    assert_eq!(put.code(), "LEASE_NOT_FOUND");
    assert_eq!(put.json()["outcome"], "not_applied");
    assert_eq!(send!(app, request("GET", "/v1/kv/keys/a")).status, 404);
    for (method, path) in [("GET", ""), ("DELETE", ""), ("POST", "/keepalive"), ("GET", "/keys")] {
        let gone = send!(app, request(method, &format!("/v1/leases/77{path}")));
        assert_eq!(gone.code(), "LEASE_NOT_FOUND", "{method} {path}");
    }
    assert_eq!(send!(app, request("GET", "/v1/leases/x")).code(), "BAD_PARAMETER");
}

#[actix_web::test]
async fn the_lease_of_a_key_can_be_found() {
    let gateway = Gateway::new().await;
    let ann = gateway.user("ann", on("a", "write")).await;
    let bob = gateway.user("bob", on("a", "write")).await;
    let mut id = String::new();
    for _ in 0..2 {
        id = text(&gateway.ok(&ann, "POST /v1/leases", json!({ "ttl": "1h" })).await["lease"]);
        gateway.ok(&ann, &format!("PUT /v1/kv/keys/a?lease={id}"), "1").await;
    }
    // The first lease still has a binding, but of an old version.
    let find = "GET /v1/leases?key=a";
    let first = gateway.ok(&ann, &format!("{find}&limit=1"), "").await;
    assert_eq!(first["items"], json!([]));
    let next = format!("{find}&limit=1&cursor={}", text(&first["next_cursor"]));
    assert_eq!(gateway.ok(&ann, &next, "").await["items"][0]["lease"], id);
    assert_eq!(gateway.send(&bob, find, "").await.code(), "FORBIDDEN");
    assert_eq!(gateway.send(&ann, "GET /v1/leases?key=b", "").await.code(), "PREFIX_FORBIDDEN");
    gateway.ok(&bob, "PUT /v1/kv/keys/a", "2").await;
    assert_eq!(gateway.ok(&ann, find, "").await, json!({ "items": [] }));
}
