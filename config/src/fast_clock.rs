//! Profiles for the demo and for tests.
use crate::sections::Config;
use crate::units::ByteSize;
use std::time::Duration;

impl Config {
    /// Shortens timeouts and intervals: leaders are replaced within about two seconds, and a silent
    /// Store is detected after three. Regions split at 16 MiB and may merge half a minute later, so
    /// that both are easy to watch. Meant for nodes on one machine, where the network does not stall.
    #[must_use]
    pub fn fast_clock(mut self) -> Self {
        self.raft.tick = Duration::from_millis(100);
        self.raft.heartbeat_ticks = 2;
        self.raft.election_ticks = 10;
        self.raft.lease = Duration::from_millis(800);
        self.raft.support = Duration::from_secs(1);
        self.raft.sleep_after = Duration::from_secs(3);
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
        self.regions.split_size = ByteSize::mib(16);
        self.regions.merge_after = Duration::from_secs(30);
        self.schedule.snapshot_interval = Duration::from_millis(100);
        self.schedule.cooldown = Duration::from_secs(60);
        self.schedule.slow_recovery = Duration::from_secs(10);
        self
    }

    /// Turns off automatic splits, merges and balancing, for measurements and tests that depend on the
    /// number and places of Regions.
    #[must_use]
    pub fn fixed_regions(mut self) -> Self {
        self.regions.split_size = ByteSize::mib(1 << 20);
        self.regions.split_keys = 1 << 40;
        self.regions.split_requests = 0;
        self.regions.split_traffic = ByteSize(0);
        self.regions.merge = false;
        self.schedule.balance = false;
        self
    }
}
