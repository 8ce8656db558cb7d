//! `troupe kv`: each command sends one documented request and prints the response.
mod changes;
mod history;
mod request;
pub(crate) mod stream;
mod take;

pub(crate) use request::once;
pub use request::request;

use crate::api::{ApiRequest, Client, Reply, curl_line};
use crate::cli::{DeleteRangeArgs, GetArgs, KvArgs, KvCommand, ScanArgs};
use serde_json::{Value, json};
use troupe_terminal::CliError;
use troupe_terminal::cli::{ClientArgs, OutputFormat, SpaceName};
use troupe_terminal::output::{
    Cell, Column, column, print_cursor, print_list, print_object, require_confirmation, write_line,
    write_stdout,
};

/// A failed `cas` comparison is a normal response, not a problem, so the CLI reports it itself.
const NOT_AS_EXPECTED: &str = "the current value is not as expected; nothing was written";

const ROW_COLUMNS: [Column; 2] =
    [column("KEY", "/key", Cell::Plain), column("VALUE", "/value", Cell::Plain)];

/// Runs a `troupe kv` command.
pub async fn run(client: &ClientArgs, args: &KvArgs) -> Result<(), CliError> {
    let request = request(args)?.with_timeout(client.timeout);
    let request = if args.trace { request.with_header("Kv-Trace", "1") } else { request };
    if client.show_curl {
        return write_line(&curl_line(client, &request));
    }
    confirm(client, &args.command)?;
    let timeout = match &args.command {
        KvCommand::Take(take) => take::timeout(client, take),
        _ => client.timeout,
    };
    let sender = Client::nearest(&ClientArgs { timeout, ..client.clone() }).await?;
    match &args.command {
        KvCommand::Import { .. } => return stream::import(&sender, &request, client.output).await,
        KvCommand::Watch(_) => return changes::watch(&sender, &request, client.output).await,
        KvCommand::Diff(_) => return changes::diff(&sender, &request, client.output).await,
        KvCommand::Export(export) => {
            return stream::export(&sender, &request, export.to.as_deref(), client.output).await;
        }
        KvCommand::Take(_) => return take::run(&sender, &request, client.output).await,
        KvCommand::Scan(ScanArgs { delimiter: None, .. })
            if client.output == OutputFormat::Ndjson =>
        {
            let rows = request.with_header("Accept", "application/x-ndjson");
            return stream::scan(&sender, &rows).await;
        }
        KvCommand::Get(_)
        | KvCommand::Put(_)
        | KvCommand::Del(_)
        | KvCommand::Scan(_)
        | KvCommand::History(_)
        | KvCommand::Cas(_)
        | KvCommand::Patch(_)
        | KvCommand::Touch(_)
        | KvCommand::Checksum(_)
        | KvCommand::DeleteRange(_) => {}
    }
    let reply = sender.send(&request).await?;
    print(client.output, args, &reply)
}

fn print(format: OutputFormat, args: &KvArgs, reply: &Reply) -> Result<(), CliError> {
    match &args.command {
        KvCommand::Get(get) => print_values(format, (get, args.space), reply),
        KvCommand::Scan(scan) => print_rows(format, scan, &reply.json()?),
        KvCommand::History(_) => history::print(format, &reply.json()?),
        KvCommand::Cas(_) => {
            let answer = reply.json()?;
            print_object(format, &answer)?;
            match answer.get("succeeded").and_then(Value::as_bool) {
                Some(true) => Ok(()),
                Some(false) => Err(CliError::ComparisonFailed(NOT_AS_EXPECTED.to_owned())),
                None => Err(CliError::BadResponse("`succeeded` is missing".to_owned())),
            }
        }
        KvCommand::Put(_)
        | KvCommand::Del(_)
        | KvCommand::Touch(_)
        | KvCommand::Patch(_)
        | KvCommand::Import { .. }
        | KvCommand::Export(_)
        | KvCommand::Take(_)
        | KvCommand::Watch(_)
        | KvCommand::Diff(_)
        | KvCommand::Checksum(_)
        | KvCommand::DeleteRange(_) => {
            let answer = reply.json()?;
            print_object(format, &answer)?;
            partial(reply, &answer)?;
            // Only `touch` needs its keys to exist.
            found(answer.get("missing").and_then(Value::as_array).map_or(0, Vec::len))
        }
    }
}

