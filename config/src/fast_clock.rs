//! A profile with shorter timeouts and intervals, for the demo and for tests.
use crate::sections::Config;
use crate::units::ByteSize;
use std::time::Duration;

impl Config {
    /// Shortens timeouts and intervals: leaders are replaced within about two seconds, and a silent
    /// Store is detected after three. Meant for nodes on one machine, where the network does not
    /// stall.
    #[must_use]
    pub fn fast_clock(mut self) -> Self {
        self.raft.tick = Duration::from_millis(100);
        self.raft.heartbeat_ticks = 2;
        self.raft.election_ticks = 10;
        self.raft.lease = Duration::from_millis(800);
        self.storage.flush_interval = Duration::from_secs(10);
        self.storage.log_purge_interval = Duration::from_secs(2);
        self.storage.reserve = ByteSize::mib(64);
        self.snapshot.stale_after = Duration::from_secs(60);
        self.pd.store_heartbeat = Duration::from_millis(500);
        self.pd.region_heartbeat = Duration::from_secs(2);
        self.pd.store_silent_after = Duration::from_secs(3);
        self.pd.operator_timeout = Duration::from_secs(120);
        self.gc.interval = Duration::from_secs(5);
        self.gc.safe_point_trust = Duration::from_secs(10);
        self
    }
}
