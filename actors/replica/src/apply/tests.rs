//! Tests of Apply's executor on the in-memory engine. Submodules cover scheduling and snapshots.
use super::executor::{ApplyShared, Executor, RegionOutcome, SharedExecutor, Task};
use super::expiry::ExpiryScanResult;
use super::removal::remove;
use crate::ranges::Ranges;
use crate::region_peer::core::members::conf_change;
use crate::region_peer::core::{ApplyOutcome, CommittedEntry};
use crate::store::find_replicas;
use crate::testing::{create_replicas, executor};
use protobuf::Message as _;
use raft::eraftpb::{Entry, EntryType};
use std::ops::ControlFlow;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::sync::oneshot;
use troupe_runtime::cell::ReplyTo;
use troupe_runtime::env::FaultPoint;
use troupe_runtime::testing::PlantedPanics;
use troupe_storage::engine::memory::MemoryEngine;
use troupe_storage::engine::{Cf, Durability, KvEngine, Modify, WriteBatch};
use troupe_storage::raft_log::memory::MemoryRaftLog;
use troupe_storage::region_state::{
    ReplicaState, may_expire_key, read_apply_state, read_replica_state, replica_key,
};
use troupe_types::command::{EntryPayload, Found, RawChange, RawExpectation, SMALL_VALUE};
use troupe_types::request::{PeerChange, RegionReply, RegionResult};
use troupe_types::{
    Generation, KeyRange, LogIndex, Merge, Peer, PeerId, Region, RegionEpoch, RegionError,
    RegionId, StoreId, Term, UnixMillis, WriteCommand, WriteReply, codec,
};

mod ingest;
mod install;
mod ranges;
mod rounds;

/// An executor with Regions 7 (`a` to `n`) and 8 (`n` onwards), both at index 5.
struct Bench {
    engine: Arc<MemoryEngine>,
    poison: Arc<PlantedPanics>,
    shared: Arc<ApplyShared>,
    log: Arc<MemoryRaftLog>,
    ranges: Ranges,
    executor: Executor,
}

fn region(id: u64, start: &str, end: &str) -> Region {
    let range = KeyRange::new(start.to_owned(), end.to_owned());
    let peers = (1..=3).map(|n| Peer::voter(PeerId(100 + n), StoreId(n))).collect();
    Region { id: RegionId(id), range, epoch: RegionEpoch::INITIAL, peers, merge: Merge::None }
}

fn seventh() -> Region {
    region(7, "a", "n")
}

fn entry(index: u64, commands: Vec<WriteCommand>) -> Entry {
    let payload = EntryPayload::Writes { epoch: RegionEpoch::INITIAL, commands };
    Entry { index, term: 6, data: codec::encode(&payload).into(), ..Entry::default() }
}

fn put(key: &str, value: &str) -> WriteCommand {
    let change = RawChange::Put { value: value.to_owned().into(), expires_at: None };
    WriteCommand::RawWrite { changes: vec![(key.to_owned().into(), change)] }
}

fn swap(key: &str, expect: RawExpectation, value: &str) -> WriteCommand {
    let change = RawChange::Put { value: value.to_owned().into(), expires_at: None };
    WriteCommand::RawCompareAndSwap {
        key: key.to_owned().into(),
        expect,
        change,
        now: UnixMillis(1),
        max_copied: SMALL_VALUE,
    }
}

type Answer = oneshot::Receiver<RegionResult>;

fn waited(entry: Entry, waiters: usize) -> (CommittedEntry<ReplyTo<RegionResult>>, Vec<Answer>) {
    let (waiters, answers) = (0..waiters).map(|_| ReplyTo::channel()).unzip();
    (CommittedEntry { entry, waiters }, answers)
}

fn alone(entry: Entry) -> CommittedEntry<ReplyTo<RegionResult>> {
    CommittedEntry { entry, waiters: Vec::new() }
}

fn member_change(index: u64, change: PeerChange) -> Entry {
    let data = conf_change(&[change]).write_to_bytes().unwrap().into();
    let mut entry = Entry { index, term: 6, data, ..Entry::default() };
    entry.set_entry_type(EntryType::EntryConfChangeV2);
    entry
}

