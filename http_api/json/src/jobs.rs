//! Backups, restores, feeds and flashbacks.
use super::bytes::{BytesIn, BytesOut, Enc};
use super::formats;
use super::reply::{Decimal, user_part};
use super::txn::when::WallTime;
use crate::convert::Convert;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use troupe_types::key::keyspace_of;
use troupe_types::report::backup::{BackupInfo, BackupSummary, FoundBackup};
use troupe_types::{Key, KeyRange, Timestamp, UnixMillis};
use utoipa::ToSchema;

/// Keys in one keyspace: those with `prefix`, those from `start` to `end`, or all.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct JobRange {
    /// `kv` or `raw`. Default: kv.
    pub space: Option<String>,
    /// Default: 0.
    pub keyspace: Option<u64>,
    pub prefix: Option<BytesIn>,
    pub start: Option<BytesIn>,
    pub end: Option<BytesIn>,
}

/// A request for a backup.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct BackupBody {
    /// An empty location: a folder below the node's `jobs.directory`, or an `s3://`, `gs://` or `az://` URL.
    pub to: String,
    /// Default: all keys of both spaces.
    pub range: Option<JobRange>,
    /// The time of the snapshot. Default: now.
    #[schema(value_type = Option<formats::Time>)]
    pub at: Option<String>,
    /// Keep adding changes after the snapshot, so that any later time can be restored.
    #[serde(default)]
    pub continuous: bool,
    /// How often a continuous backup writes a file. Default: 10s.
    #[schema(value_type = Option<formats::Duration>)]
    pub interval: Option<String>,
    /// Omit indexes, modules, users, rules and keyspaces, as a backup of a range always does.
    #[serde(default)]
    pub data_only: bool,
    /// Encrypt the files with this key of 64 hexadecimal digits.
    pub key: Option<String>,
    /// Up to 40 letters, digits, `-` or `_`. Default: the kind of job and a timestamp.
    pub name: Option<String>,
    /// Maximum size of the keys and values to copy per second, e.g. `50MiB`. Default: no limit.
    pub rate: Option<String>,
}

/// Names a backup.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct InspectBody {
    /// The backup's location.
    pub from: String,
    /// The backup's encryption key.
    pub key: Option<String>,
}

/// Where to look for backups.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct ListBackupsBody {
    /// A folder, or an `s3://`, `gs://` or `az://` URL. Default: the node's `jobs.directory`.
    pub from: Option<String>,
    /// The key of the encrypted backups to describe.
    pub key: Option<String>,
}

/// A request to read all files of a backup.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct VerifyBackupBody {
    /// The backup's location.
    pub from: String,
    /// The backup's encryption key.
    pub key: Option<String>,
    /// Up to 40 letters, digits, `-` or `_`. Default: the kind of job and a timestamp.
    pub name: Option<String>,
    /// Maximum size of the keys and values to read per second, e.g. `50MiB`. Default: no limit.
    pub rate: Option<String>,
}

/// A request for a restore.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct RestoreBody {
    /// The backup's location.
    pub from: String,
    /// The backup's encryption key.
    pub key: Option<String>,
    /// Default: all keys in the backup.
    pub range: Option<JobRange>,
    /// Replaces the `prefix` of `range` in each key. If the range has none, it is added in front.
    pub new_prefix: Option<BytesIn>,
    /// Omit indexes, modules, users, rules and keyspaces, as a restore of a range always does.
    #[serde(default)]
    pub data_only: bool,
    /// Restore users, roles and tokens even if the backup is not encrypted.
    #[serde(default)]
    pub with_users: bool,
    /// Restore no keys, but only indexes, modules, users, rules and keyspaces.
    #[serde(default)]
    pub definitions_only: bool,
    /// The time to restore. Default: the latest in the backup.
    #[schema(value_type = Option<formats::Time>)]
    pub at: Option<String>,
    /// Up to 40 letters, digits, `-` or `_`. Default: the kind of job and a timestamp.
    pub name: Option<String>,
    /// Maximum size of the keys and values to copy per second, e.g. `50MiB`. Default: no limit.
    pub rate: Option<String>,
}

