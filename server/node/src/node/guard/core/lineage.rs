//! The history of one data directory, by which others recognise it.
use serde::{Deserialize, Serialize};

/// How many runs a lineage keeps. It travels with every call between nodes.
const KEPT_RUNS: usize = 8;

/// A point in a directory's history.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Mark {
    /// Counts through all runs, from 1.
    pub beat: u64,
    /// A random number for each start.
    pub run: u32,
}

/// The marks that a directory has passed.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Lineage {
    /// The last beat of the runs that are no longer kept.
    forgotten: u64,
    /// The last mark of each run, oldest first.
    runs: Vec<Mark>,
}

impl Lineage {
    /// Returns the latest mark, whose beat is 0 if the directory has never run.
    pub fn last(&self) -> Mark {
        self.runs.last().copied().unwrap_or_default()
    }

    /// Adds a beat to `run`, which begins here unless it is the latest.
    pub fn advance(&mut self, run: u32) {
        let beat = self.last().beat + 1;
        self.runs.pop_if(|last| last.run == run);
        self.runs.push(Mark { beat, run });
        if self.runs.len() > KEPT_RUNS {
            self.forgotten = self.runs.remove(0).beat;
        }
    }

    /// Returns whether the directory has passed `mark`. A forgotten beat counts as passed.
    pub fn contains(&self, mark: Mark) -> bool {
        let end = self.runs.iter().find(|end| end.beat >= mark.beat);
        mark.beat <= self.forgotten || end.is_some_and(|end| end.run == mark.run)
    }
}