fn task(region: u64, entries: Vec<CommittedEntry<ReplyTo<RegionResult>>>) -> Task {
    Task::ApplyCommitted { region: RegionId(region), generation: Generation(1), entries }
}

impl Bench {
    fn new() -> Self {
        let engine = Arc::new(MemoryEngine::new());
        create_replicas(&*engine, StoreId(1), &[seventh(), region(8, "n", "")]);
        Self::on(engine, Arc::new(MemoryRaftLog::new()))
    }

    /// Starts an executor on existing disks, and adopts every replica.
    fn on(engine: Arc<MemoryEngine>, log: Arc<MemoryRaftLog>) -> Self {
        let poison = Arc::new(PlantedPanics::default());
        let shared = Arc::new(ApplyShared::default());
        let found = find_replicas(&*engine).unwrap();
        let ranges = Ranges::new(found.ranges);
        let executor = Executor::new(
            (engine.clone(), log.clone()),
            ranges.clone(),
            poison.clone(),
            StoreId(1),
            shared.clone(),
        );
        let mut bench = Self { engine, poison, shared, log, ranges, executor };
        found.replicas.into_iter().for_each(|region| bench.adopt(region.get(), 0));
        bench
    }

    fn adopt(&mut self, region: u64, committed: u64) {
        let (region, generation, committed) =
            (RegionId(region), Generation(1), LogIndex(committed));
        assert!(
            self.executor.run(vec![Task::AdoptRegion { region, generation, committed }]).is_empty()
        );
    }

    /// Returns the bench of a process that starts on the same disks.
    fn restarted(&self) -> Self {
        Self::on(self.engine.clone(), self.log.clone())
    }

    /// Removes the replica of Region 7, as a restarted process would.
    fn remove(&self) {
        let executor = SharedExecutor::new(executor(self.engine.clone()));
        remove(&*self.engine, &executor, RegionId(7), PeerId(101)).unwrap();
    }

    /// Writes the replica state row of Region 7.
    fn set_replica(&self, state: &ReplicaState) {
        let put = Modify::Put(Cf::Raft, replica_key(RegionId(7)), codec::encode(state).into());
        self.engine.write(WriteBatch { changes: vec![put] }, Durability::Synced).unwrap();
    }

    fn rows(&self, cf: Cf) -> usize {
        let mut count = 0;
        let all = KeyRange::default();
        self.engine
            .snapshot()
            .scan(cf, &all, false, &mut |_, _| {
                count += 1;
                ControlFlow::Continue(())
            })
            .unwrap();
        count
    }

    fn has(&self, key: &str) -> bool {
        self.engine.get(Cf::Default, key.as_bytes()).unwrap().is_some()
    }

    fn applied(&self, region: u64) -> LogIndex {
        read_apply_state(&*self.engine, RegionId(region)).unwrap().unwrap().applied
    }
}

fn outcomes(done: Vec<RegionOutcome>) -> Vec<(u64, ApplyOutcome)> {
    done.into_iter().map(|done| (done.region.get(), done.outcome)).collect()
}

fn done() -> RegionResult {
    Ok(RegionReply::Write(WriteReply::Done))
}

#[test]
fn entries_of_many_regions_share_one_batch_with_their_indexes() {
    let mut bench = Bench::new();
    let (first, mut answers) = waited(entry(6, vec![put("b", "1"), put("c", "2")]), 2);
    let tasks = vec![task(7, vec![first]), task(8, vec![alone(entry(6, vec![put("x", "3")]))])];
    let outcomes = outcomes(bench.executor.run(tasks));
    let seen: Vec<_> = outcomes.iter().map(|(r, o)| (*r, o.applied.get(), o.halted)).collect();
    assert_eq!(seen, [(7, 6, false), (8, 6, false)]);
    assert!(answers.iter_mut().all(|answer| answer.try_recv() == Ok(done())));
    assert_eq!(bench.engine.buffered_batches(), 1);
    // A crash loses data and index together.
    bench.engine.crash();
    assert!(!bench.has("b"));
    assert_eq!(bench.applied(7), LogIndex(5));
}

