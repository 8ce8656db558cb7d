//! Tests of shares competing for one memory limit.
use super::{MAX_WAITER_BYTES, MemoryLimit, SMALL};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use troupe_runtime::env::CellOptions;
use troupe_runtime::real_env::real_env;

const MAX: u64 = 10 * SMALL;

#[test]
fn a_small_share_always_fits() {
    let limit = MemoryLimit::new(MAX, "limits.some");
    let (large, small) = (limit.share(), limit.request());
    large.resize(MAX).unwrap();
    small.resize(SMALL).unwrap();
    let refused = small.resize(SMALL + 1).unwrap_err();
    assert!(refused.contains("655360 bytes (limits.some)"), "{refused}");
    assert_eq!((small.bytes(), limit.bytes()), (SMALL, MAX + SMALL));
    large.resize(MAX - 1).expect("shrinking always succeeds");
    drop(large);
    small.resize(MAX).unwrap();
    assert_eq!((limit.requests(), limit.bytes()), (1, MAX));
    let own = limit.own_share();
    own.resize(2 * SMALL).expect("internal work is exempt");
    drop((small, own));
    assert_eq!((limit.requests(), limit.bytes()), (0, 0));
}

#[test]
fn memory_is_reclaimed_when_a_share_does_not_fit() {
    let limit = MemoryLimit::new(MAX, "limits.some");
    let slow = Mutex::new(Vec::from([limit.share(), limit.share()]));
    slow.lock().unwrap().iter().for_each(|share| share.resize(MAX / 2).unwrap());
    limit.when_full(move || slow.lock().unwrap().pop().is_some());
    let other = limit.share();
    other.resize(MAX / 2).unwrap();
    assert_eq!(limit.bytes(), MAX, "evicting one share is enough");
    other.hold(2 * MAX);
    assert_eq!(limit.bytes(), 2 * MAX, "hold ignores the limit and evicts the second share");
}

/// Regression test: a slightly larger share than usual was rejected immediately, and any waiter
/// caused all slow clients to be disconnected.
#[actix::test]
async fn only_small_shares_wait_for_memory() {
    let env = real_env(CellOptions::default(), 100);
    let limit = MemoryLimit::new(4 * MAX_WAITER_BYTES, "limits.some");
    let cut_off = Arc::new(AtomicU64::new(0));
    let count = cut_off.clone();
    limit.when_full(move || count.fetch_add(1, Ordering::Relaxed) > 1_000);
    let (first, second, third) = (limit.share(), limit.share(), limit.share());
    first.resize(2 * MAX_WAITER_BYTES).unwrap();
    second.resize(MAX_WAITER_BYTES + 1).unwrap();
    third.resize(MAX_WAITER_BYTES / 2).unwrap();
    let soon = || env.now().after(Duration::from_millis(20));
    assert!(third.wait_for(2 * MAX_WAITER_BYTES, &env, soon()).await.is_err());
    assert_eq!(cut_off.load(Ordering::Relaxed), 0, "a short wait disconnects no client");
    let late = env.now().after(Duration::from_secs(60));
    assert!(second.wait_for(3 * MAX_WAITER_BYTES, &env, late).await.is_err(), "too large to wait");
    let (waited, ()) = tokio::join!(third.wait_for(2 * MAX_WAITER_BYTES, &env, late), async {
        assert!(!second.try_grow(MAX_WAITER_BYTES + 2), "another share is waiting");
        drop(first);
    });
    waited.unwrap();
    assert!(second.try_grow(MAX_WAITER_BYTES + 2));
}

/// Regression test: the first waiter blocked all later ones, however little they needed.
#[actix::test]
async fn small_shares_overtake_a_large_waiter_for_a_limited_time() {
    let env = real_env(CellOptions::default(), 100);
    let limit = MemoryLimit::new(4 * MAX_WAITER_BYTES, "limits.some");
    let [held, large, small] = std::array::from_fn(|_| limit.share());
    held.resize(3 * MAX_WAITER_BYTES).unwrap();
    let after = |ms| env.now().after(Duration::from_millis(ms));
    let (waited, ()) =
        tokio::join!(large.wait_for(2 * MAX_WAITER_BYTES, &env, after(60_000)), async {
            small.wait_for(MAX_WAITER_BYTES / 2, &env, after(500)).await.expect("it fits");
            small.hold(0);
            tokio::time::sleep(Duration::from_millis(1200)).await;
            let late = small.wait_for(MAX_WAITER_BYTES / 2, &env, after(50)).await;
            assert!(late.is_err(), "the large share now has priority");
            // Regression: the hub of the watches queued too, which stalled all of them.
            limit
                .own_share()
                .wait_for(MAX_WAITER_BYTES, &env, after(50))
                .await
                .expect("it never waits");
            drop(held);
        });
    waited.unwrap();
}

