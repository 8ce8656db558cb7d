//! An in-memory cluster: one node, one Store, a PD, and two Regions per space, split at key `m`.
pub(crate) use super::client::{TestResponse, app, request, send};
use crate::metrics::{Sample, SampleKind};
use crate::state::{HttpParts, HttpState};
use bytes::Bytes;
use futures::future::BoxFuture;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;
use troupe_actors::client::kv_service::{KvService, ServiceParts};
use troupe_actors::client::txn_session::{self, SessionOptions, Sessions, SessionsParts};
use troupe_actors::node::{PdCaller, RegionService, SessionService, SharedDirectory};
use troupe_actors::runtime::env::{CellOptions, Clock};
use troupe_actors::runtime::real_env::{SystemClock, real_env};
use troupe_actors::runtime::registry::ActorId;
use troupe_actors::testing::{FakeTransport, MemoryStore, PausedClock};
use troupe_config::Config;
use troupe_types::bulk::{Pace, Share};
use troupe_types::check::{CheckReply, CheckReport, Checksum, Finding};
use troupe_types::command::{ReadCommand, ReadReply};
use troupe_types::error::UnknownReason;
use troupe_types::key::{raw_key, txn_key};
use troupe_types::pd::indexes::Catalog;
use troupe_types::pd::{
    ClusterView, KeepTogether, NodeInfo, OperatorState, OperatorView, PdError, PdReply, PdRequest,
    PdResult, RangeEvent, RegionRoute, StoreInfo, StoreState, StoreStats, StoreView,
};
use troupe_types::request::{
    Consistency, PeerStatus, RegionBody, RegionReply, RegionRequest, RegionResult,
};
use troupe_types::txn::deadlock::{DetectReply, DetectRequest};
use troupe_types::txn::gc::{Coverage, GcRound, GcState};
use troupe_types::txn::session::SessionReply;
use troupe_types::txn::{TxnCommand, TxnError};
use troupe_types::{
    ClusterId, Code, Key, KeyRange, LogIndex, Merge, Moment, NodeId, Peer, PeerId, Region,
    RegionEpoch, RegionError, RegionId, StoreId, Term, Timestamp,
};

mod pd;

pub use pd::route;

pub const NAME: &str = "test-cluster";
const STORE: StoreId = StoreId(1);

/// Returns the error, if any, to inject for a PD request.
pub type PdFails = fn(&PdRequest) -> Option<PdError>;

/// A hook that sees each transaction command first. If it returns a result, the command is not
/// executed.
pub type CommandHook = Box<dyn FnMut(&MemoryStore, &TxnCommand) -> Option<RegionResult> + Send>;

/// A fault that disconnects an operation from the Stores and PD.
#[derive(Clone, Copy, Debug)]
pub struct Cut {
    /// Number of changes that complete before the fault.
    pub at: usize,
    /// Whether the next change is applied, so that only its reply is lost.
    pub takes_effect: bool,
    /// Whether all later requests fail too.
    pub lasts: bool,
}

/// In-memory Stores and PD.
#[derive(Default)]
pub struct Fake {
    /// The armed fault, and the number of changes requested since it was armed.
    cut: Mutex<Option<(Cut, usize)>>,
    pub store: MemoryStore,
    /// The error to inject for writes and quarantine releases in the second raw Region.
    pub refuse_right: Mutex<Option<RegionError>>,
    /// Latency of a Region request, in milliseconds.
    pub takes: AtomicU64,
    /// Makes every request to a Region panic.
    pub panics: AtomicBool,
    /// Pauses bulk writes.
    pub is_compacting: AtomicBool,
    pub store_state: Mutex<StoreState>,
    pub operators: Mutex<Vec<OperatorView>>,
    pub events: Mutex<Vec<RangeEvent>>,
    pub middle_key: Mutex<Option<Key>>,
    pub catalog: Mutex<Catalog>,
    pub pins: Mutex<Vec<Key>>,
    rules: Mutex<Vec<KeepTogether>>,
    pub homes: Mutex<Vec<troupe_types::pd::homes::Home>>,
    pub scheduled: Mutex<Vec<troupe_types::pd::schedule::ScheduleRequest>>,
    settings: Mutex<troupe_types::pd::settings::Settings>,
    pub access: Mutex<Arc<troupe_types::access::Access>>,
    directory: SharedDirectory,
    pub pd_down: AtomicBool,
    /// Replaces PD's replies with errors. The requests are still executed.
    pub pd_fails: Mutex<Option<PdFails>>,
    pub writes: AtomicU64,
    /// The error to inject for every transaction command.
    pub refuse_txn: Mutex<Option<RegionError>>,
    pub instead_of_txn: Mutex<Option<CommandHook>>,
    pub gc: Mutex<GcState>,
    /// Interactive transactions, if enabled.
    sessions: OnceLock<Arc<Sessions>>,
    /// Number of upcoming session replies to drop.
    pub lost_replies: AtomicU64,
    /// The latest GC round.
    pub gc_round: Mutex<Option<GcRound>>,
    last_ts: AtomicU64,
}

