//! `troupe kv take`.
use super::ROW_COLUMNS;
use crate::api::{ApiRequest, Client};
use crate::cli::{ClientArgs, TakeArgs};
use crate::error::CliError;
use crate::output::print_list;
use troupe_config::units::duration;

/// Prints the rows that were taken. Fails if there are none, so that a shell loop ends.
pub(super) async fn run(
    client: &ClientArgs,
    args: &TakeArgs,
    request: &ApiRequest,
) -> Result<(), CliError> {
    // The node rejects a malformed wait. `--timeout` applies to each of its attempts.
    let wait = args.wait.as_deref().and_then(|text| duration::from_text(text).ok());
    let timeout = client.timeout.map(|timeout| timeout.saturating_add(wait.unwrap_or_default()));
    let sender = Client::new(&ClientArgs { timeout, ..client.clone() })?;
    let answer = sender.send(request).await?.json()?;
    print_list(client.output, &answer, &ROW_COLUMNS)?;
    if let Some(txn) = answer["txn"].as_str() {
        eprintln!("held: `troupe txn commit {txn}` deletes the rows");
    }
    match answer["items"].as_array() {
        Some(items) if items.is_empty() => Err(CliError::NotFound("no row is free".to_owned())),
        Some(_) => Ok(()),
        None => Err(CliError::BadResponse("`items` is missing".to_owned())),
    }
}
