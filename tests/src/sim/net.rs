//! The simulated network: a single queue of packets ordered by virtual time. The seed determines
//! loss, duplication, delays and partitions.
//!
//! Raft messages stay in order on each link unless chosen for reordering. An RPC (Region request,
//! PD request or snapshot) takes one packet in each direction. If either is lost, the caller later
//! sees a broken connection.
use super::checkers::order::VoteWatch;
use super::filters::{FilterId, Filters, Held, Parked, Seen, Verdict};
use super::log::{EventLog, Place};
use super::strays::Guarded;
use super::transport::{Endpoint, RaftLine, info};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;
use tokio::sync::{Notify, oneshot};
use tokio::time::Instant;
use troupe_actors::node::RaftInbox;
use troupe_actors::runtime::env::Rng;
use troupe_actors::runtime::trace::{self, TraceHeader};
use troupe_types::raft_message::RaftEnvelope;
use troupe_types::request::RegionRequest;
use troupe_types::{NodeId, Peer, RegionId, StoreId, Term};

/// Network conditions. Probabilities are per thousand.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NetConditions {
    /// Probability that a packet is lost.
    pub lost: u64,
    /// Probability that a Raft message is duplicated.
    pub doubled: u64,
    /// Probability that a Raft message is reordered.
    pub late: u64,
    /// Probability that an extra copy of a Raft message arrives seconds later.
    pub stray: u64,
    /// Minimum and maximum one-way latency.
    pub delay_ms: (u64, u64),
}

impl NetConditions {
    /// A reliable, low-latency network.
    pub const CALM: Self = Self { lost: 0, doubled: 0, late: 0, stray: 0, delay_ms: (0, 2) };
}

/// What is wrong with one link, on top of the network's conditions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LinkFault {
    /// Nothing arrives, and the sender is told at once.
    Cut,
    /// This many packets in a thousand vanish.
    Loses(u64),
    /// Each packet takes this many milliseconds longer.
    Delays(u64),
}

/// Counts of packets affected by network faults.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct NetFaultCounts {
    /// Dropped at random.
    pub lost: u64,
    /// Dropped by a partition.
    pub cut: u64,
    /// Delivered twice.
    pub doubled: u64,
    /// Reordered.
    pub late: u64,
    /// Delivered again seconds later.
    pub stray: u64,
    /// Transaction commands delivered twice.
    pub echoed: u64,
    /// Queued until a paused receiver resumed.
    pub held: u64,
}

/// A directed link: (sender, receiver).
pub type Link = (NodeId, NodeId);

/// The way from one node to another, which may lead through a relay.
#[derive(Clone, Copy)]
pub(super) struct Route {
    pub(super) link: Link,
    pub(super) via: Option<NodeId>,
}

impl Route {
    pub(super) fn hops(self) -> impl Iterator<Item = Link> {
        [self.first_hop()].into_iter().chain(self.via.map(|via| (via, self.link.1)))
    }

    fn first_hop(self) -> Link {
        (self.link.0, self.via.unwrap_or(self.link.1))
    }

    pub(super) fn reversed(self) -> Self {
        Self { link: (self.link.1, self.link.0), ..self }
    }

    fn wrap(self, load: Load) -> Load {
        match self.via {
            Some(_) => Load::Relayed { link: self.link, load: Box::new(load) },
            None => load,
        }
    }
}

#[expect(clippy::large_enum_variant, reason = "most packets are Raft messages")]
pub(super) enum Load {
    Raft {
        store: StoreId,
        envelope: RaftEnvelope,
        trace_header: TraceHeader,
    },
    /// Travels between the ends of `link`, through a relay.
    Relayed {
        link: Link,
        load: Box<Load>,
    },
    /// Notifies the sending node that a Store is unreachable.
    Unreachable {
        store: StoreId,
    },
    /// One leg of an RPC; `arrived` reports whether it was delivered. A reply uses the caller's
    /// connection, so it also reaches a node that is not yet accepting connections.
    Ticket {
        what: String,
        is_answer: bool,
        arrived: oneshot::Sender<bool>,
    },
}

struct Packet {
    link: Link,
    load: Load,
}

