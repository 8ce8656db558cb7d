//! The limits of users over real sockets, and the events that reach the audit log.
use super::access::{Gateway, on, text};
use super::connections::{Client, server_over_fake, until};
use super::fake::{gateway_with_sessions, parts};
use crate::gate::auth;
use crate::server::HttpServer;
use crate::state::HttpState;
use serde_json::{Value, json};
use std::io::{Read, Write};
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex};
use troupe_actors::client::access::{Account, Caller, Credential, Seat};
use troupe_actors::client::memory::MemoryShare;
use troupe_actors::runtime::observe::Observer;
use troupe_actors::runtime::observe::audit::{AuditEvent, AuditKind, AuditLog};
use troupe_actors::transport::tls::secrets;
use troupe_config::Config;

/// Starts a server, and returns the token of a user with these limits.
async fn limited(limits: Value) -> (HttpServer, String) {
    let server = server_over_fake(|config| config.http.max_connections = 16).0;
    let mut role = on("", "write");
    role["limits"] = limits;
    let token = Gateway::of(server.state().clone()).await.user("ann", role).await;
    (server, token)
}

fn account_of(state: &HttpState, token: &str) -> Arc<Account> {
    let credential = Credential::Token(secrets::digest(token.as_bytes()));
    let Ok(Caller::User(account)) = auth::caller(state, &credential) else { panic!("no user") };
    account
}

/// Returns a request of this user that holds a third of the node's memory.
fn hold_a_third(state: &HttpState, token: &str) -> Arc<MemoryShare> {
    let request = state.admission.admit().unwrap();
    account_of(state, token).charge_memory(&request);
    request.resize(state.parts.config.limits.in_flight_bytes.bytes() / 3).unwrap();
    request
}

fn put(client: &mut Client, token: &str, bytes: usize) -> String {
    client.send(&format!(
        "PUT /v1/kv/keys/a HTTP/1.1\r\nauthorization: Bearer {token}\r\ncontent-length: {bytes}\r\n"
    ));
    client.0.write_all(&vec![b'x'; bytes]).unwrap();
    client.read_until("}\n")
}

#[actix_web::test]
async fn a_user_over_its_limit_is_refused_and_others_are_not() {
    let (server, ann) = limited(json!({ "requests_per_second": 1 })).await;
    let mut client = Client::connect(&server);
    let refusal = (0..50)
        .map(|_| put(&mut client, &ann, 1))
        .find(|it| it.starts_with("HTTP/1.1 429"))
        .unwrap();
    assert!(
        refusal.contains("retry-after: 1")
            && refusal.contains("role ann has reached its limit of 1 requests per second")
    );
    assert!(put(&mut Client::connect(&server), "", 1).starts_with("HTTP/1.1 200"));
    server.stop(false).await;
}

#[actix_web::test]
async fn bytes_count_even_with_a_new_connection_for_each_request() {
    let (server, ann) = limited(json!({ "bytes_per_second": 500 })).await;
    put(&mut Client::connect(&server), &ann, 50_000);
    assert!(put(&mut Client::connect(&server), &ann, 0).contains("limit of 500 bytes per second"));
    server.stop(false).await;
}

#[actix_web::test]
async fn a_refused_body_is_not_read_to_its_end() {
    let (server, ann) = limited(json!({ "requests_per_second": 100 })).await;
    for token in [ann.as_str(), "troupe_guess"] {
        let (mut client, part) = (Client::connect(&server), vec![0; 1 << 20]);
        client.send(&format!(
            "PUT /v1/kv/keys/a HTTP/1.1\r\nauthorization: Bearer {token}\r\ncontent-length: 9999999999\r\n"
        ));
        assert!(client.read_until("}\n").starts_with("HTTP/1.1 4"));
        // The system's buffers take a few more.
        let sent = (0..).take_while(|_| client.0.write_all(&part).is_ok()).count();
        assert!(sent < 48, "the node read {sent} MiB");
    }
    server.stop(false).await;
}

#[actix_web::test]
async fn a_stranger_cannot_send_an_endless_chunk_extension() {
    let server = limited(json!({})).await.0;
    let (mut client, part) = (Client::connect(&server), vec![b'a'; 1 << 20]);
    client.send("POST /v1/join HTTP/1.1\r\nauthorization: Bearer troupe_guess\r\ntransfer-encoding: chunked\r\n");
    client.0.write_all(b"1;").unwrap();
    assert!((0..48).any(|_| client.0.write_all(&part).is_err()), "the node read it all");
    server.stop(false).await;
}

