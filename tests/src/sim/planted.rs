//! Injects panics into a node on demand.
use std::sync::Mutex;
use troupe_actors::runtime::env::{FaultPoint, Faults};
use troupe_types::RegionId;

/// The panics scheduled for one node. Initially empty.
#[derive(Debug, Default)]
pub struct Planted {
    plans: Mutex<Vec<(FaultPoint, RegionId, u32)>>,
}

impl Planted {
    /// Schedules a panic for the next `times` hits of `point` in `region`.
    pub fn plan(&self, point: FaultPoint, region: RegionId, times: u32) {
        self.plans.lock().unwrap().push((point, region, times));
    }

    /// Cancels all scheduled panics.
    pub fn clear(&self) {
        self.plans.lock().unwrap().clear();
    }

    /// Returns the number of panics still scheduled.
    #[must_use]
    pub fn left(&self) -> u32 {
        self.plans.lock().unwrap().iter().map(|(_, _, times)| times).sum()
    }
}

impl Faults for Planted {
    fn hit(&self, point: FaultPoint, region: RegionId) {
        let is_due = {
            let mut plans = self.plans.lock().unwrap();
            let plan =
                plans.iter_mut().find(|(p, r, times)| *p == point && *r == region && *times > 0);
            plan.map(|(_, _, times)| *times -= 1).is_some()
        };
        assert!(!is_due, "planted: {point:?} in region {region}");
    }
}
