//! Runs one seed: creates a cluster, injects faults under load, heals them and checks the results.
use super::checkers::logs::LogWatch;
use super::checkers::order::LeaderWatch;
use super::checkers::ranges::Changes;
use super::checkers::txn::book::{Counts, Verdict};
use super::clients::Clients;
use super::faults::Kind;
use super::final_checks::{PLACEMENT, check_claims, check_liveness, check_replicas};
use super::injector::FaultInjector;
use super::jobs::JobClients;
use super::live::{self, Case};
use super::log::Place;
use super::net::millis;
pub use super::panics::catch_quietly;
use super::panics::{OWN_PANIC, RECORDING, check_replays, verdict_of};
use super::plan::Plan;
use super::reshape::{Reshaper, Reshaping};
use super::schedule;
use super::txn::TxnClients;
use super::watchers::Watchers;
use super::world::{World, simulate};
use futures::FutureExt;
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::fmt;
use std::panic::AssertUnwindSafe;
use std::rc::Rc;
use std::time::Duration;
use troupe_actors::replica::router::PeerHandle;
use troupe_types::{NodeId, SYSTEM_REGION};

/// Parameters of a run.
#[derive(Clone, Copy, Debug)]
pub struct RunOptions {
    pub seed: u64,
    /// Duration of the fault phase, in virtual time.
    pub fault_phase: Duration,
    /// Number of single-key clients.
    pub clients: u32,
    /// Fault kinds to favour.
    pub likes: &'static [Kind],
    /// Replaces the splits and merges that the seed would choose.
    pub reshaping: Option<Reshaping>,
    /// Whether the load is light enough for Regions to sleep most of the time.
    pub is_mostly_idle: bool,
    /// See [`Plan::balances`].
    pub balances: bool,
    /// See [`Plan::strands`].
    pub strands: bool,
    /// See [`Plan::indexes`].
    pub indexes: bool,
    /// See [`Plan::ingests`].
    pub ingests: bool,
    /// See [`Plan::has_guards`].
    pub has_guards: bool,
    /// Whether a client deletes ranges of raw keys.
    pub deletes_ranges: bool,
    /// Whether jobs run. They need watchers, whose history checks them.
    pub has_jobs: bool,
    /// Number of watchers. With any, the cluster keeps the history of raw keys.
    pub watchers: u32,
    /// Replaces the random faults by ones that never end, and demands progress meanwhile.
    pub live: Option<Case>,
    /// Whether to replay every replica's tape once a second.
    pub checks_replays: bool,
    /// Whether another run checks this seed. A repeat skips the periodic checks.
    pub is_repeat: bool,
    /// Whether to print each event.
    pub is_printing: bool,
}

impl RunOptions {
    /// Returns the default options for `seed`.
    #[must_use]
    pub fn of_seed(seed: u64) -> Self {
        Self {
            seed,
            fault_phase: Duration::from_secs(30),
            clients: 5,
            likes: &[],
            reshaping: None,
            is_mostly_idle: false,
            // Such a seed takes more than twice as long.
            balances: seed.is_multiple_of(4),
            strands: seed % 4 == 2,
            indexes: seed % 4 == 1,
            ingests: seed % 16 == 7,
            deletes_ranges: seed % 4 == 3,
            has_guards: false,
            has_jobs: false,
            watchers: 0,
            live: None,
            checks_replays: false,
            is_repeat: false,
            is_printing: false,
        }
    }

    /// Returns options for a short run with watchers. One seed in a hundred has a thousand of them.
    /// Every other seed runs jobs, and lasts long enough for one to be taken over.
    #[must_use]
    pub fn watched(seed: u64) -> Self {
        let base = if seed % 5 == 4 { Self::mostly_idle(seed) } else { Self::of_seed(seed) };
        let (watchers, balances) =
            (if seed % 100 == 3 { 1000 } else { 8 }, seed.is_multiple_of(16));
        let has_jobs = seed.is_multiple_of(2);
        Self {
            watchers,
            balances,
            has_jobs,
            deletes_ranges: matches!(seed % 8, 1 | 2),
            clients: 3,
            fault_phase: Duration::from_secs(if has_jobs { 24 } else { 12 }),
            strands: false,
            indexes: false,
            ..base
        }
    }

    /// Returns options for a liveness run.
    #[must_use]
    pub fn live(seed: u64, case: Case) -> Self {
        Self { live: Some(case), deletes_ranges: false, clients: 3, ..Self::of_seed(seed) }
    }

