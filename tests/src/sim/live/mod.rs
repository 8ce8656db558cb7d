//! Liveness runs, after TigerBeetle's. A minority of the nodes gets faults that never end, and the
//! clients of the others must soon be served as before. The nodes run with the default settings.
//!
//! ```text
//!   normal latency     faults     15 s     every request succeeds,     all is healed, and
//!   is measured        begin               and leaders stay put        safety is checked
//! ├──────────────────┼──────────────────┼────────────────────────────┼─────────────────────┤
//! ```
//! | file | subject |
//! |---|---|
//! | `case` | the cluster and its load |
//! | `kinds` | the faults that a seed chooses |
//! | `ailments` | their effects |
//! | `probes` | the clients that are timed |
mod ailments;
mod case;
mod kinds;
mod probes;

pub use ailments::{Ailment, Delay, Fault, Part, Peers, Ways};
pub use case::{Case, Lead, Load};
pub use kinds::Kind;

use super::checkers::progress::{self, Elections, Sample};
use super::injector::FaultInjector;
use super::net::millis;
use super::world::World;
use futures::future::join_all;
use probes::{Probes, RAW_PUT};
use std::cell::RefCell;
use std::future::pending;
use std::rc::Rc;
use std::time::Duration;
use tokio::time::Instant;
use troupe_actors::runtime::env::Rngs;
use troupe_types::{NodeId, PeerRole, SYSTEM_REGION, StoreId};

/// The guarantee, as worded in verdicts.
pub const PROMISE: &str = "a healthy majority serves at its normal latency";

/// How long normal latency is measured.
const BASELINE_MS: u64 = 6_000;
/// Long enough for idle Regions to fall asleep.
const NAP: Duration = Duration::from_secs(13);
/// A Region may get a leader for the sake of balance, and then a better one. More is flapping.
const SETTLED_ELECTIONS: usize = 2;

/// Inflicts the case's faults, checks progress, and heals them.
pub(super) async fn run(world: &Rc<World>, injector: &FaultInjector, case: &Case) {
    let probes = Probes::new(world);
    prepare(world, case, &probes).await;
    let normal = probes.samples.take();

    let began_ms = world.log.now_ms();
    let settled_ms = began_ms + case.grace_ms;
    let end_ms = settled_ms + u64::try_from(case.judged_for.as_millis()).unwrap();
    for fault in case.faults() {
        injector.record(case.kind.name(), format!("{fault:?}"));
    }
    let healthy: Vec<NodeId> = world.ids().into_iter().filter(|id| case.is_healthy(*id)).collect();
    let elections = RefCell::new(Elections::default());
    let watch = async {
        loop {
            elections.borrow_mut().look(world.log.now_ms(), &world.claims());
            probes.touches_all.set(world.log.now_ms() >= settled_ms);
            tokio::time::sleep(millis(50)).await;
        }
    };
    let faults = async {
        join_all(case.faults().map(|fault| fault.inflict(world))).await;
        pending::<()>().await;
    };
    let load = async {
        probes.pause_ms.set(if case.load == Load::Idle { 8_000 } else { 400 });
        // Where all disks are slow, nothing is promised of latency, but there must be a load.
        let nodes = if healthy.is_empty() { world.ids() } else { healthy.clone() };
        tokio::join!(probes.run(&nodes, end_ms), tokio::time::sleep(millis(end_ms - began_ms)));
    };
    tokio::select! {
        biased;
        () = watch => {}
        () = faults => {}
        () = load => {}
    }

    let (elections, mut samples) = (elections.take(), probes.samples.take());
    // A raw write cannot be sent twice. If it has reached a Store that hangs, it waits for its deadline.
    let is_stuck =
        |it: &Sample| it.kind == RAW_PUT && it.began_ms < settled_ms && it.error.is_some();
    samples.retain(|sample| healthy.contains(&sample.node) && !is_stuck(sample));
    let mut wrong = match case.load {
        // Its disks are slow at random moments, so a short measurement gives no bound.
        Load::Crowded => progress::failures(&samples, began_ms),
        Load::Idle | Load::Busy => {
            let tolerated_ms = case.faults().map(Fault::tolerated_ms).sum();
            progress::check(&normal, &samples, settled_ms, tolerated_ms)
        }
    };
    wrong.extend(match case.kind.has_victims() {
        true => elections.more_than(SETTLED_ELECTIONS, settled_ms),
        false => elections.more_than(0, began_ms),
    });
    // The report of a violation asks PD through any node, which must not be paused.
    case.faults().for_each(|fault| fault.set(world, false));
    assert!(
        wrong.is_empty(),
        "{PROMISE} ({}): the faults began at {began_ms} ms, and progress is due from {settled_ms} \
         ms through nodes {healthy:?}\n{}\nleaders:\n{elections}",
        case.kind,
        wrong.join("\n"),
    );
    injector.heal().await;
}

/// Measures normal latency, and puts the leaders where the case wants them.
async fn prepare(world: &Rc<World>, case: &Case, probes: &Probes) {
    for fault in world.ids().into_iter().filter_map(|node| case.usual_disk(node)) {
        fault.set(world, true);
    }
    place_leaders(world, case).await;
    // A new leader of PD schedules nothing for 20 s, so it must be in its place early.
    // The random part shifts the faults against the heartbeats.
    let warm_up = millis(world.rngs.rng("warm-up").between(15_000, 25_000));
    let is_idle = case.load == Load::Idle;
    let idle =
        if is_idle { millis(BASELINE_MS + case.grace_ms + 10_000) + NAP } else { Duration::ZERO };
    world.quiet_until.set(Instant::now() + warm_up + idle);
    tokio::time::sleep(warm_up).await;
    probes.pause_ms.set(150);
    probes.run(&world.ids(), world.log.now_ms() + BASELINE_MS).await;
    place_leaders(world, case).await;
    if is_idle {
        tokio::time::sleep(NAP).await;
    }
}

async fn place_leaders(world: &World, case: &Case) {
    let first = case.faults().next().filter(|_| case.kind.has_victims());
    let Some(victim) = first.map(|fault| fault.node) else { return };
    for (id, region) in world.shapes() {
        let lead = if id == SYSTEM_REGION { case.pd_leader } else { case.data_leaders };
        let fits = |store: StoreId| match lead {
            Lead::There => store.get() == victim.get(),
            Lead::Elsewhere => store.get() != victim.get(),
            Lead::Anywhere => true,
        };
        let to = region.peers.iter().find(|peer| peer.role == PeerRole::Voter && fits(peer.store));
        let leader = world.leader_of(id).filter(|leader| !fits(leader.store));
        if let (Some(leader), Some(to)) = (leader, to) {
            world.request_leader_transfer(&leader, &region, *to);
        }
    }
    tokio::time::sleep(millis(500)).await;
}
