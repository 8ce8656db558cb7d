//! Sends damaged requests to the listener. `make fuzz` runs many more.
use super::connections::Client;
use super::fake::parts_with_sessions;
use crate::routes;
use crate::server::{HttpServer, start};
use proptest::prelude::*;
use std::io::{Read, Write};
use std::net::{Shutdown, TcpListener};
use troupe_actors::testing::{Edit, damaged};
use troupe_config::Config;

/// Turns each operation's example into a request, once with a length and once in chunks.
fn examples() -> Vec<String> {
    let example = |operation: &crate::operation::Operation| {
        let path = operation
            .curl
            .split_once("20180")?
            .1
            .split([' ', '\''])
            .next()?
            .replace("$REGION", "2");
        let body =
            operation.curl.split_once("-d '").map_or("", |(_, body)| body.trim_end_matches('\''));
        let head = format!(
            "{} {path} HTTP/1.1\r\nhost: localhost\r\nkv-timeout: 50ms\r\n",
            operation.verb.as_str()
        );
        let length = body.len();
        Some([
            format!("{head}content-length: {length}\r\n\r\n{body}"),
            format!(
                "{head}authorization: Basic x\r\ntransfer-encoding: chunked\r\n\r\n{length:x}\r\n{body}\r\n0\r\n\r\n"
            ),
        ])
    };
    let ends = |it: &&crate::operation::Operation| {
        !["stream", "watch"].contains(&it.name) && !it.curl.contains("wait=")
    };
    routes::all().into_iter().filter(ends).filter_map(example).flatten().collect()
}

/// Runs the fake's actors on a thread of their own, because the test blocks.
fn server() -> HttpServer {
    let (sender, parts) = std::sync::mpsc::channel();
    std::thread::spawn(move || {
        let system = actix_web::rt::System::new();
        sender.send(system.block_on(async { parts_with_sessions(Config::default()).0 })).unwrap();
        system.run()
    });
    start(TcpListener::bind("127.0.0.1:0").unwrap(), parts.recv().unwrap()).unwrap()
}

/// The fake PD does not answer every request. The `openapi` scenario sends those to a real one.
fn is_internal_error(response: &str) -> bool {
    response.starts_with("HTTP/1.1 500")
        && !response.contains("unexpected reply from the Placement Driver")
}

#[test]
fn fuzz_the_http_listener() {
    let server = server();
    server.state().parts.access.advance(std::sync::Arc::default());
    proptest!(|(valid in prop::sample::select(examples()), edits in prop::collection::vec(any::<Edit>(), 1..4))| {
        let (mut client, mut response) = (Client::connect(&server), Vec::new());
        // The node may close the connection at any point, but must not leave it open.
        let _ = client.0.write_all(&damaged(valid.as_bytes(), &edits)).and_then(|()| client.0.shutdown(Shutdown::Write));
        let ended = client.0.read_to_end(&mut response).map_err(|error| error.kind());
        prop_assert!(matches!(ended, Ok(_) | Err(std::io::ErrorKind::ConnectionReset)), "{ended:?}");
        prop_assert!(!is_internal_error(&String::from_utf8_lossy(&response)), "{}", response.escape_ascii());
        let mut probe = Client::connect(&server);
        probe.send("GET /livez HTTP/1.1\r\n");
        let answer = probe.read_until("}\n");
        prop_assert!(answer.starts_with("HTTP/1.1 200"));
    });
    actix_web::rt::System::new().block_on(server.stop(false));
}
