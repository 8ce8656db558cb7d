//! Validation rules for single values and combinations of values. Every rule is checked, and all
//! violations are reported together.
mod text;

use crate::error::{ConfigError, Finding};
use crate::sections::{
    ActorsConfig, ClusterConfig, Config, EncryptionConfig, GcConfig, HttpConfig, LimitsConfig,
    NodeConfig, PdConfig, RaftConfig, RegionsConfig, ScheduleConfig, SnapshotConfig, StorageConfig,
};
use crate::sizing::{MAX_CORES, MAX_ENTRY, MIN_MEMORY};
use crate::units::ByteSize;
use crate::units::duration::to_text;
use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::ops::RangeInclusive;
use std::time::Duration;

/// Space a Raft entry needs in addition to the value: the key, its expiry and command framing.
const ENTRY_OVERHEAD: u64 = 64 << 10;

/// Space that PD's rows for one initial Region take in a Raft entry, at most.
const INITIAL_REGION_BYTES: u64 = 256;

/// Space an import line needs beyond twice the key and value: field names, the expiry and a few
/// long escapes.
const LINE_OVERHEAD: u64 = 4 << 10;

/// Limit on counts that have no tighter one. Semaphores and buffers are sized by them, and a node
/// that cannot start cannot fetch a better setting.
const MAX_COUNT: usize = 1 << 24;

/// A shorter interval would keep a core busy, and a shorter timeout would always expire.
const MIN_TIMER: Duration = Duration::from_millis(10);

const YEAR: Duration = Duration::from_secs(365 * 86_400);

struct Findings(Vec<Finding>);

impl Findings {
    fn require(&mut self, holds: bool, key: &'static str, problem: impl Into<String>) {
        if !holds {
            self.0.push(Finding { key, problem: problem.into() });
        }
    }

    fn within<T: PartialOrd + std::fmt::Debug>(
        &mut self,
        key: &'static str,
        value: T,
        range: RangeInclusive<T>,
    ) {
        let holds = range.contains(&value);
        let problem = format!("{value:?} is not between {:?} and {:?}", range.start(), range.end());
        self.require(holds, key, problem);
    }

    fn size(&mut self, key: &'static str, value: ByteSize, range: RangeInclusive<ByteSize>) {
        let holds = range.contains(&value);
        let problem = format!("{value} is not between {} and {}", range.start(), range.end());
        self.require(holds, key, problem);
    }

    fn at_least(&mut self, key: &'static str, value: Duration, least: Duration) {
        self.require(value >= least, key, format!("must be at least {}", to_text(least)));
    }

    fn timer(&mut self, key: &'static str, value: Duration) {
        self.at_least(key, value, MIN_TIMER);
    }

    fn at_most_a_year(&mut self, key: &'static str, value: Duration) {
        self.require(value <= YEAR, key, "must be at most 365d");
    }

    fn count(&mut self, key: &'static str, count: usize) {
        self.require(count >= 1, key, "must be at least 1");
        self.require(count <= MAX_COUNT, key, format!("must be at most {MAX_COUNT}"));
    }
}

impl Config {
    /// Checks all rules.
    ///
    /// # Errors
    /// Returns [`ConfigError::Invalid`] with every violation.
    pub fn validate(&self) -> Result<(), ConfigError> {
        self.validate_with(|_| true)
    }

    /// Checks the rules without which a node cannot run, and returns what else [`Self::validate`]
    /// would refuse. A node may have been running with such a value, so it must start again.
    ///
    /// # Errors
    /// Returns [`ConfigError::Invalid`] with every violation of those rules.
    pub fn validate_for_start(&self) -> Result<Vec<Finding>, ConfigError> {
        let has_no_level = crate::log_filter::has_no_directive(&self.log.level);
        self.validate_with(|key| key == "log.level" && has_no_level).map(|()| text::check(self))
    }

