//! `POST /v1/kv/take`, which may wait for a job.
use super::connections::{Client, server_over_fake, until};
use super::fake::{Fake, TestResponse, app, gateway_with_sessions, request, send};
use actix_web::rt::task::JoinHandle;
use actix_web::test::TestRequest;
use serde_json::{Value, json};
use std::io::Write;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::time::sleep;
use troupe_actors::client::background::watches;
use troupe_actors::runtime::registry::ActorId;
use troupe_actors::runtime::supervision::ChildHandle;
use troupe_config::Config;

const SECOND: Duration = Duration::from_secs(1);
const JOBS: &str = r#"{"prefix":"jobs/"}"#;
const HELD_JOBS: &str = r#"{"prefix":"jobs/","hold":"1m"}"#;

/// A gateway with a hub, on a paused clock.
struct Queue {
    start: Box<dyn Fn(TestRequest) -> JoinHandle<TestResponse>>,
    fake: Arc<Fake>,
    _hub: ChildHandle,
}

impl Queue {
    async fn new() -> Self {
        tokio::time::pause();
        let (state, fake) = gateway_with_sessions(Config::default());
        let _hub = watches::start(state.parts.service.clone(), ActorId(0));
        let app = Rc::new(app!(state));
        let start = move |request: TestRequest| {
            let app = app.clone();
            actix_web::rt::spawn(async move { send!(*app, request) })
        };
        Self { start: Box::new(start), fake, _hub }
    }

    async fn ok(&self, method: &str, path: &str) {
        let response = (self.start)(request(method, path).set_payload("{}")).await.unwrap();
        assert_eq!(response.status, 200, "{path}: {:?}", response.body);
    }

    fn take(&self, wait: &str, body: &'static str, key: Option<&str>) -> JoinHandle<TestResponse> {
        let mut take = request("POST", &format!("/v1/kv/take?wait={wait}")).set_payload(body);
        if let Some(key) = key {
            take = take.insert_header(("idempotency-key", key));
        }
        (self.start)(take)
    }
}

/// Returns the response of a take that must end within two seconds, long before its wait does.
async fn soon(take: JoinHandle<TestResponse>) -> Value {
    let response = tokio::time::timeout(2 * SECOND, take).await.unwrap().unwrap();
    assert_eq!(response.status, 200, "{:?}", response.body);
    response.json()
}

#[actix_web::test]
async fn a_job_wakes_one_of_many_waiters_and_idle_waiters_do_nothing() {
    let queue = Queue::new().await;
    // With a key, even an empty attempt sends commands, which the fake counts.
    let mut takes: Vec<_> = (0..30).map(|n| queue.take("1m", JOBS, Some(&n.to_string()))).collect();
    let commands = || queue.fake.writes.load(Ordering::Relaxed);
    sleep(2 * SECOND).await;
    let before = commands();
    sleep(10 * SECOND).await;
    assert_eq!(commands(), before);

    queue.ok("PUT", "/v1/kv/keys/jobs/00").await;
    sleep(2 * SECOND).await;
    assert_eq!(takes.iter().filter(|take| take.is_finished()).count(), 1);
    assert!(commands() - before < 15, "{} commands", commands() - before);

    for n in 1..30 {
        queue.ok("PUT", &format!("/v1/kv/keys/jobs/{n:02}")).await;
    }
    let mut keys = Vec::new();
    for take in takes.drain(..) {
        keys.push(soon(take).await["items"][0]["key"].as_str().unwrap().to_owned());
    }
    keys.sort();
    assert_eq!(keys, Vec::from_iter((0..30).map(|n| format!("jobs/{n:02}"))));
}

