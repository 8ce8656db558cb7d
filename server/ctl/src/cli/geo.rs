//! Arguments of `troupe ctl home`.
use clap::{Args, Subcommand};
use std::time::Duration;

/// Say in which regions data belongs.
#[derive(Debug, Subcommand)]
pub enum HomeCommand {
    /// List all homes, and whether their data is in place
    List,
    /// Give a prefix a home, or change its home
    Set {
        /// The keys that belong to the home.
        #[command(flatten)]
        keys: HomeKeys,
        /// The regions, by their nodes' label `region`; the leaders go to the first
        #[arg(long = "in", required = true, value_name = "REGIONS", value_delimiter = ',')]
        regions: Vec<String>,
        /// Keep all replicas in those regions (zone), or spread them over three (region) [default: zone, or as before]
        #[arg(long, value_parser = ["zone", "region"])]
        survive: Option<String>,
        /// Never store the data elsewhere, even if a repair has to wait
        #[arg(long)]
        strict: bool,
        /// Let a strict home's data leave; without this flag, it stays strict
        #[arg(long, conflicts_with = "strict")]
        no_strict: bool,
        /// Ask the Placement Driver for each timestamp (global), or do without other regions (local) [default: global, or as before]
        #[arg(long, value_parser = ["global", "local"])]
        timestamps: Option<String>,
        /// Wait this long for the data to be in place, or else exit with 7 while it goes on moving
        #[arg(long, default_value = "60s", value_name = "TIME", value_parser = troupe_config::units::duration::from_text)]
        wait: Duration,
    },
    /// Remove a home; its data may then move to any region
    Remove {
        /// The keys of the home.
        #[command(flatten)]
        keys: HomeKeys,
    },
}

/// Identifies a home.
#[derive(Debug, Args)]
pub struct HomeKeys {
    /// Prefix of its keys in both kv and raw, e.g. eu/; '' stands for the whole keyspace
    pub prefix: String,
    /// Use the keyspace with this id [default: 0]
    #[arg(long, value_name = "ID")]
    pub keyspace: Option<u32>,
    /// Interpret the prefix as hexadecimal
    #[arg(long)]
    pub hex: bool,
}
