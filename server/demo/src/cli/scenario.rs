//! Arguments of `troupe scenario`.
use clap::{Args, Subcommand};
use std::path::PathBuf;

/// Run test scripts against fresh clusters.
#[derive(Debug, Args)]
pub struct ScenarioArgs {
    /// Directory of scripts [default: `scenarios` in the current directory or a parent, and the built-in examples]
    #[arg(long, global = true, value_name = "DIR")]
    pub dir: Option<PathBuf>,
    /// The subcommand to run.
    #[command(subcommand)]
    pub command: ScenarioCommand,
}

/// List, run or create scenarios.
#[derive(Debug, Subcommand)]
pub enum ScenarioCommand {
    /// List scripts with their purpose and requirements
    List,
    /// Run scripts, each against a fresh cluster
    Run(ScenarioRunArgs),
    /// Start a script of your own, from a working example
    New {
        /// Name of the script, without .sh
        name: String,
    },
}

/// Run scripts, each against a fresh cluster.
#[derive(Clone, Debug, Args)]
pub struct ScenarioRunArgs {
    /// Script names or paths, or `all`, which leaves out the examples if you have a directory of scripts
    #[arg(required = true)]
    pub names: Vec<String>,
    /// Run this many scripts at a time, if they are marked `# parallel: yes`
    #[arg(long, short, default_value_t = 1, value_parser = clap::value_parser!(u16).range(1..=64))]
    pub jobs: u16,
    /// Keep data and logs even when a script passes
    #[arg(long)]
    pub keep: bool,
    /// Keep data and logs here instead of in the system's temporary directory
    #[arg(long, value_name = "DIR")]
    pub work_dir: Option<PathBuf>,
}
