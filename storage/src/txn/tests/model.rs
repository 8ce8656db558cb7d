//! Checks random commands and reads on a few keys against a map-based model. Runs 30,000 steps by
//! default; for more, use `MVCC_STEPS=1000000 cargo test --workspace --lib -- like_the_model`.
use super::*;
use bytes::Bytes;
use troupe_types::txn::{ReadView, TxnRow, TxnValue};
use troupe_types::{KeyRange, ReadCommand, ReadReply, UnixMillis};

const KEYS: [&str; 4] = ["a", "b", "bb", "longer than a group"];

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum OpKind {
    Put,
    Delete,
    Lock,
    Pessimistic,
}

#[derive(Clone, Debug)]
struct ModelLock {
    start: u64,
    kind: OpKind,
    value: Bytes,
    /// The earliest allowed commit timestamp.
    least: u64,
    /// Reads below this timestamp ignore the lock.
    min_commit: u64,
    is_async: bool,
    for_update: u64,
}

/// The model of one key. `commits` maps a commit timestamp to (start timestamp, kind, value).
#[derive(Clone, Debug, Default)]
struct ModelKey {
    lock: Option<ModelLock>,
    commits: BTreeMap<u64, (u64, OpKind, Bytes)>,
    rolled_back: std::collections::BTreeSet<u64>,
}

#[derive(Clone, PartialEq, Eq, Debug)]
enum Answer {
    Done,
    Prewritten(u64, u64),
    Blocked,
    Conflict,
    RolledBack,
    Committed,
    NotFound,
    TooEarly,
    Lost,
}

fn answer(result: &TxnResult) -> Answer {
    match result {
        Ok(TxnReply::Prewritten { min_commit_ts, one_pc_commit_ts }) => {
            Answer::Prewritten(min_commit_ts.get(), one_pc_commit_ts.get())
        }
        Ok(TxnReply::Blocked(_)) | Err(TxnError::Locked(_)) => Answer::Blocked,
        Ok(TxnReply::Done | TxnReply::Locked(_)) => Answer::Done,
        Err(TxnError::RolledBack { .. })
        | Err(TxnError::WriteConflict { reason: ConflictReason::SelfRolledBack, .. }) => {
            Answer::RolledBack
        }
        Err(TxnError::WriteConflict { .. }) => Answer::Conflict,
        Err(TxnError::Committed { .. }) => Answer::Committed,
        Err(TxnError::LockNotFound { .. }) => Answer::NotFound,
        Err(TxnError::CommitTsExpired { .. }) => Answer::TooEarly,
        Err(TxnError::PessimisticLockNotFound { .. }) => Answer::Lost,
        other => panic!("{other:?}"),
    }
}

impl ModelKey {
    fn committed(&self, start: u64) -> Option<u64> {
        self.commits.iter().find(|(_, (by, _, _))| *by == start).map(|(at, _)| *at)
    }

    fn newest_after(&self, ts: u64) -> bool {
        self.commits.keys().next_back().is_some_and(|at| *at > ts)
    }

    fn prewrite(&mut self, start: u64, kind: (OpKind, Bytes), mode: u64, max_ts: u64) -> Answer {
        let own = self.lock.as_ref().filter(|lock| lock.start == start);
        if let Some(lock) = own.filter(|lock| lock.kind != OpKind::Pessimistic) {
            let known = mode == 1 && lock.is_async;
            return Answer::Prewritten(if known { lock.min_commit } else { 0 }, 0);
        }
        if let Some(at) = self.committed(start) {
            return Answer::Prewritten(
                if mode == 1 { at } else { 0 },
                if mode == 2 { at } else { 0 },
            );
        }
        if self.rolled_back.contains(&start) {
            return Answer::RolledBack;
        }
        if self.lock.is_some() && own.is_none() {
            return Answer::Blocked;
        }
        if self.newest_after(start) {
            return Answer::Conflict;
        }
        let held = self.lock.as_ref().map_or(0, |lock| lock.for_update);
        let at = (max_ts + 1).max(start + 1).max(held + 1);
        if mode == 2 {
            self.lock = None;
            self.commits.insert(at, (start, kind.0, kind.1));
            return Answer::Prewritten(0, at);
        }
        let min_commit = if mode == 1 { at } else { 0 };
        self.lock = Some(ModelLock {
            start,
            kind: kind.0,
            value: kind.1,
            least: min_commit.max(start + 1).max(held + 1),
            min_commit,
            is_async: mode == 1,
            for_update: held,
        });
        Answer::Prewritten(min_commit, 0)
    }

