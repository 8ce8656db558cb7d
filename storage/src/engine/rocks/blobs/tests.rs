//! Tests that values in blob files are written once, measured, freed and repaired like any others.
use super::super::RocksOptions;
use super::super::tests::filters::count;
use super::*;
use crate::encryption::Encryption;
use crate::encryption::tests::encrypted_folder;
use crate::engine::KvEngine;
use crate::engine::contract::{buffered, put, scan};
use crate::region_state::{StoreIdent, dropped_row, ident_row_at};
use bytes::Bytes;
use rocksdb::PerfMetric;
use std::collections::BTreeMap;
use troupe_types::version::{ClusterVersion, Feature};
use troupe_types::{ClusterId, NodeId, StoreId, Timestamp};

const VALUE_BYTES: u64 = 64 << 10;
const KEYS: u64 = 256;
const LOAD: u64 = KEYS * VALUE_BYTES;

fn key(number: u64) -> Bytes {
    format!("r{number:05}").into()
}

fn keys(from: u64, to: u64) -> KeyRange {
    KeyRange::new(key(from), key(to))
}

fn mix(number: u64) -> u64 {
    let number = number.wrapping_mul(0x9E37_79B9_7F4A_7C15);
    (number ^ (number >> 29)).wrapping_mul(0xBF58_476D_1CE4_E5B9) >> 3
}

/// Returns a value that does not compress.
fn value(version: u64) -> Bytes {
    (0..VALUE_BYTES / 8).flat_map(|at| mix(version << 16 | at).to_le_bytes()).collect()
}

fn options() -> RocksOptions {
    RocksOptions { block_cache_bytes: 1 << 20, ..RocksOptions::default() }
}

struct Rig {
    engine: RocksEngine,
    /// The version of each key's value.
    model: BTreeMap<u64, u64>,
    versions: u64,
}

impl Rig {
    fn at(dir: &Path, encryption: &Encryption, version: ClusterVersion) -> Self {
        let engine = RocksEngine::open_encrypted(&dir.join("kv"), &options(), encryption).unwrap();
        let (cluster, node, store) = (ClusterId(1), NodeId(1), StoreId(1));
        let ident = StoreIdent { cluster, node, store, identity: 1, bootstrapped: true };
        buffered(&engine, vec![ident_row_at(&ident, version)]);
        engine.make_durable().unwrap();
        Self { engine, model: BTreeMap::new(), versions: 0 }
    }

    /// Returns an engine with [`KEYS`] values, each of whose blob files has keys from the whole range.
    fn loaded(dir: &Path, encryption: &Encryption) -> Self {
        let mut rig = Self::at(dir, encryption, Feature::BlobFiles.since());
        rig.engine.blobs.recent_bytes.store(START_BYTES, Relaxed);
        for part in 0..8 {
            rig.write((part..KEYS).step_by(8));
        }
        assert!(rig.blob_bytes() >= LOAD);
        rig
    }

    /// Writes one file.
    fn write(&mut self, numbers: impl Iterator<Item = u64>) {
        for number in numbers {
            self.versions += 1;
            self.model.insert(number, self.versions);
            buffered(
                &self.engine,
                vec![Modify::Put(Cf::Default, key(number), value(self.versions))],
            );
        }
        self.engine.adapt_to_disk().unwrap();
        self.engine.make_durable().unwrap();
    }

    fn delete(&mut self, numbers: impl Iterator<Item = u64>) {
        let gone = numbers.inspect(|number| assert!(self.model.remove(number).is_some()));
        buffered(&self.engine, gone.map(|it| Modify::Delete(Cf::Default, key(it))).collect());
        self.engine.make_durable().unwrap();
    }

    fn blob_bytes(&self) -> u64 {
        self.engine.blob_file_bytes().unwrap().0
    }

    fn collect(&self) {
        while self.engine.collect_garbage().unwrap().has_more {}
    }

    /// Returns the keys that `engine` has, after checking their values.
    fn keys_in(&self, engine: &RocksEngine) -> Vec<u64> {
        let has = |(number, version): &(&u64, &u64)| {
            let found = engine.get(Cf::Default, &key(**number)).unwrap();
            found.inspect(|it| assert!(*it == value(**version), "key {number}")).is_some()
        };
        let found: Vec<_> = self.model.iter().filter(has).map(|(number, _)| *number).collect();
        assert_eq!(
            scan(&*engine.snapshot(), Cf::Default, &keys(0, KEYS), false).len(),
            found.len()
        );
        found
    }

    fn check(&self) {
        assert_eq!(self.keys_in(&self.engine).len(), self.model.len());
    }
}

fn plain() -> (Rig, tempfile::TempDir) {
    let dir = tempfile::tempdir().unwrap();
    (Rig::loaded(dir.path(), &Encryption::default()), dir)
}

