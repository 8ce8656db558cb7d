//! Modelled Stores and Regions, which report to PD and carry out its commands.
use super::measure::Moves;
use super::pd::{Pd, node};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use troupe_pd_actor::core::Input;
use troupe_pd_actor::{BootstrapPlan, PdOptions};
use troupe_types::key::raw_key;
use troupe_types::pd::schedule::{ScheduleRequest, StoreHealth};
use troupe_types::pd::{
    Orphan, PdReply, PdRequest, RegionInstruction, RegionReport, StoreState, StoreStats,
};
use troupe_types::range_change::RegionLoad;
use troupe_types::request::{AdminCommand, PeerChange};
use troupe_types::{
    ClusterId, Key, KeyRange, Merge, Moment, Peer, PeerId, PeerRole, Region, RegionEpoch, RegionId,
    SYSTEM_REGION, StoreId, Term,
};

/// The resolution of time, and the time that a Region takes to obey a command.
pub const STEP: Duration = Duration::from_millis(100);
const STEPS_PER_TICK: u64 = 10;
const STEPS_PER_HEARTBEAT: u64 = 100;
const ELECTION: Duration = Duration::from_secs(4);
const DOWN_AFTER: Duration = Duration::from_secs(30);
const REPORTS_PER_REQUEST: usize = 256;
/// Far above the ids that PD allocates in a run.
const FIRST_ID: u64 = 1 << 40;

/// A Store.
#[derive(Clone, Debug)]
pub struct ModelStore {
    /// Its node, named after the node's first Store. A new Store without one gets its own.
    pub node: Option<StoreId>,
    pub labels: Vec<(String, String)>,
    pub capacity: u64,
    /// Bytes per second for one snapshot.
    pub rate: u64,
    pub slow_score: u8,
    pub died: Option<Moment>,
    /// It sends heartbeats, but cannot write.
    pub is_stalled: bool,
    /// Other files leave at most this many bytes free.
    pub max_free_bytes: u64,
    pub quarantined: BTreeSet<RegionId>,
    pub bytes: u64,
    pub replicas: BTreeSet<RegionId>,
    pub leaders: BTreeSet<RegionId>,
    receiving: u32,
    sending: u32,
}

impl ModelStore {
    /// Creates an empty Store with 4 TiB.
    #[must_use]
    pub fn new(labels: &[(&str, &str)]) -> Self {
        Self {
            node: None,
            labels: labels
                .iter()
                .map(|(name, value)| ((*name).to_owned(), (*value).to_owned()))
                .collect(),
            capacity: 4 << 40,
            rate: 50 << 20,
            slow_score: 0,
            died: None,
            is_stalled: false,
            max_free_bytes: u64::MAX,
            quarantined: BTreeSet::new(),
            bytes: 0,
            replicas: BTreeSet::new(),
            leaders: BTreeSet::new(),
            receiving: 0,
            sending: 0,
        }
    }
}

/// A Region without data.
#[derive(Clone, Debug)]
pub struct ModelRegion {
    pub region: Region,
    pub leader: StoreId,
    pub bytes: u64,
    pub load: RegionLoad,
    term: Term,
    /// Replicas that wait for their snapshot.
    pub(super) pending: Vec<PeerId>,
}

/// A modelled cluster and its PD.
pub struct Cluster {
    pub pd: Pd,
    pub stores: BTreeMap<StoreId, ModelStore>,
    pub regions: BTreeMap<RegionId, ModelRegion>,
    pub moves: Moves,
    /// The Regions that report in the next step.
    pub(super) due: BTreeSet<RegionId>,
    /// The replicas whose snapshot has not begun.
    pub(super) wanted_snapshots: BTreeSet<(RegionId, StoreId)>,
    /// The sender and receiver of each snapshot, by the time of its arrival.
    snapshots: BTreeMap<(Moment, RegionId, PeerId), (StoreId, StoreId)>,
    /// The Store whose node runs PD's leader. PD follows the leader of the system Region.
    pd_host: StoreId,
    steps: u64,
}

