//! Tests that lost files are noticed, that purged ones are not missed, and what can be salvaged.
use super::*;
use crate::engine::memory::MemoryEngine;
use crate::raft_log::synced::{name_of, places_in};
use raft_engine::env::FileSystem;

/// Returns the files as a kill would leave them.
fn killed(dir: &TempDir) -> TempDir {
    let copy = tempfile::tempdir().unwrap();
    for file in std::fs::read_dir(dir.path()).unwrap().flatten() {
        std::fs::copy(file.path(), copy.path().join(file.file_name())).unwrap();
    }
    copy
}

fn long_log() -> (EngineRaftLog, TempDir) {
    let (log, dir) = open();
    (6..200).step_by(10).for_each(|index| append(&log, index..=index + 9, 5));
    (log, dir)
}

#[test]
fn the_loss_of_a_file_is_noticed_unless_it_was_purged() {
    let (log, dir) = open();
    for region in (10..15).map(RegionId) {
        let write = RegionLogWrite { entries: entries(1..=30, 5), ..Default::default() };
        log.append(batch(region, write)).unwrap();
        rewrite(&log);
    }
    (6..200).step_by(10).for_each(|index| append(&log, index..=index + 9, 5));
    let (oldest, mut noticed) = (oldest_files(&log.engine), [0; 2]);
    for (queue, number) in places_in(dir.path()).unwrap() {
        let (copy, name) = (killed(&dir), name_of((queue, number)));
        std::fs::remove_file(copy.path().join(&name)).unwrap();
        let error = EngineRaftLog::open(copy.path(), &small()).err().map(|it| it.to_string());
        assert_eq!(error.is_some(), number >= oldest[queue], "{name}");
        noticed[queue] += u64::from(error.is_some_and(|it| it.contains(&name)));
    }
    assert!(noticed[0] >= 3 && noticed[1] >= 2, "{noticed:?}");
}

/// The deletions of a purge may reach the disk in any order.
#[test]
fn a_crash_during_a_purge_is_no_loss() {
    let (log, dir) = long_log();
    contract::cut(&log, 200).unwrap();
    append(&log, 206..=206, 5);
    for freed in 1..8 {
        let copy = killed(&dir);
        let system = AbortingFileSystem::new(copy.path(), Arc::default()).unwrap();
        for (at, file) in files(&copy)[..3].iter().enumerate() {
            match (freed >> at & 1, at) {
                (0, _) => {}
                (_, 0) => system.reuse(file, &file.with_extension("raftlog.reserved")).unwrap(),
                _ => system.delete(file).unwrap(),
            }
        }
        assert_eq!(read(&open_again(&copy), 201, 207).unwrap(), entries(201..=206, 5));
    }
}

#[test]
fn a_purge_by_a_build_that_does_not_record_it_is_no_loss() {
    let (log, dir) = long_log();
    let path = dir.path().join(SYNCED);
    let before = std::fs::read(&path).unwrap();
    contract::cut(&log, 200).unwrap();
    rewrite(&log);
    drop(log);
    std::fs::write(&path, [&std::fs::read(&path).unwrap()[..40], &before[40..]].concat()).unwrap();
    assert_eq!(state(&open_again(&dir)).last_index, LogIndex(205));
}

#[test]
fn entries_are_salvaged_up_to_the_first_gap() {
    let (_log, dir) = long_log();
    let salvaged = || {
        let scratch = tempfile::tempdir().unwrap();
        let log = EngineRaftLog::salvage(dir.path(), scratch.path(), &MemoryEngine::new()).unwrap();
        let last = state(&log).last_index.get();
        assert_eq!(read(&log, 6, last + 1).unwrap(), entries(6..=last, 5));
        last
    };
    assert_eq!(salvaged(), 205);
    std::fs::remove_file(&files(&dir)[2]).unwrap();
    assert!((40..150).contains(&salvaged()));
}

#[test]
fn writing_to_a_shadow_leaves_the_original_alone() {
    let ((_log, dir), scratch) = (long_log(), tempfile::tempdir().unwrap());
    let content = || Vec::from_iter(files(&dir).iter().map(|it| std::fs::read(it).unwrap()));
    let before = content();
    let shadow = EngineRaftLog::open_shadow(dir.path(), &scratch.path().join("raft")).unwrap();
    assert_eq!(read(&shadow, 6, 206).unwrap(), entries(6..=205, 5));
    contract::cut(&shadow, 200).unwrap();
    rewrite(&shadow);
    drop(shadow);
    assert!(content() == before);
}
