//! Regions that execute real commands on a shared in-memory engine, and clients on several nodes.
//! Each node can be paused or killed at any of its commands.
use super::layout::{Churn, Layout};
use super::*;
use crate::ServiceError;
use crate::testing::{MemoryStore, route};
use troupe_transport::testing::FakeTransport;
use troupe_types::key::successor;
use troupe_types::pd::indexes::{Catalog, CatalogChange};
use troupe_types::pd::{ClusterView, StoreInfo, StoreState, StoreStats, StoreView};
use troupe_types::txn::session::{
    CommitProtocol, Idempotency, OneShot, OneShotOutcome, TxnIsolation, TxnMode, TxnSettings,
};
use troupe_types::txn::{
    Assertion, Mutation, MutationOp, PessimisticAction, Prewrite, TxnCommand, TxnResult,
};
use troupe_types::{ClusterId, Merge, UnixMillis};

/// Pauses a command until the test releases it.
#[derive(Default)]
pub(super) struct Gate {
    /// Notified when a command arrives.
    pub(super) reached: tokio::sync::Notify,
    /// Notify to release the command.
    pub(super) open: tokio::sync::Notify,
}

/// The faults to inject into one node's commands.
#[derive(Default)]
struct Plan {
    /// The next command with this name waits at the gate before it is executed.
    gates: Vec<(&'static str, Arc<Gate>)>,
    /// Pauses the next command after this many have passed.
    gate_after: Option<(usize, Arc<Gate>)>,
    /// Pauses all commands.
    stopped: Option<Arc<Gate>>,
    /// Number of commands left before the node dies.
    lives_for: Option<usize>,
    /// The command in flight when the node dies is executed too, but its reply is lost.
    last_takes_effect: bool,
    has_died: bool,
    sent: Vec<&'static str>,
}

/// A hook that can intercept a command before it is executed.
pub(super) type Instead = Box<dyn FnMut(&mut Engine, &TxnCommand) -> Option<RegionResult> + Send>;

/// State shared by all Regions.
pub(super) struct Engine {
    store: MemoryStore,
    clock: u64,
    regions: Layout,
    pub(super) churn: Churn,
    pub(super) catalog: Catalog,
    /// Stores that PD knows.
    pub(super) members: Vec<StoreId>,
    /// Commands with these names take effect, but their replies are lost.
    pub(super) lose: Vec<&'static str>,
    pub(super) log: Vec<&'static str>,
    plans: BTreeMap<usize, Plan>,
    /// Sees each command first. If it returns a reply, the command is not executed.
    pub(super) instead: Option<Instead>,
    pub(super) pd_is_down: bool,
    /// Latency of PD.
    pub(super) pd_takes: Duration,
    /// Number of upcoming scans that find only deleted rows and stop after their first key.
    pub(super) scans_without_rows: u32,
    /// Latency of a request in milliseconds. Advances all clocks.
    pub(super) takes: fn(&RegionBody, &RegionResult) -> u64,
    /// Number of route requests to PD.
    pub(super) route_requests: usize,
    /// Commands from dead nodes that have not been delivered.
    late: Vec<TxnCommand>,
    /// A key that is written immediately after the next scan for expired values.
    pub(super) after_scan: Option<Key>,
}

/// One node's connection to the Regions.
#[derive(Clone)]
pub(super) struct World {
    pub(super) engine: Arc<Mutex<Engine>>,
    node: usize,
}

pub(super) fn k(text: &str) -> Key {
    txn_key(0, text.as_bytes())
}

fn regions() -> Layout {
    let space = KeyRange::txn_space();
    let cuts = [space.start.clone(), k("m"), txn_key(1, b""), space.end.clone()];
    let region = |(i, cut): (usize, &[Key])| Region {
        id: RegionId(i as u64 + 2),
        range: KeyRange::new(cut[0].clone(), cut[1].clone()),
        epoch: RegionEpoch { conf_ver: 1, version: 1 },
        peers: vec![peer(1)],
        merge: Merge::None,
    };
    cuts.windows(2).enumerate().map(|cut| (region(cut), Some(peer(1)))).collect()
}

impl Engine {
    /// Executes a command without waiting for locks.
    pub(super) fn execute(&mut self, command: &TxnCommand) -> TxnResult {
        self.store.execute(command)
    }

