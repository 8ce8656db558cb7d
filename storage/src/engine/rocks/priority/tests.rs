//! Tests of the priority of compactions.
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
        let id = task.file_name()?.to_str()?.parse().ok().filter(|_| name == "rocksdb:low\n")?;
        getpriority_process(Pid::from_raw(id)).ok()
    };
    let tasks = std::fs::read_dir("/proc/self/task").unwrap();
    let lowest = tasks.filter_map(|it| priority(it.unwrap().path())).max();
    assert_eq!(lowest, Some((getpriority_process(None).unwrap() + NICENESS).min(19)));
}
