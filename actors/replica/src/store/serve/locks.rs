//! Lists a leader's locks, merging stored locks with those held only in memory.
use super::{Outcome, refused_by};
use crate::store::StoreHandle;
use crate::txn_scheduler::SchedulerMessage;
use troupe_runtime::cell::ReplyTo;
use troupe_types::key::successor;
use troupe_types::request::{Consistency, RegionReply, RegionResult, RegionTarget};
use troupe_types::txn::LockInfo;
use troupe_types::{KeyRange, Moment, ReadCommand, ReadReply, RegionError, RegionId, Timestamp};

/// Locks in key order, and the range that remains to be scanned.
#[derive(Debug, PartialEq, Eq)]
struct Found {
    locks: Vec<LockInfo>,
    rest: Option<KeyRange>,
}

impl StoreHandle {
    /// Returns the stored and in-memory locks in a range of a Region that this Store leads.
    pub(super) async fn all_locks(
        &self,
        target: RegionTarget,
        (range, max_ts, limit): (KeyRange, Timestamp, u32),
        deadline: Moment,
    ) -> RegionResult {
        let most = limit as usize;
        // Read the in-memory locks first: one may move to storage at any time, but never back.
        // Request one extra to detect whether there are more.
        let wanted = (max_ts, most.saturating_add(1));
        let remembered =
            self.remembered_locks(Some(target.region), (range.clone(), wanted), deadline).await?;
        let scan = ReadCommand::ScanLocks { range: range.clone(), max_ts, limit };
        let reply = self.read(target, scan, Consistency::Leader, deadline).await?;
        let RegionReply::Read(ReadReply::Locks { locks, rest }) = reply else { return Ok(reply) };
        let Found { locks, rest } = Found { locks, rest }.with(remembered, &range, most);
        Ok(RegionReply::Read(ReadReply::Locks { locks, rest }))
    }

    /// Returns the in-memory locks of `region`, or of all Regions.
    pub(super) async fn remembered_locks(
        &self,
        region: Option<RegionId>,
        (range, (max_ts, limit)): (KeyRange, (Timestamp, usize)),
        deadline: Moment,
    ) -> Result<Vec<LockInfo>, RegionError> {
        let (reply, answer) = ReplyTo::channel();
        let ask = SchedulerMessage::RememberedLocksQuery { region, range, max_ts, limit, reply };
        let sent = self.scheduler.port.tell_by(ask, deadline);
        let region = region.unwrap_or_default();
        sent.map_err(|(refused, _)| refused_by(refused, region))?;
        match self.env.within(deadline, answer).await {
            Some(Ok(remembered)) => Ok(remembered),
            Some(Err(_)) => Err(Outcome::NoEffect.after_crash(region)),
            None => Err(RegionError::DeadlineExceeded),
        }
    }
}

impl Found {
    /// Merges in the in-memory locks of `range`, and stops at the key that reaches `limit` locks.
    /// `remembered` holds the first of them: more than `limit`, if that many exist. A stored lock
    /// takes precedence over an in-memory lock on the same key.
    fn with(self, remembered: Vec<LockInfo>, range: &KeyRange, limit: usize) -> Self {
        let Self { mut locks, rest } = self;
        let is_new = |lock: &LockInfo| {
            rest.as_ref().is_none_or(|rest| lock.key < rest.start)
                && locks.binary_search_by(|stored| stored.key.cmp(&lock.key)).is_err()
        };
        locks.extend(Vec::from_iter(remembered.into_iter().filter(is_new)));
        locks.sort_by(|a, b| a.key.cmp(&b.key));
        let last = limit.checked_sub(1).and_then(|i| locks.get(i));
        let next = last.map_or_else(|| range.start.clone(), |lock| successor(&lock.key));
        let kept = locks.partition_point(|lock| lock.key < next);
        if locks.len() <= limit || kept == locks.len() {
            return Self { locks, rest };
        }
        locks.truncate(kept);
        Self { locks, rest: Some(KeyRange::new(next, range.end.clone())) }
    }
}

#[cfg(test)]
mod tests;
