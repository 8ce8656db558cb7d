//! Fault events, generated from the seed.
use super::moment::Moment;
use super::sickness::Sickness;
use std::fmt;
use std::time::Duration;
use troupe_actors::runtime::env::Rng;

/// A kind of event.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Kind {
    /// `kill -9` of one node.
    KillOne,
    /// `kill -9` of two nodes, one shortly after the other.
    KillTwo,
    /// `kill -9` of all nodes.
    KillAll,
    /// SIGSTOP one node for 2 to 5 lease periods, then SIGCONT and read from it immediately.
    Pause,
    /// One node is partitioned from all others.
    Isolate,
    /// One node can send but not receive, or vice versa.
    OneWay,
    /// Two nodes cannot reach each other, but both can reach the third.
    Partial,
    /// All traffic to and from one node is delayed.
    SlowNetwork,
    /// Writes on one node fail with `ENOSPC`.
    DiskFull,
    /// Syncs on one node fail. The node must abort.
    DiskFails,
    /// Syncs on one node are slow.
    SlowDisk,
    /// One node stays down until the logs are truncated, then gets snapshots over a slow network.
    Snapshot,
    /// Like `Snapshot`, but the disk is temporarily full during installation.
    SnapshotFull,
    /// Like `Snapshot`, with `kill -9` during installation.
    SnapshotKill,
    /// One node stays sick while the clients of the others are judged.
    Lasting(Sickness),
}

impl Kind {
    /// Every kind, with its number of occurrences per round.
    pub const ROUND: [(Self, usize); 24] = [
        (Self::KillOne, 4),
        (Self::KillTwo, 2),
        (Self::KillAll, 2),
        (Self::Pause, 4),
        (Self::Isolate, 2),
        (Self::OneWay, 2),
        (Self::Partial, 2),
        (Self::SlowNetwork, 1),
        (Self::DiskFull, 2),
        (Self::DiskFails, 2),
        (Self::SlowDisk, 2),
        (Self::Snapshot, 1),
        (Self::SnapshotFull, 2),
        (Self::SnapshotKill, 2),
        (Self::Lasting(Sickness::Disk), 1),
        (Self::Lasting(Sickness::Log), 1),
        (Self::Lasting(Sickness::Engine), 1),
        (Self::Lasting(Sickness::HeldSync), 1),
        (Self::Lasting(Sickness::Compactions), 1),
        (Self::Lasting(Sickness::Cpu), 1),
        (Self::Lasting(Sickness::Lossy), 1),
        (Self::Lasting(Sickness::OneWay), 1),
        (Self::Lasting(Sickness::Partial), 1),
        (Self::Lasting(Sickness::Flapping), 1),
    ];

    /// Returns the name used in text and JSON output.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::KillOne => "kill-one",
            Self::KillTwo => "kill-two",
            Self::KillAll => "kill-all",
            Self::Pause => "pause",
            Self::Isolate => "isolate",
            Self::OneWay => "one-way",
            Self::Partial => "partial",
            Self::SlowNetwork => "slow-network",
            Self::DiskFull => "disk-full",
            Self::DiskFails => "disk-fails",
            Self::SlowDisk => "slow-disk",
            Self::Snapshot => "snapshot",
            Self::SnapshotFull => "snapshot-full",
            Self::SnapshotKill => "snapshot-kill",
            Self::Lasting(sickness) => sickness.name(),
        }
    }
}

/// One event. Nodes are numbered from 0.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Event {
    pub kind: Kind,
    /// All nodes in random order. The event affects the first one or more, depending on its kind.
    pub order: Vec<usize>,
    /// Whether PD's leader is to come first in `order`.
    pub aims_at_pd: bool,
    /// How long the fault lasts. For a lasting one, how long the clients are judged.
    pub hold: Duration,
    /// Added network or sync latency, if applicable.
    pub delay: Duration,
    /// Selects the second variant, for kinds that have two.
    pub other_form: bool,
    /// When to interrupt snapshot installation, if applicable.
    pub moment: Moment,
}

