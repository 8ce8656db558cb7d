//! Races on idempotency keys: every interleaving has a single outcome.
use super::session_client::{meanwhile, scan};
use super::world::{Running, all_settings, begin, get, run_until_idle, values};
use super::*;
use crate::ServiceError;
use troupe_types::txn::TxnCommand;
use troupe_types::txn::session::{OneShotOutcome, TxnMode, TxnSettings};

fn pay(settings: TxnSettings, fingerprint: u64) -> OneShot {
    let then = vec![TxnOp::Add { key: k("a"), by: 1 }, TxnOp::Add { key: k("z"), by: 1 }];
    OneShot { then, settings, idempotency: once("pay", fingerprint), ..OneShot::default() }
}

/// Sends `request` twice, pausing the first attempt at its first command while the second completes.
async fn second_while_first_is_held(
    world: &World,
    request: &OneShot,
    ms: u64,
) -> (Answer, Running) {
    let gate = world.of_node(1).stop();
    let first = begin(&world.of_node(1).service(), request.clone(), 20_000);
    gate.reached.notified().await;
    let second = begin(&world.of_node(2).service(), request.clone(), ms).await.unwrap();
    (second, first)
}

/// Regression: the first attempt kept running without its client, and committed after the second had
/// reported a permanent rejection.
#[actix::test]
async fn a_permanent_rejection_applies_to_an_earlier_attempt_in_flight() {
    let insert = TxnOp::Insert { key: k("a"), value: "mine".into(), ttl_ms: None };
    let adds = TxnOp::Add { key: k("a"), by: 1 };
    for (name, settings) in all_settings() {
        for (step, expected) in
            [(insert.clone(), Code::AlreadyExists), (adds.clone(), Code::NotAnInteger)]
        {
            let world = World::new();
            meanwhile(&world, vec![store("a", "taken")]).await;
            let then = vec![step, store("z", "mine")];
            let idempotency = once("pay", 1);
            let request = OneShot { then, settings, idempotency, ..OneShot::default() };
            let (second, first) = second_while_first_is_held(&world, &request, 5000).await;
            assert_eq!(code(&second), Some(expected), "{name}");
            // The first attempt could now succeed.
            meanwhile(&world, vec![TxnOp::Delete { key: k("a") }]).await;
            world.of_node(1).go_on();
            assert_eq!(code(&first.await.unwrap()), Some(expected), "{name}: the first attempt");
            let third = begin(&world.of_node(3).service(), request, 5000).await.unwrap();
            assert_eq!(code(&third), Some(expected), "{name}: the third attempt");
            run_until_idle().await;
            assert_eq!(values(&world.service(), &["a", "z"]).await, [None, None], "{name}");
            assert_eq!(world.engine.lock().unwrap().locks(), [], "{name}: locks remain");
        }
    }
}

/// Regression: locks that could not be released before the deadline were never released.
#[actix::test]
async fn a_rejection_at_the_deadline_leaves_no_lock() {
    for (name, settings) in all_settings() {
        if settings.commit != CommitProtocol::Auto {
            continue;
        }
        let world = World::new();
        meanwhile(&world, vec![store("z", "taken")]).await;
        world.refuse_releases();
        let insert = TxnOp::Insert { key: k("z"), value: "mine".into(), ttl_ms: None };
        let (then, idempotency) = (vec![store("a", "mine"), insert], once("pay", 1));
        let request = OneShot { then, settings, idempotency, ..OneShot::default() };
        begin(&world.service(), request, 300).await.unwrap().unwrap_err();
        assert_ne!(world.engine.lock().unwrap().locks(), [], "{name}: nothing to release");
        world.engine.lock().unwrap().instead = None;
        let all_released = async {
            while !world.engine.lock().unwrap().locks().is_empty() {
                tokio::task::yield_now().await;
            }
        };
        let released = tokio::time::timeout(Duration::from_secs(5), all_released).await;
        assert!(released.is_ok(), "{name}: locks remain");
    }
}

