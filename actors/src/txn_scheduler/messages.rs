//! The messages that a TxnScheduler accepts.
use super::core::{CommandId, Effects, Task};
use crate::cell::{Delivery, Message, ReplyTo};
use crate::trace::Current;
use troupe_types::request::{RegionResult, RegionTarget};
use troupe_types::txn::deadlock::{LockWait, WaitEdge};
use troupe_types::txn::{LockInfo, TxnCommand};
use troupe_types::{KeyRange, Moment, Peer, RegionError, RegionId, Term, Timestamp};

/// A command's reply slot and trace context.
#[derive(Debug)]
pub struct Waiter {
    pub reply: ReplyTo<RegionResult>,
    pub current: Current,
}

/// Gateway, RegionPeer → TxnScheduler: execute a transaction command. All commands are idempotent. A
/// rejected or expired command has no effect.
#[derive(Debug)]
pub struct SubmitTxn {
    /// [`TxnCommand::ResolveLocks`] is split into other commands before submission.
    pub command: Box<TxnCommand>,
    /// The Region, and the epoch the command was routed with.
    pub target: RegionTarget,
    /// The command is not started after this time.
    pub deadline: Moment,
    /// Completed by the worker or Apply, or by the scheduler if it rejects the command.
    pub reply: ReplyTo<RegionResult>,
}

impl Message for SubmitTxn {
    const NAME: &'static str = "SubmitTxn";
    const DELIVERY: Delivery = Delivery::Ask;

    fn bytes(&self) -> usize {
        self.command.approximate_bytes()
    }

    fn about(&self) -> &'static str {
        self.command.name()
    }

    fn detail(&self) -> [u64; 2] {
        let start_ts = self.command.start_ts().map_or(0, troupe_types::Timestamp::get);
        [self.target.region.get(), start_ts]
    }

    fn expire(self) {
        self.reply.send(Err(RegionError::DeadlineExceeded));
    }
}

/// The outcome of executing a command. The executor replies to the caller unless it is `Blocked`.
#[derive(Debug)]
pub enum Report {
    /// The command took effect or had nothing to write.
    Done(Box<Effects>),
    /// The command finished with no effect.
    NoEffect,
    /// The command needs to choose a commit timestamp, which is not yet allowed in this term.
    NotSynced {
        region: RegionId,
        /// The leader's term.
        term: Term,
    },
    /// The command must wait for this lock.
    Blocked(Task<Waiter>, Box<LockInfo>),
    /// The outcome is unknown; see `flights.rs`.
    InDoubt,
}

/// Worker, Apply → TxnScheduler: a command was executed.
#[derive(Debug)]
pub struct CommandExecuted {
    pub id: CommandId,
    pub report: Report,
}

impl Message for CommandExecuted {
    const NAME: &'static str = "CommandExecuted";
    const DELIVERY: Delivery = Delivery::Must;

    fn detail(&self) -> [u64; 2] {
        let how = match &self.report {
            Report::Done(_) => 0,
            Report::NoEffect => 1,
            Report::NotSynced { .. } => 2,
            Report::Blocked(..) => 3,
            Report::InDoubt => 4,
        };
        [self.id, how]
    }
}

/// RegionPeer → TxnScheduler: the replica started or stopped serving as leader. If this is lost, the
/// scheduler detects the change when it needs to.
#[derive(Debug)]
pub struct LeadChanged {
    pub region: RegionId,
    /// The term in which the local replica serves as leader, or `None` if it does not.
    pub term: Option<Term>,
    /// The current leader, if known.
    pub leader: Option<Peer>,
}

impl Message for LeadChanged {
    const NAME: &'static str = "LeadChanged";
    const DELIVERY: Delivery = Delivery::Droppable;

    fn detail(&self) -> [u64; 2] {
        [self.region.get(), self.term.map_or(0, Term::get)]
    }
}

/// Deadlock detector → TxnScheduler: a wait would close a cycle. If this is lost, it is sent again
/// the next time the wait is reported.
#[derive(Debug)]
pub struct DeadlockFound {
    /// The wait, followed by the chain of waits from its holder back to the waiter.
    pub cycle: Vec<WaitEdge>,
}

impl Message for DeadlockFound {
    const NAME: &'static str = "DeadlockFound";
    const DELIVERY: Delivery = Delivery::Droppable;
}

/// Gateway → TxnScheduler: list a Region's in-memory locks. Idempotent.
#[derive(Debug)]
pub struct RememberedLocksQuery {
    pub region: RegionId,
    pub range: KeyRange,
    /// Only locks with `start_ts <= max_ts` are returned.
    pub max_ts: Timestamp,
    pub limit: usize,
    /// Receives the locks in key order.
    pub reply: ReplyTo<Vec<LockInfo>>,
}

impl Message for RememberedLocksQuery {
    const NAME: &'static str = "RememberedLocksQuery";
    const DELIVERY: Delivery = Delivery::Ask;
}

/// Gateway → TxnScheduler: list the lock waits on this Store. Idempotent.
#[derive(Debug)]
pub struct LockWaitsQuery {
    pub reply: ReplyTo<Vec<LockWait>>,
}

impl Message for LockWaitsQuery {
    const NAME: &'static str = "LockWaitsQuery";
    const DELIVERY: Delivery = Delivery::Ask;
}