    /// Returns the configuration of the run's world.
    fn plan(&self) -> Plan {
        if let Some(case) = self.live {
            return case.plan(self.seed);
        }
        let mut plan = Plan::wild(self.seed);
        (plan.balances, plan.strands) = (self.balances, self.strands);
        (plan.indexes, plan.has_guards) = (self.indexes, self.has_guards);
        plan.ingests = self.ingests;
        plan.records = self.is_printing || self.checks_replays;
        plan.reshaping = self.reshaping.unwrap_or(plan.reshaping);
        let plan = if self.is_mostly_idle { plan.mostly_idle() } else { plan };
        if self.watchers > 0 { plan.watched() } else { plan }
    }

    /// Returns whether to check logs and leaders throughout. Runs with watchers leave that to the others.
    fn checks_logs(&self) -> bool {
        !self.is_repeat && self.watchers == 0
    }

    /// Returns options for a light load, and for the faults that sleeping replicas cannot see.
    #[must_use]
    pub fn mostly_idle(seed: u64) -> Self {
        use Kind::{Crash, Heal, Hold, OneWay, ReceiveOnly, StuckDisk};
        let likes = &[Hold, OneWay, ReceiveOnly, StuckDisk, Crash, Heal];
        Self { likes, is_mostly_idle: true, ..Self::of_seed(seed) }
    }
}

/// Results of a run. The same seed always produces the same report.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Report {
    pub seed: u64,
    /// Hash over all events.
    pub hash: u64,
    /// Number of events.
    pub events: u64,
    /// Operation counts: succeeded, not applied, unknown.
    pub operations: (usize, usize, usize),
    pub transactions: Transactions,
    pub changes: Changes,
    /// Number of successful operators that served only balance.
    pub balancing: usize,
    /// Number of stale reads that were compared with the leaders.
    pub stale_reads: usize,
    /// Number of ingestions that were read back.
    pub ingestions: usize,
    /// Number of changes that watchers saw.
    pub watched: usize,
    /// Number of batches that jobs copied.
    pub batches: u64,
    /// Number of successful timestamp requests.
    pub timestamps: usize,
    /// Terms with a leader.
    pub terms: usize,
    /// The share of the time that replicas slept, until the last fault was healed.
    pub percent_asleep: usize,
    pub replayed_steps: usize,
    /// Faults, by kind.
    pub faults: BTreeMap<String, u64>,
    /// Milliseconds of virtual time.
    pub virtual_ms: u64,
}

/// Transaction statistics for a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Transactions {
    pub counts: Counts,
    /// Groups of list transactions with write skew that their isolation level permits.
    pub write_skews: usize,
}

impl Transactions {
    fn of(clients: &TxnClients, verdict: &Verdict) -> Self {
        Self { counts: clients.counts(), write_skews: verdict.lists.write_skews }
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (answered, failed, unknown) = self.operations;
        let Changes { splits, merges, cancelled } = self.changes;
        let faults: u64 = self.faults.values().sum();
        write!(
            f,
            "seed {} hash {:016x}: {} events, {faults} faults, {} terms, {} timestamp requests; \
             operations: {answered} succeeded, {failed} not applied, {unknown} unknown; \
             transactions: {}, {} write skews; {splits} splits, {merges} merges, {cancelled} cancelled",
            self.seed,
            self.hash,
            self.events,
            self.terms,
            self.timestamps,
            self.transactions.counts,
            self.transactions.write_skews
        )
    }
}

/// A run that violated an invariant.
#[derive(Clone, Debug)]
pub struct Violation {
    pub seed: u64,
    /// The failure message.
    pub verdict: String,
    /// Faults in order, one per line.
    pub faults: String,
    pub plan: Plan,
    /// The most recent events, one per line.
    pub tail: String,
    /// If an actor panicked, its recording as the content of a file.
    pub recording: Option<Vec<u8>>,
}

/// Number of events shown in a violation report.
const TAIL: usize = 60;

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { seed, verdict, faults, plan, tail, .. } = self;
        writeln!(f, "last events for seed {seed}:\n{tail}\n")?;
        writeln!(f, "plan for seed {seed}: {plan:?}\n")?;
        writeln!(f, "faults for seed {seed}, in order:\n{faults}\n")?;
        writeln!(f, "VIOLATION in seed {seed}: {verdict}\n")?;
        write!(f, "to see all events, run: make sim-one SEED={seed}")?;
        if let Some(case) = plan.live {
            return write!(f, " LIVE=1 FAULT={}", case.kind);
        }
        let idle = if plan.has_history {
            " WATCH=1"
        } else if plan.pause_factor > 1 {
            " IDLE=1"
        } else {
            ""
        };
        let balance = if plan.balances { " BALANCE=1" } else { "" };
        write!(f, "{idle}{balance}")
    }
}

