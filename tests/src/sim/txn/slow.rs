//! Slow coordinators that send commands directly to one Region at a time. Between commands, locks
//! expire, readers push commit timestamps, leaders change, Regions merge and resolvers intervene. Some
//! coordinators disappear midway, and duplicates arrive seconds late. All guarantees must still hold.
use super::draw::Draw;
use super::lists::{from_bytes, list_key, list_of};
use super::reads::ReadMethod;
use super::tell::CommandOutcome;
use super::{CallOutcome, TxnClients, Values};
use crate::sim::checkers::txn::book::ListEnd;
use crate::sim::net::millis;
use crate::workload::txn::{Fate, Level, ListStep};
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use tokio::time::Instant;
use troupe_actors::client::kv_service::{CallOptions, KvService};
use troupe_types::request::AdminCommand;
use troupe_types::txn::session::CommitProtocol;
use troupe_types::txn::{
    Assertion, Mutation, MutationOp, PessimisticAction, PessimisticLock, Prewrite, TxnCommand,
    TxnError, TxnReply, TxnResult,
};
use troupe_types::{Code, Key, NodeId, Timestamp};

/// Maximum attempts per command.
const TRIES: u32 = 8;
/// Multiplier on the number of attempts while waiting for a new leader.
const EAGER: u32 = 10;

/// The plan for a slow coordinator's transaction.
struct Plan {
    start_ts: Timestamp,
    client: u32,
    lists: Vec<u32>,
    /// The first key is the primary.
    keys: Vec<Key>,
    steps: Vec<ListStep>,
    mutations: Vec<Mutation>,
    protocol: CommitProtocol,
    /// Zero for an optimistic transaction.
    for_update_ts: Timestamp,
    lock_ttl_ms: u64,
    pace: Pace,
    /// Keys whose commit was acknowledged.
    committed: Rc<RefCell<BTreeSet<Key>>>,
}

/// What a coordinator waits for between its steps.
#[derive(Clone, Copy, Debug)]
enum Pace {
    /// A minimal delay.
    Brisk,
    /// A random delay, possibly of seconds.
    Slow,
    /// A read of the keys to be written, then a leader change. The next command is the first that
    /// the new leader receives.
    Transfer,
    /// A read of the keys to be written, then a merge that moves the key to another Region. The next
    /// command is the first that the target receives for it. A locked key is split off first.
    Merge,
}

/// Outcome of the prewrite phase.
enum Prewritten {
    All {
        min_commit_ts: Timestamp,
        one_pc: Timestamp,
    },
    /// The transaction can never commit.
    Never,
    Unsure,
}

impl TxnClients {
    pub(super) async fn slow_step(self: &Rc<Self>, draw: &mut Draw, values: &mut Values) {
        let node = self.node(draw);
        let id = self.list_txn(values.client, Level::Snapshot, Vec::new());
        let Some(plan) = self.slow_plan(node, draw, values).await else {
            return self.end_list(node, id, Fate::Failed, ListEnd::default());
        };
        self.book.borrow_mut().expect(id, plan.steps.clone());
        let (fate, commit_ts) = self.drive(draw, &plan).await;
        let read_ts = Some(plan.start_ts);
        let end = match fate {
            Fate::Committed => ListEnd { steps: None, read_ts, commit_ts },
            Fate::Failed | Fate::Unknown => ListEnd { steps: None, ..ListEnd::default() },
        };
        self.end_list(node, id, fate, end);
    }

