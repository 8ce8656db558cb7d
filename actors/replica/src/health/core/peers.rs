//! Fetches the notes of other Stores, and records how their answers arrive.
use super::samples::Samples;
use super::{INTERVAL, least_delay, lower_median};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;
use troupe_runtime::observe::health::{HealthNote, Reception, Symptom};
use troupe_types::{Moment, StoreId};

/// A Store watches this many neighbours on each side in the order of [`place`], so they watch it too.
const WATCHED_PER_SIDE: usize = 4;
/// It asks this many of the others with each tick, only to learn whether they are sick.
const VISITED: usize = 2;
/// After a late answer, a peer is asked this often with each tick. One question would miss most losses.
const QUESTIONS_IN_DOUBT: u8 = 12;
/// An older note is not used for comparisons.
const NOTE_LIFE: Duration = INTERVAL.saturating_mul(10);
/// A silence of this length is an outage, as is a restart.
const OUTAGE: Duration = INTERVAL.saturating_mul(4);
/// A delay that lasts for this long is taken for distance.
const DISTANCE_AFTER: Duration = Duration::from_secs(12 * 3600);

/// Scatters the Stores on a ring. Those with consecutive ids are often in one zone, and share no Region.
fn place(store: StoreId) -> u64 {
    store.get().wrapping_mul(0x9E37_79B9_7F4A_7C15)
}

#[derive(Debug, Default)]
struct Peer {
    note: Option<HealthNote>,
    heard_at: Moment,
    /// Since when it has answered without an outage.
    steady_since: Moment,
    /// When its latest outages ended, newest first.
    outages: VecDeque<Moment>,
    /// The shortest round trip, and when one like it was last seen.
    usual: Option<(Duration, Moment)>,
    /// When the latest question was sent, until it is answered.
    asked_at: Option<Moment>,
    questions_left: u8,
    slowest: Duration,
    delays: Samples,
}

impl Peer {
    fn take_sample(&mut self, now: Moment) {
        let waited = self.asked_at.map(|at| now.since(at)).unwrap_or_default();
        let took = std::mem::take(&mut self.slowest).max(waited);
        if let Some((usual, _)) = self.usual {
            self.delays.add(took.saturating_sub(usual + usual / 4), now);
        }
    }

    fn is_in_doubt(&self) -> bool {
        self.delays.longest() >= least_delay(Symptom::Network)
    }

    fn time_answer(&mut self, sent: Moment, now: Moment) {
        let took = now.since(sent);
        self.usual = match self.usual {
            Some((usual, _)) if took <= usual * 2 => Some((usual.min(took), now)),
            Some((_, at)) if now.since(at) < DISTANCE_AFTER => self.usual,
            _ => Some((took, now)),
        };
    }

    /// Two outages within `period` are flapping, and so are four within ten periods.
    fn is_flapping(&self, period: Duration, now: Moment) -> bool {
        let is_within = |nth, time| self.outages.get(nth).is_some_and(|at| now.since(*at) < time);
        is_within(1, period) || is_within(3, period * 10)
    }
}

/// The Stores that share a Region with this one.
#[derive(Debug, Default)]
pub(super) struct Peers {
    all: BTreeMap<StoreId, Peer>,
    watched: BTreeSet<StoreId>,
    visited: usize,
}

impl Peers {
    /// Samples the answers to the last tick's questions, and returns the Stores to ask now.
    /// `neighbours` is sorted.
    pub(super) fn tick(
        &mut self,
        me: StoreId,
        neighbours: &[StoreId],
        now: Moment,
    ) -> Vec<StoreId> {
        self.all.retain(|store, _| neighbours.binary_search(store).is_ok());
        let mut ring = neighbours.to_vec();
        ring.sort_unstable_by_key(|store| place(*store).wrapping_sub(place(me)));
        let ring = ring.into_iter();
        let sides = ring.clone().take(WATCHED_PER_SIDE).chain(ring.rev().take(WATCHED_PER_SIDE));
        self.watched = sides.collect();
        let doubted = self.doubted_by_others(me);
        for store in &self.watched {
            let peer = self.all.entry(*store).or_default();
            peer.take_sample(now);
            let is_in_doubt = peer.is_in_doubt() || doubted.contains(store);
            peer.questions_left = if is_in_doubt { QUESTIONS_IN_DOUBT - 1 } else { 0 };
            peer.asked_at = Some(now);
        }
        self.visited = (self.visited + VISITED).checked_rem(neighbours.len()).unwrap_or(0);
        let mut asked = self.watched.clone();
        asked.extend(neighbours.iter().skip(self.visited).take(VISITED));
        asked.into_iter().collect()
    }

