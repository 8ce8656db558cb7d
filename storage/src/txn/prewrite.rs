//! Prewrite: the first phase of a commit, or the whole of a one-phase commit.
//!
//! All keys are checked before anything is changed. One commit mode is then chosen for all of them:
//! one-phase, async, or two-phase if neither is possible.
//!
//! A request whose reply was lost is retried, possibly after the transaction has finished and others
//! have changed or locked its keys. So before failing, a prewrite looks for the transaction's own
//! records on all its keys. The failing key is not enough, since check-only keys have no record.
use super::TxnContext;
use super::commit::commit_record;
use super::draft::{Decision, Draft, EncodedKey, Held, Stop, has_long_value, next_ts};
use super::judge::{Judge, Verdict};
use crate::error::StorageError;
use crate::mvcc::Lock;
use crate::mvcc::locks::limit_blocking;
use crate::mvcc::record::SHORT_VALUE_BYTES;
use bytes::Bytes;
use std::collections::BTreeMap;
use troupe_types::txn::{LockInfo, LockKind, Mutation, MutationOp, Prewrite, TxnReply};
use troupe_types::{Footprint, Timestamp, UnixMillis};

/// A key that will be locked or committed.
pub(super) struct Fresh<'a> {
    pub(super) place: EncodedKey<'a>,
    pub(super) mutation: &'a Mutation,
    /// The transaction's earlier lock, which is replaced.
    pub(super) held: Option<Held>,
    /// Minimum commit timestamp, to order this commit after one not covered by the lock's timestamps.
    pub(super) floor: Timestamp,
    /// See [`Lock::rollbacks`].
    pub(super) rollbacks: Vec<Timestamp>,
    pub(super) is_shared: bool,
}

/// How the keys of a prewrite commit.
#[derive(Clone, Copy, PartialEq, Eq)]
enum CommitMode {
    /// Immediately, at this timestamp.
    OnePhase(Timestamp),
    /// Asynchronously, at or after this timestamp.
    Async(Timestamp),
    TwoPhase,
}

/// Executes [`troupe_types::TxnCommand::Prewrite`].
pub(super) fn prewrite(
    request: &Prewrite,
    context: &TxnContext<'_>,
    draft: &mut Draft,
) -> Decision {
    let decision = lock_or_commit(&judge_for(request, context), request, draft);
    unless_finished(request, context, decision)
}

fn judge_for<'a>(request: &'a Prewrite, context: &'a TxnContext<'a>) -> Judge<'a> {
    Judge {
        context,
        start_ts: request.start_ts,
        for_update_ts: request.for_update_ts,
        primary: &request.primary,
        generation: 0,
    }
}

/// Returns `decision`, unless it is a failure and the transaction has already finished.
pub(super) fn unless_finished(
    request: &Prewrite,
    context: &TxnContext<'_>,
    decision: Decision,
) -> Decision {
    let has_failed = matches!(
        decision,
        Ok(TxnReply::Blocked(_) | TxnReply::Declined(_)) | Err(Stop::Rejected(_))
    );
    if !has_failed || planted!(CommitOverlooked) {
        return decision;
    }
    match judge_for(request, context).committed_at(&request.mutations)? {
        Some(commit_ts) => Ok(committed(request, commit_ts)),
        None => decision,
    }
}

fn lock_or_commit(judge: &Judge<'_>, request: &Prewrite, draft: &mut Draft) -> Decision {
    let context = judge.context;
    let (mut fresh, mut repeated, mut blocked) = (Vec::new(), Repeated::default(), Vec::new());
    let mut failed_assertion = None;
    let expected: BTreeMap<_, _> = request.for_update_ts_checks.iter().copied().collect();
    for (i, mutation) in (0..).zip(&request.mutations) {
        match judge.key(mutation, expected.get(&i).copied())? {
            Verdict::Fresh(key) => fresh.push(key),
            Verdict::Checked => {}
            Verdict::Repeated(lock) => repeated.add(&lock),
            Verdict::Blocked(lock) => blocked.push(*lock),
            Verdict::Failed(error) => failed_assertion = failed_assertion.or(Some(error)),
            Verdict::Committed(commit_ts) => return Ok(committed(request, commit_ts)),
        }
    }
    if !blocked.is_empty() {
        return Ok(TxnReply::Blocked(limit_blocking(blocked, Footprint::footprint)));
    }
    if let Some(error) = failed_assertion {
        return Err(error.into());
    }
    let mode = choose(request, context, &fresh, &repeated);
    for key in fresh {
        write(request, key, mode, (context, &mut *draft))?;
    }
    Ok(answer(mode, &repeated))
}