    /// Applies the rules for names and paths only to the keys for which `is_strict` holds.
    pub(crate) fn validate_with(
        &self,
        is_strict: impl Fn(&str) -> bool,
    ) -> Result<(), ConfigError> {
        let mut findings = Findings(Vec::new());
        node(&self.node, &mut findings);
        cluster(&self.cluster, &mut findings);
        cluster_and_raft(&self.cluster, &self.raft, &mut findings);
        raft(&self.raft, &mut findings);
        raft_and_limits(&self.raft, &self.limits, &mut findings);
        storage(&self.storage, &self.snapshot, &mut findings);
        encryption(&self.encryption, &mut findings);
        limits(&self.limits, &mut findings);
        actors(&self.actors, &mut findings);
        pd(&self.pd, &mut findings);
        regions(&self.regions, &mut findings);
        schedule(&self.schedule, &mut findings);
        gc(&self.gc, &self.pd, &self.limits, &mut findings);
        findings.require(
            self.jobs.hold >= Duration::from_secs(10),
            "jobs.hold",
            "must be at least 10s",
        );
        http(&self.http, &mut findings);
        findings.0.extend(text::check(self).into_iter().filter(|it| is_strict(it.key)));
        if findings.0.is_empty() { Ok(()) } else { Err(ConfigError::Invalid(findings.0)) }
    }
}

fn node(node: &NodeConfig, findings: &mut Findings) {
    let may_be_public = node.insecure || node.certs.is_some();
    address("node.http-address", &node.http_address, may_be_public, findings);
    address("node.grpc-address", &node.grpc_address, may_be_public, findings);
    let is_both = node.insecure && node.certs.is_some();
    let why = "cannot be combined with TLS, which node.certs or a certificate in the data directory turns on";
    findings.require(!is_both, "node.insecure", why);
    let clash = node.http_address == node.grpc_address && port_of(&node.http_address) != Some(0);
    findings.require(!clash, "node.grpc-address", "must differ from node.http-address");
    advertised("node.advertise-http", &node.advertise_http, &node.http_address, findings);
    advertised("node.advertise-grpc", &node.advertise_grpc, &node.grpc_address, findings);
    for (advertised, other) in &node.detours {
        let problem = format!("`{advertised}` and `{other}` must both be of the form host:port");
        findings.require(
            port_of(advertised).and(port_of(other)).is_some(),
            "node.detours",
            problem,
        );
    }
    findings.require(!node.data.is_empty(), "node.data", "a node needs a data directory");
    let different: BTreeSet<_> = node.data.iter().collect();
    let problem = "a directory is listed twice: each Store needs its own";
    findings.require(different.len() == node.data.len(), "node.data", problem);
    findings.within("node.cores", node.cores, 0..=MAX_CORES);
    if node.memory.bytes() > 0 {
        findings.size("node.memory", node.memory, MIN_MEMORY..=ByteSize(1 << 50));
    }
}

fn address(key: &'static str, address: &str, may_be_public: bool, findings: &mut Findings) {
    if port_of(address).is_none() {
        return findings.require(false, key, format!("`{address}` is not of the form host:port"));
    }
    let problem = format!(
        "`{address}` can be reached from other machines, without encryption or authentication: \
         set up TLS with `troupe init`, --token or --certs, use a loopback address such as 127.0.0.1, or set node.insecure = true (--insecure)"
    );
    findings.require(may_be_public || is_loopback(address), key, problem);
}

fn advertised(
    key: &'static str,
    advertised: &Option<String>,
    listen_address: &str,
    findings: &mut Findings,
) {
    if let Some(address) = advertised {
        let problem = format!("`{address}` is not of the form host:port");
        findings.require(port_of(address).is_some_and(|port| port > 0), key, problem);
    }
    let reachable = advertised.as_deref().unwrap_or(listen_address);
    let problem = format!(
        "other nodes cannot connect to `{reachable}`: set the address that they should use"
    );
    findings.require(!is_unspecified(reachable), key, problem);
}

fn port_of(address: &str) -> Option<u16> {
    let (host, port) = address.rsplit_once(':')?;
    let bare_v6 = host.contains(':') && !(host.starts_with('[') && host.ends_with(']'));
    if host.is_empty() || bare_v6 || host.contains(char::is_whitespace) {
        return None;
    }
    port.parse().ok()
}

/// Returns whether only this machine can reach `address`. Host names other than `localhost` do not
/// count, because they could resolve to anything.
#[must_use]
pub fn is_loopback(address: &str) -> bool {
    match address.parse::<SocketAddr>() {
        Ok(socket) => socket.ip().is_loopback(),
        Err(_) => address.rsplit_once(':').is_some_and(|(host, _)| host == "localhost"),
    }
}