    /// Reads lists at a fresh timestamp and plans the appends.
    async fn slow_plan(&self, node: NodeId, draw: &mut Draw, values: &mut Values) -> Option<Plan> {
        let call = |service: KvService, options: CallOptions| async move {
            service.timestamp(&options).await
        };
        let start_ts = self.through(node, draw, call).await.answer()?;
        let protocol =
            draw.one_of(&[CommitProtocol::Auto, CommitProtocol::Async, CommitProtocol::TwoPhase]);
        let count = draw.one_of(&[1, 2, 3]);
        let mut lists = draw.some(count, self.mix.lists);
        if protocol == CommitProtocol::Auto {
            // One-phase commit requires all keys to be in one Region.
            lists.truncate(1);
        }
        let keys: Vec<Key> = lists.iter().map(|list| list_key(*list)).collect();
        let lock_ttl_ms = draw.one_of(&[1, 200, 1_000, 3_000]);
        let is_pessimistic = draw.percent(30);
        let seen = match is_pessimistic {
            true => self.lock_and_read(&keys, start_ts, lock_ttl_ms).await?,
            false => {
                let way = (ReadMethod::Keys, Some(start_ts));
                let seen = self.snapshot_by(node, draw, &keys, way).await?;
                seen.rows.into_iter().map(|(key, row)| (key, list_of(Some(&row)))).collect()
            }
        };
        let old = |key: &Key| seen.get(key).cloned().unwrap_or_default();
        let reads = lists.iter().zip(&keys).map(|(list, key)| ListStep::Read(*list, old(key)));
        let new: Vec<u64> = lists.iter().map(|_| values.next()).collect();
        let appends = lists.iter().zip(&new).map(|(list, value)| ListStep::Append(*list, *value));
        let put = |(key, value): (&Key, &u64)| Mutation {
            key: key.clone(),
            op: MutationOp::Put {
                value: self.list_value(&[old(key), vec![*value]].concat()),
                expires_at: None,
            },
            assertion: Assertion::None,
            pessimistic: match is_pessimistic {
                true => PessimisticAction::Check,
                false => PessimisticAction::Skip,
            },
        };
        Some(Plan {
            start_ts,
            client: values.client,
            steps: reads.chain(appends).collect(),
            lists,
            mutations: keys.iter().zip(&new).map(put).collect(),
            keys,
            protocol,
            for_update_ts: if is_pessimistic { start_ts } else { Timestamp::ZERO },
            lock_ttl_ms,
            pace: match draw.below(100) < self.world.plan.reshaping.under_commits {
                true => Pace::Merge,
                false => draw.one_of(&[Pace::Brisk, Pace::Slow, Pace::Slow, Pace::Transfer]),
            },
            committed: Rc::default(),
        })
    }

    /// Locks and reads each list in a single command, as TiDB does.
    async fn lock_and_read(
        &self,
        keys: &[Key],
        start_ts: Timestamp,
        lock_ttl_ms: u64,
    ) -> Option<BTreeMap<Key, Vec<u64>>> {
        let mut seen = BTreeMap::new();
        for key in keys {
            let command = TxnCommand::PessimisticLock(PessimisticLock {
                keys: vec![(key.clone(), false)],
                primary: keys[0].clone(),
                start_ts,
                for_update_ts: start_ts,
                lock_ttl_ms,
                wait_ms: None,
                return_values: true,
                check_existence: false,
                lock_only_if_exists: false,
                allow_conflict: false,
                unchanged_since: None,
                min_commit_ts: start_ts.next(),
            });
            match self.send_with_backoff(key, &command, TRIES).await {
                CommandOutcome::Answer(Ok(TxnReply::Locked(locked))) => {
                    let value = locked[0].value.as_ref();
                    seen.extend(value.map(|value| (key.clone(), from_bytes(value))));
                }
                CommandOutcome::Answer(_) | CommandOutcome::NotDone | CommandOutcome::Unsure => {
                    return None;
                }
            }
        }
        Some(seen)
    }

    async fn drive(self: &Rc<Self>, draw: &mut Draw, plan: &Plan) -> (Fate, Option<Timestamp>) {
        let (min_commit_ts, one_pc) = match self.prewrite_slowly(draw, plan).await {
            Prewritten::All { min_commit_ts, one_pc } => (min_commit_ts, one_pc),
            Prewritten::Never => return (Fate::Failed, None),
            Prewritten::Unsure => return (Fate::Unknown, None),
        };
        if one_pc > Timestamp::ZERO {
            return (Fate::Committed, Some(one_pc));
        }
        if min_commit_ts > Timestamp::ZERO {
            // Async commit: the locks alone commit the transaction, so resolvers can finish it.
            if draw.percent(50) {
                let _ = self.commit_at(plan, plan.keys.clone(), min_commit_ts).await;
            }
            return (Fate::Committed, Some(min_commit_ts));
        }
        if draw.percent(15) {
            return (Fate::Failed, None);
        }
        self.commit_slowly(draw, plan).await
    }

