//! `balance-regions`: moves replicas from the Stores with the highest scores to those with the lowest.
use super::{Cursors, Measure, REGIONS_PER_SOURCE};
use crate::core::schedule::{Candidate, Draft};
use troupe_types::StoreId;
use troupe_types::pd::{OperatorRequest, RegionReport};

/// A source is given up for this round after this many Regions that have nowhere to go.
const MAX_MISSES: usize = 8;
const MAX_MOVES_PER_SOURCE: usize = 16;

pub(in crate::core::schedule) fn plan(draft: &mut Draft<'_>, cursors: &mut Cursors) {
    if !draft.knows_cluster() || !draft.may_copy() {
        return;
    }
    let tolerance = draft.view.options.schedule.tolerance_percent;
    let measure = Measure { score: |store, tally| store.region_score(tally), tolerance };
    let is_target = |store: &Candidate<'_>| store.is_steady && !store.is_low_on_space(0);
    let targets = measure.rank(draft, is_target);
    let sources = measure.sources(draft, targets.first());
    let mut relieved = Vec::new();
    for (tried, &from) in cursors.sources(&sources).iter().enumerate() {
        if draft.is_spent() {
            cursors.stop_after(tried);
            break;
        }
        relieved.extend(move_one(draft, cursors, from, (measure, &targets)).then_some(from));
    }
    // The sources take turns at a new Store, for as long as the emptiest can receive more.
    for _ in 1..MAX_MOVES_PER_SOURCE {
        let targets = measure.rank(draft, is_target);
        relieved.retain(|from| {
            let has_room = |to: &StoreId| draft.store(*to).is_some_and(Candidate::can_receive);
            !draft.is_spent()
                && targets.first().is_some_and(has_room)
                && move_one(draft, cursors, *from, (measure, &targets))
        });
        if relieved.is_empty() {
            break;
        }
    }
    draft.explain(|| match (targets.first(), sources.first()) {
        (None, _) => "no Store has free space and has been up for long enough".to_owned(),
        (Some(_), None) => format!("the Stores' scores are within {tolerance}% of each other"),
        (Some(to), Some(from)) => format!(
            "Store {from} has a higher score than Store {to}, but no move would even them out without breaking a rule, bringing replicas closer together or undoing a recent move"
        ),
    });
}

/// Proposes to move one of the next replicas on `from`. Returns whether it did.
fn move_one(
    draft: &mut Draft<'_>,
    cursors: &mut Cursors,
    from: StoreId,
    targets: (Measure, &[StoreId]),
) -> bool {
    let Some(on_store) = draft.view.routes.on(from) else { return false };
    let page = cursors.page(from, &on_store.replicas, REGIONS_PER_SOURCE);
    let mut reports: Vec<_> = page.into_iter().filter_map(|id| draft.movable(id)).collect();
    // Moving a follower disturbs nobody.
    reports.sort_by_key(|report| report.leader.store == from);
    reports.iter().take(MAX_MISSES).any(|report| relieve(draft, report, from, targets))
}

fn relieve(
    draft: &mut Draft<'_>,
    report: &RegionReport,
    from: StoreId,
    targets: (Measure, &[StoreId]),
) -> bool {
    let Some(source) = draft.store(from).filter(|_| draft.is_free(report.region.id)) else {
        return false;
    };
    let writes = draft.view.routes.figures(report.region.id).writes;
    // `hot-writes` would undo a move that piles up load.
    let is_cool =
        |to: &Candidate<'_>| writes == 0 || to.tally.write_load + writes <= source.tally.write_load;
    let to = draft.replica_target(report, source, targets, is_cool);
    let Some(target) = to.and_then(|to| draft.store(to)) else { return false };
    let (to, score) = (target.id, |store| targets.0.of(store) >> 20);
    let purpose = format!(
        "Store {from} has a score of {}, and Store {to} of {}",
        score(source),
        score(target)
    );
    draft.propose(report, OperatorRequest::MovePeer { from, to }, purpose)
}
