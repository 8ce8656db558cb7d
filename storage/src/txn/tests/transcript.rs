//! Describes replies and stored rows for the golden scripts. A row is named by its column family
//! and key; `a@20` is the version of `a` at timestamp 20. Fields that are zero are left out.
use super::*;
use crate::mvcc::WriteRecord;
use crate::mvcc::keys::{split, stored_key};
use std::ops::ControlFlow;
use troupe_types::KeyRange;
use troupe_types::key::user_key;
use troupe_types::txn::command::{LockedKey, StatusAction};

/// Describes all rows in the engine, and the locks held in memory.
pub(super) fn rows(world: &World) -> Vec<String> {
    let row = |place: &str, key: String, value: String| format!("{place:<7} {key:<6} {value}");
    let in_memory = world.memory.iter().map(|(key, held)| row("memory", name(key), lock(held)));
    let mut rows: Vec<String> = in_memory.collect();
    let snapshot = world.engine.snapshot();
    for cf in [Cf::Lock, Cf::Write, Cf::Default] {
        let scanned = snapshot.scan(cf, &KeyRange::default(), false, &mut |key, stored| {
            rows.push(match cf {
                Cf::Lock => {
                    let key = stored_key(key).unwrap();
                    row("lock", name(&key), join(&Lock::decode_all(stored).unwrap(), lock, " & "))
                }
                Cf::Write => {
                    row("write", version(key), record(&WriteRecord::decode(stored).unwrap()))
                }
                _ => row("default", version(key), value(stored)),
            });
            ControlFlow::Continue(())
        });
        scanned.unwrap();
    }
    rows
}

fn lock(lock: &Lock) -> String {
    let mut text = change(lock.kind, lock.short_value.as_deref());
    text += &format!(" start={} primary={}", ts(lock.start_ts), name(&lock.primary));
    text += &format!(" ttl={}", lock.ttl_ms);
    text += &field("for_update", lock.for_update_ts);
    text += &field("min_commit", lock.min_commit_ts);
    if lock.is_shared {
        text += " shared";
    }
    if lock.use_async_commit {
        text += " async";
    }
    if !lock.secondaries.is_empty() {
        text += &format!(" secondaries={}", join(&lock.secondaries, name, ","));
    }
    if !lock.rollbacks.is_empty() {
        text += &format!(" rollbacks={}", join(&lock.rollbacks, |it| ts(*it), ","));
    }
    text
}

fn record(record: &WriteRecord) -> String {
    let change = match record.is_shared() {
        true => "shared lock".to_owned(),
        false => change(record.kind, record.short_value.as_deref()),
    };
    let protected = if record.protects_rollback { " protected" } else { "" };
    format!("{change} start={}{protected}", ts(record.start_ts))
}

fn change(kind: impl std::fmt::Debug, inlined: Option<&[u8]>) -> String {
    let kind = format!("{kind:?}").to_lowercase();
    inlined.map_or(kind.clone(), |inlined| format!("{kind} {}", value(inlined)))
}

pub(super) fn result(result: &TxnResult) -> String {
    result.as_ref().map_or_else(error, reply)
}

fn reply(reply: &TxnReply) -> String {
    match reply {
        TxnReply::Done => "ok".to_owned(),
        TxnReply::Prewritten { min_commit_ts, one_pc_commit_ts } => {
            let min_commit = field("min_commit", *min_commit_ts);
            format!("ok{min_commit}{}", field("committed", *one_pc_commit_ts))
        }
        TxnReply::Evaluated { sums, .. } => format!("ok sums={}", sums.len()),
        TxnReply::Declined(why) => format!("declined: {why:?}"),
        TxnReply::Blocked(locks) => format!("blocked by {}", join(locks, holder, ", ")),
        TxnReply::Locked(keys) => format!("ok{}", join(keys, locked_value, "")),
        TxnReply::Ingested { deferred, .. } => format!("ok deferred={deferred:?}"),
        TxnReply::Turn { has_come, .. } => format!("turn={has_come}"),
        TxnReply::Alive { ttl_ms } => format!("alive ttl={ttl_ms}"),
        TxnReply::Status(TxnStatus::Committed { commit_ts }) => {
            format!("committed at {}", ts(*commit_ts))
        }
        TxnReply::Status(TxnStatus::RolledBack { action }) => format!("rolled back{}", by(*action)),
        TxnReply::Status(TxnStatus::Alive { lock, action }) => {
            format!("alive{}{}", field("min_commit", lock.min_commit_ts), by(*action))
        }
        TxnReply::Secondaries { locks, commit_ts } => match (&locks[..], *commit_ts) {
            ([], Timestamp::ZERO) => "rolled back".to_owned(),
            ([], commit_ts) => format!("committed at {}", ts(commit_ts)),
            (locks, commit_ts) => {
                let locked = |it: &LockInfo| name(&it.key) + &field("min_commit", it.min_commit_ts);
                format!("locked {}{}", join(locks, locked, ", "), field("committed", commit_ts))
            }
        },
    }
}

