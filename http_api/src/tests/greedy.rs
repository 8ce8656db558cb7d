//! A client that takes every resource it can must not starve the others.
use super::connections::{Client, MIB, server_over_fake, until};
use super::fake::Fake;
use super::txn_codes::put_of;
use crate::server::HttpServer;
use std::io::{Read, Write};
use std::sync::atomic::Ordering;
use tokio::net::TcpSocket;
use troupe_config::ByteSize;
use troupe_types::error::BusyReason;
use troupe_types::key::txn_key;
use troupe_types::txn::{Prewrite, TxnCommand};
use troupe_types::{RegionError, Timestamp};

/// Maximum number of busy connections for one client: two regular and four spare.
const MAX_PER_CLIENT: usize = 6;

/// Sends a transaction that blocks on a lock. Its body is padded with `spaces` leading spaces.
fn wait_for_lock(server: &HttpServer, fake: &Fake, spaces: usize) -> Client {
    let prewrite = put_of(&txn_key(0, b"locked"), Timestamp(1));
    let lock = Prewrite { lock_ttl_ms: 1 << 44, try_one_pc: false, ..prewrite };
    fake.store.execute(&TxnCommand::Prewrite(lock)).unwrap();
    let steps = r#"{"lock_wait":"50s","then":[{"put":{"key":"locked","value":"1"}}]}"#;
    let body = " ".repeat(spaces) + steps;
    let mut client = Client::connect(server);
    client
        .send(&format!("POST /v1/txn?timeout=50s HTTP/1.1\r\ncontent-length: {}\r\n", body.len()));
    client.0.write_all(body.as_bytes()).unwrap();
    client
}

/// Waits until the requests arrive. Until then, their connections are idle and could be evicted.
async fn wait_until_in_flight(server: &HttpServer, requests: usize) {
    let admission = &server.state().admission;
    until("all requests have arrived", || admission.memory.requests() == requests as u64).await;
}

#[actix_web::test]
async fn one_busy_client_cannot_lock_out_others_or_probes() {
    let (server, fake) = server_over_fake(|_| {});
    let mut waiting = Vec::new();
    for _ in 0..MAX_PER_CLIENT {
        waiting.push(wait_for_lock(&server, &fake, 0));
        wait_until_in_flight(&server, waiting.len()).await;
    }
    assert!(Client::connect(&server).get("/livez").contains("200 OK"));
    let mut refused = Client::connect(&server);
    assert!(refused.get("/v1/version").contains("503 Service Unavailable"));
    refused.0.read_to_end(&mut Vec::new()).unwrap();

    let socket = TcpSocket::new_v4().unwrap();
    socket.bind("127.0.0.2:0".parse().unwrap()).unwrap();
    let other = socket.connect(server.address()).await.unwrap().into_std().unwrap();
    other.set_nonblocking(false).unwrap();
    assert!(Client::over(other).get("/v1/version").contains("200 OK"));
    server.stop(false).await;
}

/// Regression test: a connection that was evicted before its request was read was served without a
/// slot. After 64 of them, the node accepted no connections, not even for probes.
#[actix_web::test]
async fn a_burst_of_connections_gets_no_more_than_its_slots() {
    const BURST: usize = 30;
    let (server, fake) = server_over_fake(|_| {});
    let memory = &server.state().admission.memory;
    // Block the only worker, so that it finds the whole burst at once.
    let (block, mut blocked) = (fake.gc.lock().unwrap(), Client::connect(&server));
    blocked.send("GET /v1/gc HTTP/1.1\r\n");
    let waits = (0..4000).take_while(|_| memory.requests() == 0);
    waits.for_each(|_| std::thread::sleep(std::time::Duration::from_millis(5)));
    let burst: Vec<Client> = (0..BURST).map(|_| wait_for_lock(&server, &fake, 0)).collect();
    drop(block);
    blocked.read_until("}\n");
    burst.iter().for_each(|client| client.0.set_nonblocking(true).unwrap());
    let is_rejected = |client: &&Client| {
        let mut start = [0; 12];
        client.0.peek(&mut start).is_ok() && start == *b"HTTP/1.1 503"
    };
    let rejected = || burst.iter().filter(is_rejected).count();
    until("the surplus is rejected", || rejected() >= BURST - MAX_PER_CLIENT).await;
    server.stop(false).await;
}