#[test]
fn blob_files_need_the_cluster_version_and_more_than_a_trickle() {
    for (version, keys, is_expected) in [(3, KEYS, false), (4, 4, false), (4, KEYS, true)] {
        let dir = tempfile::tempdir().unwrap();
        let mut rig = Rig::at(dir.path(), &Encryption::default(), ClusterVersion(version));
        rig.write(0..keys);
        assert_eq!(rig.blob_bytes() > 0, is_expected, "version {version}, {keys} keys");
        for _ in 0..4 * FADING {
            rig.engine.adapt_to_disk().unwrap();
        }
        let before = rig.blob_bytes();
        rig.write(0..1);
        assert_eq!(rig.blob_bytes(), before);
        rig.check();
    }
}

#[test]
fn overwritten_values_are_seldom_moved_and_their_space_returns() {
    let (mut rig, _dir) = plain();
    let mut files = BTreeMap::new();
    for round in 0..16 {
        rig.write((0..KEYS / 8).map(|at| mix(round << 32 | at) % KEYS));
        rig.engine.compact_to_last_level(Cf::Default, &key(0), &key(KEYS));
        files.extend(native::list(&rig.engine.db).files.iter().map(|it| (it.number, it.bytes)));
        rig.collect();
        assert!(rig.blob_bytes() < LOAD * 17 / 10, "{} bytes in round {round}", rig.blob_bytes());
    }
    let written: u64 = files.values().sum();
    assert!(written < 3 * LOAD * 17 / 10, "{written} bytes");
    rig.check();
}

#[test]
fn a_survey_counts_values_that_it_does_not_read() {
    let dir = tempfile::tempdir().unwrap();
    let mut rig = Rig::at(dir.path(), &Encryption::default(), Feature::BlobFiles.since());
    // They take next to no space, but a Region's size is that of its uncompressed values.
    let zeros = Bytes::from(vec![0; usize::try_from(VALUE_BYTES).unwrap()]);
    for part in 0..16 {
        let rows =
            (0..KEYS).map(|at| Modify::Put(Cf::Default, key(part * KEYS + at), zeros.clone()));
        buffered(&rig.engine, rows.collect());
        rig.write(std::iter::empty());
    }
    buffered(
        &rig.engine,
        (0..1000).map(|n| put(Cf::Default, &format!("r!{n}"), "small")).collect(),
    );
    for survey in [RocksEngine::survey, RocksEngine::survey_roughly] {
        let mut found = None;
        let reads = count(PerfMetric::IterReadBytes, || {
            found = survey(&rig.engine, &KeyRange::prefix(b"r")).ok();
        });
        let (size, middle) =
            (found.as_ref().unwrap().size(), found.unwrap().split_keys(2, |it| it.bytes));
        assert!(
            size.bytes.abs_diff(16 * LOAD) < LOAD / 10 && size.keys == 16 * KEYS + 1000,
            "{size:?}"
        );
        assert!(keys(7 * KEYS, 9 * KEYS).contains(&middle[0]), "{middle:?}");
        assert!(reads < LOAD, "read {reads} bytes");
    }
}

#[test]
fn a_range_is_charged_for_its_own_blobs_only() {
    let (rig, _dir) = plain();
    let small = |n| put(Cf::Default, &format!("r00100/{n:05}"), &format!("{:x}", mix(n)).repeat(8));
    buffered(&rig.engine, (0..20_000).map(small).collect());
    rig.engine.compact_to_last_level(Cf::Default, &key(0), &key(KEYS));
    let bytes = |range: KeyRange| rig.engine.approximate_bytes(&range);
    assert!(bytes(keys(0, 64)).abs_diff(LOAD / 4) < LOAD / 12, "{}", bytes(keys(0, 64)));
    assert!(bytes(keys(0, KEYS)) >= LOAD && bytes(KeyRange::prefix(b"x")) == 0);
    let between = KeyRange::prefix(b"r00100/");
    assert!(bytes(between.clone()) < LOAD / 8 && !rig.engine.hides_blobs(Cf::Default, &between));
}

#[test]
fn removed_dropped_and_deleted_values_are_freed() {
    for way in ["removed", "removed under a view", "dropped", "deleted"] {
        let ((mut rig, _dir), most) = (plain(), keys(0, KEYS * 3 / 4));
        rig.engine.compact_to_last_level(Cf::Default, &key(0), &key(KEYS));
        match way {
            "removed" => rig.engine.remove_range(&most, Vec::new()).unwrap(),
            "removed under a view" => {
                let _view = rig.engine.snapshot();
                rig.engine.remove_range(&most, Vec::new()).unwrap();
            }
            "dropped" => {
                let tombstone = Modify::DeleteRange(Cf::Default, most.clone());
                buffered(&rig.engine, vec![tombstone, dropped_row(&most)]);
            }
            _ => {
                rig.delete(0..KEYS * 3 / 4);
                rig.engine.set_gc_safe_point(Timestamp(1 << 50));
            }
        }
        rig.model.retain(|number, _| *number >= KEYS * 3 / 4);
        rig.collect();
        assert!(rig.blob_bytes() < LOAD / 3, "{way}: {} bytes", rig.blob_bytes());
        rig.check();
    }
}

