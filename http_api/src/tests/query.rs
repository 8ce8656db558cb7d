//! `/v1/query`: its JSON, its stream and its errors.
mod notices;
mod pages;
mod plans;
mod slow;

use super::access::Gateway;
use super::fake::{app, gateway, request, send};
use serde_json::{Value, json};
use troupe_config::{ByteSize, Config};
use troupe_types::Timestamp;
use troupe_types::key::txn_key;
use troupe_types::pd::indexes::{Index, IndexDefinition, IndexState};

const NDJSON: (&str, &str) = ("accept", "application/x-ndjson");
const ORDERS: &str = r#"{"key":"order/1","value":{"json":{"day":"mon","total":0.10}}}
{"key":"order/2","value":{"json":{"day":"tue","total":12345678901234567890.01}}}
{"key":"order/3","value":{"json":{"day":"mon","total":0.2, "tags": [1, 2]}}}
{"key":"order/4","value":{"hex":"ff"}}
{"key":"other","value":"1"}
"#;

fn query(body: &Value) -> actix_web::test::TestRequest {
    request("POST", "/v1/query").set_payload(body.to_string())
}

fn text(body: &[u8]) -> &str {
    std::str::from_utf8(body).unwrap()
}

/// Leaves out progress, which depends on the speed of the machine.
fn lines(body: &[u8]) -> Vec<Value> {
    text(body)
        .lines()
        .filter(|line| !line.starts_with("{\"rows_scanned"))
        .map(|line| serde_json::from_str(line).unwrap())
        .collect()
}

/// Returns an import of `rows` rows of a kilobyte each.
fn filler(rows: usize) -> String {
    (0..rows)
        .map(|i| format!("{}\n", json!({ "key": format!("a{i:05}"), "value": "x".repeat(1000) })))
        .collect()
}

/// Returns a gateway with `documents` under `d/0000` and so on, and with indexes `n` and `m` on those fields.
async fn indexed(config: Config, documents: impl Iterator<Item = Value>) -> Gateway {
    let (state, fake) = gateway(config);
    let index = |(id, name): (u64, &str)| Index {
        id,
        definition: IndexDefinition {
            name: name.to_owned(),
            prefix: txn_key(0, b"d/"),
            fields: vec![vec![name.to_owned()]],
        },
        state: IndexState::Ready { since: Timestamp(1) },
    };
    fake.catalog.lock().unwrap().indexes = [(1, "n"), (2, "m")].map(index).into();
    let row = |(i, document): (usize, Value)| {
        format!("{}\n", json!({ "key": format!("d/{i:04}"), "value": { "json": document } }))
    };
    let (gateway, rows) = (Gateway::of(state).await, documents.enumerate().map(row));
    let import = gateway.send("", "POST /v1/kv/import", rows.collect::<String>()).await;
    assert_eq!(lines(&import.body).pop().unwrap()["done"], true, "{}", text(&import.body));
    gateway
}

/// Runs a query over the documents of [`indexed`].
async fn explained(gateway: &Gateway, body: &Value) -> Value {
    let mut body = body.clone();
    (body["from"], body["explain"]) = (json!({ "prefix": "d/" }), json!(true));
    gateway.ok("", "POST /v1/query", body).await
}

#[actix_web::test]
async fn a_query_groups_sorts_and_keeps_every_digit() {
    let (state, _fake) = gateway(Config::default());
    let app = app!(state);
    let import = send!(app, request("POST", "/v1/kv/import").set_payload(ORDERS));
    let grouped = send!(
        app,
        query(&json!({
            "from": { "prefix": "order/" }, "group_by": "json.day", "agg": [{ "count": {} }, { "sum": "json.total" }],
            "order_by": [{ "desc": "sum(json.total)" }], "explain": true,
        }))
    );
    let expected = r#"{"columns":["json.day","count","sum(json.total)"],"rows":[["tue",1,12345678901234567890.01],["mon",2,0.3],[null,1,null]],"#;
    assert!(text(&grouped.body).starts_with(expected), "{}", text(&grouped.body));
    let explain = &grouped.json()["explain"];
    let executors =
        explain["executors"].as_array().unwrap().iter().map(|it| json!([it["name"], it["rows"]]));
    assert_eq!(
        executors.collect::<Value>(),
        json!([["scan", 4], ["decode", 4], ["aggregate", 3], ["merge", 3]])
    );

    let selected = json!({ "where": "key in ['order/3', 'order/4']", "select": ["json.tags", "value.substring(0, 1)"] });
    assert_eq!(
        send!(app, query(&selected)).json()["rows"],
        json!([[[1, 2], "{"], [null, { "b64": "/w==" }]])
    );
    let checksum = send!(app, query(&json!({ "agg": [{ "checksum": {} }] }))).json();
    assert_eq!(checksum["rows"][0][0], lines(&import.body).pop().unwrap()["checksum"]);

    send!(app, request("DELETE", "/v1/kv/keys/other"));
    let count = |at: &Value| query(&json!({ "agg": [{ "count": {} }], "at": at }));
    assert_eq!(send!(app, count(&Value::Null)).json()["rows"], json!([[4]]));
    assert_eq!(send!(app, count(&checksum["read_ts"])).json()["rows"], json!([[5]]));
}

