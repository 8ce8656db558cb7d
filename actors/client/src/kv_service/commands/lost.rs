//! Finds the ranges that have no replica left, and gives them up. `pd_actor/src/core/stores/lost.rs`
//! explains the rule. The gateway checks who may ask.
use super::KvService;
use crate::routing::Failure;
use crate::{CallOptions, ServiceError};
use futures::future::join_all;
use std::collections::BTreeMap;
use std::time::Duration;
use troupe_transport::node::one_call;
use troupe_types::check::{CheckReply, CheckRequest, MAX_IN_DOUBT};
use troupe_types::pd::PdReply;
use troupe_types::pd::schedule::lost::{MAX_GIVEN_UP, Outage, Unserved};
use troupe_types::pd::schedule::{ScheduleReply, ScheduleRequest};
use troupe_types::raw_value::value_hash;
use troupe_types::request::{RegionBody, RegionReply, RegionRequest, RegionTarget};
use troupe_types::txn::LockInfo;
use troupe_types::{
    Code, Key, KeyRange, RegionEpoch, RegionError, SYSTEM_REGION, StoreId, Timestamp, codec,
};

/// How long a Store that PD calls down has to prove otherwise.
const PROBE_TIMEOUT: Duration = Duration::from_secs(1);
const RETRY_INTERVAL: Duration = Duration::from_millis(500);
const STORES_AT_ONCE: usize = 64;
const HELP: &str = "See docs/operating/accidents.md#a-range-is-lost";

/// What is lost if the Stores that are down never return.
#[derive(Clone, Debug)]
pub struct Loss {
    pub outage: Outage,
    /// In key order, each with its estimated size in bytes if PD knows it.
    pub ranges: Vec<(KeyRange, Option<u64>)>,
    /// A surviving lock of each transaction whose outcome is lost, by start timestamp.
    pub in_doubt: BTreeMap<Timestamp, LockInfo>,
}

impl Loss {
    /// Returns a hash of the Stores and ranges, by which an administrator confirms them.
    #[must_use]
    pub fn digest(&self) -> u64 {
        value_hash(&codec::encode(&(&self.outage.down, self.keys())))
    }

    fn keys(&self) -> Vec<KeyRange> {
        self.ranges.iter().map(|(range, _)| range.clone()).collect()
    }

    /// Joins neighbours, so that the result does not depend on which boundaries PD knows.
    fn extend(&mut self, ranges: Vec<(KeyRange, Option<u64>)>) {
        for (range, bytes) in ranges {
            match self.ranges.last_mut().filter(|(last, _)| last.end == range.start) {
                Some((last, sum)) => {
                    last.end = range.end;
                    *sum = sum.zip(bytes).map(|(sum, bytes)| sum.saturating_add(bytes));
                }
                None => self.ranges.push((range, bytes)),
            }
        }
    }
}

fn refusal(detail: String) -> ServiceError {
    ServiceError::new(Code::OperatorConflict, detail)
}

impl KvService {
    /// Returns what [`Self::give_up`] would lose, and changes nothing.
    ///
    /// # Errors
    /// `OPERATOR_CONFLICT` while a Region without a majority may still have a replica.
    pub async fn find_loss(&self, options: &CallOptions) -> Result<Loss, ServiceError> {
        let half_time = self.client.half_time(options);
        loop {
            match self.survey_loss(options).await {
                // An election may be under way, or PD may be about to call a Store down.
                Err(error)
                    if error.code == Code::OperatorConflict && self.client.now() < half_time =>
                {
                    self.env().spawner.sleep(RETRY_INTERVAL).await;
                }
                result => return result,
            }
        }
    }

    /// Removes the Stores that are down, and replaces the lost ranges with empty Regions. Does
    /// nothing if no range is lost, or if the loss is not the one with this [`Loss::digest`].
    ///
    /// # Errors
    /// Like [`Self::find_loss`]. After `OUTCOME_UNKNOWN`, find the remaining loss and repeat.
    pub async fn give_up(&self, digest: u64, options: &CallOptions) -> Result<Loss, ServiceError> {
        let loss = self.find_loss(options).await?;
        if loss.ranges.is_empty() {
            return Ok(loss);
        }
        if loss.digest() != digest {
            let detail = format!(
                "the lost ranges or Stores differ from the plan; review them again. {HELP}"
            );
            return Err(refusal(detail));
        }
        for lock in loss.in_doubt.values() {
            tracing::warn!(start_ts = %lock.start_ts, "a transaction's outcome is lost with a range");
        }
        self.replace_ranges(&loss, options).await.map_err(|error| {
            let detail =
                format!("giving up was interrupted, and is safe to repeat: {}", error.detail);
            ServiceError::new(Code::OutcomeUnknown, detail)
        })?;
        Ok(loss)
    }