/// Runs one seed.
///
/// # Panics
/// Panics on a violation, after printing its report.
#[must_use]
pub fn run(options: RunOptions) -> Report {
    try_run(options).unwrap_or_else(|violation| {
        eprintln!("{violation}");
        panic!("seed {}: {}", violation.seed, violation.verdict)
    })
}

/// Runs one seed, returning any violation as an error.
pub fn try_run(options: RunOptions) -> Result<Report, Box<Violation>> {
    catch_quietly(|| simulate(in_new_world(options)))
        .unwrap_or_else(|why| panic!("seed {}: the simulator itself failed: {why}", options.seed))
}

async fn in_new_world(options: RunOptions) -> Result<Report, Box<Violation>> {
    OWN_PANIC.set(None);
    RECORDING.set(None);
    let world = Rc::new(World::new(options.plan(), options.is_printing));
    let injector = FaultInjector::new(&world);
    let result = AssertUnwindSafe(inside(&world, &injector, options)).catch_unwind().await;
    let result = result.map_err(|panic| verdict_of(panic.as_ref()));
    if result.is_err() && !world.up().is_empty() {
        injector.note_plans().await;
    }
    world.end().await;
    result.map_err(|verdict| {
        let ledger = injector.ledger();
        let line =
            |(ms, what): &(u64, String)| format!("{:>5}.{:03} s  {what}", ms / 1000, ms % 1000);
        Box::new(Violation {
            seed: options.seed,
            verdict,
            faults: ledger.lines.iter().map(line).collect::<Vec<_>>().join("\n"),
            plan: world.plan.clone(),
            tail: world.log.tail(TAIL),
            recording: RECORDING.take(),
        })
    })
}

async fn inside(world: &Rc<World>, injector: &Rc<FaultInjector>, options: RunOptions) -> Report {
    world.found().await;
    world.log.note(Place::World, format_args!("the cluster is ready"));
    let watch = RefCell::new(Watch::default());
    tokio::select! {
        biased;
        report = under_load(world, injector, options, &watch) => report,
        () = watch_invariants(world, &watch, options) => unreachable!("the watcher never returns"),
    }
}

async fn under_load(
    world: &Rc<World>,
    injector: &Rc<FaultInjector>,
    options: RunOptions,
    watch: &RefCell<Watch>,
) -> Report {
    let mut watchers = Watchers::start(world, options.watchers);
    let txns = TxnClients::start(world, None).await;
    let clients = Clients::start(world, options.clients);
    clients.start_crowd(world.plan.crowd);
    if options.deletes_ranges {
        // Only deletions with a history have pages. A job with a low rate would need minutes for large rows.
        clients.start_deleting_ranges(world.plan.has_history && !options.has_jobs);
    }
    let mut jobs = options.has_jobs.then(|| JobClients::start(world, injector));
    let reshaper = Reshaper::start(world, injector);
    let faults_and_heal = async {
        if let Some(case) = &options.live {
            return live::run(world, injector, case).await;
        }
        tokio::time::sleep(world.plan.reshaping.prelude).await;
        injector.run(options.fault_phase, options.likes).await;
    };
    tokio::select! {
        biased;
        () = faults_and_heal => {}
        () = schedule::meddle(world) => unreachable!("it never returns"),
    }
    let percent_asleep = watch.borrow().percent_asleep();
    check_liveness(world, injector, &clients).await;
    schedule::restore(world).await;
    reshaper.stop();
    clients.stop();
    txns.stop().await;
    watchers.stop().await;
    if let Some(jobs) = &mut jobs {
        jobs.stop().await;
    }
    injector.finish_leaving(PLACEMENT).await;
    // No client waits longer than this for a reply.
    tokio::time::sleep(Duration::from_secs(7)).await;
    check_claims(world, &clients);
    let verdict = txns.finish().await;
    let batches = jobs.map_or(0, JobClients::check);
    let watched = watchers.check();
    let balancing = schedule::check_rest(world, PLACEMENT).await;
    check_replicas(world).await;
    watch.borrow_mut().check_logs(world);
    watch.borrow().check(world);
    let (terms, places) = (watch.borrow().leaders.terms(), watch.borrow().logs.places());
    assert!(places > 20 || !options.checks_logs(), "too few entries were compared: {places}");
    let (hash, events) = world.log.digest();
    Report {
        seed: options.seed,
        hash,
        events,
        operations: clients.counts(),
        transactions: Transactions::of(&txns, &verdict),
        changes: world.rows.watch().changes(),
        balancing,
        watched,
        batches,
        stale_reads: txns.stale_reads.get(),
        ingestions: txns.ingestions.get(),
        timestamps: clients.given().len(),
        terms,
        percent_asleep,
        replayed_steps: watch.borrow().replayed_steps,
        faults: faults(world, injector),
        virtual_ms: world.log.now_ms(),
    }
}

