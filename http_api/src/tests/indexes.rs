//! `/v1/indexes`: its JSON, its errors and its permissions.
use super::access::{Gateway, on};
use super::fake::gateway;
use serde_json::json;
use troupe_config::Config;
use troupe_types::pd::indexes::IndexState;
use troupe_types::{Key, Timestamp};

const BY_CITY: &str = r#"{"prefix":"user/","fields":["json.home.city","json.age"]}"#;
const BY_DAY: &str = r#"{"prefix":"order/","fields":["json.day"]}"#;

#[actix_web::test]
async fn an_index_shows_its_progress_until_it_is_dropped() {
    let (state, fake) = gateway(Config::default());
    let gateway = Gateway::of(state).await;
    let created = json!({
        "name": "a", "prefix": "user/", "fields": ["json.home.city", "json.age"], "state": "building", "rows": 0,
    });
    for _ in 0..2 {
        assert_eq!(gateway.ok("", "PUT /v1/indexes/a", BY_CITY).await, created);
    }
    assert_eq!(gateway.send("", "PUT /v1/indexes/a", BY_DAY).await.code(), "INDEX_EXISTS");
    for (state, expected) in [
        (IndexState::Filling { next: Key::new(), rows: 7 }, json!(["building", 7])),
        (IndexState::Ready { since: Timestamp(1) }, json!(["ready", null])),
    ] {
        fake.catalog.lock().unwrap().indexes[0].state = state;
        let index = gateway.ok("", "GET /v1/indexes/a", "").await;
        assert_eq!(json!([index["state"], index["rows"]]), expected);
    }
    let dropped = gateway.ok("", "DELETE /v1/indexes/a", "").await;
    assert_eq!(dropped["state"], "dropping");
    assert_eq!(gateway.ok("", "GET /v1/indexes", "").await["items"], json!([dropped]));
    for line in ["GET /v1/indexes/a", "DELETE /v1/indexes/b"] {
        assert_eq!(gateway.send("", line, "").await.code(), "INDEX_NOT_FOUND", "{line}");
    }
}

#[actix_web::test]
async fn an_index_needs_a_plain_name_and_one_to_four_fields() {
    let gateway = Gateway::new().await;
    for (name, fields) in [
        ("a.b", &["json.a"][..]),
        (&"a".repeat(65), &["json.a"]),
        ("a", &[]),
        ("a", &["json.a", "json.b", "json.c", "json.d", "json.e"]),
        ("a", &["json.a + 1"]),
        ("a", &["json."]),
        ("a", &["key"]),
    ] {
        let body = json!({ "prefix": "p", "fields": fields });
        let refused = gateway.send("", &format!("PUT /v1/indexes/{name}"), body).await;
        assert_eq!(refused.code(), "BAD_PARAMETER", "{name} {fields:?}");
    }
}

#[actix_web::test]
async fn a_user_sees_only_indexes_over_readable_keys_and_changes_none() {
    let gateway = Gateway::new().await;
    let visible = gateway.ok("", "PUT /v1/indexes/a", BY_CITY).await;
    gateway.ok("", "PUT /v1/indexes/b", BY_DAY).await;
    for level in ["read", "admin"] {
        let ann = gateway.user("ann", on("user/", level)).await;
        assert_eq!(gateway.ok(&ann, "GET /v1/indexes", "").await["items"], json!([visible]));
        assert_eq!(gateway.ok(&ann, "GET /v1/indexes/a", "").await, visible);
        assert_eq!(gateway.send(&ann, "GET /v1/indexes/b", "").await.code(), "INDEX_NOT_FOUND");
        assert_eq!(gateway.send(&ann, "PUT /v1/indexes/c", BY_CITY).await.code(), "FORBIDDEN");
        assert_eq!(gateway.send(&ann, "DELETE /v1/indexes/a", "").await.code(), "FORBIDDEN");
    }
    // The progress of a build would count keys outside this user's part of the prefix.
    let bob = gateway.user("bob", on("user/bob/", "read")).await;
    assert_eq!(gateway.ok(&bob, "GET /v1/indexes", "").await["items"], json!([]));
}
