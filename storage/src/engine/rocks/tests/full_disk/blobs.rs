//! Tests that blob files can be emptied on a disk that is nearly full.
use super::*;
use crate::engine::rocks::blobs::number_of;
use crate::region_state::{StoreIdent, ident_row_at};
use troupe_types::version::Feature;
use troupe_types::{ClusterId, NodeId, StoreId};

/// The Store gives up its reserve only once less is free than the engine requests.
#[test]
fn the_requested_space_suffices_to_empty_a_blob_file() {
    let Some(folder) = child_dir() else {
        return run_in_small_disk("blobs::the_requested_space_suffices_to_empty_a_blob_file");
    };
    let options = RocksOptions { write_buffer_bytes: MIB, ..RocksOptions::default() };
    let engine = RocksEngine::open(&folder.join("kv"), &options).unwrap();
    let (cluster, node, store) = (ClusterId(1), NodeId(1), StoreId(1));
    let ident = StoreIdent { cluster, node, store, identity: 1, bootstrapped: true };
    buffered(&engine, vec![ident_row_at(&ident, Feature::BlobFiles.since())]);
    let value = |n: u32| {
        let parts = rows(n * 64, 64).changes.into_iter().map(|row| match row {
            Modify::Put(_, _, value) => value,
            other => panic!("unexpected {other:?}"),
        });
        Bytes::from(parts.collect::<Vec<_>>().concat())
    };
    let values = |count: u32| {
        (0..count).map(|n| Modify::Put(Cf::Default, format!("z{n:08}").into(), value(n))).collect()
    };
    engine.make_durable().unwrap();
    engine.blobs.written(&WriteBatch { changes: values(192) });
    engine.adapt_to_disk().unwrap();
    // One batch makes one file, of 12 MiB.
    buffered(&engine, values(192));
    engine.make_durable().unwrap();
    let files = std::fs::read_dir(folder.join("kv")).unwrap();
    let number = files.filter_map(|it| number_of(&it.unwrap().path())).max().unwrap();

    let requested = engine.adapt_to_disk().unwrap();
    let ballast = std::fs::File::create(folder.join("ballast")).unwrap();
    let (_, free) = space_of(&folder).unwrap();
    let flags = rustix::fs::FallocateFlags::empty();
    rustix::fs::fallocate(&ballast, flags, 0, free - requested - MIB).unwrap();
    assert!(engine.empty_blob_files_through(number).unwrap(), "{requested} bytes were too few");
    assert_eq!(engine.get(Cf::Default, b"z00000191").unwrap(), Some(value(191)));
}
