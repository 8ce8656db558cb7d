//! Arguments of `troupe lease`.
use clap::{Args, Subcommand};

/// Manage leases in the kv space.
#[derive(Debug, Args)]
pub struct LeaseArgs {
    /// The subcommand to run.
    #[command(subcommand)]
    pub command: LeaseCommand,
}

/// Manage leases in the kv space.
#[derive(Debug, Subcommand)]
pub enum LeaseCommand {
    /// Grant a lease and print its id; `troupe kv put --lease ID` attaches keys to it
    Grant {
        /// Time to live after each keepalive, e.g. 30s
        ttl: String,
    },
    /// Reset a lease to its full time to live
    Keepalive {
        /// Lease id
        id: String,
    },
    /// Revoke a lease and delete its keys
    Revoke {
        /// Lease id
        id: String,
    },
    /// Print a lease's total and remaining time to live
    Get {
        /// Lease id
        id: String,
    },
    /// List the keys attached to a lease
    Keys {
        /// Lease id
        id: String,
        /// Maximum number of keys
        #[arg(long)]
        limit: Option<u64>,
        /// Resume from the cursor printed by a previous call
        #[arg(long)]
        cursor: Option<String>,
    },
    /// List leases
    List {
        /// Maximum number of leases
        #[arg(long)]
        limit: Option<u64>,
        /// Resume from the cursor printed by a previous call
        #[arg(long)]
        cursor: Option<String>,
    },
}
