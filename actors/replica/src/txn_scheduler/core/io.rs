//! Inputs and outputs of the scheduler core. See `mod.rs` for an overview.
use std::collections::BTreeMap;
use troupe_storage::mvcc::Lock;
use troupe_types::request::{RegionResult, RegionTarget};
use troupe_types::txn::deadlock::{WaitChange, WaitEdge};
use troupe_types::txn::{ClientHints, LockInfo, TxnCommand};
use troupe_types::{Key, Moment, Peer, Region, RegionId, Term, Timestamp};

/// Identifies a command. Never reused on a Store while the node is running.
pub type CommandId = u64;

/// A period in which a leader serves one unchanging range. Later tenures compare greater.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Tenure {
    pub term: Term,
    /// The version in the Region's epoch.
    pub version: u64,
}

impl Tenure {
    /// Returns the tenure of a replica that leads `region` in `term`.
    #[must_use]
    pub fn of(region: &Region, term: Term) -> Self {
        Self { term, version: region.epoch.version }
    }
}

/// A command and the caller waiting for its result.
#[derive(Debug)]
pub struct Task<W> {
    /// [`TxnCommand::ResolveLocks`] is split into other commands before submission.
    pub command: Box<TxnCommand>,
    /// The Region, and the epoch the command was routed with.
    pub target: RegionTarget,
    /// The command is not started after this time.
    pub deadline: Moment,
    /// Deadline for lock waits, set once the command has waited.
    pub wait_until: Option<Moment>,
    /// The command's latest wait.
    pub last_wait: Option<Box<WaitEdge>>,
    pub hints: ClientHints,
    pub waiter: W,
}

/// The in-memory state visible to a command.
#[derive(Debug, Default)]
pub struct MemoryView {
    /// The term in which `locks` are valid.
    pub term: Term,
    /// In-memory pessimistic locks on the command's keys.
    pub locks: BTreeMap<Key, Lock>,
    /// Whether there is capacity for more in-memory locks.
    pub may_remember: bool,
    /// The term in which no more in-memory locks may be added.
    pub closed: Option<Term>,
    /// The tenure in which a commit timestamp may be chosen.
    pub synced: Option<Tenure>,
    /// For a request for a turn: a key on which an older claim is still ahead.
    pub behind_on: Option<Key>,
}

/// The effects of a finished command.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Effects {
    pub region: RegionId,
    /// The tenure in which the command ran.
    pub tenure: Tenure,
    pub start_ts: Timestamp,
    /// Pessimistic locks to hold in memory.
    pub remembered: Vec<(Key, Lock)>,
    /// Keys whose in-memory lock was removed.
    pub forgotten: Vec<Key>,
    /// Keys whose lock was released, whether in memory or in the engine.
    pub released: Vec<Key>,
    /// Locks acquired for a pessimistic transaction.
    pub locked: Vec<LockInfo>,
    /// Locks that the transaction gave up.
    pub given_up: LockRelease,
    /// The ticket whose turn a successful prewrite has used.
    pub used_turn: Option<Timestamp>,
}

/// Pessimistic locks that a transaction no longer needs, whether held or awaited.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LockRelease {
    pub keys: Vec<Key>,
    /// Requests with a later `for_update_ts` are unaffected.
    pub for_update_ts: Timestamp,
}

/// An input to the scheduler core.
#[derive(Debug)]
pub enum Input<W> {
    /// Gateway, RegionPeer → TxnScheduler: execute a transaction command. All commands are
    /// idempotent. A rejected or expired command has no effect.
    Submit(Task<W>),
    /// Worker, Apply → TxnScheduler: a command took effect or had nothing to write. The sender
    /// replies to the caller.
    Done(CommandId, Box<Effects>),
    /// Worker, Apply → TxnScheduler: a command had no effect and never will. The sender replies to
    /// the caller.
    NoEffect(CommandId),
    /// Worker → TxnScheduler: a command must wait for this lock and run again.
    Blocked(CommandId, Task<W>, Box<LockInfo>),
    /// Deadlock detector → TxnScheduler: the first of these waits closes a cycle. If this is lost,
    /// it is sent again the next time the wait is reported.
    Deadlock(Vec<WaitEdge>),
    /// RegionPeer → TxnScheduler: the replica serves as leader, in a new term or after a step of a
    /// split or merge. Sent for every step, before any command can see its result.
    Led { region: Box<Region>, term: Term },
    /// RegionPeer → TxnScheduler: the change that locks were replicated for is over, so new locks
    /// may stay in memory again.
    Reopen(RegionId),
    /// A command was rejected because commit timestamps cannot be chosen in this tenure yet.
    NotSynced { region: RegionId, tenure: Tenure },
    /// RegionPeer → TxnScheduler: the replica has lost its leadership, or is frozen for a merge.
    LeadLost {
        region: RegionId,
        /// The new leader, if known.
        leader: Option<Peer>,
    },
    /// The timestamp request finished: either `max_ts` was raised or the request failed.
    TimestampAnswered { is_raised: bool },
    /// The timer for [`super::SchedulerCore::next_wake`] fired.
    Wake,
}

/// An action requested by the scheduler core.
#[derive(Debug)]
pub enum Output<W> {
    /// Execute a command. Completes with [`Input::Done`], [`Input::NoEffect`] or [`Input::Blocked`].
    Run { id: CommandId, task: Task<W>, memory: MemoryView },
    /// Reply to the caller.
    Answer(W, RegionResult),
    /// Report this to the detector, which returns [`Input::Deadlock`] if it finds one.
    Report(WaitChange),
    /// Record this wait for a claim. The detector is not told, because such a wait ends by itself.
    Parked(WaitChange),
    /// Raise `max_ts` to a fresh timestamp from PD. Completes with [`Input::TimestampAnswered`].
    AskTimestamp,
    /// Deliver [`Input::LeadLost`] for each of these Regions that this Store no longer leads.
    CheckLeads(Vec<RegionId>),
}
