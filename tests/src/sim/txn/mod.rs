//! Clients that run cross-Region transactions and record the history.
//!
//! | file | subject |
//! |---|---|
//! | [`mod@self`] | sending requests through a node; timeouts and abandoned requests |
//! | `draw` | a client's random choices |
//! | `reads` | snapshot reads: current or historical, leader or follower, by key or by scan |
//! | `leased` | keys that live as long as their lease is kept alive |
//! | `indexed` | documents with secondary indexes |
//! | `ingested` | sorted files among readers and writers |
//! | `once` | retries with an idempotency key; contended inserts and deletes |
//! | `lists` | list appends in one-shot transactions |
//! | `session` | list appends in interactive transactions |
//! | `audit` | read-only interactive transactions |
//! | `bank` | transfers between accounts |
//! | `fork` | write-once keys |
//! | `slow` | coordinators that stall, send late commands or disappear |
//! | `strand` | a coordinator that is cut off for longer than records are kept |
//! | `tell` | sending commands directly to a key's leader |
//! | `end` | final checks: availability, leftover locks and the history |
mod audit;
mod bank;
mod draw;
mod end;
mod fork;
mod indexed;
mod ingested;
mod leased;
mod lists;
mod once;
mod reads;
mod session;
mod slow;
mod strand;
mod tell;

use super::checkers::txn::book::{Book, Counts};
use super::checkers::txn::stamps::Stamped;
use super::net::millis;
use super::world::World;
use crate::workload::txn::Fate;
use draw::Draw;
use futures::FutureExt;
use std::cell::{Cell, RefCell};
use std::fmt;
use std::future::Future;
use std::panic::AssertUnwindSafe;
use std::rc::Rc;
use std::time::Duration;
use tokio::time::Instant;
use troupe_actors::client::kv_service::{CallOptions, KvService, ServiceError};
use troupe_actors::runtime::env::Rngs;
use troupe_actors::runtime::supervision::life::panic_message;
use troupe_types::key::{COORDINATOR_KEYSPACE, LEASE_BINDINGS, txn_key};
use troupe_types::request::Consistency;
use troupe_types::txn::session::{TxnId, TxnMode, TxnSettings};
use troupe_types::{Class, Key, NodeId, Timestamp};

/// Key prefixes that place consecutive key numbers in different Regions.
const FIRST_BYTES: [u8; 4] = [0x30, 0x41, 0x7a, 0xc3];

/// Number of clients that compete to insert the same keys.
const SEAT_CLIENTS: u32 = 2;

/// Returns key `number` for a kind of data. The number determines the initial Region.
fn key(kind: &str, number: u32) -> Key {
    let first = FIRST_BYTES[number as usize % FIRST_BYTES.len()];
    txn_key(0, &[&[first][..], format!("-{kind}-{number:03}").as_bytes()].concat())
}

/// Returns keys that the workloads use often, for splitting Regions between them.
pub(super) fn busy_keys() -> Vec<Key> {
    let lists = (0..8).map(lists::list_key);
    let accounts = (0..6).map(bank::account);
    lists.chain(accounts).chain([txn_key(COORDINATOR_KEYSPACE, LEASE_BINDINGS)]).collect()
}

/// A seed's workload mix: the numbers of lists, accounts and clients of each kind.
#[derive(Clone, Copy, Debug)]
struct Mix {
    lists: u32,
    accounts: u32,
    list_clients: u32,
    bank_clients: u32,
    fork_clients: u32,
    slow_clients: u32,
}

impl Mix {
    fn draw(draw: &mut Draw) -> Self {
        Self {
            lists: draw.one_of(&[3, 5, 8]),
            accounts: draw.one_of(&[4, 6]),
            list_clients: draw.one_of(&[2, 3]),
            bank_clients: draw.one_of(&[1, 2]),
            fork_clients: draw.one_of(&[1, 2]),
            slow_clients: draw.one_of(&[1, 1, 2]),
        }
    }
}

