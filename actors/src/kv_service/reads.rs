//! Point reads.
use super::api::{CallOptions, Inner, KvService, ServedBy, ServiceError};
use super::ask::{RequestOutcome, note};
use super::core::rounds::{Group, Quota, Round, Rounds};
use super::core::{Causes, Reaction, RetryBackoff, Route};
use super::large::keep_memory;
use crate::trace;
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use std::collections::{BTreeMap, VecDeque};
use std::future::Future;
use troupe_types::command::RawRow;
use troupe_types::key::successor;
use troupe_types::request::{Consistency, RegionBody, RegionReply};
use troupe_types::txn::LockInfo;
use troupe_types::{Code, Key, KeyRange, LogIndex, Peer, ReadCommand, ReadReply};

/// Maximum number of keys per command.
const MAX_KEYS_PER_COMMAND: usize = 1024;
/// Size of keys at which a command is full. Its Raft entry may hold each key several times.
const MAX_KEY_BYTES_PER_COMMAND: usize = 1 << 20;
pub(super) use super::core::rounds::MAX_CONCURRENT_COMMANDS;

/// The outcome of a read from one Region.
pub(super) enum Read {
    Reply(ReadReply, ServedBy),
    /// A lock that is not stored yet must be resolved first.
    Blocked(Box<LockInfo>),
    Moved,
}

impl Read {
    /// Unpacks a read of the raw key space, which has no locks.
    pub(super) fn of_raw(self) -> Result<Option<(ReadReply, ServedBy)>, ServiceError> {
        match self {
            Self::Reply(reply, by) => Ok(Some((reply, by))),
            Self::Blocked(lock) => Err(ServiceError::unexpected(&lock)),
            Self::Moved => Ok(None),
        }
    }
}

/// The leader's reply to a read-index request for a follower read.
enum Index {
    /// Read once this index is applied.
    At(LogIndex),
    Blocked(Box<LockInfo>),
    /// The Region's descriptor has changed.
    Moved,
}

impl KvService {
    /// Returns the raw row for `key` and the replica that served it.
    pub async fn raw_get(
        &self,
        key: Key,
        o: &CallOptions,
    ) -> Result<(Option<RawRow>, ServedBy), ServiceError> {
        let o = &self.0.traced("raw_get", o);
        self.0.get_one(key, o).await
    }

    /// Returns the raw rows for `keys`, in request order. Queries Regions concurrently.
    ///
    /// # Errors
    /// The error of the first Region that failed, or `TOO_LARGE`.
    pub async fn raw_batch_get(
        &self,
        keys: Vec<Key>,
        o: &CallOptions,
    ) -> Result<Vec<Option<RawRow>>, ServiceError> {
        let o = &self.0.traced("raw_batch_get", o);
        self.0.get_many(keys, o).await
    }
}

impl Inner {
    async fn get_one(
        &self,
        key: Key,
        o: &CallOptions,
    ) -> Result<(Option<RawRow>, ServedBy), ServiceError> {
        let (mut causes, before) = (Causes::default(), o.memory.bytes());
        let ask_for = |max_bytes| ReadCommand::RawGet { keys: vec![key.clone()], max_bytes };
        loop {
            match self.read_one(&key, ask_for, (before, o), &mut causes).await?.of_raw()? {
                Some((ReadReply::Values(mut values), by)) if values.len() == 1 => {
                    return Ok((values.pop().flatten(), by));
                }
                Some((other, _)) => return Err(ServiceError::unexpected(&other)),
                // A single key cannot span Regions, so only its route has changed. Retry.
                None => {}
            }
        }
    }

    async fn get_many(
        &self,
        keys: Vec<Key>,
        o: &CallOptions,
    ) -> Result<Vec<Option<RawRow>>, ServiceError> {
        let read = |group, quota| self.get_group(&keys, group, quota, o);
        self.read_keys(&keys, self.parts.read_bytes, o, read).await
    }

    async fn get_group(
        &self,
        keys: &[Key],
        mut group: Vec<usize>,
        quota: Quota,
        o: &CallOptions,
    ) -> Result<Group<RawRow>, ServiceError> {
        let wanted: Vec<Key> = group.iter().map(|i| keys[*i].clone()).collect();
        let anchor = wanted[0].clone();
        let command = ReadCommand::RawGet { keys: wanted, max_bytes: quota.bytes };
        let read = self.read_within(&anchor, &command, quota, o, &mut Causes::default()).await?;
        match read.of_raw()? {
            Some((ReadReply::Values(values), _)) if values.len() <= group.len() => {
                let left = group.split_off(values.len());
                let mut read = Group::unread(left);
                read.is_full = !read.left.is_empty();
                for (i, row) in group.into_iter().zip(values) {
                    let bytes = row.as_ref().map_or(0, |row| row.value.len() as u64);
                    read.add(i, row, bytes);
                }
                Ok(read)
            }
            Some((ReadReply::TooLong(bytes), _)) => Ok(Group::too_long(bytes, group)),
            Some((other, _)) => Err(ServiceError::unexpected(&other)),
            None => Ok(Group::unread(group)),
        }
    }

