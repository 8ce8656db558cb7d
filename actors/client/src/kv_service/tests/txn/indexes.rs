//! The rules of ADR 21, each in an interleaving that needs it.
mod unique;

use super::session_client::{SessionClient, meanwhile};
use super::world::{all_settings, begin, run_until_idle};
use super::*;
use troupe_coprocessor::index::entry_key;
use troupe_types::pd::indexes::{Index, IndexDefinition, IndexState};
use troupe_types::txn::TxnCommand;
use troupe_types::txn::session::{TxnMode, TxnSettings};

const READY: IndexState = IndexState::Ready { since: Timestamp(1) };

fn index(state: IndexState) -> Index {
    let definition = IndexDefinition {
        name: "n".to_owned(),
        prefix: k("d"),
        fields: vec![vec!["n".to_owned()]],
    };
    Index { id: 7, definition, state }
}

fn publish(world: &World, state: IndexState) {
    world.engine.lock().unwrap().catalog.indexes = vec![index(state)];
}

fn state(world: &World) -> Option<IndexState> {
    world.engine.lock().unwrap().catalog.indexes.first().map(|it| it.state.clone())
}

fn allow_ingestion(service: &KvService) {
    service.client.directory.raise_cluster_version(troupe_types::version::ClusterVersion::LATEST);
}

