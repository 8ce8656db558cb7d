//! Runs one check: sends its requests, carries out the verdict and announces it.
use super::actor::{CheckStats, CheckerParts};
use super::core::{Comparison, Inquiry};
use futures::future::join_all;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;
use troupe_storage::checksum::has_versions;
use troupe_transport::node::RegionService;
use troupe_types::check::{
    CheckOutcome, CheckReply, CheckReport, CheckRequest, Checksum, DIVERGED, Finding,
};
use troupe_types::error::NotReadyReason;
use troupe_types::pd::{PdReply, PdRequest};
use troupe_types::request::{
    AdminCommand, RegionBody, RegionReply, RegionRequest, RegionResult, RegionTarget,
};
use troupe_types::{LogIndex, Peer, RegionEpoch, RegionError, RegionId, StoreId, Timestamp};

/// Timeout for a request that reads no data. Short, so that a dead Store does not hold up a check.
const STEP_TIMEOUT: Duration = Duration::from_secs(2);
/// Timeout for computing a checksum.
const CHECKSUM_TIMEOUT: Duration = Duration::from_secs(60);

/// One check of a Region that this Store leads.
pub(super) struct Check {
    pub parts: CheckerParts,
    pub stats: Arc<CheckStats>,
    pub region: RegionId,
}

impl Check {
    /// Fails, without having quarantined anything, if the Region cannot append a check entry.
    pub(super) async fn run(self) -> Result<CheckReport, RegionError> {
        let mut inquiry = Inquiry::default();
        let mut report = loop {
            let (comparison, may_be_garbage) = self.compare().await?;
            if comparison.has_difference() && !may_be_garbage {
                tracing::warn!(region = %self.region, ?comparison, "the replicas' checksums differ");
                self.stats.mismatches.fetch_add(1, Relaxed);
            }
            if let Some(report) = inquiry.conclude(comparison, may_be_garbage) {
                break report;
            }
        };
        self.quarantine_minority(&mut report).await;
        self.announce(&report);
        Ok(report)
    }

    /// Also returns whether garbage collection could explain a difference.
    async fn compare(&self) -> Result<(Comparison, bool), RegionError> {
        let region = self.region;
        let not_ready = |why| RegionError::NotReady { region, why };
        let delegate = self.parts.router.get(region).and_then(|handle| handle.view.delegate());
        let delegate = delegate.ok_or(not_ready(NotReadyReason::Restarting))?;
        let is_versioned = has_versions(&delegate.region.range);
        // Read before the entry is proposed, so that every commit below it precedes the entry.
        let safe_point = match is_versioned {
            true => self.safe_point().await.ok_or(not_ready(NotReadyReason::SafePointUnknown))?,
            false => Timestamp::ZERO,
        };
        let propose = RegionBody::Admin(AdminCommand::Check);
        let (index, peers) = match self.call(self.parts.store, propose, STEP_TIMEOUT).await {
            Ok(RegionReply::CheckApplied { index, peers }) => (index, peers),
            Ok(other) => unreachable!("a check entry gets its index, not {other:?}"),
            // The entry changes nothing, so the caller may retry whether or not it commits.
            Err(RegionError::OutcomeUnknown { .. } | RegionError::DeadlineExceeded) => {
                return Err(not_ready(NotReadyReason::Lagging));
            }
            Err(error) => return Err(error),
        };
        let ask = async |peer: Peer| (peer, self.checksum(peer, index, safe_point).await);
        let sums = join_all(peers.into_iter().map(ask)).await;
        let comparison = Comparison { region, index, sums };
        // Only PD can tell. A Store forgets its safe point when it restarts, and its data may have
        // come from a Store that knew a later one.
        let may_be_garbage = is_versioned
            && comparison.has_difference()
            && self.safe_point().await != Some(safe_point);
        Ok((comparison, may_be_garbage))
    }

