//! B11: entries applied while a snapshot is being applied (tikv PR#1287).
//!
//! A lagging replica receives a snapshot, immediately followed by later entries. During installation
//! the data is part old and part new. An entry applied then is overwritten by the snapshot or
//! follows a gap. An entry persisted then makes the log start beyond the applied data.
//!
//! The first tests give a replica's core entries and a snapshot in one batch, in both orders. The
//! last one blocks a node's installer at that point while the leader continues, and crashes the
//! node in half of the runs.
use super::one_replica::{TestReplica, applies, entry, message, persists, region, sends, voter};
use crate::cluster::{KEY, SECOND, in_cluster, millis, plan, sleep};
use raft::eraftpb::{Entry, Message, MessageType};
use std::path::PathBuf;
use troupe_actors::replica::region_peer::core::members::conf_state;
use troupe_actors::replica::region_peer::core::{ApplyOutcome, Input, Output};
use troupe_storage::region_state::{ReplicaState, read_apply_state, read_replica_state};
use troupe_types::key::raw_key;
use troupe_types::raft_message::{DiskRoom, SnapshotManifest};
use troupe_types::support::PledgeNote;
use troupe_types::{LogIndex, RegionEpoch, Term, WriteCommand};

/// Index and term of the snapshot.
const SNAPSHOT: (u64, u64) = (50, 6);

fn write(index: u64) -> Entry {
    let key = raw_key(0, format!("key-{index}").as_bytes());
    entry(index, 6, WriteCommand::RawWrite { changes: vec![(key, crate::cluster::change(index))] })
}

/// Builds an append message from the leader with `indexes` and the given commit index.
fn append(indexes: std::ops::RangeInclusive<u64>, commit: u64) -> Message {
    let mut append = message(MessageType::MsgAppend, 2, 6);
    append.index = indexes.start() - 1;
    append.log_term = if append.index == 5 { 5 } else { 6 };
    append.commit = commit;
    append.entries = indexes.map(write).collect::<Vec<_>>().into();
    append
}

fn raft(message: Message) -> Input<u64> {
    Input::RaftReceived {
        from: voter(2),
        epoch: RegionEpoch::INITIAL,
        is_halted: false,
        room: DiskRoom::PLENTY,
        message: Box::new(message),
        note: PledgeNote::None,
    }
}

fn snapshot() -> Input<u64> {
    let (index, term) = (LogIndex(SNAPSHOT.0), Term(SNAPSHOT.1));
    let manifest = SnapshotManifest { region: region(3), index, term, files: Vec::new() };
    let mut snapshot = message(MessageType::MsgSnapshot, 2, 6);
    let metadata = snapshot.mut_snapshot().mut_metadata();
    (metadata.index, metadata.term) = SNAPSHOT;
    *metadata.mut_conf_state() = conf_state(&manifest.region);
    let folder = PathBuf::from("received");
    Input::SnapshotReceived {
        from: voter(2),
        message: snapshot,
        manifest: Box::new(manifest),
        folder,
    }
}

fn installs_at(out: &[Output<u64>]) -> Option<usize> {
    out.iter().position(|output| matches!(output, Output::InstallSnapshot { .. }))
}

fn installed() -> Input<u64> {
    Input::SnapshotInstalled { index: LogIndex(SNAPSHOT.0), term: Term(SNAPSHOT.1) }
}

/// Checks that all other work waits for the installation and then resumes in order.
fn check_held_back(mut one: TestReplica, out: &[Output<u64>]) {
    let at = installs_at(out).expect("the snapshot is accepted");
    assert!(applies(&out[at..]).is_empty(), "applied during installation");
    assert!(persists(&out[at..]).is_empty(), "persisted during installation");
    let more = one.batch(vec![raft(append(53..=60, 58))]);
    let later = one.ticks(3);
    for out in [&more, &later] {
        assert_eq!((applies(out), persists(out)), (vec![], vec![]));
        let answers = sends(out, MessageType::MsgAppendResponse);
        assert!(answers.is_empty(), "acknowledged before the entries were durable");
    }
    let out = one.batch(vec![installed()]);
    let written = persists(&out);
    assert!(written[0].0, "the log must be reset: {written:?}");
    let indexes: Vec<u64> = written.into_iter().flat_map(|(_, indexes)| indexes).collect();
    assert_eq!(indexes, (51..=60).collect::<Vec<_>>());
    assert!(applies(&out).is_empty(), "not durable yet");
    let mut then = one.persist(out);
    // A busy follower collects committed entries until its next tick.
    then.extend(one.ticks(1));
    assert_eq!(applies(&then), (51..=58).collect::<Vec<_>>());
    let answers = sends(&then, MessageType::MsgAppendResponse);
    assert_eq!(answers.last().map(|answer| answer.index), Some(60));
}

