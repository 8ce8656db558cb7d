//! Stalls a coordinator at one of its commands until it is presumed dead, then resumes it. The
//! outcome that it reports must agree with what other clients saw.
use super::world::{all_settings, begin, run_until_idle, values};
use super::*;
use troupe_types::txn::session::TxnSettings;

/// Longer than any lock lives without its coordinator.
const LONG_MS: u64 = 120_000;

fn add_to_both(keys: [&str; 2], settings: TxnSettings) -> OneShot {
    let then = keys.map(|key| TxnOp::Add { key: k(key), by: 1 }).into();
    OneShot { then, settings, ..OneShot::default() }
}

/// What other clients do during the stall.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Others {
    Read,
    Write,
}

/// Stalls the coordinator after `commands` commands. Returns `false` if it finished first.
async fn sleeps(
    commands: usize,
    others: Others,
    (keys, settings): ([&str; 2], TxnSettings),
) -> bool {
    let world = World::new();
    let other = world.service();
    let o = options(&other, 20_000);
    other.txn_once(add_to_both(keys, TxnSettings::default()), &o).await.unwrap();
    run_until_idle().await;
    let slow = world.of_node(1);
    let gate = slow.hold_after(commands);
    let mut running = begin(&slow.service(), add_to_both(keys, settings), 20_000);
    tokio::select! {
        biased;
        () = gate.reached.notified() => {}
        ended = &mut running => {
            ended.unwrap().unwrap();
            return false;
        }
    }
    // Let all commands except the paused one run.
    run_until_idle().await;
    world.pass(LONG_MS);
    let stored = keys.map(k).to_vec();
    let mut expected = 1;
    if others == Others::Write {
        other.txn_once(add_to_both(keys, settings), &o).await.unwrap();
        expected += 1;
    }
    let (rows, read_ts) = other.txn_batch_get(stored, None, &o).await.unwrap();
    let seen: Vec<_> = rows.into_iter().map(|row| row.unwrap().value).collect();
    assert_eq!(seen[0], seen[1], "the transaction is partially visible");
    let is_seen = seen[0] != expected.to_string();
    // The client may already have its response, in which case only the cleanup was delayed.
    gate.open.notify_one();
    let answer = running.await.unwrap();
    run_until_idle().await;
    match answer {
        Ok(outcome) => {
            expected += 1;
            assert_eq!(outcome.commit_ts <= read_ts, is_seen, "visibility must match commit_ts");
        }
        Err(error) => {
            assert_ne!(error.code, Code::TxnOutcomeUnknown, "no reply was lost");
            assert!(!is_seen, "the writes were visible, but the client got {:?}", error.code);
        }
    }
    world.pass(LONG_MS);
    let last = values(&world.of_node(2).service(), &keys).await;
    assert_eq!(last, [Some(expected.to_string()), Some(expected.to_string())]);
    other.txn_resolve_locks(KeyRange::txn_space(), None, &o).await.unwrap();
    assert_eq!(world.engine.lock().unwrap().locks(), [], "locks were left behind");
    true
}

async fn sleeps_everywhere(others: Others) {
    for (name, settings) in all_settings() {
        for keys in [["a", "z"], ["a", "b"]] {
            let mut commands = 0;
            while sleeps(commands, others, (keys, settings)).await {
                commands += 1;
                assert!(commands < 50, "{name}: the transaction never finishes");
            }
            assert!(commands > 0, "{name}: no commands were sent");
        }
    }
}

#[actix::test]
async fn readers_and_the_client_of_a_slow_coordinator_agree() {
    sleeps_everywhere(Others::Read).await;
}

#[actix::test]
async fn writers_and_the_client_of_a_slow_coordinator_agree() {
    sleeps_everywhere(Others::Write).await;
}

/// Regression: while the Region of `z` had no leader, every failed transaction left a cleanup task
/// that retried five times a second for two minutes.
#[test]
fn cleanup_of_failed_transactions_is_rate_limited() {
    troupe_runtime::testing::run(|env| async move {
        let world = World::new();
        let asked = Arc::new(Mutex::new(0));
        let counter = asked.clone();
        world.engine.lock().unwrap().instead = Some(Box::new(move |_, command| {
            let is_dead = command.keys().into_iter().any(|key| *key >= k("m"));
            *counter.lock().unwrap() += u32::from(is_dead);
            is_dead.then_some(Err(RegionError::NotLeader { region: RegionId(3), leader: None }))
        }));
        let service = world.service_in(env.clone());
        let request = |i| OneShot {
            then: vec![store(&format!("a{i}"), "1"), store(&format!("z{i}"), "1")],
            ..OneShot::default()
        };
        let all: Vec<_> = (0..1000).map(|i| begin(&service, request(i), 2000)).collect();
        for one in all {
            one.await.unwrap().unwrap_err();
        }
        env.spawner.sleep(Duration::from_secs(10)).await;
        assert_eq!(world.engine.lock().unwrap().locks(), [], "the healthy Region has no locks");
        *asked.lock().unwrap() = 0;
        world.engine.lock().unwrap().route_requests = 0;
        env.spawner.sleep(Duration::from_secs(60)).await;
        let asked_in_a_minute = *asked.lock().unwrap();
        assert!((1..=5000).contains(&asked_in_a_minute), "{asked_in_a_minute} commands");
        let questions = world.engine.lock().unwrap().route_requests;
        assert!(questions <= 1000, "{questions} requests to PD");
    });
}
