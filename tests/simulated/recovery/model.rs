//! Checks the planner against random histories, for every set of survivors.
//!
//! Each entry reaches a random majority. The other replicas keep their old ranges and members, and
//! deposed leaders keep writes that never committed.
use std::collections::{BTreeMap, BTreeSet};
use troupe_actors::runtime::env::{Rng, Rngs};
use troupe_actors::runtime::real_env::SeededRngs;
use troupe_repair::recover::core::{Loss, NodeFiles, PdSummary, Position, Replica, Report, plan};
use troupe_storage::region_state::StoreIdent;
use troupe_types::key::raw_key;
use troupe_types::range_change::Handover;
use troupe_types::{
    ClusterId, Key, KeyRange, LogIndex, Merge, NodeId, Peer, PeerId, PeerRole, Region, RegionEpoch,
    RegionId, StoreId, Term, Timestamp, UnixMillis,
};

const KEYS: usize = 4;
const STORES: u64 = 5;
const SEEDS: u64 = 150;

fn key(number: usize) -> Key {
    raw_key(0, &vec![b'k'; number])
}

#[derive(Clone)]
struct State {
    region: Region,
    at: Position,
    /// The number of acknowledged writes to each key.
    writes: [u32; KEYS],
    unacknowledged: u32,
}

struct History {
    rng: Box<dyn Rng>,
    /// What is committed, in key order.
    regions: Vec<State>,
    replicas: BTreeMap<(StoreId, RegionId), (PeerId, State)>,
    last_id: u64,
}

impl History {
    fn random(seed: u64) -> Self {
        let peers = (1..=3).map(|id| Peer::voter(PeerId(id), StoreId(id))).collect();
        let (range, epoch) = (KeyRange::raw_space(), RegionEpoch::INITIAL);
        let region = Region { id: RegionId(9), range, epoch, peers, merge: Merge::None };
        let first = State { region, at: Position::default(), writes: [0; KEYS], unacknowledged: 0 };
        let rng = SeededRngs::new(seed).rng("history");
        let mut history = Self { rng, regions: vec![first], replicas: BTreeMap::new(), last_id: 9 };
        (0..5 + seed % 40).for_each(|_| history.step());
        history
    }

    fn step(&mut self) {
        let number = self.rng.between(0, KEYS as u64) as usize;
        let at = self.regions.iter().position(|it| it.region.range.contains(&key(number))).unwrap();
        let Some(reached) = self.majority(at) else { return };
        let mut child = None;
        match self.rng.between(0, 8) {
            0 => child = self.split(at, key(number)),
            1 => self.merge(at, &reached),
            2 | 3 => self.change_members(at),
            4 | 5 => {
                self.depose(at, &reached);
                self.regions[at].writes[number] += 1;
            }
            _ => self.regions[at].writes[number] += 1,
        }
        self.commit(at, &reached);
        if let Some(child) = child {
            let peers =
                Vec::from_iter(reached.iter().filter_map(|it| child.region.peer_on(it.store)));
            self.regions.insert(at + 1, child);
            self.commit(at + 1, &peers);
        }
    }

    /// A Store takes no snapshot while an older Region holds the start key.
    fn is_blocked(&self, store: StoreId, region: &Region) -> bool {
        self.replicas.iter().any(|((on, id), (_, it))| {
            *on == store && *id != region.id && it.region.range.contains(&region.range.start)
        })
    }

    fn majority(&mut self, at: usize) -> Option<Vec<Peer>> {
        let region = self.regions[at].region.clone();
        let mut reached = region.peers.clone();
        reached.retain(|it| self.rng.between(0, 4) > 0 && !self.is_blocked(it.store, &region));
        let is_quorum = [PeerRole::IncomingVoter, PeerRole::DemotingVoter].iter().all(|half| {
            let votes = |peers: &[Peer]| {
                peers.iter().filter(|it| [PeerRole::Voter, *half].contains(&it.role)).count()
            };
            2 * votes(&reached) > votes(&region.peers)
        });
        is_quorum.then_some(reached)
    }

    fn commit(&mut self, at: usize, reached: &[Peer]) {
        let state = &mut self.regions[at];
        state.at.1 = state.at.1.next();
        for peer in reached {
            self.replicas.retain(|(store, _), (_, old)| {
                *store != peer.store || old.region.range.intersect(&state.region.range).is_none()
            });
            if state.region.peer(peer.id).is_some() {
                self.replicas.insert((peer.store, state.region.id), (peer.id, state.clone()));
            }
        }
    }

    fn new_id(&mut self) -> u64 {
        self.last_id += 1;
        self.last_id
    }

