//! One look at the groups: where their leaders are, and what moving them would do to the Stores.
use super::Agenda;
use crate::core::groups::{Group, Strain};
use crate::core::schedule::Draft;
use std::cell::RefCell;
use std::collections::BTreeMap;
use troupe_types::pd::RegionReport;
use troupe_types::{RegionId, StoreId};

/// Cores that are busier than this could not pay for the extra work of leaders that are apart.
const FULL_PERCENT: f64 = 60.0;
/// A Store's requests are summed over this many of its busiest Regions.
const BUSIEST: usize = 1024;

/// A group's Regions, by the Store that leads them.
pub(super) type Parts = BTreeMap<StoreId, Vec<RegionId>>;

pub(super) struct Round<'r, 'a> {
    pub(super) draft: &'r Draft<'a>,
    pub(super) agenda: &'r mut Agenda,
    requests: RefCell<BTreeMap<StoreId, f64>>,
}

impl<'r, 'a> Round<'r, 'a> {
    pub(super) fn new(draft: &'r Draft<'a>, agenda: &'r mut Agenda) -> Self {
        Self { draft, agenda, requests: RefCell::default() }
    }

    pub(super) fn explain(&mut self, why: impl FnOnce() -> String) {
        self.agenda.obstacle.get_or_insert_with(why);
    }

    /// Returns where the group is led, or `None` while it is being moved.
    pub(super) fn parts(&self, group: &Group) -> Option<Parts> {
        let mut parts = Parts::new();
        for region in group.regions() {
            if self.agenda.is_moving(region) {
                return None;
            }
            let leader = self.draft.view.routes.get(region).and_then(|route| route.leader);
            leader.into_iter().for_each(|it| parts.entry(it.store).or_default().push(region));
        }
        Some(parts)
    }

    /// Returns those of `regions` whose leaders may move now.
    pub(super) fn transferable(&self, regions: &[RegionId]) -> Vec<RegionReport> {
        let untried = regions.iter().filter(|region| !self.agenda.has_failed(**region));
        untried.filter_map(|region| self.draft.transferable(*region)).collect()
    }

    pub(super) fn strain(&self, store: StoreId) -> Strain {
        self.draft.view.pressures.strain(store, self.draft.view.now)
    }

    /// Returns how busy `store` will be once the transfers that have been decided show.
    pub(super) fn percent(&self, store: StoreId) -> f64 {
        self.strain(store).percent() + self.agenda.expected(store)
    }

    /// Returns whether the Stores share cores that have no time to spare.
    pub(super) fn share_full_cores(&self, a: StoreId, b: StoreId) -> bool {
        let (a, b) = (self.strain(a), self.strain(b));
        a.shares_cores_with(b) && a.machine_percent.max(b.machine_percent) >= FULL_PERCENT
    }

    pub(super) fn load(&self, regions: impl IntoIterator<Item = RegionId>) -> f64 {
        regions.into_iter().map(|region| self.draft.view.routes.load(region)).sum()
    }

    /// Returns the requests per second to the leaders on `store`.
    pub(super) fn requests(&self, store: StoreId) -> f64 {
        *self.requests.borrow_mut().entry(store).or_insert_with(|| {
            let busy = self.draft.view.routes.on(store).into_iter().flat_map(|it| &it.busy_leaders);
            self.load(busy.rev().take(BUSIEST).map(|(_, region)| *region))
        })
    }

    /// Returns the percent of CPU time that `load` takes. It asks the Store with more requests, because
    /// the other may spend most of its time as a follower.
    pub(super) fn cost(&self, load: f64, from: StoreId, to: StoreId) -> f64 {
        let store = if self.requests(to) > self.requests(from) { to } else { from };
        self.strain(store).own_percent * load / self.requests(store).max(load).max(1.0)
    }
}
