//! Tests the `troupe` binary as scripts see it (exit codes, stdout and stderr), against a server
//! with canned responses.
#![allow(clippy::unwrap_used, reason = "tests panic on failure")]
#[path = "command_line/nodes.rs"]
mod nodes;

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::process::{Command, Output};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread::JoinHandle;

/// Nothing listens here. A port that is merely free could go to another test.
const UNREACHABLE: &str = "http://127.0.0.1:1";

/// Serves one request and records it. It refuses probes, so that clients keep to the order of `--url`.
struct Server {
    url: String,
    probes: Arc<AtomicUsize>,
    thread: JoinHandle<String>,
}

impl Server {
    fn answering(reply: impl FnOnce(&mut TcpStream) + Send + 'static) -> Self {
        Self::start("404 Not Found", reply)
    }

    fn start(readyz: &'static str, reply: impl FnOnce(&mut TcpStream) + Send + 'static) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        let probes = Arc::new(AtomicUsize::new(0));
        let seen = probes.clone();
        let thread = std::thread::spawn(move || {
            loop {
                let (mut stream, _) = listener.accept().unwrap();
                let request = read_request(&mut stream);
                if !request.starts_with("GET /readyz ") {
                    reply(&mut stream);
                    return request;
                }
                seen.fetch_add(1, Ordering::SeqCst);
                respond(&mut stream, readyz, "");
            }
        });
        Self { url, probes, thread }
    }

    fn with(status: &'static str, body: &'static str) -> Self {
        Self::answering(move |stream| respond(stream, status, body))
    }

    fn received(self) -> String {
        self.thread.join().unwrap()
    }
}

fn respond(stream: &mut TcpStream, status: &str, body: &str) {
    let length = body.len();
    let head =
        format!("HTTP/1.1 {status}\r\nConnection: close\r\nContent-Length: {length}\r\n\r\n");
    stream.write_all(format!("{head}{body}").as_bytes()).unwrap();
}

/// Reads a request's head and body, leaving the body as it was on the wire.
fn read_request(stream: &mut TcpStream) -> String {
    let mut reader = BufReader::new(stream.try_clone().unwrap());
    let (mut request, mut length, mut chunked) = (String::new(), 0, false);
    loop {
        let mut line = String::new();
        reader.read_line(&mut line).unwrap();
        let lower = line.to_lowercase();
        if let Some(number) = lower.strip_prefix("content-length:") {
            length = number.trim().parse().unwrap();
        }
        chunked |= lower.starts_with("transfer-encoding: chunked");
        request.push_str(&line);
        if line == "\r\n" {
            break;
        }
    }
    let mut body = vec![0; length];
    reader.read_exact(&mut body).unwrap();
    request.push_str(&String::from_utf8_lossy(&body));
    while chunked && !request.ends_with("\r\n0\r\n\r\n") {
        reader.read_line(&mut request).unwrap();
    }
    request
}

fn troupe(arguments: &[&str]) -> Output {
    Command::new(env!("CARGO_BIN_EXE_troupe"))
        .args(arguments)
        .env_remove("TROUPE_URL")
        .env_remove("TROUPE_CONFIG")
        .output()
        .unwrap()
}

fn code(output: &Output) -> i32 {
    output.status.code().unwrap()
}

fn stdout(output: &Output) -> String {
    String::from_utf8(output.stdout.clone()).unwrap()
}

fn stderr(output: &Output) -> String {
    String::from_utf8(output.stderr.clone()).unwrap()
}

