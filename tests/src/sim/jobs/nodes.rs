//! Runs jobs on a world's nodes, and serves their requests to a webhook and to a standby cluster.
use super::check::render;
use super::outside::{Posted, Reply, SimOutside};
use crate::sim::checkers::changes::TrueHistory;
use crate::sim::gate::Gate;
use crate::sim::net::millis;
use crate::sim::plan::Plan;
use crate::sim::world::World;
use bytes::Bytes;
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc::UnboundedReceiver;
use troupe_actors::client::kv_service::{CallOptions, KvService, ServiceError};
use troupe_actors::runtime::registry::ActorId;
use troupe_actors::runtime::supervision::ChildHandle;
use troupe_jobs::{Jobs, JobsParts};
use troupe_types::{Code, NodeId};

pub(super) const STANDBY: NodeId = NodeId(1);
const TIMEOUT: Duration = Duration::from_secs(3);

/// A world whose nodes run jobs.
pub(super) struct Nodes {
    pub(super) world: Rc<World>,
    outside: SimOutside,
    runners: RefCell<BTreeMap<NodeId, Runner>>,
}

/// The jobs of one incarnation of a node.
struct Runner {
    gate: Arc<Gate>,
    jobs: Jobs,
    _actor: ChildHandle,
}

impl Nodes {
    pub(super) fn new(world: Rc<World>, outside: &SimOutside) -> Self {
        Self { world, outside: outside.clone(), runners: RefCell::default() }
    }

    /// Returns a cluster of one node, which is not running yet.
    pub(super) fn standby(seed: u64, outside: &SimOutside) -> Self {
        let plan =
            Plan { nodes: 1, replicas: 1, regions: 1, records: false, ..Plan::of_seed(seed) };
        let world = World::new(plan, false);
        *world.rows.history.lock().unwrap() = Some(TrueHistory::default());
        Self::new(world.into(), outside)
    }

    /// Returns the jobs of a running node. Starts their runner if the node has restarted.
    fn jobs_of(&self, node: NodeId) -> Option<Jobs> {
        let (service, gate) = self.world.door(node)?;
        let mut runners = self.runners.borrow_mut();
        if runners.get(&node).is_none_or(|known| !Arc::ptr_eq(&known.gate, &gate)) {
            let jobs = Jobs::new(JobsParts {
                service,
                node,
                outside: Box::new(self.outside.clone()),
                hold: Duration::from_secs(24 * 3600),
                life_time: self.world.plan.gc_life_time,
                render,
            });
            let _actor = gate.within(|| troupe_jobs::start(jobs.clone(), ActorId(0)));
            runners.insert(node, Runner { gate, jobs, _actor });
        }
        Some(runners[&node].jobs.clone())
    }

    /// Starts a runner on each node that has started or restarted. Never returns.
    pub(super) async fn keep_running(&self) {
        loop {
            self.world.up().into_iter().for_each(|node| drop(self.jobs_of(node)));
            tokio::time::sleep(millis(200)).await;
        }
    }

    /// Makes one request through `node`.
    pub(super) async fn call<T>(
        &self,
        node: NodeId,
        request: impl AsyncFnOnce(&Jobs, &KvService, &CallOptions) -> Result<T, ServiceError>,
    ) -> Result<T, ServiceError> {
        let down = || ServiceError::new(Code::TxnOutcomeUnknown, "the node is down");
        let jobs = self.jobs_of(node).ok_or_else(down)?;
        let reply = self
            .world
            .call(node, TIMEOUT, async |service, options| request(&jobs, service, options).await);
        reply.await.ok_or_else(down)?
    }

    /// Applies the batches for this standby, and keeps those for the webhook in `received`.
    pub(super) async fn serve(
        self: &Rc<Self>,
        mut posts: UnboundedReceiver<Posted>,
        received: &RefCell<Vec<Bytes>>,
    ) {
        while let Some(Posted { is_for_cluster, body, reply }) = posts.recv().await {
            if is_for_cluster {
                let standby = self.clone();
                actix_rt::spawn(async move { reply.send(standby.apply(&body).await) });
            } else {
                received.borrow_mut().push(body);
                let _ = reply.send(Ok(Bytes::new()));
            }
        }
    }

    async fn apply(&self, batch: &[u8]) -> Reply {
        let applied =
            self.call(STANDBY, async |jobs, _, options| jobs.apply_feed(batch, options).await);
        Ok(applied.await?.0.into())
    }
}
