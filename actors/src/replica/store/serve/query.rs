//! Runs the tasks of queries, on threads that other requests never wait for.
use super::{Outcome, busy, finish};
use crate::replica::store::StoreHandle;
use crate::runtime::cell::ReplyTo;
use std::sync::Arc;
use troupe_storage::engine::KvSnapshot;
use troupe_types::command::QueryTask;
use troupe_types::error::BusyReason;
use troupe_types::request::RegionResult;
use troupe_types::{Moment, RegionId};

impl StoreHandle {
    pub(super) async fn run_query(
        &self,
        region: RegionId,
        task: QueryTask,
        snapshot: Arc<dyn KvSnapshot>,
        deadline: Moment,
    ) -> RegionResult {
        let turn =
            self.query_turns.clone().try_acquire_owned().map_err(|_| busy(BusyReason::ReadPool))?;
        let (reply, answer) = ReplyTo::channel();
        let clock = self.env.clock.clone();
        self.query_pool.run(Box::new(move || {
            let _turn = turn;
            if !reply.is_abandoned() {
                reply.send(finish(troupe_coprocessor::task::run(&*snapshot, &task, &|| {
                    clock.now()
                })));
            }
        }));
        self.await_reply(answer, deadline, Outcome::NoEffect, region).await
    }
}