/// State shared by a world's transactional clients.
pub struct TxnClients {
    world: Rc<World>,
    book: RefCell<Book>,
    mix: Mix,
    /// If set, all transactions use this mode.
    mode: Option<TxnMode>,
    /// The version at which the accounts were opened.
    opened: Cell<Timestamp>,
    /// Number of write-once keys used by the long fork workload.
    forked: Cell<u32>,
    /// Number of keys attached to leases.
    leased: Cell<u32>,
    committed_sessions: RefCell<Vec<TxnId>>,
    /// When the clients started. `None` during an attempt to strand, or if this run makes none.
    strand_since: Cell<Option<Instant>>,
    /// Number of stale reads that were compared with the leaders.
    pub stale_reads: Cell<usize>,
    /// Number of ingestions that were read back.
    pub ingestions: Cell<usize>,
    is_over: Cell<bool>,
    running: Cell<u32>,
    /// Panic messages from clients that got an unexpected result.
    broken: RefCell<Vec<String>>,
}

/// Outcome of a request sent through a node.
enum CallOutcome<T> {
    Answer(T),
    Refused(ServiceError),
    /// The node crashed or the client gave up.
    Lost,
}

/// Classifies an error. Only the `Unknown` class means that the transaction may have committed.
fn fate_of(error: &ServiceError) -> Fate {
    match error.code.class() {
        Class::Unknown => Fate::Unknown,
        Class::Retry | Class::Conflict | Class::BadInput => Fate::Failed,
        Class::Fatal => panic!("a healthy cluster returned {error}"),
    }
}

impl<T> CallOutcome<T> {
    fn answer(self) -> Option<T> {
        match self {
            Self::Answer(answer) => Some(answer),
            // Panics if a healthy cluster should never return this error.
            Self::Refused(error) => {
                let _ = fate_of(&error);
                None
            }
            Self::Lost => None,
        }
    }
}

impl TxnClients {
    /// Opens the accounts and starts the clients. If `mode` is set, all transactions use it.
    pub async fn start(world: &Rc<World>, mode: Option<TxnMode>) -> Rc<Self> {
        let mut draw = Draw::new(world.rngs.rng("mix of transactions"));
        let clients = Rc::new(Self {
            world: world.clone(),
            book: RefCell::new(Book::new(world.plan.has_local_timestamps)),
            mix: Mix::draw(&mut draw),
            mode,
            opened: Cell::default(),
            forked: Cell::new(0),
            leased: Cell::new(0),
            committed_sessions: RefCell::default(),
            strand_since: Cell::new(world.plan.strands.then(Instant::now)),
            stale_reads: Cell::new(0),
            ingestions: Cell::new(0),
            is_over: Cell::new(false),
            running: Cell::new(0),
            broken: RefCell::default(),
        });
        clients.open_accounts(&mut draw).await;
        let mix = clients.mix;
        let mut number = 0;
        let mut start = |count: u32, kind: Kind| {
            for _ in 0..count {
                number += 1;
                let draw = Draw::new(world.rngs.rng(&format!("transactions {number}")));
                clients.spawn(clients.clone().run(number, kind, draw));
            }
        };
        start(mix.list_clients, Kind::Lists);
        start(mix.bank_clients, Kind::Bank);
        start(mix.fork_clients, Kind::Fork);
        // These move leaders and merge Regions, which a liveness run would blame on the cluster.
        start(if world.plan.live.is_some() { 0 } else { mix.slow_clients }, Kind::Slow);
        start(SEAT_CLIENTS, Kind::Seats);
        start(1, Kind::Leases);
        start(if world.plan.indexes { 2 } else { 0 }, Kind::Indexes);
        start(u32::from(world.plan.ingests), Kind::Ingests);
        clients
    }

    /// Returns transaction counts by outcome.
    #[must_use]
    pub fn counts(&self) -> Counts {
        self.book.borrow().counts()
    }

