//! Decides how much of the log a replica keeps.
use super::{CoreOptions, Output, RegionCore};
use troupe_types::LogIndex;

impl<W> RegionCore<W> {
    pub(super) fn on_cut_log(
        &mut self,
        durable: LogIndex,
        is_nearly_full: bool,
        out: &mut Vec<Output<W>>,
    ) {
        // The engine may be ahead of the log, and raft-rs must still see each entry once it is synced.
        let durable = durable.min(self.applied).min(LogIndex(self.node.released()));
        let kept = self.kept_after(durable);
        self.node.mut_store().shorten_retention(false);
        let for_snapshots = if is_nearly_full { 0 } else { self.options.log_after_snapshot };
        let oldest = self.node.store().before_last(for_snapshots, durable);
        let needed = self.needed_after_snapshots(kept, oldest, out);
        let needed = needed.filter(|_| !planted!(SnapshotsOutrun)).unwrap_or(durable);
        let through = durable.min(self.held_by_all().max(kept)).min(needed);
        // A frozen replica must not need a snapshot: its target may be about to absorb it.
        let frozen = self.region().merge.handover().map(|it| LogIndex(it.frozen_at.get() - 1));
        let through = frozen.map_or(through, |last| through.min(last));
        let (truncated, _) = self.node.store().truncated();
        if through > truncated && self.node.mut_store().compact(through).is_ok() {
            out.push(Output::Compact(self.node.store().truncated()));
        }
    }

    /// Returns the index after which entries up to `end` are kept for slow replicas.
    pub(super) fn kept_after(&self, end: LogIndex) -> LogIndex {
        let CoreOptions { log_keep_entries, log_keep_bytes, .. } = self.options;
        self.node.store().keeping(log_keep_entries, log_keep_bytes, end)
    }

    /// Returns the last entry that every replica is known to have.
    pub(super) fn held_by_all(&self) -> LogIndex {
        // Only the leader knows which entries the others lack, and this replica may lead next.
        let matched = self.node.raft.prs().iter().map(|(_, progress)| progress.matched).min();
        LogIndex(matched.filter(|_| self.is_leader()).unwrap_or(0))
    }
}
