//! One run, from cluster creation to verdict.
use super::cluster::{Cluster, Plan};
use super::event::{Event, Events, Kind};
use super::keys::{self, Mode};
use super::load::{KEYS, Load, Window};
use super::recovery::{LIVENESS, read_all, until_level, until_serving};
use super::regions::until_caught_up;
use super::report::{CompletedEvent, Report};
use super::reshape::Reshaper;
use super::snapshots::shorten_logs;
use super::txns::TxnLoad;
use super::verdict::{WindowVerdict, check_replicas, check_window, level_pairs, stored};
use super::{inject, lasting};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;
use troupe_actors::runtime::env::Rngs;
use troupe_actors::runtime::real_env::SeededRngs;
use troupe_config::{ByteSize, Config};

const NODES: usize = 3;
/// Initial number of Regions per key space.
const REGIONS: u32 = 6;
/// A window closes after this many events.
const WINDOW_EVENTS: usize = 10;
/// A window also closes after this many operations, well below the checker's per-key limit.
const WINDOW_OPERATIONS: usize = KEYS as usize * 5_000;
/// Timeout for in-flight operations to finish.
const DRAIN: Duration = Duration::from_secs(10);

/// Parameters of a run.
#[derive(Clone, Debug)]
pub struct RunOptions {
    /// Determines the events, their targets and durations, and the client operations.
    pub seed: u64,
    pub events: usize,
    /// Kinds to inject, with equal frequency. If empty, uses [`Kind::ROUND`].
    pub kinds: Vec<Kind>,
    /// Whether clients must be back to normal in the promised time while a fault lasts. If not, they
    /// must only make progress, which holds on an overloaded machine too.
    pub is_timed: bool,
    pub encryption: Mode,
    /// Path to the node binary.
    pub troupe: PathBuf,
    /// Directory for data, configuration and logs. Must be empty.
    pub folder: PathBuf,
}

struct Run {
    options: RunOptions,
    cluster: Cluster,
    load: Arc<Load>,
    txns: Arc<TxnLoad>,
    /// Closed windows.
    windows: Vec<Arc<Window>>,
    report: Report,
    started: Instant,
}

/// Injects the events, stopping at the first failure, and checks the results.
pub async fn run(options: RunOptions) -> Report {
    let mut plan = Plan::new(options.troupe.clone(), options.folder.clone(), NODES, REGIONS);
    shorten_logs(&mut plan.config);
    if options.is_timed {
        // A sick engine stops writes only once the clients have filled its buffers.
        plan.config.storage.write_buffer = ByteSize::mib(2);
    }
    let master_keys = keys::write(&options.folder, 0);
    if matches!(options.encryption, Mode::On | Mode::Rotating) {
        plan.config.encryption.master_key_file = Some(master_keys.display().to_string());
    }
    let mut cluster = Cluster::found(plan).await;
    if options.encryption == Mode::Converting {
        cluster.encrypt_after_restart(&master_keys);
    }
    let rotates = matches!(options.encryption, Mode::Rotating | Mode::Converting);
    let rotation = rotates.then(|| tokio::spawn(keys::keep_rotating(options.folder.clone())));
    let load = Load::new(cluster.urls(), Box::new(SeededRngs::new(options.seed)));
    let txns = TxnLoad::new(cluster.urls(), Box::new(SeededRngs::new(options.seed)));
    let report = Report::new(options.seed, options.folder.clone());
    println!("started three nodes in {}; seed {}", options.folder.display(), options.seed);
    let started = Instant::now();
    let mut run = Run { options, cluster, load, txns, windows: Vec::new(), report, started };
    run.everything().await;
    if let Some(rotation) = rotation {
        rotation.abort();
        run.check_rotations();
    }
    run.report
}

impl Run {
    async fn everything(&mut self) {
        let mut clients = self.load.start();
        let reshaper = Reshaper::new(self.cluster.urls()).await;
        clients.extend(reshaper.start(&SeededRngs::new(self.options.seed)));
        match self.txns.start().await {
            Ok(more) => clients.extend(more),
            Err(why) => self.report.wrong.push(why),
        }
        if self.report.wrong.is_empty()
            && let Err(why) = self.events().await
        {
            self.report.wrong.push(why);
        }
        reshaper.stop();
        self.load.stop();
        self.txns.stop();
        for client in clients {
            if client.await.is_err() {
                self.report.wrong.push("a client got an unexpected response".to_owned());
            }
        }
        self.report.load_time = self.started.elapsed();
        self.windows.push(self.load.current());
        // If the cluster has failed, skip the final reads and check the history recorded so far.
        if self.report.wrong.is_empty() {
            match reshaper.settle().await {
                Ok(reshaped) => self.report.reshaped = reshaped,
                Err(why) => self.report.wrong.push(why),
            }
        }
        if self.report.wrong.is_empty() {
            self.report.wrong.extend(self.txns.final_checks().await.err());
        }
        if self.report.wrong.is_empty() {
            self.report.wrong.extend(self.last_reads().await.err());
        }
        self.check_all().await;
        self.check_transactions().await;
        self.report.codes = self.load.api.nodes.codes();
        let installed = |node| self.cluster.logged(node, "a snapshot is installed", 0);
        self.report.snapshots = (0..NODES).map(installed).sum();
        if self.report.wrong.is_empty() {
            self.compare_stores().await;
        }
    }

