//! Taking rows from a range, as workers take jobs from a queue.
use super::session_client::{SessionClient, meanwhile, text};
use super::world::{all_settings, begin, get, run_until_idle, values};
use super::*;
use std::collections::BTreeSet;
use troupe_types::txn::session::{OneShotOutcome, TakeStop, TxnMode, TxnOpResult, TxnSettings};

fn take(limit: u32) -> TxnOp {
    TxnOp::Take { range: KeyRange::new(k("job/"), k("zob0")), limit }
}

fn taking(limit: u32) -> OneShot {
    OneShot { then: vec![take(limit)], ..OneShot::default() }
}

/// Returns job names on both sides of a Region boundary. Each name is also the job's value.
fn jobs(count: usize) -> Vec<String> {
    (0..count).map(|i| format!("{}ob/{i:03}", if i < count / 2 { 'j' } else { 'z' })).collect()
}

async fn store_jobs(world: &World, count: usize) -> Vec<String> {
    let jobs = jobs(count);
    meanwhile(world, jobs.iter().map(|job| store(job, job)).collect()).await;
    jobs
}

fn taken(result: &TxnOpResult) -> (Vec<String>, TakeStop) {
    let TxnOpResult::Taken { stopped_by, .. } = result else { panic!("{result:?}") };
    (text(result), *stopped_by)
}

fn none(stopped_by: TakeStop) -> (Vec<String>, TakeStop) {
    (Vec::new(), stopped_by)
}

async fn once_from(world: &World, limit: u32) -> OneShotOutcome {
    let service = world.service();
    service.txn_once(taking(limit), &options(&service, 5000)).await.unwrap()
}

/// Issue 11, 3.4: 300 jobs cost 139 lost races.
#[actix::test]
async fn workers_take_different_rows_and_lose_no_race() {
    for (name, settings) in all_settings() {
        let world = World::new();
        let mut left: BTreeSet<String> = store_jobs(&world, 64).await.into_iter().collect();
        let workers: Vec<KvService> = (0..8).map(|node| world.of_node(node).service()).collect();
        while !left.is_empty() {
            let work = OneShot { settings, ..taking(1) };
            let running: Vec<_> = workers.iter().map(|w| begin(w, work.clone(), 5000)).collect();
            for worker in running {
                let done = worker.await.unwrap().unwrap();
                assert_eq!(done.attempts, 1, "{name}");
                let (rows, stopped_by) = taken(&done.results[0]);
                assert_eq!((rows.len(), stopped_by), (1, TakeStop::Limit), "{name}");
                assert!(left.remove(&rows[0]), "{name}: {rows:?} was taken twice");
            }
        }
        run_until_idle().await;
        let end = once_from(&world, 1).await;
        assert_eq!(taken(&end.results[0]), none(TakeStop::End), "{name}");
        assert_eq!(world.engine.lock().unwrap().locks(), [], "{name}");
    }
}

#[actix::test]
async fn rows_are_taken_in_key_order_across_regions() {
    let world = World::new();
    let jobs = store_jobs(&world, 10).await;
    let first = once_from(&world, 7).await;
    assert_eq!(taken(&first.results[0]), (jobs[..7].to_vec(), TakeStop::Limit));
    run_until_idle().await;
    let rest = once_from(&world, 7).await;
    assert_eq!(taken(&rest.results[0]), (jobs[7..].to_vec(), TakeStop::End));
}

