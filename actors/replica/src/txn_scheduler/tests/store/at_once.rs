//! Reads and commands that are served without a worker.
use super::*;
use crate::testing::FaultyEngine;
use crate::txn_scheduler::actor::start_shard;
use crate::txn_scheduler::core::Load;
use crate::txn_scheduler::shards::Common;
use troupe_runtime::shard::Shard;
use troupe_storage::engine::rocks::{RocksEngine, RocksOptions};
use troupe_types::command::{SMALL_READ, SMALL_VALUE};
use troupe_types::txn::ClientHints;

impl World {
    async fn commit_value(&self, name: &str, bytes: u64, start_ts: u64) {
        let TxnCommand::Prewrite(mut it) = prewrite(&[name], start_ts, false) else { panic!() };
        it.mutations[0].op =
            MutationOp::Put { value: vec![0; bytes as usize].into(), expires_at: None };
        assert!(self.txn(TxnCommand::Prewrite(it)).await.starts_with("Prewritten"));
        assert_eq!(self.txn(commit(&[name], start_ts)).await, "Done");
    }

    /// Returns each row's commit timestamp, 0 if there is no row, and `None` if the get was not served.
    fn at_once(&self, target: RegionTarget, gets: &[(&str, u64)]) -> Vec<Option<u64>> {
        let get = |(name, ts): &(&str, u64)| ReadCommand::TxnGet {
            keys: keys(&[name]),
            view: ReadView::at(Timestamp(*ts)),
            keys_only: false,
            max_bytes: 100,
        };
        let commit_ts = |reply| match reply {
            ReadReply::TxnValues(values) => match &values[..] {
                [TxnValue::Row(row)] => row.as_ref().map_or(0, |it| it.commit_ts.get()),
                other => panic!("{other:?}"),
            },
            other => panic!("{other:?}"),
        };
        let replies = self.stores.get_at_once(target, &Vec::from_iter(gets.iter().map(get)));
        replies.into_iter().map(|it| it.map(commit_ts)).collect()
    }

    /// Returns an engine with the Store's rows, none of which is in memory.
    fn cold_copy(&self, folder: &tempfile::TempDir) -> Arc<RocksEngine> {
        let open = || RocksEngine::open(folder.path(), &RocksOptions::default()).unwrap();
        reads::copy(&*self.store.engine, &open());
        Arc::new(open())
    }
}

#[test]
fn gets_that_share_a_snapshot_each_have_their_own_timestamp_and_checks() {
    run(|env| async {
        let world = World::with_real_commands(env).await;
        world.commit_value("a", 1, 10).await;
        world.commit_value("a", 1, 20).await;
        world.commit_value("large", 101, 10).await;
        assert!(world.txn(prewrite(&["locked"], 30, false)).await.starts_with("Prewritten"));
        world.store.safe_point.heard(Timestamp(9), world.env.now());
        let (gets, expected): (Vec<_>, Vec<_>) = [
            (("a", 10), Some(0)),
            (("a", 11), Some(11)),
            (("a", u64::MAX), Some(21)),
            (("locked", 29), Some(0)),
            (("locked", 30), None),
            (("large", 30), None),
            (("a", 8), None),
            (("a", u64::MAX - 1), None),
        ]
        .into_iter()
        .unzip();
        assert_eq!(world.at_once(target(), &gets), expected);
        assert!(world.store.concurrency.max_ts().get() < u64::MAX - 1);
        let older = RegionTarget { epoch: RegionEpoch { conf_ver: 1, version: 0 }, ..target() };
        assert_eq!(world.at_once(older, &gets), []);
        world.store.router.get(REGION).unwrap().view.set_lease(Moment(0));
        assert_eq!(world.at_once(target(), &gets), []);
    });
}

