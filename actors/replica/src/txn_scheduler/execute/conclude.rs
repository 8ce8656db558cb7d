//! Ends an executed command: proposes its changes or confirms its reads, then reports to the scheduler
//! and replies.
use super::{Attempt, Executor, Job, LeaderSnapshot, Publication};
use crate::region_peer::PeerMessage;
use crate::store::serve::refused_by;
use crate::store::space::Room;
use crate::txn_scheduler::core::waiting::locked;
use crate::txn_scheduler::core::{CommandId, Effects, Input, LockRelease, Task, Tenure};
use crate::txn_scheduler::flights::{Flight, InDoubtCommand};
use crate::txn_scheduler::messages::SchedulerMessage::{Core, InDoubt};
use crate::txn_scheduler::messages::Waiter;
use std::sync::Arc;
use troupe_runtime::cell::ReplyTo;
use troupe_storage::txn::Executed;
use troupe_types::error::{NotReadyReason, UnknownReason};
use troupe_types::request::{RegionReply, RegionResult};
use troupe_types::txn::command::LockedKey;
use troupe_types::txn::{LockInfo, LockKind, TxnCommand, TxnError, TxnReply};
use troupe_types::{Key, RegionError, Timestamp, WriteCommand};

impl Executor {
    pub(super) fn conclude(self: &Arc<Self>, job: Job, attempt: Attempt) {
        let Job { id, task, memory, flight } = job;
        let Attempt { leader, mut executed, publication, built } = attempt;
        let mut result = match (executed.result.take(), executed.waits_for.take()) {
            (Some(result), _) => result,
            (None, Some(lock)) if task.command.lock_wait().is_some() => {
                drop(publication);
                self.scheduler.cast(Core(Input::Blocked(id, task, lock)));
                return;
            }
            (None, Some(lock)) => {
                return self.end(task.waiter, Core(Input::NoEffect(id)), locked(lock));
            }
            (None, None) => unreachable!("a command either finishes or waits"),
        };
        if let Ok(TxnReply::Turn { has_come, waited_for }) = &mut result {
            *has_come = memory.behind_on.is_none();
            *waited_for = memory.behind_on.or_else(|| Some(task.last_wait.as_ref()?.key.clone()));
        }
        if let Some((key, holder)) = conflict(&result) {
            self.env.observer.contention.add((self.store, self.env.now()), key, holder, None);
        }
        let effects = effects_of(&task, leader.tenure, &result, &mut executed);
        let answer = Ok(RegionReply::Txn(Box::new(result)));
        let completion = PendingCompletion {
            executor: self.clone(),
            id,
            waiter: task.waiter,
            effects,
            publication,
            _flight: flight,
        };
        if executed.changes.is_empty() && built.is_none() {
            completion.without_changes(leader, answer, task.deadline);
            return;
        }
        let uses_reserve = task.hints.may_use_reserve && self.space.room() != Room::Exhausted;
        let stores_values = task.command.stores_values() && !uses_reserve;
        if self.space.refuses(stores_values) {
            leader.handle.leave_full_disk();
            completion.without_effect(RegionError::DiskFull { store: self.store });
            return;
        }
        let command = match built {
            Some(command) => *command,
            None => WriteCommand::Txn { changes: executed.changes, stores_values },
        };
        let (epoch, term) = (task.target.epoch, Some(leader.tenure.term));
        let waiter = ReplyTo::calling(move |outcome| completion.on_outcome(outcome, answer));
        let proposal = PeerMessage::ProposeWrite { epoch, term, command, waiter };
        if let Err((refused, proposal)) = leader.handle.mailbox.tell_by(proposal, task.deadline) {
            proposal.reject(refused_by(refused, task.target.region));
        }
    }
}

/// An executed command that still has to report to the scheduler and reply to its caller.
struct PendingCompletion {
    executor: Arc<Executor>,
    id: CommandId,
    waiter: Waiter,
    effects: Box<Effects>,
    publication: Publication,
    _flight: Flight,
}

impl PendingCompletion {
    /// Completes the command. Its changes are in the engine, so its published locks are withdrawn.
    fn with_effect(self, answer: RegionResult) {
        drop(self.publication);
        self.executor.end(self.waiter, Core(Input::Done(self.id, self.effects)), answer);
    }

    fn without_effect(self, error: RegionError) {
        drop(self.publication);
        self.executor.end(self.waiter, Core(Input::NoEffect(self.id)), Err(error));
    }

    fn on_outcome(self, outcome: Option<RegionResult>, answer: RegionResult) {
        match outcome {
            Some(Ok(_)) => self.with_effect(answer),
            Some(Err(RegionError::OutcomeUnknown { why })) => self.in_doubt(why),
            Some(Err(error)) => self.without_effect(error),
            None => self.in_doubt(UnknownReason::ActorCrashed),
        }
    }

