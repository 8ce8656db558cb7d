//! Tests for failover between nodes and the outcome that is reported.
use super::Client;
use crate::api::{ApiRequest, Body};
use actix_web::http::StatusCode;
use actix_web::{App, HttpResponse, HttpServer, web};
use bytes::Bytes;
use reqwest::Method;
use serde_json::json;
use std::io::{Read, Write};
use std::net::TcpListener;
use std::os::fd::AsRawFd;
use std::path::PathBuf;
use std::sync::{Arc, Mutex};
use troupe_terminal::CliError;
use troupe_terminal::cli::{ClientArgs, OutputFormat};
use troupe_terminal::exit::Exit;

const HTML: &str = "<html>no healthy upstream</html>";

/// A fake node that returns a fixed response and records request bodies.
struct Node {
    url: String,
    bodies: Arc<Mutex<Vec<Bytes>>>,
}

impl Node {
    fn new(status: u16, answer: &str) -> Self {
        let (status, answer) = (StatusCode::from_u16(status).unwrap(), answer.to_string());
        let bodies = Arc::new(Mutex::new(Vec::new()));
        let seen = bodies.clone();
        let server = HttpServer::new(move || {
            let (seen, answer) = (seen.clone(), answer.clone());
            let serve = move |body: Bytes| {
                seen.lock().unwrap().push(body);
                std::future::ready(HttpResponse::build(status).body(answer.clone()))
            };
            App::new().default_service(web::to(serve))
        });
        let server = server.workers(1).disable_signals().bind(("127.0.0.1", 0)).unwrap();
        let url = format!("http://{}", server.addrs()[0]);
        actix_rt::spawn(server.run());
        Self { url, bodies }
    }

    fn problem(status: u16, code: &str, outcome: &str) -> Self {
        Self::new(status, &json!({ "code": code, "outcome": outcome }).to_string())
    }

    fn bodies(&self) -> Vec<Bytes> {
        self.bodies.lock().unwrap().clone()
    }
}

/// Returns the URL of a node that reads a request and disconnects without responding.
fn lost() -> String {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    std::thread::spawn(move || {
        let (mut stream, _) = listener.accept().unwrap();
        assert!(stream.read(&mut [0; 1024]).unwrap() > 0);
    });
    url
}

/// The URL of a node that is not running.
const DOWN: &str = "http://127.0.0.1:1";

async fn send(urls: [&str; 2], request: ApiRequest) -> Exit {
    let args = ClientArgs {
        token: None,
        urls: urls.map(str::to_owned).to_vec(),
        output: OutputFormat::Table,
        show_curl: false,
        yes: false,
        certs: None,
        timeout: None,
    };
    let sent = Client::new(&args).unwrap().send(&request).await;
    sent.map_or_else(|error: CliError| error.exit(), |_| Exit::Ok)
}

fn put(body: Body) -> ApiRequest {
    ApiRequest::new(Method::PUT, "/v1/kv/keys/k").with_body(body)
}

fn keyed() -> ApiRequest {
    put(Body::Bytes(b"1".to_vec())).with_header("Idempotency-Key", "\"k-1\"")
}

/// Regression: with `--file <(dump)`, a busy node consumed the value and the next node stored an
/// empty one.
#[actix_web::test]
async fn a_piped_body_is_sent_to_only_one_node() {
    let busy = Node::problem(503, "SERVER_BUSY", "not_applied");
    let ready = Node::new(200, "{}");
    let pipe = || {
        let (reader, mut writer) = std::io::pipe().unwrap();
        writer.write_all(b"value").unwrap();
        let path = PathBuf::from(format!("/dev/fd/{}", reader.as_raw_fd()));
        (reader, put(Body::File(path)))
    };
    let (_reader, request) = pipe();
    assert_eq!(send([&busy.url, &ready.url], request).await, Exit::Unavailable);
    assert_eq!((busy.bodies(), ready.bodies()), (vec!["value".into()], vec![]));

    let (_reader, request) = pipe();
    assert_eq!(send([DOWN, &ready.url], request).await, Exit::Ok);
    assert_eq!(ready.bodies(), ["value"], "the first node had read nothing");

    let mut file = tempfile::NamedTempFile::new().unwrap();
    file.write_all(b"whole").unwrap();
    let request = put(Body::File(file.path().to_owned()));
    assert_eq!(send([&busy.url, &ready.url], request).await, Exit::Ok);
    assert_eq!(ready.bodies(), ["value", "whole"]);
}

