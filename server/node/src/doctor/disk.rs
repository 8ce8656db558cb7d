//! Checks data directories for write access, sync latency and free space.
use super::Check;
use crate::sys::free_bytes;
use std::fs::File;
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::time::Duration;
use troupe_terminal::clock::now;

/// Number of syncs to measure.
const SYNCS: usize = 100;
/// Written before each sync, like a small Raft entry.
const BLOCK: [u8; 4096] = [0x5a; 4096];
/// Syncs slower than this delay every write noticeably.
const SLOW_SYNC: Duration = Duration::from_millis(20);
/// Less free space than this triggers a warning.
const LOW_SPACE: u64 = 10 << 30;
/// With less free space than this, a node would soon stall.
const NO_SPACE: u64 = 1 << 30;

pub(super) fn checks(directory: &Path) -> Vec<Check> {
    let name = format!("data directory {}", directory.display());
    let Some(existing) = existing(directory) else {
        return vec![Check::fail(
            name,
            "none of its parent directories exists",
            "choose another with --data",
        )];
    };
    match measure(&existing) {
        Ok(latencies) => vec![sync_speed(&name, &latencies), space(&name, &existing)],
        Err(error) => {
            let advice = format!(
                "make it writable for this user (`sudo chown $USER {}`), or choose another \
                 directory with --data",
                existing.display()
            );
            vec![Check::fail(name, format!("not writable: {error}"), advice)]
        }
    }
}

/// Returns `directory` if it exists, or else its nearest existing ancestor.
fn existing(directory: &Path) -> Option<PathBuf> {
    let absolute = std::path::absolute(directory).ok()?;
    absolute.ancestors().find(|path| path.is_dir()).map(Path::to_owned)
}

/// Times a series of syncs and returns the sorted latencies.
fn measure(directory: &Path) -> io::Result<Vec<Duration>> {
    let mut file: File = tempfile::tempfile_in(directory)?;
    let mut latencies = Vec::with_capacity(SYNCS);
    for _ in 0..SYNCS {
        file.write_all(&BLOCK)?;
        let started = now();
        file.sync_data()?;
        latencies.push(started.elapsed());
    }
    latencies.sort_unstable();
    Ok(latencies)
}

fn sync_speed(name: &str, latencies: &[Duration]) -> Check {
    let name = format!("{name}, sync");
    let (median, slow) = (latencies[SYNCS / 2], latencies[SYNCS * 99 / 100]);
    let found = format!("p50 {} us, p99 {} us", median.as_micros(), slow.as_micros());
    if slow > SLOW_SYNC {
        let advice = "every write waits for a sync: use a local SSD or a less busy disk";
        return Check::warn(name, found, advice);
    }
    Check::ok(name, found)
}

fn space(name: &str, directory: &Path) -> Check {
    let name = format!("{name}, space");
    let free = match free_bytes(directory) {
        Ok(free) => free,
        Err(error) => {
            let found = format!("cannot be determined: {error}");
            return Check::warn(name, found, "check with `df`");
        }
    };
    let found = format!("{} MiB free", free >> 20);
    match free {
        0..NO_SPACE => Check::fail(name, found, "free some space, or choose another disk"),
        NO_SPACE..LOW_SPACE => {
            Check::warn(name, found, "enough to try things out; plan for three times your data")
        }
        LOW_SPACE.. => Check::ok(name, found),
    }
}
