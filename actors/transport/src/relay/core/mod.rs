//! Decides whom to probe, and which path to take to each node. Pure.
//!
//! ```text
//!           a probe is lost or late           a relay is far faster, repeatedly
//! direct ───────────────────────────► trial ───────────────────────────────────► relayed
//!    ▲ ◄──────── no more trouble ───────┘                                           │
//!    └────────────── the relay has not been better for a while, or fails ───────────┘
//! ```
//! A trial probes the current path and a few relays side by side. A relay in trouble gets one too.
//! Each node decides only for the connections that it opens, so nodes need not agree.
mod overload;
mod peer;
mod way;

use overload::Overload;
use peer::{Peer, Trouble};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use troupe_runtime::env::spread;
use troupe_types::{Moment, NodeId};

/// How often [`PathCore::tick`] must be called. Trials and relayed nodes are probed on every tick.
pub const TICK: Duration = Duration::from_millis(250);
/// A probe that takes longer counts as lost.
pub const PROBE_TIMEOUT: Duration = Duration::from_secs(2);
/// The pause between the probes of a healthy link.
const ROUTINE_INTERVAL: Duration = Duration::from_millis(500);
/// With more links than this, the pause grows, so that the number of probes does not. A link that fails
/// is doubted by its users, and then probed at once.
const ROUTINE_LINKS: u32 = 8;
/// The most trials at a time. A tick probes at most as many relayed nodes, and as many others.
const BUDGET: usize = 16;
/// One round trip would miss most losses, so a probe of a link in doubt makes several. These are the
/// most for one probe, and for all of a tick.
const TRIPS: (usize, usize) = (24, 96);
/// The most trials at a time for each kind of [`Trouble`]. A slow link is often a sign of load, and dead
/// nodes can take turns.
const TRIALS: [usize; 3] = [BUDGET, 2, 1];
const TRIALS_IN_OVERLOAD: [usize; 3] = [1, 0, 1];
/// A node watches those that it connects to, but at least this many, so that it knows some relays.
const MIN_WATCHED: usize = 16;

/// A round trip to a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Probe {
    pub to: NodeId,
    /// `None` for the direct path.
    pub via: Option<NodeId>,
    pub sent: Moment,
    /// How many round trips to make in a row. The slowest one counts.
    pub trips: usize,
}

/// An action requested by [`PathCore`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Output {
    /// Send the probe, and call [`PathCore::on_result`] within [`PROBE_TIMEOUT`].
    Probe(Probe),
    /// Reach `to` through `via` from now on, or directly if that is `None`.
    Switch { to: NodeId, via: Option<NodeId> },
}

/// One node's paths to the others.
#[derive(Debug, Default)]
pub struct PathCore {
    peers: BTreeMap<NodeId, Peer>,
    borders: Vec<BTreeSet<NodeId>>,
    overload: Overload,
}

impl PathCore {
    /// Sets the groups that this node belongs to. A new relay to another member must be a member too.
    pub fn set_borders(&mut self, borders: Vec<BTreeSet<NodeId>>) {
        self.borders = borders;
    }

    /// Advances time. `others` are the cluster's other nodes, and `doubted` those that this node has
    /// begun to connect to, or had doubts about, since the last tick.
    pub fn tick(
        &mut self,
        now: Moment,
        others: &BTreeSet<NodeId>,
        doubted: &BTreeSet<NodeId>,
    ) -> Vec<Output> {
        let is_overloaded = self.overload.update(self.peers.values().filter_map(Peer::delay), now);
        let mut out = Vec::new();
        self.watch(others, doubted, &mut out);
        if !is_overloaded {
            self.hasten(now, doubted);
        }
        for (to, peer) in &mut self.peers {
            let before = peer.via();
            peer.decide(now);
            if peer.via() != before {
                out.push(Output::Switch { to: *to, via: peer.via() });
            }
        }
        let relays = self.relays();
        self.begin_trials(now, relays.first().map(|(distance, _)| *distance), is_overloaded);
        let links = u32::try_from(self.peers.len()).unwrap_or(u32::MAX).max(ROUTINE_LINKS);
        // Few probes are no burden, and a cut must still be found.
        let stretch = if is_overloaded && links > ROUTINE_LINKS { 2 } else { 1 };
        let (mut probes, pause) = (Vec::new(), ROUTINE_INTERVAL * stretch * links / ROUTINE_LINKS);
        for to in self.due(now) {
            let Some(peer) = self.peers.get_mut(&to) else { continue };
            peer.recruit(2 * relays.len(), |turn| {
                // The nearest are best, but may all be on this side of the cut.
                let scattered = spread(now.0 ^ (to.get() << 32) ^ turn as u64, relays.len());
                let place = if turn % 2 == 0 { turn / 2 % relays.len() } else { scattered };
                let is_inside =
                    |relay| self.borders.iter().all(|it| !it.contains(&to) || it.contains(&relay));
                Some(relays[place].1).filter(|relay| *relay != to && is_inside(*relay))
            });
            let is_routine = (peer.via().is_none() || is_overloaded) && !peer.is_on_trial();
            // A distance takes several probes, and a node that has just started needs it soon.
            let pause =
                if peer.round_trip().is_some() || is_overloaded { pause } else { ROUTINE_INTERVAL };
            peer.next_probe = if is_routine { now.after(pause) } else { now };
            let is_in_doubt = !is_routine || doubted.contains(&to);
            let trips = if is_in_doubt && !is_overloaded { TRIPS.0 } else { 1 };
            for way in peer.ways() {
                way.on_sent(now);
                probes.push(Probe { to, via: way.via, sent: now, trips });
            }
        }
        let share = TRIPS.1 / probes.iter().filter(|it| it.trips > 1).count().clamp(1, TRIPS.1);
        out.extend(
            probes.iter().map(|it| Output::Probe(Probe { trips: it.trips.min(share), ..*it })),
        );
        out
    }

