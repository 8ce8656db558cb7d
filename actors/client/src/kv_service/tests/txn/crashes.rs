//! Kills the coordinator at each of its commands. Another client must see all of the transaction or
//! none of it, acknowledged writes must survive, and no locks may remain.
use super::world::{all_settings, begin, run_until_idle, values};
use super::*;
use troupe_types::txn::session::TxnSettings;

/// Longer than any lock lives without its coordinator.
const LONG_MS: u64 = 120_000;

fn add_to_both(keys: [&str; 2], settings: TxnSettings) -> OneShot {
    let then = keys.map(|key| TxnOp::Add { key: k(key), by: 1 }).into();
    OneShot { then, settings, ..OneShot::default() }
}

/// Runs a transaction whose node dies after `commands` commands. Returns `false` if the
/// transaction finished first.
async fn dies_after(
    commands: usize,
    takes_effect: bool,
    (keys, settings, is_keyed): ([&str; 2], TxnSettings, bool),
) -> bool {
    let world = World::new();
    let other = world.service();
    other
        .txn_once(add_to_both(keys, TxnSettings::default()), &options(&other, 5000))
        .await
        .unwrap();
    run_until_idle().await;
    let dying = world.of_node(1);
    dying.dies_after(commands, takes_effect);
    let mut request = add_to_both(keys, settings);
    request.idempotency = is_keyed.then(|| once("pay", 1)).flatten();
    let running = begin(&dying.service(), request.clone(), 600_000);
    run_until_idle().await;
    let has_died = dying.has_died();
    let answer = if running.is_finished() { Some(running.await.unwrap().unwrap()) } else { None };
    assert!(has_died || answer.is_some(), "the transaction is stuck");

    world.pass(LONG_MS);
    let seen = values(&other, &keys).await;
    assert_eq!(seen[0], seen[1], "the transaction is partially visible");
    let known = answer.is_none() || seen[0].as_deref() == Some("2");
    assert!(known, "an acknowledged write was lost");
    // The dead node's in-flight commands arrive late.
    world.deliver_late();
    world.pass(LONG_MS);
    let o = options(&other, 5000);
    other.txn_resolve_locks(KeyRange::txn_space(), None, &o).await.unwrap();
    assert_eq!(world.engine.lock().unwrap().locks(), [], "locks were left behind");
    assert_eq!(values(&world.of_node(2).service(), &keys).await, seen, "the outcome changed");
    if is_keyed {
        // The client retries on another node, and the transaction takes effect exactly once.
        let again = other.txn_once(request, &o).await.unwrap();
        assert_eq!(again.repeated, seen[0].as_deref() == Some("2"));
        assert_eq!(values(&other, &keys).await, [Some("2".to_owned()), Some("2".to_owned())]);
    }
    has_died
}

async fn dies_everywhere(is_keyed: bool) {
    for (name, settings) in all_settings() {
        for keys in [["a", "z"], ["a", "b"]] {
            for takes_effect in [false, true] {
                let mut commands = 0;
                while dies_after(commands, takes_effect, (keys, settings, is_keyed)).await {
                    commands += 1;
                    assert!(commands < 50, "{name}: the transaction never finishes");
                }
                assert!(commands > 0, "{name}: no commands were sent");
            }
        }
    }
}

#[actix::test]
async fn a_dead_coordinator_leaves_all_or_nothing_and_no_lock() {
    dies_everywhere(false).await;
}

#[actix::test]
async fn an_idempotent_retry_after_a_coordinator_crash_takes_effect_once() {
    dies_everywhere(true).await;
}

/// Documents the commands of each protocol, which are the crash points of the tests above.
#[actix::test]
async fn each_commit_protocol_sends_the_expected_commands() {
    let mut seen = Vec::new();
    for (name, settings) in all_settings().into_iter().filter(|(name, _)| name.contains("Snapshot"))
    {
        for keys in [["a", "z"], ["a", "b"]] {
            let world = World::new();
            let service = world.of_node(1).service();
            let request = add_to_both(keys, settings);
            service.txn_once(request, &options(&service, 5000)).await.unwrap();
            run_until_idle().await;
            seen.push(format!("{name} {}: {}", keys.join(""), world.of_node(1).sent().join(" ")));
        }
    }
    assert_eq!(
        seen,
        [
            "Optimistic Snapshot Auto az: prewrite prewrite resolve_keys resolve_keys",
            "Optimistic Snapshot Auto ab: prewrite",
            "Optimistic Snapshot Async az: prewrite prewrite resolve_keys resolve_keys",
            "Optimistic Snapshot Async ab: prewrite resolve_keys",
            "Optimistic Snapshot TwoPhase az: prewrite prewrite commit resolve_keys resolve_keys",
            "Optimistic Snapshot TwoPhase ab: prewrite commit resolve_keys",
            "Pessimistic Snapshot Auto az: pessimistic_lock pessimistic_lock prewrite prewrite \
             resolve_keys resolve_keys",
            "Pessimistic Snapshot Auto ab: pessimistic_lock prewrite",
            "Pessimistic Snapshot Async az: pessimistic_lock pessimistic_lock prewrite prewrite \
             resolve_keys resolve_keys",
            "Pessimistic Snapshot Async ab: pessimistic_lock prewrite resolve_keys",
            "Pessimistic Snapshot TwoPhase az: pessimistic_lock pessimistic_lock prewrite \
             prewrite commit resolve_keys resolve_keys",
            "Pessimistic Snapshot TwoPhase ab: pessimistic_lock prewrite commit resolve_keys",
        ]
    );
}
