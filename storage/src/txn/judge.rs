//! Checks whether a prewrite may lock a key.
use super::TxnContext;
use super::account::{Depth, KeyHistory, TxnOutcome};
use super::draft::{EncodedKey, Held, Stop, may_share, next_ts};
use super::prewrite::{BlockingLock, Fresh};
use crate::mvcc::{Lock, Version};
use troupe_types::txn::error::ConflictReason;
use troupe_types::txn::{Assertion, LockKind, Mutation, MutationOp, PessimisticAction, TxnError};
use troupe_types::{Key, Timestamp, UnixMillis};

/// Checks keys on behalf of one transaction.
pub(super) struct Judge<'a> {
    pub(super) context: &'a TxnContext<'a>,
    pub(super) start_ts: Timestamp,
    /// 0 for an optimistic transaction.
    pub(super) for_update_ts: Timestamp,
    pub(super) primary: &'a Key,
    /// The flush generation, or 0 for a prewrite.
    pub(super) generation: u64,
}

/// The result of checking a key.
#[expect(
    clippy::large_enum_variant,
    reason = "nearly every key is fresh, so a box would only add work"
)]
pub(super) enum Verdict<'a> {
    /// The key should be locked.
    Fresh(Fresh<'a>),
    Checked,
    /// An earlier delivery of the request already locked the key.
    Repeated(Box<Lock>),
    /// Another transaction holds the lock.
    Blocked(BlockingLock),
    /// An assertion failed. Reported only if there is no other conflict.
    Failed(TxnError),
    Committed(Timestamp),
}

