//! The memory of `group-leaders`. A Store takes only a few transfers at a time, so moving a group takes
//! many rounds, and the Stores' figures show the result only later.
use crate::core::operators::as_report;
use crate::core::plan::{check_settled, healthy};
use crate::core::schedule::Draft;
use crate::core::view::View;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use troupe_types::pd::{OperatorRequest, RegionReport};
use troupe_types::{Moment, RegionId, StoreId};

/// The shortest time between two looks at the groups. Rounds come faster while leaders move.
const DECISION_GAP: Duration = Duration::from_millis(500);
/// A Store's pressure shows a transfer after this long.
const SETTLES_AFTER: Duration = Duration::from_secs(15);
/// A transfer that is this old, or has been proposed this often, is given up.
const PATIENCE: Duration = Duration::from_secs(60);
const ATTEMPTS: u32 = 3;
/// For how long the load that has saturated a Store is remembered.
const CEILING_LASTS: Duration = Duration::from_secs(24 * 3600);

#[derive(Debug)]
struct Transfer {
    from: StoreId,
    to: StoreId,
    purpose: String,
    decided: Moment,
    attempts: u32,
}

/// The last time that load was taken off a saturated Store.
#[derive(Clone, Copy, Debug)]
pub(super) struct Relief {
    pub at: Moment,
    /// The requests per second that saturated it; infinite if other programs did.
    pub ceiling: f64,
}

/// What `group-leaders` has decided and learnt.
#[derive(Debug, Default)]
pub struct Agenda {
    transfers: BTreeMap<RegionId, Transfer>,
    /// The Stores at both ends of `transfers`.
    involved: BTreeSet<StoreId>,
    /// When each Region's transfer failed for good. It is not tried again for a cooldown.
    failed: BTreeMap<RegionId, Moment>,
    /// The percent of CPU time that each Store has been given but may not report yet, and when it last was.
    expected: BTreeMap<StoreId, (f64, Moment)>,
    pub(super) reliefs: BTreeMap<StoreId, Relief>,
    next_decision: Moment,
    /// Where the searches among the groups and among the saturated Stores stopped.
    pub(super) cursor: usize,
    pub(super) turn: usize,
    /// Why a group is not where it should be.
    pub(super) obstacle: Option<String>,
}

impl Draft<'_> {
    /// Returns the Region if its leader may move. Unlike other balancing, this does not wait for a
    /// failed replica's repair: the Store that has taken over a whole group may be saturated.
    pub(super) fn transferable(&self, id: RegionId) -> Option<RegionReport> {
        let view = self.view;
        let report = view.routes.get(id).filter(|_| self.is_free(id)).and_then(as_report)?;
        let is_ready = view.routes.reported(id).is_some()
            && check_settled(&report.region).is_ok()
            && !view.spans_rules(&report.region)
            && !view.lacks_majority(&report)
            && !self.is_reserved(&report.region);
        is_ready.then_some(report)
    }

    pub(super) fn can_take(&self, report: &RegionReport, store: StoreId) -> bool {
        healthy(report).any(|peer| peer.store == store)
            && self.store(store).is_some_and(|it| self.suits_leader(report, it))
    }
}

impl Agenda {
    pub(super) fn forget(&mut self, view: View<'_>) {
        let (now, cooldown) = (view.now, view.options.schedule.cooldown);
        self.transfers.retain(|region, it| {
            let leader = view.routes.get(*region).and_then(|route| route.leader);
            view.groups.contains(*region)
                && leader.is_some_and(|leader| leader.store == it.from)
                && now.since(it.decided) < PATIENCE
        });
        self.involved = self.transfers.values().flat_map(|it| [it.from, it.to]).collect();
        self.failed.retain(|_, at| now.since(*at) < cooldown);
        self.expected.retain(|_, (_, at)| now.since(*at) < SETTLES_AFTER);
        self.reliefs.retain(|_, it| now.since(it.at) < CEILING_LASTS.max(cooldown));
    }

    pub(super) fn may_decide(&mut self, now: Moment) -> bool {
        let is_due = now >= self.next_decision;
        if is_due {
            (self.next_decision, self.obstacle) = (now.after(DECISION_GAP), None);
        }
        is_due
    }

    pub(super) fn is_moving(&self, region: RegionId) -> bool {
        self.transfers.contains_key(&region)
    }

    /// Returns whether leaders are about to move to or from `store`.
    pub(super) fn involves(&self, store: StoreId) -> bool {
        self.involved.contains(&store)
    }

    pub(super) fn has_failed(&self, region: RegionId) -> bool {
        self.failed.contains_key(&region)
    }

    /// Returns whether the pressure of `store` shows its last relief.
    pub(super) fn has_settled(&self, store: StoreId, now: Moment) -> bool {
        self.reliefs.get(&store).is_none_or(|it| now.since(it.at) >= SETTLES_AFTER)
    }

    pub(super) fn expected(&self, store: StoreId) -> f64 {
        self.expected.get(&store).map_or(0.0, |(percent, _)| *percent)
    }

    /// Decides to move the leaders of `regions`, which will take `percent` of their new Store's CPU time.
    pub(super) fn add(
        &mut self,
        regions: &[RegionReport],
        (to, percent): (StoreId, f64),
        now: Moment,
        purpose: impl Fn(RegionId) -> String,
    ) {
        for RegionReport { region, leader, .. } in regions {
            let (from, purpose) = (leader.store, purpose(region.id));
            self.transfers
                .insert(region.id, Transfer { from, to, purpose, decided: now, attempts: 0 });
            self.involved.extend([from, to]);
        }
        self.expected.insert(to, (self.expected(to) + percent, now));
    }

    /// Proposes as many transfers as the limits allow, and drops those that have become impossible.
    pub(super) fn carry_out(&mut self, draft: &mut Draft<'_>) {
        let (failed, now) = (&mut self.failed, draft.view.now);
        self.transfers.retain(|&region, it| {
            if !draft.is_free(region) || draft.is_full() {
                return true;
            }
            if it.attempts == ATTEMPTS {
                failed.insert(region, now);
                return false;
            }
            let report = draft.transferable(region).filter(|report| draft.can_take(report, it.to));
            let Some(report) = report else { return false };
            let request = OperatorRequest::TransferLeader { store: it.to };
            it.attempts += u32::from(draft.propose(&report, request, it.purpose.clone()));
            true
        });
    }
}
