//! The pure state machine of a Store's transaction scheduler.
//!
//! ```text
//!  Submit ──► latches ──► Run ──► (worker, proposal) ──► Done ──► wake the next command in the
//!                          ▲                        ├──► NoEffect  latch and lock-wait queues
//!                          │                        └──► Blocked ──► lock-wait queue ─┐
//!                          └───────── released, or not taken by the previous waiter ◄─┘
//! ```
//! A request for a lock that already has waiters joins their queue without running.
//!
//! | file | subject |
//! |---|---|
//! | `mod.rs` | in-flight commands, admission, deadlines |
//! | `io.rs` | [`Input`] and [`Output`] |
//! | `latches.rs`, `spans.rs` | ordering of commands that share keys or ranges |
//! | `waits.rs`, `waiting.rs` | lock-wait queues; wake-ups, timeouts, deadlocks |
//! | `claims.rs`, `turns.rs` | turns on busy keys, oldest first |
//! | `memory_locks.rs` | pessimistic locks that are not replicated |
//! | `max_ts.rs` | the tenures in which a commit timestamp may be chosen |
//! | `riders.rs` | background commits that wait to share a Raft entry |
//! | `tenures.rs` | what elections, splits and merges change |
//!
//! `W` is an opaque handle to the caller. It is passed to the executor along with the command.
mod claims;
mod io;
pub mod latches;
pub mod max_ts;
pub mod memory_locks;
mod riders;
mod spans;
mod tenures;
mod turns;
pub mod waiting;
pub mod waits;

pub use io::{CommandId, Effects, Input, LockRelease, MemoryView, Output, Task, Tenure};

use claims::Claims;
use latches::{Latches, Slots, slots_of, slots_of_command};
use max_ts::MaxTsSync;
use memory_locks::MemoryLocks;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;
use tenures::LedRegion;
use troupe_types::error::BusyReason;
use troupe_types::request::RegionResult;
use troupe_types::txn::TxnCommand;
use troupe_types::{Key, Moment, RegionError, RegionId, Timestamp};
use waits::{SeenLock, WaitQueues};

/// The scheduler's limits and intervals.
#[derive(Clone, Copy, Debug)]
pub struct SchedulerOptions {
    /// Maximum number of in-flight commands. Lock waiters do not count, so they cannot crowd out the
    /// commands that would release their locks.
    pub commands: usize,
    /// Maximum total size of in-flight commands.
    pub bytes: usize,
    /// Maximum number of lock waiters; any more fail immediately with the blocking lock. Kept below
    /// the limit on concurrent forwarded requests, again so that locks can always be released.
    pub waits: usize,
    /// Maximum total size of lock waiters. Each may use only a small fraction of the remainder, so a
    /// few large commands cannot exclude all others.
    pub wait_bytes: usize,
    /// Maximum size of in-memory pessimistic locks per Region.
    pub region_lock_bytes: usize,
    /// Maximum size of in-memory pessimistic locks across all Regions.
    pub store_lock_bytes: usize,
    /// Interval at which waits are re-sent to the deadlock detector, which expires a wait after
    /// several missed reports.
    pub resend_interval: Duration,
    /// How long a background commit may wait for its Region's next write. Zero turns that off.
    pub commit_wait: Duration,
}

impl Default for SchedulerOptions {
    fn default() -> Self {
        Self {
            commands: 16_384,
            bytes: 100 << 20,
            waits: 2_048,
            wait_bytes: 32 << 20,
            region_lock_bytes: 512 << 10,
            store_lock_bytes: 100 << 20,
            resend_interval: Duration::from_secs(1),
            commit_wait: Duration::from_millis(20),
        }
    }
}

/// How much of the limits that all shards share is in use; see [`SchedulerOptions`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Load {
    pub(super) bytes: usize,
    pub(super) waits: usize,
    pub(super) wait_bytes: usize,
}

/// A command's state in the latch queues.
#[derive(Debug)]
enum Stage<W> {
    /// Waiting for its latches, or as a rider.
    Queued(Task<W>),
    /// Executing, or waiting for its proposal.
    Running,
}

impl<W> Task<W> {
    fn start_ts(&self) -> Timestamp {
        self.command.start_ts().unwrap_or_default()
    }
}

#[derive(Debug)]
struct Entry<W> {
    region: RegionId,
    slots: Slots,
    /// Number of slots in which the command is not yet at the front.
    behind: usize,
    bytes: usize,
    stage: Stage<W>,
    /// The key whose lock-wait queue the command was woken from.
    woken_on: Option<Key>,
    /// Whether its client asks for the same exclusive locks again after a wait.
    may_return: bool,
    /// The ticket of the claim that a woken lock request holds until it has run.
    claim: Option<Timestamp>,
}