#[test]
fn each_command_in_an_entry_gets_its_own_reply() {
    let mut bench = Bench::new();
    let commands = vec![
        swap("b", RawExpectation::Absent, "1"),
        swap("b", RawExpectation::Absent, "2"),
        put("z", "outside"),
        swap("b", RawExpectation::Equals("1".into()), "3"),
    ];
    let (one, mut answers) = waited(entry(6, commands), 4);
    bench.executor.run(vec![task(7, vec![one])]);
    let swapped = |succeeded, previous: Option<&'static str>| {
        let found = previous.map_or(Found::Nothing, |value| Found::Value(value.into()));
        Ok(RegionReply::Write(WriteReply::Swapped { succeeded, found }))
    };
    let expected = [
        swapped(true, None),
        swapped(false, Some("1")),
        Err(RegionError::KeyNotInRegion { region: RegionId(7) }),
        swapped(true, Some("1")),
    ];
    let got: Vec<_> = answers.iter_mut().map(|answer| answer.try_recv().unwrap()).collect();
    assert_eq!(got, expected);
    assert!(!bench.has("z"));
}

#[test]
fn an_entry_with_a_mismatched_epoch_has_no_effect() {
    let mut bench = Bench::new();
    let epoch = RegionEpoch { version: 2, ..RegionEpoch::INITIAL };
    let payload = EntryPayload::Writes { epoch, commands: vec![put("b", "1")] };
    let stale =
        Entry { index: 6, term: 6, data: codec::encode(&payload).into(), ..Entry::default() };
    let (stale, mut answer) = waited(stale, 1);
    bench.executor.run(vec![task(7, vec![stale])]);
    let current = Box::new(seventh());
    assert_eq!(
        answer[0].try_recv(),
        Ok(Err(RegionError::EpochNotMatch { siblings: Vec::new(), current }))
    );
    assert_eq!((bench.applied(7), bench.rows(Cf::Default)), (LogIndex(6), 0));
}

/// Regression: an entry written by a newer build was applied as a no-op, so this replica diverged
/// from the replicas running that build.
#[test]
fn an_undecodable_entry_durably_halts_its_region() {
    let mut bench = Bench::new();
    let unknown = Entry { index: 7, term: 6, data: vec![9, 9, 9].into(), ..Entry::default() };
    let (unknown, mut answer) = waited(unknown, 1);
    let entries =
        vec![alone(entry(6, vec![put("b", "1")])), unknown, alone(entry(8, vec![put("c", "1")]))];
    let other = task(8, vec![alone(entry(6, vec![put("x", "1")]))]);
    let outcomes = outcomes(bench.executor.run(vec![task(7, entries), other]));
    assert_eq!(answer[0].try_recv(), Err(oneshot::error::TryRecvError::Closed), "unknown outcome");
    let is_halted = |id| outcomes.iter().any(|(region, outcome)| *region == id && outcome.halted);
    assert!(is_halted(7) && !is_halted(8));
    assert!(bench.has("b") && !bench.has("c") && bench.has("x"));
    bench.engine.crash();
    let state = read_apply_state(&*bench.engine, RegionId(7)).unwrap().unwrap();
    assert_eq!(state.applied, LogIndex(6));
    let halt = state.halted.unwrap();
    assert_eq!(halt.index, LogIndex(7));
    assert!(halt.message.starts_with("this build cannot decode the entry"), "{}", halt.message);
}

#[test]
fn a_membership_change_updates_the_row_in_the_same_batch() {
    let mut bench = Bench::new();
    let added = Peer::learner(PeerId(104), StoreId(4));
    let one = member_change(6, PeerChange::AddLearner(added));
    let outcomes = outcomes(bench.executor.run(vec![task(7, vec![alone(one)])]));
    let mut expected = seventh();
    expected.epoch.conf_ver = 2;
    expected.peers.push(added);
    assert_eq!(outcomes[0].1.conf_changes[0].region, expected);
    let row = read_replica_state(&*bench.engine, RegionId(7)).unwrap();
    assert_eq!(row, Some(ReplicaState::Normal { peer: PeerId(101), region: expected }));
    assert_eq!(bench.engine.buffered_batches(), 1);
}

