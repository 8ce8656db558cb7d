//! Runs the golden scripts in `scripts/`. Each command prints its reply, then the rows that it
//! removed (`-`) and added (`+`); see `transcript.rs`.
//!
//! A timestamp is written in milliseconds, so that it compares with a TTL: `14` is 14 ms, and `14.1`
//! is the next timestamp after it. Commands down to `write` take `start=TS`.
//!
//! | command | further arguments |
//! |---|---|
//! | `prewrite a=1 … [delete=b,…] [share=c,…]` | `primary=` (default: the first key), `ttl=`, `insert`, `one_phase`, `async`, `secondaries=`, `min_commit=`, `max_commit=`, `for_update=` |
//! | `commit a …`, `resolve a …` | `commit=`; `resolve` without it rolls back |
//! | `rollback a …`, `check_secondaries a …` | |
//! | `cleanup a` | `now=` |
//! | `check_status a` | `now=`, `reader=`, `rollback_if_missing`, `force_two_phase` |
//! | `heartbeat a` | `ttl=` |
//! | `lock a …`, `unlock a …` | `for_update=`; `lock` also takes `primary=`, `ttl=`, `read`, `in_memory`, `shared` |
//! | `write a=1` | `commit=`; prewrites and commits, to set the scene |
//! | `get a at=TS` | `bypass=`; a snapshot read, which raises `max_ts` as in the scheduler |
//! | `rows` | prints all rows |
//! | `lose_memory` | drops the in-memory locks, as a leader crash does |
//!
//! The value `x*300` stands for 300 times `x`, which is too long to inline.
use super::transcript::{self, rows};
use super::*;
use std::str::FromStr;
use troupe_golden::{Command, Runner, run_scripts};
use troupe_types::txn::HeartBeat;

const DEFAULT_TTL_MS: u64 = 100;

#[test]
fn transaction_scripts() {
    run_scripts::<World>(file!());
}

impl Runner for World {
    fn run(&mut self, command: &mut Command) -> Vec<String> {
        let before = rows(self);
        let reply = match command.name.as_str() {
            "rows" => return before,
            "get" => return vec![get(self, command)],
            "write" => {
                let (start_ts, commit_ts) = (ts(command, "start"), ts(command, "commit"));
                for mutation in mutations(command) {
                    self.store(mutation, start_ts.get(), commit_ts.get());
                }
                "ok".to_owned()
            }
            "lose_memory" => {
                self.memory.clear();
                "ok".to_owned()
            }
            _ => {
                self.may_remember = command.flag("in_memory");
                transcript::result(&World::run(self, &parse(command)))
            }
        };
        let after = rows(self);
        let removed = before.iter().filter(|row| !after.contains(row));
        let added = after.iter().filter(|row| !before.contains(row));
        let mut lines = vec![format!("{}: {reply}", command.name)];
        lines.extend(removed.map(|row| format!("  - {row}")));
        lines.extend(added.map(|row| format!("  + {row}")));
        lines
    }
}

fn get(world: &mut World, command: &mut Command) -> String {
    let (name, at): (String, _) = (command.word(), ts(command, "at"));
    let bypass = command.list("bypass").into_iter().map(|Millis(ts)| ts).collect();
    world.max_ts = world.max_ts.max(at.get());
    let found = world.get(&key(&name), &ReadView { bypass, ..ReadView::at(at) });
    format!("get {name} at {}: {}", transcript::ts(at), transcript::found(&found))
}

fn parse(command: &mut Command) -> TxnCommand {
    let start_ts = ts(command, "start");
    match command.name.as_str() {
        "prewrite" => TxnCommand::Prewrite(parse_prewrite(command, start_ts)),
        "commit" => {
            TxnCommand::Commit { keys: keys(command), start_ts, commit_ts: ts(command, "commit") }
        }
        "rollback" => TxnCommand::Rollback { keys: keys(command), start_ts },
        "resolve" => {
            let commit_ts = ts_or_zero(command, "commit");
            TxnCommand::ResolveKeys { keys: keys(command), start_ts, commit_ts }
        }
        "cleanup" => {
            let current_ts = ts_or_zero(command, "now");
            TxnCommand::Cleanup { key: one_key(command), start_ts, current_ts }
        }
        "check_status" => TxnCommand::CheckTxnStatus(CheckTxnStatus {
            rollback_if_not_exist: command.flag("rollback_if_missing"),
            force_sync_commit: command.flag("force_two_phase"),
            primary: one_key(command),
            start_ts,
            caller_start_ts: ts_or_zero(command, "reader"),
            current_ts: ts(command, "now"),
            resolving_pessimistic_lock: false,
            verify_is_primary: true,
        }),
        "check_secondaries" => TxnCommand::CheckSecondaryLocks { keys: keys(command), start_ts },
        "heartbeat" => TxnCommand::HeartBeat(HeartBeat {
            primary: one_key(command),
            start_ts,
            ttl_ms: command.value("ttl"),
            readers_wait_until: Timestamp::ZERO,
        }),
        "lock" => match command.flag("shared") {
            true => TxnCommand::SharedLock(parse_lock(command, start_ts)),
            false => TxnCommand::PessimisticLock(parse_lock(command, start_ts)),
        },
        "unlock" => {
            let for_update_ts = ts(command, "for_update");
            TxnCommand::PessimisticRollback { keys: keys(command), start_ts, for_update_ts }
        }
        other => panic!("unknown command `{other}`"),
    }
}

