//! A flashback that a client coordinates: one ordinary transaction that writes back the rows of an
//! earlier timestamp, while a fence keeps other writers out. ADR 42 has the protocol.
//!
//! ```text
//!  in every Region    fence ─► end the other transactions ─► prewrite each key that differs
//!  the client         gets a commit timestamp
//!  in every Region    commit ─► lift the fence
//! ```
//! Each step is safe to repeat, and carries on where an interrupted one has stopped.
use super::{KvService, moved};
use crate::routing::Causes;
use crate::transactions::resolver::LockFilter;
use crate::{CallOptions, ServiceError};
use troupe_types::access::{ClusterLevel, Need};
use troupe_types::changes::Change;
use troupe_types::key::successor;
use troupe_types::request::{AdminCommand, RegionBody, RegionReply, RegionRequest, RegionTarget};
use troupe_types::txn::{
    Assertion, ClientHints, Mutation, MutationOp, PessimisticAction, Prewrite, TxnCommand, TxnReply,
};
use troupe_types::version::Feature;
use troupe_types::{Code, KeyRange, Timestamp};

const ALL_LOCKS: LockFilter = LockFilter { max_ts: None, except: None };
const LOCKS_PER_PAGE: u32 = 4096;
/// The fence keeps the locks alive. This only ends those of a request that outlived its flashback.
const LOCK_TTL_MS: u64 = 60_000;

impl KvService {
    /// Returns the start timestamp of the flashback that has fenced the Region, as its leader confirms.
    ///
    /// # Errors
    /// `REGION_NOT_FOUND` if the Region has another version by now.
    pub async fn fence_of(
        &self,
        target: RegionTarget,
        options: &CallOptions,
    ) -> Result<Option<Timestamp>, ServiceError> {
        let route = self.client.route_for(target, options.deadline).await?.ok_or_else(moved)?;
        // A read succeeds only with the current version, so any read brings the route up to date.
        let first = KeyRange::single(&route.region.range.start);
        self.resolver.list_locks(first, ALL_LOCKS, 1, options).await?;
        let route = self.client.route_for(target, options.deadline).await?;
        let route = route.filter(|it| it.region.epoch.version == target.epoch.version);
        Ok(route.ok_or_else(moved)?.region.merge.fence())
    }

    /// Fences the Region for the flashback that started at `start_ts`, or lifts its fence.
    ///
    /// # Errors
    /// `REGION_NOT_FOUND` if the Region has changed, or is changing. The caller should look it up again.
    pub async fn set_fence(
        &self,
        target: RegionTarget,
        start_ts: Option<Timestamp>,
        options: &CallOptions,
    ) -> Result<(), ServiceError> {
        options.caller.check(Need::Cluster(ClusterLevel::Admin))?;
        if !self.cluster_version().allows(Feature::Fences) {
            let detail = "a flashback needs all nodes to run this version; finish the upgrade";
            return Err(ServiceError::new(Code::NotSupported, detail));
        }
        let route = self.client.route_for(target, options.deadline).await?.ok_or_else(moved)?;
        let store = self.find_leader(&route.region, options).await?.store;
        // Unlike other requests, this one must not follow the Region into a later epoch.
        let body = RegionBody::Admin(AdminCommand::SetFence(start_ts));
        let reply = self.client.send_to_store(RegionRequest { store, target, body }, true, options);
        match reply.await {
            Ok(RegionReply::Admin(region)) if region.merge.fence() == start_ts => {
                self.client.learn_route(&region);
                Ok(())
            }
            refused => {
                self.client.forget_route(route.region.id, route.region.epoch);
                let causes = Causes::default();
                let why = refused.err().map(|it| it.to_error(Code::RegionNotFound, &causes));
                Err(why.unwrap_or_else(moved))
            }
        }
    }

