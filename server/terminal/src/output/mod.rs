//! Command output: data on stdout, progress and diagnostics on stderr.
mod file;
mod lossy;
mod progress;
mod table;

pub use file::{ExportFile, file_type};
pub use lossy::Lossy;
pub use progress::Progress;
pub use table::{Cell, Column, column, table};
pub use table::{cell, grid, size};

use crate::cli::{ClientArgs, OutputFormat};
use crate::error::CliError;
use serde_json::Value;
use std::io::{BufRead, IsTerminal, Write};

/// Writes bytes to stdout.
///
/// # Errors
/// Fails if the pipe is closed or the disk is full.
pub fn write_stdout(bytes: &[u8]) -> Result<(), CliError> {
    let mut stdout = std::io::stdout().lock();
    stdout.write_all(bytes).and_then(|()| stdout.flush()).map_err(output_error)
}

/// Converts an error from writing to stdout or an output file.
pub fn output_error(source: std::io::Error) -> CliError {
    match source.kind() {
        std::io::ErrorKind::BrokenPipe => CliError::NoReader,
        _ => CliError::io("cannot write the output", source),
    }
}

/// Writes a line to stdout.
pub fn write_line(line: &str) -> Result<(), CliError> {
    write_stdout(format!("{line}\n").as_bytes())
}

/// Prints a list as a table, as the whole JSON response, or as one item per line.
pub fn print_list(
    format: OutputFormat,
    answer: &Value,
    columns: &[Column],
) -> Result<(), CliError> {
    let items = answer.get("items").and_then(Value::as_array).map_or(&[][..], Vec::as_slice);
    match format {
        OutputFormat::Table => write_stdout(table(columns, items).as_bytes()),
        OutputFormat::Json => write_line(&pretty(answer)),
        OutputFormat::Ndjson | OutputFormat::Csv => {
            let lines: String = items.iter().map(|item| format!("{item}\n")).collect();
            write_stdout(lines.as_bytes())
        }
    }
}

/// Prints the cursor for the next page to stderr, if there is one.
pub fn print_cursor(answer: &Value) {
    if let Some(cursor) = answer["next_cursor"].as_str() {
        eprintln!("more: --cursor {cursor}");
    }
}

/// Prints an object as `name: value` lines or as JSON.
pub fn print_object(format: OutputFormat, answer: &Value) -> Result<(), CliError> {
    match format {
        OutputFormat::Table => write_stdout(table::fields(answer).as_bytes()),
        OutputFormat::Json => write_line(&pretty(answer)),
        OutputFormat::Ndjson | OutputFormat::Csv => write_line(&answer.to_string()),
    }
}

fn pretty(value: &Value) -> String {
    format!("{value:#}")
}

/// Returns whether to use colour on stderr.
#[must_use]
pub fn stderr_in_colour() -> bool {
    in_colour(std::io::stderr().is_terminal())
}

/// Returns whether to use colour on stdout.
#[must_use]
pub fn stdout_in_colour() -> bool {
    in_colour(std::io::stdout().is_terminal())
}

fn in_colour(terminal: bool) -> bool {
    terminal && std::env::var_os("NO_COLOR").is_none_or(|value| value.is_empty())
}

/// Prints one plain line. Unlike `eprintln!`, it neither blocks nor panics if stderr is full.
pub fn print_lossy(line: &str) {
    let _ = Lossy::new(std::io::stderr()).write_all(format!("{line}\n").as_bytes());
}

/// Prompts for confirmation. If stdin is not a terminal, `--yes` is required.
///
/// # Errors
/// Fails if the operation is not confirmed.
pub fn require_confirmation(client: &ClientArgs, question: &str) -> Result<(), CliError> {
    if client.yes {
        return Ok(());
    }
    if !std::io::stdin().is_terminal() {
        return Err(CliError::Usage(format!("{question} Add --yes to confirm")));
    }
    eprint!("{question} [y/N] ");
    let mut answer = String::new();
    let read = std::io::stdin().lock().read_line(&mut answer);
    read.map_err(|source| CliError::io("cannot read the answer", source))?;
    match answer.trim() {
        "y" | "Y" | "yes" => Ok(()),
        _ => Err(CliError::Failed("cancelled; nothing was changed".to_owned())),
    }
}

#[cfg(test)]
mod tests;
