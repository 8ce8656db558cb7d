//! Tests the load generator against a small server that can be stalled.
#![allow(clippy::unwrap_used, reason = "tests panic on failure")]
use super::*;
use crate::client::Protocol;
use crate::http::Head;
use crate::options::Space;
use crate::options::Workload;
use crate::recorder::Latency;
use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::{Condvar, Mutex};
use troupe_terminal::clock::now;

const RATE: u32 = 500;
const STALL: Duration = Duration::from_millis(400);
/// How long requests flow before and after the stall.
const FLOW: Duration = Duration::from_millis(150);

/// Returns a fixed response to every request unless stalled. Its threads end with the test.
struct Server {
    address: String,
    stalled: Arc<(Mutex<bool>, Condvar)>,
}

impl Server {
    fn start(answer: &'static str) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let stalled = Arc::new((Mutex::new(false), Condvar::new()));
        let shared = Arc::clone(&stalled);
        std::thread::spawn(move || {
            for stream in listener.incoming().map_while(Result::ok) {
                let stalled = Arc::clone(&shared);
                std::thread::spawn(move || serve(stream, answer, &stalled));
            }
        });
        Self { address, stalled }
    }

    fn set_stalled(&self, stalled: bool) {
        *self.stalled.0.lock().unwrap() = stalled;
        self.stalled.1.notify_all();
    }
}

fn serve(mut stream: TcpStream, answer: &str, stalled: &(Mutex<bool>, Condvar)) {
    let (mut bytes, mut chunk) = (Vec::new(), [0; 4096]);
    while let Ok(read @ 1..) = stream.read(&mut chunk) {
        bytes.extend_from_slice(&chunk[..read]);
        let whole = Head::parse(&bytes).unwrap().filter(|head| head.total() <= bytes.len());
        if let Some(total) = whole.map(|head| head.total()) {
            bytes.drain(..total);
            drop(stalled.1.wait_while(stalled.0.lock().unwrap(), |stalled| *stalled).unwrap());
            if stream.write_all(answer.as_bytes()).is_err() {
                return;
            }
        }
    }
}

fn data() -> Arc<Data> {
    Arc::new(Data {
        keys: Keys::new("", 10),
        accounts: Accounts::new(Keys::others("", 10), Vec::new()),
        values: Values::new(1, 16),
        next_write: AtomicU64::new(1),
        origin: now(),
    })
}

/// Runs a load until `during` completes. Also returns the number of unanswered requests.
async fn run(
    server: &Server,
    plan: CellPlan,
    during: impl Future<Output = ()>,
) -> (Recorder, Books, u64) {
    let setup = LoadSetup {
        tls: None,
        protocol: Protocol::Http,
        addresses: vec![server.address.clone()],
        routes: None,
        threads: 2,
        grpc_connections: 1,
        seed: 1,
    };
    let data = data();
    let load = Load::start(&setup, plan, &data).await.unwrap();
    load.window.open(data.now());
    during.await;
    load.window.close(data.now());
    let waited = now();
    let open = || load.arrivals.as_ref().map_or(0, |arrivals| arrivals.open());
    while open() > 0 && waited.elapsed() < Duration::from_secs(5) {
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    let unanswered = open();
    let (recorder, books) = load.stop().await.unwrap();
    (recorder, books, unanswered)
}

const OK: &str = "HTTP/1.1 200 OK\r\ncontent-length: 2\r\n\r\nok";

async fn with_a_stall(rate: Option<u32>) -> Latency {
    let server = Server::start(OK);
    let stall = async {
        tokio::time::sleep(FLOW).await;
        server.set_stalled(true);
        tokio::time::sleep(STALL).await;
        server.set_stalled(false);
        tokio::time::sleep(FLOW).await;
    };
    let plan = CellPlan { workload: Workload::Put, clients: 4, rate };
    let (recorder, _, unanswered) = run(&server, plan, stall).await;
    assert_eq!((recorder.errors, unanswered), (0, 0));
    assert!(recorder.operations > 50, "{recorder:?}");
    recorder.latency()
}

/// In an open loop, 200 of 350 requests fall due during the stall. In a closed loop, the stall
/// affects only the four requests in flight.
#[tokio::test]
async fn an_open_loop_charges_a_stall_to_all_requests_that_were_due() {
    let (open, closed) = (with_a_stall(Some(RATE)).await, with_a_stall(None).await);
    let half = STALL.as_secs_f64() * 1e6 / 2.0;
    assert!(open.p95 > half, "{open:?}");
    assert!(closed.p95 < half && closed.max > half, "{closed:?}");
}

#[tokio::test]
async fn an_open_loop_keeps_its_rate() {
    let server = Server::start(OK);
    let plan = CellPlan { workload: Workload::Put, clients: 4, rate: Some(RATE) };
    let started = now();
    let pause = tokio::time::sleep(Duration::from_millis(500));
    let (recorder, mut books, _) = run(&server, plan, pause).await;
    let most = started.elapsed().as_secs_f64() * f64::from(RATE) + 1.0;
    let answered = recorder.operations as f64;
    assert!(answered > 100.0 && answered <= most, "{answered} of at most {most}");
    let allows = books.values(Space::Raw).checker();
    assert!((0..10).all(|key| !allows(key, None)), "every key has been written");
}

#[tokio::test]
async fn errors_are_counted_and_leave_writes_in_doubt() {
    let server = Server::start("HTTP/1.1 503 Busy\r\ncontent-length: 4\r\n\r\nbusy");
    let plan = CellPlan { workload: Workload::Put, clients: 2, rate: None };
    let pause = tokio::time::sleep(Duration::from_millis(200));
    let (recorder, mut books, _) = run(&server, plan, pause).await;
    assert!(recorder.errors > 0 && recorder.errors == recorder.operations, "{recorder:?}");
    assert_eq!(recorder.first_error.as_deref(), Some("HTTP status 503: busy"));
    assert_eq!(recorder.latency(), Latency::default());
    let allows = books.values(Space::Raw).checker();
    assert!((0..10).all(|key| allows(key, None)));
}

#[tokio::test]
async fn a_get_that_finds_nothing_of_the_right_length_is_an_error() {
    let server = Server::start(OK);
    let plan = CellPlan { workload: Workload::Get, clients: 1, rate: None };
    let pause = tokio::time::sleep(Duration::from_millis(200));
    let (recorder, _, _) = run(&server, plan, pause).await;
    assert!(recorder.errors > 0 && recorder.errors == recorder.operations, "{recorder:?}");
}

#[tokio::test]
async fn an_unreachable_server_is_an_error() {
    let setup = LoadSetup {
        tls: None,
        protocol: Protocol::Http,
        addresses: vec!["127.0.0.1:1".to_owned()],
        routes: None,
        threads: 1,
        grpc_connections: 1,
        seed: 1,
    };
    let plan = CellPlan { workload: Workload::Get, clients: 1, rate: None };
    let refused = Load::start(&setup, plan, &data()).await.map(drop);
    assert!(refused.is_err_and(|error| error.to_string().contains("cannot connect")));
}