fn document(key: &str, n: u32) -> TxnOp {
    store(key, &format!(r#"{{"n":{n}}}"#))
}

async fn rows(world: &World, range: KeyRange) -> Vec<troupe_types::txn::TxnRow> {
    let (service, scan) = (
        world.service(),
        ScanOptions { limit: 2000, max_bytes: 1 << 20, reverse: false, keys_only: false },
    );
    service.txn_scan(range, scan, None, &options(&service, 5000)).await.unwrap().rows
}

async fn assert_complete(world: &World, count: usize) {
    let index = index(READY);
    let (documents, entries) =
        (rows(world, index.documents()).await, rows(world, index.entries()).await);
    let expected: BTreeMap<_, _> =
        documents.iter().map(|it| (entry_key(&index, &it.key, &it.value), it.expires_at)).collect();
    assert_eq!(expected, entries.into_iter().map(|it| (it.key, it.expires_at)).collect());
    assert_eq!(expected.len(), count);
}

#[actix::test]
async fn every_kind_of_write_keeps_the_index_complete() {
    for (_, settings) in all_settings() {
        let world = World::new();
        publish(&world, READY);
        for (then, count) in [
            (vec![document("d1", 1), document("d2", 1), store("d3", "1"), document("e", 1)], 3),
            (vec![document("d1", 2), document("d1", 3), TxnOp::Add { key: k("d4"), by: 1 }], 4),
            (vec![TxnOp::Touch { key: k("d1"), ttl_ms: Some(60_000) }], 4),
            (vec![TxnOp::Delete { key: k("d2") }, TxnOp::Delete { key: k("d9") }], 3),
        ] {
            begin(&world.service(), OneShot { then, settings, ..OneShot::default() }, 5000)
                .await
                .unwrap()
                .unwrap();
            assert_complete(&world, count).await;
        }
    }
}

#[actix::test]
async fn a_write_replaces_the_entry_that_an_older_build_gave_a_byte_order_mark() {
    let (world, marked) = (World::new(), "\u{feff}{\"n\":1}");
    let (key, value) = (entry_key(&index(READY), &k("d1"), b"not JSON"), bytes::Bytes::new());
    meanwhile(&world, vec![store("d1", marked), TxnOp::Put { key, value, ttl_ms: None }]).await;
    world.pass(10_000);
    publish(&world, READY);
    for document in [marked, marked, "\u{feff}{}", "\u{feff}{}", r#"{"n":2}"#] {
        meanwhile(&world, vec![store("d1", document)]).await;
        assert_complete(&world, 1).await;
    }
}

#[actix::test]
async fn a_change_to_other_fields_still_commits_in_one_phase() {
    let world = World::new();
    publish(&world, READY);
    meanwhile(&world, vec![document("d1", 1)]).await;
    let request = OneShot { then: vec![store("d1", r#"{"n":1.0,"m":2}"#)], ..OneShot::default() };
    let outcome = begin(&world.service(), request, 5000).await.unwrap().unwrap();
    assert_eq!(outcome.committed_by, CommittedBy::OnePhase);
}

#[actix::test]
async fn documents_beyond_the_limit_for_one_read_can_be_deleted_together() {
    let (world, keys) = (World::new(), ["d1", "d2", "d3", "d4"]);
    publish(&world, READY);
    meanwhile(&world, keys.map(|key| store(key, &"x".repeat(5 << 20))).into()).await;
    meanwhile(&world, keys.map(|key| TxnOp::Delete { key: k(key) }).into()).await;
    assert_complete(&world, 0).await;
}

#[actix::test]
async fn a_pessimistic_transaction_replaces_an_entry_that_is_newer_than_its_start() {
    let world = World::new();
    publish(&world, READY);
    let mut session = SessionClient::begin(
        &world,
        TxnSettings { mode: TxnMode::Pessimistic, ..TxnSettings::default() },
    )
    .await;
    meanwhile(&world, vec![document("d1", 1)]).await;
    session.ops(vec![document("d1", 2)]).await.unwrap();
    session.commit().await.unwrap();
    assert_complete(&world, 1).await;
}

#[actix::test]
async fn a_commit_that_outlasts_its_catalog_starts_over_only_if_its_indexes_changed() {
    for (name, settings) in all_settings() {
        for (key, attempts, count) in [("d1", 2, 1), ("e", 1, 0)] {
            let world = World::new();
            let (slow, then) = (world.of_node(1), vec![document(key, 1)]);
            let gate = slow.hold("prewrite");
            let running =
                begin(&slow.service(), OneShot { then, settings, ..OneShot::default() }, 5000);
            gate.reached.notified().await;
            world.pass(10_000);
            publish(&world, READY);
            assert_complete(&world, 0).await;
            gate.open.notify_one();
            assert_eq!(running.await.unwrap().unwrap().attempts, attempts, "{name}");
            assert_complete(&world, count).await;
        }
    }
}

#[actix::test]
async fn an_old_transaction_commits_above_the_floor() {
    let world = World::new();
    let service = world.service();
    let o = options(&service, 5000);
    let mut txn = service.coordinator.begin(TxnSettings::default(), &o).await.unwrap();
    let floor = service.timestamp(&o).await.unwrap();
    world.engine.lock().unwrap().catalog.floor = floor;
    service.renew_catalog().await.unwrap();
    txn.buffer.delete(k("d1"));
    assert!(
        service.coordinator.commit(&txn, Timestamp::ZERO, &o).await.outcome.unwrap().commit_ts
            > floor
    );
}

#[actix::test]
async fn the_builder_waits_a_lease_twice_before_it_fills_or_clears() {
    let world = World::new();
    let service = world.service();
    let mut builder = service.index_builder();
    for (first, entries) in [(IndexState::DeleteOnly, 1), (IndexState::Retiring, 0)] {
        publish(&world, first);
        meanwhile(&world, vec![document("d1", 1)]).await;
        service.renew_catalog().await.unwrap();
        for (ms, moves_on) in [(0, false), (3999, false), (2, true)].repeat(2) {
            let before = state(&world);
            world.pass(ms);
            builder.run_round(true).await;
            assert_eq!(state(&world) != before, moves_on, "{before:?}");
        }
        assert_eq!(rows(&world, index(READY).entries()).await.len(), 1 - entries);
        builder.run_round(true).await;
        assert_eq!(rows(&world, index(READY).entries()).await.len(), entries);
        assert!(!builder.has_work(|| true));
    }
}

#[actix::test]
async fn a_slow_fill_leaves_no_entry_for_a_changed_document_or_a_dropped_index() {
    for (is_dropped, command) in
        [(false, "prewrite"), (true, "prewrite"), (false, "ingest"), (true, "ingest")]
    {
        let world = World::new();
        meanwhile(&world, vec![document("d1", 1), document("d2", 1)]).await;
        publish(&world, IndexState::Filling { next: k("d"), rows: 0 });
        let (service, gate) = (world.of_node(1).service(), world.of_node(1).hold(command));
        if command == "ingest" {
            allow_ingestion(&service);
        }
        service.renew_catalog().await.unwrap();
        let filling = actix::spawn(async move { service.index_builder().run_round(true).await });
        gate.reached.notified().await;
        if is_dropped {
            world.pass(10_000);
            publish(&world, IndexState::Abandoned);
        }
        meanwhile(&world, vec![TxnOp::Delete { key: k("d1") }]).await;
        rows(&world, index(READY).entries()).await;
        gate.open.notify_one();
        filling.await.unwrap();
        run_until_idle().await;
        assert_eq!(rows(&world, index(READY).entries()).await.len(), usize::from(!is_dropped));
    }
}

#[actix::test]
async fn a_fill_ingests_the_entries_of_several_pages_with_their_expiry() {
    let world = World::new();
    meanwhile(&world, (0..1500).map(|i| document(&format!("d{i}"), i % 7)).collect()).await;
    meanwhile(&world, vec![TxnOp::Touch { key: k("d1"), ttl_ms: Some(600_000) }]).await;
    publish(&world, IndexState::Filling { next: k("d"), rows: 0 });
    let service = world.of_node(1).service();
    allow_ingestion(&service);
    service.renew_catalog().await.unwrap();
    // On a slow machine, each page takes a round.
    for _ in 0..3 {
        service.index_builder().run_round(true).await;
    }
    assert_complete(&world, 1500).await;
    assert!(!world.of_node(1).sent().contains(&"prewrite"));
}

#[actix::test]
async fn a_fill_whose_runs_fail_goes_on_with_transactions() {
    let world = World::new();
    meanwhile(&world, vec![document("d1", 1), document("d2", 2)]).await;
    publish(&world, IndexState::Filling { next: k("d"), rows: 0 });
    world.engine.lock().unwrap().instead = Some(Box::new(|_, command| {
        let error = RegionError::DiskFull { store: StoreId(1) };
        matches!(command, TxnCommand::Ingest(_)).then_some(Err(error))
    }));
    let service = world.of_node(1).service();
    allow_ingestion(&service);
    service.renew_catalog().await.unwrap();
    let mut builder = service.index_builder();
    for _ in 0..3 {
        builder.run_round(true).await;
        builder.retry_at.clear();
    }
    assert_complete(&world, 2).await;
}

/// Regression: the waiting transaction had locked the entry, so the holder of the document could not commit.
#[actix::test]
async fn a_transaction_that_waits_for_a_document_does_not_lock_its_entries() {
    let world = World::new();
    publish(&world, READY);
    meanwhile(&world, vec![document("d1", 1)]).await;
    let settings =
        TxnSettings { mode: TxnMode::Pessimistic, lock_wait_ms: Some(0), ..TxnSettings::default() };
    let mut holder = SessionClient::begin(&world, settings).await;
    holder.ops(vec![document("d1", 2)]).await.unwrap();
    let gate = world.of_node(1).hold("check_txn_status");
    let request = OneShot { then: vec![document("d1", 3)], ..OneShot::default() };
    let waiting = begin(&world.of_node(1).service(), request, 5000);
    gate.reached.notified().await;
    holder.commit().await.unwrap();
    gate.open.notify_one();
    waiting.await.unwrap().unwrap();
    assert_complete(&world, 1).await;
}

/// Regression: after a commit one above the oracle, a pessimistic lock on the entry could never be committed.
#[actix::test]
async fn entries_without_documents_commit_in_two_phases() {
    let world = World::new();
    meanwhile(&world, vec![TxnOp::Put { key: k("d1"), value: "1".into(), ttl_ms: Some(60_000) }])
        .await;
    publish(&world, IndexState::Filling { next: k("d"), rows: 0 });
    let [builder, sweeper] = [1, 2].map(|node| world.of_node(node).service());
    builder.renew_catalog().await.unwrap();
    builder.index_builder().run_round(true).await;
    run_until_idle().await;
    world.pass(100_000);
    sweeper.txn_remove_expired(index(READY).entries(), &options(&sweeper, 5000)).await.unwrap();
    assert_eq!([1, 2].map(|node| world.of_node(node).sent().contains(&"commit")), [true; 2]);
}

/// Regression: one transaction had to read hundreds of large documents, and could time out on every attempt.
#[actix::test]
async fn ranges_and_leases_delete_few_indexed_documents_at_a_time() {
    for by_lease in [false, true] {
        let world = World::new();
        publish(&world, READY);
        let service = world.of_node(1).service();
        let o = options(&service, 20_000);
        let lease = service.grant_lease(60_000, &o).await.unwrap().id;
        let put = |i| TxnOp::Leased {
            lease,
            op: Box::new(store(&format!("d{i}"), &"x".repeat(200_000))),
        };
        meanwhile(&world, (0..20).map(put).collect()).await;
        world.engine.lock().unwrap().instead = Some(Box::new(|_, command| {
            assert!(command.keys().into_iter().filter(|key| key.starts_with(&k("d"))).count() <= 8);
            None
        }));
        let deleted = match by_lease {
            true => service.revoke_lease(lease, &o).await.unwrap().deleted,
            false => service.txn_delete_range(index(READY).documents(), &o).await.written,
        };
        assert_eq!(deleted, 20);
        assert_complete(&world, 0).await;
    }
}

/// Regression: a session's primary waited with the entries, so readers could roll back a slow commit.
#[actix::test]
async fn the_primary_is_locked_before_the_entries() {
    let world = World::new();
    publish(&world, READY);
    let mut session = SessionClient::begin(&world.of_node(1), TxnSettings::default()).await;
    session.ops(vec![document("d1", 1)]).await.unwrap();
    let _document_is_slow = world.of_node(1).hold("prewrite");
    actix::spawn(async move { session.commit().await });
    run_until_idle().await;
    let locks = world.engine.lock().unwrap().locks();
    assert!(matches!(&locks[..], [lock] if lock.key == lock.primary), "{locks:?}");
}
