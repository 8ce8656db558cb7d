//! Arguments of `troupe ctl`.
use super::geo::HomeCommand;
use super::placement::{ConfigCommand, RuleCommand, SchedulerCommand};
use super::{RangeArgs, SpaceName};
use clap::{Args, Subcommand};
use std::time::Duration;

/// Inspect and manage a cluster.
#[derive(Debug, Args)]
pub struct CtlArgs {
    /// The subcommand to run.
    #[command(subcommand)]
    pub command: CtlCommand,
}

/// Inspect and manage a cluster.
#[derive(Debug, Subcommand)]
pub enum CtlCommand {
    /// Show the cluster's nodes and the Placement Driver leader
    Cluster,
    /// List what is wrong with the cluster, and what to do about it
    ///
    /// Exits with 1 if there is a problem, and with 6 if none was found but some checks could not be made.
    Problems,
    /// Check whether a node can stop
    #[command(subcommand)]
    Node(NodeCommand),
    /// List all Stores
    Stores,
    /// Show how much of each Store is encrypted, and under which master key
    ///
    /// Reads every node's /metrics. Exits with 1 if a node cannot check its keys, and with 6 if one did not answer.
    Encryption,
    /// Show, drain or remove a Store, or set its weights or labels
    #[command(subcommand)]
    Store(StoreCommand),
    /// List Regions in key order
    Regions(RegionsArgs),
    /// Show, split or merge a Region, or change its replicas
    #[command(subcommand)]
    Region(RegionCommand),
    /// List or unpin the boundaries that automatic merges leave in place
    #[command(subcommand)]
    Boundary(BoundaryCommand),
    /// Keep automatic splits from separating related keys
    #[command(subcommand)]
    KeepTogether(KeepTogetherCommand),
    /// List the Regions that get the most requests
    Hot {
        /// Maximum number of Regions
        #[arg(long)]
        limit: Option<u64>,
    },
    /// List schedulers and checkers, and why they did or did not act
    Schedulers,
    /// Show, switch or pause a scheduler
    #[command(subcommand)]
    Scheduler(SchedulerCommand),
    /// Manage the rules that say where replicas and leaders belong
    #[command(subcommand)]
    Rule(RuleCommand),
    /// Say in which regions data belongs, and what it must survive
    #[command(subcommand)]
    Home(HomeCommand),
    /// Show the regions of the world that the nodes are in, and the round trips between them
    Geo,
    /// Show what would stop, and what could be lost, without some nodes
    WhatIf {
        /// The labels of those nodes, e.g. region=eu, 'region=eu|us' or region=eu,zone=a
        #[arg(long, value_name = "CONSTRAINTS")]
        lose: String,
    },
    /// Spread the Regions of a range evenly over all Stores
    Scatter {
        /// The keys to scatter.
        #[command(flatten)]
        range: RangeArgs,
        /// How to interpret the keys.
        #[command(flatten)]
        keys: SpaceArgs,
    },
    /// List the actors on the node at --url
    Actors {
        /// Only actors of this kind, e.g. region_peer
        #[arg(long)]
        kind: Option<String>,
        /// Only actors in this state: starting, running, asleep, backing_off, quarantined or stopped
        #[arg(long)]
        state: Option<String>,
        /// Sort by depth, restarts, handled or max_wait, largest first
        #[arg(long)]
        sort: Option<String>,
        /// Maximum number of actors
        #[arg(long)]
        limit: Option<u64>,
    },
    /// Show an actor and its most recent inputs
    Actor {
        /// Actor id
        id: String,
    },
    /// List actor crashes on the node at --url
    Restarts,
    /// List recent requests that were slow or failed, on all nodes
    Slow,
    /// List the slow calls of one TiDB or TiKV transaction, with the locks that they met
    Calls {
        /// The transaction's start timestamp, such as `Txn_start_ts` in TiDB's slow log
        start_ts: u64,
    },
    /// List recent traces, or show one request's steps and timings across all nodes
    Traces {
        /// Trace id; omit it to list recent traces
        id: Option<String>,
        /// Print the trace as a tree (text), or for another tool
        #[arg(long, requires = "id", value_parser = ["text", "mermaid", "perfetto", "otlp"])]
        format: Option<String>,
        /// Include forwarding messages, which are hidden by default
        #[arg(long, requires = "id")]
        all: bool,
    },
    /// List running and recent operators (changes to Regions), or show or cancel one
    Operators(OperatorsArgs),
    /// List locks, or resolve locks left by finished transactions
    Locks(LocksArgs),
    /// List transactions that are waiting for locks, and recent deadlocks
    Deadlocks,
    /// Show or advance the garbage collection safe point, or manage barriers
    Gc {
        /// The subcommand to run [default: status]
        #[command(subcommand)]
        command: Option<GcCommand>,
    },
    /// Show or change the cluster's settings, or check configuration files
    #[command(subcommand)]
    Config(ConfigCommand),
}