/// Regression: clients that reset their connections left an unbounded number of transactions, each
/// waiting a minute for a lock.
#[actix::test]
async fn an_abandoned_transaction_stops_waiting_for_locks() {
    for (name, settings) in all_settings() {
        let world = World::new();
        world.prewrite_only(&["a"]);
        let service = world.service();
        let memory = service.memory();
        let settings = TxnSettings { lock_wait_ms: Some(60_000), ..settings };
        let request = OneShot { then: vec![store("a", "1")], settings, ..OneShot::default() };
        let client = begin(&service, request, 60_000);
        while world.sent().len() < 2 {
            tokio::task::yield_now().await;
        }
        assert_eq!(memory.requests(), 1, "{name}");
        client.abort();
        let ended = async {
            while memory.requests() > 0 {
                tokio::task::yield_now().await;
            }
        };
        let ended = tokio::time::timeout(Duration::from_secs(5), ended).await;
        assert!(ended.is_ok(), "{name}: still waiting");
    }
}

#[actix::test]
async fn transactions_waiting_for_locks_count_towards_memory() {
    let world = World::new();
    world.prewrite_only(&["a"]);
    let service = world.service();
    let value = Bytes::from(vec![b'x'; 15 << 20]);
    let put = TxnOp::Put { key: k("z"), value, ttl_ms: None };
    let settings = TxnSettings {
        mode: TxnMode::Pessimistic,
        lock_wait_ms: Some(60_000),
        ..TxnSettings::default()
    };
    let large = OneShot { then: vec![store("a", "1"), put], settings, ..OneShot::default() };
    let _waiting: Vec<Running> = (0..17).map(|_| begin(&service, large.clone(), 60_000)).collect();
    run_until_idle().await;
    let o = options(&service, 60_000);
    assert_eq!(service.txn_once(large, &o).await.unwrap_err().code, Code::ServerBusy);
    meanwhile(&world, vec![store("b", "1")]).await;
    let small = || OneShot { then: vec![store("b", "2")], ..OneShot::default() };
    service.txn_once(small(), &o).await.unwrap();
}

/// Regression: sixteen waiting transactions blocked all other request bodies for a minute.
#[actix::test]
async fn transactions_that_wait_for_locks_leave_most_of_the_memory_to_others() {
    for (name, settings) in all_settings() {
        let world = World::new();
        world.prewrite_only(&["a"]);
        let service = world.service();
        let value = Bytes::from(vec![b'x'; 15 << 20]);
        let put = TxnOp::Put { key: k("z"), value, ttl_ms: None };
        let settings = TxnSettings { lock_wait_ms: Some(60_000), ..settings };
        let large = OneShot { then: vec![store("a", "1"), put], settings, ..OneShot::default() };
        let waiting: Vec<Running> =
            (0..16).map(|_| begin(&service, large.clone(), 60_000)).collect();
        run_until_idle().await;
        let memory = service.memory();
        let most_are_refused = async {
            while memory.bytes() > 64 << 20 {
                tokio::task::yield_now().await;
            }
        };
        let refused = tokio::time::timeout(Duration::from_secs(5), most_are_refused).await;
        assert!(refused.is_ok(), "{name}: they hold {} bytes", memory.bytes());
        assert!(memory.bytes() > 50 << 20, "{name}: some may wait");
        let small = OneShot { then: vec![store("a", "1")], settings, ..OneShot::default() };
        let small = begin(&service, small, 60_000);
        run_until_idle().await;
        assert!(!small.is_finished(), "{name}: small ones may always wait");
        waiting.iter().chain([&small]).for_each(Running::abort);
    }
}