#[actix::test]
async fn a_taken_row_is_restored_on_rollback_and_deleted_on_commit() {
    for (name, settings) in all_settings() {
        let world = World::new();
        let jobs = store_jobs(&world, 2).await;
        let mut first = SessionClient::begin(&world, settings).await;
        let mut second = SessionClient::begin(&world, settings).await;
        assert_eq!(text(&first.ops(vec![take(1)]).await.unwrap()[0]), jobs[..1], "{name}");
        assert_eq!(text(&second.ops(vec![take(1)]).await.unwrap()[0]), jobs[1..], "{name}");
        // Nothing is free, but the range is not empty.
        let held = once_from(&world, 1).await;
        assert_eq!(taken(&held.results[0]), none(TakeStop::Locked), "{name}");
        first.roll_back().await;
        second.ops(vec![store("done", "yes")]).await.unwrap();
        second.commit().await.unwrap();
        run_until_idle().await;
        let again = once_from(&world, 5).await;
        assert_eq!(taken(&again.results[0]), (jobs[..1].to_vec(), TakeStop::End), "{name}");
        assert_eq!(values(&world.service(), &["done"]).await, [Some("yes".to_owned())], "{name}");
    }
}

#[actix::test]
async fn a_row_held_by_a_dead_worker_is_reclaimed() {
    let world = World::new();
    let jobs = store_jobs(&world, 1).await;
    let mut dead = SessionClient::begin(&world, TxnSettings::default()).await;
    dead.ops(vec![take(1)]).await.unwrap();
    assert_eq!(taken(&once_from(&world, 1).await.results[0]), none(TakeStop::Locked));
    world.pass(60_000);
    assert_eq!(taken(&once_from(&world, 1).await.results[0]), (jobs, TakeStop::Limit));
    let late = dead.commit().await.unwrap_err();
    assert!(matches!(late.code, Code::TxnRolledBack | Code::WriteConflict), "{late}");
}

/// The locks of an async commit may outlive its acknowledgement. The range must not appear empty.
#[actix::test]
async fn a_row_that_was_acknowledged_is_never_missed() {
    let world = World::new();
    let producer = world.of_node(1);
    let gates = [producer.hold("resolve_keys"), producer.hold("commit")];
    let stored =
        OneShot { then: vec![store("job/1", "1"), store("zob/1", "2")], ..OneShot::default() };
    let service = producer.service();
    service.txn_once(stored, &options(&service, 5000)).await.unwrap();
    assert!(!world.engine.lock().unwrap().locks().is_empty());
    let (mut rows, stopped_by) = taken(&once_from(&world, 2).await.results[0]);
    assert_eq!(stopped_by, TakeStop::Locked);
    gates.iter().for_each(|gate| gate.open.notify_one());
    run_until_idle().await;
    rows.extend(text(&once_from(&world, 2).await.results[0]));
    rows.sort();
    assert_eq!(rows, ["1", "2"]);
}

/// Regression: a lock became a commit record between the row scan and the lock scan, so both missed it.
#[actix::test]
async fn a_row_whose_lock_is_resolved_during_a_take_is_not_missed() {
    let world = World::new();
    meanwhile(&world, vec![store("job/0", "0")]).await;
    let producer = world.of_node(1);
    let gates = [producer.hold("resolve_keys"), producer.hold("resolve_keys")];
    let stored =
        OneShot { then: vec![store("job/1", "1"), store("zob/1", "2")], ..OneShot::default() };
    let service = producer.service();
    service.txn_once(stored, &options(&service, 5000)).await.unwrap();
    let worker = world.of_node(2);
    let gate = worker.hold("lock_first");
    let working = begin(&worker.service(), taking(9), 5000);
    gate.reached.notified().await;
    gates.iter().for_each(|gate| gate.open.notify_one());
    run_until_idle().await;
    assert_eq!(world.engine.lock().unwrap().locks().len(), 0);
    gate.open.notify_one();
    let (mut rows, stopped_by) = taken(&working.await.unwrap().unwrap().results[0]);
    rows.sort();
    assert_eq!(rows, ["0", "1", "2"]);
    assert_eq!(stopped_by, TakeStop::End);
}

/// Many workers may poll an empty queue.
#[actix::test]
async fn an_empty_range_costs_one_read_of_each_region() {
    let world = World::new();
    let end = once_from(&world, 1).await;
    assert_eq!(taken(&end.results[0]), none(TakeStop::End));
    assert_eq!(world.engine.lock().unwrap().log, ["read", "read"]);
}

