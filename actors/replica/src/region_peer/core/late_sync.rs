//! Lets a leader answer writes without waiting for its own disk.
//!
//! An entry commits once a majority has synced it, and that majority need not include the leader.
//! raft-rs releases only entries that are also synced here, so the others are taken from the cache.
//! A former leader does the same until its own proposals are answered.
//!
//! After a crash, the engine may then be ahead of the log. `store/recovery.rs` restarts the log at the
//! applied index, as after a snapshot. That is safe under these rules, which
//! `tests/simulated/late_sync/protocol.rs` models:
//!
//! * The log is never truncated beyond what is synced (`truncate.rs`).
//! * Steps of splits and merges wait for the sync, and so do files. Their effects can become durable
//!   before the applied index does, and only the log can then complete them.
//! * Nothing after a Freeze is applied early, because the log must keep that entry.
//!
//! Membership changes wait too, since raft-rs completes them only up to the synced index.
use super::storage::has_files;
use super::{Output, RegionCore};
use raft::eraftpb::{Entry, EntryType};
use troupe_types::LogIndex;

/// A leader's disk may lag by this multiple of `proposals`, in entries. raft-rs limits their size:
/// they count towards `max_uncommitted_bytes` until they are synced.
const MAX_LAG_FACTOR: u64 = 16;

fn may_precede_sync(entry: &&Entry) -> bool {
    entry.get_entry_type() == EntryType::EntryNormal && !has_files(entry)
}

impl<W> RegionCore<W> {
    /// Releases the committed entries that this replica has not synced yet, if a writer may be
    /// waiting for them. Call when raft-rs has no Ready left.
    pub(super) fn release_unsynced(&mut self, out: &mut Vec<Output<W>>) {
        let (store, committed) = (self.node.store(), self.node.raft.raft_log.committed);
        let next = self.backlog.released() + 1;
        let must_wait = next > committed
            || !self.is_leader() && self.proposals.is_empty()
            || store.may_have_step_after(self.applied.get())
            || self.region().is_frozen()
            || self.node.has_unpersisted_snapshot();
        if !must_wait {
            let entries = (next..=committed).map_while(|index| store.cached(LogIndex(index)));
            self.release(entries.take_while(may_precede_sync).cloned().collect(), false, out);
        }
    }

    /// Returns whether the order to take over must wait for the last entries to commit. The next
    /// leader tells a replica of commits only once it has synced, so their writers would wait for that.
    pub(super) fn must_delay_transfer(&self) -> bool {
        let log = &self.node.raft.raft_log;
        log.committed < log.last_index() && self.has_unpersisted_entries()
    }

    /// Sends the order to take over, if it was delayed and need not wait any longer.
    pub(super) fn resume_transfer(&mut self) {
        if !self.must_delay_transfer()
            && std::mem::take(&mut self.is_transfer_delayed)
            && let Some(target) = self.node.raft.lead_transferee
        {
            self.resend_timeout_now(target);
        }
    }

    /// Returns whether this leader must sync some entries before it accepts more.
    pub(super) fn is_too_far_ahead_of_disk(&self) -> bool {
        let log = &self.node.raft.raft_log;
        let limit = MAX_LAG_FACTOR.saturating_mul(self.options.proposals as u64);
        log.last_index().saturating_sub(log.persisted) >= limit
    }
}
