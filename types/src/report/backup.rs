//! What a backup holds, and how far a job has come.
use crate::changes::ChangeId;
use crate::{Key, KeyRange, Timestamp, UnixMillis};
use serde::{Deserialize, Serialize};

/// How far a job has come. It copies rows first, in key order, and then changes.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Position {
    /// The first key that remains.
    Rows(Key),
    /// The first change that remains.
    Changes(ChangeId),
}

impl Position {
    pub const START: Self = Self::Rows(Key::new());

    /// Returns the position at which the copy equals its source at `ts`.
    #[must_use]
    pub fn after(ts: Timestamp) -> Self {
        Self::Changes(ChangeId::after(ts))
    }

    /// Returns the timestamp up to which everything has been copied, once the rows have.
    #[must_use]
    pub fn resolved(&self) -> Option<Timestamp> {
        if let Self::Changes(next) = self { Some(next.resolved()) } else { None }
    }
}

/// A position, and the totals up to it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Checkpoint {
    /// The id of the job.
    pub job: Timestamp,
    pub position: Position,
    pub batches: u64,
    pub rows: u64,
    /// The size of the users' keys and values.
    pub bytes: u64,
}

impl Checkpoint {
    /// While parts copy a job's rows, it has no batches.
    #[must_use]
    pub fn progress(&self) -> (u64, u64) {
        (self.batches, self.rows)
    }
}

/// The fields of the job that wrote the backup.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Manifest {
    pub job: Timestamp,
    pub ranges: Vec<KeyRange>,
    pub base: Timestamp,
    pub has_inexact_raw: bool,
}

/// What a backup holds.
#[derive(Clone, Debug)]
pub struct BackupInfo {
    pub manifest: Manifest,
    /// The latest timestamp that it can restore.
    pub latest: Timestamp,
    pub end: Checkpoint,
}

/// A backup that has copied all rows.
#[derive(Clone, Debug)]
pub struct BackupSummary {
    pub info: BackupInfo,
    /// The files of rows and changes, and those that describe them.
    pub files: u64,
    pub has_definitions: bool,
}

/// A folder that holds the first file of a backup.
#[derive(Clone, Debug)]
pub struct FoundBackup {
    pub location: String,
    /// When that file was written, by the location's clock.
    pub written_at: UnixMillis,
    pub is_encrypted: bool,
    /// What its first and last files say, or why they do not.
    pub summary: Result<BackupSummary, String>,
}
