//! Arguments of `troupe index`.
use clap::Subcommand;

/// Manage secondary indexes.
#[derive(Debug, Subcommand)]
pub enum IndexCommand {
    /// List indexes
    List,
    /// Print an index's definition and state
    Get {
        /// Index name
        name: String,
    },
    /// Create an index and build it in the background
    Create {
        /// Index name: up to 64 letters, digits, hyphens and underscores
        name: String,
        /// Index the documents whose keys have this prefix
        #[arg(long)]
        prefix: String,
        /// Index this field, e.g. json.city; repeatable, up to four times
        #[arg(long = "field", value_name = "FIELD", required = true)]
        fields: Vec<String>,
        /// Refuse writes that give two documents the same values in all fields
        #[arg(long)]
        unique: bool,
        /// Wait until the index is ready; --timeout applies to each check, not to the wait
        #[arg(long)]
        wait: bool,
    },
    /// Drop an index and delete its entries in the background
    #[command(alias = "delete")]
    Drop {
        /// Index name
        name: String,
    },
}