#[test]
fn gets_that_share_a_snapshot_see_an_asynchronous_commit_or_stay_below_it() {
    run(|env| async {
        let world = World::with_real_commands(env).await;
        world.until_prewritten("z", 1000).await;
        assert_eq!(world.at_once(target(), &[("b", 400), ("a", 500)]), [Some(0); 2]);
        world.log_worker.stall();
        let in_flight = world.begin(prewrite(&["a"], 100, true));
        until("the lock is published", || world.store.concurrency.published() == 1).await;
        let found = world.at_once(target(), &[("a", 500), ("a", 600), ("b", 600)]);
        assert_eq!(found, [Some(0), None, Some(0)]);
        world.log_worker.resume();
        let answer = in_flight.await.unwrap();
        assert!(answer.contains("min_commit_ts: 501"), "{answer}");
    });
}

#[test]
fn a_get_that_needs_the_disk_is_not_served_at_once() {
    run(|env| async {
        let (mut world, folder) =
            (World::with_real_commands(env).await, tempfile::tempdir().unwrap());
        world.commit_value("a", 1, 10).await;
        world.store.engine = world.cold_copy(&folder);
        world.own_stores =
            Some(std::mem::replace(&mut world.stores, LocalStores::new([world.store.clone()])));
        assert_eq!(world.at_once(target(), &[("a", 20)]), [None]);
        assert_eq!(world.get("a", 20).await, "of 11");
        assert_eq!(world.at_once(target(), &[("a", 20)]), [Some(11)]);
    });
}

#[test]
fn the_scheduler_runs_only_small_commands_from_memory_itself() {
    run(|env| async {
        let mut world = World::with_real_commands(env).await;
        world.commit_value("a", 1, 10).await;
        let (worker, folder) = (InlineWorker::stalled(), tempfile::tempdir().unwrap());
        world.store.scheduler = with_parts(&world.env, &world.store, &world.pd, |parts| {
            parts.execute = troupe_storage::txn::execute;
            parts.engine = world.cold_copy(&folder);
            parts.worker = worker.clone();
        });
        world.own_stores =
            Some(std::mem::replace(&mut world.stores, LocalStores::new([world.store.clone()])));
        world.until_scheduled().await;
        let needs_worker = async |names: &[&str]| {
            let answer = world.begin(lock(names, 20, None));
            until("it is run or queued", || answer.is_finished() || worker.queued() > 0).await;
            let is_queued = worker.queued() > 0;
            worker.run_queued();
            assert!(answer.await.unwrap().starts_with("Locked"));
            is_queued
        };
        assert!(needs_worker(&["a"]).await, "the row is on disk");
        assert!(!needs_worker(&["a"]).await);
        let many = Vec::from_iter((0..33).map(|it| format!("k{it}")));
        assert!(needs_worker(&Vec::from_iter(many.iter().map(String::as_str))).await);
    });
}

#[test]
fn only_commands_that_start_together_share_a_snapshot() {
    run(|env| async {
        let (mut world, engine) =
            (World::with_real_commands(env).await, Arc::new(FaultyEngine::default()));
        world.store.scheduler = with_parts(&world.env, &world.store, &world.pd, |parts| {
            parts.execute = troupe_storage::txn::execute;
            parts.engine = engine.clone();
        });
        world.own_stores =
            Some(std::mem::replace(&mut world.stores, LocalStores::new([world.store.clone()])));
        world.until_scheduled().await;
        assert!(world.txn(lock(&["z"], 20, None)).await.starts_with("Locked"));
        // The second command on a key has to wait for its latch.
        for (names, snapshots) in [(["a", "b", "c"], 1), (["d", "e", "d"], 2)] {
            engine.snapshots.store(0, Ordering::SeqCst);
            for answer in names.map(|name| world.begin(lock(&[name], 20, None))) {
                assert!(answer.await.unwrap().starts_with("Locked"));
            }
            assert_eq!(engine.snapshots.load(Ordering::SeqCst), snapshots);
        }
    });
}