/// Found by the simulator: a Region was stuck in a joint configuration. Its tasks in one batch all
/// reported the batch's last index, the first without the membership change at that index. raft-rs
/// leaves a joint configuration only if it gets both together.
#[test]
fn tasks_in_one_batch_report_their_own_applied_index() {
    let mut bench = Bench::new();
    let added = Peer::learner(PeerId(104), StoreId(4));
    let second = member_change(7, PeerChange::AddLearner(added));
    let first = task(7, vec![alone(entry(6, vec![put("b", "1")]))]);
    let outcomes = outcomes(bench.executor.run(vec![first, task(7, vec![alone(second)])]));
    let seen: Vec<_> =
        outcomes.iter().map(|(_, o)| (o.applied.get(), o.conf_changes.len())).collect();
    assert_eq!(seen, [(6, 0), (7, 1)]);
    assert_eq!(bench.engine.buffered_batches(), 1);
}

/// B25: an entry that cannot be applied durably halts its Region. Earlier entries are applied, and
/// other Regions continue.
#[test]
fn a_poison_entry_halts_only_its_region() {
    let mut bench = Bench::new();
    bench.executor.run(vec![task(7, vec![alone(entry(6, vec![put("b", "1")]))])]);
    bench.poison.plant(FaultPoint::Apply, RegionId(7), 2);
    let (poison, mut lost) = waited(entry(7, vec![put("c", "1")]), 1);
    let (other, mut answer) = waited(entry(6, vec![put("x", "1")]), 1);
    let outcomes = outcomes(bench.executor.run(vec![
        task(7, vec![poison, alone(entry(8, vec![put("d", "1")]))]),
        task(8, vec![other]),
    ]));
    assert_eq!(lost[0].try_recv(), Err(oneshot::error::TryRecvError::Closed));
    assert_eq!(answer[0].try_recv(), Ok(done()));
    let of_7: Vec<_> = outcomes.iter().filter(|(region, _)| *region == 7).collect();
    assert!(of_7.iter().all(|(_, o)| o.halted && o.applied == LogIndex(6)), "{of_7:?}");
    assert!(bench.has("x") && !bench.has("c") && !bench.has("d"));
    bench.engine.crash();
    let state = read_apply_state(&*bench.engine, RegionId(7)).unwrap().unwrap();
    let halt = state.halted.unwrap();
    assert_eq!((state.applied, halt.index, halt.term), (LogIndex(6), LogIndex(7), Term(6)));
    assert_eq!(halt.crc32c, crc32c::crc32c(&entry(7, vec![put("c", "1")]).data));
    assert_eq!(halt.message, "planted");
}

#[test]
fn a_transient_panic_does_not_halt_the_region() {
    let mut bench = Bench::new();
    bench.poison.plant(FaultPoint::Apply, RegionId(7), 1);
    let (one, mut answer) = waited(entry(6, vec![put("b", "1")]), 1);
    let outcomes = outcomes(bench.executor.run(vec![task(7, vec![one])]));
    assert!(outcomes.iter().all(|(_, outcome)| !outcome.halted));
    assert_eq!(answer[0].try_recv(), Ok(done()));
    assert_eq!(bench.applied(7), LogIndex(6));
}

#[test]
fn already_applied_entries_are_skipped() {
    let mut bench = Bench::new();
    bench.executor.run(vec![task(7, vec![alone(entry(6, vec![put("b", "1")]))])]);
    let again = swap("b", RawExpectation::Present, "2");
    let again = vec![alone(entry(6, vec![again])), alone(entry(7, vec![put("c", "1")]))];
    bench.executor.run(vec![task(7, again)]);
    let value = bench.engine.get(Cf::Default, b"b").unwrap().unwrap();
    assert!(value.starts_with(b"1"));
    assert_eq!(bench.applied(7), LogIndex(7));
}

