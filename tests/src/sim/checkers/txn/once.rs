//! Checks that an idempotency key has one outcome, however often and wherever it is sent. A
//! permanent rejection is also an outcome: the request must never commit afterwards.
use crate::workload::txn::Fate;
use std::collections::BTreeMap;
use troupe_types::Timestamp;

/// One attempt of a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Attempt {
    /// Idempotency key.
    pub key: String,
    pub fate: Fate,
    pub commit_ts: Option<Timestamp>,
    /// Whether the request's conditions were met.
    pub succeeded: bool,
    /// Whether the reply was marked as a replay of an earlier result.
    pub repeated: bool,
    /// Whether the request was permanently rejected.
    pub is_refused: bool,
}

/// Returns the violations in `attempts`, which must be in chronological order.
#[must_use]
pub fn check(attempts: &[Attempt]) -> Vec<String> {
    let mut wrong = Vec::new();
    let mut done: BTreeMap<&str, &Attempt> = BTreeMap::new();
    let mut tried: BTreeMap<&str, u64> = BTreeMap::new();
    for attempt in attempts {
        let key = attempt.key.as_str();
        let earlier = tried.entry(key).or_default();
        match (attempt.fate, done.get(key)) {
            (Fate::Committed, Some(first)) => {
                let is_same = !first.is_refused
                    && first.commit_ts == attempt.commit_ts
                    && first.succeeded == attempt.succeeded;
                if !is_same || !attempt.repeated {
                    wrong.push(format!("two outcomes under one key: {first:?}, {attempt:?}"));
                }
            }
            (Fate::Committed, None) => {
                if attempt.repeated && *earlier == 0 {
                    wrong.push(format!("first attempt reported as repeated: {attempt:?}"));
                }
                done.insert(key, attempt);
            }
            (Fate::Failed, Some(first)) if attempt.is_refused && !first.is_refused => {
                wrong.push(format!("permanently rejected after commit: {first:?}, {attempt:?}"));
            }
            (Fate::Failed, None) if attempt.is_refused => drop(done.insert(key, attempt)),
            (Fate::Failed | Fate::Unknown, _) => {}
        }
        *earlier += 1;
    }
    wrong
}

#[cfg(test)]
mod tests;
