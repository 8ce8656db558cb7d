//! The PD actor. Every node runs one; it leads PD while the node leads the system Region.
//! See `lib.rs` for an overview and `core/` for the logic.
use crate::clocks::ClockChecks;
use crate::core::{BootstrapPlan, Core, Input, LocalStatus, Output, PdOptions, RequestId, Turn};
use crate::oracle::TsoOracle;
use crate::schedulers::{Schedulers, SharedCore};
use crate::system_region::SystemRegionClient;
use futures::FutureExt;
use futures::future::BoxFuture;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use troupe_actors::node::{RegionService, SharedDirectory};
use troupe_actors::runtime::cell::{ActorBehavior, Cx, Delivery, Message, ReplyTo};
use troupe_actors::runtime::env::Env;
use troupe_actors::transport::Transport;
use troupe_actors::transport::tls::authority::{self, Holder};
use troupe_types::pd::access::{AccessReply, AccessRequest};
use troupe_types::pd::{NodeInfo, PdError, PdReply, PdRequest, PdResult};
use troupe_types::request::{AdminCommand, RegionBody, RegionRequest, RegionTarget};
use troupe_types::{Code, RegionEpoch, SYSTEM_REGION, StoreId, Term, UnixMillis, codec};

/// The tokens of the timers.
const TICK: u64 = 0;
const BACKLOG: u64 = 1;
const CLOCKS: u64 = 2;
/// The pause before each costly request. Without it, a whole turn of them would delay the timers and
/// futures that the timestamp bound depends on.
const BACKLOG_PAUSE: Duration = Duration::from_millis(1);
/// Enough for a thousand nodes, each of which has only a few such requests in flight.
const MAX_BACKLOG: usize = 4096;
const MAX_BACKLOG_BYTES: usize = 256 << 20;
/// A heartbeat with more reports than this is costly.
const FEW_REPORTS: usize = 64;

/// [`crate::PdHandle`] → PdActor: handle a PD request. Replies with an error on expiry.
/// Retry safety depends on the request; every request that changes state may be retried.
#[derive(Debug)]
pub struct PdCall {
    pub request: PdRequest,
    pub reply: ReplyTo<PdResult>,
}

impl PdCall {
    /// Returns whether the request may keep PD busy for milliseconds.
    fn is_costly(&self) -> bool {
        match &self.request {
            PdRequest::Schedule(request) => request.is_costly(),
            PdRequest::RegionHeartbeat { reports } => reports.len() > FEW_REPORTS,
            // Each copies and encodes all users, roles and tokens.
            PdRequest::Access(request) => matches!(**request, AccessRequest::Change(..)),
            _ => false,
        }
    }
}

impl Message for PdCall {
    fn label(&self) -> (&'static str, Delivery) {
        ("PdCall", Delivery::Ask)
    }

    fn expire(self) {
        let why = "the request timed out in the queue".to_owned();
        self.reply.send(Err(PdError::Unavailable { why }));
    }
}

/// Dependencies and settings of a [`PdActor`].
#[derive(Clone)]
pub struct PdParts {
    pub env: Env,
    /// This node.
    pub node: NodeInfo,
    /// This node's Stores. One of them may hold a replica of the system Region.
    pub system_stores: Vec<StoreId>,
    /// Serves requests to local Stores.
    pub regions: Arc<dyn RegionService>,
    /// Reaches the Stores of other nodes.
    pub transport: Arc<dyn Transport>,
    /// This node's copy of the cluster directory; updated here while the node leads PD.
    pub directory: SharedDirectory,
    pub options: PdOptions,
    /// Set only on the first node of a new cluster. Ignored if PD's rows already exist.
    pub bootstrap: Option<BootstrapPlan>,
}

/// Feeds messages to the [`Core`] and performs its outputs.
pub struct PdActor {
    parts: PdParts,
    core: SharedCore,
    oracle: Arc<TsoOracle>,
    clocks: ClockChecks,
    schedulers: Schedulers,
    /// The options as the node last set them.
    options: watch::Receiver<PdOptions>,
    region: SystemRegionClient,
    waiting: BTreeMap<RequestId, ReplyTo<PdResult>>,
    next_request: RequestId,
    /// Costly requests, which are served one at a time between the others, and their sizes.
    backlog: VecDeque<(PdCall, usize)>,
    /// Stores with a status query in flight.
    asked: BTreeSet<StoreId>,
    outputs: Vec<Output>,
}

