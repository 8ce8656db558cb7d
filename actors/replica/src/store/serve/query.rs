//! Runs the tasks of queries, on threads that other requests never wait for.
use super::{Outcome, busy, finish};
use crate::store::StoreHandle;
use std::sync::Arc;
use tokio::sync::Semaphore;
use troupe_coprocessor::task::Coprocessor;
use troupe_runtime::cell::ReplyTo;
use troupe_runtime::env::{Env, Priority, Worker};
use troupe_storage::engine::KvSnapshot;
use troupe_storage::region_state::apply_state_in;
use troupe_types::command::QueryTask;
use troupe_types::error::BusyReason;
use troupe_types::request::RegionResult;
use troupe_types::{Moment, RegionId, StoreId};

/// Maximum number of tasks that are queued or running in a pool. Each holds a snapshot.
const MAX_TASKS: usize = 64;

/// A Store's threads and caches for queries.
pub(crate) struct QueryPools {
    plain: Pool,
    /// Separate, so that slow modules delay only each other.
    with_modules: Pool,
    /// For modules that have recently trapped. These threads starve on a busy node.
    penalised: Pool,
}

#[derive(Clone)]
struct Pool {
    coprocessor: Arc<Coprocessor>,
    worker: Arc<dyn Worker>,
    turns: Arc<Semaphore>,
}

impl Pool {
    /// Runs `job` unless its caller has gone, or replies that the pool is full.
    fn run(
        &self,
        reply: ReplyTo<RegionResult>,
        job: impl FnOnce(&Coprocessor, ReplyTo<RegionResult>) + Send + 'static,
    ) {
        let Ok(turn) = self.turns.clone().try_acquire_owned() else {
            return reply.send(Err(busy(BusyReason::ReadPool)));
        };
        let coprocessor = self.coprocessor.clone();
        self.worker.run(Box::new(move || {
            let _turn = turn;
            if !reply.is_abandoned() {
                job(&coprocessor, reply);
            }
        }));
    }
}

impl QueryPools {
    pub(crate) fn new(env: &Env, store: StoreId, threads: usize) -> Self {
        let name = |pool| format!("s{store}-{pool}");
        let pool = |worker, coprocessor: &Arc<Coprocessor>| Pool {
            coprocessor: coprocessor.clone(),
            worker,
            turns: Arc::new(Semaphore::new(MAX_TASKS)),
        };
        // The number of these threads bounds the memory of running modules.
        let fixed = |priority, pool| env.spawner.worker_at(priority, &name(pool), threads);
        let with_modules = pool(fixed(Priority::Low, "wasm"), &Arc::default());
        let penalised = pool(fixed(Priority::Idle, "penalty"), &with_modules.coprocessor);
        let plain = env.spawner.disk_worker(Priority::Low, &name("query"), threads);
        Self { plain: pool(plain, &Arc::default()), with_modules, penalised }
    }

    pub(super) fn clear_caches(&self) {
        self.plain.coprocessor.clear_caches();
        self.with_modules.coprocessor.clear_caches();
    }
}

impl StoreHandle {
    pub(super) async fn run_query(
        &self,
        region: RegionId,
        task: QueryTask,
        snapshot: Arc<dyn KvSnapshot>,
        deadline: Moment,
    ) -> RegionResult {
        let pool =
            if task.calls_modules { &self.queries.with_modules } else { &self.queries.plain };
        let (reply, answer) = ReplyTo::channel();
        let (penalised, clock) = (self.queries.penalised.clone(), self.env.clock.clone());
        let run = move |coprocessor: &Coprocessor, task: &QueryTask| {
            let version = apply_state_in(&*snapshot, region)?.map(|state| (region, state.applied));
            coprocessor.run(&*snapshot, version, task, &|| clock.now())
        };
        pool.run(reply, move |coprocessor, reply| {
            if task.calls_modules && coprocessor.serve_penalty(&task) {
                penalised.run(reply, move |coprocessor, reply| {
                    reply.send(finish(run(coprocessor, &task)))
                });
            } else {
                reply.send(finish(run(coprocessor, &task)));
            }
        });
        self.await_reply(answer, deadline, Outcome::NoEffect, region).await
    }
}
