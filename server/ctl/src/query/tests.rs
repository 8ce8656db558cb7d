//! The request and the table of `troupe query`.
use super::*;
use crate::api::Body;
use crate::cli::tests::{Cli, Command};
use clap::Parser;

#[test]
fn flags_become_the_body() {
    let line = "troupe|query|--prefix|o/|--group-by|json.day|--agg|COUNT(*)|--agg|sum(int(json.n))|--order-by|COUNT(*) DESC|--index|by-day|--no-cache";
    let Command::Query(args) = Cli::parse_from(line.split('|')).command else {
        panic!("not a query")
    };
    let request = request(&args);
    assert!(!request.is_write());
    let Body::Json(body) = request.body else { panic!("not JSON") };
    let expected = json!({
        "from": { "prefix": "o/" },
        "group_by": ["json.day"],
        "agg": [{ "count": {} }, { "sum": "int(json.n)" }],
        "order_by": [{ "desc": "count" }],
        "index": "by-day",
        "cache": false,
    });
    assert_eq!(body, expected);
}

#[test]
fn a_table_keeps_every_digit_and_escapes_control_characters() {
    let body = r#"{"columns":["a","b"],"rows":[[0.12345678901234567890123,"\u001b"],[null,[1]]]}"#;
    let expected = "a                          b\n0.12345678901234567890123  \\u{1b}\nnull                       [1]\n";
    assert_eq!(table(&serde_json::from_str(body).unwrap()), expected);
}

#[test]
fn csv_has_only_the_columns_and_the_rows() {
    let lines = [
        r#"{"columns":["a","sum(b, c)"],"read_ts":"1"}"#,
        r#"{"rows_scanned":9}"#,
        r#"["=1",-0.12345678901234567890123]"#,
        r#"{"done":true,"rows":1}"#,
    ];
    let csv = lines.map(|line| as_csv(line.as_bytes()).unwrap()).concat();
    assert_eq!(csv, "a,\"sum(b, c)\"\n'=1,-0.12345678901234567890123\n");
}

#[test]
fn the_next_page_is_the_same_request_with_a_cursor() {
    let Command::Query(args) = Cli::parse_from(["troupe", "query", "--page-size", "5"]).command
    else {
        panic!("not a query")
    };
    let mut request = request(&args);
    assert!(follow(&mut request, Some("a")) && follow(&mut request, Some("b")));
    assert!(!follow(&mut request, None));
    let Body::Json(body) = request.body else { panic!("not JSON") };
    assert_eq!(body, json!({ "from": {}, "page_size": 5, "cursor": "b" }));
}

#[test]
fn a_notice_is_printed_once_and_a_field_must_be_missing_from_every_page() {
    let missing = |name: &str| json!({ "kind": "missing_field", "message": name });
    let mismatch = json!({ "kind": "type_mismatch", "message": "\u{1b}" });
    let mut notices = Notices::default();
    notices.add_page(&json!([missing("a"), missing("b")]));
    notices.add_page(&json!([mismatch, missing("b"), missing("c")]));
    notices.add_page(&json!([mismatch, missing("b")]));
    assert_eq!(Vec::from_iter(notices.messages()), ["b", "\\u{1b}"]);
    notices.add_page(&Value::Null);
    let mut end = json!({ "done": true });
    notices.replace_in(&mut end);
    assert_eq!(end, json!({ "done": true, "notices": [mismatch] }));
}
