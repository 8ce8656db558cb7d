//! Arguments of `troupe txn`.
use clap::{Args, Subcommand};
use std::path::PathBuf;

/// Run transactions over any number of keys.
#[derive(Debug, Args)]
pub struct TxnArgs {
    /// The subcommand to run.
    #[command(subcommand)]
    pub command: TxnCommand,
}

/// Run transactions over any number of keys.
#[derive(Debug, Subcommand)]
pub enum TxnCommand {
    /// Run a transaction in one request: {"if":[…],"then":[…],"else":[…]}
    ///
    /// Exits with code 8 if the conditions did not hold and the `else` steps ran instead.
    Run(TxnRunArgs),
    /// Begin an interactive transaction and print its id
    Begin(TxnBeginArgs),
    /// Run steps of an interactive transaction: {"ops":[…]}
    Ops(TxnOpsArgs),
    /// Commit an interactive transaction; safe to repeat
    Commit {
        /// Transaction id
        id: String,
        /// Take effect only once, even if the command is repeated with the same idempotency key
        #[arg(long, value_name = "KEY")]
        idempotency_key: Option<String>,
    },
    /// Roll back an interactive transaction; safe to repeat
    Rollback {
        /// Transaction id
        id: String,
    },
    /// Show the state of an interactive transaction
    Status {
        /// Transaction id
        id: String,
    },
    /// Keep an interactive transaction open by resetting its idle timer
    Keepalive {
        /// Transaction id
        id: String,
    },
    /// List the open interactive transactions on the node at --url
    List,
}

/// Transaction settings. The server has a default for each.
#[derive(Clone, Debug, Default, Args)]
pub struct TxnSettingsArgs {
    /// Detect conflicts at commit (optimistic) or lock keys first (pessimistic)
    /// [server default: optimistic]
    #[arg(long, value_parser = ["optimistic", "pessimistic"])]
    pub mode: Option<String>,
    /// Isolation level; serializable validates reads at commit [server default: snapshot]
    #[arg(long, value_parser = ["snapshot", "serializable"])]
    pub isolation: Option<String>,
    /// Commit protocol [server default: auto]
    #[arg(long, value_parser = ["auto", "async", "two_phase"])]
    pub commit: Option<String>,
    /// How long to wait for other transactions' locks, e.g. 1s; 0s disables waiting
    #[arg(long, value_name = "TIME")]
    pub lock_wait: Option<String>,
}

/// Run a transaction in one request.
#[derive(Debug, Args)]
pub struct TxnRunArgs {
    /// File with the body of POST /v1/txn; - for stdin
    pub file: PathBuf,
    /// Transaction settings.
    #[command(flatten)]
    pub settings: TxnSettingsArgs,
    /// Use the keyspace with this id [default: 0]
    #[arg(long, value_name = "ID")]
    pub keyspace: Option<u32>,
    /// Take effect only once, even if the command is repeated with the same idempotency key
    #[arg(long, value_name = "KEY")]
    pub idempotency_key: Option<String>,
    /// Encoding of keys and values in the output: auto, utf8, b64, hex or json
    #[arg(long)]
    pub enc: Option<String>,
}

/// Begin an interactive transaction.
#[derive(Debug, Args)]
pub struct TxnBeginArgs {
    /// Transaction settings.
    #[command(flatten)]
    pub settings: TxnSettingsArgs,
    /// Idle timeout: roll back after this long without a request, e.g. 30s
    #[arg(long, value_name = "TIME")]
    pub ttl: Option<String>,
}

/// Run steps of an interactive transaction.
#[derive(Debug, Args)]
pub struct TxnOpsArgs {
    /// Transaction id
    pub id: String,
    /// File with the body of POST /v1/txns/ID/ops; - for stdin
    pub file: PathBuf,
    /// Encoding of keys and values in the output: auto, utf8, b64, hex or json
    #[arg(long)]
    pub enc: Option<String>,
}