fn is_unspecified(address: &str) -> bool {
    address.parse::<SocketAddr>().is_ok_and(|socket| socket.ip().is_unspecified())
}

fn cluster(cluster: &ClusterConfig, findings: &mut Findings) {
    let allowed = |c: char| c.is_ascii_alphanumeric() || "-_.".contains(c);
    let valid = (1..=64).contains(&cluster.name.len()) && cluster.name.chars().all(allowed);
    let problem = format!("`{}` must be 1 to 64 letters, digits, `-`, `_` or `.`", cluster.name);
    findings.require(valid, "cluster.name", problem);
    for address in &cluster.join {
        let problem = format!("`{address}` is not of the form host:port");
        findings.require(port_of(address).is_some(), "cluster.join", problem);
    }
    findings.within("cluster.bootstrap-stores", cluster.bootstrap_stores, 1..=1000);
    findings.within("cluster.bootstrap-regions", cluster.bootstrap_regions, 1..=100_000);
    let counts =
        [("cluster.replicas", cluster.replicas), ("cluster.pd-replicas", cluster.pd_replicas)];
    for (key, count) in counts {
        findings.within(key, count, 1..=7);
        let problem = format!("must be odd, not {count}: an even number adds no fault tolerance");
        findings.require(count % 2 == 1 || count == 0, key, problem);
    }
}

fn raft(raft: &RaftConfig, findings: &mut Findings) {
    findings.within("raft.tick", raft.tick, Duration::from_millis(10)..=Duration::from_secs(10));
    let beats = raft.heartbeat_ticks >= 1;
    findings.require(beats, "raft.heartbeat-ticks", "must be at least 1");
    let problem = "must be greater than raft.heartbeat-ticks, or followers would start elections \
                   between a healthy leader's heartbeats";
    let long_enough = raft.election_ticks > raft.heartbeat_ticks;
    findings.require(long_enough, "raft.election-ticks", problem);
    let longest = raft.election_timeout() * 9 / 10;
    let problem = format!(
        "must be at most {} (90% of raft.tick times raft.election-ticks), or a leader with a slow \
         clock could serve stale data after a new one is elected",
        to_text(longest)
    );
    findings.require(raft.lease <= longest, "raft.lease", problem);
    findings.within(
        "raft.support",
        raft.support,
        Duration::from_millis(500)..=Duration::from_secs(60),
    );
    findings.within(
        "raft.resolve-interval",
        raft.resolve_interval,
        Duration::from_millis(100)..=Duration::from_secs(60),
    );
    findings.timer("raft.sleep-after", raft.sleep_after);
    let entry = ByteSize::kib(64)..=MAX_ENTRY;
    findings.size("raft.max-entry-bytes", raft.max_entry_bytes, entry);
    let problem = "must be at least raft.max-entry-bytes, or the largest entry could never be sent";
    let fits = raft.max_uncommitted_bytes >= raft.max_entry_bytes;
    findings.require(fits, "raft.max-uncommitted-bytes", problem);
    // raft-rs starts no replica otherwise, and a larger message might not fit in a frame.
    let message = ByteSize(0)..=raft.max_uncommitted_bytes.min(ByteSize::mib(64));
    findings.size("raft.max-message-bytes", raft.max_message_bytes, message);
    let problem = "must be at least raft.max-entry-bytes";
    for (key, size) in
        [("raft.log-keep-bytes", raft.log_keep_bytes), ("raft.log-memory", raft.log_memory)]
    {
        findings.require(size >= raft.max_entry_bytes, key, problem);
    }
    let problem = "must be at most raft.max-entry-bytes: a batch is one entry";
    let fits = raft.batch_bytes <= raft.max_entry_bytes;
    findings.require(fits, "raft.batch-bytes", problem);
    // Every leader allocates this many slots for each follower.
    findings.within("raft.max-inflight-messages", raft.max_inflight_messages, 1..=65_536);
    findings.count("raft.batch-commands", raft.batch_commands);
    findings.count("raft.proposals-per-region", raft.proposals_per_region);
}

