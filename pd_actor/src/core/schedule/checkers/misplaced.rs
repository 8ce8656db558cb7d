//! `misplaced-replicas`: moves replicas off leaving Stores, to Stores that their rule allows, and
//! further apart, in that order.
use super::{Finding, with_target};
use crate::core::rules::fit::Members;
use crate::core::schedule::{Candidate, Draft};
use crate::core::view::ROLES;
use troupe_types::pd::{OperatorRequest, RegionReport};
use troupe_types::{Peer, PeerRole, SYSTEM_REGION};

pub(super) fn check(draft: &Draft<'_>, report: &RegionReport) -> Option<Finding> {
    let (view, region) = (draft.view, &report.region);
    let members = ROLES.map(|role| view.members(region, role));
    let mut leaving: Vec<Peer> =
        region.peers.iter().copied().filter(|peer| view.is_leaving(peer.store)).collect();
    // The leader goes first, unless it is PD's: that would end this operator along with PD's term.
    leaving.sort_by_key(|peer| (peer.id == report.leader.id) == (region.id == SYSTEM_REGION));
    let leaving = leaving.into_iter().map(|peer| drain(draft, report, peer));
    if view.spans_rules(region) {
        return super::most_useful(leaving);
    }
    let unmatched = members.iter().filter_map(|members| meet_constraints(draft, report, members));
    // A spare learner may be left from an interrupted move, which can go on from there. A missing
    // one is added first, unless the voters are in danger.
    let [voters, learners] = &members;
    let is_whole = voters.is_exact()
        && (learners.matched() == learners.wanted() || voters.breaks_isolation())
        && report.down.is_empty()
        && report.pending.is_empty();
    let crowded =
        members.iter().filter(|it| is_whole && it.is_exact() && !draft.is_held(region.id));
    let crowded = crowded.filter_map(|members| spread(draft, report, members));
    super::most_useful(leaving.chain(unmatched).chain(crowded))
}

fn drain(draft: &Draft<'_>, report: &RegionReport, peer: Peer) -> Finding {
    let (from, purpose) = (peer.store, format!("Store {} is being drained", peer.store));
    let (view, region) = (draft.view, &report.region);
    let remove = |purpose| Finding::Change(OperatorRequest::RemovePeer { store: from }, purpose);
    let has_failed = |other: &Peer| {
        other.store != from && (view.has_failed(report, other.store) || view.is_silent(other.store))
    };
    if view.spare_learners(region).contains(&peer)
        || (view.is_surplus(region, from) && !region.peers.iter().any(has_failed))
    {
        return remove(purpose);
    }
    let to = draft.replacement(report, peer);
    // A learner with nowhere to go must not hold up the drain. `learners` may yet make room for it.
    let is_final = !draft.stores().any(|store| store.is_warming_up);
    if peer.role == PeerRole::Learner && to.is_none() && is_final {
        return remove(purpose);
    }
    with_target(draft, report, to, purpose, |to| OperatorRequest::MovePeer { from, to })
}

/// Moves a replica that counts towards no set to a Store where it does.
fn meet_constraints(
    draft: &Draft<'_>,
    report: &RegionReport,
    members: &Members<'_>,
) -> Option<Finding> {
    // Missing replicas are added first.
    if members.places.len() < members.wanted() || members.matched() == members.wanted() {
        return None;
    }
    let mut spares = members.spares();
    spares.sort_by_key(|it| (!draft.view.has_failed(report, *it), *it == report.leader.store));
    let route = spares
        .iter()
        .find_map(|from| Some((*from, draft.target(report, members.role, Some(*from))?)));
    let from = route.map(|(from, _)| from).or(spares.first().copied())?;
    let purpose = format!("the replica on Store {from} does not meet rule {}", members.rule.name);
    Some(with_target(draft, report, route, purpose, |(from, to)| OperatorRequest::MovePeer {
        from,
        to,
    }))
}

/// Moves a replica to a Store that is less likely to fail together with the others.
fn spread(draft: &Draft<'_>, report: &RegionReport, members: &Members<'_>) -> Option<Finding> {
    let is_breach = members.breaks_isolation();
    if !is_breach && draft.view.is_spread(members) {
        return None;
    }
    let mut stores: Vec<_> = members.places.iter().map(|place| place.store).collect();
    stores.sort_by_key(|store| *store == report.leader.store);
    let spares = draft.view.spare_learners(&report.region);
    // The voters' isolation is worth any learner.
    let may_replace = |peer: Peer| is_breach || spares.contains(&peer);
    let bytes = draft.view.routes.figures(report.region.id).replica().bytes;
    let route = stores.into_iter().find_map(|from| {
        let vacancy = draft.vacancy(report, members.role, Some(from));
        let now = vacancy.crowding_now(draft);
        let is_better = |store: &Candidate<'_>, crowding| {
            crowding < now
                && store.is_steady
                && report.region.peer_on(store.id).is_none_or(may_replace)
                && (is_breach || !store.is_low_on_space(bytes))
                && (is_breach || draft.keeps_preferred(report, from, store.id))
        };
        Some((from, draft.best(report, &vacancy, is_better)?))
    });
    let purpose = match &members.rule.isolation {
        Some(level) if is_breach => format!("two of its replicas share a {level}"),
        _ => route.map(|_| "its replicas can be further apart".to_owned())?,
    };
    Some(with_target(draft, report, route, purpose, |(from, to)| OperatorRequest::MovePeer {
        from,
        to,
    }))
}
