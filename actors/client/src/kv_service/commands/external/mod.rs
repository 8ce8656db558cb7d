//! Commands for clients that route their own requests and coordinate their own transactions, as
//! TiKV's do. ADR 23 explains the design.
//!
//! | file | subject |
//! |---|---|
//! | this one | checks a client's route |
//! | `local_scan` | scans that their caller runs on this node's replica |
//! | `read` | reads that return a lock instead of waiting long for it |
//! | `command` | the steps of a transaction |
//! | `pessimistic` | locks before the prewrite, and their values |
//! | `validate` | what a step must satisfy before a Store sees it |
//! | `rollback` | asks the primary before other keys are rolled back |
//! | `flashback` | puts back the rows of an earlier timestamp, behind a fence |
//! | `indexes` | refuses writes that would bypass a secondary index |
mod command;
mod flashback;
mod indexes;
mod local_scan;
mod pessimistic;
mod read;
mod rollback;
mod validate;

pub use local_scan::{LocalScan, OpenScan};
pub use read::ExternalScan;

use super::KvService;
use crate::routing::{Causes, RequestOutcome};
use crate::{CallOptions, ServedBy, ServiceError};
use troupe_types::request::{Consistency, RegionBody, RegionTarget};
use troupe_types::{Code, Key, KeyRange, Peer, Region, RegionId, SYSTEM_REGION};

/// What has become of the route that a client has used.
#[derive(Debug)]
pub enum Location {
    /// This node serves the Region, which has this range.
    Here(KeyRange),
    /// Another node leads it.
    Elsewhere(Option<Peer>),
    /// Its range has another version.
    Changed(Box<Region>),
    Unknown,
    /// Like [`Self::Here`], but a flashback seems to be in progress. [`KvService::fence_of`] knows for sure.
    Fenced(KeyRange),
}

impl KvService {
    /// Checks a client's route. The answer only guides the client: requests reach the current
    /// leader even if this node's own route is out of date.
    pub async fn locate(
        &self,
        target: RegionTarget,
        options: &CallOptions,
    ) -> Result<Location, ServiceError> {
        let route = self.client.route_for(target, options.deadline).await?;
        let Some(route) = route.filter(|it| it.region.id != SYSTEM_REGION) else {
            return Ok(Location::Unknown);
        };
        let (region, local) = (&route.region, &self.client.local);
        if region.epoch.version != target.epoch.version {
            return Ok(Location::Changed(region.clone().into()));
        }
        if options.consistency == Consistency::Leader
            && !route.leader.is_some_and(|it| local.has_store(it.store))
        {
            let leader = Box::pin(self.find_leader(region, options)).await?;
            if leader.region != region.id {
                return Ok(Location::Unknown);
            } else if !local.has_store(leader.store) {
                return Ok(Location::Elsewhere(region.peer_on(leader.store)));
            }
        }
        Ok(match region.merge.fence() {
            Some(_) => Location::Fenced(region.range.clone()),
            None => Location::Here(region.range.clone()),
        })
    }

    /// Returns the leader of `region` once it has responded. This waits out an election, and starts
    /// one in a sleeping Region whose leader has died.
    pub async fn find_leader(
        &self,
        region: &Region,
        options: &CallOptions,
    ) -> Result<ServedBy, ServiceError> {
        // A read index does not check the epoch, so a route from before a split would find the parent's leader.
        self.client.learn_route(region);
        match self
            .client
            .send_to_leader(
                &region.range.start,
                &RegionBody::ReadIndex,
                options,
                &mut Causes::default(),
            )
            .await?
        {
            RequestOutcome::Reply(_, served_by) => Ok(served_by),
            RequestOutcome::Moved => Err(moved()),
        }
    }

    /// See [`RegionService::count_writes`](troupe_transport::node::RegionService::count_writes).
    pub fn count_writes(&self, region: RegionId, keys: &mut dyn Iterator<Item = Key>) {
        self.client.local.count_writes(region, keys);
    }

    /// Runs a step of a client's query on a thread with low priority. It first waits until the
    /// user is within its limit on bytes, towards which the `scanned_bytes` then count.
    pub async fn run_pushed_down<T: Send + 'static>(
        &self,
        scanned_bytes: u64,
        options: &CallOptions,
        step: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, ServiceError> {
        self.queries.pace(options).await?;
        options.caller.charge_bytes(scanned_bytes, self.client.now());
        self.queries.push_down_threads.run(&self.client.env, options, step).await
    }

    /// Returns the number of threads behind [`KvService::run_pushed_down`].
    #[must_use]
    pub fn push_down_threads(&self) -> usize {
        self.queries.push_down_threads.threads()
    }

    /// Returns 64 random bits, which are not fit for secrets.
    #[must_use]
    pub fn random(&self) -> u64 {
        self.client.random()
    }

    /// Waits for the memory of a response that cannot be paged, and has grown to `bytes`.
    pub async fn reserve_unpaged(
        &self,
        bytes: u64,
        options: &CallOptions,
    ) -> Result<(), ServiceError> {
        let max_bytes = self.client.allow_unpaged(options);
        if bytes > max_bytes {
            return Err(self.client.read_limit_error(max_bytes));
        }
        let reserved = options.memory.wait_for(bytes, &self.client.env, options.deadline).await;
        reserved.map_err(|full| ServiceError::new(Code::ServerBusy, full))
    }

    /// Counts `bytes` more towards a response within `limits.read-bytes`, of which `total` is the size so far.
    pub fn grow_response(
        &self,
        total: &mut u64,
        bytes: u64,
        options: &CallOptions,
    ) -> Result<(), ServiceError> {
        *total += bytes;
        self.client.check_read_limit(*total)?;
        options.memory.grow(*total).map_err(|full| ServiceError::new(Code::ServerBusy, full))
    }
}

fn moved() -> ServiceError {
    ServiceError::new(Code::RegionNotFound, "the keys are not in a single Region")
}
