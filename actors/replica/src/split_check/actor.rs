//! The actor shell around [`SplitCore`], and the handle through which a Store feeds it.
use super::Meter;
use super::core::{Activity, Input, Output, Precision, SplitCore, SplitOptions, Usage};
use super::sharing::{PressureGauge, Sampler};
use crate::region_peer::core::Delegate;
use crate::region_peer::{PeerMessage, Waiter};
use crate::router::Router;
use crate::store::StoreMessage;
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::sync::watch;
use troupe_runtime::cell::Delivery::{self, Must};
use troupe_runtime::cell::slot::MailboxSlot;
use troupe_runtime::cell::{ActorBehavior, Cx, Message, Port, ReplyTo};
use troupe_runtime::env::{Env, Worker, essential};
use troupe_runtime::registry::ActorId;
use troupe_runtime::supervision::{ChildHandle, start_service};
use troupe_runtime::trace;
use troupe_storage::engine::{KvEngine, Survey};
use troupe_storage::failure;
use troupe_transport::node::{PdCaller, SharedDirectory};
use troupe_types::pd::schedule::ScheduleRequest;
use troupe_types::pd::{OperatorRequest, PdError, PdReply, PdRequest, RegionReport};
use troupe_types::range_change::SplitCause;
use troupe_types::range_change::growth::{GROWING_LIMITS, allowed_bytes};
use troupe_types::request::RegionReply;
use troupe_types::txn::TxnCommand;
use troupe_types::version::Feature;
use troupe_types::{
    Code, Key, KeyRange, Moment, PeerId, ReadCommand, RegionId, StoreId, TraceTags, WriteCommand,
};

const PD_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a survey waits for proposed writes. All other surveys wait behind it.
const APPLY_TIMEOUT: Duration = Duration::from_secs(1);
const TICK: u64 = 1;
const RESTED: u64 = 2;
const NEXT_STEP: u64 = 3;

/// The message type of a SplitChecker. A restarted actor reads the same facts from the router.
#[derive(Debug)]
pub enum SplitCheckMessage {
    /// RegionPeer → SplitChecker: the replica leads its Region, which has this range.
    RangeLed(RegionId, KeyRange),
    /// RegionPeer → SplitChecker: the replica does not lead its Region, or has stopped.
    RangeNotLed(RegionId),
    /// Store → SplitChecker: a pass of garbage collection has removed old versions.
    VersionsRemoved,
}

impl Message for SplitCheckMessage {
    fn label(&self) -> (&'static str, Delivery) {
        match self {
            Self::RangeLed(..) => ("RangeLed", Must),
            Self::RangeNotLed(_) => ("RangeNotLed", Must),
            Self::VersionsRemoved => ("VersionsRemoved", Must),
        }
    }
}

/// Dependencies of a SplitChecker.
#[derive(Clone)]
pub struct SplitCheckParts {
    pub env: Env,
    pub store: StoreId,
    pub router: Arc<Router>,
    pub engine: Arc<dyn KvEngine>,
    pub pd: Arc<dyn PdCaller>,
    /// Takes the reports of sleeping leaders.
    pub reports: Port<StoreMessage>,
    /// Runs surveys.
    pub worker: Arc<dyn Worker>,
    pub options: SplitOptions,
}

/// Returns the node's usage since the last call. May block.
pub type Gauge = Arc<dyn Fn() -> Usage + Send + Sync>;

/// The Regions whose meters were used since the last tick.
type Used = Arc<Mutex<BTreeSet<RegionId>>>;

/// What the reports on shared transactions are made from.
#[derive(Default)]
struct Sharing {
    sampler: Sampler,
    directory: OnceLock<SharedDirectory>,
    gauge: OnceLock<PressureGauge>,
}

struct Shared {
    sharing: Arc<Sharing>,
    slot: MailboxSlot<SplitChecker>,
    used: Used,
    router: Arc<Router>,
    engine: Arc<dyn KvEngine>,
    options: watch::Sender<SplitOptions>,
    gauge: Arc<OnceLock<Gauge>>,
    _child: ChildHandle,
}