#[actix_web::test]
async fn a_repeated_take_gets_its_first_result_without_waiting() {
    let queue = Queue::new().await;
    let empty = soon(queue.take("1s", JOBS, Some("early"))).await;
    assert_eq!(empty, json!({"items": [], "stopped_by": "end"}));
    let waiting = queue.take("1m", JOBS, Some("late"));
    sleep(SECOND).await;
    queue.ok("PUT", "/v1/kv/keys/jobs/1").await;
    let first = soon(waiting).await;
    assert_eq!(first["items"][0]["key"], "jobs/1");

    queue.ok("PUT", "/v1/kv/keys/jobs/2").await;
    for (key, expected) in [("early", empty), ("late", first)] {
        let again = soon(queue.take("50s", JOBS, Some(key))).await;
        assert_eq!((&again["items"], &again["repeated"]), (&expected["items"], &json!(true)));
    }
}

#[actix_web::test]
async fn a_held_job_goes_to_a_waiter_after_a_rollback_and_is_gone_after_a_commit() {
    let queue = Queue::new().await;
    let first = queue.take("1m", HELD_JOBS, None);
    sleep(SECOND).await;
    queue.ok("PUT", "/v1/kv/keys/jobs/1").await;
    let first = soon(first).await;
    let second = queue.take("1m", HELD_JOBS, None);
    sleep(2 * SECOND).await;
    assert!(!second.is_finished());

    queue.ok("DELETE", &format!("/v1/txns/{}", first["txn"].as_str().unwrap())).await;
    let second = soon(second).await;
    assert_eq!((&second["items"], &first["items"][0]["key"]), (&first["items"], &json!("jobs/1")));
    queue.ok("POST", &format!("/v1/txns/{}/commit", second["txn"].as_str().unwrap())).await;
    sleep(SECOND).await;
    let end = soon(queue.take("1s", HELD_JOBS, None)).await;
    assert_eq!(end, json!({"items": [], "stopped_by": "end"}));
    let open = (queue.start)(request("GET", "/v1/txns")).await.unwrap().json();
    assert_eq!(open["items"], json!([]));
}

#[actix_web::test]
async fn a_bad_take_has_no_effect() {
    let queue = Queue::new().await;
    queue.ok("PUT", "/v1/kv/keys/jobs/1").await;
    for (wait, body, key, code) in [
        ("2m", JOBS, None, "BAD_PARAMETER"),
        ("soon", JOBS, None, "BAD_PARAMETER"),
        ("1s", "{}", None, "BAD_RANGE"),
        ("1s", r#"{"prefix":"jobs/","hold":"100h"}"#, None, "BAD_PARAMETER"),
        ("1s&keyspace=1", HELD_JOBS, None, "BAD_PARAMETER"),
        ("1s", HELD_JOBS, Some("key"), "BAD_PARAMETER"),
    ] {
        assert_eq!(queue.take(wait, body, key).await.unwrap().code(), code, "{wait} {body}");
    }
    assert_eq!(soon(queue.take("0s", JOBS, None)).await["items"][0]["key"], "jobs/1");
}

#[actix_web::test]
async fn waiters_are_limited_and_one_that_hangs_up_leaves_its_job() {
    let (server, _) = server_over_fake(|_| {});
    let post = |path: &str| {
        let mut client = Client::connect(&server);
        client.send(&format!("POST {path} HTTP/1.1\r\ncontent-length: {}\r\n", JOBS.len()));
        client.0.write_all(JOBS.as_bytes()).unwrap();
        client
    };
    let places = || server.state().waiting_takes.available_permits();
    let waiter = post("/v1/kv/take?wait=1m");
    until("it waits", || places() == 0).await;
    post("/v1/kv/take?wait=1m").read_until("limit of 1 waiting takes");

    drop(waiter);
    let gateway = super::access::Gateway::of(server.state().clone()).await;
    gateway.ok("", "PUT /v1/kv/keys/jobs/1", "a").await;
    until("it has left", || places() == 1).await;
    assert_eq!(gateway.ok("", "POST /v1/kv/take", JOBS).await["items"][0]["value"], "a");
    server.stop(false).await;
}
