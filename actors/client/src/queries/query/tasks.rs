//! Sends the tasks of one round.
use super::core::{Part, Parts};
use super::cost::SKIPPED_ROW_BYTES;
use super::{Queries, Query, QueryStats};
use crate::memory::{MemoryShare, SMALL};
use crate::routing::{Causes, Read, remaining_range};
use crate::{CallOptions, ServiceError};
use bytes::Bytes;
use futures::future::{try_join, try_join_all};
use parking_lot::Mutex;
use std::sync::Arc;
use std::time::Duration;
use troupe_coprocessor::{ModulesByName, QueryError};
use troupe_types::command::{QueryPage, QueryTask};
use troupe_types::{Code, ReadCommand, ReadReply, RegionId};

/// How long a round waits for Regions whose rows it does not need yet.
const READ_AHEAD_TIMEOUT: Duration = Duration::from_millis(500);

/// What the tasks of a round need from their query.
#[derive(Clone, Copy)]
struct Shared<'a> {
    plan: &'a Bytes,
    modules: &'a ModulesByName,
    stats: &'a Mutex<QueryStats>,
    memory: &'a Arc<MemoryShare>,
}

impl Queries {
    pub(super) async fn run_tasks(
        &self,
        query: &mut Query,
        options: &CallOptions,
    ) -> Result<(), ServiceError> {
        self.split_by_region(&mut query.parts, options).await;
        let held = query.bytes();
        let Query { parts, plan, modules, stats, memory, .. } = query;
        let is_streaming = parts.is_streaming;
        // Otherwise a few dozen queries would reserve all the memory that other requests need.
        let fair_bytes = self.client.read_bytes / (Arc::strong_count(&self.active) as u64 - 1);
        let Some((first, others)) = parts.begin_round(fair_bytes) else { return Ok(()) };
        let bytes = held + first.allowance_bytes;
        // A request that has collected rows must not wait, because others may be waiting for that memory.
        let reserved = match options.memory.bytes() {
            ..=SMALL => memory.wait_for(bytes, &self.client.env, options.deadline).await,
            _ => memory.grow(bytes),
        };
        reserved.map_err(|full| ServiceError::new(Code::ServerBusy, full))?;
        let shared = Shared { plan, modules, stats, memory };
        let others = others
            .into_iter()
            .take_while(|part| memory.try_grow(memory.bytes() + part.allowance_bytes));
        let run_other = async |part: &mut Part| {
            if !is_streaming {
                return self.run_task(part, shared, options).await;
            }
            // The query may reach its limit before this part, so an error or delay here must not fail or stall it.
            let options = &self.for_reading_ahead(options);
            part.is_deferred = self.run_task(part, shared, options).await.is_err();
            Ok(())
        };
        try_join(self.run_task(first, shared, options), try_join_all(others.map(run_other)))
            .await?;
        Ok(())
    }

    fn for_reading_ahead(&self, options: &CallOptions) -> CallOptions {
        let half = options.deadline.since(self.client.now()) / 2;
        self.client.with_timeout(READ_AHEAD_TIMEOUT.min(half), options)
    }

    /// Gives each of the first Regions a part of its own, as far as their routes are known in time.
    async fn split_by_region(&self, parts: &mut Parts, options: &CallOptions) {
        let (mut position, options) = (0, &self.for_reading_ahead(options));
        while let Some(part) = parts.get(position) {
            if let Some(rest) = &part.rest {
                let route =
                    self.client.route_or_wait(&rest.start, options, &mut Causes::default()).await;
                let Ok(route) = route else { return };
                parts.split(position, &route.region.range.end);
            }
            position += 1;
        }
    }

    /// Runs a task for the start of `part`. After an error, the part is still valid.
    async fn run_task(
        &self,
        part: &mut Part,
        Shared { plan, modules, stats, memory }: Shared<'_>,
        options: &CallOptions,
    ) -> Result<(), ServiceError> {
        let (mut causes, waits) = (Causes::default(), part.context.waits());
        let mut code = Vec::new();
        while let Some(whole) = part.rest.clone() {
            if let Some(lock) = part.lock.take() {
                // Most locks are resolved at once. Only one that is not counts the query as waiting.
                let waiting = (part.context.waits() > waits).then(|| memory.wait_for_lock());
                let _waiting = waiting
                    .transpose()
                    .map_err(|full| ServiceError::new(Code::ServerBusy, full))?;
                self.resolver.unblock_read(&[*lock], &mut part.context, options).await?;
            }
            let route = self.client.route_or_wait(&whole.start, options, &mut causes).await?;
            let Some(mut range) = whole.intersect(&route.region.range) else { continue };
            let task = QueryTask {
                keys: part.keys_for(&mut range),
                range: range.clone(),
                view: part.context.view(),
                plan: plan.clone(),
                calls_modules: !modules.is_empty(),
                code: code.clone(),
                max_bytes: part.allowance_bytes,
            };
            let command = ReadCommand::Query(Box::new(task));
            match self.client.read(&range.start, &command, options, &mut causes).await? {
                // Without progress the round goes on, so that its deadline ends the wait for the lock.
                Read::Reply(ReadReply::Query(page), _)
                    if page.lock.as_ref().is_some_and(|lock| lock.key == range.start) =>
                {
                    part.lock = page.lock;
                }
                Read::Reply(ReadReply::Query(mut page), by) => {
                    self.record_cost(&page, by.region, stats, options);
                    let rest = remaining_range(&whole, &range, page.rest.take(), false);
                    part.record(*page, rest);
                    break;
                }
                Read::Reply(ReadReply::TooLong(bytes), _) if bytes > self.client.read_bytes => {
                    return Err(QueryError::out_of_memory(self.client.read_bytes).into());
                }
                // The next round reserves the memory.
                Read::Reply(ReadReply::TooLong(bytes), _) => {
                    part.allowance_bytes = bytes;
                    break;
                }
                Read::Reply(ReadReply::ModuleMissing, _) if code.len() < modules.len() => {
                    code = modules.values().map(|module| module.code().clone()).collect();
                }
                Read::Reply(other, _) => return Err(ServiceError::unexpected(&other)),
                Read::Blocked(lock) => part.lock = Some(lock),
                Read::Moved => {}
            }
        }
        Ok(())
    }

    fn record_cost(
        &self,
        page: &QueryPage,
        region: RegionId,
        stats: &Mutex<QueryStats>,
        options: &CallOptions,
    ) {
        let read_bytes = page.scanned_bytes + page.skipped_rows * SKIPPED_ROW_BYTES;
        options.caller.charge_bytes(read_bytes.max(page.output.len() as u64), self.client.now());
        let mut stats = stats.lock();
        stats.tasks += 1;
        stats.cached_tasks += u64::from(page.is_cached);
        stats.skipped_rows += page.skipped_rows;
        stats.regions.insert(region);
        stats.scanned_bytes += page.scanned_bytes;
        stats.received_bytes += page.output.len() as u64;
    }
}
