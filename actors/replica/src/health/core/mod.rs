//! Judges a Store's health from its own delays and its peers' notes. Pure.
mod peers;
mod probation;
mod samples;

use peers::Peers;
use samples::Samples;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use troupe_runtime::observe::health::{HealthNote, Sickness, Symptom};
use troupe_types::{Moment, StoreId};

/// The average time between two ticks. It does not follow Raft's timers, because disks do not.
pub const INTERVAL: Duration = Duration::from_millis(500);
/// A delay is a symptom if it is this many times the normal one, and at least [`least_delay`].
const FACTOR: u32 = 4;
/// Stands in for the peers' delays while there is nobody to compare with.
const NORMAL_ALONE: Duration = Duration::from_millis(25);
/// A symptom must be seen with this many ticks in a row, so that the peers' notes have caught up.
const CONFIRMATIONS: u32 = 2;
/// A pause counts as at most this many samples, so one alone is no sickness.
const SAMPLES_PER_PAUSE: u32 = 3;
/// Each relapse within ten periods doubles the least time that a Store stays sick, this many times.
const MAX_RELAPSES: u32 = 6;

/// Returns the shortest delay that is worth moving leaders for.
fn least_delay(symptom: Symptom) -> Duration {
    Duration::from_millis(match symptom {
        Symptom::Log | Symptom::Engine | Symptom::Compactions => 20,
        Symptom::Cpu | Symptom::Network | Symptom::Flapping => 50,
        // Followers read little, so a leader's reads often have nothing to be compared with.
        Symptom::Reads | Symptom::Memory => 100,
    })
}

fn sorted<T: Ord>(values: impl Iterator<Item = T>) -> Vec<T> {
    let mut values: Vec<_> = values.collect();
    values.sort_unstable();
    values
}

/// Returns the largest value that more than half of `values` reach.
fn lower_median<T: Ord + Copy>(values: impl Iterator<Item = T>) -> Option<T> {
    let values = sorted(values);
    values.get(values.len().checked_sub(1)? / 2).copied()
}

/// What a Store has measured since the last tick.
#[derive(Clone, Debug, Default)]
pub struct Measured {
    /// The delays of the kinds of work that there was.
    pub delays: Vec<(Symptom, Duration)>,
    /// How late this tick is.
    pub lateness: Duration,
    /// The share of the time in which the main thread was not at work, from 0 to 1.
    pub idle_share: f64,
    /// The engine holds writes back until its compactions have caught up.
    pub is_in_debt: bool,
}

/// The judge of one Store.
#[derive(Debug)]
pub struct HealthCore {
    me: StoreId,
    /// The time within which a second outage is flapping; also the unit of the times for relapses.
    period: Duration,
    samples: BTreeMap<Symptom, Samples>,
    peers: Peers,
    note: HealthNote,
    /// The ticks in a row that have found a symptom.
    findings: u32,
    relapses: u32,
    sick_until: Moment,
    recovered_at: Option<Moment>,
}

impl HealthCore {
    /// Creates the judge of a healthy Store. `life` must differ from that of its last start.
    #[must_use]
    pub fn new(me: StoreId, life: u64, period: Duration) -> Self {
        Self {
            me,
            period,
            samples: BTreeMap::new(),
            peers: Peers::default(),
            note: HealthNote { life, ..HealthNote::default() },
            findings: 0,
            relapses: 0,
            sick_until: Moment(0),
            recovered_at: None,
        }
    }

    /// Returns what this Store tells others.
    #[must_use]
    pub fn note(&self) -> &HealthNote {
        &self.note
    }

    /// Returns the Stores that are known to be sick, including this one.
    #[must_use]
    pub fn sick_stores(&self) -> BTreeSet<StoreId> {
        let own = self.note.sickness.map(|_| self.me);
        self.peers.sick(self.period).chain(self.peers.unreliable()).chain(own).collect()
    }

    /// Returns the sick Stores that must lose their support, because they cannot hand their leaders
    /// over. That includes this one if its reads are slow, because waking a leader takes reads.
    #[must_use]
    pub fn helpless_stores(&self) -> BTreeSet<StoreId> {
        let cannot_read = |it: Sickness| it.symptom == Symptom::Reads && !it.is_past;
        let gives_up = self.note.sickness.is_some_and(cannot_read) && self.peers.has_healthy();
        let own = gives_up.then_some(self.me);
        self.peers.unreliable().into_iter().chain(own).collect()
    }

    /// Returns the Stores whose links may be losing packets.
    #[must_use]
    pub fn doubted_stores(&self) -> &BTreeSet<StoreId> {
        self.peers.doubted()
    }