impl Cluster {
    /// Returns PD's options in production.
    #[must_use]
    pub fn options() -> PdOptions {
        let schedule = troupe_config::ScheduleConfig::default();
        PdOptions { schedule, ..PdOptions::for_tick(Duration::from_secs(1)) }
    }

    /// Creates a cluster of at least three `stores`, with ids from 1. It has no raw Regions yet.
    #[must_use]
    pub fn new(options: PdOptions, stores: impl IntoIterator<Item = ModelStore>) -> Self {
        let plan = BootstrapPlan {
            cluster: ClusterId(1),
            name: "model".to_owned(),
            node: node(1),
            stores: vec![(StoreId(1), 1, Vec::new())],
            replicas: 3,
            pd_replicas: 3,
            bootstrap_stores: 3,
            bootstrap_regions: 1,
            split_keys: Vec::new(),
            settings: BTreeMap::new(),
        };
        let mut cluster = Self {
            pd: Pd::new(options, plan),
            stores: BTreeMap::new(),
            regions: BTreeMap::new(),
            moves: Moves::default(),
            due: BTreeSet::new(),
            wanted_snapshots: BTreeSet::new(),
            snapshots: BTreeMap::new(),
            pd_host: StoreId(1),
            steps: 0,
        };
        for store in stores {
            cluster.join(store);
        }
        cluster.add_region(SYSTEM_REGION, KeyRange::system(), &[1, 2, 3], 0);
        cluster.add_region(RegionId(FIRST_ID - 1), KeyRange::txn_space(), &[1, 2, 3], 0);
        cluster
    }

    /// Adds a Store.
    pub fn join(&mut self, mut store: ModelStore) -> StoreId {
        let id = StoreId(self.stores.len() as u64 + 1);
        let first = store.node.get_or_insert(id).get();
        let mut node = node(first);
        if id > StoreId(1) {
            let mut identities = BTreeSet::from([first, id.get()]);
            // A node presents all of its disks, or PD takes the new one for a disk that is not mounted.
            if first != id.get()
                && let Ok(PdReply::Cluster(view)) = self.pd.ask(PdRequest::Cluster)
            {
                let up = view.stores.iter().filter(|it| it.info.state == StoreState::Up);
                let own = up.filter(|it| self.stores[&it.info.id].node == store.node);
                identities.extend(own.map(|it| it.info.identity));
            }
            let identities = identities.into_iter().collect();
            let reply = self.pd.ask(PdRequest::Join { node: node.clone(), identities });
            let Ok(PdReply::Joined { node: given, .. }) = reply else {
                panic!("unexpected {reply:?}")
            };
            node.id = given;
        }
        let stores = vec![(id, id.get(), store.labels.clone())];
        self.pd.ask(PdRequest::Register { node, stores }).unwrap();
        self.stores.insert(id, store);
        id
    }

    /// Returns the id of raw Region number `number`.
    #[must_use]
    pub fn id(number: u64) -> RegionId {
        RegionId(FIRST_ID + number)
    }

    /// Returns the first key of raw Region number `number`.
    #[must_use]
    pub fn key(number: u64) -> Key {
        if number == 0 {
            KeyRange::raw_space().start
        } else {
            raw_key(0, format!("user/{number:019}").as_bytes())
        }
    }

    /// Divides the raw space into `count` Regions. `place` returns the size of each and its Stores,
    /// leader first.
    pub fn fill(&mut self, count: u64, mut place: impl FnMut(u64) -> (u64, Vec<u64>)) {
        for number in 0..count {
            let end =
                if number + 1 == count { KeyRange::raw_space().end } else { Self::key(number + 1) };
            let (bytes, stores) = place(number);
            self.add_region(
                Self::id(number),
                KeyRange::new(Self::key(number), end),
                &stores,
                bytes,
            );
        }
    }

