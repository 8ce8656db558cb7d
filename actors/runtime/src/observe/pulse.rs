//! A node's figures over the last few seconds.
//!
//! All counters only grow. A query takes a sample of them and compares it with the sample of an
//! earlier query, so nothing runs while nobody asks. Sleeping actors are never visited one by one.
use super::histogram::Counts;
use crate::env::Env;
use crate::registry::{ActorEntry, ActorId, ActorState, Totals};
use crate::trace::micros;
use std::cmp::Reverse;
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;
use troupe_types::Moment;
pub use troupe_types::report::node::{ActorPulse, Crash, KindPulse, Pulse, Timing, Work};

/// The most actors of one kind in a pulse.
pub const MAX_ACTORS: usize = 200;
/// Older samples are dropped.
const WINDOW: Duration = Duration::from_millis(5500);
/// Queries that follow each other more closely get the same pulse.
const FRESH_FOR: Duration = Duration::from_millis(800);
const CRASHES: usize = 20;
const MAX_PANIC_CHARS: usize = 500;

fn work_of(entry: &ActorEntry) -> Work {
    let [handled, busy_us, wait_us] =
        [&entry.handled, &entry.busy_us, &entry.wait_us].map(|it| it.load(Relaxed));
    Work { handled, busy_us, wait_us }
}

fn work_of_kind(&Totals { handled, busy_us, wait_us, .. }: &Totals) -> Work {
    Work { handled, busy_us, wait_us }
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
            total: work_of(entry),
            recent: Work::default(),
        }
    }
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
                .map(|it| (it.id, (work_of(it), it.depth.load(Relaxed))))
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
        let work = work_of(entry).since(first);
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
            recent: work_of_kind(totals)
                .since(first.kinds.get(kind).map(work_of_kind).unwrap_or_default()),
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
