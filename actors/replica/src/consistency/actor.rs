//! The checker actor and its supervision. The logic is in `core/`.
use super::core::{Next, Schedule};
use super::run::Check;
use crate::apply::executor::ApplyShared;
use crate::router::Router;
use crate::store::inbox::WeakStores;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;
use tokio::sync::Semaphore;
use troupe_runtime::cell::slot::MailboxSlot;
use troupe_runtime::cell::{ActorBehavior, Cx, Delivery, Message, Port, ReplyTo};
use troupe_runtime::env::{Env, Worker};
use troupe_runtime::registry::ActorId;
use troupe_runtime::supervision::start_service;
use troupe_runtime::trace;
use troupe_transport::Transport;
use troupe_transport::node::PdCaller;
use troupe_types::check::{CheckOutcome, CheckReport};
use troupe_types::error::BusyReason;
use troupe_types::{Moment, RegionError, RegionId, StoreId, TraceTags};

/// Maximum number of checksums that are queued or running on a Store. Each holds a snapshot.
const MAX_CHECKSUMS: usize = 4;
/// A pinned snapshot that no checker asks for is dropped after one to two of these intervals.
const SWEEP_INTERVAL: Duration = Duration::from_secs(5);
/// Minimum delay before a visit, however short the interval and however many the replicas.
const MIN_DELAY: Duration = Duration::from_millis(10);

const SWEEP: u64 = 0;
const VISIT: u64 = 1;

/// Gateway → ConsistencyChecker: check a Region that this Store leads, and reply with each replica's result. A
/// check that has started runs to its end, even if the caller stops waiting.
#[derive(Debug)]
pub struct RunCheck {
    pub region: RegionId,
    pub reply: ReplyTo<Result<CheckReport, RegionError>>,
}

impl Message for RunCheck {
    fn label(&self) -> (&'static str, Delivery) {
        ("RunCheck", Delivery::Ask)
    }

    fn detail(&self) -> [u64; 2] {
        [self.region.get(), 0]
    }

    fn expire(self) {
        self.reply.send(Err(RegionError::DeadlineExceeded));
    }
}

/// Counts the checks that a Store has run since it started.
#[derive(Debug, Default)]
pub struct CheckStats {
    outcomes: [AtomicU64; CheckOutcome::ALL.len()],
    pub(super) mismatches: AtomicU64,
}

impl CheckStats {
    /// Returns the number of checks that ended with `outcome`.
    #[must_use]
    pub fn checks(&self, outcome: CheckOutcome) -> u64 {
        self.outcomes[outcome as usize].load(Relaxed)
    }

    /// Returns the number of comparisons in which checksums differed, confirmed or not.
    #[must_use]
    pub fn mismatches(&self) -> u64 {
        self.mismatches.load(Relaxed)
    }

    pub(super) fn count(&self, outcome: CheckOutcome) {
        self.outcomes[outcome as usize].fetch_add(1, Relaxed);
    }
}

/// The checker's dependencies.
#[derive(Clone)]
pub struct CheckerParts {
    pub env: Env,
    pub store: StoreId,
    pub router: Arc<Router>,
    pub siblings: WeakStores,
    pub transport: Arc<dyn Transport>,
    pub pd: Arc<dyn PdCaller>,
    /// Holds the pinned snapshots.
    pub apply: Arc<ApplyShared>,
    /// How often each Region is checked in the background; zero means never.
    pub interval: Duration,
    /// The time between a leader's heartbeats.
    pub heartbeat_interval: Duration,
}

/// What a Store needs to serve the requests of a check. Cheap to clone.
#[derive(Clone)]
pub struct CheckerHandle {
    pub port: Port<RunCheck>,
    /// Computes checksums.
    pub worker: Arc<dyn Worker>,
    /// One permit for each checksum that may be queued or running.
    pub permits: Arc<Semaphore>,
    pub stats: Arc<CheckStats>,
}

