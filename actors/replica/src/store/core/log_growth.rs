//! Decides when a Store flushes and truncates its logs ahead of its timetable. Pure.
//!
//! A bulk load logs gigabytes in one flush interval. A restart would have to scan them, and the log
//! would copy the live entries forward to free its old files. Ingested files fill no memtable, so
//! the end of a load would also be ingested again.

/// Less than the newest three tenths of a full log, which a purge does not copy.
const MAX_BYTES: u64 = 256 << 20;
/// This much is worth a flush once writes pause.
const BURST_BYTES: u64 = 16 << 20;
/// Writes have paused if they add less than this between two checks.
const PAUSE_BYTES: u64 = BURST_BYTES / 64;

/// The total bytes written to the Raft log, as of the last truncation and the last check.
#[derive(Debug, Default)]
pub struct LogGrowth {
    at_cut: u64,
    at_check: u64,
}

impl LogGrowth {
    /// Returns whether the logs should be truncated now. Call about once a second.
    pub fn check(&mut self, written: u64) -> bool {
        let recent = written.saturating_sub(std::mem::replace(&mut self.at_check, written));
        let limit = if recent < PAUSE_BYTES { BURST_BYTES } else { MAX_BYTES };
        written.saturating_sub(self.at_cut) >= limit
    }

    /// Records that a truncation has begun.
    pub fn cut(&mut self, written: u64) {
        self.at_cut = written;
    }
}

#[cfg(test)]
mod tests;