impl PdActor {
    /// Creates the actor as a follower.
    #[must_use]
    pub(crate) fn new(
        parts: PdParts,
        oracle: Arc<TsoOracle>,
        schedulers: Schedulers,
        mut options: watch::Receiver<PdOptions>,
    ) -> Self {
        oracle.set_awaits_clock(!parts.env.is_clock_checked());
        let current = options.borrow_and_update().clone();
        let core = SharedCore::new(Core::new(
            parts.node.clone(),
            current,
            parts.bootstrap.clone(),
            oracle.clone(),
        ));
        let timeout = (parts.options.tick * 10).max(Duration::from_secs(5));
        let region = SystemRegionClient {
            env: parts.env.clone(),
            regions: parts.regions.clone(),
            epoch: RegionEpoch::INITIAL,
            timeout,
            backoff: parts.options.tick,
        };
        Self {
            parts,
            core,
            oracle,
            clocks: ClockChecks::default(),
            schedulers,
            options,
            region,
            waiting: BTreeMap::new(),
            next_request: 1,
            backlog: VecDeque::new(),
            asked: BTreeSet::new(),
            outputs: Vec::new(),
        }
    }

    fn lease(&self) -> Option<(StoreId, Term)> {
        self.parts.regions.leaseholder(SYSTEM_REGION, self.parts.env.now())
    }

    fn serve(&mut self, call: PdCall, cx: &mut Cx<'_, Self>) {
        // A change may drop the tokens that have expired.
        if self.oracle.awaits_clock() && call.request.is_change() && self.lease().is_some() {
            let why = "its leader has just started, and is checking its clock".to_owned();
            return call.reply.send(Err(PdError::Unavailable { why }));
        }
        let id = self.next_request;
        self.next_request += 1;
        self.waiting.insert(id, call.reply);
        self.step(Input::Request { id, request: call.request }, cx);
        if self.lease().is_none() {
            // The caller retries, and should then be sent to the right node.
            self.ask_status(cx);
        }
    }

    fn serve_backlog(&mut self, cx: &mut Cx<'_, Self>) {
        self.backlog.retain(|(call, _)| !call.reply.is_abandoned());
        if let Some((call, _)) = self.backlog.pop_front() {
            self.serve(call, cx);
        }
        if !self.backlog.is_empty() {
            cx.wake_after(BACKLOG_PAUSE, BACKLOG);
        }
    }

    fn step(&mut self, input: Input, cx: &mut Cx<'_, Self>) {
        let (now, unix, lease) = (cx.now(), cx.env().clock.unix(), self.lease());
        self.core.write().step(input, Turn { now, unix, lease, out: &mut self.outputs });
        for output in std::mem::take(&mut self.outputs) {
            self.perform(output, cx);
        }
        if let Some(clock) = self.parts.env.clock.cluster()
            && lease.is_some()
            && self.is_serving()
        {
            clock.set_shift(self.oracle.shift());
        }
    }

    fn is_serving(&self) -> bool {
        self.core.write().view(self.parts.env.now()).is_some()
    }

    fn compare_clocks(&mut self, cx: &mut Cx<'_, Self>) {
        if !self.clocks.skips_round(&self.parts) {
            for call in self.clocks.ask(&self.parts) {
                cx.spawn(call, |actor, node, cx| {
                    actor.clocks.finished(node);
                    actor.correct_time(cx);
                });
            }
            self.correct_time(cx);
        }
        cx.wake_after(ClockChecks::interval(&self.parts), CLOCKS);
    }

    fn correct_time(&mut self, cx: &mut Cx<'_, Self>) {
        let Some(clock) = self.parts.env.clock.cluster() else { return };
        if !clock.is_checked() && self.is_serving() {
            clock.lead(match self.oracle.next_ms() {
                // A new cluster has no past.
                0 => self.parts.env.clock.unix(),
                reached => UnixMillis(reached.saturating_sub(self.oracle.shift().ms)),
            });
        }
        self.clocks.decide(&self.parts);
        if self.oracle.awaits_clock() && clock.is_checked() {
            self.oracle.set_awaits_clock(false);
            self.step(Input::Tick, cx);
        }
    }

    fn perform(&mut self, output: Output, cx: &mut Cx<'_, Self>) {
        match output {
            Output::LoadRows { id, store, range } => {
                let load = self.region.clone().load(store, range);
                cx.spawn(load, move |actor, (rows, epoch), cx| {
                    actor.region.epoch = epoch;
                    actor.step(Input::RowsLoaded { id, rows }, cx);
                    actor.correct_time(cx);
                });
            }
            Output::WriteRows { id, store, expect, rows } => {
                let write = self.region.clone().write(store, expect, rows);
                cx.spawn(write, move |actor, (outcome, epoch), cx| {
                    actor.region.epoch = epoch;
                    actor.step(Input::WriteDone { id, outcome }, cx);
                });
            }
            Output::Reply { id, result } => {
                if let Some(reply) = self.waiting.remove(&id) {
                    reply.send(result.and_then(|reply| signed(reply, cx.env().clock.unix())));
                }
            }
            Output::RequestReport { store, target } => {
                let asked =
                    self.call_store(store, target, RegionBody::Admin(AdminCommand::Report), cx);
                cx.spawn(asked, |_, _, _| {});
            }
            Output::RequestAllReports(store) => {
                let target = RegionTarget { region: SYSTEM_REGION, epoch: RegionEpoch::default() };
                let (call, asked) =
                    (self.call_store(store, target, RegionBody::ReportAll, cx), cx.now());
                cx.spawn(call, move |actor, is_accepted, cx| {
                    if is_accepted {
                        actor.step(Input::Reporting { store, asked }, cx);
                    }
                });
            }
            Output::CopyRoutes { address, regions } => {
                let deadline = cx.now().after(self.parts.options.tick * 4);
                let request = PdRequest::CopyRoutes { regions };
                cx.spawn(self.parts.transport.call_pd(&address, request, deadline), |_, _, _| {});
            }
            Output::Plan(tasks) => {
                let plans = self.schedulers.plan(tasks, &self.core);
                cx.spawn(plans, |actor, plans, cx| actor.step(Input::Planned(plans), cx));
            }
            Output::UpdateDirectory(list) => self.parts.directory.update(&list),
            Output::Note(text) => tracing::info!(node = %self.parts.node.id, "pd: {text}"),
        }
    }