/// Range of delays for a stray copy.
const STRAY_MS: (u64, u64) = (300, 4_000);
/// Minimum interval between reports that a Store is unreachable.
const UNREACHABLE_INTERVAL_MS: u64 = 500;

/// What to do with a request to a Region on another node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CallVerdict {
    /// Deliver it, subject to network conditions.
    Deliver,
    /// Also deliver a copy after each of these delays, in milliseconds.
    Repeat(Vec<u64>),
    /// Deliver the request but drop the reply.
    LoseAnswer,
}

type CallJudge = Box<dyn FnMut(&RegionRequest) -> CallVerdict + Send>;

struct State {
    calls: Option<CallJudge>,
    rng: Box<dyn Rng>,
    weather: NetConditions,
    ends: BTreeMap<NodeId, Endpoint>,
    guards: BTreeMap<NodeId, Guarded>,
    cuts: BTreeSet<Link>,
    losses: BTreeMap<Link, u64>,
    delays: BTreeMap<Link, u64>,
    queue: BTreeMap<(u64, u64), Packet>,
    next: u64,
    /// Arrival time of the last in-order packet on each link.
    last_due: BTreeMap<Link, u64>,
    reported: BTreeMap<Link, u64>,
    leaders: BTreeMap<(RegionId, Term), Peer>,
    rivals: Vec<String>,
    votes: VoteWatch,
    /// Packets queued for paused nodes.
    held: BTreeMap<NodeId, Vec<Packet>>,
    harm: NetFaultCounts,
    filters: Filters,
    allows_relays: bool,
}

/// The network. Cheap to clone.
#[derive(Clone)]
pub struct Net(Arc<Inner>);

struct Inner {
    state: Mutex<State>,
    wake: Notify,
    log: Arc<EventLog>,
}

impl Net {
    /// Creates a reliable network. `rng` drives all random choices.
    #[must_use]
    pub fn new(rng: Box<dyn Rng>, log: Arc<EventLog>) -> Self {
        let state = State {
            calls: None,
            rng,
            weather: NetConditions::CALM,
            ends: BTreeMap::new(),
            guards: BTreeMap::new(),
            cuts: BTreeSet::new(),
            losses: BTreeMap::new(),
            delays: BTreeMap::new(),
            queue: BTreeMap::new(),
            next: 0,
            last_due: BTreeMap::new(),
            reported: BTreeMap::new(),
            leaders: BTreeMap::new(),
            rivals: Vec::new(),
            votes: VoteWatch::default(),
            held: BTreeMap::new(),
            harm: NetFaultCounts::default(),
            filters: Filters::default(),
            allows_relays: true,
        };
        Self(Arc::new(Inner { state: Mutex::new(state), wake: Notify::new(), log }))
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.state.lock().unwrap()
    }

    /// Returns the world's event log.
    #[must_use]
    pub fn log(&self) -> &Arc<EventLog> {
        &self.0.log
    }

    /// Connects a node that has started.
    pub fn plug_in(&self, node: NodeId, end: Endpoint) {
        self.state().ends.insert(node, end);
    }

    pub(super) fn set_guard(&self, node: NodeId, guard: Guarded) {
        self.state().guards.insert(node, guard);
    }

    pub(super) fn guard(&self, node: NodeId) -> Option<Guarded> {
        self.state().guards.get(&node).cloned()
    }

    /// Disconnects a node that has stopped.
    pub fn unplug(&self, node: NodeId) {
        self.state().ends.remove(&node);
    }

    /// Sets the network conditions.
    pub fn set_conditions(&self, weather: NetConditions) {
        self.state().weather = weather;
    }

    /// Blocks a link in one direction. Packets in flight on it are lost.
    pub fn cut(&self, link: Link) {
        self.state().cuts.insert(link);
    }

    /// Harms a link in one direction.
    pub fn impair(&self, link: Link, fault: LinkFault) {
        match fault {
            LinkFault::Cut => self.cut(link),
            LinkFault::Loses(share) => _ = self.state().losses.insert(link, share),
            LinkFault::Delays(ms) => _ = self.state().delays.insert(link, ms),
        }
    }

