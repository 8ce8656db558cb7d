//! `troupe kv watch` and `troupe kv diff`.
use super::stream::{lines, parse, stopped};
use crate::api::{ApiRequest, Client};
use futures::TryStreamExt;
use serde_json::Value;
use std::pin::pin;
use troupe_terminal::CliError;
use troupe_terminal::cli::OutputFormat;
use troupe_terminal::output::{cell, write_line, write_stdout};

/// Prints events until the watch ends.
pub(super) async fn watch(
    client: &Client,
    request: &ApiRequest,
    format: OutputFormat,
) -> Result<(), CliError> {
    let mut lines = pin!(client.follow(request));
    while let Some(line) = lines.try_next().await? {
        print(format, &line, &parse(&line)?)?;
    }
    Ok(())
}

pub(super) async fn diff(
    client: &Client,
    request: &ApiRequest,
    format: OutputFormat,
) -> Result<(), CliError> {
    let mut lines = pin!(lines(client.stream(request).await?));
    while let Some(line) = lines.try_next().await? {
        let event = event(&line)?;
        if event["done"] == true {
            return Ok(());
        }
        print(format, &line, &event)?;
    }
    Err(CliError::Partial("the server closed the connection before the closing line".to_owned()))
}

fn event(line: &[u8]) -> Result<Value, CliError> {
    let event = parse(line)?;
    event.get("error").map(|error| stopped(error, "", 0)).map_or(Ok(event), Err)
}

fn print(format: OutputFormat, line: &[u8], event: &Value) -> Result<(), CliError> {
    if format != OutputFormat::Table {
        return write_stdout(&[line, b"\n"].concat());
    }
    let Some(key) = event.get("key") else { return Ok(()) };
    let part = |before, name, after| {
        event.get(name).map(|it| format!("{before}{}{after}", cell(it))).unwrap_or_default()
    };
    let (ts, value, old) =
        (part("", "ts", "  "), part(" = ", "value", ""), part(" (was ", "old", ")"));
    write_line(&format!("{ts}{:7}  {}{value}{old}", cell(&event["type"]), cell(key)))
}