    fn commit(&mut self, start: u64, at: u64) -> Answer {
        match self.lock.take_if(|lock| lock.start == start && lock.kind != OpKind::Pessimistic) {
            Some(lock) if at < lock.least => {
                self.lock = Some(lock);
                Answer::TooEarly
            }
            Some(lock) => {
                self.commits.insert(at, (start, lock.kind, lock.value));
                Answer::Done
            }
            None if self.committed(start) == Some(at) => Answer::Done,
            None if self.committed(start).is_some() => Answer::Committed,
            None => Answer::NotFound,
        }
    }

    fn rollback(&mut self, start: u64) -> Answer {
        if self.committed(start).is_some() {
            return Answer::Committed;
        }
        self.lock.take_if(|lock| lock.start == start);
        self.rolled_back.insert(start);
        Answer::Done
    }

    fn lock(&mut self, start: u64, for_update: u64) -> Answer {
        match &self.lock {
            Some(lock) if lock.start != start => return Answer::Blocked,
            Some(lock) if lock.kind != OpKind::Pessimistic => return Answer::Lost,
            Some(_) | None => {}
        }
        if self.committed(start).is_some() {
            return Answer::Committed;
        }
        if self.rolled_back.contains(&start) {
            return Answer::RolledBack;
        }
        // Commits up to the start timestamp never conflict.
        if self.newest_after(for_update.max(start)) {
            return Answer::Conflict;
        }
        let for_update = self.lock.as_ref().map_or(0, |lock| lock.for_update).max(for_update);
        self.lock = Some(ModelLock {
            start,
            kind: OpKind::Pessimistic,
            value: Bytes::new(),
            least: 0,
            min_commit: 0,
            is_async: false,
            for_update,
        });
        Answer::Done
    }

    /// Returns the commit timestamp and value, or the start timestamp of the blocking lock.
    fn read(&self, ts: u64) -> Result<Option<(u64, Bytes)>, u64> {
        if let Some(lock) = &self.lock {
            let changes = matches!(lock.kind, OpKind::Put | OpKind::Delete);
            let passed = ts != u64::MAX && lock.min_commit > ts;
            if changes && lock.start <= ts && !passed {
                return Err(lock.start);
            }
        }
        let changes = |kind: &OpKind| matches!(kind, OpKind::Put | OpKind::Delete);
        let newest = self.commits.range(..=ts).rev().find(|(_, (_, kind, _))| changes(kind));
        Ok(newest
            .filter(|(_, (_, kind, _))| *kind == OpKind::Put)
            .map(|(at, (_, _, value))| (*at, value.clone())))
    }
}

/// A small deterministic generator (xorshift), so that failures are reproducible.
pub(super) struct Dice(pub(super) u64);

impl Dice {
    pub(super) fn below(&mut self, sides: u64) -> u64 {
        self.0 ^= self.0 << 13;
        self.0 ^= self.0 >> 7;
        self.0 ^= self.0 << 17;
        self.0 % sides
    }
}

fn view(ts: u64) -> ReadView {
    ReadView::at(Timestamp(ts))
}

fn read(world: &World, command: &ReadCommand) -> ReadReply {
    crate::read::read(&*world.engine.snapshot(), command, UnixMillis(0)).unwrap()
}

fn compare_gets(world: &World, model: &BTreeMap<Key, ModelKey>, ts: u64) {
    let keys: Vec<Key> = model.keys().cloned().collect();
    let command =
        ReadCommand::TxnGet { keys, view: view(ts), keys_only: false, max_bytes: u64::MAX };
    let ReadReply::TxnValues(found) = read(world, &command) else { panic!("no values") };
    for (found, (key, expected)) in found.into_iter().zip(model) {
        let found = match found {
            TxnValue::Row(row) => Ok(row.map(|row| (row.commit_ts.get(), row.value))),
            TxnValue::Locked(lock) => Err(lock.start_ts.get()),
        };
        assert_eq!(found, expected.read(ts), "{key:?} at {ts}: {expected:?}");
    }
}

