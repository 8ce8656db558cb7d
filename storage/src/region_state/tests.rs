//! Tests of the row that identifies a Store.
use super::*;
use crate::engine::memory::MemoryEngine;
use crate::engine::{Durability, WriteBatch};

#[test]
fn a_directory_of_another_version_is_refused() {
    let (cluster, node, store) = (ClusterId(7), NodeId(1), StoreId(2));
    let ident = StoreIdent { cluster, node, store, identity: 9, bootstrapped: true };
    let engine = MemoryEngine::new();
    let write = |row| engine.write(WriteBatch { changes: vec![row] }, Durability::Synced).unwrap();
    write(ident_row(&ident));
    assert_eq!(read_store_ident(&engine).unwrap().as_ref(), Some(&ident));

    write(ident_row_at(&ident, ClusterVersion::LATEST));
    assert_eq!(read_store_ident(&engine).unwrap().as_ref(), Some(&ident));
    assert_eq!(read_cluster_version(&engine).unwrap(), ClusterVersion::LATEST);

    let newer = [&[LATEST_LAYOUT + 1][..], &codec::encode(&ident)].concat();
    write(Modify::Put(Cf::Raft, STORE_IDENT_KEY.into(), newer.into()));
    let refused = read_store_ident(&engine).unwrap_err().to_string();
    let versions =
        format!("has version {}, and this build reads version {LATEST_LAYOUT}", LATEST_LAYOUT + 1);
    assert!(refused.contains(&versions), "{refused}");
}
