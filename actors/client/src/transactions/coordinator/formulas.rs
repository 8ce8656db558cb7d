//! Commits a simple one-shot transaction without reading first. Its sums and conditions travel in the
//! prewrite as [formulas](troupe_types::txn::formula), which the leaders evaluate at `start_ts`.
//!
//! A Region that declines a formula locks nothing, so the transaction cannot commit. The ordinary steps
//! handle everything but success, which keeps the answers of both paths the same:
//!
//! | the commit | then |
//! |---|---|
//! | succeeds, but a reply with sums was lost | the steps compute the sums from the same snapshot |
//! | meets a false condition, or fails | the steps read the same snapshot, and may run the `else` branch |
//! | meets an unsuitable value, or a lock that stays | it is rolled back, and the steps run on a new snapshot |
//! | conflicts, has an unknown outcome, or waits in vain for its only key's pessimistic lock | as for any other commit |
use super::Coordinator;
use super::cleanup::Cleanup;
use super::commit::{Committed, Finished, Writes, outcome_unknown};
use super::core::formulas;
use super::transaction::Transaction;
use crate::{CallOptions, ServiceError};
use bytes::Bytes;
use parking_lot::Mutex;
use std::sync::Arc;
use troupe_types::Code;
use troupe_types::txn::formula::Decline;
use troupe_types::txn::session::{CommittedBy, OneShot, TxnOp, TxnOpResult};
use troupe_types::txn::{LockKind, TxnError, TxnRow};
use troupe_types::version::Feature;

/// What the leaders have reported about the formulas of one commit.
#[derive(Debug, Default)]
pub(super) struct Findings {
    pub(super) sums: Vec<TxnRow>,
    pub(super) declined: Option<Decline>,
}

/// Whether the conditions held, and the results of the steps that ran.
type Branch = (bool, Vec<TxnOpResult>);

/// How a try with formulas ended.
pub(super) enum Tried {
    Finished(Finished<(Branch, Committed)>),
    /// Nothing was sent, so the steps can use the same transaction.
    NotSent,
    /// The steps need a new transaction.
    RolledBack,
}

/// Returns whether the ordinary steps would only repeat `error`, or must not run after it.
fn is_final(error: &ServiceError, request: &OneShot, txn: &Transaction) -> bool {
    match error.txn.as_deref() {
        _ if matches!(error.code, Code::WriteConflict | Code::TxnOutcomeUnknown) => true,
        // Only a false condition could spare the request a wait in line.
        Some(TxnError::Locked(_)) if txn.poll_time.is_some() && request.conditions.is_empty() => {
            true
        }
        Some(TxnError::Locked(lock)) => {
            lock.kind == LockKind::Pessimistic && formulas::has_one_key(request)
        }
        _ => false,
    }
}

impl Coordinator {
    /// Returns whether an attempt should use formulas.
    ///
    /// With several keys, a try that meets a lock must roll back the others. Where keys are contended,
    /// it is cheaper to wait in a read, which holds no locks.
    pub(super) fn should_use_formulas(&self, request: &OneShot, may_be_contended: bool) -> bool {
        self.client.directory.allows(Feature::Formulas)
            && formulas::fits(request)
            && (formulas::has_one_key(request) || !may_be_contended)
    }

    /// Tries to commit `request` as the transaction `blank`, which has run no steps.
    pub(super) async fn try_formulas(
        self: &Arc<Self>,
        blank: &Transaction,
        request: &OneShot,
        options: &CallOptions,
    ) -> Tried {
        let findings = Mutex::default();
        let committed = self.commit_formulas(blank, request, &findings, options).await;
        let Some(Finished { outcome, cleanup }) = committed else { return Tried::NotSent };
        let Findings { sums, declined } = findings.into_inner();
        let finished = |outcome, cleanup| Tried::Finished(Finished { outcome, cleanup });
        let outcome = match outcome {
            Ok(committed) => {
                if let Some(results) = formulas::results(&request.then, &sums) {
                    return finished(Ok(((true, results), committed)), cleanup);
                }
                self.clean_up(cleanup);
                // The commit has shown that the snapshot was current, and is now newer itself.
                let past = Transaction { is_in_lane: false, ..blank.clone() };
                let branch = self.read_branch(&past, request, options).await;
                branch.map(|branch| (branch, committed)).map_err(outcome_unknown)
            }
            Err(error) if is_final(&error, request, blank) => {
                return finished(Err(error), cleanup);
            }
            Err(error)
                if declined == Some(Decline::Unsuitable) || error.code == Code::LockWaitTimeout =>
            {
                if self.client.now() >= options.deadline {
                    return finished(Err(error), cleanup);
                }
                // Its locks would block the steps.
                if Box::pin(self.try_clean_up(&cleanup, options)).await.is_err() {
                    return finished(Err(error), cleanup);
                }
                return Tried::RolledBack;
            }
            Err(error) => {
                self.clean_up(cleanup);
                let read_only = Committed { commit_ts: blank.start_ts, by: CommittedBy::Nothing };
                let is_unmet = declined == Some(Decline::Unmet);
                // In a lane, only a read shows that the condition is still false.
                if is_unmet && formulas::ends_when_unmet(request) && !blank.is_in_lane {
                    Ok(((false, Vec::new()), read_only))
                } else {
                    // The steps would not have met `error` unless they got as far as the commit.
                    match self.read_branch(blank, request, options).await {
                        Ok(otherwise @ (false, _)) => Ok((otherwise, read_only)),
                        Err(earlier) if is_unmet || earlier.code == Code::NotAnInteger => {
                            Err(earlier)
                        }
                        Ok(_) | Err(_) => Err(error),
                    }
                }
            }
        };
        finished(outcome, Cleanup::Nothing)
    }

    /// Returns `None` without sending anything if the request needs the ordinary steps after all.
    async fn commit_formulas(
        self: &Arc<Self>,
        blank: &Transaction,
        request: &OneShot,
        findings: &Mutex<Findings>,
        options: &CallOptions,
    ) -> Option<Finished> {
        let (mut txn, options) = (blank.clone(), &options.at_leaders());
        request.conditions.iter().for_each(|compare| txn.buffer.guard(compare.key.clone()));
        for op in &request.then {
            match op {
                TxnOp::Put { key, value, ttl_ms } => {
                    let expires_at = txn.expiry(self.client.now(), *ttl_ms);
                    txn.buffer.put(key.clone(), value.clone(), expires_at);
                }
                TxnOp::Delete { key } => txn.buffer.delete(key.clone()),
                // The value is never sent. It lets the checks for indexes see the key.
                TxnOp::Add { key, .. } => txn.buffer.put(key.clone(), Bytes::new(), None),
                _ => return None,
            }
        }
        txn.reserve_memory(options).ok()?;
        let indexes = self.catalog.valid_at(txn.start_ts, options).await.ok()?;
        if txn.indexes(&indexes).next().is_some() {
            return None;
        }
        let mut mutations = txn.buffer.mutations(&|_| false, false);
        formulas::attach(&mut mutations, request);
        let writes = Writes { mutations, indexes, findings: Some(findings), must_validate: false };
        Some(self.commit_writes(&txn, writes, txn.start_ts, options).await)
    }

    /// Runs the ordinary steps on the snapshot of `blank`, and discards their writes.
    async fn read_branch(
        &self,
        blank: &Transaction,
        request: &OneShot,
        options: &CallOptions,
    ) -> Result<Branch, ServiceError> {
        let mut txn = blank.clone();
        Box::pin(self.run_branches(&mut txn, request, options)).await
    }
}