/// A proxy also returns 503 when a node accepted the request but its response was lost.
#[actix_web::test]
async fn a_write_is_repeated_only_if_a_node_says_that_it_had_no_effect() {
    let (proxy, ready) = (Node::new(503, HTML), Node::new(200, "{}"));
    let plain = put(Body::Bytes(b"1".to_vec()));
    assert_eq!(send([&proxy.url, &ready.url], plain.clone()).await, Exit::OutcomeUnknown);
    assert_eq!(ready.bodies().len(), 0);
    assert_eq!(send([&proxy.url, &ready.url], keyed()).await, Exit::Ok);
    assert_eq!(send([&proxy.url, &ready.url], ApiRequest::get("/v1/ts")).await, Exit::Ok);
    let busy = Node::problem(503, "SERVER_BUSY", "not_applied");
    assert_eq!(send([&busy.url, &ready.url], plain).await, Exit::Ok);
}

/// Regression: exit code 5 claimed that a payment was not made, although the first node may have
/// made it.
#[actix_web::test]
async fn an_unknown_outcome_is_not_forgotten() {
    let cases = [
        (Node::new(404, HTML), Exit::OutcomeUnknown),
        (Node::problem(503, "SERVER_BUSY", "unknown"), Exit::OutcomeUnknown),
        (Node::problem(409, "IDEMPOTENT_IN_PROGRESS", "unknown"), Exit::OutcomeUnknown),
        // This outcome covers all attempts.
        (Node::problem(409, "ALREADY_EXISTS", "not_applied"), Exit::Conflict),
        (Node::new(200, "{}"), Exit::Ok),
    ];
    for (second, exit) in cases {
        assert_eq!(send([&lost(), &second.url], keyed()).await, exit);
    }
}

fn with_token(url: &str) -> Result<Client, CliError> {
    let token = Some("secret".to_owned());
    Client::new(&ClientArgs { urls: vec![url.to_owned()], token, ..ClientArgs::default() })
}

#[test]
fn a_token_needs_tls_unless_the_real_host_is_loopback() {
    for url in ["http://localhost", "http://127.0.0.2:1/base", "http://[::1]:1", "https://db:1"] {
        assert!(with_token(url).is_ok(), "{url}");
    }
    for url in ["http://db:1", "http://localhost:1@db", "http://localhost.db:1", "http://0.0.0.0:1"]
    {
        assert!(with_token(url).is_err(), "{url}");
    }
}

/// The address in the redirect is this machine's too, but does not count as loopback.
#[actix_web::test]
async fn a_request_with_a_token_follows_no_redirect_to_an_unencrypted_address() {
    let target = Node::new(200, "{}");
    let location = target.url.replace("127.0.0.1", "[::ffff:127.0.0.1]");
    let server = HttpServer::new(move || {
        let location = location.clone();
        App::new().default_service(web::to(move || {
            let header = ("location", location.clone());
            std::future::ready(HttpResponse::TemporaryRedirect().insert_header(header).finish())
        }))
    });
    let server = server.workers(1).disable_signals().bind(("127.0.0.1", 0)).unwrap();
    let client = with_token(&format!("http://{}", server.addrs()[0])).unwrap();
    actix_rt::spawn(server.run());
    let error = client.send(&ApiRequest::get("/v1/ts")).await.unwrap_err().to_string();
    assert!(error.contains("is not encrypted") && target.bodies().is_empty(), "{error}");
}
