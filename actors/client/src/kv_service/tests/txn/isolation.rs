//! Anomalies: which isolation levels allow write skew and which prevent it.
use super::session_client::meanwhile;
use super::world::{Running, all_settings, begin, get, run_until_idle, values};
use super::*;
use troupe_types::txn::session::{OneShotOutcome, TxnIsolation, TxnOpResult, TxnSettings};

const APART: [&str; 2] = ["ada", "zoe"];
const TOGETHER: [&str; 2] = ["ada", "bob"];

/// Checks whether `other` is on duty, and takes `mine` off duty.
fn goes(mine: &str, other: &str, settings: TxnSettings) -> OneShot {
    OneShot { then: vec![get(other, false), store(mine, "off")], settings, ..OneShot::default() }
}

/// Takes `mine` off duty only if `other` is on duty.
fn goes_if_other_stays(mine: &str, other: &str, settings: TxnSettings) -> OneShot {
    let is_on = Condition::Value(Comparison::Eq, Bytes::from("on"));
    let conditions = vec![TxnCompare { key: k(other), condition: is_on }];
    OneShot { conditions, then: vec![store(mine, "off")], settings, ..OneShot::default() }
}

/// Returns whether the first step saw the other person on duty.
fn saw_on(outcome: &OneShotOutcome) -> bool {
    match &outcome.results[0] {
        TxnOpResult::Value(Some(row)) => row.value == "on",
        other => panic!("{other:?}"),
    }
}

/// The outcomes of two transactions, the first of which is paused at a command while the second runs.
struct Both {
    first: OneShotOutcome,
    second: OneShotOutcome,
    /// The first transaction was still running when the second began.
    at_once: bool,
    after: Vec<Option<String>>,
}

async fn both(names: [&str; 2], held_at: &'static str, requests: [OneShot; 2]) -> Both {
    let world = World::new();
    let watcher = world.service();
    let setup = OneShot { then: names.map(|name| store(name, "on")).into(), ..OneShot::default() };
    watcher.txn_once(setup, &options(&watcher, 5000)).await.unwrap();
    run_until_idle().await;
    let [one, two] = requests;
    let gate = world.of_node(1).hold(held_at);
    let mut first: Running = begin(&world.of_node(1).service(), one, 20_000);
    let ended = tokio::select! {
        biased;
        () = gate.reached.notified() => None,
        ended = &mut first => Some(ended.unwrap().unwrap()),
    };
    let mut second = begin(&world.of_node(2).service(), two, 20_000);
    // With some settings, the second transaction blocks on the first.
    let early = tokio::time::timeout(Duration::from_millis(100), &mut second).await;
    gate.open.notify_one();
    let at_once = ended.is_none();
    let first = match ended {
        Some(first) => first,
        None => first.await.unwrap().unwrap(),
    };
    let second = match early {
        Ok(second) => second.unwrap().unwrap(),
        Err(_) => second.await.unwrap().unwrap(),
    };
    run_until_idle().await;
    let after = values(&watcher, &names).await;
    assert_eq!(world.engine.lock().unwrap().locks(), [], "locks were left behind");
    Both { first, second, at_once, after }
}

fn isolated(isolation: TxnIsolation) -> Vec<(String, TxnSettings)> {
    all_settings().into_iter().filter(|(_, settings)| settings.isolation == isolation).collect()
}

#[actix::test]
async fn snapshot_isolation_allows_write_skew() {
    for (name, settings) in isolated(TxnIsolation::Snapshot) {
        for names in [APART, TOGETHER] {
            let [a, b] = names;
            let requests = [goes(a, b, settings), goes(b, a, settings)];
            let seen = both(names, "prewrite", requests).await;
            assert!(seen.at_once, "{name}");
            assert!(saw_on(&seen.first) && saw_on(&seen.second), "{name} {names:?}");
            assert_eq!(seen.after, [Some("off".to_owned()), Some("off".to_owned())]);
        }
    }
}

#[actix::test]
async fn serializable_isolation_prevents_write_skew_at_every_pause_point() {
    let mut at_once = 0;
    for (name, settings) in isolated(TxnIsolation::Serializable) {
        for names in [APART, TOGETHER] {
            for held_at in ["pessimistic_lock", "prewrite", "commit"] {
                let [a, b] = names;
                let requests = [goes(a, b, settings), goes(b, a, settings)];
                let seen = both(names, held_at, requests).await;
                let both_saw_on = saw_on(&seen.first) && saw_on(&seen.second);
                assert!(!both_saw_on, "{name} {names:?}, held at {held_at}");
                at_once += usize::from(seen.at_once);
            }
        }
    }
    assert!(at_once > 12, "only {at_once} runs overlapped");
}

