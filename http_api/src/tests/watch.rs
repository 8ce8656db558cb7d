//! Watches of the past, which need no hub.
use super::access::{Gateway, on, text};
use super::connections::{Client, server_over_fake};
use serde_json::{Value, json};

async fn events(gateway: &Gateway, query: &str) -> Vec<Value> {
    let body = gateway.send("", &format!("GET /v1/watch?{query}"), "").await.body;
    serde_json::Deserializer::from_slice(&body).into_iter().map(Result::unwrap).collect()
}

fn brief(events: &[Value]) -> String {
    let words = events
        .iter()
        .flat_map(|it| ["type", "key", "value", "old", "code"].map(|name| it[name].as_str()));
    words.flatten().collect::<Vec<_>>().join(" ")
}

#[actix_web::test]
async fn a_watch_resumes_after_any_of_its_events() {
    let gateway = Gateway::new().await;
    let start = text(&gateway.ok("", "PUT /v1/kv/keys/a", "1").await["version"]);
    gateway
        .ok(
            "",
            "POST /v1/kv/put",
            json!({"items": [{"key": "a", "value": "2"}, {"key": "z", "value": "3"}]}),
        )
        .await;
    gateway.ok("", "DELETE /v1/kv/keys/z", "").await;
    let end = text(&gateway.ok("", "GET /v1/kv/scan", "").await["read_ts"]);
    gateway.ok("", "PUT /v1/kv/keys/a", "too late").await;

    let all = events(&gateway, &format!("from={start}&until={end}&initial&old")).await;
    assert_eq!(brief(&all), "row a 1 resolved put a 2 1 put z 3 delete z 3 resolved");
    for i in 1..all.len() - 1 {
        assert_eq!(
            events(&gateway, &format!("from={}&until={end}&old", text(&all[i]["id"]))).await,
            all[i + 1..]
        );
    }
    let puts =
        events(&gateway, &format!("from={start}&until={end}&key=z&types=put&keys_only")).await;
    assert_eq!(brief(&puts), "put z resolved");
    for query in [
        "key=a&prefix=a",
        "types=row",
        "progress=1h",
        "from=9223372036854775807",
        "from=1.%25",
        "until=-1m",
    ] {
        assert_eq!(events(&gateway, query).await[0]["status"], 400, "{query}");
    }
}

#[actix_web::test]
async fn watches_have_their_own_limit_and_end_with_their_permission() {
    let (server, _) = server_over_fake(|config| {
        (config.http.max_watches, config.http.max_connections, config.limits.in_flight_requests) =
            (6, 2, 2);
    });
    let gateway = Gateway::of(server.state().clone()).await;
    let ann = gateway.user("ann", on("a", "read")).await;
    let open = |expected| {
        let mut client = Client::connect(&server);
        client.send(&format!("GET /v1/watch?prefix=a&progress=100ms HTTP/1.1\r\naccept: text/event-stream\r\nauthorization: Bearer {ann}\r\n"));
        assert!(client.read_until(expected).contains(expected));
        client
    };
    let watches = ["event: resolved"; 6].map(open);
    open("limit of 6 watches");
    gateway.ok("", "PUT /v1/auth/roles/ann", on("b", "read")).await;
    for mut client in watches {
        assert!(client.read_until("PREFIX_FORBIDDEN").contains("event: error"));
    }
    server.stop(false).await;
}

#[actix_web::test]
async fn a_document_with_line_breaks_is_json_in_every_kind_of_read() {
    assert_json_in_every_kind_of_read("{\r\n  \"total\": 5\n}\n").await;
}

#[actix_web::test]
async fn a_document_with_a_byte_order_mark_is_json_in_every_kind_of_read() {
    assert_json_in_every_kind_of_read("\u{feff}{\"total\":5}").await;
}

async fn assert_json_in_every_kind_of_read(document: &'static str) {
    let gateway = Gateway::new().await;
    let start = text(&gateway.ok("", "PUT /v1/kv/keys/z", "text").await["version"]);
    let end = gateway.ok("", "PUT /v1/kv/keys/e", document).await;
    let (end, expected) = (text(&end["version"]), json!({"json": {"total": 5}}));
    for (path, pointer) in [
        ("kv/keys/e?".to_owned(), "/value"),
        ("kv/scan?prefix=e&".to_owned(), "/items/0/value"),
        (format!("watch?from={start}&until={end}&"), "/value"),
        (format!("watch?key=e&initial&from={end}&until={end}&"), "/value"),
        (format!("diff?from={start}&to={end}&"), "/value"),
    ] {
        let body = gateway.send("", &format!("GET /v1/{path}enc=json"), "").await.body;
        let all = serde_json::Deserializer::from_slice(&body).into_iter::<Value>();
        let found = all.map(Result::unwrap).find_map(|it| it.pointer(pointer).cloned());
        assert_eq!(found.as_ref(), Some(&expected), "{path}");
    }
}
