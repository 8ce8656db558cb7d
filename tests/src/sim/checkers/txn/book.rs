//! Records the clients' transaction history and runs all checkers on it.
use super::append::{self, Found};
use super::bank::{self, Balances};
use super::fork::{self, GroupRead};
use super::once::{self, Attempt};
use super::stamps::{self, Stamped};
use crate::workload::txn::{Fate, Level, ListStep, ListTxn};
use std::fmt;
use troupe_types::Timestamp;

/// The transaction history of a run. Times are positions in a single total order of events.
#[derive(Clone, Debug, Default)]
pub struct Book {
    clock: u64,
    lists: Vec<ListTxn>,
    balances: Vec<Balances>,
    sights: Vec<GroupRead>,
    attempts: Vec<Attempt>,
    stamps: Vec<Stamped>,
    other: Counts,
    has_local_timestamps: bool,
}

/// Transaction counts by outcome.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counts {
    pub committed: usize,
    /// Definitely not applied.
    pub failed: usize,
    /// The client never learned the outcome.
    pub unknown: usize,
}

impl Counts {
    fn add(&mut self, fate: Fate) {
        match fate {
            Fate::Committed => self.committed += 1,
            Fate::Failed => self.failed += 1,
            Fate::Unknown => self.unknown += 1,
        }
    }
}

impl fmt::Display for Counts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { committed, failed, unknown } = self;
        write!(f, "{committed} committed, {failed} not applied, {unknown} unknown")
    }
}

/// Identifies a list transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ListId(usize);

/// Result of a list transaction.
#[derive(Clone, Debug, Default)]
pub struct ListEnd {
    /// Its reads and appends. `None` keeps the steps already recorded.
    pub steps: Option<Vec<ListStep>>,
    /// Set if the client knows the snapshot timestamp.
    pub read_ts: Option<Timestamp>,
    /// Set if the transaction wrote and the client knows the timestamp.
    pub commit_ts: Option<Timestamp>,
}

/// The violations found and the amount of history checked.
#[derive(Clone, Debug, Default)]
pub struct Verdict {
    /// Descriptions of the violations found.
    pub wrong: Vec<String>,
    pub lists: Found,
    /// Snapshots of all accounts.
    pub balances: usize,
    /// Reads of write-once key groups.
    pub sights: usize,
    /// Requests with idempotency keys.
    pub attempts: usize,
    /// Snapshots whose timestamp came from a node's lane.
    pub lane_snapshots: usize,
}

impl Book {
    /// With local timestamps, a transaction follows only those that ended before it on the keys that it reads.
    #[must_use]
    pub fn new(has_local_timestamps: bool) -> Self {
        Self { has_local_timestamps, ..Self::default() }
    }

    /// Advances the logical clock and returns the new time.
    pub fn tick(&mut self) -> u64 {
        self.clock += 1;
        self.clock
    }

    /// Records the start of a list transaction. Its outcome is unknown until it ends.
    pub fn begin(&mut self, txn: ListTxn) -> ListId {
        let invoked = self.tick();
        self.lists.push(ListTxn { invoked, returned: None, fate: Fate::Unknown, ..txn });
        ListId(self.lists.len() - 1)
    }

    /// Sets the steps to assume if the client never gets a reply.
    pub fn expect(&mut self, id: ListId, steps: Vec<ListStep>) {
        self.lists[id.0].steps = steps;
    }

    /// Changes the isolation level recorded when the transaction began.
    pub fn relevel(&mut self, id: ListId, level: Level) {
        self.lists[id.0].level = level;
    }

    /// Records the end of a list transaction, as seen by its client.
    pub fn end(&mut self, id: ListId, fate: Fate, end: ListEnd) -> &ListTxn {
        let returned = self.tick();
        let txn = &mut self.lists[id.0];
        assert!(txn.returned.is_none(), "a transaction ends once");
        (txn.returned, txn.fate) = (Some(returned), fate);
        (txn.read_ts, txn.commit_ts) = (end.read_ts, end.commit_ts);
        txn.steps = end.steps.unwrap_or_else(|| std::mem::take(&mut txn.steps));
        &self.lists[id.0]
    }

    /// Counts the outcome of a non-list transaction.
    pub fn count(&mut self, fate: Fate) {
        self.other.add(fate);
    }

    /// Records a snapshot of all accounts.
    pub fn saw_accounts(&mut self, balances: Balances) {
        self.balances.push(balances);
    }

    /// Records a read of a group of write-once keys.
    pub fn saw_group(&mut self, sight: GroupRead) {
        self.sights.push(sight);
    }

    /// Records an attempt of a request with an idempotency key.
    pub fn sent(&mut self, attempt: Attempt) {
        self.attempts.push(attempt);
    }

    /// Records the timestamps of a finished transaction of any kind.
    pub fn stamp(&mut self, stamped: Stamped) {
        if stamped.read_ts.is_some() || stamped.commit_ts.is_some() {
            self.stamps.push(stamped);
        }
    }

    /// Returns the recorded timestamps in completion order.
    #[must_use]
    pub fn stamps(&self) -> &[Stamped] {
        &self.stamps
    }

    /// Returns transaction counts by outcome.
    #[must_use]
    pub fn counts(&self) -> Counts {
        let mut counts = self.other;
        self.lists.iter().for_each(|txn| counts.add(txn.fate));
        counts
    }

    /// Runs all checkers. `total` is the expected sum of all accounts.
    #[must_use]
    pub fn verdict(&self, total: i64) -> Verdict {
        let is_local = self.has_local_timestamps;
        let lists =
            if is_local { append::check_by_key(&self.lists) } else { append::check(&self.lists) };
        let all: Vec<Stamped> = self.stamps.iter().cloned().chain(self.list_stamps()).collect();
        let mut wrong = lists.wrong.clone();
        wrong.extend(stamps::check_snapshots(&self.lists));
        wrong.extend(bank::check(&self.balances, total));
        wrong.extend(fork::check(&self.sights));
        wrong.extend(once::check(&self.attempts));
        wrong.extend(if is_local {
            stamps::check_times_from_pd(&all)
        } else {
            stamps::check_times(&all)
        });
        Verdict {
            wrong,
            lists,
            balances: self.balances.len(),
            sights: self.sights.len(),
            attempts: self.attempts.len(),
            lane_snapshots: all
                .iter()
                .filter_map(|it| it.read_ts)
                .filter(|ts| ts.is_in_lane())
                .count(),
        }
    }

    fn list_stamps(&self) -> impl Iterator<Item = Stamped> + '_ {
        let committed = self.lists.iter().filter(|txn| txn.fate == Fate::Committed);
        committed.filter(|txn| txn.level != Level::Past).filter_map(|txn| {
            Some(Stamped {
                who: format!("client {} on lists", txn.client),
                invoked: txn.invoked,
                returned: txn.returned?,
                read_ts: txn.read_ts,
                commit_ts: txn.commit_ts,
            })
        })
    }
}

#[cfg(test)]
mod tests;
