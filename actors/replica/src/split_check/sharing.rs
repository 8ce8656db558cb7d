//! Samples which Regions share transactions, for PD's scheduler `group-leaders`.
//!
//! A prewrite names its transaction's primary key. PD finds that key's Region, because this Store
//! may have no replica of it. A prewrite costs one atomic addition, and a lock only if it is sampled.
use super::meter::scramble;
use bytes::Bytes;
use parking_lot::Mutex;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;
use troupe_types::pd::schedule::sharing::{
    CpuPressure, MAX_SAMPLE_BYTES, MAX_SAMPLES, SharingReport,
};
use troupe_types::txn::Prewrite;
use troupe_types::{Key, RegionId, StoreId};

/// The time between reports while there are prewrites, unless the cluster is large.
const SHORTEST_PAUSE: Duration = Duration::from_secs(1);
const PAUSE_PER_STORE: Duration = Duration::from_millis(10);
/// A Store without prewrites reports too, because PD must know whether it could take some.
const LONGEST_PAUSE: Duration = Duration::from_secs(5);

/// Returns the pressure since the last call. May block.
pub type PressureGauge = Arc<dyn Fn() -> CpuPressure + Send + Sync>;

/// An even sample of a Store's prewrites whose primary key is in another request.
#[derive(Debug, Default)]
pub(super) struct Sampler {
    /// Never reset, so that each report picks other positions.
    count: AtomicU64,
    /// The value of `count` at the last report.
    reported: AtomicU64,
    /// One in two to the power of this is sampled.
    halvings: AtomicU64,
    /// Each with the lottery number that has picked it.
    samples: Mutex<Vec<(u64, RegionId, Key)>>,
}

impl Sampler {
    pub(super) fn note(&self, region: RegionId, prewrite: &Prewrite) {
        let Prewrite { mutations, primary, .. } = prewrite;
        if mutations.iter().any(|mutation| mutation.key == *primary) {
            return;
        }
        let lot = scramble(self.count.fetch_add(1, Relaxed) + 1);
        let is_picked = |lot: u64| u64::from(lot.trailing_zeros()) >= self.halvings.load(Relaxed);
        if !is_picked(lot) {
            return;
        }
        // The key may be a slice of a large request body.
        let key = Bytes::copy_from_slice(&primary[..primary.len().min(MAX_SAMPLE_BYTES)]);
        let mut samples = self.samples.lock();
        samples.push((lot, region, key));
        while samples.len() > MAX_SAMPLES {
            self.halvings.fetch_add(1, Relaxed);
            samples.retain(|(lot, ..)| is_picked(*lot));
        }
    }

    /// Returns the time that must pass between two reports in a cluster of `stores`.
    pub(super) fn pause(&self, stores: usize) -> Duration {
        if self.count.load(Relaxed) == self.reported.load(Relaxed) {
            return LONGEST_PAUSE;
        }
        let scaled = PAUSE_PER_STORE.saturating_mul(u32::try_from(stores).unwrap_or(u32::MAX));
        scaled.clamp(SHORTEST_PAUSE, LONGEST_PAUSE)
    }

    /// Returns the prewrites since the last call.
    pub(super) fn take(&self, store: StoreId) -> SharingReport {
        let mut samples = self.samples.lock();
        self.halvings.store(0, Relaxed);
        let count = self.count.load(Relaxed);
        SharingReport {
            store,
            prewrites: count - self.reported.swap(count, Relaxed),
            samples: samples.drain(..).map(|(_, region, key)| (region, key)).collect(),
            pressure: None,
        }
    }
}