    async fn replace_ranges(&self, loss: &Loss, options: &CallOptions) -> Result<(), ServiceError> {
        // A Store that returned could otherwise take writes from a gateway with an old route.
        let fence = CheckRequest::Fence { stores: loss.outage.down.clone() };
        for stores in loss.outage.survivors.chunks(STORES_AT_ONCE) {
            for reply in self.ask_stores(stores, &fence, options).await {
                reply?;
            }
        }
        for ranges in loss.keys().chunks(MAX_GIVEN_UP) {
            let request =
                ScheduleRequest::GiveUp { outage: loss.outage.clone(), ranges: ranges.to_vec() };
            self.pd(request.into(), options.deadline).await?;
        }
        Ok(())
    }

    async fn survey_loss(&self, options: &CallOptions) -> Result<Loss, ServiceError> {
        let Unserved { outage, ranges, mut next } = self.unserved(Key::new(), options).await?;
        let mut loss = Loss { outage, ranges: Vec::new(), in_doubt: BTreeMap::new() };
        loss.extend(ranges);
        while let Some(from) = next {
            let page = self.unserved(from, options).await?;
            loss.extend(page.ranges);
            next = page.next;
        }
        self.check_down(&loss.outage.down, options).await?;
        let mut left = loss.keys().into_iter().peekable();
        // Ask even without ranges: PD takes a while to notice that a Store has died.
        loop {
            self.survey_stores(one_call(&mut left), &mut loss, options).await?;
            if left.peek().is_none() {
                return Ok(loss);
            }
        }
    }

    async fn unserved(&self, from: Key, options: &CallOptions) -> Result<Unserved, ServiceError> {
        match self.pd(ScheduleRequest::FindUnserved { from }.into(), options.deadline).await? {
            PdReply::Schedule(ScheduleReply::Unserved(page)) => Ok(*page),
            other => Err(ServiceError::unexpected(&other)),
        }
    }

    async fn check_down(
        &self,
        stores: &[StoreId],
        options: &CallOptions,
    ) -> Result<(), ServiceError> {
        let deadline = options.deadline.min(self.client.now().after(PROBE_TIMEOUT));
        let options = &CallOptions { deadline, ..options.clone() };
        let target = RegionTarget { region: SYSTEM_REGION, epoch: RegionEpoch::default() };
        let probe = |store: StoreId| async move {
            // Every release answers this request.
            let request = RegionRequest { store, target, body: RegionBody::LockWaits };
            match self.client.send_to_store(request, false, options).await {
                Err(
                    Failure::Transport(_)
                    | Failure::Unsent
                    | Failure::Region(RegionError::WrongRecipient),
                ) => None,
                Ok(_) | Err(Failure::Region(_)) => Some(store),
            }
        };
        match join_all(stores.iter().copied().map(probe)).await.into_iter().flatten().next() {
            Some(store) => Err(refusal(format!(
                "Store {store} is running, although the Placement Driver does not hear from it; \
                 repair the network between them. {HELP}"
            ))),
            None => Ok(()),
        }
    }

    /// Checks that no survivor holds a key of `ranges`, and collects the locks that depend on them.
    async fn survey_stores(
        &self,
        ranges: Vec<KeyRange>,
        loss: &mut Loss,
        options: &CallOptions,
    ) -> Result<(), ServiceError> {
        let request = CheckRequest::Remains { ranges };
        for stores in loss.outage.survivors.chunks(STORES_AT_ONCE) {
            for reply in self.ask_stores(stores, &request, options).await {
                match reply? {
                    (_, CheckReply::Remains { held_by: None, in_doubt }) => {
                        loss.in_doubt.extend(in_doubt.into_iter().map(|it| (it.start_ts, it)));
                    }
                    (store, CheckReply::Remains { held_by: Some(region), .. }) => {
                        return Err(refusal(format!(
                            "Region {region} has no leader, but still has a replica on Store {store}; if \
                             that lasts, save its data with `troupe recover`. \
                             See docs/operating/accidents.md#a-majority-is-lost"
                        )));
                    }
                    (_, other) => return Err(ServiceError::unexpected(&other)),
                }
            }
            loss.in_doubt =
                std::mem::take(&mut loss.in_doubt).into_iter().take(MAX_IN_DOUBT).collect();
        }
        Ok(())
    }

    async fn ask_stores(
        &self,
        stores: &[StoreId],
        request: &CheckRequest,
        options: &CallOptions,
    ) -> Vec<Result<(StoreId, CheckReply), ServiceError>> {
        let target = RegionTarget { region: SYSTEM_REGION, epoch: RegionEpoch::default() };
        let ask = |store: StoreId| async move {
            let request = RegionRequest { store, target, body: RegionBody::Check(request.clone()) };
            match self.client.send_to_store(request, false, options).await {
                Ok(RegionReply::Check(reply)) => Ok((store, reply)),
                Ok(_) | Err(_) => Err(refusal(format!(
                    "Store {store} does not answer; if it has just died, wait until `troupe ctl stores` \
                     shows that, and if it runs an older build, upgrade it. {HELP}"
                ))),
            }
        };
        join_all(stores.iter().copied().map(ask)).await
    }
}
