//! Arguments of `troupe start`, `init`, `cert` and `doctor`.
use clap::{Args, Subcommand};
use std::path::PathBuf;
use std::time::Duration;

/// Run a node.
#[derive(Clone, Debug, Default, Args)]
pub struct StartArgs {
    /// Configuration file; `troupe sample-config` prints one
    #[arg(long, env = "TROUPE_CONFIG")]
    pub config: Option<PathBuf>,
    /// Address of the JSON API [node.http-address]
    #[arg(long, value_name = "HOST:PORT")]
    pub http: Option<String>,
    /// Address for other nodes and TiKV's clients [node.grpc-address]
    #[arg(long, value_name = "HOST:PORT")]
    pub grpc: Option<String>,
    /// Data directory; repeat for each disk [node.data]
    #[arg(long, value_name = "DIR")]
    pub data: Vec<PathBuf>,
    /// HTTP address of a node in the cluster to join; may be repeated [cluster.join]
    #[arg(long, value_name = "HOST[:PORT]")]
    pub join: Vec<String>,
    /// Run a cluster of its own, even if another cluster expects a member at these addresses
    #[arg(long, conflicts_with = "join")]
    pub new_cluster: bool,
    /// Wait for the cluster in --join; if all nodes there are empty and have this flag, the first creates it
    #[arg(long, conflicts_with_all = ["new_cluster", "token"])]
    pub create_if_new: bool,
    /// One-time token from `troupe join-token`; ignored while the node has a valid certificate
    #[arg(long, env = "TROUPE_JOIN_TOKEN", hide_env_values = true)]
    pub token: Option<String>,
    /// Location label, e.g. zone=a; may be repeated [node.labels]
    #[arg(long, value_name = "NAME=VALUE")]
    pub label: Vec<String>,
    /// Use TLS, with ca.crt, node.crt and node.key from this directory [node.certs]
    #[arg(long, value_name = "DIR")]
    pub certs: Option<PathBuf>,
    /// Allow non-loopback addresses without TLS; anyone who can connect has full access [node.insecure]
    #[arg(long)]
    pub insecure: bool,
    /// Log level or filter, e.g. debug [log.level]
    #[arg(long, value_name = "FILTER")]
    pub log_level: Option<String>,
    /// Log format: auto, human or json [log.format]
    #[arg(long, value_name = "FORMAT")]
    pub log_format: Option<String>,
    /// Set any configuration key; may be repeated
    #[arg(long, value_name = "SECTION.KEY=VALUE")]
    pub set: Vec<String>,
    /// Use the demo's short timeouts, for nodes on one machine; explicit settings take precedence
    #[arg(long)]
    pub fast_clock: bool,
    /// Check the configuration without starting the node
    #[arg(long)]
    pub check_config: bool,
}

/// Create the certificate authority of a new cluster.
#[derive(Clone, Debug, Args)]
pub struct InitArgs {
    /// Name or IP address at which others reach this machine; may be repeated [default: its address on the default route]
    #[arg(long)]
    pub host: Vec<String>,
    /// The first node's data directory, which gets its certificate
    #[arg(long, value_name = "DIR", default_value = "data")]
    pub data: PathBuf,
    /// Directory for the authority and the administrator's certificate
    #[arg(long, value_name = "DIR", default_value = "certs")]
    pub out: PathBuf,
}

/// Check whether this machine is suitable for a node.
#[derive(Clone, Debug, Args)]
pub struct DoctorArgs {
    /// Configuration file of the node
    #[arg(long, env = "TROUPE_CONFIG")]
    pub config: Option<PathBuf>,
    /// Data directory to check, instead of the configured ones; may be repeated
    #[arg(long, value_name = "DIR")]
    pub data: Vec<PathBuf>,
}

/// Issue a certificate.
#[derive(Debug, Subcommand)]
pub enum CertCommand {
    /// Issue a certificate for a user
    Client {
        /// Name of the user
        user: String,
        /// Lifetime, at most 3650d
        #[arg(long, default_value = "365d", value_parser = troupe_config::units::duration::from_text)]
        ttl: Duration,
        /// Directory to write to; a key that is already there is kept
        #[arg(long, value_name = "DIR")]
        out: PathBuf,
    },
    /// Issue a certificate for a node
    Node {
        /// Names or IP addresses of the node; it listens at the first by default
        #[arg(required = true)]
        hosts: Vec<String>,
        /// Directory to write to, usually certs in the data directory; a key that is already there is kept
        #[arg(long, value_name = "DIR")]
        out: PathBuf,
    },
}
