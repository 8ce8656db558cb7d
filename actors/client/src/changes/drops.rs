//! Finds out whether a drop has erased history that a reader needs.
//!
//! PD records a drop before any row vanishes, so a reader asks *after* it has read.
use super::History;
use crate::{CallOptions, ServiceError};
use troupe_types::changes::{ChangeId, HistoryQuery, HistoryRead, HistoryReply};
use troupe_types::command::SMALL_READ;
use troupe_types::pd::drops::{DropReply, DropRequest, droppable};
use troupe_types::pd::{PdReply, PdRequest};
use troupe_types::txn::ReadView;
use troupe_types::version::{ClusterVersion, Feature};
use troupe_types::{Code, KeyRange, RangeSet, Timestamp};

impl History {
    pub(crate) async fn ask_drops(
        &self,
        request: DropRequest,
        options: &CallOptions,
    ) -> Result<DropReply, ServiceError> {
        match self.client.call_pd(PdRequest::Drops(Box::new(request)), options.deadline).await {
            Ok(PdReply::Drops(reply)) => Ok(reply),
            Ok(other) => Err(ServiceError::unexpected(&other)),
            // A mark changes no data.
            Err(error) if error.code == Code::OutcomeUnknown => {
                Err(ServiceError { code: Code::PdUnavailable, ..error })
            }
            Err(error) => Err(error),
        }
    }

    /// Another node may learn of an upgrade, and drop a range, before this one knows of it.
    async fn may_have_drops(&self, options: &CallOptions) -> Result<bool, ServiceError> {
        if self.client.directory.allows(Feature::BulkData) {
            return Ok(true);
        }
        match self.client.call_pd(PdRequest::Cluster, options.deadline).await? {
            PdReply::Cluster(view) => Ok(ClusterVersion::of(&view.nodes).allows(Feature::BulkData)),
            other => Err(ServiceError::unexpected(&other)),
        }
    }

    /// Returns the parts of `ranges` whose rows may have vanished after `ts`.
    pub(crate) async fn dropped_after(
        &self,
        ranges: &RangeSet,
        ts: Timestamp,
        options: &CallOptions,
    ) -> Result<RangeSet, ServiceError> {
        let space = droppable();
        let within = ranges.hull_from(&space.start).and_then(|it| it.intersect(&space));
        let Some(within) = within else { return Ok(RangeSet::default()) };
        if !self.may_have_drops(options).await? {
            return Ok(RangeSet::default());
        }
        match self.ask_drops(DropRequest::After { ts, within }, options).await? {
            DropReply::Ranges(dropped) => Ok(ranges.intersect(&RangeSet::new(dropped))),
            other => Err(ServiceError::unexpected(&other)),
        }
    }

    /// Returns whether a drop has erased the change `id`. The Stores' journals go on listing such changes.
    pub(super) async fn is_erased(
        &self,
        id: &ChangeId,
        options: &CallOptions,
    ) -> Result<bool, ServiceError> {
        let range = KeyRange::single(&id.key);
        if self.dropped_after(&RangeSet::new([range.clone()]), id.ts, options).await?.is_empty() {
            return Ok(false);
        }
        // A mark may be wider than its drop. Once the leader has listed the key, it has applied the change.
        self.list(&range, id.clone()..ChangeId::after(id.ts), options).await?;
        let query = HistoryQuery::Fetch { ids: vec![id.clone()], with_old: false };
        let read = HistoryRead { range, view: ReadView::at(id.ts), query, max_bytes: SMALL_READ };
        let reply = self.send(read, options).await?;
        Ok(matches!(reply, Some(HistoryReply::Changes { changes, .. }) if changes.is_empty()))
    }

    /// Fails with `SNAPSHOT_GONE` if some of `range` has been given up since `ts`. Readers of changes that
    /// are under way do not ask, so that a feed or a backup outlives the loss.
    pub(crate) async fn check_not_given_up(
        &self,
        range: &KeyRange,
        ts: Timestamp,
        options: &CallOptions,
    ) -> Result<(), ServiceError> {
        let is_recorded = self.client.directory.allows(Feature::DropTimes);
        let Some(within) = range.intersect(&droppable()).filter(|_| is_recorded) else {
            return Ok(());
        };
        match self.ask_drops(DropRequest::Marks { within }, options).await? {
            DropReply::Marks(marks) if marks.iter().any(|it| it.is_given_up() && ts < it.id) => {
                let detail = format!(
                    "keys in this range were lost with their history after timestamp {ts}; start again from the current rows, or restore a backup"
                );
                Err(ServiceError::new(Code::SnapshotGone, detail))
            }
            DropReply::Marks(_) => Ok(()),
            other => Err(ServiceError::unexpected(&other)),
        }
    }

    /// Fails with `SNAPSHOT_GONE` if the changes of `ranges` after `ts` are incomplete.
    pub(crate) async fn check_not_dropped(
        &self,
        ranges: &[KeyRange],
        ts: Timestamp,
        options: &CallOptions,
    ) -> Result<(), ServiceError> {
        if self.dropped_after(&RangeSet::new(ranges.to_vec()), ts, options).await?.is_empty() {
            return Ok(());
        }
        let detail = format!(
            "keys in this range were dropped with their history after timestamp {ts}; start again from the current rows"
        );
        Err(ServiceError::new(Code::SnapshotGone, detail))
    }
}
