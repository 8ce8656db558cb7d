//! Arguments of `troupe recover`.
use clap::{Args, Subcommand};
use std::path::PathBuf;
use troupe_terminal::cli::GiveUpArgs;

/// Without a subcommand, this collects, plans and applies on one machine.
#[derive(Debug, Args)]
#[command(args_conflicts_with_subcommands = true, subcommand_negates_reqs = true)]
pub struct RecoverArgs {
    #[command(subcommand)]
    pub command: Option<RecoverCommand>,
    /// Data directory of a stopped survivor; repeat for each. All other Stores are given up
    #[arg(long, value_name = "DIR", required = true)]
    pub data: Vec<PathBuf>,
    /// Show the plan and what may be lost, and change nothing
    #[arg(long)]
    pub dry_run: bool,
    /// Continue even if a lost node's address accepts connections
    #[arg(long)]
    pub ignore_running: bool,
}

/// The steps for survivors on several machines, and for a cluster that still runs.
#[derive(Debug, Subcommand)]
pub enum RecoverCommand {
    /// Write a report on a stopped survivor, without changing it
    Collect {
        /// Data directory; repeat for each disk
        #[arg(long, value_name = "DIR", required = true)]
        data: Vec<PathBuf>,
        /// File for the report
        #[arg(long, value_name = "FILE")]
        out: PathBuf,
    },
    /// Make a plan from the reports of all survivors, and show what may be lost
    Plan {
        /// Files from `troupe recover collect`
        #[arg(value_name = "REPORT", required = true)]
        reports: Vec<PathBuf>,
        /// File for the plan
        #[arg(long, value_name = "FILE")]
        out: PathBuf,
    },
    /// Carry out a plan on a stopped survivor
    Apply {
        /// File from `troupe recover plan`
        plan: PathBuf,
        /// Data directory; repeat for each disk
        #[arg(long, value_name = "DIR", required = true)]
        data: Vec<PathBuf>,
        /// Continue even if a lost node's address accepts connections
        #[arg(long)]
        ignore_running: bool,
    },
    /// Give up the ranges that have no replica left, while the cluster runs
    GiveUp(GiveUpArgs),
}
