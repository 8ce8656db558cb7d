//! Documents as people bring them, and the notices about them.
use super::*;

#[actix_web::test]
async fn a_byte_order_mark_is_ignored_and_other_values_are_counted() {
    let gateway = Gateway::new().await;
    let values = ["\u{feff}{\"total\":5}\n", "{\"total\":5,\"tax\":NaN}", "{\"total\":5}\n"];
    for (i, value) in (1..).zip(values) {
        assert!(
            gateway.send("", &format!("PUT /v1/kv/keys/o/{i}"), value).await.status.is_success()
        );
    }
    let count = gateway.ok("", "POST /v1/query", "\u{feff}{\"agg\":[{\"count\":{}}]}\n").await;
    assert_eq!((&count["rows"], count.get("notices")), (&json!([[3]]), None));

    let body = json!({ "agg": [{ "count": {} }, { "sum": "json.total" }] });
    let sum = gateway.ok("", "POST /v1/query", body).await;
    assert_eq!(sum["rows"], json!([[3, 10]]));
    let message = "1 value is not JSON, so its fields are null; its key is \"o/2\"";
    let notice = json!({ "kind": "not_json", "subject": "o/2", "count": 1, "message": message });
    assert_eq!(sum["notices"], json!([notice]));
}

#[actix_web::test]
async fn answers_and_streams_have_the_notices_of_all_regions() {
    let (state, _fake) = gateway(Config::default());
    let app = app!(state);
    for (key, value) in [("a", r#"{"größe":5}"#), ("t", r#"{"day":"2024-03-04"}"#)] {
        send!(app, request("PUT", &format!("/v1/kv/keys/{key}")).set_payload(value));
    }
    let body = json!({ "where": "json.day > 2020-01-01", "select": ["json['größe']", "json.dya"] });
    let expected = json!([
        {
            "kind": "type_mismatch", "subject": "json.day > 2020-01-01",
            "message": "in `json.day > 2020-01-01`: a string (`json.day`) was compared with a number, which gives null",
        },
        {
            "kind": "missing_field", "subject": "json.dya",
            "message": "no document that the query examined has the field `json.dya`",
        },
    ]);
    let answer = send!(app, query(&body)).json();
    assert_eq!((&answer["rows"], &answer["notices"]), (&json!([]), &expected));
    let end = lines(&send!(app, query(&body).insert_header(NDJSON)).body).pop().unwrap();
    assert_eq!(end["notices"], expected);
}
