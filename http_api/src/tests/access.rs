//! Who may send which operation, and what keeps users apart.
use super::connections::{Client, server_over_fake, until};
use super::fake::{TestResponse, app, gateway_with_sessions, parts, request, send, service};
use crate::operation::Audience;
use crate::routes;
use crate::state::HttpState;
use actix_web::http::Method;
use actix_web::test::TestRequest;
use futures::FutureExt;
use futures::future::{LocalBoxFuture, join_all};
use serde_json::{Value, json};
use std::rc::Rc;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::time::Instant;
use troupe_actors::testing::{Authority, FakeTransport};
use troupe_config::Config;
use troupe_types::access::AccessChange;
use troupe_types::pd::access::AccessRequest;
use troupe_types::pd::{NodeInfo, PdReply, PdRequest};
use troupe_types::{NodeId, UnixMillis};

/// A gateway without TLS, where a request without a token may do everything.
pub(super) struct Gateway(Box<dyn Fn(TestRequest) -> LocalBoxFuture<'static, TestResponse>>);

impl Gateway {
    pub(super) async fn new() -> Self {
        Self::of(gateway_with_sessions(Config::default()).0).await
    }

    pub(super) async fn of(state: Arc<HttpState>) -> Self {
        let app = Rc::new(app!(state));
        Self(Box::new(move |request| {
            let app = app.clone();
            Box::pin(async move { send!(*app, request) })
        }))
    }

    /// `line` is the method and the path. An empty `token` is not sent.
    pub(super) async fn send(&self, token: &str, line: &str, body: impl ToString) -> TestResponse {
        self.0(build(token, line, body)).await
    }

    pub(super) async fn ok(&self, token: &str, line: &str, body: impl ToString) -> Value {
        let response = self.send(token, line, body).await;
        assert!(response.status.is_success(), "{line}: {:?}", response.body);
        response.json()
    }

    /// Creates a user with a role of its own, and returns a token.
    pub(super) async fn user(&self, name: &str, role: Value) -> String {
        self.ok("", &format!("PUT /v1/auth/roles/{name}"), role).await;
        self.ok("", &format!("PUT /v1/auth/users/{name}"), json!({ "roles": [name] })).await;
        text(&self.ok("", "POST /v1/auth/tokens", json!({ "user": name })).await["token"])
    }
}

fn build(token: &str, line: &str, body: impl ToString) -> TestRequest {
    let (method, path) = line.split_once(' ').unwrap();
    let request = request(method, path).set_payload(body.to_string());
    if token.is_empty() {
        request
    } else {
        request.insert_header(("authorization", format!("Bearer {token}")))
    }
}

pub(super) fn text(value: &Value) -> String {
    value.as_str().unwrap().to_owned()
}

pub(super) fn on(prefix: &str, allow: &str) -> Value {
    json!({ "grants": [{ "space": "kv", "prefix": prefix, "allow": allow }] })
}

/// Sends every operation with a parameter that it rejects, so that none runs. Returns those that get that far.
async fn open_to(gateway: &Gateway, token: &str, refusal: u16) -> Vec<&'static str> {
    let mut open = Vec::new();
    for operation in routes::all() {
        let parts =
            operation.path.split('/').map(|part| if part.starts_with('{') { "1" } else { part });
        let line = format!(
            "{} {}?timeout=x",
            operation.verb.as_str(),
            parts.collect::<Vec<_>>().join("/")
        );
        match gateway.send(token, &line, "").await.status.as_u16() {
            400 => open.push(operation.name),
            status => assert_eq!(status, refusal, "{line}"),
        }
    }
    open
}

#[actix_web::test]
async fn without_credentials_only_probes_pages_and_joining_work() {
    let (mut parts, folder) = (parts(Config::default()).0, tempfile::tempdir().unwrap());
    parts.tls = Some(Authority::new("ours").node(folder.path(), &["localhost"]));
    parts.access.advance(Arc::default());
    let gateway = Gateway::of(HttpState::new(parts).unwrap()).await;
    for token in ["", "troupe_wrong", "other"] {
        let open = open_to(&gateway, token, 401).await.join(" ");
        assert_eq!(
            open,
            "join root livez readyz openapi docs_redirect docs_errors docs_error docs ui_redirect ui"
        );
    }
    let refused = gateway.send("", "GET /v1/%6bv/keys/a", "").await;
    assert_eq!((refused.status.as_u16(), refused.header("www-authenticate")), (401, "Bearer"));
}

