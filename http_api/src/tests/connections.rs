//! Clients that hold on to connections must not lock out new ones.
use crate::server::{HttpServer, start};
use crate::tests::fake::{Fake, parts};
use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::Arc;
use std::time::Duration;
use troupe_config::{ByteSize, Config};

pub(super) const MIB: usize = 1 << 20;

/// Starts a server that is limited to two connections.
fn server(edit: impl FnOnce(&mut Config)) -> HttpServer {
    server_over_fake(edit).0
}

/// Like `server`, but also returns the fake cluster.
pub(super) fn server_over_fake(edit: impl FnOnce(&mut Config)) -> (HttpServer, Arc<Fake>) {
    let mut config = Config::default();
    (config.http.workers, config.http.max_connections) = (1, 2);
    edit(&mut config);
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let (parts, fake) = parts(config);
    (start(listener, parts).unwrap(), fake)
}

pub(super) struct Client(pub(super) TcpStream);

impl Client {
    pub(super) fn connect(server: &HttpServer) -> Self {
        Self::over(TcpStream::connect(server.address()).unwrap())
    }

    pub(super) fn over(stream: TcpStream) -> Self {
        stream.set_read_timeout(Some(Duration::from_secs(20))).unwrap();
        Self(stream)
    }

    pub(super) fn send(&mut self, head: &str) {
        self.0.write_all(format!("{head}host: localhost\r\n\r\n").as_bytes()).unwrap();
    }

    pub(super) fn read_until(&mut self, wanted: &str) -> String {
        let (mut seen, mut byte) = (String::new(), [0]);
        while !seen.ends_with(wanted) {
            assert_eq!(self.0.read(&mut byte).unwrap(), 1, "the connection closed: {seen}");
            seen.push(char::from(byte[0]));
        }
        seen
    }

    /// Stores a value of `length` bytes and waits for the response.
    fn put_in(&mut self, space: &str, length: usize) {
        self.send(&format!("PUT /v1/{space}/keys/a HTTP/1.1\r\ncontent-length: {length}\r\n"));
        self.0.write_all(&vec![b'x'; length]).unwrap();
        self.read_until("}\n");
    }

    /// Starts a PUT of `length` bytes, but sends only `sent` of them.
    pub(super) fn put(&mut self, length: usize, sent: usize) {
        self.send(&format!("PUT /v1/raw/keys/a HTTP/1.1\r\ncontent-length: {length}\r\n"));
        self.0.write_all(&vec![b'x'; sent]).unwrap();
    }

    pub(super) fn get(&mut self, path: &str) -> String {
        self.send(&format!("GET {path} HTTP/1.1\r\n"));
        self.read_until("}\n")
    }
}

