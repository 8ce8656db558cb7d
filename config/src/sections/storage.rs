//! Storage engine, Raft log and snapshot settings.
use crate::table::section;
use crate::units::ByteSize;
use std::time::Duration;

section! {
    /// Storage engines and Raft logs. Each Store has its own.
    StorageConfig as "storage" {
        /// Size of the cache for data read from disk. At least 1MiB.
        /// Sized for the node.
        block_cache: ByteSize = ByteSize::mib(256),
        /// Size at which writes buffered in memory are flushed to a file. At least 1MiB.
        /// Sized for the node.
        write_buffer: ByteSize = ByteSize::mib(32),
        /// Number of threads for flushes and compactions. 1 to 64.
        /// Sized for the node.
        background_jobs: u32 = 2,
        /// Disk space held in reserve, capped at 2% of the disk. When the remaining free space
        /// drops below this amount, only reads and deletes are served. 0 disables the reserve.
        reserve: ByteSize = ByteSize::mib(512),
        /// Size of each Raft log file. 1MiB to 1GiB.
        log_file: ByteSize = ByteSize::mib(64),
        /// How often obsolete Raft log files are deleted.
        #[serde(with = "crate::units::duration")]
        log_purge_interval: Duration = Duration::from_secs(10),
        /// How often the storage engine flushes its memory, so that the Raft log can be truncated.
        #[serde(with = "crate::units::duration")]
        flush_interval: Duration = Duration::from_secs(60),
    }
}

section! {
    /// Snapshots: copies of whole Regions, sent from Store to Store.
    SnapshotConfig as "snapshot" {
        /// Maximum number of bytes per second that a node sends. At least `chunk`.
        rate_per_second: ByteSize = ByteSize::mib(100),
        /// Size of each snapshot data message. 4KiB to 8MiB.
        chunk: ByteSize = ByteSize::mib(1),
        /// Maximum number of snapshots in flight to a Store; further ones wait. At least 1.
        concurrent_send: usize = 4,
        /// Maximum number of snapshots that a node receives concurrently. At least 1.
        concurrent_receive: usize = 4,
        /// A snapshot that has made no progress for this long is deleted.
        #[serde(with = "crate::units::duration")]
        stale_after: Duration = Duration::from_secs(600),
    }
}
