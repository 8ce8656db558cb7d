//! What a run checks once its faults are healed.
use super::checkers::linear;
use super::checkers::order::{Claim, timestamps};
use super::checkers::state::{differences, have_converged, have_reached};
use super::clients::{Clients, KEYS};
use super::injector::FaultInjector;
use super::net::millis;
use super::world::World;
use crate::workload::{Op, Outcome};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;
use tokio::time::Instant;
use troupe_types::request::Consistency;
use troupe_types::{NodeId, RegionId};

/// Virtual time allowed for the cluster to recover after the last fault.
const LIVENESS: Duration = Duration::from_secs(30);
/// Virtual time allowed for all replicas to catch up under load. Several may need snapshots in
/// turn, and PD waits before replacing a lost replica.
const CATCHING_UP: Duration = Duration::from_secs(180);
/// Virtual time allowed for placement to converge. Each operator step takes up to two reports to
/// PD, and PD waits a minute before rolling back abandoned steps.
pub(super) const PLACEMENT: Duration = Duration::from_secs(300);

/// Checks that every key can be written and read through every node soon after the last fault.
/// Waits for stale leaders to step down first, because writes that they accept may be lost.
pub(super) async fn check_liveness(
    world: &Rc<World>,
    injector: &FaultInjector,
    clients: &Rc<Clients>,
) {
    check_leaders(world).await;
    check_catching_up(world, injector).await;
    let mut value = 900_000_000;
    for node in world.ids() {
        for key in 0..KEYS {
            value += 1;
            let steps = [Op::Put(value), Op::Get];
            for op in steps {
                until_answered(world, clients, (node, key), op).await;
            }
        }
    }
}

/// Checks that every replica catches up with its leader while clients keep writing.
async fn check_catching_up(world: &World, injector: &FaultInjector) {
    let (start, mut limit) = (Instant::now(), CATCHING_UP);
    let manual = injector.ledger().added_on_ailing_node.clone();
    let mut since: BTreeMap<_, Instant> = BTreeMap::new();
    loop {
        let behind = world.left_behind();
        if let Some(behind) = &behind {
            let first_seen =
                |it: &(_, _)| (*it, since.get(it).copied().unwrap_or_else(Instant::now));
            since = behind.iter().map(first_seen).collect();
            // While Regions keep splitting, moving and merging, some new replica may always be empty.
            let only_new = world.plan.balances && since.values().all(|at| at.elapsed() < LIVENESS);
            if behind.is_empty() || (only_new && start.elapsed() >= limit) {
                return;
            }
        }
        // PD does not cancel a manual operator whose new replica is dead, but lets it time out.
        if behind.as_ref().is_some_and(|all| all.iter().all(|replica| manual.contains(replica))) {
            limit = CATCHING_UP + world.plan.pd().operator_timeout;
        }
        assert!(
            start.elapsed() < limit,
            "replicas catch up under write load: after {limit:?}, these still need entries \
             that their leaders have truncated: {behind:?}"
        );
        tokio::time::sleep(millis(100)).await;
    }
}

/// Checks that there is a moment at which each Region has one leader, and that leader has a lease.
async fn check_leaders(world: &World) {
    let start = Instant::now();
    loop {
        let regions = without_sole_leaseholder(world);
        if regions.is_empty() {
            return;
        }
        assert!(
            start.elapsed() < LIVENESS,
            "each Region has one leader with a lease: after {LIVENESS:?}, these do not: {regions:?}"
        );
        tokio::time::sleep(millis(20)).await;
    }
}

/// Ignores merged Regions. A Store that missed the merge keeps its replica, without a leader, until
/// the target's snapshot arrives. `check_replicas` checks that it is gone in the end.
fn without_sole_leaseholder(world: &World) -> BTreeMap<RegionId, Vec<Claim>> {
    let mut regions: BTreeMap<RegionId, Vec<Claim>> = BTreeMap::new();
    for claim in world.claims() {
        regions.entry(claim.region).or_default().push(claim);
    }
    regions.retain(|region, claims| {
        let mut leaders = claims.iter().filter(|claim| claim.leads);
        let is_led = leaders.next().is_some_and(|only| only.has_lease) && leaders.next().is_none();
        !is_led && !world.rows.watch().is_sealed(*region)
    });
    regions
}

async fn until_answered(world: &World, clients: &Clients, (node, key): (NodeId, u32), op: Op) {
    let ask = || async {
        let consistency = Consistency::Linearizable;
        let outcome = clients.ask(1_000, node, (key, op), consistency, LIVENESS / 3).await;
        // An unknown write cannot be retried, because written values must be unique.
        assert!(outcome != Outcome::Unknown, "reply lost after all faults were healed");
        outcome != Outcome::Failed
    };
    let what = format!("{op:?} of key {key} through node {node}");
    world.until(&what, LIVENESS, ask).await;
}

pub(super) fn check_claims(world: &World, clients: &Clients) {
    let wrong = |node| world.with_node(node, |node| node.disk.wrong());
    let wrong: Vec<String> = world.ids().into_iter().flat_map(wrong).collect();
    assert_eq!(wrong, Vec::<String>::new(), "no node writes after a failed sync");
    assert_eq!(timestamps(&clients.given()), None, "timestamps grow");
    match linear::check(&clients.records()) {
        None => {}
        Some((key, linear::Verdict::Violation(why))) => {
            panic!("key {key} is not linearizable: {why}")
        }
        Some((key, verdict)) => panic!("key {key}: {verdict:?}"),
    }
    let (answered, failed, unknown) = clients.counts_without_crowd();
    assert!(answered * 2 > failed + unknown, "too few operations succeeded for a meaningful run");
}

pub(super) async fn check_replicas(world: &World) {
    let start = Instant::now();
    loop {
        let unsettled = world.unsettled();
        if unsettled.is_empty() {
            break;
        }
        assert!(start.elapsed() < PLACEMENT, "the cluster settles: {unsettled:#?}");
        tokio::time::sleep(millis(200)).await;
    }
    // With the default timers, the leases' Region is written more often than its followers get a heartbeat.
    // They are then always one entry behind.
    let before = world.plan.live.map(|_| world.replicas());
    let is_level = || {
        let now = world.replicas();
        std::future::ready(
            before.as_ref().map_or_else(|| have_converged(&now), |it| have_reached(&now, it)),
        )
    };
    world.until("all replicas to catch up", LIVENESS, is_level).await;
    assert_eq!(differences(&world.replicas()), Vec::<String>::new(), "replicas are equal");
}
