//! Reads from one Region, on its leader or on a follower.
use super::RegionClient;
use super::core::cache::Route;
use super::core::causes::Causes;
use super::core::retry::{RetryAction, RetryBackoff};
use super::send::RequestOutcome;
use crate::{CallOptions, ServedBy, ServiceError};
use troupe_types::key::successor;
use troupe_types::request::{Consistency, RegionBody, RegionReply};
use troupe_types::txn::error::ConflictReason;
use troupe_types::txn::{LockInfo, ReadView, TxnError};
use troupe_types::{Key, KeyRange, LogIndex, Peer, ReadCommand, ReadReply, Timestamp};

/// The outcome of a read from one Region.
pub(crate) enum Read {
    Reply(ReadReply, ServedBy),
    /// A lock that is not stored yet must be resolved first.
    Blocked(Box<LockInfo>),
    Moved,
}

impl Read {
    /// Unpacks a read of the raw key space, which has no locks.
    pub(crate) fn into_raw(self) -> Result<Option<(ReadReply, ServedBy)>, ServiceError> {
        match self {
            Self::Reply(reply, served_by) => Ok(Some((reply, served_by))),
            Self::Blocked(lock) => Err(ServiceError::unexpected(&lock)),
            Self::Moved => Ok(None),
        }
    }
}

/// The leader's reply to a read-index request for a follower read.
pub(super) enum ReadIndexOutcome {
    /// Read once this index is applied.
    At(LogIndex),
    Blocked(Box<LockInfo>),
    /// The Region's descriptor has changed.
    Moved,
}

impl RegionClient {
    /// Reads from the Region that contains `anchor`, at the requested consistency.
    pub(crate) async fn read(
        &self,
        anchor: &Key,
        command: &ReadCommand,
        options: &CallOptions,
        causes: &mut Causes,
    ) -> Result<Read, ServiceError> {
        let consistency = match options.consistency {
            Consistency::Stale { at, oldest } => {
                match self.read_stale(anchor, command, (at, oldest), options, causes).await? {
                    Some(read) => return Ok(read),
                    None => Consistency::Leader,
                }
            }
            // A far follower would only add a second long trip to the one for the leader's index.
            Consistency::Follower if self.has_only_far_replicas(anchor) => Consistency::Leader,
            Consistency::Follower => {
                if let Some(read) = self.read_if_resolved(anchor, command, options).await {
                    return Ok(read);
                }
                return self.read_follower(anchor, command, options, causes).await;
            }
            consistency @ (Consistency::Leader | Consistency::Linearizable) => consistency,
        };
        let body = RegionBody::Read { command: command.clone(), consistency };
        match self.send_to_leader(anchor, &body, options, causes).await? {
            RequestOutcome::Reply(RegionReply::Read(ReadReply::Newer { key, commit_ts }), _) => {
                let conflict = TxnError::WriteConflict {
                    start_ts: command.view().map(|view| view.ts).unwrap_or_default(),
                    conflict_start_ts: Timestamp::ZERO,
                    conflict_commit_ts: commit_ts,
                    primary: key.clone(),
                    key,
                    reason: ConflictReason::ReadChanged,
                };
                Err(ServiceError::from_txn(conflict, causes))
            }
            RequestOutcome::Reply(RegionReply::Read(reply), served_by) => {
                Ok(Read::Reply(reply, served_by))
            }
            RequestOutcome::Reply(RegionReply::ReadRefused(error), _) => {
                Err(ServiceError::from_txn(*error, causes))
            }
            RequestOutcome::Reply(other, _) => Err(ServiceError::unexpected(&other)),
            // The caller may get the same local route again, without ever waiting.
            RequestOutcome::Moved if options.consistency != consistency => {
                self.reroute(anchor, options, causes).await
            }
            RequestOutcome::Moved => Ok(Read::Moved),
        }
    }

