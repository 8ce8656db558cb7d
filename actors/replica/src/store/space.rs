//! Manages the free space on a Store's disk.
//!
//! A Store keeps a reserve: a file that exists only to occupy space. While the free space is less
//! than the reserve's size, clients may read and delete but not store values. If something else
//! fills the disk anyway, the reserve is released, so that votes can be persisted and the engine
//! can flush. It is also released when the engine may need it for a compaction, without which
//! deletes free no space. Normal operation resumes automatically once there is enough space.
//!
//! | reserve | free space | state | effect |
//! |---|---|---|---|
//! | held | at least one reserve, and at least what the engine needs | [`Room::Enough`] | none |
//! | held | less than one reserve | [`Room::Short`] | a leader rejects values: `DISK_FULL` |
//! | held | less than a quarter reserve, or than the engine needs | [`Room::Short`] | the reserve is released |
//! | released | at least a quarter reserve | [`Room::Short`] | values are still rejected |
//! | released | less than a quarter reserve | [`Room::Exhausted`] | a follower that is far behind is not even sent values already in the log |
//! | released | one reserve more than is needed while it is held | [`Room::Enough`] | the reserve is recreated |
//!
//! Thus no values are added once a compaction depends on the reserve, and the compaction still fits
//! after the engine has flushed.
//!
//! Every Raft message reports this state and the space available for a snapshot. A leader also
//! rejects values if too few followers have space, and withholds logged values from followers that
//! are low on it; see `region_peer/core/room.rs`.
//!
//! On the first heartbeat after a rejected write, the Store transfers its leaders away in case
//! other Stores have space. It does so once per Region until its own disk recovers (see
//! [`super::core::LeaderTransfers`]).
//!
//! A log write may still hit a full disk between two checks. The log then blocks, and all writes
//! are rejected until it resumes. Engine writes block too (`engine/rocks.rs`).
use std::fs::File;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU8, AtomicU64, Ordering};
use troupe_storage::is_disk_full;
use troupe_storage::space::space_of;
use troupe_types::pd::largest_snapshot;
use troupe_types::raft_message::DiskRoom;
pub use troupe_types::raft_message::Room;

mod inodes;

/// The disk is nearly full when the free space is below this multiple of the reserve. Logs kept for
/// snapshot receivers are truncated at that point, before any value is rejected.
const NEARLY_FULL: u64 = 4;

/// Name of the reserve file in the data directory.
pub const RESERVE: &str = "RESERVE";

/// The reserve is capped at the disk's capacity divided by this.
const MAX_RESERVE_DIVISOR: u64 = 50;

/// What to do with the reserve.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    /// Do nothing.
    Keep,
    /// Remove the file.
    Release,
    /// Create the file.
    Take,
}

/// Determines the disk's state and what to do with the reserve. `wants` is the number of free bytes
/// that the engine needs, and `is_held` is whether the reserve file exists.
#[must_use]
pub fn decide(
    (free, wants): (u64, u64),
    reserve: u64,
    is_held: bool,
    before: Room,
) -> (Room, Step) {
    let little = reserve / 4;
    // Hysteresis: resuming writes needs more space than continuing them.
    let enough = reserve.max(wants) + if before == Room::Enough { 0 } else { little };
    match is_held {
        _ if reserve == 0 => (Room::Enough, Step::Keep),
        true if free >= enough => (Room::Enough, Step::Keep),
        true if free >= little.max(wants) => (Room::Short, Step::Keep),
        true => (Room::Short, Step::Release),
        false if free >= reserve + enough => (Room::Enough, Step::Take),
        false if free >= little => (Room::Short, Step::Keep),
        false => (Room::Exhausted, Step::Keep),
    }
}

fn is_nearly_full(free: u64, reserve: u64) -> bool {
    free < reserve.saturating_mul(NEARLY_FULL)
}

/// Returns the total and free bytes of the file system that holds a directory, if known.
pub type SpaceOf = fn(&Path) -> Option<(u64, u64)>;

/// Tracks the free space on one Store's disk.
#[derive(Debug)]
pub struct DiskSpace {
    folder: PathBuf,
    space_of: SpaceOf,
    reserve: u64,
    room: AtomicU8,
    largest_snapshot: AtomicU64,
    is_nearly_full: AtomicBool,
    log_waits: AtomicBool,
    /// A write was rejected since the Store last checked.
    has_refused: AtomicBool,
    /// The file system cannot allocate a reserve.
    has_no_reserve: AtomicBool,
}

const ROOMS: [Room; 3] = [Room::Enough, Room::Short, Room::Exhausted];

impl DiskSpace {
    /// Tracks the data directory `folder`, with a reserve of `reserve` bytes; 0 disables it.
    #[must_use]
    pub fn new(folder: PathBuf, space_of: SpaceOf, reserve: u64) -> Self {
        Self {
            folder,
            space_of,
            reserve,
            room: AtomicU8::new(0),
            largest_snapshot: AtomicU64::new(u64::MAX),
            is_nearly_full: AtomicBool::new(false),
            log_waits: AtomicBool::new(false),
            has_refused: AtomicBool::new(false),
            has_no_reserve: AtomicBool::new(false),
        }
    }