#[test]
fn a_disk_that_is_low_on_space_gets_even_a_little_garbage_back() {
    let (mut rig, _dir) = plain();
    rig.delete(0..KEYS / 8);
    rig.engine.compact_to_last_level(Cf::Default, &key(0), &key(KEYS));
    rig.collect();
    assert!(rig.blob_bytes() >= LOAD);
    for _ in 0..4 * FADING {
        rig.engine.adapt_to_disk().unwrap();
    }
    while rig.engine.reclaim_space().unwrap() {}
    assert!((LOAD * 8 / 10..LOAD * 9 / 10).contains(&rig.blob_bytes()), "{}", rig.blob_bytes());
    rig.check();
}

#[test]
fn a_snapshot_keeps_the_values_that_are_moved_or_overwritten() {
    let (mut rig, _dir) = plain();
    let (snapshot, first) = (rig.engine.snapshot(), rig.model[&0]);
    rig.write(0..KEYS);
    assert!(
        rig.engine.empty_blob_files_through(native::list(&rig.engine.db).files[0].number).unwrap()
    );
    assert!(snapshot.get(Cf::Default, &key(0)).unwrap() == Some(value(first)));
    assert!(matches!(
        snapshot.in_memory().unwrap().get(Cf::Default, &key(9)),
        Err(StorageError::NotInMemory)
    ));
    rig.check();
}

#[test]
fn plain_blob_files_are_converted_in_place() {
    let (encryption, dir) = encrypted_folder();
    let Rig { engine, model, versions } = Rig::loaded(dir.path(), &Encryption::default());
    drop(engine);
    let rig = Rig { model, versions, ..Rig::at(dir.path(), &encryption, ClusterVersion::LATEST) };
    for file in encryption.usage(dir.path()).plain_files {
        assert!(rig.engine.rewrite_table(&file).unwrap());
    }
    rig.check();
    drop(rig);
    assert_eq!(encryption.usage(dir.path()).plain_bytes, 0);
}

#[test]
fn a_salvage_loses_only_the_values_of_a_lost_file() {
    let (encrypted, dir) = encrypted_folder();
    let plain = tempfile::tempdir().unwrap();
    for (encryption, dir) in [(encrypted, dir.path()), (Encryption::default(), plain.path())] {
        let (rig, kv) = (Rig::loaded(dir, &encryption), dir.join("kv"));
        // Nothing is left for a compaction to change meanwhile.
        rig.engine.compact_to_last_level(Cf::Default, &key(0), &key(KEYS));
        let shadow =
            |name| RocksEngine::open_shadow_with(&kv, &dir.join(name), &options(), &encryption);
        assert_eq!(rig.keys_in(&shadow("whole").unwrap()).len(), rig.model.len());

        let lost = native::list(&rig.engine.db).files[2].number;
        std::fs::remove_file(kv.join(format!("{lost:06}.blob"))).unwrap();
        assert!(shadow("damaged").is_err());
        let salvaged =
            RocksEngine::salvage_with(&kv, &dir.join("salvaged"), &options(), &encryption);
        let expected: Vec<_> = (0..KEYS).filter(|number| number % 8 != 2).collect();
        assert_eq!(rig.keys_in(&salvaged.unwrap()), expected);
    }
}

#[test]
fn a_salvage_drops_damaged_values_but_none_that_it_only_cannot_open() {
    let dir = tempfile::tempdir().unwrap();
    let mut rig = Rig::at(dir.path(), &Encryption::default(), Feature::BlobFiles.since());
    rig.engine.blobs.recent_bytes.store(START_BYTES, Relaxed);
    rig.write(0..4);
    let number = native::list(&rig.engine.db).files[0].number;
    let (file, aside) = (dir.path().join(format!("kv/{number:06}.blob")), dir.path().join("aside"));
    std::fs::rename(&file, &aside).unwrap();
    std::os::unix::fs::symlink(&file, &file).unwrap();
    assert!(rig.engine.drop_unreadable_blobs().is_err());

    let mut content = std::fs::read(&aside).unwrap();
    content[VALUE_BYTES as usize * 3 / 2] ^= 1;
    std::fs::remove_file(&file).unwrap();
    std::fs::write(&file, content).unwrap();
    rig.engine.drop_unreadable_blobs().unwrap();
    assert_eq!(rig.keys_in(&rig.engine), [0, 2, 3]);
}
