//! Import, export, and bodies that arrive slowly over a real socket.
use super::fake::{app, gateway, parts, request, send, service};
use crate::server::start;
use crate::state::HttpState;
use serde_json::{Value, json};
use std::fmt::Write as _;
use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use std::time::Duration;
use troupe_actors::testing::FakeTransport;
use troupe_config::{ByteSize, Config};
use troupe_types::RegionError;
use troupe_types::command::RawChecksum;
use troupe_types::key::{raw_key, txn_key};
use troupe_types::txn::TxnCommand;

const ROWS: u64 = 50_000;
const NDJSON: (&str, &str) = ("accept", "application/x-ndjson");

pub(super) fn last_line(body: &[u8]) -> Value {
    let text = std::str::from_utf8(body).unwrap();
    serde_json::from_str(text.lines().last().unwrap()).unwrap()
}

/// Returns an import body and its checksum.
fn many_rows() -> (String, RawChecksum) {
    let (mut text, mut sum) = (String::new(), RawChecksum::default());
    for i in 0..ROWS {
        let (key, value) = (format!("key-{:06}", i * 7919 % ROWS), format!("value {i}"));
        sum.add(key.as_bytes(), value.as_bytes());
        let _ = writeln!(text, "{{\"key\":\"{key}\",\"value\":\"{value}\"}}");
    }
    (text, sum)
}

#[actix_web::test]
async fn many_rows_round_trip_through_import_and_export() {
    let (state, _fake) = gateway(Config::default());
    let app = app!(state);
    let (text, sum) = many_rows();
    let done = send!(app, request("POST", "/v1/raw/import").set_payload(text));
    let checksum = format!("{:016x}", sum.xor);
    let mut wanted = json!({"done": true, "rows": ROWS, "bytes": sum.bytes, "checksum": checksum,
        "expired": 0, "verified": false});
    assert_eq!(last_line(&done.body), wanted);
    assert_eq!(done.header("content-type"), "application/x-ndjson");

    let export = send!(app, request("GET", "/v1/raw/scan").insert_header(NDJSON));
    let end = json!({"done": true, "rows": ROWS, "checksum": checksum});
    assert_eq!(last_line(&export.body), end);
    assert_eq!(export.body.iter().filter(|byte| **byte == b'\n').count() as u64, ROWS + 1);

    let (other, _fake) = gateway(Config::default());
    let other = app!(other);
    let again = send!(other, request("POST", "/v1/raw/import").set_payload(export.body.clone()));
    wanted["verified"] = json!(true);
    assert_eq!(last_line(&again.body), wanted);
    let sum = send!(other, request("POST", "/v1/raw/checksum").set_payload("{}")).json();
    assert_eq!((&sum["rows"], &sum["checksum"]), (&json!(ROWS), &json!(checksum)));
    assert_eq!(state.admission.memory.requests(), 0);
}

#[actix_web::test]
async fn an_export_honours_limit_and_order() {
    let (state, _fake) = gateway(Config::default());
    let app = app!(state);
    let rows = "{\"key\":\"a\",\"value\":{\"hex\":\"ff\"},\"ttl\":\"1h\"}\n{\"key\":\"b\",\"value\":\"2\"}\n\n";
    send!(app, request("POST", "/v1/raw/import").set_payload(rows));
    let body = json!({"reverse": true, "limit": 1}).to_string();
    let one = request("POST", "/v1/raw/scan").insert_header(NDJSON).set_payload(body);
    let one = send!(app, one);
    let text = String::from_utf8(one.body.to_vec()).unwrap();
    assert!(
        text.starts_with("{\"key\":\"b\",\"value\":\"2\"}\n{\"done\":true,\"rows\":1,"),
        "{text}"
    );
    let all = send!(app, request("GET", "/v1/raw/scan?enc=hex").insert_header(NDJSON));
    let first: Value =
        serde_json::from_slice(all.body.split(|b| *b == b'\n').next().unwrap()).unwrap();
    assert_eq!(first["value"], json!({"hex": "ff"}));
    assert!(first["expires_at_ms"].is_u64(), "{first}");
    // An encoding failure on the first page is still an ordinary error response.
    let wrong = send!(app, request("GET", "/v1/raw/scan?enc=utf8").insert_header(NDJSON));
    assert_eq!(wrong.code(), "NOT_UTF8");
}

