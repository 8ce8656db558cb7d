//! The actor that drives [`super::core::SchedulerCore`]. See `mod.rs` for an overview, `messages.rs`
//! for its messages and `execute.rs` for command execution.
use super::ConcurrencyManager;
use super::core::{Input, Output, SchedulerCore, SchedulerOptions};
use super::execute::{BatchSnapshot, Execute, Executor, Job};
use super::flights::Flights;
use super::messages::{SchedulerMessage, Waiter};
use super::shards::Common;
use crate::deadlock::DetectorCaller;
use crate::router::Router;
use crate::store::TxnSafePoint;
use crate::store::space::DiskSpace;
use std::collections::BTreeMap;
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;
use troupe_runtime::cell::slot::MailboxSlot;
use troupe_runtime::cell::{ActorBehavior, Cx, Mailbox, Port};
use troupe_runtime::env::{Env, Worker};
use troupe_runtime::observe::waits::{OpenWaits, trace_wait};
use troupe_runtime::registry::ActorId;
use troupe_runtime::shard::Shard;
use troupe_runtime::supervision::{ChildSpec, Policy, StartFailure, Verdict, supervise_at};
use troupe_runtime::trace;
use troupe_storage::engine::KvEngine;
use troupe_transport::node::PdCaller;
use troupe_types::pd::{PdReply, PdRequest};
use troupe_types::request::RegionReply;
use troupe_types::txn::deadlock::{
    DetectReply, DetectRequest, LockWait, WaitChange, WaitEdge, WaitReport,
};
use troupe_types::{
    Generation, Key, Moment, Region, RegionId, StoreId, Term, Timestamp, TraceTags, to_millis,
};

const WAKE: u64 = 1;
const DOUBTS: u64 = 2;
/// Interval between checks of in-doubt commands.
pub(super) const DOUBT_CHECK_INTERVAL: Duration = Duration::from_millis(50);
/// Timeout for a PD request.
pub(super) const PD_TIMEOUT: Duration = Duration::from_secs(2);
/// Timeout for a report to the deadlock detector. Waits are re-sent periodically anyway.
const DETECT_TIMEOUT: Duration = Duration::from_secs(1);
/// Maximum number of commands per worker job.
const JOB_COMMANDS: usize = 16;
/// Waking a worker and being woken by it costs more than a small command. So the scheduler runs
/// commands for this many keys of each batch itself, unless they need the disk.
const OWN_KEYS: usize = 32;
const OWN_COMMAND_BYTES: usize = 32 << 10;

/// The scheduler's dependencies and settings.
#[derive(Clone)]
pub struct SchedulerParts {
    pub env: Env,
    pub store: StoreId,
    pub router: Arc<Router>,
    pub engine: Arc<dyn KvEngine>,
    pub pd: Arc<dyn PdCaller>,
    pub detector: Arc<dyn DetectorCaller>,
    pub concurrency: Arc<ConcurrencyManager>,
    pub space: Arc<DiskSpace>,
    /// Determines which versions the Store serves.
    pub safe_point: TxnSafePoint,
    /// Runs a pure command.
    pub execute: Execute,
    /// Executes commands.
    pub worker: Arc<dyn Worker>,
    /// Number of threads in `worker`.
    pub threads: usize,
    pub options: SchedulerOptions,
    /// How often the scheduler may crash before the process exits.
    pub policy: Policy,
}

/// Starts one shard under `parent`, on the thread of its Regions.
pub(super) fn start_shard(
    parts: SchedulerParts,
    parent: ActorId,
    shard: Shard,
    common: Arc<Common>,
) -> (Port<SchedulerMessage>, Arc<Flights>) {
    let slot = MailboxSlot::empty();
    let flights = Arc::new(Flights::default());
    let handle = (slot.port(), flights.clone());
    let env = parts.env.clone();
    let executor = Arc::new(Executor {
        store: parts.store,
        env: env.clone(),
        router: parts.router.clone(),
        engine: parts.engine.clone(),
        concurrency: parts.concurrency.clone(),
        flights,
        space: parts.space.clone(),
        safe_point: parts.safe_point.clone(),
        execute: parts.execute,
        scheduler: slot.port(),
    });
    // The scheduler runs as long as its Store, so no stop handle is needed.
    let _ =
        supervise_at(&env, (parent, shard.index), Spec { parts, executor, shard, common, slot });
    handle
}