    /// Records the answer to a question that left at `sent`. Returns whether to ask again at once.
    pub(super) fn hear(
        &mut self,
        store: StoreId,
        note: HealthNote,
        (sent, now): (Moment, Moment),
    ) -> bool {
        let mut peer = self.all.remove(&store).unwrap_or_default();
        let is_back =
            |old: &HealthNote| old.life != note.life || now.since(peer.heard_at) >= OUTAGE;
        if peer.note.as_ref().is_none_or(is_back) {
            // If nobody else was heard meanwhile, the outage may have been this Store's.
            let was_heard = |other: &Peer| {
                other.steady_since <= peer.heard_at && now.since(other.heard_at) < OUTAGE
            };
            if peer.note.is_some() && self.watched.contains(&store) && self.watched().any(was_heard)
            {
                peer.outages.truncate(3);
                peer.outages.push_front(now);
            }
            (peer.steady_since, peer.delays) = (now, Samples::default());
        }
        (peer.note, peer.heard_at) = (Some(note), now);
        peer.time_answer(sent, now);
        let mut asks_again = false;
        if peer.asked_at == Some(sent) {
            peer.slowest = peer.slowest.max(now.since(sent));
            asks_again = peer.questions_left > 0;
            peer.questions_left = peer.questions_left.saturating_sub(1);
            peer.asked_at = asks_again.then_some(now);
        }
        self.all.insert(store, peer);
        asks_again
    }

    /// Returns the Stores at either end of a link that a peer has doubts about. Sharing doubts finds a
    /// rare loss sooner.
    fn doubted_by_others(&self, me: StoreId) -> BTreeSet<StoreId> {
        let notes =
            self.watched.iter().filter_map(|it| Some((*it, self.all.get(it)?.note.as_ref()?)));
        let links = notes.flat_map(|(from, note)| note.watched.iter().map(move |it| (from, it)));
        let doubted = links.filter(|(_, (_, reception))| reception.is_in_doubt);
        doubted.map(|(from, (to, _))| if *to == me { from } else { *to }).collect()
    }

    fn watched(&self) -> impl Iterator<Item = &Peer> {
        self.watched.iter().filter_map(|store| self.all.get(store))
    }

    /// Returns the recent notes of the watched Stores.
    pub(super) fn notes(&self, now: Moment) -> impl Iterator<Item = &HealthNote> {
        let recent = self.watched().filter(move |it| now.since(it.heard_at) < NOTE_LIFE);
        recent.filter_map(|it| it.note.as_ref())
    }

    /// Returns the Stores that last said that they were sick.
    pub(super) fn sick(&self) -> impl Iterator<Item = StoreId> {
        let is_sick = |peer: &Peer| peer.note.as_ref().is_some_and(|it| it.sickness.is_some());
        self.all.iter().filter(move |(_, peer)| is_sick(peer)).map(|(store, _)| *store)
    }

    /// Returns how the answers of each watched Store arrive.
    pub(super) fn receptions(&self, period: Duration, now: Moment) -> BTreeMap<StoreId, Reception> {
        let reception = |store: &StoreId| {
            // A Store that returns would take the delays of its absence for a symptom.
            let peer = self.all.get(store).filter(|it| now.since(it.heard_at) < OUTAGE)?;
            let (is_in_doubt, is_flapping) = (peer.is_in_doubt(), peer.is_flapping(period, now));
            Some((*store, Reception { delay: peer.delays.lasting(now), is_in_doubt, is_flapping }))
        };
        self.watched.iter().filter_map(reception).collect()
    }

    /// Returns how late the answers of a typical peer are.
    pub(super) fn familiar_delay(&self) -> Duration {
        lower_median(self.watched().map(|it| it.delays.familiar())).unwrap_or_default()
    }
}