/// Regression: while other rows were available, the holder of a locked row was never checked.
#[actix::test]
async fn an_abandoned_row_is_reclaimed_while_others_are_available() {
    let world = World::new();
    let jobs = store_jobs(&world, 6).await;
    let mut dead = SessionClient::begin(&world, TxnSettings::default()).await;
    dead.ops(vec![take(1)]).await.unwrap();
    for (pass_ms, expected) in [(0, &jobs[1]), (60_000, &jobs[2]), (0, &jobs[0])] {
        world.pass(pass_ms);
        assert_eq!(text(&once_from(&world, 1).await.results[0]), std::slice::from_ref(expected));
        run_until_idle().await;
    }
}

/// Regression: every take from the same start stopped at the same place, short of a full queue.
#[actix::test]
async fn a_take_that_stops_among_deleted_rows_returns_a_resume_key() {
    let world = World::new();
    let jobs = store_jobs(&world, 2).await;
    world.engine.lock().unwrap().scans_without_rows = 256;
    let first = once_from(&world, 1).await.results.remove(0);
    let TxnOpResult::Taken { rows, stopped_by: TakeStop::Bytes, next: Some(next) } = first else {
        panic!("{first:?}")
    };
    assert!(rows.is_empty() && next > k("job/"));
    let from = TxnOp::Take { range: KeyRange::new(next, k("zob0")), limit: 1 };
    let service = world.service();
    let second = OneShot { then: vec![from], ..OneShot::default() };
    let second = service.txn_once(second, &options(&service, 5000)).await.unwrap();
    assert_eq!(taken(&second.results[0]), (jobs[..1].to_vec(), TakeStop::Limit));
}

#[actix::test]
async fn thousands_of_leading_deleted_and_locked_rows_are_skipped() {
    let world = World::new();
    let names: Vec<String> = (0..7_000).map(|i| format!("job/{i:05}")).collect();
    for part in names.chunks(1000) {
        meanwhile(&world, part.iter().map(|name| store(name, name)).collect()).await;
    }
    for part in names[..5_000].chunks(1000) {
        let delete = |name: &String| TxnOp::Delete { key: k(name) };
        meanwhile(&world, part.iter().map(delete).collect()).await;
    }
    let mut holder = SessionClient::begin(&world, TxnSettings::default()).await;
    for _ in 0..2 {
        holder.ops(vec![take(1000)]).await.unwrap();
    }
    meanwhile(&world, vec![store("job/07000", "free")]).await;
    world.engine.lock().unwrap().log.clear();
    assert_eq!(text(&once_from(&world, 1).await.results[0]), ["free"]);
    let requests = world.engine.lock().unwrap().log.len();
    assert!(requests < 25, "{requests} requests");
}

#[actix::test]
async fn a_lost_reply_leaves_no_lock_and_takes_no_row_twice() {
    for name in ["lock_first", "prewrite"] {
        let world = World::new();
        let jobs = store_jobs(&world, 6).await;
        world.engine.lock().unwrap().lose = vec![name];
        let service = world.service();
        let work = OneShot { idempotency: once("take", 1), ..taking(2) };
        let first = service.txn_once(work.clone(), &options(&service, 5000)).await.unwrap();
        let again = service.txn_once(work, &options(&service, 5000)).await.unwrap();
        assert_eq!(taken(&first.results[0]), (jobs[..2].to_vec(), TakeStop::Limit), "{name}");
        assert!(again.repeated && again.results == first.results, "{name}");
        run_until_idle().await;
        assert_eq!(world.engine.lock().unwrap().locks(), [], "{name}");
        assert_eq!(text(&once_from(&world, 9).await.results[0]), jobs[2..], "{name}");
    }
}

