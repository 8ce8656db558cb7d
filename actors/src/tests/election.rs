//! Application-level leader election: the leader's lease expires while candidates keep locking its key.
use super::clients::{RoutingPd, options, service};
use super::*;
use troupe_client::background::lease_expirer::{ExpirerParts, start};
use troupe_client::testing::Candidate;
use troupe_runtime::env::Env;
use troupe_runtime::registry::ActorId;
use troupe_types::txn::session::{OneShot, TxnOp};

fn put(name: &str) -> TxnOp {
    TxnOp::Put { key: key(name), value: "1".into(), ttl_ms: None }
}

/// Returns how long the leader key outlives its lease while `count` candidates poll it.
async fn time_to_delete(env: Env, count: u64, candidate: Candidate) -> Duration {
    const TTL_MS: u64 = 3_000;
    let world = World::start(env).await;
    let (pd, service) = (Arc::new(RoutingPd::new(&world)), service(&world, Duration::ZERO));
    let parts = ExpirerParts { env: world.env.clone(), pd, service: service.clone() };
    let _expirer = start(parts, ActorId(0));
    let (o, granted) = (&options(&service), world.env.clock.unix());
    let lease = service.grant_lease(TTL_MS, o).await.unwrap().id;
    let end = service.env().now().after(Duration::from_millis(TTL_MS));
    let then = vec![TxnOp::Leased { lease, op: Box::new(put("leader")) }];
    service.txn_once(OneShot { then, ..OneShot::default() }, o).await.unwrap();
    for number in 0..count {
        let service = service.clone();
        actix_rt::spawn(async move {
            loop {
                candidate.look(&service, number, &options(&service)).await;
            }
        });
    }
    while service.txn_get(key("leader"), None, &options(&service)).await.unwrap().0.is_some() {
        tokio::time::sleep(Duration::from_millis(10)).await;
        assert!(service.env().now().since(end) < Duration::from_secs(60), "key not deleted");
    }
    let lived = world.env.clock.unix().get() - granted.get();
    assert!(lived >= TTL_MS, "the key was deleted only {lived} ms after its lease was granted");
    service.env().now().since(end)
}

/// Regression test: the deletion found the key locked and kept backing off. When it did wait, it queued
/// after all earlier waiters, and lost its turn if a holder committed.
#[test]
fn a_dead_leaders_key_is_deleted_however_many_candidates_lock_it() {
    for (count, lock_wait_ms, takes_notes) in
        [(8, 1_000, false), (30, 30_000, false), (30, 30_000, true)]
    {
        run(|env| async move {
            let holds = Duration::from_millis(30);
            let candidate = Candidate { lock_wait_ms, takes_notes, holds };
            let took = time_to_delete(env, count, candidate).await;
            assert!(took < Duration::from_secs(2), "{count} times {candidate:?}: {took:?}");
        });
    }
}

/// Regression test: the deletion waited two seconds, then left the queue for ever longer backoffs.
#[test]
fn a_dead_leaders_key_is_deleted_despite_long_held_locks() {
    run(|env| async move {
        let holds = Duration::from_secs(12);
        let candidate = Candidate { lock_wait_ms: 30_000, takes_notes: false, holds };
        let took = time_to_delete(env, 4, candidate).await;
        assert!(took < holds + Duration::from_secs(2), "{took:?}");
    });
}
