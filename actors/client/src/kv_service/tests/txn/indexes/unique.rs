//! Unique indexes: rules 11 and 12 of ADR 21.
use super::*;
use crate::ServiceError;
use std::cell::Cell;
use std::rc::Rc;
use troupe_coprocessor::index::claim_key;
use troupe_runtime::env::{Rng, Rngs};
use troupe_runtime::real_env::SeededRngs;
use troupe_types::pd::indexes::Duplicate;
use troupe_types::txn::TxnError;

fn unique(state: IndexState) -> Index {
    let index = index(state);
    Index { definition: index.definition.into_unique(), ..index }
}

fn publish(world: &World, state: IndexState) {
    world.engine.lock().unwrap().catalog.indexes = vec![unique(state)];
}

fn filling() -> IndexState {
    IndexState::Filling { next: k("d"), rows: 0 }
}

fn delete(key: &str) -> TxnOp {
    TxnOp::Delete { key: k(key) }
}

fn expiring(key: &str, n: u32, ttl_ms: u64) -> TxnOp {
    TxnOp::Put { key: k(key), value: format!(r#"{{"n":{n}}}"#).into(), ttl_ms: Some(ttl_ms) }
}

async fn write(world: &World, settings: TxnSettings, then: Vec<TxnOp>) -> Result<(), ServiceError> {
    let request = OneShot { then, settings, ..OneShot::default() };
    begin(&world.service(), request, 5000).await.unwrap().map(drop)
}

#[track_caller]
fn assert_duplicate<T: std::fmt::Debug>(outcome: Result<T, ServiceError>, key: &str, owner: &str) {
    let error = outcome.unwrap_err();
    let expected = TxnError::Duplicate { index: "n".to_owned(), key: k(key), owner: k(owner) };
    assert_eq!((error.code, error.txn.as_deref()), (Code::AlreadyExists, Some(&expected)));
}

/// Checks that each value has one document and its claim, and that there are no other claims.
async fn check_claims(world: &World, index: &Index, at: Option<Timestamp>) -> usize {
    let service = world.service();
    let o = options(&service, 20_000);
    let at = Some(at.unwrap_or(service.timestamp(&o).await.unwrap()));
    let scan = ScanOptions { limit: 2000, max_bytes: 1 << 20, reverse: false, keys_only: false };
    let documents = service.txn_scan(index.documents(), scan, at, &o).await.unwrap().rows;
    let claims = service.txn_scan(index.claims(), scan, at, &o).await.unwrap().rows;
    let mut expected = Vec::from_iter(
        documents
            .into_iter()
            .filter_map(|it| Some((claim_key(index, &it.value)?, it.key, it.expires_at))),
    );
    expected.sort();
    assert_eq!(
        Vec::from_iter(claims.into_iter().map(|it| (it.key, it.value, it.expires_at))),
        expected
    );
    expected.len()
}

async fn claims(world: &World) -> usize {
    check_claims(world, &unique(READY), None).await
}

#[actix::test]
async fn a_value_has_one_owner_at_a_time() {
    for (_, settings) in all_settings() {
        let world = World::new();
        publish(&world, READY);
        let write = async |then| write(&world, settings, then).await;
        write(vec![document("d1", 1), document("d2", 2), document("e", 1)]).await.unwrap();
        assert_duplicate(
            write(vec![store("a", "1"), store("d3", r#"{"n":1.0}"#)]).await,
            "d3",
            "d1",
        );
        assert_duplicate(write(vec![document("d3", 3), document("d4", 3)]).await, "d4", "d3");
        assert_duplicate(write(vec![document("d1", 1), document("d2", 1)]).await, "d2", "d1");
        assert_eq!(world::values(&world.service(), &["a", "d3"]).await, [None, None]);
        for (then, count) in [
            (vec![document("d1", 2), document("d2", 1)], 2),
            (vec![document("d0", 1), delete("d2")], 2),
            (vec![document("d3", 1), document("d3", 3)], 3),
            (vec![store("d0", "{}"), store("d4", "{}"), store("d5", "1"), store("d6", "1")], 2),
            (
                vec![store("d7", r#"{"n":null}"#), store("d8", r#"{"n":null}"#), document("d9", 1)],
                3,
            ),
        ] {
            write(then).await.unwrap();
            assert_eq!(claims(&world).await, count);
        }
        assert_complete(&world, 9).await;
    }
}

#[actix::test]
async fn a_large_transaction_may_rotate_all_values() {
    let world = World::new();
    publish(&world, READY);
    let rotated = |by: u32| {
        Vec::from_iter((0..1100_u32).map(|i| document(&format!("d{i:04}"), (i + by) % 1100)))
    };
    meanwhile(&world, rotated(0)).await;
    meanwhile(&world, rotated(1)).await;
    assert_eq!(claims(&world).await, 1100);
}

#[actix::test]
async fn a_value_is_free_once_its_owner_has_expired_or_is_deleted() {
    let (world, settings) = (World::new(), TxnSettings::default());
    publish(&world, READY);
    let service = world.service();
    let o = options(&service, 5000);
    meanwhile(&world, vec![expiring("d1", 1, 10_000), expiring("d2", 2, 10_000)]).await;
    meanwhile(&world, vec![TxnOp::Touch { key: k("d2"), ttl_ms: None }]).await;
    assert_duplicate(write(&world, settings, vec![document("d3", 1)]).await, "d3", "d1");
    world.pass(60_000);
    meanwhile(&world, vec![document("d3", 1)]).await;
    assert_duplicate(write(&world, settings, vec![document("d4", 2)]).await, "d4", "d2");
    service.txn_remove_expired(unique(READY).documents(), &o).await.unwrap();
    assert_eq!(claims(&world).await, 2, "removing the old owner leaves the new one's claim");

    let lease = service.grant_lease(60_000, &o).await.unwrap().id;
    meanwhile(&world, vec![TxnOp::Leased { lease, op: Box::new(document("d5", 5)) }]).await;
    assert_eq!(claims(&world).await, 3);
    service.revoke_lease(lease, &o).await.unwrap();
    assert_eq!(claims(&world).await, 2);
    service.txn_delete_range(unique(READY).documents(), &o).await;
    assert_eq!(claims(&world).await, 0);
}

#[actix::test]
async fn of_two_concurrent_writers_of_a_value_only_the_first_commits() {
    for (name, settings) in all_settings() {
        let world = World::new();
        publish(&world, READY);
        let gate = world.of_node(1).hold_after(0);
        let request = OneShot { then: vec![document("d1", 1)], settings, ..OneShot::default() };
        let slow = begin(&world.of_node(1).service(), request, 5000);
        gate.reached.notified().await;
        let mut session = SessionClient::begin(&world, settings).await;
        session.ops(vec![document("d2", 1)]).await.unwrap();
        meanwhile(&world, vec![document("d3", 1)]).await;
        gate.open.notify_one();
        assert_duplicate(slow.await.unwrap(), "d1", "d3");
        assert_eq!(session.commit().await.unwrap_err().code, Code::WriteConflict, "{name}");
        assert_eq!(claims(&world).await, 1);
    }
}

#[actix::test]
async fn a_lock_on_a_document_covers_its_claim_unless_that_expires() {
    let settings = TxnSettings { mode: TxnMode::Pessimistic, ..TxnSettings::default() };
    let world = World::new();
    publish(&world, READY);
    let mut session = SessionClient::begin(&world, settings).await;
    meanwhile(&world, vec![document("d1", 1)]).await;
    session.ops(vec![document("d1", 2)]).await.unwrap();
    session.commit().await.unwrap();

    meanwhile(&world, vec![expiring("d2", 3, 500)]).await;
    let mut session = SessionClient::begin(&world, settings).await;
    session.ops(vec![delete("d2")]).await.unwrap();
    world.pass(1000);
    meanwhile(&world, vec![document("d3", 3)]).await;
    assert_eq!(session.commit().await.unwrap_err().code, Code::WriteConflict);
    assert_eq!(claims(&world).await, 2);
}

/// Two writers may each hold a claim that the other needs.
#[actix::test]
async fn the_younger_writer_gives_up_its_locks_while_it_waits_for_a_claim() {
    let world = World::new();
    publish(&world, READY);
    let (committing, yielding) =
        (world.of_node(1).hold("commit"), world.of_node(2).hold("rollback"));
    let settings = TxnSettings { commit: CommitProtocol::TwoPhase, ..TxnSettings::default() };
    let start = |node, key| {
        let request = OneShot { then: vec![document(key, 1)], settings, ..OneShot::default() };
        begin(&world.of_node(node).service(), request, 20_000)
    };
    let older = start(1, "d1");
    committing.reached.notified().await;
    let younger = start(2, "d2");
    yielding.reached.notified().await;
    committing.open.notify_one();
    older.await.unwrap().unwrap();
    yielding.open.notify_one();
    assert_duplicate(younger.await.unwrap(), "d2", "d1");
}

#[actix::test]
async fn a_refusal_is_recorded_under_its_idempotency_key() {
    let world = World::new();
    publish(&world, READY);
    meanwhile(&world, vec![document("d1", 1)]).await;
    for _ in 0..2 {
        let request = OneShot {
            then: vec![document("d2", 1)],
            idempotency: once("a", 1),
            ..OneShot::default()
        };
        assert_duplicate(begin(&world.service(), request, 5000).await.unwrap(), "d2", "d1");
        meanwhile(&world, vec![delete("d1")]).await;
    }
}

#[actix::test]
async fn a_build_names_a_duplicate_within_a_page_or_across_pages() {
    for second in ["d0001", "d1100"] {
        let world = World::new();
        meanwhile(&world, (0..1100).map(|i| document(&format!("d{i:04}"), i)).collect()).await;
        meanwhile(&world, vec![document(second, 0)]).await;
        publish(&world, filling());
        let service = world.service();
        allow_ingestion(&service);
        service.renew_catalog().await.unwrap();
        let mut builder = service.index_builder();
        // On a slow machine, each page takes a round.
        for _ in 0..3 {
            builder.run_round(true).await;
        }
        let duplicate = Duplicate { value: "0".to_owned(), keys: [k("d0000"), k(second)] };
        assert_eq!(state(&world), Some(IndexState::Failed(duplicate.into())));
        assert!(!builder.has_work(|| true));
    }
}

#[actix::test]
async fn a_dropped_index_refuses_nothing_and_leaves_no_claims() {
    let world = World::new();
    publish(&world, READY);
    let behind = world.of_node(1).service();
    behind.renew_catalog().await.unwrap();
    meanwhile(&world, vec![document("d1", 1)]).await;
    publish(&world, IndexState::Retiring);
    let request = OneShot { then: vec![document("d2", 1)], ..OneShot::default() };
    begin(&behind, request, 5000).await.unwrap().unwrap();

    let mut builder = behind.index_builder();
    for _ in 0..6 {
        builder.run_round(true).await;
        world.pass(5000);
    }
    assert_eq!(state(&world), None);
    let all = KeyRange::new(unique(READY).claims().start, unique(READY).entries().end);
    assert!(rows(&world, all).await.is_empty());
}

#[actix::test]
async fn a_slow_fill_leaves_no_claim_for_a_value_that_was_given_up() {
    let world = World::new();
    meanwhile(&world, vec![document("d1", 1)]).await;
    // The entry exists, so only the claim can conflict.
    super::publish(&world, READY);
    meanwhile(&world, vec![document("d1", 2)]).await;
    publish(&world, filling());
    let (service, gate) = (world.of_node(1).service(), world.of_node(1).hold("prewrite"));
    service.renew_catalog().await.unwrap();
    let fill = actix::spawn(async move { service.index_builder().run_round(true).await });
    gate.reached.notified().await;
    meanwhile(&world, vec![delete("d1")]).await;
    gate.open.notify_one();
    fill.await.unwrap();
    assert_eq!(claims(&world).await, 0);
}

/// Writes random pairs of documents until `is_over`. Returns how many writes were refused as duplicates.
async fn keep_writing(world: World, mut rng: Box<dyn Rng>, is_over: Rc<Cell<bool>>) -> u32 {
    let (service, all, mut refused) = (world.service(), all_settings(), 0);
    while !is_over.get() {
        let change = |_| {
            // Some documents change so rarely that the builder has to claim their values.
            let choices = rng.between(1, 17);
            let (key, n) = (format!("d{}", rng.between(0, choices)), rng.between(0, 24) as u32);
            match rng.between(0, 6) {
                0 => delete(&key),
                1 => expiring(&key, n, 1000),
                2 => TxnOp::Touch { key: k(&key), ttl_ms: Some(2000) },
                _ => document(&key, n),
            }
        };
        let then = (0..2).map(change).collect();
        let settings = all[rng.between(0, all.len() as u64) as usize].1;
        let request = OneShot { then, settings, ..OneShot::default() };
        let outcome = service.txn_once(request, &options(&service, 5000)).await;
        refused += u32::from(outcome.is_err_and(|error| error.code == Code::AlreadyExists));
        tokio::task::yield_now().await;
    }
    refused
}

/// Three writers and a builder take turns of a few commands, while catalogs, locks and documents expire.
#[actix::test]
async fn values_stay_unique_under_random_schedules() {
    let mut refused = 0;
    for seed in 0..6 {
        let (world, is_over) = (World::new(), Rc::new(Cell::new(false)));
        let rng = |node: u64| SeededRngs::new(seed * 10 + node).rng("test");
        meanwhile(&world, (0..16).map(|i| document(&format!("d{i}"), i)).collect()).await;
        let mut gates = [0, 1, 2, 3].map(|node| world.of_node(node + 1).hold_after(0));
        let writers = [1, 2, 3].map(|node| {
            actix::spawn(keep_writing(world.of_node(node), rng(node as u64), is_over.clone()))
        });
        let service = world.of_node(4).service();
        let builder = actix::spawn(async move {
            let mut builder = service.index_builder();
            loop {
                service.renew_catalog().await.unwrap();
                builder.run_round(true).await;
                builder.retry_at.clear();
                tokio::time::sleep(Duration::from_millis(1)).await;
            }
        });
        let (mut turns, mut index, mut snapshots) =
            (rng(0), unique(IndexState::DeleteOnly), Vec::new());
        let observer = world.service();
        while snapshots.len() < 100 {
            match state(&world) {
                Some(IndexState::Ready { .. }) => {
                    snapshots.push(observer.timestamp(&options(&observer, 5000)).await.unwrap());
                }
                None | Some(IndexState::Failed(_)) => {
                    index.id += 1;
                    world.engine.lock().unwrap().catalog.indexes = vec![index.clone()];
                }
                Some(_) => {}
            }
            let node = turns.between(0, 4) as usize;
            let next = world.of_node(node + 1).hold_after(turns.between(0, 4) as usize);
            std::mem::replace(&mut gates[node], next).open.notify_one();
            world.pass(turns.between(0, 300));
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
        is_over.set(true);
        builder.abort();
        gates.iter().for_each(|gate| gate.open.notify_one());
        for writer in writers {
            refused += writer.await.unwrap();
        }
        for at in snapshots {
            check_claims(&world, &index, Some(at)).await;
        }
    }
    assert!(refused > 0);
}
