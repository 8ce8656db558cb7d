//! What a Store tells PD so that it can keep the leaders of Regions that share transactions together.
use crate::{Key, RegionId, StoreId};
use serde::{Deserialize, Serialize};

/// Maximum number of samples in a report.
pub const MAX_SAMPLES: usize = 128;
/// A sample's key is cut to this length.
pub const MAX_SAMPLE_BYTES: usize = 256;

/// A Store's work since its last report.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SharingReport {
    pub store: StoreId,
    /// Number of prewrites that did not include their transaction's primary key.
    pub prewrites: u64,
    /// The Region and the primary key of some of those, picked evenly.
    pub samples: Vec<(RegionId, Key)>,
    /// `None` if the system does not measure it.
    pub pressure: Option<CpuPressure>,
}

/// How much of its CPU time a Store has used.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CpuPressure {
    /// The node's share of its cores, or its busiest thread's share of one, whichever is higher.
    pub own_percent: u8,
    /// The share of those cores that all programs used.
    pub machine_percent: u8,
    /// Equal for Stores that run on the same cores; 0 if unknown.
    pub machine: u64,
    /// The memory that the node may use, including cached files; 0 if unknown.
    pub memory_bytes: u64,
}