/// A request for a feed. It needs either `to` or `to_cluster`.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct FeedBody {
    /// An `http://` or `https://` URL to post events to, or an empty location for files, as for a backup.
    pub to: Option<String>,
    /// The URLs of nodes of another cluster.
    pub to_cluster: Option<Vec<String>>,
    /// A bearer token for the destination. Another cluster needs an administrator's.
    pub token: Option<String>,
    /// The destination's certificate authority in PEM format. Default: the system's.
    pub ca: Option<String>,
    /// Default: all keys that have a history.
    pub range: Option<JobRange>,
    /// Start after this time. Default: now.
    #[schema(value_type = Option<formats::Time>)]
    pub from: Option<String>,
    /// Begin with the rows that exist at `from`.
    #[serde(default)]
    pub initial: bool,
    /// Include previous values.
    #[serde(default)]
    pub old: bool,
    /// The pause between batches. Default: 10s for files, otherwise 500ms.
    #[schema(value_type = Option<formats::Duration>)]
    pub interval: Option<String>,
    /// Up to 40 letters, digits, `-` or `_`. Default: the kind of job and a timestamp.
    pub name: Option<String>,
    /// Maximum size of the keys and values to copy per second, e.g. `50MiB`. Default: no limit.
    pub rate: Option<String>,
}

/// A request for a flashback.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct FlashbackBody {
    pub range: JobRange,
    /// The time to go back to.
    #[schema(value_type = formats::Time)]
    pub to: String,
    /// Up to 40 letters, digits, `-` or `_`. Default: the kind of job and a timestamp.
    pub name: Option<String>,
    /// Maximum size of the keys and values to copy per second, e.g. `50MiB`. Default: no limit.
    pub rate: Option<String>,
}

/// The keys that a job or backup covers in one space.
#[derive(Debug, Serialize, ToSchema)]
pub struct JobRangeOut {
    pub space: &'static str,
    /// Omitted if the range covers all keyspaces.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub keyspace: Option<u32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub start: Option<BytesOut>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub end: Option<BytesOut>,
}

/// Shows a stored key, unless it is the first of its keyspace.
#[must_use]
pub fn shown_key(key: &Key) -> Option<BytesOut> {
    Some(user_part(key)).filter(|key| !key.is_empty()).map(|key| BytesOut::key(key, Enc::Auto))
}

impl From<&KeyRange> for JobRangeOut {
    fn from(range: &KeyRange) -> Self {
        Self {
            space: if range.is_raw() { "raw" } else { "kv" },
            keyspace: keyspace_of(&range.start)
                .filter(|first| keyspace_of(&range.end) <= Some(first + 1)),
            start: shown_key(&range.start),
            end: shown_key(&range.end),
        }
    }
}

/// A timestamp and its time of day.
#[derive(Debug, Serialize, ToSchema)]
pub struct PointInTime {
    #[schema(value_type = String)]
    pub ts: Decimal,
    #[schema(value_type = String)]
    pub time: WallTime,
}

impl From<Timestamp> for PointInTime {
    fn from(ts: Timestamp) -> Self {
        Self { ts: Decimal(ts.get()), time: ts.into() }
    }
}

/// The `note` of a backup that cannot restore raw keys to one time.
pub const INEXACT_RAW: &str = "without cluster.raw-history, any raw keys are copied once, as they are when the backup reaches them";

