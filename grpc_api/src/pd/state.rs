//! What PD's services keep on this node between requests. None of it survives a restart.
use super::keyspaces::EnabledKeyspaces;
use super::processes::StartTimes;
use super::resource_groups::Budgets;
use crate::proto::metapb::Store;
use parking_lot::Mutex;
use tokio::sync::Semaphore;
use troupe_types::{KeyRange, Moment};

/// A list of Regions can take megabytes, and shares its connection to PD with timestamps.
const MAX_REGION_LISTS: usize = 2;

pub(crate) struct PdState {
    pub(super) region_lists: Semaphore,
    /// Held while a large batch pauses, so that such batches take turns.
    pub(super) large_timestamp_batches: tokio::sync::Mutex<()>,
    /// When the Stores were last listed, and that list.
    pub(super) recent_stores: Mutex<(Moment, Vec<Store>)>,
    /// When the latest request to scatter arrived, and the ranges of its series.
    pub(super) recent_scatters: Mutex<(Moment, Vec<KeyRange>)>,
    pub(super) start_times: tokio::sync::Mutex<StartTimes>,
    pub(super) budgets: Mutex<Budgets>,
    pub(super) enabled_keyspaces: EnabledKeyspaces,
}

impl PdState {
    pub(crate) fn new() -> Self {
        Self {
            region_lists: Semaphore::new(MAX_REGION_LISTS),
            large_timestamp_batches: tokio::sync::Mutex::default(),
            recent_stores: Mutex::default(),
            recent_scatters: Mutex::default(),
            start_times: tokio::sync::Mutex::default(),
            budgets: Mutex::default(),
            enabled_keyspaces: EnabledKeyspaces::default(),
        }
    }
}
