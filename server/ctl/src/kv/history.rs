//! Formats the output of `troupe kv history`.
use serde_json::Value;
use troupe_terminal::CliError;
use troupe_terminal::cli::OutputFormat;
use troupe_terminal::output::{
    Cell, Column, column, print_cursor, print_object, table, write_stdout,
};

const VERSIONS: &[Column] = &[
    column("VERSION", "/version", Cell::Plain),
    column("COMMITTED AT", "/committed_at", Cell::Plain),
    column("KIND", "/kind", Cell::Plain),
    column("START TS", "/start_ts", Cell::Plain),
    column("EXPIRES AT MS", "/expires_at_ms", Cell::Plain),
    column("VALUE", "/value", Cell::Plain),
];

/// Prints one row per version, newest first. A lock is not a version, so it goes to stderr.
pub(super) fn print(format: OutputFormat, answer: &Value) -> Result<(), CliError> {
    if format != OutputFormat::Table {
        return print_object(format, answer);
    }
    let versions = answer.get("versions").and_then(Value::as_array);
    let versions =
        versions.ok_or_else(|| CliError::BadResponse("`versions` is missing".to_owned()))?;
    write_stdout(table(VERSIONS, versions).as_bytes())?;
    if let Some(lock) = answer.get("lock").filter(|lock| lock.is_object()) {
        eprintln!("{}", locked(lock));
    }
    print_cursor(answer);
    Ok(())
}

/// Describes the transaction that holds `lock`.
pub(super) fn locked(lock: &Value) -> String {
    let text = |name: &str| match lock.get(name) {
        Some(Value::String(text)) => text.clone(),
        Some(other) => other.to_string(),
        None => "?".to_owned(),
    };
    let expired =
        if lock["expired"] == true { ", expired: run `troupe ctl locks resolve`" } else { "" };
    format!(
        "locked by the transaction that began at {} ({}, for {} ms{expired})",
        text("start_ts"),
        text("kind"),
        text("age_ms")
    )
}