    fn add_region(&mut self, id: RegionId, range: KeyRange, stores: &[u64], bytes: u64) {
        let peers = stores
            .iter()
            .map(|store| Peer::voter(PeerId(FIRST_ID + store), StoreId(*store)))
            .collect();
        let region = Region {
            id,
            range,
            epoch: RegionEpoch { conf_ver: 9, version: 9 },
            peers,
            merge: Merge::None,
        };
        for store in stores {
            let store = self.store(StoreId(*store));
            store.replicas.insert(id);
            store.bytes += bytes;
        }
        let (leader, load) = (StoreId(stores[0]), RegionLoad::default());
        self.regions.insert(
            id,
            ModelRegion { region, leader, bytes, load, term: Term(6), pending: Vec::new() },
        );
        self.lead(id, leader);
    }

    /// Returns a Store in order to change it.
    pub fn store(&mut self, id: StoreId) -> &mut ModelStore {
        self.stores.get_mut(&id).unwrap()
    }

    /// Changes the load on a Region.
    pub fn set_load(&mut self, id: RegionId, reads: u64, writes: u64) {
        self.regions.get_mut(&id).unwrap().load = RegionLoad { reads, writes, bytes: 0 };
        self.due.insert(id);
    }

    /// Returns the simulated time so far.
    #[must_use]
    pub fn elapsed(&self) -> Duration {
        STEP * u32::try_from(self.steps).unwrap()
    }

    /// Lets `seconds` pass.
    pub fn run(&mut self, seconds: u64) {
        (0..seconds * STEPS_PER_TICK).for_each(|_| self.step());
    }

    /// Lets one [`STEP`] pass.
    pub fn step(&mut self) {
        self.steps += 1;
        self.pd.now = self.pd.now.after(STEP);
        let host = self.regions[&SYSTEM_REGION].leader;
        if std::mem::replace(&mut self.pd_host, host) != host {
            self.pd.fail_over();
        }
        if self.steps.is_multiple_of(STEPS_PER_TICK) {
            self.pd.step(Input::Tick);
            self.elect();
            for (id, store) in std::mem::take(&mut self.wanted_snapshots) {
                self.send_snapshot(id, store);
            }
        }
        self.finish_snapshots();
        self.send_heartbeats();
        for store in std::mem::take(&mut self.pd.polled) {
            if self.is_alive(store) {
                self.due.extend(&self.stores[&store].leaders);
                self.pd.step(Input::Reporting { store, asked: self.pd.now });
            }
        }
        let asked = std::mem::take(&mut self.pd.asked).into_iter();
        let is_led_from = |(id, store): &(RegionId, StoreId)| {
            self.regions.get(id).is_some_and(|it| it.leader == *store)
        };
        self.due.extend(asked.filter(is_led_from).map(|(id, _)| id));
        self.send_reports();
    }

    fn send_heartbeats(&mut self) {
        for (&id, store) in self.stores.iter().filter(|(_, store)| store.died.is_none()) {
            let phase = self.steps + id.get();
            if phase.is_multiple_of(STEPS_PER_HEARTBEAT) {
                let (capacity_bytes, available_bytes) = store.space();
                let halted = store.quarantined.len() as u64;
                let stats =
                    StoreStats { capacity_bytes, available_bytes, halted, ..StoreStats::default() };
                let orphan = |region: &RegionId| {
                    let shape = &self.regions.get(region)?.region;
                    let (start, version) = (shape.range.start.clone(), shape.epoch.version);
                    Some(Orphan { region: *region, peer: shape.peer_on(id)?, start, version })
                };
                let orphans = store.quarantined.iter().filter_map(orphan).collect();
                // PD sends no list of nodes to a Store that has the current one.
                let directory = self.pd.directory;
                self.pd
                    .ask(PdRequest::StoreHeartbeat {
                        store: id,
                        stats,
                        bootstrapped: true,
                        orphans,
                        directory,
                    })
                    .unwrap();
            }
            let health = store.health();
            if health != StoreHealth::default() && phase.is_multiple_of(STEPS_PER_TICK) {
                self.pd.schedule(ScheduleRequest::ReportHealth { store: id, health });
            }
        }
    }

