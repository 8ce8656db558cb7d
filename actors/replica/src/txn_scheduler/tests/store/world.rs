//! The Store under test, with fakes for its disks, threads, network and PD.
use super::*;
use troupe_storage::engine::KvEngine;

pub(super) use crate::testing::one_store::*;

pub(super) struct World {
    pub(super) env: Env,
    pub(super) store: StoreHandle,
    pub(super) stores: LocalStores,
    pub(super) own_stores: Option<LocalStores>,
    pub(super) pd: Arc<FakePd>,
    pub(super) transport: Arc<FakeTransport>,
    pub(super) log_worker: Arc<InlineWorker>,
    panics: Arc<PlantedPanics>,
    _folder: tempfile::TempDir,
}

impl World {
    /// Starts a Store that leads the system Region and one transactional Region.
    pub(super) async fn start(env: Env) -> Self {
        let mut world = Self::with_real_commands(env).await;
        world.store.scheduler = with_model(&world.env, &world.store, &world.pd);
        // The Store's detector client still refers to the original `LocalStores`, so keep it alive.
        let stores = LocalStores::new([world.store.clone()]);
        world.own_stores = Some(std::mem::replace(&mut world.stores, stores));
        world.until_scheduled().await;
        world
    }

    pub(super) async fn with_real_commands(env: Env) -> Self {
        let regions =
            [shape(SYSTEM_REGION, KeyRange::system()), shape(REGION, KeyRange::txn_space())];
        let (engine, log) = (Arc::new(MemoryEngine::new()), Arc::new(MemoryRaftLog::new()));
        create_replicas(&*engine, STORE, &regions);
        let world = Self::on_disks(env, tempfile::tempdir().unwrap(), engine, log);
        world.until_led().await;
        world
    }

    /// Starts a Store from the contents of these disks.
    pub(super) fn on_disks(
        env: Env,
        folder: tempfile::TempDir,
        engine: Arc<dyn KvEngine>,
        log: Arc<MemoryRaftLog>,
    ) -> Self {
        let (pd, transport) = (Arc::new(FakePd::default()), Arc::new(FakeTransport::default()));
        let (spawner, panics) = (InlineSpawner::default(), Arc::new(PlantedPanics::default()));
        let log_worker = spawner.log.clone();
        let env = env.with(|it| (it.spawner, it.faults) = (Arc::new(spawner), panics.clone()));
        let disks = StoreDisks { folder: folder.path().to_owned(), engine, log };
        let store = start_store(&env, disks, &pd, &transport);
        let stores = LocalStores::new([store.clone()]);
        Self {
            env,
            store,
            stores,
            own_stores: None,
            pd,
            transport,
            log_worker,
            panics,
            _folder: folder,
        }
    }

    /// Makes the data Region's replica panic once.
    pub(super) fn crash_at_next_tick(&self) {
        self.panics.plant(FaultPoint::PeerTick, REGION, 1);
    }

    /// Waits for the scheduler, which starts asynchronously.
    pub(super) async fn until_scheduled(&self) {
        for _ in 0..5000 {
            if self.serve(RegionBody::LockWaits).await.is_ok() {
                return;
            }
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
        panic!("the scheduler did not start");
    }

    pub(super) async fn until_led(&self) {
        until_led(&self.env, &self.store, REGION).await;
    }

    pub(super) fn serve(&self, body: RegionBody) -> BoxFuture<'static, RegionResult> {
        let target = match body {
            RegionBody::Detect(_) => RegionTarget { region: SYSTEM_REGION, ..target() },
            _ => target(),
        };
        let request = RegionRequest { store: STORE, target, body };
        self.stores.serve(request, self.env.now().after(Duration::from_secs(20)))
    }

    /// Submits a command and returns a task that yields its reply.
    pub(super) fn begin(&self, command: TxnCommand) -> actix_rt::task::JoinHandle<String> {
        let answer = self.serve(RegionBody::Txn(Box::new(command)));
        actix_rt::spawn(async move { short(&answer.await) })
    }

    pub(super) async fn txn(&self, command: TxnCommand) -> String {
        self.begin(command).await.unwrap()
    }