/// A transient rejection is not recorded, so a later retry gets the first attempt's outcome.
#[actix::test]
async fn a_transient_rejection_is_not_recorded() {
    for (name, settings) in all_settings() {
        let world = World::new();
        world.prewrite_only(&["a"]);
        let request = pay(settings, 1);
        let (second, first) = second_while_first_is_held(&world, &request, 150).await;
        assert_eq!(code(&second), Some(Code::LockWaitTimeout), "{name}");
        let lock = world.engine.lock().unwrap().locks().remove(0);
        let rollback = TxnCommand::Rollback { keys: vec![lock.key], start_ts: lock.start_ts };
        world.engine.lock().unwrap().execute(&rollback).unwrap();
        world.of_node(1).go_on();
        let first = first.await.unwrap().unwrap();
        let third = begin(&world.of_node(3).service(), request, 5000).await.unwrap().unwrap();
        assert!(third.repeated && third.commit_ts == first.commit_ts, "{name}");
        assert_eq!(values(&world.service(), &["a"]).await, [Some("1".to_owned())], "{name}");
    }
}

type Answer = Result<OneShotOutcome, ServiceError>;

fn code(answer: &Answer) -> Option<Code> {
    answer.as_ref().err().map(|error| error.code)
}

/// Checks that at most one response is new and all others replay it. Early duplicates must wait.
fn check_answers(name: &str, answers: &[Answer]) {
    let done: Vec<&OneShotOutcome> = answers.iter().filter_map(|a| a.as_ref().ok()).collect();
    assert_eq!(done.len(), answers.len(), "{name}: {answers:?}");
    let new = done.iter().filter(|outcome| !outcome.repeated).count();
    assert!(new <= 1, "{name}: {new} outcomes");
    assert!(done.windows(2).all(|two| two[0].commit_ts == two[1].commit_ts), "{name}: {done:?}");
}

#[actix::test]
async fn an_overlapping_duplicate_never_causes_a_second_outcome() {
    let mut held = 0;
    for (name, settings) in all_settings() {
        for held_at in ["pessimistic_lock", "prewrite", "commit", "resolve_keys"] {
            let world = World::new();
            let gate = world.of_node(1).hold(held_at);
            let mut first = begin(&world.of_node(1).service(), pay(settings, 1), 20_000);
            tokio::select! {
                biased;
                () = gate.reached.notified() => held += 1,
                _ = &mut first => {}
            }
            let mut second = begin(&world.of_node(2).service(), pay(settings, 1), 20_000);
            let early = tokio::time::timeout(Duration::from_millis(50), &mut second).await;
            gate.open.notify_one();
            let second = match early {
                Ok(answer) => answer.unwrap(),
                Err(_) => second.await.unwrap(),
            };
            run_until_idle().await;
            let mut answers = vec![second];
            if !first.is_finished() {
                answers.push(first.await.unwrap());
            }
            check_answers(&format!("{name}, held at {held_at}"), &answers);
            let third = world.of_node(3).service();
            let third = third.txn_once(pay(settings, 1), &options(&third, 5000)).await.unwrap();
            assert!(third.repeated, "{name}, held at {held_at}");
            let seen = values(&world.service(), &["a", "z"]).await;
            assert_eq!(seen, [Some("1".to_owned()), Some("1".to_owned())], "{name}, {held_at}");
        }
    }
    assert!(held > 24, "only {held} runs were paused");
}

#[actix::test]
async fn many_concurrent_duplicates_commit_once() {
    for (name, settings) in all_settings() {
        let world = World::new();
        let all: Vec<_> = (1..8)
            .map(|node| begin(&world.of_node(node).service(), pay(settings, 1), 20_000))
            .collect();
        let mut answers = Vec::new();
        for running in all {
            answers.push(running.await.unwrap());
        }
        check_answers(&name, &answers);
        run_until_idle().await;
        let seen = values(&world.service(), &["a", "z"]).await;
        assert_eq!(seen, [Some("1".to_owned()), Some("1".to_owned())], "{name}");
    }
}

