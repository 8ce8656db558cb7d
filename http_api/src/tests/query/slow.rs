//! `/v1/query/slow`.
use super::*;
use crate::tests::access::on;
use std::time::Duration;
use troupe_actors::runtime::observe::queries::{MAX_TEXT_BYTES, QUERIES_KEPT};

const LIST: &str = "GET /v1/query/slow";

async fn slow_after(slow_request: Duration) -> Gateway {
    let mut config = Config::default();
    config.http.slow_request = slow_request;
    Gateway::of(gateway(config).0).await
}

fn over(prefix: &str) -> String {
    json!({ "from": { "prefix": prefix }, "where": "json.name == 'secret'" }).to_string()
}

#[actix_web::test]
async fn only_those_who_may_read_the_range_see_the_text() {
    let gateway = slow_after(Duration::ZERO).await;
    let bodies = [over("a/1"), over("b/"), over("")];
    for body in &bodies {
        gateway.ok("", "POST /v1/query", body).await;
    }
    let texts = async |token: &str| {
        let listed = gateway.ok(token, LIST, "").await;
        Vec::from_iter(
            listed["items"].as_array().unwrap().iter().rev().map(|it| it["text"].clone()),
        )
    };
    assert_eq!(texts("").await, bodies);

    let mut role = on("a/", "read");
    let reader = gateway.user("reader", role.clone()).await;
    assert_eq!(gateway.send(&reader, LIST, "").await.status, 403);
    role["cluster"] = json!("monitor");
    let both = gateway.user("both", role).await;
    assert_eq!(texts(&both).await, [json!(bodies[0]), Value::Null, Value::Null]);
    let monitor = gateway.user("watcher", json!({ "cluster": "monitor" })).await;
    assert_eq!(texts(&monitor).await, [Value::Null, Value::Null, Value::Null]);
}

#[actix_web::test]
async fn the_list_and_its_texts_are_bounded() {
    let gateway = slow_after(Duration::ZERO).await;
    for _ in 0..QUERIES_KEPT {
        gateway.ok("", "POST /v1/query", over("a")).await;
    }
    // An odd number of bytes precedes the letters, so the cut falls inside one.
    let long = format!(r#"{{"where": "key=='{}'"}}"#, "é".repeat(MAX_TEXT_BYTES));
    gateway.ok("", "POST /v1/query", &long).await;
    let listed = gateway.ok("", LIST, "").await;
    let items = listed["items"].as_array().unwrap();
    assert_eq!(items.len(), QUERIES_KEPT);
    assert_eq!(items[0]["text"], long[..MAX_TEXT_BYTES - 1]);
    assert_eq!((&items[0]["truncated"], &items[1]["truncated"]), (&json!(true), &json!(false)));
}

#[actix_web::test]
async fn a_quick_query_is_not_kept() {
    let gateway = slow_after(Duration::from_secs(3600)).await;
    gateway.ok("", "POST /v1/query", over("a")).await;
    assert_eq!(gateway.ok("", LIST, "").await["items"], json!([]));
}
