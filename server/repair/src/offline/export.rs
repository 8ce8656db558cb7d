//! `troupe data export`: writes one keyspace in the format of `troupe kv export`.
use super::rows::{Rows, key_name, keyspace_name};
use super::{Findings, latest, open_replayed};
use crate::cli::DataExportArgs;
use std::fs::File;
use std::io::Write;
use troupe_http_api::json::bytes::{BytesOut, Enc};
use troupe_http_api::json::reply::{ExportEnd, ExportRow, Hex64};
use troupe_storage::error::SEE_DAMAGED;
use troupe_terminal::CliError;
use troupe_terminal::cli::{OutputFormat, SpaceName};
use troupe_terminal::output::{ExportFile, Progress, file_type, output_error};
use troupe_types::command::RawChecksum;
use troupe_types::key::{PREFIX_LEN, prefix_end, raw_range, txn_range};
use troupe_types::{KeyRange, UnixMillis};

pub(super) fn run(args: &DataExportArgs, format: OutputFormat) -> Result<(), CliError> {
    let (range, kind) = (range(args)?, file_type(args.to.as_deref(), format)?);
    let (stopped, replayed, mut problems) = open_replayed(&args.data)?;
    let rows = Rows::of(&stopped)?;
    let mut output = ExportFile::new(output(args)?, args.to.as_deref(), kind)?;
    let (mut sum, mut progress) = (RawChecksum::default(), Progress::new("export"));
    let locked = latest::values(&rows, &range, &mut problems, &mut |key, stored| {
        let key = key.slice(PREFIX_LEN..);
        sum.add(&key, &stored.value);
        progress.update(sum.rows, sum.bytes);
        let row = ExportRow {
            value: Some(BytesOut::value(&key, stored.value, Enc::Auto)),
            key: BytesOut::key(key, Enc::Auto),
            exact: None,
            expires_at_ms: stored.expires_at.map(UnixMillis::get),
        };
        write_json(&mut output, &row)
    })?;
    let end = ExportEnd { done: true, rows: sum.rows, checksum: Hex64(sum.xor), read_ts: None };
    write_json(&mut output, &end)?;
    output.finish(true)?;
    progress.finish(sum.rows, sum.bytes, &format!(", checksum {}", end.checksum));

    for gap in rows.pieces(&range).iter().filter(|piece| !rows.holds(&piece.start)) {
        let (from, to) = (key_name(&gap.start), key_name(&gap.end));
        problems.add(format!("this Store has no replica of the keys from {from} to {to}"));
    }
    print_notes(&rows, &range, replayed.unconfirmed.values().sum());
    locked.print("locked");
    problems.print("problem");
    match problems.count {
        0 => Ok(()),
        _ => Err(CliError::Partial(format!(
            "the export can be imported, but it may be incomplete. {SEE_DAMAGED}"
        ))),
    }
}

fn print_notes(rows: &Rows, range: &KeyRange, unconfirmed: u64) {
    eprintln!("note: this is one Store's copy; writes that had not reached it are missing");
    if unconfirmed > 0 {
        eprintln!(
            "note: applied {unconfirmed} log entries that it had not marked as committed yet"
        );
    }
    let exported = keyspace_name(&range.start);
    let mut damage = Findings::default();
    let mut others = Vec::from_iter(rows.keyspaces(&mut damage));
    damage.print("note");
    others.retain(|name| Some(name) != exported.as_ref());
    if !others.is_empty() {
        let others = others.join(", ");
        eprintln!("note: it also has keys in {others}; export them with --space and --keyspace");
    }
}

fn range(args: &DataExportArgs) -> Result<KeyRange, CliError> {
    let bytes = |key: &Option<String>| match key.as_deref().unwrap_or_default() {
        key if args.hex => {
            hex::decode(key).map_err(|_| CliError::Usage(format!("`{key}` is not hexadecimal")))
        }
        key => Ok(key.as_bytes().to_vec()),
    };
    let (start, end) = match bytes(&args.range.prefix)? {
        prefix if prefix.is_empty() => (bytes(&args.range.start)?, bytes(&args.range.end)?),
        prefix => (prefix.clone(), prefix_end(&prefix).to_vec()),
    };
    let range = match args.space {
        SpaceName::Kv => txn_range(args.keyspace, &start, &end),
        SpaceName::Raw => raw_range(args.keyspace, &start, &end),
    };
    match range.is_empty() {
        true => Err(CliError::Usage("--start must be before --end".to_owned())),
        false => Ok(range),
    }
}

/// Never replaces a file: an earlier export from a failing disk may be the better one.
fn output(args: &DataExportArgs) -> Result<Box<dyn Write>, CliError> {
    let Some(path) = &args.to else { return Ok(Box::new(std::io::stdout().lock())) };
    let failed = |source| CliError::io(format!("cannot create {}", path.display()), source);
    Ok(Box::new(File::create_new(path).map_err(failed)?))
}

fn write_json(output: &mut impl Write, line: &impl serde::Serialize) -> Result<(), CliError> {
    serde_json::to_writer(&mut *output, line).map_err(|error| output_error(error.into()))?;
    output.write_all(b"\n").map_err(output_error)
}