pub(super) async fn until(what: &str, mut is_so: impl FnMut() -> bool) {
    for _ in 0..4000 {
        if is_so() {
            return;
        }
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    panic!("timed out waiting until {what}");
}

/// Regression test: only the first request on a connection had a header timeout.
#[actix_web::test]
async fn incomplete_headers_time_out() {
    let server = server(|config| {
        (config.http.keep_alive, config.http.header_timeout) =
            (Duration::from_millis(100), Duration::from_millis(100));
    });
    let mut client = Client::connect(&server);
    client.get("/livez");
    client.0.write_all(b"G").unwrap();
    // Either actix's timer, which responds, or ours may come first.
    let rest = std::io::read_to_string(&client.0).unwrap();
    assert!(rest.is_empty() || rest.starts_with("HTTP/1.1 408"), "{rest}");
    server.stop(true).await;
}

/// Regression test: 1,024 idle connections locked out all other clients.
#[actix_web::test]
async fn new_connections_evict_idle_ones() {
    let server = server(|_| {});
    let mut held = Vec::new();
    for _ in 0..100 {
        let mut client = Client::connect(&server);
        assert!(client.get("/v1/version").contains("200 OK"));
        client.0.write_all(b"G").unwrap();
        held.push(client);
    }
    server.stop(false).await;
}

#[actix_web::test]
async fn an_unread_response_is_charged_and_times_out() {
    let server = server(|config| {
        config.limits.body_base = Duration::from_secs(2);
        config.limits.body_min_rate = ByteSize::mib(1000);
    });
    let mut client = Client::connect(&server);
    let put = format!("PUT /v1/raw/keys/a HTTP/1.1\r\ncontent-length: {}\r\n", 6 * MIB);
    client.send(&put);
    client.0.write_all(&vec![b'x'; 6 * MIB]).unwrap();
    client.read_until("}\n");
    let body = "{\"keys\":[\"a\",\"a\",\"a\",\"a\",\"a\"]}";
    client.send(&format!("POST /v1/raw/get HTTP/1.1\r\ncontent-length: {}\r\n", body.len()));
    client.0.write_all(body.as_bytes()).unwrap();
    let admission = &server.state().admission;
    until("the response is charged", || admission.memory.bytes() > 30 * MIB as u64).await;
    until("the response is dropped", || admission.memory.bytes() == 0).await;
    let mut taken = Vec::new();
    let _ = client.0.read_to_end(&mut taken);
    assert!(taken.len() < 30 * MIB, "the whole response arrived");
    server.stop(true).await;
}

/// Starts an export too large for the socket buffers, then stops reading it.
fn export_begun(server: &HttpServer) -> Client {
    let mut client = Client::connect(server);
    for key in ["a", "b", "c", "d", "e"] {
        let put = format!("PUT /v1/raw/keys/{key} HTTP/1.1\r\ncontent-length: {}\r\n", 6 * MIB);
        client.send(&put);
        client.0.write_all(&vec![b'x'; 6 * MIB]).unwrap();
        client.read_until("}\n");
    }
    client.send("GET /v1/raw/scan HTTP/1.1\r\naccept: application/x-ndjson\r\n");
    client.read_until("{\"key\":\"a\"");
    client
}

/// Regression test: `troupe kv export | less` was disconnected after ten seconds.
#[actix_web::test]
async fn an_export_may_pause_longer_than_other_responses() {
    let server = server(|config| config.limits.body_base = Duration::from_millis(300));
    let mut client = export_begun(&server);
    let env = &server.state().parts.env;
    let late = env.now().after(Duration::from_secs(2));
    until("an ordinary response would have timed out", || env.now() > late).await;
    let mut rest = String::new();
    let mut part = vec![0; 1 << 20];
    while !rest.contains("\"done\":true") {
        let length = client.0.read(&mut part).unwrap();
        assert!(length > 0, "the export was cut off");
        rest = String::from_utf8_lossy(&part[..length]).into_owned();
    }
    server.stop(false).await;
}

#[actix_web::test]
async fn a_paused_export_times_out_or_is_evicted() {
    let bounded = server(|config| {
        config.limits.body_base = Duration::from_millis(500);
        config.limits.export_pause = Duration::from_millis(500);
    });
    let _paused = export_begun(&bounded);
    let admission = &bounded.state().admission;
    until("the export times out", || admission.memory.requests() == 0).await;
    bounded.stop(false).await;

    let crowded = server(|_| {});
    let _paused = [export_begun(&crowded), export_begun(&crowded)];
    let (admission, mut others) = (&crowded.state().admission, Vec::new());
    let gives_way = || {
        others.push(Client::connect(&crowded));
        admission.memory.requests() < 2
    };
    until("a new client evicts an export", gives_way).await;
    crowded.stop(false).await;
}

/// Regression test: eleven requests that merely declared 24 MB bodies blocked all other writes.
#[actix_web::test]
async fn content_length_alone_reserves_no_memory() {
    let server = server(|config| config.limits.in_flight_bytes = ByteSize::mib(7));
    let mut held = Client::connect(&server);
    held.send("PUT /v1/raw/keys/a HTTP/1.1\r\nexpect: 100-continue\r\ncontent-length: 6000000\r\n");
    held.read_until("100 Continue\r\n\r\n");
    let mut client = Client::connect(&server);
    client.put(2 * MIB, 2 * MIB);
    assert!(client.read_until("}\n").contains("200 OK"));
    server.stop(false).await;
}

#[actix_web::test]
async fn a_stalled_client_is_evicted_to_free_memory() {
    let server = server(|config| config.limits.in_flight_bytes = ByteSize::mib(7));
    let (admission, env) = (&server.state().admission, &server.state().parts.env);
    let mut held = Client::connect(&server);
    held.put(6 * MIB, 5 * MIB);
    until("the partial body has arrived", || admission.memory.bytes() == 5 * MIB as u64).await;
    let since = env.now();
    until("the client is overdue", || env.now().since(since) > Duration::from_millis(1100)).await;
    let mut client = Client::connect(&server);
    client.put(4 * MIB, 4 * MIB);
    assert!(client.read_until("}\n").contains("200 OK"));
    let refusal = held.read_until("}\n");
    assert!(refusal.contains("503 Service Unavailable"), "{refusal}");
    server.stop(false).await;
}

#[actix_web::test]
async fn an_unread_export_is_charged() {
    let server = server(|_| {});
    let mut client = Client::connect(&server);
    for key in ["a", "b", "c", "d"] {
        let head = format!("PUT /v1/raw/keys/{key} HTTP/1.1\r\ncontent-length: {}\r\n", 6 * MIB);
        client.send(&head);
        client.0.write_all(&vec![b'x'; 6 * MIB]).unwrap();
        client.read_until("}\n");
    }
    let admission = &server.state().admission;
    until("nothing is in flight", || admission.memory.bytes() == 0).await;
    client.send("GET /v1/raw/scan HTTP/1.1\r\naccept: application/x-ndjson\r\n");
    until("a page is charged", || admission.memory.bytes() > 6 * MIB as u64).await;
    drop(client);
    until("the memory is released", || admission.memory.bytes() == 0).await;
    server.stop(false).await;
}

/// Regression test: responses filled the socket and only its read half was shut down, so the
/// connection stayed open forever.
#[actix_web::test]
async fn an_evicted_connection_closes_despite_unread_responses() {
    let server = server(|_| {});
    let mut greedy = Client::connect(&server);
    greedy.put(60_000, 60_000);
    greedy.read_until("}\n");
    for _ in 0..1000 {
        greedy.send("GET /v1/raw/keys/a HTTP/1.1\r\n");
    }
    let mut others = Vec::new();
    let has_ended = || {
        if others.len() < 300 {
            others.push(Client::connect(&server));
            others.last_mut().unwrap().get("/livez");
        }
        greedy.0.write_all(b"G").is_err()
    };
    until("the connection is closed", has_ended).await;
    server.stop(false).await;
}

/// Regression test: each byte reset the wait, so slow bodies blocked other writes for minutes.
#[actix_web::test]
async fn a_trickling_client_is_evicted_to_free_memory() {
    let server = server(|config| config.limits.in_flight_bytes = ByteSize::mib(7));
    let (admission, env) = (&server.state().admission, &server.state().parts.env);
    let mut held = Client::connect(&server);
    held.put(6 * MIB, 5 * MIB);
    until("the partial body has arrived", || admission.memory.bytes() >= 5 * MIB as u64).await;
    let mut last = env.now();
    for _ in 0..5 {
        until("the pause is over", || env.now().since(last) > Duration::from_millis(300)).await;
        held.0.write_all(b"x").unwrap();
        last = env.now();
    }
    let mut client = Client::connect(&server);
    client.put(4 * MIB, 4 * MIB);
    assert!(client.read_until("}\n").contains("200 OK"));
    server.stop(false).await;
}

/// Regression test: eight such clients exhausted the memory for transactions for minutes.
#[actix_web::test]
async fn an_unread_transaction_result_is_evicted_to_free_memory() {
    let server = server(|_| {});
    let mut slow = Client::connect(&server);
    slow.put_in("kv", 6 * MIB);
    let get = r#"{"get":{"key":"a"}}"#;
    let body = format!(r#"{{"then":[{}]}}"#, [get; 5].join(","));
    slow.send(&format!("POST /v1/txn HTTP/1.1\r\ncontent-length: {}\r\n", body.len()));
    slow.0.write_all(body.as_bytes()).unwrap();
    slow.read_until("\"succeeded\":true");
    let (memory, env) = (&server.state().admission.memory, &server.state().parts.env);
    assert!(memory.bytes() >= 30 * MIB as u64);
    let others = memory.share();
    others.hold(server.state().parts.config.limits.in_flight_bytes.bytes() - memory.bytes());
    let since = env.now();
    until("the client is overdue", || env.now().since(since) > Duration::from_millis(1100)).await;
    let mut client = Client::connect(&server);
    client.put(4 * MIB, 4 * MIB);
    assert!(client.read_until("}\n").contains("200 OK"));
    server.stop(false).await;
}

/// Regression test: all waiting time counted against an import, however much data it had sent.
#[actix_web::test]
async fn a_long_import_is_not_evicted_first() {
    let server = server(|config| {
        config.limits.in_flight_bytes = ByteSize::mib(5);
        config.http.max_connections = 3;
    });
    let env = &server.state().parts.env;
    let (mut import, mut slow) = (Client::connect(&server), Client::connect(&server));
    import.send("POST /v1/raw/import HTTP/1.1\r\ntransfer-encoding: chunked\r\n");
    for i in 0..5 {
        let row = format!("{{\"key\":\"{i}\",\"value\":\"{}\"}}\n", "x".repeat(MIB));
        import.0.write_all(format!("{:x}\r\n{row}\r\n", row.len()).as_bytes()).unwrap();
        if i == 1 {
            slow.put(3 * MIB, 2 * MIB);
        }
        let since = env.now();
        until("the pause is over", || env.now().since(since) > Duration::from_millis(400)).await;
    }
    let mut client = Client::connect(&server);
    client.put(3 * MIB, 3 * MIB);
    assert!(client.read_until("}\n").contains("200 OK"));
    assert!(slow.read_until("}\n").contains("kept it waiting the longest"));
    import.0.write_all(b"0\r\n\r\n").unwrap();
    import.read_until("\"done\":true");
    server.stop(false).await;
}

/// Regression: responses without a body were buffered without limit, and starved other connections.
#[actix_web::test]
async fn a_client_that_pipelines_without_reading_is_stopped() {
    let server = server(|_| {});
    let mut greedy = Client::connect(&server);
    greedy.put_in("raw", 1);
    let request = "GET /v1/raw/keys/a HTTP/1.1\r\nhost: localhost\r\nif-none-match: *\r\n\r\n";
    greedy.0.write_all(request.repeat(500).as_bytes()).unwrap();
    for _ in 0..500 {
        assert!(greedy.read_until("\r\n\r\n").contains("304 Not Modified"));
    }
    greedy.0.set_write_timeout(Some(Duration::from_secs(2))).unwrap();
    let mebibyte = request.repeat(MIB / request.len());
    // More than the socket buffers hold.
    assert!((0..64).any(|_| greedy.0.write_all(mebibyte.as_bytes()).is_err()));
    assert!(Client::connect(&server).get("/livez").contains("200 OK"));
    server.stop(false).await;
}

#[actix_web::test]
async fn a_body_that_looks_like_pipelined_requests_is_read_in_full() {
    let server = server(|_| {});
    let mut client = Client::connect(&server);
    let value = "GET / HTTP/1.1\r\n".repeat(5_000);
    let rows = "{\"key\":\"log\",\"value\":\"GET / HTTP/1.1\"}\n".repeat(50_000);
    for (request, body, end) in
        [("PUT /v1/raw/keys/a", value, "}\n"), ("POST /v1/raw/import", rows, "\"rows\":50000")]
    {
        client.send(&format!("{request} HTTP/1.1\r\ncontent-length: {}\r\n", body.len()));
        client.0.write_all(body.as_bytes()).unwrap();
        assert!(client.read_until(end).contains("200 OK"));
    }
    server.stop(false).await;
}

#[actix_web::test]
async fn head_works_wherever_get_does() {
    let server = server(|_| {});
    let mut client = Client::connect(&server);
    for path in ["/livez", "/v1/kv/scan?prefix=a", "/v1/limits"] {
        client.send(&format!("HEAD {path} HTTP/1.1\r\n"));
        assert!(client.read_until("\r\n\r\n").starts_with("HTTP/1.1 200 OK"), "{path}");
    }
    server.stop(false).await;
}

#[actix_web::test]
async fn a_rejected_body_that_looks_like_pipelined_requests_is_drained() {
    let server = server(|_| {});
    let mut client = Client::connect(&server);
    let body = ("GET / HTTP/1.1\r\n".repeat(20) + &"x".repeat(MIB)).repeat(13);
    client.send(&format!("PUT /v1/raw/keys/a HTTP/1.1\r\ncontent-length: {}\r\n", body.len()));
    client.0.write_all(body.as_bytes()).unwrap();
    assert!(client.read_until("}\n").contains("TOO_LARGE"));
    server.stop(false).await;
}

/// Regression: an evicted connection stayed open for as long as it had pipelined requests, so such
/// connections could reach the limit at which the server stops accepting.
#[actix_web::test]
async fn eviction_ends_a_pipeline() {
    evict_pipeline("host: localhost\r\n\r\n").await;
    // actix ignores `Connection: close` while it is draining a chunked body. The socket splits this
    // one at its last line, so the response is ready first.
    let chunked = "transfer-encoding: chunked\r\n\r\n8\r\nHTTP/1.1\r\n0\r\n\r\n";
    evict_pipeline(&format!("host: localhost\r\n{chunked}")).await;
}

async fn evict_pipeline(rest: &str) {
    let server = server(|_| {});
    let mut greedy = Client::connect(&server);
    greedy.put_in("raw", 60_000);
    let request = format!("GET /v1/raw/keys/a HTTP/1.1\r\n{rest}");
    greedy.0.write_all(request.repeat(1000).as_bytes()).unwrap();
    let mut others = Vec::new();
    for _ in 0..200 {
        others.push(Client::connect(&server));
        others.last_mut().unwrap().get("/livez");
    }
    let mut received = Vec::new();
    let _may_be_reset = greedy.0.read_to_end(&mut received);
    assert!(received.len() < 1000 * 60_000, "every request was served");
    assert!(String::from_utf8_lossy(&received).matches("connection: close").count() <= 1);
    server.stop(false).await;
}

#[actix_web::test]
async fn a_draining_server_refuses_new_connections_and_answers_on_open_ones() {
    let server = server(|_| {});
    let mut client = Client::connect(&server);
    assert!(!client.get("/v1/version").contains("connection: close"));
    server.drain().await;
    assert!(TcpStream::connect(server.address()).is_err());
    let last = client.get("/v1/version");
    assert!(last.contains("200 OK") && last.contains("connection: close"), "{last}");
    server.stop(false).await;
}