/// The connection looked reusable, although the node had stopped reading it.
#[actix_web::test]
async fn the_refusal_of_a_chunked_body_closes_the_connection() {
    let (server, ann) = limited(json!({ "requests_per_second": 100 })).await;
    for host in ["localhost", "refused-by-the-gate"] {
        let mut client = Client::connect(&server);
        let head =
            format!("host: {host}\r\nauthorization: Bearer {ann}\r\ntransfer-encoding: chunked");
        write!(client.0, "POST /v1/join-tokens HTTP/1.1\r\n{head}\r\n\r\n").unwrap();
        let refusal = client.read_until("}\n");
        assert!(
            refusal.starts_with("HTTP/1.1 4") && refusal.contains("connection: close"),
            "{refusal}"
        );
    }
    server.stop(false).await;
}

/// Regression: a stranger could send a body of tiny chunks with every probe.
#[actix_web::test]
async fn an_unread_chunked_body_closes_the_connection_even_on_success() {
    let server = limited(json!({})).await.0;
    let mut client = Client::connect(&server);
    client.send("GET /livez HTTP/1.1\r\nauthorization: Bearer troupe_guess\r\ntransfer-encoding: chunked\r\n");
    let reply = client.read_until("\r\n\r\n");
    assert!(reply.starts_with("HTTP/1.1 200") && reply.contains("connection: close"), "{reply}");
    server.stop(false).await;
}

/// Regression: four slow responses to one user left no memory for anyone else.
#[actix_web::test]
async fn a_user_with_limits_cannot_take_all_memory() {
    let (server, ann) = limited(json!({ "requests_per_second": 100 })).await;
    let (state, mut client) = (server.state(), Client::connect(&server));
    let other_request = hold_a_third(state, &ann);
    assert!(put(&mut client, &ann, 100).starts_with("HTTP/1.1 200"));
    assert!(put(&mut client, &ann, 100_000).starts_with("HTTP/1.1 503"));
    assert!(put(&mut Client::connect(&server), "", 100_000).starts_with("HTTP/1.1 200"));
    drop(other_request);
    assert!(put(&mut Client::connect(&server), &ann, 100_000).starts_with("HTTP/1.1 200"));
    server.stop(false).await;
}

#[actix_web::test]
async fn imports_and_transactions_count_towards_a_users_memory() {
    let state = gateway_with_sessions(Config::default()).0;
    let (gateway, mut role) = (Gateway::of(state.clone()).await, on("", "write"));
    role["limits"] = json!({ "connections": 100 });
    let ann = gateway.user("ann", role).await;
    gateway.ok(&ann, "PUT /v1/kv/keys/a", "x".repeat(10_000)).await;
    let id = text(&gateway.ok(&ann, "POST /v1/txns", "{}").await["txn"]);
    let gets = vec![json!({ "get": { "key": "a" } }); 100];
    let requests = [
        ("POST /v1/txn".to_owned(), json!({ "then": gets })),
        (format!("POST /v1/txns/{id}/ops"), json!({ "ops": gets })),
        ("POST /v1/kv/import".to_owned(), json!({ "key": "b", "value": "1" })),
    ];
    tokio::time::pause();
    let other_request = hold_a_third(&state, &ann);
    for (line, body) in &requests {
        assert_eq!(gateway.send(&ann, line, body).await.code(), "SERVER_BUSY", "{line}");
    }
    drop(other_request);
    for (line, body) in &requests {
        assert_eq!(gateway.send(&ann, line, body).await.status, 200, "{line}");
    }
}

/// Regression: a client that went on sending after a refusal was never served again.
#[actix_web::test]
async fn a_throttled_request_adds_no_debt() {
    let (server, ann) = limited(json!({ "bytes_per_second": 500 })).await;
    let (mut client, account) = (Client::connect(&server), account_of(server.state(), &ann));
    let now = server.state().parts.env.now();
    account.charge_bytes(50_000, now);
    let debt = account.pause(now);
    for _ in 0..2 {
        assert!(put(&mut client, &ann, 0).starts_with("HTTP/1.1 429"));
    }
    assert_eq!(account.pause(now), debt);
    server.stop(false).await;
}

#[actix_web::test]
async fn a_request_without_a_token_is_not_charged_to_the_previous_user() {
    let (server, ann) = limited(json!({ "bytes_per_second": 5000 })).await;
    let mut client = Client::connect(&server);
    for (token, bytes) in [(ann.as_str(), 1), ("", 500_000), (&ann, 1)] {
        assert!(put(&mut client, token, bytes).starts_with("HTTP/1.1 200"));
    }
    server.stop(false).await;
}