/// PD writes all initial Regions in one entry, and would retry for ever if that is too large.
fn cluster_and_raft(cluster: &ClusterConfig, raft: &RaftConfig, findings: &mut Findings) {
    let needed = 2 * u64::from(cluster.bootstrap_regions) * INITIAL_REGION_BYTES;
    let problem = format!(
        "{} Regions in each space do not fit into a Raft entry of {}; raise raft.max-entry-bytes",
        cluster.bootstrap_regions, raft.max_entry_bytes
    );
    findings.require(needed <= raft.max_entry_bytes.bytes(), "cluster.bootstrap-regions", problem);
}

/// Returns the size of the largest value that the other limits let through.
pub(crate) fn room_for_values(raft: &RaftConfig, limits: &LimitsConfig) -> ByteSize {
    let entry = raft.max_entry_bytes.bytes().saturating_sub(ENTRY_OVERHEAD);
    let line = limits.import_line.bytes().saturating_sub(LINE_OVERHEAD) / 2;
    ByteSize(entry.min(line).saturating_sub(limits.key.bytes())).min(limits.read_bytes)
}

fn raft_and_limits(raft: &RaftConfig, limits: &LimitsConfig, findings: &mut Findings) {
    let needed =
        limits.value.bytes().saturating_add(limits.key.bytes()).saturating_add(ENTRY_OVERHEAD);
    let problem = format!(
        "a value of {} with its key does not fit into a Raft entry of {} (raft.max-entry-bytes)",
        limits.value, raft.max_entry_bytes
    );
    findings.require(needed <= raft.max_entry_bytes.bytes(), "limits.value", problem);
}

fn storage(storage: &StorageConfig, snapshot: &SnapshotConfig, findings: &mut Findings) {
    findings.size("storage.block-cache", storage.block_cache, ByteSize::mib(1)..=ByteSize(1 << 50));
    // A Store counts its disk as full unless it has space for several write buffers.
    let buffer = ByteSize::mib(1)..=ByteSize::mib(4096);
    findings.size("storage.write-buffer", storage.write_buffer, buffer);
    findings.within("storage.background-jobs", storage.background_jobs, 1..=64);
    findings.size("storage.log-file", storage.log_file, ByteSize::mib(1)..=ByteSize::mib(1024));
    findings.timer("storage.log-purge-interval", storage.log_purge_interval);
    findings.timer("storage.flush-interval", storage.flush_interval);
    findings.size("snapshot.chunk", snapshot.chunk, ByteSize::kib(4)..=ByteSize::mib(8));
    let problem = "must be at least snapshot.chunk, or no chunk could ever be sent";
    let passes = snapshot.rate_per_second >= snapshot.chunk;
    findings.require(passes, "snapshot.rate-per-second", problem);
    findings.count("snapshot.concurrent-send", snapshot.concurrent_send);
    findings.count("snapshot.concurrent-receive", snapshot.concurrent_receive);
    findings.timer("snapshot.stale-after", snapshot.stale_after);
}

fn encryption(encryption: &EncryptionConfig, findings: &mut Findings) {
    let has_both = encryption.master_key_file.is_some() && encryption.master_key_command.is_some();
    let problem = "cannot be combined with encryption.master-key-file";
    findings.require(!has_both, "encryption.master-key-command", problem);
    // Data keys are kept for good.
    let hour = Duration::from_secs(3600);
    findings.at_least("encryption.data-key-lifetime", encryption.data_key_lifetime, hour);
}

