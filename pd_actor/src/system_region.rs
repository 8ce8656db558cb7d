//! Reads and writes PD's rows through the local replica of the system Region.
use crate::core::WriteOutcome;
use crate::core::rows::RowChange;
use bytes::Bytes;
use std::sync::Arc;
use std::time::Duration;
use troupe_actors::node::RegionService;
use troupe_actors::runtime::env::Env;
use troupe_types::ids::SYSTEM_REGION;
use troupe_types::request::{
    Consistency, RegionBody, RegionReply, RegionRequest, RegionResult, RegionTarget,
};
use troupe_types::{
    Key, KeyRange, ReadCommand, ReadReply, RegionEpoch, RegionError, StoreId, Term, WriteCommand,
    WriteReply,
};

/// Maximum number of consecutive retries after an epoch mismatch.
const EPOCH_RETRIES: u32 = 3;

/// PD's client for the system Region.
#[derive(Clone)]
pub struct SystemRegionClient {
    pub env: Env,
    /// Serves requests to local Stores.
    pub regions: Arc<dyn RegionService>,
    /// The last known epoch.
    pub epoch: RegionEpoch,
    /// How long a read or write may take.
    pub timeout: Duration,
    /// Delay before a write is retried.
    pub backoff: Duration,
}

/// A replica's view of the system Region's leadership and epoch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReplicaStatus {
    /// If the replica is the leader: its term.
    pub leads: Option<Term>,
    /// The leader's Store, if another replica leads.
    pub leader: Option<StoreId>,
    /// `None` if the Store has no working replica.
    pub epoch: Option<RegionEpoch>,
}

impl SystemRegionClient {
    /// Sends `body`, retrying with the current epoch after a mismatch.
    async fn ask(&mut self, store: StoreId, body: RegionBody, timeout: Duration) -> RegionResult {
        let deadline = self.env.now().after(timeout);
        let mut retries = 0;
        loop {
            let target = RegionTarget { region: SYSTEM_REGION, epoch: self.epoch };
            let request = RegionRequest { store, target, body: body.clone() };
            match self.regions.serve(request, deadline).await {
                Err(RegionError::EpochNotMatch { current, .. }) if retries < EPOCH_RETRIES => {
                    self.epoch = current.epoch;
                    retries += 1;
                }
                result => return result,
            }
        }
    }

    /// Queries the status of the replica on `store`. Returns `None` if there is no usable reply.
    pub async fn status(mut self, store: StoreId, timeout: Duration) -> Option<ReplicaStatus> {
        let follower = ReplicaStatus { leads: None, leader: None, epoch: None };
        match self.ask(store, RegionBody::Status, timeout).await {
            Ok(RegionReply::Status(status)) => {
                let is_leader = status.leader.is_some_and(|leader| leader.id == status.peer.id);
                Some(ReplicaStatus {
                    leads: is_leader.then_some(status.term),
                    leader: status.leader.filter(|_| !is_leader).map(|leader| leader.store),
                    epoch: Some(status.region.epoch),
                })
            }
            Err(RegionError::NotLeader { leader, .. }) => {
                Some(ReplicaStatus { leader: leader.map(|peer| peer.store), ..follower })
            }
            Err(
                RegionError::RegionNotFound { .. }
                | RegionError::RegionHalted { .. }
                | RegionError::NotReady { .. },
            ) => Some(follower),
            Ok(_) | Err(_) => None,
        }
    }

    /// Reads rows at the leader.
    pub async fn load(
        mut self,
        store: StoreId,
        range: KeyRange,
    ) -> (Result<Vec<(Key, Bytes)>, String>, RegionEpoch) {
        let mut loaded = Vec::new();
        let mut next = Some(range);
        while let Some(range) = next.take() {
            let command = ReadCommand::SystemScan { range };
            let body = RegionBody::Read { command, consistency: Consistency::Linearizable };
            match self.ask(store, body, self.timeout).await {
                Ok(RegionReply::Read(ReadReply::Rows { rows, rest })) => {
                    loaded.extend(rows.into_iter().map(|row| (row.key, row.value)));
                    next = rest;
                }
                Ok(other) => return (Err(format!("unexpected reply {other:?}")), self.epoch),
                Err(error) => return (Err(error.to_string()), self.epoch),
            }
        }
        (Ok(loaded), self.epoch)
    }

    /// Writes `rows` if `expect` holds. Backs off before returning a retryable failure, so that the
    /// core can retry immediately.
    pub async fn write(
        mut self,
        store: StoreId,
        expect: Vec<RowChange>,
        rows: Vec<RowChange>,
    ) -> (WriteOutcome, RegionEpoch) {
        let body = RegionBody::Write(WriteCommand::System { expect, rows });
        let outcome = match self.ask(store, body, self.timeout).await {
            Ok(RegionReply::Write(WriteReply::Done)) => WriteOutcome::Done,
            Ok(RegionReply::Write(WriteReply::Rejected)) => WriteOutcome::Rejected,
            Ok(other) => WriteOutcome::Unknown { why: format!("unexpected reply {other:?}") },
            Err(error) => outcome_of(&error),
        };
        if outcome == WriteOutcome::TryAgain {
            self.env.spawner.sleep(self.backoff).await;
        }
        (outcome, self.epoch)
    }
}

fn outcome_of(error: &RegionError) -> WriteOutcome {
    match error {
        RegionError::NotLeader { .. }
        | RegionError::RegionNotFound { .. }
        | RegionError::EpochNotMatch { .. }
        | RegionError::ServerIsBusy { .. }
        | RegionError::StaleCommand
        | RegionError::MaxTimestampNotSynced { .. }
        | RegionError::NotReady { .. }
        | RegionError::RegionHalted { .. }
        | RegionError::DiskFull { .. }
        | RegionError::DeadlineExceeded => WriteOutcome::TryAgain,
        RegionError::KeyNotInRegion { .. }
        | RegionError::EntryTooLarge { .. }
        | RegionError::ReplyTooLarge { .. }
        | RegionError::OutcomeUnknown { .. }
        | RegionError::ChangeRefused { .. }
        | RegionError::WrongRecipient
        | RegionError::Malformed { .. } => WriteOutcome::Unknown { why: error.to_string() },
    }
}