/// Each uses little memory, so only the request limit bounds their total.
#[actix_web::test]
async fn lock_waiters_count_towards_the_request_limit() {
    let (server, fake) = server_over_fake(|config| config.limits.in_flight_requests = 3);
    let mut waiting = Vec::new();
    for _ in 0..3 {
        waiting.push(wait_for_lock(&server, &fake, 0));
        wait_until_in_flight(&server, waiting.len()).await;
    }
    until("all three hit the lock", || fake.writes.load(Ordering::Relaxed) >= 3).await;
    let steps = r#"{"then":[{"put":{"key":"free","value":"1"}}]}"#;
    let small = || {
        let mut other = Client::connect(&server);
        other.send(&format!("POST /v1/txn HTTP/1.1\r\ncontent-length: {}\r\n", steps.len()));
        other.0.write_all(steps.as_bytes()).unwrap();
        other.read_until("}\n")
    };
    let refused = small();
    assert!(refused.contains("503 Service Unavailable"), "{refused}");
    assert!(refused.contains("its limit of 3 requests in progress"), "{refused}");
    let keys = vec![txn_key(0, b"locked")];
    fake.store.execute(&TxnCommand::Rollback { keys, start_ts: Timestamp(1) }).unwrap();
    assert!(waiting[0].read_until("}\n").contains("200 OK"));
    until("the waiters finish", || small().contains("200 OK")).await;
    server.stop(false).await;
}

/// Regression test: 2,048 such connections locked out all other clients, ten seconds at a time.
#[actix_web::test]
async fn a_client_that_does_not_send_its_body_loses_its_connection_to_others() {
    let (server, _fake) = server_over_fake(|_| {});
    let mut waiting = Vec::new();
    for _ in 0..MAX_PER_CLIENT {
        let mut client = Client::connect(&server);
        client.put(1, 0);
        waiting.push(client);
        wait_until_in_flight(&server, waiting.len()).await;
    }
    let get_in = || Client::connect(&server).get("/v1/version").contains("200 OK");
    until("a new client gets in", get_in).await;
    let mut refused = None;
    let is_answered = || {
        refused = waiting.iter().position(|client| {
            client.0.set_nonblocking(true).unwrap();
            client.0.peek(&mut [0]).is_ok()
        });
        refused.is_some()
    };
    until("a stalled client is rejected", is_answered).await;
    let refused = &mut waiting[refused.unwrap()];
    refused.0.set_nonblocking(false).unwrap();
    let refusal = refused.read_until("}\n");
    assert!(refusal.contains("503 Service Unavailable"), "{refusal}");
    assert!(refusal.contains("another client needed the connection"), "{refusal}");
    server.stop(false).await;
}

/// Regression test: sixteen such requests stopped other clients from sending bodies for a minute.
#[actix_web::test]
async fn a_decoded_body_is_charged_at_its_decoded_size() {
    let (server, fake) =
        server_over_fake(|config| config.limits.in_flight_bytes = ByteSize::mib(7));
    let _waiting = wait_for_lock(&server, &fake, 6 * MIB);
    until("the request hits the lock", || fake.writes.load(Ordering::Relaxed) > 0).await;
    assert!(server.state().admission.memory.bytes() < 1000);
    let mut client = Client::connect(&server);
    client.put(4 * MIB, 4 * MIB);
    assert!(client.read_until("}\n").contains("200 OK"));
    server.stop(false).await;
}

#[actix_web::test]
async fn a_small_body_bypasses_the_memory_limit() {
    let (server, _fake) =
        server_over_fake(|config| config.limits.in_flight_bytes = ByteSize::mib(7));
    let admission = &server.state().admission;
    let large = admission.admit().unwrap();
    large.resize(7 * MIB as u64).unwrap();
    let mut client = Client::connect(&server);
    client.put(60_000, 60_000);
    assert!(client.read_until("}\n").contains("200 OK"));
    client.put(70_000, 70_000);
    assert!(client.read_until("}\n").contains("503 Service Unavailable"));
    server.stop(false).await;
}

/// Regression test: a partial line was charged as 1 MiB, although a line can reach 13 MiB.
#[actix_web::test]
async fn a_partial_import_line_is_charged() {
    let (server, _fake) = server_over_fake(|_| {});
    let mut import = Client::connect(&server);
    import.send("POST /v1/raw/import HTTP/1.1\r\ncontent-length: 100000000\r\n");
    import.0.write_all(&vec![b'x'; 12 * MIB]).unwrap();
    let memory = &server.state().admission.memory;
    until("the whole line is charged", || memory.bytes() >= 12 * MIB as u64).await;
    drop(import);
    until("the memory is released", || memory.bytes() == 0).await;
    server.stop(false).await;
}

