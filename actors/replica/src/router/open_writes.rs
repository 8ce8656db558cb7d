//! Counts the writes that await their outcome, so that a stopping Store can let them finish.
use std::sync::atomic::{AtomicU64, Ordering};
use troupe_types::error::NotReadyReason;
use troupe_types::{RegionError, RegionId};

const CLOSED: u64 = 1 << 63;

/// The number of a Store's open writes. Its top bit says that no more may begin.
#[derive(Default)]
pub struct OpenWrites(AtomicU64);

/// Counts as one open write until it is dropped.
pub struct OpenWrite<'a>(&'a AtomicU64);

impl OpenWrites {
    /// Counts a write to `region`.
    ///
    /// # Errors
    /// Fails if the Store is about to stop. The sender may then try another replica.
    #[inline]
    pub fn begin(&self, region: RegionId) -> Result<OpenWrite<'_>, RegionError> {
        let (before, write) = (self.0.fetch_add(1, Ordering::SeqCst), OpenWrite(&self.0));
        if before >= CLOSED {
            return Err(RegionError::NotReady { region, why: NotReadyReason::Stopping });
        }
        Ok(write)
    }

    /// Refuses writes from now on. Returns whether all earlier ones have ended.
    pub fn close(&self) -> bool {
        self.0.fetch_or(CLOSED, Ordering::SeqCst) & !CLOSED == 0
    }
}

impl Drop for OpenWrite<'_> {
    #[inline]
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::SeqCst);
    }
}
