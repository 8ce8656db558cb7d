//! Tests what each disk fault leaves on disk and what the process observes.
use super::*;
use std::panic::{AssertUnwindSafe, catch_unwind};
use tokio::time::Instant;
use troupe_storage::engine::Modify;
use troupe_storage::failure::Ended;
use troupe_storage::raft_log::RegionLogWrite;

const REGION: RegionId = RegionId(7);

fn empty_disk() -> Arc<Disk> {
    let log = Arc::new(EventLog::new(Instant::now(), false));
    Disk::new(NodeId(1), log.clone(), Rows::new(log))
}

fn append(index: u64) -> LogBatch {
    let entry = Entry { index, term: 1, ..Entry::default() };
    LogBatch {
        regions: vec![(
            REGION,
            RegionLogWrite { entries: vec![entry], ..RegionLogWrite::default() },
        )],
    }
}

/// Appends two entries, injecting `mishap` into the second. Returns whether that append succeeded
/// (`None` if the process died), the last index after a restart, and any violations.
fn meet(mishap: DiskFault) -> (Option<bool>, u64, Vec<String>) {
    failure::intercept_abort(|_| {});
    let disk = empty_disk();
    let life = disk.mount(&Power::default());
    life.append(append(1)).unwrap();
    disk.plan(mishap, 0);
    let heard = match catch_unwind(AssertUnwindSafe(|| life.append(append(2)))) {
        Ok(result) => Some(result.is_ok()),
        Err(payload) => {
            assert!(payload.is::<Ended>());
            None
        }
    };
    assert_eq!(disk.met(), [mishap]);
    if heard.is_some() {
        let _ = life.make_durable();
    }
    disk.crash(0);
    let state = disk.log.state(REGION).unwrap().unwrap();
    (heard, state.last_index.get(), disk.wrong())
}

#[tokio::test(start_paused = true)]
async fn a_crash_may_keep_a_write_but_never_acknowledges_it() {
    assert_eq!(meet(DiskFault::CrashBefore), (None, 1, Vec::new()));
    assert_eq!(meet(DiskFault::CrashWithin), (None, 1, Vec::new()));
    assert_eq!(meet(DiskFault::CrashAfter), (None, 2, Vec::new()));
}

#[tokio::test(start_paused = true)]
async fn writing_after_a_failed_sync_is_reported() {
    for (mishap, last) in [(DiskFault::Fails, 1), (DiskFault::FailsButPersists, 2)] {
        let (heard, found, wrong) = meet(mishap);
        assert_eq!((heard, found), (Some(false), last));
        assert_eq!(wrong, ["node 1 wrote (engine flush) after its disk failed"]);
    }
}

#[tokio::test(start_paused = true)]
async fn a_dead_process_writes_nothing() {
    let disk = empty_disk();
    let power = Power::default();
    let life = disk.mount(&power);
    power.cut();
    let put = Modify::Put(Cf::Raft, "a".into(), "b".into());
    let batch = WriteBatch { changes: vec![put] };
    assert!(KvEngine::write(&*life, batch, Durability::Synced).is_err());
    assert_eq!(disk.engine.get(Cf::Raft, b"a").unwrap(), None);
}
