//! Tests PD's core on an in-memory system Region. Each `Bench` is a node; nodes share the `Rows`.
mod access;
mod auto_merge;
mod balance;
mod bootstrap;
mod boundaries;
mod catalog;
mod disks;
mod drops;
mod gc;
mod labels;
mod lanes;
mod leadership;
mod lost;
mod members;
mod merges;
mod operators;
mod patrol;
mod placement;
mod random;
mod random_ranges;
mod routes;
mod schedule;
mod settings;
mod splits;
mod standby;
mod timeouts;
mod timestamps;
mod world;
mod writes;

use super::rows::RowChange;
use super::{
    BootstrapPlan, Core, EffectId, Input, LocalStatus, Output, PdOptions, Planner, Task, Turn,
    WriteOutcome,
};
use crate::oracle::TsoOracle;
use bytes::Bytes;
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use troupe_types::pd::schedule::{ScheduleReply, ScheduleRequest, Scheduler};
use troupe_types::pd::{
    NodeInfo, Orphan, PdError, PdReply, PdRequest, PdResult, RegionReport, StoreInstructions,
    StoreStats,
};
use troupe_types::{
    ClusterId, Key, KeyRange, Merge, Moment, NodeId, Peer, PeerId, Region, RegionEpoch, RegionId,
    StoreId, Term, UnixMillis,
};

const TICK: Duration = Duration::from_millis(100);
/// Initial wall-clock time, in milliseconds.
const UNIX: u64 = 1_700_000_000_000;

/// Rows of the system Region.
#[derive(Clone, Default)]
struct Rows(Rc<RefCell<BTreeMap<Key, Bytes>>>);

impl Rows {
    fn scan(&self, range: &KeyRange) -> Vec<(Key, Bytes)> {
        let rows = self.0.borrow();
        let rows = rows.iter().filter(|(key, _)| range.contains(key));
        rows.map(|(key, value)| (key.clone(), value.clone())).collect()
    }

    fn write(&self, expect: &[RowChange], rows: &[RowChange]) -> WriteOutcome {
        let mut all = self.0.borrow_mut();
        if expect.iter().any(|(key, value)| all.get(key) != value.as_ref()) {
            return WriteOutcome::Rejected;
        }
        for (key, value) in rows {
            match value {
                Some(value) => all.insert(key.clone(), value.clone()),
                None => all.remove(key),
            };
        }
        WriteOutcome::Done
    }
}

/// A write that the test holds back: id, expected rows, rows.
type HeldWrite = (EffectId, Vec<RowChange>, Vec<RowChange>);

struct Bench {
    core: Core,
    planners: BTreeMap<Scheduler, Planner>,
    oracle: Arc<TsoOracle>,
    rows: Rows,
    store: StoreId,
    term: Term,
    has_lease: bool,
    now: Moment,
    unix: UnixMillis,
    next_request: u64,
    replies: BTreeMap<u64, PdResult>,
    holds_writes: bool,
    held: VecDeque<HeldWrite>,
    /// Overrides for the statistics that Stores report.
    stats: BTreeMap<StoreId, StoreStats>,
    /// The replicas that their Stores report as halted.
    halted: Vec<Orphan>,
    /// The replicas that their Stores report as having no leader.
    leaderless: Vec<Orphan>,
    /// The Regions that PD has asked for a report.
    woken: BTreeSet<RegionId>,
    /// The Stores that were asked for all their reports, in order.
    polled: Vec<StoreId>,
    /// The pages of routes that were sent to other nodes, with their addresses.
    copied: Vec<(String, Vec<Region>)>,
}

pub(crate) fn node(id: u64) -> NodeInfo {
    NodeInfo {
        id: NodeId(id),
        grpc_address: format!("n{id}:1"),
        http_address: format!("n{id}:2"),
        version: "test".to_owned(),
    }
}

pub(crate) fn bootstrap_plan(stores: u32, regions: u32) -> BootstrapPlan {
    BootstrapPlan {
        cluster: ClusterId(7),
        name: "test".to_owned(),
        node: node(1),
        stores: vec![(StoreId(1), 1001, Vec::new())],
        replicas: 3,
        pd_replicas: 3,
        bootstrap_stores: stores,
        bootstrap_regions: regions,
        split_keys: Vec::new(),
        settings: Default::default(),
    }
}

