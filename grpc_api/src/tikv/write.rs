//! The two phases of a commit, and other transactional writes.
use super::context::{RegionCall, invalid};
use super::failure::{all_written, locked};
use crate::call::Call;
use crate::proto::kvrpcpb::prewrite_request::PessimisticAction as Action;
use crate::proto::kvrpcpb::*;
use troupe_actors::client::kv_service::ServiceError;
use troupe_types::txn::{
    self, ClientHints, MutationOp, PessimisticAction, Prewrite, TxnCommand, TxnError, TxnReply,
};
use troupe_types::{Code, KeyRange, Timestamp};

type Result<T> = std::result::Result<T, ServiceError>;

impl RegionCall {
    /// Only client-go sends batches, and only it implements the whole protocol.
    pub(super) fn is_client_go(&self) -> bool {
        self.client.is_batch()
    }

    pub(super) fn hints(&self) -> ClientHints {
        ClientHints {
            recovers_async_commit: self.is_client_go(),
            // It rolls back in the background, and its next transaction would overtake a slower way.
            // Other users must still prove that they may write the primary.
            rolls_back_in_order: self.is_client_go() && self.options.caller.is_admin(),
            ..Default::default()
        }
    }

    pub(super) async fn command(&self, command: TxnCommand) -> Result<TxnReply> {
        self.service().hinted_command(command, &self.hints(), &self.options).await
    }

    /// Runs a command that stores values. TiDB must record a `DROP` before it can free any space, so
    /// an administrator may ask for a disk's reserve. Such a write also reaches followers that have
    /// no space, which is why it is only the second choice.
    async fn store_values(&self, command: TxnCommand) -> Result<TxnReply> {
        let is_urgent = self.context.disk_full_opt() != DiskFullOpt::NotAllowedOnFull
            && self.options.caller.is_admin();
        let again = is_urgent.then(|| command.clone());
        match (self.command(command).await, again) {
            (Err(error), Some(command)) if error.code == Code::DiskFull => {
                let hints = ClientHints { may_use_reserve: true, ..self.hints() };
                Box::pin(self.service().hinted_command(command, &hints, &self.options)).await
            }
            (result, _) => result,
        }
    }

    fn mutation(
        &self,
        mutation: Mutation,
        action: i32,
        level: AssertionLevel,
    ) -> Result<txn::Mutation> {
        let pessimistic =
            match Action::try_from(action).map_err(|_| invalid("unknown pessimistic action"))? {
                Action::SkipPessimisticCheck => PessimisticAction::Skip,
                Action::DoPessimisticCheck => PessimisticAction::Check,
                Action::DoConstraintCheck => PessimisticAction::CheckConflict,
            };
        let assertion = match (mutation.assertion(), level) {
            (Assertion::None, _) | (_, AssertionLevel::Off) => txn::Assertion::None,
            // Nothing else makes a prewrite read a key that is already locked.
            (_, AssertionLevel::Fast) if pessimistic == PessimisticAction::Check => {
                txn::Assertion::None
            }
            (Assertion::Exist, _) => txn::Assertion::Exist,
            (Assertion::NotExist, _) => txn::Assertion::NotExist,
        };
        let op = match Op::try_from(mutation.op) {
            Ok(Op::Put) => MutationOp::Put { value: mutation.value, expires_at: None },
            Ok(Op::Insert) => MutationOp::Insert { value: mutation.value, expires_at: None },
            Ok(Op::Del) => MutationOp::Delete,
            Ok(Op::Lock) => MutationOp::Lock,
            Ok(Op::SharedLock) => MutationOp::SharedLock,
            Ok(Op::CheckNotExists) => MutationOp::CheckNotExists,
            Ok(Op::Rollback | Op::PessimisticLock | Op::SharedPessimisticLock) | Err(_) => {
                return Err(invalid(format!("operation {} cannot be prewritten", mutation.op)));
            }
        };
        Ok(txn::Mutation { key: self.key(mutation.key)?, op, assertion, pessimistic })
    }

    fn mutations(
        &self,
        mutations: Vec<Mutation>,
        actions: &[i32],
        level: AssertionLevel,
    ) -> Result<Vec<txn::Mutation>> {
        let actions =
            actions.iter().copied().chain(std::iter::repeat(Action::SkipPessimisticCheck.into()));
        mutations
            .into_iter()
            .zip(actions)
            .map(|(mutation, action)| self.mutation(mutation, action, level))
            .collect()
    }

    async fn lock_for_commit(&self, command: TxnCommand) -> Result<PrewriteResponse> {
        match self.store_values(command).await? {
            TxnReply::Prewritten { min_commit_ts, one_pc_commit_ts } => Ok(PrewriteResponse {
                min_commit_ts: min_commit_ts.get(),
                one_pc_commit_ts: one_pc_commit_ts.get(),
                ..Default::default()
            }),
            TxnReply::Blocked(locks) => Ok(PrewriteResponse {
                errors: locks.into_iter().map(|lock| locked(lock, self.view())).collect(),
                ..Default::default()
            }),
            other => Err(ServiceError::unexpected(&other)),
        }
    }
}

