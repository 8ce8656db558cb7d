//! Tests interruptions and damage, on a directory that `scenarios/migrate.sh` has recorded.
use super::*;
use crate::offline::{Access, Stopped};
use std::cell::Cell;
use tempfile::TempDir;
use troupe_storage::raft_log::{Entry, LogState};
use troupe_types::SYSTEM_REGION;

fn old_directory() -> TempDir {
    let folder = tempfile::tempdir().unwrap();
    let archive =
        concat!(env!("CARGO_MANIFEST_DIR"), "/../../scenarios/releases/version-1/nodes.tar.gz");
    let mut tar = std::process::Command::new("tar");
    tar.args(["--no-same-owner", "--strip-components=1", "-xzf", archive, "old-1"]);
    assert!(tar.current_dir(&folder).status().unwrap().success());
    folder
}

fn rows(engine: &dyn KvEngine) -> Vec<(Cf, Vec<u8>, Vec<u8>)> {
    let mut rows = Vec::new();
    for cf in Cf::ALL {
        let scanned = engine.snapshot().scan(cf, &KeyRange::default(), false, &mut |key, value| {
            rows.push((cf, key.to_vec(), value.to_vec()));
            ControlFlow::Continue(())
        });
        scanned.unwrap();
    }
    rows
}

fn logs(log: &dyn RaftLog) -> Vec<(LogState, Vec<Entry>)> {
    let read = |region| {
        let state = log.state(region).unwrap().unwrap();
        let entries =
            log.entries(region, state.truncated.0.next(), state.last_index.next(), u64::MAX);
        (state, entries.unwrap())
    };
    log.regions().into_iter().map(read).collect()
}

/// Leaves PD's replica as a crash would, while a snapshot of its own rows is being installed.
fn interrupt_a_snapshot(folder: &Path) {
    let (engine, path) = (open_engine(folder).unwrap(), folder.join(SNAPSHOTS).join("received"));
    std::fs::create_dir_all(&path).unwrap();
    let file = engine.export(&*engine.snapshot(), &KeyRange::system(), &path).unwrap().remove(0);
    std::fs::rename(file.path, path.join("0")).unwrap();
    let key = troupe_storage::region_state::replica_key(SYSTEM_REGION);
    let apply = engine.get(Cf::Raft, &apply_key(SYSTEM_REGION)).unwrap().unwrap();
    let apply: ApplyState = translate::decode(&apply[1..]).unwrap();
    let mut row = engine.get(Cf::Raft, &key).unwrap().unwrap().to_vec();
    // `Applying` is the variant after `Normal`, and begins with the same fields.
    row[1] += 1;
    codec::append(&(apply.applied, apply.applied_term, vec![file.meta], "received"), &mut row)
        .unwrap();
    engine.remove_range(&KeyRange::system(), vec![Modify::Put(Cf::Raft, key, row.into())]).unwrap();
}

/// A child that another test forks holds the log's lock until it calls `exec`.
fn attempt(folder: &Path, writes: u32) -> Result<bool, CliError> {
    let left = Cell::new(writes);
    let after_write = || match left.replace(left.get() - 1) {
        1 => Err(CliError::Failed("interrupted".to_owned())),
        _ => Ok(()),
    };
    loop {
        match migrate(folder, &after_write) {
            Err(error) if error.to_string().contains("Failed to lock") => std::thread::yield_now(),
            outcome => return outcome,
        }
    }
}

#[test]
fn a_migration_can_stop_after_any_write() {
    let (whole, scratch) = (old_directory(), tempfile::tempdir().unwrap());
    let old = EngineRaftLog::open_shadow(&whole.path().join(RAFT_LOG), &scratch.path().join("log"));
    let old = logs(&old.unwrap());
    let finish = |folder: &Path| {
        attempt(folder, u32::MAX).unwrap();
        assert!(!folder.join(STAGING).exists());
        let stopped = Stopped::open(folder, Access::Read).unwrap();
        (rows(&*stopped.disks.engine), logs(&*stopped.disks.log))
    };
    let expected = finish(whole.path());
    assert!(old.iter().map(|it| &it.0).eq(expected.1.iter().map(|it| &it.0)));
    for writes in 1.. {
        let folder = old_directory();
        interrupt_a_snapshot(folder.path());
        let outcome = attempt(folder.path(), writes);
        if let Ok(stopped) = Stopped::open(folder.path(), Access::Read) {
            assert!(logs(&*stopped.disks.log) == expected.1, "opened after {writes} writes");
        }
        assert!(finish(folder.path()) == expected, "after {writes} writes");
        match outcome {
            Ok(was_old) => return assert!(was_old && writes > 10),
            Err(error) => assert_eq!(error.to_string(), "interrupted"),
        }
    }
}

#[test]
fn a_damaged_row_leaves_the_directory_to_the_old_build() {
    let folder = old_directory();
    let engine = open_engine(folder.path()).unwrap();
    let changes = vec![Modify::Put(Cf::Write, "xzzzzzzzzzzzz".into(), "\x01\x7f".into())];
    engine.write(WriteBatch { changes }, Durability::Synced).unwrap();
    let before = rows(&engine);
    drop(engine);
    let error = attempt(folder.path(), u32::MAX).unwrap_err().to_string();
    assert!(error.contains("cannot migrate row xzz"), "{error}");
    assert!(rows(&open_engine(folder.path()).unwrap()) == before);
}