#[test]
fn a_lock_request_can_ask_for_small_values_only() {
    run(|env| async {
        let world = World::with_real_commands(env).await;
        world.commit_value("a", SMALL_VALUE, 10).await;
        world.commit_value("b", 1, 10).await;
        let has_values = async |names: &[&str], small_values_only| {
            let TxnCommand::PessimisticLock(it) = lock(names, 20, None) else { panic!() };
            let command =
                TxnCommand::PessimisticLock(PessimisticLock { return_values: true, ..it });
            let hints = ClientHints { small_values_only, ..ClientHints::default() };
            let reply = world.serve(RegionBody::HintedTxn(command.into(), hints)).await;
            let Ok(RegionReply::Txn(result)) = reply else { panic!("{reply:?}") };
            let Ok(TxnReply::Locked(keys)) = *result else { panic!("{result:?}") };
            assert!(keys.iter().all(|it| it.exists));
            Vec::from_iter(keys.iter().map(|it| it.value.is_some()))
        };
        assert_eq!(has_values(&["a"], true).await, [true]);
        assert_eq!(has_values(&["a", "b"], true).await, [false; 2]);
        assert_eq!(has_values(&["a", "b"], false).await, [true; 2]);
    });
}

#[test]
fn the_scheduler_leaves_large_values_to_a_worker() {
    run(|env| async {
        let (mut world, worker) = (World::with_real_commands(env).await, InlineWorker::stalled());
        world.commit_value("a", SMALL_READ * 2 / 3, 10).await;
        world.commit_value("b", SMALL_READ * 2 / 3, 10).await;
        world.store.scheduler = with_parts(&world.env, &world.store, &world.pd, |parts| {
            parts.execute = troupe_storage::txn::execute;
            parts.worker = worker.clone();
        });
        world.own_stores =
            Some(std::mem::replace(&mut world.stores, LocalStores::new([world.store.clone()])));
        world.until_scheduled().await;
        for (names, needs_worker) in [(&["a"][..], false), (&["a", "b"], true)] {
            let TxnCommand::PessimisticLock(it) = lock(names, 20, None) else { panic!() };
            let request = PessimisticLock { return_values: true, ..it };
            let answer = world.begin(TxnCommand::PessimisticLock(request));
            until("it is run or queued", || answer.is_finished() || worker.queued() > 0).await;
            assert_eq!(worker.queued() > 0, needs_worker);
            worker.run_queued();
            assert!(answer.await.unwrap().starts_with("Locked"));
        }

        let TxnCommand::PessimisticLock(it) = lock(&["a", "b"], 20, None) else { panic!() };
        let large = TxnCommand::PessimisticLock(PessimisticLock { return_values: true, ..it });
        let batch = [large, lock(&["c"], 20, None)].map(|command| world.begin(command));
        until("the large one is queued", || worker.queued() > 0).await;
        assert!(world.txn(lock(&["d"], 20, None)).await.starts_with("Locked"));
        assert!(!batch[1].is_finished(), "the rest of the batch waits for the worker too");
        worker.run_queued();
        for answer in batch {
            assert!(answer.await.unwrap().starts_with("Locked"));
        }
    });
}

#[test]
fn an_idle_shard_admits_commands_by_the_current_load_of_the_others() {
    run(|env| async {
        let mut world = World::with_real_commands(env).await;
        let (parts, common) =
            (model::parts(&world.env, &world.store, &world.pd), Arc::new(Common::new(2, 0)));
        let full = Load { bytes: parts.options.bytes, ..Load::default() };
        // The first shard has all Regions, and the test plays the second.
        let (first, second) = (Shard { index: 0, count: 1 }, Shard { index: 1, count: 2 });
        world.store.scheduler.port = start_shard(parts, ActorId(0), first, common.clone()).0;
        world.own_stores =
            Some(std::mem::replace(&mut world.stores, LocalStores::new([world.store.clone()])));
        world.until_scheduled().await;
        for (load, expected) in [(full, "busy"), (Load::default(), "Locked")] {
            common.loads.beside(second, load);
            let answer = world.txn(lock(&["a"], 10, None)).await;
            assert!(answer.starts_with(expected), "{answer}");
        }
    });
}
