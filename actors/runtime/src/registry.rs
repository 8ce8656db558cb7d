//! The identity, state and statistics of every actor on a node. Cells update it with a few relaxed
//! atomic operations per message; the actors page and the metrics read it.
use super::trace::micros;
use crate::cell::recorder::Recorder;
use std::collections::{BTreeMap, VecDeque};
use std::sync::atomic::{AtomicU8, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use troupe_types::Generation;
pub use troupe_types::report::node::{ActorId, ActorState, RestartRecord};

/// An actor's registry entry, preserved across restarts.
pub struct ActorEntry {
    pub id: ActorId,
    /// Kind, such as `region_peer`.
    pub kind: &'static str,
    /// Name, such as `store-1/region-7`.
    pub name: Box<str>,
    /// The actor's supervisor.
    pub parent: ActorId,
    state: AtomicU8,
    generation: AtomicU64,
    restarts: AtomicU64,
    last_message: parking_lot::Mutex<&'static str>,
    /// Messages in the mailbox.
    pub depth: AtomicUsize,
    /// Bytes in the mailbox.
    pub bytes: AtomicUsize,
    /// Messages taken from the mailbox, including those that had expired.
    pub handled: AtomicU64,
    /// Droppable messages dropped because the mailbox was full or the actor down.
    pub dropped: AtomicU64,
    /// Requests rejected because the mailbox was full.
    pub refused: AtomicU64,
    /// Longest time any message has spent in the mailbox, in microseconds.
    pub max_wait_us: AtomicU64,
    /// Time spent working, in microseconds.
    pub busy_us: AtomicU64,
    /// Total time that handled messages have spent in the mailbox, in microseconds.
    pub wait_us: AtomicU64,
    pub recorder: Recorder,
}

impl ActorEntry {
    /// Returns the current state.
    #[must_use]
    #[inline]
    pub fn state(&self) -> ActorState {
        ActorState::ALL[usize::from(self.state.load(Ordering::Relaxed))]
    }

    /// Sets the state.
    pub fn set_state(&self, state: ActorState) {
        let index = ActorState::ALL.iter().position(|other| *other == state).unwrap_or_default();
        self.state.store(u8::try_from(index).unwrap_or_default(), Ordering::Relaxed);
    }

    /// Returns the generation of the current incarnation.
    #[must_use]
    #[inline]
    pub fn generation(&self) -> Generation {
        Generation(self.generation.load(Ordering::Relaxed))
    }

    /// Starts a new incarnation with empty mailbox counters and returns its generation.
    pub fn next_generation(&self) -> Generation {
        self.depth.store(0, Ordering::Relaxed);
        self.bytes.store(0, Ordering::Relaxed);
        Generation(self.generation.fetch_add(1, Ordering::Relaxed) + 1)
    }

    /// Returns how many times the actor has been restarted after a crash.
    #[must_use]
    pub fn restarts(&self) -> u64 {
        self.restarts.load(Ordering::Relaxed)
    }

    /// Returns the name of the last message handled.
    #[must_use]
    pub fn last_message(&self) -> &'static str {
        *self.last_message.lock()
    }

    /// Counts time that the actor has worked, on its own thread or another.
    #[inline]
    pub fn add_busy(&self, time: Duration) {
        self.busy_us.fetch_add(micros(time), Ordering::Relaxed);
    }

    #[inline]
    pub(crate) fn set_last_message(&self, name: &'static str) {
        *self.last_message.lock() = name;
    }
}

/// Number of recent crashes kept for diagnosis.
const RESTARTS_KEPT: usize = 256;

/// The summed statistics of the actors of one kind.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Totals {
    pub actors: u64,
    pub asleep: u64,
    pub depth: u64,
    pub bytes: u64,
    pub handled: u64,
    pub dropped: u64,
    pub refused: u64,
    pub restarts: u64,
    pub busy_us: u64,
    pub wait_us: u64,
}

impl Totals {
    /// Applies `change` to each total and the figure that `entry` contributes to it.
    fn update(&mut self, entry: &ActorEntry, change: fn(u64, u64) -> u64) {
        let figures = [
            (&mut self.actors, 1),
            (&mut self.depth, entry.depth.load(Ordering::Relaxed) as u64),
            (&mut self.bytes, entry.bytes.load(Ordering::Relaxed) as u64),
            (&mut self.handled, entry.handled.load(Ordering::Relaxed)),
            (&mut self.dropped, entry.dropped.load(Ordering::Relaxed)),
            (&mut self.refused, entry.refused.load(Ordering::Relaxed)),
            (&mut self.restarts, entry.restarts()),
            (&mut self.busy_us, entry.busy_us.load(Ordering::Relaxed)),
            (&mut self.wait_us, entry.wait_us.load(Ordering::Relaxed)),
        ];
        figures.into_iter().for_each(|(total, figure)| *total = change(*total, figure));
    }
}

/// Sleeping actors are kept apart, because nothing may loop over all of them.
#[derive(Default)]
struct Actors {
    awake: BTreeMap<ActorId, Arc<ActorEntry>>,
    asleep: BTreeMap<&'static str, Sleepers>,
    /// What removed actors of each kind had done, so that the totals never go back.
    retired: BTreeMap<&'static str, Totals>,
}

/// The sleeping actors of one kind. Their statistics do not change.
#[derive(Default)]
struct Sleepers {
    entries: BTreeMap<ActorId, Arc<ActorEntry>>,
    totals: Totals,
}