    fn read(&mut self, command: &ReadCommand) -> ReadReply {
        let reply = self.store.read(command, UnixMillis(0));
        if let ReadCommand::TxnScan { range, .. } = command
            && self.scans_without_rows > 0
        {
            self.scans_without_rows -= 1;
            let rest = KeyRange::new(successor(&range.start), range.end.clone());
            return ReadReply::TxnRows { rows: Vec::new(), rest: Some(rest), lock: None };
        }
        if matches!(command, ReadCommand::ScanExpired { .. })
            && let Some(key) = self.after_scan.take()
        {
            self.put_alone(&[key], true);
        }
        reply
    }

    /// Runs another client's transaction: commits it if `at_once` is set, otherwise only prewrites it.
    pub(super) fn put_alone(&mut self, keys: &[Key], at_once: bool) {
        self.clock += 1;
        let start_ts = Timestamp(self.clock << 4);
        let mutation = |key: &Key| Mutation {
            key: key.clone(),
            op: MutationOp::Put { value: "meanwhile".into(), expires_at: None },
            assertion: Assertion::None,
            pessimistic: PessimisticAction::Skip,
        };
        let prewrite = Prewrite {
            primary: keys[0].clone(),
            txn_size: keys.len() as u64,
            mutations: keys.iter().map(mutation).collect(),
            start_ts,
            lock_ttl_ms: 1 << 40,
            for_update_ts: Timestamp::ZERO,
            for_update_ts_checks: Vec::new(),
            min_commit_ts: start_ts.next(),
            max_commit_ts: Timestamp::ZERO,
            async_commit: None,
            try_one_pc: at_once,
        };
        self.execute(&TxnCommand::Prewrite(prewrite)).unwrap();
    }

    fn command(&mut self, command: &TxnCommand) -> RegionResult {
        if let Some(mut instead) = self.instead.take() {
            let answer = instead(self, command);
            self.instead = Some(instead);
            if let Some(answer) = answer {
                return answer;
            }
        }
        let result = self.execute(command);
        match self.lose.iter().position(|name| *name == command.name()) {
            Some(i) => {
                self.lose.remove(i);
                Err(RegionError::OutcomeUnknown { why: UnknownReason::ConnectionLost })
            }
            None => Ok(RegionReply::Txn(Box::new(result))),
        }
    }

    /// Returns all stored locks.
    pub(super) fn locks(&mut self) -> Vec<troupe_types::txn::LockInfo> {
        self.store.locks()
    }
}

impl World {
    pub(super) fn new() -> Self {
        let engine = Engine {
            store: MemoryStore::default(),
            clock: 1 << 30,
            regions: regions(),
            churn: Churn::default(),
            catalog: Catalog::default(),
            members: Vec::new(),
            lose: Vec::new(),
            log: Vec::new(),
            plans: BTreeMap::new(),
            instead: None,
            pd_is_down: false,
            pd_takes: Duration::ZERO,
            scans_without_rows: 0,
            takes: |_, _| 0,
            route_requests: 0,
            late: Vec::new(),
            after_scan: None,
        };
        Self { engine: Arc::new(Mutex::new(engine)), node: 0 }
    }

    /// Returns another node's connection to the same Regions.
    pub(super) fn of_node(&self, node: usize) -> Self {
        Self { engine: self.engine.clone(), node }
    }

    pub(super) fn service(&self) -> KvService {
        self.service_in(real_env(CellOptions::default(), 100))
    }

    pub(super) fn service_in(&self, env: troupe_runtime::env::Env) -> KvService {
        KvService::new(ServiceParts {
            env,
            local: Arc::new(self.clone()),
            transport: Arc::new(FakeTransport::default()),
            pd: Arc::new(self.clone()),
            directory: SharedDirectory::default(),
            read_bytes: 16 << 20,
            row_limits: crate::kv_service::RowLimits::NONE,
            in_flight_bytes: 256 << 20,
        })
    }

