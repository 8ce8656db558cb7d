//! Tests the operator lifecycle against a fake Region.
use super::*;
use troupe_types::pd::schedule::MAX_OPERATOR_HISTORY;
use troupe_types::pd::{OperatorRequest, OperatorState, OperatorView, RegionInstruction};
use troupe_types::range_change::RegionLoad;
use troupe_types::request::{AdminCommand, PeerChange};
use troupe_types::{PeerRole, key::raw_key};

/// A fake Raft group that applies every command immediately.
pub(super) struct Group {
    pub region: Region,
    pub leader: StoreId,
    pub term: Term,
    pub pending: Vec<PeerId>,
    pub down: Vec<PeerId>,
    pub without_room: Vec<PeerId>,
    /// Stores without enough space to create a snapshot.
    pub full: Vec<StoreId>,
    pub bytes: u64,
    pub keys: u64,
    pub load: RegionLoad,
}

impl Group {
    pub fn new(stores: &[u64], leader: u64) -> Self {
        let range = KeyRange::new(raw_key(0, b"a"), raw_key(0, b"z"));
        Self::of(region(50, range, stores), leader)
    }

    pub fn of(region: Region, leader: u64) -> Self {
        let (leader, term) = (StoreId(leader), Term(6));
        Self {
            region,
            leader,
            term,
            pending: Vec::new(),
            down: Vec::new(),
            without_room: Vec::new(),
            full: Vec::new(),
            bytes: 0,
            keys: 0,
            load: RegionLoad::default(),
        }
    }

    /// Sends a report, then applies and returns the command in the reply.
    pub fn report(&mut self, pd: &mut Bench) -> Option<AdminCommand> {
        let command = send(self.to_report(), pd)?;
        self.obey(&command);
        Some(command)
    }

    pub fn to_report(&self) -> RegionReport {
        let mut report = report(&self.region, self.leader.get());
        report.term = self.term;
        report.pending.clone_from(&self.pending);
        report.down.clone_from(&self.down);
        report.without_room.clone_from(&self.without_room);
        report.lacks_room = !self.pending.is_empty() && self.full.contains(&self.leader);
        report.approximate_bytes = self.bytes;
        report.approximate_keys = self.keys;
        report.load = self.load;
        report
    }

    pub fn obey(&mut self, command: &AdminCommand) {
        match command {
            AdminCommand::TransferLeader { to } => {
                assert_eq!(self.region.peer(to.id).unwrap().role, PeerRole::Voter);
                self.leader = to.store;
            }
            AdminCommand::ChangePeers { changes } => changes.iter().for_each(|c| self.change(c)),
            other => panic!("unexpected {other:?}"),
        }
    }

    fn change(&mut self, change: &PeerChange) {
        self.region.epoch.conf_ver += 1;
        let (peer, role) = match change {
            PeerChange::AddVoter(peer) => (peer, Some(PeerRole::Voter)),
            PeerChange::AddLearner(peer) => (peer, Some(PeerRole::Learner)),
            PeerChange::Remove(peer) => (peer, None),
        };
        if role != Some(PeerRole::Voter) {
            assert_ne!(peer.store, self.leader, "a leader never loses its vote");
        }
        self.region.peers.retain(|other| other.id != peer.id);
        self.region.peers.extend(role.map(|role| Peer { role, ..*peer }));
        self.region.peers.sort_by_key(|peer| peer.id);
    }

    pub fn stores(&self) -> Vec<u64> {
        let mut stores: Vec<u64> = self.region.peers.iter().map(|peer| peer.store.get()).collect();
        stores.sort_unstable();
        stores
    }
}

/// Sends `report` and returns the command in the reply. If a checker starts an operator instead, PD
/// asks for another report, and the command is in the reply to that.
pub(super) fn send(report: RegionReport, pd: &mut Bench) -> Option<AdminCommand> {
    let region = report.region.id;
    pd.woken.remove(&region);
    let command = send_once(report.clone(), pd);
    command.or_else(|| pd.woken.remove(&region).then(|| send_once(report, pd))?)
}

fn send_once(report: RegionReport, pd: &mut Bench) -> Option<AdminCommand> {
    let reply = pd.ask(PdRequest::RegionHeartbeat { reports: vec![report] });
    let Ok(PdReply::RegionHeartbeat(told)) = reply else { panic!("unexpected {reply:?}") };
    told.into_iter().next().map(|(_, RegionInstruction::Do(command))| command)
}

/// Node 1 leads a cluster of `nodes` nodes that will never bootstrap data Regions.
pub(super) fn cluster(nodes: u64) -> Bench {
    let mut pd = Bench::first(99, 4);
    pd.register(1, StoreId(1));
    for id in 2..=nodes {
        pd.join(id);
    }
    pd
}

