//! Translates the configuration into each component's options.
use super::sizing;
use crate::node::{NewCluster, NodeOptions};
use std::time::Duration;
use troupe_actors::client::background::gc::{GcOptions, SWEEP_ROWS};
use troupe_actors::client::kv_service::RowLimits;
use troupe_actors::client::txn_session::SessionOptions;
use troupe_actors::replica::region_peer::core::CoreOptions;
use troupe_actors::replica::snapshot::SnapshotOptions;
use troupe_actors::replica::split_check::SplitOptions;
use troupe_actors::replica::store::StoreOptions;
use troupe_actors::replica::store::collector::CollectOptions;
use troupe_actors::replica::store::core::ChoreTimes;
use troupe_actors::replica::store::wake::MAX_WAKING;
use troupe_actors::runtime::env::CellOptions;
use troupe_actors::runtime::open_files;
use troupe_actors::runtime::supervision::Policy;
use troupe_actors::transport::{ServerOptions, TransportOptions};
use troupe_config::{Config, TikvApi, TikvListener};
use troupe_pd_actor::{MergeLimits, PdOptions};
use troupe_storage::engine::rocks::RocksOptions;
use troupe_storage::raft_log::engine::RaftLogOptions;
use troupe_storage::space::space_of;

pub(super) fn cells(config: &Config) -> CellOptions {
    let records_data = config.node.certs.is_none() || config.actors.record_data;
    CellOptions {
        mailbox_messages: config.actors.mailbox_messages,
        mailbox_bytes: config.actors.mailbox_bytes.as_usize(),
        recorder_inputs: config.actors.recorder_inputs,
        recorder_bytes: if records_data { config.actors.recorder_bytes.as_usize() } else { 0 },
        yield_after_messages: config.actors.yield_after_messages,
    }
}

/// Returns the limits and timeouts of a node that runs with `config`.
#[must_use]
pub fn node(config: &Config) -> NodeOptions {
    NodeOptions {
        store: store(config),
        snapshots: snapshots(config),
        pd: pd(config),
        sessions: sessions(config),
        gc: gc(config),
        resolve_interval: Some(config.raft.resolve_interval),
        read_bytes: config.limits.read_bytes.bytes(),
        row_limits: RowLimits {
            key_bytes: config.limits.key.as_usize(),
            value_bytes: config.limits.value.as_usize(),
            batch_keys: config.limits.batch_keys,
        },
        in_flight_bytes: config.limits.in_flight_bytes.bytes(),
        register_retry: Duration::from_millis(100),
        labels: config.node.labels.clone().into_iter().collect(),
        new_cluster: NewCluster {
            name: config.cluster.name.clone(),
            replicas: config.cluster.replicas,
            pd_replicas: config.cluster.pd_replicas,
            stores: config.cluster.bootstrap_stores,
            regions: config.cluster.bootstrap_regions,
            settings: first_settings(config).collect(),
        },
    }
}

/// Returns the settings that a new cluster takes from the node that creates it.
fn first_settings(config: &Config) -> impl Iterator<Item = (String, String)> + use<> {
    let listeners = Vec::from_iter(config.cluster.tikv_listeners.iter().map(|it| it.name()));
    [
        (TikvApi::KEY, config.cluster.tikv_api.name().to_owned()),
        (TikvListener::KEY, listeners.join(",")),
    ]
    .into_iter()
    .filter(|(_, value)| !value.is_empty())
    .map(|(key, value)| (key.to_owned(), value))
}

fn sessions(config: &Config) -> SessionOptions {
    let limits = &config.limits;
    SessionOptions {
        open: limits.txn_open,
        idle: limits.txn_idle,
        bytes: limits.txn_session_bytes.as_usize(),
        open_bytes: limits.txn_open_bytes.as_usize(),
    }
}

/// Bytes of log that a Region keeps so that a snapshot's receiver can catch up. At 20 MB/s of
/// writes, this allows seven minutes to create, send and install a 4 GiB snapshot.
const LOG_AFTER_SNAPSHOT: u64 = 8 << 30;

fn core(config: &Config) -> CoreOptions {
    let raft = &config.raft;
    CoreOptions {
        tick: raft.tick,
        heartbeat_ticks: raft.heartbeat_ticks.into(),
        election_ticks: raft.election_ticks.into(),
        lease: raft.lease,
        max_entry_bytes: raft.max_entry_bytes.bytes(),
        max_message_bytes: raft.max_message_bytes.bytes(),
        max_inflight_messages: raft.max_inflight_messages,
        max_uncommitted_bytes: raft.max_uncommitted_bytes.bytes(),
        batch_commands: raft.batch_commands,
        batch_bytes: raft.batch_bytes.as_usize(),
        batch_wait: raft.batch_wait,
        proposals: raft.proposals_per_region,
        log_keep_entries: raft.log_keep_entries,
        log_keep_bytes: raft.log_keep_bytes.bytes(),
        log_after_snapshot: LOG_AFTER_SNAPSHOT,
        log_memory: raft.log_memory.bytes(),
        down_after: config.pd.store_silent_after,
        report_interval: config.pd.region_heartbeat,
        sleep_after: raft.sleep_after,
    }
}

