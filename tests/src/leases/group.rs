//! The Stores of one Region, the network between them, and the check for stale reads.
use super::store::{Effect, Job, Load, Store};
use crate::sim::plan::Plan;
use raft::eraftpb::MessageType;
use std::collections::BTreeMap;
use std::time::Duration;
use troupe_actors::replica::region_peer::core::{CoreOptions, Input};
use troupe_actors::replica::support::core::TICKS;
use troupe_types::command::RawChange;
use troupe_types::key::raw_key;
use troupe_types::request::{AdminCommand, PeerChange};
use troupe_types::support::PledgeNote;
use troupe_types::{
    KeyRange, LogIndex, Merge, Moment, Peer, PeerId, Region, RegionEpoch, RegionId, StoreId,
    WriteCommand,
};

/// How long support lasts, in milliseconds. All times of a group are in milliseconds.
pub const SUPPORT: u64 = 1000;

/// A message between Stores, which are numbered from 1.
#[derive(Clone, Debug)]
pub struct Packet {
    pub from: u64,
    pub to: u64,
    pub load: Load,
}

impl Packet {
    /// Returns the type of the Raft message, if this is one. A lone note counts as `MsgHup`.
    #[must_use]
    pub fn kind(&self) -> Option<MessageType> {
        let Load::Raft { message, .. } = &self.load else { return None };
        Some(message.get_msg_type())
    }

    /// Returns what the packet says about pledges.
    #[must_use]
    pub fn note(&self) -> PledgeNote {
        if let Load::Raft { note, .. } = self.load { note } else { PledgeNote::None }
    }

    /// Returns whether it goes to or comes from `store`.
    #[must_use]
    pub fn touches(&self, store: u64) -> bool {
        self.from == store || self.to == store
    }
}

enum Event {
    Arrive(Packet),
    /// These belong to one start of the Store.
    Tick(u64),
    TickSupport(u64),
    Finish(u64, Job),
}

/// Returns a packet's delay, or `None` to lose it.
pub type Network = Box<dyn FnMut(&Packet) -> Option<u64>>;
/// Returns how long a job takes on a Store.
pub type Disks = Box<dyn FnMut(u64, Job) -> u64>;

/// The replicas of one Region.
pub struct Group {
    pub now: u64,
    tick: u64,
    stores: BTreeMap<u64, Store>,
    events: BTreeMap<(u64, u64), (u64, Event)>,
    scheduled: u64,
    pub network: Network,
    pub disks: Disks,
    /// Every Raft message that was ever sent, whether or not it arrived.
    pub sent: Vec<Packet>,
    /// Until when each Store's process is stopped.
    pub paused: BTreeMap<u64, u64>,
    /// The Store whose replica gets no ticks, because its thread is busy.
    pub busy: Option<u64>,
    /// The highest index that a leader has applied, and so may have acknowledged.
    pub(super) acknowledged: LogIndex,
    /// The number of reads that have been confirmed.
    pub(super) permits: u64,
}

impl Group {
    /// Creates stopped Stores with `voters` voters and then `learners` learners. An election timeout
    /// is ten times `tick`.
    #[must_use]
    pub fn new((voters, learners): (u64, u64), tick: u64) -> Self {
        let peer = |id| match id <= voters {
            true => Peer::voter(PeerId(100 + id), StoreId(id)),
            false => Peer::learner(PeerId(100 + id), StoreId(id)),
        };
        let region = Region {
            id: RegionId(7),
            range: KeyRange::raw_space(),
            epoch: RegionEpoch::INITIAL,
            peers: (1..=voters + learners).map(peer).collect(),
            merge: Merge::None,
        };
        let (tick_length, support) = (Duration::from_millis(tick), Duration::from_millis(SUPPORT));
        let options = CoreOptions {
            tick: tick_length,
            sleep_after: Duration::ZERO,
            ..Plan::of_seed(0).core()
        };
        let store = |me: &Peer| (me.store.get(), Store::new(*me, &region, options, support));
        Self {
            now: 0,
            tick,
            stores: region.peers.iter().map(store).collect(),
            events: BTreeMap::new(),
            scheduled: 0,
            network: Box::new(|_| Some(1)),
            disks: Box::new(|_, _| 1),
            sent: Vec::new(),
            paused: BTreeMap::new(),
            busy: None,
            acknowledged: LogIndex(0),
            permits: 0,
        }
    }

    /// Returns the numbers of all Stores.
    #[must_use]
    pub fn ids(&self) -> Vec<u64> {
        self.stores.keys().copied().collect()
    }

    /// Returns the Store numbered `id`.
    #[must_use]
    pub fn store(&self, id: u64) -> &Store {
        &self.stores[&id]
    }

