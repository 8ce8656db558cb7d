//! Transactions that the leaders evaluate. A cluster at version 0 reads first, and is the reference.
use super::layout::Churn;
use super::world::{begin, get, run_until_idle, values};
use super::*;
use crate::ServiceError;
use troupe_runtime::env::{Env, Rng, Rngs};
use troupe_runtime::real_env::SeededRngs;
use troupe_runtime::testing::run;
use troupe_types::txn::session::{OneShotOutcome, TxnOpResult};
use troupe_types::txn::{PessimisticLock, TxnCommand, TxnRow};
use troupe_types::version::ClusterVersion;

/// Two keys in each of two Regions.
const KEYS: [&str; 4] = ["a", "d", "p", "z"];
const TTL_MS: u64 = 1_000_000;

fn upgraded(world: &World, env: &Env) -> KvService {
    let service = world.service_in(env.clone());
    service.client.directory.raise_cluster_version(ClusterVersion::LATEST);
    service
}

fn add(name: &str, by: i64) -> TxnOp {
    TxnOp::Add { key: k(name), by }
}

/// Moves 1 from `a` to `z`, if `a` holds at least `least`.
fn transfer(least: i64) -> OneShot {
    let condition = Condition::Int(Comparison::Ge, least);
    let conditions = vec![TxnCompare { key: k("a"), condition }];
    OneShot { conditions, then: vec![add("a", -1), add("z", 1)], ..OneShot::default() }
}

async fn send(service: &KvService, request: OneShot) -> Result<OneShotOutcome, ServiceError> {
    let outcome = service.txn_once(request, &options(service, 5000)).await;
    // The clock is paused, so this lets the cleanup finish and takes no time.
    tokio::time::sleep(Duration::from_secs(1)).await;
    outcome
}

/// Returns a world in which `a` holds 5, with an empty log.
async fn funded(env: &Env) -> (World, KvService) {
    let world = World::new();
    let service = upgraded(&world, env);
    send(&service, OneShot { then: vec![store("a", "5")], ..OneShot::default() }).await.unwrap();
    world.engine.lock().unwrap().log.clear();
    (world, service)
}

fn count(world: &World, kind: &str) -> usize {
    world.engine.lock().unwrap().log.iter().filter(|it| **it == kind).count()
}

/// Describes a row without its timestamps, which differ between worlds.
fn describe(row: Option<&TxnRow>) -> String {
    let row = row.map(|it| (&it.key, &it.value, it.commit_ts.get() > 0, it.expires_at.is_some()));
    format!("{row:?}")
}

fn answer(outcome: &Result<OneShotOutcome, ServiceError>) -> String {
    let result = |result: &TxnOpResult| match result {
        TxnOpResult::Value(row) => describe(row.as_ref()),
        other => format!("{other:?}"),
    };
    match outcome {
        Ok(done) => {
            let results: Vec<String> = done.results.iter().map(result).collect();
            let has_written = done.committed_by != CommittedBy::Nothing;
            format!("{} {has_written} {} {results:?}", done.succeeded, done.attempts)
        }
        Err(error) => format!("{:?} {:?}", error.code, error.txn),
    }
}

async fn state(service: &KvService) -> Vec<String> {
    let read = service.txn_batch_get(KEYS.map(k).into(), None, &options(service, 5000)).await;
    read.unwrap().0.iter().map(|row| describe(row.as_ref())).collect()
}

struct Draw(Box<dyn Rng>);

impl Draw {
    fn one_of<T: Clone>(&mut self, choices: &[T]) -> T {
        choices[self.0.between(0, choices.len() as u64) as usize].clone()
    }

    fn step(&mut self, keys: &[&str]) -> TxnOp {
        let name = self.one_of(keys);
        let value = self.one_of(&["1", "1", "007", "-2", "text", ""]).into();
        let put = TxnOp::Put { key: k(name), value, ttl_ms: self.one_of(&[None, Some(TTL_MS)]) };
        let sum = add(name, self.one_of(&[1, 1, -2, 0, i64::MAX]));
        self.one_of(&[sum.clone(), sum.clone(), sum, put, TxnOp::Delete { key: k(name) }])
    }

