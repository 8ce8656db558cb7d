//! Requests avoid the Stores that this node knows to be sick or silent.
use super::*;

/// Returns a Region whose cached leader is on Store 2, and whose real one is on `leader`.
fn with_ailing(stores: &[u64], leader: u64) -> (Fake, KvService) {
    let world = Fake::new(vec![(region(2, "", "", 1), Some(peer(leader)))]);
    world.0.lock().unwrap().ailing = stores.iter().copied().map(StoreId).collect();
    let service = world.service();
    service.client.cache.write().insert(region(2, "", "", 1), Some(peer(2)));
    (world, service)
}

async fn stores_asked(stores: &[u64], leader: u64) -> Vec<u64> {
    let (world, service) = with_ailing(stores, leader);
    service.raw_get(key("a"), &options(&service, 60_000)).await.unwrap();
    world.log().into_iter().map(|(store, _)| store).collect()
}

/// A request went to a paused node that had long been replaced, and waited until its deadline.
#[actix::test]
async fn an_ailing_store_is_asked_only_if_another_replica_names_it() {
    assert_eq!(stores_asked(&[2], 3).await, [1, 3]);
    assert_eq!(stores_asked(&[2], 2).await, [1, 2]);
    assert_eq!(stores_asked(&[1, 2, 3], 2).await, [2], "nobody is better");
}

#[actix::test]
async fn a_follower_read_prefers_a_healthy_replica() {
    let (_, service) = with_ailing(&[1], 2);
    let o = CallOptions { consistency: Consistency::Follower, ..options(&service, 60_000) };
    assert_eq!(service.raw_get(key("a"), &o).await.unwrap().1.store, StoreId(3));
}
