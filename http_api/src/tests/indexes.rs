//! `/v1/indexes`: its JSON, its errors and its permissions.
use super::access::{Gateway, on};
use super::fake::{gateway, gateway_with_sessions};
use serde_json::json;
use troupe_config::Config;
use troupe_types::key::txn_key;
use troupe_types::pd::indexes::{Duplicate, IndexState};
use troupe_types::{Key, Timestamp};

const BY_CITY: &str = r#"{"prefix":"user/","fields":["json.home.city","json.age"]}"#;
const BY_DAY: &str = r#"{"prefix":"order/","fields":["json.day"]}"#;
const BY_EMAIL: &str = r#"{"prefix":"user/","fields":["json.email"],"unique":true}"#;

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
async fn a_unique_index_waits_for_the_upgrade_and_shows_why_it_failed() {
    let (state, fake) = gateway(Config::default());
    let gateway = Gateway::of(state).await;
    assert_eq!(gateway.send("", "PUT /v1/indexes/a", BY_EMAIL).await.code(), "NOT_SUPPORTED");
    fake.upgrade();
    let created = gateway.ok("", "PUT /v1/indexes/a", BY_EMAIL).await;
    assert_eq!(json!([created["name"], created["unique"]]), json!(["a", true]));
    let plain = BY_EMAIL.replace("true", "false");
    assert_eq!(gateway.send("", "PUT /v1/indexes/a", plain).await.code(), "INDEX_EXISTS");

    let keys = [txn_key(0, b"user/1"), txn_key(0, b"user/2")];
    let duplicate = Duplicate { value: "\"a@b\"".to_owned(), keys };
    fake.catalog.lock().unwrap().indexes[0].state = IndexState::Failed(duplicate.into());
    let failed = gateway.ok("", "GET /v1/indexes/a", "").await;
    assert_eq!(
        json!([failed["state"], failed["duplicate"]]),
        json!(["failed", { "value": "\"a@b\"", "keys": ["user/1", "user/2"] }])
    );
    let bob = gateway.user("bob", on("user/2", "read")).await;
    assert_eq!(gateway.send(&bob, "GET /v1/indexes/a", "").await.code(), "INDEX_NOT_FOUND");
}

#[actix_web::test]
async fn every_write_refuses_a_duplicate_and_names_only_an_owner_that_the_user_may_read() {
    let (state, fake) = gateway_with_sessions(Config::default());
    let gateway = Gateway::of(state).await;
    fake.upgrade();
    gateway.ok("", "PUT /v1/indexes/by-email", BY_EMAIL).await;
    fake.catalog.lock().unwrap().indexes[0].state = IndexState::Ready { since: Timestamp(1) };
    gateway.ok("", "GET /v1/indexes", "").await;
    let document = r#"{"email":"a@b"}"#;
    gateway.ok("", "PUT /v1/kv/keys/user/ann", document).await;
    let bob = gateway.user("bob", on("user/bob", "write")).await;
    let row = json!({ "key": "user/bob", "value": document });
    for (token, owner) in [("", "user/ann"), (&bob[..], "(hidden)")] {
        let txn = gateway.ok(token, "POST /v1/txns", "{}").await;
        let txn = format!("POST /v1/txns/{}", txn["txn"].as_str().unwrap());
        gateway.ok(token, &format!("{txn}/ops"), json!({ "ops": [{ "put": row }] })).await;
        for (line, body) in [
            ("PUT /v1/kv/keys/user/bob", document.to_owned()),
            ("POST /v1/kv/put", json!({ "items": [row] }).to_string()),
            ("POST /v1/txn", json!({ "then": [{ "put": row }] }).to_string()),
            ("POST /v1/kv/import", row.to_string()),
            (&format!("{txn}/commit")[..], "{}".to_owned()),
        ] {
            let reply = gateway.send(token, line, body).await.json();
            // An import reports its error at the end of a stream.
            let problem = reply.get("error").unwrap_or(&reply);
            let (status, context) = (&problem["status"], &problem["context"]);
            assert_eq!(
                json!([
                    status,
                    problem["code"],
                    context["index"],
                    context["key"],
                    context["owner"]
                ]),
                json!([409, "ALREADY_EXISTS", "by-email", "user/bob", owner]),
                "{line}: {problem}"
            );
            assert_eq!(problem["outcome"], "not_applied", "{line}");
            assert_eq!(problem.to_string().contains("user/ann"), token.is_empty(), "{line}");
        }
    }
    assert_eq!(gateway.send("", "GET /v1/kv/keys/user/bob", "").await.code(), "KEY_NOT_FOUND");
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

#[actix_web::test]
async fn the_loser_of_a_race_for_a_value_is_told_the_cause() {
    let (state, fake) = gateway_with_sessions(Config::default());
    let gateway = Gateway::of(state).await;
    fake.upgrade();
    gateway.ok("", "PUT /v1/indexes/by-email", BY_EMAIL).await;
    fake.catalog.lock().unwrap().indexes[0].state = IndexState::Ready { since: Timestamp(1) };
    gateway.ok("", "GET /v1/indexes", "").await;
    let txn = gateway.ok("", "POST /v1/txns", "{}").await;
    let txn = format!("POST /v1/txns/{}", txn["txn"].as_str().unwrap());
    let document = r#"{"email":"a@b"}"#;
    let put = json!({ "put": { "key": "user/bob", "value": document } });
    gateway.ok("", &format!("{txn}/ops"), json!({ "ops": [put] })).await;
    gateway.ok("", "PUT /v1/kv/keys/user/ann", document).await;
    let lost = gateway.send("", &format!("{txn}/commit"), "{}").await;
    assert_eq!(lost.code(), "WRITE_CONFLICT");
    assert!(lost.json()["detail"].as_str().unwrap().contains("same value of a unique index"));
}