/// The state and progress of a backup, restore, feed or flashback.
#[derive(Debug, Serialize, ToSchema)]
pub struct JobOut {
    pub name: String,
    /// `backup`, `restore`, `verify`, `feed` or `flashback`. Other programs run a `changefeed` or a `log-backup`;
    /// those count no rows, and `created` is where their changes begin.
    pub kind: &'static str,
    /// `running`, `paused`, `failed`, `done` or `deleted`.
    pub state: &'static str,
    /// Where it writes, or for a restore where it reads.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub location: Option<String>,
    pub ranges: Vec<JobRangeOut>,
    /// The node that runs it, or 0 if another program does.
    pub node: u64,
    /// The nodes that share its rows, if they are divided. Only `GET /v1/jobs/{name}` has this and the next two.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub nodes: Option<Vec<u64>>,
    /// How many of the backup's definitions the cluster has after a restore, by kind.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub restored: Option<BTreeMap<String, u64>>,
    /// The definitions that a restore has left out, each with the reason.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub skipped: Option<Vec<String>>,
    /// A flashback to this time undoes a flashback or restore.
    pub created: PointInTime,
    /// Batches or files written so far. Rows that the nodes share count as one.
    pub batches: u64,
    /// Rows and changes copied so far.
    pub rows: u64,
    /// The size of their keys and values.
    pub bytes: u64,
    /// The final value of `bytes`, for a restore of a whole backup.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub total_bytes: Option<u64>,
    /// While it copies rows: the next key.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub next_key: Option<BytesOut>,
    /// After the rows: everything up to this time has been copied.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub resolved: Option<PointInTime>,
    /// The age of `resolved`, for a feed or continuous backup. Progress is saved once a second.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub lag_ms: Option<u64>,
    /// Why it has failed, or is not making progress.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub note: Option<&'static str>,
}

impl JobOut {
    /// Describes `job` at the cluster's time `now`.
    #[must_use]
    pub fn new<Job, Jobs, Via>(job: Job, jobs: Jobs, now: UnixMillis) -> Self
    where
        Self: Convert<(Job, Jobs, UnixMillis), Via>,
    {
        Self::convert((job, jobs, now))
    }

    /// Adds what the job's other rows say.
    #[must_use]
    pub fn with_details<Details, Via>(self, details: Details) -> Self
    where
        Self: Convert<(Self, Details), Via>,
    {
        Self::convert((self, details))
    }
}

/// The cluster's jobs, oldest first, and then the work of other programs.
#[derive(Debug, Serialize, ToSchema)]
pub struct JobsOut {
    pub items: Vec<JobOut>,
}

/// What a backup holds. It can restore any time from `earliest` to `latest`.
#[derive(Debug, Serialize, ToSchema)]
pub struct BackupOut {
    pub earliest: PointInTime,
    pub latest: PointInTime,
    pub ranges: Vec<JobRangeOut>,
    pub files: u64,
    /// Whether it also holds indexes, modules, users, rules and keyspaces.
    pub definitions: bool,
    /// Rows and changes.
    pub rows: u64,
    /// The size of their keys and values, uncompressed.
    pub bytes: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub note: Option<&'static str>,
}

impl From<BackupInfo> for BackupOut {
    fn from(BackupInfo { manifest, latest, end }: BackupInfo) -> Self {
        Self {
            earliest: manifest.base.into(),
            latest: latest.into(),
            ranges: manifest.ranges.iter().map(JobRangeOut::from).collect(),
            files: end.batches.saturating_add(1),
            definitions: false,
            rows: end.rows,
            bytes: end.bytes,
            note: manifest.has_inexact_raw.then_some(INEXACT_RAW),
        }
    }
}

impl From<BackupSummary> for BackupOut {
    fn from(BackupSummary { info, files, has_definitions }: BackupSummary) -> Self {
        Self { files, definitions: has_definitions, ..Self::from(info) }
    }
}

/// A backup in a listing. It has either `contents` or `error`.
#[derive(Debug, Serialize, ToSchema)]
pub struct ListedBackup {
    pub location: String,
    /// When its first file was written or copied here.
    #[schema(value_type = String)]
    pub written: WallTime,
    pub encrypted: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub contents: Option<BackupOut>,
    /// Why it cannot be described: it is unfinished or damaged, or needs another key.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
}

impl From<FoundBackup> for ListedBackup {
    fn from(FoundBackup { location, written_at, is_encrypted, summary }: FoundBackup) -> Self {
        Self {
            location,
            written: WallTime(written_at),
            encrypted: is_encrypted,
            error: summary.as_ref().err().cloned(),
            contents: summary.ok().map(BackupOut::from),
        }
    }
}

/// Backups, sorted by location.
#[derive(Debug, Serialize, ToSchema)]
pub struct BackupsOut {
    pub items: Vec<ListedBackup>,
    /// Whether the search stopped after 2,000 folders. List a narrower location to see the rest.
    pub truncated: bool,
}