/// Regression test: each of an import's transactions counted as a separate request.
#[actix_web::test]
async fn an_import_is_one_request_and_its_rows_are_charged() {
    let (server, fake) = server_over_fake(|_| {});
    *fake.instead_of_txn.lock().unwrap() = Some(Box::new(|_, command| match command {
        TxnCommand::Prewrite(_) => {
            let what = BusyReason::Mailbox;
            Some(Err(RegionError::ServerIsBusy { what, backoff_ms: 100 }))
        }
        _ => None,
    }));
    let mut import = Client::connect(&server);
    import.send("POST /v1/kv/import?timeout=50s HTTP/1.1\r\ncontent-length: 100000000\r\n");
    for i in 0..4 {
        let row = format!("{{\"key\":\"{i}\",\"value\":\"{}\"}}\n", "x".repeat(MIB));
        import.0.write_all(row.as_bytes()).unwrap();
    }
    let memory = &server.state().admission.memory;
    until("all rows are charged", || memory.bytes() >= 4 * MIB as u64).await;
    assert_eq!(memory.requests(), 1);
    server.stop(false).await;
}

/// Regression test: a control character takes six bytes in JSON, which were never reserved.
#[actix_web::test]
async fn a_response_much_larger_than_its_value_needs_more_memory() {
    let (server, _fake) = server_over_fake(|_| {});
    let admission = &server.state().admission;
    let mut client = Client::connect(&server);
    client.send(&format!("PUT /v1/raw/keys/a HTTP/1.1\r\ncontent-length: {MIB}\r\n"));
    client.0.write_all(&vec![1; MIB]).unwrap();
    client.read_until("}\n");
    let others = admission.memory.share();
    let max = server.state().parts.config.limits.in_flight_bytes.bytes();
    others.resize(max - 3 * MIB as u64 / 2).unwrap();
    assert!(client.get("/v1/raw/keys/a?enc=utf8").contains("503 Service Unavailable"));
    drop(others);
    assert!(client.get("/v1/raw/keys/a?enc=utf8").contains("200 OK"));
    server.stop(false).await;
}

/// The read has reserved memory for its value, but hex encoding needs twice as much.
#[actix_web::test]
async fn a_read_that_reserved_its_memory_succeeds() {
    let (server, _fake) = server_over_fake(|_| {});
    let admission = &server.state().admission;
    let mut client = Client::connect(&server);
    client.put(MIB, MIB);
    client.read_until("}\n");
    let others = admission.memory.share();
    let max = server.state().parts.config.limits.in_flight_bytes.bytes();
    others.resize(max - 3 * MIB as u64 / 2).unwrap();
    client.send("GET /v1/raw/keys/a?enc=hex HTTP/1.1\r\n");
    let status = client.read_until("\r\n");
    assert!(status.contains("200 OK"), "{status}");
    server.stop(false).await;
}

/// Regression: actix kept every chunk extension of a queued request in memory.
#[actix_web::test]
async fn little_input_is_read_while_an_earlier_request_waits() {
    let (server, fake) = server_over_fake(|_| {});
    let mut client = wait_for_lock(&server, &fake, 0);
    client.send("PUT /v1/raw/keys/a HTTP/1.1\r\ntransfer-encoding: chunked\r\n");
    client.0.set_write_timeout(Some(std::time::Duration::from_secs(1))).unwrap();
    let chunk = format!("1;{}\r\na\r\n", "x".repeat(16_000));
    // More than the socket buffers hold.
    assert!((0..4_000).any(|_| client.0.write_all(chunk.as_bytes()).is_err()));
    server.stop(false).await;
}

/// Regression: actix took the method of the last request it had decoded for that of the response, so
/// a pipelined HEAD removed another response's body, or got one itself.
#[actix_web::test]
async fn a_pipelined_head_does_not_affect_the_response_before_it() {
    let (server, fake) = server_over_fake(|_| {});
    let mut client = wait_for_lock(&server, &fake, 0);
    client.send("HEAD /livez HTTP/1.1\r\n");
    until("the write retries", || fake.writes.load(Ordering::Relaxed) >= 8).await;
    let keys = vec![txn_key(0, b"locked")];
    fake.store.execute(&TxnCommand::Rollback { keys, start_ts: Timestamp(1) }).unwrap();
    client.read_until("200 OK");
    assert!(client.read_until("200 OK").contains("\"succeeded\":true"));
    server.stop(false).await;
}
