//! Tests of a Store's timetable, its handling of messages for unknown replicas, and recovery.
use super::core::{
    Addressee, Chore, ChoreTimes, EarlyMessages, Known, LeaderTransfers, LostReplicas, Timetable,
    Unrouted, addressee, unrouted,
};
use super::recovery::{logs_of_destroyed, recover};
use crate::testing::create_replicas;
use raft::eraftpb::{Entry, HardState};
use std::time::Duration;
use troupe_storage::StorageError;
use troupe_storage::engine::memory::MemoryEngine;
use troupe_storage::engine::{Cf, Durability, KvEngine, Modify, WriteBatch};
use troupe_storage::raft_log::memory::MemoryRaftLog;
use troupe_storage::raft_log::{LogBatch, RaftLog, RegionLogWrite};
use troupe_storage::region_state::{ApplyState, ReplicaState, apply_key, replica_key};
use troupe_types::raft_message::{DiskRoom, RaftEnvelope};
use troupe_types::support::PledgeNote;
use troupe_types::{
    ClusterId, KeyRange, LogIndex, Merge, Moment, Peer, PeerId, Region, RegionEpoch, RegionId,
    StoreId, Term, codec,
};

const REGION: RegionId = RegionId(7);
const STORE: StoreId = StoreId(1);

fn shape() -> Region {
    let peers = (1..=3).map(|n| Peer::voter(PeerId(100 + n), StoreId(n))).collect();
    Region {
        id: REGION,
        range: KeyRange::default(),
        epoch: RegionEpoch::INITIAL,
        peers,
        merge: Merge::None,
    }
}

mod timetable {
    use super::*;

    fn times() -> ChoreTimes {
        ChoreTimes {
            tick: Duration::from_secs(1),
            heartbeat: Duration::from_secs(10),
            cut_logs: Duration::from_secs(5),
            purge_log: Duration::from_secs(20),
            check_health: Duration::from_secs(3),
            collect: Duration::from_secs(4),
        }
    }

    fn at(secs: u64) -> Moment {
        Moment(0).after(Duration::from_secs(secs))
    }

    #[test]
    fn only_the_first_heartbeat_is_due_immediately() {
        let mut table = Timetable::new(times(), StoreId(2), at(100));
        assert_eq!(table.due(at(100)), [Chore::Heartbeat]);
        assert_eq!(table.due(at(100)), []);
        assert_eq!(table.wait(at(100)), Duration::from_secs(1));
        assert_eq!(table.due(at(101)), [Chore::Tick]);
        assert_eq!(table.due(at(103)), [Chore::Tick, Chore::CheckHealth]);
    }

    #[test]
    fn stores_that_start_together_flush_at_different_times() {
        let times = ChoreTimes { cut_logs: Duration::from_secs(60), ..times() };
        let flushes = |store| {
            let mut table = Timetable::new(times, StoreId(store), at(0));
            Vec::from_iter((0..=120).filter(|secs| table.due(at(*secs)).contains(&Chore::CutLogs)))
        };
        assert_eq!([1, 2, 3].map(flushes), [[23, 83], [46, 106], [9, 69]]);
    }

    #[test]
    fn a_store_that_slept_does_each_chore_once() {
        let mut table = Timetable::new(times(), StoreId(2), at(0));
        assert_eq!(table.due(at(3600)), Chore::ALL);
        assert_eq!(table.due(at(3600)), []);
        assert_eq!(table.wait(at(3600)), Duration::from_secs(1));
    }

    #[test]
    fn a_chore_can_be_expedited_and_the_wait_is_never_zero() {
        let mut table = Timetable::new(times(), StoreId(2), at(0));
        table.due(at(0));
        table.make_due(Chore::PurgeLog, at(0));
        assert_eq!(table.wait(at(0)), Duration::from_millis(1));
        assert_eq!(table.due(at(0)), [Chore::PurgeLog]);
    }
}

mod hand_overs {
    use super::*;
    use std::collections::BTreeMap;
    use troupe_types::SYSTEM_REGION;

    /// Three Stores that all reject values, and the leader of each Region.
    struct Cluster {
        stores: [LeaderTransfers; 3],
        leaders: BTreeMap<RegionId, (usize, Term)>,
        /// How many times each Store has transferred each Region.
        moves: BTreeMap<(usize, RegionId), u32>,
    }

    impl Cluster {
        fn new() -> Self {
            let leader = |id: u64| (RegionId(id), ((id % 3) as usize, Term(6)));
            Self {
                stores: Default::default(),
                leaders: (1..10).map(leader).collect(),
                moves: BTreeMap::new(),
            }
        }

