//! Updating a TTL without resending the value.
use super::session_client::{SessionClient, meanwhile};
use super::world::{all_settings, begin, values};
use super::*;
use troupe_types::txn::session::TxnOpResult;

fn expiring(ttl_ms: u64) -> TxnOp {
    TxnOp::Put { key: k("s"), value: "v".into(), ttl_ms: Some(ttl_ms) }
}

fn touch(ttl_ms: Option<u64>) -> TxnOp {
    TxnOp::Touch { key: k("s"), ttl_ms }
}

async fn touch_once(world: &World, ttl_ms: Option<u64>) -> (bool, CommittedBy) {
    let service = world.service();
    let request = OneShot { then: vec![touch(ttl_ms)], ..OneShot::default() };
    let done = service.txn_once(request, &options(&service, 5000)).await.unwrap();
    (done.results != [TxnOpResult::Value(None)], done.committed_by)
}

#[actix::test]
async fn a_touch_keeps_the_value_and_sets_its_expiry() {
    let (value, nothing) = (Some("v".to_owned()), (false, CommittedBy::Nothing));
    let world = World::new();
    let service = world.service();
    assert_eq!(touch_once(&world, Some(10_000)).await, nothing);
    meanwhile(&world, vec![expiring(10_000)]).await;
    world.pass(9_000);
    // A touch costs no more than any other write.
    assert_eq!(touch_once(&world, Some(10_000)).await, (true, CommittedBy::OnePhase));
    world.pass(9_000);
    assert_eq!(values(&service, &["s"]).await, std::slice::from_ref(&value));
    world.pass(2_000);
    assert_eq!(values(&service, &["s"]).await, [None]);
    assert_eq!(touch_once(&world, Some(10_000)).await, nothing, "the value has expired");
    meanwhile(&world, vec![expiring(10_000)]).await;
    assert_eq!(touch_once(&world, None).await, (true, CommittedBy::OnePhase));
    world.pass(1 << 40);
    assert_eq!(values(&service, &["s"]).await, [value]);
}

/// A value that readers may already have seen as expired must not be resurrected.
#[actix::test]
async fn a_value_that_expires_before_the_commit_stays_expired() {
    for (name, settings) in all_settings() {
        let world = World::new();
        meanwhile(&world, vec![expiring(10_000)]).await;
        let mut talk = SessionClient::begin(&world, settings).await;
        talk.ops(vec![touch(Some(60_000))]).await.unwrap();
        world.pass(20_000);
        assert_eq!(values(&world.service(), &["s"]).await, [None], "{name}");
        assert_eq!(talk.commit().await.unwrap_err().code, Code::WriteConflict, "{name}");
        assert_eq!(values(&world.service(), &["s"]).await, [None], "{name}");
    }
}

/// Regression: a node with a wrong local clock treated fresh values as expired.
#[actix::test]
async fn every_node_expires_values_by_the_oracle_clock() {
    // The oracle's clock is set to 1970.
    let world = World::new();
    let put = TxnOp::Put { key: k("a"), value: "v".into(), ttl_ms: Some(30_000) };
    meanwhile(&world, vec![put]).await;
    for (pass_ms, is_there) in [(0, true), (20_000, true), (11_000, false)] {
        world.pass(pass_ms);
        let reader = world.service();
        let (row, _) = reader.txn_get(k("a"), None, &options(&reader, 5000)).await.unwrap();
        assert_eq!(row.is_some(), is_there);
    }
}

/// The oracle is queried only for a value that has expired or is about to.
#[actix::test]
async fn a_value_with_a_time_to_live_is_read_without_the_oracle() {
    let world = World::new();
    let put = TxnOp::Put { key: k("a"), value: "v".into(), ttl_ms: Some(3_600_000) };
    let service = world.service();
    let o = options(&service, 5000);
    let stored = OneShot { then: vec![put], ..OneShot::default() };
    service.txn_once(stored, &o).await.unwrap();
    world.engine.lock().unwrap().pd_is_down = true;
    assert!(service.txn_get(k("a"), None, &o).await.unwrap().0.is_some());
}

/// Regression: a single-key read reported the value as expired, and a delayed touch then committed
/// at a timestamp before the expiry.
#[actix::test]
async fn a_value_that_a_single_key_read_found_expired_stays_expired() {
    let world = World::new();
    meanwhile(&world, vec![expiring(10_000)]).await;
    let gate = world.of_node(1).hold("prewrite");
    let request = OneShot { then: vec![touch(None)], ..OneShot::default() };
    let touched = begin(&world.of_node(1).service(), request, 5000);
    gate.reached.notified().await;
    world.pass(11_000);
    let reader = world.service();
    assert_eq!(reader.txn_get(k("s"), None, &options(&reader, 5000)).await.unwrap().0, None);
    gate.open.notify_one();
    assert_eq!(touched.await.unwrap().unwrap().results, [TxnOpResult::Value(None)]);
    assert_eq!(values(&reader, &["s"]).await, [None]);
}

/// Regression: the old version's expiry was compared with the time at which the reply arrived.
#[test]
fn a_slow_read_finds_a_value_that_was_renewed_in_time() {
    troupe_runtime::testing::run(|env| async move {
        let world = World::new();
        meanwhile(&world, vec![expiring(10_000)]).await;
        world.engine.lock().unwrap().takes = |_, _| 100;
        let reader = world.service_in(env.clone());
        let o = options(&reader, 5000);
        let (read, ()) = tokio::join!(reader.txn_get(k("s"), None, &o), async {
            env.spawner.sleep(Duration::from_millis(50)).await;
            world.engine.lock().unwrap().put_alone(&[k("s")], true);
            world.pass(11_000);
        });
        assert!(read.unwrap().0.is_some());
    });
}

/// Regression: the node's estimate of the oracle's clock missed a jump, so the value stayed visible.
#[actix::test]
async fn a_linearizable_read_sees_expiry_after_the_oracle_clock_jumps() {
    let world = World::new();
    meanwhile(&world, vec![expiring(3_600_000)]).await;
    let reader = world.service();
    let o = CallOptions { consistency: Consistency::Linearizable, ..options(&reader, 5000) };
    assert!(reader.txn_get(k("s"), None, &o).await.unwrap().0.is_some());
    world.pass(3_700_000);
    assert_eq!(reader.txn_get(k("s"), None, &o).await.unwrap().0, None);
}

/// Regression: without the oracle, the node's own clock decided, and an expired value came back.
#[actix::test]
async fn a_read_fails_if_only_the_unreachable_oracle_can_tell_whether_a_value_has_expired() {
    let world = World::new();
    // Put the oracle's clock far ahead of the nodes' clocks.
    world.pass(1 << 42);
    meanwhile(&world, vec![expiring(10_000), store("a", "")]).await;
    let reader = world.service();
    reader.txn_get(k("a"), None, &options(&reader, 5000)).await.unwrap();
    world.pass(11_000);
    world.engine.lock().unwrap().pd_is_down = true;
    let error = reader.txn_get(k("s"), None, &options(&reader, 5000)).await.unwrap_err();
    assert_eq!(error.code, Code::PdUnavailable);
}
