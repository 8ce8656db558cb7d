//! The settings of a replica's core.
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// A replica's limits and timeouts.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct CoreOptions {
    /// Interval between ticks.
    pub tick: Duration,
    /// Ticks between heartbeats.
    pub heartbeat_ticks: u64,
    /// Minimum ticks without a leader before an election; randomised up to twice this value.
    pub election_ticks: u64,
    /// Lease duration; capped at 90% of (minimum election timeout - one tick).
    pub lease: Duration,
    /// Maximum size of a Raft entry.
    pub max_entry_bytes: u64,
    /// Maximum size of an append message.
    pub max_message_bytes: u64,
    /// Maximum append messages in flight to one replica.
    pub max_inflight_messages: usize,
    /// Maximum bytes proposed but not yet committed.
    pub max_uncommitted_bytes: u64,
    /// Maximum commands batched into one entry.
    pub batch_commands: usize,
    /// Maximum bytes of commands batched into one entry.
    pub batch_bytes: usize,
    /// Writes wait for the entry in flight only while commits take less than this.
    pub batch_wait: Duration,
    /// Maximum writes in flight.
    pub proposals: usize,
    /// Applied entries kept for slow followers.
    pub log_keep_entries: u64,
    /// Bytes of applied entries kept for slow followers.
    pub log_keep_bytes: u64,
    /// Bytes of entries kept after a snapshot until its receiver has caught up.
    pub log_after_snapshot: u64,
    /// Memory budget in bytes for the entries of all replicas on a Store.
    pub log_memory: u64,
    /// How long a replica may be silent before it is reported as down.
    pub down_after: Duration,
    /// Interval between reports to PD when nothing changes.
    pub report_interval: Duration,
    /// How long a replica must be idle before it sleeps.
    pub sleep_after: Duration,
}

impl CoreOptions {
    /// Returns the effective lease duration. Invariant: it is shorter than the time for which a
    /// replica withholds its vote after acknowledging the leader, even though that replica's
    /// election clock may be almost one tick ahead.
    #[must_use]
    pub fn lease_length(&self) -> Duration {
        let ticks = u32::try_from(self.election_ticks.saturating_sub(1)).unwrap_or(u32::MAX);
        self.lease.min(self.tick * ticks * 9 / 10)
    }

    /// Returns the time between a leader's heartbeats.
    #[must_use]
    pub fn heartbeat_interval(&self) -> Duration {
        self.tick * u32::try_from(self.heartbeat_ticks).unwrap_or(u32::MAX)
    }

    /// Returns the minimum time before a silent leader can be replaced.
    #[must_use]
    pub fn election_timeout(&self) -> Duration {
        self.tick * u32::try_from(self.election_ticks).unwrap_or(u32::MAX)
    }
}