#[actix::test]
async fn reading_for_update_prevents_write_skew_under_snapshot_isolation() {
    for (name, settings) in isolated(TxnIsolation::Snapshot) {
        for names in [APART, TOGETHER] {
            let [a, b] = names;
            let goes = |mine, other| OneShot {
                then: vec![get(other, true), store(mine, "off")],
                settings,
                ..OneShot::default()
            };
            let seen = both(names, "prewrite", [goes(a, b), goes(b, a)]).await;
            assert!(!(saw_on(&seen.first) && saw_on(&seen.second)), "{name} {names:?}");
        }
    }
}

#[actix::test]
async fn conditions_prevent_write_skew_at_every_isolation_level() {
    for (name, settings) in all_settings() {
        for names in [APART, TOGETHER] {
            let [a, b] = names;
            let requests =
                [goes_if_other_stays(a, b, settings), goes_if_other_stays(b, a, settings)];
            let seen = both(names, "prewrite", requests).await;
            let went = usize::from(seen.first.succeeded) + usize::from(seen.second.succeeded);
            let off = seen.after.iter().filter(|v| v.as_deref() == Some("off")).count();
            assert_eq!((went, off), (1, 1), "{name} {names:?}");
        }
    }
}

/// Checks that `other` is absent by inserting and deleting it, then writes `mine`.
fn claims(mine: &str, other: &str, settings: TxnSettings) -> OneShot {
    let insert = TxnOp::Insert { key: k(other), value: "mine".into(), ttl_ms: None };
    let then = vec![insert, TxnOp::Delete { key: k(other) }, store(mine, "mine")];
    OneShot { then, settings, ..OneShot::default() }
}

/// Regression (issue 10, 2.7): a key that was inserted and then deleted was checked at prewrite but
/// not locked. Two transactions spanning two Regions could each find the other's key absent.
#[actix::test]
async fn an_inserted_then_deleted_key_stays_absent_until_the_commit() {
    for (name, settings) in isolated(TxnIsolation::Serializable) {
        for [a, b] in [APART, TOGETHER] {
            for held_at in ["pessimistic_lock", "prewrite", "commit"] {
                let world = World::new();
                let gate = world.of_node(1).hold(held_at);
                let first = begin(&world.of_node(1).service(), claims(a, b, settings), 20_000);
                run_until_idle().await;
                let mut second = begin(&world.of_node(2).service(), claims(b, a, settings), 20_000);
                // The second transaction may block on the first.
                let early = tokio::time::timeout(Duration::from_millis(50), &mut second).await;
                gate.open.notify_one();
                let second = match early {
                    Ok(second) => second.unwrap(),
                    Err(_) => second.await.unwrap(),
                };
                let ends = [first.await.unwrap(), second].map(|end| end.map_err(|e| e.code));
                let refused = ends.iter().filter_map(|end| end.as_ref().err()).collect::<Vec<_>>();
                assert_eq!(refused, [&Code::AlreadyExists], "{name} {a} {b}, held at {held_at}");
            }
        }
    }
}

/// Regression: the check was skipped if the transaction had no other writes.
#[actix::test]
async fn inserting_an_existing_key_fails_even_if_it_is_then_deleted() {
    for (name, settings) in all_settings() {
        let world = World::new();
        let service = world.service();
        let o = options(&service, 5000);
        let setup = OneShot { then: vec![store("ada", "on")], ..OneShot::default() };
        service.txn_once(setup, &o).await.unwrap();
        let mut request = claims("ada", "ada", settings);
        request.then.truncate(2);
        let refused = service.txn_once(request, &o).await.map_err(|error| error.code);
        assert_eq!(refused.err(), Some(Code::AlreadyExists), "{name}");
        assert_eq!(values(&service, &["ada"]).await, [Some("on".to_owned())], "{name}");
    }
}

/// Regression: a lease expired while its renewal was waiting for a lock. The renewal succeeded even
/// though other clients had already seen the lease as free.
#[actix::test]
async fn a_condition_fails_if_its_value_expires_before_the_commit() {
    for (name, settings) in all_settings() {
        for is_seen in [false, true] {
            let world = World::new();
            let lease = TxnOp::Put { key: k("a"), value: "mine".into(), ttl_ms: Some(1_000) };
            meanwhile(&world, vec![lease]).await;
            let gate = world.of_node(1).hold("prewrite");
            let is_mine = Condition::Value(Comparison::Eq, "mine".into());
            let conditions = vec![TxnCompare { key: k("a"), condition: is_mine }];
            let then = vec![store("a", "renewed")];
            let renewal = OneShot { conditions, then, settings, ..OneShot::default() };
            let running = begin(&world.of_node(1).service(), renewal, 5_000);
            gate.reached.notified().await;
            world.pass(2_000);
            if is_seen {
                assert_eq!(values(&world.service(), &["a"]).await, [None], "{name}");
            }
            gate.open.notify_one();
            let outcome = running.await.unwrap().unwrap();
            assert!(!outcome.succeeded, "{name}, seen by others: {is_seen}");
        }
    }
}
