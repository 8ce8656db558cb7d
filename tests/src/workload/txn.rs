//! List-append transactions, as observed by clients.
use std::fmt;
use troupe_types::Timestamp;

/// A step in a list transaction. Each append in a history uses a different number.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ListStep {
    /// A key and the number appended to its list.
    Append(u32, u64),
    /// A key and the list that was read.
    Read(u32, Vec<u64>),
}

/// The isolation guaranteed for a transaction's reads.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Level {
    /// Reads come from one snapshot, taken after the transaction was invoked.
    Snapshot,
    /// Reads are still current at commit, because they were locked or validated.
    Serializable,
    /// Reads come from one snapshot at a timestamp chosen by the client.
    Past,
    /// The latest value of one key, read without a timestamp. It is ordered in real time only with
    /// the transactions on that key.
    Latest,
}

/// A transaction's outcome, as known to its client.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fate {
    Committed,
    /// Not applied, and never will be.
    Failed,
    /// May have committed or failed, or may still be in flight.
    Unknown,
}

/// One transaction. Times are positions in the history's total order of events.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ListTxn {
    pub client: u32,
    pub invoked: u64,
    /// `None` if the transaction never returned.
    pub returned: Option<u64>,
    pub level: Level,
    pub fate: Fate,
    /// Set if the client knows the snapshot timestamp.
    pub read_ts: Option<Timestamp>,
    /// Set if the transaction wrote and the client knows the timestamp.
    pub commit_ts: Option<Timestamp>,
    /// Reads and appends in order. May be incomplete if the client got no reply.
    pub steps: Vec<ListStep>,
}

impl ListTxn {
    /// Creates a pending transaction. Its invocation time is set when it is recorded.
    #[must_use]
    pub fn begun(client: u32, level: Level, steps: Vec<ListStep>) -> Self {
        Self {
            client,
            invoked: 0,
            returned: None,
            level,
            fate: Fate::Unknown,
            read_ts: None,
            commit_ts: None,
            steps,
        }
    }

    /// Returns the appends in order.
    pub fn appends(&self) -> impl Iterator<Item = (u32, u64)> + '_ {
        self.steps.iter().filter_map(|step| match step {
            ListStep::Append(key, value) => Some((*key, *value)),
            ListStep::Read(..) => None,
        })
    }

    /// Returns the reads in order.
    pub fn reads(&self) -> impl Iterator<Item = (u32, &[u64])> + '_ {
        self.steps.iter().filter_map(|step| match step {
            ListStep::Append(..) => None,
            ListStep::Read(key, list) => Some((*key, list.as_slice())),
        })
    }
}

/// Number of trailing list elements to display.
const SHOWN: usize = 6;

struct List<'a>(&'a [u64]);

impl fmt::Display for List<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let hidden = self.0.len().saturating_sub(SHOWN);
        let shown: Vec<_> = self.0[hidden..].iter().map(ToString::to_string).collect();
        let front = if hidden > 0 { format!("…{hidden} more, ") } else { String::new() };
        write!(f, "[{front}{}]", shown.join(", "))
    }
}

impl fmt::Display for ListStep {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Append(key, value) => write!(f, "append {value} to key {key}"),
            Self::Read(key, list) => write!(f, "read key {key} = {}", List(list)),
        }
    }
}

impl fmt::Display for ListTxn {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let returned = self.returned.map_or_else(|| "never".to_owned(), |at| at.to_string());
        let steps: Vec<_> = self.steps.iter().map(ToString::to_string).collect();
        write!(
            f,
            "[{:>5} … {returned:>5}] client {} {:?} {:?}",
            self.invoked, self.client, self.level, self.fate
        )?;
        if let Some(read_ts) = self.read_ts {
            write!(f, " reads at {read_ts}")?;
        }
        if let Some(commit_ts) = self.commit_ts {
            write!(f, " commits at {commit_ts}")?;
        }
        write!(f, ": {}", steps.join("; "))
    }
}