#[actix::test]
async fn a_row_that_is_put_back_is_not_taken_again_by_the_same_transaction() {
    let world = World::new();
    let jobs = store_jobs(&world, 2).await;
    let mut talk = SessionClient::begin(&world, TxnSettings::default()).await;
    let steps = vec![take(1), store(&jobs[0], "second try"), take(5)];
    let results = talk.ops(steps).await.unwrap();
    assert_eq!(taken(&results[2]), (jobs[1..].to_vec(), TakeStop::End));
    talk.commit().await.unwrap();
    assert_eq!(text(&once_from(&world, 5).await.results[0]), ["second try"]);
}

/// A transaction sees rows as of its start. A row changed since then is skipped but not lost.
#[actix::test]
async fn a_row_changed_since_the_snapshot_is_skipped() {
    for mode in [TxnMode::Optimistic, TxnMode::Pessimistic] {
        let world = World::new();
        let jobs = store_jobs(&world, 2).await;
        let mut talk =
            SessionClient::begin(&world, TxnSettings { mode, ..TxnSettings::default() }).await;
        meanwhile(&world, vec![store(&jobs[0], "new")]).await;
        let results = talk.ops(vec![take(5)]).await.unwrap();
        assert_eq!(taken(&results[0]), (jobs[1..].to_vec(), TakeStop::Locked));
        talk.roll_back().await;
        assert_eq!(text(&once_from(&world, 1).await.results[0]), ["new"]);
    }
}

/// An optimistic transaction holds locks on what it takes. Its other writes are still checked.
#[actix::test]
async fn other_writes_of_an_optimistic_transaction_still_conflict() {
    let world = World::new();
    let jobs = store_jobs(&world, 1).await;
    meanwhile(&world, vec![store("a", "1")]).await;
    let mut talk = SessionClient::begin(&world, TxnSettings::default()).await;
    talk.ops(vec![get("a", false), take(1)]).await.unwrap();
    meanwhile(&world, vec![store("a", "2")]).await;
    talk.ops(vec![store("a", "mine")]).await.unwrap();
    assert_eq!(talk.commit().await.unwrap_err().code, Code::WriteConflict);
    run_until_idle().await;
    assert_eq!(text(&once_from(&world, 1).await.results[0]), jobs);
    assert_eq!(values(&world.service(), &["a"]).await, [Some("2".to_owned())]);
}

/// Regression: only pessimistic transactions sent heartbeats while their steps ran.
#[test]
fn taken_rows_stay_locked_during_slow_steps() {
    troupe_runtime::testing::run(|env| async move {
        let world = World::new();
        store_jobs(&world, 2).await;
        let service = world.service_in(env.clone());
        let mut talk = SessionClient::through(service, TxnSettings::default()).await;
        talk.ops(vec![take(1)]).await.unwrap();
        let gate = world.hold("lock_first");
        let later = actix::spawn(async move { talk.ops_within(vec![take(1)], 60_000).await });
        gate.reached.notified().await;
        env.spawner.sleep(Duration::from_secs(15)).await;
        assert!(world.sent().contains(&"heart_beat"), "{:?}", world.sent());
        gate.open.notify_one();
        later.await.unwrap().unwrap();
    });
}

/// Regression: the rows did not fit in the idempotency record, so the request was permanently rejected.
#[actix::test]
async fn an_idempotent_take_is_limited_to_what_its_record_holds() {
    let world = World::new();
    let large = "v".repeat(1_400_000);
    meanwhile(&world, ["job/1", "job/2", "job/3"].map(|job| store(job, &large)).into()).await;
    let service = world.service();
    for (request, rows, why) in [("1", 2, TakeStop::Bytes), ("2", 1, TakeStop::End)] {
        let work = OneShot { idempotency: once(request, 1), ..taking(9) };
        let done = service.txn_once(work, &options(&service, 5000)).await.unwrap();
        let (taken, stopped_by) = taken(&done.results[0]);
        assert_eq!((taken.len(), stopped_by), (rows, why));
        run_until_idle().await;
    }
    assert_eq!(world.engine.lock().unwrap().locks(), []);
}