fn region(id: u64, start: Key, end: Key) -> Region {
    let peers = vec![Peer::voter(PeerId(id * 10), STORE)];
    Region {
        id: RegionId(id),
        range: KeyRange::new(start, end),
        epoch: RegionEpoch::INITIAL,
        peers,
        merge: Merge::None,
    }
}

/// Returns the system Region and two Regions per space, in key order.
pub fn regions() -> Vec<Region> {
    let (space, middle) = (KeyRange::raw_space(), raw_key(0, b"m"));
    let (txn, txn_middle) = (KeyRange::txn_space(), txn_key(0, b"m"));
    vec![
        region(2, space.start, middle.clone()),
        region(3, middle, space.end),
        region(1, Bytes::from_static(b"s"), Bytes::from_static(b"t")),
        region(4, txn.start, txn_middle.clone()),
        region(5, txn_middle, txn.end),
    ]
}

/// Returns a report with one replica that agrees, two that differ and one that is down.
fn checked(region: RegionId) -> RegionReply {
    let sum = |hash| Checksum { hash, rows: 2, bytes: 30 };
    let findings = [
        Finding::Agrees(sum(0xab)),
        Finding::Differs { checksum: sum(0xcd), quarantine_error: None },
        Finding::Differs { checksum: sum(0xef), quarantine_error: Some("busy".to_owned()) },
        Finding::NotChecked { why: "down".to_owned() },
    ];
    let replicas =
        (1..).map(|id| Peer::voter(PeerId(id * 10), StoreId(id))).zip(findings).collect();
    let report = CheckReport { region, index: LogIndex(9), replicas };
    RegionReply::Check(CheckReply::Report(Box::new(report)))
}

impl Fake {
    /// Raises the cluster version to that of this build.
    pub fn upgrade(&self) {
        self.directory.raise_cluster_version(troupe_types::version::ClusterVersion::LATEST);
    }

    /// Arms a fault for the next operation.
    pub fn cut(&self, cut: Option<Cut>) {
        *self.cut.lock().unwrap() = cut.map(|cut| (cut, 0));
    }

    /// Clears the fault and returns whether it was triggered.
    pub fn heal(&self) -> bool {
        self.cut.lock().unwrap().take().is_some_and(|(cut, asked)| asked > cut.at)
    }

    /// Advances the timestamp oracle by an hour.
    pub fn let_locks_expire(&self) {
        self.last_ts.fetch_add(3_600_000 << 18, Ordering::Relaxed);
    }

    /// Returns `Some(takes_effect)` if this request's reply is to be lost.
    fn lost(&self, is_change: bool) -> Option<bool> {
        let mut cut = self.cut.lock().unwrap();
        let (cut, asked) = cut.as_mut()?;
        *asked += usize::from(is_change);
        match (*asked).cmp(&(cut.at + 1)) {
            std::cmp::Ordering::Equal if is_change => Some(cut.takes_effect),
            std::cmp::Ordering::Less => None,
            _ => cut.lasts.then_some(false),
        }
    }