/// The actor that orders and dispatches a Store's transaction commands.
pub struct TxnScheduler {
    core: SchedulerCore<Waiter>,
    parts: SchedulerParts,
    executor: Arc<Executor>,
    shard: Shard,
    common: Arc<Common>,
    out: Vec<Output<Waiter>>,
    /// Commands to execute at the end of this batch.
    jobs: Vec<Job>,
    /// Changes to report to the deadlock detector at the end of this batch.
    wait_changes: Vec<WaitChange>,
    open_waits: OpenWaits,
    /// The traces of those open waits that have any.
    traced_waits: BTreeMap<(Timestamp, Key), TraceTags>,
    /// The earliest scheduled wake-up.
    wake_at: Option<Moment>,
    doubt_check_scheduled: bool,
}

impl TxnScheduler {
    fn step(&mut self, input: Input<Waiter>, cx: &mut Cx<'_, Self>) {
        let mut out = std::mem::take(&mut self.out);
        self.core.step(cx.now(), input, &mut out);
        for output in out.drain(..) {
            self.perform(output, cx);
        }
        self.out = out;
        self.plan_wake(cx);
    }

    fn perform(&mut self, output: Output<Waiter>, cx: &mut Cx<'_, Self>) {
        match output {
            Output::Run { id, task, memory } => {
                let flight = self.executor.flights.begin();
                let job = Job { id, task, memory, flight };
                if job.task.command.span().is_some() {
                    self.ingest(job)
                } else {
                    self.jobs.push(job)
                }
            }
            Output::Answer(waiter, answer) => waiter.reply.send(answer),
            Output::Report(change) => {
                self.observe(&change, cx.now());
                self.wait_changes.push(change);
            }
            Output::Parked(change) => self.observe(&change, cx.now()),
            Output::AskTimestamp => self.ask_timestamp(cx),
            Output::CheckLeads(regions) => {
                let mut lost = regions;
                lost.retain(|region| !self.leads(*region));
                for region in lost {
                    let delegate = self.parts.router.get(region).and_then(|p| p.view.delegate());
                    let leader = delegate.and_then(|delegate| delegate.leader);
                    self.step(Input::LeadLost { region, leader }, cx);
                }
            }
        }
    }

    /// Times a wait, and adds it to its request's traces when it ends.
    fn observe(&mut self, change: &WaitChange, now: Moment) {
        let SchedulerParts { env, store, .. } = &self.parts;
        let lock_on = |key: &_| self.core.waits().lock(key).map(|seen| &*seen.lock);
        let ended = self.open_waits.follow(&env.observer, (*store, now), change, lock_on);
        match change {
            WaitChange::Waiting(WaitEdge { waiter, key, .. }) => {
                let tags = self.core.waiter(*waiter, key).map(|waiter| &waiter.current.tags);
                if let Some(tags) = tags.filter(|tags| !tags.is_empty()) {
                    self.traced_waits.insert((*waiter, key.clone()), tags.clone());
                }
            }
            WaitChange::Ended { waiter, key } => {
                let tags = self.traced_waits.remove(&(*waiter, key.clone()));
                if let Some((tags, wait)) = tags.zip(ended) {
                    trace_wait(env, &tags, format!("store-{store}"), wait.holder, wait.began);
                }
            }
        }
    }

    fn ingest(&self, job: Job) {
        let SchedulerParts { env, store, pd, threads, .. } = &self.parts;
        // At normal priority, because other clients may be waiting for the piece's latch.
        let start = || env.spawner.worker(&format!("s{store}-build"), *threads);
        let builder = self.common.builder.get_or_init(start).clone();
        // Not a task of this actor, because the job must end even if the actor crashes.
        env.spawner.spawn_local(Box::pin(self.executor.clone().ingest(job, builder, pd.clone())));
    }

    /// Runs the small commands whose rows are in memory, and returns all others.
    fn run_small_commands(&self, jobs: Vec<Job>) -> Vec<Job> {
        let (mut keys_left, mut shared) = (OWN_KEYS, BatchSnapshot::default());
        let run = |job: Job| {
            let command = &job.task.command;
            // A command without keys covers a whole Region.
            let keys = if keys_left > 0 { command.keys().len() } else { 0 };
            if !(1..=keys_left).contains(&keys) || command.approximate_bytes() > OWN_COMMAND_BYTES {
                return Some(job);
            }
            let refused = self.executor.run_in_memory(job, &mut shared);
            // A refused command may have copied a large value, and so may each of the next ones.
            keys_left = if refused.is_some() { 0 } else { keys_left - keys };
            refused
        };
        jobs.into_iter().filter_map(run).collect()
    }