/// With `enc=hex` a line is twice as long as its row, and text may take up to six times its length.
#[actix_web::test]
async fn the_largest_rows_round_trip_in_every_encoding() {
    let mut config = Config::default();
    config.limits.value = ByteSize::kib(64);
    let least = (64..200).find(|kib| {
        config.limits.import_line = ByteSize::kib(*kib);
        config.validate().is_ok()
    });
    assert!(least.is_some(), "{:?}", config.validate());
    let rows = [("hex", 0xff), ("b64", 0xff), ("auto", b'"'), ("utf8", b'\n'), ("utf8", 1)];
    for (enc, byte) in rows {
        let bytes = |length| json!({"hex": hex::encode(vec![byte; length])});
        let row = json!({"items": [{"key": bytes(8 << 10), "value": bytes(64 << 10)}]});
        let (state, _fake) = gateway(config.clone());
        let app = app!(state);
        let put = send!(app, request("POST", "/v1/raw/put").set_payload(row.to_string()));
        assert_eq!(put.status, 200, "{:?}", put.body);
        let path = format!("/v1/raw/scan?enc={enc}");
        let export = send!(app, request("GET", &path).insert_header(NDJSON));
        let (other, _fake) = gateway(config.clone());
        let other = app!(other);
        let done = send!(other, request("POST", "/v1/raw/import").set_payload(export.body));
        let done = last_line(&done.body);
        assert_eq!((&done["rows"], &done["verified"]), (&json!(1), &json!(true)), "{enc}: {done}");
    }
}

#[actix_web::test]
async fn a_failed_import_reports_the_line() {
    let (state, fake) = gateway(Config::default());
    let app = app!(state);
    let import = |text: &str| request("POST", "/v1/raw/import").set_payload(text.to_owned());
    let first = send!(app, import("{\"key\":\"a\",\"valu\":\"1\"}\n"));
    assert_eq!(first.code(), "UNKNOWN_FIELD");
    assert_eq!(first.json()["context"]["line"], 1);
    let later = send!(app, import("{\"key\":\"a\",\"value\":\"1\"}\n{\"key\":\"b\"}\n"));
    let last = last_line(&later.body);
    assert_eq!((&last["error"]["code"], &last["line"]), (&json!("BAD_JSON"), &json!(2)));
    // The row before the bad line was written and counted; nothing after it was.
    assert_eq!(
        (&last["rows"], &last["error"]["outcome"]),
        (&json!(1), &json!("unknown")),
        "{last}"
    );
    assert!(fake.store.raw_rows().contains_key(&raw_key(0, b"a")));
    let none = send!(app, import(""));
    assert_eq!(last_line(&none.body)["rows"], 0);
    let wrong_sum =
        "{\"key\":\"a\",\"value\":\"1\"}\n{\"done\":true,\"rows\":2,\"checksum\":\"0\"}\n";
    let wrong = send!(app, import(wrong_sum));
    assert_eq!(last_line(&wrong.body)["error"]["code"], "BAD_PARAMETER");
}

/// Regression test: a truncated file was indistinguishable from a complete one.
#[actix_web::test]
async fn a_truncated_import_is_detected() {
    let (state, _fake) = gateway(Config::default());
    let app = app!(state);
    let rows = "{\"key\":\"a\",\"value\":\"1\"}\n{\"key\":\"b\",\"value\":\"2\"}\n";
    for space in ["raw", "kv"] {
        let path = |what: &str| format!("/v1/{space}/{what}");
        let import =
            |query: &str, text: &str| request("POST", &path(query)).set_payload(text.to_owned());
        let plain = last_line(&send!(app, import("import", rows)).body);
        assert_eq!((&plain["rows"], &plain["verified"]), (&json!(2), &json!(false)));
        let export = send!(app, request("GET", &path("scan")).insert_header(NDJSON));
        let export = String::from_utf8(export.body.to_vec()).unwrap();
        let whole = last_line(&send!(app, import("import?verify", &export)).body);
        assert_eq!(whole["verified"], true, "{whole}");

        let closing = export.trim_end().rfind('\n').unwrap() + 1;
        let cases = [
            (&export[..closing], "closing line of the export is missing"),
            (&export[..closing - 5], "in the middle of a row"),
            (&export[export.find('\n').unwrap() + 1..], "do not match the closing line"),
        ];
        for (text, why) in cases {
            let last = last_line(&send!(app, import("import?verify", text)).body);
            let detail = last["error"]["detail"].as_str().unwrap();
            assert!(detail.contains(why), "{last}");
            assert!(last["rows"].as_u64().unwrap() >= 1, "{last}");
        }
        let broken =
            format!("{}{}", &export[..closing], "{\"error\":{\"detail\":\"no quorum\"}}\n");
        let last = last_line(&send!(app, import("import", &broken)).body);
        assert!(last["error"]["detail"].as_str().unwrap().ends_with("no quorum"), "{last}");
    }
}

