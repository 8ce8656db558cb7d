//! Rejects reads whose versions are gone, because garbage collection or a drop has removed them.
use crate::store::{SafePointRefusal, StoreHandle};
use troupe_types::error::NotReadyReason;
use troupe_types::key::successor;
use troupe_types::pd::drops::DroppedKeys;
use troupe_types::request::{RegionReply, RegionResult, RegionTarget};
use troupe_types::txn::TxnError;
use troupe_types::{KeyRange, RangeSet, ReadCommand, ReadReply, RegionError, Timestamp};

/// The error to reject a read with, if any.
type Verdict = Result<Option<TxnError>, RegionError>;

impl StoreHandle {
    /// Returns a copy of `command` if a drop may have affected it. Call this after taking its snapshot.
    pub(super) fn suspect(&self, command: &ReadCommand) -> Option<Box<ReadCommand>> {
        let ts = command.view()?.ts;
        self.apply_shared.dropped.may_affect(ts).then(|| Box::new(command.clone()))
    }

    /// Rejects a completed read at `ts` if versions it needed may be gone.
    pub(super) fn check_read(
        &self,
        target: RegionTarget,
        (ts, suspect): (Option<Timestamp>, Option<Box<ReadCommand>>),
        mut reply: RegionReply,
    ) -> RegionResult {
        let Some(ts) = ts else { return Ok(reply) };
        if let Some(ReadCommand::TxnScan { reverse, .. }) = suspect.as_deref() {
            end_at_last_row(&mut reply, *reverse);
        }
        let rest = match &reply {
            RegionReply::Read(ReadReply::TxnRows { rest, .. }) => rest.as_ref(),
            _ => None,
        };
        let gone = self.check_history(target, ts, suspect, rest)?;
        Ok(gone.map_or(reply, |error| RegionReply::ReadRefused(Box::new(error))))
    }

    /// Like [`Self::check_read`]. `rest` is the part that a scan has left unread.
    pub(super) fn check_history(
        &self,
        target: RegionTarget,
        ts: Timestamp,
        suspect: Option<Box<ReadCommand>>,
        rest: Option<&KeyRange>,
    ) -> Verdict {
        match (self.refuse_collected(target, ts)?, suspect) {
            (None, Some(read)) => {
                let dropped = self.dropped_keys(target, ts, || keys_read(*read, rest))?;
                Ok(dropped.map(|it| it.refusal(ts)))
            }
            (collected, _) => Ok(collected),
        }
    }

    /// Rejects a read if `ts` is below the safe point.
    pub(super) fn refuse_collected(&self, target: RegionTarget, ts: Timestamp) -> Verdict {
        let since = || self.router.get(target.region)?.view.serves_since();
        match self.safe_point.admit_at_leader(ts, self.env.now(), since) {
            Ok(()) => Ok(None),
            Err(SafePointRefusal::Gone(error)) => Ok(Some(error)),
            Err(SafePointRefusal::Unknown) => Err(awaits_pd(target)),
        }
    }

    /// Returns the drops since `ts` that have affected `keys`.
    pub(super) fn dropped_keys(
        &self,
        target: RegionTarget,
        ts: Timestamp,
        keys: impl FnOnce() -> Vec<KeyRange>,
    ) -> Result<Option<DroppedKeys>, RegionError> {
        let dropped = &self.apply_shared.dropped;
        if !dropped.may_affect(ts) {
            return Ok(None);
        }
        let space = KeyRange::txn_space();
        let bounded = keys().into_iter().filter_map(|range| range.intersect(&space));
        dropped.missing(ts, &RangeSet::new(bounded)).map_err(|_| awaits_pd(target))
    }
}

/// A scan looks ahead for its next row. Dropped keys on the way there concern only its next page.
fn end_at_last_row(reply: &mut RegionReply, reverse: bool) {
    if let RegionReply::Read(ReadReply::TxnRows { rows, rest: Some(rest), lock: None }) = reply
        && let Some(last) = rows.last()
    {
        match reverse {
            true => rest.end = last.key.clone(),
            false => rest.start = successor(&last.key),
        }
    }
}

fn awaits_pd(target: RegionTarget) -> RegionError {
    RegionError::NotReady { region: target.region, why: NotReadyReason::SafePointUnknown }
}

/// Returns the keys that the reply to `read` depends on.
fn keys_read(read: ReadCommand, rest: Option<&KeyRange>) -> Vec<KeyRange> {
    match read {
        ReadCommand::TxnGet { keys, .. } => keys.iter().map(KeyRange::single).collect(),
        ReadCommand::TxnScan { range, reverse, .. } => vec![match rest {
            Some(rest) if reverse => KeyRange::new(rest.end.clone(), range.end),
            Some(rest) => KeyRange::new(range.start, rest.start.clone()),
            None => range,
        }],
        ReadCommand::Query(task) => vec![task.range],
        _ => Vec::new(),
    }
}
