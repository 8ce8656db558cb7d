//! The GC actor. Each node runs one, active while the node leads PD. The logic is in `core.rs`.
use super::core::{GcCore, GcOptions, Input, Output};
use crate::kv_service::KvService;
use arc_swap::ArcSwap;
use std::convert::Infallible;
use std::future::Future;
use std::sync::Arc;
use std::time::Duration;
use troupe_runtime::cell::slot::MailboxSlot;
use troupe_runtime::cell::{ActorBehavior, Cx};
use troupe_runtime::env::Env;
use troupe_runtime::registry::ActorId;
use troupe_runtime::supervision::{ChildHandle, start_service};
use troupe_transport::node::LocalPd;
use troupe_types::TraceTags;
use troupe_types::pd::PdRequest;
use troupe_types::txn::gc::{GcPhase, GcRound};

/// Timeout for a PD request.
const PD_TIMEOUT: Duration = Duration::from_secs(5);
/// Timeout for one step of a scan over the transactional space.
const STEP_TIMEOUT: Duration = Duration::from_secs(20);
/// Token of the actor's only timer.
const WAKE: u64 = 0;

/// The GC actor's dependencies.
#[derive(Clone)]
pub struct GcParts {
    pub env: Env,
    pub pd: Arc<dyn LocalPd>,
    pub service: KvService,
    pub options: GcOptions,
}

/// A handle to a node's GC actor. Cheap to clone.
#[derive(Clone)]
pub struct GcHandle {
    child: Arc<ChildHandle>,
    round: Arc<ArcSwap<GcRound>>,
}

impl GcHandle {
    /// Returns the latest round, which is empty unless this node has led PD.
    #[must_use]
    pub fn round(&self) -> Arc<GcRound> {
        self.round.load_full()
    }

    /// Stops the actor.
    pub fn stop(&self) {
        self.child.stop();
    }
}

/// Starts the node's GC actor under `parent`, on the caller's arbiter.
#[must_use]
pub fn start(parts: GcParts, parent: ActorId) -> GcHandle {
    let round = Arc::new(ArcSwap::from_pointee(GcRound::default()));
    let (env, shared) = (parts.env.clone(), round.clone());
    let build = move |_| {
        let core = GcCore::new(parts.options, parts.env.now());
        GcActor { core, parts: parts.clone(), round: shared.clone() }
    };
    let child = start_service(&env, (parent, "gc".to_owned()), MailboxSlot::empty(), build);
    GcHandle { child: Arc::new(child), round }
}

/// Drives a [`GcCore`] and performs its outputs.
pub struct GcActor {
    core: GcCore,
    parts: GcParts,
    round: Arc<ArcSwap<GcRound>>,
}

impl GcActor {
    fn step(&mut self, input: Input, cx: &mut Cx<'_, Self>) {
        let mut out = Vec::new();
        self.core.step(cx.now(), cx.env().clock.unix(), input, &mut out);
        for output in out {
            self.perform(output, cx);
        }
        if let Some(next) = self.core.next_wake() {
            // Add a margin so the timer never fires early.
            cx.wake_after(next.since(cx.now()) + Duration::from_millis(1), WAKE);
        }
    }

    fn perform(&mut self, output: Output, cx: &mut Cx<'_, Self>) {
        let service = self.parts.service.clone();
        let options =
            service.client.internal_options(cx.now().after(STEP_TIMEOUT), TraceTags::NONE);
        match output {
            Output::Ask(request) => {
                let asked = self.parts.pd.call(request, cx.now().after(PD_TIMEOUT));
                self.answer(asked, Input::Answered, cx);
            }
            Output::Resolve(range, safe_point) => {
                let walked =
                    async move { service.txn_resolve_below(range, safe_point, &options).await };
                self.answer(walked, |r| Input::Walked(r.map_err(|e| e.to_string())), cx);
            }
            Output::Sweep(range) => {
                let walked = async move { service.txn_remove_expired(range, &options).await };
                self.answer(walked, |r| Input::Walked(r.map_err(|e| e.to_string())), cx);
            }
            Output::Report(round) => self.report(round, cx),
        }
    }

    fn answer<T: 'static>(
        &self,
        work: impl Future<Output = T> + 'static,
        input: impl FnOnce(T) -> Input + 'static,
        cx: &mut Cx<'_, Self>,
    ) {
        cx.spawn(work, move |actor, result, cx| actor.step(input(result), cx));
    }

    fn report(&mut self, round: GcRound, cx: &mut Cx<'_, Self>) {
        let before = self.round.load();
        match &round.last_error {
            Some(why) if round.phase == GcPhase::Idle => {
                tracing::info!(round = round.number, why, "GC round failed");
            }
            _ if round.finished_at != before.finished_at => {
                let (number, safe_point) = (round.number, round.safe_point);
                let (locks, values) = (round.locks_resolved, round.values_removed);
                tracing::debug!(round = number, %safe_point, locks, values, "GC round finished");
            }
            Some(_) | None => {}
        }
        self.round.store(Arc::new(round.clone()));
        // Ignore the result: the report is only needed while this node still leads PD.
        let sent = self.parts.pd.call(PdRequest::ReportGcRound(round), cx.now().after(PD_TIMEOUT));
        cx.spawn(sent, |_, _, _| {});
    }
}

impl ActorBehavior for GcActor {
    const KIND: &'static str = "gc";
    type Message = Infallible;

    fn on(&mut self, message: Infallible, _cx: &mut Cx<'_, Self>) {
        match message {}
    }

    fn started(&mut self, cx: &mut Cx<'_, Self>) {
        self.step(Input::Wake, cx);
    }

    fn wake(&mut self, _token: u64, cx: &mut Cx<'_, Self>) {
        self.step(Input::Wake, cx);
    }
}
