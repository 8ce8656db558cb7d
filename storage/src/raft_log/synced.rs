//! Records how much of the newest Raft log files is known to be durable.
//!
//! raft-engine truncates the newest file at the first unreadable record. After a power failure this
//! removes a torn write that was never acknowledged. But corruption of synced data looks the same,
//! and truncating there would lose acknowledged votes and entries. The synced length is therefore
//! recorded in `SYNCED` after each sync, and recovery fails rather than truncate below it.
//!
//! To avoid a second sync, `SYNCED` itself is not synced on every write. After a power failure it
//! may understate the length, but never overstates it. Corruption in the last few seconds of data
//! can be mistaken for a torn write, but a torn write is never mistaken for corruption. If `SYNCED`
//! itself is lost, the same goes for all of the newest file.
//!
//! The file has one slot per raft-engine queue (`raftlog`, `rewrite`):
//!
//! ```text
//! file number u64 | synced length u64 | CRC-32C of both u32      little endian
//! ```
use std::fs::{File, OpenOptions};
use std::io::Result;
use std::os::unix::fs::FileExt;
use std::path::Path;

/// Name of the file in the log's directory.
pub const SYNCED: &str = "SYNCED";

const SLOT_BYTES: usize = 20;
/// Length of the header that raft-engine writes to each file.
pub(super) const HEADER_BYTES: u64 = 69;
const QUEUES: [&str; 2] = ["raftlog", "rewrite"];

/// A handle to the `SYNCED` file.
#[derive(Debug)]
pub(super) struct SyncedEnds {
    file: File,
}

impl SyncedEnds {
    /// Opens or creates the file for the log in `dir`.
    pub(super) fn open(dir: &Path) -> Result<Self> {
        let mut options = OpenOptions::new();
        let file = options.read(true).write(true).create(true).truncate(false);
        Ok(Self { file: file.open(dir.join(SYNCED))? })
    }

    /// Records that the log file `path` is durable up to `end`.
    pub(super) fn note(&self, path: &Path, end: u64) {
        let Some((slot, number)) = place_of(path) else { return };
        let mut bytes = [number.to_le_bytes(), end.to_le_bytes()].concat();
        bytes.extend(crc32c::crc32c(&bytes).to_le_bytes());
        // If this fails, the previous, more conservative record remains.
        let _ = self.file.write_all_at(&bytes, slot);
    }

    /// Returns the recorded synced length of the log file `path`, or 0 if there is none.
    pub(super) fn end_of(&self, path: &Path) -> u64 {
        let Some((slot, number)) = place_of(path) else { return 0 };
        self.read(slot).filter(|(noted, _)| *noted == number).map_or(0, |(_, end)| end)
    }

    /// Returns the name of a file in `dir` that was synced and is gone, although no later one has
    /// replaced it. raft-engine would open the rest as if it were the whole log.
    pub(super) fn missing_file(&self, dir: &Path) -> Result<Option<String>> {
        let mut places = Vec::new();
        for entry in std::fs::read_dir(dir)? {
            places.extend(place_of(&entry?.path()));
        }
        Ok(QUEUES.iter().zip((0..).step_by(SLOT_BYTES)).find_map(|(queue, slot)| {
            let (newest, end) = self.read(slot).filter(|(_, end)| *end > 0)?;
            // A new file's header is synced before its name is, so a power failure may undo it.
            let number = newest.checked_sub(u64::from(end <= HEADER_BYTES)).filter(|it| *it > 0)?;
            let is_there = places.iter().any(|place| place.0 == slot && place.1 >= number);
            (!is_there).then(|| format!("{number:016}.{queue}"))
        }))
    }

    /// Returns the file number and the synced length in a slot, if it is intact.
    fn read(&self, slot: u64) -> Option<(u64, u64)> {
        let mut bytes = [0; SLOT_BYTES];
        self.file.read_exact_at(&mut bytes, slot).ok()?;
        let (noted, crc) = bytes.split_at(SLOT_BYTES - 4);
        let numbers = (*noted.first_chunk()?, *noted.last_chunk()?);
        let is_whole = crc32c::crc32c(noted).to_le_bytes() == crc;
        is_whole.then_some((u64::from_le_bytes(numbers.0), u64::from_le_bytes(numbers.1)))
    }

    /// Clears the record for `path` before a new file reuses that name.
    pub(super) fn forget(&self, path: &Path) {
        if self.end_of(path) > 0 {
            self.note(path, 0);
        }
    }

    /// Makes the recorded lengths durable.
    pub(super) fn sync(&self) -> Result<()> {
        self.file.sync_data()
    }
}

/// Returns the slot offset and the file number for a log file.
fn place_of(path: &Path) -> Option<(u64, u64)> {
    let queue = path.extension()?;
    let slot = QUEUES.iter().position(|known| queue == *known)? * SLOT_BYTES;
    let number = path.file_stem()?.to_str()?.parse().ok()?;
    Some((slot as u64, number))
}
