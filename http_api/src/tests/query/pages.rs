//! `page_size` and `cursor`.
use super::*;

fn rows(answer: &Value) -> &[Value] {
    answer["rows"].as_array().unwrap()
}

#[actix_web::test]
async fn all_pages_show_one_snapshot_whatever_the_plan() {
    let document = |i: usize| json!({ "n": i * 7 % 20, "m": i % 2 });
    let gateway = indexed(Config::default(), (0..60).map(document)).await;
    let mut writes = 0;
    for (mut body, index) in [
        (json!({ "select": "json.n" }), None),
        (json!({ "limit": 14 }), None),
        (json!({ "where": "json.m == 1", "select": "json.n" }), Some("m")),
        (json!({ "where": "json.n > 5" }), Some("n")),
        (json!({ "where": "json.n in [1, 2, 3, 4]", "index": "n" }), Some("n")),
        (json!({ "order_by": "json.n", "select": "key" }), Some("n")),
        (json!({ "order_by": [{ "desc": "json.n" }, "json.m"], "limit": 40 }), Some("n")),
        (json!({ "order_by": { "desc": "json.m" }, "index": false }), None),
        (json!({ "group_by": "json.n", "agg": [{ "count": {} }] }), None),
        (json!({ "group_by": "json.n", "index": "n" }), Some("n")),
    ] {
        let whole = explained(&gateway, &body).await;
        assert!(rows(&whole).len() > 7 && whole.get("next_cursor").is_none(), "{body}");
        body["page_size"] = json!(7);
        for expected in rows(&whole).chunks(7) {
            assert_ne!(body.get("cursor"), Some(&Value::Null), "{body}");
            let page = explained(&gateway, &body).await;
            assert_eq!((rows(&page), &page["columns"]), (expected, &whole["columns"]), "{body}");
            assert_eq!(page["explain"]["index"], json!(index), "{body}");
            body["cursor"] = page["next_cursor"].clone();
            writes += 1;
            let put = format!("PUT /v1/kv/keys/d/{:04}", writes * 13 % 60);
            assert!(gateway.send("", &put, document(writes)).await.status.is_success());
        }
        assert_eq!(body["cursor"], Value::Null, "{body}");
    }
}

#[actix_web::test]
async fn a_late_page_does_not_read_the_earlier_ones_again() {
    let gateway = indexed(Config::default(), (0..100).map(|n| json!({ "n": n, "m": 1 }))).await;
    for mut body in [
        json!({}),
        json!({ "where": "json.m == 1" }),
        json!({ "order_by": "json.n" }),
        json!({ "order_by": { "desc": "json.n" } }),
    ] {
        body["page_size"] = json!(90);
        body["cursor"] = explained(&gateway, &body).await["next_cursor"].clone();
        let last = explained(&gateway, &body).await;
        assert_eq!(rows(&last).len(), 10);
        let executors = last["explain"]["executors"].as_array().unwrap();
        assert!(executors.iter().all(|it| it["rows"].as_u64().unwrap() <= 11), "{last}");
    }
}

#[actix_web::test]
async fn large_rows_end_a_page_early_and_a_stream_can_continue_from_it() {
    let mut config = Config::default();
    config.limits.read_bytes = ByteSize::mib(1);
    let (state, _fake) = gateway(config);
    let app = app!(state);
    send!(app, request("POST", "/v1/kv/import").set_payload(filler(2000)));
    let first = send!(app, query(&json!({ "page_size": 5000 }))).json();
    let count = rows(&first).len();
    assert!((100..1900).contains(&count), "{count}");

    let mut body = json!({ "page_size": 2, "cursor": first["next_cursor"], "at": "-1s" });
    for start in [count, count + 2] {
        let page = lines(&send!(app, query(&body).insert_header(NDJSON)).body);
        assert_eq!(page[0]["read_ts"], first["read_ts"]);
        assert_eq!((&page[1][0], &page[3]["rows"]), (&json!(format!("a{start:05}")), &json!(2)));
        body["cursor"] = page[3]["next_cursor"].clone();
    }
    body["at"] = first["read_ts"].clone();
    assert_eq!(send!(app, query(&body)).status, 200);
    for (field, value) in [
        ("where", json!("true")),
        ("from", json!({ "prefix": "a" })),
        ("at", json!("2020-01-01T00:00:00Z")),
    ] {
        let mut other = body.clone();
        other[field] = value;
        assert_eq!(send!(app, query(&other)).code(), "BAD_CURSOR");
    }
}

/// Regression: a page adds `key` to the plan, which pushed a plan at a limit beyond it.
#[actix_web::test]
async fn a_plan_at_its_limits_can_be_paged() {
    let gateway = indexed(Config::default(), (0..3).map(|n| json!({ "n": n }))).await;
    let columns = |count: usize| Vec::from_iter((0..count).map(|i| format!("json.n + {i}")));
    let longest = format!("'{}' != ''", "x".repeat((16 << 10) - 8));
    for mut body in [
        json!({ "select": columns(64) }),
        json!({ "select": columns(64), "order_by": columns(64) }),
        json!({ "where": longest }),
    ] {
        let whole = explained(&gateway, &body).await;
        body["page_size"] = json!(2);
        let first = explained(&gateway, &body).await;
        body["cursor"] = first["next_cursor"].clone();
        let second = explained(&gateway, &body).await;
        assert_eq!([rows(&first), rows(&second)].concat(), rows(&whole));
    }
    let too_wide = json!({ "select": columns(65), "page_size": 2 });
    assert_eq!(gateway.send("", "POST /v1/query", too_wide).await.code(), "PLAN_INVALID");
}