/// Like [`cluster`], but a Region may have more voters than its rule wants.
fn with_surplus(nodes: u64) -> Bench {
    let mut pd = cluster(nodes);
    pd.schedule(ScheduleRequest::SwitchScheduler {
        scheduler: Scheduler::SurplusReplicas,
        is_on: false,
    });
    pd
}

pub(super) fn views(pd: &mut Bench) -> Vec<OperatorView> {
    match pd.ask(PdRequest::Operators) {
        Ok(PdReply::Operators(views)) => views,
        other => panic!("unexpected {other:?}"),
    }
}

fn add(region: u64, request: OperatorRequest) -> PdRequest {
    PdRequest::AddOperator { region: RegionId(region), request }
}

fn move_peer(from: u64, to: u64) -> OperatorRequest {
    OperatorRequest::MovePeer { from: StoreId(from), to: StoreId(to) }
}

#[test]
fn a_move_hands_leadership_over_first_and_swaps_in_one_joint_change() {
    let mut pd = cluster(4);
    let mut group = Group::new(&[1, 2, 3], 1);
    group.report(&mut pd);
    assert_eq!(pd.code(add(50, move_peer(1, 4))), "ok");

    let Some(AdminCommand::ChangePeers { changes }) = group.report(&mut pd) else { panic!("add") };
    let [PeerChange::AddLearner(new)] = changes[..] else { panic!("a learner: {changes:?}") };
    assert_eq!(new.store, StoreId(4));
    assert!(new.id >= PeerId(100));
    group.pending = vec![new.id];
    assert_eq!(group.report(&mut pd), None, "it has not caught up");
    assert_eq!(group.report(&mut pd), None);
    group.pending.clear();
    assert!(matches!(group.report(&mut pd), Some(AdminCommand::TransferLeader { .. })));
    assert_ne!(group.leader, StoreId(1));
    let Some(AdminCommand::ChangePeers { changes }) = group.report(&mut pd) else { panic!("swap") };
    assert!(matches!(changes[..], [PeerChange::AddVoter(_), PeerChange::AddLearner(_)]));
    let Some(AdminCommand::ChangePeers { changes }) = group.report(&mut pd) else { panic!("rm") };
    assert!(matches!(changes[..], [PeerChange::Remove(old)] if old.store == StoreId(1)));
    assert_eq!(group.report(&mut pd), None);

    assert_eq!(group.stores(), [2, 3, 4]);
    assert!(group.region.peers.iter().all(|peer| peer.role == PeerRole::Voter));
    let [view] = &views(&mut pd)[..] else { panic!("one operator") };
    assert_eq!(view.state, OperatorState::Succeeded);
    assert!(view.steps.iter().all(|(_, is_done)| *is_done));
}

/// Regression: catch-up was checked only once. If the new replica died afterwards, the old one was
/// still removed and the Region lost a copy.
#[test]
fn an_operator_pauses_while_its_new_replica_is_down() {
    let requests = [move_peer(1, 4), OperatorRequest::AddPeer { store: StoreId(4) }];
    for request in requests {
        // The number of commands applied before the new replica dies.
        for healthy_for in 1..4 {
            let mut pd = cluster(4);
            let mut group = Group::new(&[1, 2, 3], 1);
            group.report(&mut pd);
            pd.ask(add(50, request.clone())).unwrap();
            for _ in 0..healthy_for {
                group.report(&mut pd);
            }
            group.down = vec![group.region.peer_on(StoreId(4)).unwrap().id];
            let before = group.region.clone();
            for _ in 0..3 {
                assert_eq!(group.report(&mut pd), None, "{request:?}, dead after {healthy_for}");
            }
            assert_eq!(group.region, before);
            group.down.clear();
            for _ in 0..5 {
                group.report(&mut pd);
            }
            assert_eq!(views(&mut pd)[0].state, OperatorState::Succeeded);
        }
    }
}

/// Regression: two of four voters died while a third was being removed, and losing its vote
/// blocked all writes.
#[test]
fn a_voter_keeps_its_vote_if_others_have_died_since() {
    let mut pd = with_surplus(4);
    let mut group = Group::new(&[1, 2, 3, 4], 1);
    group.report(&mut pd);
    pd.ask(add(50, OperatorRequest::RemovePeer { store: StoreId(4) })).unwrap();
    group.down = [2, 3].map(|s| group.region.peer_on(StoreId(s)).unwrap().id).to_vec();
    assert_eq!(group.report(&mut pd), None);
    group.down.pop();
    for _ in 0..3 {
        group.report(&mut pd);
    }
    assert_eq!(group.stores(), [1, 2, 3]);
}