    fn serve(&self, request: &RegionRequest) -> RegionResult {
        let is_change = matches!(
            request.body,
            RegionBody::Write(_)
                | RegionBody::Txn(_)
                | RegionBody::HintedTxn(..)
                | RegionBody::Release { .. }
                | RegionBody::Check(_)
        );
        let Some(takes_effect) = self.lost(is_change) else { return self.serve_now(request) };
        if takes_effect {
            let _ = self.serve_now(request);
        }
        Err(RegionError::OutcomeUnknown { why: UnknownReason::ConnectionLost })
    }

    fn serve_now(&self, request: &RegionRequest) -> RegionResult {
        assert!(!self.panics.load(Ordering::Relaxed), "injected panic");
        let right = request.target.region == RegionId(3);
        // Replicas are three seconds behind.
        let resolved = Timestamp::compose(Timestamp(1 << 60).physical_ms() - 3000, 0);
        match &request.body {
            RegionBody::Read { consistency: Consistency::Stale { at, .. }, .. }
                if *at > resolved =>
            {
                Ok(RegionReply::Unresolved(resolved))
            }
            RegionBody::Read { command, .. } | RegionBody::ReadAt { command, .. } => {
                if let Some(gone) = self.gone(command) {
                    return Ok(RegionReply::ReadRefused(Box::new(gone)));
                }
                Ok(RegionReply::Read(self.store.read(command, SystemClock.unix())))
            }
            RegionBody::Write(command) => {
                let refusal = self.refuse_right.lock().unwrap().clone().filter(|_| right);
                if let Some(refusal) = refusal {
                    return Err(refusal);
                }
                self.writes.fetch_add(1, Ordering::Relaxed);
                Ok(RegionReply::Write(self.store.write(command)))
            }
            RegionBody::Status => Ok(RegionReply::Status(Box::new(status(request.target.region)))),
            RegionBody::ReadIndex => Ok(RegionReply::ReadIndex(LogIndex(9))),
            RegionBody::Check(_) => Ok(checked(request.target.region)),
            RegionBody::Release { force: true } => Ok(RegionReply::Released),
            RegionBody::Release { force: false } => {
                let refusal = self.refuse_right.lock().unwrap().clone().filter(|_| right);
                refusal.map_or(Ok(RegionReply::Released), Err)
            }
            RegionBody::History(read) => Ok(RegionReply::History(self.store.history(read).into())),
            RegionBody::Bulk(_) if self.is_compacting.load(Ordering::Relaxed) => {
                Ok(RegionReply::Pace(Pace { engine: Share::NONE, ..Pace::FULL }))
            }
            RegionBody::PollChanges(_) | RegionBody::Bulk(_) | RegionBody::WaitTag { .. } => {
                Err(RegionError::DeadlineExceeded)
            }
            RegionBody::Admin(_) => panic!("the gateway must change membership through PD"),
            RegionBody::Txn(command) | RegionBody::HintedTxn(command, _) => {
                let refusal = self.refuse_txn.lock().unwrap().clone();
                if let Some(refusal) = refusal {
                    return Err(refusal);
                }
                if let Some(answer) = self.run_hook(command) {
                    return answer;
                }
                self.writes.fetch_add(1, Ordering::Relaxed);
                Ok(RegionReply::Txn(Box::new(self.store.execute(command))))
            }
            RegionBody::Detect(DetectRequest::List) => {
                Ok(RegionReply::Detected(DetectReply::Waits { edges: vec![], recent: vec![] }))
            }
            RegionBody::MiddleKey => {
                Ok(RegionReply::MiddleKey(self.middle_key.lock().unwrap().clone()))
            }
            RegionBody::ReportAll => Ok(RegionReply::Reporting),
            RegionBody::Census { .. } => Ok(RegionReply::Census(Box::default())),
            RegionBody::OldLocks { max_ts } => {
                let (range, max_ts) = (KeyRange::txn_space(), *max_ts);
                let scan = ReadCommand::ScanLocks { range, max_ts, limit: 256 };
                let ReadReply::Locks { locks, .. } = self.store.read(&scan, SystemClock.unix())
                else {
                    panic!("a scan for locks returns locks")
                };
                Ok(RegionReply::StoreLocks { locks, clear: Coverage::default() })
            }
            RegionBody::LockWaits => {
                Ok(RegionReply::Session(Box::new(Ok(SessionReply::Waits(vec![])))))
            }
            RegionBody::SnapshotReadIndex { .. }
            | RegionBody::LastLocks { .. }
            | RegionBody::Resolved(_)
            | RegionBody::StoreLocks { .. }
            | RegionBody::Detect(_)
            | RegionBody::Session(_) => panic!("the fake does not support this request"),
        }
    }

