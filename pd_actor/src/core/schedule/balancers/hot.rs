//! `hot-reads` and `hot-writes`: spread the load of hot Regions.
//!
//! A leader serves all requests, and every replica applies the writes. Both schedulers even out the
//! same sum over leaders, each with the Regions that mostly get its kind of request, so they never
//! work against each other.
use super::{Cursors, Measure};
use crate::core::plan::healthy;
use crate::core::schedule::{Candidate, Draft};
use crate::core::tally::Figures;
use troupe_types::StoreId;
use troupe_types::pd::{OperatorRequest, RegionReport};

/// Loads fluctuate far more than sizes.
const TOLERANCE: u32 = 25;
pub(super) const LEADER_LOAD: Measure =
    Measure { score: |_, tally| tally.leader_load, tolerance: TOLERANCE };
const WRITE_LOAD: Measure = Measure { score: |_, tally| tally.write_load, tolerance: TOLERANCE };
/// A round looks at this many of the busiest Stores. Their load may be single keys that cannot be
/// spread, so it also looks at as many others, in turn.
const GROUP: usize = 8;
/// The number of Regions that it tries to move from each, and of hot replicas that it searches for them.
const HOTTEST_REGIONS: usize = 32;
const SEARCHED_REPLICAS: usize = 1024;

pub(in crate::core::schedule) fn plan_reads(draft: &mut Draft<'_>, cursors: &mut Cursors) {
    let is_mine = |it: Figures, is_leader| is_leader && it.reads >= it.writes;
    if !has_hot_regions(draft) {
        return;
    }
    cursors.round += 1;
    let targets = LEADER_LOAD.rank(draft, |store| store.is_steady);
    for (_, reports) in hot_spots(draft, (LEADER_LOAD, &targets), is_mine, cursors.round) {
        if !reports.iter().any(|report| transfer(draft, report)) {
            copy_one(draft, &reports, |draft, report| send_follower_ahead(draft, report, &targets));
        }
    }
    draft.explain(|| "no move would spread the reads more evenly".to_owned());
}

pub(in crate::core::schedule) fn plan_writes(draft: &mut Draft<'_>, cursors: &mut Cursors) {
    let is_mine = |it: Figures, _| it.writes > it.reads;
    let is_led = |it: Figures, is_leader| is_leader && it.writes > it.reads;
    if !has_hot_regions(draft) {
        return;
    }
    cursors.round += 1;
    let targets = LEADER_LOAD.rank(draft, |store| store.is_steady);
    for (_, reports) in hot_spots(draft, (LEADER_LOAD, &targets), is_led, cursors.round) {
        let _ = reports.iter().any(|report| transfer(draft, report));
    }
    let targets = WRITE_LOAD.rank(draft, |store| store.is_steady);
    for (from, reports) in hot_spots(draft, (WRITE_LOAD, &targets), is_mine, cursors.round) {
        copy_one(draft, &reports, |draft, report| move_replica(draft, report, from, &targets));
    }
    draft.explain(|| "no move would spread the writes more evenly".to_owned());
}