    async fn events(&mut self) -> Result<(), String> {
        let lease = Config::default().fast_clock().raft.lease;
        let rng = SeededRngs::new(self.options.seed).rng("events");
        let mut events = if self.options.kinds.is_empty() {
            Events::new(rng, NODES, lease)
        } else {
            Events::of(&self.options.kinds, rng, NODES, lease)
        };
        until_serving(&self.load).await?;
        for number in 1..=self.options.events {
            let mut event = events.draw();
            lasting::aim(&self.load, &mut event).await;
            self.one(number, &event)
                .await
                .map_err(|why| format!("event {number}, {event}: {why}"))?;
            let window = self.load.current();
            if number % WINDOW_EVENTS == 0 || window.len() > WINDOW_OPERATIONS {
                self.end_window().await?;
            }
        }
        Ok(())
    }

    async fn one(&mut self, number: usize, event: &Event) -> Result<(), String> {
        let before = self.load.current().counts().0;
        let note =
            inject::perform(&mut self.cluster, &self.load, event, self.options.is_timed).await?;
        let recovery = until_serving(&self.load).await;
        self.check_lives(event.kind)?;
        let recovery = recovery?;
        let answered = self.load.current().counts().0 - before;
        let happened = CompletedEvent { kind: event.kind, recovery };
        let (at, total) = (self.started.elapsed().as_secs(), self.options.events);
        println!(
            "[{number:>3}/{total}] {:>4} s  {event}; recovered in {} ms; {answered} operations{}",
            at,
            recovery.as_millis(),
            if note.is_empty() { note } else { format!("; {note}") }
        );
        self.report.events.push(happened);
        Ok(())
    }

    /// Checks that no node has exited unexpectedly.
    fn check_lives(&mut self, kind: Kind) -> Result<(), String> {
        for node in 0..self.cluster.size() {
            self.cluster
                .check_alive(node)
                .map_err(|why| format!("after {}, {why}", kind.name()))?;
        }
        Ok(())
    }

    /// Moves the clients to a new window and checks the previous one.
    async fn end_window(&mut self) -> Result<(), String> {
        let window = self.load.next_window();
        self.windows.push(window.clone());
        self.drained(&window).await?;
        read_all(&self.load, &window).await?;
        let number = window.number;
        let verdict = in_background(window).await;
        println!(
            "          window {number}: {} keys linearizable, {} undecided; {} acknowledged writes, {} lost",
            verdict.linearizable, verdict.undecided, verdict.acknowledged, verdict.lost
        );
        match verdict.wrong.first() {
            Some(first) => Err(format!("window {number}: {}", headline(first))),
            None => Ok(()),
        }
    }

    async fn drained(&self, window: &Window) -> Result<(), String> {
        let deadline = Instant::now() + DRAIN;
        while window.in_flight() > 0 {
            if Instant::now() > deadline {
                return Err(format!("operations still in flight after {} s", DRAIN.as_secs()));
            }
            tokio::time::sleep(super::cluster::POLL).await;
        }
        Ok(())
    }

    /// Reads every key of every window one last time.
    async fn last_reads(&self) -> Result<(), String> {
        for window in &self.windows {
            self.drained(window).await?;
            read_all(&self.load, window).await?;
        }
        until_level(&self.load).await?;
        until_caught_up(&self.load.api.nodes, 0, LIVENESS).await
    }

    async fn check_all(&mut self) {
        for window in self.windows.clone() {
            let counts = window.counts();
            let verdict = in_background(window.clone()).await;
            if !verdict.wrong.is_empty() || verdict.undecided > 0 {
                self.report.keep_history(&window);
            }
            self.report.add_window(counts, verdict);
        }
    }

    async fn check_transactions(&mut self) {
        let txns = self.txns.clone();
        let judged = tokio::task::spawn_blocking(move || txns.verdict()).await;
        let verdict = judged.expect("the checkers do not panic");
        self.report.add_transactions(self.txns.counts(), verdict, self.txns.api().nodes.codes());
    }

    /// Checks that the faults have met rotations at all.
    fn check_rotations(&mut self) {
        let count = |node| self.cluster.logged(node, "rotated the keys", 0);
        let rotations: Vec<usize> = (0..NODES).map(count).collect();
        println!("rotations of keys, by node: {rotations:?}");
        if rotations.iter().all(|count| *count == 0) {
            self.report.wrong.push("no node has rotated its keys".to_owned());
        }
    }

    async fn compare_stores(&mut self) {
        let wrong = self.cluster.stop().await;
        let has_stopped = wrong.is_empty();
        self.report.wrong.extend(wrong);
        if !has_stopped {
            return;
        }
        let all = stored(&self.cluster);
        self.report.replicas = all.values().map(Vec::len).sum();
        self.report.level_pairs = level_pairs(&all);
        self.report.wrong.extend(check_replicas(&all, NODES));
    }
}

fn headline(text: &str) -> &str {
    text.lines().next().unwrap_or_default()
}

async fn in_background(window: Arc<Window>) -> WindowVerdict {
    let checked = tokio::task::spawn_blocking(move || check_window(&window)).await;
    checked.expect("the checker does not panic")
}
