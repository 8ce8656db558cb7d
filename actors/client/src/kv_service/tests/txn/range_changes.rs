//! Transactions while Regions split and merge.
use super::layout::Churn;
use super::session_client::{SessionClient, meanwhile, scan, text};
use super::world::{all_settings, get, run_until_idle, values};
use super::*;
use troupe_types::txn::TxnCommand;
use troupe_types::txn::session::{TxnMode, TxnSettings};

/// Splits or merges at each of `cuts`, starting after `after` more requests.
fn churn(world: &World, after: usize, cuts: &[&str]) {
    let cuts = cuts.iter().map(|cut| k(cut)).collect();
    world.engine.lock().unwrap().churn = Churn { after, gap: 1, cuts };
}

async fn locks_left(world: &World) -> usize {
    // Cleanup may be backing off.
    for _ in 0..200 {
        run_until_idle().await;
        if world.engine.lock().unwrap().locks().is_empty() {
            break;
        }
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
    world.engine.lock().unwrap().locks().len()
}

fn add(name: &str) -> TxnOp {
    TxnOp::Add { key: k(name), by: 1 }
}

#[actix::test]
async fn a_transaction_commits_at_its_first_attempt_whenever_ranges_change() {
    let schedules: [&[&str]; 2] = [&["c", "e", "c"], &["m", "c", "m"]];
    for (name, settings) in all_settings() {
        for (cuts, after) in schedules.into_iter().flat_map(|it| (0..4).map(move |n| (it, n))) {
            for lose in [vec![], vec!["prewrite"], vec!["pessimistic_lock", "commit"]] {
                let case = format!("{name}, {cuts:?} after {after}, losing {lose:?}");
                let world = World::new();
                let service = world.service();
                churn(&world, after, cuts);
                world.engine.lock().unwrap().lose = lose;
                let then = vec![get("b", false), add("a"), add("d"), add("f")];
                let request = OneShot { then, settings, ..OneShot::default() };
                let o = options(&service, 5000);
                let done = service.txn_once(request, &o).await.expect(&case);
                assert_eq!(done.attempts, 1, "{case}");
                assert_eq!(locks_left(&world).await, 0, "{case}");
                let keys = ["a", "d", "f"].map(k).to_vec();
                for row in service.txn_batch_get(keys, None, &o).await.unwrap().0 {
                    let row = row.expect(&case);
                    assert_eq!(
                        (&row.value[..], row.commit_ts),
                        (&b"1"[..], done.commit_ts),
                        "{case}"
                    );
                }
            }
        }
    }
}

#[actix::test]
async fn an_interactive_transaction_outlives_splits_and_merges() {
    for (name, settings) in all_settings() {
        for after in 0..8 {
            let world = World::new();
            meanwhile(&world, vec![store("b", "b"), store("g", "g"), store("x", "x")]).await;
            churn(&world, after, &["c", "m", "h", "c", "m"]);
            let mut talk = SessionClient::begin(&world, settings).await;
            let read = talk.ops(vec![scan("a", "z", 10, true), add("a"), add("y")]).await;
            assert_eq!(text(&read.expect(&name)[0]), ["x", "g", "b"]);
            talk.ops(vec![add("a"), add("i")]).await.expect(&name);
            talk.commit().await.expect(&name);
            let found = values(&world.service(), &["a", "i", "y"]).await;
            assert_eq!(found, ["2", "1", "1"].map(|it| Some(it.to_owned())), "{name}");
        }
    }
}

/// With this many keys there is no async commit, whose reply would carry the timestamp.
#[actix::test]
async fn an_unanswered_one_phase_commit_is_finished_after_a_split() {
    for (has_arrived, by) in [(true, CommittedBy::OnePhase), (false, CommittedBy::TwoPhase)] {
        let world = World::new();
        let mut is_first = true;
        world.engine.lock().unwrap().instead = Some(Box::new(move |engine, command| {
            std::mem::take(&mut is_first).then(|| {
                if has_arrived {
                    engine.execute(command).unwrap();
                }
                Err(unknown())
            })
        }));
        churn(&world, 1, &["a150"]);
        let then = (0..300).map(|i| store(&format!("a{i:03}"), "1")).collect();
        let service = world.service();
        let o = options(&service, 5000);
        let done = service.txn_once(OneShot { then, ..OneShot::default() }, &o).await.unwrap();
        assert_eq!((done.attempts, done.committed_by), (1, by));
        for name in ["a000", "a299"] {
            let (row, _) = service.txn_get(k(name), None, &o).await.unwrap();
            assert_eq!(row.unwrap().commit_ts, done.commit_ts);
        }
    }
}

#[actix::test]
async fn a_prewrite_that_fails_in_the_child_is_rolled_back_in_the_parent() {
    let world = World::new();
    meanwhile(&world, vec![store("f", "taken")]).await;
    churn(&world, 0, &["c"]);
    let insert = TxnOp::Insert { key: k("f"), value: Bytes::new(), ttl_ms: None };
    let request = OneShot { then: vec![store("a", "1"), insert], ..OneShot::default() };
    let service = world.service();
    let error = service.txn_once(request, &options(&service, 5000)).await.unwrap_err();
    assert_eq!(error.code, Code::AlreadyExists);
    assert_eq!(locks_left(&world).await, 0);
}

/// Whoever meets a lock before its primary exists may take the transaction for dead.
#[actix::test]
async fn the_primary_is_still_locked_first_after_a_split() {
    let world = World::new();
    let order = Arc::new(Mutex::new(Vec::new()));
    let seen = order.clone();
    world.engine.lock().unwrap().instead = Some(Box::new(move |_, command| {
        if let TxnCommand::PessimisticLock(lock) = command {
            seen.lock().unwrap().push(lock.keys[0].0 == lock.primary);
        }
        None
    }));
    churn(&world, 0, &["c"]);
    // The first key is too long to be the primary.
    let long = (0..100).map(|i| store(&format!("a{i}{}", "-".repeat(3000)), "1"));
    let then = long.chain([store("f", "1")]).collect();
    let settings = TxnSettings { mode: TxnMode::Pessimistic, ..TxnSettings::default() };
    let service = world.service();
    let request = OneShot { then, settings, ..OneShot::default() };
    service.txn_once(request, &options(&service, 5000)).await.unwrap();
    assert_eq!(*order.lock().unwrap(), [true, false]);
}

#[actix::test]
async fn a_take_leaves_no_lock_behind_when_its_region_splits_after_a_lost_reply() {
    let world = World::new();
    meanwhile(&world, vec![store("d", "d"), store("e", "e")]).await;
    // The row `a` is held during the first delivery, which therefore locks `d`.
    meanwhile(&world, vec![store("a", "a")]).await;
    let mut is_first = true;
    world.engine.lock().unwrap().instead = Some(Box::new(move |engine, command| {
        let TxnCommand::LockFirst { lock, rows, bytes } = command else { return None };
        std::mem::take(&mut is_first).then(|| {
            let mut lock = lock.clone();
            lock.keys.remove(0);
            engine.execute(&TxnCommand::LockFirst { lock, rows: *rows, bytes: *bytes }).unwrap();
            Err(unknown())
        })
    }));
    churn(&world, 2, &["c"]);
    let take = TxnOp::Take { range: KeyRange::new(k("a"), k("g")), limit: 1 };
    let service = world.service();
    let request = OneShot { then: vec![take], ..OneShot::default() };
    let done = service.txn_once(request, &options(&service, 5000)).await.unwrap();
    assert_eq!(text(&done.results[0]), ["a"]);
    assert_eq!(locks_left(&world).await, 0);
}

#[actix::test]
async fn garbage_collection_finds_every_lock_whenever_ranges_change() {
    for after in 0..10 {
        let world = World::new();
        let service = world.service();
        let o = options(&service, 5000);
        world.prewrite_only(&["a", "e", "x"]);
        world.prewrite_only(&["n", "d"]);
        let safe_point = service.timestamp(&o).await.unwrap();
        churn(&world, after, &["m", "c", "p", "c", "m", "p"]);
        let mut left = Some(KeyRange::txn_space());
        while let Some(range) = left {
            left = service.txn_resolve_below(range, safe_point, &o).await.unwrap().rest;
        }
        assert_eq!(world.engine.lock().unwrap().locks(), [], "after {after}");
    }
}
