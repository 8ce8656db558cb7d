//! Timestamps agree with each other, with what was read, and with real time.
use crate::workload::txn::{Fate, ListStep, ListTxn};
use std::collections::BTreeMap;
use troupe_types::Timestamp;

/// The timestamps reported by a transaction. Times use the history's logical clock.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Stamped {
    /// Description of the transaction, for violation messages.
    pub who: String,
    pub invoked: u64,
    pub returned: u64,
    /// Set only if the transaction read from the latest snapshot.
    pub read_ts: Option<Timestamp>,
    /// Set only if the transaction wrote.
    pub commit_ts: Option<Timestamp>,
}

/// Checks that each transaction commits after its snapshot, and that it sees and commits after
/// every transaction that ended before it was invoked (external consistency).
#[must_use]
pub fn check_times(all: &[Stamped]) -> Vec<String> {
    check_order(all, |_| true)
}

/// Like [`check_times`], but only a transaction that is known to have asked PD must follow the earlier ones.
#[must_use]
pub fn check_times_from_pd(all: &[Stamped]) -> Vec<String> {
    check_order(all, |one| one.read_ts.is_some_and(|ts| !ts.is_in_lane()))
}

fn check_order(all: &[Stamped], must_follow: fn(&Stamped) -> bool) -> Vec<String> {
    let mut wrong = Vec::new();
    for one in all {
        if let (Some(read), Some(commit)) = (one.read_ts, one.commit_ts)
            && commit <= read
        {
            wrong.push(format!("commit_ts is not after read_ts: {one:?}"));
        }
    }
    let mut by_return: Vec<&Stamped> = all.iter().collect();
    by_return.sort_by_key(|one| one.returned);
    let mut by_invoke: Vec<&Stamped> = all.iter().collect();
    by_invoke.sort_by_key(|one| one.invoked);
    let newest = |one: &Stamped| one.commit_ts.max(one.read_ts);
    let mut ended = by_return.into_iter().peekable();
    let mut largest: Option<&Stamped> = None;
    for later in by_invoke {
        while let Some(earlier) = ended.next_if(|one| one.returned < later.invoked) {
            if largest.is_none_or(|largest| newest(largest) < newest(earlier)) {
                largest = Some(earlier);
            }
        }
        let Some(earlier) = largest.filter(|_| must_follow(later)) else { continue };
        let is_before_read = later.read_ts.is_some_and(|read| Some(read) < newest(earlier));
        let is_before_commit = later.commit_ts.is_some_and(|at| Some(at) <= newest(earlier));
        if is_before_read || is_before_commit {
            wrong.push(format!("external consistency: {earlier:?} had ended before {later:?}"));
        }
    }
    wrong
}

/// Checks that list elements are in commit order, and that each snapshot holds exactly the
/// elements committed up to its timestamp. Skips commits whose timestamps no client learned.
#[must_use]
pub fn check_snapshots(history: &[ListTxn]) -> Vec<String> {
    let mut committed: BTreeMap<(u32, u64), Timestamp> = BTreeMap::new();
    let mut longest: BTreeMap<u32, &[u64]> = BTreeMap::new();
    for txn in history.iter().filter(|txn| txn.fate == Fate::Committed) {
        for (key, value) in txn.appends() {
            committed.extend(txn.commit_ts.map(|at| ((key, value), at)));
        }
        for (key, list) in txn.reads() {
            let known = longest.entry(key).or_default();
            *known = if list.len() > known.len() { list } else { known };
        }
    }
    let mut wrong = Vec::new();
    for (key, list) in &longest {
        let known: Vec<(u64, Timestamp)> = list
            .iter()
            .filter_map(|value| Some((*value, *committed.get(&(*key, *value))?)))
            .collect();
        for pair in known.windows(2).filter(|pair| pair[0].1 >= pair[1].1) {
            wrong.push(format!("versions of key {key} out of order: {pair:?}"));
        }
    }
    for txn in history.iter().filter(|txn| txn.fate == Fate::Committed) {
        let Some(read_ts) = txn.read_ts else { continue };
        for (key, list) in first_reads(txn) {
            let at = |value: &u64| committed.get(&(key, *value)).copied();
            let all = longest.get(&key).copied().unwrap_or_default();
            let rest = all.get(list.len()..).unwrap_or_default();
            let is_early = |value: &&u64| at(value).is_some_and(|at| at > read_ts);
            let is_missed = |value: &&u64| at(value).is_some_and(|at| at <= read_ts);
            if let Some(value) = list.iter().find(is_early) {
                wrong.push(format!("key {key} shows {value}, committed after the snapshot: {txn}"));
            }
            if let Some(value) = rest.iter().find(is_missed) {
                wrong.push(format!("key {key} lacks {value}, committed in the snapshot: {txn}"));
            }
        }
    }
    wrong
}

/// Returns the reads that precede the transaction's own appends to the same key.
fn first_reads(txn: &ListTxn) -> Vec<(u32, &[u64])> {
    let mut own = Vec::new();
    let mut reads = Vec::new();
    for step in &txn.steps {
        match step {
            ListStep::Append(key, _) => own.push(*key),
            ListStep::Read(key, list) if !own.contains(key) => reads.push((*key, list.as_slice())),
            ListStep::Read(..) => {}
        }
    }
    reads
}

#[cfg(test)]
mod tests;
