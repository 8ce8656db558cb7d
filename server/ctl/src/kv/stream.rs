//! Streaming import and export, with progress reporting.
use crate::api::{ApiRequest, Client, Problem};
use bytes::Bytes;
use futures::{Stream, StreamExt, pin_mut, stream};
use serde_json::{Value, json};
use std::fs::File;
use std::io::{BufWriter, Write};
use std::path::Path;
use std::time::Duration;
use troupe::http::Lines;
use troupe_terminal::CliError;
use troupe_terminal::cli::OutputFormat;
use troupe_terminal::output::{
    Cell, ExportFile, Progress, column, file_type, output_error, print_list, print_object,
};
use troupe_types::Code;

/// Without a closing line, there is no way to tell whether a file is complete.
const UNVERIFIED: &str = "note: the file has no closing line. If it is an export, it may be truncated; --verify \
                          makes that an error";

/// Streams rows to the server and shows its progress. If it ends early, says how to continue.
pub(super) async fn import(
    client: &Client,
    request: &ApiRequest,
    format: OutputFormat,
) -> Result<(), CliError> {
    let mut token = None;
    let ended = follow_import(client, request, &mut token).await;
    let answer = match (ended, token) {
        (Err(error), Some(token)) => {
            let hint = format!("to continue, run the same command with --resume {token}");
            let CliError::Partial(text) = error else {
                eprintln!("{hint}");
                return Err(error);
            };
            return Err(CliError::Partial(format!("{text}\n{hint}")));
        }
        (ended, _) => ended?,
    };
    print_end(format, answer)
}

/// Returns the last line of an import that succeeds. Keeps the latest token for `--resume` in `token`.
async fn follow_import(
    client: &Client,
    request: &ApiRequest,
    token: &mut Option<String>,
) -> Result<Value, CliError> {
    let lines = lines(client.stream(request).await.map_err(with_fitting_advice)?);
    pin_mut!(lines);
    let mut progress = Progress::new("import");
    let mut acknowledged = 0;
    while let Some(line) = unless_silent(&mut lines).await {
        let line = line.map_err(|error| interrupted(error, acknowledged))?;
        let mut answer = parse(&line)?;
        let (rows, bytes) = (number(&answer, "rows"), number(&answer, "bytes"));
        acknowledged = rows.max(acknowledged);
        if answer.get("error").is_some() {
            let context = answer.pointer_mut("/error/context").and_then(Value::as_object_mut);
            let last = context.and_then(|context| context.remove("resume"));
            *token = last.as_ref().and_then(Value::as_str).map(str::to_owned);
            return Err(import_stopped(&answer));
        }
        if answer.get("done").is_some() {
            let checksum = answer["checksum"].as_str().unwrap_or("?");
            progress.finish(rows, bytes, &format!(", checksum {checksum}"));
            return Ok(answer);
        }
        *token = answer["resume"].as_str().map(str::to_owned);
        let sorting = answer.get("sorting").map(|count| format!("; sorting {count} more"));
        // A signal leaves no time to print the token.
        let resume = token.as_ref().map(|token| format!("; if interrupted, add --resume {token}"));
        progress.update_with(rows, bytes, &String::from_iter(sorting.into_iter().chain(resume)));
    }
    Err(CliError::Partial(format!(
        "the server closed the connection before the closing line, after \
                                   {acknowledged} rows"
    )))
}

/// Returns the next line of an import's response. A live node sends one every second, however busy it is.
async fn unless_silent(
    lines: &mut (impl Stream<Item = Result<Bytes, CliError>> + Unpin),
) -> Option<Result<Bytes, CliError>> {
    const SILENT_SECONDS: u32 = 60;
    // One long timeout would also count the time for which this process was suspended.
    for _ in 0..SILENT_SECONDS {
        if let Ok(line) = tokio::time::timeout(Duration::from_secs(1), lines.next()).await {
            return line;
        }
    }
    Some(Err(CliError::Transport {
        what: "the import broke off".to_owned(),
        reason: "the node has stopped responding".to_owned(),
        outcome_unknown: true,
    }))
}

