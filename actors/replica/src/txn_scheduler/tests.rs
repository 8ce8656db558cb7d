//! Scheduler tests: scripted tests of the pure parts, and tests against a complete Store.
mod commands;
mod concurrency;
mod max_ts;
mod memory;
mod range_changes;
mod riders;
mod spans;
mod store;
mod turns;
mod waits;

use super::core::{
    CommandId, Effects, Input, Load, LockRelease, MemoryView, Output, SchedulerCore,
    SchedulerOptions, Task, Tenure,
};
use std::time::Duration;
use troupe_storage::mvcc::Lock;
use troupe_types::key::txn_key;
use troupe_types::request::{RegionReply, RegionTarget};
use troupe_types::txn::deadlock::WaitChange;
use troupe_types::txn::{LockInfo, LockKind, PessimisticLock, TxnCommand, TxnError};
use troupe_types::{
    Key, KeyRange, Merge, Moment, Region, RegionEpoch, RegionError, RegionId, Term, Timestamp,
};

const REGION: RegionId = RegionId(7);
const TERM: Term = Term(6);
const TENURE: Tenure = Tenure { term: TERM, version: 1 };

fn key(name: &str) -> Key {
    txn_key(0, name.as_bytes())
}

fn keys(names: &[&str]) -> Vec<Key> {
    names.iter().map(|name| key(name)).collect()
}

fn ms(millis: u64) -> Moment {
    Moment(0).after(Duration::from_millis(millis))
}

fn lock_on(name: &str, start_ts: u64) -> LockInfo {
    LockInfo {
        key: key(name),
        primary: key(name),
        start_ts: Timestamp(start_ts),
        kind: LockKind::Put,
        ttl_ms: 3000,
        txn_size: 1,
        for_update_ts: Timestamp(0),
        min_commit_ts: Timestamp(0),
        use_async_commit: false,
        secondaries: Vec::new(),
    }
}

pub(crate) fn new_lock(kind: LockKind, start_ts: Timestamp, min_commit_ts: Timestamp) -> Lock {
    Lock {
        kind,
        primary: key("p"),
        start_ts,
        ttl_ms: 3000,
        short_value: None,
        expires_at: None,
        for_update_ts: Timestamp(0),
        txn_size: 1,
        min_commit_ts,
        use_async_commit: false,
        secondaries: Vec::new(),
        rollbacks: Vec::new(),
        generation: 0,
        locked_with_conflict: false,
        is_shared: false,
        readers_wait_until: Timestamp::ZERO,
    }
}

fn commit(names: &[&str], start_ts: u64) -> TxnCommand {
    let (start_ts, commit_ts) = (Timestamp(start_ts), Timestamp(start_ts + 1));
    TxnCommand::Commit { keys: keys(names), start_ts, commit_ts }
}

fn rollback(names: &[&str], start_ts: u64) -> TxnCommand {
    let (start_ts, for_update_ts) = (Timestamp(start_ts), Timestamp(start_ts));
    TxnCommand::PessimisticRollback { keys: keys(names), start_ts, for_update_ts }
}

fn lock(names: &[&str], start_ts: u64, wait_ms: Option<u64>) -> TxnCommand {
    TxnCommand::PessimisticLock(PessimisticLock {
        keys: keys(names).into_iter().map(|key| (key, false)).collect(),
        primary: key(names[0]),
        start_ts: Timestamp(start_ts),
        for_update_ts: Timestamp(start_ts),
        lock_ttl_ms: 3000,
        wait_ms,
        return_values: false,
        check_existence: false,
        lock_only_if_exists: false,
        allow_conflict: false,
        unchanged_since: None,
        min_commit_ts: Timestamp(0),
    })
}

fn target() -> RegionTarget {
    RegionTarget { region: REGION, epoch: RegionEpoch::INITIAL }
}

/// Announces that the Store leads the Region at `version`, with the keys below `end`.
fn led(term: Term, version: u64, end: &str) -> Input<&'static str> {
    let epoch = RegionEpoch { version, ..RegionEpoch::INITIAL };
    let range = KeyRange::new(KeyRange::txn_space().start, key(end));
    let region = Region { id: REGION, range, epoch, peers: Vec::new(), merge: Merge::None };
    Input::Led { region: Box::new(region), term }
}

/// Drives a scheduler core and records each output as a line of text.
struct Script {
    core: SchedulerCore<&'static str>,
    now: Moment,
    /// Running commands, by name.
    running: Vec<(&'static str, CommandId, Task<&'static str>)>,
    /// The memory view given to the most recently started command.
    memory: MemoryView,
    lines: Vec<String>,
}

impl Script {
    fn new() -> Self {
        Self::with(SchedulerOptions::default())
    }

