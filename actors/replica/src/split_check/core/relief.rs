//! Decides whether splitting a busy Region would relieve anything. Every further Region makes
//! batches smaller and transactions wider, so a split that relieves nothing is a loss.
use super::SplitOptions;
use troupe_types::range_change::RegionLoad;

/// A thread or node is saturated from this share of its CPU time on.
const SATURATED_PERCENT: u64 = 70;
/// PD can balance a Store by moving whole Regions if none has more than one in this many parts of
/// its load.
const MIN_PARTS: u64 = 4;
/// Less load than this saturates nothing. An operator who sets a lower limit wants splits regardless.
const LIGHT_REQUESTS: u64 = 3000;
const LIGHT_TRAFFIC: u64 = 30 << 20;

/// How busy a node has been since it was last asked, and where else its load could go.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Usage {
    /// The share of one core that the busiest thread on the data path used.
    pub thread_percent: u64,
    /// The share of the node's cores that all threads used.
    pub node_percent: u64,
    /// Number of threads over which the node spreads its Regions.
    pub actor_threads: usize,
    /// Number of Stores in the cluster.
    pub stores: usize,
}

#[derive(Debug, Default)]
pub(super) struct Relief {
    /// The average of the last few ticks. `None` if nothing measures the node; the limits alone
    /// decide then.
    usage: Option<Usage>,
    /// The load of all Regions in the last tick.
    pub(super) store_load: RegionLoad,
    /// Whether a decision has depended on `usage`.
    pub(super) wants_usage: bool,
}

impl Relief {
    pub(super) fn note(&mut self, new: Usage) {
        let old = self.usage.unwrap_or_default();
        self.usage = Some(Usage {
            thread_percent: (3 * old.thread_percent + new.thread_percent) / 4,
            node_percent: (3 * old.node_percent + new.node_percent) / 4,
            ..new
        });
    }

    /// Returns whether `load` exceeds a limit, and its Region is worth splitting for that.
    pub(super) fn calls_for_split(&mut self, load: RegionLoad, options: &SplitOptions) -> bool {
        let (requests, all) = (|it: RegionLoad| it.reads + it.writes, self.store_load);
        let mut calls = |value: u64, of_store: u64, limit: u64, light: u64| {
            limit > 0 && value > limit && (limit < light || self.helps(value, of_store))
        };
        calls(requests(load), requests(all), options.requests, LIGHT_REQUESTS)
            || calls(load.bytes, all.bytes, options.traffic, LIGHT_TRAFFIC)
    }

    fn helps(&mut self, of_region: u64, of_store: u64) -> bool {
        let Some(usage) = self.usage else { return true };
        self.wants_usage = true;
        if of_region.saturating_mul(MIN_PARTS.max(usage.actor_threads as u64)) <= of_store {
            return false;
        }
        let has_other_store = usage.stores > 1;
        if usage.node_percent >= SATURATED_PERCENT {
            return has_other_store;
        }
        usage.thread_percent >= SATURATED_PERCENT && (has_other_store || usage.actor_threads > 1)
    }
}
