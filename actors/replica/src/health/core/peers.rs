//! Fetches the notes of other Stores, and records how their answers arrive.
use super::probation::Probation;
use super::samples::{Samples, WINDOW};
use super::{INTERVAL, least_delay, lower_median};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;
use troupe_runtime::observe::health::{HealthNote, Reception, Symptom};
use troupe_types::{Moment, StoreId};

/// A Store watches this many neighbours on each side in the order of [`place`], so they watch it too.
const WATCHED_PER_SIDE: usize = 4;
/// It asks this many of the others with each tick, only to learn whether they are sick.
const VISITED: usize = 2;
/// One question would miss most losses, so a tick asks a watched peer several times in a row. These are
/// the most questions for one peer, and for all together.
const QUESTIONS: (usize, usize) = (8, 32);
const QUESTIONS_IN_DOUBT: (usize, usize) = (64, 128);
/// Doubts about more peers than this suggest overload, and so does a peer that waits long for a processor.
/// A series of questions then ends with an answer that is `QUEUED` late, because more would lengthen the queue.
const FEW_DOUBTS: usize = 4;
const QUEUED: Duration = Duration::from_millis(5);
/// An answer that is this late raises doubts. TCP takes at least 200 ms to repair a loss.
const DOUBTFUL: Duration = Duration::from_millis(150);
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
    /// It is back from an outage, whose delays are forgotten if it now proves reliable.
    is_returning: bool,
    /// Its latest outage was a restart.
    has_restarted: bool,
    /// When its latest outages ended, newest first.
    outages: VecDeque<Moment>,
    /// The shortest round trip, and when one like it was last seen.
    usual: Option<(Duration, Moment)>,
    /// When the latest question was sent, until it is answered.
    asked_at: Option<Moment>,
    questions_left: usize,
    /// The slowest answer since the last tick, if there was any.
    slowest: Option<Duration>,
    delays: Samples,
    probation: Probation,
}

impl Peer {
    fn take_sample(&mut self, now: Moment) {
        let (waited, slowest) = (self.asked_at.take().map(|at| now.since(at)), self.slowest.take());
        let Some(took) = slowest.max(waited) else { return };
        let delay = self.delay_of(took);
        let usual = self.usual.map_or(Duration::ZERO, |(usual, _)| usual);
        self.is_returning &= now.since(self.steady_since) < Probation::shortest(usual);
        self.probation.tick(slowest.is_some(), delay);
        // The onset of trouble counts twice, so that short lapses add up sooner than one long one.
        if delay >= DOUBTFUL && self.delays.latest() < DOUBTFUL {
            self.delays.add(delay, now);
        }
        self.delays.add(delay, now);
    }

    fn delay_of(&self, round_trip: Duration) -> Duration {
        self.usual.map_or(Duration::ZERO, |(usual, _)| round_trip.saturating_sub(usual + usual / 4))
    }

    fn is_in_doubt(&self) -> bool {
        self.delays.longest() >= DOUBTFUL || self.probation.is_on()
    }

    fn time_answer(&mut self, sent: Moment, now: Moment) {
        let took = now.since(sent);
        self.usual = match self.usual {
            Some((usual, _)) if took <= usual * 2 => Some((usual.min(took), now)),
            Some((_, at)) if now.since(at) < DISTANCE_AFTER => self.usual,
            _ => Some((took, now)),
        };
        self.slowest = self.slowest.max(Some(took));
        self.probation.answer(self.delay_of(took));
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
    /// The Stores whose links may be losing packets.
    doubted: BTreeSet<StoreId>,
    visited: usize,
    count: usize,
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
        self.all.values_mut().for_each(|peer| peer.take_sample(now));
        self.find_doubted(me);
        self.count = neighbours.len();
        self.visited = (self.visited + VISITED).checked_rem(self.count).unwrap_or(0);
        let mut asked = &self.watched | &self.doubted;
        asked.extend(neighbours.iter().skip(self.visited).take(VISITED));
        let share = |(each, all): (usize, usize), among: usize| each.min(all / among);
        for store in &asked {
            let questions = match (self.doubted.contains(store), self.watched.contains(store)) {
                (true, _) => share(QUESTIONS_IN_DOUBT, self.doubted.len()),
                (false, true) => share(QUESTIONS, self.watched.len()),
                (false, false) => 1,
            };
            let peer = self.all.entry(*store).or_default();
            (peer.asked_at, peer.questions_left) = (Some(now), questions.saturating_sub(1));
        }
        asked.into_iter().collect()
    }

    /// Records an answer without a note, from a Store that is starting or does not check its health.
    pub(super) fn excuse(&mut self, store: StoreId) {
        if let Some(peer) = self.all.get_mut(&store) {
            (peer.asked_at, peer.probation) = (None, Probation::default());
        }
    }

