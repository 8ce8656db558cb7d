//! Arguments of the `troupe ctl` commands for schedulers, placement rules and settings.
use super::RangeArgs;
use clap::{Args, Subcommand};
use std::path::PathBuf;
use std::time::Duration;

/// Show, switch or pause a scheduler. `troupe ctl schedulers` lists their names.
#[derive(Debug, Subcommand)]
pub enum SchedulerCommand {
    /// Show a scheduler, and why it did or did not act
    Show {
        /// Name of the scheduler
        name: String,
    },
    /// Switch a scheduler on, or end its pause
    On {
        /// Name of the scheduler
        name: String,
    },
    /// Switch a scheduler off; its running operators continue
    Off {
        /// Name of the scheduler
        name: String,
    },
    /// Pause a scheduler for a while
    Pause {
        /// Name of the scheduler
        name: String,
        /// Length of the pause, e.g. 10m
        #[arg(long = "for", value_name = "TIME", value_parser = troupe_config::units::duration::from_text)]
        length: Duration,
    },
}

/// Manage placement rules.
#[derive(Debug, Subcommand)]
pub enum RuleCommand {
    /// List all rules
    List,
    /// Add a rule, or replace the one with the same name
    Set(Box<RuleArgs>),
    /// Remove a rule
    Remove {
        /// GROUP/ID
        #[arg(value_parser = rule_name)]
        name: String,
        /// Preview options.
        #[command(flatten)]
        preview: PreviewArgs,
    },
    /// List the Regions that break their rule, and what will be done about it
    Check {
        /// Resume from the cursor printed by a previous call
        #[arg(long)]
        cursor: Option<String>,
    },
}

/// Whether to show the effect of a change instead of making it.
#[derive(Debug, Args)]
pub struct PreviewArgs {
    /// Only show what would move
    #[arg(long)]
    pub dry_run: bool,
    /// Resume a dry run from the cursor printed by a previous call
    #[arg(long, requires = "dry_run")]
    pub cursor: Option<String>,
}

/// A placement rule.
#[derive(Debug, Args)]
pub struct RuleArgs {
    /// GROUP/ID, e.g. shop/eu
    #[arg(value_parser = rule_name)]
    pub name: String,
    /// Space, all of it unless you give keys; system is the Placement Driver's Region
    #[arg(long, default_value = "kv", value_parser = ["kv", "raw", "system", "all"])]
    pub space: String,
    /// The keys that the rule applies to.
    #[command(flatten)]
    pub range: RangeArgs,
    /// Interpret keys as hexadecimal
    #[arg(long)]
    pub hex: bool,
    /// Place voters, e.g. 3 or 2:region=eu,ssd; may be repeated
    #[arg(long, required = true, value_name = "COUNT[:CONSTRAINTS]", value_parser = replicas)]
    pub voters: Vec<(u32, Vec<String>)>,
    /// Place learners, in the same way
    #[arg(long, value_name = "COUNT[:CONSTRAINTS]", value_parser = replicas)]
    pub learners: Vec<(u32, Vec<String>)>,
    /// Never put two voters, or two learners, in one location at this level, e.g. zone
    #[arg(long, value_name = "LABEL")]
    pub isolation: Option<String>,
    /// Prefer leaders on Stores that meet these constraints, e.g. region=eu
    #[arg(long, value_name = "CONSTRAINTS", value_delimiter = ',')]
    pub leaders: Vec<String>,
    /// Override overlapping rules that have a lower priority [default: 0]
    #[arg(long)]
    pub priority: Option<u32>,
    /// Preview options.
    #[command(flatten)]
    pub preview: PreviewArgs,
}

impl RuleArgs {
    /// Returns the total number of voters.
    #[must_use]
    pub fn voter_count(&self) -> u64 {
        self.voters.iter().map(|(count, _)| u64::from(*count)).sum()
    }
}

fn rule_name(text: &str) -> Result<String, String> {
    text.parse::<troupe_types::pd::rules::RuleName>().map(|name| name.to_string())
}

fn replicas(text: &str) -> Result<(u32, Vec<String>), String> {
    let (count, constraints) = text.split_once(':').unwrap_or((text, ""));
    let count = count.parse().map_err(|_| format!("`{count}` is not a number of replicas"))?;
    Ok((count, constraints.split(',').filter(|it| !it.is_empty()).map(str::to_owned).collect()))
}

fn setting(text: &str) -> Result<(String, String), &'static str> {
    let (key, value) = text.split_once('=').ok_or("expected SECTION.KEY=VALUE")?;
    Ok((key.to_owned(), value.to_owned()))
}

/// Show or change the cluster's settings, or check configuration files.
#[derive(Debug, Subcommand)]
pub enum ConfigCommand {
    /// List the keys that are set for the whole cluster
    List,
    /// Show the configuration of the node at --url, and where each value comes from
    Show {
        /// Only keys with this prefix, e.g. schedule
        key: Option<String>,
    },
    /// Set keys for the whole cluster
    Set {
        /// New values, e.g. schedule.replace-down-after=10m
        #[arg(required = true, value_name = "KEY=VALUE", value_parser = setting)]
        settings: Vec<(String, String)>,
    },
    /// Unset keys for the whole cluster, so that each node uses its own value
    Unset {
        /// Keys, e.g. schedule.replace-down-after
        #[arg(required = true, value_name = "KEY")]
        keys: Vec<String>,
    },
    /// List recent changes to the cluster's settings
    History {
        /// Maximum number of changes
        #[arg(long)]
        limit: Option<u64>,
    },
    /// Validate a file, including overrides from environment variables
    Check {
        /// Configuration file
        file: PathBuf,
    },
    /// Print the effective values from a file and the environment, without contacting a server
    Explain {
        /// Only keys with this prefix, e.g. raft or raft.tick
        key: Option<String>,
        /// Configuration file
        #[arg(long, env = "TROUPE_CONFIG")]
        config: Option<PathBuf>,
    },
}