#[actix_web::test]
async fn each_operation_is_open_only_to_its_audience() {
    use Audience::{Admins, Anyone, KeyAdmins, Monitors, Users};
    let gateway = Gateway::new().await;
    for (role, audiences) in [
        (on("", "write"), &[Anyone, Users][..]),
        (on("a", "admin"), &[Anyone, Users, KeyAdmins]),
        (json!({ "cluster": "monitor" }), &[Anyone, Users, Monitors]),
        (json!({ "cluster": "admin" }), &[Anyone, Users, KeyAdmins, Monitors, Admins]),
    ] {
        let all = routes::all().into_iter().filter(|it| audiences.contains(&it.audience));
        let token = gateway.user("ann", role).await;
        assert_eq!(open_to(&gateway, &token, 403).await, all.map(|it| it.name).collect::<Vec<_>>());
    }
}

#[actix_web::test]
async fn a_change_applies_to_the_next_request() {
    let gateway = Gateway::new().await;
    let ann = gateway.user("ann", on("a", "write")).await;
    let put = async || gateway.send(&ann, "PUT /v1/kv/keys/a", "1").await.status.as_u16();
    assert_eq!(put().await, 200);
    gateway.ok("", "PUT /v1/auth/roles/ann", on("a", "read")).await;
    assert_eq!(put().await, 403);
    let id = text(&gateway.ok("", "GET /v1/auth/tokens", "").await["items"][0]["id"]);
    assert!(!ann.contains(&id));
    assert_eq!(gateway.send("", "DELETE /v1/auth/tokens/typo", "").await.code(), "NOT_FOUND");
    gateway.ok("", &format!("DELETE /v1/auth/tokens/{id}"), "").await;
    assert_eq!(put().await, 401);
}

/// Regression: after a lost reply from PD, the token worked until the next poll.
#[actix_web::test]
async fn a_retried_deletion_applies_at_once() {
    let (state, fake) = gateway_with_sessions(Config::default());
    let gateway = Gateway::of(state).await;
    let ann = gateway.user("ann", on("a", "write")).await;
    let change = AccessChange::DeleteUser("ann".to_owned());
    let deleted = fake.access.lock().unwrap().changed(change, UnixMillis(0)).unwrap();
    *fake.access.lock().unwrap() = Arc::new(deleted);
    assert_eq!(gateway.send("", "DELETE /v1/auth/users/ann", "").await.code(), "NOT_FOUND");
    assert_eq!(gateway.send(&ann, "PUT /v1/kv/keys/a", "1").await.code(), "UNAUTHENTICATED");
}

#[actix_web::test]
async fn a_transaction_is_only_its_users_even_if_the_id_leaks() {
    let gateway = Gateway::new().await;
    let (ann, bob) =
        (gateway.user("ann", on("a", "write")).await, gateway.user("bob", on("", "read")).await);
    let id = text(&gateway.ok(&ann, "POST /v1/txns", "{}").await["txn"]);
    gateway
        .ok(
            &ann,
            &format!("POST /v1/txns/{id}/ops"),
            json!({"ops": [{"put": {"key": "a", "value": "1"}}]}),
        )
        .await;
    let read = json!({"ops": [{"get": {"key": "a"}}]}).to_string();
    for (line, body) in [("POST /v1/txns/ID/ops", read.as_str()), ("POST /v1/txns/ID/commit", "")] {
        assert!(gateway.send(&bob, &line.replace("ID", &id), body).await.status.is_client_error());
    }
    gateway.send(&bob, &format!("DELETE /v1/txns/{id}"), "").await;
    assert_eq!(gateway.send("", "GET /v1/kv/keys/a", "").await.status, 404);
    let listed = text(&gateway.ok("", "GET /v1/txns", "").await["items"][0]["txn"]);
    assert_eq!(gateway.ok("", &format!("GET /v1/txns/{listed}"), "").await["state"], "open");
    assert_eq!(
        gateway.ok(&ann, &format!("POST /v1/txns/{id}/commit"), "").await["state"],
        "committed"
    );
}