fn parse_prewrite(command: &mut Command, start_ts: Timestamp) -> Prewrite {
    let primary: Option<String> = command.option("primary");
    let secondaries = command.list::<String>("secondaries").iter().map(|name| key(name)).collect();
    let lock_ttl_ms = command.option("ttl").unwrap_or(DEFAULT_TTL_MS);
    let for_update_ts = ts_or_zero(command, "for_update");
    let min_commit_ts = ts_or_zero(command, "min_commit");
    let max_commit_ts = ts_or_zero(command, "max_commit");
    let mut mutations = mutations(command);
    if for_update_ts != Timestamp::ZERO {
        mutations.iter_mut().for_each(|mutation| mutation.pessimistic = PessimisticAction::Check);
    }
    let request = prewrite(mutations, start_ts.get());
    Prewrite {
        primary: primary.map_or(request.primary.clone(), |name| key(&name)),
        lock_ttl_ms,
        for_update_ts,
        min_commit_ts,
        max_commit_ts,
        async_commit: command.flag("async").then_some(secondaries),
        try_one_pc: command.flag("one_phase"),
        ..request
    }
}

fn parse_lock(command: &mut Command, start_ts: Timestamp) -> PessimisticLock {
    let (return_values, keys) = (command.flag("read"), keys(command));
    let primary = command.option::<String>("primary").map_or(keys[0].clone(), |name| key(&name));
    PessimisticLock {
        keys: keys.into_iter().map(|key| (key, false)).collect(),
        lock_ttl_ms: command.option("ttl").unwrap_or(DEFAULT_TTL_MS),
        return_values,
        ..lock_request(&primary, start_ts.get(), ts(command, "for_update").get())
    }
}

/// Takes the deletes, the shared locks and all remaining `key=value` pairs.
fn mutations(command: &mut Command) -> Vec<Mutation> {
    let (is_insert, deleted) = (command.flag("insert"), command.list::<String>("delete"));
    let shared = command.list::<String>("share");
    let shared = shared.iter().map(|name| mutation(&key(name), MutationOp::SharedLock));
    let stored = command.pairs().into_iter().map(|(name, text)| {
        let repeated =
            text.split_once('*').map(|(part, times)| part.repeat(times.parse().unwrap()));
        let (value, expires_at) = (repeated.unwrap_or(text).into(), None);
        match is_insert {
            true => mutation(&key(&name), MutationOp::Insert { value, expires_at }),
            false => mutation(&key(&name), MutationOp::Put { value, expires_at }),
        }
    });
    stored
        .chain(deleted.iter().map(|name| mutation(&key(name), MutationOp::Delete)))
        .chain(shared)
        .collect()
}

fn keys(command: &mut Command) -> Vec<Key> {
    command.words::<String>().iter().map(|name| key(name)).collect()
}

fn one_key(command: &mut Command) -> Key {
    key(&command.word::<String>())
}

/// A timestamp as scripts write it.
struct Millis(Timestamp);

impl FromStr for Millis {
    type Err = std::num::ParseIntError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let (ms, logical) = text.split_once('.').unwrap_or((text, "0"));
        Ok(Self(Timestamp::compose(ms.parse()?, logical.parse()?)))
    }
}

fn ts(command: &mut Command, name: &str) -> Timestamp {
    command.value::<Millis>(name).0
}

fn ts_or_zero(command: &mut Command, name: &str) -> Timestamp {
    command.option(name).map_or(Timestamp::ZERO, |Millis(ts)| ts)
}
