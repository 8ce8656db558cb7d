//! Panics at the fault points that a test chooses.
use crate::env::{FaultPoint, Faults};
use std::collections::BTreeMap;
use std::sync::Mutex;
use troupe_types::RegionId;

/// Panics with the message "planted" wherever [`PlantedPanics::plant`] says.
#[derive(Default)]
pub struct PlantedPanics(Mutex<BTreeMap<(FaultPoint, RegionId), u32>>);

impl PlantedPanics {
    /// Makes `region` panic the next `times` times that it reaches `point`.
    pub fn plant(&self, point: FaultPoint, region: RegionId, times: u32) {
        self.0.lock().unwrap().insert((point, region), times);
    }
}

impl Faults for PlantedPanics {
    fn hit(&self, point: FaultPoint, region: RegionId) {
        let mut planted = self.0.lock().unwrap();
        if let Some(left @ 1..) = planted.get_mut(&(point, region)) {
            *left -= 1;
            // Unlock first, or the panic would poison the mutex.
            drop(planted);
            panic!("planted");
        }
    }
}
