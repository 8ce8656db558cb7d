//! Backups, feeds, restores and flashbacks.
use crate::table::section;
use std::time::Duration;

section! {
    /// Jobs: backups, change feeds, restores and flashbacks.
    JobsConfig as "jobs" {
        /// The directory for backups and feeds that do not go to an object store. Requests can name only
        /// folders below it. If empty, `files` in the first data directory is used, which does not
        /// protect against the loss of that disk.
        #[serde(with = "crate::units::empty_is_none")]
        directory: Option<String> = None,
        /// How long old versions are kept for a job that is paused, has failed or makes no progress.
        /// Also the default lifetime of a barrier. At least 10s.
        #[serde(with = "crate::units::duration")]
        hold: Duration = Duration::from_secs(24 * 3600),
    }
}
