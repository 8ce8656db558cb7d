//! Interactive transactions: commits made between their steps are neither lost nor partially seen.
use super::session_client::{SessionClient, meanwhile, scan, text};
use super::world::{all_settings, get, values};
use super::*;
use crate::transactions::coordinator::session_key;
use troupe_types::txn::TxnCommand;
use troupe_types::txn::session::{TxnIsolation, TxnMode, TxnSettings};

fn insert(key: &str) -> TxnOp {
    TxnOp::Insert { key: k(key), value: "new".into(), ttl_ms: None }
}

/// Returns every way to read `a` (present) and `b` (absent).
fn reads() -> Vec<(&'static str, Vec<TxnOp>)> {
    vec![
        ("gets", vec![get("a", false), get("b", false)]),
        ("a scan", vec![scan("a", "c", 10, false)]),
        ("a scan backwards", vec![scan("a", "c", 10, true)]),
        (
            "a scan of keys",
            vec![TxnOp::Scan {
                range: KeyRange::new(k(""), k("zz")),
                limit: 10,
                reverse: false,
                keys_only: true,
            }],
        ),
    ]
}

/// Regression (issue 10, 2.1): a pessimistic transaction read a key without locking it, then
/// overwrote a concurrent commit with a value derived from the stale read.
#[actix::test]
async fn a_commit_between_a_read_and_a_write_is_never_lost() {
    let writes = [
        ("put", store("a", "mine")),
        ("put where nothing was", store("b", "mine")),
        ("insert", insert("b")),
        ("delete", TxnOp::Delete { key: k("a") }),
        ("add", TxnOp::Add { key: k("a"), by: 1 }),
        ("get for update", get("a", true)),
        ("lock", TxnOp::Lock { keys: vec![k("b")], wait_ms: Some(1_000) }),
    ];
    for (name, settings) in all_settings() {
        for (how, read) in reads() {
            for (what, write) in writes.clone() {
                let world = World::new();
                meanwhile(&world, vec![store("a", "1")]).await;
                let mut talk = SessionClient::begin(&world, settings).await;
                talk.ops(read.clone()).await.unwrap();
                meanwhile(&world, vec![store("a", "2"), store("b", "2")]).await;
                let ended = match talk.ops(vec![write, store("z", "mine")]).await {
                    Ok(_) => talk.commit().await.map(|_| ()),
                    Err(error) => Err(error),
                };
                let code = ended.map_err(|error| error.code);
                assert_eq!(code, Err(Code::WriteConflict), "{name}: {how}, then {what}");
                let seen = values(&world.service(), &["a", "b", "z"]).await;
                assert_eq!(seen, [Some("2".to_owned()), Some("2".to_owned()), None], "{name}");
            }
        }
    }
}

#[actix::test]
async fn a_pessimistic_blind_write_does_not_conflict() {
    for (name, settings) in all_settings() {
        if settings.mode == TxnMode::Optimistic || settings.isolation == TxnIsolation::Serializable
        {
            continue;
        }
        let world = World::new();
        meanwhile(&world, vec![store("a", "1"), store("c", "1")]).await;
        let mut talk = SessionClient::begin(&world, settings).await;
        talk.ops(vec![get("a", false), scan("e", "g", 10, false)]).await.unwrap();
        meanwhile(&world, vec![store("c", "2"), store("d", "5")]).await;
        let add = TxnOp::Add { key: k("d"), by: 1 };
        talk.ops(vec![store("c", "mine"), add, store("a", "mine")]).await.unwrap();
        talk.commit().await.unwrap();
        let seen = values(&world.service(), &["a", "c", "d"]).await;
        assert_eq!(seen, ["mine", "mine", "6"].map(|value| Some(value.to_owned())), "{name}");
    }
}

/// A key that was never read may have changed by the time it is locked, and every later step must see
/// the new value. Regression: a scan returned the old value, causing a lost update.
#[actix::test]
async fn scans_see_the_current_values_of_locked_keys() {
    for (name, settings) in all_settings() {
        if settings.mode == TxnMode::Optimistic {
            continue;
        }
        let world = World::new();
        meanwhile(&world, vec![store("a", "old"), store("b", "old"), store("d", "same")]).await;
        let mut talk = SessionClient::begin(&world, settings).await;
        let delete = TxnOp::Delete { key: k("b") };
        meanwhile(&world, vec![store("a", "new"), delete, store("c", "new")]).await;
        let lock = TxnOp::Lock { keys: vec![k("a"), k("b"), k("c")], wait_ms: None };
        talk.ops(vec![lock]).await.unwrap();
        let all = ["new", "new", "same"];
        for (limit, reverse) in [(10, false), (10, true), (2, false)] {
            let seen = text(&talk.ops(vec![scan("a", "e", limit, reverse)]).await.unwrap()[0]);
            let mut expected = all.to_vec();
            if reverse {
                expected.reverse();
            }
            expected.truncate(limit as usize);
            assert_eq!(seen, expected, "{name}");
        }
        assert_eq!(text(&talk.ops(vec![get("a", false)]).await.unwrap()[0]), ["new"], "{name}");
        talk.ops(vec![store("a", "newer")]).await.unwrap();
        talk.commit().await.unwrap();
    }
}

