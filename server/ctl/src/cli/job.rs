//! Arguments of `troupe backup`, `restore`, `feed`, `flashback` and `job`.
use super::{RangeArgs, SpaceName};
use clap::{Args, Subcommand};
use std::path::PathBuf;

/// What all new jobs take.
#[derive(Debug, Args)]
pub struct NewJobArgs {
    /// The keys to copy.
    #[command(flatten)]
    pub range: RangeArgs,
    /// Use only this space [default: kv with a range or keyspace, otherwise both]
    #[arg(long, value_enum)]
    pub space: Option<SpaceName>,
    /// Use only this keyspace [default: 0 with a range or space, otherwise all]
    #[arg(long, value_name = "ID")]
    pub keyspace: Option<u32>,
    /// Interpret keys on the command line as hexadecimal
    #[arg(long)]
    pub hex: bool,
    /// Name the job
    #[arg(long)]
    pub name: Option<String>,
    /// Copy at most this much per second, e.g. 50MiB
    #[arg(long, value_name = "SIZE")]
    pub rate: Option<String>,
    /// Return as soon as the job has started
    #[arg(long)]
    pub detach: bool,
}

/// A backup's place and key.
#[derive(Debug, Args)]
pub struct ArchiveArgs {
    /// Folder below the node's jobs.directory, or an s3://, gs:// or az:// URL
    pub location: String,
    /// Read the encryption key from this file; `openssl rand -hex 32` makes one
    #[arg(long, value_name = "FILE")]
    pub key_file: Option<PathBuf>,
}

/// The top-level commands for jobs.
#[derive(Debug, Subcommand)]
pub enum JobsCommand {
    /// Create, list and check backups
    #[command(subcommand)]
    Backup(BackupCommand),
    /// Restore a backup into an empty range
    Restore {
        #[command(flatten)]
        archive: ArchiveArgs,
        /// Restore the data as of a version, an RFC 3339 time, or an age such as -5m [default: the latest]
        #[arg(long, value_name = "WHEN", allow_hyphen_values = true)]
        at: Option<String>,
        /// Replace --prefix with this prefix in each key
        #[arg(long, value_name = "PREFIX")]
        new_prefix: Option<String>,
        /// Omit indexes, modules, users, rules and keyspaces, as a restore of a range always does
        #[arg(long)]
        data_only: bool,
        /// Restore users, roles and tokens even if the backup is not encrypted
        #[arg(long, conflicts_with = "data_only")]
        with_users: bool,
        /// Restore no keys, but only indexes, modules, users, rules and keyspaces
        #[arg(long, conflicts_with = "data_only")]
        definitions_only: bool,
        #[command(flatten)]
        job: NewJobArgs,
    },
    /// Revert a range to an earlier time
    Flashback {
        /// Go back to a version, an RFC 3339 time, or an age such as -5m
        #[arg(long, value_name = "WHEN", allow_hyphen_values = true)]
        to: String,
        #[command(flatten)]
        job: NewJobArgs,
    },
    /// Send all changes to files, an HTTP endpoint or another cluster
    Feed(FeedArgs),
    /// Follow and control backups, restores, flashbacks and feeds
    #[command(subcommand)]
    Job(JobCommand),
}

/// Create, list and check backups.
#[derive(Debug, Subcommand)]
pub enum BackupCommand {
    /// Copy a snapshot of all keys, or of a range, to an empty location
    Create {
        #[command(flatten)]
        archive: ArchiveArgs,
        /// Take the snapshot at a version, an RFC 3339 time, or an age such as -5m [default: now]
        #[arg(long, value_name = "WHEN", allow_hyphen_values = true)]
        at: Option<String>,
        /// Keep adding changes in the background, so that any later time can be restored
        #[arg(long)]
        continuous: bool,
        /// Write the changes this often [server default: 10s]
        #[arg(long, value_name = "TIME", requires = "continuous")]
        interval: Option<String>,
        /// Omit indexes, modules, users, rules and keyspaces, as a backup of a range always does
        #[arg(long)]
        data_only: bool,
        #[command(flatten)]
        job: Box<NewJobArgs>,
    },
    /// Print the key ranges and period that a backup covers
    Inspect(ArchiveArgs),
    /// List the backups at or below a location
    List {
        /// Folder, or an s3://, gs:// or az:// URL [default: the node's jobs.directory]
        location: Option<String>,
        /// Describe the backups that are encrypted with the key in this file
        #[arg(long, value_name = "FILE")]
        key_file: Option<PathBuf>,
    },
    /// Read every file of a backup, and fail if one is missing or damaged
    Verify {
        #[command(flatten)]
        archive: ArchiveArgs,
        /// Name the job
        #[arg(long)]
        name: Option<String>,
        /// Read at most this much per second, e.g. 50MiB
        #[arg(long, value_name = "SIZE")]
        rate: Option<String>,
        /// Return as soon as the job has started
        #[arg(long)]
        detach: bool,
    },
}

/// Send all changes to files, an HTTP endpoint or another cluster.
#[derive(Debug, Args)]
pub struct FeedArgs {
    /// Post to this http(s):// URL, or write files to this folder or object store
    #[arg(
        long,
        value_name = "LOCATION",
        required_unless_present = "to_cluster",
        conflicts_with = "to_cluster"
    )]
    pub to: Option<String>,
    /// Replicate to the cluster with these nodes, e.g. https://b1:20180,https://b2:20180
    #[arg(long, value_name = "URL", value_delimiter = ',')]
    pub to_cluster: Option<Vec<String>>,
    /// Read the destination's token from this file
    #[arg(long, value_name = "FILE")]
    pub to_token_file: Option<PathBuf>,
    /// Trust this certificate authority for the destination
    #[arg(long, value_name = "FILE")]
    pub to_ca_file: Option<PathBuf>,
    /// Start after a version, an RFC 3339 time, or an age such as -5m [default: now]
    #[arg(long, value_name = "WHEN", allow_hyphen_values = true)]
    pub from: Option<String>,
    /// Send the existing rows first
    #[arg(long)]
    pub initial: bool,
    /// Send previous values too
    #[arg(long)]
    pub old: bool,
    /// Send a batch this often [server default: 10s for files, otherwise 500ms]
    #[arg(long, value_name = "TIME")]
    pub interval: Option<String>,
    #[command(flatten)]
    pub job: NewJobArgs,
}

/// The argument of the commands that act on one job.
#[derive(Debug, Args)]
pub struct JobName {
    /// Job name
    pub name: String,
}

/// Follow and control jobs.
#[derive(Debug, Subcommand)]
pub enum JobCommand {
    /// List jobs with their progress and lag
    List,
    /// Print a job
    Get(JobName),
    /// Wait until a job is done
    Wait(JobName),
    /// Pause a job
    Pause(JobName),
    /// Continue a paused or failed job
    Resume {
        #[command(flatten)]
        job: JobName,
        /// Move the job to the node at --url; for a restore or flashback, stop its previous node first
        #[arg(long)]
        here: bool,
    },
    /// End a feed or continuous backup, and wait until it has copied everything up to now
    Finish(JobName),
    /// Stop and forget a job; what it has written remains
    Delete(JobName),
}