/// Regression: the stalled transfer blocked the replica's replacement for ten minutes.
#[test]
fn leadership_does_not_wait_for_a_replica_that_has_died() {
    let mut pd = cluster(4);
    let mut group = Group::new(&[1, 2, 3], 1);
    group.report(&mut pd);
    pd.ask(add(50, OperatorRequest::TransferLeader { store: StoreId(2) })).unwrap();
    group.down = vec![group.region.peer_on(StoreId(2)).unwrap().id];
    group.report(&mut pd);
    let operator = views(&mut pd).remove(0);
    assert_eq!(operator.state, OperatorState::Cancelled);
    assert_eq!(operator.reason.as_deref(), Some("the replica on Store 2 is down"));
}

#[test]
fn a_step_is_repeated_until_the_report_shows_it() {
    let mut pd = cluster(4);
    let mut group = Group::new(&[1, 2, 3], 1);
    group.report(&mut pd);
    pd.ask(add(50, OperatorRequest::AddPeer { store: StoreId(4) })).unwrap();
    let before = group.region.clone();
    let first = group.report(&mut pd);
    group.region = before;
    assert_eq!(group.report(&mut pd), first, "the same peer id, too");
}

#[test]
fn the_only_voter_can_move() {
    let plan = BootstrapPlan { replicas: 1, ..bootstrap_plan(99, 1) };
    let mut pd = Bench::new(1, &Rows::default(), Some(plan));
    pd.lead();
    pd.join(2);
    let mut group = Group::new(&[1], 1);
    group.report(&mut pd);
    pd.ask(add(50, move_peer(1, 2))).unwrap();
    for _ in 0..6 {
        group.report(&mut pd);
    }
    assert_eq!(group.stores(), [2]);
    assert_eq!(group.leader, StoreId(2));
    assert_eq!(views(&mut pd)[0].state, OperatorState::Succeeded);
}

#[test]
fn removal_below_quorum_is_refused() {
    let request = |store| OperatorRequest::RemovePeer { store: StoreId(store) };
    // Voters, down voters, Store to remove, expected result.
    let cases: [(&[u64], &[u64], u64, &str); 6] = [
        (&[1, 2, 3, 4], &[], 4, "ok"),
        (&[1, 2, 3], &[], 3, "OPERATOR_CONFLICT"),
        (&[1, 2, 3], &[3], 3, "ok"),
        (&[1, 2, 3, 4], &[3], 4, "OPERATOR_CONFLICT"),
        (&[1, 2, 3], &[2, 3], 3, "OPERATOR_CONFLICT"),
        (&[1, 2, 3], &[], 5, "OPERATOR_CONFLICT"),
    ];
    for (voters, down, store, expected) in cases {
        let mut pd = with_surplus(5);
        let mut group = Group::new(voters, 1);
        group.down = down.iter().map(|s| group.region.peer_on(StoreId(*s)).unwrap().id).collect();
        group.report(&mut pd);
        let code = pd.code(add(50, request(store)));
        assert_eq!(code, expected, "{voters:?} down {down:?} remove {store}");
    }
}

#[test]
fn invalid_operators_are_rejected() {
    let mut pd = cluster(4);
    let mut group = Group::new(&[1, 2, 3], 1);
    let lead = |store| OperatorRequest::TransferLeader { store: StoreId(store) };
    assert_eq!(pd.code(add(50, lead(2))), "REGION_NOT_FOUND");
    group.pending = vec![group.region.peer_on(StoreId(3)).unwrap().id];
    group.report(&mut pd);
    assert_eq!(pd.code(add(50, lead(3))), "OPERATOR_CONFLICT", "behind");
    assert_eq!(pd.code(add(50, lead(4))), "OPERATOR_CONFLICT", "no replica");
    assert_eq!(pd.code(add(50, move_peer(1, 2))), "OPERATOR_CONFLICT", "already has a replica");
    assert_eq!(pd.code(add(50, move_peer(1, 1))), "OPERATOR_CONFLICT", "same Store");
    assert_eq!(pd.code(add(50, move_peer(1, 9))), "STORE_NOT_FOUND");
    assert_eq!(pd.code(add(50, lead(2))), "ok");
    assert_eq!(pd.code(add(50, move_peer(1, 4))), "OPERATOR_RUNNING", "one at a time");
    group.report(&mut pd);
    group.report(&mut pd);
    assert_eq!(group.leader, StoreId(2));
    let full = StoreStats { capacity_bytes: 1 << 40, available_bytes: 1, ..StoreStats::default() };
    pd.stats.insert(StoreId(4), full);
    pd.heartbeat(4, true);
    assert_eq!(pd.code(add(50, move_peer(1, 4))), "OPERATOR_CONFLICT", "its disk is full");
    pd.stats.clear();
    pd.heartbeat(4, true);
    pd.pass(Duration::from_secs(31));
    pd.tick(true);
    assert_eq!(pd.code(add(50, move_peer(1, 4))), "OPERATOR_CONFLICT", "the Store is down");
    pd.heartbeat(4, true);
    assert_eq!(pd.code(add(50, move_peer(1, 4))), "ok");
}