    /// Repairs a link in one direction.
    pub fn mend(&self, link: Link) {
        let mut state = self.state();
        state.cuts.remove(&link);
        state.losses.remove(&link);
        state.delays.remove(&link);
    }

    /// Keeps nodes from routing around a cut link, as in a cluster with an older build.
    pub fn forbid_relays(&self) {
        self.state().allows_relays = false;
    }

    pub(super) fn allows_relays(&self) -> bool {
        self.state().allows_relays
    }

    /// Delivers the packets that arrived while a node was paused.
    pub fn release(&self, node: NodeId) {
        let now = self.0.log.now_ms();
        let mut state = self.state();
        for packet in state.held.remove(&node).unwrap_or_default() {
            state.harm.held += 1;
            state.next += 1;
            let key = (now, state.next);
            state.queue.insert(key, packet);
        }
        drop(state);
        self.0.wake.notify_one();
    }

    /// Returns the fault counts so far.
    #[must_use]
    pub fn harm(&self) -> NetFaultCounts {
        self.state().harm
    }

    /// Repairs all links.
    pub fn heal(&self) {
        let mut state = self.state();
        state.cuts.clear();
        state.losses.clear();
        state.delays.clear();
    }

    /// Returns the pairs of replicas whose messages claimed leadership of the same Region and term.
    #[must_use]
    pub fn rivals(&self) -> Vec<String> {
        self.state().rivals.clone()
    }

    /// Returns the replicas whose messages show votes for two candidates in one term.
    #[must_use]
    pub fn double_votes(&self) -> Vec<String> {
        self.state().votes.wrong().to_vec()
    }

    pub(super) fn end(&self, node: NodeId) -> Option<Endpoint> {
        self.state().ends.get(&node).cloned()
    }

    /// Returns a number in `[low, high)` from the network's RNG.
    pub(super) fn between(&self, low: u64, high: u64) -> u64 {
        self.state().rng.between(low, high)
    }

    /// Runs the delivery loop. Never returns.
    pub async fn run(self) {
        loop {
            let next = self.state().queue.first_key_value().map(|(key, _)| *key);
            let now = self.0.log.now_ms();
            match next {
                None => self.0.wake.notified().await,
                Some((due, _)) if due > now => {
                    let wait = tokio::time::sleep_until(Instant::now() + millis(due - now));
                    tokio::select! {
                        biased;
                        () = self.0.wake.notified() => {}
                        () = wait => {}
                    }
                }
                Some(key) => {
                    let packet = self.state().queue.remove(&key);
                    if let Some(packet) = packet {
                        self.deliver(packet);
                    }
                }
            }
        }
    }

    fn deliver(&self, packet: Packet) {
        let (from, to) = packet.link;
        let (is_cut, end) = {
            let mut state = self.state();
            let is_cut = state.cuts.contains(&(from, to));
            let end = state.ends.get(&to).filter(|end| !is_cut && end.env.power.is_on()).cloned();
            if end.as_ref().is_some_and(|end| end.gate.is_shut()) {
                state.held.entry(to).or_default().push(packet);
                return;
            }
            state.harm.cut += u64::from(is_cut);
            (is_cut, end)
        };
        self.unload((from, to), packet.load, (is_cut, end));
    }

    fn unload(&self, (from, to): Link, load: Load, (is_cut, end): (bool, Option<Endpoint>)) {
        let log = &self.0.log;
        match (load, end) {
            (Load::Relayed { link, load }, Some(_)) if link.1 != to => {
                let (mut state, onward) = (self.state(), (to, link.1));
                if !state.loses(onward) {
                    state.push(onward, Load::Relayed { link, load }, true, log.now_ms());
                }
            }
            (Load::Relayed { link, load }, end) => self.unload(link, *load, (is_cut, end)),
            (Load::Raft { store, envelope, trace_header }, Some(end))
                if self.admits((from, to)) =>
            {
                log.note((from, to), format_args!("{}", RaftLine(&envelope)));
                // A real node introduces itself when it opens its stream of Raft messages.
                if !end.directory.load().stores.contains_key(&envelope.from.store) {
                    end.directory.introduce(info(from), vec![envelope.from.store]);
                }
                let arrival = trace_header.arrive(&end.env, "Raft", envelope.message.len());
                let tags = trace::tags_of(arrival.as_ref());
                end.gate.within(|| end.stores.deliver(store, vec![envelope], tags));
            }
            (Load::Raft { envelope, .. }, _) => {
                log.note((from, to), format_args!("lost: {}", RaftLine(&envelope)));
            }
            (Load::Unreachable { store }, Some(end)) => {
                log.note(to, format_args!("learns that store {store} is unreachable"));
                end.gate.within(|| end.stores.report_unreachable(store));
            }
            (Load::Unreachable { .. }, None) => {}
            (Load::Ticket { what, is_answer, arrived }, end) => {
                let is_there = end.is_some() || (is_answer && !is_cut);
                let fate = if is_there { "" } else { "lost: " };
                log.note(Place::Link(from, to), format_args!("{fate}{what}"));
                let _ = arrived.send(is_there);
            }
        }
    }