    fn has_only_far_replicas(&self, key: &Key) -> bool {
        let is_far = |peer: &Peer| self.directory.distance_to_store(peer.store).is_some();
        self.directory.has_far_nodes()
            && self.cache.read().lookup(key).is_some_and(|it| it.region.peers.iter().all(is_far))
    }

    /// Runs a read on the part of `range` in its first Region. Returns the reply and that part.
    pub(crate) async fn read_first_region(
        &self,
        range: &KeyRange,
        build: &(dyn Fn(KeyRange) -> ReadCommand + Send + Sync),
        options: &CallOptions,
    ) -> Result<(ReadReply, KeyRange), ServiceError> {
        let mut causes = Causes::default();
        loop {
            let route = self.route_or_wait(&range.start, options, &mut causes).await?;
            let Some(part) = range.intersect(&route.region.range) else {
                // The route changed between two lookups.
                continue;
            };
            match self.read(&part.start, &build(part.clone()), options, &mut causes).await? {
                Read::Reply(reply, _) => return Ok((reply, part)),
                Read::Blocked(lock) => return Err(ServiceError::unexpected(&lock)),
                Read::Moved => {}
            }
        }
    }

    /// Reads from any replica that has applied the leader's read index.
    ///
    /// The replica may have applied more than the leader. A later lease read could then see older
    /// data than this read, so the result is withheld until the leader has caught up.
    ///
    /// A transactional snapshot read first registers its timestamp with the leader, which must keep
    /// later commits above that timestamp.
    async fn read_follower(
        &self,
        anchor: &Key,
        command: &ReadCommand,
        options: &CallOptions,
        causes: &mut Causes,
    ) -> Result<Read, ServiceError> {
        let mut backoff = RetryBackoff::default();
        loop {
            let route = self.route_or_wait(anchor, options, causes).await?;
            if !command.is_inside(&route.region.range) {
                return Ok(Read::Moved);
            }
            let request = read_index_request(command);
            let index = match self.read_index(anchor, &route, &request, options, causes).await? {
                ReadIndexOutcome::At(index) => index,
                ReadIndexOutcome::Blocked(lock) => return Ok(Read::Blocked(lock)),
                ReadIndexOutcome::Moved => return Ok(Read::Moved),
            };
            for peer in self.replicas(&route) {
                let Some((read, applied)) =
                    self.read_at(&route, peer, command, index, options, causes).await?
                else {
                    continue;
                };
                if applied <= index {
                    return Ok(read);
                }
                match self
                    .read_index(anchor, &route, &RegionBody::ReadIndex, options, causes)
                    .await?
                {
                    ReadIndexOutcome::At(index) if applied <= index => return Ok(read),
                    ReadIndexOutcome::At(_) | ReadIndexOutcome::Blocked(_) => {}
                    ReadIndexOutcome::Moved => return Ok(Read::Moved),
                }
            }
            if route.leader.is_some_and(|leader| route.region.peer(leader.id).is_none()) {
                // The route has followed leader hints, but its list of replicas is out of date.
                self.forget_route(route.region.id, route.region.epoch);
            }
            self.back_off(backoff.next(&RetryAction::NextReplica), options.deadline).await;
        }
    }

    /// Returns the leader's applied index at a time when it was sure to lead. An
    /// index from any Region but that of `route` counts in another log, and is reported as `Moved`.
    pub(super) async fn read_index(
        &self,
        anchor: &Key,
        route: &Route,
        body: &RegionBody,
        options: &CallOptions,
        causes: &mut Causes,
    ) -> Result<ReadIndexOutcome, ServiceError> {
        match self.send_to_leader(anchor, body, options, causes).await? {
            RequestOutcome::Reply(RegionReply::ReadIndex(index), served_by) => {
                let is_same_log = served_by.region == route.region.id;
                Ok(if is_same_log { ReadIndexOutcome::At(index) } else { ReadIndexOutcome::Moved })
            }
            RequestOutcome::Reply(RegionReply::ReadBlocked(lock), _) => {
                Ok(ReadIndexOutcome::Blocked(lock))
            }
            RequestOutcome::Reply(RegionReply::ReadRefused(error), _) => {
                Err(ServiceError::from_txn(*error, causes))
            }
            RequestOutcome::Reply(other, _) => Err(ServiceError::unexpected(&other)),
            RequestOutcome::Moved => Ok(ReadIndexOutcome::Moved),
        }
    }

