//! WebAssembly modules, end to end.
use super::access::{Gateway, on, text};
use futures::future::join_all;
use serde_json::json;

/// A module whose function `answer` returns 42.
pub(super) const ANSWER: &str = r#"(module (memory (export "memory") 1) (data (i32.const 0) "42")
    (func (export "alloc") (param i32) (result i32) i32.const 2)
    (func (export "answer") (param i32 i32) (result i64) i64.const 2))"#;

#[actix_web::test]
async fn a_module_is_stored_listed_and_deleted() {
    let gateway = Gateway::new().await;
    let module = gateway.ok("", "PUT /v1/modules/m", ANSWER).await;
    assert_eq!(module["functions"], json!(["answer"]));
    assert_eq!(module["size"], ANSWER.len());
    gateway.ok("", &format!("PUT /v1/modules/m?digest={}", text(&module["digest"])), ANSWER).await;
    assert_eq!(gateway.ok("", "GET /v1/modules/m", "").await, module);
    assert_eq!(gateway.ok("", "GET /v1/modules", "").await["items"], json!([module]));
    gateway.ok("", "DELETE /v1/modules/m", "").await;
    for (line, body, code) in [
        ("PUT /v1/modules/m", "(module)", "MODULE_INVALID"),
        (&format!("PUT /v1/modules/m?digest=sha256:{:064}", 0), ANSWER, "MODULE_INVALID"),
        ("PUT /v1/modules/a-b", ANSWER, "BAD_PARAMETER"),
        ("GET /v1/modules/m", "", "MODULE_NOT_FOUND"),
        ("DELETE /v1/modules/m", "", "MODULE_NOT_FOUND"),
    ] {
        assert_eq!(gateway.send("", line, body).await.code(), code, "{line}");
    }
}

#[actix_web::test]
async fn a_query_calls_the_module_in_its_snapshot() {
    let gateway = Gateway::new().await;
    let mut query = json!({ "select": ["wasm.m.answer(key)"] });
    gateway.ok("", "PUT /v1/kv/keys/a", "1").await;
    gateway.ok("", "PUT /v1/modules/m", ANSWER).await;
    let first = gateway.ok("", "POST /v1/query", &query).await;
    gateway.ok("", "PUT /v1/modules/m", ANSWER.replace("42", "43")).await;
    assert_eq!(gateway.ok("", "POST /v1/query", &query).await["rows"], json!([[43]]));
    gateway.ok("", "DELETE /v1/modules/m", "").await;
    assert_eq!(gateway.send("", "POST /v1/query", &query).await.code(), "PLAN_INVALID");
    query["at"] = first["read_ts"].clone();
    assert_eq!(gateway.ok("", "POST /v1/query", &query).await["rows"], json!([[42]]));
}

#[actix_web::test]
async fn concurrent_uploads_cannot_exceed_the_limit() {
    let gateway = Gateway::new().await;
    let put = async |number| gateway.send("", &format!("PUT /v1/modules/m{number}"), ANSWER).await;
    for number in 0..62 {
        assert_eq!(put(number).await.status, 200);
    }
    let replies = join_all((62..68).map(&put)).await;
    assert_eq!(replies.iter().filter(|reply| reply.status == 200).count(), 2);
    assert_eq!(put(99).await.code(), "TOO_LARGE");
    assert_eq!(put(0).await.status, 200);
}

#[actix_web::test]
async fn readers_list_modules_and_only_administrators_change_them() {
    let gateway = Gateway::new().await;
    gateway.ok("", "PUT /v1/modules/m", ANSWER).await;
    for (role, read, write) in [
        (json!({}), 403, 403),
        (on("a", "read"), 200, 403),
        (on("", "admin"), 200, 403),
        (json!({ "cluster": "admin" }), 200, 200),
    ] {
        let token = gateway.user("ann", role.clone()).await;
        for (line, body, status) in [
            ("GET /v1/modules", "", read),
            ("GET /v1/modules/m", "", read),
            ("PUT /v1/modules/m", ANSWER, write),
            ("DELETE /v1/modules/m", "", write),
        ] {
            assert_eq!(gateway.send(&token, line, body).await.status, status, "{line} as {role}");
        }
    }
}