/// Starts a Store's checker under `parent`, on the caller's arbiter.
#[must_use]
pub fn start(parts: CheckerParts, parent: ActorId) -> CheckerHandle {
    let (env, slot) = (parts.env.clone(), MailboxSlot::empty());
    let handle = CheckerHandle {
        port: slot.port(),
        worker: env.spawner.worker(&format!("s{}-check", parts.store), 1),
        permits: Arc::new(Semaphore::new(MAX_CHECKSUMS)),
        stats: Arc::default(),
    };
    let (name, stats) = (format!("store-{}/consistency", parts.store), handle.stats.clone());
    start_service(&env, (parent, name.clone()), slot, move |generation| ConsistencyChecker {
        parts: parts.clone(),
        stats: stats.clone(),
        schedule: Schedule::new(parts.interval, parts.env.now()),
        cursor: RegionId(parts.env.rngs.rng(&format!("{name}#{generation}")).next_u64()),
    });
    handle
}

/// Runs the checks of the Regions that its Store leads.
pub struct ConsistencyChecker {
    parts: CheckerParts,
    stats: Arc<CheckStats>,
    /// Each request comes with its traces, since it may start in another request's turn.
    schedule: Schedule<(RunCheck, TraceTags)>,
    /// The Region visited last. Starts at random, so that restarts do not favour the same Regions.
    cursor: RegionId,
}

impl ConsistencyChecker {
    fn advance(&mut self, cx: &mut Cx<'_, Self>) {
        match self.schedule.next(cx.now(), self.parts.router.count()) {
            Next::Requested((RunCheck { region, reply }, tags)) if !reply.is_abandoned() => {
                self.check(region, tags, move |result| reply.send(result), cx);
            }
            Next::Requested(_) => self.ended(cx),
            Next::Visit => self.visit(cx),
            Next::WaitUntil(due) => self.wake_at(due, cx),
            Next::Wait => {}
        }
    }

    fn ended(&mut self, cx: &mut Cx<'_, Self>) {
        self.schedule.ended(cx.now());
        self.advance(cx);
    }

    fn wake_at(&mut self, due: Moment, cx: &mut Cx<'_, Self>) {
        // Look again before a distant visit, which is due sooner if replicas are added.
        cx.wake_after(due.since(cx.now()).clamp(MIN_DELAY, SWEEP_INTERVAL), VISIT);
    }

    fn visit(&mut self, cx: &mut Cx<'_, Self>) {
        let router = &self.parts.router;
        self.cursor = router.next_after(self.cursor).unwrap_or(self.cursor);
        let region = self.cursor;
        let delegate = router.get(region).and_then(|handle| handle.view.delegate());
        if !delegate.is_some_and(|it| it.may_serve && it.region.peers.len() > 1) {
            self.schedule.ended(cx.now());
            return self.wake_at(cx.now(), cx);
        }
        let log = move |result: Result<CheckReport, RegionError>| {
            if let Err(error) = result {
                tracing::info!(%region, %error, "skipping a background consistency check");
            }
        };
        self.check(region, TraceTags::NONE, log, cx);
    }

    fn check(
        &self,
        region: RegionId,
        tags: TraceTags,
        then: impl FnOnce(Result<CheckReport, RegionError>) + 'static,
        cx: &mut Cx<'_, Self>,
    ) {
        let check = Check { parts: self.parts.clone(), stats: self.stats.clone(), region };
        cx.spawn(trace::scoped(tags, check.run()), |checker, result, cx| {
            then(result);
            checker.ended(cx);
        });
    }
}

impl ActorBehavior for ConsistencyChecker {
    const KIND: &'static str = "consistency";
    type Message = RunCheck;

    fn on(&mut self, request: RunCheck, cx: &mut Cx<'_, Self>) {
        if let Err((request, _)) = self.schedule.request((request, trace::current().tags)) {
            let busy = RegionError::ServerIsBusy { what: BusyReason::Mailbox, backoff_ms: 100 };
            request.reply.send(Err(busy));
        }
        self.advance(cx);
    }

    fn started(&mut self, cx: &mut Cx<'_, Self>) {
        cx.wake_after(SWEEP_INTERVAL, SWEEP);
    }

    fn wake(&mut self, token: u64, cx: &mut Cx<'_, Self>) {
        if token == SWEEP {
            self.parts.apply.pinned.sweep();
            cx.wake_after(SWEEP_INTERVAL, SWEEP);
        }
        self.advance(cx);
    }
}