    fn condition(&mut self, keys: &[&str]) -> TxnCompare {
        let comparison = self.one_of(&[Comparison::Eq, Comparison::Ne, Comparison::Ge]);
        let condition = self.one_of(&[
            Condition::Exists(true),
            Condition::Exists(false),
            Condition::Int(comparison, 1),
            Condition::Value(comparison, "1".into()),
            Condition::Version(comparison, Timestamp::ZERO),
        ]);
        TxnCompare { key: k(self.one_of(keys)), condition }
    }

    fn request(&mut self) -> OneShot {
        let keys = &KEYS[..self.one_of(&[1, 2, 4, 4])];
        let mut request = OneShot {
            conditions: (0..self.one_of(&[0, 1, 1, 2])).map(|_| self.condition(keys)).collect(),
            then: (0..self.one_of(&[1, 2, 3])).map(|_| self.step(keys)).collect(),
            otherwise: self.one_of(&[vec![], vec![], vec![get("p", false)], vec![add("d", 1)]]),
            ..OneShot::default()
        };
        request.settings.commit =
            self.one_of(&[CommitProtocol::Auto, CommitProtocol::Async, CommitProtocol::TwoPhase]);
        request
    }
}

#[test]
fn formulas_answer_like_reads_despite_lost_replies_and_splits() {
    run(|env| async move {
        let mut spared = 0;
        for seed in 0..20 {
            let mut draw = Draw(SeededRngs::new(seed).rng("formulas"));
            let (old_world, world) = (World::new(), World::new());
            let (old, new) = (old_world.service_in(env.clone()), upgraded(&world, &env));
            for step in 0..50 {
                let request = draw.request();
                let ms = draw.one_of(&[0, 0, 0, 0, 0, 2 * TTL_MS]);
                old_world.pass(ms);
                world.pass(ms);
                {
                    let mut engine = world.engine.lock().unwrap();
                    engine.log.clear();
                    engine.lose = vec!["prewrite"; draw.one_of(&[0, 0, 1, 2])];
                    let cuts = draw.one_of(&[None, None, Some("c"), Some("m")]).map(k);
                    let after = draw.one_of(&[0, 1, 2]);
                    engine.churn = Churn { after, gap: 1, cuts: cuts.into_iter().collect() };
                }
                let case = format!("seed {seed}, step {step}: {request:?}");
                old_world.engine.lock().unwrap().log.clear();
                let expected = send(&old, request.clone()).await;
                assert_eq!(answer(&send(&new, request).await), answer(&expected), "{case}");
                spared += usize::from(count(&world, "read") == 0 && count(&old_world, "read") > 0);
                assert_eq!(world.engine.lock().unwrap().locks(), [], "{case}");
                assert_eq!(state(&new).await, state(&old).await, "{case}");
            }
        }
        assert!(spared > 100, "only {spared} requests were spared their reads");
    });
}

#[test]
fn a_transfer_reads_nothing_once_every_node_is_upgraded() {
    run(|env| async move {
        let (world, service) = funded(&env).await;
        assert!(send(&service, transfer(1)).await.unwrap().succeeded);
        assert_eq!((count(&world, "prewrite"), count(&world, "read")), (2, 0));
        assert!(!send(&service, transfer(9)).await.unwrap().succeeded);
        assert_eq!(count(&world, "read"), 0);

        world.engine.lock().unwrap().instead = Some(Box::new(|_, command| {
            assert!(!matches!(command, TxnCommand::Prewrite(it) if it.has_formulas()));
            None
        }));
        assert!(send(&world.service_in(env), transfer(1)).await.unwrap().succeeded);
        assert_eq!(count(&world, "read"), 2);
    });
}

