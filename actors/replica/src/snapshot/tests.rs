//! Tests of concurrency limits, directory cleanup and snapshot consistency.
use super::GeneratedSnapshot;
use super::core::{Input, Output, Receivers, SnapshotCore, SnapshotOptions};
use super::folders::{self, Folder};
use super::generate::{GenerateError, RegionData};
use crate::testing::FaultyEngine;
use bytes::Bytes;
use std::collections::BTreeSet;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::sync::atomic::Ordering;
use std::time::Duration;
use troupe_storage::engine::memory::MemoryEngine;
use troupe_storage::engine::{Cf, Durability, ExportedFile, KvEngine, Modify, WriteBatch};
use troupe_storage::region_state::{ApplyState, ReplicaState, apply_key, replica_key};
use troupe_types::raft_message::{SnapshotFile, SnapshotManifest};
use troupe_types::{
    KeyRange, LogIndex, Merge, Moment, Peer, PeerId, Region, RegionEpoch, RegionId, StoreId, Term,
    codec,
};

const START: Moment = Moment(3_600_000_000_000);

fn core() -> SnapshotCore {
    let options = SnapshotOptions { generating: 2, sending: 1, ..Default::default() };
    SnapshotCore::new(options)
}

fn step(core: &mut SnapshotCore, now: Moment, input: Input) -> Vec<Output> {
    let mut out = Vec::new();
    core.step(now, input, &mut out);
    out
}

fn wanted_by(ticket: u64, to: &[u64]) -> Input {
    let stores = to.iter().copied().map(StoreId).collect();
    Input::Generate { ticket, to: Receivers { stores, ..Receivers::default() } }
}

fn urgent(ticket: u64, to: u64) -> Input {
    let to = Receivers { stores: vec![StoreId(to)], is_urgent: true, ..Receivers::default() };
    Input::Generate { ticket, to }
}

fn send_to(ticket: u64, to: u64, folder: &str) -> Input {
    Input::Send { ticket, to: StoreId(to), folder: folder.to_owned(), is_donation: false }
}

#[test]
fn a_donor_gives_up_within_seconds() {
    let mut core = core();
    let folder = "gen-1".to_owned();
    step(&mut core, START, Input::Send { ticket: 1, to: StoreId(2), folder, is_donation: true });
    let failed = Input::Sent { ticket: 1, arrived: false };
    assert!(matches!(step(&mut core, START, failed.clone())[..], [Output::Send(1, _)]));
    let out = step(&mut core, START.after(Duration::from_secs(5)), failed);
    assert_eq!(out, [Output::Report(1, false), Output::Remove("gen-1".to_owned())]);
}

#[test]
fn concurrent_snapshot_generation_is_limited() {
    let mut core = core();
    assert_eq!(step(&mut core, START, wanted_by(1, &[2])), [Output::Generate(1)]);
    assert_eq!(step(&mut core, START, wanted_by(2, &[2])), [Output::Generate(2)]);
    assert_eq!(step(&mut core, START, wanted_by(3, &[2])), [Output::Refuse(3)]);
    assert_eq!(step(&mut core, START, Input::Generated(1)), []);
    assert_eq!(step(&mut core, START, wanted_by(4, &[2])), [Output::Generate(4)]);
}

/// Regression: when a node came back, 500 Regions generated snapshots much faster than it could
/// receive them, filling the leaders' disks.
#[test]
fn no_snapshot_is_generated_for_a_store_at_its_transfer_limit() {
    let mut core = core();
    step(&mut core, START, send_to(1, 2, "gen-7-10-0"));
    assert_eq!(step(&mut core, START, wanted_by(2, &[2])), [Output::Refuse(2)]);
    assert_eq!(step(&mut core, START, wanted_by(3, &[2, 3])), [Output::Generate(3)], "for Store 3");
    step(&mut core, START, Input::Sent { ticket: 1, arrived: true });
    assert_eq!(step(&mut core, START, wanted_by(4, &[2])), [Output::Generate(4)]);
}

