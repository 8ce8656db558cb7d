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
mod tests {
    use super::super::{RocksEngine, RocksOptions};
    use super::NICENESS;
    use rustix::process::{Pid, getpriority_process};

    #[test]
    fn compactions_run_a_little_below_requests() {
        let folder = tempfile::tempdir().unwrap();
        let engine = RocksEngine::open(folder.path(), &RocksOptions::default()).unwrap();
        for _ in 0..2 {
            engine.db.put("key", "value").unwrap();
            engine.db.compact_range(None::<&[u8]>, None::<&[u8]>);
        }
        let priority = |task: std::path::PathBuf| {
            let name = std::fs::read_to_string(task.join("comm")).ok()?;
            let id =
                task.file_name()?.to_str()?.parse().ok().filter(|_| name == "rocksdb:low\n")?;
            getpriority_process(Pid::from_raw(id)).ok()
        };
        let tasks = std::fs::read_dir("/proc/self/task").unwrap();
        let lowest = tasks.filter_map(|it| priority(it.unwrap().path())).max();
        assert_eq!(lowest, Some((getpriority_process(None).unwrap() + NICENESS).min(19)));
    }
}
