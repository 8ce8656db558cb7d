//! The simulator's event log: one line per event, with a running hash over all lines.
//!
//! ```text
//!   12.345 s  node 1 → 2   append to replica 5 of region 3: …
//!   time      place        event
//! ```
use std::collections::VecDeque;
use std::fmt;
use std::sync::Mutex;
use tokio::time::Instant;
use troupe_types::NodeId;
use xxhash_rust::xxh3::Xxh3;

/// Number of lines kept for failure reports.
const KEPT: usize = 1_000;

/// Where something happened.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Place {
    /// Not specific to any node.
    World,
    Node(NodeId),
    /// In transit from the first node to the second.
    Link(NodeId, NodeId),
}

impl From<NodeId> for Place {
    fn from(node: NodeId) -> Self {
        Self::Node(node)
    }
}

impl From<(NodeId, NodeId)> for Place {
    fn from((from, to): (NodeId, NodeId)) -> Self {
        Self::Link(from, to)
    }
}

/// A world's event log. Two runs of the same seed must produce identical lines.
pub struct EventLog {
    start: Instant,
    is_printing: bool,
    state: Mutex<State>,
}

struct State {
    hash: Xxh3,
    events: u64,
    last: VecDeque<String>,
}

impl EventLog {
    /// Creates an empty log. If `is_printing`, each line is also printed.
    #[must_use]
    pub fn new(start: Instant, is_printing: bool) -> Self {
        let state = State { hash: Xxh3::new(), events: 0, last: VecDeque::new() };
        Self { start, is_printing, state: Mutex::new(state) }
    }

    /// Returns the time at which the simulation started.
    #[must_use]
    pub fn start(&self) -> Instant {
        self.start
    }

    /// Returns the elapsed virtual time in milliseconds.
    #[must_use]
    pub fn now_ms(&self) -> u64 {
        u64::try_from(self.start.elapsed().as_millis()).unwrap()
    }

    /// Adds an event.
    pub fn note(&self, place: impl Into<Place>, what: fmt::Arguments<'_>) {
        use fmt::Write;
        let mut state = self.state.lock().unwrap();
        // Reuse the oldest line's allocation.
        let mut line = if state.last.len() == KEPT {
            state.last.pop_front().unwrap_or_default()
        } else {
            String::with_capacity(160)
        };
        line.clear();
        let now = self.now_ms();
        let written = write!(line, "{:>5}.{:03} s  ", now / 1000, now % 1000)
            .and_then(|()| match place.into() {
                Place::World => write!(line, "{:<12} ", "everywhere"),
                Place::Node(node) => write!(line, "node {:<7} ", node.get()),
                Place::Link(from, to) => write!(line, "node {from} → {:<3} ", to.get()),
            })
            .and_then(|()| line.write_fmt(what));
        written.expect("writing to a String cannot fail");
        if self.is_printing {
            println!("{line}");
        }
        state.hash.update(line.as_bytes());
        state.events += 1;
        state.last.push_back(line);
    }

    /// Returns the hash of all events and their count.
    #[must_use]
    pub fn digest(&self) -> (u64, u64) {
        let state = self.state.lock().unwrap();
        (state.hash.digest(), state.events)
    }

    /// Returns the last `lines` events, oldest first.
    #[must_use]
    pub fn tail(&self, lines: usize) -> String {
        let state = self.state.lock().unwrap();
        let skipped = state.last.len().saturating_sub(lines);
        state.last.iter().skip(skipped).cloned().collect::<Vec<_>>().join("\n")
    }
}
