//! The request and the table of `troupe query`.
use super::*;
use crate::api::Body;
use crate::cli::{Cli, Command};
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
