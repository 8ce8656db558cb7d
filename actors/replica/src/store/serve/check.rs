//! Serves the requests of a consistency check. See [`crate::consistency`].
use super::{Outcome, busy, refused_by};
use crate::consistency::RunCheck;
use crate::region_peer::PeerMessage;
use crate::store::{StoreHandle, StoreMessage};
use troupe_runtime::cell::ReplyTo;
use troupe_storage::checksum::checksum;
use troupe_storage::engine::KvSnapshot;
use troupe_storage::region_state::{ReplicaState, apply_state_in, replica_state_in};
use troupe_storage::{StorageError, failure};
use troupe_types::check::{CheckReply, CheckRequest, DIVERGED};
use troupe_types::error::BusyReason;
use troupe_types::request::{RegionReply, RegionResult, RegionTarget};
use troupe_types::{LogIndex, Moment, RegionError, RegionId, Timestamp};

const NO_SNAPSHOT: &str = "the replica no longer has its data as of the check entry: it skipped \
                           the entry by a snapshot, restarted, or takes part in too many checks";

impl StoreHandle {
    pub(super) async fn check(
        &self,
        target: RegionTarget,
        request: CheckRequest,
        deadline: Moment,
    ) -> RegionResult {
        let region = target.region;
        let reply = match request {
            CheckRequest::Run => {
                self.peer(target)?;
                let (reply, answer) = ReplyTo::channel();
                let sent = self.checker.port.tell_by(RunCheck { region, reply }, deadline);
                sent.map_err(|(refused, _)| refused_by(refused, region))?;
                let report = self.await_reply(answer, deadline, Outcome::Unknown, region).await?;
                CheckReply::Report(Box::new(report))
            }
            CheckRequest::Await { index } => self.await_entry(target, index, deadline).await?,
            CheckRequest::Checksum { index, safe_point } => {
                self.checksum(region, (index, safe_point), deadline).await?
            }
            CheckRequest::Remains { ranges } => self.remains(ranges, deadline).await?,
            CheckRequest::Fence { stores } => {
                self.given_up.lock().extend(stores);
                CheckReply::Done
            }
            CheckRequest::Quarantine { peer, reason } => {
                let (reply, answer) = ReplyTo::channel();
                let message = StoreMessage::QuarantineReplica { region, peer, reason, reply };
                self.mailbox.tell(message).map_err(|_| busy(BusyReason::Mailbox))?;
                self.await_reply(answer, deadline, Outcome::Unknown, region).await?;
                CheckReply::Done
            }
        };
        Ok(RegionReply::Check(reply))
    }

    async fn await_entry(
        &self,
        target: RegionTarget,
        index: LogIndex,
        deadline: Moment,
    ) -> Result<CheckReply, RegionError> {
        let handle = match self.peer(target) {
            Ok(handle) => handle,
            Err(error) => {
                let reason = self.quarantine_reason(target.region).await.ok_or(error)?;
                return Ok(CheckReply::Unable { why: format!("already in quarantine: {reason}") });
            }
        };
        let query = |waiter| PeerMessage::AppliedQuery { index, deadline, waiter };
        match self.ask(&handle, deadline, Outcome::NoEffect, query).await {
            Ok(_) => Ok(CheckReply::Done),
            Err(RegionError::DeadlineExceeded) => {
                Ok(CheckReply::Unable { why: "the replica lags behind its leader".to_owned() })
            }
            Err(error) => Err(error),
        }
    }

    async fn checksum(
        &self,
        region: RegionId,
        (index, safe_point): (LogIndex, Timestamp),
        deadline: Moment,
    ) -> Result<CheckReply, RegionError> {
        let Some(snapshot) = self.apply_shared.pinned.take(region, index) else {
            return Ok(CheckReply::Unable { why: NO_SNAPSHOT.to_owned() });
        };
        let permit = self.checker.permits.clone().try_acquire_owned();
        let permit = permit.map_err(|_| busy(BusyReason::ReadPool))?;
        let (reply, answer) = ReplyTo::channel();
        self.checker.worker.run(Box::new(move || {
            let found =
                checksum_at(&*snapshot, (region, index), safe_point, &|| reply.is_abandoned());
            drop((snapshot, permit));
            reply.send(Ok(found.unwrap_or_else(|error| failure::fatal(&error))));
        }));
        self.await_reply(answer, deadline, Outcome::NoEffect, region).await
    }

    /// Fails if a consistency check quarantined the replica.
    pub(super) async fn refuse_diverged(&self, region: RegionId) -> Result<(), RegionError> {
        match self.quarantine_reason(region).await {
            Some(reason) if reason.starts_with(DIVERGED) => Err(RegionError::ChangeRefused {
                why: format!(
                    "the replica is in quarantine because {reason}. Replace it instead, or set \
                     `force` to let it serve and spread that data"
                ),
            }),
            Some(_) | None => Ok(()),
        }
    }

    async fn quarantine_reason(&self, region: RegionId) -> Option<String> {
        let (engine, (reply, answer)) = (self.engine.clone(), ReplyTo::channel());
        self.point_reads.run(Box::new(move || {
            let state = replica_state_in(&*engine.snapshot(), region);
            reply.send(state.unwrap_or_else(|error| failure::fatal(&error)));
        }));
        match answer.await {
            Ok(Some(ReplicaState::Quarantined { reason, .. })) => Some(reason),
            _ => None,
        }
    }
}

/// Takes the range from the snapshot itself, because the Region may have split or merged since.
fn checksum_at(
    snapshot: &dyn KvSnapshot,
    (region, index): (RegionId, LogIndex),
    safe_point: Timestamp,
    is_cancelled: &dyn Fn() -> bool,
) -> Result<CheckReply, StorageError> {
    let is_at_index = apply_state_in(snapshot, region)?.is_some_and(|it| it.applied == index);
    let found = match replica_state_in(snapshot, region)? {
        Some(ReplicaState::Normal { region, .. }) if is_at_index => {
            checksum(snapshot, &region.range, safe_point, is_cancelled)?
        }
        _ => None,
    };
    Ok(found
        .map_or_else(|| CheckReply::Unable { why: NO_SNAPSHOT.to_owned() }, CheckReply::Checksum))
}
