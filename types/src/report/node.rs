//! A node's actors, recent figures and log.
use super::histogram::Counts;
use crate::{Generation, UnixMillis};
use serde::{Deserialize, Serialize};

/// An actor's id in its node's registry. 0 means outside any actor, e.g. a gateway or a test.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ActorId(pub u64);

impl std::fmt::Display for ActorId {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}", self.0)
    }
}

/// The lifecycle state of an actor.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ActorState {
    /// Being built by its factory.
    Starting,
    Running,
    /// Crashed and waiting to restart.
    BackingOff,
    /// Out of service after too many crashes.
    Quarantined,
    /// Stopped normally.
    Stopped,
    /// Idle, and not in memory until its next message arrives.
    Asleep,
}

impl ActorState {
    pub const ALL: [Self; 6] = [
        Self::Starting,
        Self::Running,
        Self::BackingOff,
        Self::Quarantined,
        Self::Stopped,
        Self::Asleep,
    ];

    /// Returns the name used in API responses and metrics.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Starting => "starting",
            Self::Running => "running",
            Self::BackingOff => "backing_off",
            Self::Quarantined => "quarantined",
            Self::Stopped => "stopped",
            Self::Asleep => "asleep",
        }
    }
}

/// A record of an actor crash.
#[derive(Clone, Debug)]
pub struct RestartRecord {
    pub at: UnixMillis,
    pub actor: ActorId,
    pub kind: &'static str,
    pub name: String,
    /// The incarnation that crashed.
    pub generation: Generation,
    /// What the supervisor did: `restart`, `quarantine` or `escalate`.
    pub verdict: &'static str,
    /// The panic message.
    pub panic: String,
}

/// What one or more actors did in some period.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Work {
    pub handled: u64,
    /// Time spent in handlers.
    pub busy_us: u64,
    /// Total time that the handled messages spent in mailboxes. If none was handled, the time for
    /// which one is known to have been waiting.
    pub wait_us: u64,
}

impl Work {
    /// Returns the work done after `earlier`.
    #[must_use]
    pub fn since(self, earlier: Self) -> Self {
        Self {
            handled: self.handled.saturating_sub(earlier.handled),
            busy_us: self.busy_us.saturating_sub(earlier.busy_us),
            wait_us: self.wait_us.saturating_sub(earlier.wait_us),
        }
    }

    /// Returns the average time that a message spent in the mailbox.
    #[must_use]
    pub fn mean_wait_us(self) -> u64 {
        self.wait_us / self.handled.max(1)
    }
}

/// Durations within the window, and before it since the node started.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Timing {
    pub recent: Counts,
    pub earlier: Counts,
}

impl Timing {
    /// Splits the counts of `now` into those of `earlier` and the rest.
    #[must_use]
    pub fn between(earlier: Option<&Counts>, now: &Counts) -> Self {
        let earlier = earlier.cloned().unwrap_or_default();
        Self { recent: now.since(&earlier), earlier }
    }
}

/// The state of one actor. See the runtime's `ActorEntry` for its fields.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ActorPulse {
    pub id: u64,
    pub kind: String,
    pub name: String,
    pub parent: u64,
    pub state: ActorState,
    pub generation: u64,
    pub depth: usize,
    pub bytes: usize,
    pub restarts: u64,
    pub dropped: u64,
    pub refused: u64,
    pub last_message: String,
    pub max_wait_us: u64,
    /// Since it was first started.
    pub total: Work,
    /// Within the window.
    pub recent: Work,
}

/// The actors of one kind.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct KindPulse {
    pub kind: String,
    pub actors: u64,
    pub asleep: u64,
    pub depth: u64,
    pub recent: Work,
    /// Those that most deserve a look: out of service, then by the time that their messages waited.
    pub first: Vec<ActorPulse>,
}

/// A recent crash of an actor.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Crash {
    pub at: UnixMillis,
    pub actor: u64,
    pub name: String,
    pub verdict: String,
    pub panic: String,
}

/// A node's figures.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Pulse {
    /// The length of the window; 0 if nobody has asked recently.
    pub window_us: u64,
    pub reads: Timing,
    pub writes: Timing,
    /// Within the window.
    pub failures: u64,
    /// Syncs of the Raft log, by the name of the Store.
    pub syncs: Vec<(String, Timing)>,
    pub kinds: Vec<KindPulse>,
    /// Newest first.
    pub crashes: Vec<Crash>,
}

/// The severity of a line.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Level {
    Debug,
    Info,
    Warn,
    Error,
}

impl Level {
    /// The levels' names, least severe first.
    pub const NAMES: &[&str] = &["debug", "info", "warn", "error"];

    /// Returns the level's name.
    #[must_use]
    pub fn name(self) -> &'static str {
        Self::NAMES[self as usize]
    }

    /// Finds a level by its name.
    #[must_use]
    pub fn from_name(name: &str) -> Option<Self> {
        [Self::Debug, Self::Info, Self::Warn, Self::Error].into_iter().find(|it| it.name() == name)
    }
}

/// One line of the log.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogLine {
    /// Counts the process's lines, from 1.
    pub number: u64,
    pub at: UnixMillis,
    pub level: Level,
    /// The message, followed by its fields.
    pub text: String,
}