    fn elect(&mut self) {
        let orphaned = self.stores.iter().flat_map(|(id, store)| {
            let is_out = store.is_stalled || self.has_been_dead(*id, ELECTION);
            let lost = if is_out { &store.leaders } else { &store.quarantined };
            lost.iter().copied().filter(|region| store.leaders.contains(region))
        });
        for id in orphaned.collect::<Vec<_>>() {
            let it = &self.regions[&id];
            let current: Vec<_> = it.voters().filter(|peer| self.is_current(it, *peer)).collect();
            if self.can_elect(it) && !current.is_empty() {
                self.lead(id, current[usize::try_from(id.get()).unwrap() % current.len()].store);
            }
        }
    }

    fn lead(&mut self, id: RegionId, store: StoreId) {
        let region = self.regions.get_mut(&id).unwrap();
        region.term = region.term.next();
        let old = std::mem::replace(&mut region.leader, store);
        self.store(old).leaders.remove(&id);
        self.store(store).leaders.insert(id);
        self.due.insert(id);
    }

    fn finish_snapshots(&mut self) {
        while let Some(entry) = self.snapshots.first_entry().filter(|it| it.key().0 <= self.pd.now)
        {
            let ((_, id, peer), (from, to)) = entry.remove_entry();
            self.store(from).sending -= 1;
            self.store(to).receiving -= 1;
            if self.regions[&id].region.peer(peer).is_none() {
                continue;
            }
            if self.responds(id, to) {
                self.regions.get_mut(&id).unwrap().pending.retain(|other| *other != peer);
                self.due.insert(id);
            } else {
                self.wanted_snapshots.insert((id, to));
            }
        }
    }

    fn send_reports(&mut self) {
        let mut by_store: BTreeMap<StoreId, Vec<RegionId>> = BTreeMap::new();
        for id in std::mem::take(&mut self.due) {
            let it = &self.regions[&id];
            if self.has_leader(it) {
                by_store.entry(it.leader).or_default().push(id);
            }
        }
        for ids in by_store.values().flat_map(|ids| ids.chunks(REPORTS_PER_REQUEST)) {
            let reports = ids.iter().map(|id| self.report(&self.regions[id])).collect();
            let reply = self.pd.ask(PdRequest::RegionHeartbeat { reports });
            let Ok(PdReply::RegionHeartbeat(commands)) = reply else {
                panic!("unexpected {reply:?}")
            };
            for (id, RegionInstruction::Do(command)) in commands {
                self.obey(id, command);
            }
        }
    }

    fn report(&self, it: &ModelRegion) -> RegionReport {
        let id = it.region.id;
        let peers = |is_in: &dyn Fn(StoreId) -> bool| {
            it.region.peers.iter().filter(|peer| is_in(peer.store)).map(|peer| peer.id).collect()
        };
        let waits =
            |store| self.wanted_snapshots.contains(&(id, store)) && self.responds(id, store);
        let has_no_room = |store| waits(store) && !self.stores[&store].has_room(it.bytes);
        let is_down = |store| {
            self.has_been_dead(store, DOWN_AFTER)
                || self.stores[&store].quarantined.contains(&id)
                || has_no_room(store)
        };
        let lacks_room = it.region.peers.iter().any(|peer| waits(peer.store))
            && !self.stores[&it.leader].has_room(it.bytes);
        // PD gets its own copy of the keys, as it would from the network.
        let range = KeyRange::new(it.region.range.start.to_vec(), it.region.range.end.to_vec());
        RegionReport {
            region: Region { range, ..it.region.clone() },
            leader: it.region.peer_on(it.leader).unwrap(),
            term: it.term,
            down: peers(&is_down),
            without_room: peers(&has_no_room),
            pending: it.pending.clone(),
            lacks_room,
            approximate_bytes: it.bytes,
            approximate_keys: it.bytes >> 10,
            load: it.load,
            is_surveyed: true,
        }
    }

    fn obey(&mut self, id: RegionId, command: AdminCommand) {
        match command {
            AdminCommand::TransferLeader { to } if self.is_current(&self.regions[&id], to) => {
                assert_eq!(
                    self.regions[&id].region.peer(to.id).map(|it| it.role),
                    Some(PeerRole::Voter)
                );
                self.moves.transfers += 1;
                self.lead(id, to.store);
            }
            AdminCommand::ChangePeers { changes } if self.may_change(id, &changes) => {
                changes.into_iter().for_each(|change| self.change(id, change))
            }
            AdminCommand::TransferLeader { .. } | AdminCommand::ChangePeers { .. } => {}
            other => panic!("the model does not split or merge: {other:?}"),
        }
    }