/// A handle to a Store's SplitChecker, usable on any thread. Cheap to clone.
#[derive(Clone)]
pub struct SplitCheckHandle(Arc<Shared>);

/// Starts a Store's SplitChecker under `parent`, on the caller's arbiter.
#[must_use]
pub fn start(parts: SplitCheckParts, parent: ActorId) -> SplitCheckHandle {
    let (slot, used) = (MailboxSlot::empty(), Used::default());
    let SplitCheckParts { env, router, engine, .. } = parts.clone();
    let (name, shared) = (format!("store-{}/split-check", parts.store), used.clone());
    let (options, mut latest) = watch::channel(parts.options);
    let gauge = Arc::<OnceLock<Gauge>>::default();
    let shared_gauge = gauge.clone();
    let sharing = Arc::<Sharing>::default();
    let shared_sharing = sharing.clone();
    let child = start_service(&env, (parent, name), slot.clone(), move |_| {
        let core = SplitCore::new(*latest.borrow_and_update(), parts.env.now());
        SplitChecker {
            core,
            parts: parts.clone(),
            used: shared.clone(),
            options: latest.clone(),
            gauge: shared_gauge.clone(),
            is_gauging: false,
            allowed_bytes: 0,
            sharing: shared_sharing.clone(),
            shared_at: Some(parts.env.now()),
        }
    });
    SplitCheckHandle(Arc::new(Shared {
        sharing,
        slot,
        used,
        router,
        engine,
        options,
        gauge,
        _child: child,
    }))
}

impl SplitCheckHandle {
    /// Applies changed limits from the next tick on.
    pub fn configure(&self, options: SplitOptions) {
        self.0.options.send_replace(options);
    }

    /// Makes splits for load depend on what `gauge` measures. Later calls have no effect.
    pub fn set_gauge(&self, gauge: Gauge) {
        let _ = self.0.gauge.set(gauge);
    }

    /// Starts to tell PD which Regions share transactions, once the cluster in `directory` allows it.
    pub fn report_sharing(&self, directory: SharedDirectory) {
        let _ = self.0.sharing.directory.set(directory);
    }

    /// Adds what `gauge` measures to those reports. Later calls have no effect.
    pub fn set_pressure_gauge(&self, gauge: PressureGauge) {
        let _ = self.0.sharing.gauge.set(gauge);
    }

    /// Records a transactional command that is about to be executed.
    pub fn record_txn(&self, region: RegionId, command: &TxnCommand) {
        if let TxnCommand::Prewrite(prewrite) = command {
            self.0.sharing.sampler.note(region, prewrite);
        }
    }

    /// Records a read that is about to be served.
    pub fn record_read(&self, region: RegionId, meter: &Meter, command: &ReadCommand) {
        meter.read(command);
        self.mark_used(region, meter);
    }

    /// Records the reply to a read.
    pub fn record_reply(&self, region: RegionId, meter: &Meter, reply: &RegionReply) {
        if let RegionReply::Read(reply) = reply {
            meter.returned(reply);
            self.mark_used(region, meter);
        }
    }

    /// Records a batch of `bytes` that was read from a lent snapshot. `ends` are its first and last key.
    pub fn record_batch(
        &self,
        region: RegionId,
        meter: &Meter,
        ends: Option<[&[u8]; 2]>,
        bytes: u64,
    ) {
        meter.batch(ends, bytes);
        self.mark_used(region, meter);
    }

    /// Records a write. Only the replica may call this, as it receives the write: a survey can then
    /// wait for every write that has been recorded.
    pub fn record_write(&self, region: RegionId, meter: &Meter, command: &WriteCommand) {
        meter.write(command);
        self.mark_used(region, meter);
    }

    fn mark_used(&self, region: RegionId, meter: &Meter) {
        if meter.mark_used() {
            self.0.used.lock().insert(region);
        }
    }

