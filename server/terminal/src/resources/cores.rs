//! How busy the cores of this process are, counting all programs that use them.
use super::{field, groups, number, quota, text};
use std::path::{Path, PathBuf};
use std::time::Duration;

/// The cores that a process may run on. Processes with equal `name`s compete for them.
#[derive(Clone, Debug, PartialEq)]
pub struct Cores {
    pub name: String,
    root: PathBuf,
    /// Ranges of their numbers.
    allowed: Vec<(u64, u64)>,
    /// The control group with the lowest quota, and that quota in cores.
    limit: Option<(PathBuf, f64)>,
}

/// Counters that only rise.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CoreTimes {
    idle_ticks: u64,
    all_ticks: u64,
    of_group: Duration,
}

impl Cores {
    /// Reads `proc` and the control groups below `root`. Returns `None` if the system does not say.
    pub fn read(root: &Path) -> Option<Self> {
        let status = text(root, "proc/self/status");
        let list = status.lines().find_map(|it| it.strip_prefix("Cpus_allowed_list:"))?.trim();
        let range = |it: &str| {
            let (first, last) = it.split_once('-').unwrap_or((it, it));
            number(first).zip(number(last))
        };
        let allowed = list.split(',').map(range).collect::<Option<_>>()?;
        let quotas = groups(root, "cpu").into_iter().filter_map(|it| Some((quota(&it)?, it)));
        let limit = quotas.min_by(|a, b| a.0.total_cmp(&b.0)).map(|(cores, group)| (group, cores));
        // Each container sees its own group under the same path.
        let group = limit.as_ref().and_then(|(group, _)| rustix::fs::stat(group).ok());
        let boot = text(root, "proc/sys/kernel/random/boot_id");
        let name = format!("{} {list} {:?}", boot.trim(), group.map(|it| it.st_ino));
        (!boot.is_empty()).then(|| Self { name, root: root.to_owned(), allowed, limit })
    }

    /// Reads the counters.
    pub fn times(&self) -> CoreTimes {
        let mut times = CoreTimes::default();
        for line in text(&self.root, "proc/stat").lines() {
            let mut words = line.split_whitespace();
            let core = words.next().and_then(|it| number(it.strip_prefix("cpu")?));
            if core.is_some_and(|it| self.allowed.iter().any(|(a, b)| (*a..=*b).contains(&it))) {
                // See proc_stat(5). The columns after these repeat a part of the first two.
                let ticks: Vec<u64> = words.take(8).filter_map(number).collect();
                times.idle_ticks += ticks.iter().skip(3).take(2).sum::<u64>();
                times.all_ticks += ticks.iter().sum::<u64>();
            }
        }
        if let Some((group, _)) = &self.limit {
            let v2 = field(&text(group, "cpu.stat"), "usage_usec ").map(Duration::from_micros);
            let v1 = || number(&text(group, "cpuacct.usage")).map(Duration::from_nanos);
            times.of_group = v2.or_else(v1).unwrap_or_default();
        }
        times
    }

    /// Returns the share of the cores, or of the quota if that is higher, that was used between two readings.
    pub fn percent(&self, before: CoreTimes, after: CoreTimes, elapsed: Duration) -> u64 {
        let all = after.all_ticks.saturating_sub(before.all_ticks);
        let busy = all.saturating_sub(after.idle_ticks.saturating_sub(before.idle_ticks));
        let used = after.of_group.saturating_sub(before.of_group).div_duration_f64(elapsed);
        let of_quota = self.limit.as_ref().map_or(0.0, |(_, cores)| used * 100.0 / cores);
        (busy * 100 / all.max(1)).max(of_quota as u64)
    }
}

#[cfg(test)]
mod tests;