#[actix_web::test]
async fn a_connection_beyond_the_limit_is_closed() {
    let (server, ann) = limited(json!({ "connections": 1 })).await;
    let mut first = Client::connect(&server);
    assert!(put(&mut first, &ann, 1).starts_with("HTTP/1.1 200"));
    let refusal = put(&mut Client::connect(&server), &ann, 0);
    assert!(
        refusal.contains("connection: close") && refusal.contains("limit of 1 connections"),
        "{refusal}"
    );
    assert!(put(&mut first, &ann, 1).starts_with("HTTP/1.1 200"));
    drop(first);
    assert!(
        (0..50).any(|_| put(&mut Client::connect(&server), &ann, 0).starts_with("HTTP/1.1 200"))
    );
    server.stop(false).await;
}

#[actix_web::test]
async fn a_new_limit_applies_to_an_import_in_progress() {
    let (server, ann) = limited(json!({})).await;
    let (mut client, gateway) =
        (Client::connect(&server), Gateway::of(server.state().clone()).await);
    let line = format!("{}\n", json!({ "key": "a", "value": "x".repeat(1000) }));
    let bytes = line.len() * 1000;
    client.send(&format!(
        "POST /v1/kv/import HTTP/1.1\r\nauthorization: Bearer {ann}\r\ncontent-length: {bytes}\r\n"
    ));
    client.0.write_all(line.as_bytes()).unwrap();
    client.read_until("200 OK");
    gateway
        .ok(
            "",
            "PUT /v1/auth/users/ann",
            json!({ "roles": ["ann"], "limits": { "bytes_per_second": 100 } }),
        )
        .await;
    let is_limited = (0..500).any(|_| {
        client.0.write_all(line.as_bytes()).unwrap();
        let account = account_of(server.state(), &ann);
        std::thread::sleep(std::time::Duration::from_millis(10));
        !account.pause(server.state().parts.env.now()).is_zero()
    });
    assert!(is_limited);
    server.stop(false).await;
}

/// Regression: it stayed charged for its last line, and could not be evicted.
#[actix_web::test]
async fn a_paused_import_holds_no_memory() {
    let (server, ann) = limited(json!({ "bytes_per_second": 10_000 })).await;
    let mut client = Client::connect(&server);
    client.send(&format!(
        "POST /v1/kv/import HTTP/1.1\r\nauthorization: Bearer {ann}\r\ncontent-length: 9999999\r\n"
    ));
    write!(client.0, "\n{}\n", " ".repeat(2 << 20)).unwrap();
    // A progress line, which comes after a second.
    client.read_until("\"rows\":0");
    let memory = &server.state().admission.memory;
    until("the line is no longer charged", || memory.bytes() < 1000).await;
    server.stop(false).await;
}

#[actix_web::test]
async fn what_a_compressed_import_expands_to_counts_towards_the_rate() {
    let (server, ann) = limited(json!({ "bytes_per_second": 10_000 })).await;
    // A few hundred bytes that expand to half a million spaces.
    let body = include_bytes!("../../files/testdata/spaces.gz").repeat(5);
    let mut client = Client::connect(&server);
    client.send(&format!(
        "POST /v1/kv/import HTTP/1.1\r\nauthorization: Bearer {ann}\r\ncontent-length: 9999\r\n"
    ));
    client.0.write_all(&body).unwrap();
    let (account, env) = (account_of(server.state(), &ann), &server.state().parts.env);
    until("the user is in debt", || account.pause(env.now()).as_secs() >= 10).await;
    drop(client);
    server.stop(false).await;
}

/// Regression: it wrote after every read, which doubled the p99 of other clients.
#[actix_web::test]
async fn a_throttled_import_still_writes_large_batches() {
    let (server, fake) = server_over_fake(|_| ());
    let mut role = json!({ "grants": [{ "space": "raw", "prefix": "", "allow": "write" }] });
    role["limits"] = json!({ "bytes_per_second": 1 << 20 });
    let ann = Gateway::of(server.state().clone()).await.user("ann", role).await;
    let line = |number| {
        format!("{}\n", json!({ "key": format!("a{number}"), "value": "x".repeat(10_000) }))
    };
    let body: String = (0..250).map(line).collect();
    let mut client = Client::connect(&server);
    client.send(&format!(
        "POST /v1/raw/import HTTP/1.1\r\nauthorization: Bearer {ann}\r\ncontent-length: {}\r\n",
        body.len()
    ));
    client.0.write_all(body.as_bytes()).unwrap();
    client.read_until("\"done\":true");
    let debt = account_of(server.state(), &ann).pause(server.state().parts.env.now());
    assert!(debt.as_millis() < 50, "it has left a debt of {debt:?}");
    let writes = fake.writes.load(Ordering::Relaxed);
    // Three batches, one of which a pause may cut in two.
    assert!((3..=4).contains(&writes), "{writes} writes");
    server.stop(false).await;
}