    /// Advances the oracle's clock.
    pub(super) fn pass(&self, ms: u64) {
        self.engine.lock().unwrap().clock += Timestamp::compose(ms, 0).get() >> 4;
    }

    /// Garbage-collects with the current time as the safe point.
    pub(super) fn collect(&self) {
        let engine = self.engine.lock().unwrap();
        engine.store.collect_garbage(Timestamp(engine.clock << 4));
    }

    /// Prewrites `names` with long-lived locks and abandons the transaction. The first is the primary.
    pub(super) fn prewrite_only(&self, names: &[&str]) {
        let keys: Vec<Key> = names.iter().map(|name| k(name)).collect();
        self.engine.lock().unwrap().put_alone(&keys, false);
    }

    /// Rejects commands that release locks, until [`Engine::instead`] is cleared.
    pub(super) fn refuse_releases(&self) {
        self.engine.lock().unwrap().instead = Some(Box::new(|_, command| {
            let why = NotReadyReason::Restarting;
            matches!(command.name(), "rollback" | "pessimistic_rollback")
                .then_some(Err(RegionError::NotReady { region: RegionId(2), why }))
        }));
    }

    /// Fails all commands for keys below `m`, until [`Engine::instead`] is cleared.
    pub(super) fn first_region_is_dead(&self) {
        self.engine.lock().unwrap().instead = Some(Box::new(|_, command| {
            let is_dead = command.keys().into_iter().any(|key| *key < k("m"));
            is_dead.then_some(Err(RegionError::NotLeader { region: RegionId(2), leader: None }))
        }));
    }

    /// Pauses this node's next command called `name`.
    pub(super) fn hold(&self, name: &'static str) -> Arc<Gate> {
        let gate = Arc::new(Gate::default());
        let mut engine = self.engine.lock().unwrap();
        engine.plans.entry(self.node).or_default().gates.push((name, gate.clone()));
        gate
    }

    /// Lets `commands` commands from this node through, then pauses the next.
    pub(super) fn hold_after(&self, commands: usize) -> Arc<Gate> {
        let gate = Arc::new(Gate::default());
        let mut engine = self.engine.lock().unwrap();
        engine.plans.entry(self.node).or_default().gate_after = Some((commands, gate.clone()));
        gate
    }

    /// Pauses all of this node's commands.
    pub(super) fn stop(&self) -> Arc<Gate> {
        let gate = Arc::new(Gate::default());
        let mut engine = self.engine.lock().unwrap();
        engine.plans.entry(self.node).or_default().stopped = Some(gate.clone());
        gate
    }

    /// Resumes the commands paused by [`Self::stop`].
    pub(super) fn go_on(&self) {
        let mut engine = self.engine.lock().unwrap();
        let gate = engine.plans.entry(self.node).or_default().stopped.take();
        gate.unwrap().open.notify_waiters();
    }

    /// Kills this node after `commands` more commands.
    pub(super) fn dies_after(&self, commands: usize, last_takes_effect: bool) {
        let mut engine = self.engine.lock().unwrap();
        let plan = engine.plans.entry(self.node).or_default();
        (plan.lives_for, plan.last_takes_effect) = (Some(commands), last_takes_effect);
    }

    /// Returns whether this node has reached its crash point.
    pub(super) fn has_died(&self) -> bool {
        let engine = self.engine.lock().unwrap();
        engine.plans.get(&self.node).is_some_and(|plan| plan.has_died)
    }

    /// Delivers the last commands sent by dead nodes.
    pub(super) fn deliver_late(&self) {
        let mut engine = self.engine.lock().unwrap();
        for command in std::mem::take(&mut engine.late) {
            let _lost_reply = engine.command(&command);
        }
    }

    /// Returns the names of the commands that this node has sent.
    pub(super) fn sent(&self) -> Vec<&'static str> {
        let engine = self.engine.lock().unwrap();
        engine.plans.get(&self.node).map(|plan| plan.sent.clone()).unwrap_or_default()
    }
}

