//! Garbage collection of old versions.
use crate::table::section;
use std::time::Duration;

section! {
    /// Garbage collection (GC) of old versions in the transactional space. The Placement Driver
    /// leader advances the safe point; each Store removes the versions superseded before it.
    GcConfig as "gc" {
        /// How long a version stays readable after it is superseded; also the maximum duration of a
        /// transaction. At least 10s, and at least `limits.deadline-max`.
        #[serde(with = "crate::units::duration")]
        life_time: Duration = Duration::from_secs(600),
        /// Interval between GC rounds.
        #[serde(with = "crate::units::duration")]
        interval: Duration = Duration::from_secs(60),
        /// How long a Store keeps serving transactions without a safe point update from the
        /// Placement Driver. Must be the same on all nodes. At least three times
        /// `pd.store-heartbeat`.
        #[serde(with = "crate::units::duration")]
        safe_point_trust: Duration = Duration::from_secs(60),
        /// A Store runs GC whenever the safe point advances, and at least this often.
        #[serde(with = "crate::units::duration")]
        compact_interval: Duration = Duration::from_secs(600),
        /// Number of records to scan for expired values per round; the next round resumes from
        /// there. 0 disables the scan, leaving expired values until GC removes their versions.
        sweep_rows: u32 = 100_000,
    }
}
