//! What a Store does while its node is short of memory.
use super::busy;
use crate::changes::Findings;
use crate::store::StoreHandle;
use std::time::Duration;
use troupe_runtime::observe::memory::Pressure;
use troupe_types::error::BusyReason;
use troupe_types::{Moment, RegionError, RegionId, SYSTEM_REGION};

/// About as long as it takes to free memory and measure it again.
const DELAY: Duration = Duration::from_millis(50);

impl StoreHandle {
    /// Frees what the Store has cached for queries and watches.
    pub fn clear_caches(&self) {
        self.queries.clear_caches();
        *self.scanned.lock() = Findings::default();
    }

    /// Admits a write. Those without values always pass, so that transactions can finish and leases stay
    /// alive. So do PD's, because the whole cluster waits for them.
    pub(super) async fn admit_write(
        &self,
        region: RegionId,
        stores_values: impl FnOnce() -> bool,
        deadline: Moment,
    ) -> Result<(), RegionError> {
        let pressure = self.env.observer.memory.pressure();
        // A follower must name the leader, which may have memory.
        let leads = || self.router.get(region).is_some_and(|replica| replica.is_leader());
        if pressure == Pressure::None || region == SYSTEM_REGION || !stores_values() || !leads() {
            return Ok(());
        }
        if pressure == Pressure::Refusing {
            return Err(busy(BusyReason::Node));
        }
        self.env.spawner.sleep(DELAY.min(deadline.since(self.env.now()) / 2)).await;
        Ok(())
    }
}