    /// Prewrites one key at a time, with the primary either first or last.
    async fn prewrite_slowly(self: &Rc<Self>, draw: &mut Draw, plan: &Plan) -> Prewritten {
        let mut order: Vec<usize> = (0..plan.keys.len()).collect();
        if draw.percent(40) {
            order.reverse();
        }
        let (mut largest, mut is_async) =
            (Timestamp::ZERO, plan.protocol != CommitProtocol::TwoPhase);
        let (leaves, repeats) = (draw.percent(15), draw.percent(40));
        for (done, place) in order.into_iter().enumerate() {
            self.wait(draw, plan, &plan.keys[place]).await;
            if leaves && done > 0 {
                return Prewritten::Never;
            }
            let command = plan.prewrite(place);
            match self.tell(draw, plan, &plan.keys[place], &command).await {
                CommandOutcome::Answer(Ok(TxnReply::Prewritten {
                    min_commit_ts,
                    one_pc_commit_ts,
                })) => {
                    if repeats {
                        self.repeat_later(draw, plan, place, command);
                    }
                    if one_pc_commit_ts > Timestamp::ZERO {
                        plan.committed.borrow_mut().insert(plan.keys[place].clone());
                        let min_commit_ts = Timestamp::ZERO;
                        return Prewritten::All { min_commit_ts, one_pc: one_pc_commit_ts };
                    }
                    is_async &= min_commit_ts > Timestamp::ZERO;
                    largest = largest.max(min_commit_ts);
                }
                // Rejected or blocked: the missing prewrites will never be sent.
                CommandOutcome::Answer(_) | CommandOutcome::NotDone => return Prewritten::Never,
                CommandOutcome::Unsure => return Prewritten::Unsure,
            }
        }
        let min_commit_ts = if is_async { largest } else { Timestamp::ZERO };
        Prewritten::All { min_commit_ts, one_pc: Timestamp::ZERO }
    }

    /// Gets a commit timestamp and waits before using it.
    async fn commit_slowly(&self, draw: &mut Draw, plan: &Plan) -> (Fate, Option<Timestamp>) {
        let node = self.node(draw);
        let call = |service: KvService, options: CallOptions| async move {
            service.timestamp(&options).await
        };
        let CallOutcome::Answer(commit_ts) = self.through(node, draw, call).await else {
            return (Fate::Failed, None);
        };
        self.wait(draw, plan, &plan.keys[0]).await;
        match self.commit_at(plan, vec![plan.keys[0].clone()], commit_ts).await {
            CommandOutcome::Answer(Ok(TxnReply::Done)) => (Fate::Committed, Some(commit_ts)),
            CommandOutcome::Answer(Ok(other)) => panic!("unexpected commit reply: {other:?}"),
            // Only this coordinator could have committed the transaction.
            CommandOutcome::Answer(Err(
                TxnError::CommitTsExpired { .. } | TxnError::LockNotFound { .. },
            ))
            | CommandOutcome::NotDone => (Fate::Failed, None),
            // The records may have been garbage-collected, so the outcome cannot be determined.
            CommandOutcome::Answer(Err(error)) if error.code() == Code::SnapshotGone => {
                (Fate::Unknown, None)
            }
            CommandOutcome::Answer(Err(error)) => panic!("commit rejected: {error}"),
            CommandOutcome::Unsure => (Fate::Unknown, None),
        }
    }

    async fn commit_at(&self, plan: &Plan, keys: Vec<Key>, commit_ts: Timestamp) -> CommandOutcome {
        let (mut told, start_ts) = (CommandOutcome::NotDone, plan.start_ts);
        for key in keys {
            let command = TxnCommand::Commit { keys: vec![key.clone()], start_ts, commit_ts };
            told = self.send_with_backoff(&key, &command, TRIES).await;
            if matches!(told, CommandOutcome::Answer(Ok(TxnReply::Done))) {
                plan.committed.borrow_mut().insert(key);
            }
        }
        told
    }

    async fn wait(&self, draw: &mut Draw, plan: &Plan, key: &Key) {
        match plan.pace {
            Pace::Brisk => tokio::time::sleep(draw.ms(0, 20)).await,
            Pace::Slow => {
                let high = draw.one_of(&[50, 300, 2_500]);
                tokio::time::sleep(draw.ms(1, high)).await;
            }
            Pace::Transfer => self.hand_over(draw, plan, key).await,
            Pace::Merge => self.merge_away(draw, plan, key).await,
        }
    }

