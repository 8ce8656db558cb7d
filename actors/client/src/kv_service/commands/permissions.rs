//! Checks the permissions for a transaction, and keeps the idempotency keys of different users apart.
use super::KvService;
use crate::access::Caller;
use crate::leases::Missing;
use crate::{CallOptions, ServiceError};
use std::collections::BTreeSet;
use troupe_types::access::{ClusterLevel, Level, Need};
use troupe_types::txn::session::{
    DEFAULT_LOCK_WAIT_MS, Idempotency, OneShot, SessionRequest, TxnMode, TxnOp,
};

impl KvService {
    /// Checks both branches, so that a refusal says nothing about the data.
    pub(super) async fn authorize_one_shot(
        &self,
        request: &mut OneShot,
        options: &CallOptions,
    ) -> Result<(), ServiceError> {
        separate(&mut request.idempotency, &options.caller);
        request.conditions.iter().try_for_each(|it| self.limits.check(&it.key, 0))?;
        authorize_conditions(request, &options.caller)?;
        self.authorize_steps([&request.then, &request.otherwise], Missing::LeftToCommit, options)
            .await
    }

    pub(super) async fn authorize_session(
        &self,
        request: &mut SessionRequest,
        options: &CallOptions,
    ) -> Result<(), ServiceError> {
        let caller = &options.caller;
        match request {
            SessionRequest::List | SessionRequest::Whole { .. } => {
                return caller.check(Need::Cluster(ClusterLevel::Admin));
            }
            SessionRequest::Ops { ops, .. } | SessionRequest::OpsWithin { ops, .. } => {
                return self.authorize_steps([ops, &[]], Missing::Refused, options).await;
            }
            SessionRequest::Commit { idempotency, .. } => separate(idempotency, caller),
            SessionRequest::Begin { .. }
            | SessionRequest::BeginAs { .. }
            | SessionRequest::Rollback { .. }
            | SessionRequest::KeepAlive { .. }
            | SessionRequest::Status { .. } => {}
        }
        caller.check(Need::AnyKey(Level::Read))
    }

    async fn authorize_steps(
        &self,
        steps: [&[TxnOp]; 2],
        missing: Missing,
        options: &CallOptions,
    ) -> Result<(), ServiceError> {
        steps.into_iter().flatten().try_for_each(|step| self.limits.check_step(step))?;
        if options.caller.is_admin() {
            return Ok(());
        }
        let mut leases = BTreeSet::new();
        for step in steps.into_iter().flatten() {
            check_step(step, &options.caller)?;
            if let TxnOp::Leased { lease, .. } = step {
                leases.insert(*lease);
            }
        }
        // Even without steps, a request can store an idempotency record.
        options.caller.check(Need::AnyKey(Level::Read))?;
        self.leases.check_owners(&Vec::from_iter(leases), missing, options).await
    }
}

/// The keys of conditions are locked too. A user who may only read them must not hold them for long.
fn authorize_conditions(request: &mut OneShot, caller: &Caller) -> Result<(), ServiceError> {
    let keys = || request.conditions.iter().map(|condition| &condition.key);
    if request.settings.mode == TxnMode::Pessimistic {
        return caller.check_keys(Level::Write, keys());
    }
    if !keys().all(|key| caller.allows(Need::Key(Level::Write, key))) {
        let wait_ms = &mut request.settings.lock_wait_ms;
        *wait_ms = wait_ms.map(|ms| ms.min(DEFAULT_LOCK_WAIT_MS));
    }
    caller.check_keys(Level::Read, keys())
}

fn check_step(step: &TxnOp, caller: &Caller) -> Result<(), ServiceError> {
    match step {
        TxnOp::Get { key, for_update: false, .. } => caller.check(Need::Key(Level::Read, key)),
        TxnOp::Scan { range, .. } => caller.check(Need::Range(Level::Read, range)),
        // A lock holds up writers, so it needs the same permission as a write.
        TxnOp::Get { key, for_update: true, .. }
        | TxnOp::Put { key, .. }
        | TxnOp::Insert { key, .. }
        | TxnOp::Delete { key }
        | TxnOp::Add { key, .. }
        | TxnOp::Patch { key, .. }
        | TxnOp::Touch { key, .. } => caller.check(Need::Key(Level::Write, key)),
        TxnOp::Lock { keys, .. } => caller.check_keys(Level::Write, keys),
        TxnOp::Take { range, .. } => caller.check(Need::Range(Level::Write, range)),
        TxnOp::Leased { op, .. } => check_step(op, caller),
    }
}

/// Gives each user its own idempotency keys, so that none gets the recorded response of another.
/// A client's key cannot contain a quote.
fn separate(idempotency: &mut Option<Idempotency>, caller: &Caller) {
    if let Some(idempotency) = idempotency.as_mut().filter(|_| caller.id() != 0) {
        idempotency.key = format!("{:016x}\"{}", caller.id(), idempotency.key);
    }
}
