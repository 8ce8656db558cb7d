//! Arguments of `troupe demo`.
use crate::demo::DemoOptions;
use clap::Args;
use std::path::PathBuf;
use troupe_config::{ConfigError, Layers, LogConfig};

/// Run a small cluster on this machine.
#[derive(Clone, Debug, Args)]
pub struct DemoArgs {
    /// Put the nodes in the regions eu, us and ap, 80 to 200 ms apart; there are then five by default
    #[arg(long)]
    pub geo: bool,
    /// Number of nodes; with fewer than three, data is not replicated
    #[arg(long, default_value_t = 3, default_value_if("geo", "true", "5"), value_parser = clap::value_parser!(u32).range(1..=16))]
    pub nodes: u32,
    /// Initial number of Regions in each of the two spaces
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
    /// Run the nodes as `troupe start` does, without /v1/faults; print their process ids, and log to files
    #[arg(long)]
    pub processes: bool,
    /// Offer /v1/faults even with --processes
    #[arg(long)]
    pub faults: bool,
    /// Run all nodes in this process, for a debugger; there is then no /v1/faults
    #[arg(long, conflicts_with_all = ["processes", "faults", "for_test", "control_file"])]
    pub one_process: bool,
    /// Take free ports, print the nodes as JSON once they are ready, and stop when the input ends
    ///
    /// If the input has a line, it names a directory in which to leave the logs and slow traces.
    #[arg(long, conflicts_with = "tls")]
    pub for_test: bool,
    /// Run as one of the demo's nodes, with this configuration file
    #[arg(long, hide = true)]
    pub as_node: Option<PathBuf>,
    /// Use TLS with a new authority, and require clients to sign in
    #[arg(long)]
    pub tls: bool,
    /// HTTP port of the first node; ports that are in use are skipped
    #[arg(long, default_value_t = 20180, default_value_if("for_test", "true", "0"))]
    pub http_port: u16,
    /// gRPC port of the first node; ports that are in use are skipped
    #[arg(long, default_value_t = 20160, default_value_if("for_test", "true", "0"))]
    pub grpc_port: u16,
    /// Write a JSON description of the nodes to this file, for scripts
    #[arg(long, value_name = "FILE")]
    pub control_file: Option<PathBuf>,
    /// Log level or filter, e.g. debug
    #[arg(
        long,
        value_name = "FILTER",
        default_value = "warn",
        default_value_if("for_test", "true", "info")
    )]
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