/// Returns the reply to a prewrite that is retried after the commit.
fn committed(request: &Prewrite, commit_ts: Timestamp) -> TxnReply {
    let (min_commit_ts, one_pc_commit_ts) = if request.try_one_pc {
        (Timestamp::ZERO, commit_ts)
    } else if request.async_commit.is_some() {
        (commit_ts, Timestamp::ZERO)
    } else {
        (Timestamp::ZERO, Timestamp::ZERO)
    };
    TxnReply::Prewritten { min_commit_ts, one_pc_commit_ts }
}

/// Keys that an earlier delivery of the request has locked.
#[derive(Default)]
struct Repeated {
    any: bool,
    /// Whether any of the locks uses two-phase commit.
    in_two_phases: bool,
    min_commit_ts: Timestamp,
}

impl Repeated {
    fn add(&mut self, lock: &Lock) {
        self.any = true;
        self.in_two_phases |= !lock.use_async_commit;
        self.min_commit_ts = self.min_commit_ts.max(lock.min_commit_ts);
    }
}

/// Chooses the commit mode. An earlier delivery's choice stands, as the client may have seen it.
fn choose(
    request: &Prewrite,
    context: &TxnContext<'_>,
    fresh: &[Fresh<'_>],
    repeated: &Repeated,
) -> CommitMode {
    let one_phase = request.try_one_pc && !repeated.any;
    let is_async = request.async_commit.is_some() && !repeated.in_two_phases;
    // Sharers could otherwise choose the same commit timestamp, and overwrite each other's records.
    if (!one_phase && !is_async) || fresh.iter().any(|key| key.is_shared) {
        return CommitMode::TwoPhase;
    }
    if fresh.is_empty() && repeated.any {
        return CommitMode::Async(repeated.min_commit_ts);
    }
    let least = [request.min_commit_ts, next_ts(context.max_ts), next_ts(request.start_ts)];
    let floors = fresh.iter().map(|key| key.least(request.for_update_ts));
    let ts = least.into_iter().chain(floors).max().unwrap_or_default();
    if request.max_commit_ts != Timestamp::ZERO && ts > request.max_commit_ts {
        CommitMode::TwoPhase
    } else if one_phase {
        CommitMode::OnePhase(ts)
    } else {
        CommitMode::Async(ts)
    }
}

impl Fresh<'_> {
    /// Returns the earliest commit timestamp allowed by the key's records and the replaced lock.
    fn least(&self, for_update_ts: Timestamp) -> Timestamp {
        let held = self.held.as_ref().map_or(Timestamp::ZERO, |held| held.lock.min_commit_ts);
        next_ts(self.for_update_ts(for_update_ts)).max(self.floor).max(held)
    }

    /// Returns the later of the transaction's and the replaced lock's `for_update_ts`.
    fn for_update_ts(&self, of_txn: Timestamp) -> Timestamp {
        self.held.as_ref().map_or(of_txn, |held| of_txn.max(held.lock.for_update_ts))
    }
}