impl<'a> Judge<'a> {
    pub(super) fn key(
        &self,
        mutation: &'a Mutation,
        expected: Option<Timestamp>,
    ) -> Result<Verdict<'a>, Stop> {
        let (place, held) = self.context.open(&mutation.key, self.start_ts)?;
        let checks =
            mutation.pessimistic == PessimisticAction::Check && self.for_update_ts.get() > 0;
        let is_shared = self.is_shared(mutation, held.as_ref());
        if let Some(other) = place.blocker(held.as_ref(), self.start_ts, is_shared) {
            // Another transaction holds the key, so our pessimistic lock must have been lost.
            if checks {
                return Err(self.lost(&place));
            }
            return Ok(Verdict::Blocked(Box::new(other.info(mutation.key.clone()))));
        }
        match held {
            Some(held) if held.is_pessimistic() => {
                if expected.is_some_and(|ts| checks && ts != held.lock.for_update_ts) {
                    return Err(self.lost(&place));
                }
                self.unlocked(mutation, (place, Some(held)), checks)
            }
            Some(held) => self.own(mutation, (place, held)),
            None => self.unlocked(mutation, (place, None), false),
        }
    }

    fn is_shared(&self, mutation: &Mutation, held: Option<&Held>) -> bool {
        mutation.op == MutationOp::SharedLock && may_share(self.primary, held)
    }

    /// Checks a key that this transaction has already prewritten.
    fn own(
        &self,
        mutation: &'a Mutation,
        (place, held): (EncodedKey<'a>, Held),
    ) -> Result<Verdict<'a>, Stop> {
        if self.generation < held.lock.generation && self.generation > 0 {
            let (start_ts, generation) = (self.start_ts, self.generation);
            return Err(TxnError::GenerationPassed { start_ts, generation }.into());
        }
        if self.generation <= held.lock.generation {
            return Ok(Verdict::Repeated(Box::new(held.lock)));
        }
        let is_check = mutation.op == MutationOp::CheckNotExists;
        match held.lock.kind {
            LockKind::Put if mutation.op.requires_absence() => {
                Err(self.exists(&place, self.start_ts))
            }
            LockKind::Put | LockKind::Delete if is_check => Ok(Verdict::Checked),
            LockKind::Put | LockKind::Delete => Ok(self.fresh(mutation, (place, Some(held)), None)),
            LockKind::Lock | LockKind::Pessimistic => {
                self.unlocked(mutation, (place, Some(held)), true)
            }
        }
    }

    /// Checks a key that no other transaction has locked. `is_safe` means that there can have been
    /// no commit since this transaction read it.
    fn unlocked(
        &self,
        mutation: &'a Mutation,
        (place, held): (EncodedKey<'a>, Option<Held>),
        is_safe: bool,
    ) -> Result<Verdict<'a>, Stop> {
        let needs_value = mutation.op.requires_absence() || mutation.assertion != Assertion::None;
        let is_shared = self.is_shared(mutation, held.as_ref());
        let upgraded = held.as_ref().filter(|held| held.lock.is_shared && !is_shared);
        if is_safe && !needs_value && upgraded.is_none() {
            return Ok(self.fresh(mutation, (place, held), None));
        }
        let depth = if needs_value { Depth::Below } else { Depth::Start };
        let reader = self.context.reader();
        let mut history = KeyHistory::of(reader, &place.ordered, self.start_ts, depth)?;
        // A shared lock has not kept its sharers from committing, and an exclusive one conflicts with them.
        let has_missed =
            |held: &Held| history.newest.is_some_and(|(_, at)| at > held.lock.for_update_ts);
        if !is_safe || upgraded.is_some_and(has_missed) {
            if let TxnOutcome::Committed(commit_ts) = history.txn_outcome {
                return Ok(Verdict::Committed(commit_ts));
            }
            self.conflict((mutation, is_shared), &place, &history)?;
        }
        let after_newest = history.newest.map(|(_, commit_ts)| next_ts(commit_ts));
        let rollbacks = std::mem::take(&mut history.rollbacks);
        if needs_value {
            let newest = history.newest_change(reader, &place.ordered)?;
            let newest = newest.filter(|version| version.is_live(self.clock()));
            if let Some(verdict) = self.value(mutation, &place, newest)? {
                return Ok(verdict);
            }
        }
        Ok(self.fresh(mutation, (place, held), Some((after_newest, rollbacks))))
    }

    /// Returns the transaction's commit timestamp if any of the keys has its commit record. Fails
    /// if the transaction was rolled back.
    pub(super) fn committed_at(&self, mutations: &[Mutation]) -> Result<Option<Timestamp>, Stop> {
        let mut rolled_back = None;
        for Mutation { key, .. } in mutations {
            let place = EncodedKey::of(key);
            let reader = self.context.reader();
            match KeyHistory::of(reader, &place.ordered, self.start_ts, Depth::Start)?.txn_outcome {
                TxnOutcome::Committed(commit_ts) => return Ok(Some(commit_ts)),
                TxnOutcome::RolledBack => rolled_back = Some(key),
                TxnOutcome::Open => {}
            }
        }
        rolled_back.map_or(Ok(None), |key| Err(self.rolled_back(key)))
    }

    /// Fails if the transaction was rolled back, or another one committed since it read the key.
    fn conflict(
        &self,
        (mutation, is_shared): (&Mutation, bool),
        place: &EncodedKey<'_>,
        history: &KeyHistory,
    ) -> Result<(), Stop> {
        if history.txn_outcome == TxnOutcome::RolledBack && !planted!(RollbackUnprotected) {
            return Err(self.rolled_back(place.key));
        }
        let found = |newest, reason| self.conflict_with(newest, place.key, reason);
        let is_pessimistic = self.for_update_ts.get() > 0;
        match (mutation.pessimistic, history.conflict(is_shared)) {
            (PessimisticAction::Skip, _) if is_pessimistic => Ok(()),
            // The pessimistic lock was lost, so the key can be relocked only if it is unchanged.
            (PessimisticAction::Check, newest) if is_pessimistic => {
                let touched = newest.is_some() || history.at_start.is_some();
                if touched { Err(self.lost(place)) } else { Ok(()) }
            }
            (_, None) => Ok(()),
            (_, Some(newest)) if is_pessimistic => {
                Err(found(newest, ConflictReason::LazyUniquenessCheck))
            }
            (_, Some(newest)) => Err(found(newest, ConflictReason::Optimistic)),
        }
    }

    /// Checks the mutation's existence constraints against the current value.
    fn value(
        &self,
        mutation: &Mutation,
        place: &EncodedKey<'_>,
        newest: Option<Version>,
    ) -> Result<Option<Verdict<'a>>, Stop> {
        let existing_start_ts = newest.as_ref().map(|version| version.record.start_ts);
        if let (true, Some(start_ts)) = (mutation.op.requires_absence(), existing_start_ts) {
            return Err(self.exists(place, start_ts));
        }
        let exists = newest.is_some();
        let holds = match mutation.assertion {
            Assertion::None => true,
            Assertion::Exist => exists,
            Assertion::NotExist => !exists,
        };
        if !holds {
            return Ok(Some(Verdict::Failed(TxnError::AssertionFailed {
                start_ts: self.start_ts,
                key: place.key.clone(),
                exists,
                existing_start_ts: existing_start_ts.unwrap_or_default(),
                existing_commit_ts: newest.map_or(Timestamp::ZERO, |version| version.commit_ts),
            })));
        }
        Ok((mutation.op == MutationOp::CheckNotExists).then_some(Verdict::Checked))
    }

    /// Returns the time used for expiry checks: that of the transaction's latest read.
    fn clock(&self) -> UnixMillis {
        UnixMillis(self.start_ts.max(self.for_update_ts).physical_ms())
    }

    fn conflict_with(
        &self,
        (conflict_start_ts, conflict_commit_ts): (Timestamp, Timestamp),
        key: &Key,
        reason: ConflictReason,
    ) -> Stop {
        Stop::Rejected(TxnError::WriteConflict {
            start_ts: self.start_ts,
            conflict_start_ts,
            conflict_commit_ts,
            key: key.clone(),
            primary: self.primary.clone(),
            reason,
        })
    }

    fn rolled_back(&self, key: &Key) -> Stop {
        self.conflict_with((self.start_ts, self.start_ts), key, ConflictReason::SelfRolledBack)
    }

    fn lost(&self, place: &EncodedKey<'_>) -> Stop {
        let (start_ts, key) = (self.start_ts, place.key.clone());
        TxnError::PessimisticLockNotFound { start_ts, key }.into()
    }

    fn exists(&self, place: &EncodedKey<'_>, existing_start_ts: Timestamp) -> Stop {
        TxnError::AlreadyExists { key: place.key.clone(), existing_start_ts }.into()
    }

    /// Builds the verdict for a key to lock. `known` has the commit floor and the rollbacks from the
    /// key's records, if they were read.
    fn fresh(
        &self,
        mutation: &'a Mutation,
        (place, held): (EncodedKey<'a>, Option<Held>),
        known: Option<(Option<Timestamp>, Vec<Timestamp>)>,
    ) -> Verdict<'a> {
        let (floor, mut rollbacks) = known.unwrap_or_default();
        let is_shared = self.is_shared(mutation, held.as_ref());
        if is_shared {
            rollbacks.clear();
        } else if let Some(held) = &held {
            let noted = &held.lock.rollbacks;
            rollbacks.extend(
                noted.iter().filter(|ts| !rollbacks.contains(ts)).copied().collect::<Vec<_>>(),
            );
        }
        let floor = floor.unwrap_or_default();
        Verdict::Fresh(Fresh { place, mutation, held, floor, rollbacks, is_shared })
    }
}