/// What happens to a request when it arrives.
enum Arrival {
    Goes,
    Waits(Arc<Gate>),
    /// Never gets a reply. Executed if the flag is set.
    Dies(bool),
}

impl Engine {
    fn arrival(&mut self, node: usize, body: &RegionBody) -> Arrival {
        let plan = self.plans.entry(node).or_default();
        let (RegionBody::Txn(command) | RegionBody::HintedTxn(command, _)) = body else {
            plan.has_died |= plan.lives_for == Some(0);
            return if plan.has_died { Arrival::Dies(false) } else { Arrival::Goes };
        };
        match &mut plan.lives_for {
            Some(0) => {
                let takes_effect = std::mem::take(&mut plan.last_takes_effect);
                if !takes_effect {
                    self.late.push((**command).clone());
                }
                plan.has_died = true;
                return Arrival::Dies(takes_effect);
            }
            Some(left) => *left -= 1,
            None => {}
        }
        plan.sent.push(command.name());
        if let Some(gate) = &plan.stopped {
            return Arrival::Waits(gate.clone());
        }
        match &mut plan.gate_after {
            Some((0, _)) => {
                return Arrival::Waits(plan.gate_after.take().expect("matched above").1);
            }
            Some((left, _)) => *left -= 1,
            None => {}
        }
        match plan.gates.iter().position(|(name, _)| *name == command.name()) {
            Some(i) => Arrival::Waits(plan.gates.remove(i).1),
            None => Arrival::Goes,
        }
    }

    fn serve(&mut self, request: &RegionRequest) -> RegionResult {
        self.churn.step(&mut self.regions);
        layout::find(&self.regions, request.target, request.store)?;
        let body = &request.body;
        self.log.push(fake::kind(body));
        match body {
            RegionBody::Read { command, .. } => Ok(RegionReply::Read(self.read(command))),
            RegionBody::Txn(command) | RegionBody::HintedTxn(command, _) => self.command(command),
            RegionBody::SnapshotReadIndex { .. } => Ok(RegionReply::ReadIndex(Default::default())),
            RegionBody::LastLocks { range, safe_point, limit } => {
                let max_ts = Timestamp(safe_point.get() - 1);
                let scan = ReadCommand::ScanLocks { range: range.clone(), max_ts, limit: *limit };
                Ok(RegionReply::Read(self.read(&scan)))
            }
            _ => Err(RegionError::Malformed { what: "not part of this test".to_owned() }),
        }
    }
}

impl RegionService for World {
    fn has_store(&self, _: StoreId) -> bool {
        true
    }

    fn serve(&self, request: RegionRequest, _: Moment) -> BoxFuture<'static, RegionResult> {
        let (world, engine) = (self.clone(), self.engine.clone());
        let arrival = engine.lock().unwrap().arrival(self.node, &request.body);
        async move {
            match arrival {
                Arrival::Goes => {}
                Arrival::Waits(gate) => {
                    gate.reached.notify_one();
                    gate.open.notified().await;
                }
                Arrival::Dies(takes_effect) => {
                    if takes_effect {
                        let _lost = engine.lock().unwrap().serve(&request);
                    }
                    std::future::pending::<()>().await;
                }
            }
            let answer = engine.lock().unwrap().serve(&request);
            let takes = engine.lock().unwrap().takes;
            let ms = takes(&request.body, &answer);
            if ms > 0 {
                world.pass(ms);
                tokio::time::sleep(Duration::from_millis(ms)).await;
            }
            answer
        }
        .boxed()
    }
}

fn cluster(members: &[StoreId]) -> ClusterView {
    let view = |id: &StoreId| StoreView {
        info: StoreInfo {
            id: *id,
            node: NodeId(id.get()),
            identity: 0,
            state: StoreState::Up,
            labels: Vec::new(),
            bootstrapped: true,
        },
        stats: StoreStats::default(),
        silent_ms: None,
    };
    ClusterView {
        cluster: ClusterId(1),
        name: String::new(),
        pd_leader: NodeId(1),
        bootstrapped: true,
        replicas: 1,
        nodes: Vec::new(),
        stores: members.iter().map(view).collect(),
        regions: 3,
        pd_replicas: 1,
    }
}

