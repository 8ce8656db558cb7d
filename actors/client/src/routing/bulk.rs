//! Gives out turns for bulk writes, at the pace that the Stores ask for. Nothing else takes a turn, so
//! commits, rollbacks and PD never wait here.
use super::core::pacer::{Pacer, patience, turn_bytes};
use super::{Causes, RegionClient};
use crate::{CallOptions, ServiceError};
use futures::future::join_all;
use parking_lot::Mutex;
use std::sync::Arc;
use std::time::Duration;
use troupe_runtime::env::Env;
use troupe_types::bulk::{BulkQuery, Pace, Share};
use troupe_types::request::{RegionBody, RegionReply, RegionRequest, RegionTarget};
use troupe_types::version::Feature;
use troupe_types::{Code, Key, Moment, RegionEpoch, SYSTEM_REGION, StoreId};

const PACE_TIMEOUT: Duration = Duration::from_millis(250);
const TURN_POLL: Duration = Duration::from_millis(10);
const PAUSED: &str = "bulk writes are paused until compactions catch up; try again later";

impl ServiceError {
    /// Returns whether a bulk write got no turn within half of its time.
    #[must_use]
    pub fn is_bulk_pause(&self) -> bool {
        self.code == Code::ServerBusy && self.detail == PAUSED
    }
}

/// Permission for one bulk write. Hold it while the write is prepared, sent and applied: the pause before
/// the next turn is proportional to that time.
#[must_use]
pub struct BulkTurn {
    pacer: Arc<Mutex<Pacer>>,
    env: Env,
    began: Moment,
    pub(crate) max_bytes: usize,
}

impl Drop for BulkTurn {
    fn drop(&mut self) {
        self.pacer.lock().end(self.began, self.env.now());
    }
}

impl RegionClient {
    /// Waits for a turn to write to the Region of `key`.
    pub(crate) async fn bulk_turn(
        &self,
        key: &Key,
        options: &CallOptions,
    ) -> Result<BulkTurn, ServiceError> {
        let insist_at = self.now().after(patience(options.deadline.since(self.now())));
        let give_up = self.half_time(options);
        loop {
            let (pace, now) = (self.pace_of(key, options).await?, self.now());
            let insists = now >= insist_at && pace.engine > Share::NONE;
            if self
                .pacer
                .lock()
                .try_begin(now, if insists { Share::UNLIMITED } else { pace.share() })
            {
                let (pacer, env) = (self.pacer.clone(), self.env.clone());
                return Ok(BulkTurn { pacer, env, began: now, max_bytes: turn_bytes(pace) });
            }
            if now >= give_up && pace.engine == Share::NONE {
                return Err(ServiceError::new(Code::ServerBusy, PAUSED));
            }
            self.env.spawner.sleep(TURN_POLL).await;
        }
    }

    async fn pace_of(&self, key: &Key, options: &CallOptions) -> Result<Pace, ServiceError> {
        if !self.directory.allows(Feature::BulkData) {
            return Ok(Pace::FULL);
        }
        let route = self.route_or_wait(key, options, &mut Causes::default()).await?;
        let due = self.pacer.lock().take_due(self.now(), &route.region.peers);
        let ask = |store| async move {
            let pace = match self.ask_store(store, BulkQuery::Pace, PACE_TIMEOUT, options).await {
                Some(RegionReply::Pace(pace)) => Some(pace),
                _ => None,
            };
            self.pacer.lock().heard(self.now(), store, pace);
        };
        join_all(due.into_iter().map(ask)).await;
        Ok(self.pacer.lock().pace(&route.region.peers, route.leader))
    }

    /// Sends a query that names no Region, once.
    pub(crate) async fn ask_store(
        &self,
        store: StoreId,
        query: BulkQuery,
        timeout: Duration,
        options: &CallOptions,
    ) -> Option<RegionReply> {
        let target = RegionTarget { region: SYSTEM_REGION, epoch: RegionEpoch::default() };
        let request = RegionRequest { store, target, body: RegionBody::Bulk(Box::new(query)) };
        let options =
            self.with_timeout(timeout.min(options.deadline.since(self.now()) / 2), options);
        self.env.within(options.deadline, self.send_to_store(request, false, &options)).await?.ok()
    }
}