fn limits(limits: &LimitsConfig, findings: &mut Findings) {
    findings.size("limits.key", limits.key, ByteSize(1)..=ByteSize::kib(64));
    findings.count("limits.batch-keys", limits.batch_keys);
    findings.size("limits.read-bytes", limits.read_bytes, limits.value..=MAX_ENTRY);
    findings.size("limits.txn-bytes", limits.txn_bytes, ByteSize(1)..=MAX_ENTRY);
    findings.count("limits.scan-rows-default", limits.scan_rows_default);
    let problem = "must be at least limits.scan-rows-default";
    let fits = limits.scan_rows_max >= limits.scan_rows_default;
    findings.require(fits, "limits.scan-rows-max", problem);
    findings.within("limits.scan-rows-max", limits.scan_rows_max, 0..=MAX_COUNT);
    let problem = "must be at least limits.batch-bytes and at least 4/3 of limits.txn-bytes (for \
                   base64), or the largest request could never be received";
    let base64 = limits.txn_bytes.bytes().saturating_add(limits.txn_bytes.bytes() / 3);
    let fits = limits.body >= limits.batch_bytes && limits.body.bytes() >= base64;
    findings.require(fits, "limits.body", problem);
    let problem = "must be at least 1KiB, or no request could change it back";
    findings.require(limits.body >= ByteSize::kib(1), "limits.body", problem);
    findings.count("limits.txn-ops", limits.txn_ops);
    let problem = "must be at least limits.txn-bytes, or the largest request could never be served";
    findings.require(
        limits.txn_session_bytes >= limits.txn_bytes,
        "limits.txn-session-bytes",
        problem,
    );
    findings.timer("limits.txn-idle", limits.txn_idle);
    let problem = "must be at least limits.txn-idle";
    findings.require(limits.txn_idle_max >= limits.txn_idle, "limits.txn-idle-max", problem);
    findings.count("limits.txn-open", limits.txn_open);
    let problem = "must be at least limits.txn-session-bytes";
    let fits = limits.txn_open_bytes >= limits.txn_session_bytes;
    findings.require(fits, "limits.txn-open-bytes", problem);
    let row = limits.key.bytes().saturating_add(limits.value.bytes());
    let least = ByteSize(row.saturating_mul(2).saturating_add(LINE_OVERHEAD));
    let problem = format!(
        "must be at least {least}, that is 2 * (limits.key + limits.value) + 4KiB: an export may need two characters per byte"
    );
    // Files of 0.1.0 may spell out its default, which fits its rows in base64.
    let is_old_default = limits.import_line == ByteSize::mib(9) && least <= ByteSize::mib(13);
    findings.require(limits.import_line >= least || is_old_default, "limits.import-line", problem);
    findings.at_least(
        "limits.deadline-default",
        limits.deadline_default,
        Duration::from_millis(100),
    );
    let problem = "must be at least 1s, and at least limits.deadline-default";
    let fits = limits.deadline_max >= limits.deadline_default.max(Duration::from_secs(1));
    findings.require(fits, "limits.deadline-max", problem);
    findings.timer("limits.body-base", limits.body_base);
    findings.timer("limits.export-pause", limits.export_pause);
    findings.timer("limits.bulk-latency", limits.bulk_latency);
    let some = limits.body_min_rate.bytes() >= 1;
    findings.require(some, "limits.body-min-rate", "must be at least 1");
    findings.count("limits.in-flight-requests", limits.in_flight_requests);
    let problem = "must be at least limits.body and at least 4/3 of limits.read-bytes, or the \
                   largest request or response would always be rejected";
    let base64 = limits.read_bytes.bytes().saturating_add(limits.read_bytes.bytes() / 3);
    let fits = limits.in_flight_bytes >= limits.body && limits.in_flight_bytes.bytes() >= base64;
    findings.require(fits, "limits.in-flight-bytes", problem);
}

fn actors(actors: &ActorsConfig, findings: &mut Findings) {
    findings.count("actors.mailbox-messages", actors.mailbox_messages);
    findings.size(
        "actors.mailbox-bytes",
        actors.mailbox_bytes,
        ByteSize::mib(1)..=ByteSize(1 << 50),
    );
    findings.count("actors.yield-after-messages", actors.yield_after_messages as usize);
    findings.within("actors.threads", actors.threads, 0..=64);
    findings.within("actors.network-threads", actors.network_threads, 0..=64);
    findings.within("actors.recorder-inputs", actors.recorder_inputs, 0..=MAX_COUNT);
    findings.within("actors.trace-spans", actors.trace_spans, 0..=MAX_COUNT);
    findings.timer("actors.restart-window", actors.restart_window);
    findings.timer("actors.backoff-min", actors.backoff_min);
    let problem = "must be at least actors.backoff-min";
    findings.require(actors.backoff_max >= actors.backoff_min, "actors.backoff-max", problem);
    let problem = "must be at least 2: a single crash is not a storm";
    findings.require(actors.storm_min >= 2, "actors.storm-min", problem);
    findings.timer("actors.storm-window", actors.storm_window);
}