    /// Returns the state as of the last check.
    #[must_use]
    pub fn room(&self) -> Room {
        ROOMS[usize::from(self.room.load(Ordering::Relaxed))]
    }

    /// Returns the free space to report to other Stores.
    #[must_use]
    pub fn disk_room(&self) -> DiskRoom {
        let snapshot = self.largest_snapshot.load(Ordering::Relaxed);
        DiskRoom { writes: self.room(), snapshot }
    }

    /// Returns whether logs kept for snapshot receivers should be truncated.
    #[must_use]
    pub fn is_nearly_full(&self) -> bool {
        self.is_nearly_full.load(Ordering::Relaxed)
    }

    /// Returns whether a command must be rejected for lack of space, and records the rejection.
    #[must_use]
    pub fn refuses(&self, stores_values: bool) -> bool {
        let is_short = stores_values && self.room() != Room::Enough;
        let refuses = is_short || self.log_waits();
        if refuses {
            self.has_refused.store(true, Ordering::Relaxed);
        }
        refuses
    }

    /// Returns whether a write was rejected since the last call. If so, leadership should move to
    /// other Stores, which may have space.
    pub fn take_refused(&self) -> bool {
        self.has_refused.swap(false, Ordering::Relaxed)
    }

    /// Returns whether the log is blocked on a full disk.
    #[must_use]
    pub fn log_waits(&self) -> bool {
        self.log_waits.load(Ordering::Relaxed)
    }

    /// Records whether the log is blocked on a full disk.
    pub fn set_log_waits(&self, waits: bool) {
        self.log_waits.store(waits, Ordering::Relaxed);
    }

    /// Checks the disk and acts on [`decide`]; `wants` is the number of free bytes that the engine
    /// needs. Returns the total bytes and the free bytes excluding the reserve, or `(0, 0)` if they
    /// are unknown. Blocks.
    pub fn measure(&self, wants: u64) -> (u64, u64) {
        let Some((capacity, free)) = (self.space_of)(&self.folder) else { return (0, 0) };
        let reserve = self.reserve.min(capacity / MAX_RESERVE_DIVISOR);
        let file = self.folder.join(RESERVE);
        let before = self.room();
        // A reserve that is too small, after a crash or a new setting, is replaced if there is space.
        let is_held =
            file.metadata().is_ok_and(|it| it.len() >= reserve || free < 3 * reserve.max(wants));
        let (room, step) = decide((free, wants), reserve, is_held, before);
        if room != before {
            self.report(room, free, wants);
        }
        self.room.store(room as u8, Ordering::Relaxed);
        self.is_nearly_full.store(is_nearly_full(free, reserve), Ordering::Relaxed);
        let done = match step {
            Step::Keep => Ok(()),
            Step::Release => std::fs::remove_file(&file),
            Step::Take if self.has_no_reserve.load(Ordering::Relaxed) => Ok(()),
            Step::Take => take(&file, reserve),
        };
        if let Err(error) = done {
            let is_transient = is_disk_full(&error);
            self.has_no_reserve.store(!is_transient, Ordering::Relaxed);
            tracing::warn!(file = %file.display(), %error, "cannot create or remove the disk reserve");
        }
        // A failure is harmless, and the next check tries again.
        if reserve > 0 {
            let _ = inodes::adjust(&self.folder);
        }
        // Exclude a released reserve, or PD would immediately move replicas and leaders here.
        let space = (capacity, if is_held { free } else { free.saturating_sub(reserve) });
        self.largest_snapshot.store(largest_snapshot(space), Ordering::Relaxed);
        space
    }

    fn report(&self, room: Room, free: u64, wants: u64) {
        let folder = self.folder.display();
        match room {
            Room::Enough => tracing::info!(%folder, free, "disk space is sufficient again"),
            Room::Short | Room::Exhausted if inodes::are_short(&self.folder) => {
                tracing::warn!(%folder, "the disk is short of inodes: rejecting new values");
            }
            Room::Short => {
                tracing::warn!(%folder, free, wants, "disk space is low: rejecting new values");
            }
            Room::Exhausted => {
                tracing::warn!(%folder, free, "disk is full: accepting only deletes and membership changes");
            }
        }
    }
}

fn take(file: &Path, bytes: u64) -> std::io::Result<()> {
    let taken = File::create(file).and_then(|open| {
        Ok(rustix::fs::fallocate(&open, rustix::fs::FallocateFlags::empty(), 0, bytes)?)
    });
    if taken.is_err() {
        // An empty file would be mistaken for a reserve.
        std::fs::remove_file(file)?;
    }
    taken
}

/// Releases the reserve in the data directory `folder` if its disk is full, because opening the
/// engine and the log needs some free space.
///
/// # Errors
/// Fails if the reserve file cannot be removed.
pub fn make_room(folder: &Path) -> std::io::Result<()> {
    inodes::release_if_needed(folder)?;
    let file = folder.join(RESERVE);
    let Ok(reserve) = file.metadata() else { return Ok(()) };
    match space_of(folder) {
        Some((_, free)) if free < reserve.len() / 4 => std::fs::remove_file(file),
        Some(_) | None => Ok(()),
    }
}

#[cfg(test)]
mod tests;
