//! The most recent log lines of a process.
use parking_lot::Mutex;
use std::collections::VecDeque;
use troupe_types::UnixMillis;
pub use troupe_types::report::node::{Level, LogLine};

/// Number of lines kept. Warnings and errors are counted apart, so that chatter cannot evict them.
pub const LINES_KEPT: usize = 500;
/// Longer lines are truncated.
const MAX_LINE_CHARS: usize = 1000;

#[derive(Default)]
struct Lines {
    count: u64,
    routine: VecDeque<LogLine>,
    serious: VecDeque<LogLine>,
}

/// A bounded buffer of log lines.
#[derive(Default)]
pub struct LogRing(Mutex<Lines>);

impl LogRing {
    /// Adds a line, evicting an old one if necessary.
    pub fn push(&self, at: UnixMillis, level: Level, text: &str) {
        let text = text.chars().take(MAX_LINE_CHARS).collect();
        let Lines { count, routine, serious } = &mut *self.0.lock();
        *count += 1;
        let lines = if level >= Level::Warn { serious } else { routine };
        if lines.len() == LINES_KEPT {
            lines.pop_front();
        }
        lines.push_back(LogLine { number: *count, at, level, text });
    }

    /// Returns the last `limit` lines of at least this `level`, oldest first.
    #[must_use]
    pub fn last(&self, level: Level, limit: usize) -> Vec<LogLine> {
        let lines = self.0.lock();
        let all = lines.routine.iter().chain(&lines.serious);
        let mut found: Vec<&LogLine> = all.filter(|line| line.level >= level).collect();
        found.sort_by_key(|line| line.number);
        found[found.len().saturating_sub(limit)..].iter().copied().cloned().collect()
    }
}
