//! Tells the demo what has changed on this node, for the timeline.
use super::{SUBJECT, demo};
use crate::faults::api::TimelineLane::{Election, Repair, Supervisor};
use crate::faults::api::{Request, TimelineEvent, TimelinePoint};
use crate::faults::timeline::event;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;
use troupe_actors::node::RegionService;
use troupe_actors::replica::store::inbox::LocalStores;
use troupe_actors::replica::store::space::Room;
use troupe_actors::runtime::env::Env;
use troupe_actors::runtime::observe::histogram::Counts;
use troupe_actors::runtime::registry::{ActorId, ActorState};
use troupe_http_api::{HttpParts, ReadyChecks};
use troupe_node::node::Node;
use troupe_types::request::{RegionBody, RegionRequest, RegionTarget};
use troupe_types::{Generation, NodeId, RegionEpoch, RegionId, SYSTEM_REGION, StoreId, Term};

const INTERVAL: Duration = Duration::from_millis(100);
/// How many of a Store's replicas that are awake are looked at.
const MAX_REPLICAS: usize = 64;
/// A wall clock that is further from the cluster's time is worth a mention.
const CLOCK_TOLERANCE_MS: u64 = 1000;

pub(super) static LOST_REPLIES: AtomicU64 = AtomicU64::new(0);

/// The parts of the node that are watched.
pub(super) struct Subject {
    id: NodeId,
    env: Env,
    stores: LocalStores,
    ready: ReadyChecks,
}

impl Subject {
    pub(super) fn new(node: &Node, parts: &HttpParts) -> Self {
        let (id, ready) = (parts.node.id, parts.ready.clone());
        Self { id, env: node.env.clone(), stores: node.stores.clone(), ready }
    }

    fn lacks_space(&self) -> bool {
        self.stores.iter().any(|store| store.space.room() != Room::Enough)
    }

    /// Waits for the Stores' next look at their disks, if they do not yet know whether those are full.
    pub(super) async fn until_disks_are(&self, full: bool) {
        let noticed = async {
            while self.lacks_space() != full {
                tokio::time::sleep(INTERVAL / 5).await;
            }
        };
        let _ = tokio::time::timeout(Duration::from_secs(3), noticed).await;
    }

    /// Releases the replica with the name `actor`. Nothing happens unless it is quarantined.
    pub(super) async fn release(&self, actor: &str) {
        let ids = actor.strip_prefix("store-").and_then(|it| it.split_once("/region-"));
        let Some((Ok(store), Ok(region))) = ids.map(|(a, b)| (a.parse(), b.parse())) else {
            return;
        };
        // The quarantine after the last crash may not be recorded yet.
        tokio::time::sleep(2 * INTERVAL).await;
        let target = RegionTarget { region: RegionId(region), epoch: RegionEpoch::INITIAL };
        let body = RegionBody::Release { force: false };
        let deadline = self.env.now().after(Duration::from_secs(3));
        let _ = self
            .stores
            .serve(RegionRequest { store: StoreId(store), target, body }, deadline)
            .await;
    }

    /// Returns the node's troubles, by the sentence that will announce the end of each.
    fn troubles(&self) -> BTreeMap<String, String> {
        let (id, observer, mut all) = (self.id, &self.env.observer, BTreeMap::new());
        let mut add = |begin: String, end: &str| {
            all.insert(format!("Node {id} {end}"), format!("Node {id} {begin}"));
        };
        match (self.ready)().into_iter().find_map(|(name, check)| Some((name, check.err()?))) {
            Some((name, why)) if name == "regions" || name == "running" => {
                add(format!("is not ready: {why}"), "is ready");
            }
            Some(_) => add("is not ready, because it has just started".to_owned(), "is ready"),
            None => {}
        }
        for sickness in observer.health.sick().values() {
            add(format!("is sick, and gives its leaders away: {sickness}"), "is healthy again");
        }
        for (to, via) in observer.relays.lock().iter() {
            let end = format!("needs no relay to node {to}");
            add(format!("reaches node {to} through node {via}"), &end);
        }
        if self.lacks_space() {
            add("refuses values, because its disk is full".to_owned(), "has disk space again");
        }
        let offset = self.env.clock.cluster().map(|it| it.status().own_offset_ms.unsigned_abs());
        if offset > Some(CLOCK_TOLERANCE_MS) {
            add("ignores its clock, and keeps the cluster's time".to_owned(), "trusts its clock");
        }
        all
    }
}