fn pd(pd: &PdConfig, findings: &mut Findings) {
    findings.timer("pd.store-heartbeat", pd.store_heartbeat);
    findings.timer("pd.region-heartbeat", pd.region_heartbeat);
    findings.at_least("pd.operator-timeout", pd.operator_timeout, Duration::from_secs(10));
    findings.at_most_a_year("pd.operator-timeout", pd.operator_timeout);
    findings.at_least("pd.certificate-lifetime", pd.certificate_lifetime, Duration::from_secs(10));
    findings.at_most_a_year("pd.certificate-lifetime", pd.certificate_lifetime);
    let problem = "must be at least twice pd.store-heartbeat, to tolerate one lost heartbeat";
    let long_enough = pd.store_silent_after >= pd.store_heartbeat.saturating_mul(2);
    findings.require(long_enough, "pd.store-silent-after", problem);
    // A shorter window could end before it is durable, so PD could issue no timestamps.
    findings.at_least("pd.tso-window", pd.tso_window, Duration::from_secs(1));
    let problem =
        "must be at most 1m: timestamps may jump ahead by this much when PD's leader changes";
    findings.require(pd.tso_window <= Duration::from_secs(60), "pd.tso-window", problem);
}

fn regions(regions: &RegionsConfig, findings: &mut Findings) {
    findings.size("regions.split-size", regions.split_size, ByteSize::kib(4)..=ByteSize(1 << 50));
    findings.require(regions.split_keys >= 10, "regions.split-keys", "must be at least 10");
    if !regions.check_interval.is_zero() {
        findings.timer("regions.check-interval", regions.check_interval);
    }
    let long_enough = regions.split_load_for >= Duration::from_secs(1);
    let problem = "must be at least 1s, to tell steady load from a scan";
    findings.require(long_enough, "regions.split-load-for", problem);
    findings.at_most_a_year("regions.split-load-for", regions.split_load_for);
}

fn schedule(schedule: &ScheduleConfig, findings: &mut Findings) {
    let labels = &schedule.location_labels;
    let distinct: BTreeSet<_> = labels.iter().collect();
    let holds = labels.len() <= 8 && distinct.len() == labels.len();
    findings.require(holds, "schedule.location-labels", "must be at most 8 different labels");
    findings.at_least(
        "schedule.replace-down-after",
        schedule.replace_down_after,
        Duration::from_secs(1),
    );
    findings.at_most_a_year("schedule.replace-down-after", schedule.replace_down_after);
    findings.at_most_a_year("schedule.snapshot-interval", schedule.snapshot_interval);
    findings.at_most_a_year("schedule.cooldown", schedule.cooldown);
    findings.at_most_a_year("schedule.slow-recovery", schedule.slow_recovery);
    findings.within("schedule.snapshots-per-store", schedule.snapshots_per_store, 1..=64);
    findings.within("schedule.transfers-per-store", schedule.transfers_per_store, 1..=256);
    findings.within("schedule.max-operators", schedule.max_operators, 4..=4096);
    findings.within("schedule.tolerance-percent", schedule.tolerance_percent, 1..=100);
    findings.within("schedule.low-space-percent", schedule.low_space_percent, 20..=99);
    findings.require(schedule.hot_requests >= 1, "schedule.hot-requests", "must be at least 1");
}

fn gc(gc: &GcConfig, pd: &PdConfig, limits: &LimitsConfig, findings: &mut Findings) {
    let problem = "must be at least 10s, and at least limits.deadline-max: a request that is still running \
                   needs the records of its transaction's outcome";
    let least = limits.deadline_max.max(Duration::from_secs(10));
    findings.require(gc.life_time >= least, "gc.life-time", problem);
    findings.timer("gc.interval", gc.interval);
    let problem = "must be at least three times pd.store-heartbeat: a Store learns the safe point \
                   through heartbeats and must tolerate losing two";
    let long_enough = gc.safe_point_trust >= pd.store_heartbeat.saturating_mul(3);
    findings.require(long_enough, "gc.safe-point-trust", problem);
    findings.timer("gc.compact-interval", gc.compact_interval);
}

fn http(http: &HttpConfig, findings: &mut Findings) {
    findings.within("http.workers", http.workers, 1..=256);
    findings.within("http.anonymous-per-second", http.anonymous_per_second, 0..=1_000_000);
    findings.count("http.max-connections", http.max_connections);
    findings.at_least("http.header-timeout", http.header_timeout, Duration::from_millis(100));
}