    async fn safe_point(&self) -> Option<Timestamp> {
        let deadline = self.parts.env.now().after(STEP_TIMEOUT);
        match self.parts.pd.call(PdRequest::GcState, deadline).await {
            Ok(PdReply::Gc(state)) => Some(state.gc_safe_point),
            Ok(_) | Err(_) => None,
        }
    }

    async fn checksum(
        &self,
        peer: Peer,
        index: LogIndex,
        safe_point: Timestamp,
    ) -> Result<Checksum, String> {
        // A follower may not learn of the commit until the next heartbeat.
        let timeout = self.parts.heartbeat_interval + STEP_TIMEOUT;
        self.ask(peer, CheckRequest::Await { index }, timeout).await?;
        let request = CheckRequest::Checksum { index, safe_point };
        match self.ask(peer, request, CHECKSUM_TIMEOUT).await? {
            CheckReply::Checksum(checksum) => Ok(checksum),
            other => Err(format!("unexpected reply: {other:?}")),
        }
    }

    async fn quarantine_minority(&self, report: &mut CheckReport) {
        let agreed = report.replicas.iter().find_map(|(_, finding)| match finding {
            Finding::Agrees(checksum) => Some(*checksum),
            _ => None,
        });
        let (Some(agreed), index) = (agreed, report.index) else { return };
        for (peer, finding) in &mut report.replicas {
            let Finding::Differs { checksum, quarantine_error } = finding else { continue };
            let reason = format!(
                "{DIVERGED}: at index {index} its checksum was {checksum}, and the majority's was \
                 {agreed}"
            );
            let request = CheckRequest::Quarantine { peer: peer.id, reason };
            // The Store replies after an engine flush.
            *quarantine_error = self.ask(*peer, request, CHECKSUM_TIMEOUT).await.err();
        }
    }

    fn announce(&self, report: &CheckReport) {
        let (region, index, replicas) = (report.region, report.index, &report.replicas);
        self.stats.count(report.outcome());
        match report.outcome() {
            CheckOutcome::Consistent => tracing::debug!(%region, %index, "the replicas agree"),
            CheckOutcome::Incomplete => {
                tracing::info!(%region, %index, ?replicas, "some replicas could not be checked");
            }
            CheckOutcome::Diverged => tracing::error!(
                %region, %index, ?replicas,
                "consistency check failed: a minority of the replicas holds different data"
            ),
            CheckOutcome::NoMajority => tracing::error!(
                %region, %index, ?replicas,
                "consistency check failed: the replicas hold different data and no majority \
                 agrees, so none was quarantined"
            ),
        }
    }

    /// Sends `request` to a replica. An error says why the replica did not do it.
    async fn ask(
        &self,
        peer: Peer,
        request: CheckRequest,
        timeout: Duration,
    ) -> Result<CheckReply, String> {
        let deadline = self.parts.env.now().after(timeout);
        let body = RegionBody::Check(request);
        let is_local = self.parts.siblings.get().is_some_and(|all| all.has_store(peer.store));
        let result = if is_local {
            self.call(peer.store, body, timeout).await
        } else {
            let sent = self.parts.transport.call_region(self.request(peer.store, body), deadline);
            sent.await.map_err(|error| error.to_string())?
        };
        match result.map_err(|error| error.to_string())? {
            RegionReply::Check(CheckReply::Unable { why }) => Err(why),
            RegionReply::Check(reply) => Ok(reply),
            other => Err(format!("unexpected reply: {other:?}")),
        }
    }

    /// Sends `body` to a Store on this node.
    async fn call(&self, store: StoreId, body: RegionBody, timeout: Duration) -> RegionResult {
        let stores = self.parts.siblings.get().ok_or(RegionError::WrongRecipient)?;
        stores.serve(self.request(store, body), self.parts.env.now().after(timeout)).await
    }

    /// The log index identifies the data to compare, so the epoch does not matter.
    fn request(&self, store: StoreId, body: RegionBody) -> RegionRequest {
        let target = RegionTarget { region: self.region, epoch: RegionEpoch::default() };
        RegionRequest { store, target, body }
    }
}
