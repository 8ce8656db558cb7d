//! Arguments of `troupe kv patch`.
use clap::Args;

/// Change and test fields of a JSON document.
#[derive(Debug, Args)]
pub struct PatchArgs {
    /// Key of the document
    pub key: String,
    /// Fields to set, e.g. {"price":5,"old":null}, or an array of operations, e.g.
    /// {"op":"increment","path":"/stock","value":-1}; - for stdin
    pub patch: String,
    /// Treat a missing key as {}
    #[arg(long)]
    pub create: bool,
    /// Do not print the new document
    #[arg(long)]
    pub keys_only: bool,
    /// New time to live, e.g. 30s, or `none` to never expire [default: unchanged]
    #[arg(long)]
    pub ttl: Option<String>,
    /// Attach the key to a lease; if omitted, it is detached from any lease
    #[arg(long, value_name = "ID")]
    pub lease: Option<String>,
    /// Write only if the key still has this version
    #[arg(long, value_name = "VERSION")]
    pub if_match: Option<String>,
    /// Take effect only once, even if the command is repeated with the same idempotency key
    #[arg(long, value_name = "KEY")]
    pub idempotency_key: Option<String>,
}
