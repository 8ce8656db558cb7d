//! The cores and memory that this process may use. A container or a systemd unit limits them with
//! control groups, of which `/proc/meminfo` knows nothing.
pub mod cores;

use std::path::{Path, PathBuf};
use troupe_config::{ByteSize, Machine};

/// What this process may use.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Resources {
    /// A quota can make this a fraction.
    pub cores: f64,
    /// `None` if the system does not say.
    pub memory: Option<Memory>,
}

/// Amounts of memory, in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Memory {
    pub total: u64,
    /// Includes cached files, which the kernel can drop.
    pub available: u64,
    /// Whether `total` is the limit of a control group.
    pub is_limited: bool,
}

impl Resources {
    /// Reads the limits that apply now.
    pub fn of_this_process() -> Self {
        let cores = std::thread::available_parallelism().map_or(1, usize::from);
        Self::read(Path::new("/"), cores as f64)
    }

    /// Returns what a node should size itself for.
    pub fn machine(self) -> Machine {
        let memory = self.memory.map(|it| ByteSize(it.total));
        Machine { cores: (self.cores as usize).max(1), memory }
    }

    /// Reads `proc` and the control groups below `root`, for a process that can run on `cores`.
    pub fn read(root: &Path, cores: f64) -> Self {
        let cores = groups(root, "cpu").iter().filter_map(|it| quota(it)).fold(cores, f64::min);
        Self { cores, memory: memory(root) }
    }
}

fn text(folder: &Path, name: &str) -> String {
    std::fs::read_to_string(folder.join(name)).unwrap_or_default()
}

/// Returns `None` for `max` and `-1`, which mean that there is no limit.
fn number(text: &str) -> Option<u64> {
    text.split_whitespace().next()?.parse().ok()
}

/// Returns the number on the line that starts with `name`.
pub fn field(text: &str, name: &str) -> Option<u64> {
    text.lines().find_map(|line| number(line.strip_prefix(name)?))
}

/// Returns the directories of this process's group and its visible ancestors, all of whose limits apply.
fn groups(root: &Path, controller: &str) -> Vec<PathBuf> {
    let has_controller = |list: &str| list.split(',').any(|it| it == controller);
    let memberships = text(root, "proc/self/cgroup");
    let of_mount = |line: &str| {
        // The kernel escapes the backslashes that systemd puts in its names.
        let line = line.replace(r"\134", r"\");
        let (mount, file_system) = line.split_once(" - ")?;
        let is_v2 = match file_system.split(' ').collect::<Vec<_>>()[..] {
            ["cgroup2", ..] => true,
            ["cgroup", _, options] if has_controller(options) => false,
            _ => return None,
        };
        let mut own = memberships.lines().filter_map(|it| it.split_once(':')?.1.split_once(':'));
        let (_, group) =
            own.find(|(list, _)| if is_v2 { list.is_empty() } else { has_controller(list) })?;
        // A container may see only its own part of the hierarchy.
        let mut fields = mount.split(' ').skip(3);
        let below = Path::new(group).strip_prefix(fields.next()?).ok()?;
        let top = root.join(fields.next()?.trim_start_matches('/'));
        Some(Vec::from_iter(below.ancestors().map(|it| top.join(it))))
    };
    text(root, "proc/self/mountinfo").lines().filter_map(of_mount).flatten().collect()
}

fn quota(group: &Path) -> Option<f64> {
    let (quota, period) = match text(group, "cpu.max").split_once(' ') {
        Some((quota, period)) => (number(quota), number(period)),
        None => {
            (number(&text(group, "cpu.cfs_quota_us")), number(&text(group, "cpu.cfs_period_us")))
        }
    };
    Some(quota? as f64 / period? as f64)
}

fn memory(root: &Path) -> Option<Memory> {
    let info = text(root, "proc/meminfo");
    let installed = field(&info, "MemTotal:")? << 10;
    let (mut total, mut available) = (installed, field(&info, "MemAvailable:")? << 10);
    for (limit, used) in groups(root, "memory").iter().filter_map(|it| limit_and_use(it)) {
        total = total.min(limit);
        available = available.min(limit.saturating_sub(used));
    }
    Some(Memory { total, available, is_limited: total < installed })
}

fn limit_and_use(group: &Path) -> Option<(u64, u64)> {
    let stat = text(group, "memory.stat");
    let read = |name: &str| number(&text(group, name));
    // Version 2 throttles a group above `high`. Version 1 also reports the limits of hidden ancestors.
    let limits =
        ["memory.max", "memory.high", "memory.limit_in_bytes"].into_iter().filter_map(read);
    let limit = limits.chain(field(&stat, "hierarchical_memory_limit ")).min()?;
    let used = read("memory.current").or_else(|| read("memory.usage_in_bytes")).unwrap_or(0);
    let with_children = |name: &str| field(&stat, &format!("total_{name}")).or(field(&stat, name));
    let cached: u64 =
        ["active_file ", "inactive_file "].into_iter().filter_map(with_children).sum();
    Some((limit, used.saturating_sub(cached)))
}
