//! What is stored about a job, and the batches that it moves.
use crate::fail;
use serde::de::{Error, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize};
use std::time::Duration;
use troupe_types::changes::Change;
use troupe_types::key::{PREFIX_LEN, prefix_end};
pub use troupe_types::report::backup::{Checkpoint, Position};
use troupe_types::{Code, Key, KeyRange, NodeId, Timestamp, UnixMillis};

/// A key for AES-256.
pub type Secret = [u8; 32];

/// Rows or changes that follow on from the previous batch.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Batch {
    pub has_rows: bool,
    #[serde(deserialize_with = "limited")]
    pub changes: Vec<Change>,
    pub end: Checkpoint,
}

impl Batch {
    pub(crate) fn after(start: &Checkpoint, changes: Vec<Change>, position: Position) -> Self {
        let size = |it: &Change| {
            it.id.key.len().saturating_sub(PREFIX_LEN)
                + it.new.as_ref().map_or(0, |it| it.value.len())
        };
        let (rows, bytes) = (
            start.rows + changes.len() as u64,
            start.bytes + changes.iter().map(size).sum::<usize>() as u64,
        );
        let end = Checkpoint { job: start.job, position, batches: start.batches + 1, rows, bytes };
        Self { has_rows: start.position.resolved().is_none(), changes, end }
    }
}

/// About eight times as many changes as a source puts in a batch.
pub(crate) const MAX_CHANGES: usize = 1 << 18;

/// Decodes at most [`MAX_CHANGES`]. A forged batch could otherwise take 70 times its size in memory.
fn limited<'de, D: Deserializer<'de>>(decoder: D) -> Result<Vec<Change>, D::Error> {
    struct Changes;

    impl<'de> Visitor<'de> for Changes {
        type Value = Vec<Change>;

        fn expecting(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
            write!(f, "at most {MAX_CHANGES} changes")
        }

        fn visit_seq<A: SeqAccess<'de>>(self, mut seq: A) -> Result<Self::Value, A::Error> {
            let mut changes = Vec::new();
            while let Some(change) = seq.next_element()? {
                if changes.len() == MAX_CHANGES {
                    return Err(A::Error::invalid_length(MAX_CHANGES + 1, &self));
                }
                changes.push(change);
            }
            Ok(changes)
        }
    }

    decoder.deserialize_seq(Changes)
}

/// HTTP servers to send to.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Remote {
    /// After a failure, the next one is tried.
    pub urls: Vec<String>,
    pub token: Option<String>,
    /// The authority to trust instead of the system's, in PEM format.
    pub ca: Option<String>,
}

/// Where a feed goes.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Destination {
    Files(String),
    Webhook(Remote),
    Cluster(Remote),
}

/// Replaces one prefix of stored keys with another.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rename {
    pub from: Key,
    pub to: Key,
}

impl Rename {
    /// `key` must have the old prefix.
    pub(crate) fn key(&self, key: &Key) -> Key {
        [&self.to, &key[self.from.len()..]].concat().into()
    }

    /// `range` must lie within the old prefix.
    pub(crate) fn range(&self, range: &KeyRange) -> KeyRange {
        let end = if range.end.starts_with(&self.from) {
            self.key(&range.end)
        } else {
            prefix_end(&self.to)
        };
        KeyRange::new(self.key(&range.start), end)
    }
}

/// What a job does. It holds secrets, so it has no `Debug`.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Task {
    Backup { to: String, key: Option<Secret>, is_continuous: bool },
    Feed { to: Destination, with_rows: bool, with_old: bool },
    Restore { from: String, key: Option<Secret>, rename: Option<Rename> },
    Flashback,
    Verify { from: String, key: Option<Secret> },
}