    /// Prewrites the values that the keys of a fenced `range` had at `version`, wherever they differ now.
    pub async fn prepare_flashback(
        &self,
        range: KeyRange,
        (version, start_ts): (Timestamp, Timestamp),
        options: &CallOptions,
    ) -> Result<(), ServiceError> {
        options.caller.check(Need::Cluster(ClusterLevel::Admin))?;
        let options = &options.at_leaders();
        let mut left = self.end_other_transactions(range, start_ts, options).await?;
        // Nothing can commit in the range any more, so this is after all that has.
        let now = self.timestamp(options).await?;
        while let Some(range) = left {
            // Rows that were dropped since are those of tables that had been deleted before `version`.
            let page = self.diff_ignoring_drops(&range, (version, now), options).await?;
            if let Some(prewrite) = undo(page.changes, start_ts, now) {
                self.lock_past_others(TxnCommand::Prewrite(prewrite), options).await?;
            }
            left = page.rest;
        }
        Ok(())
    }

    /// Commits all that [`Self::prepare_flashback`] has prewritten in `range`.
    pub async fn commit_flashback(
        &self,
        range: KeyRange,
        (start_ts, commit_ts): (Timestamp, Timestamp),
        options: &CallOptions,
    ) -> Result<(), ServiceError> {
        options.caller.check(Need::Cluster(ClusterLevel::Admin))?;
        let commit =
            |ts, keys| (ts == start_ts).then_some(TxnCommand::Commit { keys, start_ts, commit_ts });
        self.external_sweep(range, start_ts, &commit, options).await
    }

    /// Resolves all locks in `range` but the flashback's own, and returns the part after the last of those.
    async fn end_other_transactions(
        &self,
        range: KeyRange,
        start_ts: Timestamp,
        options: &CallOptions,
    ) -> Result<Option<KeyRange>, ServiceError> {
        let (mut unprepared, mut left) = (range.start.clone(), Some(range.clone()));
        while let Some(part) = left {
            let (locks, rest) =
                self.resolver.list_locks(part, ALL_LOCKS, LOCKS_PER_PAGE, options).await?;
            let (own, others): (Vec<_>, _) =
                locks.into_iter().partition(|it| it.start_ts == start_ts);
            // Keys are prewritten in order, so none before this one is missing.
            if let Some(last) = own.last() {
                unprepared = successor(&last.key);
            }
            self.resolver.resolve_old(others, options).await?;
            left = rest;
        }
        Ok(range.intersect(&KeyRange::new(unprepared, range.end.clone())))
    }

    /// Runs `prewrite`, which may still meet pessimistic locks that only the leader's memory holds.
    async fn lock_past_others(
        &self,
        prewrite: TxnCommand,
        options: &CallOptions,
    ) -> Result<(), ServiceError> {
        loop {
            match self.write_unindexed(prewrite.clone(), &ClientHints::default(), options).await? {
                TxnReply::Blocked(locks) => self.resolver.resolve_old(locks, options).await?,
                _ => return Ok(()),
            };
        }
    }
}

/// Returns the prewrite that undoes `changes`, all of which committed before `now`.
fn undo(changes: Vec<Change>, start_ts: Timestamp, now: Timestamp) -> Option<Prewrite> {
    // Each lock holds a copy of the primary key.
    let primary = changes.iter().map(|it| &it.id.key).min_by_key(|key| key.len())?.clone();
    let mutation = |Change { id, old, .. }| Mutation {
        key: id.key,
        op: old.map_or(MutationOp::Delete, |old| MutationOp::Put {
            value: old.value,
            expires_at: old.expires_at,
        }),
        assertion: Assertion::None,
        // A commit between `start_ts` and the fence is to be undone, and is no conflict.
        pessimistic: PessimisticAction::Skip,
    };
    Some(Prewrite {
        txn_size: changes.len() as u64,
        mutations: changes.into_iter().map(mutation).collect(),
        primary,
        start_ts,
        lock_ttl_ms: now.physical_ms().saturating_sub(start_ts.physical_ms()) + LOCK_TTL_MS,
        for_update_ts: now,
        for_update_ts_checks: Vec::new(),
        min_commit_ts: Timestamp::ZERO,
        max_commit_ts: Timestamp::ZERO,
        async_commit: None,
        try_one_pc: false,
    })
}
