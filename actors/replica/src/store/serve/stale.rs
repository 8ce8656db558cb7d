//! Serves reads below a replica's resolved timestamp. They send no message and wake nothing.
use super::check_version;
use crate::router::PeerHandle;
use crate::store::StoreHandle;
use std::sync::Arc;
use troupe_storage::engine::KvSnapshot;
use troupe_storage::region_state::ApplyState;
use troupe_types::error::NotReadyReason;
use troupe_types::request::{RegionReply, RegionResult, RegionTarget};
use troupe_types::resolved::ResolvedRequest;
use troupe_types::{Moment, ReadCommand, RegionError, Timestamp};

impl StoreHandle {
    /// Reads if the replica has everything committed up to `at`, and up to the command's own timestamp.
    pub(super) async fn read_stale(
        &self,
        target: RegionTarget,
        command: ReadCommand,
        at: Timestamp,
        deadline: Moment,
    ) -> RegionResult {
        let handle = self.peer(target)?;
        let (snapshot, resolved) = self.resolved_view(&handle, target, deadline).await?;
        let ts = command.view().map(|view| view.ts);
        if resolved < at.max(ts.unwrap_or_default()).max(Timestamp(1)) {
            return Ok(RegionReply::Unresolved(resolved));
        }
        let suspect = self.suspect(&command);
        let reply = self.read_snapshot(&handle, target, command, (snapshot, deadline)).await?;
        self.check_read(target, (ts, suspect), reply)
    }

    /// Returns an engine view, and the timestamp up to which it has all of the Region's commits.
    pub(super) async fn resolved_view(
        &self,
        handle: &PeerHandle,
        target: RegionTarget,
        deadline: Moment,
    ) -> Result<(Arc<dyn KvSnapshot>, Timestamp), RegionError> {
        let region = target.region;
        let (snapshot, ApplyState { applied, .. }) = self.consistent_view(target, deadline).await?;
        let restarting = RegionError::NotReady { region, why: NotReadyReason::Restarting };
        let delegate = handle.view.delegate().ok_or(restarting)?;
        check_version(&delegate.region, target)?;
        let resolved = self.resolved.promises.read().resolved(&delegate.region, applied);
        Ok((snapshot, resolved))
    }

    pub(super) fn answer_resolved(&self, request: ResolvedRequest) -> RegionResult {
        // The ledger keeps a backlog for each Store that asks.
        if !self.ranges.lock().has_store(request.from) {
            return Err(RegionError::WrongRecipient);
        }
        Ok(RegionReply::Resolved(Box::new(self.resolved.ledger.lock().answer(request))))
    }
}