        fn heartbeat(&mut self, store: usize, log_waits: bool, next: usize) {
            let led = self.leaders.iter().filter(|(_, leader)| leader.0 == store);
            let led: Vec<_> = led.map(|(region, leader)| (*region, leader.1)).collect();
            for region in self.stores[store].choose(&led, log_waits) {
                let term = self.leaders[&region].1.next();
                self.leaders.insert(region, (next, term));
                *self.moves.entry((store, region)).or_default() += u32::from(next != store);
            }
        }
    }

    /// Regression: every leader, including PD's, moved on each heartbeat while a client kept writing.
    #[test]
    fn leadership_does_not_circulate_among_full_stores() {
        for seed in 0..50_usize {
            let mut cluster = Cluster::new();
            for step in 0..200 {
                let dice = seed * 31 + step * 7 + step / 3;
                let store = dice % 3;
                cluster.heartbeat(store, false, (store + 1 + dice / 3 % 2) % 3);
            }
            assert!(cluster.moves.values().all(|count| *count <= 1), "{:?}", cluster.moves);
            assert_eq!(cluster.leaders[&SYSTEM_REGION], (1, Term(6)));
            assert!(cluster.moves.len() > 8, "leaders still move, in case others have space");
        }
    }

    /// Regression: nodes stopping together passed leadership back and forth until they timed out.
    #[test]
    fn stopping_stores_transfer_each_region_once() {
        let mut cluster = Cluster::new();
        for step in 0..30 {
            let store = step % 3;
            cluster.heartbeat(store, true, (store + 1) % 3);
        }
        assert!(cluster.moves.values().all(|count| *count <= 1), "{:?}", cluster.moves);
        assert_eq!(
            cluster.moves.values().sum::<u32>(),
            3 * 9,
            "each Store transferred each Region"
        );
        let leaders = cluster.leaders.clone();
        (0..3).for_each(|store| cluster.heartbeat(store, true, (store + 1) % 3));
        assert_eq!(cluster.leaders, leaders, "no Region is transferred twice");
    }

    #[test]
    fn a_blocked_log_moves_the_system_region_and_failed_transfers_are_retried() {
        let mut cluster = Cluster::new();
        cluster.heartbeat(1, true, 1);
        assert_eq!(cluster.leaders[&SYSTEM_REGION], (1, Term(7)), "the transfer failed");
        cluster.heartbeat(1, true, 2);
        assert_eq!(cluster.leaders[&SYSTEM_REGION], (2, Term(8)));
    }
}

fn envelope(peer: u64, is_tombstone: bool) -> RaftEnvelope {
    RaftEnvelope {
        cluster: ClusterId(1),
        region: REGION,
        from: shape().peers[1],
        to: Peer::voter(PeerId(peer), STORE),
        epoch: RegionEpoch::INITIAL,
        message: bytes::Bytes::new(),
        is_halted: false,
        room: DiskRoom::PLENTY,
        is_tombstone,
        start: None,
        note: PledgeNote::None,
    }
}

/// Found by the simulator: a learner removed during a partition blocked the new replica that PD
/// added on the same Store, and PD does not destroy orphans while it is adding a replica.
#[test]
fn a_message_for_a_newer_replica_implies_the_local_one_was_removed() {
    let to = |peer, is_tombstone| addressee(PeerId(104), &envelope(peer, is_tombstone));
    assert_eq!(to(104, false), Addressee::Here);
    assert_eq!(to(104, true), Addressee::Here);
    assert_eq!(to(105, false), Addressee::Successor);
    assert_eq!(to(105, true), Addressee::Nobody);
    assert_eq!(to(103, false), Addressee::Nobody);
}

#[test]
fn a_message_for_an_unknown_replica_creates_it_unless_it_was_here_before() {
    let row = |row| Known { row: Some(row), ..Known::default() };
    let removed = row(ReplicaState::Tombstone { peer: PeerId(104), merged: false });
    let merged = row(ReplicaState::Tombstone { peer: PeerId(104), merged: true });
    let table = [
        (Known::default(), 104, Unrouted::Create),
        (removed.clone(), 103, Unrouted::Report),
        (removed.clone(), 104, Unrouted::Report),
        // The leader knows of entries that this Store does not have.
        (Known { has_acknowledged: true, ..Known::default() }, 104, Unrouted::Remove),
        (Known { has_acknowledged: true, ..removed.clone() }, 105, Unrouted::Remove),
        (
            Known { has_acknowledged: true, is_start_held: true, ..Known::default() },
            104,
            Unrouted::Wait,
        ),
        (removed.clone(), 105, Unrouted::Create),
        (Known { has_commits: true, ..removed }, 105, Unrouted::Create),
        (merged, 105, Unrouted::Drop),
        (Known { awaits_bootstrap: true, ..Known::default() }, 104, Unrouted::Wait),
        // The parent has yet to apply the split, or has just applied it.
        (Known { is_start_held: true, ..Known::default() }, 104, Unrouted::Wait),
        (Known { is_start_held: true, has_commits: true, ..Known::default() }, 104, Unrouted::Wait),
        (row(ReplicaState::Normal { peer: PeerId(101), region: shape() }), 101, Unrouted::Wait),
        // A crash undid the split, and the parent is gone.
        (Known { has_commits: true, ..Known::default() }, 104, Unrouted::Remove),
    ];
    for (known, to, expected) in table {
        assert_eq!(unrouted(&known, &envelope(to, false)), expected, "{known:?} for {to}");
        assert_eq!(unrouted(&known, &envelope(to, true)), Unrouted::Drop);
    }
}