    /// Returns the rows for `keys`, in request order. `read` fetches a group of keys from one
    /// Region, and [`Rounds`] schedules the groups.
    ///
    /// # Errors
    /// `TOO_LARGE` if the values exceed `room` bytes.
    pub(super) async fn read_keys<R, F>(
        &self,
        keys: &[Key],
        room: u64,
        o: &CallOptions,
        read: impl Fn(Vec<usize>, Quota) -> F,
    ) -> Result<Vec<Option<R>>, ServiceError>
    where
        F: Future<Output = Result<Group<R>, ServiceError>>,
    {
        let (mut causes, before) = (Causes::default(), o.memory.bytes());
        let mut rounds = Rounds::new(keys.len(), room);
        while let Some((wanted, is_large)) = rounds.next_keys() {
            let groups = self.group_keys(keys, wanted, o, &mut causes).await?;
            let Round { groups, quota, bytes } = rounds.begin(groups, is_large);
            if is_large {
                self.reserve_memory(before, rounds.bytes() + bytes, o).await?;
            }
            let mut answers: FuturesUnordered<F> =
                groups.into_iter().map(|group| read(group, quota)).collect();
            while let Some(group) = answers.next().await {
                if !rounds.note(group?) {
                    return Err(self.reads_too_much());
                }
            }
            if is_large {
                keep_memory(before, rounds.bytes(), o);
            }
        }
        Ok(rounds.into_rows())
    }

    /// Builds the error for a request that exceeds [`super::ServiceParts::read_bytes`].
    pub(super) fn reads_too_much(&self) -> ServiceError {
        let detail = format!(
            "the request reads more than {} bytes (limits.read-bytes); read fewer rows at a time, or use a scan",
            self.parts.read_bytes
        );
        ServiceError::new(Code::TooLarge, detail, &Causes::default())
    }

    /// Groups `wanted` (indexes into `keys`) by Region. No group is empty or too large for a command.
    pub(super) async fn group_keys(
        &self,
        keys: &[Key],
        wanted: Vec<usize>,
        o: &CallOptions,
        causes: &mut Causes,
    ) -> Result<VecDeque<Vec<usize>>, ServiceError> {
        let mut groups: BTreeMap<Key, (Vec<usize>, usize)> = BTreeMap::new();
        let mut done = VecDeque::new();
        for i in wanted {
            let route = self.route_or_wait(&keys[i], o, causes).await?;
            let (group, bytes) = groups.entry(route.region.range.start.clone()).or_default();
            group.push(i);
            *bytes += keys[i].len();
            if group.len() == MAX_KEYS_PER_COMMAND || *bytes >= MAX_KEY_BYTES_PER_COMMAND {
                *bytes = 0;
                done.push_back(std::mem::take(group));
            }
        }
        done.extend(groups.into_values().map(|(group, _)| group).filter(|group| !group.is_empty()));
        Ok(done)
    }

    /// Returns the route of `key`, retrying until the deadline.
    pub(super) async fn route_or_wait(
        &self,
        key: &Key,
        o: &CallOptions,
        causes: &mut Causes,
    ) -> Result<std::sync::Arc<Route>, ServiceError> {
        let mut pauses = RetryBackoff::default();
        loop {
            let route = trace::scoped(o.tags.clone(), self.route(key, o.deadline, causes));
            if let Ok(route) = route.await {
                return Ok(route);
            }
            if self.parts.env.now() >= o.deadline {
                return Err(self.out_of_time(causes));
            }
            self.pause(pauses.next(&Reaction::RefreshRoute), o.deadline).await;
        }
    }

    /// Reads from the Region that contains `anchor`, at the requested consistency.
    pub(super) async fn read(
        &self,
        anchor: &Key,
        command: &ReadCommand,
        o: &CallOptions,
        causes: &mut Causes,
    ) -> Result<Read, ServiceError> {
        let consistency = match o.consistency {
            Consistency::Follower => return self.read_replica(anchor, command, o, causes).await,
            consistency @ (Consistency::Leader | Consistency::Linearizable) => consistency,
        };
        let body = RegionBody::Read { command: command.clone(), consistency };
        match self.ask(anchor, &body, o, causes).await? {
            RequestOutcome::Reply(RegionReply::Read(reply), by) => Ok(Read::Reply(reply, by)),
            RequestOutcome::Reply(RegionReply::ReadRefused(error), _) => {
                Err(ServiceError::of_txn(*error, causes))
            }
            RequestOutcome::Reply(other, _) => Err(ServiceError::unexpected(&other)),
            RequestOutcome::Moved => Ok(Read::Moved),
        }
    }