impl<W> Entry<W> {
    fn is_running_in(&self, region: RegionId) -> bool {
        self.region == region && matches!(self.stage, Stage::Running)
    }
}

/// Decides when each command runs, waits or is rejected.
#[derive(Debug)]
pub struct SchedulerCore<W> {
    options: SchedulerOptions,
    now: Moment,
    last_id: CommandId,
    entries: BTreeMap<CommandId, Entry<W>>,
    latches: Latches,
    spans: spans::Spans,
    riders: riders::Riders,
    /// Commands that hold all their latches but have not been started.
    ready: VecDeque<CommandId>,
    /// Deadlines of the commands waiting for latches.
    deadlines: BTreeSet<(Moment, CommandId)>,
    waits: WaitQueues<W>,
    claims: Claims<W>,
    /// Commands that were woken from a wait and have not run again yet, by transaction.
    woken: BTreeSet<(Timestamp, CommandId)>,
    resend_at: Option<Moment>,
    memory: MemoryLocks,
    max_ts: MaxTsSync,
    led: BTreeMap<RegionId, LedRegion>,
    /// Total size of the commands in `entries`.
    bytes: usize,
    /// The load of the Store's other shards.
    elsewhere: Load,
}

impl<W> SchedulerCore<W> {
    /// Creates an idle scheduler whose command ids start after `first_id`.
    #[must_use]
    pub fn new(options: SchedulerOptions, first_id: CommandId) -> Self {
        Self {
            options,
            now: Moment(0),
            last_id: first_id,
            entries: BTreeMap::new(),
            latches: Latches::default(),
            spans: spans::Spans::default(),
            riders: riders::Riders::default(),
            ready: VecDeque::new(),
            woken: BTreeSet::new(),
            deadlines: BTreeSet::new(),
            waits: WaitQueues::default(),
            claims: Claims::default(),
            resend_at: None,
            memory: MemoryLocks::new(options.region_lock_bytes, options.store_lock_bytes),
            max_ts: MaxTsSync::default(),
            led: BTreeMap::new(),
            bytes: 0,
            elsewhere: Load::default(),
        }
    }

    /// Handles one input.
    pub fn step(&mut self, now: Moment, input: Input<W>, out: &mut Vec<Output<W>>) {
        assert!(now >= self.now, "the monotonic clock went backwards");
        self.now = now;
        match input {
            Input::Submit(task) => self.on_submit(task, out),
            Input::Done(id, effects) => self.on_done(id, *effects, out),
            Input::NoEffect(id) => self.on_no_effect(id, out),
            Input::Blocked(id, task, lock) => {
                self.on_blocked(id, task, SeenLock { lock, at: now }, out);
            }
            Input::Deadlock(cycle) => self.on_deadlock(&cycle, out),
            Input::Led { region, term } => self.on_led(*region, term, out),
            Input::Reopen(region) => self.memory.reopen(region),
            Input::NotSynced { region, tenure } => self.max_ts.on_led(region, tenure),
            Input::LeadLost { region, leader } => self.on_lead_lost(region, leader, out),
            Input::TimestampAnswered { is_raised } => self.max_ts.on_answer(now, is_raised),
            Input::Wake => self.on_wake(out),
        }
        self.start_ready(out);
        if self.max_ts.begin(now) {
            out.push(Output::AskTimestamp);
        }
    }

    /// Returns when the next [`Input::Wake`] is due.
    #[must_use]
    pub fn next_wake(&self) -> Option<Moment> {
        let deadline = self.deadlines.first().map(|(at, _)| *at);
        let all = [deadline, self.waits.next_end(), self.resend_at, self.max_ts.retry_at()];
        all.into_iter().flatten().chain(self.riders.next_due()).chain(self.claims.next_end()).min()
    }

    /// Returns the number of in-flight commands, excluding lock waiters.
    #[cfg(test)]
    #[must_use]
    pub fn running(&self) -> usize {
        self.entries.len()
    }

    pub(super) fn load(&self) -> Load {
        let waits = self.waits.len() + self.claims.parked_count();
        Load { bytes: self.bytes, waits, wait_bytes: self.waits.bytes() + self.claims.bytes() }
    }

    /// Counts `load` against the limits from now on. Admitted commands keep their places.
    pub(super) fn set_load_elsewhere(&mut self, load: Load) {
        self.elsewhere = load;
    }