#[actix::test]
async fn memory_waiters_do_not_deadlock() {
    let env = real_env(CellOptions::default(), 100);
    let limit = MemoryLimit::new(4 * MAX_WAITER_BYTES, "limits.some");
    let waits = (0..4).map(|_| {
        let (share, env) = (limit.share(), env.clone());
        share.resize(MAX_WAITER_BYTES).unwrap();
        async move {
            let late = env.now().after(Duration::from_secs(60));
            share.wait_for(2 * MAX_WAITER_BYTES, &env, late).await
        }
    });
    let ended = futures::future::join_all(waits).await;
    assert_eq!(ended.iter().filter(|end| end.is_err()).count(), 1, "{ended:?}");
}

/// Regression: such requests waited out their deadline, and so could take every connection.
#[actix::test]
async fn a_user_who_holds_too_much_does_not_wait() {
    let (limit, env) = (MemoryLimit::new(MAX, "limits.some"), real_env(CellOptions::default(), 16));
    let first = limit.request();
    first.count_towards(Arc::default());
    first.resize(MAX / 2).unwrap();
    let (second, deadline) = (first.sibling(), env.now().after(Duration::from_secs(60)));
    let refused = futures::FutureExt::now_or_never(second.wait_for(2 * SMALL, &env, deadline));
    assert!(refused.unwrap().unwrap_err().starts_with("this user's requests hold a quarter"));
    limit.request().resize(MAX / 2).expect("others may use the rest");
}

#[test]
fn revoking_a_share_releases_its_dependent() {
    let limit = MemoryLimit::new(1 << 20, "the limit");
    let request = limit.request();
    let dependent = request.dependent();
    dependent.hold(1000);
    request.revoke();
    assert_eq!(limit.bytes(), 0);
}

#[actix::test]
async fn one_unpaged_response_at_a_time_exceeds_the_limit() {
    const LIMIT: u64 = 8 * MAX_WAITER_BYTES;
    let (limit, env) =
        (MemoryLimit::new(LIMIT, "limits.some"), real_env(CellOptions::default(), 16));
    let [first, second, other] = std::array::from_fn(|_| limit.share());
    let late = env.now().after(Duration::from_secs(60));
    for share in [&first, &second] {
        assert_eq!(share.allow_unpaged(), Some(4 * LIMIT));
        share.wait_for(LIMIT / 4, &env, late).await.unwrap();
        assert!(!share.has_turn());
    }
    first.wait_for(2 * LIMIT, &env, late).await.unwrap();
    let mut waiting = std::pin::pin!(second.wait_for(2 * LIMIT, &env, late));
    assert!(futures::FutureExt::now_or_never(&mut waiting).is_none());
    other.resize(LIMIT / 2).expect("half is left for other requests");

    other.hold(2 * LIMIT);
    drop(first);
    assert!(futures::FutureExt::now_or_never(&mut waiting).is_none(), "a response is still unsent");
    drop(other);
    waiting.await.unwrap();
    assert!(second.has_turn());
}

#[test]
fn a_node_that_is_short_of_memory_admits_one_large_share_at_a_time() {
    let limit = MemoryLimit::new(MAX, "limits.some");
    let (first, second) = (limit.share(), limit.share());
    limit.allow(0);
    first.resize(MAX / 2).expect("it is alone");
    second.resize(SMALL).expect("it is small");
    let refused = second.resize(2 * SMALL).unwrap_err();
    assert!(refused.contains("node.memory"), "{refused}");
    second.hold(2 * SMALL);
    assert_eq!(limit.bytes(), MAX / 2 + 2 * SMALL);
    limit.allow(u64::MAX);
    second.resize(MAX / 2).unwrap();
    assert!(second.resize(MAX / 2 + 1).unwrap_err().contains("limits.some"));
}