    async fn run(self: Rc<Self>, number: u32, kind: Kind, mut draw: Draw) {
        let mut values = Values { client: number, written: 0 };
        while !self.is_over.get() {
            self.world.pause(draw.ms(20, 500)).await;
            match kind {
                Kind::Lists if draw.percent(5) => self.commit_again(&mut draw).await,
                Kind::Lists => self.list_step(&mut draw, &mut values).await,
                Kind::Bank => self.bank_step(number, &mut draw).await,
                Kind::Fork => self.fork_step(number, &mut draw).await,
                Kind::Slow => self.slow_step(&mut draw, &mut values).await,
                Kind::Seats => self.seat_step(number, &mut draw).await,
                Kind::Indexes => self.index_step(&mut draw).await,
                Kind::Ingests => self.ingest_step(&mut draw, values.next()).await,
                Kind::Leases => self.lease_step(&mut draw).await,
            }
        }
    }

    /// Spawns `work`. Any panic is recorded and reported at the end of the run.
    fn spawn(self: &Rc<Self>, work: impl Future<Output = ()> + 'static) {
        let clients = self.clone();
        clients.running.set(clients.running.get() + 1);
        actix_rt::spawn(async move {
            if let Err(panic) = AssertUnwindSafe(work).catch_unwind().await {
                clients.broken.borrow_mut().push(panic_message(panic.as_ref()));
            }
            clients.running.set(clients.running.get() - 1);
        });
    }

    /// Returns random transaction settings, respecting a forced mode.
    fn settings(&self, draw: &mut Draw) -> TxnSettings {
        let drawn = draw.settings();
        TxnSettings { mode: self.mode.unwrap_or(drawn.mode), ..drawn }
    }

    /// Returns a random node.
    fn node(&self, draw: &mut Draw) -> NodeId {
        draw.one_of(&self.world.ids())
    }

    /// Sends a request through `node` with a random timeout, occasionally abandoning it early.
    async fn through<T, F: Future<Output = Result<T, ServiceError>>>(
        &self,
        node: NodeId,
        draw: &mut Draw,
        call: impl FnOnce(KvService, CallOptions) -> F,
    ) -> CallOutcome<T> {
        let patience = draw.ms(300, 3_000);
        let leaves = match draw.percent(4) {
            true => draw.ms(1, 200),
            // A paused node, or one with a slow clock, may overrun its deadline.
            false => patience * 2 + millis(500),
        };
        let consistency = match draw.below(10) {
            0..6 => Consistency::Leader,
            6 => Consistency::Linearizable,
            _ => Consistency::Follower,
        };
        self.call(node, (patience, leaves), consistency, call).await
    }

    async fn call<T, F: Future<Output = Result<T, ServiceError>>>(
        &self,
        node: NodeId,
        (patience, leaves): (Duration, Duration),
        consistency: Consistency,
        call: impl FnOnce(KvService, CallOptions) -> F,
    ) -> CallOutcome<T> {
        let Some((service, gate)) = self.world.door(node) else { return CallOutcome::Lost };
        let options = CallOptions { consistency, ..self.world.options(&service, patience) };
        let crashed = service.env().power.until_cut();
        tokio::select! {
            biased;
            () = crashed => CallOutcome::Lost,
            result = gate.gated(call(service, options)) => match result {
                Ok(answer) => CallOutcome::Answer(answer),
                Err(error) => CallOutcome::Refused(error),
            },
            () = tokio::time::sleep(leaves) => CallOutcome::Lost,
        }
    }

    fn note(&self, node: NodeId, what: fmt::Arguments<'_>) {
        self.world.log.note(node, what);
    }

    /// Records the timestamps of an operation that started at `invoked` and has just finished.
    fn stamp(&self, who: &str, invoked: u64, times: (Option<Timestamp>, Option<Timestamp>)) {
        let mut book = self.book.borrow_mut();
        let returned = book.tick();
        let (read_ts, commit_ts) = times;
        book.stamp(Stamped { who: who.to_owned(), invoked, returned, read_ts, commit_ts });
    }
}

#[derive(Clone, Copy, Debug)]
enum Kind {
    Lists,
    Bank,
    Fork,
    Slow,
    Seats,
    Leases,
    Indexes,
    Ingests,
}

/// Generates values unique to one client.
struct Values {
    client: u32,
    written: u64,
}

impl Values {
    fn next(&mut self) -> u64 {
        self.written += 1;
        u64::from(self.client) * 1_000_000 + self.written
    }
}