    /// Records whether `probe` got an answer.
    pub fn on_result(&mut self, now: Moment, probe: Probe, is_answered: bool) {
        let mut ways = self.peers.get_mut(&probe.to).into_iter().flat_map(Peer::ways);
        if let Some(way) = ways.find(|way| way.via == probe.via) {
            way.on_result(now, probe.sent, is_answered);
        }
    }

    /// Returns the round trip without load to each node that has been measured, on the path in use.
    pub fn round_trips(&self) -> impl Iterator<Item = (NodeId, Duration)> {
        self.peers.iter().filter_map(|(id, peer)| Some((*id, peer.round_trip()?)))
    }

    fn watch(
        &mut self,
        others: &BTreeSet<NodeId>,
        doubted: &BTreeSet<NodeId>,
        out: &mut Vec<Output>,
    ) {
        let removed = self.peers.extract_if(.., |id, _| !others.contains(id));
        let relayed = removed.filter(|(_, peer)| peer.via().is_some());
        out.extend(relayed.map(|(to, _)| Output::Switch { to, via: None }));
        for id in doubted.intersection(others) {
            self.peers.entry(*id).or_default();
        }
        for id in others {
            if self.peers.len() >= MIN_WATCHED {
                break;
            }
            self.peers.entry(*id).or_default();
        }
    }

    /// A connection may have broken, and in a large cluster that node's turn may be far off.
    fn hasten(&mut self, now: Moment, doubted: &BTreeSet<NodeId>) {
        for id in doubted {
            if let Some(peer) = self.peers.get_mut(id).filter(|it| !it.is_in_trouble(now)) {
                peer.next_probe = Moment(0);
            }
        }
    }

    /// Returns the nodes that could relay, nearest first.
    fn relays(&self) -> Vec<(Duration, NodeId)> {
        let relays = self.peers.iter().filter_map(|(id, it)| Some((it.distance_as_relay()?, *id)));
        let mut relays: Vec<_> = relays.collect();
        relays.sort_unstable();
        relays
    }

    fn begin_trials(&mut self, now: Moment, nearest: Option<Duration>, is_overloaded: bool) {
        let mut most = if is_overloaded { TRIALS_IN_OVERLOAD } else { TRIALS };
        // Each cut that a relay has bridged shows that the losses are real, and that a search is worth its cost.
        most[Trouble::Cut as usize] += self.peers.values().filter(|it| it.is_bridged()).count();
        let (mut running, mut has_review) = ([0; 3], false);
        let wanted = self.peers.values_mut().filter(|it| it.is_on_trial() || it.wants_trial(now));
        let mut wanted = Vec::from_iter(wanted);
        wanted.sort_by_key(|peer| (!peer.is_on_trial(), peer.place_in_line()));
        for peer in wanted {
            let kind = peer.trouble() as usize;
            let fits = running[kind] < most[kind] && running.iter().sum::<usize>() < BUDGET;
            match peer.is_on_trial() {
                true if is_overloaded && !fits => peer.abandon_trial(),
                false if fits => peer.begin_trial(now),
                true | false => {}
            }
            running[kind] += usize::from(peer.is_on_trial());
            has_review |= peer.is_on_trial() && !peer.is_in_trouble(now);
        }
        let has_room = running.iter().sum::<usize>() < BUDGET;
        if let Some(nearest) = nearest.filter(|_| has_room && !has_review && !is_overloaded) {
            let due = self.peers.values_mut();
            let due = due.filter_map(|peer| Some((peer.wants_review(now, nearest)?, peer)));
            if let Some((_, slowest)) = due.max_by_key(|(distance, _)| *distance) {
                slowest.begin_trial(now);
            }
        }
    }

    /// Returns the nodes to probe now: of each kind, those that have waited longest.
    fn due(&self, now: Moment) -> Vec<NodeId> {
        let mut kinds = BTreeMap::<_, Vec<_>>::new();
        for (id, peer) in &self.peers {
            if peer.is_on_trial() || peer.next_probe <= now {
                let kind = (!peer.is_on_trial()).then(|| peer.via().is_some());
                kinds.entry(kind).or_default().push((peer.next_probe, *id));
            }
        }
        let first = |mut due: Vec<(Moment, NodeId)>| {
            due.sort_unstable();
            due.into_iter().take(BUDGET).map(|(_, id)| id)
        };
        kinds.into_values().flat_map(first).collect()
    }
}

#[cfg(test)]
mod tests;