    /// Returns the replica's reply and applied index, or `None` if another replica should be tried.
    async fn read_at(
        &self,
        route: &Route,
        peer: Peer,
        command: &ReadCommand,
        index: LogIndex,
        options: &CallOptions,
        causes: &mut Causes,
    ) -> Result<Option<(Read, LogIndex)>, ServiceError> {
        let body = RegionBody::ReadAt { command: command.clone(), index };
        let failure = match self.send_timed(route, peer, body, options).await {
            Ok(RegionReply::ReadAt { reply, applied }) => {
                let served_by = ServedBy { store: peer.store, region: route.region.id };
                return Ok(Some((Read::Reply(reply, served_by), applied)));
            }
            Ok(RegionReply::ReadRefused(error)) => {
                return Err(ServiceError::from_txn(*error, causes));
            }
            Ok(other) => return Err(ServiceError::unexpected(&other)),
            Err(failure) => failure,
        };
        let action = failure.record(route.region.id, peer.store, false, causes);
        match action.routed_by(route.region.epoch) {
            RetryAction::Fail(code) => Err(failure.to_error(code, causes)),
            RetryAction::NewDescriptor { current, siblings } => {
                let leader_store = route.leader.map(|leader| leader.store);
                self.replace_route(&route.region, (&current, &siblings), leader_store);
                Ok(Some((Read::Moved, index)))
            }
            RetryAction::TryLeader(_)
            | RetryAction::NextReplica
            | RetryAction::RefreshRoute
            | RetryAction::BackOff { .. } => Ok(None),
        }
    }
}

/// Builds the read-index request for `command`.
fn read_index_request(command: &ReadCommand) -> RegionBody {
    let snapshot = |ranges, view: &ReadView| RegionBody::SnapshotReadIndex {
        ranges,
        view: Box::new(view.clone()),
    };
    match command {
        ReadCommand::TxnGet { keys, view, .. } => {
            let one = |key: &Key| KeyRange::new(key.clone(), successor(key));
            snapshot(keys.iter().map(one).collect(), view)
        }
        ReadCommand::TxnScan { range, view, .. } => snapshot(vec![range.clone()], view),
        ReadCommand::Query(task) => snapshot(vec![task.range.clone()], &task.view),
        ReadCommand::RawGet { .. }
        | ReadCommand::RawScan { .. }
        | ReadCommand::RawChecksum { .. }
        | ReadCommand::SystemScan { .. }
        | ReadCommand::TxnBufferGet { .. }
        | ReadCommand::ScanLocks { .. }
        | ReadCommand::MvccByKey { .. }
        | ReadCommand::MvccByStart { .. }
        | ReadCommand::ScanExpired { .. }
        | ReadCommand::History { .. } => RegionBody::ReadIndex,
    }
}

/// Returns the remainder of `whole` after `part` has been scanned up to `rest`.
pub(crate) fn remaining_range(
    whole: &KeyRange,
    part: &KeyRange,
    rest: Option<KeyRange>,
    reverse: bool,
) -> Option<KeyRange> {
    let left = match (rest, reverse) {
        (Some(rest), false) => KeyRange::new(rest.start, whole.end.clone()),
        (Some(rest), true) => KeyRange::new(whole.start.clone(), rest.end),
        (None, false) => {
            // `part` ends either where `whole` does or at a Region boundary.
            if part.end == whole.end {
                return None;
            }
            KeyRange::new(part.end.clone(), whole.end.clone())
        }
        (None, true) => {
            if part.start == whole.start {
                return None;
            }
            KeyRange::new(whole.start.clone(), part.start.clone())
        }
    };
    (!left.is_empty()).then_some(left)
}