#[test]
fn a_region_without_a_known_leader_may_be_changed_later() {
    let mut pd = Bench::first(1, 4);
    pd.register(1, StoreId(1));
    let regions = PdRequest::Regions { range: KeyRange::raw_space(), limit: 1 };
    let Ok(PdReply::Routes(routes)) = pd.ask(regions) else { panic!("routes") };
    let id = routes[0].region.id.get();
    assert_eq!(pd.code(add(id, move_peer(1, 2))), "REGION_UNAVAILABLE");
}

/// Issue 11, 1.4: a client that retried after a lost reply conflicted with its own operator.
#[test]
fn a_repeated_request_returns_the_running_operator() {
    let mut pd = cluster(4);
    let mut group = Group::new(&[1, 2, 3], 1);
    group.report(&mut pd);
    pd.ask(add(50, move_peer(1, 4))).unwrap();
    group.report(&mut pd);
    group.report(&mut pd);
    assert_eq!(group.stores(), [1, 2, 3, 4], "the move is in progress");
    let again = pd.ask(add(50, move_peer(1, 4))).unwrap();
    assert_eq!(again, PdReply::Operator(views(&mut pd).remove(0)));
    assert_eq!(views(&mut pd).len(), 1);
}

#[test]
fn an_operator_ends_on_an_unexpected_change_or_a_timeout() {
    let mut pd = cluster(5);
    let mut group = Group::new(&[1, 2, 3], 1);
    group.report(&mut pd);
    pd.ask(add(50, move_peer(3, 4))).unwrap();
    group.change(&PeerChange::AddLearner(Peer::learner(PeerId(99), StoreId(5))));
    group.report(&mut pd);
    let view = views(&mut pd).remove(0);
    assert_eq!(view.state, OperatorState::Cancelled);
    assert!(view.reason.is_some());

    let Ok(PdReply::Operator(second)) = pd.ask(add(50, move_peer(3, 4))) else { panic!("refused") };
    pd.pass(Duration::from_secs(601));
    pd.tick(true);
    assert_eq!(
        views(&mut pd).into_iter().find(|it| it.id == second.id).unwrap().state,
        OperatorState::TimedOut
    );
}

/// Regression: every attempt to move a large Region timed out after ten minutes, and the learner
/// was removed in the middle of its snapshot.
#[test]
fn an_operator_that_copies_a_large_region_has_more_time() {
    let mut pd = cluster(4);
    pd.heartbeat(4, true);
    let mut group = Group::new(&[1, 2, 3], 1);
    group.bytes = 64 << 30;
    group.report(&mut pd);
    pd.ask(add(50, move_peer(3, 4))).unwrap();
    group.report(&mut pd);
    for (seconds, state) in [(8_000, OperatorState::Running), (1_000, OperatorState::TimedOut)] {
        pd.pass(Duration::from_secs(seconds));
        pd.tick(true);
        assert_eq!(views(&mut pd)[0].state, state);
    }
}

#[test]
fn only_the_older_operator_times_out() {
    let mut pd = cluster(4);
    for id in [60, 50] {
        let range = KeyRange::new(raw_key(0, &[id]), raw_key(0, &[id + 1]));
        Group::of(region(id.into(), range, &[1, 2, 3]), 1).report(&mut pd);
        pd.heartbeat(4, true);
        pd.ask(add(id.into(), move_peer(3, 4))).unwrap();
        pd.pass(Duration::from_secs(400));
        pd.tick(true);
    }
    let states = views(&mut pd).into_iter().map(|view| (view.region.get(), view.state));
    let states: Vec<_> = states.collect();
    assert_eq!(states, [(50, OperatorState::Running), (60, OperatorState::TimedOut)]);
}

#[test]
fn the_history_is_bounded() {
    let mut pd = cluster(4);
    let mut group = Group::new(&[1, 2, 3], 1);
    group.report(&mut pd);
    for i in 0..MAX_OPERATOR_HISTORY + 20 {
        let store = StoreId(if i % 2 == 0 { 2 } else { 1 });
        pd.ask(add(50, OperatorRequest::TransferLeader { store })).unwrap();
        group.report(&mut pd);
        group.report(&mut pd);
    }
    let views = views(&mut pd);
    assert_eq!(views.len(), MAX_OPERATOR_HISTORY);
    assert!(views.is_sorted_by(|a, b| a.id > b.id), "newest first");
}