/// Regression test: importing an old export gave expired sessions their full TTL again.
#[actix_web::test]
async fn an_import_does_not_revive_expired_rows() {
    let (state, _fake) = gateway(Config::default());
    let app = app!(state);
    // The transactional space uses PD's clock, which differs from the node's in this test.
    let clocks = [("raw", state.parts.env.clock.unix().get()), ("kv", 1 << 42)];
    for (space, now) in clocks {
        let text = format!(
            "{{\"key\":\"old\",\"value\":\"1\",\"expires_at_ms\":{}}}\n\
             {{\"key\":\"new\",\"value\":\"2\",\"expires_at_ms\":{}}}\n",
            now - 1,
            now + 600_000
        );
        let import = request("POST", &format!("/v1/{space}/import")).set_payload(text);
        let done = last_line(&send!(app, import).body);
        assert_eq!((&done["rows"], &done["expired"]), (&json!(1), &json!(1)), "{done}");
        let old = send!(app, request("GET", &format!("/v1/{space}/keys/old")));
        assert_eq!(old.code(), "KEY_NOT_FOUND");
        let new = send!(app, request("GET", &format!("/v1/{space}/keys/new"))).json();
        let left = new["ttl_ms"].as_u64().unwrap();
        assert!((500_000..=600_000).contains(&left), "{new}");
        let both = "{\"key\":\"a\",\"value\":\"\",\"ttl\":\"1s\",\"expires_at_ms\":1}\n";
        let both = request("POST", &format!("/v1/{space}/import")).set_payload(both);
        assert_eq!(send!(app, both).code(), "BAD_PARAMETER");
    }
}

#[actix_web::test]
async fn an_import_skips_no_row_by_an_unchecked_clock() {
    let (mut parts, fake) = parts(Config::default());
    parts.env = parts.env.clone().with_cluster_clock();
    parts.service = service(&parts.config, &parts.env, &fake, (FakeTransport::default(), None));
    let state = HttpState::new(parts).unwrap();
    let app = app!(state);
    let row = json!({ "key": "a", "value": "1", "expires_at_ms": 1 });
    let import = request("POST", "/v1/raw/import?timeout=200ms").set_payload(format!("{row}\n"));
    assert_eq!(send!(app, import).code(), "NOT_READY");
}

/// Regression: an export could not be imported if a TiKV client had written either.
#[actix_web::test]
async fn an_import_accepts_the_empty_key_and_the_longest_ttl() {
    let (state, _fake) = gateway(Config::default());
    let app = app!(state);
    let end = state.parts.env.clock.unix().get() + 3_200_000_000_000;
    for row in [
        json!({ "key": "", "value": "1" }),
        json!({ "key": "a", "value": "1", "expires_at_ms": end }),
    ] {
        let import = request("POST", "/v1/raw/import").set_payload(format!("{row}\n"));
        assert_eq!(last_line(&send!(app, import).body)["rows"], 1, "{row}");
    }
}

#[actix_web::test]
async fn the_later_of_two_lines_wins() {
    let (state, fake) = gateway(Config::default());
    let app = app!(state);
    let mut text = String::new();
    for i in 0..5000 {
        let _ = writeln!(
            text,
            "{{\"key\":\"same\",\"value\":\"{i}\"}}\n{{\"key\":\"k{i}\",\"value\":\"\"}}"
        );
    }
    let done = send!(app, request("POST", "/v1/raw/import").set_payload(text));
    assert_eq!(last_line(&done.body)["rows"], 10_000);
    let rows = fake.store.raw_rows();
    assert_eq!(&rows[&raw_key(0, b"same")][..], b"4999");
}

#[actix_web::test]
async fn a_failed_write_ends_an_import() {
    let (state, fake) = gateway(Config::default());
    let app = app!(state);
    let refusal = RegionError::EntryTooLarge { actual: 9, limit: 8 };
    *fake.refuse_right.lock().unwrap() = Some(refusal);
    let mut text = String::new();
    for i in 0..2000 {
        let _ = writeln!(text, "{{\"key\":\"a{i:05}\",\"value\":\"\"}}");
    }
    text.push_str("{\"key\":\"z\",\"value\":\"\"}\n");
    let seen = send!(app, request("POST", "/v1/raw/import").set_payload(text));
    let last = last_line(&seen.body);
    assert_eq!((&last["error"]["code"], &last["rows"]), (&json!("TOO_LARGE"), &json!(2000)));
    assert_eq!(fake.store.raw_rows().len(), 2000);
}

