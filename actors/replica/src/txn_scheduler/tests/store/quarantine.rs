//! Tests of quarantined replicas and their replacement.
use super::*;
use bytes::Bytes;
use troupe_storage::engine::{Durability, KvEngine, Modify, WriteBatch};
use troupe_storage::region_state::{ReplicaState, read_replica_state, replica_key};
use troupe_transport::node::RaftInbox;
use troupe_types::codec;
use troupe_types::pd::Expulsion;
use troupe_types::raft_message::{DiskRoom, Room};
use troupe_types::support::PledgeNote;

/// Starts a Store with a quarantined replica.
fn with_quarantined(env: Env) -> (World, Arc<MemoryEngine>, Peer, RegionEpoch) {
    let regions = [shape(SYSTEM_REGION, KeyRange::system()), shape(REGION, KeyRange::txn_space())];
    let (engine, log) = (Arc::new(MemoryEngine::new()), Arc::new(MemoryRaftLog::new()));
    create_replicas(&*engine, STORE, &regions);
    let [_, region] = regions;
    let (peer, epoch) = (region.peers[0], region.epoch);
    let reason = "it crashed too often".to_owned();
    let row = codec::encode(&ReplicaState::Quarantined { peer: peer.id, region, reason });
    let put = Modify::Put(Cf::Raft, replica_key(REGION), row.into());
    engine.write(WriteBatch { changes: vec![put] }, Durability::Synced).unwrap();
    let world = World::on_disks(env, tempfile::tempdir().unwrap(), engine.clone(), log);
    (world, engine, peer, epoch)
}

/// Regression test: the replica was silent, so each new leader reported it to PD only after a timeout.
#[test]
fn the_store_replies_on_behalf_of_a_quarantined_replica() {
    run(|env| async {
        let (world, _, peer, epoch) = with_quarantined(env);
        let from = Peer::voter(PeerId(900), StoreId(9));
        let asked = RaftEnvelope {
            cluster: ClusterId(1),
            region: REGION,
            from,
            to: peer,
            epoch,
            is_halted: false,
            room: DiskRoom::PLENTY,
            message: Bytes::from_static(b"any"),
            is_tombstone: false,
            start: None,
            note: PledgeNote::None,
        };
        let deliver = |envelope: &RaftEnvelope| {
            world.stores.deliver(STORE, vec![envelope.clone()], TraceTags::NONE);
        };
        let heard = || {
            let all = world.transport.raft_messages();
            all.into_iter().filter(|it| it.region == REGION).collect::<Vec<_>>()
        };
        // The first disk check allocates the reserve, and later checks account for it.
        world.store.space.measure(0);
        world.store.space.measure(0);
        // A reply for another quarantined replica must be ignored, or the two would loop forever.
        let other = Peer::voter(PeerId(800), StoreId(8));
        deliver(&RaftEnvelope { from: other, message: Bytes::new(), ..asked.clone() });
        deliver(&asked);
        until("a reply", || !heard().is_empty()).await;
        // A snapshot leaves 1 GiB free.
        let snapshot = DISK - (1 << 30);
        let answer = RaftEnvelope {
            from: peer,
            to: from,
            is_halted: true,
            room: DiskRoom { snapshot, ..DiskRoom::PLENTY },
            message: Bytes::new(),
            ..asked.clone()
        };
        assert_eq!(heard(), std::slice::from_ref(&answer));
        // The leader must learn that the disk is full, in case the replica is released.
        FREE.set(0);
        until("the disk is full", || {
            world.store.space.measure(0);
            world.store.space.room() == Room::Exhausted
        })
        .await;
        deliver(&asked);
        until("a second reply", || heard().len() > 1).await;
        let full = DiskRoom { writes: Room::Exhausted, snapshot: 0 };
        assert_eq!(heard()[1], RaftEnvelope { room: full, ..answer });
    });
}

/// Regression test: the Store never learned that its replica had been replaced elsewhere, so it kept the
/// replica forever and could not be removed from the cluster.
#[test]
fn a_quarantined_replica_that_was_replaced_elsewhere_is_removed() {
    run(|env| async {
        let (world, engine, peer, mut epoch) = with_quarantined(env);
        let (pd, orphan) = (&world.pd, (REGION, Peer::learner(peer.id, STORE)));
        let expel = |epoch| {
            *pd.expels.lock().unwrap() = Some(Expulsion { region: REGION, peer, epoch });
        };
        // PD's epoch is not newer than the replica's, so the replica may have been added since.
        expel(epoch);
        until("a few heartbeats", || pd.heartbeats.lock().unwrap().len() > 2).await;
        assert!(pd.heartbeats.lock().unwrap().iter().all(|it| *it == (2, vec![orphan])));
        let row = || read_replica_state(&*engine, REGION).unwrap();
        assert!(matches!(row(), Some(ReplicaState::Quarantined { .. })));

        epoch.conf_ver += 1;
        expel(epoch);
        let last = || pd.heartbeats.lock().unwrap().last().cloned();
        until("the Store holds one replica", || last() == Some((1, Vec::new()))).await;
        assert_eq!(row(), Some(ReplicaState::Tombstone { peer: peer.id, merged: false }));
    });
}