    /// Rejects reads below the safe point, as a Store does.
    fn gone(&self, command: &ReadCommand) -> Option<TxnError> {
        let (ts, safe_point) = (command.view()?.ts, self.gc.lock().unwrap().txn_safe_point);
        (ts < safe_point).then_some(TxnError::SnapshotGone { ts, safe_point })
    }

    fn run_hook(&self, command: &TxnCommand) -> Option<RegionResult> {
        let mut hook = self.instead_of_txn.lock().unwrap().take()?;
        let answer = hook(&self.store, command);
        self.instead_of_txn.lock().unwrap().get_or_insert(hook);
        answer
    }
}

fn status(id: RegionId) -> PeerStatus {
    let region = regions().into_iter().find(|region| region.id == id).unwrap();
    let peer = region.peers[0];
    PeerStatus {
        region,
        peer,
        leader: Some(peer),
        term: Term(6),
        first_index: LogIndex(6),
        last_index: LogIndex(9),
        committed: LogIndex(9),
        applied: LogIndex(8),
        matched: vec![(peer, LogIndex(9))],
        lease_valid: true,
    }
}

fn node() -> NodeInfo {
    NodeInfo {
        id: NodeId(1),
        grpc_address: "127.0.0.1:20160".to_owned(),
        http_address: "127.0.0.1:20180".to_owned(),
        version: env!("CARGO_PKG_VERSION").to_owned(),
    }
}

struct Shared(Arc<Fake>);

impl RegionService for Shared {
    fn has_store(&self, store: StoreId) -> bool {
        store == STORE
    }

    fn serve(&self, request: RegionRequest, _deadline: Moment) -> BoxFuture<'static, RegionResult> {
        let fake = self.0.clone();
        if let RegionBody::Session(session) = request.body {
            let sessions = fake.sessions.get().expect("sessions should be enabled").clone();
            let far = Moment(u64::MAX / 2);
            return Box::pin(async move {
                let result = sessions.serve(*session, far).await?;
                let lose = |left: u64| left.checked_sub(1);
                let (set, fetch) = (Ordering::Relaxed, Ordering::Relaxed);
                if fake.lost_replies.try_update(set, fetch, lose).is_ok() {
                    return Err(RegionError::OutcomeUnknown { why: UnknownReason::ConnectionLost });
                }
                Ok(RegionReply::Session(Box::new(result)))
            });
        }
        Box::pin(async move {
            // Reply asynchronously, as a real node does, so that requests can interleave.
            tokio::task::yield_now().await;
            let takes = fake.takes.load(Ordering::Relaxed);
            if takes > 0 {
                tokio::time::sleep(Duration::from_millis(takes)).await;
            }
            fake.serve(&request)
        })
    }
}

impl PdCaller for Shared {
    fn call(&self, request: PdRequest, _deadline: Moment) -> BoxFuture<'static, PdResult> {
        let failure = self.0.pd_fails.lock().unwrap().and_then(|fails| fails(&request));
        let is_change = request.is_change();
        let lost = self.0.lost(is_change);
        if lost.is_some() {
            if lost == Some(true) {
                let _ = self.0.ask_pd(request);
            }
            let why = "the connection broke".to_owned();
            let error =
                if is_change { PdError::Unknown { why } } else { PdError::Unavailable { why } };
            return Box::pin(async move { Err(error) });
        }
        let answer = self.0.ask_pd(request);
        let answer = failure.map_or(answer, Err);
        Box::pin(async move { answer })
    }
}

