//! Tests of how a Store schedules reads.
use super::*;
use crate::store::StoreHandle;
use troupe_storage::engine::rocks::{RocksEngine, RocksOptions};
use troupe_storage::engine::{Durability, KvEngine, Modify, WriteBatch};
use troupe_types::error::BusyReason;

/// Copies all rows from `from` to an on-disk engine.
pub(super) fn copy(from: &dyn KvEngine, to: &RocksEngine) {
    let mut changes = Vec::new();
    for cf in Cf::ALL {
        let copied = from.snapshot().scan(cf, &KeyRange::default(), false, &mut |key, value| {
            changes.push(Modify::Put(cf, key.to_vec().into(), value.to_vec().into()));
            ControlFlow::Continue(())
        });
        copied.unwrap();
    }
    to.write(WriteBatch { changes }, Durability::Synced).unwrap();
}

fn read(command: ReadCommand) -> RegionRequest {
    let body = RegionBody::Read { command, consistency: Consistency::Leader };
    RegionRequest { store: STORE, target: target(), body }
}

/// Regression test: one client's scans and checksums blocked all other clients' uncached point reads.
#[test]
fn an_uncached_point_read_does_not_wait_for_scans() {
    run(|env| async {
        let mut world = World::with_real_commands(env).await;
        assert!(world.txn(prewrite(&["a"], 10, false)).await.starts_with("Prewritten"));
        assert_eq!(world.txn(commit(&["a"], 10)).await, "Done");
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("kv");
        let open = || RocksEngine::open(&path, &RocksOptions::default()).unwrap();
        copy(&*world.store.engine, &open());
        let scans = InlineWorker::stalled();
        world.store.engine = Arc::new(open());
        world.store.read_pool = scans.clone();
        let stores = LocalStores::new([world.store.clone()]);

        let deadline = world.env.now().after(Duration::from_secs(20));
        let scan = ReadCommand::ScanLocks {
            range: KeyRange::txn_space(),
            max_ts: Timestamp(20),
            limit: 100,
        };
        for _ in 0..2 {
            actix_rt::spawn(stores.serve(read(scan.clone()), deadline));
        }
        until("two scans wait", || scans.queued() == 2).await;
        let view = world.store.engine.snapshot();
        let all = KeyRange::default();
        let in_memory = view.in_memory().unwrap();
        let cold = in_memory.scan(Cf::Write, &all, false, &mut |_, _| ControlFlow::Break(()));
        assert!(matches!(cold, Err(StorageError::NotInMemory)), "{cold:?}");
        let (keys, view) = (keys(&["a"]), ReadView::at(Timestamp(20)));
        let get = ReadCommand::TxnGet { keys, view, keys_only: false, max_bytes: u64::MAX };
        let points = InlineWorker::stalled();
        let busy = StoreHandle { point_reads: points.clone(), ..world.store.clone() };
        actix_rt::spawn(LocalStores::new([busy]).serve(read(get.clone()), deadline));
        until("the read is sent to the pool", || points.queued() == 1).await;
        let found = stores.serve(read(get), deadline).await;
        let Ok(RegionReply::Read(ReadReply::TxnValues(values))) = found else {
            panic!("{found:?}")
        };
        assert!(matches!(&values[0], TxnValue::Row(Some(row)) if row.commit_ts == Timestamp(11)));
    });
}

