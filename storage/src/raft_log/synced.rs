//! Records which Raft log files must exist, and how much of the newest ones is known to be durable.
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
//! raft-engine also ignores all files before a gap in their numbers, because a purge leaves such gaps.
//! To tell those from lost files, the number of the oldest file that is needed is synced before any
//! file is deleted or recycled.
//!
//! The file has one slot per raft-engine queue (`raftlog`, `rewrite`), and one for their oldest files:
//!
//! ```text
//! file number u64 | synced length u64 | CRC-32C of both u32      twice; little endian
//! oldest file u64 | oldest file u64 | CRC-32C of all six numbers u32
//! ```
//! The last checksum covers the other slots because older builds write only those, and purge without
//! notice. Once such a build has run, the oldest files count as unknown.
use parking_lot::Mutex;
use std::collections::BTreeSet;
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

/// The content of the file, by queue. A 0 means unknown.
#[derive(Clone, Copy, Debug)]
struct Record {
    /// The newest file's number and synced length.
    ends: [[u64; 2]; 2],
    oldest: [u64; 2],
}

impl Record {
    fn encode(self) -> [[u8; SLOT_BYTES]; 3] {
        let pairs = [self.ends[0], self.ends[1], self.oldest].map(|it| it.map(u64::to_le_bytes));
        std::array::from_fn(|at| {
            let checked = if at < QUEUES.len() { &pairs[at][..] } else { pairs.as_flattened() };
            let mut slot = [0; SLOT_BYTES];
            slot[..16].copy_from_slice(pairs[at].as_flattened());
            slot[16..].copy_from_slice(&crc32c::crc32c(checked.as_flattened()).to_le_bytes());
            slot
        })
    }

    /// Ignores the slots that are not intact.
    fn decode(mut bytes: Vec<u8>) -> Self {
        bytes.resize(3 * SLOT_BYTES, 0);
        let slots = bytes.as_chunks::<SLOT_BYTES>().0;
        let pair =
            |at: usize| [0, 1].map(|it| u64::from_le_bytes(slots[at].as_chunks::<8>().0[it]));
        let expected = Self { ends: [0, 1].map(pair), oldest: pair(2) }.encode();
        let intact = |at: usize| if slots[at] == expected[at] { pair(at) } else { [0; 2] };
        Self { ends: [0, 1].map(intact), oldest: intact(2) }
    }
}

/// A handle to the `SYNCED` file.
#[derive(Debug)]
pub(super) struct SyncedEnds {
    file: File,
    record: Mutex<Record>,
}

impl SyncedEnds {
    /// Opens or creates the file for the log in `dir`.
    pub(super) fn open(dir: &Path) -> Result<Self> {
        let (mut options, path) = (OpenOptions::new(), dir.join(SYNCED));
        let file = options.write(true).create(true).truncate(false).open(&path)?;
        Ok(Self { file, record: Mutex::new(Record::decode(std::fs::read(path)?)) })
    }

    /// Records that the log file `path` is durable up to `end`.
    pub(super) fn note(&self, path: &Path, end: u64) {
        let Some((queue, number)) = place_of(path) else { return };
        let mut record = self.record.lock();
        record.ends[queue] = [number, end];
        // If this fails, the previous, more conservative record remains.
        let _ = self.file.write_all_at(record.encode().as_flattened(), 0);
    }

    /// Durably records that no queue needs files older than `oldest`.
    pub(super) fn start_at(&self, oldest: [u64; 2]) -> Result<()> {
        let mut record = self.record.lock();
        let oldest = [0, 1].map(|queue: usize| oldest[queue].max(record.oldest[queue]));
        if oldest == record.oldest {
            return Ok(());
        }
        // A full disk may refuse even this write, and only deleting files can help then.
        let written =
            self.file.write_all_at(Record { oldest, ..*record }.encode().as_flattened(), 0);
        written.or_else(|_| self.file.set_len(0))?;
        self.sync()?;
        record.oldest = oldest;
        Ok(())
    }

    /// Call before the log file `path` is deleted or recycled.
    pub(super) fn release(&self, path: &Path) -> Result<()> {
        let Some((queue, number)) = place_of(path) else { return Ok(()) };
        let mut oldest = [0; 2];
        oldest[queue] = number + 1;
        self.start_at(oldest)
    }

    /// Returns the recorded synced length of the log file `path`, or 0 if there is none.
    pub(super) fn end_of(&self, path: &Path) -> u64 {
        let Some((queue, number)) = place_of(path) else { return 0 };
        let [noted, end] = self.record.lock().ends[queue];
        if noted == number { end } else { 0 }
    }

    /// Returns the name of a file in `dir` that is needed and gone. raft-engine would open the rest
    /// as if it were the whole log.
    pub(super) fn missing_file(&self, dir: &Path) -> Result<Option<String>> {
        let (places, record) = (places_in(dir)?, *self.record.lock());
        Ok((0..QUEUES.len()).find_map(|queue| {
            let last = places.iter().rfind(|place| place.0 == queue).map_or(0, |place| place.1);
            let ([newest, end], oldest) = (record.ends[queue], record.oldest[queue]);
            // A new file's header is synced before its name is, so a power failure may undo it.
            let newest = newest.saturating_sub(u64::from(end <= HEADER_BYTES));
            let older =
                (oldest..last).find(|it| !places.contains(&(queue, *it))).filter(|_| oldest > 0);
            let number = older.or((end > 0 && newest > last).then_some(newest))?;
            Some(name_of((queue, number)))
        }))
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

/// A log file's queue and number.
pub(super) type Place = (usize, u64);

pub(super) fn place_of(path: &Path) -> Option<Place> {
    let extension = path.extension()?;
    let queue = QUEUES.iter().position(|known| extension == *known)?;
    Some((queue, path.file_stem()?.to_str().filter(|stem| stem.len() == 16)?.parse().ok()?))
}

pub(super) fn name_of((queue, number): Place) -> String {
    format!("{number:016}.{}", QUEUES[queue])
}

/// Lists the log files in `dir`.
pub(super) fn places_in(dir: &Path) -> Result<BTreeSet<Place>> {
    let mut places = BTreeSet::new();
    for entry in std::fs::read_dir(dir)? {
        places.extend(place_of(&entry?.path()));
    }
    Ok(places)
}