    pub(super) fn send_raft(
        &self,
        route: Route,
        store: StoreId,
        envelope: RaftEnvelope,
        trace_header: TraceHeader,
    ) {
        let (link, first) = (route.link, route.first_hop());
        let mut state = self.state();
        state.watch_leaders(&envelope);
        state.watch_votes(&envelope);
        let now = self.0.log.now_ms();
        let is_down =
            route.hops().any(|hop| !state.ends.contains_key(&hop.1) || state.cuts.contains(&hop));
        let verdict = state.filters.judge(link, &envelope);
        if !matches!(verdict, Verdict::Deliver) {
            state.obey(verdict, Parked { link, store, envelope, trace_header }, now);
        } else if is_down {
            state.report_unreachable(link, store, now);
        } else if !state.loses(first) {
            let copies = if state.chance(|w| w.doubled) { 2 } else { 1 };
            state.harm.doubled += copies - 1;
            for _ in 0..copies {
                let is_late = state.chance(|w| w.late);
                state.harm.late += u64::from(is_late);
                let (envelope, trace_header) = (envelope.clone(), trace_header.clone());
                let load = Load::Raft { store, envelope, trace_header };
                state.push(first, route.wrap(load), !is_late, now);
            }
            if state.chance(|w| w.stray) {
                state.harm.stray += 1;
                let due = now + state.rng.between(STRAY_MS.0, STRAY_MS.1);
                state.push_at(
                    due,
                    Packet { link, load: Load::Raft { store, envelope, trace_header } },
                );
            }
        } else {
            state.harm.lost += 1;
        }
        drop(state);
        self.0.wake.notify_one();
    }

    /// Decides whether to duplicate an RPC, and returns the copy's delay. Use only for transaction
    /// commands, which their senders also repeat.
    pub(super) fn echo(&self) -> Option<Duration> {
        let mut state = self.state();
        if state.chance(|w| w.doubled) {
            state.harm.echoed += 1;
            return Some(millis(state.rng.between(0, 100)));
        }
        state.chance(|w| w.stray).then(|| {
            state.harm.echoed += 1;
            millis(state.rng.between(STRAY_MS.0, STRAY_MS.1))
        })
    }