/// Converts the last line of an import that failed.
fn import_stopped(answer: &Value) -> CliError {
    let (rows, line, mut problem) =
        (number(answer, "rows"), &answer["line"], problem(&answer["error"]));
    let imported = format!("{rows} {} imported", if rows == 1 { "row was" } else { "rows were" });
    let done = if answer["exact"] == true && rows > 0 {
        problem.outcome = None;
        format!("the import stopped at line {line}: {imported} before that, and none after")
    } else if line.is_null() {
        imported
    } else {
        format!("{imported} (line {line})")
    };
    let error = with_fitting_advice(CliError::Problem(Box::new(problem)));
    if rows == 0 { error } else { CliError::Partial(format!("{error}\n{done}")) }
}

/// Leaves out the advice that is meant for the bodies and parameters of other requests. The message
/// for a fault in a file says itself what to do.
fn with_fitting_advice(mut error: CliError) -> CliError {
    if let CliError::Problem(problem) = &mut error {
        problem.has_own_advice = match Code::parse(&problem.code) {
            Some(Code::BadJson | Code::BadParameter | Code::UnknownField) => true,
            Some(Code::TooLarge) => {
                let what = problem.context.get("what").and_then(Value::as_str);
                matches!(what, Some("compression_ratio" | "import_line_bytes"))
            }
            _ => false,
        };
    }
    error
}

/// Prints the last line of an import that succeeded.
fn print_end(format: OutputFormat, mut answer: Value) -> Result<(), CliError> {
    let has_rows = number(&answer, "rows") + number(&answer, "expired") > 0;
    if answer["verified"] == false && answer.get("format").is_none() && has_rows {
        eprintln!("{UNVERIFIED}");
    }
    for note in answer["notes"].as_array().into_iter().flatten().filter_map(Value::as_str) {
        eprintln!("note: {note}");
    }
    if format != OutputFormat::Table {
        return print_object(format, &answer);
    }
    if let Some(rows) = answer.get("preview") {
        eprintln!("dry run: nothing was written. These are the first rows:");
        let columns = [column("KEY", "/key", Cell::Plain), column("VALUE", "/value", Cell::Plain)];
        return print_list(format, &json!({ "items": rows }), &columns);
    }
    if let Some(fields) = answer.as_object_mut() {
        fields.remove("notes");
    }
    print_object(format, &answer)
}

/// Writes the rows and a closing line, which lets an import detect a truncated file.
pub(super) async fn export(
    client: &Client,
    request: &ApiRequest,
    to: Option<&Path>,
    format: OutputFormat,
) -> Result<(), CliError> {
    let kind = file_type(to, format)?;
    let lines = lines(client.stream(request).await?);
    let mut output = ExportFile::new(output(to)?, to, kind)?;
    let ended = copy(lines, &mut output).await;
    let line = match &ended {
        Ok(closing) => closing.clone(),
        Err(CliError::Io { .. } | CliError::NoReader) => return ended.map(|_| ()),
        // Record the error in the file, so that importing it fails with the reason.
        Err(error) => json!({ "error": { "detail": error.to_string() } }).to_string().into(),
    };
    let written = output.write_all(&line).and_then(|()| output.write_all(b"\n"));
    written.map_err(output_error)?;
    output.finish(ended.is_ok())?;
    ended.map(|_| ())
}

/// Writes the rows without a closing line.
pub(super) async fn scan(client: &Client, request: &ApiRequest) -> Result<(), CliError> {
    let lines = lines(client.stream(request).await?);
    copy(lines, &mut output(None)?).await.map(|_| ())
}

