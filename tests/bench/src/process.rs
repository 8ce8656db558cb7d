//! Kernel statistics: CPU time and memory of processes, and writes to a directory's disk.
use serde::{Deserialize, Serialize};
use std::fs;
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

/// Length of a tick in `/proc/PID/stat`. Linux always reports 100 per second to user space.
const TICK_US: u64 = 10_000;
/// Where the times of a process and of its exited children are, counted from after its name.
const OWN_TICKS: usize = 11;
const CHILD_TICKS: usize = 13;
/// The unit of a block device's `stat`, regardless of its real sector size.
const SECTOR_BYTES: u64 = 512;

/// Resource usage of one or more processes since they started.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Usage {
    /// CPU time in user space.
    pub user_us: u64,
    /// CPU time in the kernel.
    pub system_us: u64,
    /// Context switches of the threads that are still alive.
    pub context_switches: u64,
    /// Current resident memory.
    pub memory_bytes: u64,
}

impl Usage {
    /// Reads the usage of one process.
    ///
    /// # Errors
    /// Fails if the process has exited or belongs to another user.
    pub fn of(pid: u32) -> io::Result<Self> {
        let read = |file: &str| fs::read_to_string(format!("/proc/{pid}/{file}"));
        let unreadable = || io::Error::other(format!("cannot parse /proc/{pid}"));
        let (user, system) = ticks_at(&read("stat")?, OWN_TICKS).ok_or_else(unreadable)?;
        let memory = field(&read("status")?, "VmRSS:").ok_or_else(unreadable)?;
        Ok(Self {
            user_us: user * TICK_US,
            system_us: system * TICK_US,
            context_switches: context_switches(pid),
            memory_bytes: memory << 10,
        })
    }

    /// Sums the usage of several processes.
    ///
    /// # Errors
    /// Fails as [`Usage::of`] does.
    pub fn of_all(pids: &[u32]) -> io::Result<Self> {
        pids.iter().try_fold(Self::default(), |sum, &pid| Ok(sum.plus(Self::of(pid)?)))
    }

    /// Sums the usage of the children of `parents`, including the CPU time of those that have exited.
    pub fn of_children(parents: &[u32]) -> Self {
        let all = fs::read_dir("/proc").into_iter().flatten().flatten();
        let child = |process: fs::DirEntry| {
            let pid = process.file_name().to_str()?.parse().ok()?;
            let parent = field(&fs::read_to_string(process.path().join("status")).ok()?, "PPid:")?;
            parents.contains(&parent.try_into().ok()?).then(|| Self::of(pid).ok())?
        };
        let exited = |parent: &u32| {
            let (user, system) =
                ticks_at(&fs::read_to_string(format!("/proc/{parent}/stat")).ok()?, CHILD_TICKS)?;
            Some(Self { user_us: user * TICK_US, system_us: system * TICK_US, ..Self::default() })
        };
        all.filter_map(child)
            .chain(parents.iter().filter_map(exited))
            .fold(Self::default(), Self::plus)
    }

    /// Adds the usage of other processes.
    #[must_use]
    pub fn plus(self, other: Self) -> Self {
        Self {
            user_us: self.user_us + other.user_us,
            system_us: self.system_us + other.system_us,
            context_switches: self.context_switches + other.context_switches,
            memory_bytes: self.memory_bytes + other.memory_bytes,
        }
    }

    /// Returns the usage since `before`. Memory keeps its current value.
    #[must_use]
    pub fn since(self, before: Self) -> Self {
        Self {
            user_us: self.user_us.saturating_sub(before.user_us),
            system_us: self.system_us.saturating_sub(before.system_us),
            context_switches: self.context_switches.saturating_sub(before.context_switches),
            memory_bytes: self.memory_bytes,
        }
    }
}

fn context_switches(pid: u32) -> u64 {
    let threads = fs::read_dir(format!("/proc/{pid}/task")).into_iter().flatten().flatten();
    let of_thread = |thread: fs::DirEntry| {
        // A thread that has just exited counts as zero.
        let status = fs::read_to_string(thread.path().join("status")).unwrap_or_default();
        field(&status, "voluntary_ctxt_switches:").unwrap_or(0)
            + field(&status, "nonvoluntary_ctxt_switches:").unwrap_or(0)
    };
    threads.map(of_thread).sum()
}

/// The kernel's counters for the disk that holds a directory.
///
/// `write_bytes` in `/proc/PID/io` is per process, but it counts a whole page cache folio for a
/// write of a few bytes. With large folios, that overstates disk writes a hundredfold.
#[derive(Clone, Debug)]
pub struct Disk(PathBuf);

impl Disk {
    /// Finds the disk that holds `folder`. Returns `None` if there is none, as with tmpfs.
    pub fn under(folder: &Path) -> Option<Self> {
        let device = fs::metadata(folder).ok()?.dev();
        let (major, minor) = (libc::major(device), libc::minor(device));
        let disk = Self(format!("/sys/dev/block/{major}:{minor}/stat").into());
        disk.written_bytes().map(|_| disk)
    }

    /// Returns the bytes written by all processes since boot.
    pub fn written_bytes(&self) -> Option<u64> {
        sectors_written(&fs::read_to_string(&self.0).ok()?).map(|sectors| sectors * SECTOR_BYTES)
    }
}

/// Returns the CPU time in ticks that a hypervisor has given to others since boot, and all CPU time.
pub fn stolen_ticks() -> (u64, u64) {
    parse_stolen(&fs::read_to_string("/proc/stat").unwrap_or_default()).unwrap_or_default()
}

fn parse_stolen(stat: &str) -> Option<(u64, u64)> {
    // Later fields are included in the first two.
    let fields = stat.split_whitespace().skip(1).take(8).map(|it| it.parse().ok());
    let ticks: Vec<u64> = fields.collect::<Option<_>>()?;
    Some((*ticks.get(7)?, ticks.iter().sum()))
}

/// Parses the number of sectors written from a block device's `stat`.
fn sectors_written(stat: &str) -> Option<u64> {
    stat.split_whitespace().nth(6)?.parse().ok()
}

/// Parses user and system ticks from `/proc/PID/stat`. The parenthesised program name may contain
/// any character.
fn ticks_at(stat: &str, position: usize) -> Option<(u64, u64)> {
    let (_, after_name) = stat.rsplit_once(')')?;
    let mut fields = after_name.split_whitespace().skip(position);
    Some((fields.next()?.parse().ok()?, fields.next()?.parse().ok()?))
}

/// Parses the number on the line that starts with `name`.
pub(super) fn field(text: &str, name: &str) -> Option<u64> {
    let line = text.lines().find_map(|line| line.strip_prefix(name))?;
    line.split_whitespace().next()?.parse().ok()
}

#[cfg(test)]
mod tests;