fn serializable() -> Vec<(String, TxnSettings)> {
    let isolation = TxnIsolation::Serializable;
    all_settings().into_iter().filter(|(_, settings)| settings.isolation == isolation).collect()
}

/// Regression (issue 10, 2.2): read-only transactions were not validated. One saw `a` before and `y`
/// after a transaction that changed both.
#[actix::test]
async fn a_read_only_serializable_transaction_sees_no_partial_commit() {
    for (name, settings) in serializable() {
        for (how, read) in reads() {
            let world = World::new();
            meanwhile(&world, vec![store("a", "1"), store("y", "1")]).await;
            let mut talk = SessionClient::begin(&world, settings).await;
            talk.ops(read).await.unwrap();
            meanwhile(&world, vec![store("a", "2"), store("y", "2")]).await;
            let seen = talk.ops(vec![get("y", true)]).await.map(|results| text(&results[0]));
            let ended = match &seen {
                Ok(_) => talk.commit().await.map(|_| ()),
                Err(error) => Err(error.clone()),
            };
            let is_old = seen.is_ok_and(|seen| seen == ["1"]);
            let expected = if is_old { Ok(()) } else { Err(Code::WriteConflict) };
            assert_eq!(ended.map_err(|error| error.code), expected, "{name}, {how}");
        }
    }
}

#[actix::test]
async fn consistent_reads_commit_and_leave_no_lock() {
    for (name, settings) in serializable() {
        let world = World::new();
        meanwhile(&world, vec![store("a", "1"), store("y", "1")]).await;
        let mut talk = SessionClient::begin(&world, settings).await;
        talk.ops(vec![get("a", false), scan("b", "e", 10, false)]).await.unwrap();
        meanwhile(&world, vec![store("f", "2")]).await;
        talk.ops(vec![get("y", true), get("y", false)]).await.unwrap();
        talk.commit().await.unwrap();
        world::run_until_idle().await;
        assert_eq!(world.engine.lock().unwrap().locks(), [], "{name}");
    }
}

/// The one-shot variant, which retries with a new snapshot.
#[actix::test]
async fn a_read_only_serializable_one_shot_sees_no_partial_commit() {
    for (name, settings) in serializable() {
        let world = World::new();
        meanwhile(&world, vec![store("a", "1"), store("y", "1")]).await;
        let gate = world.of_node(1).hold("pessimistic_lock");
        let then = vec![get("a", false), get("y", true)];
        let request = OneShot { then, settings, ..OneShot::default() };
        let running = world::begin(&world.of_node(1).service(), request, 5000);
        if settings.mode == TxnMode::Pessimistic {
            gate.reached.notified().await;
            meanwhile(&world, vec![store("a", "2"), store("y", "2")]).await;
            gate.open.notify_one();
        }
        let results = running.await.unwrap().unwrap().results;
        assert_eq!(text(&results[0]), text(&results[1]), "{name}");
    }
}

/// Regression: expiry involves no write, and reads were not validated if all keys were in one Region.
#[actix::test]
async fn an_expired_value_counts_as_changed_in_any_region_layout() {
    // An interactive transaction's record is in the Region of the highest keyspaces.
    let here = |name: &str| txn_key(1, name.as_bytes());
    for (name, settings) in serializable() {
        for written in [here("b"), k("b"), k("z")] {
            let world = World::new();
            let value = |key, ttl_ms| TxnOp::Put { key, value: "1".into(), ttl_ms };
            meanwhile(&world, vec![value(here("a"), Some(1_000))]).await;
            let mut talk = SessionClient::begin(&world, settings).await;
            let read = TxnOp::Get { key: here("a"), for_update: false, keys_only: false };
            assert_eq!(text(&talk.ops(vec![read]).await.unwrap()[0]), ["1"], "{name}");
            world.pass(2_000);
            talk.ops(vec![value(written.clone(), None)]).await.unwrap();
            let ended = talk.commit().await.map_err(|error| error.code);
            assert_eq!(ended.err(), Some(Code::WriteConflict), "{name}: {written:?}");
        }
    }
}

