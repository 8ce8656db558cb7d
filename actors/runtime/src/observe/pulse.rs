//! A node's figures over the last few seconds.
//!
//! All counters only grow. A query takes a sample of them and compares it with the sample of an
//! earlier query, so nothing runs while nobody asks. Sleeping actors are never visited one by one.
use super::histogram::Counts;
use crate::env::Env;
use crate::registry::{ActorEntry, ActorId, ActorState, Totals};
use crate::trace::micros;
use serde::{Deserialize, Serialize};
use std::cmp::Reverse;
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;
use troupe_types::{Moment, UnixMillis};

/// The most actors of one kind in a pulse.
pub const MAX_ACTORS: usize = 200;
/// Older samples are dropped.
const WINDOW: Duration = Duration::from_millis(5500);
/// Queries that follow each other more closely get the same pulse.
const FRESH_FOR: Duration = Duration::from_millis(800);
const CRASHES: usize = 20;
const MAX_PANIC_CHARS: usize = 500;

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
    fn of(entry: &ActorEntry) -> Self {
        let [handled, busy_us, wait_us] =
            [&entry.handled, &entry.busy_us, &entry.wait_us].map(|it| it.load(Relaxed));
        Self { handled, busy_us, wait_us }
    }

    fn of_kind(&Totals { handled, busy_us, wait_us, .. }: &Totals) -> Self {
        Self { handled, busy_us, wait_us }
    }

    fn since(self, earlier: Self) -> Self {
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

/// The state of one actor. See [`ActorEntry`] for its fields.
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

impl From<&ActorEntry> for ActorPulse {
    fn from(entry: &ActorEntry) -> Self {
        Self {
            id: entry.id.0,
            kind: entry.kind.to_owned(),
            name: entry.name.to_string(),
            parent: entry.parent.0,
            state: entry.state(),
            generation: entry.generation().get(),
            depth: entry.depth.load(Relaxed),
            bytes: entry.bytes.load(Relaxed),
            restarts: entry.restarts(),
            dropped: entry.dropped.load(Relaxed),
            refused: entry.refused.load(Relaxed),
            last_message: entry.last_message().to_owned(),
            max_wait_us: entry.max_wait_us.load(Relaxed),
            total: Work::of(entry),
            recent: Work::default(),
        }
    }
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

/// Durations within the window, and before it since the node started.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Timing {
    pub recent: Counts,
    pub earlier: Counts,
}

impl Timing {
    fn between(earlier: Option<&Counts>, now: &Counts) -> Self {
        let earlier = earlier.cloned().unwrap_or_default();
        Self { recent: now.since(&earlier), earlier }
    }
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

/// All counters at one time.
struct Sample {
    at: Moment,
    reads: Counts,
    writes: Counts,
    failures: u64,
    syncs: BTreeMap<String, Counts>,
    kinds: BTreeMap<&'static str, Totals>,
    /// Each actor's work so far, and the number of messages in its mailbox.
    actors: BTreeMap<ActorId, (Work, usize)>,
}

impl Sample {
    fn take(env: &Env, actors: &[Arc<ActorEntry>]) -> Self {
        let observer = &env.observer;
        Self {
            at: env.now(),
            reads: observer.reads.counts(),
            writes: observer.writes.counts(),
            failures: observer.failures.load(Relaxed),
            syncs: observer.syncs(),
            kinds: env.registry.totals(),
            actors: actors
                .iter()
                .map(|it| (it.id, (Work::of(it), it.depth.load(Relaxed))))
                .collect(),
        }
    }
}

/// The samples of recent queries, and the pulse that the last of them produced.
#[derive(Default)]
pub(super) struct Window {
    /// Oldest first.
    samples: VecDeque<Sample>,
    latest: Pulse,
}

impl Window {
    /// Returns the node's pulse, with at most `actors` actors of each kind.
    pub(super) fn pulse(&mut self, env: &Env, actors: usize) -> Pulse {
        let now = env.now();
        if self.samples.back().is_none_or(|last| now.since(last.at) >= FRESH_FOR) {
            let entries = env.registry.list(MAX_ACTORS);
            self.samples.retain(|sample| now.since(sample.at) <= WINDOW);
            self.samples.push_back(Sample::take(env, &entries));
            self.latest = self.compare(env, &entries);
        }
        let mut pulse = self.latest.clone();
        pulse.kinds.iter_mut().for_each(|kind| kind.first.truncate(actors));
        pulse
    }

    /// Returns the state of one actor.
    pub(super) fn actor(&self, entry: &ActorEntry, now: Moment) -> ActorPulse {
        ActorPulse { recent: self.recent_work(entry, now), ..entry.into() }
    }

    /// An actor that has just woken counts from the first sample that includes it.
    fn recent_work(&self, entry: &ActorEntry, now: Moment) -> Work {
        let recent = self.samples.iter().filter(|sample| now.since(sample.at) <= WINDOW);
        let mut samples = recent.filter_map(|it| Some((it.at, *it.actors.get(&entry.id)?)));
        let Some((_, (first, _))) = samples.clone().next() else { return Work::default() };
        let work = Work::of(entry).since(first);
        // Waits are counted when they end, which would hide an actor that is stuck.
        let is_stuck = work.handled == 0 && entry.depth.load(Relaxed) > 0;
        match samples.find(|(_, (_, depth))| is_stuck && *depth > 0) {
            Some((at, _)) => Work { wait_us: micros(now.since(at)), ..work },
            None => work,
        }
    }

    fn compare(&self, env: &Env, entries: &[Arc<ActorEntry>]) -> Pulse {
        let (Some(first), Some(last)) = (self.samples.front(), self.samples.back()) else {
            return Pulse::default();
        };
        let sync = |(store, now): (&String, &Counts)| {
            (store.clone(), Timing::between(first.syncs.get(store), now))
        };
        let kind = |(&kind, totals): (&&str, &Totals)| KindPulse {
            kind: kind.to_owned(),
            actors: totals.actors,
            asleep: totals.asleep,
            depth: totals.depth,
            recent: Work::of_kind(totals)
                .since(first.kinds.get(kind).map(Work::of_kind).unwrap_or_default()),
            first: self.notable(entries.iter().filter(|entry| entry.kind == kind), last.at),
        };
        Pulse {
            window_us: micros(last.at.since(first.at)),
            reads: Timing::between(Some(&first.reads), &last.reads),
            writes: Timing::between(Some(&first.writes), &last.writes),
            failures: last.failures - first.failures,
            syncs: last.syncs.iter().map(sync).collect(),
            kinds: last.kinds.iter().map(kind).collect(),
            crashes: crashes(env),
        }
    }

    fn notable<'a>(
        &self,
        entries: impl Iterator<Item = &'a Arc<ActorEntry>>,
        now: Moment,
    ) -> Vec<ActorPulse> {
        let mut entries: Vec<_> = entries.collect();
        entries.sort_by_cached_key(|entry| {
            let is_out = matches!(entry.state(), ActorState::BackingOff | ActorState::Quarantined);
            let (depth, work) = (entry.depth.load(Relaxed), self.recent_work(entry, now));
            let is_stuck = work.handled == 0 && work.wait_us > 0;
            Reverse((is_out, is_stuck, work.wait_us, depth, entry.state() != ActorState::Asleep))
        });
        entries.into_iter().take(MAX_ACTORS).map(|entry| self.actor(entry, now)).collect()
    }
}

fn crashes(env: &Env) -> Vec<Crash> {
    let records = env.registry.restarts().into_iter().rev().take(CRASHES);
    records
        .map(|it| Crash {
            at: it.at,
            actor: it.actor.0,
            name: it.name,
            verdict: it.verdict.to_owned(),
            panic: it.panic.chars().take(MAX_PANIC_CHARS).collect(),
        })
        .collect()
}
