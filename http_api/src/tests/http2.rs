//! The JSON API over HTTP/2, on real sockets.
use super::access::{Gateway, on};
use super::connections::{MIB, server_over_fake, until};
use super::fake::parts;
use crate::server::{HttpServer, start};
use bytes::Bytes;
use futures::future::join_all;
use h2::SendStream;
use h2::client::{ResponseFuture, SendRequest};
use serde_json::{Value, json};
use std::time::Duration;
use tempfile::TempDir;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::task::JoinHandle;
use tokio::time::{Instant, timeout};
use troupe_actors::testing::Authority;
use troupe_actors::transport::tls::{Stream, client_config};
use troupe_config::{ByteSize, Config};

const LONG: Duration = Duration::from_secs(300);
const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0";
/// A frame of an unknown type, which a server must ignore.
const PADDING: &[u8] = b"\0\0\x08\xfa\0\0\0\0\0ignored!";

fn server(edit: impl FnOnce(&mut Config)) -> HttpServer {
    let roomy = |config: &mut Config| {
        config.http.max_connections = 128;
        // No test may pass only because its connection has been idle.
        (config.http.keep_alive, config.http.header_timeout) = (LONG, LONG);
        edit(config);
    };
    server_over_fake(roomy).0
}

struct Client {
    requests: SendRequest<Bytes>,
    /// Ends with the connection.
    connection: JoinHandle<Result<(), h2::Error>>,
    token: Option<String>,
}

impl Client {
    async fn connect(server: &HttpServer) -> Self {
        Self::over(TcpStream::connect(server.address()).await.unwrap()).await
    }

    /// A response can exceed its stream's window, but not the connection's.
    async fn over(io: impl AsyncRead + AsyncWrite + Send + Unpin + 'static) -> Self {
        let mut builder = h2::client::Builder::new();
        builder.initial_connection_window_size(1 << 30).initial_max_send_streams(100);
        Self::with(&builder, io).await
    }

    async fn with(
        builder: &h2::client::Builder,
        io: impl AsyncRead + AsyncWrite + Send + Unpin + 'static,
    ) -> Self {
        let (requests, connection) = builder.handshake(io).await.unwrap();
        Self { requests, connection: tokio::spawn(connection), token: None }
    }

    /// `line` is the method and the path.
    async fn open(&self, line: &str, has_body: bool) -> (ResponseFuture, SendStream<Bytes>) {
        let (method, path) = line.split_once(' ').unwrap();
        let mut head =
            http::Request::builder().method(method).uri(format!("http://localhost{path}"));
        if let Some(token) = &self.token {
            head = head.header("authorization", format!("Bearer {token}"));
        }
        let mut requests = self.requests.clone().ready().await.unwrap();
        requests.send_request(head.body(()).unwrap(), !has_body).unwrap()
    }

    async fn send(&self, line: &str, body: impl Into<Bytes>) -> http::Response<Vec<u8>> {
        let body = body.into();
        let (response, mut stream) = self.open(line, !body.is_empty()).await;
        if !body.is_empty() {
            stream.send_data(body, true).unwrap();
        }
        read(response).await.unwrap()
    }

    /// Connects a client that takes only a few bytes of each response at a time.
    async fn stalled(server: &HttpServer) -> Self {
        let socket = TcpStream::connect(server.address()).await.unwrap();
        Self::with(h2::client::Builder::new().initial_window_size(8), socket).await
    }

    async fn until_closed(&self) {
        until("the connection is closed", || self.connection.is_finished()).await;
    }
}

async fn read(response: ResponseFuture) -> Result<http::Response<Vec<u8>>, h2::Error> {
    let ((head, mut body), mut whole) = (response.await?.into_parts(), Vec::new());
    while let Some(data) = body.data().await.transpose()? {
        body.flow_control().release_capacity(data.len())?;
        whole.extend(data);
    }
    Ok(http::Response::from_parts(head, whole))
}

async fn connect_raw(server: &HttpServer) -> TcpStream {
    let mut socket = TcpStream::connect(server.address()).await.unwrap();
    socket.write_all(PREFACE).await.unwrap();
    socket
}

