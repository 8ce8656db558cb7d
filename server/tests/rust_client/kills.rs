//! Kills the client's node during transfers, a watch and a scan.
use crate::{Nodes, number};
use futures::{StreamExt, TryStreamExt};
use serde_json::Value;
use std::time::Duration;
use troupe::http::ApiRequest;
use troupe::{Client, Scan, Step, Txn, TxnOptions, Watch};

const WORKERS: i64 = 4;
const TRANSFERS: i64 = 15;
const ROWS: usize = 2500;

/// Moves one coin at a time, in each kind of transaction.
async fn transfer(db: Client, worker: i64) -> troupe::Result<()> {
    let steps = || [Step::add("acct/a", -1), Step::add("acct/b", 1)];
    let options = TxnOptions::default().ttl(Duration::from_secs(5));
    let options = if worker == 1 { options.pessimistic() } else { options };
    for _ in 0..TRANSFERS {
        if worker % 2 == 0 {
            db.txn(&steps().into_iter().fold(Txn::new(), Txn::then)).await?;
        } else {
            db.transact_with(&options, |txn| async move { txn.steps(steps()).await }).await?;
        }
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nothing_is_lost_or_repeated_when_the_node_in_use_dies() {
    let nodes = Nodes::start(3, &[]).await;
    let db = nodes.builder().timeout(Duration::from_secs(120)).build().unwrap();
    let load = (0..ROWS).fold(Txn::new(), |txn, n| txn.then(Step::put(format!("row/{n:04}"), "")));
    db.txn(&load).await.unwrap();
    let mut scan = db.scan(Scan::prefix("row/"));
    scan.try_next().await.unwrap();
    db.delete("row/2000").await.unwrap();

    // On a busy machine, the first node is not always the first to answer.
    let actors: Value = db.request(&ApiRequest::get("/v1/actors")).await.unwrap();
    let cluster: Value = db.request(&ApiRequest::get("/v1/cluster")).await.unwrap();
    let node = cluster["nodes"].as_array().unwrap().iter().find(|it| it["id"] == actors["node"]);
    let address = node.unwrap()["http"].as_str().unwrap();
    let in_use = nodes.cluster.urls().iter().position(|url| url.ends_with(address)).unwrap();

    let mut events = db.watch(Watch::key("acct/b")).await.unwrap();
    let workers: Vec<_> = (0..WORKERS).map(|n| tokio::spawn(transfer(db.clone(), n))).collect();
    for sum in 1..=WORKERS * TRANSFERS {
        if sum == 10 {
            nodes.cluster.kill_node(in_use);
        }
        let event = events.try_next().await.unwrap().unwrap();
        assert_eq!(event.value.unwrap(), sum.to_string());
    }
    for worker in workers {
        worker.await.unwrap().unwrap();
    }
    let sums = (number(&db, "acct/a").await, number(&db, "acct/b").await);
    assert_eq!(sums, (-WORKERS * TRANSFERS, WORKERS * TRANSFERS));
    let rest: Vec<_> = scan.map(Result::unwrap).collect().await;
    assert_eq!(rest.len(), ROWS - 1, "the scan stays on its snapshot");
}