impl Bench {
    fn new(id: u64, rows: &Rows, plan: Option<BootstrapPlan>) -> Self {
        Self::with_options(id, rows, plan, PdOptions::for_tick(TICK))
    }

    fn with_options(id: u64, rows: &Rows, plan: Option<BootstrapPlan>, options: PdOptions) -> Self {
        let oracle = Arc::new(TsoOracle::default());
        let options = PdOptions { round_gap: Duration::ZERO, ..options };
        let core = Core::new(node(id), options, plan, oracle.clone());
        Self {
            core,
            planners: Scheduler::ALL.map(|it| (it, Planner::new(it))).into(),
            oracle,
            rows: rows.clone(),
            store: StoreId(id),
            term: Term(6),
            has_lease: false,
            now: Moment(3_600_000_000_000),
            unix: UnixMillis(UNIX),
            next_request: 0,
            replies: BTreeMap::new(),
            holds_writes: false,
            held: VecDeque::new(),
            stats: BTreeMap::new(),
            halted: Vec::new(),
            leaderless: Vec::new(),
            woken: BTreeSet::new(),
            polled: Vec::new(),
            copied: Vec::new(),
        }
    }

    /// Returns node 1 of a new cluster, already leading.
    fn first(stores: u32, regions: u32) -> Self {
        let mut bench = Self::new(1, &Rows::default(), Some(bootstrap_plan(stores, regions)));
        bench.lead();
        bench
    }

    fn step(&mut self, input: Input) {
        let mut inputs = VecDeque::from([input]);
        while let Some(input) = inputs.pop_front() {
            let mut out = Vec::new();
            let lease = self.has_lease.then_some((self.store, self.term));
            self.core.step(input, Turn { now: self.now, unix: self.unix, lease, out: &mut out });
            for output in out {
                match output {
                    Output::LoadRows { id, range, .. } => {
                        let rows = Ok(self.rows.scan(&range));
                        inputs.push_back(Input::RowsLoaded { id, rows });
                    }
                    Output::WriteRows { id, expect, rows, .. } if self.holds_writes => {
                        self.held.push_back((id, expect, rows));
                    }
                    Output::WriteRows { id, expect, rows, .. } => {
                        let outcome = self.rows.write(&expect, &rows);
                        inputs.push_back(Input::WriteDone { id, outcome });
                    }
                    Output::Reply { id, result } => {
                        assert!(self.replies.insert(id, result).is_none(), "replied twice");
                    }
                    Output::RequestReport { target, .. } => {
                        self.woken.insert(target.region);
                    }
                    Output::RequestAllReports(store) => self.polled.push(store),
                    Output::CopyRoutes { address, regions } => self.copied.push((address, regions)),
                    Output::Plan(tasks) => {
                        let plan = |Task { scheduler, regions }| {
                            let planner = self.planners.get_mut(&scheduler).unwrap();
                            (
                                scheduler,
                                self.core.view(self.now).map(|view| planner.plan(view, &regions)),
                            )
                        };
                        inputs.push_back(Input::Planned(tasks.into_iter().map(plan).collect()));
                    }
                    Output::UpdateDirectory(_) | Output::Note(_) => {}
                }
            }
        }
    }

    /// Applies the oldest held write and reports the outcome to the core.
    fn release(&mut self) -> WriteOutcome {
        let (id, expect, rows) = self.held.pop_front().expect("a held write");
        let outcome = self.rows.write(&expect, &rows);
        self.step(Input::WriteDone { id, outcome: outcome.clone() });
        outcome
    }

    fn pass(&mut self, time: Duration) {
        self.now = self.now.after(time);
        self.unix.0 += u64::try_from(time.as_millis()).unwrap();
    }

    /// Advances one tick, in which the local replica leads with a lease or does not lead.
    fn tick(&mut self, leads: bool) {
        self.pass(TICK);
        self.has_lease = leads;
        self.step(Input::Tick);
        self.status(leads.then_some(self.term), None);
    }

