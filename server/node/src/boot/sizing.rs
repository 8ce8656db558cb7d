//! Tells how large a node has made itself. [`troupe_config::Layers::size_for`] does the choosing.
use troupe_actors::runtime::open_files;
use troupe_config::{Config, Sockets, Threads};
use troupe_terminal::resources::Resources;

/// Returns the node's cores, even if `config` was loaded without a machine.
pub(super) fn cores(config: &Config) -> usize {
    match config.node.cores {
        0 => Resources::of_this_process().machine().cores,
        cores => cores,
    }
}

pub(super) fn threads(config: &Config) -> Threads {
    config.threads(cores(config))
}

/// Lists the node's thread counts, for the log and for `troupe doctor`.
pub(crate) fn describe_threads(config: &Config) -> String {
    let Threads { actors, reads, transactions, .. } = threads(config);
    format!(
        "for {} core(s): {actors} for actors, {} for the network, {} for HTTP, {} for flushes and \
         compactions; per Store, {reads} for reads and {transactions} for transactions",
        cores(config),
        config.actors.network_threads,
        config.http.workers,
        config.storage.background_jobs,
    )
}

/// Lists the node's memory budgets, for the log and for `troupe doctor`.
pub(crate) fn describe_budgets(config: &Config) -> String {
    let Config { node, storage, raft, limits, .. } = config;
    let total = match node.memory.bytes() {
        0 => String::new(),
        _ => format!("for {}: ", node.memory),
    };
    format!(
        "{total}{} for requests, {} for open transactions; per Store, {} of cache, {} for the log \
         and write buffers of {}",
        limits.in_flight_bytes,
        limits.txn_open_bytes,
        storage.block_cache,
        raft.log_memory,
        storage.write_buffer,
    )
}

/// Lists how many connections the node accepts, for the log and for `troupe doctor`.
pub(crate) fn describe_connections(config: &Config) -> String {
    let limit = open_files::limit();
    let Sockets { http, watches, tikv, .. } = config.http.sockets(limit);
    format!(
        "for {limit} open files: {http} for HTTP, {watches} for watches, {tikv} for TiKV's clients"
    )
}
