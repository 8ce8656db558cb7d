//! The service `diagnosticspb.Diagnostics`, behind TiDB's tables `cluster_load`, `cluster_hardware`,
//! `cluster_systeminfo` and `cluster_log`. Figures have TiKV's names, and a "percent" is a share of 1.
use crate::call::Call;
use crate::proto::diagnosticspb::*;
use std::time::Duration;
use sysinfo::{Disks, Networks, System};
use tonic::Status;
use troupe_actors::runtime::observe::log::{Level, LogLine};

/// Rates are measured over this time.
const SAMPLE: Duration = Duration::from_millis(250);
const MAX_PATTERNS: usize = 32;
const MAX_PATTERN_BYTES: usize = 4 << 10;
/// The kernel's settings that matter to a database. Some others are secret.
const KERNEL_SETTINGS: &str =
    "fs.file-max fs.nr_open kernel.hostname kernel.osrelease kernel.ostype
    net.core.rmem_max net.core.somaxconn net.core.wmem_max net.ipv4.ip_local_port_range
    net.ipv4.tcp_syncookies vm.dirty_background_ratio vm.dirty_ratio vm.max_map_count
    vm.min_free_kbytes vm.overcommit_memory vm.swappiness";

type Pair = (&'static str, String);

fn item(kind: &str, name: &str, pairs: impl IntoIterator<Item = Pair>) -> ServerInfoItem {
    let pairs = pairs.into_iter().map(|(key, value)| ServerInfoPair { key: key.into(), value });
    ServerInfoItem { tp: kind.into(), name: name.into(), pairs: pairs.collect() }
}

fn rounded((key, value): (&'static str, f64)) -> Pair {
    (key, format!("{value:.2}"))
}

fn usage(total: u64, free: u64) -> impl Iterator<Item = Pair> {
    let used = total.saturating_sub(free);
    let bytes = [("total", total), ("used", used), ("free", free)];
    let shares = [("used-percent", used), ("free-percent", free)]
        .map(|(key, part)| rounded((key, part as f64 / total.max(1) as f64)));
    bytes.map(|(key, it)| (key, it.to_string())).into_iter().chain(shares)
}

struct Machine {
    system: System,
    networks: Networks,
    disks: Disks,
}

impl Machine {
    fn read() -> Result<Self, Status> {
        let failed = |error| Status::unavailable(format!("cannot examine the machine: {error}"));
        let mut system = System::new().map_err(failed)?;
        system.refresh_cpu_all();
        system.refresh_memory();
        let networks = Networks::new_with_refreshed_list().map_err(failed)?;
        Ok(Self { system, networks, disks: Disks::new_with_refreshed_list().map_err(failed)? })
    }

    fn hardware(&self) -> Vec<ServerInfoItem> {
        let cpus = self.system.cpus();
        let mut cpu =
            vec![("cpu-logical-cores", cpus.len().to_string()), ("cpu-arch", System::cpu_arch())];
        cpu.extend(System::physical_core_count().map(|it| ("cpu-physical-cores", it.to_string())));
        cpu.extend(cpus.first().map(|it| ("cpu-frequency", format!("{}MHz", it.frequency()))));
        cpu.extend(cpus.first().map(|it| ("cpu-vendor-id", it.vendor_id().to_owned())));
        let capacity = ("capacity", self.system.total_memory().to_string());
        let mut items = vec![item("cpu", "cpu", cpu), item("memory", "memory", [capacity])];
        for disk in &self.disks {
            let about = [
                ("type", disk.kind().to_string()),
                ("fstype", disk.file_system().to_string_lossy().into()),
                ("path", disk.mount_point().display().to_string()),
            ];
            let space = usage(disk.total_space(), disk.available_space());
            items.push(item("disk", &disk.name().to_string_lossy(), space.chain(about)));
        }
        for (name, network) in &self.networks {
            let addresses = Vec::from_iter(network.ip_networks().iter().map(ToString::to_string));
            let about = [("mac", network.mac_address().to_string()), ("ip", addresses.join(","))];
            items.push(item("net", &name.to_string_lossy(), about));
        }
        items
    }

    /// Returns the load in the time that has `elapsed` since [`Self::read`].
    fn load(mut self, elapsed: Duration) -> Vec<ServerInfoItem> {
        self.system.refresh_cpu_usage();
        self.networks.refresh(true);
        self.disks.refresh(true);
        let (system, queue) = (&self.system, System::load_average().unwrap_or_default());
        let queue = [("load1", queue.one), ("load5", queue.five), ("load15", queue.fifteen)];
        let idle = 1.0 - f64::from(system.global_cpu_usage()) / 100.0;
        let mut items = vec![
            item("cpu", "cpu", queue.map(rounded)),
            item("cpu", "usage", [rounded(("idle", idle))]),
            item("memory", "virtual", usage(system.total_memory(), system.available_memory())),
            item("memory", "swap", usage(system.total_swap(), system.free_swap())),
        ];
        let rate = |(key, count): (_, u64)| rounded((key, count as f64 / elapsed.as_secs_f64()));
        for (name, it) in &self.networks {
            let counts = [
                ("rx-bytes/s", it.received()),
                ("tx-bytes/s", it.transmitted()),
                ("rx-packets/s", it.packets_received()),
                ("tx-packets/s", it.packets_transmitted()),
                ("rx-errors/s", it.errors_on_received()),
                ("tx-errors/s", it.errors_on_transmitted()),
            ];
            items.push(item("net", &name.to_string_lossy(), counts.map(rate)));
        }
        for disk in &self.disks {
            let [read, written] = [disk.usage().read_bytes, disk.usage().written_bytes];
            let sectors = [("read_sectors/s", read / 512), ("write_sectors/s", written / 512)];
            items.push(item("io", &disk.name().to_string_lossy(), sectors.map(rate)));
        }
        items
    }
}

fn kernel_settings() -> Vec<ServerInfoItem> {
    let read = |key, path: &str| Some((key, std::fs::read_to_string(path).ok()?.trim().to_owned()));
    let settings = (KERNEL_SETTINGS.split_whitespace())
        .filter_map(|key| read(key, &format!("/proc/sys/{}", key.replace('.', "/"))));
    let huge_pages =
        read("transparent_hugepage_enabled", "/sys/kernel/mm/transparent_hugepage/enabled");
    vec![item("system", "sysctl", settings), item("system", "kernel", huge_pages)]
}

/// Runs `work` away from the gateway's thread.
async fn offload<T: Send + 'static>(
    call: &Call,
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, Status> {
    Ok(call.service().run_pushed_down(0, &call.options, work).await?)
}

pub(super) async fn server_info(
    call: &Call,
    request: ServerInfoRequest,
) -> Result<ServerInfoResponse, Status> {
    call.client.check_admin()?;
    let wants = |kind| [kind, ServerInfoType::All].contains(&request.tp());
    let (env, mut items) = (call.shared().env(), Vec::new());
    if wants(ServerInfoType::HardwareInfo) {
        items.extend(offload(call, || Machine::read().map(|it| it.hardware())).await??);
    }
    if wants(ServerInfoType::SystemInfo) {
        items.extend(offload(call, kernel_settings).await?);
    }
    if wants(ServerInfoType::LoadInfo) {
        let (machine, began) = (offload(call, Machine::read).await??, env.now());
        env.spawner.sleep(SAMPLE).await;
        let elapsed = env.now().since(began);
        items.extend(offload(call, move || machine.load(elapsed)).await?);
    }
    items.sort_by(|a, b| (&a.tp, &a.name).cmp(&(&b.tp, &b.name)));
    Ok(ServerInfoResponse { items })
}

fn log_message(line: LogLine) -> LogMessage {
    let level = match line.level {
        Level::Debug => LogLevel::Debug,
        Level::Info => LogLevel::Info,
        Level::Warn => LogLevel::Warn,
        Level::Error => LogLevel::Error,
    };
    LogMessage { time: line.at.get().cast_signed(), level: level.into(), message: line.text }
}

/// Searches the lines that the node keeps in memory. They fit in one response.
pub(super) async fn search_log(
    call: &Call,
    request: SearchLogRequest,
) -> Result<SearchLogResponse, Status> {
    call.client.check_admin()?;
    let patterns = &request.patterns;
    if patterns.len() > MAX_PATTERNS || patterns.iter().any(|it| it.len() > MAX_PATTERN_BYTES) {
        return Err(Status::invalid_argument(format!(
            "a search may have {MAX_PATTERNS} patterns of up to {MAX_PATTERN_BYTES} bytes"
        )));
    }
    let log = call.shared().env().observer.log.clone();
    let search = move || {
        let patterns = regex::RegexSet::new(&request.patterns).map_err(|error| {
            Status::invalid_argument(format!("a pattern is not valid: {:.300}", error.to_string()))
        })?;
        let end = if request.end_time == 0 { i64::MAX } else { request.end_time };
        let found = log.last(Level::Debug, usize::MAX).into_iter().map(log_message).filter(|it| {
            request.target() == LogTarget::Normal
                && (request.start_time..=end).contains(&it.time)
                && (request.levels.is_empty() || request.levels.contains(&it.level))
                && patterns.matches(&it.message).iter().count() == patterns.len()
        });
        Ok(SearchLogResponse { messages: found.collect() })
    };
    offload(call, search).await?
}