/// Which operators to list, or which one to show.
#[derive(Debug, Args)]
pub struct OperatorsArgs {
    /// Operator id
    #[arg(conflicts_with_all = ["region", "state", "since", "limit"])]
    pub id: Option<u64>,
    /// Cancel the operator; its completed steps stay in effect
    #[arg(long, requires = "id")]
    pub cancel: bool,
    /// Only operators for this Region
    #[arg(long)]
    pub region: Option<u64>,
    /// Only operators in this state: running, succeeded, timed_out, cancelled or unknown
    #[arg(long)]
    pub state: Option<String>,
    /// Only operators that started after this one
    #[arg(long, value_name = "ID")]
    pub since: Option<u64>,
    /// Maximum number of operators
    #[arg(long)]
    pub limit: Option<u64>,
}

/// List or resolve transaction locks.
#[derive(Debug, Args)]
#[command(args_conflicts_with_subcommands = true)]
pub struct LocksArgs {
    /// Options for the default `list` subcommand.
    #[command(flatten)]
    pub list: Box<LockListArgs>,
    /// The subcommand to run [default: list]
    #[command(subcommand)]
    pub command: Option<LocksCommand>,
}

/// List or resolve transaction locks.
#[derive(Debug, Subcommand)]
pub enum LocksCommand {
    /// List locks in key order
    List(Box<LockListArgs>),
    /// Commit or roll back locks left by finished or expired transactions
    Resolve {
        /// The locks to resolve.
        #[command(flatten)]
        range: KeyRangeArgs,
    },
}

/// Which locks to list.
#[derive(Clone, Debug, Default, Args)]
pub struct LockListArgs {
    /// The locks to list.
    #[command(flatten)]
    pub range: KeyRangeArgs,
    /// Maximum number of locks
    #[arg(long)]
    pub limit: Option<u64>,
    /// Resume from the cursor printed by a previous call
    #[arg(long)]
    pub cursor: Option<String>,
}

/// Selects locks in the transactional space; by default, all of them.
#[derive(Clone, Debug, Default, Args)]
pub struct KeyRangeArgs {
    /// The key range to search.
    #[command(flatten)]
    pub keys: RangeArgs,
    /// Interpret keys as hexadecimal
    #[arg(long)]
    pub hex: bool,
    /// Use the keyspace with this id [default: 0]
    #[arg(long, value_name = "ID")]
    pub keyspace: Option<u32>,
    /// Only transactions that began by this time: a timestamp, an RFC 3339 time, or an age such as -5s
    #[arg(long, value_name = "WHEN", allow_hyphen_values = true)]
    pub began_by: Option<String>,
}

/// Manage garbage collection of old versions.
#[derive(Debug, Subcommand)]
pub enum GcCommand {
    /// Show safe points and barriers
    Status,
    /// Advance the safe point: versions superseded before it may be removed, unless a barrier keeps
    /// them
    Advance {
        /// A timestamp, an RFC 3339 time, or an age such as -10m
        #[arg(value_name = "WHEN", allow_hyphen_values = true)]
        safe_point: String,
    },
    /// Manage barriers, which protect old versions from garbage collection
    #[command(subcommand)]
    Barrier(BarrierCommand),
}

/// Manage garbage collection barriers.
#[derive(Debug, Subcommand)]
pub enum BarrierCommand {
    /// Set a barrier that keeps versions from a given time onwards
    Set {
        /// Name of the service that owns the barrier; one barrier per service
        service: String,
        /// Earliest time to keep: a timestamp, an RFC 3339 time, or an age such as -10m
        #[arg(long, value_name = "WHEN", allow_hyphen_values = true)]
        at: String,
        /// Lifetime of the barrier, e.g. 1h [server default: jobs.hold, a day]
        #[arg(long, value_name = "TIME")]
        ttl: Option<String>,
    },
    /// Remove a barrier
    Remove {
        /// Name of the service
        service: String,
    },
}