    /// Calls `act` with a Store, then carries on what it has begun and checks the leases.
    pub fn on(&mut self, id: u64, act: impl FnOnce(&mut Store)) {
        let store = self.stores.get_mut(&id).unwrap();
        act(store);
        let start = store.starts;
        if store.delegate().is_some_and(|delegate| delegate.may_serve) {
            self.acknowledged = self.acknowledged.max(store.applied());
        }
        for effect in std::mem::take(&mut store.effects) {
            match effect {
                Effect::Send(to, load) => self.send(Packet { from: id, to: to.get(), load }),
                Effect::Begin(job) => {
                    let delay = (self.disks)(id, job);
                    self.schedule(delay, id, Event::Finish(start, job));
                }
                Effect::Permit(must_see) => self.check_permit(id, must_see),
            }
        }
        for (id, store) in self.stores.iter().filter(|(_, it)| it.applied() < self.acknowledged) {
            let (now, applied, latest) = (self.now, store.applied(), self.acknowledged);
            assert!(
                !store.has_lease(),
                "stale read at {now} ms: Store {id} has {applied} of {latest}"
            );
        }
    }

    fn check_permit(&mut self, id: u64, must_see: LogIndex) {
        let (store, now) = (self.store(id), self.now);
        let applied = store.applied();
        assert!(
            applied >= must_see,
            "stale read at {now} ms: Store {id} has {applied} of {must_see}"
        );
        // A follower may have applied more than its leader, which would then serve an older value.
        let leader = store.delegate().and_then(|it| it.leader);
        assert!(
            leader.is_some_and(|it| it.id == store.me.id),
            "a read at follower {id}, at {now} ms"
        );
        self.permits += 1;
    }

    fn send(&mut self, packet: Packet) {
        if packet.kind().is_some() {
            self.sent.push(packet.clone());
        }
        if let Some(delay) = (self.network)(&packet) {
            self.schedule(delay, packet.to, Event::Arrive(packet));
        }
    }

    /// Delivers `packet` at once, whatever the network would do with it.
    pub fn deliver(&mut self, packet: Packet) {
        self.schedule(0, packet.to, Event::Arrive(packet));
    }

    fn schedule(&mut self, delay: u64, store: u64, event: Event) {
        self.scheduled += 1;
        self.events.insert((self.now + delay, self.scheduled), (store, event));
    }

    /// Starts a Store, or restarts it without losing anything that it has applied.
    pub fn start(&mut self, id: u64) {
        self.on(id, Store::start);
        let start = self.store(id).starts;
        self.schedule(id * 7 % self.tick + 1, id, Event::Tick(start));
        self.schedule(id * 31 % 100, id, Event::TickSupport(start));
    }

    /// Lets `duration` pass.
    pub fn run(&mut self, duration: u64) {
        let end = self.now + duration;
        while let Some(entry) = self.events.first_entry().filter(|entry| entry.key().0 <= end) {
            let ((at, _), (id, event)) = entry.remove_entry();
            self.advance_to(at);
            match self.paused.get(&id).filter(|until| **until > at) {
                Some(until) => self.schedule(until - at, id, event),
                None => self.handle(id, event),
            }
        }
        self.advance_to(end);
    }

    /// Runs until `is_so`, and panics if that takes longer than `limit`.
    pub fn until(&mut self, what: &str, limit: u64, is_so: impl Fn(&Self) -> bool) {
        let end = self.now + limit;
        while !is_so(self) {
            assert!(
                self.now < end,
                "no progress: waited {limit} ms for {what}\n{}",
                self.describe()
            );
            self.run(1);
        }
    }

    pub(super) fn describe(&self) -> String {
        let line = |store: &Store| {
            let (me, applied, is_asleep) = (store.me.id, store.applied(), store.is_asleep());
            let state = store.delegate().map(|it| (it.term, it.leader, it.region.peers.clone()));
            format!("replica {me}, applied {applied}, asleep {is_asleep}: {state:?}\n")
        };
        let latest = self.sent.iter().rev().take(12).rev().map(|packet| format!("{packet:?}\n"));
        self.stores.values().map(line).chain(latest).collect()
    }

    fn advance_to(&mut self, time: u64) {
        let passed = time - std::mem::replace(&mut self.now, time);
        self.stores.values_mut().for_each(|store| store.now.0 += passed * store.rate);
    }