#[actix_web::test]
async fn a_result_too_large_for_one_response_can_be_streamed() {
    let mut config = Config::default();
    config.limits.read_bytes = ByteSize::mib(1);
    let (state, _fake) = gateway(config);
    let app = app!(state);
    send!(app, request("POST", "/v1/kv/import").set_payload(filler(2000)));
    assert_eq!(send!(app, query(&json!({}))).code(), "TOO_LARGE");
    let sorted = send!(app, query(&json!({ "order_by": "value" })).insert_header(NDJSON));
    assert!(text(&sorted.body).contains("PLAN_TOO_COSTLY"));

    let all = lines(&send!(app, query(&json!({})).insert_header(NDJSON)).body);
    assert_eq!(all[0]["columns"], json!(["key", "value"]));
    assert!((0..2000).all(|i| all[i + 1][0] == format!("a{i:05}")));
    assert_eq!(all[2001..], [json!({ "done": true, "rows": 2000 })]);

    let failing = json!({ "select": ["value", "1 / (1999 - int(key.substring(1)))"] });
    let broken = send!(app, query(&failing).insert_header(NDJSON));
    assert_eq!(
        lines(&broken.body).pop().unwrap()["error"]["detail"],
        "division by zero at key \"a01999\""
    );
    assert_eq!(state.admission.memory.bytes(), 0);
}

#[actix_web::test]
async fn a_stream_reports_progress_while_it_finds_nothing() {
    let (state, fake) = gateway(Config::default());
    let app = app!(state);
    // A task ends after 64 batches, and each of these rows is one.
    let row =
        |i| format!("{}\n", json!({ "key": format!("a{i:03}"), "value": "x".repeat(256 << 10) }));
    send!(app, request("POST", "/v1/kv/import").set_payload((0..130).map(row).collect::<String>()));
    fake.takes.store(1000, std::sync::atomic::Ordering::Relaxed);
    let count = json!({ "from": { "prefix": "a" }, "agg": [{ "count": "value" }] });
    let body = send!(app, query(&count).insert_header(NDJSON)).body;
    let expected = "{\"rows_scanned\":128}\n[130]\n{\"done\":true,\"rows\":1}\n";
    assert!(text(&body).ends_with(expected), "{}", text(&body));
}

#[actix_web::test]
async fn a_query_that_scans_too_much_is_stopped() {
    let mut config = Config::default();
    config.limits.query_bytes = ByteSize::kib(100);
    let (state, _fake) = gateway(config);
    let app = app!(state);
    send!(app, request("POST", "/v1/kv/import").set_payload(filler(2000)));
    let problem = send!(app, query(&json!({ "from": { "prefix": "a" } }))).json();
    assert_eq!(problem["code"], "PLAN_TOO_COSTLY");
    assert!(problem["detail"].as_str().unwrap().contains("the limit is 102400 bytes"), "{problem}");
    assert_eq!(
        send!(app, query(&json!({ "select": "key", "limit": 1 }))).json()["rows"],
        json!([["a00000"]])
    );
}

#[actix_web::test]
async fn invalid_queries_are_client_errors() {
    let (state, _fake) = gateway(Config::default());
    let app = app!(state);
    let cases = [
        (json!({ "agg": [{ "summ": "1" }] }), "unknown function `summ`; did you mean `sum`?"),
        (json!({ "agg": [{ "sum": {} }] }), "`sum` needs an expression, such as `json.total`"),
        (json!({ "agg": [{ "sum": 1 }] }), "must be an expression, or {} for none"),
        (json!({ "agg": [{}] }), "each entry of `agg` must have one field"),
        (json!({ "group_by": "key", "select": "key" }), "`select` cannot be combined"),
        (
            json!({ "group_by": "key", "order_by": ["value"] }),
            "cannot sort by `value`; the columns are key",
        ),
        (json!({ "order_by": [{ "down": "key" }] }), "for descending order"),
        (json!({ "where": "x".repeat(20_000) }), "the limit is 16384"),
        (json!({ "order_by": "2" }), "cannot sort or group by the constant `2`"),
        (json!({ "group_by": "1" }), "cannot sort or group by the constant `1`"),
        (json!({ "sample": 0 }), "`sample` must be above 0"),
        (json!({ "page_size": 0 }), "`page_size` must be at least 1"),
        (json!({ "cursor": "x" }), "`cursor` needs `page_size`"),
        (json!({ "cursor": "x", "page_size": 1 }), "the cursor cannot be used"),
        (json!({ "select": "json.first-name" }), "write `json['first-name']`"),
        (json!({ "select": "json.größe" }), "write `json['größe']`"),
        (json!({ "limit": 0 }), "`limit` must be at least 1"),
        (json!({ "from": { "start": "b", "end": "a" } }), "`start` must sort before `end`"),
    ];
    for (body, detail) in cases {
        let response = send!(app, query(&body));
        let actual = response.json()["detail"].as_str().unwrap().to_owned();
        assert!(response.status.is_client_error() && actual.contains(detail), "{actual}");
    }
}

#[actix_web::test]
async fn scanned_bytes_count_towards_the_limit_of_a_user() {
    let gateway = Gateway::new().await;
    gateway.send("", "POST /v1/kv/import", &filler(300)).await;
    let role = json!({ "grants": [{ "space": "kv", "prefix": "", "allow": "read" }], "limits": { "bytes_per_second": 10_000 } });
    let ann = gateway.user("ann", role).await;
    let body = json!({ "from": { "prefix": "a" }, "agg": [{ "max": "size(value)" }] }).to_string();
    assert_eq!(gateway.ok(&ann, "POST /v1/query", &body).await["rows"], json!([[1000]]));
    assert_eq!(gateway.send(&ann, "POST /v1/query", &body).await.code(), "RATE_LIMITED");
}
