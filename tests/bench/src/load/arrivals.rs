//! Releases open-loop requests on schedule, regardless of how fast clients and servers are.
use super::{Data, Phase, Window};
use crate::schedule::Schedule;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::sync::Semaphore;
use troupe_terminal::CliError;

/// Maximum sleep of the scheduling thread, so that it notices when the measurement ends.
const MAX_SLEEP: Duration = Duration::from_millis(20);

/// The queue of due requests. A dedicated thread fills it, because runtime timers have only
/// millisecond resolution.
#[derive(Debug)]
pub struct Arrivals {
    schedule: Schedule,
    /// One permit per due request that no client has taken yet.
    due: Semaphore,
    taken: AtomicU64,
    answered: AtomicU64,
    started: AtomicU64,
}

impl Arrivals {
    /// Creates an empty queue for `rate` requests per second.
    #[must_use]
    pub fn new(rate: u32) -> Self {
        Self {
            schedule: Schedule::new(rate),
            due: Semaphore::new(0),
            taken: AtomicU64::new(0),
            answered: AtomicU64::new(0),
            started: AtomicU64::new(0),
        }
    }

    /// Spawns the thread that releases requests until the measurement ends.
    pub fn start(self: &Arc<Self>, data: &Arc<Data>, window: &Arc<Window>) -> Result<(), CliError> {
        let (arrivals, data, window) = (Arc::clone(self), Arc::clone(data), Arc::clone(window));
        let started = data.now();
        self.started.store(started, Ordering::Release);
        let builder = std::thread::Builder::new().name("arrivals".to_owned());
        let spawned = builder.spawn(move || {
            let mut released = 0;
            while window.phase() < Phase::Draining {
                let elapsed = data.now() - started;
                let due = arrivals.schedule.due(elapsed);
                arrivals.due.add_permits(usize::try_from(due - released).unwrap_or(0));
                released = due;
                let wait = arrivals.schedule.at(due).saturating_sub(data.now() - started);
                std::thread::sleep(Duration::from_nanos(wait).min(MAX_SLEEP));
            }
        });
        spawned.map(drop).map_err(|source| CliError::io("cannot start a thread", source))
    }

    /// Waits for the next due request and returns its scheduled time, or `None` once closed.
    pub async fn next(&self) -> Option<u64> {
        self.due.acquire().await.ok()?.forget();
        let number = self.taken.fetch_add(1, Ordering::Relaxed);
        Some(self.started.load(Ordering::Relaxed) + self.schedule.at(number))
    }

    /// Records that a request has completed.
    pub fn answered(&self) {
        self.answered.fetch_add(1, Ordering::Relaxed);
    }

    /// Returns the number of due requests that have not completed.
    #[must_use]
    pub fn open(&self) -> u64 {
        let taken = self.taken.load(Ordering::Relaxed);
        let running = taken.saturating_sub(self.answered.load(Ordering::Relaxed));
        running + self.due.available_permits() as u64
    }

    /// Stops handing out requests.
    pub fn close(&self) {
        self.due.close();
    }
}
