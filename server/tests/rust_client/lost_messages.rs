//! Loses chosen requests and replies, and checks that everything takes effect once.
use crate::proxy::{Fault, Proxy};
use crate::{Nodes, keys, number};
use futures::{StreamExt, TryStreamExt};
use serde_json::{Value, json};
use std::sync::atomic::{AtomicU32, Ordering::Relaxed};
use std::time::Duration;
use troupe::http::ApiRequest;
use troupe::{Builder, Client, Error, Scan, Step, Take, Txn, Watch};

async fn behind_a_proxy() -> (Nodes, Proxy, Client) {
    let nodes = Nodes::one().await;
    let proxy = Proxy::before(&nodes.cluster.urls()[0]).await;
    let db = Builder::new(&proxy.url).attempt_timeout(Duration::from_secs(3)).build().unwrap();
    (nodes, proxy, db)
}

/// Returns a client that soon gives up. The proxy must lose more than a hundred of its requests.
fn impatient(proxy: &Proxy, request: &'static str) -> Client {
    (0..200).for_each(|_| proxy.plan(request, Fault::LoseRequest));
    Builder::new(&proxy.url).timeout(Duration::from_secs(3)).build().unwrap()
}

#[tokio::test]
async fn a_write_takes_effect_once_whatever_is_lost() {
    let (_nodes, proxy, db) = behind_a_proxy().await;
    let add = Txn::new().then(Step::add("n", 1));
    let faults = [Fault::LoseRequest, Fault::LoseReply, Fault::BadGateway, Fault::StaySilent];
    for (sum, fault) in (1..).zip(faults.into_iter().chain([Fault::CutAfter("\"succeeded\"")])) {
        proxy.plan("/v1/txn ", fault);
        let done = db.txn(&add).await.unwrap();
        assert_eq!(done.results[0].row().unwrap().parse::<i64>().unwrap(), sum, "{fault:?}");
        assert_eq!((proxy.clear(), number(&db, "n").await), (0, sum), "{fault:?}");
    }

    proxy.plan("/v1/txn ", Fault::LoseReply);
    let Err(Error::OutcomeUnknown { idempotency_key: Some(key), .. }) =
        impatient(&proxy, "/v1/txn ").txn(&add).await
    else {
        panic!("the outcome must be unknown");
    };
    proxy.clear();
    db.with_idempotency_key(key).txn(&add).await.unwrap();
    assert_eq!(number(&db, "n").await, 6);

    proxy.plan("/v1/txn ", Fault::LoseReply);
    let bare = ApiRequest::post("/v1/txn", json!({"then": [{"add": {"key": "n", "by": 1}}]}));
    assert!(matches!(db.request::<Value>(&bare).await, Err(Error::OutcomeUnknown { .. })));
    assert_eq!(number(&db, "n").await, 7, "a write without a key is not sent again");
}

#[tokio::test]
async fn an_interactive_transaction_commits_once_whatever_is_lost() {
    let (_nodes, proxy, db) = behind_a_proxy().await;
    let cases = [
        ("/v1/txns ", Fault::LoseReply, 1),
        ("/ops", Fault::LoseRequest, 2),
        ("/ops", Fault::LoseReply, 2),
        ("/commit", Fault::LoseRequest, 2),
        ("/commit", Fault::LoseReply, 1),
        ("/commit", Fault::BadGateway, 1),
    ];
    for (sum, (request, fault, expected_calls)) in (1..).zip(cases) {
        proxy.plan(request, fault);
        let calls = &AtomicU32::new(0);
        let work = |txn: troupe::Transaction| async move {
            calls.fetch_add(1, Relaxed);
            // Even work that ignores an error must not commit without the step.
            Ok::<_, Error>(txn.add("n", 1).await.unwrap_or(-1))
        };
        assert_eq!(db.transact(work).await.unwrap(), sum, "{request} {fault:?}");
        let found = (proxy.clear(), calls.load(Relaxed), number(&db, "n").await);
        assert_eq!(found, (0, expected_calls, sum), "{request} {fault:?}");
    }

    for (fault, has_committed) in [(Fault::LoseReply, true), (Fault::LoseRequest, false)] {
        proxy.plan("/commit", fault);
        let result =
            impatient(&proxy, "DELETE").transact(|txn| async move { txn.add("n", 1).await }).await;
        let Err(Error::OutcomeUnknown { txn: Some(id), .. }) = result else { panic!("{result:?}") };
        proxy.clear();
        assert_eq!((db.settle(&id).await.unwrap(), number(&db, "n").await), (has_committed, 7));
    }
}

#[tokio::test]
async fn a_queue_loses_and_repeats_no_row() {
    let (_nodes, proxy, db) = behind_a_proxy().await;
    for n in 1..=3 {
        db.put(format!("todo/{n}"), "").await.unwrap();
    }
    proxy.plan("/v1/kv/take", Fault::LoseReply);
    let next = Take::prefix("todo/").wait(Duration::from_secs(30));
    assert_eq!(db.take(&next).await.unwrap()[0].key, "todo/1");

    proxy.plan("/v1/kv/take", Fault::LoseReply);
    proxy.plan("/commit", Fault::LoseReply);
    // Even without a wait, a row that a lost response has left locked is not taken for absent.
    let next = Take::prefix("todo/").hold(Duration::from_secs(3));
    for _ in 0..2 {
        let counted = db.process(&next, |txn, _| async move { txn.add("done", 1).await });
        assert!(counted.await.unwrap().is_some());
    }
    assert_eq!((proxy.clear(), number(&db, "done").await), (0, 2));
    assert!(keys(&db, Scan::prefix("todo/")).await.is_empty());
}

#[tokio::test]
async fn a_watch_resumes_within_a_transaction_and_within_a_line() {
    let (_nodes, proxy, db) = behind_a_proxy().await;
    let events = db.watch(Watch::prefix("w/")).await.unwrap();
    let all = (1..=4).fold(Txn::new(), |txn, n| txn.then(Step::put(format!("w/{n}"), "v")));
    db.txn(&all).await.unwrap();
    db.put("w/5", "v").await.unwrap();
    for fault in [Fault::CutAfter("200 OK"), Fault::CutAfter("\"w/2\""), Fault::CutAfter("\"w/4\"")]
    {
        proxy.plan("/v1/watch", fault);
    }
    let seen: Vec<_> = events.take(5).map_ok(|event| event.key).try_collect().await.unwrap();
    assert_eq!(
        (seen, proxy.clear()),
        (["w/1", "w/2", "w/3", "w/4", "w/5"].map(Into::into).to_vec(), 0)
    );
}

#[tokio::test]
async fn a_response_may_take_long_while_it_keeps_arriving() {
    let (_nodes, proxy, db) = behind_a_proxy().await;
    db.put("large", vec![b'v'; 100_000]).await.unwrap();
    proxy.plan("/v1/kv/scan", Fault::Trickle);
    proxy.plan("/v1/kv/scan", Fault::LoseRequest);
    let hurried = Builder::new(&proxy.url).attempt_timeout(Duration::from_secs(1)).build().unwrap();
    assert_eq!(keys(&hurried, Scan::prefix("")).await, ["large"]);
    assert_eq!(proxy.clear(), 1, "the first attempt was given up");

    proxy.plan("/v1/kv/get", Fault::NeverEnd);
    assert!(hurried.get("large").await.unwrap().is_some());
}