/// Regression test: clients kept retrying reads that were rejected for lack of memory. Each retry read
/// a large value just to find its length, which delayed small reads.
#[test]
fn a_large_value_is_not_reread_for_its_length() {
    run(|env| async {
        const LENGTH: u64 = 1 << 20;
        let world = World::with_real_commands(env).await;
        let TxnCommand::Prewrite(mut large) = prewrite(&["a"], 10, false) else { unreachable!() };
        let value = vec![b'x'; LENGTH as usize].into();
        large.mutations[0].op = MutationOp::Put { value, expires_at: None };
        assert!(world.txn(TxnCommand::Prewrite(large)).await.starts_with("Prewritten"));
        assert_eq!(world.txn(commit(&["a"], 10)).await, "Done");
        let get = async |max_bytes| {
            let (keys, view) = (keys(&["a"]), ReadView::at(Timestamp(40)));
            let command = ReadCommand::TxnGet { keys, view, keys_only: false, max_bytes };
            let body = RegionBody::Read { command, consistency: Consistency::Leader };
            match world.serve(body).await {
                Ok(RegionReply::Read(ReadReply::TxnValues(values))) => match &values[..] {
                    [TxnValue::Row(Some(row))] => Ok(row.value.len()),
                    other => panic!("{other:?}"),
                },
                Ok(RegionReply::Read(ReadReply::TooLong(bytes))) => Err(bytes),
                other => panic!("{other:?}"),
            }
        };
        assert_eq!(get(1000).await, Err(LENGTH));
        // Delete the value, so any attempt to read it reports corruption.
        let values = Modify::DeleteRange(Cf::Default, KeyRange::txn_space().data_range());
        let batch = WriteBatch { changes: vec![values] };
        world.store.engine.write(batch, Durability::Buffered).unwrap();
        assert_eq!(get(1000).await, Err(LENGTH), "the value is not read");
        assert!(world.txn(prewrite(&["a"], 30, false)).await.starts_with("Prewritten"));
        assert_eq!(world.txn(commit(&["a"], 30)).await, "Done");
        assert_eq!(get(1000).await, Ok(1), "a newer version has its own length");
    });
}

/// Regression test: scans queued behind thousands of checksums.
#[test]
fn the_checksum_queue_is_bounded() {
    run(|env| async {
        let mut world = World::with_real_commands(env).await;
        let pool = InlineWorker::stalled();
        world.store.read_pool = pool.clone();
        let stores = LocalStores::new([world.store.clone()]);
        let deadline = world.env.now().after(Duration::from_secs(20));
        let sum = ReadCommand::RawChecksum { range: KeyRange::txn_space(), limit: 100 };
        let ask = || actix_rt::spawn(stores.serve(read(sum.clone()), deadline));
        let queued = || pool.queued();
        let asked: Vec<_> = (0..10).map(|_| ask()).collect();
        let answered = || asked.iter().filter(|one| one.is_finished()).count();
        until("four are queued, the rest rejected", || (queued(), answered()) == (4, 6)).await;
        for one in asked.into_iter().filter(|one| one.is_finished()) {
            let busy = RegionError::ServerIsBusy { what: BusyReason::ReadPool, backoff_ms: 10 };
            assert_eq!(one.await.unwrap(), Err(busy));
        }
        pool.drop_queued();
        ask();
        until("the next one is queued", || queued() == 1).await;
    });
}

/// Regression test: neither the number of queued reads nor the size of their results was limited.
#[test]
fn the_read_queue_is_bounded_by_bytes() {
    run(|env| async {
        let mut world = World::with_real_commands(env).await;
        let (gets, scans) = (InlineWorker::stalled(), InlineWorker::stalled());
        (world.store.point_reads, world.store.read_pool) = (gets.clone(), scans.clone());
        let stores = LocalStores::new([world.store.clone()]);
        let deadline = world.env.now().after(Duration::from_secs(20));
        let (view, max_bytes) = (ReadView::at(Timestamp(20)), 8 << 20);
        let get = ReadCommand::TxnGet {
            keys: keys(&["a"]),
            view: view.clone(),
            keys_only: false,
            max_bytes,
        };
        let scan = ReadCommand::TxnScan {
            range: KeyRange::txn_space(),
            view,
            limit: 10,
            max_bytes,
            reverse: false,
            keys_only: false,
        };
        for (command, pool) in [(get, gets), (scan, scans)] {
            let ask = || actix_rt::spawn(stores.serve(read(command.clone()), deadline));
            let queued = || pool.queued();
            let asked: Vec<_> = (0..200).map(|_| ask()).collect();
            let answered = || asked.iter().filter(|one| one.is_finished()).count();
            until("each is queued or rejected", || queued() + answered() == 200).await;
            assert!((64..=128).contains(&queued()), "{} are queued", queued());
            pool.drop_queued();
            ask();
            until("the next one is queued", || queued() == 1).await;
        }
    });
}