fn error(error: &TxnError) -> String {
    match error {
        TxnError::Locked(lock) => format!("Locked: blocked by {}", holder(lock)),
        TxnError::WriteConflict { key, conflict_commit_ts, reason, .. } => {
            format!("WriteConflict with {}@{} ({reason:?})", name(key), ts(*conflict_commit_ts))
        }
        TxnError::AlreadyExists { key, .. } => format!("AlreadyExists {}", name(key)),
        TxnError::LockNotFound { key, .. } => format!("LockNotFound on {}", name(key)),
        TxnError::TxnNotFound { primary, .. } => format!("TxnNotFound at {}", name(primary)),
        TxnError::CommitTsExpired { min_commit_ts, .. } => {
            format!("CommitTsExpired min_commit={}", ts(*min_commit_ts))
        }
        TxnError::PrimaryMismatch(lock) => {
            format!("PrimaryMismatch primary={}", name(&lock.primary))
        }
        TxnError::PessimisticLockNotFound { key, .. } => {
            format!("PessimisticLockNotFound on {}", name(key))
        }
        TxnError::RolledBack { key, .. } => format!("RolledBack on {}", name(key)),
        TxnError::Committed { commit_ts, .. } => format!("Committed at {}", ts(*commit_ts)),
        other => format!("{other:?}"),
    }
}

pub(super) fn found(found: &TxnValue) -> String {
    match found {
        TxnValue::Row(Some(row)) => value(&row.value),
        TxnValue::Row(None) => "not found".to_owned(),
        TxnValue::Locked(lock) => format!("blocked by {}", holder(lock)),
    }
}

fn holder(lock: &LockInfo) -> String {
    let (start_ts, primary) = (ts(lock.start_ts), name(&lock.primary));
    format!("the lock on {} (start={start_ts} primary={primary})", name(&lock.key))
}

fn locked_value(key: &LockedKey) -> String {
    key.value.as_ref().map_or(String::new(), |it| format!(" value={}", value(it)))
}

fn by(action: StatusAction) -> String {
    if action == StatusAction::None { String::new() } else { format!(" ({action:?})") }
}

fn version(row: &[u8]) -> String {
    let (key, at) = split(row).unwrap();
    format!("{}@{}", name(&stored_key(key).unwrap()), ts(at))
}

fn name(key: &Key) -> String {
    user_key(key).unwrap().escape_ascii().to_string()
}

fn value(value: &[u8]) -> String {
    match value.len() {
        ..=16 => format!("\"{}\"", value.escape_ascii()),
        length => format!("\"{}…\" ({length} bytes)", value[..4].escape_ascii()),
    }
}

fn field(label: &str, at: Timestamp) -> String {
    if at == Timestamp::ZERO { String::new() } else { format!(" {label}={}", ts(at)) }
}

pub(super) fn ts(ts: Timestamp) -> String {
    match ts.logical() {
        0 => ts.physical_ms().to_string(),
        logical => format!("{}.{logical}", ts.physical_ms()),
    }
}

fn join<T>(items: &[T], describe: impl Fn(&T) -> String, separator: &str) -> String {
    items.iter().map(describe).collect::<Vec<_>>().join(separator)
}
