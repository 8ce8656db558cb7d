//! The Store under test, with fakes for its disks, threads, network and PD.
use super::*;
use crate::replica::split_check::SplitOptions;
use std::cell::Cell;
use std::collections::BTreeMap;
use troupe_storage::engine::KvEngine;
use troupe_types::pd::{Expulsion, OperatorRequest, RegionReport, StoreInstructions};

pub(super) const STORE: StoreId = StoreId(1);

/// Capacity of the Store's disk in bytes.
pub(super) const DISK: u64 = 1 << 40;

pub(super) const SPLIT_KEYS: u64 = 1000;

thread_local! {
    /// Free bytes on the disk.
    pub(super) static FREE: Cell<u64> = const { Cell::new(DISK) };
}

/// A Store's replica count and its orphans.
pub(super) type Heartbeat = (u64, Vec<(RegionId, Peer)>);

/// A PD that issues timestamps unless `is_deaf` is set.
#[derive(Default)]
pub(super) struct FakePd {
    pub(super) clock: AtomicU64,
    pub(super) is_deaf: AtomicBool,
    pub(super) gc: Mutex<GcState>,
    /// Makes requests for the safe points fail.
    pub(super) hides_gc: AtomicBool,
    /// The expulsion that PD returns for heartbeats. If `None`, heartbeats fail.
    pub(super) expels: Mutex<Option<Expulsion>>,
    /// The heartbeats that PD responded to.
    pub(super) heartbeats: Mutex<Vec<Heartbeat>>,
    /// The latest report of each Region.
    pub(super) reports: Mutex<BTreeMap<RegionId, RegionReport>>,
    /// The operators that PD was asked for. It runs none of them.
    pub(super) operators: Mutex<Vec<(RegionId, OperatorRequest)>>,
}

impl PdCaller for FakePd {
    fn call(&self, request: PdRequest, _: Moment) -> BoxFuture<'static, PdResult> {
        let answer = match request {
            PdRequest::Timestamps { count } if !self.is_deaf.load(Ordering::SeqCst) => {
                let last = Timestamp(self.clock.fetch_add(1, Ordering::SeqCst) + 1);
                Ok(PdReply::Timestamps { last, count })
            }
            PdRequest::GcState if !self.hides_gc.load(Ordering::SeqCst) => {
                Ok(PdReply::Gc(self.gc.lock().unwrap().clone()))
            }
            PdRequest::StoreHeartbeat { stats, orphans, .. }
                if self.expels.lock().unwrap().is_some() =>
            {
                self.heartbeats
                    .lock()
                    .unwrap()
                    .push((stats.regions, orphans.iter().map(|it| (it.region, it.peer)).collect()));
                let destroy = self.expels.lock().unwrap().iter().cloned().collect();
                let instructions = StoreInstructions { destroy, ..StoreInstructions::default() };
                Ok(PdReply::StoreHeartbeat(instructions))
            }
            PdRequest::RegionHeartbeat { reports } => {
                self.reports
                    .lock()
                    .unwrap()
                    .extend(reports.into_iter().map(|it| (it.region.id, it)));
                Ok(PdReply::RegionHeartbeat(Vec::new()))
            }
            PdRequest::AddOperator { region, request } => {
                self.operators.lock().unwrap().push((region, request));
                Err(PdError::Unavailable { why: "not in this test".to_owned() })
            }
            _ => Err(PdError::Unavailable { why: "not in this test".to_owned() }),
        };
        std::future::ready(answer).boxed()
    }
}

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

pub(super) fn core_options() -> CoreOptions {
    CoreOptions {
        tick: Duration::from_millis(100),
        heartbeat_ticks: 2,
        election_ticks: 10,
        lease: Duration::from_secs(9),
        max_entry_bytes: 8 << 20,
        max_message_bytes: 1 << 20,
        max_inflight_messages: 256,
        max_uncommitted_bytes: 64 << 20,
        batch_commands: 256,
        batch_bytes: 1 << 20,
        batch_wait: Duration::from_millis(20),
        proposals: 4096,
        log_keep_entries: 1024,
        log_keep_bytes: 1 << 20,
        log_after_snapshot: 1 << 30,
        log_memory: 1 << 20,
        down_after: Duration::from_secs(60),
        report_interval: Duration::from_secs(60),
        sleep_after: Duration::MAX,
    }
}

pub(super) fn store_options() -> StoreOptions {
    let long = Duration::from_secs(1000);
    let times = ChoreTimes {
        tick: Duration::from_millis(100),
        heartbeat: Duration::from_secs(10),
        cut_logs: long,
        purge_log: long,
        check_health: long,
        collect: Duration::from_millis(100),
    };
    StoreOptions {
        raw_history: false,
        core: core_options(),
        times,
        policy: Policy::default(),
        storm_min: 20,
        orphan_after: long,
        max_waking: crate::replica::store::wake::MAX_WAKING,
        space_of: |_| Some((DISK, FREE.get())),
        reserve_bytes: 8192,
        apply_threads: 1,
        read_threads: 1,
        txn_threads: 1,
        safe_point_trust: Duration::from_secs(60),
        check_interval: Duration::ZERO,
        collect: crate::replica::store::collector::CollectOptions {
            min_interval: Duration::from_millis(1),
            max_interval: long,
        },
        split: SplitOptions { keys: SPLIT_KEYS, ..SplitOptions::NEVER },
        support: Duration::from_secs(1),
    }
}

pub(super) fn shape(id: RegionId, range: KeyRange) -> Region {
    let peers = vec![Peer::voter(PeerId(100 + id.get()), STORE)];
    Region { id, range, epoch: RegionEpoch::INITIAL, peers, merge: troupe_types::Merge::None }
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
        let found = find_replicas(&*engine).unwrap();
        let setup = StoreSetup {
            env: env.clone(),
            ident: StoreIdent {
                cluster: ClusterId(1),
                node: NodeId(1),
                store: STORE,
                identity: 1,
                bootstrapped: true,
            },
            disks: StoreDisks { folder: folder.path().to_owned(), engine, log },
            transport: transport.clone(),
            directory: directory(),
            pd: pd.clone(),
            snapshots: nowhere(),
            snapshot_folder: folder.path().join("snap"),
            snapshots_in_use: crate::replica::snapshot::folders::FoldersInUse::default(),
            found,
            options: store_options(),
        };
        let store = store::start(ActorId(0), &setup);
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
        let (router, safe) = (self.store.router.clone(), self.store.safe_point.clone());
        let leads = |region| {
            let delegate = router.get(region).and_then(|peer| peer.view.delegate());
            delegate.is_some_and(|delegate| delegate.may_serve)
        };
        until("the Store leads", || leads(REGION) && leads(SYSTEM_REGION)).await;
        until("the safe point is known", || safe.is_trusted(self.env.now())).await;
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

/// Returns a port that discards messages. A single replica needs no snapshots.
#[allow(clippy::result_large_err, reason = "a port returns the rejected message")]
pub(super) fn nowhere<M: Message>() -> Port<M> {
    Port::from_fn(|_, _| Ok(()))
}

pub(super) fn directory() -> SharedDirectory {
    let node = NodeInfo {
        id: NodeId(1),
        grpc_address: "here:1".to_owned(),
        http_address: "here:2".to_owned(),
        version: String::new(),
    };
    let directory = SharedDirectory::default();
    directory.update(&[(node, vec![STORE])]);
    directory
}
