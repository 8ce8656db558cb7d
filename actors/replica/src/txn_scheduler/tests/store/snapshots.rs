//! Tests of restarts and reads during snapshot installation or replica removal.
use super::*;
use raft::eraftpb::HardState;
use troupe_runtime::registry::ActorState;
use troupe_storage::engine::{Durability, KvEngine, Modify, WriteBatch};
use troupe_storage::raft_log::{LogBatch, RaftLog, RegionLogWrite};
use troupe_storage::region_state::{ReplicaState, replica_key};
use troupe_types::raft_message::{SnapshotFile, SnapshotManifest};
use troupe_types::{LogIndex, codec};

/// Records that a snapshot with `files` is being installed for the replica of `REGION`.
pub(super) fn promise(engine: &dyn KvEngine, files: Vec<SnapshotFile>) {
    let region = shape(REGION, KeyRange::txn_space());
    let (peer, held) = (region.peers[0].id, region.range.clone());
    let manifest = SnapshotManifest { region, index: LogIndex(50), term: Term(6), files };
    let state = ReplicaState::Applying { peer, manifest, folder: "recv-7-50-0".to_owned(), held };
    let put = Modify::Put(Cf::Raft, replica_key(REGION), codec::encode(&state).into());
    engine.write(WriteBatch { changes: vec![put] }, Durability::Synced).unwrap();
}

/// Starts a two-Region Store that was killed while installing a snapshot with `files` for `REGION`.
fn interrupted(env: Env, files: Vec<SnapshotFile>) -> World {
    let regions = [shape(SYSTEM_REGION, KeyRange::system()), shape(REGION, KeyRange::txn_space())];
    let (engine, log) = (Arc::new(MemoryEngine::new()), Arc::new(MemoryRaftLog::new()));
    create_replicas(&*engine, STORE, &regions);
    promise(&*engine, files);
    World::on_disks(env, tempfile::tempdir().unwrap(), engine, log)
}

#[test]
fn an_interrupted_installation_is_finished_before_the_replica_starts() {
    run(|env| async {
        let world = interrupted(env, Vec::new());
        world.until_led().await;
        let view = world.store.router.get(REGION).unwrap().view;
        assert!(view.delegate().is_some_and(|delegate| delegate.term > Term(6)));
        assert_eq!(world.get("a", 5).await, "nothing");
    });
}

/// Regression test: the missing file aborted the process on every start, so one Region took down the
/// whole Store.
#[test]
fn a_snapshot_that_lost_its_files_puts_one_replica_out_of_service() {
    run(|env| async {
        let lost = SnapshotFile { cf: "default".to_owned(), bytes: 9, crc32c: 0, keys: 1 };
        let world = interrupted(env, vec![lost]);
        let is_out = || {
            let actors = world.env.registry.list(usize::MAX);
            let it = actors.iter().find(|actor| &*actor.name == "store-1/region-7");
            it.is_some_and(|actor| actor.state() == ActorState::Quarantined)
        };
        until("the replica is out of service", is_out).await;
        let router = world.store.router.clone();
        let leads = || {
            let delegate = router.get(SYSTEM_REGION).and_then(|peer| peer.view.delegate());
            delegate.is_some_and(|delegate| delegate.may_serve)
        };
        until("the other Region is served", leads).await;
        assert!(world.store.router.get(REGION).is_none());
    });
}

/// Regression test: a replica installing a snapshot kept its old applied index and served reads from a
/// mixture of old and new rows.
#[test]
fn nothing_is_read_in_the_middle_of_an_installation() {
    run(|env| async {
        let world = World::with_real_commands(env).await;
        let view = ReadView::at(Timestamp(5));
        let command = || ReadCommand::TxnGet {
            keys: keys(&["a"]),
            view: view.clone(),
            keys_only: false,
            max_bytes: u64::MAX,
        };
        let at_replica = || RegionBody::ReadAt { command: command(), index: LogIndex(5) };
        let by_index = || {
            let consistency = Consistency::Linearizable;
            RegionBody::Read { command: command(), consistency }
        };
        assert!(world.serve(at_replica()).await.is_ok() && world.serve(by_index()).await.is_ok());
        promise(&*world.store.engine, Vec::new());
        for body in [at_replica(), by_index()] {
            let refused = world.serve(body).await;
            assert!(matches!(refused, Err(RegionError::NotReady { .. })), "{refused:?}");
        }
    });
}

/// The process died after writing a replica's tombstone but before removing its log.
#[test]
fn the_log_of_a_destroyed_replica_is_removed_at_the_next_start() {
    run(|env| async {
        let regions =
            [shape(SYSTEM_REGION, KeyRange::system()), shape(REGION, KeyRange::txn_space())];
        let (engine, log) = (Arc::new(MemoryEngine::new()), Arc::new(MemoryRaftLog::new()));
        create_replicas(&*engine, STORE, &regions);
        let hard_state = HardState { term: 6, commit: 5, ..HardState::default() };
        let write = RegionLogWrite { hard_state: Some(hard_state), ..RegionLogWrite::default() };
        log.append(LogBatch { regions: vec![(REGION, write)] }).unwrap();
        let tombstone =
            codec::encode(&ReplicaState::Tombstone { peer: regions[1].peers[0].id, merged: false });
        let put = Modify::Put(Cf::Raft, replica_key(REGION), tombstone.into());
        engine.write(WriteBatch { changes: vec![put] }, Durability::Synced).unwrap();
        let _world = World::on_disks(env, tempfile::tempdir().unwrap(), engine, log.clone());
        until("its log is gone", || log.regions() == [SYSTEM_REGION]).await;
    });
}