#[test]
fn a_destroyed_replica_leaves_a_durable_tombstone_and_no_data() {
    let mut bench = Bench::new();
    bench.executor.run(vec![
        task(7, vec![alone(entry(6, vec![put("b", "1")]))]),
        task(8, vec![alone(entry(6, vec![put("x", "1")]))]),
    ]);
    bench.remove();
    bench.engine.crash();
    assert!(!bench.has("b") && bench.has("x"));
    let row = read_replica_state(&*bench.engine, RegionId(7)).unwrap();
    assert_eq!(row, Some(ReplicaState::Tombstone { peer: PeerId(101), merged: false }));
    assert_eq!(read_apply_state(&*bench.engine, RegionId(7)).unwrap(), None);
}

/// Returns a bench whose Region 7 may hold values that expire, as after a snapshot.
fn with_unknown_contents() -> Bench {
    let bench = Bench::new();
    let changes = vec![Modify::Delete(Cf::Raft, may_expire_key(RegionId(7)))];
    bench.engine.write(WriteBatch { changes }, Durability::Synced).unwrap();
    bench.restarted()
}

#[test]
fn the_store_learns_when_raw_values_expire() {
    let mut bench = with_unknown_contents();
    let shared = bench.shared.clone();
    let due = |now| shared.expiry.take_due(UnixMillis(now));
    assert_eq!(due(1), Some(RegionId(7)), "its contents are unknown");
    assert_eq!(due(1000), None);

    let ending = |key: &str, end: Option<u64>| {
        let change = RawChange::Put { value: "v".into(), expires_at: end.map(UnixMillis) };
        (key.to_owned().into(), change)
    };
    let changes = vec![ending("b", None), ending("c", Some(500)), ending("d", Some(300))];
    let swap = WriteCommand::RawCompareAndSwap {
        key: "e".into(),
        expect: RawExpectation::Absent,
        change: ending("e", Some(400)).1,
        now: UnixMillis(1),
        max_copied: 0,
    };
    let commands = vec![WriteCommand::RawWrite { changes }, swap, put("f", "1")];
    bench.executor.run(vec![task(7, vec![alone(entry(6, commands))])]);
    let due_at = 300 + 60_000;
    assert_eq!((due(due_at - 1), due(due_at), due(due_at)), (None, Some(RegionId(7)), None));
}

/// Regression: every node restart read all raw values, even if none had a TTL.
#[test]
fn the_may_expire_flag_survives_a_restart() {
    let mut bench = with_unknown_contents();
    let is_unknown =
        |bench: &Bench| bench.restarted().shared.expiry.take_due(UnixMillis(1)).is_some();
    let run = |bench: &mut Bench, index, expires_at| {
        let change = RawChange::Put { value: "v".into(), expires_at };
        let command = WriteCommand::RawWrite { changes: vec![("b".into(), change)] };
        bench.executor.run(vec![task(7, vec![alone(entry(index, vec![command]))])]);
    };
    run(&mut bench, 6, None);
    assert!(is_unknown(&bench), "not scanned yet");
    let expiry = &bench.shared.expiry;
    assert!(expiry.take_due(UnixMillis(1)).is_some());
    expiry.finish_scan(RegionId(7), UnixMillis(1), Duration::ZERO, ExpiryScanResult::NoneExpire);
    run(&mut bench, 7, None);
    assert!(!is_unknown(&bench));
    run(&mut bench, 8, Some(UnixMillis(500)));
    assert!(is_unknown(&bench));
}

/// The process that removes a quarantined replica may never have adopted it.
#[test]
fn a_quarantined_replica_is_destroyed_with_its_data() {
    let mut bench = Bench::new();
    bench.executor.run(vec![
        task(7, vec![alone(entry(6, vec![put("b", "1")]))]),
        task(8, vec![alone(entry(6, vec![put("x", "1")]))]),
    ]);
    let (told, _) = ReplyTo::channel();
    let (region, reason) = (RegionId(7), Some("broken".to_owned()));
    bench.executor.run(vec![Task::SetQuarantine { region, reason, reply: told }]);
    bench.remove();
    bench.engine.crash();
    assert!(!bench.has("b") && bench.has("x"));
}

