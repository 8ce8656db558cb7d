//! An open-loop write load at a fixed rate. Latency is measured from each write's scheduled time,
//! so a stall counts against every write it delays.
use super::rows::{append_value, key};
use crate::nemesis::cluster::POLL;
use crate::nemesis::nodes::{Nodes, Sent};
use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::time::Instant;

const TIMEOUT: Duration = Duration::from_secs(30);
/// A prime stride, which visits all rows in scattered order.
const STRIDE: u64 = 7_368_787;

#[derive(Clone, Copy, Debug)]
struct Sample {
    due: Instant,
    took: Duration,
    is_done: bool,
}

/// Latency statistics for the writes scheduled in an interval.
#[derive(Clone, Copy, Debug, Default)]
pub struct Latency {
    pub writes: usize,
    pub failed: usize,
    pub p50: Duration,
    pub p99: Duration,
    pub max: Duration,
}

/// A steady load of writes.
pub struct Steady {
    pub nodes: Nodes,
    rows: u64,
    interval: Duration,
    /// The node to exclude as a gateway.
    avoided: AtomicUsize,
    is_paused: AtomicBool,
    is_over: AtomicBool,
    written: AtomicU64,
    /// Scheduled times of the writes in flight.
    waiting: Mutex<BTreeSet<Instant>>,
    samples: Mutex<Vec<Sample>>,
}

impl Steady {
    /// Creates a load of `rate` writes per second over `rows` rows, through the nodes at `urls`.
    #[must_use]
    pub fn new(urls: Vec<String>, rows: u64, rate: u32) -> Arc<Self> {
        Arc::new(Self {
            nodes: Nodes::new(urls),
            rows,
            interval: Duration::from_secs(1) / rate,
            avoided: AtomicUsize::new(usize::MAX),
            is_paused: AtomicBool::new(false),
            is_over: AtomicBool::new(false),
            written: AtomicU64::new(0),
            waiting: Mutex::default(),
            samples: Mutex::default(),
        })
    }

    /// Stops sending writes through `node`.
    pub fn avoid(&self, node: usize) {
        self.avoided.store(node, Ordering::SeqCst);
    }

    /// Returns a node other than the avoided one.
    #[must_use]
    pub fn gateway(&self) -> usize {
        usize::from(self.avoided.load(Ordering::SeqCst) == 0)
    }

    /// Writes until [`Steady::stop`].
    pub async fn run(self: Arc<Self>) {
        let mut due = Instant::now();
        while !self.is_over.load(Ordering::SeqCst) {
            due += self.interval;
            tokio::time::sleep_until(due).await;
            if !self.is_paused.load(Ordering::SeqCst) {
                self.waiting.lock().unwrap().insert(due);
                tokio::spawn(self.clone().write(due));
            }
        }
    }

    /// Stops issuing writes.
    pub fn stop(&self) {
        self.is_over.store(true, Ordering::SeqCst);
    }

    /// Pauses the load and waits for in-flight writes.
    pub async fn pause(&self) {
        self.is_paused.store(true, Ordering::SeqCst);
        self.settle(Instant::now()).await;
    }

    /// Resumes the load.
    pub fn resume(&self) {
        self.is_paused.store(false, Ordering::SeqCst);
    }

    async fn write(self: Arc<Self>, due: Instant) {
        let number = self.written.fetch_add(1, Ordering::SeqCst);
        let mut node = usize::try_from(number).unwrap() % self.nodes.count();
        if node == self.avoided.load(Ordering::SeqCst) {
            node = (node + 1) % self.nodes.count();
        }
        let (base, key) = (self.nodes.url(node), key(number * STRIDE % self.rows));
        let mut value = String::new();
        append_value(&mut value, u64::MAX - number);
        let url = format!("{base}/v1/raw/keys/{key}?timeout={}s", TIMEOUT.as_secs());
        let answer = self.nodes.send(self.nodes.client.put(url).body(value)).await;
        let is_done = matches!(&answer, Sent::Answer(status, _) if status.is_success());
        if let Sent::Answer(status, _) = answer
            && !is_done
        {
            self.nodes.note(&format!("status {}", status.as_u16()));
        }
        let sample = Sample { due, took: due.elapsed(), is_done };
        self.samples.lock().unwrap().push(sample);
        self.waiting.lock().unwrap().remove(&due);
    }

    /// Waits for all writes scheduled before `end` to finish.
    pub async fn settle(&self, end: Instant) {
        while self.waiting.lock().unwrap().first().is_some_and(|due| *due < end) {
            tokio::time::sleep(POLL).await;
        }
    }

    /// Returns statistics for the finished writes that were scheduled during `time`.
    #[must_use]
    pub fn latency(&self, time: &Range<Instant>) -> Latency {
        let samples = self.samples.lock().unwrap();
        let of_time: Vec<&Sample> = samples.iter().filter(|one| time.contains(&one.due)).collect();
        let mut times: Vec<Duration> = of_time.iter().map(|one| one.took).collect();
        times.sort_unstable();
        let at = |percent: usize| {
            let rank = (times.len() * percent).div_ceil(100);
            times.get(rank.saturating_sub(1)).copied().unwrap_or_default()
        };
        Latency {
            writes: times.len(),
            failed: of_time.iter().filter(|one| !one.is_done).count(),
            p50: at(50),
            p99: at(99),
            max: at(100),
        }
    }
}
