//! Tests `--url` with several nodes: which comes first, when the client fails over, and what it never sends twice.
use super::{Server, UNREACHABLE, code, respond, stderr, stdout, troupe};
use std::net::TcpListener;
use std::sync::atomic::Ordering;

const VALUE: &str = r#"{"key":"k","value":"v","etag":"00","version":"7"}"#;
const NOT_READY: &str = r#"{"code":"NOT_READY","title":"The node does not take requests","status":503,
    "outcome":"not_applied"}"#;

fn live_node() -> Server {
    Server::start("200 OK", |stream| respond(stream, "200 OK", VALUE))
}

#[test]
fn data_goes_to_the_node_that_answers_first() {
    // This listener never accepts, so a write that was sent to it would end as unknown.
    let far = TcpListener::bind("127.0.0.1:0").unwrap();
    let near = live_node();
    let urls = format!("{},{UNREACHABLE},{}", far.local_addr().unwrap(), near.url);
    let output = troupe(&["kv", "put", "k", "v", "--timeout", "2s", "--url", &urls]);
    assert_eq!((code(&output), stderr(&output).as_str()), (0, ""), "{output:?}");
    assert!(near.received().starts_with("PUT /v1/kv/keys/k"));
}

#[test]
fn nothing_is_probed_for_one_node_or_for_a_question_about_the_first() {
    for (command, others) in [(&["kv", "get", "k"][..], ""), (&["txn", "list"], ",127.0.0.1:1")] {
        let node = live_node();
        troupe(&[command, &["--url", &format!("{}{others}", node.url)]].concat());
        assert_eq!(node.probes.load(Ordering::SeqCst), 0, "{command:?}");
        node.received();
    }
}

#[test]
fn the_next_node_is_tried_if_one_is_unreachable() {
    let server = Server::with("200 OK", VALUE);
    let urls = format!("{UNREACHABLE}, {}", server.url);
    let output = troupe(&["kv", "put", "k", "v", "--url", &urls, "-o", "json"]);
    assert_eq!(code(&output), 0, "{output:?}");
    let message =
        format!("troupe: {UNREACHABLE}: Connection refused (os error 111); trying {}", server.url);
    assert!(stderr(&output).contains(&message), "{output:?}");
    assert!(server.received().ends_with("\r\n\r\nv"));
}

#[test]
fn the_next_node_is_tried_if_one_is_not_ready() {
    let starting = Server::with("503 Service Unavailable", NOT_READY);
    let server = Server::with("200 OK", VALUE);
    let urls = format!("{},{}", starting.url, server.url);
    let output = troupe(&["kv", "get", "k", "--url", &urls]);
    assert_eq!((code(&output), stdout(&output).as_str()), (0, "v\n"), "{output:?}");
    starting.received();
    server.received();
}

#[test]
fn an_in_doubt_write_is_retried_only_with_an_idempotency_key() {
    let put = ["kv", "put", "k", "v", "--space", "kv", "--url"];
    let cut = Server::answering(|_| {});
    // This listener never accepts, so a command that failed over would hang until its timeout.
    let other = TcpListener::bind("127.0.0.1:0").unwrap();
    let urls = format!("{},{}", cut.url, other.local_addr().unwrap());
    let output = troupe(&[&put[..], &[&urls]].concat());
    assert_eq!(code(&output), 7, "{output:?}");
    cut.received();

    let (cut, server) = (Server::answering(|_| {}), Server::with("200 OK", VALUE));
    let urls = format!("{},{}", cut.url, server.url);
    let output = troupe(&[&put[..], &[&urls, "--idempotency-key", "once"]].concat());
    assert_eq!(code(&output), 0, "{output:?}");
    assert_eq!(cut.received().split_once("\r\n").unwrap().0, "PUT /v1/kv/keys/k HTTP/1.1");
    assert!(server.received().to_lowercase().contains("idempotency-key: \"once\""));
}

#[test]
fn the_last_error_names_its_node_and_keeps_an_unknown_outcome() {
    let starting = Server::with("503 Service Unavailable", NOT_READY);
    let urls = format!("{UNREACHABLE},{}", starting.url);
    let output = troupe(&["kv", "put", "k", "v", "--url", &urls]);
    assert_eq!(code(&output), 5, "{output:?}");
    assert!(stderr(&output).contains(&format!("node: {}", starting.url)), "{output:?}");
    starting.received();

    let cut = Server::answering(|_| {});
    let urls = format!("{},{UNREACHABLE}", cut.url);
    let put = ["kv", "put", "k", "v", "--space", "kv", "--idempotency-key", "once", "--url", &urls];
    let output = troupe(&put);
    assert_eq!(code(&output), 7, "{output:?}");
    cut.received();
}

#[test]
fn a_curl_line_names_the_first_node() {
    let output = troupe(&["kv", "get", "k", "--show-curl", "--url", "http://a:1,http://b:2"]);
    assert!(stdout(&output).contains(" http://a:1/v1/"), "{output:?}");
    let output = troupe(&["kv", "get", "k", "--url", "http://a:1,"]);
    assert_eq!(code(&output), 2, "{output:?}");
}

#[test]
fn a_watch_moves_on_from_a_node_that_refuses_it_and_ends_at_a_lasting_fault() {
    let event = "{\"type\":\"put\",\"key\":\"k\",\"value\":\"v\",\"ts\":\"7\",\"id\":\"7.aw\"}\n";
    let first = Server::with("200 OK", event);
    let limited = r#"{"code":"RATE_LIMITED","retryable":true}"#;
    let full = Server::start("503 Service Unavailable", move |stream| {
        respond(stream, "429 Too Many Requests", limited)
    });
    let fault = "{\"error\":{\"code\":\"CORRUPTION\",\"status\":500}}\n";
    let damaged =
        Server::start("503 Service Unavailable", move |stream| respond(stream, "200 OK", fault));
    let urls = format!("{},{},{}", first.url, full.url, damaged.url);
    let output = troupe(&["kv", "watch", "--prefix", "k", "--url", &urls]);
    assert_eq!(code(&output), 74, "{output:?}");
    assert!(!stderr(&output).contains("trying"), "a node was asked twice: {output:?}");
    assert!(damaged.received().contains("last-event-id: 7.aw"));
}