    /// Publishes this shard's load, and counts that of the others against the limits.
    fn exchange_loads(&mut self) {
        self.core.set_load_elsewhere(self.common.loads.beside(self.shard, self.core.load()));
    }

    fn plan_wake(&mut self, cx: &mut Cx<'_, Self>) {
        let Some(next) = self.core.next_wake() else { return };
        if self.wake_at.is_none_or(|at| next < at) {
            self.wake_at = Some(next);
            // Add a margin so the timer never fires early.
            cx.wake_after(next.since(cx.now()) + Duration::from_millis(1), WAKE);
        }
    }

    fn leads(&self, region: RegionId) -> bool {
        let delegate = self.parts.router.get(region).and_then(|peer| peer.view.delegate());
        delegate.is_some_and(|delegate| delegate.may_serve)
    }

    /// Reports all of this batch's wait changes in one request.
    fn report_waits(&mut self, cx: &mut Cx<'_, Self>) {
        if self.wait_changes.is_empty() {
            return;
        }
        let number = self.common.next_report();
        let changes = std::mem::take(&mut self.wait_changes);
        let report = WaitReport { changes, store: self.parts.store, number };
        let deadline = cx.now().after(DETECT_TIMEOUT);
        let asked = self.parts.detector.detect(DetectRequest::Report(report), deadline);
        let scheduler = self.executor.scheduler.clone();
        cx.env().spawner.spawn_local(Box::pin(async move {
            if let Some(DetectReply::Deadlocks(cycles)) = asked.await {
                for cycle in cycles {
                    scheduler.cast(SchedulerMessage::Core(Input::Deadlock(cycle)));
                }
            }
        }));
    }

    fn ask_timestamp(&self, cx: &mut Cx<'_, Self>) {
        let deadline = cx.now().after(PD_TIMEOUT);
        let asked = self.parts.pd.call(PdRequest::Timestamps { count: 1 }, deadline);
        cx.spawn(asked, |scheduler, answer, cx| {
            let is_raised = match answer {
                Ok(PdReply::Timestamps { last, .. }) => {
                    scheduler.parts.concurrency.raise(last);
                    true
                }
                Ok(other) => {
                    tracing::error!(?other, "unexpected response to a timestamp request");
                    false
                }
                Err(error) => {
                    tracing::debug!(%error, "cannot get a timestamp from PD");
                    false
                }
            };
            scheduler.step(Input::TimestampAnswered { is_raised }, cx);
        });
    }

    fn check_doubts(&mut self, cx: &mut Cx<'_, Self>) {
        self.doubt_check_scheduled = false;
        let router = self.parts.router.clone();
        let over = self
            .executor
            .flights
            .settle_doubts(&self.parts.concurrency, |region, term| is_over(&router, region, term));
        for id in over {
            self.step(Input::NoEffect(id), cx);
        }
        if self.executor.flights.has_doubts() {
            self.doubt_check_scheduled = true;
            cx.wake_after(DOUBT_CHECK_INTERVAL, DOUBTS);
        }
    }

    fn waits(&self, now: Moment) -> Vec<LockWait> {
        let store = self.parts.store;
        let millis = |since| to_millis(now.since(since));
        let all = self.core.waits().iter();
        all.map(|(waiting, edge)| LockWait { store, edge, waited_ms: millis(waiting.since) })
            .collect()
    }
}

/// Returns whether the local replica of `region` has permanently stopped serving in `term`.
fn is_over(router: &Router, region: RegionId, term: Term) -> bool {
    let delegate = router.get(region).and_then(|peer| peer.view.delegate());
    delegate.is_none_or(|delegate| delegate.term > term || !delegate.may_serve)
}

impl ActorBehavior for TxnScheduler {
    const KIND: &'static str = "txn_scheduler";
    type Message = SchedulerMessage;

    fn on(&mut self, message: SchedulerMessage, cx: &mut Cx<'_, Self>) {
        match message {
            SchedulerMessage::Core(Input::Submit(mut task)) => {
                if !task.waiter.reply.is_abandoned() {
                    task.waiter.current = trace::current();
                    // If this shard has been idle, its last batch may be long ago.
                    self.exchange_loads();
                    self.step(Input::Submit(task), cx);
                }
            }
            SchedulerMessage::Core(input) => self.step(input, cx),
            SchedulerMessage::Premature { id, region, tenure } => {
                self.step(Input::NoEffect(id), cx);
                self.step(Input::NotSynced { region, tenure }, cx);
            }
            SchedulerMessage::InDoubt(_) if self.doubt_check_scheduled => {}
            SchedulerMessage::InDoubt(_) => self.check_doubts(cx),
            SchedulerMessage::RememberedLocksQuery { region, range, max_ts, limit, reply } => {
                reply.send(self.core.remembered().in_range(region, &range, (max_ts, limit)));
            }
            SchedulerMessage::LockWaitsQuery { reply } => reply.send(self.waits(cx.now())),
            SchedulerMessage::WaitTagQuery { waiter, key, reply } => {
                let tag = self.core.waits().tag(waiter, &key).unwrap_or_default();
                reply.send(Ok(RegionReply::WaitTag(tag)));
            }
        }
    }