/// Tries `copy` on one Region after another, until it succeeds. Once the round has searched enough,
/// a Store gets only one attempt.
fn copy_one(
    draft: &mut Draft<'_>,
    reports: &[RegionReport],
    copy: impl Fn(&mut Draft<'_>, &RegionReport) -> bool,
) {
    for report in reports {
        if !draft.may_copy() || copy(draft, report) || draft.is_spent() {
            return;
        }
    }
}

fn has_hot_regions(draft: &mut Draft<'_>) -> bool {
    if draft.view.routes.hot().is_empty() {
        let limit = draft.view.options.schedule.hot_requests;
        draft.explain(|| format!("no Region gets {limit} requests per second"));
        return false;
    }
    draft.knows_cluster()
}

/// Returns this round's Stores, each with its hottest Regions whose load has been steady.
/// `is_mine` gets a Region's figures, and whether the Store leads it.
fn hot_spots(
    draft: &Draft<'_>,
    (measure, targets): (Measure, &[StoreId]),
    is_mine: fn(Figures, bool) -> bool,
    round: usize,
) -> Vec<(StoreId, Vec<RegionReport>)> {
    let routes = draft.view.routes;
    let spot = |store: StoreId| {
        let on_store = routes.on(store)?;
        let hottest = on_store.hot.iter().rev().take(SEARCHED_REPLICAS).map(|(_, region)| *region);
        let mine = hottest.filter(|region| {
            is_mine(routes.figures(*region), on_store.leaders.contains(region))
                && routes.is_load_known(*region)
        });
        let reports = mine.filter_map(|region| draft.movable(region));
        Some((store, reports.take(HOTTEST_REGIONS).collect()))
    };
    let sources = measure.sources(draft, targets.first());
    let mut groups = sources.chunks(GROUP);
    let busiest = groups.next();
    let others = groups.nth(round % groups.len().max(1));
    busiest.into_iter().chain(others).flatten().copied().filter_map(spot).collect()
}

fn purpose(what: &str, measure: Measure, from: &Candidate<'_>, to: &Candidate<'_>) -> String {
    let (high, low) = (measure.of(from), measure.of(to));
    format!("Store {} has a {what} load of {high}, and Store {} of {low}", from.id, to.id)
}

fn transfer(draft: &mut Draft<'_>, report: &RegionReport) -> bool {
    let Some(from) = draft.store(report.leader.store).filter(|_| draft.is_free(report.region.id))
    else {
        return false;
    };
    let unit = draft.view.routes.figures(report.region.id).leader();
    let successors = draft.successors(report).filter(|to| LEADER_LOAD.improves(from, to, unit));
    let Some(to) = successors.min_by_key(|store| LEADER_LOAD.of(store)) else { return false };
    let (store, purpose) = (to.id, purpose("leader", LEADER_LOAD, from, to));
    draft.propose(report, OperatorRequest::TransferLeader { store }, purpose)
}

/// Moves a follower to a Store with little load, so that a later round can transfer the leader there.
fn send_follower_ahead(draft: &mut Draft<'_>, report: &RegionReport, targets: &[StoreId]) -> bool {
    let Some(leader) = draft.store(report.leader.store).filter(|_| draft.is_free(report.region.id))
    else {
        return false;
    };
    let unit = draft.view.routes.figures(report.region.id).leader();
    let followers = healthy(report).filter_map(|peer| draft.store(peer.store));
    // A replica that is the only voter takes its leadership along.
    let mut followers: Vec<_> =
        followers.filter(|it| it.id != leader.id || healthy(report).count() == 1).collect();
    followers.sort_by_key(|store| std::cmp::Reverse(store.region_score(store.tally)));
    let route = followers.into_iter().find_map(|from| {
        let may_move = draft.may_move(report, from.id);
        let stores = targets.iter().filter_map(|store| draft.store(*store));
        // The load does not follow until later, so a Store gets one such replica at a time.
        let mut stores = stores
            .take_while(|to| LEADER_LOAD.improves(leader, to, unit))
            .filter(|to| to.tally.arriving == 0);
        Some((from.id, stores.find(|to| draft.may_lead(report, to) && may_move(to))?))
    });
    let Some((from, to)) = route else { return false };
    let (to, purpose) = (to.id, purpose("leader", LEADER_LOAD, leader, to));
    draft.propose(report, OperatorRequest::MovePeer { from, to }, purpose)
}

fn move_replica(
    draft: &mut Draft<'_>,
    report: &RegionReport,
    from: StoreId,
    targets: &[StoreId],
) -> bool {
    let Some(source) = draft.store(from).filter(|_| draft.is_free(report.region.id)) else {
        return false;
    };
    let to = draft.replica_target(report, source, (WRITE_LOAD, targets), |_| true);
    let Some(target) = to.and_then(|to| draft.store(to)) else { return false };
    let (to, purpose) = (target.id, purpose("write", WRITE_LOAD, source, target));
    draft.propose(report, OperatorRequest::MovePeer { from, to }, purpose)
}
