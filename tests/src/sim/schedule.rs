//! Changes PD's rules and weights at random, and checks that its schedulers come to rest.
use super::clients::KEYS;
use super::log::Place;
use super::net::millis;
use super::plan::one_of;
use super::world::World;
use std::collections::BTreeSet;
use std::time::Duration;
use tokio::time::Instant;
use troupe_actors::runtime::env::{Rng, Rngs};
use troupe_types::pd::rules::{PlacementRule, ReplicaSet, RuleName};
use troupe_types::pd::schedule::{
    OperatorFilter, OperatorRecord, Origin, ScheduleReply, ScheduleRequest, Scheduler,
};
use troupe_types::pd::{OperatorRequest, OperatorState, PdReply};
use troupe_types::{KeyRange, PeerRole, StoreId};

/// The schedulers are at rest after this long without an operator: several cooldowns and rounds.
const QUIET: Duration = Duration::from_secs(10);
/// The only Store whose weights change, so that the others can always take its leaders.
const TUNED: StoreId = StoreId(2);

fn name() -> RuleName {
    "sim/rule".parse().unwrap()
}

fn tune(region_weight: u32, leader_weight: u32) -> ScheduleRequest {
    let (region_weight, leader_weight) = (Some(region_weight), Some(leader_weight));
    ScheduleRequest::TuneStore { store: TUNED, region_weight, leader_weight, snapshots: None }
}

/// Returns a rule with at least the usual number of voters, which the faults rely on.
fn rule(world: &World, rng: &mut dyn Rng) -> PlacementRule {
    let set = |role, count| ReplicaSet { role, count, constraints: Vec::new() };
    let key = World::key(u32::try_from(rng.between(0, KEYS.into())).unwrap());
    let ranges = [
        KeyRange::raw_space(),
        KeyRange::txn_space(),
        KeyRange::new(key, KeyRange::raw_space().end),
    ];
    let voters = set(PeerRole::Voter, world.plan.replicas + one_of(rng, &[0, 0, 2]));
    let learners = one_of(rng, &[None, None, Some(1)]).map(|count| set(PeerRole::Learner, count));
    PlacementRule {
        name: name(),
        range: ranges[one_of(rng, &[0, 1, 2])].clone(),
        priority: 0,
        replicas: [voters].into_iter().chain(learners).collect(),
        isolation: None,
        leaders: one_of(rng, &[None, Some("zone=z1"), Some("zone!=z1")])
            .map(|it| it.parse().unwrap())
            .into_iter()
            .collect(),
    }
}

/// Sends PD a random request every few seconds, if the plan balances. Never returns.
pub(super) async fn meddle(world: &World) {
    let mut rng = world.rngs.rng("rules and weights");
    loop {
        tokio::time::sleep(millis(rng.between(1_000, 12_000))).await;
        let request = match rng.between(0, 5) {
            _ if !world.plan.balances => continue,
            0 | 1 => ScheduleRequest::SetRule(rule(world, &mut *rng)),
            2 => ScheduleRequest::RemoveRule(name()),
            3 => ScheduleRequest::Scatter(KeyRange::raw_space()),
            _ => tune(one_of(&mut *rng, &[10, 100, 300]), one_of(&mut *rng, &[0, 100, 300])),
        };
        world.log.note(Place::World, format_args!("PD is asked: {request:?}"));
        world.ask_pd(one_of(&mut *rng, &world.ids()), request.into()).await;
    }
}

async fn ask(world: &World, request: ScheduleRequest) -> Option<ScheduleReply> {
    for node in world.up() {
        if let Some(PdReply::Schedule(reply)) = world.ask_pd(node, request.clone().into()).await {
            return Some(reply);
        }
    }
    None
}

/// Removes the rule, because the final checks expect only voters. The weights stay.
pub(super) async fn restore(world: &World) {
    let is_done = || async {
        !world.plan.balances || ask(world, ScheduleRequest::RemoveRule(name())).await.is_some()
    };
    world.until("PD to remove the rule", Duration::from_secs(60), is_done).await;
}

fn is_balancing(record: &&OperatorRecord) -> bool {
    record.operator.state == OperatorState::Succeeded
        && matches!(record.origin, Origin::Scheduler(it) if it.is_balancer())
}

/// Waits until PD starts no more operators, with no faults or load left. Checks that in the meantime
/// balancing moves no replica back without a reason. Returns the number of moves for balance during the whole run.
pub(super) async fn check_rest(world: &World, limit: Duration) -> usize {
    if !world.plan.balances {
        return 0;
    }
    let request =
        ScheduleRequest::Operators(OperatorFilter { limit: 1000, ..OperatorFilter::default() });
    let (start, mut quiet_since) = (Instant::now(), Instant::now());
    let (mut first, mut newest, mut records) = (None, 0, Vec::new());
    while quiet_since.elapsed() < QUIET {
        assert!(
            start.elapsed() < limit,
            "the schedulers come to rest: {:#?}",
            &records[..records.len().min(8)]
        );
        tokio::time::sleep(Duration::from_secs(1)).await;
        if let Some(ScheduleReply::Operators(latest)) = ask(world, request.clone()).await {
            records = latest;
        }
        let id = records.first().map_or(0, |record| record.operator.id);
        first.get_or_insert(id);
        if std::mem::replace(&mut newest, id) != id {
            quiet_since = Instant::now();
        }
    }
    let mut left = BTreeSet::new();
    for OperatorRecord { operator, origin, .. } in
        records.iter().rev().filter(|it| Some(it.operator.id) > first)
    {
        if !matches!(
            origin,
            Origin::Scheduler(Scheduler::BalanceRegions | Scheduler::BalanceLeaders)
        ) {
            // After a merge, a repair or a change in load, another placement may be the best.
            left.clear();
        } else if let (OperatorRequest::MovePeer { from, to }, OperatorState::Succeeded) =
            (&operator.request, operator.state)
        {
            let (from, to) = (*from, *to);
            assert!(
                !left.contains(&(operator.region, to)),
                "no Region moves back and forth: {operator:?}"
            );
            left.insert((operator.region, from));
        }
    }
    records.iter().filter(is_balancing).count()
}
