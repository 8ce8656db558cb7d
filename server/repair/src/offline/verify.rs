//! `troupe data verify`: reads and decodes every log entry and row, which checks their checksums too.
use super::rows::Rows;
use super::{BATCH_BYTES, open_replayed};
use bytes::Bytes;
use serde_json::json;
use std::path::Path;
use troupe_pd_actor::core::rows::State;
use troupe_storage::StorageError;
use troupe_storage::engine::Cf;
use troupe_storage::error::{SEE_DAMAGED, with_causes};
use troupe_storage::mvcc::keys::{Ordered, split};
use troupe_storage::mvcc::{Lock, Reader, WriteRecord};
use troupe_storage::raft_log::RaftLog;
use troupe_terminal::CliError;
use troupe_terminal::cli::OutputFormat;
use troupe_terminal::output::print_object;
use troupe_types::key::{RAW_PREFIX, TXN_PREFIX};
use troupe_types::raw_value::RawValue;
use troupe_types::txn::{LockKind, WriteKind};
use troupe_types::{KeyRange, LogIndex, RegionId};

pub(super) fn run(folder: &Path, format: OutputFormat) -> Result<(), CliError> {
    let (stopped, _, mut problems) = open_replayed(folder)?;
    let (log, mut entries) = (&*stopped.disks.log, 0);
    for region in log.regions() {
        match read_log(log, region) {
            Ok(count) => entries += count,
            Err(error) => problems.add(format!("the log of Region {region} is damaged: {error}")),
        }
    }
    let (rows, mut count) = (Rows::of(&stopped)?, 0_u64);
    for space in [KeyRange::raw_space(), KeyRange::system(), KeyRange::txn_space()] {
        for cf in Cf::DATA {
            rows.scan(cf, &space, &mut problems, &mut |row, stored| {
                count += 1;
                Ok(check_row(Reader::new(&*rows.snapshot), cf, row, stored)?)
            })?;
        }
    }
    problems.print("problem");
    let report = json!({
        "replicas": rows.held.len(), "log_entries": entries, "rows": count, "problems": problems.count,
    });
    print_object(format, &report)?;
    match problems.count {
        0 => Ok(()),
        _ => Err(CliError::Corrupt(format!("{} is damaged. {SEE_DAMAGED}", folder.display()))),
    }
}

/// Returns the number of entries. Applied ones matter too, since followers may need them.
fn read_log(log: &dyn RaftLog, region: RegionId) -> Result<u64, StorageError> {
    let state = log.state(region)?.unwrap_or_default();
    let (mut next, end) = (state.truncated.0.next(), state.last_index.next());
    while let Some(last) = log.entries(region, next, end, BATCH_BYTES)?.last() {
        next = LogIndex(last.index).next();
    }
    Ok(state.last_index.get() - state.truncated.0.get())
}

fn check_row(reader: Reader<'_>, cf: Cf, row: &[u8], stored: &[u8]) -> Result<(), StorageError> {
    match (cf, row.first().copied()) {
        (Cf::Lock, _) => {
            for lock in Lock::decode_all(stored)?.iter().filter(|it| it.kind == LockKind::Put) {
                reader.locked_value(&Ordered::from_encoded(row), lock)?;
            }
        }
        (Cf::Write, Some(TXN_PREFIX)) => {
            let record = WriteRecord::decode(stored)?;
            if record.kind == WriteKind::Put {
                reader.value(&Ordered::from_encoded(split(row)?.0), &record)?;
            }
        }
        (Cf::Default, Some(RAW_PREFIX)) => _ = RawValue::decode(&Bytes::copy_from_slice(stored))?,
        // Long values, and the history of raw keys.
        (_, Some(RAW_PREFIX | TXN_PREFIX)) => _ = split(row)?,
        _ => {
            let loaded =
                State::load(&[(Bytes::copy_from_slice(row), Bytes::copy_from_slice(stored))]);
            loaded.map_err(|error| StorageError::Inconsistent { detail: with_causes(&error) })?;
        }
    }
    Ok(())
}