#[test]
fn an_urgent_snapshot_does_not_wait_for_others() {
    let mut core = core();
    step(&mut core, START, wanted_by(1, &[3]));
    step(&mut core, START, wanted_by(2, &[3]));
    step(&mut core, START, send_to(3, 2, "gen-7-10-0"));
    assert_eq!(step(&mut core, START, urgent(4, 2)), [Output::Generate(4)]);
    assert_eq!(step(&mut core, START, urgent(5, 2)), [Output::Refuse(5)], "one at a time");
    step(&mut core, START, Input::Generated(4));
    step(&mut core, START, send_to(4, 2, "gen-8-10-0"));
    assert_eq!(step(&mut core, START, urgent(6, 2)), [Output::Refuse(6)], "one is in flight");
}

/// Regression: a follower with a full disk rejected its snapshot, and the leader generated a new one
/// every second.
#[test]
fn a_rejected_snapshot_is_resent_without_regenerating() {
    let mut core = core();
    let folder = "gen-7-10-0";
    let mut now = START;
    let mut out = step(&mut core, now, send_to(1, 2, folder));
    let mut attempts = 0;
    while let [Output::Send(1, backoff)] = out[..] {
        assert!(backoff <= Duration::from_secs(10), "the backoff is capped");
        now = now.after(backoff);
        attempts += 1;
        out = step(&mut core, now, Input::Sent { ticket: 1, arrived: false });
    }
    assert_eq!(out, [Output::Report(1, false), Output::Remove(folder.to_owned())]);
    assert!(now.since(START) >= Duration::from_secs(600), "given up after {:?}", now.since(START));
    assert!(attempts < 70, "{attempts} attempts");
}

#[test]
fn a_long_transfer_is_retried_after_a_failure() {
    let mut core = core();
    step(&mut core, START, send_to(1, 2, "gen-7-10-0"));
    let later = START.after(Duration::from_secs(7200));
    let out = step(&mut core, later, Input::Sent { ticket: 1, arrived: false });
    assert!(matches!(out[..], [Output::Send(1, _)]), "{out:?}");
}

#[test]
fn a_directory_is_removed_after_its_last_transfer() {
    let mut core = core();
    let folder = "gen-7-10-0";
    step(&mut core, START, send_to(1, 2, folder));
    step(&mut core, START, send_to(2, 3, folder));
    let sent = |ticket| Input::Sent { ticket, arrived: true };
    assert_eq!(step(&mut core, START, sent(1)), [Output::Report(1, true)]);
    let last = [Output::Report(2, true), Output::Remove(folder.to_owned())];
    assert_eq!(step(&mut core, START, sent(2)), last);
}

#[test]
fn only_generated_directories_are_removed_after_a_transfer() {
    let mut core = core();
    step(&mut core, START, send_to(1, 2, ""));
    let out = step(&mut core, START, Input::Sent { ticket: 1, arrived: true });
    assert_eq!(out, [Output::Report(1, true)]);
}

fn listed(folders: &[(&str, u64)], needed: &[&str]) -> Input {
    Input::Listed {
        folders: folders.iter().map(|(name, bytes)| ((*name).to_owned(), *bytes)).collect(),
        needed: needed.iter().map(|name| (*name).to_owned()).collect(),
    }
}

#[test]
fn stale_directories_are_removed_unless_needed() {
    let mut core = core();
    let names = ["gen-1-1-0", "recv-2-1-0", "recv-3-1-0", "other"].map(|name| (name, 1));
    let listed = || listed(&names, &["recv-3-1-0"]);
    assert_eq!(step(&mut core, START, listed()), []);
    let later = START.after(Duration::from_secs(601));
    assert_eq!(step(&mut core, later, listed()), [Output::Remove("gen-1-1-0".to_owned())]);
    let much_later = START.after(Duration::from_secs(3601));
    let out = step(&mut core, much_later, listed());
    assert_eq!(out, [Output::Remove("recv-2-1-0".to_owned())], "gen-1-1-0 counts as new again");
}

/// Regression: a transfer that outlasted the retention time kept losing its files.
#[test]
fn a_growing_directory_is_not_removed() {
    let mut core = core();
    let minute = |n: u64| START.after(Duration::from_secs(60 * n));
    for n in 0..200 {
        let folders = [("recv-2-1-0", n), ("gen-3-1-0", n)];
        assert_eq!(step(&mut core, minute(n), listed(&folders, &[])), [], "after {n} minutes");
    }
    // The sender disappears, so the directories stop growing.
    let folders = [("recv-2-1-0", 199), ("gen-3-1-0", 199)];
    assert_eq!(step(&mut core, minute(258), listed(&folders, &[])).len(), 1);
    assert_eq!(step(&mut core, minute(259), listed(&folders[..1], &[])).len(), 1);
}