fn json_of(response: &http::Response<Vec<u8>>) -> Value {
    serde_json::from_slice(response.body()).unwrap()
}

/// Starts a server with TLS. Its certificate, which is in the directory, also serves as a client's.
fn server_with_tls() -> (HttpServer, TempDir) {
    let (mut config, folder) = (Config::default(), tempfile::tempdir().unwrap());
    (config.http.keep_alive, config.http.header_timeout) = (LONG, LONG);
    let mut parts = parts(config).0;
    parts.tls = Some(Authority::new("test").node(folder.path(), &["localhost"]));
    (start(std::net::TcpListener::bind("127.0.0.1:0").unwrap(), parts).unwrap(), folder)
}

async fn connect_tls((server, folder): &(HttpServer, TempDir), protocols: &[&str]) -> Stream {
    let mut config = client_config(folder.path()).unwrap();
    config.alpn_protocols = protocols.iter().map(|it| it.as_bytes().to_vec()).collect();
    let socket = TcpStream::connect(server.address()).await.unwrap();
    Stream::connect(config.into(), socket, "localhost:1").await.unwrap()
}

#[actix_web::test]
async fn values_of_any_size_can_be_written_and_read() {
    let server = server(|_| {});
    let client = Client::connect(&server).await;
    for length in [1, 70_000, 3 * MIB] {
        let value = Vec::from_iter((0..length).map(|i| (i % 251) as u8));
        assert_eq!(client.send("PUT /v1/raw/keys/a", value.clone()).await.status(), 200);
        assert!(*client.send("GET /v1/raw/keys/a?raw", "").await.body() == value);
        let head = client.send("HEAD /v1/raw/keys/a?raw", "").await;
        assert_eq!(head.headers()["content-length"], length.to_string());
        assert!(head.body().is_empty() && head.headers().contains_key("date"));
    }
    assert_eq!(json_of(&client.send("GET /v1/raw/keys/b", "").await)["code"], "KEY_NOT_FOUND");
    assert_eq!(
        json_of(&client.send("DELETE /v1/raw/keys/a", "[1]").await)["code"],
        "BAD_PARAMETER"
    );
    server.stop(true).await;
}

/// Regression: actix reused the head of the HTTP/1.0 response, which closed the connection.
#[actix_web::test]
async fn an_http_1_0_request_closes_no_other_connection() {
    let server = server(|_| {});
    let mut old = TcpStream::connect(server.address()).await.unwrap();
    old.write_all(b"GET /livez HTTP/1.0\r\nhost: localhost\r\n\r\n").await.unwrap();
    old.read_to_end(&mut Vec::new()).await.unwrap();
    let client = Client::connect(&server).await;
    for _ in 0..3 {
        assert_eq!(client.send("GET /livez", "").await.status(), 200);
    }
    server.stop(true).await;
}

#[actix_web::test]
async fn a_slow_request_holds_up_no_others() {
    let server = server(|_| {});
    let client = Client::connect(&server).await;
    let (slow, mut body) = client.open("PUT /v1/raw/keys/slow", true).await;
    let put = async |i| client.send(&format!("PUT /v1/raw/keys/{i}"), "v").await.status();
    assert!(join_all((0..300).map(put)).await.iter().all(|status| *status == 200));
    body.send_data("late".into(), true).unwrap();
    assert_eq!(read(slow).await.unwrap().status(), 200);
    server.stop(true).await;
}

#[actix_web::test]
async fn a_body_that_is_cut_short_is_not_stored() {
    let server = server(|_| {});
    let (client, memory) = (Client::connect(&server).await, &server.state().admission.memory);
    for reason in [h2::Reason::CANCEL, h2::Reason::NO_ERROR] {
        let (_response, mut body) = client.open("PUT /v1/raw/keys/a", true).await;
        body.send_data("half".into(), false).unwrap();
        until("the request has begun", || memory.requests() == 1).await;
        body.send_reset(reason);
        until("the request has ended", || memory.requests() == 0).await;
        assert_eq!(client.send("GET /v1/raw/keys/a", "").await.status(), 404);
    }
    server.stop(true).await;
}