#[actix_web::test]
async fn a_lease_is_only_its_users() {
    let gateway = Gateway::new().await;
    let (ann, bob) =
        (gateway.user("ann", on("a", "write")).await, gateway.user("bob", on("b", "write")).await);
    let id = text(&gateway.ok(&ann, "POST /v1/leases", json!({ "ttl": "1h" })).await["lease"]);
    gateway.ok(&ann, &format!("PUT /v1/kv/keys/a?lease={id}"), "1").await;
    gateway.ok("", &format!("POST /v1/leases/{id}/keepalive"), "").await;
    for line in [
        "GET /v1/leases/ID",
        "GET /v1/leases/ID/keys",
        "POST /v1/leases/ID/keepalive",
        "DELETE /v1/leases/ID",
        "PUT /v1/kv/keys/b?lease=ID",
    ] {
        assert_eq!(
            gateway.send(&bob, &line.replace("ID", &id), "").await.code(),
            "FORBIDDEN",
            "{line}"
        );
    }
    // Ann may be granted this lease before the transaction commits.
    let future = (id.parse::<u64>().unwrap() + (1 << 30)).to_string();
    let txn = text(&gateway.ok(&bob, "POST /v1/txns", "{}").await["txn"]);
    let step = json!({"ops": [{"put": {"key": "b", "value": "1", "lease": future}}]});
    let bound = gateway.send(&bob, &format!("POST /v1/txns/{txn}/ops"), step).await;
    assert_eq!(bound.code(), "LEASE_NOT_FOUND");
    for line in [format!("PUT /v1/kv/keys/z?lease={id}"), "PUT /v1/kv/keys/z".to_owned()] {
        gateway.ok("", &line, "1").await;
    }
    let keys = gateway.send(&ann, &format!("GET /v1/leases/{id}/keys"), "").await;
    assert_eq!(
        keys.code(),
        "PREFIX_FORBIDDEN",
        "a cursor could name z, even though it is no longer bound"
    );
    assert_eq!(gateway.ok(&bob, "GET /v1/leases", "").await["items"], json!([]));
    assert_eq!(gateway.ok(&ann, &format!("DELETE /v1/leases/{id}"), "").await["deleted"], 1);
}

#[actix_web::test]
async fn each_user_has_its_own_idempotency_keys() {
    let gateway = Gateway::new().await;
    let (ann, bob) =
        (gateway.user("ann", on("a", "write")).await, gateway.user("bob", on("a", "write")).await);
    for (token, sum) in [(&ann, "1"), (&bob, "2"), (&ann, "1"), (&String::new(), "3")] {
        let add = build(token, "POST /v1/txn", json!({"then": [{"add": {"key": "a", "by": 1}}]}));
        let response = gateway.0(add.insert_header(("idempotency-key", "same"))).await.json();
        assert_eq!(response["results"][0]["value"], sum, "{response}");
    }
}

