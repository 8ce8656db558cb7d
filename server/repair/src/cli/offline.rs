//! Arguments of `troupe data`, `migrate` and `clone`.
use clap::{Args, Subcommand};
use std::path::PathBuf;
use troupe_terminal::cli::{RangeArgs, SpaceName};

/// The subcommands of `troupe data`.
#[derive(Debug, Subcommand)]
pub enum DataCommand {
    /// Show whose directory it is, its keyspaces, and how far each replica has come
    Inspect {
        /// Data directory of a stopped node
        #[arg(long, value_name = "DIR")]
        data: PathBuf,
    },
    /// Read every row and log entry, and exit with 74 if any is damaged or missing
    Verify {
        /// Data directory of a stopped node
        #[arg(long, value_name = "DIR")]
        data: PathBuf,
    },
    /// Write the latest value of each key, for `troupe kv import`
    ///
    /// Includes the writes that are only in the Raft log. If some keys are damaged or on other Stores,
    /// the command names them, exports the rest and exits with 6.
    Export(DataExportArgs),
}

/// Arguments of `troupe data export`.
#[derive(Debug, Args)]
pub struct DataExportArgs {
    /// Data directory of a stopped node
    #[arg(long, value_name = "DIR")]
    pub data: PathBuf,
    /// Space to export
    #[arg(long, value_enum, default_value_t)]
    pub space: SpaceName,
    /// Export the keyspace with this id
    #[arg(long, value_name = "ID", default_value_t = 0, value_parser = clap::value_parser!(u32).range(..=0xFF_FFFF))]
    pub keyspace: u32,
    /// The range to export.
    #[command(flatten)]
    pub range: RangeArgs,
    /// Interpret keys on the command line as hexadecimal
    #[arg(long)]
    pub hex: bool,
    /// New file to write instead of stdout. A name that ends in .csv, .tsv or .gz selects that format
    #[arg(long, value_name = "FILE")]
    pub to: Option<PathBuf>,
}

/// Arguments of `troupe migrate`.
#[derive(Debug, Args)]
pub struct MigrateArgs {
    /// Data directory of a stopped node; repeat for each disk
    #[arg(long, value_name = "DIR", required = true)]
    pub data: Vec<PathBuf>,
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