#[test]
fn sums_are_returned_even_if_no_prewrite_is_ever_answered() {
    run(|env| async move {
        let (world, service) = funded(&env).await;
        let mut has_executed = false;
        world.engine.lock().unwrap().instead = Some(Box::new(move |engine, command| {
            let TxnCommand::Prewrite(_) = command else { return None };
            if std::mem::replace(&mut has_executed, true) {
                return Some(Err(RegionError::Malformed { what: "planted".to_owned() }));
            }
            engine.execute(command).unwrap();
            Some(Err(unknown()))
        }));
        let request = OneShot { then: vec![add("a", 2)], ..OneShot::default() };
        let done = send(&service, request).await.unwrap();
        assert!(matches!(&done.results[..], [TxnOpResult::Value(Some(row))] if row.value == "7"));
        assert_eq!(values(&service, &["a"]).await, [Some("7".to_owned())]);
    });
}

#[test]
fn a_false_condition_is_reported_although_another_key_is_locked() {
    run(|env| async move {
        for lock_wait_ms in [None, Some(0)] {
            let (world, service) = funded(&env).await;
            world.prewrite_only(&["d"]);
            let mut request = transfer(9);
            request.conditions[0].key = k("z");
            request.then.push(store("d", "1"));
            request.settings.lock_wait_ms = lock_wait_ms;
            assert!(!send(&service, request.clone()).await.unwrap().succeeded);
            request.conditions.clear();
            assert_eq!(send(&service, request).await.unwrap_err().code, Code::LockWaitTimeout);
            assert_eq!(values(&service, &["a", "z"]).await, [Some("5".to_owned()), None]);
        }
    });
}

#[test]
fn the_locks_of_a_dead_coordinator_never_commit_a_false_condition() {
    run(|env| async move {
        for (commands, takes_effect) in (0..3).flat_map(|n| [(n, false), (n, true)]) {
            let (world, service) = funded(&env).await;
            let dying = world.of_node(1);
            dying.dies_after(commands, takes_effect);
            // The primary, `a`, is locked. The condition fails in the other Region.
            let mut request = transfer(1);
            request.conditions[0].key = k("z");
            let _running = begin(&upgraded(&dying, &env), request, 600_000);
            run_until_idle().await;
            world.deliver_late();
            world.pass(120_000);
            assert_eq!(values(&service, &["a", "z"]).await, [Some("5".to_owned()), None]);
        }
    });
}

/// A late duplicate of the blocked prewrite could still commit.
#[test]
fn a_sum_does_not_run_again_unless_its_first_try_is_surely_rolled_back() {
    run(|env| async move {
        let (world, service) = funded(&env).await;
        world.prewrite_only(&["a"]);
        world.engine.lock().unwrap().instead = Some(Box::new(|_, command| {
            let TxnCommand::CheckTxnStatus(check) = command else { return None };
            (check.current_ts == Timestamp::MAX).then(|| Err(unknown()))
        }));
        let request = OneShot { then: vec![add("a", 2)], ..OneShot::default() };
        assert_eq!(send(&service, request).await.unwrap_err().code, Code::TxnOutcomeUnknown);
    });
}

/// Starting over would write a rollback record for each waiter.
#[test]
fn a_sum_waits_for_a_pessimistic_lock_without_starting_over() {
    run(|env| async move {
        let (world, service) = funded(&env).await;
        world.prewrite_only(&["d"]);
        let start_ts = world.engine.lock().unwrap().locks()[0].start_ts;
        let lock = TxnCommand::PessimisticLock(PessimisticLock {
            keys: vec![(k("a"), false)],
            primary: k("d"),
            start_ts,
            for_update_ts: start_ts,
            lock_ttl_ms: 20_000,
            wait_ms: None,
            return_values: false,
            check_existence: false,
            lock_only_if_exists: false,
            allow_conflict: false,
            unchanged_since: None,
            min_commit_ts: Timestamp::ZERO,
        });
        world.engine.lock().unwrap().execute(&lock).unwrap();
        let request = OneShot { then: vec![add("a", 2)], ..OneShot::default() };
        assert_eq!(send(&service, request).await.unwrap_err().code, Code::LockWaitTimeout);
        assert_eq!(count(&world, "read"), 0);
    });
}
