//! Tests of a Store on three real actor threads, whose transactional Regions have different shards.
use super::*;
use crate::store::inbox::LocalStores;
use crate::store::{StoreDisks, StoreHandle};
use crate::testing::create_replicas;
use crate::testing::one_store::{STORE, shape, start_store, until_led};
use crate::txn_scheduler::ConcurrencyManager;
use futures::future::BoxFuture;
use std::time::Duration;
use troupe_runtime::env::CellOptions;
use troupe_runtime::real_env::{ThreadSpawner, real_env};
use troupe_runtime::testing::until;
use troupe_storage::engine::memory::MemoryEngine;
use troupe_storage::raft_log::memory::MemoryRaftLog;
use troupe_transport::node::RegionService;
use troupe_types::key::txn_key;
use troupe_types::range_change::Child;
use troupe_types::request::{AdminCommand, RegionBody, RegionRequest, RegionTarget};
use troupe_types::txn::{
    LockInfo, LockKind, PessimisticLock, ReadView, TxnCommand, TxnError, TxnReply,
};
use troupe_types::{Key, KeyRange, PeerId, SYSTEM_REGION, Timestamp};

const THREADS: usize = 3;
/// Holds the keys below `m`, and [`RIGHT`] the others.
const LEFT: RegionId = RegionId(7);
const RIGHT: RegionId = RegionId(8);

fn key(name: &str) -> Key {
    txn_key(0, name.as_bytes())
}

struct World {
    store: StoreHandle,
    stores: LocalStores,
}

/// Runs `test` on a Store that has just split off [`RIGHT`], while transaction 10 held `a` and `x`.
fn run(test: impl AsyncFnOnce(&World)) {
    assert_ne!(spread(LEFT.get(), THREADS), spread(RIGHT.get(), THREADS));
    let folder = tempfile::tempdir().unwrap();
    actix_rt::System::new().block_on(async {
        let spawner = Arc::new(ThreadSpawner::new(THREADS));
        let env = real_env(CellOptions::default(), 100).with(|it| it.spawner = spawner);
        let (engine, log) = (Arc::new(MemoryEngine::new()), Arc::new(MemoryRaftLog::new()));
        let all = [shape(SYSTEM_REGION, KeyRange::system()), shape(LEFT, KeyRange::txn_space())];
        create_replicas(&*engine, STORE, &all);
        let disks = StoreDisks { folder: folder.path().to_owned(), engine, log };
        let store = start_store(&env, disks, &Arc::default(), &Arc::default());
        let world = World { stores: LocalStores::new([store.clone()]), store };
        until_led(&env, &world.store, LEFT).await;
        for name in ["a", "x"] {
            world.lock(LEFT, name, 10, None).await.unwrap();
        }
        let children = vec![Child { id: RIGHT, start: key("m"), peers: vec![PeerId(108)] }];
        world.ask(LEFT, RegionBody::Admin(AdminCommand::Split { children })).await.unwrap();
        until_led(&env, &world.store, RIGHT).await;
        until("the parent shrinks", || world.target(LEFT).epoch.version > 1).await;
        test(&world).await;
    });
}

impl World {
    fn target(&self, region: RegionId) -> RegionTarget {
        let delegate = self.store.router.get(region).unwrap().view.delegate().unwrap();
        RegionTarget { region, epoch: delegate.region.epoch }
    }

    fn ask(&self, region: RegionId, body: RegionBody) -> BoxFuture<'static, RegionResult> {
        let request = RegionRequest { store: STORE, target: self.target(region), body };
        self.stores.serve(request, self.store.env.now().after(Duration::from_secs(60)))
    }

    fn lock(
        &self,
        region: RegionId,
        name: &str,
        start_ts: u64,
        wait_ms: Option<u64>,
    ) -> impl Future<Output = Result<TxnReply, TxnError>> + use<> {
        let command = TxnCommand::PessimisticLock(PessimisticLock {
            keys: vec![(key(name), false)],
            primary: key(name),
            start_ts: Timestamp(start_ts),
            for_update_ts: Timestamp(start_ts),
            lock_ttl_ms: 3000,
            wait_ms,
            return_values: false,
            check_existence: false,
            lock_only_if_exists: false,
            allow_conflict: false,
            unchanged_since: None,
            min_commit_ts: Timestamp(0),
        });
        let answer = self.ask(region, RegionBody::Txn(Box::new(command)));
        async move {
            match answer.await {
                Ok(RegionReply::Txn(reply)) => *reply,
                other => panic!("{other:?}"),
            }
        }
    }

    async fn query<T>(&self, message: impl FnOnce(ReplyTo<T>) -> SchedulerMessage) -> T {
        let (reply, answer) = ReplyTo::channel();
        self.store.scheduler.port.cast(message(reply));
        answer.await.unwrap()
    }

    async fn until_waiting(&self, count: usize) {
        for _ in 0..30_000 {
            if self.query(|reply| SchedulerMessage::LockWaitsQuery { reply }).await.len() == count {
                return;
            }
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
        panic!("{count} commands never waited");
    }
}

