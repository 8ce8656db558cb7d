//! The actor shell around [`HealthCore`].
use super::Meters;
use super::core::{HealthCore, INTERVAL, Measured};
use crate::ranges::Ranges;
use crate::store::StoreMessage;
use crate::support::SupportMessage;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;
use troupe_runtime::cell::{ActorBehavior, Cx, Delivery, Message, Port};
use troupe_runtime::env::{Env, Rng, Worker};
use troupe_runtime::observe::health::Symptom;
use troupe_runtime::observe::memory::Pressure;
use troupe_runtime::observe::{Query, Report};
use troupe_storage::engine::KvEngine;
use troupe_transport::Transport;
use troupe_transport::node::SharedDirectory;
use troupe_types::version::Feature;
use troupe_types::{Moment, NodeId, StoreId};

/// How long an answer is waited for. A late one still carries a note.
const PATIENCE: Duration = Duration::from_secs(3);
/// A quicker test read is no sample. It would make the Store forget how slow its real reads were.
const SLOW_TEST_READ: Duration = Duration::from_millis(25);

/// The actor has only its timer, and the answers to its own calls.
#[derive(Debug)]
pub enum HealthMessage {}

impl Message for HealthMessage {
    fn label(&self) -> (&'static str, Delivery) {
        match *self {}
    }
}

/// Dependencies of [`Health`].
#[derive(Clone)]
pub struct HealthParts {
    pub me: StoreId,
    /// See [`HealthCore::new`].
    pub period: Duration,
    pub meters: Arc<Meters>,
    pub engine: Arc<dyn KvEngine>,
    /// A thread that is timed by [`Meters::test_reads`]. In a shared pool, the queue would count as delay.
    pub reader: Arc<dyn Worker>,
    pub ranges: Ranges,
    pub transport: Arc<dyn Transport>,
    pub directory: SharedDirectory,
    pub support: Port<SupportMessage>,
    pub store: Port<StoreMessage>,
}

/// The actor that decides whether a Store is sick.
pub struct Health {
    core: HealthCore,
    parts: HealthParts,
    rng: Box<dyn Rng>,
    /// The time of the last tick, and the CPU time that this thread had used by then.
    ticked: (Moment, Duration),
    due: Moment,
    /// The sick and the helpless Stores, as Support was last told.
    told: Option<[BTreeSet<StoreId>; 2]>,
    /// The relays that were in use at the last tick.
    relays: Arc<BTreeMap<NodeId, NodeId>>,
    /// The symptom that was last logged in the current sickness, and when. Two may take turns.
    logged: Option<(Symptom, Moment)>,
}

impl Health {
    /// Creates the actor of a Store that counts as healthy.
    #[must_use]
    pub fn new(env: &Env, parts: HealthParts) -> Self {
        let mut rng = env.rngs.rng(&format!("store-{}/health", parts.me));
        let core = HealthCore::new(parts.me, rng.next_u64(), parts.period);
        let now = env.now();
        Self {
            core,
            parts,
            rng,
            ticked: (now, env.spawner.cpu_time()),
            due: now,
            told: None,
            relays: Arc::default(),
            logged: None,
        }
    }

    fn measure(&mut self, env: &Env) -> Measured {
        let (now, used, meters) = (env.now(), env.spawner.cpu_time(), &self.parts.meters);
        let (before, used_before) = std::mem::replace(&mut self.ticked, (now, used));
        let passed = now.since(before).max(Duration::from_millis(1));
        let test_read = meters.test_reads.take_delay(now).filter(|it| *it >= SLOW_TEST_READ);
        let all = [
            (Symptom::Log, meters.log.take_delay(now)),
            (Symptom::Engine, meters.engine.take_delay(now)),
            (Symptom::Reads, meters.reads.take_delay(now).max(test_read)),
            // A rejected write is retried, so it is delayed for as long as this lasts.
            (
                Symptom::Memory,
                (env.observer.memory.pressure() == Pressure::Refusing).then_some(passed),
            ),
        ];
        Measured {
            delays: all.into_iter().filter_map(|(kind, delay)| Some((kind, delay?))).collect(),
            lateness: now.since(self.due),
            idle_share: (1.0 - used.saturating_sub(used_before).div_duration_f64(passed)).max(0.0),
            is_in_debt: meters.debt_percent.load(Relaxed) >= 100,
        }
    }

