//! The actors of the schedulers and checkers. See `core/schedule/` for their logic.
//!
//! Place: node → pd/balance-regions, pd/missing-replicas and so on. Each is restarted alone after a
//! crash. They get no messages unless the node leads PD.
use crate::core::{Core, Plan, Planner, Task};
use futures::future::join_all;
use std::collections::BTreeMap;
use std::sync::{Arc, PoisonError, RwLock, RwLockWriteGuard};
use troupe_actors::runtime::cell::slot::MailboxSlot;
use troupe_actors::runtime::cell::{ActorBehavior, Cx, Delivery, Message, Port, ReplyTo};
use troupe_actors::runtime::env::Env;
use troupe_actors::runtime::registry::ActorId;
use troupe_actors::runtime::supervision::{ChildHandle, start_service};
use troupe_types::RegionId;
use troupe_types::pd::schedule::Scheduler;

/// PD's core. The view is too large to copy, so schedulers read it in place. They run on PD's thread,
/// and never wait for the lock.
#[derive(Clone)]
pub(crate) struct SharedCore(Arc<RwLock<Core>>);

impl SharedCore {
    pub(crate) fn new(core: Core) -> Self {
        Self(Arc::new(RwLock::new(core)))
    }

    /// Only PD's actor writes, and after a panic it gets a new core.
    pub(crate) fn write(&self) -> RwLockWriteGuard<'_, Core> {
        self.0.write().unwrap_or_else(PoisonError::into_inner)
    }
}

/// PdActor → SchedulerActor: look at the cluster, and reply with the operators that it needs. PD
/// starts the next round only after all replies.
pub struct PlanRound {
    core: SharedCore,
    regions: Arc<[RegionId]>,
    reply: ReplyTo<Plan>,
}

impl Message for PlanRound {
    fn label(&self) -> (&'static str, Delivery) {
        ("PlanRound", Delivery::Must)
    }

    fn detail(&self) -> [u64; 2] {
        [self.regions.len() as u64, 0]
    }
}

/// Runs one [`Planner`].
pub struct SchedulerActor(Planner);

impl ActorBehavior for SchedulerActor {
    const KIND: &'static str = "scheduler";
    type Message = PlanRound;

    fn on(&mut self, round: PlanRound, cx: &mut Cx<'_, Self>) {
        let Ok(core) = round.core.0.read() else { return };
        let plan = core.view(cx.now()).map(|view| self.0.plan(view, &round.regions));
        round.reply.send(plan.unwrap_or_default());
    }
}

/// The handles to a node's scheduler actors. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Schedulers(Arc<BTreeMap<Scheduler, (Port<PlanRound>, ChildHandle)>>);

impl Schedulers {
    pub(crate) fn start(env: &Env, parent: ActorId) -> Self {
        let start = |scheduler: Scheduler| {
            let (slot, name) = (MailboxSlot::empty(), format!("pd/{}", scheduler.name()));
            let build = move |_| SchedulerActor(Planner::new(scheduler));
            (scheduler, (slot.port(), start_service(env, (parent, name), slot, build)))
        };
        Self(Arc::new(Scheduler::ALL.map(start).into()))
    }

    pub(crate) fn stop(&self) {
        self.0.values().for_each(|(_, child)| child.stop());
    }

    /// Runs a round. An actor that is down, or crashes, drops its reply.
    pub(crate) fn plan(
        &self,
        tasks: Vec<Task>,
        core: &SharedCore,
    ) -> impl Future<Output = Vec<(Scheduler, Option<Plan>)>> + use<> {
        let ask = |Task { scheduler, regions }| {
            let (reply, plan) = ReplyTo::channel();
            self.0[&scheduler].0.cast(PlanRound { core: core.clone(), regions, reply });
            async move { (scheduler, plan.await.ok()) }
        };
        join_all(tasks.into_iter().map(ask).collect::<Vec<_>>())
    }
}