    /// Creates a scheduler that leads the Region in [`TENURE`] and may choose commit timestamps.
    fn leading() -> Self {
        let mut script = Self::new();
        script.step(led(TERM, 1, "z"));
        script.step(Input::TimestampAnswered { is_raised: true });
        script.saw(&["ask PD"]);
        script
    }

    fn with(options: SchedulerOptions) -> Self {
        let core = SchedulerCore::new(options, 0);
        let (running, memory) = (Vec::new(), MemoryView::default());
        Self { core, now: ms(1), running, memory, lines: Vec::new() }
    }

    fn step(&mut self, input: Input<&'static str>) {
        let mut out = Vec::new();
        self.core.step(self.now, input, &mut out);
        for output in out {
            self.note(output);
        }
    }

    fn note(&mut self, output: Output<&'static str>) {
        let line = match output {
            Output::Run { id, task, memory } => {
                self.memory = memory;
                let line = format!("run {}", task.waiter);
                self.running.push((task.waiter, id, task));
                line
            }
            Output::Answer(who, answer) => format!("answer {who}: {}", short(&answer)),
            Output::Report(WaitChange::Waiting(edge)) => {
                format!("{} waits for {}", edge.waiter, edge.holder)
            }
            Output::Report(WaitChange::Ended { waiter, .. }) => format!("{waiter} waits no more"),
            Output::Parked(WaitChange::Waiting(edge)) => {
                format!("{} is behind {}", edge.waiter, edge.holder)
            }
            Output::Parked(WaitChange::Ended { .. }) => return,
            Output::AskTimestamp => "ask PD".to_owned(),
            Output::CheckLeads(regions) => format!("check {regions:?}"),
        };
        self.lines.push(line);
    }

    fn submit(&mut self, name: &'static str, command: TxnCommand) {
        self.submit_by(name, command, Moment::NEVER);
    }

    fn submit_by(&mut self, name: &'static str, command: TxnCommand, deadline: Moment) {
        let command = Box::new(command);
        let task = Task {
            command,
            target: target(),
            deadline,
            wait_until: None,
            last_wait: None,
            hints: Default::default(),
            waiter: name,
        };
        self.step(Input::Submit(task));
    }

    fn take(&mut self, name: &str) -> (CommandId, Task<&'static str>) {
        let at = self.running.iter().position(|(who, ..)| *who == name);
        let (_, id, task) = self.running.remove(at.expect("the command is running"));
        (id, task)
    }

    fn done(&mut self, name: &str, effects: Effects) {
        let (id, _) = self.take(name);
        self.step(Input::Done(id, Box::new(effects)));
    }

    fn no_effect(&mut self, name: &str) {
        let (id, _) = self.take(name);
        self.step(Input::NoEffect(id));
    }

    /// Blocks the command on `lock`, unless it already joined the lock's queue without running.
    fn blocked(&mut self, name: &str, lock: LockInfo) {
        let is_running = self.running.iter().any(|(who, ..)| *who == name);
        if !is_running && self.core.waits().holder(&lock.key) == Some(lock.start_ts) {
            return;
        }
        let (id, task) = self.take(name);
        self.step(Input::Blocked(id, task, Box::new(lock)));
    }

    fn wake_at(&mut self, now: Moment) {
        self.now = now;
        self.step(Input::Wake);
    }

    /// Asserts the outputs since the previous call.
    #[track_caller]
    fn saw(&mut self, expected: &[&str]) {
        assert_eq!(std::mem::take(&mut self.lines), expected);
    }
}

fn short(answer: &Result<RegionReply, RegionError>) -> String {
    match answer {
        Ok(RegionReply::Txn(result)) => match &**result {
            Ok(reply) => format!("{reply:?}"),
            Err(TxnError::Locked(lock)) => format!("locked by {}", lock.start_ts),
            Err(TxnError::Deadlock { cycle, .. }) => format!("deadlock of {}", cycle.len()),
            Err(error) => error.to_string(),
        },
        Ok(other) => format!("{other:?}"),
        Err(RegionError::ServerIsBusy { .. }) => "busy".to_owned(),
        Err(RegionError::DeadlineExceeded) => "too late".to_owned(),
        Err(RegionError::NotLeader { .. }) => "not the leader".to_owned(),
        Err(RegionError::EpochNotMatch { current, .. }) => {
            format!("now at {}", current.epoch.version)
        }
        Err(other) => other.to_string(),
    }
}

fn effects(start_ts: u64) -> Effects {
    Effects { region: REGION, tenure: TENURE, start_ts: Timestamp(start_ts), ..Effects::default() }
}

fn releasing(names: &[&str], start_ts: u64) -> Effects {
    Effects { released: keys(names), ..effects(start_ts) }
}

fn locking(names: &[&str], start_ts: u64) -> Effects {
    let locked = names.iter().map(|name| lock_on(name, start_ts)).collect();
    Effects { locked, ..effects(start_ts) }
}