    /// Reads the lists, usually requests a leader transfer, and waits briefly for a new leader.
    async fn hand_over(&self, draw: &mut Draw, plan: &Plan, key: &Key) {
        let Some(led) = self.leader(key) else { return };
        let _ = self.snapshot_lists(draw, plan.client, &plan.lists).await;
        if draw.percent(70) {
            self.order_transfer(draw, &led);
        }
        let end = Instant::now() + draw.ms(200, 1_500);
        let is_same =
            || self.newest_leader(key).is_none_or(|newest_leader| newest_leader.term <= led.term);
        while is_same() && Instant::now() < end {
            tokio::time::sleep(millis(2)).await;
        }
    }

    async fn merge_away(&self, draw: &mut Draw, plan: &Plan, key: &Key) {
        let world = &self.world;
        let keys = std::slice::from_ref(key);
        if plan.for_update_ts > Timestamp::ZERO
            && let Some(parent) = world.shape_of(key)
            && let Some(split) = world.plan_split(&parent, keys).await
        {
            world.order(&parent, split);
            // Other clients may write the key at the child meanwhile.
            tokio::time::sleep(draw.ms(100, 2_000)).await;
        }
        let _ = self.snapshot_lists(draw, plan.client, &plan.lists).await;
        let start = world.shape_of(key).map(|source| source.range.start);
        let Some((target, source)) = start.and_then(|start| world.neighbours_at(&start)) else {
            return;
        };
        let (id, end) = (source.id, Instant::now() + draw.ms(200, 1_500));
        world.order(&target, AdminCommand::Merge { source: Box::new(source) });
        while world.shape_of(key).is_some_and(|owner| owner.id == id) && Instant::now() < end {
            tokio::time::sleep(millis(2)).await;
        }
    }

    /// Resends a prewrite seconds later. If the key has committed by then, the prewrite must report
    /// success. Otherwise, a coordinator that missed the first reply would wrongly conclude that
    /// its transaction failed.
    fn repeat_later(
        self: &Rc<Self>,
        draw: &mut Draw,
        plan: &Plan,
        place: usize,
        command: TxnCommand,
    ) {
        let (clients, pause) = (self.clone(), draw.ms(100, 6_000));
        let (key, committed) = (plan.keys[place].clone(), plan.committed.clone());
        self.spawn(async move {
            tokio::time::sleep(pause).await;
            let is_committed = committed.borrow().contains(&key);
            let told = clients.send_with_backoff(&key, &command, 1).await;
            if is_committed && let CommandOutcome::Answer(answer) = told {
                assert!(confirms(&answer), "a prewrite repeated after commit returned {answer:?}");
            }
        });
    }

    /// Sends `command`, retrying at the coordinator's pace.
    async fn tell(
        &self,
        draw: &mut Draw,
        plan: &Plan,
        key: &Key,
        command: &TxnCommand,
    ) -> CommandOutcome {
        let tries = draw.one_of(&[1, TRIES]);
        if let Pace::Transfer | Pace::Merge = plan.pace {
            return self.send_with_retries(key, command, (tries * EAGER, millis(3))).await;
        }
        self.send_with_backoff(key, command, tries).await
    }
}

/// Returns whether the reply to a repeated prewrite is consistent with a commit.
fn confirms(answer: &TxnResult) -> bool {
    match answer {
        Ok(reply) => matches!(reply, TxnReply::Prewritten { .. }),
        // The commit record may have been garbage-collected.
        Err(error) => error.code() == Code::SnapshotGone,
    }
}

impl Plan {
    fn prewrite(&self, place: usize) -> TxnCommand {
        let secondaries = || match place {
            0 => self.keys[1..].to_vec(),
            _ => Vec::new(),
        };
        TxnCommand::Prewrite(Prewrite {
            mutations: vec![self.mutations[place].clone()],
            primary: self.keys[0].clone(),
            start_ts: self.start_ts,
            lock_ttl_ms: self.lock_ttl_ms,
            txn_size: self.keys.len() as u64,
            for_update_ts: self.for_update_ts,
            for_update_ts_checks: Vec::new(),
            min_commit_ts: self.start_ts.next(),
            max_commit_ts: Timestamp::ZERO,
            async_commit: (self.protocol != CommitProtocol::TwoPhase).then(secondaries),
            try_one_pc: self.protocol == CommitProtocol::Auto,
        })
    }
}