/// Writes rows as they arrive. Returns the server's closing line.
async fn copy(
    lines: impl Stream<Item = Result<Bytes, CliError>>,
    output: &mut dyn Write,
) -> Result<Bytes, CliError> {
    pin_mut!(lines);
    let mut progress = Progress::new("export");
    let (mut rows, mut bytes) = (0, 0);
    while let Some(line) = lines.next().await {
        let line = line?;
        match closing(&line) {
            Some(Closing::Done { rows: reported, checksum }) => {
                output.flush().map_err(output_error)?;
                if reported != rows {
                    let message = format!("the server sent {reported} rows, but {rows} arrived");
                    return Err(CliError::BadResponse(message));
                }
                progress.finish(rows, bytes, &format!(", checksum {checksum}"));
                return Ok(line);
            }
            Some(Closing::Error(error)) => {
                output.flush().map_err(output_error)?;
                return Err(stopped(&error, &format!("{rows} rows were exported"), rows));
            }
            None => {
                output.write_all(&line).map_err(output_error)?;
                output.write_all(b"\n").map_err(output_error)?;
                rows += 1;
                bytes += line.len() as u64 + 1;
                progress.update(rows, bytes);
            }
        }
    }
    output.flush().map_err(output_error)?;
    Err(CliError::Partial(format!(
        "the server closed the connection before the closing line, after {rows} rows"
    )))
}

fn output(to: Option<&Path>) -> Result<Box<dyn Write>, CliError> {
    Ok(match to {
        None => Box::new(BufWriter::new(std::io::stdout().lock())),
        Some(path) => {
            let file = File::create(path);
            let what = || format!("cannot write {}", path.display());
            Box::new(BufWriter::new(file.map_err(|source| CliError::io(what(), source))?))
        }
    })
}

enum Closing {
    Done { rows: u64, checksum: String },
    Error(Value),
}

/// Parses a closing line. Returns `None` for a row, which always has a key.
fn closing(line: &[u8]) -> Option<Closing> {
    if line.starts_with(b"{\"key\":") {
        return None;
    }
    let answer: Value = serde_json::from_slice(line).ok()?;
    if answer.get("key").is_some() {
        return None;
    }
    if let Some(error) = answer.get("error") {
        return Some(Closing::Error(error.clone()));
    }
    let checksum = answer["checksum"].as_str().unwrap_or("?").to_owned();
    answer.get("done").map(|_| Closing::Done { rows: number(&answer, "rows"), checksum })
}

fn problem(error: &Value) -> Problem {
    troupe::Problem::from_line(error).into()
}

/// Converts a mid-stream problem to an error: a partial success if any rows were processed.
pub(crate) fn stopped(error: &Value, done: &str, rows: u64) -> CliError {
    let problem = problem(error);
    if rows == 0 {
        return CliError::Problem(Box::new(problem));
    }
    CliError::Partial(format!("{problem}\n{done}"))
}

fn interrupted(error: CliError, rows: u64) -> CliError {
    if rows == 0 {
        return error;
    }
    CliError::Partial(format!("{error}\nat least {rows} rows were imported"))
}

pub(crate) fn parse(line: &[u8]) -> Result<Value, CliError> {
    serde_json::from_slice(line).map_err(|error| CliError::BadResponse(error.to_string()))
}

fn number(answer: &Value, name: &str) -> u64 {
    answer.get(name).and_then(Value::as_u64).unwrap_or_default()
}

/// Splits a byte stream into lines, skipping empty ones.
pub(crate) fn lines(
    chunks: impl Stream<Item = Result<Bytes, CliError>>,
) -> impl Stream<Item = Result<Bytes, CliError>> {
    // The last line may lack its line break.
    let chunks = chunks.chain(stream::iter([Ok(Bytes::from_static(b"\n"))]));
    stream::try_unfold((Box::pin(chunks), Lines::default()), |(mut chunks, mut lines)| async move {
        loop {
            if let Some(line) = lines.pop() {
                return Ok(Some((line, (chunks, lines))));
            }
            let Some(chunk) = chunks.next().await else { return Ok(None) };
            lines.push(&chunk?).map_err(|error| CliError::BadResponse(error.to_string()))?;
        }
    })
}

#[cfg(test)]
mod tests;
