//! Splits and scatters a range while it is still empty, so that a load uses all Stores from its start.
use super::Ingester;
use crate::{CallOptions, ServiceError};
use std::time::Duration;
use troupe_types::key::successor;
use troupe_types::pd::schedule::ScheduleRequest;
use troupe_types::pd::{KeepTogether, OperatorRequest, PdReply, PdRequest};
use troupe_types::range_change::{MAX_SPLIT_KEYS, SplitCause};
use troupe_types::{Key, KeyRange, Moment};

const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// A load does not need its splits, so it waits no longer than this for the next one.
const SPLIT_PATIENCE: Duration = Duration::from_secs(3);

impl Ingester {
    /// Splits at `keys` as far as PD allows, and starts to scatter the new Regions.
    pub(crate) async fn prepare(
        &self,
        keys: Vec<Key>,
        options: &CallOptions,
    ) -> Result<(), ServiceError> {
        if keys.is_empty() || !self.is_available() {
            return Ok(());
        }
        let deadline = options.deadline;
        let rules = match self.client.call_pd(PdRequest::KeepTogetherRules, deadline).await? {
            PdReply::KeepTogether(rules) => rules,
            other => return Err(ServiceError::unexpected(&other)),
        };
        let mut keys =
            Vec::from_iter(keys.iter().map(|key| KeepTogether::group_start(&rules, key)));
        keys.sort();
        keys.dedup();
        for space in [KeyRange::raw_space(), KeyRange::txn_space()] {
            let keys = Vec::from_iter(keys.iter().filter(|key| space.contains(key)).cloned());
            if let Some(last) = keys.last()
                && self.split(&keys, deadline).await
            {
                let scatter =
                    ScheduleRequest::Scatter(KeyRange::new(keys[0].clone(), successor(last)));
                self.ask_pd(scatter.into(), deadline).await;
            }
        }
        Ok(())
    }

    /// Returns whether PD has accepted any split.
    async fn split(&self, mut keys: &[Key], deadline: Moment) -> bool {
        let patience = || self.client.now().after(SPLIT_PATIENCE).min(deadline);
        let (mut give_up, mut has_split) = (patience(), false);
        while !keys.is_empty() && self.client.now() < give_up {
            let lookup = PdRequest::RegionByKey { key: keys[0].clone() };
            if let Some(PdReply::Routes(routes)) = self.ask_pd(lookup, give_up).await
                && let Some(route) = routes.first()
            {
                let (region, range) = (route.region.id, &route.region.range);
                if range.start == keys[0] {
                    (keys, give_up) = (&keys[1..], patience());
                    continue;
                }
                let count = keys.partition_point(|key| range.contains(key)).min(MAX_SPLIT_KEYS);
                let (keys, cause) = (keys[..count].to_vec(), SplitCause::BulkLoad);
                let request = OperatorRequest::Split { keys, cause };
                has_split |= self
                    .ask_pd(PdRequest::AddOperator { region, request }, give_up)
                    .await
                    .is_some();
            }
            self.client.back_off(POLL_INTERVAL, give_up).await;
        }
        has_split
    }

    async fn ask_pd(&self, request: PdRequest, deadline: Moment) -> Option<PdReply> {
        let reply = self.client.call_pd(request, deadline).await;
        reply.inspect_err(|error| tracing::debug!(%error, "cannot prepare a range for a load")).ok()
    }
}
