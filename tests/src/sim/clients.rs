//! Simulated clients. They run the workload through each node's service layer, while a *clerk*
//! requests timestamps.
mod ranges;

use super::checkers::order::TimestampGrant;
use super::faults::pick;
use super::net::millis;
use super::world::{REGIONS, World};
use crate::workload::{Generator, History, Op, Outcome, Record};
use bytes::Bytes;
use std::cell::{Cell, RefCell};
use std::fmt;
use std::rc::Rc;
use std::time::Duration;
use troupe_actors::client::kv_service::{CallOptions, KvService, ServiceError};
use troupe_actors::runtime::env::Rngs;
use troupe_types::command::{RawChange, RawExpectation, SMALL_VALUE};
use troupe_types::pd::{PdReply, PdRequest};
use troupe_types::request::Consistency;
use troupe_types::{Class, NodeId, Timestamp};

/// State shared by a world's clients.
pub struct Clients {
    world: Rc<World>,
    history: RefCell<History>,
    given: RefCell<Vec<TimestampGrant>>,
    keys: u32,
    is_over: Cell<bool>,
}

/// Number of keys used by regular clients.
pub const KEYS: u32 = 8;

/// Number of keys used by the crowd, which start out in one Region.
pub const CROWDED_KEYS: u32 = 6;
/// First client number in the crowd.
const CROWD: u32 = 100;

/// Maps a crowd key index to a world key number.
#[must_use]
pub fn crowded_key(number: u32) -> u32 {
    KEYS + number * REGIONS
}

/// How a client behaves.
#[derive(Clone, Copy)]
struct ClientProfile {
    /// Maps generator keys to world keys.
    key: fn(u32) -> u32,
    /// Range of delays between operations.
    pause_ms: (u64, u64),
    /// Range of request timeouts.
    timeout_ms: (u64, u64),
    /// Follows [`World::rushed`].
    rushes: bool,
}

impl Default for ClientProfile {
    fn default() -> Self {
        Self { key: |key| key, pause_ms: (5, 150), timeout_ms: (300, 3_000), rushes: false }
    }
}

/// Encodes `value`, zero-padded to `length`.
fn to_bytes(value: u64, length: usize) -> Bytes {
    Bytes::from(format!("{value:0>length$}"))
}

fn from_bytes(bytes: &Bytes) -> u64 {
    std::str::from_utf8(bytes).ok().and_then(|text| text.parse().ok()).expect("a client's value")
}

impl Clients {
    /// Starts `count` clients and the clerk.
    #[must_use]
    pub fn start(world: &Rc<World>, count: u32) -> Rc<Self> {
        let clients = Rc::new(Self {
            world: world.clone(),
            history: RefCell::default(),
            given: RefCell::default(),
            keys: KEYS,
            is_over: Cell::new(false),
        });
        for number in 0..count {
            let rng = world.rngs.rng(&format!("client {number}"));
            let generator = Generator::new(number, clients.keys, rng);
            actix_rt::spawn(clients.clone().one(number, generator, ClientProfile::default()));
        }
        actix_rt::spawn(clients.clone().clerk());
        if world.plan.has_little_memory() {
            actix_rt::spawn(clients.clone().hoard());
        }
        clients
    }

    /// Starts a *crowd* of `count` clients that write to a few keys of one Region ([`crowded_key`])
    /// with short timeouts. A leader without a quorum accumulates many entries from them.
    pub fn start_crowd(self: &Rc<Self>, count: u32) {
        for number in CROWD..CROWD + count {
            let rng = self.world.rngs.rng(&format!("client {number}"));
            let generator = Generator::new(number, CROWDED_KEYS, rng);
            let habits = ClientProfile {
                key: crowded_key,
                pause_ms: (50, 600),
                timeout_ms: (300, 1_500),
                rushes: true,
            };
            actix_rt::spawn(self.clone().one(number, generator, habits));
        }
    }