    fn split(&mut self, at: usize, start: Key) -> Option<State> {
        let parent = &mut self.regions[at];
        if parent.region.range.start == start || parent.region.is_joint() {
            return None;
        }
        parent.region.epoch.version += 1;
        let mut child = State { at: Position::default(), ..parent.clone() };
        (parent.region.range.end, child.region.range.start) = (start.clone(), start);
        child.region.id = RegionId(self.new_id());
        child.region.peers.iter_mut().for_each(|peer| peer.id = PeerId(self.new_id()));
        Some(child)
    }

    fn merge(&mut self, at: usize, reached: &[Peer]) {
        let Some(source) = self.regions.get(at + 1).map(|it| it.region.clone()) else { return };
        let target = self.regions[at].region.clone();
        if troupe_actors::replica::ranges::change::merge_refusal(&target, &source).is_some()
            || source.peers.iter().any(|peer| self.is_blocked(peer.store, &source))
        {
            return;
        }
        self.regions[at].region.epoch.version += 1;
        self.commit(at, reached);
        let frozen = &mut self.regions[at + 1].region;
        frozen.epoch.version += 1;
        frozen.merge = Merge::Frozen(Handover {
            target: target.id,
            target_version: 0,
            frozen_at: LogIndex(0),
        });
        self.commit(at + 1, &source.peers);
        let (writes, merged) = (self.regions.remove(at + 1).writes, &mut self.regions[at]);
        merged.writes = std::array::from_fn(|number| merged.writes[number].max(writes[number]));
        merged.region.range.end = source.range.end;
        merged.region.epoch.version = target.epoch.version.max(source.epoch.version) + 2;
    }

    /// Takes the next step of moving the oldest replica to another Store.
    fn change_members(&mut self, at: usize) {
        use PeerRole::{DemotingVoter, IncomingVoter, Learner, Voter};
        let new = Peer::learner(PeerId(self.new_id()), StoreId(self.rng.between(1, STORES + 1)));
        let Region { peers, epoch, .. } = &mut self.regions[at].region;
        epoch.conf_ver += 1;
        match peers.get(3).map(|peer| peer.role) {
            None if peers.iter().any(|peer| peer.store == new.store) => {}
            None => peers.push(new),
            Some(Learner) => (peers[0].role, peers[3].role) = (DemotingVoter, IncomingVoter),
            Some(IncomingVoter) => (peers[0].role, peers[3].role) = (Learner, Voter),
            Some(Voter | DemotingVoter) => _ = peers.remove(0),
        }
    }

    /// The leader appends entries that reach no one, and loses its place.
    fn depose(&mut self, at: usize, reached: &[Peer]) {
        let state = &mut self.regions[at];
        let cut_off =
            self.replicas.values_mut().filter(|it| reached.iter().all(|peer| peer.id != it.0));
        let mut replicas = cut_off.map(|(_, it)| it);
        if let Some(leader) =
            replicas.find(|it| (it.region.id, it.at) == (state.region.id, state.at))
        {
            (leader.at.1, leader.unacknowledged) = (LogIndex(leader.at.1.get() + 9), 9);
        }
        state.at.0 = state.at.0.next();
    }

    fn report(&self, store: StoreId, distort: Distortion) -> Report {
        let own = self.replicas.iter().filter(|((on, _), _)| *on == store);
        let replicas = own.map(|(_, (peer, state))| {
            let mut replica = Replica {
                peer: *peer,
                region: state.region.clone(),
                applied: state.at,
                last: state.at,
                is_settled: true,
                is_stuck: false,
                was_quarantined: false,
                newest: Timestamp::ZERO,
                transactions: Vec::new(),
            };
            distort(&mut replica, state);
            replica
        });
        let node = NodeId(store.get());
        Report {
            ident: StoreIdent {
                cluster: ClusterId(7),
                node,
                store,
                identity: 1,
                bootstrapped: true,
            },
            fingerprint: 0,
            collected_at: UnixMillis(0),
            is_interrupted: false,
            former_clusters: BTreeSet::new(),
            fenced: BTreeSet::new(),
            replicas: replicas.collect(),
            pd: PdSummary::default(),
            system_log: Position::default(),
            files: NodeFiles::default(),
        }
    }