    /// A Store without leaders reads little, and would look healthy however slow its disk is.
    fn test_read(&self) {
        if self.parts.meters.test_reads.is_idle() && !planted!(NoTestRead) {
            let engine = self.parts.engine.clone();
            self.parts.reader.run(Box::new(move || engine.touch_disk()));
        }
    }

    fn follow_relays(&mut self) {
        let before = std::mem::replace(&mut self.relays, self.parts.directory.relays());
        if before != self.relays {
            let directory = self.parts.directory.load();
            let has_changed = |node: &NodeId| before.get(node) != self.relays.get(node);
            for (store, _) in directory.stores.iter().filter(|(_, node)| has_changed(node)) {
                self.core.reroute(*store);
            }
        }
    }

    fn ask(&self, store: StoreId, sent: Moment, cx: &mut Cx<'_, Self>) {
        let Some(node) = self.parts.directory.load().stores.get(&store).copied() else { return };
        let asked = self.parts.transport.inspect(node, Query::Health, sent.after(PATIENCE));
        cx.spawn(asked, move |health, answer, cx| {
            let (now, Ok(Report::Health(mut notes))) = (cx.now(), answer) else { return };
            let Some(note) = notes.remove(&store) else { return health.core.excuse(store) };
            match health.core.hear(store, note, sent, now) {
                true => health.ask(store, now, cx),
                false => health.tell_support(),
            }
        });
    }

    fn tell_support(&mut self) {
        let stores = [self.core.sick_stores(), self.core.helpless_stores()];
        if self.told.as_ref() != Some(&stores) {
            let [sick, helpless] = self.told.insert(stores).clone();
            self.parts.support.cast(SupportMessage::SickStores { sick, helpless });
        }
    }

    fn is_news(&self, symptom: Symptom, now: Moment) -> bool {
        self.logged.is_none_or(|(last, at)| last != symptom && now.since(at) >= self.parts.period)
    }

    fn publish(&mut self, env: &Env) {
        let (store, note) = (self.parts.me, self.core.note().clone());
        match note.sickness {
            Some(sickness) if self.is_news(sickness.symptom, env.now()) => {
                self.logged = Some((sickness.symptom, env.now()));
                let (node, cause) = (self.node(), sickness.symptom.name());
                tracing::warn!(%store, node, cause, "this Store is sick: {sickness}");
            }
            None if self.logged.take().is_some() => {
                tracing::info!(%store, node = self.node(), "this Store is healthy again");
            }
            Some(_) | None => {}
        }
        self.tell_support();
        let directory = self.parts.directory.load();
        for node in self.core.doubted_stores().iter().filter_map(|it| directory.stores.get(it)) {
            self.parts.directory.doubt_link(*node);
        }
        env.observer.set_slow_score(store, 100 * u8::from(note.sickness.is_some()));
        if note.sickness.is_some() {
            self.parts.store.cast(StoreMessage::FoundSick);
        }
        env.observer.health.post(store, note);
    }

    fn node(&self) -> Option<u64> {
        self.parts.directory.load().stores.get(&self.parts.me).map(|node| node.get())
    }
}

impl ActorBehavior for Health {
    const KIND: &'static str = "health";
    type Message = HealthMessage;

    fn on(&mut self, message: HealthMessage, _cx: &mut Cx<'_, Self>) {
        match message {}
    }

    fn started(&mut self, cx: &mut Cx<'_, Self>) {
        self.wake(0, cx);
    }

    fn wake(&mut self, token: u64, cx: &mut Cx<'_, Self>) {
        self.follow_relays();
        let measured = self.measure(cx.env());
        let (now, _) = self.ticked;
        let is_peer = |it: &StoreId| *it != self.parts.me;
        let neighbours: Vec<_> = match self.parts.directory.allows(Feature::Health) {
            true => self.parts.ranges.lock().stores().filter(is_peer).collect(),
            false => Vec::new(),
        };
        for store in self.core.tick(&measured, &neighbours, now) {
            self.ask(store, now, cx);
        }
        self.publish(cx.env());
        self.test_read();
        // A fixed interval could fall in step with the periods in which a throttled process may run.
        let wait = INTERVAL.mul_f64(self.rng.between(80, 120) as f64 / 100.0);
        self.due = cx.now().after(wait);
        cx.wake_after(wait, token);
    }
}