    /// Signals the clients to stop after their current operation.
    pub fn stop(&self) {
        self.is_over.set(true);
    }

    /// Returns all operations recorded so far.
    #[must_use]
    pub fn records(&self) -> Vec<Record> {
        self.history.borrow().records().to_vec()
    }

    /// See [`History::counts`].
    #[must_use]
    pub fn counts(&self) -> (usize, usize, usize) {
        self.history.borrow().counts()
    }

    /// Returns the counts without the crowd, whose requests all fail while its Region is down.
    #[must_use]
    pub fn counts_without_crowd(&self) -> (usize, usize, usize) {
        self.history.borrow().counts_of(|record| record.key < KEYS)
    }

    /// Returns the timestamps allocated so far.
    #[must_use]
    pub fn given(&self) -> Vec<TimestampGrant> {
        self.given.borrow().clone()
    }

    async fn one(self: Rc<Self>, number: u32, mut generator: Generator, habits: ClientProfile) {
        while !self.is_over.get() {
            let pause = generator.between(habits.pause_ms.0, habits.pause_ms.1);
            let rushed = || self.world.rushed.get().filter(|_| habits.rushes);
            let pause = if rushed().is_some() { pause / 20 } else { pause };
            self.world.pause(millis(pause)).await;
            let ids = self.world.ids();
            let node = ids[usize::try_from(generator.between(0, ids.len() as u64)).unwrap()];
            let node = rushed().unwrap_or(node);
            let consistency = match generator.between(0, 10) {
                0..6 => Consistency::Leader,
                6..8 => Consistency::Linearizable,
                8.. => Consistency::Follower,
            };
            let patience = generator.between(habits.timeout_ms.0, habits.timeout_ms.1);
            let (key, op) = generator.draw();
            let target = ((habits.key)(key), op);
            let outcome = self.ask(number, node, target, consistency, millis(patience)).await;
            generator.learn(key, op, outcome);
        }
    }

    /// Sends one operation to `node` and records it in the history.
    pub async fn ask(
        &self,
        client: u32,
        node: NodeId,
        (key, op): (u32, Op),
        consistency: Consistency,
        patience: Duration,
    ) -> Outcome {
        let Some((service, gate)) = self.world.door(node) else { return Outcome::Failed };
        let options = CallOptions { consistency, ..self.world.options(&service, patience) };
        let length = self.world.plan.value_bytes;
        let id = self.history.borrow_mut().invoke(client, key, op);
        let crashed = service.env().power.until_cut();
        let outcome = tokio::select! {
            biased;
            () = crashed => Outcome::Unknown,
            outcome = gate.gated(perform(&service, (key, length), op, &options)) => outcome,
            // A paused node, or one with a slow clock, may overrun its deadline.
            () = tokio::time::sleep(patience * 2 + millis(500)) => Outcome::Unknown,
        };
        self.history.borrow_mut().complete(id, outcome);
        let words = (OpWords(op), OutcomeWords(outcome));
        let line = format_args!("client {client}: key {key} {} = {}", words.0, words.1);
        self.world.log.note(node, line);
        outcome
    }

    /// Requests timestamps through random nodes.
    async fn clerk(self: Rc<Self>) {
        let mut rng = self.world.rngs.rng("clerk");
        while !self.is_over.get() {
            self.world.pause(millis(rng.between(20, 300))).await;
            let ids = self.world.ids();
            let node = ids[pick(&mut *rng, ids.len())];
            let count = u32::try_from(rng.between(1, 50)).unwrap();
            self.draw(node, count).await;
        }
    }

    /// Repeatedly exhausts the request memory budget of a random node.
    async fn hoard(self: Rc<Self>) {
        let mut rng = self.world.rngs.rng("hoard");
        while !self.is_over.get() {
            let ids = self.world.ids();
            let node = ids[pick(&mut *rng, ids.len())];
            let (held, pause) = (millis(rng.between(1, 2_000)), millis(rng.between(1, 500)));
            if let Some(service) = self.world.service(node) {
                let share = service.memory().share();
                share.hold(self.world.plan.memory_bytes);
                self.world.log.note(node, format_args!("request memory exhausted for {held:?}"));
                tokio::time::sleep(held).await;
            }
            tokio::time::sleep(pause).await;
        }
    }