    /// Reads from any replica that has applied the leader's read index.
    ///
    /// The replica may have applied more than the leader. A later lease read could then see older
    /// data than this read, so the result is withheld until the leader has caught up.
    ///
    /// A transactional snapshot read first registers its timestamp with the leader, which must keep
    /// later commits above that timestamp.
    async fn read_replica(
        &self,
        anchor: &Key,
        command: &ReadCommand,
        o: &CallOptions,
        causes: &mut Causes,
    ) -> Result<Read, ServiceError> {
        let mut pauses = RetryBackoff::default();
        loop {
            let index = match self.leaders_index(anchor, &index_body(command), o, causes).await? {
                Index::At(index) => index,
                Index::Blocked(lock) => return Ok(Read::Blocked(lock)),
                Index::Moved => return Ok(Read::Moved),
            };
            let route = self.route_or_wait(anchor, o, causes).await?;
            if !command.is_inside(&route.region.range) {
                return Ok(Read::Moved);
            }
            for peer in self.replicas(&route) {
                let Some((read, applied)) =
                    self.read_at(&route, peer, command, index, o, causes).await?
                else {
                    continue;
                };
                if applied <= index {
                    return Ok(read);
                }
                match self.leaders_index(anchor, &RegionBody::ReadIndex, o, causes).await? {
                    Index::At(index) if applied <= index => return Ok(read),
                    Index::At(_) | Index::Blocked(_) => {}
                    Index::Moved => return Ok(Read::Moved),
                }
            }
            if route.leader.is_some_and(|leader| route.region.peer(leader.id).is_none()) {
                // The route has followed leader hints, but its list of replicas is out of date.
                self.forget_route(route.region.id, route.region.epoch);
            }
            self.pause(pauses.next(&Reaction::NextReplica), o.deadline).await;
        }
    }

    /// Returns the leader's applied index at the time a majority confirmed its leadership.
    async fn leaders_index(
        &self,
        anchor: &Key,
        body: &RegionBody,
        o: &CallOptions,
        causes: &mut Causes,
    ) -> Result<Index, ServiceError> {
        match self.ask(anchor, body, o, causes).await? {
            RequestOutcome::Reply(RegionReply::ReadIndex(index), _) => Ok(Index::At(index)),
            RequestOutcome::Reply(RegionReply::ReadBlocked(lock), _) => Ok(Index::Blocked(lock)),
            RequestOutcome::Reply(RegionReply::ReadRefused(error), _) => {
                Err(ServiceError::of_txn(*error, causes))
            }
            RequestOutcome::Reply(other, _) => Err(ServiceError::unexpected(&other)),
            RequestOutcome::Moved => Ok(Index::Moved),
        }
    }

    /// Returns the replica's reply and applied index, or `None` if another replica should be tried.
    async fn read_at(
        &self,
        route: &Route,
        peer: Peer,
        command: &ReadCommand,
        index: LogIndex,
        o: &CallOptions,
        causes: &mut Causes,
    ) -> Result<Option<(Read, LogIndex)>, ServiceError> {
        let body = RegionBody::ReadAt { command: command.clone(), index };
        let failure = match self.send(route, peer, body, o).await {
            Ok(RegionReply::ReadAt { reply, applied }) => {
                let by = ServedBy { store: peer.store, region: route.region.id };
                return Ok(Some((Read::Reply(reply, by), applied)));
            }
            Ok(RegionReply::ReadRefused(error)) => {
                return Err(ServiceError::of_txn(*error, causes));
            }
            Ok(other) => return Err(ServiceError::unexpected(&other)),
            Err(failure) => failure,
        };
        match note(&failure, route, peer, false, causes) {
            Reaction::Fail(code) => Err(self.failed(code, &failure, causes)),
            Reaction::NewDescriptor(shape) => {
                self.learn_descriptor(shape);
                Ok(None)
            }
            Reaction::AskLeader(_)
            | Reaction::NextReplica
            | Reaction::RefreshRoute
            | Reaction::BackOff { .. } => Ok(None),
        }
    }

    /// Returns the replicas in order of preference: local replicas first, the leader last.
    fn replicas(&self, route: &Route) -> Vec<Peer> {
        let mut peers = route.region.peers.clone();
        peers.sort_by_key(|peer| {
            let is_local = self.parts.local.has_store(peer.store);
            (!is_local, route.leader.is_some_and(|leader| leader.id == peer.id))
        });
        peers
    }
}

/// Builds the read-index request for `command`.
fn index_body(command: &ReadCommand) -> RegionBody {
    let snapshot = |ranges, view: &troupe_types::txn::ReadView| RegionBody::SnapshotReadIndex {
        ranges,
        view: Box::new(view.clone()),
    };
    match command {
        ReadCommand::TxnGet { keys, view, .. } => {
            let one = |key: &Key| KeyRange::new(key.clone(), successor(key));
            snapshot(keys.iter().map(one).collect(), view)
        }
        ReadCommand::TxnScan { range, view, .. } => snapshot(vec![range.clone()], view),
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