impl fmt::Display for Event {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (a, b) = (self.order[0] + 1, self.order.get(1).map_or(0, |node| node + 1));
        let (name, delay, hold) = (self.kind.name(), self.delay.as_millis(), self.hold.as_millis());
        write!(f, "{name:<13} ")?;
        match self.kind {
            Kind::KillOne => write!(f, "node {a}"),
            Kind::KillTwo => write!(f, "nodes {a} and {b}"),
            Kind::KillAll => write!(f, "all nodes"),
            Kind::Pause | Kind::DiskFull => write!(f, "node {a} for {hold} ms"),
            Kind::Isolate if self.other_form => write!(f, "node {a} for {hold} ms, with resets"),
            Kind::Isolate => write!(f, "node {a} for {hold} ms"),
            Kind::OneWay if self.other_form => write!(f, "node {a} cannot receive for {hold} ms"),
            Kind::OneWay => write!(f, "node {a} cannot send for {hold} ms"),
            Kind::Partial => write!(f, "nodes {a} and {b} for {hold} ms"),
            Kind::SlowNetwork => write!(f, "node {a} by {delay} ms for {hold} ms"),
            Kind::DiskFails => write!(f, "node {a}"),
            Kind::SlowDisk => write!(f, "node {a} by {delay} ms per sync for {hold} ms"),
            Kind::Snapshot => write!(f, "node {a}"),
            Kind::SnapshotFull => write!(f, "node {a} {} for {hold} ms", self.moment),
            Kind::SnapshotKill => write!(f, "node {a} {}", self.moment),
            Kind::Lasting(sickness) => {
                let role = if self.aims_at_pd { " (leads PD)" } else { "" };
                write!(f, "node {a}{role}{}", sickness.describe(self))
            }
        }
    }
}

/// Generates events in shuffled rounds, with the frequencies in [`Kind::ROUND`].
pub struct Events {
    rng: Box<dyn Rng>,
    nodes: usize,
    lease: Duration,
    round: Vec<Kind>,
    left: Vec<Kind>,
}

impl Events {
    /// Creates a generator for all event kinds.
    #[must_use]
    pub fn new(rng: Box<dyn Rng>, nodes: usize, lease: Duration) -> Self {
        let many = Kind::ROUND.iter().flat_map(|(kind, count)| std::iter::repeat_n(*kind, *count));
        Self { rng, nodes, lease, round: many.collect(), left: Vec::new() }
    }

    /// Creates a generator that yields each of `kinds` once per round.
    #[must_use]
    pub fn of(kinds: &[Kind], rng: Box<dyn Rng>, nodes: usize, lease: Duration) -> Self {
        Self { rng, nodes, lease, round: kinds.to_vec(), left: Vec::new() }
    }

    fn pick<T>(&mut self, from: &mut Vec<T>) -> T {
        let at = self.rng.between(0, from.len() as u64);
        from.swap_remove(usize::try_from(at).unwrap())
    }

    fn millis(&mut self, low: u64, high: u64) -> Duration {
        Duration::from_millis(self.rng.between(low, high))
    }

    /// Returns the next event.
    pub fn draw(&mut self) -> Event {
        if self.left.is_empty() {
            self.left.clone_from(&self.round);
        }
        let mut left = std::mem::take(&mut self.left);
        let kind = self.pick(&mut left);
        self.left = left;
        let mut nodes: Vec<usize> = (0..self.nodes).collect();
        let mut order = Vec::new();
        while !nodes.is_empty() {
            order.push(self.pick(&mut nodes));
        }
        let lease = u64::try_from(self.lease.as_millis()).unwrap();
        let none = Duration::ZERO;
        let (hold, delay) = match kind {
            Kind::KillOne | Kind::KillTwo | Kind::KillAll => (self.millis(0, 2_000), none),
            Kind::Pause => (self.millis(2 * lease, 5 * lease), none),
            Kind::DiskFails | Kind::Snapshot => (none, none),
            Kind::SnapshotKill => (self.millis(0, 2_000), none),
            Kind::Isolate | Kind::OneWay | Kind::Partial | Kind::DiskFull | Kind::SnapshotFull => {
                (self.millis(1_000, 5_000), none)
            }
            Kind::SlowNetwork => (self.millis(1_000, 5_000), self.millis(5, 300)),
            Kind::SlowDisk => (self.millis(1_000, 5_000), self.millis(10, 2_000)),
            Kind::Lasting(sickness) => {
                let delay = self.pick(&mut sickness.delays_ms().to_vec());
                (self.millis(4_000, 10_000), Duration::from_millis(delay))
            }
        };
        let aims_at_pd = matches!(kind, Kind::Lasting(_)) && self.rng.between(0, 3) > 0;
        let other_form = self.rng.between(0, 2) == 1;
        let moment = self.pick(&mut vec![
            Moment::Received(256 << 10),
            Moment::GivenUp,
            Moment::Ingested(0),
            Moment::Durable,
        ]);
        Event { kind, order, aims_at_pd, hold, delay, other_form, moment }
    }
}

#[cfg(test)]
mod tests;