/// Creates a gateway backed by a new fake.
pub fn gateway(config: Config) -> (Arc<HttpState>, Arc<Fake>) {
    let (parts, fake) = parts(config);
    (HttpState::new(parts).unwrap(), fake)
}

/// Creates a gateway that also serves interactive transactions.
pub fn gateway_with_sessions(config: Config) -> (Arc<HttpState>, Arc<Fake>) {
    let (parts, fake) = parts_with_sessions(config);
    (HttpState::new(parts).unwrap(), fake)
}

pub fn parts_with_sessions(config: Config) -> (HttpParts, Arc<Fake>) {
    let limits = &config.limits;
    let options = SessionOptions {
        open: limits.txn_open,
        idle: limits.txn_idle,
        bytes: limits.txn_session_bytes.as_usize(),
        open_bytes: limits.txn_open_bytes.as_usize(),
    };
    let (parts, fake) = parts(config);
    let served = SessionsParts { service: parts.service.clone(), store: STORE, options };
    let _ = fake.sessions.set(txn_session::start(served, ActorId(0)));
    (parts, fake)
}

/// Creates a service that is backed by `fake`, and may reach one other node through `transport`.
pub fn service(
    config: &Config,
    env: &troupe_actors::runtime::env::Env,
    fake: &Arc<Fake>,
    (transport, other): (FakeTransport, Option<NodeInfo>),
) -> KvService {
    let directory = fake.directory.clone();
    let others = other.map(|node| (node, Vec::new()));
    directory.update(&Vec::from_iter([(node(), vec![STORE])].into_iter().chain(others)));
    KvService::new(ServiceParts {
        env: env.clone(),
        local: Arc::new(Shared(fake.clone())),
        transport: Arc::new(transport),
        pd: Arc::new(Shared(fake.clone())),
        directory,
        read_bytes: config.limits.read_bytes.bytes(),
        row_limits: troupe_actors::client::kv_service::RowLimits {
            key_bytes: config.limits.key.as_usize(),
            value_bytes: config.limits.value.as_usize(),
            batch_keys: config.limits.batch_keys,
        },
        in_flight_bytes: config.limits.in_flight_bytes.bytes(),
    })
}

/// Creates a gateway's dependencies, backed by a new fake.
pub fn parts(config: Config) -> (HttpParts, Arc<Fake>) {
    let fake = Arc::new(Fake::default());
    // This clock keeps real time unless the test pauses it.
    let clock = Arc::new(PausedClock::starting_at(SystemClock.now(), SystemClock.unix()));
    let env = real_env(CellOptions::default(), 1024).with(|it| it.clock = clock);
    let service = service(&config, &env, &fake, (FakeTransport::default(), None));
    let sample = || Sample {
        name: "troupe_test_figure",
        help: "A figure of another part.",
        kind: SampleKind::Gauge,
        labels: vec![("disk", "a\"b".to_owned())],
        value: 1.5,
    };
    let mut layers = troupe_config::Layers::new();
    layers.profile("test", &config);
    let jobs = troupe_jobs::JobsParts {
        service: service.clone(),
        node: node().id,
        outside: Box::new(troupe_jobs::RealOutside { directory: "/dev/null/files".into() }),
        hold: config.jobs.hold,
        life_time: config.gc.life_time,
        render: crate::json::changes::feed_lines,
    };
    let parts = HttpParts {
        jobs: troupe_jobs::Jobs::new(jobs),
        env,
        service,
        layers: Arc::new(layers),
        config: Arc::new(config),
        node: node(),
        cluster: ClusterId(77),
        ready: Arc::new(|| vec![("store-1".to_owned(), Ok(()))]),
        extra_metrics: Arc::new(move || vec![sample()]),
        tls: None,
        access: troupe_actors::client::access::SharedAccess::default(),
        exporter: None,
        profiler: |_, _| {
            let mut profile = crate::profile::Profile::default();
            profile.add(["step", "main"].map(String::from), 30);
            profile.add(["main".to_owned()], 10);
            Ok(profile)
        },
    };
    (parts, fake)
}
