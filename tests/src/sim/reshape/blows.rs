//! Faults aimed at the moments around a step of a split or merge. Random faults rarely hit them,
//! because a step takes milliseconds and the engine flushes it within seconds.
use super::Reshaper;
use crate::sim::checkers::ranges::Step;
use crate::sim::net::millis;
use crate::sim::plan::{leases, one_of};
use crate::sim::rows::Applied;
use std::rc::Rc;
use std::time::Duration;
use tokio::sync::broadcast::error::RecvError;
use tokio::time::Instant;
use troupe_actors::runtime::env::{FaultPoint, Rng, Rngs};
use troupe_types::pd::{OperatorRequest, PdRequest};
use troupe_types::request::AdminCommand;
use troupe_types::{NodeId, Region, StoreId};

/// A fault that is aimed at a step.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Blow {
    /// The node that applied the step crashes and loses it.
    Crash,
    /// All nodes crash and lose their buffered writes.
    PowerCut,
    /// The node that applied the step is paused for longer than a lease.
    Pause,
    /// A member is cut off for seconds, so that it misses this change and the next ones.
    Strand,
    /// A member's apply thread, or the one that installs snapshots, hangs from just before or after a step.
    SlowApply,
    /// The Region's leader is transferred.
    Transfer,
    /// One of the Region's replicas is moved or removed.
    MemberChange,
    /// The replica that applied the step panics.
    Panic,
}

impl Blow {
    pub const ALL: &[Self] = &[
        Self::Crash,
        Self::PowerCut,
        Self::Pause,
        Self::Strand,
        Self::SlowApply,
        Self::Transfer,
        Self::MemberChange,
        Self::Panic,
    ];

    /// Returns the label used in fault statistics.
    fn kind(self) -> &'static str {
        match self {
            Self::Crash => "at a step: crash",
            Self::PowerCut => "at a step: power cut of all",
            Self::Pause => "at a step: stopped and continued",
            Self::Strand => "at a step: node cut off",
            Self::SlowApply => "at a step: apply thread hangs",
            Self::Transfer => "at a step: leader transfer",
            Self::MemberChange => "at a step: replica change",
            Self::Panic => "at a step: panic of a replica",
        }
    }
}

fn member(region: &Region, rng: &mut dyn Rng) -> NodeId {
    NodeId(one_of(rng, &region.peers).store.get())
}

impl Reshaper {
    fn is_blow_due(&self) -> bool {
        !self.plan.blows.is_empty()
            && !self.injector.is_over()
            && Instant::now() >= self.next_blow.get()
    }

    pub(super) async fn strike_after_steps(self: Rc<Self>) {
        let mut rng = self.world.rngs.rng("blows");
        let mut steps = self.world.rows.subscribe();
        loop {
            let applied = match steps.recv().await {
                Ok(applied) => applied,
                Err(RecvError::Lagged(_)) => continue,
                Err(RecvError::Closed) => return,
            };
            // Later steps would rarely be reached if each had the same chance.
            let one_in = if matches!(applied.step, Step::Expect | Step::Freeze) { 12 } else { 5 };
            if !self.is_blow_due() || rng.between(0, one_in) > 0 {
                continue;
            }
            // Within the longer delays, children vote and store entries, and clients are answered.
            let longest = one_of(&mut *rng, &[1, 10, 60, 400]);
            tokio::time::sleep(millis(rng.between(0, longest))).await;
            if self.is_blow_due() {
                let Applied { node, step, region } = applied;
                let blow = one_of(&mut *rng, self.plan.blows);
                self.strike(blow, (node, &region), &format!("after {step:?}"), &mut *rng);
            }
            steps = steps.resubscribe();
        }
    }

    /// Sometimes makes a member of `region` lag behind the step that is about to be requested.
    pub(super) fn strike_before_step(&self, region: &Region, rng: &mut dyn Rng) {
        if !self.is_blow_due() || rng.between(0, 3) > 0 {
            return;
        }
        let blow = one_of(rng, self.plan.blows);
        let leader = self.world.newest_leader_of(region.id).filter(|_| rng.between(0, 2) == 0);
        let node = leader.map_or_else(|| member(region, rng), |leader| NodeId(leader.store.get()));
        if matches!(blow, Blow::SlowApply | Blow::Strand | Blow::Transfer | Blow::MemberChange) {
            self.strike(blow, (node, region), "before a step", rng);
        }
    }

    fn strike(&self, blow: Blow, (node, region): (NodeId, &Region), when: &str, rng: &mut dyn Rng) {
        let world = &self.world;
        let mut lasts = Duration::ZERO;
        let what = match blow {
            Blow::Crash => {
                lasts = self.reboot(node, rng);
                format!("node {node} crashes")
            }
            Blow::PowerCut => {
                world.ids().into_iter().for_each(|node| lasts = lasts.max(self.reboot(node, rng)));
                lasts += leases(rng, 2, 4);
                "all nodes crash".to_owned()
            }
            Blow::Pause => {
                lasts = leases(rng, 1, 5);
                world.hold(node, true);
                self.injector.later(lasts, move |world| world.hold(node, false));
                format!("node {node} is paused for {lasts:?}")
            }
            Blow::Strand => {
                let node = member(region, rng);
                lasts = leases(rng, 2, 10);
                world.set_isolated(node, true);
                self.injector.later(lasts, move |world| world.set_isolated(node, false));
                format!("node {node} is isolated for {lasts:?}")
            }
            Blow::SlowApply => {
                lasts = leases(rng, 0, 6);
                let holds = world.with_node(node, |node| node.holds.clone());
                let thread = one_of(rng, &["apply", "apply", "apply", "install"]);
                holds.hold(thread);
                self.injector.later(lasts, move |_| holds.release(thread));
                format!("the {thread} thread of node {node} hangs for {lasts:?}")
            }
            Blow::Transfer => {
                let to = one_of(rng, &region.peers);
                world.order(region, AdminCommand::TransferLeader { to });
                format!("the leader moves to store {}", to.store)
            }
            Blow::MemberChange => {
                let from = StoreId(node.get());
                // An operator that adds a replica where replicas are lost may run until it times out.
                let is_free = |id: &NodeId| {
                    region.peer_on(StoreId(id.get())).is_none() && world.plan.ailing != Some(*id)
                };
                let request = match world.ids().into_iter().find(is_free) {
                    Some(to) => OperatorRequest::MovePeer { from, to: StoreId(to.get()) },
                    None => OperatorRequest::RemovePeer { store: from },
                };
                let what = format!("PD is asked for {request:?}");
                self.injector.ask_pd(PdRequest::AddOperator { region: region.id, request });
                what
            }
            Blow::Panic if world.plan.ailing.is_some() => return,
            Blow::Panic => {
                let point = one_of(rng, &[FaultPoint::PeerStep, FaultPoint::PeerFlush]);
                world.with_node(node, |node| node.planted.plan(point, region.id, 1));
                format!("its replica on node {node} will panic at {point:?}")
            }
        };
        self.next_blow.set(Instant::now() + lasts + millis(rng.between(0, self.plan.rest_ms)));
        self.injector.record(blow.kind(), format!("{when} of region {}, {what}", region.id));
    }

    /// Crashes `node` if it is up, and returns how long it stays down.
    fn reboot(&self, node: NodeId, rng: &mut dyn Rng) -> Duration {
        if !self.world.up().contains(&node) {
            return Duration::ZERO;
        }
        let down = millis(rng.between(20, 1_500));
        self.world.crash(node, one_of(rng, &[0, 0, 0, 2, 20]));
        self.world.plan_start(node, down);
        down
    }
}