/// Regression: each line woke the handler, so 3 MB a second could keep a core busy.
#[actix_web::test]
async fn a_stranger_cannot_send_a_body_full_of_version_strings() {
    let server = limited(json!({})).await.0;
    let (mut client, body) = (Client::connect(&server), "HTTP/1.1\n".repeat(5000));
    let head = format!("authorization: Bearer troupe_guess\r\ncontent-length: {}", body.len());
    write!(client.0, "POST /v1/join HTTP/1.1\r\nhost: localhost\r\n{head}\r\n\r\n{body}").unwrap();
    let mut reply = [0; 4096];
    let length = client.0.read(&mut reply).unwrap_or(0);
    assert!(
        !String::from_utf8_lossy(&reply[..length]).contains("BAD_JSON"),
        "the node read it all"
    );
    server.stop(false).await;
}

/// Regression: such a body was charged but read to its end, so 32 of them took 14 s of CPU time.
#[actix_web::test]
async fn a_user_with_limits_cannot_send_a_body_full_of_version_strings() {
    let (server, ann) = limited(json!({ "requests_per_second": 1000 })).await;
    let send = |client: &mut Client, line: &str, lines: usize| {
        let body = "HTTP/1.1\r".repeat(lines);
        let head = format!("authorization: Bearer {ann}\r\ncontent-length: {}", body.len());
        write!(client.0, "{line} HTTP/1.1\r\nhost: localhost\r\n{head}\r\n\r\n{body}").unwrap();
    };
    let mut client = Client::connect(&server);
    for (lines, status) in [(9000, "200"), (9000, "200"), (10_100, "413")] {
        send(&mut client, "PUT /v1/kv/keys/a", lines);
        assert_eq!(&client.read_until("}\n")[9..12], status);
    }
    let mut client = Client::connect(&server);
    send(&mut client, "POST /v1/kv/import", 10_100);
    client.read_until("version_lines");
    server.stop(false).await;
}

/// Regression: throttled requests are not charged, so a user limited to 1 MiB/s sent 100 MB/s of heads.
#[actix_web::test]
async fn a_throttled_request_with_a_large_head_loses_its_connection() {
    let (server, ann) = limited(json!({ "bytes_per_second": 500 })).await;
    let mut client = Client::connect(&server);
    put(&mut client, &ann, 50_000);
    for (padding, is_closed) in [(100, false), (20_000, true)] {
        let padding = "x".repeat(padding);
        client.send(&format!(
            "GET /v1/ts HTTP/1.1\r\nauthorization: Bearer {ann}\r\na: {padding}\r\n"
        ));
        let refusal = client.read_until("}\n");
        assert!(refusal.starts_with("HTTP/1.1 429"), "{refusal}");
        assert_eq!(refusal.contains("connection: close"), is_closed, "{refusal}");
    }
    // The next head arrives while the refusal is being delayed.
    let (mut client, state) = (Client::connect(&server), server.state());
    client.send(&format!("GET /v1/ts HTTP/1.1\r\nauthorization: Bearer {ann}\r\n"));
    until("it is refused", || state.metrics.render(state).contains("\"429\"} 3")).await;
    write!(client.0, "GET /v1/ts?{}", "x".repeat(9000)).unwrap();
    assert!(client.read_until("}\n").contains("connection: close"));
    server.stop(false).await;
}

#[actix_web::test]
async fn a_new_limit_applies_to_an_open_stream() {
    let server = server_over_fake(|_| ()).0;
    let gateway = Gateway::of(server.state().clone()).await;
    let ann = gateway.user("ann", json!({ "cluster": "monitor" })).await;
    let mut client = Client::connect(&server);
    client.send(&format!(
        "GET /v1/stream?topics=cluster HTTP/1.1\r\nauthorization: Bearer {ann}\r\n"
    ));
    client.read_until("data: {");
    let user = json!({ "roles": ["ann"], "limits": { "connections": 1 } });
    gateway.ok("", "PUT /v1/auth/users/ann", user).await;
    let account = account_of(server.state(), &ann);
    until("the stream has taken the seat", || Seat::take(&account).is_err()).await;
    server.stop(false).await;
}

