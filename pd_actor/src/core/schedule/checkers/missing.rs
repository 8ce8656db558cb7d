//! `missing-replicas`: replaces voters that stay down, and adds voters to Regions with too few.
//!
//! A voter without disk space for the snapshot it needs also counts as down.
use super::{Finding, with_target};
use crate::core::plan::healthy;
use crate::core::rules::SAFE_VOTERS;
use crate::core::schedule::Draft;
use troupe_config::units::duration::to_text;
use troupe_types::pd::{OperatorRequest, RegionReport};
use troupe_types::{Peer, PeerRole};

pub(super) fn check(draft: &Draft<'_>, report: &RegionReport) -> Option<Finding> {
    let view = draft.view;
    let voters = view.members(&report.region, PeerRole::Voter);
    let replacements = view.overdue(report, PeerRole::Voter).map(|peer| {
        let purpose = format!("the replica on Store {} is down", peer.store);
        if view.is_surplus(&report.region, peer.store) {
            return Finding::Change(OperatorRequest::RemovePeer { store: peer.store }, purpose);
        }
        let to = draft.replacement(report, peer);
        let to = to.or_else(|| can_rebuild_in_place(draft, report, peer).then_some(peer.store));
        with_target(draft, report, to, purpose, |to| OperatorRequest::MovePeer {
            from: peer.store,
            to,
        })
    });
    let addition = (voters.places.len() < voters.wanted()).then(|| {
        let purpose = format!("it has {} of {} voters", voters.places.len(), voters.wanted());
        // A mistyped rule must not keep a Region from surviving a failure.
        let store = draft.target(report, PeerRole::Voter, None);
        let store = store
            .or_else(|| (voters.places.len() < SAFE_VOTERS).then(|| draft.fallback(report))?);
        with_target(draft, report, store, purpose, |store| OperatorRequest::AddPeer { store })
    });
    super::most_useful(replacements.chain(addition)).or_else(|| {
        let down = report.region.peers.iter().find(|peer| report.down.contains(&peer.id))?;
        let after = to_text(view.options.schedule.replace_down_after);
        Some(Finding::Obstacle(format!(
            "the replica on Store {} is down, and will be replaced once it has been down for {after}",
            down.store
        )))
    })
}

/// Returns whether `peer`, which is down, can be rebuilt on its own Store. It is removed first, so
/// the new replica must be certain to fit and the Region must cope without it meanwhile.
fn can_rebuild_in_place(draft: &Draft<'_>, report: &RegionReport, peer: Peer) -> bool {
    let (view, store, bytes) = (draft.view, peer.store, report.approximate_bytes);
    let Some(candidate) = draft.store(store).filter(|it| it.is_usable) else { return false };
    // A Store that has just returned may hold a good replica, which its leader has not heard from yet.
    let known_from =
        view.store_reports.get(store).map(|it| it.returned.after(view.options.warm_up));
    if view.routes.reported(report.region.id) < known_from || has_successor(draft, report, peer) {
        return false;
    }
    // Rebuilding does not help a replica that is cut off from its leader, or whose parent has not
    // applied the split. A Store lists halted and leaderless replicas together, and counts the halted ones.
    let halted = view.store_reports.stats(store).map_or(0, |stats| stats.halted);
    let listed =
        view.orphans.get(&store).filter(|all| all.contains_key(&(report.region.id, peer.id)));
    let may_be_halted = halted > 0 && listed.is_some();
    let is_halted = listed.is_some_and(|all| all.len() as u64 <= halted);
    if !may_be_halted && !report.without_room.contains(&peer.id) {
        return false;
    }
    if !report.pending.contains(&peer.id) {
        // The replica is halted. Its replacement needs no more space than it frees.
        return candidate.has_room(0);
    }
    // If a copy already fits, the disk lacks space for writes, which a rebuild does not fix.
    // If the replica was rebuilt here recently, the disk has simply filled up again.
    if report.without_room.contains(&peer.id)
        && (candidate.has_room(bytes)
            || view.troubles.failures(report.region.id, view.now).contains_key(&store))
    {
        return false;
    }
    let behind = &view.troubles.behind;
    // Files shared with other Regions are not freed immediately.
    let freed = behind.held(report.region.id, peer.id) / 2;
    let voters = report.region.peers.iter().filter(|peer| peer.role == PeerRole::Voter).count();
    healthy(report).count() + 1 == voters
        && healthy(report).any(|other| view.store_reports.has_room(other.store, bytes))
        && candidate.has_room(bytes.saturating_sub(freed))
        // Other lagging replicas on the Store compete for the space as soon as it is freed.
        && candidate.has_room(behind.lacking(store))
        // An arriving replica may be waiting for the keys that a halted one holds.
        && (candidate.tally.arriving == 0
            || (is_halted && candidate.has_room(bytes + behind.lacking(store))))
}

/// A rebuild temporarily costs a voter, so it is avoided while a learner could take over.
fn has_successor(draft: &Draft<'_>, report: &RegionReport, peer: Peer) -> bool {
    let vacancy = draft.vacancy(report, PeerRole::Voter, Some(peer.store));
    report.region.peers.iter().any(|other| {
        other.role == PeerRole::Learner
            && draft.view.fits(report, other.store)
            && draft.store(other.store).is_some_and(|store| vacancy.crowding(store).is_some())
    })
}