impl Actors {
    fn remove(&mut self, id: ActorId) -> Option<Arc<ActorEntry>> {
        self.awake.remove(&id).or_else(|| {
            self.asleep.values_mut().find_map(|sleepers| {
                let entry = sleepers.entries.remove(&id)?;
                sleepers.totals.update(&entry, u64::saturating_sub);
                Some(entry)
            })
        })
    }
}

/// The actors on a node and their recent crashes.
#[derive(Default)]
pub struct Registry {
    next: AtomicU64,
    actors: parking_lot::RwLock<Actors>,
    restarts: Mutex<VecDeque<RestartRecord>>,
}

impl Registry {
    /// Creates an empty registry.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Registers an actor and returns its entry.
    pub fn register(
        &self,
        kind: &'static str,
        name: String,
        parent: ActorId,
        recorder_inputs: usize,
    ) -> Arc<ActorEntry> {
        let id = ActorId(self.next.fetch_add(1, Ordering::Relaxed) + 1);
        let entry = Arc::new(ActorEntry {
            id,
            kind,
            name: name.into(),
            parent,
            state: AtomicU8::new(0),
            generation: AtomicU64::new(0),
            restarts: AtomicU64::new(0),
            last_message: "".into(),
            depth: AtomicUsize::new(0),
            bytes: AtomicUsize::new(0),
            handled: AtomicU64::new(0),
            dropped: AtomicU64::new(0),
            refused: AtomicU64::new(0),
            max_wait_us: AtomicU64::new(0),
            busy_us: AtomicU64::new(0),
            wait_us: AtomicU64::new(0),
            recorder: Recorder::new(recorder_inputs),
        });
        self.actors.write().awake.insert(id, entry.clone());
        entry
    }

    /// Removes an actor that has stopped permanently.
    pub fn remove(&self, id: ActorId) {
        let mut actors = self.actors.write();
        if let Some(entry) = actors.remove(id) {
            actors.retired.entry(entry.kind).or_default().update(&entry, u64::saturating_add);
        }
    }

    /// Records that an actor has fallen asleep or woken.
    pub(crate) fn set_asleep(&self, entry: &ActorEntry, is_asleep: bool) {
        let mut actors = self.actors.write();
        let Some(entry) = actors.remove(entry.id) else { return };
        if is_asleep {
            entry.set_state(ActorState::Asleep);
            let sleepers = actors.asleep.entry(entry.kind).or_default();
            sleepers.totals.update(&entry, u64::saturating_add);
            sleepers.entries.insert(entry.id, entry);
        } else {
            entry.set_state(ActorState::Running);
            actors.awake.insert(entry.id, entry);
        }
    }

    /// Removes the quarantined actor called `name`, which will restart under a new id.
    pub fn forget_quarantined(&self, name: &str) {
        let mut all = self.list(0).into_iter();
        let old = all.find(|it| *it.name == *name && it.state() == ActorState::Quarantined);
        old.inspect(|entry| self.remove(entry.id));
    }

    /// Returns the entry for `id`.
    #[must_use]
    pub fn get(&self, id: ActorId) -> Option<Arc<ActorEntry>> {
        let actors = self.actors.read();
        let asleep = || actors.asleep.values().find_map(|sleepers| sleepers.entries.get(&id));
        actors.awake.get(&id).or_else(asleep).cloned()
    }

    /// Returns the actors that are awake and the first `sleepers` sleeping ones of each kind,
    /// ordered by id.
    #[must_use]
    pub fn list(&self, sleepers: usize) -> Vec<Arc<ActorEntry>> {
        let actors = self.actors.read();
        let asleep = actors.asleep.values().flat_map(|it| it.entries.values().take(sleepers));
        let mut all: Vec<_> = actors.awake.values().chain(asleep).cloned().collect();
        drop(actors);
        all.sort_by_key(|entry| entry.id);
        all
    }

    /// Returns the statistics of each kind of actor.
    #[must_use]
    pub fn totals(&self) -> BTreeMap<&'static str, Totals> {
        let actors = self.actors.read();
        let asleep = |it: &Sleepers| Totals { asleep: it.totals.actors, ..it.totals };
        let mut all: BTreeMap<_, _> =
            actors.asleep.iter().map(|(kind, sleepers)| (*kind, asleep(sleepers))).collect();
        for entry in actors.awake.values() {
            all.entry(entry.kind).or_default().update(entry, u64::saturating_add);
        }
        for (kind, retired) in &actors.retired {
            let totals = all.entry(kind).or_default();
            totals.handled += retired.handled;
            totals.dropped += retired.dropped;
            totals.refused += retired.refused;
            totals.restarts += retired.restarts;
            totals.busy_us += retired.busy_us;
            totals.wait_us += retired.wait_us;
        }
        all
    }

    /// Records a crash.
    pub fn record_restart(&self, record: RestartRecord) {
        if record.verdict == "restart"
            && let Some(entry) = self.get(record.actor)
        {
            entry.restarts.fetch_add(1, Ordering::Relaxed);
        }
        if let Ok(mut restarts) = self.restarts.lock() {
            if restarts.len() == RESTARTS_KEPT {
                restarts.pop_front();
            }
            restarts.push_back(record);
        }
    }

    /// Returns recent crashes, oldest first.
    #[must_use]
    pub fn restarts(&self) -> Vec<RestartRecord> {
        self.restarts.lock().map(|all| all.iter().cloned().collect()).unwrap_or_default()
    }
}

#[cfg(test)]
mod tests;
