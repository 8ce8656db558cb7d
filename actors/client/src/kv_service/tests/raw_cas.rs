//! Small commands on large raw values.
use super::*;

const MIB: usize = 1 << 20;

/// Creates a Region with three large values and a small one.
fn world() -> Fake {
    let world = Fake::one_region();
    for (name, bytes) in [("a", 6 * MIB), ("b", 6 * MIB), ("c", 6 * MIB), ("small", 10)] {
        world.0.lock().unwrap().store.put_raw(key(name), vec![b'x'; bytes]);
    }
    world
}

async fn touch(service: &KvService, ms: u64) -> Vec<Result<bool, Code>> {
    let keys = ["a", "b", "c", "small"].map(key).to_vec();
    let done = service.raw_touch_many(keys, None, &options(service, ms)).await;
    done.into_iter().map(|(_, outcome)| outcome.map_err(|error| error.code)).collect()
}

/// Found in review: one small request made every replica write a thousand 6 MiB values.
#[actix::test]
async fn one_ttl_update_rewrites_a_limited_number_of_bytes() {
    let world = world();
    let outcomes = touch(&world.service(), 5000).await;
    // `read_bytes` is 16 MiB.
    assert_eq!(outcomes, [Ok(true), Ok(true), Err(Code::TooLarge), Ok(true)]);
    assert_eq!(world.log().len(), 4 + 2);
}

#[actix::test]
async fn rewriting_a_large_value_waits_for_memory() {
    let service = world().service();
    let others = service.memory().share();
    others.hold(256 << 20);
    let busy = Err(Code::ServerBusy);
    assert_eq!(touch(&service, 50).await, [busy, busy, Err(Code::TooLarge), Ok(true)]);
    drop(others);
    assert_eq!(touch(&service, 5000).await[0], Ok(true));
}
