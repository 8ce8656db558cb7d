//! `balance-leaders`: transfers leaders from the Stores with the most to those with the fewest.
use super::{Cursors, Measure, REGIONS_PER_SOURCE};
use crate::core::schedule::{Candidate, Draft};
use troupe_types::pd::{OperatorRequest, RegionReport};

pub(in crate::core::schedule) fn plan(draft: &mut Draft<'_>, cursors: &mut Cursors) {
    if !draft.knows_cluster() {
        return;
    }
    let measure = measure(draft);
    let tolerance = measure.tolerance;
    let targets = measure.rank(draft, |store| store.is_steady && store.tuning.leader_weight > 0);
    let sources = measure.sources(draft, targets.first());
    for &from in cursors.sources(&sources) {
        let Some(on_store) = draft.view.routes.on(from) else { continue };
        for region in cursors.page(from, &on_store.leaders, REGIONS_PER_SOURCE) {
            if let Some(report) = draft.movable(region) {
                transfer(draft, &report, measure);
            }
        }
    }
    draft.explain(|| match (targets.first(), sources.first()) {
        (None, _) => "no Store accepts leaders and has been up for long enough".to_owned(),
        (Some(_), None) => format!("the Stores' numbers of leaders are within {tolerance}% of each other"),
        (Some(to), Some(from)) => format!(
            "Store {from} has more leaders than Store {to}, but no leader that is free to move would even them out"
        ),
    });
}

pub(super) fn measure(draft: &Draft<'_>) -> Measure {
    let tolerance = draft.view.options.schedule.tolerance_percent;
    Measure { score: |store, tally| store.leader_score(tally), tolerance }
}

fn transfer(draft: &mut Draft<'_>, report: &RegionReport, measure: Measure) {
    let Some(from) = draft.store(report.leader.store) else { return };
    let unit = draft.view.routes.figures(report.region.id).leader();
    // The hot Region schedulers would undo a transfer that piles up load.
    let is_cool = |to: &Candidate<'_>| {
        unit.leader_load == 0 || to.tally.leader_load + unit.leader_load <= from.tally.leader_load
    };
    let successors =
        draft.successors(report).filter(|to| measure.improves(from, to, unit) && is_cool(to));
    let Some(to) = successors.min_by_key(|store| measure.of(store)) else { return };
    let (store, leaders) = (to.id, to.tally.leaders);
    let purpose = format!(
        "Store {} leads {} Regions, and Store {store} leads {leaders}",
        from.id, from.tally.leaders
    );
    draft.propose(report, OperatorRequest::TransferLeader { store }, purpose);
}
