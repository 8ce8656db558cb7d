//! The top level of the command line. Each program's crate defines the arguments of its commands.
pub use troupe_ctl::cli::*;
pub use troupe_demo::cli::*;
pub use troupe_node::cli::*;
pub use troupe_repair::cli::*;
pub use troupe_terminal::cli::*;

use clap::{Parser, Subcommand};

const AFTER_HELP: &str = "\
Exit codes:
  0         success
  1         failure
  2         invalid command line or request
  3         not found: the key, Store, Region or other object does not exist
  4         failed condition or conflict; the request had no effect
  5         unavailable or timed out; the request had no effect
  6         partial success
  7         outcome unknown: the request may have taken effect or still be running
  8         txn run: the conditions did not hold, so `else` ran
  9         txn: the transaction has already committed
  74, 78    file error or corrupt data (74), invalid configuration (78)
  77        not signed in, or not permitted
  130, 143  stopped by a signal

First steps:
  troupe demo                       three nodes on this machine
  troupe kv put hello world         in another terminal
  troupe kv get hello";

/// Troupe: a distributed key-value database built on supervised actors.
#[derive(Debug, Parser)]
#[command(name = "troupe", version, after_help = AFTER_HELP, max_term_width = 100)]
pub struct Cli {
    /// Connection and output options.
    #[command(flatten)]
    pub client: ClientArgs,
    /// The command to run.
    #[command(subcommand)]
    pub command: Command,
}

/// The top-level commands.
#[derive(Debug, Subcommand)]
pub enum Command {
    /// Run a node
    Start(StartArgs),
    /// Run a small cluster on this machine to try things out
    Demo(DemoArgs),
    /// Create the certificate authority for a cluster on several machines
    Init(InitArgs),
    /// Make copies of a cluster's data directories a separate cluster
    Clone(CloneArgs),
    /// Create a token that admits one more node
    JoinToken(JoinTokenArgs),
    /// Manage users, roles and tokens
    #[command(subcommand)]
    Auth(AuthCommand),
    /// Issue a certificate with the authority's key from --certs
    #[command(subcommand)]
    Cert(CertCommand),
    /// Read and write keys and values
    Kv(KvArgs),
    /// Filter, sort and aggregate JSON documents on the nodes that hold them
    Query(Box<QueryArgs>),
    /// Manage secondary indexes, which speed up queries
    #[command(subcommand)]
    Index(IndexCommand),
    /// Manage the WebAssembly modules that queries can call
    Module(ModuleArgs),
    /// Run transactions over any number of keys
    Txn(TxnArgs),
    /// Manage leases, which expire groups of keys together
    Lease(LeaseArgs),
    #[command(flatten)]
    Jobs(Box<JobsCommand>),
    /// Inspect and manage a cluster
    Ctl(CtlArgs),
    /// Rebuild a cluster that has lost its majority for good
    Recover(RecoverArgs),
    /// Watch the nodes, disks, actors, hot Regions and contended keys
    Top(TopArgs),
    /// Replay an actor's last inputs, or profile a node
    #[command(subcommand)]
    Debug(DebugCommand),
    /// Inspect, verify or export a stopped node's directory, without changing it
    #[command(subcommand)]
    Data(DataCommand),
    /// Convert a stopped node's directory that is too old for this build
    ///
    /// Stop all nodes first, and keep a copy: the old build cannot read the result. If the command is
    /// interrupted, run it again.
    Migrate(MigrateArgs),
    /// Run test scripts against fresh clusters
    Scenario(ScenarioArgs),
    /// Check whether this machine is suitable for a node
    Doctor(DoctorArgs),
    /// Print a configuration file with every key explained
    SampleConfig,
    /// Print a completion script for a shell
    Completions {
        /// Shell to generate completions for
        #[arg(value_parser = clap::builder::EnumValueParser::<clap_complete::Shell>::new())]
        shell: clap_complete::Shell,
    },
    /// Write a manual page for each command
    ManPages {
        /// Directory for the pages
        directory: std::path::PathBuf,
    },
}

#[cfg(test)]
mod tests;