/// What has been reported.
#[derive(Default)]
struct Seen {
    troubles: BTreeMap<String, String>,
    /// The last term in which this node led each Region.
    led: BTreeMap<RegionId, Term>,
    leaderless: BTreeSet<RegionId>,
    /// The last incarnation of each actor that has crashed, and whether it is still down.
    crashed: BTreeMap<ActorId, (Generation, bool)>,
    latencies: Counts,
    errors: u64,
}

impl Seen {
    fn crashes(&mut self, Subject { id, env, .. }: &Subject, events: &mut Vec<TimelineEvent>) {
        for crash in env.registry.restarts() {
            if self.crashed.get(&crash.actor).is_none_or(|(last, _)| *last < crash.generation) {
                self.crashed.insert(crash.actor, (crash.generation, true));
                let (name, verdict) = (crash.name, crash.verdict);
                let text = format!("{name} on node {id} has crashed; the verdict is: {verdict}");
                events.push(event(Supervisor, true, text));
            }
        }
        for (actor, (crashed, is_down)) in self.crashed.iter_mut().filter(|(_, it)| it.1) {
            let Some(entry) = env.registry.get(*actor) else { continue };
            if entry.generation() > *crashed && entry.state() != ActorState::Starting {
                let text = format!("{} on node {id} runs again", entry.name);
                events.push(event(Supervisor, false, text));
                *is_down = false;
            }
        }
    }

    fn elections(&mut self, Subject { id, stores, .. }: &Subject, events: &mut Vec<TimelineEvent>) {
        let awake = stores.iter().flat_map(|it| it.router.awake_after(RegionId(0), MAX_REPLICAS));
        for replica in awake {
            let (region, Some(state)) = (replica.region, replica.view.delegate()) else { continue };
            let name = || match region {
                SYSTEM_REGION => "the Placement Driver".to_owned(),
                _ => format!("Region {region}"),
            };
            if state.may_serve && self.led.insert(region, state.term) != Some(state.term) {
                let text = format!("Node {id} leads {}, in term {}", name(), state.term);
                events.push(event(Election, false, text));
            }
            if state.leader.is_some() {
                self.leaderless.remove(&region);
            } else if self.leaderless.insert(region) {
                events.push(event(
                    Election,
                    true,
                    format!("Node {id} knows no leader of {}", name()),
                ));
            }
        }
    }

    fn repairs(&mut self, subject: &Subject, events: &mut Vec<TimelineEvent>) {
        let before = std::mem::replace(&mut self.troubles, subject.troubles());
        let begun = self.troubles.iter().filter(|(end, _)| !before.contains_key(*end));
        events.extend(begun.map(|(_, text)| event(Repair, true, text.clone())));
        let ended = before.into_keys().filter(|end| !self.troubles.contains_key(end));
        events.extend(ended.map(|text| event(Repair, false, text)));
    }

    fn requests(&mut self, Subject { env, .. }: &Subject) -> TimelinePoint {
        let latencies = env.observer.reads.counts().plus(&env.observer.writes.counts());
        let new = latencies.since(&self.latencies);
        let errors = env.observer.failures.load(Relaxed) + LOST_REPLIES.load(Relaxed);
        self.latencies = latencies;
        TimelinePoint {
            at_ms: 0,
            requests: new.total(),
            errors: errors - std::mem::replace(&mut self.errors, errors),
            slowest_us: new.percentile_us(100).unwrap_or(0),
        }
    }
}

pub(super) async fn report_forever() {
    let mut seen = Seen::default();
    loop {
        tokio::time::sleep(INTERVAL).await;
        let (Some(subject), mut events) = (SUBJECT.get(), Vec::new()) else { continue };
        seen.crashes(subject, &mut events);
        seen.elections(subject, &mut events);
        seen.repairs(subject, &mut events);
        let point = seen.requests(subject);
        if !events.is_empty() || point != TimelinePoint::default() {
            demo().call::<_, serde_json::Value>(Request::Report(events, point)).await;
        }
    }
}