    /// Like a real leader, refuses to promote a silent learner or to give up a responsive majority.
    fn may_change(&self, id: RegionId, changes: &[PeerChange]) -> bool {
        let it = &self.regions[&id];
        let mut voters: BTreeSet<StoreId> = it.voters().map(|peer| peer.store).collect();
        for change in changes {
            match change {
                PeerChange::AddVoter(peer) if !self.responds(id, peer.store) => return false,
                PeerChange::AddVoter(peer) => voters.insert(peer.store),
                PeerChange::AddLearner(peer) | PeerChange::Remove(peer) => {
                    voters.remove(&peer.store)
                }
            };
        }
        self.can_commit(it)
            && voters.iter().filter(|store| self.responds(id, **store)).count() * 2 > voters.len()
    }

    fn change(&mut self, id: RegionId, change: PeerChange) {
        let (peer, role) = match change {
            PeerChange::AddVoter(peer) => (peer, Some(PeerRole::Voter)),
            PeerChange::AddLearner(peer) => (peer, Some(PeerRole::Learner)),
            PeerChange::Remove(peer) => (peer, None),
        };
        let it = self.regions.get_mut(&id).unwrap();
        assert!(
            role == Some(PeerRole::Voter) || peer.store != it.leader,
            "a leader keeps its vote"
        );
        assert!(
            role != Some(PeerRole::Voter) || !it.pending.contains(&peer.id),
            "a voter has the data"
        );
        let (is_new, bytes) = (it.region.peer(peer.id).is_none(), it.bytes);
        it.region.epoch.conf_ver += 1;
        it.region.peers.retain(|other| other.id != peer.id);
        it.region.peers.extend(role.map(|role| Peer { role, ..peer }));
        self.due.insert(id);
        if role.is_none() {
            it.pending.retain(|other| *other != peer.id);
            self.wanted_snapshots.remove(&(id, peer.store));
            let store = self.store(peer.store);
            store.replicas.remove(&id);
            store.quarantined.remove(&id);
            store.bytes -= bytes;
            self.moves.left.insert((id, peer.store));
        } else if is_new {
            self.add_replica(id, peer);
        }
    }

    fn add_replica(&mut self, id: RegionId, peer: Peer) {
        let it = self.regions.get_mut(&id).unwrap();
        it.pending.push(peer.id);
        let (to, bytes) = (peer.store, it.bytes);
        assert!(self.store(to).replicas.insert(id), "a Store has one replica of a Region");
        self.store(to).bytes += bytes;
        self.moves.copies += 1;
        self.moves.copied_bytes += bytes;
        self.moves.returns += u64::from(self.moves.left.contains(&(id, to)));
        self.send_snapshot(id, to);
    }

    /// Sends a snapshot to the replica on `to`, or tries again in the next tick.
    fn send_snapshot(&mut self, id: RegionId, to: StoreId) {
        let it = &self.regions[&id];
        let (from, bytes, peer) = (it.leader, it.bytes, it.region.peer_on(to).unwrap().id);
        let has_room = [from, to].iter().all(|store| self.stores[store].has_room(bytes));
        if !(has_room && self.has_leader(it) && self.responds(id, to)) {
            self.wanted_snapshots.insert((id, to));
            return;
        }
        self.store(to).receiving += 1;
        self.store(from).sending += 1;
        let (sender, receiver) = (&self.stores[&from], &self.stores[&to]);
        let time = STEP * 3 + Duration::from_millis(bytes * 1000 / sender.rate.min(receiver.rate));
        self.snapshots.insert((self.pd.now.after(time), id, peer), (from, to));
        self.moves.most_snapshots =
            self.moves.most_snapshots.max(sender.sending).max(receiver.receiving);
    }
}