    fn status(&mut self, leads: Option<Term>, leader: Option<&str>) {
        let leader = leader.map(str::to_owned);
        self.has_lease &= leads.is_some();
        self.step(Input::LocalStatus(LocalStatus { store: self.store, leads, leader }));
    }

    /// Becomes leader and lets a few ticks pass.
    fn lead(&mut self) {
        for _ in 0..7 {
            self.tick(true);
        }
        assert!(self.core.is_serving());
    }

    /// Sends a request and returns its id.
    fn send(&mut self, request: PdRequest) -> u64 {
        self.next_request += 1;
        self.step(Input::Request { id: self.next_request, request });
        self.next_request
    }

    fn ask(&mut self, request: PdRequest) -> PdResult {
        let id = self.send(request);
        self.replies.remove(&id).expect("an immediate reply")
    }

    fn schedule(&mut self, request: ScheduleRequest) -> ScheduleReply {
        match self.ask(request.into()) {
            Ok(PdReply::Schedule(reply)) => reply,
            other => panic!("unexpected {other:?}"),
        }
    }

    fn code(&mut self, request: PdRequest) -> &'static str {
        match self.ask(request) {
            Err(PdError::Refused { code, .. }) => code.as_str(),
            Err(PdError::Unavailable { .. }) => "unavailable",
            Err(PdError::NotLeader { .. }) => "not leader",
            Err(PdError::Unknown { .. }) => "unknown",
            Ok(_) => "ok",
        }
    }

    /// Node `id` joins with one Store and registers it.
    fn join(&mut self, id: u64) -> StoreId {
        let joins = PdRequest::Join {
            node: NodeInfo { id: NodeId(0), ..node(id) },
            identities: vec![1000 + id],
        };
        let Ok(PdReply::Joined { node: given, stores, .. }) = self.ask(joins) else {
            panic!("the join was rejected")
        };
        assert_eq!(given, NodeId(id));
        self.register(id, stores[0]);
        stores[0]
    }

    fn register(&mut self, id: u64, store: StoreId) {
        let stores = vec![(store, 1000 + id, Vec::new())];
        let registered = self.ask(PdRequest::Register { node: node(id), stores });
        assert_eq!(registered, Ok(PdReply::Done));
    }

    /// Halts the replica of `region` on `store`, and returns its id.
    fn halt(&mut self, region: &Region, store: u64) -> PeerId {
        self.halted.push_mut(orphan(region, store)).peer.id
    }

    fn try_heartbeat(&mut self, store: u64, bootstrapped: bool) -> PdResult {
        let store = StoreId(store);
        let is_own = |it: &&Orphan| it.peer.store == store;
        let orphans = self.halted.iter().chain(&self.leaderless).filter(is_own).cloned().collect();
        let mut stats = self.stats.get(&store).copied().unwrap_or_default();
        stats.halted = self.halted.iter().filter(is_own).count() as u64;
        self.ask(PdRequest::StoreHeartbeat { store, stats, bootstrapped, orphans, directory: 0 })
    }

    fn heartbeat(&mut self, store: u64, bootstrapped: bool) -> StoreInstructions {
        match self.try_heartbeat(store, bootstrapped) {
            Ok(PdReply::StoreHeartbeat(instructions)) => instructions,
            other => panic!("unexpected {other:?}"),
        }
    }
}

/// Returns a Region with voters on `stores`. Peer ids are `1000 * id + 10 * store`.
fn region(id: u64, range: KeyRange, stores: &[u64]) -> Region {
    let peers = stores.iter().map(|s| Peer::voter(PeerId(id * 1000 + s * 10), StoreId(*s)));
    let (epoch, peers) = (RegionEpoch::INITIAL, peers.collect());
    Region { id: RegionId(id), range, epoch, peers, merge: Merge::None }
}

fn orphan(region: &Region, store: u64) -> Orphan {
    let (peer, start) = (region.peer_on(StoreId(store)).unwrap(), region.range.start.clone());
    Orphan { region: region.id, peer, start, version: region.epoch.version }
}

fn report(region: &Region, leader: u64) -> RegionReport {
    let leader = region.peer_on(StoreId(leader)).expect("the leader has a replica");
    RegionReport { is_surveyed: true, ..RegionReport::new(region.clone(), leader, Term(6)) }
}