    /// Passes on the state that the replica `peer` has published.
    pub fn published(&self, peer: PeerId, delegate: &Delegate) {
        self.tell(leadership(peer, delegate));
    }

    /// Drops all state of a replica that has stopped.
    pub fn forget(&self, region: RegionId) {
        self.tell(SplitCheckMessage::RangeNotLed(region));
    }

    /// Announces that a pass of garbage collection has removed old versions.
    pub fn versions_removed(&self) {
        self.tell(SplitCheckMessage::VersionsRemoved);
    }

    fn tell(&self, message: SplitCheckMessage) {
        if let Some(mailbox) = self.0.slot.get() {
            // Surveys are not part of the request that happened to precede them.
            let _ = trace::with_tags(TraceTags::NONE, || mailbox.tell(message));
        }
    }

    /// Fills in the size and load. Until the range has been surveyed, its size on disk is used.
    /// Reads no rows, but may read a file's index.
    pub fn measure(&self, report: &mut RegionReport) {
        let range = &report.region.range;
        let figures = self.0.router.get(report.region.id).and_then(|it| it.view.meter.figures());
        let figures = figures.filter(|figures| figures.range == *range);
        report.load = figures.as_ref().map(|figures| figures.load).unwrap_or_default();
        let size = figures.and_then(|figures| figures.size);
        report.is_surveyed = size.is_some();
        (report.approximate_bytes, report.approximate_keys) = match size {
            Some(size) => (size.bytes, size.keys),
            None => (self.0.engine.approximate_bytes(&range.data_range()), 0),
        };
    }
}

fn leadership(peer: PeerId, delegate: &Delegate) -> SplitCheckMessage {
    let region = &delegate.region;
    match delegate.leader.is_some_and(|leader| leader.id == peer) {
        true => SplitCheckMessage::RangeLed(region.id, region.range.clone()),
        false => SplitCheckMessage::RangeNotLed(region.id),
    }
}

/// Drives a [`SplitCore`] and performs its outputs.
pub struct SplitChecker {
    core: SplitCore,
    parts: SplitCheckParts,
    used: Used,
    options: watch::Receiver<SplitOptions>,
    gauge: Arc<OnceLock<Gauge>>,
    is_gauging: bool,
    /// How large Regions may grow. It never falls, because a new PD leader knows too little at first.
    allowed_bytes: u64,
    sharing: Arc<Sharing>,
    /// When the last report on shared transactions began; `None` until it has ended.
    shared_at: Option<Moment>,
}

impl SplitChecker {
    fn step(&mut self, input: Input, cx: &mut Cx<'_, Self>) {
        let mut out = Vec::new();
        self.core.step(cx.now(), input, &mut out);
        for output in out {
            self.perform(output, cx);
        }
    }

    fn perform(&self, output: Output, cx: &mut Cx<'_, Self>) {
        match output {
            Output::ResetMeter(region) => self.with_meter(region, Meter::reset),
            Output::SampleEvery(region, n) => self.with_meter(region, |it| it.sample_every(n)),
            Output::Publish(region, figures) => self.with_meter(region, |it| it.publish(figures)),
            Output::Report(region) => {
                if let Some(report) = self.parts.router.get(region).and_then(|it| it.report()) {
                    self.parts.reports.cast(StoreMessage::SleeperReported(Box::new(report)));
                }
            }
            Output::Survey(region, range) => {
                let surveyed =
                    self.parts.clone().survey(region, range, self.core.precision(region));
                cx.spawn(surveyed, |checker, input, cx| checker.step(input, cx));
            }
            Output::Split { region, keys, cause } => {
                let may_grow = GROWING_LIMITS.contains(&self.limits().bytes);
                match may_grow && !matches!(cause, SplitCause::Load(_)) {
                    true => self.grow_or_split(region, keys, cause, cx),
                    false => self.split(region, keys, cause, cx),
                }
            }
            // The margin keeps the timer from firing early.
            Output::WakeAfter(rest) => {
                let token = if rest.is_zero() { NEXT_STEP } else { RESTED };
                cx.wake_after(rest + Duration::from_millis(1), token);
            }
        }
    }