    /// Updates the verdict, and returns those of the sorted `neighbours` to ask for their notes.
    pub fn tick(
        &mut self,
        measured: &Measured,
        neighbours: &[StoreId],
        now: Moment,
    ) -> Vec<StoreId> {
        for (symptom, delay) in &measured.delays {
            self.samples.entry(*symptom).or_default().add(*delay, now);
        }
        // A thread that is late because it works is busy, and its successor would be just as busy.
        let starved = measured.lateness.mul_f64(measured.idle_share);
        for _ in (0..SAMPLES_PER_PAUSE).take_while(|missed| INTERVAL * *missed <= starved) {
            self.samples.entry(Symptom::Cpu).or_default().add(starved, now);
        }
        let asked = self.peers.tick(self.me, neighbours, now);
        self.decide(self.examine(measured, now), now);
        let own = self.samples.iter().map(|(symptom, samples)| (*symptom, samples.familiar()));
        self.note.delays = own.chain([(Symptom::Network, self.peers.familiar_delay())]).collect();
        self.note.watched = self.peers.receptions(self.period, now);
        asked
    }

    /// Records the note of `store`, which was asked for at `sent`. Returns whether to ask again at once.
    pub fn hear(&mut self, store: StoreId, note: HealthNote, sent: Moment, now: Moment) -> bool {
        self.peers.hear(store, note, (sent, now))
    }

    /// Records that `store` has answered without a note.
    pub fn excuse(&mut self, store: StoreId) {
        self.peers.excuse(store);
    }

    /// Records that the traffic to `store` takes another path, which may be longer.
    pub fn reroute(&mut self, store: StoreId) {
        self.peers.reroute(store);
    }

    /// Returns the first symptom. A node that lacks CPU has all the others too, so that comes first.
    fn examine(&self, measured: &Measured, now: Moment) -> Option<Sickness> {
        let testimonies = self.peers.testimonies(self.me, now);
        let receptions = || testimonies.iter();
        let late = lower_median(receptions().map(|it| it.delay.mul_f64(measured.idle_share)));
        let own = self.samples.iter().map(|(symptom, samples)| (*symptom, samples.lasting(now)));
        let mut delays = own.chain(late.map(|delay| (Symptom::Network, delay)));
        let found = delays.find_map(|(symptom, delay)| {
            let normal =
                if planted!(PeersIgnored) { Duration::ZERO } else { self.normal(symptom, now) };
            let limit = least_delay(symptom).max(normal * FACTOR);
            // A Store that hovers around the limit must not keep changing its mind.
            let limit = if self.note.sickness.is_some() { limit / 2 } else { limit };
            let is_debt = symptom == Symptom::Engine && measured.is_in_debt;
            let symptom = if is_debt { Symptom::Compactions } else { symptom };
            (delay >= limit).then_some(Sickness { symptom, delay, normal, is_past: false })
        });
        let is_flapping = lower_median(receptions().map(|it| it.is_flapping)) == Some(true);
        let (symptom, delay, normal) = (Symptom::Flapping, Duration::ZERO, Duration::ZERO);
        found.or(is_flapping.then_some(Sickness { symptom, delay, normal, is_past: false }))
    }

    /// Returns the delay that most healthy peers stay within.
    fn normal(&self, symptom: Symptom, now: Moment) -> Duration {
        let has_healthy = self.peers.notes(now).any(|it| it.sickness.is_none());
        let notes = self.peers.notes(now).filter(|it| it.sickness.is_none() || !has_healthy);
        let delays = sorted(notes.map(|it| it.delays.get(&symptom).copied().unwrap_or_default()));
        delays.get(delays.len() / 2).copied().unwrap_or(NORMAL_ALONE)
    }

    fn decide(&mut self, found: Option<Sickness>, now: Moment) {
        self.findings = if found.is_some() { self.findings.saturating_add(1) } else { 0 };
        // A Store that only waits out a relapse is better than peers that are all sick.
        let peers_sick = self.peers.notes(now).map(|it| it.sickness.is_some());
        let is_needed = peers_sick.min() == Some(true);
        match (self.note.sickness, found) {
            (None, Some(_)) if self.findings < CONFIRMATIONS => {}
            (None, Some(_)) => {
                // A Store may look healthy only because it has no leaders.
                let is_relapse =
                    self.recovered_at.is_some_and(|at| now.since(at) < self.period * 10);
                self.relapses = if is_relapse { MAX_RELAPSES.min(self.relapses + 1) } else { 0 };
                self.sick_until = now.after(self.period * ((1 << self.relapses) - 1));
                self.note.sickness = found;
            }
            (Some(_), None) if now >= self.sick_until || is_needed => {
                (self.note.sickness, self.recovered_at) = (None, Some(now));
            }
            (known, found) => {
                self.note.sickness = found.or(known.map(|it| Sickness { is_past: true, ..it }));
            }
        }
    }
}
