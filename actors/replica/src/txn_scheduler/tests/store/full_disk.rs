//! Tests that a Store with a full disk can remove a replica that is waiting for free space.
use super::snapshots::promise;
use super::*;
use crate::region_peer::core::members::conf_state;
use crate::testing::{FaultyEngine, InjectedFailure};
use protobuf::Message as _;
use raft::eraftpb::{Message, MessageType};
use troupe_runtime::registry::ActorState;
use troupe_storage::engine::KvEngine;
use troupe_storage::region_state::{ReplicaState, read_replica_state};
use troupe_transport::OutgoingSnapshot;
use troupe_transport::node::RaftInbox;
use troupe_types::pd::Expulsion;
use troupe_types::raft_message::{DiskRoom, SnapshotManifest};
use troupe_types::support::PledgeNote;
use troupe_types::{LogIndex, PeerRole, RAFT_INIT_TERM, Term};

/// The leader of `REGION`, on another Store.
const LEADER: Peer = Peer { id: PeerId(200), store: StoreId(2), role: PeerRole::Voter };

/// Returns `REGION` with a local voter and the remote leader.
fn shared() -> Region {
    let mut region = shape(REGION, KeyRange::txn_space());
    region.peers.push(LEADER);
    region
}

/// Wraps a message from the leader to replica `to`.
fn envelope(to: PeerId, message: &Message) -> RaftEnvelope {
    RaftEnvelope {
        cluster: ClusterId(1),
        region: REGION,
        from: LEADER,
        to: Peer::voter(to, STORE),
        epoch: shared().epoch,
        message: message.write_to_bytes().unwrap().into(),
        is_halted: false,
        room: DiskRoom::PLENTY,
        is_tombstone: false,
        start: None,
        note: PledgeNote::None,
    }
}

fn message(kind: MessageType) -> Message {
    let mut message = Message::default();
    message.set_msg_type(kind);
    message.from = LEADER.id.get();
    message.to = shared().peers[0].id.get();
    message.term = RAFT_INIT_TERM.get() + 1;
    message
}

/// Starts a Store on `engine` with a follower of `REGION`.
async fn following(env: Env, engine: Arc<dyn KvEngine>, log: Arc<MemoryRaftLog>) -> World {
    create_replicas(&*engine, STORE, &[shared()]);
    let world = World::on_disks(env, tempfile::tempdir().unwrap(), engine, log);
    until("the replica runs", || world.store.router.get(REGION).is_some()).await;
    world
}

/// Checks that the stalled replica is removed when PD expels it or a newer replica replaces it.
async fn expect_removal(world: &World, disk: &MemoryEngine, is_replaced_here: bool) {
    let peer = shared().peers[0];
    let mut epoch = shared().epoch;
    epoch.conf_ver += 1;
    if is_replaced_here {
        let newer = envelope(PeerId(201), &message(MessageType::MsgHeartbeat));
        world.stores.deliver(STORE, vec![newer], TraceTags::NONE);
    } else {
        *world.pd.expels.lock().unwrap() = Some(Expulsion { region: REGION, peer, epoch });
    }
    let row = || read_replica_state(disk, REGION).unwrap();
    let tombstone = Some(ReplicaState::Tombstone { peer: peer.id, merged: false });
    until("the replica is removed", || row() == tombstone).await;
    let heartbeats = world.pd.heartbeats.lock().unwrap();
    let orphan = (REGION, Peer::learner(peer.id, STORE));
    assert!(heartbeats.first().is_none_or(|first| *first == (1, vec![orphan])));
}

/// Regression test: the node started with a full disk. PD had moved or replaced the replica, but neither
/// instruction reached it, so the disk stayed full.
#[test]
fn a_replica_waiting_for_disk_space_at_startup_can_be_removed() {
    for is_replaced_here in [false, true] {
        run(|env| async move {
            let disk = Arc::new(MemoryEngine::new());
            promise(&*disk, Vec::new());
            let folder = tempfile::tempdir().unwrap();
            let until_gone = folder.path().join("snap/recv-7-50-0");
            std::fs::create_dir_all(&until_gone).unwrap();
            let engine =
                Arc::new(FaultyEngine::new(disk.clone(), 0, InjectedFailure::Stall { until_gone }));
            let log = Arc::new(MemoryRaftLog::new());
            let world = World::on_disks(env, folder, engine.clone(), log);
            until("the replica waits for disk space", || engine.refusals() > 1).await;
            expect_removal(&world, &disk, is_replaced_here).await;
        });
    }
}

/// As above, after a crash: the new incarnation waited for its predecessor's snapshot installation.
#[test]
fn a_replica_that_crashes_while_waiting_for_disk_space_can_be_removed() {
    for is_replaced_here in [false, true] {
        run(|env| async move {
            let disk = Arc::new(MemoryEngine::new());
            let received = tempfile::tempdir().unwrap();
            let folder = received.path().join("recv-7-50-0");
            let stall = InjectedFailure::Stall { until_gone: folder.clone() };
            let engine = Arc::new(FaultyEngine::new(disk.clone(), 0, stall));
            let world = following(env, engine.clone(), Arc::default()).await;
            std::fs::create_dir(&folder).unwrap();
            let (region, index, term) = (shared(), LogIndex(50), Term(6));
            let mut carrier = message(MessageType::MsgSnapshot);
            let metadata = carrier.mut_snapshot().mut_metadata();
            (metadata.index, metadata.term) = (index.get(), term.get());
            *metadata.mut_conf_state() = conf_state(&region);
            let envelope = envelope(region.peers[0].id, &carrier);
            let manifest = SnapshotManifest { region, index, term, files: Vec::new() };
            let snapshot = OutgoingSnapshot { envelope, manifest, folder };
            world.stores.deliver_snapshot(STORE, snapshot);
            until("the replica waits for disk space", || engine.refusals() > 1).await;
            world.crash_at_next_tick();
            let starts_again = || {
                let actors = world.env.registry.list(usize::MAX);
                let it = actors.iter().find(|actor| &*actor.name == "store-1/region-7");
                it.is_some_and(|actor| actor.state() == ActorState::Starting)
            };
            until("the replica restarts", starts_again).await;
            expect_removal(&world, &disk, is_replaced_here).await;
        });
    }
}