    /// Returns the in-memory pessimistic locks.
    #[must_use]
    pub fn remembered(&self) -> &MemoryLocks {
        &self.memory
    }

    /// Returns the lock-wait queues.
    #[must_use]
    pub fn waits(&self) -> &WaitQueues<W> {
        &self.waits
    }

    fn on_submit(&mut self, mut task: Task<W>, out: &mut Vec<Output<W>>) {
        if let TxnCommand::PersistLocks { term } = *task.command {
            self.memory.close(task.target.region, term);
        }
        let bytes = task.command.approximate_bytes();
        let (held, used) = (self.entries.len(), self.bytes + self.elsewhere.bytes);
        // Bulk loads must leave room for other clients.
        let limit = self.options.bytes / if task.command.span().is_some() { 2 } else { 1 };
        // An empty scheduler accepts a command of any size.
        let is_full = held >= self.options.commands || used + bytes > limit;
        if is_full && (held > 0 || used > 0) {
            let what = BusyReason::TxnScheduler;
            let busy = RegionError::ServerIsBusy { what, backoff_ms: 10 };
            out.push(Output::Answer(task.waiter, Err(busy)));
            return;
        }
        self.claim_turn(&mut task, false, out);
        self.last_id += 1;
        self.enqueue(self.last_id, task, None);
    }

    fn enqueue(&mut self, id: CommandId, task: Task<W>, woken_on: Option<Key>) {
        let region = task.target.region;
        let mut slots = match *task.command {
            TxnCommand::PersistLocks { .. } => self.slots_of_memory_locks(region),
            _ => slots_of_command(id, region, task.command.keys()),
        };
        if !self.spans.ranges.is_empty() || task.command.span().is_some() {
            slots.extend(self.latch_spans(id, &task));
        }
        let behind = self.latches.enter(id, &slots);
        let bytes = task.command.approximate_bytes();
        if behind > 0 {
            self.deadlines.insert((task.deadline, id));
            self.hurry_riders(region);
        } else if !self.try_ride(id, &task) {
            self.ready.push_back(id);
        }
        if woken_on.is_some() {
            self.woken.insert((task.start_ts(), id));
        }
        self.bytes += bytes;
        let may_return = task.hints.restarts_after_wait
            && matches!(*task.command, TxnCommand::PessimisticLock(_));
        let entry = Entry {
            region,
            slots,
            behind,
            bytes,
            stage: Stage::Queued(task),
            woken_on,
            may_return,
            claim: None,
        };
        self.entries.insert(id, entry);
    }

    /// Removes a command from the indexes of queued commands.
    fn dequeue(&mut self, id: CommandId, task: &Task<W>) {
        self.deadlines.remove(&(task.deadline, id));
        self.woken.remove(&(task.start_ts(), id));
    }

    /// Returns the slots of all in-memory locks in `region`, including any that its running commands
    /// may still add.
    fn slots_of_memory_locks(&self, region: RegionId) -> Slots {
        let mut slots = slots_of(self.memory.keys(region));
        let running = self.entries.values().filter(|entry| entry.is_running_in(region));
        slots.extend(running.flat_map(|entry| &entry.slots));
        slots.sort_unstable();
        slots.dedup();
        slots
    }

    fn start_ready(&mut self, out: &mut Vec<Output<W>>) {
        while let Some(id) = self.ready.pop_front() {
            let Some(entry) = self.entries.get_mut(&id) else { continue };
            let has_its_turn = entry.woken_on.is_some();
            match std::mem::replace(&mut entry.stage, Stage::Running) {
                Stage::Queued(mut task) => {
                    assert!(entry.behind == 0, "a command cannot run without holding its latches");
                    self.dequeue(id, &task);
                    self.claim_turn(&mut task, true, out);
                    let mut ahead = self.claim_ahead(&task);
                    // Only the first in line for a turn waits in the lock's queue.
                    let skips_queue = has_its_turn || (ahead.is_some() && task.asks_for_turn());
                    let in_the_way =
                        if skips_queue { None } else { self.known_blocking_lock(&task) };
                    if task.deadline <= self.now {
                        out.push(Output::Answer(task.waiter, Err(RegionError::DeadlineExceeded)));
                        self.on_no_effect(id, out);
                    } else if let Some(held_by) = in_the_way {
                        self.on_blocked(id, task, held_by, out);
                    } else if let Some(ahead) = ahead.take_if(|_| self.may_park(&task)) {
                        self.park(id, task, ahead, out);
                    } else {
                        let behind_on = ahead.map(|ahead| ahead.edge.key);
                        let memory = MemoryView { behind_on, ..self.memory_view(&task) };
                        self.pick_up_riders(&task);
                        out.push(Output::Run { id, task, memory });
                    }
                }
                Stage::Running => unreachable!("a command runs once"),
            }
        }
    }

