//! The traces that wait to be gathered from all nodes, to keep or to export them. Both gateways add
//! to the queue, and the JSON gateway works it off.
use crate::trace::traceparent::TraceParent;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use tokio::sync::{Mutex, mpsc};
use troupe_types::Moment;

/// Any more traces are skipped.
const MAX_WAITING: usize = 32;

/// A traced request that has its response.
#[derive(Clone, Copy, Debug)]
pub struct Traced {
    pub request: u64,
    pub context: TraceParent,
    /// The id of the request's own span within the cluster.
    pub root: u64,
    pub at: Moment,
    /// Whether it was slow or has failed.
    pub is_slow: bool,
}

/// A node's queue of traces.
pub struct GatherQueue {
    sender: mpsc::Sender<Traced>,
    receiver: Mutex<mpsc::Receiver<Traced>>,
    /// Whether the traces of fast requests are wanted too.
    pub is_exported: AtomicBool,
    /// Counts the traces that were wanted, but neither kept nor exported.
    pub skipped: AtomicU64,
}

impl Default for GatherQueue {
    fn default() -> Self {
        let (sender, receiver) = mpsc::channel(MAX_WAITING);
        Self { sender, receiver: receiver.into(), is_exported: false.into(), skipped: 0.into() }
    }
}

impl GatherQueue {
    /// Queues the trace if it is wanted and there is room.
    pub fn offer(&self, traced: Traced) {
        // Clients may sample every request, which must not crowd out the slow ones.
        let has_room = traced.is_slow || self.sender.capacity() > MAX_WAITING / 2;
        let is_wanted = traced.is_slow || self.is_exported.load(Relaxed);
        if is_wanted && !(has_room && self.sender.try_send(traced).is_ok()) {
            self.skipped.fetch_add(1, Relaxed);
        }
    }

    /// Waits for the oldest trace.
    pub async fn next(&self) -> Traced {
        self.receiver.lock().await.recv().await.expect("invariant: the queue holds its sender")
    }
}
