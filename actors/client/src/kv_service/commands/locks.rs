//! Shows locks, versions and lock waits to operators, and resolves locks on request.
use super::KvService;
use crate::routing::{Causes, Read, RequestOutcome};
use crate::transactions::resolver::LockFilter;
use crate::{CallOptions, ResolvedLocks, ServiceError};
use futures::{Stream, StreamExt};
use std::collections::BTreeMap;
use troupe_types::access::{ClusterLevel, Level, Need};
pub use troupe_types::report::requests::{LockHolder, OldLocks};
use troupe_types::request::{RegionBody, RegionReply, RegionRequest, RegionTarget};
use troupe_types::txn::deadlock::{DeadlockRecord, DetectReply, DetectRequest, LockWait, WaitEdge};
use troupe_types::txn::session::{SessionReply, SessionRequest};
use troupe_types::txn::{LockInfo, MvccHistory};
use troupe_types::version::Feature;
use troupe_types::{
    Code, Key, KeyRange, ReadCommand, ReadReply, RegionEpoch, SYSTEM_REGION, StoreId, Timestamp,
    codec,
};

/// Stores are asked concurrently, so that a silent one does not hide the others.
const STORES_AT_ONCE: usize = 32;
/// No further Stores are asked for their lock waits once the list has this size.
const MAX_WAITS_BYTES: usize = 1 << 20;

/// Maximum number of transactions in [`OldLocks`].
const MAX_HOLDERS: usize = 100;

impl KvService {
    /// Returns the transactions that started at or before `max_ts` and still have locks. Asks each Store
    /// instead of each Region, and sees only the first few hundred such locks on each.
    ///
    /// # Errors
    /// `NOT_SUPPORTED` until all nodes have been upgraded.
    pub async fn old_locks(
        &self,
        max_ts: Timestamp,
        options: &CallOptions,
    ) -> Result<OldLocks, ServiceError> {
        options.caller.check(Need::Cluster(ClusterLevel::Admin))?;
        if !self.cluster_version().allows(Feature::Problems) {
            let detail = "old locks can be listed once all nodes have been upgraded";
            return Err(ServiceError::new(Code::NotSupported, detail));
        }
        let (mut holders, mut silent) = (BTreeMap::<Timestamp, LockHolder>::new(), Vec::new());
        // A silent Store must leave time for the second question.
        let first = CallOptions { deadline: self.client.half_time(options), ..options.clone() };
        let mut replies = self.ask_every_store(RegionBody::OldLocks { max_ts }, &first);
        while let Some((store, reply)) = replies.next().await {
            let Some(RegionReply::StoreLocks { locks, .. }) = reply else {
                silent.push(store);
                continue;
            };
            for lock in locks {
                let new = || LockHolder { lock: lock.clone(), locks: 0, session: None };
                let holder = holders.entry(lock.start_ts).or_insert_with(new);
                holder.locks += 1;
                if lock.ttl_ms > holder.lock.ttl_ms {
                    holder.lock = lock;
                }
                if holders.len() > MAX_HOLDERS {
                    holders.pop_last();
                }
            }
        }
        if !holders.is_empty() {
            let list = RegionBody::Session(Box::new(SessionRequest::List));
            let mut replies = self.ask_every_store(list, options);
            while let Some((_, reply)) = replies.next().await {
                let Some(RegionReply::Session(reply)) = reply else { continue };
                let Ok(SessionReply::Open(open)) = *reply else { continue };
                for id in open.into_iter().map(|session| session.id) {
                    holders.entry(id.start_ts).and_modify(|holder| holder.session = Some(id));
                }
            }
        }
        silent.sort_unstable();
        Ok(OldLocks { holders: holders.into_values().collect(), silent })
    }