impl PdCaller for World {
    fn call(&self, request: PdRequest, _: Moment) -> BoxFuture<'static, PdResult> {
        let (world, takes) = (self.clone(), self.engine.lock().unwrap().pd_takes);
        if takes.is_zero() {
            return std::future::ready(world.ask_pd(request)).boxed();
        }
        async move {
            tokio::time::sleep(takes).await;
            world.ask_pd(request)
        }
        .boxed()
    }
}

impl World {
    fn ask_pd(&self, request: PdRequest) -> PdResult {
        let mut world = self.engine.lock().unwrap();
        if world.pd_is_down {
            return Err(PdError::Unavailable { why: "a planted failure".to_owned() });
        }
        Ok(match request {
            PdRequest::Timestamps { count } => {
                world.clock += 1;
                PdReply::Timestamps { last: Timestamp(world.clock << 4), count }
            }
            PdRequest::Catalog => PdReply::Catalog(world.catalog.clone()),
            PdRequest::ChangeCatalog(change) => {
                let CatalogChange::Advance { to, .. } = *change else { panic!("{change:?}") };
                match to {
                    Some(state) => world.catalog.indexes[0].state = state,
                    None => world.catalog.indexes.clear(),
                }
                PdReply::Catalog(world.catalog.clone())
            }
            PdRequest::Cluster => PdReply::Cluster(Box::new(cluster(&world.members))),
            _ => {
                world.route_requests += 1;
                let routes =
                    world.regions.iter().map(|(region, leader)| route(region.clone(), *leader));
                PdReply::Routes(routes.collect())
            }
        })
    }
}

/// Yields long enough for all runnable tasks to finish or block.
pub(super) async fn run_until_idle() {
    for _ in 0..200 {
        tokio::task::yield_now().await;
    }
}

pub(super) fn store(key: &str, value: &str) -> TxnOp {
    let value = Bytes::from(value.to_owned());
    TxnOp::Put { key: k(key), value, ttl_ms: None }
}

pub(super) fn get(key: &str, for_update: bool) -> TxnOp {
    TxnOp::Get { key: k(key), for_update, keys_only: false }
}

/// A request running in the background.
pub(super) type Running = tokio::task::JoinHandle<Result<OneShotOutcome, ServiceError>>;

/// Sends `request` without waiting for the response.
pub(super) fn begin(service: &KvService, request: OneShot, ms: u64) -> Running {
    let (service, o) = (service.clone(), options(service, ms));
    actix::spawn(async move { service.txn_once(request, &o).await })
}

/// Reads the values of `keys` from one snapshot.
pub(super) async fn values(service: &KvService, keys: &[&str]) -> Vec<Option<String>> {
    let keys = keys.iter().map(|key| k(key)).collect();
    let o = options(service, 5000);
    let (rows, _) = service.txn_batch_get(keys, None, &o).await.unwrap();
    let text = |row: troupe_types::txn::TxnRow| String::from_utf8(row.value.to_vec()).unwrap();
    rows.into_iter().map(|row| row.map(text)).collect()
}

pub(super) fn once(key: &str, fingerprint: u64) -> Option<Idempotency> {
    Some(Idempotency { key: key.to_owned(), fingerprint })
}

/// Returns every combination of mode, isolation level and commit protocol, with a label.
pub(super) fn all_settings() -> Vec<(String, TxnSettings)> {
    let mut all = Vec::new();
    for mode in [TxnMode::Optimistic, TxnMode::Pessimistic] {
        for isolation in [TxnIsolation::Snapshot, TxnIsolation::Serializable] {
            for commit in [CommitProtocol::Auto, CommitProtocol::Async, CommitProtocol::TwoPhase] {
                let settings = TxnSettings { mode, isolation, commit, ..TxnSettings::default() };
                all.push((format!("{mode:?} {isolation:?} {commit:?}"), settings));
            }
        }
    }
    all
}