/// Regression: the first row is always taken, but one over 4 MiB did not fit in the record. The
/// request was permanently rejected, and that row blocked the rest of the queue.
#[actix::test]
async fn an_idempotent_take_handles_maximum_size_rows() {
    let world = World::new();
    let sizes = [("job/1", 5 << 19), ("job/2", 6 << 20)];
    for (job, bytes) in sizes {
        meanwhile(&world, vec![store(job, &"v".repeat(bytes))]).await;
    }
    let service = world.service();
    let then = vec![take(1), take(1)];
    let work = OneShot { then, idempotency: once("large", 1), ..OneShot::default() };
    let first = service.txn_once(work.clone(), &options(&service, 20_000)).await.unwrap();
    let lengths: Vec<_> = first.results.iter().map(|result| text(result)[0].len()).collect();
    assert_eq!(lengths, sizes.map(|(_, bytes)| bytes));
    run_until_idle().await;
    let again = service.txn_once(work, &options(&service, 20_000)).await.unwrap();
    assert!(again.repeated && again.results == first.results);
    assert_eq!(taken(&once_from(&world, 1).await.results[0]), none(TakeStop::End));
}

/// Regression: a failed request released an earlier lock. Another transaction then changed the row,
/// and its update was lost.
#[actix::test]
async fn a_request_that_fails_keeps_the_locks_of_earlier_ones() {
    let world = World::new();
    let jobs = store_jobs(&world, 2).await;
    meanwhile(&world, vec![store("a", "1")]).await;
    let settings = TxnSettings { mode: TxnMode::Pessimistic, ..TxnSettings::default() };
    let mut worker = SessionClient::begin(&world, settings).await;
    worker.ops(vec![get(&jobs[0], true)]).await.unwrap();
    let insert = TxnOp::Insert { key: k("a"), value: "2".into(), ttl_ms: None };
    let refused = worker.ops(vec![take(2), insert]).await.unwrap_err();
    assert_eq!(refused.code, Code::AlreadyExists);
    meanwhile(&world, vec![store(&jobs[1], "free")]).await;
    let other = OneShot { then: vec![store(&jobs[0], "lost")], ..OneShot::default() };
    let other = begin(&world.service(), other, 100).await.unwrap();
    assert_eq!(other.map_err(|error| error.code).unwrap_err(), Code::LockWaitTimeout);
}

/// Regression: every idle worker checked the status of every busy worker.
#[test]
fn idle_workers_cost_little_while_others_do_long_jobs() {
    troupe_runtime::testing::run(|env| async move {
        let world = World::new();
        let jobs = store_jobs(&world, 8).await;
        let mut busy = Vec::new();
        for _ in &jobs {
            let mut worker =
                SessionClient::through(world.service_in(env.clone()), TxnSettings::default()).await;
            worker.ops(vec![take(1)]).await.unwrap();
            busy.push(worker);
        }
        // Outlast the row locks. A worker's next step extends only the lock on its record.
        env.spawner.sleep(Duration::from_secs(25)).await;
        world.pass(25_000);
        for worker in &mut busy {
            worker.ops(Vec::new()).await.unwrap();
        }
        let (idle, node) = (world.of_node(1).service_in(env.clone()), world.of_node(1));
        let polls = async |expected: (Vec<String>, TakeStop)| {
            for _ in 0..10 {
                let done = idle.txn_once(taking(1), &options(&idle, 5000)).await.unwrap();
                assert_eq!(taken(&done.results[0]), expected);
            }
            node.sent().iter().filter(|name| **name == "check_txn_status").count()
        };
        assert_eq!(polls(none(TakeStop::Locked)).await, jobs.len());
        env.spawner.sleep(Duration::from_secs(1)).await;
        assert_eq!(polls(none(TakeStop::Locked)).await, 2 * jobs.len());
    });
}