#[test]
fn entries_after_a_snapshot_in_the_same_batch_wait_for_it() {
    let mut one = TestReplica::of(3);
    let out = one.batch(vec![snapshot(), raft(append(51..=52, 52))]);
    check_held_back(one, &out);
}

#[test]
fn entries_superseded_by_a_snapshot_are_not_applied_after_it() {
    let mut one = TestReplica::of(3);
    let out = one.batch(vec![raft(append(6..=9, 5))]);
    assert!(applies(&one.persist(out)).is_empty());
    let mut beat = message(MessageType::MsgHeartbeat, 2, 6);
    beat.commit = 8;
    let out = one.batch(vec![raft(beat), snapshot(), raft(append(51..=52, 52))]);
    check_held_back(one, &out);
}

/// Entries sent to Apply before the snapshot finish first, but the result arrives mid-installation.
#[test]
fn a_late_apply_result_does_not_disturb_snapshot_installation() {
    let mut one = TestReplica::of(3);
    let out = one.batch(vec![raft(append(6..=9, 9))]);
    assert_eq!(applies(&one.persist(out)), [6, 7, 8, 9]);
    let mut out = one.batch(vec![snapshot(), raft(append(51..=52, 52))]);
    out.extend(one.batch(vec![Input::EntriesApplied(ApplyOutcome {
        applied: LogIndex(9),
        applied_term: Term(6),
        conf_changes: Vec::new(),
        range_change: None,
        halted: false,
    })]));
    check_held_back(one, &out);
}

fn catch_up(seed: u64, crashes: bool) {
    in_cluster(plan(seed), |cluster| async move {
        let region = cluster.region_of(KEY).await;
        let leader = cluster.wait_for_leader(region).await;
        let slow = cluster.others(leader)[0];
        cluster.put(leader, KEY, 1).await;
        let has_applied = || cluster.probe(slow, region).applied(KEY) == 1;
        cluster.until("the replica to apply the first write", SECOND, has_applied).await;
        cluster.cut_off(slow);
        let mut value = 1;
        let mut write = async |count: u64| {
            for _ in 0..count {
                value += 1;
                let written = cluster.write_at(leader, region, (KEY, value)).await;
                assert!(written.is_ok(), "{written:?}");
            }
            value
        };
        write(60).await;
        // Logs are truncated every two seconds.
        sleep(3 * SECOND).await;
        let (engine, log) = cluster
            .world
            .with_life(slow, |life| (life.store.engine.clone(), life.store.log.clone()))
            .unwrap();
        let applied = || read_apply_state(&*engine, region).unwrap().unwrap().applied;
        let (before, logged) = (applied(), log.state(region).unwrap().unwrap());
        let first = cluster.status(leader, region).await.first_index;
        assert!(first > logged.last_index.next(), "the replica must need a snapshot: {first}");

        let holds = cluster.world.with_node(slow, |node| node.holds.clone());
        holds.hold("install");
        cluster.world.net.heal();
        let accepted = || cluster.probe(slow, region).view.delegate().is_some();
        cluster.until("the replica to be running", SECOND, accepted).await;
        for _ in 0..20 {
            write(5).await;
            sleep(millis(100)).await;
            assert_eq!(applied(), before);
            let state = read_replica_state(&*engine, region).unwrap();
            assert!(matches!(state, Some(ReplicaState::Normal { .. })), "{state:?}");
            let now = log.state(region).unwrap().unwrap();
            assert!(now.last_index <= logged.last_index, "persisted too early: {now:?}");
        }
        let status = cluster.status(slow, region).await;
        assert!(status.last_index >= first, "the snapshot was accepted: {status:?}");
        if crashes {
            cluster.world.crash(slow, 0);
        }
        holds.release("install");
        if crashes {
            cluster.world.start(slow);
        }
        let last = write(1).await;
        let has_converged = || {
            let replicas = &cluster.world.replicas()[&region];
            replicas.len() == 3 && replicas.iter().all(|one| one.data == replicas[0].data)
        };
        cluster.until("the replica to catch up", 10 * SECOND, has_converged).await;
        assert_eq!(cluster.probe(leader, region).lease_read(KEY), Some(last));
    });
}

#[test]
fn a_node_installing_a_snapshot_holds_back_later_entries() {
    for seed in 1_101..=1_103 {
        catch_up(seed, false);
        catch_up(seed, true);
    }
}