/// Check whether a node can stop.
#[derive(Debug, Subcommand)]
pub enum NodeCommand {
    /// Check that the Placement Driver and every Region keep a caught-up majority without a node
    ///
    /// Exits with 1 if the node is needed, and with 6 if that cannot be told. It stops and reserves nothing.
    CanStop {
        /// Node id [default: the node at --url]
        id: Option<u64>,
        /// How long to wait for a yes, e.g. 30m
        #[arg(long, value_parser = troupe_config::units::duration::from_text)]
        wait: Option<Duration>,
    },
}

/// Show, drain or remove a Store, or set its weights or labels.
#[derive(Debug, Subcommand)]
pub enum StoreCommand {
    /// Show a Store
    Show {
        /// Store id
        id: u64,
    },
    /// Move all replicas off a Store
    Drain {
        /// Store id
        id: u64,
    },
    /// Stop draining a Store, so that it accepts replicas again
    Undrain {
        /// Store id
        id: u64,
    },
    /// Change a Store's share of the data or the leaders, or its snapshot limit
    #[command(group = clap::ArgGroup::new("changes").required(true).multiple(true))]
    Set {
        /// Store id
        id: u64,
        /// Share of the data, from 0.01 to 100; new Stores have 1
        #[arg(long, group = "changes", value_name = "WEIGHT")]
        region_weight: Option<f64>,
        /// Share of the leaders, from 0 to 100; 0 moves all leaders away
        #[arg(long, group = "changes", value_name = "WEIGHT")]
        leader_weight: Option<f64>,
        /// Snapshots to receive, and to send, at a time; 0 uses schedule.snapshots-per-store
        #[arg(long, group = "changes", value_name = "COUNT")]
        snapshot_limit: Option<u32>,
    },
    /// Change the labels of a Store's node; they last until it is started with other labels than before
    #[command(group = clap::ArgGroup::new("changes").required(true).multiple(true))]
    Label {
        /// Store id
        id: u64,
        /// Labels to set, e.g. zone=b
        #[arg(group = "changes", value_name = "NAME=VALUE", value_delimiter = ',', value_parser = label)]
        set: Vec<(String, String)>,
        /// Label to remove; may be repeated
        #[arg(long, group = "changes", value_name = "NAME", value_delimiter = ',')]
        remove: Vec<String>,
    },
    /// Remove a drained, empty Store from the cluster
    Remove {
        /// Store id
        id: u64,
    },
}

fn label(text: &str) -> Result<(String, String), &'static str> {
    let (name, value) = text.split_once('=').ok_or("expected NAME=VALUE")?;
    Ok((name.trim().to_owned(), value.trim().to_owned()))
}

/// Which Regions to list.
#[derive(Debug, Args)]
pub struct RegionsArgs {
    /// Only Regions with a replica on this Store
    #[arg(long)]
    pub store: Option<u64>,
    /// Only the Region that holds this key
    #[arg(long)]
    pub key: Option<String>,
    /// Space of --key [default: kv]
    #[arg(long, value_enum, requires = "key")]
    pub space: Option<SpaceName>,
    /// Id of the keyspace of --key [default: 0]
    #[arg(long, value_name = "ID", requires = "key")]
    pub keyspace: Option<u32>,
    /// Interpret --key as hexadecimal
    #[arg(long, requires = "key")]
    pub hex: bool,
    /// Maximum number of Regions
    #[arg(long)]
    pub limit: Option<u64>,
    /// Resume from the cursor printed by a previous call
    #[arg(long)]
    pub cursor: Option<String>,
}

/// A Region, and how long to wait for the change.
#[derive(Debug, Args)]
pub struct RegionTarget {
    /// Region id
    pub id: u64,
    /// How long to wait for the change to finish; without it, return once it has started
    #[arg(long, value_parser = troupe_config::units::duration::from_text)]
    pub wait: Option<Duration>,
}

/// A Region whose replicas or leader are to change.
#[derive(Debug, Args)]
pub struct PeerTarget {
    /// The Region, and how long to wait.
    #[command(flatten)]
    pub region: RegionTarget,
    /// Only check the change and show its steps
    #[arg(long, conflicts_with = "wait")]
    pub dry_run: bool,
}

