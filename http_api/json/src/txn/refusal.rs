//! Turns a transaction error into a one-sentence message that names the user key, plus context.
use super::locks::EdgeOut;
use crate::bytes::{BytesOut, Enc, display_key};
use crate::error::Fact;
use crate::reply::user_part;
use serde_json::Value;
use troupe_types::pd::indexes::is_claim;
use troupe_types::txn::{LockInfo, TxnError};
use troupe_types::{Key, Timestamp};

/// Named context values, in display order.
pub type Facts = Vec<(&'static str, Fact)>;

fn key(key: &Key) -> Value {
    let shown = BytesOut::key(user_part(key), Enc::Auto);
    serde_json::to_value(shown).expect("invariant: every key serialises to JSON")
}

fn ts(ts: Timestamp) -> Fact {
    Fact::Text(ts.to_string())
}

fn of_key(at: &Key, start_ts: Timestamp) -> Facts {
    vec![("key", Fact::Json(key(at))), ("start_ts", ts(start_ts))]
}

/// Returns the context for a conflicting lock.
#[must_use]
pub fn lock_facts(lock: &LockInfo) -> Facts {
    vec![
        ("key", Fact::Json(key(&lock.key))),
        ("holder_start_ts", ts(lock.start_ts)),
        ("primary", Fact::Json(key(&lock.primary))),
        ("lock_ttl_ms", Fact::Number(lock.ttl_ms)),
    ]
}

/// Returns one sentence on what happened to which key and what to do. [`facts`] has the details.
#[must_use]
pub fn detail(error: &TxnError) -> String {
    let named = |key: &Key| display_key(&user_part(key));
    match error {
        // The key of a claim is a hash, which tells the user nothing.
        TxnError::Locked(lock) if is_claim(&lock.key) => {
            "another transaction is writing the same value of a unique index".to_owned()
        }
        TxnError::WriteConflict { key, .. } if is_claim(key) => {
            "another transaction wrote the same value of a unique index first; begin again"
                .to_owned()
        }
        TxnError::Locked(lock) => {
            format!("key {} is locked by another transaction", named(&lock.key))
        }
        TxnError::WriteConflict { key, .. } => {
            format!("another transaction changed key {} first; begin again", named(key))
        }
        TxnError::AlreadyExists { key, .. } => format!("key {} already exists", named(key)),
        TxnError::Duplicate { index, key, owner } => format!(
            "key {} would have the same value as key {} in the unique index {index}",
            named(key),
            named(owner)
        ),
        TxnError::LockNotFound { key, .. } => {
            format!(
                "the transaction was rolled back because its lock on key {} expired; begin again",
                named(key)
            )
        }
        TxnError::TxnNotFound { start_ts, .. } => {
            format!("there is no record of a transaction that began at {start_ts}")
        }
        TxnError::Deadlock { key, .. } => {
            format!(
                "the transaction was rolled back to break a deadlock on key {}; begin again",
                named(key)
            )
        }
        TxnError::CommitTsExpired { key, .. } => {
            format!(
                "key {} was read at a later timestamp before this commit; retry the request",
                named(key)
            )
        }
        TxnError::AssertionFailed { key, exists: true, .. } => {
            format!("key {} exists, but the request asserts that it does not", named(key))
        }
        TxnError::AssertionFailed { key, exists: false, .. } => {
            format!("key {} does not exist, but the request asserts that it does", named(key))
        }
        TxnError::PrimaryMismatch(lock) => {
            format!("key {} is not the primary of its transaction", named(&lock.key))
        }
        TxnError::PessimisticLockNotFound { key, .. } => format!(
            "the lock on key {} was lost, and the key may have changed since; begin again",
            named(key)
        ),
        TxnError::RolledBack { .. } => "the transaction was rolled back; begin again".to_owned(),
        TxnError::Committed { commit_ts, .. } => {
            format!("the transaction committed as version {commit_ts}; do not repeat it")
        }
        TxnError::SnapshotGone { ts, safe_point } => format!(
            "versions at {ts} may have been garbage-collected or dropped; read at {safe_point} (the safe point) or later"
        ),
        TxnError::FutureTimestamp { ts } => format!("timestamp {ts} is in the future"),
        TxnError::NotAnInteger { key, overflows: false } => {
            format!("the value of key {} is not an integer", named(key))
        }
        TxnError::NotAnInteger { key, overflows: true } => {
            format!("adding to key {} would overflow a 64-bit integer", named(key))
        }
        TxnError::LockIfExistsNeedsValues { .. }
        | TxnError::GenerationPassed { .. }
        | TxnError::ReplyTooLong { .. } => error.to_string(),
    }
}

/// Returns the keys, timestamps and other context of `error`.
#[must_use]
pub fn facts(error: &TxnError) -> Facts {
    match error {
        TxnError::Locked(lock) | TxnError::PrimaryMismatch(lock) => lock_facts(lock),
        TxnError::WriteConflict {
            start_ts,
            conflict_start_ts,
            conflict_commit_ts,
            key,
            reason,
            ..
        } => {
            let mut facts = of_key(key, *start_ts);
            facts.push(("conflict_start_ts", ts(*conflict_start_ts)));
            facts.push(("conflict_version", ts(*conflict_commit_ts)));
            facts.push(("conflict_commit_ts", ts(*conflict_commit_ts)));
            facts.push(("reason", json(reason)));
            facts
        }
        TxnError::AlreadyExists { key: at, existing_start_ts } => {
            let mut facts = vec![("key", Fact::Json(key(at)))];
            if *existing_start_ts != Timestamp::ZERO {
                facts.push(("existing_start_ts", ts(*existing_start_ts)));
            }
            facts
        }
        TxnError::Duplicate { index, key: at, owner } => vec![
            ("key", Fact::Json(key(at))),
            ("index", Fact::Text(index.clone())),
            ("owner", Fact::Json(key(owner))),
        ],
        TxnError::TxnNotFound { start_ts, primary } => {
            vec![("start_ts", ts(*start_ts)), ("primary", Fact::Json(key(primary)))]
        }
        TxnError::Deadlock { start_ts, lock_ts, key, cycle } => {
            let mut facts = of_key(key, *start_ts);
            facts.push(("holder_start_ts", ts(*lock_ts)));
            facts.push(("cycle", json(&cycle.iter().map(EdgeOut::from).collect::<Vec<_>>())));
            facts
        }
        TxnError::CommitTsExpired { start_ts, attempted, key, min_commit_ts } => {
            let mut facts = of_key(key, *start_ts);
            facts.push(("attempted_commit_ts", ts(*attempted)));
            facts.push(("min_commit_ts", ts(*min_commit_ts)));
            facts
        }
        TxnError::AssertionFailed { start_ts, key, exists, existing_commit_ts, .. } => {
            let mut facts = of_key(key, *start_ts);
            facts.push(("exists", Fact::Json(Value::Bool(*exists))));
            facts.push(("existing_version", ts(*existing_commit_ts)));
            facts.push(("existing_commit_ts", ts(*existing_commit_ts)));
            facts
        }
        TxnError::LockNotFound { start_ts, key, .. }
        | TxnError::PessimisticLockNotFound { start_ts, key }
        | TxnError::RolledBack { start_ts, key } => of_key(key, *start_ts),
        TxnError::Committed { start_ts, commit_ts, .. } => {
            vec![
                ("start_ts", ts(*start_ts)),
                ("version", ts(*commit_ts)),
                ("commit_ts", ts(*commit_ts)),
            ]
        }
        TxnError::SnapshotGone { ts: at, safe_point } => {
            vec![("ts", ts(*at)), ("safe_point", ts(*safe_point))]
        }
        TxnError::FutureTimestamp { ts: at } => vec![("ts", ts(*at))],
        TxnError::NotAnInteger { key: at, .. } => vec![("key", Fact::Json(key(at)))],
        TxnError::LockIfExistsNeedsValues { start_ts }
        | TxnError::GenerationPassed { start_ts, .. } => vec![("start_ts", ts(*start_ts))],
        TxnError::ReplyTooLong { .. } => Vec::new(),
    }
}

fn json<T: serde::Serialize>(content: &T) -> Fact {
    Fact::Json(serde_json::to_value(content).expect("invariant: plain data serialises to JSON"))
}
