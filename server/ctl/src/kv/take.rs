//! `troupe kv take`.
use super::ROW_COLUMNS;
use crate::api::{ApiRequest, Client};
use crate::cli::TakeArgs;
use std::time::Duration;
use troupe_config::units::duration;
use troupe_terminal::CliError;
use troupe_terminal::cli::{ClientArgs, OutputFormat};
use troupe_terminal::output::print_list;

/// Returns `--timeout` plus the wait, since the former applies to each of the node's attempts.
pub(super) fn timeout(client: &ClientArgs, args: &TakeArgs) -> Option<Duration> {
    // The node rejects a malformed wait.
    let wait = args.wait.as_deref().and_then(|text| duration::from_text(text).ok());
    client.timeout.map(|timeout| timeout.saturating_add(wait.unwrap_or_default()))
}

/// Prints the rows that were taken. Fails if there are none, so that a shell loop ends.
pub(super) async fn run(
    sender: &Client,
    request: &ApiRequest,
    output: OutputFormat,
) -> Result<(), CliError> {
    let answer = sender.send(request).await?.json()?;
    print_list(output, &answer, &ROW_COLUMNS)?;
    if let Some(txn) = answer["txn"].as_str() {
        eprintln!("held: `troupe txn commit {txn}` deletes the rows");
    }
    match answer["items"].as_array() {
        Some(items) if items.is_empty() => Err(CliError::NotFound("no row is free".to_owned())),
        Some(_) => Ok(()),
        None => Err(CliError::BadResponse("`items` is missing".to_owned())),
    }
}