    /// Retries an async-commit prewrite until it is accepted.
    pub(super) async fn until_prewritten(&self, name: &str, start_ts: u64) -> String {
        for _ in 0..1000 {
            let answer = self.txn(prewrite(&[name], start_ts, true)).await;
            if answer.starts_with("Prewritten") {
                return answer;
            }
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        panic!("the async-commit prewrite was never accepted");
    }

    pub(super) async fn get(&self, name: &str, ts: u64) -> String {
        let view = ReadView::at(Timestamp(ts));
        let command = ReadCommand::TxnGet {
            keys: keys(&[name]),
            view,
            keys_only: false,
            max_bytes: u64::MAX,
        };
        match self.serve(RegionBody::Read { command, consistency: Consistency::Leader }).await {
            Ok(RegionReply::Read(ReadReply::TxnValues(values))) => match &values[0] {
                TxnValue::Row(None) => "nothing".to_owned(),
                TxnValue::Row(Some(row)) => format!("of {}", row.commit_ts),
                TxnValue::Locked(lock) => format!("locked by {}", lock.start_ts),
            },
            Ok(RegionReply::ReadRefused(error)) => error.to_string(),
            other => panic!("{other:?}"),
        }
    }

    /// Scans the whole key space. Returns the row count and the lock that ended the page, if any.
    pub(super) async fn scan(&self, ts: u64) -> (usize, Option<u64>) {
        let view = ReadView::at(Timestamp(ts));
        let (limit, max_bytes) = (100, 1 << 20);
        let (range, reverse, keys_only) = (KeyRange::txn_space(), false, false);
        let command = ReadCommand::TxnScan { range, view, limit, max_bytes, reverse, keys_only };
        match self.serve(RegionBody::Read { command, consistency: Consistency::Leader }).await {
            Ok(RegionReply::Read(ReadReply::TxnRows { rows, lock, .. })) => {
                (rows.len(), lock.map(|lock| lock.start_ts.get()))
            }
            other => panic!("{other:?}"),
        }
    }

    /// Counts the engine's rows in the transactional space.
    pub(super) fn rows(&self, cf: Cf) -> usize {
        let mut rows = 0;
        let all = KeyRange::txn_space().data_range();
        let counted = self.store.engine.snapshot().scan(cf, &all, false, &mut |_, _| {
            rows += 1;
            ControlFlow::Continue(())
        });
        counted.unwrap();
        rows
    }

    /// Counts the Region's in-memory locks.
    pub(super) async fn remembered(&self) -> usize {
        let (reply, answer) = ReplyTo::channel();
        let (range, max_ts) = (KeyRange::txn_space(), Timestamp::MAX);
        let ask = SchedulerMessage::RememberedLocksQuery {
            region: Some(REGION),
            range,
            max_ts,
            limit: 100,
            reply,
        };
        self.store.scheduler.port.cast(ask);
        answer.await.unwrap().len()
    }

    pub(super) async fn waiting(&self) -> usize {
        match self.serve(RegionBody::LockWaits).await.unwrap() {
            RegionReply::Session(reply) => match *reply {
                Ok(SessionReply::Waits(waits)) => waits.len(),
                other => panic!("{other:?}"),
            },
            other => panic!("{other:?}"),
        }
    }

    pub(super) async fn until_waiting(&self, count: usize) {
        for _ in 0..5000 {
            if self.waiting().await == count {
                return;
            }
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
        panic!("timed out waiting for {count} commands to block");
    }

    /// Returns whether the leader reports a follower read at `ts` as blocked by a lock.
    pub(super) async fn is_blocked(&self, name: &str, ts: u64) -> bool {
        let range = KeyRange::new(key(name), troupe_types::key::successor(&key(name)));
        let view = Box::new(ReadView::at(Timestamp(ts)));
        let body = RegionBody::SnapshotReadIndex { ranges: vec![range], view };
        match self.serve(body).await.unwrap() {
            RegionReply::ReadBlocked(_) => true,
            RegionReply::ReadIndex(_) => false,
            other => panic!("{other:?}"),
        }
    }
}