pub(super) async fn prewrite(
    call: &RegionCall,
    request: PrewriteRequest,
) -> Result<PrewriteResponse> {
    // A missing action would skip the check for conflicts.
    if request.for_update_ts > 0 && request.pessimistic_actions.len() < request.mutations.len() {
        return Err(invalid("a pessimistic prewrite needs one action for each mutation"));
    }
    let level = request.assertion_level();
    let secondaries =
        request.secondaries.into_iter().map(|key| call.any_key(key)).collect::<Result<Vec<_>>>()?;
    let mut prewrite = Prewrite {
        mutations: call.mutations(request.mutations, &request.pessimistic_actions, level)?,
        primary: call.any_key(request.primary_lock)?,
        start_ts: Timestamp(request.start_version),
        lock_ttl_ms: request.lock_ttl,
        txn_size: request.txn_size,
        for_update_ts: Timestamp(request.for_update_ts),
        for_update_ts_checks: request
            .for_update_ts_constraints
            .iter()
            .map(|it| (it.index, Timestamp(it.expected_for_update_ts)))
            .collect(),
        min_commit_ts: Timestamp(request.min_commit_ts),
        max_commit_ts: Timestamp(request.max_commit_ts),
        async_commit: request.use_async_commit.then_some(secondaries),
        try_one_pc: request.try_one_pc,
    };
    // The Rust client, which alone sends these two values, also commits the keys that it only checks. They need a lock.
    if request.txn_size == u64::MAX && request.min_commit_ts == 0 {
        for mutation in
            prewrite.mutations.iter_mut().filter(|it| it.op == MutationOp::CheckNotExists)
        {
            (mutation.op, mutation.assertion) = (MutationOp::Lock, txn::Assertion::NotExist);
        }
    }
    let only_checks = prewrite.mutations.iter().all(|it| it.op == MutationOp::CheckNotExists);
    // No lock would tell a resolver that this request has fallen back to two phases.
    if only_checks {
        prewrite.max_commit_ts = Timestamp::ZERO;
    }
    let result = call.lock_for_commit(TxnCommand::Prewrite(prewrite)).await;
    let mut response = result.map_err(|error| match error.txn.as_deref().cloned() {
        Some(TxnError::AssertionFailed { key, existing_start_ts, .. })
            if level == AssertionLevel::Off =>
        {
            TxnError::AlreadyExists { key, existing_start_ts }.into()
        }
        _ => error,
    })?;
    // The holder may be waiting for one of this transaction's pessimistic locks, which the deadlock
    // detector cannot see. A time to live of 0 makes the client end the holder. An async commit keeps
    // its time, because ending it early could commit it before its checks are done.
    if request.for_update_ts > 0 && call.is_client_go() {
        let locks = response.errors.iter_mut().filter_map(|it| it.locked.as_mut());
        locks.filter(|it| !it.use_async_commit).for_each(|it| it.lock_ttl = 0);
    }
    // A resolver computes the commit timestamp from the locks, so a request without any must not raise it.
    if only_checks {
        response.min_commit_ts =
            response.min_commit_ts.min(request.start_version.saturating_add(1));
    }
    Ok(response)
}

pub(super) async fn flush(call: &RegionCall, request: FlushRequest) -> Result<FlushResponse> {
    let level = request.assertion_level();
    let command = TxnCommand::Flush {
        mutations: call.mutations(request.mutations, &[], level)?,
        primary: call.any_key(request.primary_key)?,
        start_ts: Timestamp(request.start_ts),
        lock_ttl_ms: request.lock_ttl,
        generation: request.generation,
    };
    Ok(FlushResponse { errors: call.lock_for_commit(command).await?.errors, region_error: None })
}

pub(super) async fn commit(call: &RegionCall, request: CommitRequest) -> Result<CommitResponse> {
    // The transaction has committed already, and client-go has told its caller.
    let is_background = request.use_async_commit || request.commit_role() == CommitRole::Secondary;
    let hints = ClientHints { is_background, ..call.hints() };
    let CommitRequest { keys, start_version, commit_version, .. } = request;
    let (start_ts, commit_ts) = (Timestamp(start_version), Timestamp(commit_version));
    let command = TxnCommand::Commit { keys: call.distinct_keys(keys)?, start_ts, commit_ts };
    let commit_version = match call.service().hinted_command(command, &hints, &call.options).await {
        Ok(_) => commit_version,
        Err(error) => match error.txn.as_deref() {
            // client-go chooses a second timestamp only if it has missed the
            // reply to a one-phase commit, which leaves no other key to commit.
            Some(TxnError::Committed { commit_ts, .. }) if call.is_client_go() => commit_ts.get(),
            // A key error would look like a definite failure.
            Some(TxnError::Committed { .. }) => {
                return Err(ServiceError::new(Code::OutcomeUnknown, error.detail));
            }
            _ => return Err(error),
        },
    };
    Ok(CommitResponse { commit_version, ..Default::default() })
}

pub(super) async fn roll_back(
    call: &RegionCall,
    request: BatchRollbackRequest,
) -> Result<BatchRollbackResponse> {
    call.command(TxnCommand::Rollback {
        keys: call.distinct_keys(request.keys)?,
        start_ts: Timestamp(request.start_version),
    })
    .await?;
    Ok(Default::default())
}

pub(super) async fn delete_range(
    call: &RegionCall,
    request: DeleteRangeRequest,
) -> Result<DeleteRangeResponse> {
    if let Some(range) =
        call.range(request.start_key, request.end_key, false)?.filter(|_| !request.notify_only)
    {
        drop_range(call, range).await?;
    }
    Ok(Default::default())
}

/// Drops `range` with its history, unless a job would then miss the deletions.
pub(super) async fn drop_range(call: &Call, range: KeyRange) -> Result<()> {
    let (service, options) = (call.service(), &call.options);
    let needs_history = async || troupe_jobs::needs_history(service, &range, options).await;
    all_written(service.drop_range_unless(range.clone(), needs_history, options).await)
}