#[test]
fn a_directory_is_in_use_until_its_hold_is_dropped() {
    let parent = tempfile::tempdir().unwrap();
    let in_use = folders::FoldersInUse::default();
    let hold = in_use.hold(&parent.path().join("recv-2-1-0"));
    assert_eq!(in_use.list(), BTreeSet::from(["recv-2-1-0".to_owned()]));
    drop(hold);
    assert_eq!(in_use.list(), BTreeSet::new());
}

#[test]
fn directory_size_includes_nested_files() {
    let parent = tempfile::tempdir().unwrap();
    assert_eq!(folders::bytes(parent.path()), 0);
    std::fs::create_dir(parent.path().join("export")).unwrap();
    std::fs::write(parent.path().join("0"), "123").unwrap();
    std::fs::write(parent.path().join("export/1"), "4567").unwrap();
    assert_eq!(folders::bytes(parent.path()), 7);
    assert_eq!(folders::bytes(&parent.path().join("gone")), 0);
    assert!(folders::has_room(parent.path(), 0) && !folders::has_room(parent.path(), u64::MAX));
}

/// Regression: several snapshots arrived concurrently, each counting on all of the free space.
#[test]
fn an_incoming_snapshot_preallocates_its_space() {
    let parent = tempfile::tempdir().unwrap();
    let folder = Folder::create(parent.path(), "recv-", RegionId(7), LogIndex(9)).unwrap();
    let file = |bytes| SnapshotFile { cf: "default".to_owned(), bytes, crc32c: 0, keys: 1 };
    folder.allocate(&[file(1 << 20), file(0)]).unwrap();
    let found = std::fs::metadata(folder.path().join("0")).unwrap();
    assert!(found.blocks() * 512 >= 1 << 20, "{} blocks", found.blocks());
    assert_eq!(folders::bytes(folder.path()), 0, "cleanup counts only the bytes received");
    assert!(folder.path().join("1").exists());
}

fn region() -> Region {
    Region {
        id: RegionId(7),
        range: KeyRange::new("b", "d"),
        epoch: RegionEpoch::INITIAL,
        peers: vec![Peer::voter(PeerId(1), StoreId(1))],
        merge: Merge::None,
    }
}

fn generate(
    engine: &FaultyEngine,
    parent: &Path,
    region: RegionId,
) -> Result<GeneratedSnapshot, GenerateError> {
    RegionData::of(engine, region)?.export(engine, parent)
}

fn put(cf: Cf, key: impl Into<Bytes>, value: impl Into<Bytes>) -> Modify {
    Modify::Put(cf, key.into(), value.into())
}

fn applied(index: u64) -> Modify {
    let state = ApplyState { applied: LogIndex(index), applied_term: Term(6), halted: None };
    put(Cf::Raft, apply_key(RegionId(7)), codec::encode(&state))
}

fn replica(state: &ReplicaState) -> Modify {
    put(Cf::Raft, replica_key(RegionId(7)), codec::encode(state))
}

fn engine_with(changes: Vec<Modify>) -> FaultyEngine {
    let engine = FaultyEngine::default();
    engine.write(WriteBatch { changes }, Durability::Synced).unwrap();
    engine
}

#[test]
fn a_snapshot_is_consistent_despite_concurrent_applies() {
    let engine = engine_with(vec![
        replica(&ReplicaState::Normal { peer: PeerId(1), region: region() }),
        applied(10),
        put(Cf::Default, "a", "outside"),
        put(Cf::Default, "b", "1"),
        put(Cf::Default, "c", "2"),
    ]);
    let later = WriteBatch { changes: vec![applied(11), put(Cf::Default, "c", "newer")] };
    *engine.during_export.lock().unwrap() = Some(later);
    let parent = tempfile::tempdir().unwrap();
    let made = generate(&engine, parent.path(), RegionId(7)).unwrap();
    assert_eq!((made.manifest.index, made.manifest.term), (LogIndex(10), Term(6)));
    assert_eq!(made.manifest.region, region());
    assert_eq!(made.manifest.files[0].keys, 2);
    assert_eq!(std::fs::read_dir(&made.folder).unwrap().count(), 1, "only the numbered files");
    let file = ExportedFile { path: made.folder.join("0"), meta: made.manifest.files[0].clone() };
    let copy = MemoryEngine::new();
    copy.replace_range(&region().range, &[file]).unwrap();
    assert_eq!(copy.get(Cf::Default, b"c").unwrap().unwrap(), "2");
    assert_eq!(copy.get(Cf::Default, b"a").unwrap(), None);
}