/// Checkers that run throughout the simulation.
#[derive(Default)]
struct Watch {
    leaders: LeaderWatch,
    logs: LogWatch,
    /// How often a replica of a data Region was seen, and how often it was asleep.
    seen: usize,
    seen_asleep: usize,
    replayed_steps: usize,
}

impl Watch {
    fn count_sleepers(&mut self, world: &World) {
        let sleeps = |it: &PeerHandle| (it.region != SYSTEM_REGION).then(|| it.view.is_asleep());
        let of_node = |node| world.with_life(node, |life| life.store.router.list_with(sleeps));
        for is_asleep in world.up().into_iter().filter_map(of_node).flatten() {
            self.seen += 1;
            self.seen_asleep += usize::from(is_asleep);
        }
    }

    fn percent_asleep(&self) -> usize {
        100 * self.seen_asleep / self.seen.max(1)
    }

    fn check_logs(&mut self, world: &World) {
        if let Some(logs) = world.logs() {
            self.logs.look(&logs);
        }
    }

    fn check(&self, world: &World) {
        let unbootable = world.unbootable();
        assert_eq!(unbootable, Vec::<NodeId>::new(), "a Store restarts after any crash");
        assert_eq!(world.net.double_votes(), Vec::<String>::new(), "one vote per term (messages)");
        assert_eq!(world.net.rivals(), Vec::<String>::new(), "one leader per term (messages)");
        for node in world.ids() {
            let found = world.with_life(node, |life| life.store.checker.stats.mismatches());
            assert_eq!(found.unwrap_or(0), 0, "replicas have equal checksums (node {node})");
        }
        let leaders = self.leaders.wrong();
        assert_eq!(leaders, &[] as &[String], "one leader per term, one lease at a time");
        assert_eq!(self.logs.wrong(), &[] as &[String], "logs match and committed entries persist");
        let wrong = world.rows.watch().wrong().to_vec();
        assert_eq!(wrong, Vec::<String>::new(), "every key has one owner");
        assert_eq!(OWN_PANIC.take(), None, "only injected faults cause panics");
        assert_eq!(world.halted_without_cause(), Vec::new(), "no replica halts without cause");
    }
}

/// Checks leadership continuously, and the logs less often.
async fn watch_invariants(world: &World, watch: &RefCell<Watch>, options: RunOptions) {
    let checks = options.checks_logs();
    // The default timers are ten times as long as those of the other runs.
    let interval = millis(if options.live.is_some() { 100 } else { 10 });
    for round in 0..u64::MAX {
        if options.checks_replays && round.is_multiple_of(10) {
            watch.borrow_mut().replayed_steps += check_replays(world);
        }
        if checks {
            watch.borrow_mut().check_logs(world);
        }
        watch.borrow_mut().count_sleepers(world);
        // A repeat keeps these timers, because they affect the order in which tasks run.
        for _ in 0..10 {
            if checks {
                watch.borrow_mut().leaders.look(&world.claims());
                world.shapes().values().for_each(|shape| world.rows.watch().leased(shape));
            }
            tokio::time::sleep(interval).await;
        }
        if checks {
            watch.borrow().check(world);
        }
    }
}

/// Counts the injected faults and their effects, by kind.
fn faults(world: &World, injector: &FaultInjector) -> BTreeMap<String, u64> {
    let ledger = injector.ledger();
    let mut counts: BTreeMap<String, u64> =
        ledger.counts.iter().map(|(kind, count)| ((*kind).to_owned(), *count)).collect();
    for node in world.ids() {
        for mishap in world.with_node(node, |node| node.disk.met()) {
            *counts.entry(format!("disk: {}", mishap.name())).or_default() += 1;
        }
    }
    let harm = world.net.harm();
    let parcels = [
        ("message: lost", harm.lost),
        ("message: lost at a cut", harm.cut),
        ("message: delivered twice", harm.doubled),
        ("message: overtaken", harm.late),
        ("message: once more, seconds later", harm.stray),
        ("message: command of a transaction, delivered twice", harm.echoed),
        ("message: delivered to a node that was stopped", harm.held),
    ];
    for (kind, count) in parcels {
        counts.insert(kind.to_owned(), count);
    }
    counts
}
