//! The panic mark, which records aborts for the next startup.
//!
//! `PANIC_MARK` is a text file with one line per abort, oldest first:
//!
//! ```text
//! <Unix milliseconds> <reason, without line breaks>
//! ```
use std::fs::{File, OpenOptions};
use std::io::{ErrorKind, Result, Write};
use std::path::{Path, PathBuf};
use troupe_types::UnixMillis;

/// Name of the mark file in the node's data directory.
pub const PANIC_MARK: &str = "PANIC_MARK";

/// Aborts older than this are not counted.
pub const WINDOW_MS: u64 = 10 * 60 * 1000;

/// The node does not serve once it has aborted this many times within the window.
pub const MAX_ABORTS_IN_WINDOW: usize = 3;

/// One abort recorded in the panic mark.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AbortRecord {
    pub at: UnixMillis,
    /// Human-readable, and free of user data.
    pub reason: String,
}

/// Appends an abort to the mark file in `folder` and syncs it.
pub fn write_mark(folder: &Path, end: &AbortRecord) -> Result<()> {
    let mut file = OpenOptions::new().create(true).append(true).open(path(folder))?;
    let reason = end.reason.replace(['\n', '\r'], " ");
    file.write_all(format!("{} {reason}\n", end.at).as_bytes())?;
    file.sync_all()?;
    File::open(folder)?.sync_all()
}

/// Returns the aborts recorded in `folder`, oldest first, or none if there is no mark file. Skips
/// lines torn by a power failure.
pub fn read_marks(folder: &Path) -> Result<Vec<AbortRecord>> {
    match std::fs::read(path(folder)) {
        Ok(content) => {
            Ok(String::from_utf8_lossy(&content).lines().filter_map(parse_line).collect())
        }
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(Vec::new()),
        Err(error) => Err(error),
    }
}

/// Removes the mark file, after the node has served for a while or at an operator's request.
pub fn clear_marks(folder: &Path) -> Result<()> {
    match std::fs::remove_file(path(folder)) {
        Ok(()) => Ok(()),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        Err(error) => Err(error),
    }
}

/// Returns whether the node may serve, which it may not if `ends` indicates a crash loop.
#[must_use]
pub fn may_serve(ends: &[AbortRecord], now: UnixMillis) -> bool {
    let recent = |end: &&AbortRecord| now.get().saturating_sub(end.at.get()) < WINDOW_MS;
    ends.iter().filter(recent).count() < MAX_ABORTS_IN_WINDOW
}

fn path(folder: &Path) -> PathBuf {
    folder.join(PANIC_MARK)
}

fn parse_line(line: &str) -> Option<AbortRecord> {
    let (at, reason) = line.split_once(' ')?;
    Some(AbortRecord { at: UnixMillis(at.parse().ok()?), reason: reason.to_owned() })
}