    /// Returns whether the Store accepted the request. The core asks again if it has to.
    fn call_store(
        &self,
        store: StoreId,
        target: RegionTarget,
        body: RegionBody,
        cx: &Cx<'_, Self>,
    ) -> BoxFuture<'static, bool> {
        let request = RegionRequest { store, target, body };
        let deadline = cx.now().after(self.parts.options.tick * 4);
        if self.parts.regions.has_store(store) {
            self.parts.regions.serve(request, deadline).map(|result| result.is_ok()).boxed()
        } else {
            let result = self.parts.transport.call_region(request, deadline);
            result.map(|result| matches!(result, Ok(Ok(_)))).boxed()
        }
    }

    fn ask_status(&mut self, cx: &mut Cx<'_, Self>) {
        for store in self.parts.system_stores.clone() {
            if !self.asked.insert(store) {
                continue;
            }
            let status = self.region.clone().status(store, self.parts.options.tick * 2);
            let directory = self.parts.directory.clone();
            cx.spawn(status, move |actor, answer, cx| {
                actor.asked.remove(&store);
                let Some(status) = answer else { return };
                let leader = status.leader.and_then(|leader| {
                    directory.load().node_of(leader).map(|node| node.grpc_address.clone())
                });
                actor.region.epoch = status.epoch.unwrap_or(actor.region.epoch);
                let status = LocalStatus { store, leads: status.leads, leader };
                actor.step(Input::LocalStatus(status), cx);
            });
        }
    }
}

/// Signs the certificate in `reply`, if it has one. The authority's key goes no further than this.
fn signed(reply: PdReply, now: UnixMillis) -> PdResult {
    let PdReply::Access(AccessReply::Unsigned { authority, node, key, lifetime }) = reply else {
        return Ok(reply);
    };
    let chain =
        authority::sign(&authority, Holder::Node(&key.hosts), &key.public_key, (now, lifetime));
    let chain = chain.map_err(|detail| PdError::Refused { code: Code::BadParameter, detail })?;
    Ok(PdReply::Access(AccessReply::Certificate { node, chain, authority: authority.certificate }))
}

impl ActorBehavior for PdActor {
    const KIND: &'static str = "pd";
    type Message = PdCall;

    fn on(&mut self, call: PdCall, cx: &mut Cx<'_, Self>) {
        if !call.is_costly() {
            return self.serve(call, cx);
        }
        let bytes = codec::encoded_bytes(&call.request);
        let queued: usize = self.backlog.iter().map(|(_, bytes)| bytes).sum();
        if self.backlog.len() >= MAX_BACKLOG || queued + bytes > MAX_BACKLOG_BYTES {
            let why = "too many requests are waiting".to_owned();
            return call.reply.send(Err(PdError::Unavailable { why }));
        }
        if self.backlog.is_empty() {
            cx.wake_after(BACKLOG_PAUSE, BACKLOG);
        }
        self.backlog.push_back((call, bytes));
    }

    fn started(&mut self, cx: &mut Cx<'_, Self>) {
        if self.parts.env.clock.cluster().is_some() {
            self.compare_clocks(cx);
        }
        self.ask_status(cx);
        cx.wake_after(self.parts.options.tick, TICK);
    }

    fn wake(&mut self, token: u64, cx: &mut Cx<'_, Self>) {
        if token == CLOCKS {
            return self.compare_clocks(cx);
        }
        if token == BACKLOG {
            return self.serve_backlog(cx);
        }
        cx.wake_after(self.parts.options.tick, TICK);
        self.waiting.retain(|_, reply| !reply.is_abandoned());
        if self.options.has_changed().unwrap_or_default() {
            let options = Box::new(self.options.borrow_and_update().clone());
            self.step(Input::Configure(options), cx);
        }
        // A leader's tick drops what has expired.
        if !(self.oracle.awaits_clock() && self.is_serving()) {
            self.step(Input::Tick, cx);
        }
        self.ask_status(cx);
    }
}

#[cfg(test)]
mod tests;