    fn memory_view(&self, task: &Task<W>) -> MemoryView {
        let region = task.target.region;
        let (term, locks) = match *task.command {
            TxnCommand::PersistLocks { term } => (term, self.memory.all(region, term)),
            TxnCommand::Ingest(ref piece) => self
                .memory
                .view(region, self.memory.keys(region).filter(|key| piece.span.contains(key))),
            _ => self.memory.view(region, task.command.keys()),
        };
        let may_remember = self.memory.has_room(region);
        let (closed, synced) = (self.memory.closed(region), self.max_ts.synced(region));
        MemoryView { term, locks, may_remember, closed, synced, behind_on: None }
    }

    /// Removes a command and releases its latches.
    fn leave(&mut self, id: CommandId) -> Entry<W> {
        let entry = self.entries.remove(&id).expect("invariant: a command ends once");
        let (entries, ready) = (&mut self.entries, &mut self.ready);
        self.latches.leave(id, &entry.slots, |next| {
            let next_entry = entries.get_mut(&next).expect("invariant: queued ids have entries");
            next_entry.behind -= 1;
            if next_entry.behind == 0 {
                ready.push_back(next);
            }
        });
        self.bytes -= entry.bytes;
        self.spans.ranges.remove(&id);
        entry
    }

    /// Like [`Self::leave`], and also ends the claim of a woken lock request.
    fn finish(&mut self, id: CommandId, out: &mut Vec<Output<W>>) -> Entry<W> {
        let entry = self.leave(id);
        if let Some(ticket) = entry.claim {
            self.end_claim((entry.region, ticket), out);
        }
        entry
    }

    fn on_done(&mut self, id: CommandId, effects: Effects, out: &mut Vec<Output<W>>) {
        let Effects {
            region,
            tenure,
            start_ts,
            mut remembered,
            forgotten,
            released,
            locked,
            given_up,
            used_turn,
        } = effects;
        // The range may have changed while the command was running.
        let led = self.led.get(&region);
        remembered.retain(|(key, _)| led.is_some_and(|led| led.has_held(key, tenure)));
        self.memory.remember(region, tenure.term, remembered);
        self.memory.forget(region, tenure.term, &forgotten);
        let entry = self.finish(id, out);
        self.end_requests(start_ts, &given_up, out);
        if let Some(ticket) = used_turn.or((!given_up.keys.is_empty()).then_some(start_ts)) {
            self.end_claim((region, ticket), out);
        }
        if self.waits.is_empty() {
            return;
        }
        let is_locked = |key: &Key| locked.iter().any(|lock| lock.key == *key);
        let is_free = |key: &Key| !is_locked(key) && !released.contains(key);
        let still_free = entry.woken_on.filter(is_free);
        for lock in locked {
            self.on_lock_acquired(lock, out);
        }
        for key in &released {
            self.wake_oldest(key, out);
        }
        if let Some(key) = still_free {
            self.pass_turn(&key, entry.may_return, out);
        }
    }

    /// Finishes a command that changed nothing. If it was woken for a lock, wakes the next waiter.
    fn on_no_effect(&mut self, id: CommandId, out: &mut Vec<Output<W>>) {
        let entry = self.finish(id, out);
        if let Some(key) = entry.woken_on {
            self.pass_turn(&key, entry.may_return, out);
        }
    }

    fn on_wake(&mut self, out: &mut Vec<Output<W>>) {
        while let Some((at, id)) = self.deadlines.first().copied().filter(|(at, _)| *at <= self.now)
        {
            self.deadlines.remove(&(at, id));
            self.answer_queued(id, Err(RegionError::DeadlineExceeded), out);
        }
        self.start_due_riders();
        self.end_overdue_waits(out);
        self.end_overdue_turns(out);
        self.resend_waits(out);
    }

    /// Removes a command that is waiting for latches, and replies to it.
    fn answer_queued(&mut self, id: CommandId, answer: RegionResult, out: &mut Vec<Output<W>>) {
        let entry = self.finish(id, out);
        let Stage::Queued(task) = entry.stage else { unreachable!("the command has not started") };
        self.dequeue(id, &task);
        out.push(Output::Answer(task.waiter, answer));
        if let Some(key) = entry.woken_on {
            self.wake_oldest(&key, out);
        }
    }
}