#[test]
fn get_prints_the_value_and_nothing_else() {
    let server = Server::with("200 OK", r#"{"key":"a/b","value":"two words","version":"7"}"#);
    let output = troupe(&["kv", "get", "a/b", "--timeout", "2s", "--url", &server.url]);
    assert_eq!((code(&output), stdout(&output).as_str()), (0, "two words\n"), "{output:?}");
    let received = server.received();
    assert!(received.starts_with("GET /v1/kv/keys/a%2Fb HTTP/1.1\r\n"), "{received}");
    assert!(received.to_lowercase().contains("kv-timeout: 2s\r\n"), "{received}");
}

#[test]
fn a_problem_goes_to_stderr_and_decides_the_exit_code() {
    let cases = [
        ("404 Not Found", r#"{"code":"KEY_NOT_FOUND","title":"No value","status":404}"#, 3),
        ("412 Precondition Failed", r#"{"code":"CAS_MISMATCH","title":"No","status":412}"#, 4),
        (
            "503 Service Unavailable",
            r#"{"code":"NO_QUORUM","title":"No","status":503,"outcome":"not_applied"}"#,
            5,
        ),
        // The problem does not state that the write had no effect.
        ("503 Service Unavailable", r#"{"code":"NO_QUORUM","title":"No","status":503}"#, 7),
        ("504 Gateway Timeout", r#"{"code":"OUTCOME_UNKNOWN","title":"?","status":504}"#, 7),
        ("502 Bad Gateway", "<html>", 7),
    ];
    for (status, body, expected) in cases {
        let server = Server::with(status, body);
        let output = troupe(&["kv", "put", "k", "v", "--url", &server.url]);
        assert_eq!(code(&output), expected, "{output:?}");
        assert_eq!(stdout(&output), "");
        assert!(stderr(&output).starts_with("troupe: "), "{output:?}");
        assert!(server.received().ends_with("\r\n\r\nv"));
    }
}

#[test]
fn a_rejected_read_is_retryable_with_or_without_an_outcome() {
    for problem in [
        r#"{"code":"NO_QUORUM","title":"No","status":503}"#,
        r#"{"code":"NO_QUORUM","title":"No","status":503,"outcome":"none"}"#,
    ] {
        let server = Server::with("503 Service Unavailable", problem);
        assert_eq!(code(&troupe(&["kv", "get", "k", "--url", &server.url])), 5, "{problem}");
    }
}

#[test]
fn an_unreachable_server_is_reported_with_a_remedy() {
    let output = troupe(&["kv", "put", "k", "v", "--url", "127.0.0.1:1"]);
    assert_eq!(code(&output), 5);
    assert!(stderr(&output).contains("troupe demo"), "{output:?}");
}

#[test]
fn a_connection_lost_after_a_write_was_sent_leaves_its_outcome_unknown() {
    let write = Server::answering(|_| {});
    assert_eq!(code(&troupe(&["kv", "put", "k", "v", "--url", &write.url])), 7);
    let read = Server::answering(|_| {});
    assert_eq!(code(&troupe(&["kv", "get", "k", "--url", &read.url])), 5);
}

#[test]
fn a_failed_comparison_is_a_conflict_and_prints_the_response() {
    let server = Server::with("200 OK", r#"{"succeeded":false,"previous":"2"}"#);
    let words = ["kv", "cas", "n", "3", "--expect", "1", "--space", "raw", "-o", "ndjson"];
    let output = troupe(&[&words[..], &["--url", &server.url]].concat());
    assert_eq!(code(&output), 4, "{output:?}");
    assert!(stdout(&output).contains(r#""previous":"2""#));
    assert!(server.received().contains(r#""expect":{"value":"1"}"#));
}

#[test]
fn a_batch_with_failures_is_partial() {
    let body = r#"{"absent":1,"failed":[{"key":"b","code":"NO_QUORUM","detail":"x"}]}"#;
    let server = Server::with("207 Multi-Status", body);
    let output = troupe(&["kv", "del", "a", "b", "--url", &server.url]);
    assert_eq!(code(&output), 6, "{output:?}");
}

#[test]
fn import_streams_a_file_and_reports_the_last_line() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let rows: String = (0..50_000).map(|i| format!("{{\"key\":\"k{i}\",\"value\":1}}\n")).collect();
    std::fs::write(file.path(), &rows).unwrap();
    let body = "{\"rows\":10,\"bytes\":90}\n\
                {\"done\":true,\"rows\":50000,\"bytes\":900,\"checksum\":\"00ff\"}\n";
    let server = Server::with("200 OK", body);
    let path = file.path().to_str().unwrap();
    let output = troupe(&["kv", "import", path, "-o", "ndjson", "--url", &server.url]);
    assert_eq!(code(&output), 0, "{output:?}");
    assert!(stdout(&output).contains(r#""rows":50000"#));
    assert!(stderr(&output).contains("import: 50000 rows"), "{output:?}");
    assert!(!stderr(&output).contains("closing line"), "{output:?}");
    assert!(server.received().contains("{\"key\":\"k49999\",\"value\":1}\n"));

    let body = "{\"done\":true,\"rows\":1,\"bytes\":2,\"checksum\":\"00\",\"verified\":false}\n";
    let server = Server::with("200 OK", body);
    let output = troupe(&["kv", "import", path, "--verify", "--url", &server.url]);
    assert!(stderr(&output).contains("it may be truncated"), "{output:?}");
    assert!(server.received().starts_with("POST /v1/kv/import?verify=true "));
}

#[test]
fn an_import_that_stops_midway_is_partial_and_says_where() {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(file.path(), "{}\n").unwrap();
    let body = "{\"error\":{\"code\":\"BAD_JSON\",\"title\":\"t\",\"status\":400},\
                \"rows\":7,\"line\":8}\n";
    let server = Server::with("200 OK", body);
    let path = file.path().to_str().unwrap();
    let output = troupe(&["kv", "import", path, "--url", &server.url]);
    assert_eq!(code(&output), 6, "{output:?}");
    assert!(stderr(&output).contains("7 rows were imported (line 8)"), "{output:?}");
    server.received();
}

#[test]
fn export_writes_rows_and_a_closing_line() {
    let rows = "{\"key\":\"a\",\"value\":\"1\"}\n{\"key\":\"b\",\"value\":\"2\"}\n";
    let cases = [
        ("{\"done\":true,\"rows\":2,\"checksum\":\"00\"}\n", 0),
        ("{\"done\":true,\"rows\":3,\"checksum\":\"00\"}\n", 1),
        ("{\"error\":{\"code\":\"NO_QUORUM\",\"title\":\"t\",\"status\":503}}\n", 6),
        ("", 6),
    ];
    for (last, expected) in cases {
        let body: &'static str = Box::leak(format!("{rows}{last}").into_boxed_str());
        let server = Server::with("200 OK", body);
        let output = troupe(&["kv", "export", "--prefix", "", "--url", &server.url]);
        assert_eq!(code(&output), expected, "{output:?}");
        let written = stdout(&output);
        let end = written.strip_prefix(rows).unwrap();
        match expected {
            0 => assert_eq!(end, last),
            _ => assert!(end.starts_with("{\"error\":{\"detail\":"), "{end}"),
        }
        assert!(server.received().to_lowercase().contains("accept: application/x-ndjson\r\n"));
    }
}

#[test]
fn irreversible_commands_require_yes_without_a_terminal() {
    let output = Command::new(env!("CARGO_BIN_EXE_troupe"))
        .args(["kv", "delete-range", "--prefix", "a"])
        .stdin(std::process::Stdio::null())
        .output()
        .unwrap();
    assert_eq!(code(&output), 2);
    assert!(stderr(&output).contains("--yes"), "{output:?}");
}

#[test]
fn show_curl_sends_nothing() {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    listener.set_nonblocking(true).unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let words = ["ctl", "region", "move-peer", "7", "--from", "1", "--to", "4", "--show-curl"];
    let shown = troupe(&[&words[..], &["--url", &address]].concat());
    assert_eq!(code(&shown), 0);
    assert!(stdout(&shown).starts_with("curl -sS "), "{shown:?}");
    assert!(listener.accept().is_err(), "--show-curl opened a connection");
}

#[test]
fn sample_config_prints_a_file_that_start_accepts() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("troupe.toml");
    let path = file.to_str().unwrap();
    let output = troupe(&["sample-config"]);
    assert_eq!(code(&output), 0);
    std::fs::write(&file, output.stdout).unwrap();
    assert_eq!(code(&troupe(&["start", "--config", path, "--check-config"])), 0);
    assert_eq!(code(&troupe(&["ctl", "config", "check", path])), 0);
}

#[test]
fn an_invalid_configuration_exits_with_all_findings() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("troupe.toml");
    std::fs::write(&file, "[raft]\ntick = \"1s\"\nlease = \"10s\"\n[http]\nworkers = 0\n").unwrap();
    let output = troupe(&["start", "--config", file.to_str().unwrap(), "--check-config"]);
    assert_eq!(code(&output), 78);
    let message = stderr(&output);
    assert!(message.contains("raft.lease") && message.contains("http.workers"), "{message}");
}

#[test]
fn explain_names_file_and_line() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("troupe.toml");
    std::fs::write(&file, "[raft]\n\ntick = \"2s\"\n").unwrap();
    let path = file.to_str().unwrap();
    let output =
        troupe(&["ctl", "config", "explain", "raft.tick", "--config", path, "-o", "ndjson"]);
    assert_eq!(code(&output), 0, "{output:?}");
    assert!(stdout(&output).contains(&format!("\"from\":\"{path}:3\"")), "{output:?}");
}

#[test]
fn completions_are_printed_for_each_shell() {
    for (shell, part) in [("bash", "_troupe()"), ("zsh", "#compdef troupe"), ("fish", "complete")] {
        let output = troupe(&["completions", shell]);
        assert_eq!(code(&output), 0);
        assert!(stdout(&output).contains(part), "{shell}");
    }
}

const COMMITTED: &str = r#"{"succeeded":true,"version":"9","committed_by":"async","attempts":1,"results":[{"key":"a","value":"5"}]}"#;

#[test]
fn a_transaction_file_is_sent_verbatim() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("pay.json");
    let body = r#"{"then":[{"add":{"key":"a","by":5}}]}"#;
    std::fs::write(&file, body).unwrap();
    let server = Server::with("200 OK", COMMITTED);
    let file = file.to_str().unwrap();
    let output = troupe(&["txn", "run", file, "--idempotency-key", "pay-1", "--url", &server.url]);
    assert_eq!(code(&output), 0, "{output:?}");
    assert!(stdout(&output).contains("version: 9"), "{output:?}");
    let received = server.received();
    assert!(received.starts_with("POST /v1/txn HTTP/1.1"), "{received}");
    assert!(
        received.contains("idempotency-key: \"pay-1\"") && received.contains(body),
        "{received}"
    );
}

#[test]
fn transaction_flags_are_merged_with_the_file() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("pay.json");
    std::fs::write(&file, r#"{"then":[{"delete":{"key":"a"}}]}"#).unwrap();
    let server = Server::with("200 OK", r#"{"succeeded":false,"results":[]}"#);
    let file = file.to_str().unwrap();
    let output = troupe(&["txn", "run", file, "--mode", "pessimistic", "--url", &server.url]);
    assert_eq!(code(&output), 8, "the conditions did not hold: {output:?}");
    let received = server.received();
    let sent = r#"{"mode":"pessimistic","then":[{"delete":{"key":"a"}}]}"#;
    assert!(received.ends_with(sent), "{received}");
}

#[test]
fn begin_prints_only_the_transaction_id() {
    let server = Server::with("201 Created", r#"{"txn":"tx_1-2-3","state":"open","keys":0}"#);
    let output = troupe(&["txn", "begin", "--url", &server.url]);
    assert_eq!((code(&output), stdout(&output)), (0, "tx_1-2-3\n".to_owned()));
    assert!(server.received().starts_with("POST /v1/txns HTTP/1.1"));
}

#[test]
fn a_rejected_transaction_shows_the_conflict_and_a_remedy() {
    let problem = r#"{"status":409,"code":"WRITE_CONFLICT","title":"Another transaction changed this key first","detail":"key \"a\" was committed at 9","retryable":true,"retry":{"how":"new_transaction","after_ms":10},"context":{"key":"a"}}"#;
    let server = Server::with("409 Conflict", problem);
    let output = troupe(&["txn", "commit", "tx_1-2-3", "--url", &server.url]);
    assert_eq!(code(&output), 4);
    let message = String::from_utf8_lossy(&output.stderr).into_owned();
    let parts = [
        "WRITE_CONFLICT",
        "was committed at 9",
        "key: \"a\"",
        "can be retried in a new transaction",
        "what to do: Begin a new",
    ];
    for part in parts {
        assert!(message.contains(part), "{part} is not in {message}");
    }
}

#[test]
fn a_commit_in_progress_has_an_unknown_outcome() {
    let server = Server::with("200 OK", r#"{"txn":"tx_1-2-3","state":"committing"}"#);
    let output = troupe(&["txn", "commit", "tx_1-2-3", "--url", &server.url]);
    assert_eq!(code(&output), 7);
    assert!(String::from_utf8_lossy(&output.stderr).contains("troupe txn status tx_1-2-3"));
}

#[test]
fn keys_of_the_transactional_space_come_with_their_versions() {
    let items = r#"{"items":[{"key":"a","value":"1","version":"77"},{"key":"b","missing":true}],"read_ts":"80"}"#;
    let server = Server::with("200 OK", items);
    let output = troupe(&["kv", "get", "a", "b", "--at", "-5s", "--url", &server.url]);
    assert_eq!(code(&output), 3, "one is missing: {output:?}");
    let printed = stdout(&output);
    let rows: Vec<Vec<&str>> = printed.lines().map(|l| l.split_whitespace().collect()).collect();
    assert_eq!(rows, [vec!["KEY", "VALUE", "VERSION"], vec!["a", "1", "77"], vec!["b", "-", "-"]]);
    let received = server.received();
    assert!(received.starts_with("POST /v1/kv/get HTTP/1.1"), "{received}");
    assert!(received.contains(r#""at":"-5s""#), "{received}");
}

#[test]
fn history_prints_one_row_per_version_and_the_lock_on_stderr() {
    let body = r#"{"key":"a","lock":{"start_ts":"5","kind":"put","age_ms":3,"expired":false},"versions":[{"kind":"put","start_ts":"1","version":"2","committed_at":"1970-01-01T00:00:00.000Z","value":"v"}],"next_cursor":"AQ"}"#;
    let server = Server::with("200 OK", body);
    let output = troupe(&["kv", "history", "a", "--url", &server.url]);
    assert_eq!(code(&output), 0, "{output:?}");
    let printed = stdout(&output);
    let row = printed.lines().nth(1).unwrap().split_whitespace();
    assert!(row.eq(["2", "1970-01-01T00:00:00.000Z", "put", "1", "-", "v"]), "{printed}");
    let message = stderr(&output);
    assert!(message.contains("locked by") && message.contains("--cursor AQ"), "{message}");
    assert!(server.received().starts_with("GET /v1/kv/history/a HTTP/1.1"));
}