#[test]
fn locks_follow_their_keys_to_another_shard() {
    run(async |world| {
        for (region, held, free) in [(LEFT, "a", "b"), (RIGHT, "x", "y")] {
            let refused = world.lock(region, held, 20, None).await;
            assert!(matches!(refused, Err(TxnError::Locked(_))), "{refused:?}");
            world.lock(region, free, 20, None).await.unwrap();
        }
        let remembered = async |region: Option<RegionId>| {
            let (range, max_ts, limit) = (KeyRange::txn_space(), Timestamp::MAX, 10);
            let query = |reply| SchedulerMessage::RememberedLocksQuery {
                region,
                range,
                max_ts,
                limit,
                reply,
            };
            Vec::from_iter(world.query(query).await.into_iter().map(|lock| lock.key))
        };
        assert_eq!(remembered(Some(RIGHT)).await, [key("y")]);
        assert!(remembered(None).await.contains(&key("y")));
    });
}

#[test]
fn waits_are_listed_and_deadlocks_are_found_across_shards() {
    run(async |world| {
        world.lock(LEFT, "b", 20, None).await.unwrap();
        actix_rt::spawn(world.lock(RIGHT, "x", 20, Some(50_000)));
        actix_rt::spawn(world.lock(LEFT, "a", 30, Some(50_000)));
        world.until_waiting(2).await;
        let victim = world.lock(LEFT, "b", 10, Some(50_000)).await;
        assert!(matches!(victim, Err(TxnError::Deadlock { .. })), "{victim:?}");
    });
}

#[test]
#[allow(clippy::result_large_err, reason = "a port returns the rejected message")]
fn a_query_fails_if_a_shard_does_not_answer() {
    let answers = Port::from_fn(|message, _| {
        let SchedulerMessage::LockWaitsQuery { reply } = message else { panic!("{message:?}") };
        reply.send(Vec::new());
        Ok(())
    });
    let (reply, mut answer) = ReplyTo::channel();
    let shards = vec![answers, crate::testing::one_store::nowhere()];
    front(shards).cast(SchedulerMessage::LockWaitsQuery { reply });
    assert_eq!(answer.try_recv(), Err(tokio::sync::oneshot::error::TryRecvError::Closed));
}

/// A prewrite that a split has doomed may overlap one on the same key in the new Region.
#[test]
fn a_shard_cannot_replace_or_withdraw_another_shards_lock() {
    let lock = |start_ts| LockInfo {
        key: key("x"),
        primary: key("x"),
        start_ts: Timestamp(start_ts),
        kind: LockKind::Put,
        ttl_ms: 3000,
        txn_size: 1,
        for_update_ts: Timestamp(0),
        min_commit_ts: Timestamp(0),
        use_async_commit: true,
        secondaries: Vec::new(),
    };
    let (store, view) = (ConcurrencyManager::default(), ReadView::at(Timestamp(15)));
    let (doomed, current) = (store.for_shard(1), store.for_shard(2));
    let is_seen = || {
        assert_eq!(store.blocking(&key("x"), &view), Some(lock(10)));
        assert_eq!(store.first_blocking(&KeyRange::txn_space(), false, &view), Some(lock(10)));
        assert_eq!(store.keys_blocking(view.ts), [key("x")]);
    };
    current.publish([lock(10)]);
    doomed.publish([lock(20)]);
    is_seen();
    doomed.withdraw(&[key("x")]);
    is_seen();
    store.note_read(&view);
    assert_eq!(current.max_ts(), view.ts);
    current.withdraw(&[key("x")]);
    assert_eq!(store.published(), 0);
}

#[test]
fn a_shard_learns_the_latest_load_of_all_others() {
    let (loads, shard) = (Loads::new(3), |index| Shard { index, count: 3 });
    let load = |mib: usize, waits| Load { bytes: mib << 20, waits, wait_bytes: mib << 21 };
    assert_eq!(loads.beside(shard(0), load(1, 10)), Load::default());
    assert_eq!(loads.beside(shard(1), load(2, 20)), load(1, 10));
    assert_eq!(loads.beside(shard(2), load(4, 40)), load(3, 30));
    assert_eq!(loads.beside(shard(0), Load { bytes: 100, ..Load::default() }), load(6, 60));
    assert_eq!(loads.beside(shard(1), load(2, 20)), load(4, 40));
}
