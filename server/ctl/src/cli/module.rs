//! Arguments of `troupe module`.
use clap::{Args, Subcommand};
use std::path::PathBuf;

/// Manage the WebAssembly modules that queries can call.
#[derive(Debug, Args)]
pub struct ModuleArgs {
    /// The subcommand to run.
    #[command(subcommand)]
    pub command: ModuleCommand,
}

/// Manage the WebAssembly modules that queries can call.
#[derive(Debug, Subcommand)]
pub enum ModuleCommand {
    /// List modules
    List,
    /// Print a module's digest, size and functions
    Get {
        /// Module name
        name: String,
    },
    /// Upload or replace a module; queries call it as `wasm.NAME.FUNCTION(…)`
    Put {
        /// Module name: a lower-case letter, then lower-case letters, digits or underscores
        name: String,
        /// A .wasm or .wat file, or - for stdin
        file: PathBuf,
        /// Fail unless the file has this digest
        #[arg(long, value_name = "sha256:HEX")]
        digest: Option<String>,
    },
    /// Delete a module
    Delete {
        /// Module name
        name: String,
    },
}
