//! The messages that a TxnScheduler accepts: its core's inputs, and a few that the actor handles.
use super::core::{CommandId, Input, Task, Tenure};
use troupe_runtime::cell::Delivery::{self, Ask, Droppable, Must};
use troupe_runtime::cell::{Message, ReplyTo};
use troupe_runtime::trace::Current;
use troupe_types::request::{RegionResult, RegionTarget};
use troupe_types::txn::deadlock::LockWait;
use troupe_types::txn::{ClientHints, LockInfo, TxnCommand};
use troupe_types::{Key, KeyRange, Moment, RegionError, RegionId, Timestamp};

/// A command's reply slot and trace context.
#[derive(Debug)]
pub struct Waiter {
    /// Completed by the worker or Apply, or by the scheduler if it rejects the command.
    pub reply: ReplyTo<RegionResult>,
    /// The scheduler sets this when it receives the command.
    pub current: Current,
}

/// The message type of a TxnScheduler.
#[derive(Debug)]
pub enum SchedulerMessage {
    Core(Input<Waiter>),
    /// Worker → TxnScheduler: a command had no effect, because it must choose a commit timestamp and
    /// that is not yet allowed in `tenure`.
    Premature {
        id: CommandId,
        region: RegionId,
        tenure: Tenure,
    },
    /// RegionPeer, Apply → TxnScheduler: a command's outcome is unknown; see `flights.rs`.
    InDoubt(CommandId),
    /// Gateway → TxnScheduler: list a Region's in-memory locks, in key order. Idempotent.
    RememberedLocksQuery {
        /// `None` for all Regions, in which case the order is by Region.
        region: Option<RegionId>,
        range: KeyRange,
        /// Only locks with `start_ts <= max_ts` are returned.
        max_ts: Timestamp,
        limit: usize,
        reply: ReplyTo<Vec<LockInfo>>,
    },
    /// Gateway → TxnScheduler: list the lock waits on this Store. Idempotent.
    LockWaitsQuery {
        reply: ReplyTo<Vec<LockWait>>,
    },
    /// Gateway → TxnScheduler: fetch the tag of a request that is waiting for a lock. Idempotent.
    WaitTagQuery {
        waiter: Timestamp,
        key: Key,
        reply: ReplyTo<RegionResult>,
    },
}

impl SchedulerMessage {
    /// Creates the request to execute `command`, which is not started after `deadline`.
    #[must_use]
    pub fn submit(
        command: TxnCommand,
        target: RegionTarget,
        deadline: Moment,
        reply: ReplyTo<RegionResult>,
    ) -> Self {
        Self::submit_hinted(command, ClientHints::default(), target, deadline, reply)
    }

    /// Like [`Self::submit`], with a client's `hints`.
    #[must_use]
    pub fn submit_hinted(
        command: TxnCommand,
        hints: ClientHints,
        target: RegionTarget,
        deadline: Moment,
        reply: ReplyTo<RegionResult>,
    ) -> Self {
        let (command, waiter) = (Box::new(command), Waiter { reply, current: Current::default() });
        Self::Core(Input::Submit(Task {
            command,
            target,
            deadline,
            wait_until: None,
            last_wait: None,
            hints,
            waiter,
        }))
    }
}

impl Message for SchedulerMessage {
    fn label(&self) -> (&'static str, Delivery) {
        match self {
            Self::Core(Input::Submit(_)) => ("SubmitTxn", Ask),
            Self::Core(Input::Done(..)) => ("CommandExecuted", Must),
            Self::Core(Input::NoEffect(_)) => ("CommandExecuted", Must),
            Self::Core(Input::Blocked(..)) => ("CommandExecuted", Must),
            Self::Premature { .. } => ("CommandExecuted", Must),
            Self::InDoubt(_) => ("CommandExecuted", Must),
            Self::Core(Input::Led { .. }) => ("LeadChanged", Must),
            Self::Core(Input::LeadLost { .. }) => ("LeadChanged", Must),
            Self::Core(Input::Reopen(_)) => ("ReopenLockTable", Must),
            Self::Core(Input::Deadlock(_)) => ("DeadlockFound", Droppable),
            Self::RememberedLocksQuery { .. } => ("RememberedLocksQuery", Ask),
            Self::LockWaitsQuery { .. } => ("LockWaitsQuery", Ask),
            Self::WaitTagQuery { .. } => ("WaitTagQuery", Ask),
            Self::Core(Input::NotSynced { .. } | Input::TimestampAnswered { .. } | Input::Wake) => {
                unreachable!("only the actor itself produces this input")
            }
        }
    }

    fn bytes(&self) -> usize {
        match self {
            Self::Core(Input::Submit(task)) => task.command.approximate_bytes(),
            _ => 0,
        }
    }

    fn about(&self) -> &'static str {
        match self {
            Self::Core(Input::Submit(task)) => task.command.name(),
            _ => "",
        }
    }

    fn detail(&self) -> [u64; 2] {
        match self {
            Self::Core(Input::Submit(task)) => {
                [task.target.region.get(), task.command.start_ts().map_or(0, Timestamp::get)]
            }
            Self::Core(Input::Done(id, _)) => [*id, 0],
            Self::Core(Input::NoEffect(id)) => [*id, 1],
            Self::Premature { id, .. } => [*id, 2],
            Self::Core(Input::Blocked(id, ..)) => [*id, 3],
            Self::InDoubt(id) => [*id, 4],
            Self::Core(Input::Led { region, term }) => [region.id.get(), term.get()],
            Self::Core(Input::LeadLost { region, .. } | Input::Reopen(region)) => [region.get(), 0],
            _ => [0, 0],
        }
    }

    fn expire(self) {
        if let Self::Core(Input::Submit(task)) = self {
            task.waiter.reply.send(Err(RegionError::DeadlineExceeded));
        }
    }
}