/// Show, split or merge a Region, or change its replicas.
#[derive(Debug, Subcommand)]
pub enum RegionCommand {
    /// Show a Region and the state of each replica
    Show {
        /// Region id
        id: u64,
    },
    /// Split a Region, and pin the new boundaries
    Split {
        /// The Region to change.
        #[command(flatten)]
        target: RegionTarget,
        /// First key of each new Region; without keys, split in the middle
        #[arg(value_name = "KEY")]
        keys: Vec<String>,
        /// Use the keyspace with this id [default: 0]
        #[arg(long, value_name = "ID", requires = "keys")]
        keyspace: Option<u32>,
        /// Interpret keys as hexadecimal
        #[arg(long)]
        hex: bool,
    },
    /// Merge a Region with a neighbour; the left one keeps its id
    Merge {
        /// The Region to change.
        #[command(flatten)]
        target: RegionTarget,
        /// Left or right neighbour to merge with [default: the right one]
        #[arg(long, value_name = "ID")]
        with: Option<u64>,
    },
    /// List recent splits and merges, and why they happened
    History {
        /// Only changes that involve this Region
        id: Option<u64>,
        /// Maximum number of changes
        #[arg(long)]
        limit: Option<u64>,
    },
    /// Add a replica on a Store
    AddPeer {
        /// The Region to change.
        #[command(flatten)]
        target: PeerTarget,
        /// Store to add the replica to
        #[arg(long)]
        store: u64,
        /// Add a learner, which does not vote
        #[arg(long)]
        learner: bool,
    },
    /// Remove the replica on a Store
    RemovePeer {
        /// The Region to change.
        #[command(flatten)]
        target: PeerTarget,
        /// Store to remove the replica from
        #[arg(long)]
        store: u64,
    },
    /// Move a replica from one Store to another
    MovePeer {
        /// The Region to change.
        #[command(flatten)]
        target: PeerTarget,
        /// Source Store
        #[arg(long)]
        from: u64,
        /// Destination Store
        #[arg(long)]
        to: u64,
    },
    /// Transfer leadership to the replica on a Store
    TransferLeader {
        /// The Region to change.
        #[command(flatten)]
        target: PeerTarget,
        /// Store of the new leader
        #[arg(long)]
        store: u64,
    },
    /// Release a replica from quarantine
    Release {
        /// Region id
        id: u64,
        /// Store that holds the replica
        #[arg(long)]
        store: u64,
        /// Release it even if a consistency check found that its data differs
        #[arg(long)]
        force: bool,
    },
    /// Compare the replicas' data, and quarantine a minority that differs
    Check {
        /// Region id
        id: u64,
    },
}

/// How to interpret the keys on the command line.
#[derive(Debug, Args)]
pub struct SpaceArgs {
    /// Space of the keys: transactional or raw
    #[arg(long, value_enum, default_value_t)]
    pub space: SpaceName,
    /// Use the keyspace with this id [default: 0]
    #[arg(long, value_name = "ID")]
    pub keyspace: Option<u32>,
    /// Interpret keys as hexadecimal
    #[arg(long)]
    pub hex: bool,
}

/// Manage pinned boundaries. `troupe ctl region split` creates them.
#[derive(Debug, Subcommand)]
pub enum BoundaryCommand {
    /// List pinned boundaries in key order
    List {
        /// Only this space
        #[arg(long, value_enum)]
        space: Option<SpaceName>,
        /// Maximum number of boundaries
        #[arg(long)]
        limit: Option<u64>,
        /// Resume from the cursor printed by a previous call
        #[arg(long)]
        cursor: Option<String>,
    },
    /// Allow the Regions on either side of a boundary to merge automatically
    Unpin {
        /// First key after the boundary
        key: String,
        /// How to interpret the key.
        #[command(flatten)]
        keys: SpaceArgs,
    },
}

/// Manage the rules that keep related keys in one Region.
#[derive(Debug, Subcommand)]
pub enum KeepTogetherCommand {
    /// List all rules
    List,
    /// Add a rule, or replace the one with the same prefix
    Set {
        /// Apply the rule to keys with this prefix, e.g. user/
        prefix: String,
        /// Keep keys together if they are equal up to the first delimiter after the prefix; without
        /// it, keep all keys with the prefix together
        #[arg(long)]
        delimiter: Option<String>,
        /// How to interpret the prefix and delimiter.
        #[command(flatten)]
        keys: SpaceArgs,
    },
    /// Remove a rule
    Remove {
        /// Prefix of the rule
        prefix: String,
        /// How to interpret the prefix.
        #[command(flatten)]
        keys: SpaceArgs,
    },
}