/// Checks that a paginated scan returns the model's rows up to the first blocking lock.
fn compare_scan(world: &World, model: &BTreeMap<Key, ModelKey>, ts: u64, reverse: bool) {
    let (mut expected, mut blocked) = (Vec::new(), None);
    let mut keys: Vec<_> = model.iter().collect();
    if reverse {
        keys.reverse();
    }
    for (key, model) in keys {
        match model.read(ts) {
            Ok(Some((at, value))) => expected.push((key.clone(), at, value)),
            Ok(None) => {}
            Err(_) => {
                blocked = Some(key.clone());
                break;
            }
        }
    }
    let (mut rows, mut left, mut at) = (Vec::<TxnRow>::new(), Some(KeyRange::txn_space()), None);
    while let Some(range) = left.filter(|_| at.is_none()) {
        let command = ReadCommand::TxnScan {
            range,
            view: view(ts),
            limit: 1 + (ts % 3) as u32,
            max_bytes: u64::MAX,
            reverse,
            keys_only: false,
        };
        let ReadReply::TxnRows { rows: page, rest, lock } = read(world, &command) else {
            panic!("no rows")
        };
        rows.extend(page);
        (left, at) = (rest, lock.map(|lock| lock.key));
    }
    let rows: Vec<_> =
        rows.into_iter().map(|row| (row.key, row.commit_ts.get(), row.value)).collect();
    assert_eq!((rows, at), (expected, blocked), "at {ts}, reverse {reverse}");
}

fn step(world: &mut World, model: &mut BTreeMap<Key, ModelKey>, dice: &mut Dice, now: u64) {
    let k = key(KEYS[dice.below(KEYS.len() as u64) as usize]);
    let start = now.saturating_sub(dice.below(24)) + 1;
    let at = start + dice.below(12);
    let key_model = model.get_mut(&k).unwrap();
    let (command, expected) = match dice.below(8) {
        0..3 => {
            let mode = dice.below(3);
            let long = if dice.below(4) == 0 { 300 } else { 1 };
            let value = Bytes::from(vec![(now % 251) as u8; long]);
            let (kind, op) = match dice.below(4) {
                0 => (OpKind::Delete, MutationOp::Delete),
                1 => (OpKind::Lock, MutationOp::Lock),
                _ => (OpKind::Put, MutationOp::Put { value: value.clone(), expires_at: None }),
            };
            world.max_ts = now.saturating_sub(dice.below(20));
            let mut request = prewrite(vec![Mutation { op, ..put(&k) }], start);
            request.async_commit = (mode == 1).then(Vec::new);
            request.try_one_pc = mode == 2;
            let expected = key_model.prewrite(start, (kind, value), mode, world.max_ts);
            (TxnCommand::Prewrite(request), expected)
        }
        3 | 4 => {
            // Commit the transaction that holds the lock, if any.
            let start = key_model.lock.as_ref().map_or(start, |lock| lock.start);
            (commit(&k, start, at), key_model.commit(start, at))
        }
        5 => (rollback(&k, start), key_model.rollback(start)),
        6 => {
            let request = lock_request(&k, start, at);
            (TxnCommand::PessimisticLock(request), key_model.lock(start, at))
        }
        _ => {
            let held = key_model.lock.as_ref().map_or(start, |lock| lock.start);
            key_model.lock.take_if(|lock| {
                lock.start == held && lock.kind == OpKind::Pessimistic && lock.for_update <= at
            });
            let (start_ts, for_update_ts) = (Timestamp(held), Timestamp(at));
            let keys = vec![k.clone()];
            let command = TxnCommand::PessimisticRollback { keys, start_ts, for_update_ts };
            (command, Answer::Done)
        }
    };
    let before = format!("{:?}", model[&k]);
    let result = world.run(&command);
    assert_eq!(answer(&result), expected, "{command:?} -> {result:?}; model afterwards: {before}");
}

#[test]
fn commands_and_reads_are_like_the_model() {
    let steps = std::env::var("MVCC_STEPS").map_or(30_000, |steps| steps.parse().unwrap());
    let mut dice = Dice(0x9e37_79b9_7f4a_7c15);
    let (mut world, mut model) = (World::default(), BTreeMap::new());
    for i in 0..steps {
        if i % 400 == 0 {
            world = World { may_remember: i % 800 == 0, ..World::default() };
            model = KEYS.map(|name| (key(name), ModelKey::default())).into();
        }
        let now = 1 + (i % 400) / 3;
        step(&mut world, &mut model, &mut dice, now);
        let ts = if dice.below(8) == 0 { u64::MAX } else { now + dice.below(30) };
        compare_gets(&world, &model, ts.saturating_sub(14));
        compare_scan(&world, &model, ts, dice.below(2) == 0);
    }
}