/// Regression: the replica's row was written from a descriptor read while a membership change was
/// being applied, losing either the change or the quarantine.
#[test]
fn a_quarantine_keeps_the_members_that_were_applied_before_it() {
    let mut bench = Bench::new();
    let added = Peer::learner(PeerId(104), StoreId(4));
    let change = member_change(6, PeerChange::AddLearner(added));
    let (region, reason) = (RegionId(7), "broken".to_owned());
    let set = |reason| {
        let (reply, found) = ReplyTo::channel();
        (Task::SetQuarantine { region, reason, reply }, found)
    };
    let (enter, mut found) = set(Some(reason.clone()));
    bench.executor.run(vec![task(7, vec![alone(change)]), enter]);
    let mut descriptor = seventh();
    descriptor.epoch.conf_ver = 2;
    assert_eq!(found.try_recv(), Ok(Some((PeerId(101), descriptor.epoch))));
    bench.engine.crash();
    descriptor.peers.push(added);
    let row = |bench: &Bench| read_replica_state(&*bench.engine, region).unwrap();
    let peer = PeerId(101);
    let expected = ReplicaState::Quarantined { peer, region: descriptor.clone(), reason };
    assert_eq!(row(&bench), Some(expected));

    let (leave, mut found) = set(None);
    bench.executor.run(vec![leave]);
    assert_eq!(found.try_recv(), Ok(Some((peer, descriptor.epoch))));
    assert_eq!(row(&bench), Some(ReplicaState::Normal { peer, region: descriptor }));

    // A replica that crashed while being destroyed must not block its successor.
    bench.set_replica(&ReplicaState::Tombstone { peer, merged: false });
    let (enter, mut found) = set(Some("again".to_owned()));
    bench.executor.run(vec![enter]);
    assert_eq!(found.try_recv(), Ok(None));
    assert_eq!(row(&bench), Some(ReplicaState::Tombstone { peer, merged: false }));
}

/// Regression: a thousand small entries that each set the TTL of one large value produced a single
/// multi-gigabyte batch, on every replica and again on every restart.
#[test]
fn entries_that_copy_large_values_do_not_share_one_batch() {
    const VALUE: usize = 4 << 20;
    let mut bench = Bench::new();
    bench.executor.run(vec![task(7, vec![alone(entry(6, vec![put("c", &"x".repeat(VALUE))]))])]);
    let batches = bench.shared.batches.load(Ordering::Relaxed);
    let touch = |end: u64| WriteCommand::RawCompareAndSwap {
        key: "c".into(),
        expect: RawExpectation::Present,
        change: RawChange::Touch { expires_at: Some(UnixMillis(1_000_000 + end)) },
        now: UnixMillis(1),
        max_copied: u64::MAX,
    };
    let entries: Vec<_> = (7..71).map(|index| alone(entry(index, vec![touch(index)]))).collect();
    let (last, answers) = waited(entry(71, vec![touch(71)]), 1);
    let other = task(8, vec![alone(entry(6, vec![put("o", "1")]))]);
    let done = bench.executor.run(vec![task(7, entries), task(7, vec![last]), other]);
    let batches = bench.shared.batches.load(Ordering::Relaxed) - batches;
    assert!((8..=20).contains(&batches), "64 times 4 MiB in {batches} batches");
    let applied = |region: u64| {
        let of_region = done.iter().filter(|one| one.region == RegionId(region));
        of_region.map(|one| one.outcome.applied).max()
    };
    assert_eq!((applied(7), applied(8)), (Some(LogIndex(71)), Some(LogIndex(6))));
    for mut answer in answers {
        let reply = answer.try_recv().unwrap();
        assert!(matches!(
            reply,
            Ok(RegionReply::Write(WriteReply::Swapped { succeeded: true, .. }))
        ));
    }
}
