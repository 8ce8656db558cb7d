//! Lets Regions grow with the Stores, because much of a Store's work follows the number of its replicas.
//!
//! All Stores go by the largest one. A new Store would otherwise split the Regions that it is given.
use crate::pd::StoreStats;
use std::ops::Range;

/// The limits on a Region's size that grow, up to the end of this range. Whoever sets a lower one wants
/// small Regions.
pub const GROWING_LIMITS: Range<u64> = 256 << 20..4 << 30;
/// A Region may take this share of what a Store has on its disk.
const SHARE_OF_STORE: u64 = 1024;
/// With fewer replicas, there is nothing to gain, and other programs may have filled the disk.
const MIN_REPLICAS: u64 = 512;

/// Returns the size up to which Regions may grow in a cluster of these `stores`.
pub fn allowed_bytes<'a>(stores: impl Iterator<Item = &'a StoreStats>) -> u64 {
    let large = stores.filter(|it| it.regions >= MIN_REPLICAS);
    let used = large.map(|it| it.capacity_bytes.saturating_sub(it.available_bytes)).max();
    // In powers of two, so that Stores which ask at different times mostly agree.
    1 << (used.unwrap_or_default() / SHARE_OF_STORE).clamp(1, GROWING_LIMITS.end).ilog2()
}

/// Returns by how much the limits on size and keys are multiplied, if the one on size is `limit`.
#[must_use]
pub fn factor(limit: u64, allowed_bytes: u64) -> u64 {
    if GROWING_LIMITS.contains(&limit) { (allowed_bytes / limit).max(1) } else { 1 }
}
