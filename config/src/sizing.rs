//! Derives thread counts and memory budgets from a node's cores and memory. Pure.
//!
//! Buffers hold work in progress, so they shrink on a node with little memory, and grow only if it
//! has both the memory and the cores. The block cache takes what they leave, up to its own share.
use crate::sections::{Config, LimitsConfig};
use crate::units::ByteSize;
use crate::validate::room_for_values;

/// With less memory, the largest request would not fit.
pub(crate) const MIN_MEMORY: ByteSize = ByteSize::mib(256);
pub(crate) const MAX_CORES: usize = 4096;
/// Two of this size, such as a key's old and new value, fit into a message between nodes.
pub(crate) const MAX_ENTRY: ByteSize = ByteSize::mib(128);
/// The default of `limits.value` in 0.3.0. A file may set other limits that leave room for no more.
const RELEASED_VALUE: ByteSize = ByteSize::mib(6);
/// Buffers have their default size with this much memory.
const USUAL_MEMORY: ByteSize = ByteSize::mib(2048);
/// Buffers grow by their default size for each so many MiB and cores.
const GROWTH_STEP: (u64, u64) = (8192, 4);
const MAX_GROWTH: u64 = 4;
/// The rest is for Regions, connections and the page cache, which must hold the Raft log.
const BUDGETS_PERCENT: u64 = 75;
const CACHE_PERCENT: u64 = 45;
const MIN_CACHE_MIB: u64 = 8;
/// The column families of a Store share the memory of this many write buffers.
const WRITE_BUFFERS: u64 = 4;

/// The cores and memory that a process may use.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Machine {
    pub cores: usize,
    /// `None` if the system does not say.
    pub memory: Option<ByteSize>,
}

/// The thread counts that have no key of their own, or whose key may be 0.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Threads {
    /// Run the node's Regions. Each Store has as many again to apply entries.
    pub actors: usize,
    /// In each of a Store's pools for gets, scans and queries.
    pub reads: usize,
    /// Run a Store's transaction commands.
    pub transactions: usize,
    /// Read a Raft log when the node starts.
    pub log_recovery: usize,
}

impl Config {
    /// Returns the thread counts for a node with this many `cores`.
    #[must_use]
    pub fn threads(&self, cores: usize) -> Threads {
        let per_store = cores / self.node.data.len().max(1);
        Threads {
            // The gateway, the network and the disk threads need the other half of the cores.
            actors: match self.actors.threads {
                0 => (cores / 2).clamp(1, 64),
                threads => threads,
            },
            reads: per_store.clamp(2, 32),
            transactions: (per_store / 2).clamp(2, 32),
            log_recovery: (cores / 2).clamp(2, 8),
        }
    }

    /// Returns the memory that the node uses when it has exhausted all its budgets.
    #[must_use]
    pub fn memory_budget(&self) -> ByteSize {
        let caches = self.storage.block_cache.bytes().saturating_mul(self.stores());
        ByteSize(self.buffer_bytes().saturating_add(caches))
    }

    /// Returns the memory that all memtables of one Store share.
    #[must_use]
    pub fn memtable_budget(&self) -> ByteSize {
        ByteSize(self.storage.write_buffer.bytes().saturating_mul(WRITE_BUFFERS))
    }

    fn buffer_bytes(&self) -> u64 {
        let store = self.memtable_budget().bytes().saturating_add(self.raft.log_memory.bytes());
        [self.limits.in_flight_bytes, self.limits.txn_open_bytes, self.actors.recorder_bytes]
            .into_iter()
            .fold(store.saturating_mul(self.stores()), |sum, it| sum.saturating_add(it.bytes()))
    }

    fn stores(&self) -> u64 {
        self.node.data.len().max(1) as u64
    }