    fn handle(&mut self, id: u64, event: Event) {
        let Store { starts, rate, support_length, .. } = *self.store(id);
        // Rounded up, because timers never fire early.
        let on_its_clock = |duration: u64| (duration * 1_000_000).div_ceil(rate);
        match event {
            Event::Arrive(it) => self.on(id, |store| store.receive(StoreId(it.from), it.load)),
            Event::Tick(start) | Event::TickSupport(start) | Event::Finish(start, _)
                if start != starts => {}
            Event::Tick(_) => {
                if self.busy != Some(id) {
                    self.on(id, Store::tick);
                }
                self.schedule(on_its_clock(self.tick), id, event);
            }
            Event::TickSupport(_) => {
                self.on(id, Store::tick_support);
                let interval = u64::try_from((support_length / TICKS).as_millis()).unwrap();
                self.schedule(on_its_clock(interval.max(25)), id, event);
            }
            Event::Finish(_, job) => self.on(id, |store| store.finish(job)),
        }
    }

    /// Returns the Store whose replica has a lease.
    #[must_use]
    pub fn leaseholder(&self) -> Option<u64> {
        self.stores.iter().find(|(_, store)| store.has_lease()).map(|(id, _)| *id)
    }

    /// Returns whether a replica has a lease, and all sleep and have applied everything.
    #[must_use]
    pub fn is_asleep(&self) -> bool {
        let is_done = |store: &Store| store.is_asleep() && store.applied() == self.acknowledged;
        self.leaseholder().is_some() && self.stores.values().all(is_done)
    }

    /// Returns how often the replicas have woken.
    #[must_use]
    pub fn wakes(&self) -> u64 {
        self.stores.values().map(|store| store.wakes).sum()
    }

    /// Proposes a value at Store `id`.
    pub fn write(&mut self, id: u64) {
        self.submit(id, RawChange::Put { value: "v".into(), expires_at: None });
    }

    /// Proposes `change` at Store `id`.
    pub fn submit(&mut self, id: u64, change: RawChange) {
        let Some(epoch) = self.store(id).delegate().map(|it| it.region.epoch) else { return };
        let command = WriteCommand::RawWrite { changes: vec![(raw_key(0, b"k"), change)] };
        self.on(id, |store| {
            store.step(Input::ProposeWrite { epoch, term: None, command, waiter: LogIndex(0) })
        });
    }

    /// Begins a read at Store `id` that a majority must confirm.
    pub fn read(&mut self, id: u64) {
        let (deadline, waiter) = (Moment::NEVER, self.acknowledged);
        self.on(id, |store| store.step(Input::ReadIndexQuery { deadline, waiter }));
    }

    /// Sends an admin command to the replica on Store `id`.
    pub fn admin(&mut self, id: u64, command: AdminCommand) {
        self.on(id, |store| {
            store.step(Input::AdminRequest { command, planned_for: None, waiter: LogIndex(0) })
        });
    }

    /// Lets `leader` replace the replica on Store `id` by a new voter, with `pause` for each step.
    /// Steps fail if the one before has not been applied by then.
    pub fn replace_replica(&mut self, leader: u64, id: u64, pause: u64) {
        let old = Peer::learner(self.store(id).me.id, StoreId(id));
        // The id of a removed replica never returns.
        if self.store(leader).engine.region.peer(old.id).is_some() {
            self.change_member(leader, PeerChange::AddLearner(old), pause);
            self.change_member(leader, PeerChange::Remove(old), pause);
        }
        self.restore_replica(leader, id, pause);
    }

    /// Gives Store `id` a new voter if `leader` has applied the removal of its replica.
    pub fn restore_replica(&mut self, leader: u64, id: u64, pause: u64) {
        let member = |group: &Self| group.store(leader).engine.region.peer_on(StoreId(id));
        if member(self).is_none() {
            let new = Peer::learner(PeerId(1000 + self.scheduled), StoreId(id));
            self.change_member(leader, PeerChange::AddLearner(new), pause);
        }
        let Some(new) = member(self).filter(|it| it.id > self.store(id).me.id) else { return };
        let snapshot = self.store(leader).engine.clone();
        self.on(id, |store| store.replace(new, snapshot));
        self.write(leader);
        self.run(pause);
        self.change_member(leader, PeerChange::AddVoter(Peer::voter(new.id, new.store)), pause);
    }

    fn change_member(&mut self, leader: u64, change: PeerChange, pause: u64) {
        // The write keeps the leader awake. A slot forgets the pledges of former members.
        self.write(leader);
        self.admin(leader, AdminCommand::ChangePeers { changes: vec![change] });
        self.run(pause);
    }

    /// From now on, loses the packets that `is_lost` selects and delivers the others promptly.
    pub fn lose(&mut self, is_lost: impl Fn(&Packet) -> bool + 'static) {
        self.network = Box::new(move |packet| (!is_lost(packet)).then_some(1));
    }
}