#[actix_web::test]
async fn a_lock_does_not_reveal_the_other_keys_of_its_transaction() {
    let gateway = Gateway::new().await;
    let ann = gateway.user("ann", on("a", "admin")).await;
    let id = text(&gateway.ok("", "POST /v1/txns", json!({ "mode": "pessimistic" })).await["txn"]);
    gateway
        .ok("", &format!("POST /v1/txns/{id}/ops"), json!({"ops": [{"lock": {"keys": ["a"]}}]}))
        .await;
    let put = json!({"lock_wait": "0s", "mode": "pessimistic", "then": [{"put": {"key": "a", "value": "1"}}]}).to_string();
    for (line, body) in [
        ("GET /v1/locks?prefix=a", ""),
        ("GET /v1/kv/history/a", ""),
        ("POST /v1/txn?timeout=200ms", &put),
    ] {
        for (token, primary) in [("", "session/"), (&ann, "(hidden)")] {
            let response = gateway.send(token, line, body).await.json().to_string();
            assert!(response.contains(&format!(r#""primary":"{primary}"#)), "{line}: {response}");
        }
    }
}

#[actix_web::test]
async fn a_stream_gives_a_monitor_only_the_topics_that_are_for_monitors() {
    let server = server_over_fake(|config| config.http.max_connections = 32).0;
    let gateway = Gateway::of(server.state().clone()).await;
    let ann = gateway.user("ann", json!({ "cluster": "monitor" })).await;
    for (topic, ..) in routes::stream::TOPICS {
        let audience = routes::find(&format!("/v1/{topic}"), &Method::GET).unwrap().audience;
        let (mut client, topic) = (Client::connect(&server), topic.replace("{id}", "2"));
        client.send(&format!(
            "GET /v1/stream?topics={topic} HTTP/1.1\r\nauthorization: Bearer {ann}\r\n"
        ));
        let event = client.read_until(",\"body\"");
        assert_eq!(event.contains("\"status\":403"), audience != Audience::Monitors, "{event}");
    }
    server.stop(false).await;
}

#[actix_web::test]
async fn a_user_sees_only_the_keep_together_rules_of_its_prefixes() {
    let gateway = Gateway::new().await;
    let ann = gateway.user("ann", on("a", "admin")).await;
    for prefix in ["a", "b"] {
        gateway.ok("", "PUT /v1/keep-together", json!({ "prefix": prefix })).await;
    }
    let rules = gateway.ok(&ann, "GET /v1/keep-together", "").await;
    let prefixes = rules["items"].as_array().unwrap().iter().map(|rule| text(&rule["prefix"]));
    assert_eq!(prefixes.collect::<Vec<_>>(), ["a"]);
}

#[actix_web::test]
async fn a_stream_ends_with_its_user() {
    let gateway = Gateway::new().await;
    let ann = gateway.user("ann", json!({ "cluster": "monitor" })).await;
    let stream = gateway.send(&ann, "GET /v1/stream?topics=regions", "");
    let (stream, _) = futures::join!(stream, gateway.ok("", "DELETE /v1/auth/users/ann", ""));
    assert_eq!(stream.status, 200);
}

#[actix_web::test]
async fn an_import_stops_at_the_first_line_that_is_not_allowed() {
    let gateway = Gateway::new().await;
    let ann = gateway.user("ann", on("a", "write")).await;
    let key = |line| if line == 3 { "b".to_owned() } else { format!("a{line}") };
    let rows: Vec<_> =
        (1..1500).map(|line| json!({ "key": key(line), "value": "" }).to_string()).collect();
    let end = gateway.ok(&ann, "POST /v1/kv/import", rows.join("\n")).await;
    assert_eq!(
        (&end["error"]["code"], &end["rows"], &end["line"]),
        (&json!("PREFIX_FORBIDDEN"), &json!(2), &json!(3))
    );
    let reader = gateway.user("bob", on("", "read")).await;
    assert_eq!(gateway.send(&reader, "POST /v1/kv/import", "\n\n").await.code(), "FORBIDDEN");
}

/// Regression: an administrator could undo its own deletion by holding back the body of a request.
#[actix_web::test]
async fn a_request_is_refused_if_its_user_is_deleted_before_its_body_arrives() {
    let server = server_over_fake(|_| ()).0;
    let gateway = Gateway::of(server.state().clone()).await;
    let ann = gateway.user("ann", json!({ "cluster": "admin" })).await;
    let (mut client, memory) = (Client::connect(&server), &server.state().admission.memory);
    until("earlier requests have ended", || memory.requests() == 0).await;
    client.send(&format!(
        "PUT /v1/auth/users/ann HTTP/1.1\r\nauthorization: Bearer {ann}\r\ncontent-length: 2\r\n"
    ));
    until("the request waits for its body", || memory.requests() == 1).await;
    gateway.ok("", "DELETE /v1/auth/users/ann", "").await;
    std::io::Write::write_all(&mut client.0, b"{}").unwrap();
    let reply = client.read_until("}\n");
    assert!(reply.starts_with("HTTP/1.1 401"), "{reply}");
    server.stop(false).await;
}

#[actix_web::test]
async fn an_administrator_is_refused_even_if_only_pd_knows_that_it_was_deleted() {
    let (state, fake) = gateway_with_sessions(Config::default());
    let gateway = Gateway::of(state).await;
    let ann = gateway.user("ann", json!({ "cluster": "admin" })).await;
    let change = AccessChange::DeleteUser("ann".to_owned());
    let deleted = fake.access.lock().unwrap().changed(change, UnixMillis(0)).unwrap();
    *fake.access.lock().unwrap() = Arc::new(deleted);
    assert_eq!(gateway.send(&ann, "PUT /v1/auth/users/ann", "{}").await.code(), "FORBIDDEN");
}

/// Regression: each change sent its own copies of all users, outside every memory limit.
#[actix_web::test]
async fn concurrent_changes_share_a_publication() {
    let (mut parts, fake) = parts(Config::default());
    let sent = Arc::new(Mutex::new(Vec::new()));
    let (versions, spawner) = (sent.clone(), parts.env.spawner.clone());
    let transport = FakeTransport::to_pds(move |_, request| {
        let PdRequest::Access(request) = request else { panic!("{request:?}") };
        let AccessRequest::Publish(access) = *request else { panic!("{request:?}") };
        versions.lock().unwrap().push(access.version);
        spawner.sleep(Duration::from_secs(1)).map(|()| Ok(Ok(PdReply::Done))).boxed()
    });
    let other = NodeInfo { id: NodeId(2), ..parts.node.clone() };
    parts.service = service(&parts.config, &parts.env, &fake, (transport, Some(other)));
    let gateway = Gateway::of(HttpState::new(parts).unwrap()).await;
    tokio::time::pause();
    let lines: Vec<_> = (0..20).map(|user| format!("PUT /v1/auth/users/{user}")).collect();
    join_all(lines.iter().map(|line| gateway.ok("", line, "{}"))).await;
    let sent = sent.lock().unwrap();
    assert!(sent.len() <= 2 && sent.last() == Some(&20), "{sent:?}");
}

/// Regression: a user could keep a key that it may only read locked for a minute.
#[actix_web::test]
async fn a_reader_cannot_hold_up_writers_with_a_condition() {
    let gateway = Gateway::new().await;
    let mut role = on("own", "write");
    role["grants"].as_array_mut().unwrap().push(on("other", "read")["grants"][0].clone());
    let ann = gateway.user("ann", role).await;
    let id =
        text(&gateway.ok(&ann, "POST /v1/txns", json!({ "mode": "pessimistic" })).await["txn"]);
    let put = json!([{ "put": { "key": "own", "value": "1" } }]);
    gateway.ok(&ann, &format!("POST /v1/txns/{id}/ops"), json!({ "ops": put })).await;
    tokio::time::pause();
    for (mode, code) in [("pessimistic", "PREFIX_FORBIDDEN"), ("optimistic", "LOCK_WAIT_TIMEOUT")] {
        let (condition, began) = (json!({ "key": "other", "exists": false }), Instant::now());
        let txn = json!({ "mode": mode, "lock_wait": "8s", "if": [condition], "then": put });
        assert_eq!(gateway.send(&ann, "POST /v1/txn?timeout=60s", txn).await.code(), code);
        assert!(began.elapsed() < Duration::from_secs(3), "{:?}", began.elapsed());
    }
}

#[actix_web::test]
async fn only_a_limited_number_of_requests_to_join_wait_for_pd() {
    let state = gateway_with_sessions(Config::default()).0;
    let gateway = Gateway::of(state.clone()).await;
    let turns = state.joins.try_acquire_many(crate::limits::MAX_JOINS as u32).unwrap();
    assert_eq!(gateway.send("", "POST /v1/join", super::cut::JOIN).await.code(), "SERVER_BUSY");
    drop(turns);
    gateway.ok("", "POST /v1/join", super::cut::JOIN).await;
}