    fn in_doubt(self, why: UnknownReason) {
        let (region, term) = (self.effects.region, self.effects.tenure.term);
        let published = self.publication.keep();
        self.executor.flights.doubt(InDoubtCommand { id: self.id, region, term, published });
        let answer = Err(RegionError::OutcomeUnknown { why });
        self.executor.end(self.waiter, InDoubt(self.id), answer);
    }

    fn without_changes(
        self,
        leader: LeaderSnapshot,
        answer: RegionResult,
        deadline: troupe_types::Moment,
    ) {
        let LeaderSnapshot { handle, tenure, snapshot, is_confirmed } = leader;
        drop(snapshot);
        if is_confirmed {
            self.with_effect(answer);
            return;
        }
        let region = self.effects.region;
        let replica = handle.clone();
        let waiter = ReplyTo::calling(move |permit| match permit {
            Some(Ok(_)) => match self.executor.check_tenure(&replica, tenure) {
                Ok(()) => self.with_effect(answer),
                Err(error) => self.without_effect(error),
            },
            Some(Err(error)) => self.without_effect(error),
            None => {
                let why = NotReadyReason::Restarting;
                self.without_effect(RegionError::NotReady { region, why });
            }
        });
        let query = PeerMessage::ReadIndexQuery { deadline, waiter };
        if let Err((refused, query)) = handle.mailbox.tell_by(query, deadline) {
            query.reject(refused_by(refused, region));
        }
    }
}

/// Returns the key on which another transaction has turned a command away, and that transaction.
fn conflict(result: &Result<TxnReply, TxnError>) -> Option<(&Key, Timestamp)> {
    match result {
        Ok(TxnReply::Blocked(locks)) => locks.first().map(|lock| (&lock.key, lock.start_ts)),
        Err(TxnError::Locked(lock)) => Some((&lock.key, lock.start_ts)),
        Err(TxnError::WriteConflict { key, start_ts, conflict_start_ts, .. }) => {
            (start_ts != conflict_start_ts).then_some((key, *conflict_start_ts))
        }
        _ => None,
    }
}

fn effects_of(
    task: &Task<Waiter>,
    tenure: Tenure,
    result: &Result<TxnReply, TxnError>,
    executed: &mut Executed,
) -> Box<Effects> {
    Box::new(Effects {
        region: task.target.region,
        tenure,
        start_ts: task.command.start_ts().unwrap_or_default(),
        remembered: std::mem::take(&mut executed.remembered),
        forgotten: std::mem::take(&mut executed.forgotten),
        released: std::mem::take(&mut executed.released),
        locked: locks_taken(&task.command, result),
        given_up: given_up(&task.command, result),
        used_turn: match result {
            Ok(TxnReply::Prewritten { .. } | TxnReply::Evaluated { .. }) => task.hints.ticket(),
            _ => None,
        },
    })
}

/// Returns the exclusive locks acquired by a pessimistic lock command. After a shared lock, the next
/// waiter is woken as if the key were free.
pub(crate) fn locks_taken(
    command: &TxnCommand,
    result: &Result<TxnReply, TxnError>,
) -> Vec<LockInfo> {
    let (
        TxnCommand::PessimisticLock(lock) | TxnCommand::LockFirst { lock, .. },
        Ok(TxnReply::Locked(keys)),
    ) = (command, result)
    else {
        return Vec::new();
    };
    let taken: Vec<_> = lock.keys.iter().zip(keys).filter(|(_, got)| !got.skipped).collect();
    let first = taken.first().map(|((key, _), _)| key);
    let primary = Some(&lock.primary).filter(|primary| !primary.is_empty()).or(first);
    let info = |key: &Key, got: &LockedKey| LockInfo {
        key: key.clone(),
        primary: primary.cloned().unwrap_or_default(),
        start_ts: lock.start_ts,
        kind: LockKind::Pessimistic,
        ttl_ms: lock.lock_ttl_ms,
        txn_size: 0,
        for_update_ts: got.for_update_ts(lock.for_update_ts),
        min_commit_ts: lock.min_commit_ts,
        use_async_commit: false,
        secondaries: Vec::new(),
    };
    taken.into_iter().map(|((key, _), got)| info(key, got)).collect()
}

/// Returns the pessimistic locks that a rollback gave up, whether or not they existed.
fn given_up(command: &TxnCommand, result: &Result<TxnReply, TxnError>) -> LockRelease {
    match (command, result) {
        (TxnCommand::PessimisticRollback { keys, for_update_ts, .. }, Ok(_)) => {
            LockRelease { keys: keys.clone(), for_update_ts: *for_update_ts }
        }
        (TxnCommand::Rollback { keys, .. }, Ok(_)) => {
            LockRelease { keys: keys.clone(), for_update_ts: Timestamp::MAX }
        }
        _ => LockRelease::default(),
    }
}
