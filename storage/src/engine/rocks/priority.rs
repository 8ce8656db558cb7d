//! Compactions yield to requests, but not entirely. Flushes keep their priority, as writes wait for them.
use rocksdb::Env;

/// Leaves a compaction a quarter of a core that it shares with one busy thread. At the only lower
/// priority that RocksDB offers it gets a hundredth, and reads that saturate a node stall its writes.
#[cfg(target_os = "linux")]
const NICENESS: i32 = 5;

/// Call before opening a database, which would start any missing threads at its caller's priority.
pub(super) fn start_compaction_threads(env: &mut Env, threads: u64) {
    let threads = i32::try_from(threads).unwrap_or(i32::MAX);
    // On Linux a thread has a priority of its own, and passes it on to those that it starts.
    std::thread::scope(|scope| {
        scope.spawn(|| {
            #[cfg(target_os = "linux")]
            let _ = rustix::process::nice(NICENESS);
            env.set_background_threads(threads);
        });
    });
}

#[cfg(all(test, target_os = "linux"))]
mod tests;