#[test]
fn a_replica_without_data_gives_no_snapshot_and_leaves_nothing_behind() {
    let engine =
        engine_with(vec![replica(&ReplicaState::Tombstone { peer: PeerId(1), merged: false })]);
    let parent = tempfile::tempdir().unwrap();
    let refused = generate(&engine, parent.path(), RegionId(7)).unwrap_err();
    assert!(refused.to_string().contains("it was destroyed"), "{refused}");
    assert!(generate(&engine, parent.path(), RegionId(8)).is_err());
    assert_eq!(folders::list(parent.path()).unwrap(), Vec::<String>::new());
}

/// Regression: outgoing snapshots filled a leader's disk, so it could no longer store values.
#[test]
fn no_snapshot_is_generated_without_free_space() {
    let engine = engine_with(vec![
        replica(&ReplicaState::Normal { peer: PeerId(1), region: region() }),
        applied(10),
    ]);
    engine.is_huge.store(true, Ordering::Relaxed);
    let parent = tempfile::tempdir().unwrap();
    let refused = generate(&engine, parent.path(), RegionId(7)).unwrap_err();
    assert!(matches!(refused, GenerateError::NoRoom { .. }), "{refused}");
    assert_eq!(folders::list(parent.path()).unwrap(), Vec::<String>::new());
    let data = RegionData::of(&engine, RegionId(7)).unwrap();
    let refused = data.check_size(&engine, u64::MAX - 1).unwrap_err();
    assert!(matches!(refused, GenerateError::TooLarge { bytes: u64::MAX }), "{refused}");
}

#[test]
fn leftovers_exclude_directories_being_installed() {
    let parent = tempfile::tempdir().unwrap();
    let new = |prefix| Folder::create(parent.path(), prefix, RegionId(7), LogIndex(9)).unwrap();
    let needed = new("recv-").keep();
    let left_over = [new("gen-").keep(), new("recv-").keep()];
    std::fs::write(parent.path().join("other"), "stays").unwrap();
    let folder = needed.file_name().unwrap().to_string_lossy().into_owned();
    let manifest =
        SnapshotManifest { region: region(), index: LogIndex(9), term: Term(6), files: Vec::new() };
    let held = region().range;
    let state = ReplicaState::Applying { peer: PeerId(1), manifest, folder, held };
    let engine = engine_with(vec![replica(&state)]);
    assert_eq!(folders::left_over(parent.path(), &engine).unwrap(), left_over);
}

/// Large files are truncated before removal, but the engine ingests snapshot files by hard link.
#[test]
fn removing_a_directory_preserves_ingested_files() {
    let parent = tempfile::tempdir().unwrap();
    let (folder, taken_in) = (parent.path().join("recv-7"), parent.path().join("000001.sst"));
    std::fs::create_dir_all(folder.join("export")).unwrap();
    let content = vec![7; 20 << 20];
    std::fs::write(folder.join("0"), &content).unwrap();
    std::fs::write(folder.join("export/1"), &content).unwrap();
    std::fs::hard_link(folder.join("0"), &taken_in).unwrap();
    folders::remove(&folder);
    assert!(!folder.exists());
    assert!(std::fs::read(taken_in).unwrap() == content);
}

#[test]
fn a_directory_is_removed_on_drop_unless_kept() {
    let parent = tempfile::tempdir().unwrap();
    let folder = Folder::create(parent.path(), "recv-", RegionId(7), LogIndex(9)).unwrap();
    let path = folder.path().to_owned();
    assert!(path.exists());
    drop(folder);
    assert!(!path.exists());
}