#[actix_web::test]
async fn the_authority_must_be_an_allowed_host() {
    let server = server(|_| {});
    let mut requests = Client::connect(&server).await.requests.ready().await.unwrap();
    let head = http::Request::get("http://rebound.example/v1/version").header("host", "localhost");
    let response = requests.send_request(head.body(()).unwrap(), true).unwrap().0;
    assert_eq!(json_of(&read(response).await.unwrap())["code"], "BAD_HOST");
    server.stop(true).await;
}

#[actix_web::test]
async fn an_unread_response_is_charged_and_closes_its_connection() {
    let server = server(|config| {
        config.limits.body_base = Duration::from_secs(2);
        config.limits.body_min_rate = ByteSize::mib(1000);
    });
    let (client, memory) = (Client::connect(&server).await, &server.state().admission.memory);
    Gateway::of(server.state().clone())
        .await
        .ok("", "PUT /v1/raw/keys/a", "x".repeat(2 * MIB))
        .await;
    let _unread = client.open("GET /v1/raw/keys/a?raw", false).await.0.await.unwrap();
    assert!(memory.bytes() >= 2 * MIB as u64);
    client.until_closed().await;
    until("the response is dropped", || memory.bytes() == 0).await;
    server.stop(true).await;
}

#[actix_web::test]
async fn small_unread_responses_keep_their_slots_until_they_are_evicted() {
    let server = server(|config| config.http.max_connections = 4);
    let (stalled, began) = (Client::stalled(&server).await, Instant::now());
    let mut unread = Vec::new();
    for _ in 0..4 {
        unread.push(stalled.open("GET /v1/version", false).await.0.await.unwrap());
    }
    while Client::connect(&server).await.send("GET /v1/version", "").await.status() != 200 {
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    stalled.until_closed().await;
    // Eviction is possible after one second, and the responses would time out after ten.
    assert!((1..10).contains(&began.elapsed().as_secs()), "{:?}", began.elapsed());
    server.stop(true).await;
}

#[actix_web::test]
async fn a_connection_with_unsent_data_is_not_idle() {
    let server = server(|config| config.http.keep_alive = Duration::ZERO);
    let (slow, mut silent) = (Client::stalled(&server).await, connect_raw(&server).await);
    let response = slow.open("GET /v1/version", false).await.0;
    // A request for `/` that never reads or acknowledges anything else.
    silent.write_all(b"\0\0\x03\x01\x05\0\0\0\x01\x82\x86\x84").await.unwrap();
    let closed = timeout(Duration::from_secs(20), silent.read_to_end(&mut Vec::new())).await;
    assert!(closed.is_ok(), "the idle connection is still open");
    assert_eq!(json_of(&read(response).await.unwrap())["version"], env!("CARGO_PKG_VERSION"));
    slow.until_closed().await;
    server.stop(true).await;
}

#[actix_web::test]
async fn only_users_without_limits_are_served() {
    let server = server(|_| {});
    let (gateway, mut limited) = (Gateway::of(server.state().clone()).await, on("", "write"));
    limited["limits"] = json!({ "requests_per_second": 100 });
    let mut client = Client::connect(&server).await;
    let free = Some(gateway.user("bob", on("", "write")).await);
    for (token, code) in [
        (gateway.user("ann", limited).await, "FORBIDDEN"),
        ("troupe_guess".into(), "UNAUTHENTICATED"),
    ] {
        client.token = free.clone();
        let (running, mut body) = client.open("PUT /v1/kv/keys/a", true).await;
        client.token = Some(token);
        assert_eq!(json_of(&client.send("PUT /v1/kv/keys/b", vec![0; MIB]).await)["code"], code);
        body.send_data("v".into(), true).unwrap();
        assert_eq!(read(running).await.unwrap().status(), 200);
        client.until_closed().await;
        client = Client::connect(&server).await;
    }
    assert_eq!(client.send("GET /v1/kv/keys/b", "").await.status(), 404);
    server.stop(false).await;
}

/// Regression: the connection counted as busy until its refusal had been read.
#[actix_web::test]
async fn an_unread_refusal_keeps_its_connection_only_briefly() {
    let server = server(|_| {});
    let stranger = Client { token: Some("troupe_guess".into()), ..Client::stalled(&server).await };
    let (began, refusal) = (Instant::now(), stranger.open("GET /v1/version", false).await.0);
    let _unread = refusal.await.unwrap();
    stranger.until_closed().await;
    assert!(began.elapsed() < Duration::from_secs(10), "the refusal has timed out instead");
    server.stop(false).await;
}

/// Regression: `h2` closed a connection with about 4,500 small frames that had not been read yet.
#[actix_web::test]
async fn a_body_may_arrive_in_many_small_frames() {
    let server = server(|_| {});
    let mut socket = connect_raw(&server).await;
    // A PUT to localhost, then one byte in each frame. The last frame ends the stream.
    let mut frames =
        b"\0\0\x21\x01\x04\0\0\0\x01\x02\x03PUT\x86\x01\x09localhost\x04\x0e/v1/raw/keys/a"
            .to_vec();
    frames.extend(b"\0\0\x01\0\0\0\0\0\x01x".repeat(20_000));
    frames.extend(b"\0\0\0\0\x01\0\0\0\x01");
    socket.write_all(&frames).await.unwrap();
    let mut seen = Vec::new();
    while !seen.ends_with(b"}\n") {
        seen.push(socket.read_u8().await.unwrap());
    }
    let stored = Client::connect(&server).await.send("GET /v1/raw/keys/a?raw", "").await;
    assert_eq!(stored.body().len(), 20_000);
    server.stop(false).await;
}

#[actix_web::test]
async fn a_stranger_cannot_send_endless_frames() {
    let tls = server_with_tls();
    let mut socket = connect_tls(&tls, &["h2"]).await;
    socket.write_all(PREFACE).await.unwrap();
    let (padding, mut sent) = (PADDING.repeat(MIB / PADDING.len()), 0);
    while socket.write_all(&padding).await.is_ok() {
        sent += 1;
        // The system's buffers take a few.
        assert!(sent < 16, "the node has read {sent} MiB");
    }
    tls.0.stop(false).await;
}

#[actix_web::test]
async fn a_stopping_server_finishes_its_requests() {
    let server = server(|_| {});
    let client = Client::connect(&server).await;
    let (response, mut body) = client.open("PUT /v1/raw/keys/a", true).await;
    until("the request has begun", || server.state().admission.memory.requests() == 1).await;
    let finish = async {
        while client.requests.clone().ready().await.is_ok() {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
        body.send_data("v".into(), true).unwrap();
        read(response).await.unwrap().status()
    };
    assert_eq!(tokio::join!(server.stop(true), finish).1, 200);
}

#[actix_web::test]
async fn with_tls_a_client_must_ask_for_http2_and_keeps_its_identity() {
    let tls = server_with_tls();
    let both = connect_tls(&tls, &["h2", "http/1.1"]).await;
    assert_eq!(both.negotiated_protocol(), Some(&b"http/1.1"[..]));
    let client = Client::over(connect_tls(&tls, &["h2"]).await).await;
    // This needs the certificate, and exceeds a stranger's limit on input.
    let response = client.send("PUT /v1/raw/keys/a", vec![b'x'; MIB]).await;
    assert_eq!(response.status(), 200, "{}", json_of(&response));
    tls.0.stop(false).await;
}

#[actix_web::test]
async fn a_take_stops_waiting_when_its_stream_is_reset() {
    let server = server(|_| {});
    let places = || server.state().waiting_takes.available_permits();
    let (client, all) = (Client::connect(&server).await, places());
    let (_response, mut stream) = client.open("POST /v1/kv/take?wait=1m", true).await;
    stream.send_data(r#"{"prefix":"jobs/"}"#.into(), true).unwrap();
    until("it waits", || places() < all).await;
    stream.send_reset(h2::Reason::CANCEL);
    until("it has left", || places() == all).await;
    server.stop(false).await;
}