#[test]
fn a_lost_replica_is_listed_at_once_and_counts_as_halted_unless_pd_expels_it() {
    let (mut lost, patience) = (LostReplicas::default(), Duration::from_secs(30));
    let late = Moment(0).after(patience);
    let listed = |lost: &LostReplicas| Vec::from_iter(lost.orphans().map(|it| it.peer.id.get()));
    let note = |lost: &mut LostReplicas, peer, now| {
        lost.note(&envelope(peer, false), Default::default(), now);
    };
    note(&mut lost, 104, Moment(0));
    assert_eq!((listed(&lost), lost.count_halted(Moment(1), patience)), (vec![104], 0));
    // Neither further messages nor news of an older replica start the wait again.
    note(&mut lost, 104, late);
    note(&mut lost, 103, late);
    lost.expel(REGION, PeerId(103));
    assert_eq!((listed(&lost), lost.count_halted(late, patience)), (vec![104], 1));
    note(&mut lost, 105, late);
    assert_eq!((listed(&lost), lost.count_halted(late, patience)), (vec![105], 0));
    lost.expel(REGION, PeerId(105));
    assert_eq!(lost.orphans().count(), 0);
}

#[test]
fn early_messages_are_limited_in_number_size_and_age() {
    let mut early = EarlyMessages::default();
    let to = |region, bytes| RaftEnvelope {
        region: RegionId(region),
        message: vec![1; bytes].into(),
        ..envelope(101, false)
    };
    early.keep(to(1, 2000), Moment(0));
    assert_eq!(early.take(RegionId(1)), None);
    (1..=2000).for_each(|region| early.keep(to(region, 10), Moment(0)));
    early.keep(to(1, 20), Moment(5));
    assert_eq!(early.take(RegionId(1025)), None);
    assert_eq!(early.take(RegionId(1024)), Some(to(1024, 10)));
    early.expire(Moment(10), Moment(10).since(Moment(0)));
    assert_eq!((early.take(RegionId(1)), early.take(RegionId(2))), (Some(to(1, 20)), None));
}

/// Regression: the reports of thousands of Regions with long keys exceeded the size of a message.
#[test]
fn a_call_to_pd_is_limited_in_bytes_and_drops_nothing() {
    let mut items = std::iter::repeat_n(vec![0_u8; 16 << 10], 100);
    assert_eq!(super::core::one_call(items.by_ref()).len(), 64);
    assert_eq!(super::core::one_call(items).len(), 36);
}

/// A Store's engine and Raft log.
struct Disks {
    engine: MemoryEngine,
    log: MemoryRaftLog,
    /// The id of the replica if a message created it.
    empty: Option<PeerId>,
}

impl Disks {
    fn new() -> Self {
        Self { engine: MemoryEngine::new(), log: MemoryRaftLog::new(), empty: None }
    }

    fn put<T: serde::Serialize>(&self, key: bytes::Bytes, row: &T, durability: Durability) {
        let put = Modify::Put(Cf::Raft, key, codec::encode(row).into());
        self.engine.write(WriteBatch { changes: vec![put] }, durability).unwrap();
    }

    fn applied(&self, index: u64, term: u64, durability: Durability) {
        let normal = ReplicaState::Normal { peer: PeerId(101), region: shape() };
        self.put(replica_key(REGION), &normal, durability);
        let state = ApplyState { applied: LogIndex(index), applied_term: Term(term), halted: None };
        self.put(apply_key(REGION), &state, durability);
    }

