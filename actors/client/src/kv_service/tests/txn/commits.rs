//! Slow commits, and commits delayed by readers.
use super::session_client::{SessionClient, scan};
use super::world::{Engine, all_settings, begin, get, run_until_idle, values};
use super::*;
use troupe_types::txn::session::{TxnIsolation, TxnSettings};
use troupe_types::txn::{CheckTxnStatus, TxnCommand};

/// Regression: a small commit's locks live for three seconds, but its first heartbeat came after
/// almost seven. A heartbeat after one second could be too early, and the next was still too late.
#[actix::test]
async fn a_small_but_slow_commit_is_kept_alive() {
    for beats_too_early in [0, 1] {
        let world = World::new();
        let slow = world.of_node(1);
        let (of_primary, second) = (slow.hold("prewrite"), slow.hold("prewrite"));
        let beats: Vec<_> = (0..=beats_too_early).map(|_| slow.hold("heart_beat")).collect();
        let then = vec![store("a", "1"), store("z", "1")];
        let settings = TxnSettings { commit: CommitProtocol::TwoPhase, ..TxnSettings::default() };
        let request = OneShot { then, settings, ..OneShot::default() };
        let running = begin(&slow.service(), request, 20_000);
        second.reached.notified().await;
        for (i, beat) in beats.iter().enumerate() {
            if i == beats_too_early {
                of_primary.open.notify_one();
            }
            let beaten = tokio::time::timeout(Duration::from_secs(3), beat.reached.notified());
            beaten.await.expect("a heartbeat before the locks expire");
            beat.open.notify_one();
            run_until_idle().await;
        }
        world.pass(5_000);
        assert_eq!(values(&world.service(), &["a"]).await, [None]);
        second.open.notify_one();
        assert_eq!(running.await.unwrap().unwrap().attempts, 1, "it was not presumed dead");
    }
}

/// On every attempt, a reader hits the transaction's locks between validation and commit.
#[actix::test]
async fn readers_do_not_starve_a_serializable_transaction() {
    for (name, settings) in all_settings() {
        if settings.isolation != TxnIsolation::Serializable {
            continue;
        }
        let world = World::new();
        world.engine.lock().unwrap().instead = Some(Box::new(|engine: &mut Engine, command| {
            if let TxnCommand::Commit { keys, start_ts, commit_ts } = command {
                let reader = CheckTxnStatus {
                    primary: keys[0].clone(),
                    start_ts: *start_ts,
                    caller_start_ts: commit_ts.next(),
                    current_ts: *commit_ts,
                    rollback_if_not_exist: true,
                    force_sync_commit: false,
                    resolving_pessimistic_lock: false,
                    verify_is_primary: true,
                };
                engine.execute(&TxnCommand::CheckTxnStatus(reader)).unwrap();
            }
            None
        }));
        for read in [get("c", false), scan("b", "d", 10, false)] {
            let then = vec![read, store("a", "1"), store("z", "1")];
            let request = OneShot { then: then.clone(), settings, ..OneShot::default() };
            let outcome = begin(&world.service(), request, 5000).await.unwrap().unwrap();
            assert_eq!(outcome.attempts, 1, "{name}");
            let mut talk = SessionClient::begin(&world, settings).await;
            talk.ops(then).await.unwrap();
            talk.commit().await.unwrap();
        }
    }
}
