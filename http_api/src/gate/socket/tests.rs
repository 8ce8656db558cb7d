//! Tests of how many pipelined requests are passed on.
use super::*;
use crate::gate::connection::Connections;
use crate::tests::fake::parts;
use futures::FutureExt;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpListener;
use tokio::net::TcpStream;
use troupe_config::Config;
use troupe_types::Moment;

const REQUEST: &str = "GET / HTTP/1.1\r\n\r\n";

#[test]
fn a_request_counts_once_wherever_it_is_split() {
    for at in 0..REQUEST.len() {
        let (first, second) = REQUEST.as_bytes().split_at(at);
        let mut credit = Credit::FULL;
        assert_eq!(credit.spend(first) + credit.spend(second), REQUEST.len());
        assert_eq!(credit.requests, 0, "split at {at}");
    }
}

/// Returns a client that has sent `input`, and the server's end of its connection.
async fn connect(input: &str) -> (TcpStream, Socket) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let mut client = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
    client.write_all(input.as_bytes()).await.unwrap();
    let (stream, _) = listener.accept().await.unwrap();
    let connections = Connections::new(&Config::default().http, parts(Config::default()).0.env);
    let connection = connections.add(&stream).unwrap();
    (client, Socket::new(stream.into(), connection))
}

/// Regression: sixty connections with 4,800 pipelined requests each took 2 GB.
#[actix_web::test]
async fn pipelined_requests_are_passed_on_one_at_a_time() {
    let (_client, mut socket) = connect(&REQUEST.repeat(100)).await;
    let mut buffer = [0; 4096];
    for _ in 0..3 {
        assert_eq!(socket.read(&mut buffer).await.unwrap() / REQUEST.len(), 1);
        assert!(socket.read(&mut buffer).now_or_never().is_none());
        socket.flush().await.unwrap();
    }
}

/// Regression: the end of each unread body was passed on together with the next request, so actix
/// never closed the connection.
#[actix_web::test]
async fn an_evicted_connection_stops_before_the_next_request() {
    let (mut client, mut socket) = connect(REQUEST).await;
    let mut buffer = [0; 4096];
    assert_eq!(socket.read(&mut buffer).await.unwrap(), REQUEST.len());
    client.write_all(format!("end of body {REQUEST}").as_bytes()).await.unwrap();
    socket.stream.socket().peek(&mut buffer).await.unwrap();
    socket.connection.evict_if_waiting(Moment::NEVER, Moment::NEVER).unwrap();
    socket.write_all(b"response").await.unwrap();
    socket.flush().await.unwrap();
    let length = socket.read(&mut buffer).await.unwrap();
    assert_eq!(&buffer[..length], b"end of body GET / ");
}

/// Regression: 120,000 blank lines were parsed again for each further one.
#[actix_web::test]
async fn a_dripping_head_is_read_less_and_less_often() {
    let (mut client, mut socket) = connect("").await;
    client.set_nodelay(true).unwrap();
    let drip = async {
        for _ in 0..100 {
            client.write_all(b"\n").await.unwrap();
            sleep(Duration::from_millis(2)).await;
        }
        client.shutdown().await.unwrap();
    };
    let count_reads = async {
        let mut reads = 0;
        while socket.read(&mut [0; 4096]).await.unwrap() > 0 {
            reads += 1;
        }
        reads
    };
    let ((), reads) = tokio::join!(drip, count_reads);
    assert!(reads < 25, "{reads} reads");
}

#[actix_web::test]
async fn a_discarded_body_is_read_without_pauses() {
    let (_client, mut socket) = connect("").await;
    socket.note_read(MAX_HEAD_BYTES);
    (0..100).for_each(|_| socket.note_read(1400));
    assert!(socket.pause.is_none());
}

/// Regression: the second such request of a user with limits found its time already up.
#[actix_web::test]
async fn a_large_first_read_does_not_count_against_later_requests() {
    let (_client, mut socket) = connect("").await;
    tokio::time::pause();
    for _ in 0..2 {
        socket.connection.leave_seat();
        socket.connection.charge_input(1 << 20);
        assert!(socket.read(&mut [0]).now_or_never().is_none());
        socket.connection.admit(None).unwrap();
        assert!(socket.read(&mut [0]).now_or_never().is_none());
        sleep(2 * LAST_CHANCE).await;
    }
}