    /// Adds a filter for all subsequent Raft messages.
    pub fn add_filter(&self, judge: impl FnMut(&Seen<'_>) -> Verdict + Send + 'static) -> FilterId {
        self.state().filters.add(Box::new(judge))
    }

    /// Sets the filter for all subsequent requests to remote Regions.
    pub fn judge_calls(&self, judge: impl FnMut(&RegionRequest) -> CallVerdict + Send + 'static) {
        self.state().calls = Some(Box::new(judge));
    }

    pub(super) fn judge_call(&self, request: &RegionRequest) -> CallVerdict {
        self.state().calls.as_mut().map_or(CallVerdict::Deliver, |judge| judge(request))
    }

    /// Removes a filter.
    pub fn remove_filter(&self, id: FilterId) {
        self.state().filters.remove(id);
    }

    /// Sends a copy of each held message, bypassing the filters. The originals stay held.
    pub fn replay(&self, held: &Held) {
        let mut state = self.state();
        let now = self.0.log.now_ms();
        for Parked { link, store, envelope, trace_header } in held.all() {
            state.push(link, Load::Raft { store, envelope, trace_header }, false, now);
        }
        drop(state);
        self.0.wake.notify_one();
    }

    /// Sends a forged message, bypassing the filters.
    pub fn inject(&self, link: Link, envelope: RaftEnvelope) {
        let trace_header = TraceHeader::default();
        let parked = Parked { link, store: envelope.to.store, envelope, trace_header };
        let held = Held::default();
        held.park(parked);
        self.let_go(&held);
    }

    /// Releases all held messages, bypassing the filters.
    pub fn let_go(&self, held: &Held) {
        self.replay(held);
        held.clear();
    }

    /// Sends one leg of an RPC over `link`. Returns whether it arrived.
    pub(super) async fn carry(&self, link: Link, what: String, is_answer: bool) -> bool {
        let (arrived, fate) = oneshot::channel();
        {
            let mut state = self.state();
            if state.loses(link) {
                state.harm.lost += 1;
                return false;
            }
            let now = self.0.log.now_ms();
            state.push(link, Load::Ticket { what, is_answer, arrived }, false, now);
        }
        self.0.wake.notify_one();
        fate.await.unwrap_or(false)
    }

    /// Returns whether a connection can be established over the link.
    pub(super) fn is_up(&self, (from, to): Link) -> bool {
        let state = self.state();
        state.ends.contains_key(&to)
            && !state.cuts.contains(&(from, to))
            && !state.cuts.contains(&(to, from))
    }
}

impl State {
    fn chance(&mut self, of: impl Fn(&NetConditions) -> u64) -> bool {
        self.rng.between(0, 1000) < of(&self.weather)
    }

    fn loses(&mut self, link: Link) -> bool {
        let more = self.losses.get(&link).copied().unwrap_or_default();
        self.chance(|w| w.lost + more)
    }

    /// Applies a filter's verdict to a message.
    fn obey(&mut self, verdict: Verdict, parked: Parked, now: u64) {
        let wait = match verdict {
            Verdict::Deliver => 0,
            Verdict::Drop => return,
            Verdict::Hold(held) => return held.park(parked),
            Verdict::Delay(ms) => ms,
        };
        let Parked { link, store, envelope, trace_header } = parked;
        self.push(link, Load::Raft { store, envelope, trace_header }, wait == 0, now + wait);
    }

    fn push(&mut self, link: Link, load: Load, in_order: bool, now: u64) {
        let (low, high) = self.weather.delay_ms;
        let more = self.delays.get(&link).copied().unwrap_or_default();
        let mut due = now + more + self.rng.between(low, high + 1);
        if in_order {
            let last = self.last_due.entry(link).or_default();
            due = due.max(*last);
            *last = due;
        } else {
            due += self.rng.between(0, 2 * high + 1);
        }
        self.push_at(due, Packet { link, load });
    }

    fn push_at(&mut self, due: u64, packet: Packet) {
        self.next += 1;
        self.queue.insert((due, self.next), packet);
    }

    fn report_unreachable(&mut self, link: Link, store: StoreId, now: u64) {
        let last = self.reported.get(&link).copied();
        if last.is_some_and(|last| now < last + UNREACHABLE_INTERVAL_MS) {
            return;
        }
        self.reported.insert(link, now);
        let to_itself = (link.0, link.0);
        self.push(to_itself, Load::Unreachable { store }, false, now);
    }

    /// Checks that each replica votes at most once per term.
    fn watch_votes(&mut self, envelope: &RaftEnvelope) {
        if let Some((term, candidate)) = super::transport::vote_in(envelope) {
            self.votes.granted(envelope.region, term, (envelope.from.id, candidate));
        }
    }

    /// Checks that each term has at most one leader.
    fn watch_leaders(&mut self, envelope: &RaftEnvelope) {
        let Some(term) = super::transport::leads_in(envelope) else { return };
        let known = *self.leaders.entry((envelope.region, term)).or_insert(envelope.from);
        if known.id != envelope.from.id {
            let (region, other) = (envelope.region, envelope.from.id);
            self.rivals
                .push(format!("region {region} term {term}: replicas {} and {other}", known.id));
        }
    }
}

pub(super) fn millis(ms: u64) -> Duration {
    Duration::from_millis(ms)
}