#[actix::test]
async fn another_payload_under_the_same_key_is_a_mismatch_and_changes_nothing() {
    for (name, settings) in all_settings() {
        let world = World::new();
        let service = world.service();
        let o = options(&service, 5000);
        service.txn_once(pay(settings, 1), &o).await.unwrap();
        run_until_idle().await;
        let other = service.txn_once(pay(settings, 2), &o).await;
        assert_eq!(code(&other), Some(Code::IdempotencyMismatch), "{name}");
        assert_eq!(values(&service, &["a"]).await, [Some("1".to_owned())], "{name}");
        assert_eq!(world.engine.lock().unwrap().locks(), [], "{name}: locks remain");
        // The key still belongs to the first request.
        assert!(service.txn_once(pay(settings, 1), &o).await.unwrap().repeated, "{name}");
    }
}

#[actix::test]
async fn one_of_two_concurrent_payloads_under_the_same_key_is_rejected() {
    for (name, settings) in all_settings() {
        let world = World::new();
        let gate = world.of_node(1).hold("prewrite");
        let first = begin(&world.of_node(1).service(), pay(settings, 1), 20_000);
        gate.reached.notified().await;
        let mut second = begin(&world.of_node(2).service(), pay(settings, 2), 20_000);
        let early = tokio::time::timeout(Duration::from_millis(50), &mut second).await;
        gate.open.notify_one();
        let second = match early {
            Ok(answer) => answer.unwrap(),
            Err(_) => second.await.unwrap(),
        };
        let first = first.await.unwrap();
        let refusals = [code(&first), code(&second)];
        let refused = |code: &Option<Code>| {
            matches!(code, Some(Code::IdempotencyMismatch | Code::IdempotentInProgress))
        };
        assert_eq!(refusals.iter().filter(|code| refused(code)).count(), 1, "{name}: {refusals:?}");
        run_until_idle().await;
        assert_eq!(values(&world.service(), &["a"]).await, [Some("1".to_owned())], "{name}");
    }
}

/// Regression: SDKs add a key to every request, so multi-megabyte read responses were kept for a day.
#[actix::test]
async fn only_requests_that_can_write_leave_a_record() {
    let (read, change) = (|| vec![get("a", false)], || vec![store("b", "1")]);
    let absent = Condition::Exists(false);
    for (then, otherwise, is_recorded) in [
        (read(), vec![scan("a", "b", 9, false)], false),
        // An attempt that is still running could find the condition true later.
        (change(), read(), true),
        (read(), change(), true),
    ] {
        let world = World::new();
        meanwhile(&world, vec![store("a", "1")]).await;
        let conditions = vec![TxnCompare { key: k("a"), condition: absent.clone() }];
        let idempotency = once("read", 1);
        let request = OneShot { conditions, then, otherwise, idempotency, ..OneShot::default() };
        let node = world.of_node(1);
        let first = begin(&node.service(), request.clone(), 5000).await.unwrap().unwrap();
        assert_eq!(node.sent().is_empty(), !is_recorded, "{request:?}");
        let again = begin(&node.service(), request, 5000).await.unwrap().unwrap();
        assert_eq!((again.repeated, again.results), (is_recorded, first.results));
    }
}

#[actix::test]
async fn an_idempotent_request_that_reads_too_much_is_rejected_without_effect() {
    let world = World::new();
    meanwhile(&world, vec![store("a", &"v".repeat(300_000))]).await;
    for (name, read) in [("get", get("a", false)), ("scan", scan("a", "b", 9, false))] {
        let then = vec![store("z", "1"), read];
        let request = OneShot { then, idempotency: once(name, 1), ..OneShot::default() };
        for _ in 0..2 {
            let refused = begin(&world.service(), request.clone(), 5000).await.unwrap();
            assert_eq!(code(&refused), Some(Code::TooLarge), "{name}");
        }
        assert_eq!(values(&world.service(), &["z"]).await, [None], "{name}");
        let unkeyed = OneShot { idempotency: None, ..request };
        begin(&world.service(), unkeyed, 5000).await.unwrap().unwrap();
        meanwhile(&world, vec![TxnOp::Delete { key: k("z") }]).await;
    }
}
