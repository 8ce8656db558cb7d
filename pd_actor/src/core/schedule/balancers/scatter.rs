//! `scatter-range`: spreads the replicas and leaders of a range over all Stores, whatever else they hold.
//!
//! It works through the range a window of Regions at a time, and moves on once no move would make
//! the window more even. A Region that needs a repair stays where it is.
use crate::core::schedule::Draft;
use crate::core::tally::{Figures, Tallies};
use crate::core::view::View;
use troupe_types::pd::{OperatorRequest, RegionReport, RegionRoute};
use troupe_types::{KeyRange, StoreId};

const WINDOW: usize = 256;

/// Returns the keys that are being scattered now. Balancing must leave them alone, or it could undo
/// the first moves before the last are made.
pub(in crate::core::schedule) fn current_range(view: View<'_>) -> Option<KeyRange> {
    let (start, end) =
        view.state.scatters.first_key_value().filter(|_| view.controller.is_scattering)?;
    let range = KeyRange::new(start.clone(), end.clone());
    let last = view.routes.within(&range).nth(WINDOW - 1).map(|route| &route.region.range.end);
    Some(KeyRange::new(start.clone(), last.unwrap_or(end).clone()))
}

pub(in crate::core::schedule) fn plan(draft: &mut Draft<'_>) {
    let view = draft.view;
    let Some((start, end)) = view.state.scatters.first_key_value() else { return };
    if !draft.knows_cluster() || !draft.may_copy() {
        return;
    }
    let newcomer = draft.stores().find(|store| store.is_warming_up).map(|store| store.id);
    if let Some(store) = newcomer {
        return draft.explain(|| format!("waiting for Store {store}, which has only just come up"));
    }
    let range = KeyRange::new(start.clone(), end.clone());
    let window: Vec<&RegionRoute> = view.routes.within(&range).take(WINDOW).collect();
    let mut counts = count(draft, &window);
    for report in window.iter().filter_map(|route| draft.whole(route.region.id)).collect::<Vec<_>>()
    {
        if draft.is_spent() && draft.has_work() {
            break;
        }
        let Some(request) =
            move_replica(draft, &report, &counts).or_else(|| transfer(draft, &report, &counts))
        else {
            continue;
        };
        let work = view.influence_of(&report, &request).unwrap_or_default();
        if draft.propose(&report, request, "its range is being scattered".to_owned()) {
            work.into_iter().for_each(|(store, change)| counts.add(store, change));
        } else if draft.has_work() {
            break;
        }
    }
    if draft.has_work() || window.iter().any(|route| view.operators.is_busy(route.region.id)) {
        return draft.explain(|| "waiting for operators in the range".to_owned());
    }
    let last = window.get(WINDOW - 1).map(|route| &route.region.range.end);
    let is_last = last.is_none_or(|reached| reached >= end) && view.state.scatters.len() == 1;
    draft.scattered(start.clone(), last.unwrap_or(end).clone());
    draft.explain(|| {
        if is_last { "the range is scattered" } else { "moving on to the next Regions" }.to_owned()
    });
}

/// Counts the replicas and leaders of `window` as they will be after their operators.
fn count(draft: &Draft<'_>, window: &[&RegionRoute]) -> Tallies {
    let (mut counts, one) = (Tallies::default(), Figures::default());
    for route in window {
        route.region.peers.iter().for_each(|peer| counts.add(peer.store, one.replica()));
        route.leader.iter().for_each(|leader| counts.add(leader.store, one.leader()));
        let work =
            draft.view.operators.get(route.region.id).into_iter().flat_map(|it| &it.influence);
        work.for_each(|(store, change)| counts.add(*store, *change));
    }
    counts
}

fn move_replica(
    draft: &Draft<'_>,
    report: &RegionReport,
    counts: &Tallies,
) -> Option<OperatorRequest> {
    let mut stores: Vec<StoreId> = report.region.peers.iter().map(|peer| peer.store).collect();
    stores.sort_by_key(|store| std::cmp::Reverse(counts.get(*store).replicas));
    stores.into_iter().find_map(|from| {
        let (may_move, most) = (draft.may_move(report, from), counts.get(from).replicas - 2);
        let targets = draft
            .stores()
            .filter(|to| most >= 0 && counts.get(to.id).replicas <= most && may_move(to));
        let to =
            targets.min_by_key(|to| (counts.get(to.id).replicas, to.region_score(to.tally)))?.id;
        Some(OperatorRequest::MovePeer { from, to })
    })
}

fn transfer(draft: &Draft<'_>, report: &RegionReport, counts: &Tallies) -> Option<OperatorRequest> {
    let store =
        draft.successors(report).map(|to| to.id).min_by_key(|to| counts.get(*to).leaders)?;
    let is_better = counts.get(store).leaders + 2 <= counts.get(report.leader.store).leaders;
    is_better.then_some(OperatorRequest::TransferLeader { store })
}
