//! Detects lost acknowledged writes.
//!
//! The write seen by the final read of a key must be the last to have taken effect. Any
//! acknowledged write invoked after that write returned is therefore lost. This check is weaker
//! than linearizability, but it yields a count.
use troupe_tests::workload::{Op, Outcome, Record};

/// Result of checking one key for lost writes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LostWrites {
    /// Number of acknowledged puts, deletes and swaps.
    pub acknowledged: u64,
    pub lost: Vec<Record>,
    /// Whether the final read returned a value that was never written.
    pub is_ghost: bool,
}

/// Returns whether `record` is a write that the client knows took effect.
#[must_use]
pub fn is_acknowledged(record: &Record) -> bool {
    match (record.op, record.outcome) {
        (Op::Put(_) | Op::Delete, Outcome::Done) => true,
        (Op::Cas { .. }, Outcome::Swapped { succeeded, .. }) => succeeded,
        (
            Op::Get | Op::Put(_) | Op::Delete | Op::Cas { .. },
            Outcome::Read(_)
            | Outcome::Done
            | Outcome::Swapped { .. }
            | Outcome::Failed
            | Outcome::Unknown,
        ) => false,
    }
}

/// Checks all operations on one key against its final read.
#[must_use]
pub fn fate(records: &[Record]) -> LostWrites {
    let acknowledged: Vec<&Record> = records.iter().filter(|r| is_acknowledged(r)).collect();
    let mut fate = LostWrites { acknowledged: acknowledged.len() as u64, ..LostWrites::default() };
    let reads = records.iter().filter_map(|record| match record.outcome {
        Outcome::Read(value) => Some((record.invoked, value)),
        Outcome::Done | Outcome::Swapped { .. } | Outcome::Failed | Outcome::Unknown => None,
    });
    let Some((read_at, value)) = reads.max_by_key(|(invoked, _)| *invoked) else { return fate };
    let could_leave = |record: &&Record| {
        let writes = record.op != Op::Get && record.written_value() == value;
        writes && (is_acknowledged(record) || record.outcome == Outcome::Unknown)
    };
    let writer = records.iter().filter(could_leave).map(Record::latest_effect).max();
    fate.is_ghost = value.is_some() && writer.is_none();
    let since = writer.unwrap_or(0);
    let is_lost = |record: &&&Record| record.invoked > since && record.latest_effect() < read_at;
    fate.lost = acknowledged.iter().filter(is_lost).map(|record| **record).collect();
    fate
}

#[cfg(test)]
mod tests;
