//! `troupe txn`: each command sends one documented request and prints the response.
mod request;

pub use request::request;

use crate::api::{Client, curl_line};
use crate::cli::{TxnArgs, TxnCommand};
use serde_json::Value;
use troupe_terminal::CliError;
use troupe_terminal::cli::{ClientArgs, OutputFormat};
use troupe_terminal::output::{Cell, Column, column, print_list, print_object, write_line};

const OPEN: &[Column] = &[
    column("TXN", "/txn", Cell::Plain),
    column("STATE", "/state", Cell::Plain),
    column("MODE", "/mode", Cell::Plain),
    column("ISOLATION", "/isolation", Cell::Plain),
    column("KEYS", "/keys", Cell::Plain),
    column("START TS", "/start_ts", Cell::Plain),
    column("TTL MS", "/ttl_ms", Cell::Plain),
];

/// Runs a `troupe txn` command.
pub async fn run(client: &ClientArgs, args: &TxnArgs) -> Result<(), CliError> {
    let request = request(&args.command, &request::read)?.with_timeout(client.timeout);
    if client.show_curl {
        return write_line(&curl_line(client, &request));
    }
    let is_about_node = matches!(args.command, TxnCommand::List);
    let sender = if is_about_node { Client::new(client)? } else { Client::nearest(client).await? };
    let answer = sender.send(&request).await?.json()?;
    print(client.output, &args.command, &answer)?;
    outcome(&args.command, &answer)
}

fn print(format: OutputFormat, command: &TxnCommand, answer: &Value) -> Result<(), CliError> {
    match (command, format) {
        (TxnCommand::List, _) => print_list(format, answer, OPEN),
        // Print only the id, so that `ID=$(troupe txn begin)` works.
        (TxnCommand::Begin(_), OutputFormat::Table) => {
            let id = answer.get("txn").and_then(Value::as_str);
            write_line(id.ok_or_else(|| CliError::BadResponse("`txn` is missing".to_owned()))?)
        }
        (TxnCommand::Begin(_), OutputFormat::Json | OutputFormat::Ndjson | OutputFormat::Csv)
        | (
            TxnCommand::Run(_)
            | TxnCommand::Ops(_)
            | TxnCommand::Commit { .. }
            | TxnCommand::Rollback { .. }
            | TxnCommand::Status { .. }
            | TxnCommand::Keepalive { .. },
            _,
        ) => print_object(format, answer),
    }
}

/// Fails if a successful response reports a different outcome from the one requested.
fn outcome(command: &TxnCommand, answer: &Value) -> Result<(), CliError> {
    match command {
        TxnCommand::Run(_) => match answer.get("succeeded").and_then(Value::as_bool) {
            Some(true) => Ok(()),
            Some(false) => Err(CliError::ElseDone),
            None => Err(CliError::BadResponse("`succeeded` is missing".to_owned())),
        },
        TxnCommand::Commit { id, .. } => ended(answer, "committed", id),
        TxnCommand::Rollback { id } => ended(answer, "rolled_back", id),
        TxnCommand::Begin(_)
        | TxnCommand::Ops(_)
        | TxnCommand::Status { .. }
        | TxnCommand::Keepalive { .. }
        | TxnCommand::List => Ok(()),
    }
}

fn ended(answer: &Value, wanted: &str, id: &str) -> Result<(), CliError> {
    match answer.get("state").and_then(Value::as_str) {
        Some(state) if state == wanted => Ok(()),
        Some("committing" | "unknown") => {
            let message = format!("the outcome is not known yet: run `troupe txn status {id}`");
            Err(CliError::Undecided(message))
        }
        Some(state) => Err(CliError::Failed(format!("the transaction is {state}"))),
        None => Err(CliError::BadResponse("`state` is missing".to_owned())),
    }
}

#[cfg(test)]
mod tests;
