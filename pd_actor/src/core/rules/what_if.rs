//! Shows which Regions break a set of rules, by running the checkers on copies of their routes.
use super::Rules;
use crate::core::geo::home_rules;
use crate::core::operators::as_report;
use crate::core::schedule::{Draft, Finding, first_finding};
use crate::core::serving::{Serving, refuse};
use crate::core::view::View;
use troupe_types::pd::rules::{PlacementRule, RuleName};
use troupe_types::pd::schedule::{Misfit, RuleCheck, Scheduler};
use troupe_types::pd::{OperatorRequest, PdError, RegionReport};
use troupe_types::{Code, Key, KeyRange, Moment, Peer, PeerId, PeerRole};

/// A page ends after this many Regions, or as soon as this many break their rule.
const MAX_EXAMINED: u64 = 4096;
const MAX_MISFITS: usize = 64;
/// Enough changes to replace the largest number of voters and learners.
const MAX_CHANGES: usize = 32;

impl Serving {
    pub(in crate::core) fn check_rules(
        &self,
        range: &KeyRange,
        set: Option<&PlacementRule>,
        remove: Option<&RuleName>,
        now: Moment,
    ) -> Result<RuleCheck, PdError> {
        set.map(|rule| self.check_rule(rule, remove)).transpose()?;
        if let Some(name) = remove.filter(|name| !self.state.placement.contains_key(name)) {
            super::check_name(name)?;
            return refuse(Code::BadParameter, format!("there is no rule {name}"));
        }
        // An answer for some Regions would pass for one for all.
        if self.is_gathering(now) {
            // `PdError::Unavailable` would make the caller look for another leader.
            let detail =
                "not all Regions have reported to the new leader of the Placement Driver yet";
            return refuse(Code::PdUnavailable, detail);
        }
        let is_kept = |rule: &&PlacementRule| {
            Some(&rule.name) != remove && set.is_none_or(|new| new.name != rule.name)
        };
        let proposed = (set.is_some() || remove.is_some()).then(|| {
            let kept = self.state.placement.values().filter(is_kept);
            Rules::new(self.state.cluster.as_ref(), kept.chain(set).chain(&home_rules(&self.state)))
        });
        let view = View { rules: proposed.as_ref().unwrap_or(&self.rules), ..self.view(now) };
        let (mut draft, mut check) = (Draft::hypothetical(view), RuleCheck::default());
        for route in self.routes.within(range) {
            if check.examined == MAX_EXAMINED
                || check.misfits.len() >= MAX_MISFITS
                || draft.is_spent()
            {
                check.rest =
                    Some(KeyRange::new(route.region.range.start.clone(), range.end.clone()));
                break;
            }
            check.examined += 1;
            check
                .misfits
                .extend(as_report(route).map_or_else(Vec::new, |it| misfits(&mut draft, &it)));
        }
        Ok(check)
    }
}

/// Returns an entry for each part of the Region that has a rule of its own and needs a change.
fn misfits(draft: &mut Draft<'_>, report: &RegionReport) -> Vec<Misfit> {
    let (view, whole) = (draft.view, &report.region.range);
    let cuts: Vec<&Key> = view.rules.boundaries_in(whole).take(MAX_MISFITS).collect();
    let starts = std::iter::once(&whole.start).chain(cuts.iter().copied());
    let ranges = starts.zip(cuts.iter().copied().chain([&whole.end]));
    let split = match first_finding(draft, report, &[Scheduler::RuleBoundaries]) {
        Some(Finding::Change(request, purpose)) => Some((request, purpose)),
        Some(Finding::Obstacle(_)) | None => None,
    };
    let mut changes: Vec<_> = split.into_iter().collect();
    let mut found = Vec::new();
    for (start, end) in ranges {
        let mut part = report.clone();
        part.region.range = KeyRange::new(start.clone(), end.clone());
        part.approximate_bytes /= cuts.len() as u64 + 1;
        if !changes.is_empty() || view.breaks_rule(&part.region, part.leader.store) {
            found.push(repair(draft, part, std::mem::take(&mut changes)));
        }
    }
    found
}

fn repair(
    draft: &mut Draft<'_>,
    mut report: RegionReport,
    changes: Vec<(OperatorRequest, String)>,
) -> Misfit {
    let (view, region) = (draft.view, report.region.id);
    let rule = view.rule(&report.region).name.clone();
    let mut misfit = Misfit { region, rule, changes, copied_bytes: 0, obstacle: None };
    while view.breaks_rule(&report.region, report.leader.store) {
        match first_finding(draft, &report, &Scheduler::ALL) {
            Some(Finding::Change(request, purpose)) if misfit.changes.len() < MAX_CHANGES => {
                draft.assume(&report, &request);
                misfit.copied_bytes +=
                    u64::from(apply(&mut report, &request)) * report.approximate_bytes;
                misfit.changes.push((request, purpose));
            }
            Some(Finding::Obstacle(why)) => return Misfit { obstacle: Some(why), ..misfit },
            Some(Finding::Change(..)) | None => {
                let why = "it is being changed, or too few of its voters are up".to_owned();
                return Misfit { obstacle: Some(why), ..misfit };
            }
        }
    }
    misfit
}

/// Changes `report` as `request` would. Returns whether that copies the Region.
fn apply(report: &mut RegionReport, request: &OperatorRequest) -> bool {
    let region = &mut report.region;
    let (gone, new) = match *request {
        OperatorRequest::AddPeer { store } => (None, Some((store, PeerRole::Voter))),
        OperatorRequest::AddLearner { store } => (None, Some((store, PeerRole::Learner))),
        OperatorRequest::RemovePeer { store } => (Some(store), None),
        OperatorRequest::MovePeer { from, to } => {
            (Some(from), region.peer_on(from).map(|it| (to, it.role)))
        }
        OperatorRequest::TransferLeader { store } => {
            report.leader = region.peer_on(store).unwrap_or(report.leader);
            (None, None)
        }
        OperatorRequest::Split { .. }
        | OperatorRequest::Merge { .. }
        | OperatorRequest::FinishJoint => (None, None),
    };
    let id = region.peers.iter().map(|peer| peer.id).max().unwrap_or(PeerId(0)).next();
    region.peers.retain(|peer| Some(peer.store) != gone);
    let is_copied = new.is_some_and(|(store, _)| region.peer_on(store).is_none());
    if let Some((store, role)) = new {
        region.peers.retain(|peer| peer.store != store);
        region.peers.push(Peer { id, store, role });
    }
    for list in [&mut report.down, &mut report.pending, &mut report.without_room] {
        list.retain(|peer| region.peer(*peer).is_some());
    }
    let mut voters = region.peers.iter().copied().filter(|peer| peer.role == PeerRole::Voter);
    if !voters.clone().any(|voter| voter.id == report.leader.id) {
        report.leader = voters.next().unwrap_or(report.leader);
    }
    is_copied
}