    fn with_meter(&self, region: RegionId, action: impl FnOnce(&Meter)) {
        if let Some(peer) = self.parts.router.get(region) {
            action(&peer.view.meter);
        }
    }

    fn limits(&self) -> SplitOptions {
        self.options.borrow().grown(self.allowed_bytes)
    }

    /// Splits unless the Stores have grown enough to raise the limit. The core asks again after a pause.
    fn grow_or_split(
        &self,
        region: RegionId,
        keys: Vec<Key>,
        cause: SplitCause,
        cx: &mut Cx<'_, Self>,
    ) {
        let asked = self.parts.pd.call(PdRequest::Cluster, cx.now().after(PD_TIMEOUT));
        cx.spawn(asked, move |checker, reply, cx| {
            let Ok(PdReply::Cluster(cluster)) = reply else { return };
            let stores = || cluster.stores.iter();
            let allowed = allowed_bytes(stores().map(|it| &it.stats));
            checker.allowed_bytes = checker.allowed_bytes.max(allowed);
            checker.step(Input::Configure(checker.limits()), cx);
            // A new PD leader knows nothing of a Store until its first heartbeat.
            let me = checker.parts.store;
            let is_informed = stores().any(|it| it.info.id == me && it.stats.regions > 0);
            if is_informed && !checker.limits().outgrows(&cause) {
                checker.split(region, keys, cause, cx);
            }
        });
    }

    fn split(&self, region: RegionId, keys: Vec<Key>, cause: SplitCause, cx: &mut Cx<'_, Self>) {
        tracing::debug!(%region, parts = keys.len() + 1, ?cause, "asking PD for a split");
        let request = OperatorRequest::Split { keys, cause };
        let request = PdRequest::AddOperator { region, request };
        cx.spawn(self.parts.pd.call(request, cx.now().after(PD_TIMEOUT)), move |_, result, _| {
            match result {
                Err(error @ PdError::Refused { code: Code::OperatorConflict, .. }) => {
                    tracing::info!(%region, %error, "cannot split a Region that is over a limit");
                }
                Err(error) => tracing::debug!(%region, %error, "PD did not accept a split"),
                Ok(_) => {}
            }
        });
    }

    /// Measuring takes a system call for each thread, so a node without busy Regions counts as idle.
    fn read_gauge(&mut self, cx: &mut Cx<'_, Self>) {
        let Some(gauge) = self.gauge.get().filter(|_| !self.is_gauging).cloned() else { return };
        if !self.core.take_wants_usage() {
            return self.core.note_usage(Usage::default());
        }
        self.is_gauging = true;
        let (reply, usage) = ReplyTo::<Usage>::channel();
        self.parts.worker.run(Box::new(move || reply.send(gauge())));
        cx.spawn(usage, |checker, usage, _| {
            checker.is_gauging = false;
            checker.core.note_usage(usage.unwrap_or_default());
        });
    }

    /// A report that fails is dropped, because the next one says as much.
    fn report_sharing(&mut self, cx: &mut Cx<'_, Self>) {
        let (Sharing { sampler, directory, gauge }, now) = (&*self.sharing, cx.now());
        let (Some(directory), Some(last)) = (directory.get(), self.shared_at) else { return };
        if now.since(last) < sampler.pause(directory.load().stores.len()) {
            return;
        }
        let (mut report, gauge) = (sampler.take(self.parts.store), gauge.get().cloned());
        let has_news = report.prewrites > 0 || gauge.is_some();
        if !has_news || !directory.allows(Feature::LeaderGroups) {
            self.shared_at = Some(now);
            return;
        }
        self.shared_at = None;
        let SplitCheckParts { env, pd, worker, .. } = self.parts.clone();
        let sent = async move {
            if let Some(gauge) = gauge {
                let (reply, pressure) = ReplyTo::channel();
                worker.run(Box::new(move || reply.send(gauge())));
                report.pressure = pressure.await.ok();
            }
            let request = ScheduleRequest::ReportSharing(report);
            pd.call(request.into(), env.now().after(PD_TIMEOUT)).await
        };
        cx.spawn(sent, move |checker, _, _| checker.shared_at = Some(now));
    }