impl Task {
    /// Returns the name of this kind of job.
    #[must_use]
    pub fn kind(&self) -> &'static str {
        match self {
            Self::Backup { .. } => "backup",
            Self::Feed { .. } => "feed",
            Self::Restore { .. } => "restore",
            Self::Flashback => "flashback",
            Self::Verify { .. } => "verify",
        }
    }

    /// Returns the location and key of the backup that the job reads or writes.
    pub(crate) fn backup(&self) -> Option<(&str, Option<Secret>)> {
        match self {
            Self::Backup { to: name, key, .. }
            | Self::Restore { from: name, key, .. }
            | Self::Verify { from: name, key } => Some((name, *key)),
            Self::Feed { .. } | Self::Flashback => None,
        }
    }

    pub(crate) fn reads_backup(&self) -> bool {
        matches!(self, Self::Restore { .. } | Self::Verify { .. })
    }

    /// An endless task may have copied past `until`, and must not stop in the middle of a later commit.
    pub(crate) fn may_stop(&self, at: &Position, until: Timestamp) -> bool {
        let splits_commit = matches!(at, Position::Changes(next) if next.splits_commit());
        *at >= Position::after(until) && !(splits_commit && self.is_endless())
    }

    /// Returns whether any node may take over. Other jobs that use a backup move only to a node that
    /// has shown that it reaches the files.
    #[must_use]
    pub fn may_move(&self) -> bool {
        match self {
            Self::Backup { to, .. } | Self::Feed { to: Destination::Files(to), .. } => {
                to.contains("://")
            }
            Self::Feed { .. } => true,
            Self::Restore { .. } | Self::Flashback | Self::Verify { .. } => false,
        }
    }

    /// Returns whether the job follows changes until it is told to finish.
    pub(crate) fn is_endless(&self) -> bool {
        matches!(self, Self::Feed { .. } | Self::Backup { is_continuous: true, .. })
    }

    pub(crate) fn forget_secrets(&mut self) {
        match self {
            Self::Backup { key, .. } | Self::Restore { key, .. } | Self::Verify { key, .. } => {
                *key = None
            }
            Self::Feed { to: Destination::Webhook(to) | Destination::Cluster(to), .. } => {
                to.token = None
            }
            Self::Feed { .. } | Self::Flashback => {}
        }
    }
}

/// The state of a job.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum State {
    Running,
    Paused,
    /// Stopped by an error that retrying does not fix. It can be resumed.
    Failed,
    Done,
}

/// A job, as stored in its row.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Job {
    pub name: String,
    /// The timestamp of its creation.
    pub id: Timestamp,
    pub task: Task,
    /// The keys to read, in order.
    pub ranges: Vec<KeyRange>,
    /// The timestamp of the rows, after which the changes begin.
    pub base: Timestamp,
    /// The job is done once it has copied everything up to this timestamp.
    pub until: Option<Timestamp>,
    pub bytes_per_second: Option<u64>,
    /// The pause between batches, once the job has caught up.
    pub interval: Duration,
    /// How much a restore is expected to write, if that is known.
    pub total_bytes: Option<u64>,
    /// Whether it was asked for raw keys that have no history. A backup copies them as they are, and a feed omits them.
    pub has_inexact_raw: bool,
    pub state: State,
    pub node: NodeId,
    /// Increases whenever the job is resumed or taken over, which ends earlier runs.
    pub run: u64,
    /// When the row was last written, by the cluster's clock.
    pub updated_at: UnixMillis,
    pub checkpoint: Checkpoint,
    /// Why the job has failed, or is retrying.
    pub error: Option<String>,
}

impl Job {
    /// Returns the keys of this cluster that the job writes.
    pub(crate) fn written_ranges(&self) -> Vec<KeyRange> {
        match &self.task {
            Task::Restore { rename: Some(rename), .. } => {
                self.ranges.iter().map(|it| rename.range(it)).collect()
            }
            Task::Restore { .. } | Task::Flashback => self.ranges.clone(),
            Task::Backup { .. } | Task::Feed { .. } | Task::Verify { .. } => Vec::new(),
        }
    }

    pub(crate) fn is_at_rows(&self) -> bool {
        self.checkpoint.position.resolved().is_none()
    }

    /// Checks that this row still names the run that `known` does.
    pub(crate) fn check_run(&self, known: &Self) -> crate::Result<()> {
        if self.id != known.id {
            return fail(Code::JobNotFound, "it was deleted");
        }
        if (self.run, self.state) != (known.run, State::Running) {
            return fail(Code::JobConflict, "it was paused, resumed or taken over");
        }
        Ok(())
    }

    pub(crate) fn has_finished(&self, at: &Checkpoint) -> bool {
        self.until.is_some_and(|until| self.task.may_stop(&at.position, until))
    }

    /// Returns the oldest timestamp that the job will still read from this cluster.
    pub(crate) fn oldest_needed(&self) -> Option<Timestamp> {
        let reads_here = self.state != State::Done && !self.task.reads_backup();
        reads_here.then(|| self.checkpoint.position.resolved().unwrap_or(self.base))
    }
}