/// Regression test: multi-line JSON was exported verbatim, so the file could not be imported, and a
/// trailing newline was lost.
#[actix_web::test]
async fn a_json_export_preserves_every_byte() {
    let (state, _fake) = gateway(Config::default());
    let app = app!(state);
    let long = format!("[{}0]", "0,".repeat(5000));
    let values = [
        "{\n  \"a\": 1\n}\n",
        "{\"a\":1}\n",
        " 1",
        "[1,\r2]",
        "{\"a\": 1.0}",
        "text",
        &long,
        "\u{feff}[1]",
    ];
    for (i, value) in values.iter().enumerate() {
        let put = request("PUT", &format!("/v1/kv/keys/{i}")).set_payload((*value).to_owned());
        assert_eq!(send!(app, put).status, 200);
    }
    let export = send!(app, request("GET", "/v1/kv/scan?enc=json").insert_header(NDJSON));
    let text = String::from_utf8(export.body.to_vec()).unwrap();
    assert!(text.contains(r#"{"key":"4","value":{"json":{"a": 1.0}}}"#), "{text}");
    assert!(text.contains(r#"{"key":"7","value":{"json":[1]},"exact":"#), "{text}");
    let (other, _fake) = gateway(Config::default());
    let other = app!(other);
    let import = request("POST", "/v1/kv/import?verify").set_payload(export.body);
    let done = last_line(&send!(other, import).body);
    assert_eq!((&done["verified"], &done["rows"]), (&json!(true), &json!(values.len())), "{done}");
}

#[actix_web::test]
async fn an_exported_document_is_json_whatever_its_whitespace_and_can_be_edited() {
    let (state, _fake) = gateway(Config::default());
    let app = app!(state);
    send!(app, request("PUT", "/v1/kv/keys/e").set_payload("{\"total\":5}\n"));
    let export = send!(app, request("GET", "/v1/kv/scan?enc=json").insert_header(NDJSON));
    let line = std::str::from_utf8(&export.body).unwrap().lines().next().unwrap();
    assert_eq!(line, r#"{"key":"e","value":{"json":{"total":5}},"exact":"{\"total\":5}\n"}"#);
    send!(app, request("POST", "/v1/kv/import").set_payload(line.replacen('5', "6", 1)));
    assert_eq!(send!(app, request("GET", "/v1/kv/keys/e?raw")).body, r#"{"total":6}"#);
}

#[actix_web::test]
async fn only_one_media_type_marks_a_value_as_a_json_string() {
    let (state, _fake) = gateway(Config::default());
    let app = app!(state);
    let quoted = crate::services::rows::QUOTED_TEXT;
    for path in ["/v1/kv/keys/k", "/v1/raw/keys/k"] {
        let put = |media: &'static str, body: &'static str| {
            request("PUT", path).insert_header(("content-type", media)).set_payload(body)
        };
        for (media, stored) in [("application/json", r#""a\n""#), (quoted, "a\n")] {
            assert_eq!(send!(app, put(media, r#""a\n""#)).status, 200);
            assert_eq!(send!(app, put(quoted, "bare")).code(), "BAD_ENCODING");
            assert_eq!(send!(app, request("GET", &format!("{path}?raw"))).body, stored);
        }
    }
}

/// Regression test: when the second batch failed before the first, its line was reported, so
/// resuming from that line lost rows.
#[actix_web::test]
async fn an_import_reports_the_first_line_that_was_not_written() {
    let (state, fake) = gateway(Config::default());
    let app = app!(state);
    let too_large = || Some(Err(RegionError::EntryTooLarge { actual: 9, limit: 8 }));
    let (middle, mut has_second_failed) = (txn_key(0, b"a00512"), false);
    *fake.instead_of_txn.lock().unwrap() = Some(Box::new(move |_, command| match command {
        TxnCommand::Prewrite(prewrite) if prewrite.mutations[0].key >= middle => {
            has_second_failed = true;
            too_large()
        }
        TxnCommand::Prewrite(_) if has_second_failed => too_large(),
        TxnCommand::Prewrite(_) => Some(Err(RegionError::StaleCommand)),
        _ => None,
    }));
    let rows: String =
        (0..1024).map(|i| format!("{{\"key\":\"a{i:05}\",\"value\":\"\"}}\n")).collect();
    let last = last_line(&send!(app, request("POST", "/v1/kv/import").set_payload(rows)).body);
    assert_eq!((&last["error"]["code"], &last["line"]), (&json!("TOO_LARGE"), &json!(1)), "{last}");
}

#[actix_web::test]
async fn an_import_waits_while_memory_is_short() {
    let (state, _fake) = gateway(Config::default());
    let app = app!(state);
    let row = format!("{{\"key\":\"a\",\"value\":\"{}\"}}\n", "x".repeat(200 << 10));
    let others = state.admission.memory.share();
    others.hold(state.parts.config.limits.in_flight_bytes.bytes() - (100 << 10));
    actix_web::rt::spawn(async move {
        tokio::time::sleep(Duration::from_millis(300)).await;
        drop(others);
    });
    let done = last_line(&send!(app, request("POST", "/v1/kv/import").set_payload(row)).body);
    assert_eq!((&done["done"], &done["rows"]), (&json!(true), &json!(1)), "{done}");
}

/// Regression test: such rows were rejected and retried repeatedly, their memory unaccounted for.
#[actix_web::test]
async fn received_rows_are_not_charged_twice() {
    let (state, _fake) = gateway(Config::default());
    let app = app!(state);
    let row = format!("{{\"key\":\"a\",\"value\":\"{}\"}}\n", "x".repeat(1 << 20));
    let others = state.admission.memory.share();
    others.hold(state.parts.config.limits.in_flight_bytes.bytes() - (1536 << 10));
    let import = request("POST", "/v1/kv/import?timeout=1s").set_payload(row);
    let done = last_line(&send!(app, import).body);
    assert_eq!((&done["done"], &done["rows"]), (&json!(true), &json!(1)), "{done}");
}

/// Starts a server with `config` and connects to it.
fn connected(config: Config) -> (crate::HttpServer, TcpStream) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let (parts, _fake) = parts(config);
    let server = start(listener, parts).unwrap();
    let stream = TcpStream::connect(server.address()).unwrap();
    stream.set_read_timeout(Some(Duration::from_secs(20))).unwrap();
    (server, stream)
}

pub(super) fn read_until(stream: &mut TcpStream, wanted: &str) -> String {
    let (mut seen, mut part) = (String::new(), [0; 4096]);
    while !seen.contains(wanted) {
        let length = stream.read(&mut part).unwrap();
        assert!(length > 0, "the connection closed before {wanted}: {seen}");
        seen.push_str(&String::from_utf8_lossy(&part[..length]));
    }
    seen
}

#[actix_web::test]
async fn a_stalled_body_is_408() {
    let mut config = Config::default();
    config.limits.body_base = Duration::from_millis(200);
    let (server, mut stream) = connected(config);
    let head = "PUT /v1/raw/keys/a HTTP/1.1\r\nhost: localhost\r\ncontent-length: 10\r\n\r\nabc";
    stream.write_all(head.as_bytes()).unwrap();
    let seen = read_until(&mut stream, "}");
    assert!(seen.starts_with("HTTP/1.1 408"), "{seen}");
    assert!(seen.contains("\"code\":\"REQUEST_TIMEOUT\""), "{seen}");
    server.stop(false).await;
}

#[actix_web::test]
async fn an_import_reports_progress_during_the_upload() {
    let (server, mut stream) = connected(Config::default());
    let head =
        "POST /v1/raw/import HTTP/1.1\r\nhost: localhost\r\ntransfer-encoding: chunked\r\n\r\n";
    stream.write_all(head.as_bytes()).unwrap();
    let row = |i: u32| format!("{{\"key\":\"k{i}\",\"value\":\"v\"}}\n");
    let chunk = |text: &str| format!("{:x}\r\n{text}\r\n", text.len());
    let many: String = (0..600).map(row).collect();
    stream.write_all(chunk(&many).as_bytes()).unwrap();
    let seen = read_until(&mut stream, "{\"rows\":512,");
    assert!(seen.starts_with("HTTP/1.1 200"), "{seen}");
    stream.write_all(format!("{}0\r\n\r\n", chunk(&row(600))).as_bytes()).unwrap();
    let seen = read_until(&mut stream, "\"done\":true");
    assert!(seen.contains("\"rows\":601"), "{seen}");
    server.stop(true).await;
}

#[actix_web::test]
async fn a_body_above_its_limit_is_413() {
    let mut config = Config::default();
    config.limits.value = ByteSize(600);
    let (server, mut stream) = connected(config);
    let head = "PUT /v1/raw/keys/a HTTP/1.1\r\nhost: localhost\r\ncontent-length: 601\r\n\r\n";
    stream.write_all(head.as_bytes()).unwrap();
    let seen = read_until(&mut stream, "\"request_id\"");
    assert!(seen.starts_with("HTTP/1.1 413"), "{seen}");
    assert!(seen.contains("\"limit\":600,\"actual\":601"), "{seen}");
    server.stop(true).await;
}