    fn check(&self, survivors: &[StoreId], distort: Distortion) -> Result<(), &'static str> {
        let require = |holds: bool, promise| if holds { Ok(()) } else { Err(promise) };
        let plan =
            plan(survivors.iter().map(|store| self.report(*store, distort)).collect()).unwrap();
        for (number, key) in (0..KEYS).map(key).enumerate() {
            let truth = self.regions.iter().find(|it| it.region.range.contains(&key)).unwrap();
            let all = self.replicas.iter().map(|((store, _), (_, state))| (*store, state));
            let left: BTreeMap<_, _> = all
                .filter(|(on, it)| survivors.contains(on) && it.region.range.contains(&key))
                .collect();
            let best = left.values().map(|it| it.writes[number]).max().unwrap_or(0);
            let is_whole = best == truth.writes[number];
            let parts =
                Vec::from_iter(plan.parts.iter().filter(|it| it.region.range.contains(&key)));
            if left.values().any(|it| plan.intact.contains(&it.region.id)) {
                let is_current = left.values().all(|it| it.region.range == truth.region.range);
                require(parts.is_empty() && is_current && is_whole, "an intact Region is current")?;
                continue;
            }
            let [part] = parts[..] else { return Err("each key has one owner") };
            require(part.region.id.get() > self.last_id, "ids are new")?;
            require(part.region.epoch.version > truth.region.epoch.version, "versions grow")?;
            require((part.loss == Loss::Everything) == left.is_empty(), "a replica is enough")?;
            let data = |peer: &Peer| {
                left.get(&peer.store).map_or((0, 0), |it| (it.writes[number], it.unacknowledged))
            };
            let kept: BTreeSet<_> = part.region.peers.iter().map(data).collect();
            require(kept.len() == 1, "the new replicas are equal")?;
            require(kept.iter().all(|it| it.0 == best), "no surviving write is dropped")?;
            require(is_whole || part.loss != Loss::Nothing, "every loss is announced")?;
        }
        Ok(())
    }
}

/// Breaks a rule by hiding from the planner what the rule depends on.
type Distortion = fn(&mut Replica, &State);

fn first_violation(distort: Distortion) -> Option<String> {
    (0..SEEDS).find_map(|seed| {
        let history = History::random(seed);
        (1..1u64 << STORES).find_map(|set| {
            let survivors = (1..=STORES).filter(|store| set & (1 << (store - 1)) != 0).map(StoreId);
            let survivors = Vec::from_iter(survivors);
            let promise = history.check(&survivors, distort).err()?;
            Some(format!("seed {seed}, survivors {survivors:?}: {promise}"))
        })
    })
}

#[test]
fn plans_keep_every_surviving_write_and_announce_every_loss() {
    assert_eq!(first_violation(|_, _| {}), None);
}

#[test]
fn broken_rules_are_caught() {
    let broken: [(&str, Distortion); 5] = [
        ("the longest log wins", |it, _| it.last.0 = Term(0)),
        ("versions are ignored", |it, _| it.region.epoch.version = 1),
        ("an unconfirmed step counts", |it, state| {
            it.region.epoch.version += u64::from(state.unacknowledged > 0)
        }),
        ("lagging replicas are kept", |it, _| it.applied = Position::default()),
        ("one vote is a majority", |it, _| {
            it.region.peers = vec![Peer::voter(it.peer, StoreId(1))]
        }),
    ];
    for (rule, distort) in broken {
        assert!(first_violation(distort).is_some(), "not caught: {rule}");
    }
}

#[test]
fn only_distinct_members_of_one_cluster_are_survivors() {
    let refusal = |change: fn(&mut Report)| {
        let mut reports = [1, 2].map(|store| History::random(1).report(StoreId(store), |_, _| {}));
        change(&mut reports[1]);
        plan(reports.into()).unwrap_err().to_string()
    };
    assert!(refusal(|it| it.ident.store = StoreId(1)).contains("twice"));
    assert!(refusal(|it| it.ident.cluster = ClusterId(8)).contains("different clusters"));
    assert!(refusal(|it| it.fenced = [StoreId(1)].into()).contains("has been removed"));
}

#[test]
fn a_rebuilt_range_keeps_the_fence_of_a_flashback() {
    const FENCED: Merge = Merge::Fenced(Timestamp(7));
    let report = History::random(1).report(StoreId(1), |it, _| it.region.merge = FENCED);
    let mut parts = plan(vec![report]).unwrap().parts;
    parts.retain(|it| it.source.is_some());
    assert!(!parts.is_empty() && parts.iter().all(|it| it.region.merge == FENCED), "{parts:?}");
}

#[test]
fn time_continues_above_the_data_whatever_the_clock_says() {
    const DAY: u64 = 86_400_000;
    const NEWEST: Timestamp = Timestamp::compose(2 * DAY, 1);
    for (clock, skips_time) in [(DAY, true), (365 * DAY, false)] {
        let reports = (1..=STORES).map(|store| {
            let report = History::random(1).report(StoreId(store), |it, _| it.newest = NEWEST);
            Report { collected_at: UnixMillis(clock), ..report }
        });
        let plan = plan(reports.collect()).unwrap();
        assert!((2 * DAY + 1..3 * DAY).contains(&plan.tso_ms));
        assert_eq!((plan.skips_time, plan.safe_point), (skips_time, Some(NEWEST)));
    }
}
