//! Placement Driver.
use crate::table::section;
use std::time::Duration;

section! {
    /// Placement Driver: heartbeats, timestamps and replica changes.
    PdConfig as "pd" {
        /// How often a Store reports to the Placement Driver.
        #[serde(with = "crate::units::duration")]
        store_heartbeat: Duration = Duration::from_secs(10),
        /// How often a leader that is awake reports on an unchanged Region. Changes are reported immediately.
        #[serde(with = "crate::units::duration")]
        region_heartbeat: Duration = Duration::from_secs(60),
        /// A Store that has been silent for this long counts as disconnected. At least twice `store-heartbeat`.
        #[serde(with = "crate::units::duration")]
        store_silent_after: Duration = Duration::from_secs(30),
        /// How far ahead of the clock the timestamp oracle reserves timestamps. A new leader waits up to
        /// three ticks for the reserved time to pass. It skips any rest, which shortens TTLs.
        /// At least 1s, and longer than a write to the system Region takes.
        #[serde(with = "crate::units::duration")]
        tso_window: Duration = Duration::from_secs(2),
        /// Timeout after which a change to a Region is cancelled. Copying a large Region is allowed
        /// an extra second per 8 MiB.
        #[serde(with = "crate::units::duration")]
        operator_timeout: Duration = Duration::from_secs(600),
        /// Lifetime of the certificates that the cluster's own authority issues to nodes. A node renews
        /// its certificate after a third of this time. 10s to 365d.
        #[serde(with = "crate::units::duration")]
        certificate_lifetime: Duration = Duration::from_secs(90 * 24 * 3600),
    }
}
