//! `learners`: removes learners that are dead or left over, and adds those that a rule asks for.
use super::{Finding, with_target};
use crate::core::schedule::Draft;
use troupe_types::pd::schedule::{Scheduler, Switch};
use troupe_types::pd::{OperatorRequest, RegionReport};
use troupe_types::{Peer, PeerRole, StoreId};

pub(super) fn check(draft: &Draft<'_>, report: &RegionReport) -> Option<Finding> {
    if let Some(dead) = draft.view.overdue(report, PeerRole::Learner).next() {
        let purpose = format!("the learner on Store {} is down", dead.store);
        return Some(Finding::Change(OperatorRequest::RemovePeer { store: dead.store }, purpose));
    }
    super::most_useful(add_missing(draft, report).into_iter().chain(remove_idle(draft, report)))
}

fn add_missing(draft: &Draft<'_>, report: &RegionReport) -> Option<Finding> {
    let learners = draft.view.members(&report.region, PeerRole::Learner);
    if learners.matched() == learners.wanted() {
        return None;
    }
    let purpose = format!("it has {} of {} learners", learners.matched(), learners.wanted());
    // `misplaced-replicas` moves the learners that are on the wrong Stores, if there is a free one.
    let is_short = learners.places.len() < learners.wanted();
    let request = match (demotable(draft, report), draft.target(report, PeerRole::Learner, None)) {
        (Some(store), _) => Some(OperatorRequest::AddLearner { store }),
        (None, Some(store)) => is_short.then_some(OperatorRequest::AddLearner { store }),
        (None, None) => make_room(draft, report),
    };
    (is_short || request.is_some()).then(|| with_target(draft, report, request, purpose, |it| it))
}

/// If voters are on all Stores that could have the learner, adds one elsewhere so that another can
/// be demoted.
fn make_room(draft: &Draft<'_>, report: &RegionReport) -> Option<OperatorRequest> {
    let voters = draft.view.members(&report.region, PeerRole::Voter);
    if !voters.is_exact() || !report.down.is_empty() || !report.pending.is_empty() {
        return None;
    }
    let misplaced = draft.view.members(&report.region, PeerRole::Learner).spares();
    let mut in_the_way = voters.places.iter().filter(|it| may_demote(draft, report, it.store));
    // The voter that is in the way stays as a learner, so its node remains taken.
    let is_free = |store| {
        let (view, region) = (draft.view, &report.region);
        let beside =
            view.state.stores.get(&store).and_then(|it| view.other_on_node(region, it, None));
        beside.is_none() && (region.peer_on(store).is_none() || misplaced.contains(&store))
    };
    let store = in_the_way.find_map(|place| {
        let vacancy = draft.vacancy(report, PeerRole::Voter, Some(place.store));
        draft.best(report, &vacancy, |store, _| is_free(store.id))
    })?;
    Some(OperatorRequest::AddPeer { store })
}

/// Returns whether the rule allows the voter on `store` to become the missing learner.
fn may_demote(draft: &Draft<'_>, report: &RegionReport, store: StoreId) -> bool {
    let members = |role| draft.view.members(&report.region, role);
    // A misplaced learner will go, so its location does not count against the new one.
    let misplaced = members(PeerRole::Learner).spares().first().copied();
    let vacancy = draft.vacancy(report, PeerRole::Learner, misplaced);
    draft.store(store).is_some_and(|it| it.is_usable && vacancy.crowding(it).is_some())
        && !members(PeerRole::Voter).without(Some(store)).breaks_isolation()
}

/// Returns a surplus voter that could be the missing learner, which saves a snapshot.
fn demotable(draft: &Draft<'_>, report: &RegionReport) -> Option<StoreId> {
    let voters = draft.view.members(&report.region, PeerRole::Voter);
    if voters.matched() < voters.wanted() || !report.down.is_empty() || !report.pending.is_empty() {
        return None;
    }
    let is_allowed = |store: &StoreId| may_demote(draft, report, *store);
    voters.spares().into_iter().filter(is_allowed).min_by_key(|store| *store == report.leader.store)
}

/// A learner that has had no operator for a while is abandoned. While a voter is down the learner may
/// replace it, so it is removed only if its Store is out of space.
fn remove_idle(draft: &Draft<'_>, report: &RegionReport) -> Option<Finding> {
    let (view, region) = (draft.view, &report.region);
    let mut voters = region.peers.iter().filter(|peer| peer.role == PeerRole::Voter);
    let lacks_voter = voters.any(|peer| view.troubles.may_be_down(region.id, peer.id));
    // A preview does not wait for the grace period, but a running operator may still need the learner.
    let is_preview = draft.scheduler.is_none() && !view.operators.is_busy(region.id);
    let is_overdue = |peer: &Peer| {
        let since = view.troubles.idle_since(region.id, peer.id);
        let is_idle = since.is_some_and(|at| view.now.since(at) > view.options.learner_grace)
            && !draft.is_held(region.id);
        (is_idle || is_preview) && !(lacks_voter && view.fits(report, peer.store))
    };
    let overdue = view.spare_learners(region).into_iter().filter(is_overdue);
    let overdue = overdue.filter(|peer| !is_target(draft, report, peer.store));
    let peer = overdue.min_by_key(|peer| !report.pending.contains(&peer.id))?;
    let purpose = format!(
        "rule {} does not need the learner on Store {}",
        view.rule(region).name,
        peer.store
    );
    Some(Finding::Change(OperatorRequest::RemovePeer { store: peer.store }, purpose))
}

/// Returns whether a repair that is waiting for its turn would promote the learner on `store`.
fn is_target(draft: &Draft<'_>, report: &RegionReport, store: StoreId) -> bool {
    let checkers = [Scheduler::MissingReplicas, Scheduler::MisplacedReplicas].into_iter();
    let mut checkers =
        checkers.filter(|it| draft.view.state.switches.get(it) != Some(&Switch::Off));
    checkers.any(|checker| match super::check(checker, draft, report) {
        Some(Finding::Change(OperatorRequest::MovePeer { to, .. }, _)) => to == store,
        Some(Finding::Change(OperatorRequest::AddPeer { store: to }, _)) => to == store,
        _ => false,
    })
}
