//! Tests of the row that identifies a Store.
use super::*;
use crate::engine::memory::MemoryEngine;

#[test]
fn older_builds_refuse_a_directory_once_it_is_upgraded() {
    let (cluster, node, store) = (ClusterId(7), NodeId(1), StoreId(2));
    let ident = StoreIdent { cluster, node, store, identity: 9, bootstrapped: true };
    let engine = MemoryEngine::new();
    let old = Modify::Put(Cf::Raft, STORE_IDENT_KEY.into(), codec::encode(&ident).into());
    engine.write(WriteBatch { changes: vec![old] }, Durability::Synced).unwrap();
    assert_eq!(read_store_ident(&engine).unwrap().as_ref(), Some(&ident));

    upgrade_layout(&engine, &ident).unwrap();
    assert_eq!(read_store_ident(&engine).unwrap(), Some(ident));
    let durable = engine.get_persisted(Cf::Raft, STORE_IDENT_KEY).unwrap().unwrap();
    assert!(codec::decode::<StoreIdent>(&durable).is_err());
}
