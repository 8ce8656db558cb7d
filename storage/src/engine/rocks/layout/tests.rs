//! Tests the size of files, and that older builds never meet Zstandard.
use super::super::RocksOptions;
use super::*;
use crate::engine::KvEngine;
use crate::engine::contract::{buffered, put, range, scan};
use crate::region_state::{StoreIdent, ident_row_at};
use std::path::Path;
use troupe_types::version::ClusterVersion;
use troupe_types::{ClusterId, NodeId, StoreId};

/// Returns whether a table file in `dir` has the magic number of a Zstandard frame in its first block.
fn has_zstandard(dir: &Path) -> bool {
    let paths = std::fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path());
    let mut files = paths.filter_map(|path| std::fs::read(path).ok());
    files.any(|file| file.windows(4).take(8).any(|bytes| bytes == [0x28, 0xb5, 0x2f, 0xfd]))
}

#[test]
fn files_grow_with_the_data() {
    let mib = [0, 5, 8, 20, 3000].map(|gib| file_bytes(gib << 30) >> 20);
    assert_eq!(mib, [32, 32, 64, 128, 128]);
}

#[test]
fn zstandard_waits_for_a_durable_cluster_version_and_stays_out_of_snapshots() {
    let [dir, exported] = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let options = RocksOptions { write_buffer_bytes: 64 << 10, ..RocksOptions::default() };
    let engine = RocksEngine::open(dir.path(), &options).unwrap();
    let row = |n| put(Cf::Default, &format!("k{n:06}"), &format!("row {n} of a table"));
    buffered(&engine, (0..100_000).map(row).collect());
    let (cluster, node, store) = (ClusterId(1), NodeId(1), StoreId(1));
    let ident = StoreIdent { cluster, node, store, identity: 1, bootstrapped: true };
    let rewrites_with_zstandard = || {
        engine.adapt_to_disk().unwrap();
        engine.compact_to_last_level(Cf::Default, b"k", b"l");
        has_zstandard(dir.path())
    };
    buffered(&engine, vec![ident_row_at(&ident, ClusterVersion(1))]);
    engine.make_durable().unwrap();
    assert!(!rewrites_with_zstandard());
    buffered(&engine, vec![ident_row_at(&ident, Feature::BulkData.since())]);
    assert!(!rewrites_with_zstandard(), "a crash would lose the version");
    engine.make_durable().unwrap();
    assert!(rewrites_with_zstandard());
    let cache = engine.property(rocksdb::properties::BLOCK_CACHE_CAPACITY).unwrap();
    assert_eq!(cache, options.block_cache_bytes, "the other table options are kept");

    let (snapshot, all) = (engine.snapshot(), range("k", "l"));
    assert_eq!(scan(&*snapshot, Cf::Default, &all, false).len(), 100_000);
    assert_eq!(engine.export(&*snapshot, &all, exported.path()).unwrap().len(), 1);
    assert!(!has_zstandard(exported.path()));
}

/// Regression: every merge of level 0 rewrote the last level until that had 256 MiB, in the end with Zstandard.
#[test]
fn level_0_is_merged_into_a_level_of_its_own_size() {
    for (buffer, base) in [(4, 64), (16, 64), (32, 128), (128, 256)] {
        let dir = tempfile::tempdir().unwrap();
        let options = RocksOptions { write_buffer_bytes: buffer << 20, ..RocksOptions::default() };
        drop(RocksEngine::open(dir.path(), &options).unwrap());
        let log = std::fs::read_to_string(dir.path().join("LOG")).unwrap();
        let (_, of_writes) = log.split_once("Options for column family [write]").unwrap();
        let (_, value) = of_writes.split_once("max_bytes_for_level_base: ").unwrap();
        assert_eq!(value.lines().next().unwrap(), (base << 20).to_string());
    }
}
