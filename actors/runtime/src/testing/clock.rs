//! Virtual time: it stands still while any task can run, then jumps to the next timer.
use crate::env::{CellOptions, Clock, Env};
use crate::real_env::real_env;
use std::future::Future;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::time::Instant;
use troupe_types::{Moment, UnixMillis};

/// A clock that follows tokio's paused time.
pub struct PausedClock {
    started: Instant,
    monotonic: Moment,
    unix_ms: AtomicU64,
}

impl PausedClock {
    /// Creates a clock that shows these times now.
    #[must_use]
    pub fn starting_at(monotonic: Moment, unix: UnixMillis) -> Self {
        Self { started: Instant::now(), monotonic, unix_ms: unix.get().into() }
    }

    /// Sets the wall clock forward.
    pub fn jump(&self, ms: u64) {
        self.unix_ms.fetch_add(ms, Ordering::SeqCst);
    }
}

impl Clock for PausedClock {
    fn now(&self) -> Moment {
        self.monotonic.after(self.started.elapsed())
    }

    fn unix(&self) -> UnixMillis {
        UnixMillis(
            self.unix_ms.load(Ordering::SeqCst)
                + u64::try_from(self.started.elapsed().as_millis()).unwrap(),
        )
    }
}

/// Runs `test` in a single-threaded actor system on virtual time.
pub fn run<F: Future<Output = ()>>(test: impl FnOnce(Env) -> F) {
    run_with(CellOptions::default(), test);
}

/// Like [`run`], with other limits for the cells.
pub fn run_with<F: Future<Output = ()>>(cells: CellOptions, test: impl FnOnce(Env) -> F) {
    let runtime = || {
        let mut builder = tokio::runtime::Builder::new_current_thread();
        builder.enable_all().start_paused(true).build().unwrap()
    };
    actix::System::with_tokio_rt(runtime).block_on(async {
        let clock = Arc::new(PausedClock::starting_at(Moment(1_000_000_000), UnixMillis(0)));
        test(real_env(cells, 100).with(|it| it.clock = clock)).await;
    });
}

/// Waits until `holds` returns true. Panics after a minute of virtual time.
pub async fn until(what: &str, holds: impl Fn() -> bool) {
    for _ in 0..60_000 {
        if holds() {
            return;
        }
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
    panic!("timed out after a minute waiting for: {what}");
}
