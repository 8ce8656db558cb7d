//! Tests of how much input is passed on, and how often.
use super::*;
use crate::limits::connection::{BodyWait, Connections, Phase, RequestGuard};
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

/// Reads and flushes as actix does, until the input ends. Returns the number of wakes.
async fn count_wakes(socket: &mut Socket) -> u32 {
    let mut wakes = 0;
    std::future::poll_fn(|cx| {
        wakes += 1;
        let mut bytes = [0; 4096];
        loop {
            let mut buffer = ReadBuf::new(&mut bytes);
            match Pin::new(&mut *socket).poll_read(cx, &mut buffer) {
                Poll::Ready(_) if buffer.filled().is_empty() => return Poll::Ready(wakes),
                Poll::Ready(_) => {}
                Poll::Pending => break,
            }
        }
        assert!(Pin::new(&mut *socket).poll_flush(cx).is_ready());
        Poll::Pending
    })
    .await
}

/// Sends a hundred single bytes, and returns how often the reader woke.
async fn drip(mut client: TcpStream, socket: &mut Socket) -> u32 {
    client.set_nodelay(true).unwrap();
    tokio::spawn(async move {
        for _ in 0..100 {
            client.write_all(b"\n").await.unwrap();
            sleep(Duration::from_millis(2)).await;
        }
        client.shutdown().await.unwrap();
    });
    count_wakes(socket).await
}

/// Regression: 120,000 blank lines were parsed again for each further one.
#[actix_web::test]
async fn a_dripping_head_is_read_less_and_less_often() {
    for phase in [Phase::Idle(Moment(0)), Phase::Working] {
        // The head begins before the previous request is answered.
        let (client, mut socket) = connect(&format!("{REQUEST}{}", "\n".repeat(30_000))).await;
        socket.read_exact(&mut vec![0; 30_000]).await.unwrap();
        socket.write_all(b"response").await.unwrap();
        socket.flush().await.unwrap();
        let request = RequestGuard::of(&socket.connection);
        request.enter(phase);
        let wakes = drip(client, &mut socket).await;
        assert!(wakes < 40, "{wakes} wakes while {phase:?}");
    }
}

/// Regression: each of these lines made actix parse the whole head again.
#[actix_web::test]
async fn a_head_full_of_version_strings_is_passed_on_less_and_less_often() {
    let (mut client, mut socket) =
        connect(&("\n".repeat(30_000) + &"X: HTTP/1.1\r\n".repeat(90))).await;
    client.shutdown().await.unwrap();
    let all = tokio::time::timeout(Duration::from_millis(200), count_wakes(&mut socket));
    assert!(all.await.is_err());
}

#[actix_web::test]
async fn a_body_is_read_without_pauses() {
    let (_client, mut socket) = connect("").await;
    let pauses = |socket: &mut Socket| {
        (0..100).for_each(|_| drop(socket.read(&mut [0]).now_or_never()));
        socket.pause.is_some()
    };
    assert!(pauses(&mut socket));
    let connection = socket.connection.clone();
    let awaited = BodyWait::begin(&connection, Moment(0));
    assert!(!pauses(&mut socket));
    drop(awaited);
    socket.input_bytes = MAX_HEAD_BYTES + 1;
    assert!(!pauses(&mut socket), "this one is being discarded");
}

/// Regression: bytes that arrived with a throttled request were never charged.
#[actix_web::test]
async fn input_is_charged_only_when_it_is_passed_on() {
    let (_client, mut socket) = connect(&format!("{REQUEST}{REQUEST}{:1000}", "")).await;
    socket.connection.billing.leave_seat();
    socket.connection.billing.charge_input((128 << 10) - 100, socket.connection.is_idle());
    assert_eq!(socket.read(&mut [0; 4096]).await.unwrap() / REQUEST.len(), 1);
    assert!(!socket.connection.billing.has_discarded_enough());
}

/// Regression: the second such request of a user with limits found its time already up.
#[actix_web::test]
async fn a_large_first_read_does_not_count_against_later_requests() {
    let (_client, mut socket) = connect("").await;
    tokio::time::pause();
    for _ in 0..2 {
        socket.connection.billing.leave_seat();
        socket.connection.billing.charge_input(1 << 20, socket.connection.is_idle());
        assert!(socket.read(&mut [0]).now_or_never().is_none());
        socket.connection.billing.admit(None).unwrap();
        assert!(socket.read(&mut [0]).now_or_never().is_none());
        sleep(2 * LAST_CHANCE).await;
    }
}