    /// Resets the log to hold exactly the entries `indexes`, all in `term`.
    fn log(&self, indexes: std::ops::RangeInclusive<u64>, term: u64, hard_state: HardState) {
        let reset_to = Some((LogIndex(indexes.start() - 1), Term(term)));
        let entries = indexes.map(|index| Entry { index, term, ..Entry::default() }).collect();
        let write =
            RegionLogWrite { entries, hard_state: Some(hard_state), reset_to, pledge: None };
        self.log.append(LogBatch { regions: vec![(REGION, write)] }).unwrap();
    }

    /// Simulates a power cut and returns the recovered state.
    fn restart(&self) -> Result<super::recovery::Recovered, StorageError> {
        self.engine.crash();
        self.log.crash();
        let before = self.log.figures();
        let found = recover(REGION, (STORE, self.empty), &self.engine, &self.log)?;
        assert_eq!(self.log.figures(), before, "recovery must not block the actor thread on disk");
        if let Some(write) = found.new_log.clone() {
            self.log.append(LogBatch { regions: vec![(REGION, write)] }).unwrap();
        }
        Ok(found)
    }
}

fn state(term: u64, vote: u64, commit: u64) -> HardState {
    HardState { term, vote, commit, ..HardState::default() }
}

#[test]
fn the_log_is_replayed_from_the_applied_index() {
    let disks = Disks::new();
    disks.applied(8, 6, Durability::Synced);
    disks.log(6..=12, 6, state(7, 102, 10));
    // Entries that were applied but not durable are applied again.
    disks.applied(11, 6, Durability::Buffered);
    let found = disks.restart().unwrap();
    assert_eq!(found.peer, shape().peers[0]);
    assert_eq!((found.state.applied, found.state.applied_term), (LogIndex(8), Term(6)));
    assert_eq!(found.state.truncated, (LogIndex(5), Term(6)));
    assert_eq!(found.state.last_index, LogIndex(12));
    assert_eq!(found.state.hard_state, state(7, 102, 10));
}

/// A commit index alone is not synced, but an applied entry must have been committed.
#[test]
fn applied_entries_are_recovered_as_committed() {
    let disks = Disks::new();
    disks.log(6..=12, 6, state(6, 101, 7));
    disks.applied(11, 6, Durability::Synced);
    assert_eq!(disks.restart().unwrap().state.hard_state, state(6, 101, 11));
}

/// B10: a power cut between installing a snapshot in the engine and resetting the log.
#[test]
fn a_log_superseded_by_a_snapshot_is_reset() {
    let ends_before = |disks: &Disks| disks.log(6..=12, 6, state(6, 102, 12));
    let other_term = |disks: &Disks| disks.log(6..=60, 6, state(6, 102, 12));
    let newer_vote = |disks: &Disks| disks.log(6..=12, 6, state(9, 103, 12));
    let same_vote = |disks: &Disks| disks.log(6..=12, 6, state(8, 103, 12));
    let none = |_: &Disks| {};
    // (log contents, term and vote after recovery)
    type Fill = fn(&Disks);
    let table: [(Fill, (u64, u64)); 5] = [
        (ends_before, (8, 0)),
        (other_term, (8, 0)),
        (newer_vote, (9, 103)),
        (same_vote, (8, 103)),
        (none, (8, 0)),
    ];
    for (fill, (term, vote)) in table {
        let disks = Disks::new();
        fill(&disks);
        disks.applied(50, 8, Durability::Synced);
        for start in 0..2 {
            let found = disks.restart().unwrap().state;
            let start_of_log = (LogIndex(50), Term(8));
            assert_eq!((found.truncated, found.last_index), (start_of_log, LogIndex(50)));
            assert_eq!(found.hard_state, state(term, vote, 50), "start {start}");
        }
        let on_disk = disks.log.state(REGION).unwrap().unwrap();
        assert_eq!((on_disk.truncated.0, on_disk.last_index), (LogIndex(50), LogIndex(50)));
    }
}

/// B10: the entries between the applied index and the start of the log cannot be recovered locally.
#[test]
fn a_log_that_starts_after_the_applied_index_is_rejected() {
    for applied in [8, 19] {
        let disks = Disks::new();
        disks.log(21..=25, 6, state(6, 0, 25));
        disks.applied(applied, 6, Durability::Synced);
        let error = disks.restart().unwrap_err();
        assert!(matches!(error, StorageError::Inconsistent { .. }), "{applied}: {error}");
    }
}

#[test]
fn an_uninitialised_replica_keeps_its_vote() {
    let disks = Disks { empty: Some(PeerId(104)), ..Disks::new() };
    let write = RegionLogWrite { hard_state: Some(state(9, 102, 0)), ..RegionLogWrite::default() };
    disks.log.append(LogBatch { regions: vec![(REGION, write)] }).unwrap();
    let found = disks.restart().unwrap();
    assert_eq!(found.peer.id, PeerId(104));
    assert!(found.state.region.peers.is_empty());
    assert_eq!(found.state.hard_state, state(9, 102, 0));
    assert_eq!((found.state.applied, found.state.last_index), (LogIndex(0), LogIndex(0)));
}