/// Fails if a batch only partly succeeded.
fn partial(reply: &Reply, answer: &Value) -> Result<(), CliError> {
    if reply.status != 207 {
        return Ok(());
    }
    let failed = answer.get("failed").and_then(Value::as_array).map_or(0, Vec::len);
    Err(CliError::Partial(format!("partial success: `failed` lists {failed} keys")))
}

/// Fails if any key was missing.
fn found(missing: usize) -> Result<(), CliError> {
    match missing {
        0 => Ok(()),
        count => Err(CliError::NotFound(format!("{count} key(s) not found"))),
    }
}

/// Prints values. In table format, a single key prints as its bare value, for `$(troupe kv get k)`.
fn print_values(
    format: OutputFormat,
    (args, space): (&GetArgs, SpaceName),
    reply: &Reply,
) -> Result<(), CliError> {
    let condition = match space {
        SpaceName::Raw => column("ETAG", "/etag", Cell::Plain),
        SpaceName::Kv => column("VERSION", "/version", Cell::Plain),
    };
    let columns =
        [column("KEY", "/key", Cell::Plain), column("VALUE", "/value", Cell::Plain), condition];
    if args.raw {
        return write_stdout(&reply.body);
    }
    let answer = reply.json()?;
    if args.keys.len() > 1 {
        print_list(format, &answer, &columns)?;
        let items = answer.get("items").and_then(Value::as_array);
        let missing = items.into_iter().flatten().filter(|item| item.get("missing").is_some());
        return found(missing.count());
    }
    match (format, answer.get("value")) {
        (OutputFormat::Table, Some(Value::String(text))) => write_line(text),
        (OutputFormat::Table, Some(value)) => write_line(&value.to_string()),
        (OutputFormat::Table, None) => Err(CliError::BadResponse("`value` is missing".to_owned())),
        (OutputFormat::Json | OutputFormat::Ndjson | OutputFormat::Csv, _) => {
            print_object(format, &answer)
        }
    }
}

fn print_rows(format: OutputFormat, args: &ScanArgs, answer: &Value) -> Result<(), CliError> {
    let columns = if args.keys_only { &ROW_COLUMNS[..1] } else { &ROW_COLUMNS[..] };
    let has_folders = args.delimiter.is_some() && format != OutputFormat::Json;
    if has_folders {
        print_list(format, &with_folders(format, answer), columns)?;
    } else {
        print_list(format, answer, columns)?;
    }
    if has_folders || format == OutputFormat::Table {
        print_cursor(answer);
    }
    Ok(())
}

/// Lists a page's folders before its rows.
fn with_folders(format: OutputFormat, answer: &Value) -> Value {
    let all = |name: &str| answer[name].as_array().cloned().unwrap_or_default();
    let row = |folder: Value| match format {
        OutputFormat::Table => json!({ "key": folder, "value": "(folder)" }),
        OutputFormat::Json | OutputFormat::Ndjson | OutputFormat::Csv => {
            json!({ "folder": folder })
        }
    };
    json!({ "items": Vec::from_iter(all("folders").into_iter().map(row).chain(all("items"))) })
}

/// Prompts for confirmation if the command is irreversible.
fn confirm(client: &ClientArgs, command: &KvCommand) -> Result<(), CliError> {
    let KvCommand::DeleteRange(DeleteRangeArgs { dry_run: false, .. }) = command else {
        return Ok(());
    };
    require_confirmation(client, "delete all keys in this range?")
}

/// Sends a request and returns the JSON response.
pub(crate) async fn fetch(client: &ClientArgs, request: &ApiRequest) -> Result<Value, CliError> {
    Client::new(client)?.send(request).await?.json()
}

#[cfg(test)]
mod tests;
