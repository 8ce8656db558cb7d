//! `surplus-replicas`: removes voters once the others meet the rule without them.
use super::Finding;
use crate::core::schedule::Draft;
use troupe_types::pd::{OperatorRequest, RegionReport};
use troupe_types::{PeerRole, StoreId};

pub(super) fn check(draft: &Draft<'_>, report: &RegionReport) -> Option<Finding> {
    let (view, region) = (draft.view, &report.region);
    let voters = view.members(region, PeerRole::Voter);
    if voters.places.len() <= voters.wanted() || voters.matched() < voters.wanted() {
        return None;
    }
    let purpose = format!(
        "it has {} voters, and rule {} wants {}",
        voters.places.len(),
        voters.rule.name,
        voters.wanted()
    );
    if draft.is_held(region.id) {
        return Some(Finding::Obstacle(format!(
            "{purpose}, but it was changed by hand a short while ago"
        )));
    }
    // Which voter should go, or become a learner, depends on the state of their Stores.
    if voters.places.iter().any(|place| view.awaits_first_heartbeat(place.store)) {
        return Some(Finding::Obstacle(format!(
            "{purpose}, but PD is waiting for a heartbeat from a voter's Store"
        )));
    }
    let has_failed = |store| view.has_failed(report, store);
    let is_unwell = |store| {
        has_failed(store)
            || view.is_silent(store)
            || view.health(store).is_stopping
            || region.peer_on(store).is_some_and(|peer| report.pending.contains(&peer.id))
    };
    let uselessness = |id: &StoreId| {
        let store = draft.store(*id);
        let crowding = store.map(|it| voters.without(Some(*id)).crowding_at(&it.place));
        let score = store.map(|it| it.region_score(it.tally));
        (
            has_failed(*id),
            view.is_leaving(*id),
            crowding,
            is_unwell(*id),
            !view.is_preferred(region, *id),
            *id != report.leader.store,
            score,
        )
    };
    let store = voters.spares().into_iter().max_by_key(uselessness)?;
    let mut others = voters.places.iter().filter(|place| place.store != store);
    if !has_failed(store) && others.any(|place| is_unwell(place.store)) {
        return Some(Finding::Obstacle(format!(
            "{purpose}, but a voter that must stay is down or lagging"
        )));
    }
    Some(Finding::Change(OperatorRequest::RemovePeer { store }, purpose))
}