fn write(
    request: &Prewrite,
    key: Fresh<'_>,
    mode: CommitMode,
    (context, draft): (&TxnContext<'_>, &mut Draft),
) -> Result<(), StorageError> {
    let mut lock = key.lock(request);
    match mode {
        CommitMode::OnePhase(ts) | CommitMode::Async(ts) => lock.min_commit_ts = ts,
        // The sender cannot retry its commit. Readers push only the primary.
        CommitMode::TwoPhase
            if request.min_commit_ts == Timestamp::ZERO && *key.place.key == request.primary =>
        {
            lock.readers_wait_until = Timestamp::MAX;
        }
        CommitMode::TwoPhase => {}
    }
    if let CommitMode::Async(_) = mode {
        lock.use_async_commit = true;
        if *key.place.key == request.primary {
            lock.secondaries = request.async_commit.clone().unwrap_or_default();
        }
    }
    if mode != CommitMode::TwoPhase && matches!(lock.kind, LockKind::Put | LockKind::Delete) {
        draft.out.published.push(lock.info(key.place.key.clone()));
    }
    key.store_value(&lock, draft);
    if let CommitMode::OnePhase(ts) = mode {
        let record = commit_record(&key.place, &lock, ts, context)?;
        draft.put_record(&key.place, ts, &record);
        if let Some(held) = &key.held {
            draft.release_lock(&key.place, held);
        }
    } else {
        draft.store_lock(&key.place, &lock, key.held.as_ref());
    }
    Ok(())
}

fn answer(mode: CommitMode, repeated: &Repeated) -> TxnReply {
    let (min_commit_ts, one_pc_commit_ts) = match mode {
        CommitMode::OnePhase(ts) => (Timestamp::ZERO, ts),
        CommitMode::Async(ts) if repeated.any => (ts.max(repeated.min_commit_ts), Timestamp::ZERO),
        CommitMode::Async(ts) => (ts, Timestamp::ZERO),
        CommitMode::TwoPhase => (Timestamp::ZERO, Timestamp::ZERO),
    };
    TxnReply::Prewritten { min_commit_ts, one_pc_commit_ts }
}

impl Fresh<'_> {
    /// Builds the key's lock for a two-phase commit.
    fn lock(&self, request: &Prewrite) -> Lock {
        let held = self.held.as_ref().map(|held| &held.lock);
        let (kind, value, expires_at) = content(&self.mutation.op);
        Lock {
            kind,
            primary: request.primary.clone(),
            start_ts: request.start_ts,
            ttl_ms: held.map_or(0, |held| held.ttl_ms).max(request.lock_ttl_ms),
            short_value: value.filter(|value| value.len() <= SHORT_VALUE_BYTES).cloned(),
            expires_at,
            for_update_ts: self.for_update_ts(request.for_update_ts),
            txn_size: request.txn_size,
            min_commit_ts: held
                .map_or(Timestamp::ZERO, |held| held.min_commit_ts)
                .max(request.min_commit_ts)
                .max(self.floor),
            use_async_commit: false,
            secondaries: Vec::new(),
            rollbacks: self.rollbacks.clone(),
            generation: 0,
            locked_with_conflict: false,
            readers_wait_until: Timestamp::ZERO,
            is_shared: self.is_shared,
        }
    }

    /// Stores the value if it is too long to inline. Otherwise removes the old lock's long value.
    pub(super) fn store_value(&self, lock: &Lock, draft: &mut Draft) {
        let (_, value, _) = content(&self.mutation.op);
        match value {
            Some(value) if has_long_value(lock) => {
                draft.put_value(&self.place, lock.start_ts, value);
            }
            Some(_) | None => {
                if let Some(held) = &self.held {
                    draft.remove_value(&self.place, &held.lock);
                }
            }
        }
    }
}

/// Returns the lock kind, value and expiry time for `op`.
pub(super) fn content(op: &MutationOp) -> (LockKind, Option<&Bytes>, Option<UnixMillis>) {
    match op {
        MutationOp::Put { value, expires_at } | MutationOp::Insert { value, expires_at } => {
            (LockKind::Put, Some(value), *expires_at)
        }
        MutationOp::Delete => (LockKind::Delete, None, None),
        MutationOp::Lock | MutationOp::SharedLock | MutationOp::CheckNotExists => {
            (LockKind::Lock, None, None)
        }
        MutationOp::Formula(_) => unreachable!("invariant: `formulas` has replaced every formula"),
    }
}

pub(super) type BlockingLock = Box<LockInfo>;