/// Regression: two transactions each learned from an error about a key that the other was about to
/// change. Neither recorded that as a read, so both committed.
#[actix::test]
async fn data_revealed_by_an_error_counts_as_a_serializable_read() {
    let add = |key| TxnOp::Add { key: k(key), by: 1 };
    let delete = |key| TxnOp::Delete { key: k(key) };
    for (name, settings) in serializable() {
        let settings = TxnSettings { lock_wait_ms: Some(50), ..settings };
        for is_insert in [false, true] {
            let world = World::new();
            meanwhile(&world, vec![store("a", "text"), store("z", "text")]).await;
            let mut one = SessionClient::begin(&world.of_node(1), settings).await;
            let mut two = SessionClient::begin(&world.of_node(2), settings).await;
            for (talk, other) in [(&mut one, "z"), (&mut two, "a")] {
                let step = if is_insert { insert(other) } else { add(other) };
                let told = talk.ops(vec![step]).await.map_err(|error| error.code).err();
                let expected = match (is_insert, settings.mode) {
                    (false, _) => Some(Code::NotAnInteger),
                    (true, TxnMode::Pessimistic) => Some(Code::AlreadyExists),
                    // The commit checks it.
                    (true, TxnMode::Optimistic) => None,
                };
                assert_eq!(told, expected, "{name}");
            }
            let mut written = Vec::new();
            for (talk, own) in [(&mut one, "a"), (&mut two, "z")] {
                let step = if is_insert { delete(own) } else { store(own, "1") };
                written.push(talk.ops(vec![step]).await.is_ok());
            }
            for (talk, written) in [one, two].iter_mut().zip(written) {
                let _one_must_fail = if written { talk.commit().await.err() } else { None };
            }
            world::run_until_idle().await;
            let seen = values(&world.service(), &["a", "z"]).await;
            let changed = seen.iter().filter(|value| value.as_deref() != Some("text")).count();
            assert!(changed < 2, "{name}, inserts: {is_insert}: {seen:?}");
        }
    }
}

/// Validation skips written keys and relies on their locks.
#[actix::test]
async fn only_keys_revealed_by_an_error_stay_locked() {
    for (name, settings) in serializable() {
        if settings.mode == TxnMode::Optimistic {
            continue;
        }
        let world = World::new();
        meanwhile(&world, vec![store("z", "text")]).await;
        let mut talk = SessionClient::begin(&world, settings).await;
        let lock = TxnOp::Lock { keys: vec![k("a")], wait_ms: None };
        let refused = talk.ops(vec![lock, TxnOp::Add { key: k("z"), by: 1 }]).await.unwrap_err();
        assert_eq!(refused.code, Code::NotAnInteger, "{name}");
        meanwhile(&world, vec![store("a", "free")]).await;
        let request = OneShot { then: vec![store("z", "lost")], ..OneShot::default() };
        let other = world::begin(&world.service(), request, 100).await.unwrap();
        assert_eq!(other.err().map(|error| error.code), Some(Code::LockWaitTimeout), "{name}");
        talk.ops(vec![store("z", "mine")]).await.unwrap();
        talk.commit().await.unwrap();
        world::run_until_idle().await;
        assert_eq!(world.engine.lock().unwrap().locks(), [], "{name}");
    }
}

/// Found in review: no heartbeat was sent while a step ran, so locks expired under a long `timeout`.
#[actix::test]
async fn the_locks_of_a_session_are_kept_alive_while_a_step_runs() {
    let world = World::new();
    let slow = world.of_node(1);
    let settings = TxnSettings { mode: TxnMode::Pessimistic, ..TxnSettings::default() };
    let mut talk = SessionClient::begin(&slow, settings).await;
    talk.ops(vec![store("a", "mine")]).await.unwrap();
    let (step, beat) = (slow.hold("pessimistic_lock"), slow.hold("heart_beat"));
    let beats = async {
        step.reached.notified().await;
        // Advance time automatically whenever all tasks are blocked.
        tokio::time::pause();
        let beaten = tokio::time::timeout(Duration::from_secs(10), beat.reached.notified()).await;
        tokio::time::resume();
        beat.open.notify_one();
        step.open.notify_one();
        beaten
    };
    let (stored, beaten) = tokio::join!(talk.ops_within(vec![store("b", "mine")], 60_000), beats);
    beaten.expect("a heartbeat before the locks expire");
    stored.unwrap();
    talk.commit().await.unwrap();
}

/// The leader of the record's Region dies with the only copy of its lock. A heartbeat reacquires the
/// lock with a newer `for_update_ts`.
#[test]
fn a_session_whose_record_was_locked_again_commits() {
    troupe_runtime::testing::run(|env| async move {
        let world = World::new();
        let settings = TxnSettings { mode: TxnMode::Pessimistic, ..TxnSettings::default() };
        let mut talk = SessionClient::through(world.service_in(env.clone()), settings).await;
        talk.ops(vec![store("a", "1")]).await.unwrap();
        talk.ops(vec![store("b", "1")]).await.unwrap();
        let lost = TxnCommand::PessimisticRollback {
            keys: vec![session_key(&talk.id)],
            start_ts: talk.id.start_ts,
            for_update_ts: Timestamp::MAX,
        };
        world.engine.lock().unwrap().execute(&lost).unwrap();
        env.spawner.sleep(Duration::from_secs(8)).await;
        talk.commit().await.unwrap();
    });
}

/// Regression: it stayed in the savepoint, outside every memory limit.
#[actix::test]
async fn an_overwritten_value_is_freed_when_its_request_ends() {
    let mut talk = SessionClient::begin(&World::new(), TxnSettings::default()).await;
    let (key, value) = (world::k("a"), Bytes::from(vec![1; 1000]));
    let put = TxnOp::Put { key: key.clone(), value: value.clone(), ttl_ms: None };
    talk.ops(vec![put]).await.unwrap();
    assert!(!value.is_unique());
    talk.ops(vec![TxnOp::Delete { key }]).await.unwrap();
    assert!(value.is_unique());
}