    /// Sends `body` to every Store, and yields the replies as they arrive.
    pub(super) fn ask_every_store<'a>(
        &'a self,
        body: RegionBody,
        options: &'a CallOptions,
    ) -> impl Stream<Item = (StoreId, Option<RegionReply>)> + 'a {
        let stores: Vec<_> = self.client.directory.load().stores.keys().copied().collect();
        let ask = move |store| {
            let target = RegionTarget { region: SYSTEM_REGION, epoch: RegionEpoch::default() };
            let request = RegionRequest { store, target, body: body.clone() };
            async move { (store, self.client.send_to_store(request, false, options).await.ok()) }
        };
        futures::stream::iter(stores).map(ask).buffer_unordered(STORES_AT_ONCE)
    }

    /// Returns up to `limit` locks in `range`, and the range left to list. If `max_ts` is given,
    /// includes only transactions that started at or below it.
    pub async fn txn_locks(
        &self,
        range: KeyRange,
        max_ts: Option<Timestamp>,
        limit: u32,
        options: &CallOptions,
    ) -> Result<(Vec<LockInfo>, Option<KeyRange>), ServiceError> {
        options.caller.check(Need::Range(Level::Admin, &range))?;
        let options = &self.traced("txn_locks", options);
        let filter = LockFilter { max_ts, except: None };
        let (mut locks, rest) = self.resolver.list_locks(range, filter, limit, options).await?;
        options.caller.hide(locks.iter_mut().flat_map(LockInfo::keys_mut));
        Ok((locks, rest))
    }

    /// Commits or rolls back the locks in `range` whose transactions have finished or expired.
    ///
    /// # Errors
    /// Stops at the first error. Locks resolved before it stay resolved.
    pub async fn txn_resolve_locks(
        &self,
        range: KeyRange,
        max_ts: Option<Timestamp>,
        options: &CallOptions,
    ) -> Result<ResolvedLocks, ServiceError> {
        options.caller.check(Need::Range(Level::Admin, &range))?;
        let options = &self.traced("txn_resolve_locks", options);
        self.resolver
            .resolve_range(range, max_ts, options)
            .await
            .map_err(|error| options.caller.censor(error))
    }

    /// Returns the lock and versions of `key`, from `newest` downwards, or `None` if it has neither.
    pub async fn txn_history(
        &self,
        key: Key,
        newest: Timestamp,
        options: &CallOptions,
    ) -> Result<Option<MvccHistory>, ServiceError> {
        self.admit_keys(Level::Read, [&key], options)?;
        let options = &self.traced("txn_history", options);
        let options = &options.at_leaders();
        let (mut causes, held) = (Causes::default(), options.memory.bytes());
        let build = |max_bytes| ReadCommand::History { key: key.clone(), newest, max_bytes };
        loop {
            match self.client.read_one(&key, build, held, options, &mut causes).await? {
                Read::Reply(ReadReply::Mvcc(mut history), _) => {
                    let lock = history.as_mut().and_then(|history| history.lock.as_mut());
                    options.caller.hide(lock.into_iter().flat_map(LockInfo::keys_mut));
                    return Ok(history.map(|history| *history));
                }
                Read::Reply(other, _) => return Err(ServiceError::unexpected(&other)),
                Read::Blocked(lock) => return Err(ServiceError::unexpected(&lock)),
                Read::Moved => {}
            }
        }
    }

    /// Returns the wait-for graph and the most recent deadlocks.
    pub async fn deadlocks(
        &self,
        options: &CallOptions,
    ) -> Result<(Vec<WaitEdge>, Vec<DeadlockRecord>), ServiceError> {
        options.caller.check(Need::Cluster(ClusterLevel::Admin))?;
        let anchor = KeyRange::system().start;
        let body = RegionBody::Detect(DetectRequest::List);
        match self.client.send_to_leader(&anchor, &body, options, &mut Causes::default()).await? {
            RequestOutcome::Reply(
                RegionReply::Detected(DetectReply::Waits { edges, recent }),
                _,
            ) => Ok((edges, recent)),
            RequestOutcome::Reply(other, _) => Err(ServiceError::unexpected(&other)),
            RequestOutcome::Moved => Err(ServiceError::new(
                Code::RegionUnavailable,
                "the Region with the deadlock detector moved; try again",
            )),
        }
    }

    /// Returns the commands that are waiting for locks on all reachable Stores, and whether the
    /// list was cut short.
    ///
    /// # Errors
    /// Fails only if no Store replies.
    pub async fn lock_waits(
        &self,
        options: &CallOptions,
    ) -> Result<(Vec<LockWait>, bool), ServiceError> {
        options.caller.check(Need::Cluster(ClusterLevel::Admin))?;
        let (mut waits, mut bytes, mut answered) = (Vec::new(), 0, false);
        let mut replies = self.ask_every_store(RegionBody::LockWaits, options);
        while let Some((_, reply)) = replies.next().await {
            // Skip an unresponsive Store: no request keeps waiting there for long.
            let Some(RegionReply::Session(reply)) = reply else { continue };
            if let Ok(SessionReply::Waits(more)) = *reply {
                if bytes >= MAX_WAITS_BYTES && !more.is_empty() {
                    return Ok((waits, true));
                }
                answered = true;
                bytes += codec::encoded_bytes(&more);
                waits.extend(more);
            }
        }
        if answered {
            return Ok((waits, false));
        }
        Err(ServiceError::new(Code::RegionUnavailable, "no Store replied"))
    }
}
