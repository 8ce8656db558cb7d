//! Tests that readers of changes and other clients of a Store do not slow each other down.
use super::*;
use troupe_types::changes::{ChangeId, ChangePoll, HistoryQuery, HistoryRead};
use troupe_types::error::BusyReason;

fn window() -> std::ops::Range<ChangeId> {
    ChangeId::after(Timestamp::ZERO)..ChangeId::after(Timestamp(500))
}

async fn now(world: &World) -> ChangeId {
    ChangeId::after(world.store.oracle_time.timestamp().await.unwrap())
}

/// Regression: hundreds of watches that were catching up filled the read pool, and all scans timed out.
#[test]
fn scans_of_the_history_take_turns() {
    run(|env| async {
        let mut world = World::with_real_commands(env).await;
        let pool = InlineWorker::stalled();
        world.store.history_scans = pool.clone();
        let stores = LocalStores::new([world.store.clone()]);
        let deadline = world.env.now().after(Duration::from_secs(20));
        let ask = |query| {
            let (range, view) = (KeyRange::txn_space(), ReadView::at(Timestamp(500)));
            let body =
                RegionBody::History(Box::new(HistoryRead { range, view, query, max_bytes: 1000 }));
            actix_rt::spawn(
                stores.serve(RegionRequest { store: STORE, target: target(), body }, deadline),
            )
        };
        let first = ask(HistoryQuery::List(window()));
        until("the first scan is queued", || pool.queued() == 1).await;
        let busy = RegionError::ServerIsBusy { what: BusyReason::ReadPool, backoff_ms: 10 };
        assert_eq!(ask(HistoryQuery::List(window())).await.unwrap(), Err(busy));

        let diff = ask(HistoryQuery::Diff { from: Timestamp(1) });
        until("a diff has a turn of its own", || pool.queued() == 2).await;
        let waiting = ask(HistoryQuery::List(window()));
        let is_served = |result| matches!(result, Ok(Ok(RegionReply::History(_))));
        let recent = now(&world).await..now(&world).await;
        assert!(is_served(ask(HistoryQuery::List(recent)).await), "the journal needs no turn");
        pool.resume();
        assert!(is_served(first.await) && is_served(diff.await) && is_served(waiting.await));

        let _taken = world.store.range_list_turn.acquire().await;
        assert!(is_served(ask(HistoryQuery::List(window())).await), "a repeat needs no scan");
    });
}

/// Regression: one large commit in flight made the hub ask for every watched range separately.
#[test]
fn a_large_commit_makes_only_its_own_keys_uncertain() {
    run(|env| async {
        let world = World::with_real_commands(env).await;
        let poll = async |start: &str, window| {
            let poll = ChangePoll { ranges: vec![KeyRange::new(key(start), key("z"))], window };
            match world.serve(RegionBody::PollChanges(Box::new(poll))).await {
                Ok(RegionReply::StoreChanges(found)) => found.uncertain,
                other => panic!("{other:?}"),
            }
        };
        poll("a", window()).await;
        let recent = now(&world).await..now(&world).await;
        let names = Vec::from_iter((0..2000).map(|i| format!("row/{i:04}")));
        world.store.concurrency.publish(names.iter().map(|name| lock_on(name, 1)));

        assert_eq!(poll("s", recent.clone()).await, []);
        let uncertain = poll("a", recent).await;
        let is_uncertain = |name: &str| uncertain.iter().any(|it| it.contains(&key(name)));
        assert!(names.iter().all(|name| is_uncertain(name)));
        assert!(uncertain.len() < 100 && !is_uncertain("b") && !is_uncertain("s"));
    });
}