/// Regression: every search examined only the first 256 locks in the range, so one busy worker's locks
/// hid the jobs of dead workers.
#[test]
fn a_worker_with_many_rows_does_not_hide_abandoned_jobs() {
    for others_are_free in [false, true] {
        troupe_runtime::testing::run(|env| async move {
            let world = World::new();
            let names: Vec<String> = (0..1_600).map(|i| format!("job/{i:04}")).collect();
            meanwhile(&world, names.iter().map(|name| store(name, name)).collect()).await;
            let begin = async || {
                SessionClient::through(world.service_in(env.clone()), TxnSettings::default()).await
            };
            let (mut busy, mut dead) = (begin().await, begin().await);
            busy.ops(vec![take(1_000)]).await.unwrap();
            let lost = text(&dead.ops(vec![take(1)]).await.unwrap()[0]);
            if !others_are_free {
                let delete = |name: &String| TxnOp::Delete { key: k(name) };
                meanwhile(&world, names[1_001..].iter().map(delete).collect()).await;
            }
            env.spawner.sleep(Duration::from_secs(25)).await;
            world.pass(25_000);
            busy.ops(Vec::new()).await.unwrap();
            let (idle, mut polls) = (world.of_node(1).service_in(env.clone()), 0);
            loop {
                polls += 1;
                assert!(polls < 10, "the job was never reclaimed");
                world.engine.lock().unwrap().log.clear();
                let done = idle.txn_once(taking(1), &options(&idle, 5000)).await.unwrap();
                let requests = world.engine.lock().unwrap().log.len();
                assert!(requests < 30, "{requests} requests for one row");
                if text(&done.results[0]) == lost {
                    break;
                }
                env.spawner.sleep(Duration::from_secs(1)).await;
            }
        });
    }
}

/// Regression: takes filled their budget with keys and values, then failed on the per-row overhead.
#[actix::test]
async fn two_full_takes_are_not_too_large() {
    let world = World::new();
    let value = "x".repeat(17_000);
    for part in jobs(1000).chunks(100) {
        meanwhile(&world, part.iter().map(|job| store(job, &value)).collect()).await;
    }
    let service = world.service();
    let twice = OneShot { then: vec![take(1000), take(1000)], ..OneShot::default() };
    let done = service.txn_once(twice, &options(&service, 60_000)).await.unwrap();
    let stops: Vec<TakeStop> = done.results.iter().map(|result| taken(result).1).collect();
    assert_eq!(stops, [TakeStop::Bytes, TakeStop::Bytes]);
}

/// Regression: a take left a row locked because it did not fit, and an insert then overwrote it.
#[actix::test]
async fn an_insert_does_not_overwrite_a_row_that_a_take_left_locked() {
    let large = "v".repeat(2 << 20);
    for (name, settings) in all_settings() {
        let world = World::new();
        meanwhile(&world, vec![store("job/1", &large), store("job/2", &large)]).await;
        let insert = TxnOp::Insert { key: k("job/2"), value: "new".into(), ttl_ms: None };
        let (then, idempotency) = (vec![take(2), insert], once("1", 1));
        let request = OneShot { then, idempotency, settings, ..OneShot::default() };
        let error = begin(&world.service(), request, 20_000).await.unwrap().err();
        assert_eq!(error.map(|error| error.code), Some(Code::AlreadyExists), "{name}");
    }
}

#[actix::test]
async fn a_take_pays_for_a_long_primary_before_it_locks() {
    let world = World::new();
    store_jobs(&world, 400).await;
    meanwhile(&world, vec![store(&format!("job/{}", "!".repeat(8_000)), "")]).await;
    let (service, gate) = (world.service(), world.hold_after(0));
    let o = options(&service, 5000);
    tokio::select! {
        () = gate.reached.notified() => assert!(o.memory.bytes() > 1_500_000, "{:?}", o.memory),
        done = service.txn_once(taking(200), &o) => panic!("{done:?}"),
    }
}