    async fn draw(&self, node: NodeId, count: u32) {
        let Some((service, gate)) = self.world.door(node) else { return };
        let invoked = self.history.borrow_mut().tick();
        let deadline = service.env().now().after(Duration::from_secs(2));
        let drawn = tokio::select! {
            biased;
            () = service.env().power.until_cut() => return,
            drawn = gate.gated(service.pd(PdRequest::Timestamps { count }, deadline)) => drawn,
        };
        let Ok(PdReply::Timestamps { last, count: given }) = drawn else { return };
        assert_eq!(given, count, "PD returned the wrong number of timestamps");
        let first = Timestamp(last.get() - u64::from(count) + 1);
        let returned = self.history.borrow_mut().tick();
        self.world.log.note(node, format_args!("clerk: timestamps {first} to {last}"));
        self.given.borrow_mut().push(TimestampGrant { invoked, returned, first, last });
    }
}

struct OpWords(Op);

impl fmt::Display for OpWords {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0 {
            Op::Get => f.write_str("get"),
            Op::Put(value) => write!(f, "put {value}"),
            Op::Delete => f.write_str("delete"),
            Op::Cas { expect: Some(expect), new } => write!(f, "swap {expect} for {new}"),
            Op::Cas { expect: None, new } => write!(f, "put {new} if absent"),
        }
    }
}

struct OutcomeWords(Outcome);

impl fmt::Display for OutcomeWords {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0 {
            Outcome::Read(Some(value)) => write!(f, "{value}"),
            Outcome::Read(None) => f.write_str("nothing"),
            Outcome::Done => f.write_str("done"),
            Outcome::Swapped { succeeded, previous } => {
                let verdict = if succeeded { "done" } else { "mismatch" };
                write!(f, "{verdict}, previous {previous:?}")
            }
            Outcome::Failed => f.write_str("failed, not applied"),
            Outcome::Unknown => f.write_str("unknown"),
        }
    }
}

async fn perform(
    service: &KvService,
    (key, length): (u32, usize),
    op: Op,
    options: &CallOptions,
) -> Outcome {
    let stored = World::key(key);
    let write = |change| service.raw_write(vec![(stored.clone(), change)], options);
    let put = |value| RawChange::Put { value: to_bytes(value, length), expires_at: None };
    let outcome = match op {
        Op::Get => match service.raw_get(stored.clone(), options).await {
            Ok((row, _)) => return Outcome::Read(row.map(|row| from_bytes(&row.value))),
            Err(_) => return Outcome::Failed,
        },
        Op::Put(value) => write(put(value)).await,
        Op::Delete => write(RawChange::Delete).await,
        Op::Cas { expect, new } => {
            let expect = match expect {
                None => RawExpectation::Absent,
                Some(value) => RawExpectation::Equals(to_bytes(value, length)),
            };
            return match service
                .raw_cas(stored.clone(), expect, put(new), SMALL_VALUE, options)
                .await
            {
                Ok((succeeded, found, _)) => {
                    Outcome::Swapped { succeeded, previous: found.value().as_ref().map(from_bytes) }
                }
                Err(error) => of_failure(&error),
            };
        }
    };
    match outcome.failed.first() {
        None => Outcome::Done,
        Some((_, error)) => of_failure(error),
    }
}

/// Classifies a write error. Only the `Unknown` class means that the write may have been applied.
fn of_failure(error: &ServiceError) -> Outcome {
    match error.code.class() {
        Class::Unknown => Outcome::Unknown,
        Class::Retry | Class::Conflict | Class::BadInput => Outcome::Failed,
        Class::Fatal => panic!("a healthy cluster returned {error}"),
    }
}
