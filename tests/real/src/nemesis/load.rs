//! Clients that keep all nodes under continuous load and record the history.
//!
//! The history is split into *windows*, each with its own keys, to keep the number of operations
//! per key small enough to check. Once a window closes, its keys are never written again.
use super::api::{Api, Call, Freshness};
use super::text::large;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::task::JoinHandle;
use troupe_actors::runtime::env::{Rng, Rngs};
use troupe_tests::workload::{Generator, History, Op, Outcome, Record};

/// Number of client keys per window.
pub const KEYS: u32 = 24;
/// Number of keys used to probe every Region's availability. Numbered after the client keys.
pub const PROBES: u32 = 8;
const CLIENTS_PER_NODE: usize = 8;
/// Client number for probes, bursts and final reads.
pub const PROBER: u32 = 1_000;
/// One in this many client writes uses a large value. The next write to the key replaces it, so
/// the data set stays small.
const LARGE_VALUE_ONE_IN: u64 = 150;
/// Size range of large values.
const LARGE_KIB: (u64, u64) = (200, 2_000);

/// Operations on one set of keys.
pub struct Window {
    /// Zero-based window index.
    pub number: u32,
    history: Mutex<History>,
    in_flight: AtomicUsize,
}

impl Window {
    fn new(number: u32) -> Arc<Self> {
        Arc::new(Self { number, history: Mutex::default(), in_flight: AtomicUsize::new(0) })
    }

    /// Returns all operations recorded so far.
    #[must_use]
    pub fn records(&self) -> Vec<Record> {
        self.history.lock().unwrap().records().to_vec()
    }

    /// Returns the number of recorded operations.
    #[must_use]
    pub fn len(&self) -> usize {
        self.history.lock().unwrap().records().len()
    }

    /// Returns whether no operations have been recorded.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// See [`History::counts`].
    #[must_use]
    pub fn counts(&self) -> (usize, usize, usize) {
        self.history.lock().unwrap().counts()
    }

    /// Returns the number of operations in flight.
    #[must_use]
    pub fn in_flight(&self) -> usize {
        self.in_flight.load(Ordering::SeqCst)
    }
}

/// Encodes a key. Each window's keys are spread evenly over the key space to cover all Regions.
#[must_use]
pub fn key_bytes(window: u32, key: u32) -> Vec<u8> {
    let (place, count) = if key < KEYS { (key, KEYS) } else { (key - KEYS, PROBES) };
    let first = (2 * place + 1) * 128 / count;
    let mut bytes = vec![u8::try_from(first).unwrap()];
    bytes.extend(format!("window {window} key {key}").bytes());
    bytes
}

/// State shared by the clients.
pub struct Load {
    pub api: Api,
    rngs: Box<dyn Rngs>,
    current: Mutex<Arc<Window>>,
    values: Mutex<u64>,
    is_over: AtomicBool,
}

impl Load {
    /// Creates a workload for the nodes at `urls`.
    #[must_use]
    pub fn new(urls: Vec<String>, rngs: Box<dyn Rngs>) -> Arc<Self> {
        Arc::new(Self {
            api: Api::new(urls),
            rngs,
            current: Mutex::new(Window::new(0)),
            values: Mutex::new(900_000_000_000),
            is_over: AtomicBool::new(false),
        })
    }

    /// Starts the clients, which run until [`Load::stop`].
    #[must_use]
    pub fn start(self: &Arc<Self>) -> Vec<JoinHandle<()>> {
        let clients = self.api.nodes.count() * CLIENTS_PER_NODE;
        (0..clients).map(|client| tokio::spawn(self.clone().one(client))).collect()
    }

    /// Signals the clients to stop after their current operation.
    pub fn stop(&self) {
        self.is_over.store(true, Ordering::SeqCst);
    }

    /// Returns the active window.
    #[must_use]
    pub fn current(&self) -> Arc<Window> {
        self.current.lock().unwrap().clone()
    }

    /// Opens the next window and returns the previous one.
    pub fn next_window(&self) -> Arc<Window> {
        let mut current = self.current.lock().unwrap();
        let next = Window::new(current.number + 1);
        std::mem::replace(&mut *current, next)
    }

    /// Returns a value that has never been written.
    #[must_use]
    pub fn value(&self) -> u64 {
        let mut values = self.values.lock().unwrap();
        *values += 1;
        *values
    }

    async fn one(self: Arc<Self>, client: usize) {
        let number = u32::try_from(client).unwrap();
        let node = client % self.api.nodes.count();
        let mut rng = self.rngs.rng(&format!("client {client}"));
        let mut generator: Option<(u32, Generator)> = None;
        while !self.is_over.load(Ordering::SeqCst) {
            let window = self.current();
            if generator.as_ref().is_none_or(|(of, _)| *of != window.number) {
                let choices = self.rngs.rng(&format!("client {client} window {}", window.number));
                generator = Some((window.number, Generator::new(number, KEYS, choices)));
            }
            let Some((_, generator)) = &mut generator else { continue };
            let (key, op) = generator.draw();
            let op = if rng.between(0, LARGE_VALUE_ONE_IN) == 0 {
                enlarged(op, rng.as_mut())
            } else {
                op
            };
            let patience = Duration::from_millis(rng.between(1_000, 3_000));
            let freshness = freshness(rng.as_mut());
            let outcome = self.ask(&window, number, node, (key, op), freshness, patience).await;
            generator.learn(key, op, outcome);
            // Requests to a down node fail immediately. Back off to avoid flooding the history.
            let slowest = if outcome == Outcome::Failed { 60 } else { 14 };
            tokio::time::sleep(Duration::from_millis(rng.between(1, slowest))).await;
        }
    }

    /// Sends one operation to `node` and records it in `window`.
    pub async fn ask(
        &self,
        window: &Window,
        client: u32,
        node: usize,
        (key, op): (u32, Op),
        freshness: Freshness,
        patience: Duration,
    ) -> Outcome {
        let call = Call { node, key: key_bytes(window.number, key), op, freshness, patience };
        window.in_flight.fetch_add(1, Ordering::SeqCst);
        let id = window.history.lock().unwrap().invoke(client, key, op);
        let outcome = self.api.perform(&call).await;
        window.history.lock().unwrap().complete(id, outcome);
        window.in_flight.fetch_sub(1, Ordering::SeqCst);
        outcome
    }
}

fn enlarged(op: Op, rng: &mut dyn Rng) -> Op {
    let kib = rng.between(LARGE_KIB.0, LARGE_KIB.1);
    match op {
        Op::Get | Op::Delete => op,
        Op::Put(value) => Op::Put(large(value, kib)),
        Op::Cas { expect, new } => Op::Cas { expect, new: large(new, kib) },
    }
}

fn freshness(rng: &mut dyn Rng) -> Freshness {
    match rng.between(0, 10) {
        0..6 => Freshness::Leader,
        6..8 => Freshness::Majority,
        8.. => Freshness::Follower,
    }
}
