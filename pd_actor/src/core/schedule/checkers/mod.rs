//! Checkers: each looks at one Region at a time for one kind of defect. They see only the Regions that
//! `View::is_suspect` accepts, or `View::may_merge` for merges.
//!
//! A Region has at most one operator. If several checkers find something, the most urgent goes
//! first, and the others see the Region again when its operator has ended.
mod learners;
pub(super) mod merge;
mod misplaced;
mod missing;
mod surplus;

use super::Draft;
use crate::core::operators::as_report;
use crate::core::plan::{check_settled, next_leader};
use troupe_types::pd::schedule::Scheduler;
use troupe_types::pd::{OperatorRequest, RegionReport};
use troupe_types::range_change::SplitCause;
use troupe_types::{Key, RegionId};

/// A leader leaves a joint configuration by itself within a round trip. PD waits this many ticks.
const JOINT_TICKS: u32 = 20;
/// The most rule boundaries that one split creates. Their keys may be long.
const MAX_BOUNDARIES: usize = 16;

/// What a checker has found in a Region.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Finding {
    /// A change and its purpose.
    Change(OperatorRequest, String),
    /// Something is wrong, and this is why nothing can be done now.
    Obstacle(String),
}

/// Runs the draft's checker on `regions`.
pub(super) fn plan(draft: &mut Draft<'_>, regions: &[RegionId]) {
    let Some(checker) = draft.scheduler else { return };
    for (at, &region) in regions.iter().enumerate() {
        if draft.is_spent() {
            return draft.pass_on(&regions[at..]);
        }
        let route = draft.view.routes.get(region).filter(|_| draft.is_free(region));
        let Some(report) = route.and_then(as_report) else { continue };
        match check(checker, draft, &report) {
            Some(Finding::Change(request, purpose)) => _ = draft.propose(&report, request, purpose),
            Some(Finding::Obstacle(why)) => draft.explain(|| format!("Region {region}: {why}")),
            None => {}
        }
    }
}

/// Returns the first change that any of `checkers` wants, or else their first obstacle.
pub fn first_finding(
    draft: &Draft<'_>,
    report: &RegionReport,
    checkers: &[Scheduler],
) -> Option<Finding> {
    most_useful(checkers.iter().filter_map(|checker| check(*checker, draft, report)))
}

/// Returns the first change among `findings`, or else the first obstacle.
fn most_useful(findings: impl Iterator<Item = Finding>) -> Option<Finding> {
    let mut obstacle = None;
    for finding in findings {
        match finding {
            Finding::Change(..) => return Some(finding),
            Finding::Obstacle(_) => obstacle = obstacle.or(Some(finding)),
        }
    }
    obstacle
}

fn check(checker: Scheduler, draft: &Draft<'_>, report: &RegionReport) -> Option<Finding> {
    // A leader that reports itself as down cannot apply an entry. Nor can the other replicas, or one
    // of them would lead. A new replica would fail on the same entry.
    if report.down.contains(&report.leader.id) || draft.view.lacks_majority(report) {
        let why = "it cannot commit a change, because too few of its voters are healthy";
        return (checker == Scheduler::MissingReplicas).then(|| Finding::Obstacle(why.to_owned()));
    }
    match checker {
        Scheduler::JointChanges => joint_change(draft, report),
        _ if check_settled(&report.region).is_err() => None,
        Scheduler::MissingReplicas => missing::check(draft, report),
        Scheduler::MisplacedReplicas => misplaced::check(draft, report),
        Scheduler::RuleBoundaries => rule_boundaries(draft, report),
        _ if draft.view.spans_rules(&report.region) => None,
        Scheduler::Learners => learners::check(draft, report),
        Scheduler::SurplusReplicas => surplus::check(draft, report),
        Scheduler::LeaderPreference => leader_preference(draft, report),
        Scheduler::EvictLeaders
        | Scheduler::ScatterRange
        | Scheduler::GroupLeaders
        | Scheduler::HotReads
        | Scheduler::HotWrites
        | Scheduler::MergeRegions
        | Scheduler::BalanceRegions
        | Scheduler::BalanceLeaders => None,
    }
}

/// Turns the best Store for a new replica into a finding. After new replicas have died, the Region
/// itself may be the cause, so the next attempt waits.
fn with_target<S>(
    draft: &Draft<'_>,
    report: &RegionReport,
    target: Option<S>,
    purpose: String,
    request: impl FnOnce(S) -> OperatorRequest,
) -> Finding {
    let view = draft.view;
    if view.troubles.is_backing_off(report.region.id, view.options.silent_after, view.now) {
        return Finding::Obstacle(format!(
            "{purpose}, but its last new replica failed; waiting before the next"
        ));
    }
    match target {
        Some(target) => Finding::Change(request(target), purpose),
        None => {
            let rule = &view.rule(&report.region).name;
            Finding::Obstacle(format!(
                "{purpose}, but no other live node with free space meets rule {rule}"
            ))
        }
    }
}

fn joint_change(draft: &Draft<'_>, report: &RegionReport) -> Option<Finding> {
    let view = draft.view;
    let since = view.troubles.joint_since(report.region.id)?;
    let purpose = "its leader has not finished a membership change".to_owned();
    (view.now.since(since) > view.options.tick * JOINT_TICKS)
        .then_some(Finding::Change(OperatorRequest::FinishJoint, purpose))
}

fn rule_boundaries(draft: &Draft<'_>, report: &RegionReport) -> Option<Finding> {
    let inside = draft.view.rules.boundaries_in(&report.region.range);
    let keys: Vec<Key> = inside.take(MAX_BOUNDARIES).cloned().collect();
    let purpose =
        format!("rule {} applies to only a part of it", draft.view.rules.at(keys.first()?).name);
    Some(Finding::Change(OperatorRequest::Split { keys, cause: SplitCause::Rule }, purpose))
}

fn leader_preference(draft: &Draft<'_>, report: &RegionReport) -> Option<Finding> {
    let (view, region) = (draft.view, &report.region);
    if view.is_first_choice(region, report.leader.store) || draft.is_held(region.id) {
        return None;
    }
    let rule = view.rule(region);
    let wanted: Vec<String> = rule.leaders.iter().map(ToString::to_string).collect();
    let purpose = match view.nearer_leader(region, report.leader.store) {
        Some((own, best))
            if view.is_preferred(region, report.leader.store)
                || !view.can_meet_preference(region) =>
        {
            format!("its leader's place costs {own} ms, and another {best} ms")
        }
        _ => format!("rule {} prefers leaders on {}", rule.name, wanted.join(",")),
    };
    let leader_cost = |store| draft.leader_cost(report, store);
    let next =
        next_leader(report, report.leader, &leader_cost).map(|peer| peer.store).filter(|store| {
            let cost = leader_cost(*store);
            let is_steady = draft.store(*store).is_some_and(|store| store.is_steady);
            is_steady
                && !(cost.is_shunned || cost.is_full || cost.lacks_room || cost.is_second_choice)
        });
    Some(match next {
        Some(store) => Finding::Change(OperatorRequest::TransferLeader { store }, purpose),
        None => Finding::Obstacle(format!("{purpose}, but no healthy voter matches")),
    })
}