/// Regression: a Region got a new replica before its destroyed predecessor's log was deleted. The
/// new replica adopted the old commit index and failed to start.
#[test]
fn a_new_replica_takes_nothing_from_the_log_of_an_earlier_one() {
    let disks = Disks { empty: Some(PeerId(104)), ..Disks::new() };
    disks.log(21..=38, 6, state(6, 101, 38));
    let removed = ReplicaState::Tombstone { peer: PeerId(101), merged: false };
    disks.put(replica_key(REGION), &removed, Durability::Synced);
    let found = disks.restart().unwrap();
    assert_eq!(found.state.hard_state, HardState::default());
    // The new replica's own vote is kept, whatever else remains of the old log.
    let write = RegionLogWrite { hard_state: Some(state(9, 102, 0)), ..RegionLogWrite::default() };
    disks.log.append(LogBatch { regions: vec![(REGION, write)] }).unwrap();
    assert_eq!(disks.restart().unwrap().state.hard_state, state(9, 102, 0));
}

/// Regression: the process exited between writing a tombstone and deleting the log, leaking the log.
#[test]
fn a_log_whose_replica_was_destroyed_is_found() {
    let disks = Disks::new();
    let left = || logs_of_destroyed(&disks.engine, &disks.log, &Default::default()).unwrap();
    disks.log(21..=38, 6, state(6, 101, 38));
    disks.applied(38, 6, Durability::Synced);
    assert_eq!(left(), []);
    let tombstone = ReplicaState::Tombstone { peer: PeerId(101), merged: false };
    disks.put(replica_key(REGION), &tombstone, Durability::Synced);
    assert_eq!(left(), [REGION]);
    // The next replica has voted. Its vote was durable, but its creation was not.
    let write = RegionLogWrite { hard_state: Some(state(9, 102, 0)), ..RegionLogWrite::default() };
    disks.log.append(LogBatch { regions: vec![(REGION, write)] }).unwrap();
    assert_eq!(left(), []);
}

#[test]
fn destroyed_or_quarantined_replicas_do_not_start() {
    let peer = PeerId(101);
    let reason = "broken".to_owned();
    let rows = [
        Some(ReplicaState::Tombstone { peer, merged: false }),
        Some(ReplicaState::Quarantined { peer, region: shape(), reason }),
        None,
    ];
    for row in rows {
        let disks = Disks::new();
        if let Some(row) = &row {
            disks.put(replica_key(REGION), row, Durability::Synced);
        }
        assert!(disks.restart().is_err(), "{row:?}");
    }
}

#[test]
fn a_new_replica_starts_its_log_at_the_initial_index() {
    let disks = Disks::new();
    create_replicas(&disks.engine, STORE, &[shape()]);
    let found = disks.restart().unwrap().state;
    assert_eq!((found.applied, found.applied_term), (LogIndex(5), Term(5)));
    assert_eq!(found.truncated, (LogIndex(5), Term(5)));
    assert_eq!(found.hard_state, state(5, 0, 5));
}

/// Regression: bootstrap overwrote a vote with a new log, so the replica voted twice in one term. A
/// replica created by a message has a durable vote but no row.
#[test]
fn a_vote_from_before_the_bootstrap_is_kept() {
    let disks = Disks::new();
    let vote = RegionLogWrite { hard_state: Some(state(6, 102, 0)), ..RegionLogWrite::default() };
    disks.log.append(LogBatch { regions: vec![(REGION, vote)] }).unwrap();
    disks.engine.crash();
    disks.log.crash();
    create_replicas(&disks.engine, STORE, &[shape()]);
    for start in 0..2 {
        let found = disks.restart().unwrap().state;
        assert_eq!(found.hard_state, state(6, 102, 5), "start {start}");
        assert_eq!((found.truncated, found.last_index), ((LogIndex(5), Term(5)), LogIndex(5)));
    }
}

/// B10: a crash undid the split, and the parent has repeated it.
#[test]
fn a_child_that_is_created_again_continues_with_its_log() {
    let disks = Disks::new();
    disks.log(6..=9, 5, state(6, 102, 8));
    create_replicas(&disks.engine, STORE, &[shape()]);
    let found = disks.restart().unwrap().state;
    assert_eq!((found.hard_state, found.last_index), (state(6, 102, 8), LogIndex(9)));
}
