//! Splits, merges and consistency checks.
use crate::table::section;
use crate::units::ByteSize;
use std::time::Duration;

section! {
    /// When Regions are split, merged and checked.
    RegionsConfig as "regions" {
        /// A Region that holds more data than this is split. Counts uncompressed keys and values,
        /// including old versions. At least 4KiB. From the default upwards, this limit and `split-keys` grow with
        /// the largest Store, to a thousandth of what is used of its disk, and at most 4GiB.
        split_size: ByteSize = ByteSize::mib(256),
        /// A Region that holds more keys than this is split. At least 10.
        split_keys: u64 = 2_560_000,
        /// A Region that receives more requests per second than this for `split-load-for` is split,
        /// if that would relieve a saturated thread or node. With a limit below the default, it is split
        /// regardless. 0 turns this off.
        split_requests: u64 = 3000,
        /// Like `split-requests`, for the bytes read and written per second.
        split_traffic: ByteSize = ByteSize::mib(30),
        /// How long a Region must be busy before it is split. At least 1s.
        #[serde(with = "crate::units::duration")]
        split_load_for: Duration = Duration::from_secs(10),
        /// Whether small, idle neighbours are merged automatically.
        merge: bool = true,
        /// How long after a split, or after it was last busy, a Region may be merged.
        #[serde(with = "crate::units::duration")]
        merge_after: Duration = Duration::from_secs(3600),
        /// How often the replicas of each Region compare checksums. 0s turns this off.
        #[serde(with = "crate::units::duration")]
        check_interval: Duration = Duration::from_secs(24 * 3600),
    }
}
