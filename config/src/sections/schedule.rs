//! Placement and balancing.
use crate::table::section;
use std::time::Duration;

section! {
    /// How the Placement Driver places and balances replicas and leaders. The values on its leader
    /// apply, so set them for the whole cluster with `troupe ctl config set`.
    ScheduleConfig as "schedule" {
        /// Whether data, leaders and hot Regions are spread over the Stores. Repairs go on regardless.
        balance: bool = true,
        /// The labels that say where a Store is, widest first; at most 8. A Region's replicas are kept
        /// as far apart as possible.
        location_labels: Vec<String> = ["region", "zone", "rack", "host"].map(str::to_owned).into(),
        /// How long a replica may be down before it is replaced. At least 1s.
        #[serde(with = "crate::units::duration")]
        replace_down_after: Duration = Duration::from_secs(1800),
        /// Maximum number of new replicas that a Store receives at a time, and also that it sends.
        /// 1 to 64. More than `snapshot.concurrent-receive` gains nothing.
        snapshots_per_store: u32 = 2,
        /// Minimum time between two new replicas on a Store, so that small Regions do not move in a
        /// burst. Does not apply to the replacement of lost replicas.
        #[serde(with = "crate::units::duration")]
        snapshot_interval: Duration = Duration::from_secs(1),
        /// Maximum number of leaders that balancing moves to or from a Store at a time. 1 to 256.
        transfers_per_store: u32 = 4,
        /// Maximum number of automatic changes to replicas and leaders at a time. 4 to 4096.
        max_operators: u32 = 2048,
        /// Stores whose scores differ by at most this many percent count as balanced. 1 to 100.
        tolerance_percent: u32 = 5,
        /// For this long, balancing does not undo its own moves, and leaves alone a Region that was
        /// changed by hand.
        #[serde(with = "crate::units::duration")]
        cooldown: Duration = Duration::from_secs(600),
        /// A Store that has used this share of its space takes no replicas for balance, and sheds some.
        /// 20 to 99.
        low_space_percent: u32 = 80,
        /// A Region is hot from this many requests per second. Every 8 KiB count as one more request.
        /// At least 1.
        hot_requests: u64 = 200,
        /// How long a slow Store must have been fast again before it takes leaders.
        #[serde(with = "crate::units::duration")]
        slow_recovery: Duration = Duration::from_secs(120),
    }
}