fn store(config: &Config) -> StoreOptions {
    let threads = sizing::threads(config);
    StoreOptions {
        core: core(config),
        times: ChoreTimes {
            tick: config.raft.tick,
            heartbeat: config.pd.store_heartbeat,
            cut_logs: config.storage.flush_interval,
            purge_log: config.storage.log_purge_interval,
            check_health: Duration::from_secs(1),
            collect: Duration::from_secs(1),
        },
        support: config.raft.support,
        // A minute by default.
        health_period: config.actors.health_checks.then_some(config.raft.support * 24),
        policy: Policy {
            restarts: config.actors.restarts,
            window: config.actors.restart_window,
            backoff_min: config.actors.backoff_min,
            backoff_max: config.actors.backoff_max,
            storm_window: config.actors.storm_window,
        },
        storm_min: usize::try_from(config.actors.storm_min).unwrap_or(usize::MAX),
        orphan_after: config.raft.election_timeout() * 5,
        max_waking: MAX_WAKING,
        space_of,
        reserve_bytes: config.storage.reserve.bytes(),
        apply_threads: threads.actors,
        read_threads: threads.reads,
        txn_threads: threads.transactions,
        safe_point_trust: config.gc.safe_point_trust,
        check_interval: config.regions.check_interval,
        collect: CollectOptions {
            min_interval: Duration::from_secs(1),
            max_interval: config.gc.compact_interval,
        },
        split: split(config),
        raw_history: config.cluster.raw_history,
    }
}

pub(super) fn split(config: &Config) -> SplitOptions {
    SplitOptions {
        bytes: config.regions.split_size.bytes(),
        keys: config.regions.split_keys,
        requests: config.regions.split_requests,
        traffic: config.regions.split_traffic.bytes(),
        load_for: config.regions.split_load_for,
        tick: Duration::from_millis(500),
    }
}

fn gc(config: &Config) -> GcOptions {
    GcOptions {
        interval: config.gc.interval,
        life_time: config.gc.life_time,
        trust: config.gc.safe_point_trust,
        sweep_steps: config.gc.sweep_rows.div_ceil(SWEEP_ROWS),
    }
}

fn snapshots(config: &Config) -> SnapshotOptions {
    SnapshotOptions {
        // A request that is refused is repeated only after an election timeout.
        generating: (config.snapshot.concurrent_send / 2)
            .max(SnapshotOptions::default().generating),
        sending: config.snapshot.concurrent_send,
        keep_generated: config.snapshot.stale_after,
        keep_received: config.snapshot.stale_after,
        ..SnapshotOptions::default()
    }
}

pub(super) fn transport(config: &Config) -> TransportOptions {
    let mut options = TransportOptions {
        snapshot_bytes_per_s: config.snapshot.rate_per_second.bytes(),
        snapshot_chunk_bytes: config.snapshot.chunk.as_usize(),
        ..TransportOptions::default()
    };
    // The largest entry must get to its followers beside other traffic.
    let entries = 4 * config.raft.max_entry_bytes.as_usize();
    options.link.outbox_bytes = options.link.outbox_bytes.max(entries);
    options
}

pub(super) fn server(config: &Config) -> ServerOptions {
    ServerOptions {
        // The rest is for those that are closing.
        unverified_connections: config.http.sockets(open_files::limit()).unverified * 4 / 5,
        snapshots_in_flight: config.snapshot.concurrent_receive,
        max_call_timeout: config.limits.deadline_max,
        transport: transport(config),
        ..ServerOptions::default()
    }
}

pub(super) fn pd(config: &Config) -> PdOptions {
    PdOptions {
        tso_window: config.pd.tso_window,
        silent_after: config.pd.store_silent_after,
        operator_timeout: config.pd.operator_timeout,
        auto_merge: MergeLimits::from_config(&config.regions),
        replica_bytes: config.regions.split_size.bytes() / 4,
        schedule: config.schedule.clone(),
        certificate_lifetime: config.pd.certificate_lifetime,
        ..PdOptions::for_tick(config.raft.tick)
    }
}

pub(super) fn rocks(config: &Config) -> RocksOptions {
    let files = config.open_tables(sizing::cores(config), open_files::limit());
    RocksOptions {
        max_open_files: u32::try_from(files).unwrap_or(u32::MAX),
        block_cache_bytes: config.storage.block_cache.bytes(),
        write_buffer_bytes: config.storage.write_buffer.bytes(),
        total_write_buffer_bytes: config.memtable_budget().bytes(),
        max_background_jobs: u16::try_from(config.storage.background_jobs).unwrap_or(u16::MAX),
        ..RocksOptions::default()
    }
}

pub(super) fn raft_log(config: &Config) -> RaftLogOptions {
    let file = config.storage.log_file.bytes();
    RaftLogOptions {
        target_file_bytes: file,
        purge_threshold_bytes: file * 16,
        recovery_threads: sizing::threads(config).log_recovery,
        ..RaftLogOptions::default()
    }
}

#[cfg(test)]
mod tests;
