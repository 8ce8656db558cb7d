//! A history of single-key operations, as observed by clients.
use std::fmt;

/// A value written by a client. Each write in a history uses a different value.
pub type Value = u64;

/// An operation on one key. Keys are numbers here; the driver maps them to bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Op {
    Get,
    Put(Value),
    Delete,
    /// Writes `new` if the current value is `expect` (`None` = absent).
    Cas {
        expect: Option<Value>,
        new: Value,
    },
}

/// The outcome observed by the client.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    Read(Option<Value>),
    /// An acknowledged put or delete.
    Done,
    /// The result of a compare-and-swap.
    Swapped {
        succeeded: bool,
        previous: Option<Value>,
    },
    /// Not applied, and never will be.
    Failed,
    /// May have been applied, or may still be, at most once.
    Unknown,
}

/// One operation. Times are positions in the history's total order of events.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Record {
    pub client: u32,
    pub key: u32,
    pub op: Op,
    pub invoked: u64,
    /// `None` if the operation never returned.
    pub returned: Option<u64>,
    pub outcome: Outcome,
}

impl Record {
    /// Returns the value that the operation writes if it takes effect.
    #[must_use]
    pub fn written_value(&self) -> Option<Value> {
        match self.op {
            Op::Put(value) | Op::Cas { new: value, .. } => Some(value),
            Op::Get | Op::Delete => None,
        }
    }

    /// Returns the latest time at which the operation can take effect; unbounded if its outcome is
    /// unknown.
    #[must_use]
    pub fn latest_effect(&self) -> u64 {
        self.returned.filter(|_| self.outcome != Outcome::Unknown).unwrap_or(u64::MAX)
    }
}

impl fmt::Display for Record {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let returned = self.returned.map_or_else(|| "never".to_owned(), |at| at.to_string());
        write!(
            f,
            "[{:>5} … {returned:>5}] client {} key {}: {:?} = {:?}",
            self.invoked, self.client, self.key, self.op, self.outcome
        )
    }
}

/// Index of an operation in its history.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct OpId(usize);

/// All operations of a run.
#[derive(Clone, Debug, Default)]
pub struct History {
    records: Vec<Record>,
    clock: u64,
}

impl History {
    /// Advances the logical clock and returns the new time.
    pub fn tick(&mut self) -> u64 {
        self.clock += 1;
        self.clock
    }

    /// Records an invocation. Its outcome is unknown until it completes.
    pub fn invoke(&mut self, client: u32, key: u32, op: Op) -> OpId {
        let (invoked, outcome) = (self.tick(), Outcome::Unknown);
        self.records.push(Record { client, key, op, invoked, returned: None, outcome });
        OpId(self.records.len() - 1)
    }

    /// Records an operation's outcome.
    pub fn complete(&mut self, id: OpId, outcome: Outcome) {
        let now = self.tick();
        let record = &mut self.records[id.0];
        assert!(record.returned.is_none(), "an operation returns once");
        record.returned = Some(now);
        record.outcome = outcome;
    }

    /// Returns all operations in invocation order.
    #[must_use]
    pub fn records(&self) -> &[Record] {
        &self.records
    }

    /// Returns the number of successful, failed and unknown operations.
    #[must_use]
    pub fn counts(&self) -> (usize, usize, usize) {
        self.counts_of(|_| true)
    }

    /// Like [`History::counts`], for the operations that match `is_counted`.
    #[must_use]
    pub fn counts_of(&self, is_counted: impl Fn(&Record) -> bool) -> (usize, usize, usize) {
        let records: Vec<&Record> = self.records.iter().filter(|one| is_counted(one)).collect();
        let count = |outcome: Outcome| records.iter().filter(|one| one.outcome == outcome).count();
        let (failed, unknown) = (count(Outcome::Failed), count(Outcome::Unknown));
        (records.len() - failed - unknown, failed, unknown)
    }
}