    pub(super) fn reroute(&mut self, store: StoreId) {
        if let Some(peer) = self.all.get_mut(&store) {
            peer.usual = None;
        }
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
            peer.has_restarted = peer.note.as_ref().is_some_and(|old| old.life != note.life);
            (peer.steady_since, peer.is_returning) = (now, true);
        }
        // A shorter wait makes no Store sick, so it must not hide lost packets.
        let is_starved = note.delays.get(&Symptom::Cpu) >= Some(&least_delay(Symptom::Cpu));
        (peer.note, peer.heard_at) = (Some(note), now);
        peer.time_answer(sent, now);
        if peer.is_returning && !peer.probation.is_on() {
            (peer.is_returning, peer.slowest) = (false, Some(Duration::ZERO));
            peer.delays = Samples::default();
        }
        let mut asks_again = false;
        if peer.asked_at == Some(sent) {
            let is_overloaded = (is_starved || self.doubted.len() > FEW_DOUBTS)
                && peer.delay_of(now.since(sent)) >= QUEUED;
            asks_again = peer.questions_left > 0 && (!is_overloaded || peer.probation.is_on());
            peer.questions_left = peer.questions_left.saturating_sub(1);
            peer.asked_at = asks_again.then_some(now);
        }
        self.all.insert(store, peer);
        asks_again
    }

    /// Adds to this Store's own doubts the far end of each link that a peer has doubts about. Sharing
    /// doubts finds a rare loss sooner.
    fn find_doubted(&mut self, me: StoreId) {
        let notes =
            self.watched.iter().filter_map(|it| Some((*it, self.all.get(it)?.note.as_ref()?)));
        let links = notes.flat_map(|(from, note)| note.watched.iter().map(move |it| (from, it)));
        let doubted = links.filter(|(_, (_, reception))| reception.is_in_doubt);
        let ends = doubted.map(|(from, (to, _))| if *to == me { from } else { *to });
        let own = self.all.iter().filter(|(_, peer)| peer.is_in_doubt()).map(|(store, _)| *store);
        self.doubted = ends.filter(|it| self.watched.contains(it)).chain(own).collect();
    }

    pub(super) fn doubted(&self) -> &BTreeSet<StoreId> {
        &self.doubted
    }

    /// Returns the Stores that have failed their probation, unless most have. In that case, this
    /// Store's own links are more likely to be bad.
    pub(super) fn unreliable(&self) -> BTreeSet<StoreId> {
        let failed = self.all.iter().filter(|(_, peer)| peer.probation.has_failed());
        let failed: BTreeSet<_> = failed.map(|(store, _)| *store).collect();
        if failed.len() * 2 <= self.count { failed } else { BTreeSet::new() }
    }

    fn watched(&self) -> impl Iterator<Item = &Peer> {
        self.watched.iter().filter_map(|store| self.all.get(store))
    }

    /// Returns the recent notes of the watched Stores.
    pub(super) fn notes(&self, now: Moment) -> impl Iterator<Item = &HealthNote> {
        let recent = self.watched().filter(move |it| now.since(it.heard_at) < NOTE_LIFE);
        recent.filter_map(|it| it.note.as_ref())
    }

    /// Returns what the watched Stores say of `me`. One that has just restarted has seen too little to
    /// vouch for it, so it counts only if it is needed for a second opinion.
    pub(super) fn testimonies(&self, me: StoreId, now: Moment) -> Vec<&Reception> {
        let recent = self.watched().filter(|it| now.since(it.heard_at) < NOTE_LIFE);
        let all = recent.filter_map(|it| Some((it, it.note.as_ref()?.watched.get(&me)?)));
        let (new, old): (Vec<_>, Vec<_>) =
            all.partition(|(it, _)| it.has_restarted && now.since(it.steady_since) < WINDOW);
        let extra = if old.len() < 2 { new } else { Vec::new() };
        old.into_iter().chain(extra).map(|(_, reception)| reception).collect()
    }

    /// Returns whether any peer answers, and says that it is healthy.
    pub(super) fn has_healthy(&self) -> bool {
        let answering = self.watched().filter(|it| !it.probation.has_failed());
        answering.filter_map(|it| it.note.as_ref()).any(|it| it.sickness.is_none())
    }

    /// Returns the Stores that last said that they were sick, or restart too often to find out.
    pub(super) fn sick(&self, period: Duration) -> impl Iterator<Item = StoreId> {
        let is_sick = move |peer: &Peer| {
            peer.note.as_ref().is_some_and(|it| it.sickness.is_some())
                || peer.has_restarted && peer.is_flapping(period, peer.heard_at)
        };
        self.all.iter().filter(move |(_, peer)| is_sick(peer)).map(|(store, _)| *store)
    }

    /// Returns how the answers of each watched Store arrive.
    pub(super) fn receptions(&self, period: Duration, now: Moment) -> BTreeMap<StoreId, Reception> {
        let reception = |store: &StoreId| {
            let peer = self.all.get(store).filter(|it| now.since(it.heard_at) < OUTAGE)?;
            // A Store that returns would take the delays of its absence for a symptom.
            let delay = if peer.is_returning { Duration::ZERO } else { peer.delays.lasting(now) };
            let (is_in_doubt, is_flapping) = (peer.is_in_doubt(), peer.is_flapping(period, now));
            Some((*store, Reception { delay, is_in_doubt, is_flapping }))
        };
        self.watched.iter().filter_map(reception).collect()
    }

    /// Returns how late the answers of a typical peer are.
    pub(super) fn familiar_delay(&self) -> Duration {
        lower_median(self.watched().map(|it| it.delays.familiar())).unwrap_or_default()
    }
}