    fn read_meters(&self) -> BTreeMap<RegionId, Activity> {
        let used = std::mem::take(&mut *self.used.lock());
        let read = |region| Some((region, self.parts.router.get(region)?.view.meter.take()));
        used.into_iter().filter_map(read).collect()
    }
}

impl SplitCheckParts {
    async fn survey(self, region: RegionId, range: KeyRange, precision: Precision) -> Input {
        let deadline = self.env.now().after(APPLY_TIMEOUT);
        let applied = self.env.timeout(APPLY_TIMEOUT, self.until_applied(region, deadline)).await;
        let missed_writes = applied.flatten().is_none();
        let (began, engine) = (self.env.now(), self.engine.clone());
        let (reply, survey) = ReplyTo::<Survey>::channel();
        let take =
            move || precision.survey(|| engine.survey_roughly(&range), || engine.survey(&range));
        self.worker.run(essential("the survey of a Region", move || match take() {
            Ok(survey) => reply.send(survey),
            Err(error) => failure::fatal(&error),
        }));
        // A worker drops a job only when the node is going down.
        let Ok(survey) = survey.await else { return Input::Wake };
        Input::Surveyed { survey, took: self.env.now().since(began), missed_writes }
    }

    /// Waits until the replica has applied everything that is in its log now.
    async fn until_applied(&self, region: RegionId, deadline: Moment) -> Option<()> {
        if self.router.get(region)?.view.is_asleep() {
            return Some(());
        }
        let status = self.ask(region, deadline, |waiter| PeerMessage::StatusQuery { waiter });
        let RegionReply::Status(status) = status.await? else { return None };
        let index = status.last_index;
        let query = |waiter| PeerMessage::AppliedQuery { index, deadline, waiter };
        self.ask(region, deadline, query).await.map(drop)
    }

    async fn ask(
        &self,
        region: RegionId,
        deadline: Moment,
        message: impl FnOnce(Waiter) -> PeerMessage,
    ) -> Option<RegionReply> {
        let (waiter, answer) = ReplyTo::channel();
        self.router.get(region)?.mailbox.tell_by(message(waiter), deadline).ok()?;
        answer.await.ok()?.ok()
    }
}

impl ActorBehavior for SplitChecker {
    const KIND: &'static str = "split_check";
    const IS_SHARED: bool = true;
    type Message = SplitCheckMessage;

    fn on(&mut self, message: SplitCheckMessage, cx: &mut Cx<'_, Self>) {
        let input = match message {
            SplitCheckMessage::RangeLed(region, range) => Input::Led(region, range),
            SplitCheckMessage::RangeNotLed(region) => Input::NotLed(region),
            SplitCheckMessage::VersionsRemoved => Input::GarbageCollected,
        };
        self.step(input, cx);
    }

    fn started(&mut self, cx: &mut Cx<'_, Self>) {
        for (_, handle) in self.parts.router.list() {
            if let Some(delegate) = handle.view.delegate() {
                self.on(leadership(handle.peer.id, &delegate), cx);
            }
        }
        cx.wake_after(self.parts.options.tick, TICK);
    }

    fn wake(&mut self, token: u64, cx: &mut Cx<'_, Self>) {
        if token != TICK {
            return self.step(Input::Wake, cx);
        }
        if self.options.has_changed().unwrap_or_default() {
            self.options.mark_unchanged();
            self.step(Input::Configure(self.limits()), cx);
        }
        self.read_gauge(cx);
        self.report_sharing(cx);
        self.step(Input::Tick(self.read_meters()), cx);
        cx.wake_after(self.parts.options.tick, TICK);
    }
}
