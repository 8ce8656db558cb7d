//! `troupe debug`, whose subcommands belong to two programs: the client, and repair for `replay`.
use crate::CliError;
use crate::cli::{ClientArgs, DebugCommand};

pub use troupe_repair::replay;

/// Runs a `troupe debug` command.
pub async fn run(client: &ClientArgs, command: &DebugCommand) -> Result<(), CliError> {
    troupe_ctl::debug::run(client, command, replay::run).await
}
