//! Disk fault injection: a C library preloaded into the node, driven by a control file.
use std::fs::File;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

/// Embedded so that this program can build the library wherever it runs.
const SOURCE: &str = include_str!("faulty_disk.c");

/// Size of the control file. See `faulty_disk.c` for the layout.
const SIZE: u64 = 136;
const SYNC_ERROR: u64 = 0;
const WRITE_ERROR: u64 = 4;
const SYNC_DELAY: u64 = 8;
const FIRST_FAILED: u64 = 16;
const FAILED_SYNCS: u64 = 24;
const FAILED_WRITES: u64 = 32;
const SLOW_SYNCS: u64 = 40;
const HOLD_AT: u64 = 48;
const HOLD_AFTER: u64 = 52;
const IS_HELD: u64 = 56;
const SLOW_PATH: u64 = 112;
const STALLS_COMPACTIONS: u64 = 128;
const REFUSES_THREADS: u64 = 132;

/// A step in installing a snapshot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum InstallStep {
    /// The old data has been discarded: the `Applying` row is durable.
    GivenUp = 1,
    /// A file is about to be linked into the engine.
    Links = 2,
    /// The new data is durable, but the log has not been reset. Empty snapshots skip this step.
    Durable = 3,
}

/// Builds the library in `folder`.
///
/// # Panics
/// Panics if there is no C compiler (`cc`), which RocksDB also requires.
#[must_use]
pub fn build_library(folder: &Path) -> PathBuf {
    let (source, library) = (folder.join("faulty_disk.c"), folder.join("faulty_disk.so"));
    std::fs::write(&source, SOURCE).expect("the library's source is written");
    let done = Command::new("cc")
        .args(["-shared", "-fPIC", "-O1", "-o"])
        .arg(&library)
        .arg(&source)
        .arg("-ldl")
        .status()
        .expect("a C compiler, which RocksDB needs too");
    assert!(done.success(), "cc cannot build {}", source.display());
    library
}

/// Fault controls for one node's disk. They persist across node restarts.
#[derive(Debug)]
pub struct FaultyDisk {
    file: File,
    path: PathBuf,
}

impl FaultyDisk {
    /// Creates a control file at `path` with all faults disabled.
    #[must_use]
    pub fn new(path: PathBuf) -> Self {
        let file = File::options().read(true).write(true).create_new(true).open(&path);
        let file = file.expect("a control file");
        file.set_len(SIZE).expect("resize control file");
        Self { file, path }
    }

    /// Preloads the library into `command`. Faults apply to files under `data`.
    pub fn attach(&self, command: &mut Command, library: &Path, data: &Path) {
        command
            .env("LD_PRELOAD", library)
            .env("NEMESIS_CONTROL", &self.path)
            .env("NEMESIS_DATA", data);
    }

    fn set(&self, at: u64, value: u32) {
        self.file.write_all_at(&value.to_ne_bytes(), at).expect("a switch is set");
    }

    fn number(&self, at: u64) -> u64 {
        let mut bytes = [0; 8];
        self.file.read_exact_at(&mut bytes, at).expect("a counter is read");
        u64::from_ne_bytes(bytes)
    }

    /// Makes all subsequent syncs fail with `EIO`.
    pub fn fail_syncs(&self) {
        self.set(SYNC_ERROR, rustix::io::Errno::IO.raw_os_error().unsigned_abs());
    }

    /// Makes all subsequent writes fail with `ENOSPC`.
    pub fn fill(&self) {
        self.set(WRITE_ERROR, rustix::io::Errno::NOSPC.raw_os_error().unsigned_abs());
    }

    /// Adds `delay` to all subsequent syncs.
    pub fn slow_down(&self, delay: Duration) {
        self.slow_down_within("", delay);
    }

    /// Adds `delay` to the syncs of files whose path contains `part`, of at most 15 bytes.
    pub fn slow_down_within(&self, part: &str, delay: Duration) {
        self.file
            .write_all_at(format!("{part:\0<16}").as_bytes(), SLOW_PATH)
            .expect("a path is set");
        self.set(SYNC_DELAY, u32::try_from(delay.as_millis()).unwrap_or(u32::MAX));
    }

    /// Blocks the engine's compactions, but not its flushes.
    pub fn stall_compactions(&self) {
        self.set(STALLS_COMPACTIONS, 1);
    }

    /// Lets no further thread start, like a limit on processes that has been reached.
    pub fn refuse_threads(&self) {
        self.set(REFUSES_THREADS, 1);
    }

    /// Clears all faults and immediately releases any blocked calls.
    pub fn heal(&self) {
        for switch in
            [SYNC_ERROR, WRITE_ERROR, SYNC_DELAY, HOLD_AT, STALLS_COMPACTIONS, REFUSES_THREADS]
        {
            self.set(switch, 0);
        }
    }

    /// Blocks snapshot installation at `step`, after skipping `others` occurrences of that step.
    pub fn hold_installation(&self, step: InstallStep, others: u32) {
        // The flag is still set if the node was killed while blocked.
        self.set(IS_HELD, 0);
        self.set(HOLD_AFTER, others);
        self.set(HOLD_AT, step as u32);
    }

    /// Returns whether an installation is blocked.
    #[must_use]
    pub fn holds_installation(&self) -> bool {
        self.number(IS_HELD) & u64::from(u32::MAX) != 0
    }

    /// Unblocks snapshot installation.
    pub fn release_installation(&self) {
        self.set(HOLD_AT, 0);
    }

    /// Returns the time of the first failed sync, in nanoseconds on the monotonic clock.
    #[must_use]
    pub fn first_failed_sync_ns(&self) -> Option<i64> {
        let ns = self.number(FIRST_FAILED);
        (ns != 0).then(|| ns.cast_signed())
    }

    /// Returns the number of failed syncs, failed writes and slow syncs so far.
    #[must_use]
    pub fn met(&self) -> (u64, u64, u64) {
        (self.number(FAILED_SYNCS), self.number(FAILED_WRITES), self.number(SLOW_SYNCS))
    }
}
