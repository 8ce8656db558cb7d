//! Arguments of the local commands: `troupe start`, `demo`, `init` and `doctor`.
use crate::demo::DemoOptions;
use clap::Args;
use std::path::PathBuf;
use troupe_config::{ConfigError, Layers, LogConfig};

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

/// Make copies of a cluster's data directories a separate cluster.
#[derive(Clone, Debug, Args)]
pub struct CloneArgs {
    /// Name of the new cluster; the same for each directory, and new for each clone
    #[arg(long)]
    pub name: String,
    /// Copy of a data directory, which can never rejoin the original; may be repeated
    #[arg(long, value_name = "DIR", required = true)]
    pub data: Vec<PathBuf>,
}

/// Run a small cluster on this machine.
#[derive(Clone, Debug, Args)]
pub struct DemoArgs {
    /// Put the nodes in the regions eu, us and ap, 80 to 200 ms apart; there are then five by default
    #[arg(long)]
    pub geo: bool,
    /// Number of nodes; with fewer than three, data is not replicated
    #[arg(long, default_value_t = 3, default_value_if("geo", "true", "5"), value_parser = clap::value_parser!(u32).range(1..=16))]
    pub nodes: u32,
    /// Initial number of Regions in each of the two key spaces
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..=100_000))]
    pub regions: u32,
    /// Do not split, merge or balance Regions automatically
    #[arg(long)]
    pub fixed_regions: bool,
    /// Set a configuration key on every node; may be repeated
    #[arg(long, value_name = "SECTION.KEY=VALUE")]
    pub set: Vec<String>,
    /// Keep data in this directory and reuse it next time; by default, data is temporary
    #[arg(long, value_name = "DIR")]
    pub keep: Option<PathBuf>,
    /// Run each node as a separate process, so that you can kill one; otherwise, all share one process
    #[arg(long)]
    pub processes: bool,
    /// Use TLS with a new authority, and require clients to sign in
    #[arg(long)]
    pub tls: bool,
    /// HTTP port of the first node; ports that are in use are skipped
    #[arg(long, default_value_t = 20180)]
    pub http_port: u16,
    /// gRPC port of the first node; ports that are in use are skipped
    #[arg(long, default_value_t = 20160)]
    pub grpc_port: u16,
    /// Write a JSON description of the nodes to this file, for scripts
    #[arg(long, value_name = "FILE", requires = "processes")]
    pub control_file: Option<PathBuf>,
    /// Log level or filter, e.g. debug
    #[arg(long, value_name = "FILTER", default_value = "warn")]
    pub log_level: String,
}

impl DemoArgs {
    /// Returns the demo's logging configuration.
    ///
    /// # Errors
    /// Fails if an environment variable sets an invalid key or value.
    pub fn log_config(&self) -> Result<LogConfig, ConfigError> {
        let mut layers = Layers::new();
        layers.environment(std::env::vars())?;
        layers.flag("--log-level", "log.level", &self.log_level)?;
        Ok(layers.load()?.config.log)
    }
}

impl From<DemoArgs> for DemoOptions {
    fn from(args: DemoArgs) -> Self {
        Self {
            nodes: args.nodes,
            regions: args.regions,
            fixed_regions: args.fixed_regions,
            settings: args.set,
            keep: args.keep,
            processes: args.processes,
            tls: args.tls,
            http_port: args.http_port,
            grpc_port: args.grpc_port,
            control_file: args.control_file,
            log_level: args.log_level,
        }
    }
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