#[actix_web::test]
async fn a_wrong_host_counts_as_a_request() {
    let (server, ann) = limited(json!({ "requests_per_second": 1 })).await;
    let mut client = Client::connect(&server);
    let is_limited = (0..50).any(|_| {
        write!(client.0, "GET / HTTP/1.1\r\nhost: x\r\nauthorization: Bearer {ann}\r\n\r\n")
            .unwrap();
        client.read_until("}\n").contains("RATE_LIMITED")
    });
    assert!(is_limited);
    server.stop(false).await;
}

#[derive(Default)]
struct Events(Mutex<Vec<AuditEvent>>);

impl AuditLog for Events {
    fn record(&self, event: AuditEvent) -> bool {
        self.0.lock().unwrap().push(event);
        true
    }

    fn last(&self, kind: AuditKind, _: usize) -> Vec<AuditEvent> {
        self.0.lock().unwrap().iter().rev().filter(|event| event.kind == kind).cloned().collect()
    }
}

async fn audited() -> (Gateway, Arc<Events>) {
    let (mut parts, events, mut observer) =
        (parts(Config::default()).0, Arc::new(Events::default()), Observer::default());
    observer.audit = Some(events.clone());
    parts.env = parts.env.with(|it| it.observer = Arc::new(observer));
    (Gateway::of(HttpState::new(parts).unwrap()).await, events)
}

#[actix_web::test]
async fn no_path_query_or_body_brings_a_key_into_the_audit_log_or_the_metrics() {
    let (gateway, events) = audited().await;
    let ann = gateway.user("ann", on("other/", "admin")).await;
    let body = json!({ "key": "canary:1", "prefix": "canary:", "value": "canary" });
    let known = crate::routes::all().into_iter().map(|it| (it.verb.as_str(), it.path));
    for (method, path) in known.chain([("GET", "/v1/none/{key}"), ("PATCH", "/v1/regions/{id}")]) {
        let parts = path.split('/').map(|it| if it.starts_with('{') { "canary:1" } else { it });
        let line = format!("{method} {}", Vec::from_iter(parts).join("/"));
        for token in ["", &ann, "troupe_canary"] {
            // The bad timeout keeps streams and profiles from starting.
            gateway.send(token, &format!("{line}?timeout=canary&key=canary"), &body).await;
            if method != "GET" || path.contains('{') {
                gateway.send(token, &format!("{line}?timeout=1s"), &body).await;
            }
        }
    }
    let metrics = gateway.send("", "GET /metrics", "").await.body;
    assert!(!String::from_utf8_lossy(&metrics).contains("canary"));
    let events = events.0.lock().unwrap();
    let leaks = Vec::from_iter(events.iter().filter(|it| format!("{it:?}").contains("canary")));
    assert!(leaks.is_empty(), "{leaks:?}");
    assert!(events.iter().any(|it| it.request == "POST /v1/regions/…/split"));
}

#[actix_web::test]
async fn the_audit_log_says_who_did_what_but_names_no_key_or_token() {
    let (gateway, events) = audited().await;
    let ann = gateway.user("ann", on("canary/", "admin")).await;
    gateway.ok(&ann, "PUT /v1/kv/keys/canary/1", "canary").await;
    gateway.ok(&ann, "DELETE /v1/keep-together?prefix=canary/", "").await;
    gateway.send(&ann, "GET /v1/kv/keys/other-canary", "").await;
    gateway.send(&ann, "POST /v1/raw/import", "\n{\"key\":\"canary\",\"value\":\"canary\"}").await;
    gateway.send("", &format!("DELETE /v1/auth/tokens/{ann}"), "").await;
    let list = async |kind| {
        let listed = gateway.ok("", &format!("GET /v1/audit?kind={kind}"), "").await;
        let line = |it: &Value| {
            format!(
                "{} {} {}",
                it["user"].as_str().unwrap_or("-"),
                text(&it["request"]),
                it["status"]
            )
        };
        listed["items"].as_array().unwrap().iter().map(line).collect::<Vec<_>>()
    };
    let changes = [
        "- DELETE /v1/auth/tokens/… 404",
        "- POST /v1/auth/tokens 201",
        "- PUT /v1/auth/users/ann 200",
        "- PUT /v1/auth/roles/ann 200",
    ];
    assert_eq!(list("admin").await, changes);
    assert_eq!(list("key_admin").await, ["ann DELETE /v1/keep-together 200"]);
    assert_eq!(list("sign_in").await, ["ann PUT /v1/kv/keys/{key} null"]);
    assert_eq!(
        list("refusal").await,
        ["ann POST /v1/raw/import 403", "ann GET /v1/kv/keys/{key} 403"]
    );
    let all = format!("{:?}", events.0.lock().unwrap());
    assert!(!all.contains("canary") && !all.contains(&ann[10..40]), "{all}");
}
