//! `troupe kv watch` and `troupe kv diff`.
use super::stream::{lines, parse, stopped};
use crate::api::{ApiRequest, Client};
use futures::{TryStreamExt, stream};
use serde_json::Value;
use std::pin::pin;
use std::time::Duration;
use troupe_terminal::CliError;
use troupe_terminal::cli::OutputFormat;
use troupe_terminal::exit::Exit;
use troupe_terminal::output::{cell, write_line, write_stdout};

const RECONNECT_PAUSE: Duration = Duration::from_secs(1);
/// A node sends something every ten seconds.
const MAX_SILENCE: Duration = Duration::from_secs(35);

/// Prints events until the watch ends. Once it has started, it resumes after any transient failure.
pub(super) async fn watch(
    client: &Client,
    request: ApiRequest,
    format: OutputFormat,
) -> Result<(), CliError> {
    let mut last_id = None;
    loop {
        let resumed = last_id
            .iter()
            .fold(request.clone(), |request, id| request.with_header("Last-Event-ID", id));
        match follow(client, &resumed, format, &mut last_id).await {
            Err(error) if last_id.is_some() && is_transient(&error) => {
                eprintln!(
                    "troupe: {}; reconnecting",
                    error.to_string().lines().next().unwrap_or_default()
                );
            }
            ended => return ended,
        }
        client.skip_node();
        tokio::time::sleep(RECONNECT_PAUSE).await;
    }
}

fn is_transient(error: &CliError) -> bool {
    error.exit() == Exit::Unavailable
        || matches!(error, CliError::Problem(problem) if problem.retryable && problem.status != 410)
}

async fn unless_silent<T>(work: impl Future<Output = Result<T, CliError>>) -> Result<T, CliError> {
    tokio::time::timeout(MAX_SILENCE, work)
        .await
        .map_err(|_| CliError::TimedOut("the node has stopped responding".to_owned()))?
}

async fn follow(
    client: &Client,
    request: &ApiRequest,
    format: OutputFormat,
    last_id: &mut Option<String>,
) -> Result<(), CliError> {
    let chunks = Box::pin(unless_silent(client.stream(request)).await?);
    let chunks = stream::try_unfold(chunks, async |mut chunks| {
        Ok(unless_silent(chunks.try_next()).await?.map(|chunk| (chunk, chunks)))
    });
    let mut lines = pin!(lines(chunks));
    while let Some(line) = lines.try_next().await? {
        let event = event(&line)?;
        print(format, &line, &event)?;
        *last_id = event["id"].as_str().map(str::to_owned);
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
