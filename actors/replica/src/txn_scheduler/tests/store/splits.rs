//! What a whole Store tells PD about a Region's size and load.
use super::*;
use crate::split_check::SplitOptions;
use troupe_types::pd::{
    OperatorRequest, RegionReport, StoreInfo, StoreState, StoreStats, StoreView,
};
use troupe_types::range_change::SplitCause;

async fn commit(world: &World, names: &[String]) {
    let names: Vec<&str> = names.iter().map(String::as_str).collect();
    assert!(world.txn(prewrite(&names, 10, false)).await.starts_with("Prewritten"));
    let (start_ts, commit_ts) = (Timestamp(10), Timestamp(11));
    world.txn(TxnCommand::Commit { keys: keys(&names), start_ts, commit_ts }).await;
}

fn names(numbers: std::ops::Range<u64>) -> Vec<String> {
    numbers.map(|n| format!("{n:04}")).collect()
}

/// Waits for a report, which must come well before the periodic one.
async fn until_reported(world: &World, what: &str, holds: impl Fn(&RegionReport) -> bool) {
    let began = world.env.now();
    until(what, || world.pd.reports.lock().unwrap().get(&REGION).is_some_and(&holds)).await;
    assert!(world.env.now().since(began) < Duration::from_secs(4), "{what} came late");
}

#[test]
fn a_growing_region_is_reported_and_pd_is_asked_to_split_it() {
    run(|env| async {
        let world = World::with_real_commands(env).await;
        let middle = || world.serve(RegionBody::MiddleKey);
        assert_eq!(middle().await, Ok(RegionReply::MiddleKey(None)));
        commit(&world, &names(0..10)).await;
        until_reported(&world, "the size", |report| report.approximate_keys == 10).await;
        assert!(world.pd.reports.lock().unwrap()[&REGION].is_surveyed);
        assert_eq!(middle().await, Ok(RegionReply::MiddleKey(Some(key("0005")))));
        assert_eq!(*world.pd.operators.lock().unwrap(), []);

        commit(&world, &names(10..SPLIT_KEYS + 100)).await;
        until("PD is asked again", || world.pd.operators.lock().unwrap().len() == 2).await;
        let (region, request) = world.pd.operators.lock().unwrap().remove(0);
        let OperatorRequest::Split { keys, cause } = request else { panic!("{request:?}") };
        let expected = SplitCause::Keys { keys: SPLIT_KEYS + 100, limit: SPLIT_KEYS };
        assert_eq!((region, cause, keys.len()), (REGION, expected, 1));
        assert!((key("0530")..key("0570")).contains(&keys[0]), "{keys:?}");
    });
}

#[test]
fn load_is_reported_as_it_comes_and_goes_also_by_a_restarted_replica() {
    run(|env| async {
        let world = World::with_real_commands(env).await;
        commit(&world, &names(0..10)).await;
        until_reported(&world, "the size", |report| report.approximate_keys == 10).await;
        let generation = || world.store.router.get(REGION).map(|peer| peer.generation);
        let first = generation();
        world.crash_at_next_tick();
        until("the replica restarts", || generation() > first).await;
        world.until_led().await;
        for _ in 0..500 {
            assert_eq!(world.get("0001", 20).await, "of 11");
        }
        let is_busy = |it: &RegionReport| it.load.reads == 200 && it.load.bytes > 0;
        until_reported(&world, "the load", |it| is_busy(it) && it.approximate_keys == 10).await;
        until_reported(&world, "the end of the load", |report| report.load.reads < 100).await;
    });
}

fn store_view(id: u64, regions: u64, used_gib: u64) -> StoreView {
    let (id, node, state) = (troupe_types::StoreId(id), troupe_types::NodeId(id), StoreState::Up);
    let info = StoreInfo { id, node, identity: 1, state, labels: Vec::new(), bootstrapped: true };
    let stats = StoreStats { capacity_bytes: used_gib << 30, regions, ..StoreStats::default() };
    StoreView { info, stats, silent_ms: Some(0) }
}

#[test]
fn regions_grow_with_the_largest_store_once_pd_knows_it() {
    run(|env| async {
        let world = World::with_real_commands(env).await;
        let limits = SplitOptions { bytes: 256 << 20, keys: SPLIT_KEYS, ..SplitOptions::NEVER };
        world.store.split_check.configure(limits);
        let me = world.store.id.get();
        commit(&world, &names(0..SPLIT_KEYS + 100)).await;
        for stores in
            [vec![store_view(me, 0, 0)], vec![store_view(me, 1, 0), store_view(9, 900, 600)]]
        {
            *world.pd.stores.lock().unwrap() = stores;
            tokio::time::sleep(Duration::from_secs(10)).await;
            assert_eq!(*world.pd.operators.lock().unwrap(), []);
        }
        world.pd.stores.lock().unwrap().pop();
        commit(&world, &names(SPLIT_KEYS + 100..2 * SPLIT_KEYS + 100)).await;
        tokio::time::sleep(Duration::from_secs(30)).await;
        let (_, request) = world.pd.operators.lock().unwrap().remove(0);
        let OperatorRequest::Split { cause, .. } = request else { panic!("{request:?}") };
        assert_eq!(cause, SplitCause::Keys { keys: 2 * SPLIT_KEYS + 100, limit: 2 * SPLIT_KEYS });
    });
}
