//! `evict-leaders`: moves all leaders off a Store that is slow, leaving or has a leader weight of 0.
use super::Cursors;
use crate::core::operators::as_report;
use crate::core::plan::{LeaderCost, next_leader};
use crate::core::schedule::Draft;
use troupe_types::pd::OperatorRequest;
use troupe_types::{RegionId, SYSTEM_REGION, StoreId};

/// The number of busy Regions, and of others, that a round considers on one Store.
const REGIONS_PER_STORE: usize = 64;

pub(in crate::core::schedule) fn plan(draft: &mut Draft<'_>, cursors: &mut Cursors) {
    let view = draft.view;
    let is_evicted = |store: &StoreId| view.eviction(*store).is_some() && !view.is_silent(*store);
    let stores = draft.stores().filter(|store| store.tally.leaders > 0).map(|store| store.id);
    let stores: Vec<StoreId> = stores.filter(is_evicted).collect();
    for &from in cursors.sources(&stores) {
        let Some(on_store) = view.routes.on(from) else { continue };
        let busiest = on_store.busy_leaders.iter().rev().take(REGIONS_PER_STORE).map(|it| it.1);
        for region in busiest.chain(cursors.page(from, &on_store.leaders, REGIONS_PER_STORE)) {
            evict(draft, region, from);
        }
    }
    draft.explain(|| match stores.first() {
        Some(store) => format!("the remaining leaders on Store {store} are busy or have to stay"),
        None => "no slow or leaving Store has leaders".to_owned(),
    });
}

fn evict(draft: &mut Draft<'_>, region: RegionId, from: StoreId) {
    let view = draft.view;
    // A sick Store hands PD over by itself. One that has recovered may keep it.
    let is_only_slow = !view.is_leaving(from) && view.tuning(from).leader_weight > 0;
    // A new leader of PD would drop the running operator, which may be about to move it anyway.
    let is_pd = region == SYSTEM_REGION;
    let may_move =
        draft.is_free(region) && !(is_pd && (is_only_slow || view.operators.is_busy(region)));
    let Some(report) = view.routes.get(region).filter(|_| may_move).and_then(as_report) else {
        return;
    };
    let purpose = format!("Store {from} {}", view.eviction(from).unwrap_or_default());
    let leader_cost = |store| {
        let cost = draft.leader_cost(&report, store);
        // This gives the checkers time to remove the replica that PD's last leader was moving away.
        let is_too_soon = is_pd && !draft.store(store).is_some_and(|it| it.is_steady);
        LeaderCost { is_shunned: cost.is_shunned || is_too_soon, ..cost }
    };
    let next = next_leader(&report, report.leader, &leader_cost).map(|peer| peer.store);
    // A full Store would reject writes, and hand the leader back.
    match next.filter(|store| !(leader_cost(*store).is_shunned || leader_cost(*store).is_full)) {
        Some(store) => {
            _ = draft.propose(&report, OperatorRequest::TransferLeader { store }, purpose)
        }
        None => {
            draft.explain(|| format!("{purpose}, but no other voter of Region {region} can lead"))
        }
    }
}
