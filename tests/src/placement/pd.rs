//! Runs PD's core and its planners, keeps its rows in memory, and measures the time that they take.
use bytes::Bytes;
use rustix::time::{ClockId, clock_gettime};
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;
use troupe_actors::node::Directory;
use troupe_pd_actor::core::{Core, Input, Output, Planner, Task, Turn, WriteOutcome};
use troupe_pd_actor::{BootstrapPlan, PdOptions};
use troupe_types::pd::schedule::{ScheduleReply, ScheduleRequest, Scheduler, SchedulerView};
use troupe_types::pd::{NodeInfo, PdReply, PdRequest, PdResult};
use troupe_types::{Key, Moment, NodeId, RegionId, StoreId, Term, UnixMillis};

/// PD's leader.
pub struct Pd {
    core: Core,
    /// The node that takes over in a failover.
    successor: Core,
    options: PdOptions,
    planners: BTreeMap<Scheduler, Planner>,
    rows: BTreeMap<Key, Bytes>,
    reply: Option<PdResult>,
    prints_notes: bool,
    pub now: Moment,
    /// The Regions that it has asked for a report, and where it believes their leaders to be.
    pub(super) asked: Vec<(RegionId, StoreId)>,
    /// The Stores that it has asked for all their reports.
    pub(super) polled: Vec<StoreId>,
    /// The version of the list of nodes.
    pub(super) directory: u64,
    /// Real time spent in the core and the planners.
    pub busy: Duration,
    /// The longest that PD's thread was busy with one message.
    pub longest: Duration,
}

pub(super) fn node(id: u64) -> NodeInfo {
    let (grpc_address, http_address) = (format!("n{id}:1"), format!("n{id}:2"));
    NodeInfo { id: NodeId(id), grpc_address, http_address, version: troupe_types::version::build() }
}

fn follower(id: u64, options: &PdOptions) -> Core {
    Core::new(node(id), options.clone(), None, Arc::default())
}

fn planners() -> BTreeMap<Scheduler, Planner> {
    Scheduler::ALL.map(|it| (it, Planner::new(it))).into()
}

impl Pd {
    pub(super) fn new(options: PdOptions, plan: BootstrapPlan) -> Self {
        let mut pd = Self {
            core: Core::new(node(1), options.clone(), Some(plan), Arc::default()),
            successor: follower(2, &options),
            options,
            planners: planners(),
            rows: BTreeMap::new(),
            reply: None,
            prints_notes: std::env::var_os("MODEL_SEED").is_some(),
            now: Moment(0).after(Duration::from_secs(3600)),
            asked: Vec::new(),
            polled: Vec::new(),
            directory: 0,
            busy: Duration::ZERO,
            longest: Duration::ZERO,
        };
        pd.step(Input::Tick);
        pd
    }

    /// Replaces the leader by one that knows only the rows and its copy of the routes.
    pub fn fail_over(&mut self) {
        self.core = std::mem::replace(&mut self.successor, follower(2, &self.options));
        self.planners = planners();
        self.step(Input::Tick);
    }

    /// Sends a request that PD answers at once.
    pub fn ask(&mut self, request: PdRequest) -> PdResult {
        self.step(Input::Request { id: 0, request });
        self.reply.take().expect("an immediate reply")
    }

    /// Sends a request that must succeed.
    pub fn schedule(&mut self, request: ScheduleRequest) -> ScheduleReply {
        match self.ask(request.into()) {
            Ok(PdReply::Schedule(reply)) => reply,
            other => panic!("unexpected {other:?}"),
        }
    }

    /// Returns the state of all schedulers.
    pub fn schedulers(&mut self) -> Vec<SchedulerView> {
        let ScheduleReply::Schedulers(all) = self.schedule(ScheduleRequest::Schedulers) else {
            panic!("wrong reply")
        };
        all
    }

    fn timed<T>(&mut self, work: impl FnOnce(&mut Self) -> T) -> T {
        let began = cpu_time();
        let result = work(self);
        let took = cpu_time() - began;
        (self.busy, self.longest) = (self.busy + took, self.longest.max(took));
        result
    }

    fn unix(&self) -> UnixMillis {
        UnixMillis(1_800_000_000_000 + self.now.0 / 1_000_000)
    }

    pub(super) fn step(&mut self, input: Input) {
        let mut inputs = VecDeque::from([input]);
        while let Some(input) = inputs.pop_front() {
            let (mut out, unix) = (Vec::new(), self.unix());
            let turn =
                Turn { now: self.now, unix, lease: Some((StoreId(1), Term(6))), out: &mut out };
            self.timed(|pd| pd.core.step(input, turn));
            inputs.extend(out.into_iter().filter_map(|output| self.perform(output)));
        }
    }

    fn perform(&mut self, output: Output) -> Option<Input> {
        match output {
            Output::LoadRows { id, range, .. } => {
                let rows = self.rows.iter().filter(|(key, _)| range.contains(key));
                return Some(Input::RowsLoaded {
                    id,
                    rows: Ok(rows.map(|(key, value)| (key.clone(), value.clone())).collect()),
                });
            }
            Output::WriteRows { id, rows, .. } => {
                for (key, value) in rows {
                    match value {
                        Some(value) => self.rows.insert(key, value),
                        None => self.rows.remove(&key),
                    };
                }
                return Some(Input::WriteDone { id, outcome: WriteOutcome::Done });
            }
            Output::Plan(tasks) => {
                let plan = |Task { scheduler, regions }| {
                    (
                        scheduler,
                        self.timed(|pd| {
                            Some(
                                pd.planners
                                    .get_mut(&scheduler)?
                                    .plan(pd.core.view(pd.now)?, &regions),
                            )
                        }),
                    )
                };
                return Some(Input::Planned(tasks.into_iter().map(plan).collect()));
            }
            Output::Reply { result, .. } => self.reply = Some(result),
            Output::RequestReport { store, target } => self.asked.push((target.region, store)),
            Output::RequestAllReports(store) => self.polled.push(store),
            Output::CopyRoutes { address, regions } if address == node(2).grpc_address => {
                let input = Input::Request { id: 0, request: PdRequest::CopyRoutes { regions } };
                let turn =
                    Turn { now: self.now, unix: self.unix(), lease: None, out: &mut Vec::new() };
                self.successor.step(input, turn);
            }
            Output::UpdateDirectory(list) => self.directory = Directory::from_list(&list).version,
            Output::Note(text) if self.prints_notes => {
                println!("{} s: {text}", self.now.0 / 1_000_000_000)
            }
            Output::CopyRoutes { .. } | Output::Note(_) => {}
        }
        None
    }
}

/// Unlike elapsed time, this does not grow while other programs have the CPU.
fn cpu_time() -> Duration {
    clock_gettime(ClockId::ThreadCPUTime).try_into().unwrap()
}