    /// Picks up replicas that became leader before this incarnation started.
    fn started(&mut self, cx: &mut Cx<'_, Self>) {
        let shard = self.shard;
        let own = |it: &crate::router::PeerHandle| shard.owns(it.region.get()).then(|| it.clone());
        for handle in self.parts.router.list_with(own) {
            let delegate = handle.view.delegate();
            if let Some(delegate) = delegate.filter(|delegate| delegate.may_serve) {
                let region = Box::new(Region::clone(&delegate.region));
                self.step(Input::Led { region, term: delegate.term }, cx);
            }
        }
    }

    fn flush(&mut self, cx: &mut Cx<'_, Self>) {
        self.report_waits(cx);
        self.exchange_loads();
        let jobs = std::mem::take(&mut self.jobs);
        let mut jobs = self.run_small_commands(jobs);
        if jobs.is_empty() {
            return;
        }
        let threads = self.parts.threads.max(self.parts.worker.width());
        let share = jobs.len().div_ceil(threads.max(1)).clamp(1, JOB_COMMANDS);
        while !jobs.is_empty() {
            let rest = jobs.split_off(share.min(jobs.len()));
            let executor = self.executor.clone();
            self.parts.worker.run(Box::new(move || executor.run(jobs)));
            jobs = rest;
        }
    }

    fn wake(&mut self, token: u64, cx: &mut Cx<'_, Self>) {
        if token == DOUBTS {
            self.check_doubts(cx);
            return;
        }
        self.wake_at = None;
        self.step(Input::Wake, cx);
    }
}

struct Spec {
    parts: SchedulerParts,
    executor: Arc<Executor>,
    shard: Shard,
    common: Arc<Common>,
    slot: MailboxSlot<TxnScheduler>,
}

impl ChildSpec for Spec {
    type Actor = TxnScheduler;

    fn name(&self) -> String {
        self.shard.name(&format!("store-{}/txn-scheduler", self.parts.store))
    }

    fn policy(&self) -> Policy {
        self.parts.policy
    }

    /// Waits until no command is in flight or in doubt, because the new incarnation holds no latches
    /// for them. Like any latch wait, this lasts until the proposals' outcomes are known.
    fn settled(&mut self) -> Pin<Box<dyn Future<Output = ()>>> {
        let (executor, env) = (self.executor.clone(), self.parts.env.clone());
        Box::pin(async move {
            let Executor { flights, router, concurrency, .. } = &*executor;
            flights.until_drained().await;
            while flights.has_doubts() {
                flights.settle_doubts(concurrency, |region, term| is_over(router, region, term));
                env.spawner.sleep(DOUBT_CHECK_INTERVAL).await;
            }
        })
    }

    fn build(&mut self, generation: Generation) -> Result<TxnScheduler, StartFailure> {
        // Use a fresh id range, so late reports from earlier incarnations match no command.
        let first_id = generation.get() << 40;
        Ok(TxnScheduler {
            core: SchedulerCore::new(self.parts.options, first_id),
            parts: self.parts.clone(),
            executor: self.executor.clone(),
            shard: self.shard,
            common: self.common.clone(),
            out: Vec::new(),
            jobs: Vec::new(),
            wait_changes: Vec::new(),
            open_waits: OpenWaits::default(),
            traced_waits: BTreeMap::new(),
            wake_at: None,
            doubt_check_scheduled: false,
        })
    }

    fn install(&mut self, mailbox: &Mailbox<TxnScheduler>) {
        self.slot.install(mailbox);
    }

    fn fence(&mut self) {
        self.slot.clear();
    }

    fn ended(&mut self, verdict: &Verdict) {
        self.slot.clear();
        // The Store cannot serve transactions without a scheduler. Exit so that others take over.
        if let Verdict::Quarantined { reason } = verdict {
            let store = self.parts.store;
            troupe_storage::failure::abort_process(&format!(
                "the transaction scheduler of Store {store} keeps crashing: {reason}"
            ));
        }
    }
}
