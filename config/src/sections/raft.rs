//! Consensus.
use crate::table::section;
use crate::units::ByteSize;
use std::time::Duration;

section! {
    /// Consensus. `tick`, `heartbeat-ticks` and `election-ticks` must be the same on all nodes.
    RaftConfig as "raft" {
        /// Length of a tick, the unit of the timeouts below. 10ms to 10s.
        #[serde(with = "crate::units::duration")]
        tick: Duration = Duration::from_secs(1),
        /// Ticks between leader heartbeats. At least 1.
        heartbeat_ticks: u32 = 2,
        /// Ticks without a leader before a follower with no pledge starts an election. To change how
        /// soon a dead node's leaders are replaced, set `support`. The actual timeout is
        /// randomised, up to twice this value. Must be greater than `heartbeat-ticks`.
        election_ticks: u32 = 10,
        /// How long one Store supports the leaders on another at a time. The leaders of a Store that
        /// is silent for this long are replaced. 500ms to 1m.
        #[serde(with = "crate::units::duration")]
        support: Duration = Duration::from_millis(2500),
        /// How long a replica must be idle before it is put to sleep.
        #[serde(with = "crate::units::duration")]
        sleep_after: Duration = Duration::from_secs(10),
        /// How often Stores advance and exchange their resolved timestamps. Stale reads are one to two
        /// intervals old. At least 100ms.
        #[serde(with = "crate::units::duration")]
        resolve_interval: Duration = Duration::from_secs(1),
        /// How long a leader without support may serve reads after a majority has confirmed it. At most 90% of
        /// `tick` times `election-ticks`, because clock rates may differ by up to 10%.
        #[serde(with = "crate::units::duration")]
        lease: Duration = Duration::from_secs(9),
        /// Maximum size of a Raft log entry. 64KiB to 128MiB, more than `limits.value`.
        max_entry_bytes: ByteSize = ByteSize::mib(8),
        /// Maximum size of the entries in one message to a follower; a single entry may be larger.
        max_message_bytes: ByteSize = ByteSize::mib(1),
        /// Maximum number of unacknowledged append messages per follower. 1 to 65,536.
        max_inflight_messages: usize = 256,
        /// Maximum size of a Region's uncommitted entries; further ones are rejected as busy.
        max_uncommitted_bytes: ByteSize = ByteSize::mib(64),
        /// Maximum number of commands in a Raft entry.
        batch_commands: usize = 128,
        /// Maximum size of the commands that share a Raft entry.
        batch_bytes: ByteSize = ByteSize::kib(64),
        /// In a busy Region, writes wait until the previous entry is applied and then share the next one,
        /// unless commits take longer than this. A transaction's background commit waits up to this long for
        /// another write. If entries arrive less than this apart, a follower applies about 100 ms of them
        /// together. 0s turns all three off.
        #[serde(with = "crate::units::duration")]
        batch_wait: Duration = Duration::from_millis(20),
        /// Maximum number of pending proposals per Region; further ones are rejected as busy.
        proposals_per_region: usize = 1024,
        /// Number of applied entries to keep for lagging followers. A follower that needs older
        /// entries gets a snapshot.
        log_keep_entries: u64 = 4096,
        /// Maximum size of the entries kept for lagging followers. At least `max-entry-bytes`.
        log_keep_bytes: ByteSize = ByteSize::mib(64),
        /// Memory budget per Store for log entries not yet persisted, sent or applied. Above it,
        /// writes are throttled. At least `max-entry-bytes`.
        /// Sized for the node.
        log_memory: ByteSize = ByteSize::mib(256),
        /// Deprecated, and without effect: `log-memory` limits the caches of all Regions together.
        log_cache_bytes: ByteSize = ByteSize::mib(8),
    }
}

impl RaftConfig {
    /// Returns the minimum time before a silent leader can be replaced.
    #[must_use]
    pub fn election_timeout(&self) -> Duration {
        self.tick.saturating_mul(self.election_ticks)
    }
}