    /// Chooses the values of the keys that depend on the machine, except those for which `is_set`
    /// holds. Returns the keys that it chose.
    pub(crate) fn size_for(
        &mut self,
        machine: Machine,
        is_set: &dyn Fn(&str) -> bool,
    ) -> Vec<&'static str> {
        let mut keys = Keys { is_set, chosen: Vec::new() };
        if self.node.cores == 0 {
            self.node.cores = machine.cores.clamp(1, MAX_CORES);
            keys.chosen.push("node.cores");
        }
        if self.node.memory.bytes() == 0 {
            let memory = machine.memory.unwrap_or(USUAL_MEMORY).max(MIN_MEMORY);
            self.node.memory = ByteSize::mib(mib(memory));
            keys.chosen.push("node.memory");
        }
        self.size_threads(&mut keys);
        self.size_buffers(&mut keys);
        self.make_room_for_values(&mut keys);
        let memory = mib(self.node.memory);
        let left = (memory * BUDGETS_PERCENT / 100).saturating_sub(self.buffer_bytes() >> 20);
        let cache = left.min(memory * CACHE_PERCENT / 100) / self.stores();
        let cache = ByteSize::mib(cache.max(MIN_CACHE_MIB));
        keys.choose("storage.block-cache", &mut self.storage.block_cache, cache);
        keys.chosen
    }

    fn size_threads(&mut self, keys: &mut Keys<'_>) {
        let cores = self.node.cores;
        let network = (cores / 4).clamp(1, 16);
        keys.choose("actors.network-threads", &mut self.actors.network_threads, network);
        keys.choose("http.workers", &mut self.http.workers, (cores / 2).clamp(2, 32));
        // All Stores share these threads. Each concurrent compaction needs free disk space.
        let jobs = u32::try_from(cores / 2).unwrap_or(u32::MAX).clamp(2, 12);
        keys.choose("storage.background-jobs", &mut self.storage.background_jobs, jobs);
    }

    fn size_buffers(&mut self, keys: &mut Keys<'_>) {
        let (default, stores) = (Self::default(), self.stores());
        let node = Share { mib: mib(self.node.memory), cores: self.node.cores as u64 };
        let store = Share { mib: node.mib / stores, cores: node.cores / stores };
        let Self { storage, raft, limits, actors, .. } = self;

        // Four full buffers make up level 0, which should not outgrow the level below. A Store also
        // counts its disk as full unless it has space for them.
        let buffer = store.scale(default.storage.write_buffer, ByteSize::mib(4));
        let buffer = buffer.min(ByteSize::mib(64));
        keys.choose("storage.write-buffer", &mut storage.write_buffer, buffer);

        let least = raft.max_entry_bytes.max(ByteSize::mib(32));
        let log = store.scale(default.raft.log_memory, least);
        keys.choose("raft.log-memory", &mut raft.log_memory, log);

        let least = limits.body.max(ByteSize(limits.read_bytes.bytes().saturating_mul(2)));
        let in_flight = node.scale(default.limits.in_flight_bytes, least);
        keys.choose("limits.in-flight-bytes", &mut limits.in_flight_bytes, in_flight);

        let open = node.scale(default.limits.txn_open_bytes, limits.txn_session_bytes);
        keys.choose("limits.txn-open-bytes", &mut limits.txn_open_bytes, open);

        let usual = default.actors.recorder_bytes;
        let recorder = node.scale(usual, ByteSize(0)).min(usual);
        keys.choose("actors.recorder-bytes", &mut actors.recorder_bytes, recorder);
    }

    /// Raises every limit that a value must pass, so that `limits.value` alone allows larger ones.
    fn make_room_for_values(&mut self, keys: &mut Keys<'_>) {
        let Self { raft, limits, actors, .. } = self;
        if limits.value <= room_for_values(raft, limits) {
            return;
        }
        if limits.value <= LimitsConfig::default().value {
            return keys.choose("limits.value", &mut limits.value, RELEASED_VALUE);
        }
        // Beside the value, an entry holds its key and a transaction's small rows.
        let entry = (mib(limits.value) + 2).min(mib(MAX_ENTRY));
        for (key, field, least) in [
            ("raft.max-entry-bytes", &mut raft.max_entry_bytes, entry),
            ("raft.max-uncommitted-bytes", &mut raft.max_uncommitted_bytes, 2 * entry),
            ("raft.log-keep-bytes", &mut raft.log_keep_bytes, 2 * entry),
            ("raft.log-memory", &mut raft.log_memory, 2 * entry),
            ("actors.mailbox-bytes", &mut actors.mailbox_bytes, 2 * entry),
            ("limits.batch-bytes", &mut limits.batch_bytes, entry),
            ("limits.read-bytes", &mut limits.read_bytes, entry),
            ("limits.txn-bytes", &mut limits.txn_bytes, entry),
            ("limits.txn-session-bytes", &mut limits.txn_session_bytes, entry),
            ("limits.txn-open-bytes", &mut limits.txn_open_bytes, entry),
            ("limits.body", &mut limits.body, entry * 3 / 2),
            ("limits.import-line", &mut limits.import_line, 2 * entry),
            ("limits.in-flight-bytes", &mut limits.in_flight_bytes, 4 * entry),
        ] {
            if *field < ByteSize::mib(least) {
                keys.choose(key, field, ByteSize::mib(least));
            }
        }
    }
}

struct Keys<'a> {
    is_set: &'a dyn Fn(&str) -> bool,
    chosen: Vec<&'static str>,
}

impl Keys<'_> {
    fn choose<T>(&mut self, key: &'static str, field: &mut T, value: T) {
        if !(self.is_set)(key) {
            *field = value;
            self.chosen.push(key);
        }
    }
}

/// What a node or one of its Stores has.
struct Share {
    mib: u64,
    cores: u64,
}

impl Share {
    /// Returns the size of a buffer. It does not shrink below `least`, which other keys require.
    fn scale(&self, default: ByteSize, least: ByteSize) -> ByteSize {
        let usual = mib(USUAL_MEMORY);
        let growth = (self.mib / GROWTH_STEP.0).min(self.cores / GROWTH_STEP.1);
        let size = mib(default) * growth.clamp(1, MAX_GROWTH) * self.mib.min(usual) / usual;
        ByteSize::mib(size).max(least.min(default))
    }
}

const fn mib(size: ByteSize) -> u64 {
    size.bytes() >> 20
}

#[cfg(test)]
mod tests;
