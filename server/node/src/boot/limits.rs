//! Checks the limits of the process before a node starts, so that it cannot abort on one later.
use super::sizing;
use rustix::process::{Resource, getrlimit};
use std::sync::RwLock;
use troupe_actors::runtime::open_files;
use troupe_config::{ByteSize, Config, Threads};

/// Exceeds every table file and the disk's default reserve.
const MIN_FILE_BYTES: u64 = 1 << 30;

/// A limit of the process under which a node cannot work.
#[derive(Debug, thiserror::Error)]
pub enum LimitTooLow {
    #[error(
        "this node may open {limit} files, but needs at least {needed}: raise the limit with `ulimit -n`, or LimitNOFILE in systemd"
    )]
    OpenFiles { limit: usize, needed: usize },
    #[error(
        "this node can start {limit} threads, but needs {needed}: raise the limit with `ulimit -u`, TasksMax in systemd \
         or the container's limit on processes, or lower node.cores"
    )]
    Threads { limit: usize, needed: usize },
    #[error(
        "this node may write files of {limit} bytes, but needs {needed}: raise the limit with `ulimit -f`, or LimitFSIZE in systemd"
    )]
    FileSize { limit: u64, needed: ByteSize },
}

/// Checks that one more node with this configuration fits the process.
pub fn check(config: &Config) -> Result<(), LimitTooLow> {
    let (limit, needed) = (open_files::limit(), config.min_open_files(sizing::cores(config)));
    if limit < needed {
        return Err(LimitTooLow::OpenFiles { limit, needed });
    }
    // A file of the Raft log ends with the batch that exceeds its size.
    let needed = ByteSize(MIN_FILE_BYTES.max(2 * config.storage.log_file.bytes()));
    if let Some(limit) = getrlimit(Resource::Fsize).current.filter(|it| *it < needed.bytes()) {
        return Err(LimitTooLow::FileSize { limit, needed });
    }
    let needed = threads_needed(config);
    match startable_threads(needed) {
        limit if limit < needed => Err(LimitTooLow::Threads { limit, needed }),
        _ => Ok(()),
    }
}

/// Returns an upper bound on the threads that start with the node. It can do without all later ones.
fn threads_needed(config: &Config) -> usize {
    let Threads { actors, reads, transactions, .. } = sizing::threads(config);
    let store = 2 * actors + 6 * reads + transactions + 12;
    // Each has a blocking thread too.
    let runtimes = actors + 3 * config.actors.network_threads + config.http.workers + 1;
    config.node.data.len() * store + 2 * runtimes + config.storage.background_jobs as usize + 20
}

/// Starts up to `wanted` threads at once, and counts them. The limit may be the user's, a control
/// group's or the system's, and other processes share it, so only a trial tells.
fn startable_threads(wanted: usize) -> usize {
    let gate = RwLock::new(());
    std::thread::scope(|scope| {
        let closed = gate.write();
        let start = |_| std::thread::Builder::new().spawn_scoped(scope, || drop(gate.read())).ok();
        let threads: Vec<_> = (0..wanted).map_while(start).collect();
        drop(closed);
        // Unlike the end of the scope, this waits until they have exited.
        threads.into_iter().filter_map(|thread| thread.join().ok()).count()
    })
}
