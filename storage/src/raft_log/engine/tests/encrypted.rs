//! Tests of an encrypted log: conversion, restarts, recycled files, torn writes and full disks.
use super::*;
use crate::encryption::tests::{encrypted_folder, files_with, new_data_key};
use crate::engine::rocks::{RocksEngine, RocksOptions};

const SECRET: &str = "a planted secret";

struct Log {
    encryption: Encryption,
    dir: TempDir,
    watch: Arc<DiskWatch>,
    options: RaftLogOptions,
}

impl Log {
    fn new(options: RaftLogOptions) -> Self {
        let (encryption, dir) = encrypted_folder();
        Self { encryption, dir, watch: Arc::default(), options }
    }

    /// Retries for the same reason as [`open_again`].
    fn try_open(&self) -> Result<EngineRaftLog, StorageError> {
        let Self { encryption, dir, watch, options } = self;
        loop {
            match EngineRaftLog::open_with(dir.path(), options, encryption, watch.clone()) {
                Err(error) if error.to_string().contains("Failed to lock") => {
                    std::thread::yield_now();
                }
                opened => return opened,
            }
        }
    }

    fn open(&self) -> EngineRaftLog {
        self.try_open().unwrap()
    }
}

fn open() -> (EngineRaftLog, TempDir) {
    let log = Log::new(small());
    (log.open(), log.dir)
}

contract::contract_tests!(open);

#[test]
fn a_plain_log_is_converted_and_recycles_no_plain_text() {
    let place = Log::new(small());
    let log = open_again(&place.dir);
    append(&log, 6..=20, 5);
    for _ in 0..3 {
        log.save_promises(SECRET.as_bytes()).unwrap();
        rewrite(&log);
    }
    log.save_lineage(SECRET.as_bytes()).unwrap();
    drop(log);
    assert!(files_with(place.dir.path(), SECRET).len() >= 2);
    for round in 21..25 {
        let log = place.open();
        assert_eq!(files_with(place.dir.path(), SECRET), Vec::<PathBuf>::new());
        assert_eq!(log.promises().unwrap(), SECRET.as_bytes());
        assert_eq!(read(&log, 6, round).unwrap(), entries(6..=round - 1, 5));
        rewrite(&log);
        new_data_key(&place.encryption);
        rewrite(&log);
        log.save_promises(SECRET.as_bytes()).unwrap();
        append(&log, round..=round, 5);
    }
}

#[test]
fn a_log_outlasts_the_slots_of_a_header() {
    let place = Log::new(RaftLogOptions::default());
    for index in 6..140 {
        append(&place.open(), index..=index, 5);
    }
    assert_eq!(files(&place.dir).len(), 2);
    assert_eq!(read(&place.open(), 6, 140).unwrap(), entries(6..=139, 5));
}

#[test]
fn a_full_disk_loses_nothing() {
    let place = Log::new(RaftLogOptions::default());
    let log = place.open();
    append(&log, 6..=8, 5);
    place.watch.set_disk_full(true);
    let write = RegionLogWrite { entries: entries(9..=9, 5), ..Default::default() };
    assert!(matches!(log.append(batch(REGION, write)), Err(StorageError::DiskFull)));
    place.watch.set_disk_full(false);
    append(&log, 9..=10, 5);
    drop(log);
    assert_eq!(read(&place.open(), 6, 11).unwrap(), entries(6..=10, 5));
}

/// A power failure keeps any subset of the pages that were written since the last sync.
#[test]
fn an_unsynced_write_is_kept_or_dropped_whichever_pages_survive() {
    const PAGE: usize = 4096;
    let place = Log::new(RaftLogOptions { compression_threshold_bytes: 0, ..Default::default() });
    append(&place.open(), 6..=8, 5);
    let (file, synced) = (files(&place.dir).remove(0), place.dir.path().join(SYNCED));
    let [mut before, ends] = [&file, &synced].map(|path| std::fs::read(path).unwrap());
    append(&place.open(), 9..=80, 5);
    let after = std::fs::read(&file).unwrap();
    before.resize(after.len(), 0);
    let pages = after.len().div_ceil(PAGE);
    assert!((3..6).contains(&pages), "{pages} pages");
    for kept in 0..1 << pages {
        let pick = |(page, (old, new))| if kept >> page & 1 == 1 { new } else { old };
        let torn: Vec<&[u8]> =
            before.chunks(PAGE).zip(after.chunks(PAGE)).enumerate().map(pick).collect();
        std::fs::write(&file, torn.concat()).unwrap();
        std::fs::write(&synced, &ends).unwrap();
        let last = if kept + 1 == 1 << pages { 80 } else { 8 };
        let log = place.open();
        assert_eq!(state(&log).last_index, LogIndex(last), "pages {kept:b}");
        append(&log, last + 1..=last + 1, 5);
        drop(log);
        assert_eq!(read(&place.open(), 6, last + 2).unwrap(), entries(6..=last + 1, 5));
    }
}

#[test]
fn a_lost_header_is_damage_only_if_the_file_was_synced() {
    let place = Log::new(RaftLogOptions::default());
    append(&place.open(), 6..=8, 5);
    let first = files(&place.dir).remove(0);
    let whole = std::fs::read(&first).unwrap();
    for (index, torn) in (9..).zip([&[][..], &[0; 5000], &whole[..100], &whole[..4096]]) {
        let next = format!("{:016}.raftlog", files(&place.dir).len() + 1);
        std::fs::write(place.dir.path().join(next), torn).unwrap();
        append(&place.open(), index..=index, 5);
    }
    assert_eq!(read(&place.open(), 6, 13).unwrap(), entries(6..=12, 5));
    let newest = files(&place.dir).pop().unwrap();
    let mut damaged = std::fs::read(&newest).unwrap();
    damaged[105] ^= 1;
    std::fs::write(&newest, &damaged).unwrap();
    assert!(place.try_open().err().unwrap().to_string().contains("is damaged"));
    assert_eq!(std::fs::read(&newest).unwrap(), damaged);
}

#[test]
fn shadows_and_salvaged_logs_are_encrypted_too() {
    let place = Log::new(small());
    let log = place.open();
    for index in (6..100).step_by(20) {
        append(&log, index..=index + 19, 5);
    }
    drop(log);
    let (scratch, Log { encryption, dir, .. }) = (tempfile::tempdir().unwrap(), &place);
    let [kv, shadow, salvaged] = ["kv", "shadow", "raft"].map(|name| scratch.path().join(name));
    let engine = RocksEngine::open_encrypted(&kv, &RocksOptions::default(), encryption).unwrap();
    let shadow = EngineRaftLog::open_shadow_with(dir.path(), &shadow, encryption).unwrap();
    for log in [shadow, EngineRaftLog::salvage(dir.path(), &salvaged, &engine).unwrap()] {
        assert_eq!(read(&log, 6, 106).unwrap(), entries(6..=105, 5));
    }
    assert_eq!(files_with(scratch.path(), "RAFT-LOG"), Vec::<PathBuf>::new());
}
