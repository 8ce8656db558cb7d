//! Transactions, in V1 and V2.
use super::*;

#[tokio::test]
async fn every_commit_protocol_isolates_snapshots() {
    let client = txn_client().await;
    write(&client, &["c/a", "c/b"], "0").await;
    act("split kv c/b").await;
    let protocols = [optimistic(), pessimistic()]
        .map(|mode| [mode.clone(), mode.clone().use_async_commit(), mode.try_one_pc()]);
    for (old, options) in protocols.into_iter().flatten().enumerate() {
        let new = (old + 1).to_string();
        let mut txn = begin(&client, options, &["c/a", "c/b"], &new).await;
        let ts = client.current_timestamp().await.unwrap();
        let read = async || {
            rows(client.snapshot(ts.clone(), optimistic()).scan(under("c"), 9).await.unwrap())
        };
        let before = read().await;
        txn.commit().await.unwrap();
        assert_eq!(read().await, before);
        assert_eq!(scan(&client, "c").await, [format!("c/a={new}"), format!("c/b={new}")]);
    }
    let mut now = snapshot(&client).await;
    assert_eq!(rows(now.scan_reverse(under("c"), 9).await.unwrap()), ["c/b=6", "c/a=6"]);
    assert_eq!(rows(now.batch_get(["c/a", "c/x"].map(key)).await.unwrap()), ["c/a=6"]);
}

#[tokio::test]
async fn one_phase_commit_is_visible_to_json() {
    let client = txn_client().await;
    let mut txn = begin(&client, optimistic().try_one_pc(), &["one/a", "one/b"], "v").await;
    txn.commit().await.unwrap();
    assert_eq!(act("value kv one/b").await, "v");
}

#[tokio::test]
async fn conflicts() {
    let client = txn_client().await;
    let mut loser = begin(&client, optimistic(), &["w/a"], "loser").await;
    write(&client, &["w/a"], "winner").await;
    assert_fails(loser.commit().await, "conflict: Some");
    let mut txn = begin(&client, optimistic(), &[], "").await;
    txn.insert(key("w/a"), "again").await.unwrap();
    assert_fails(txn.commit().await, "already_exist: Some");
    let mut txn = begin(&client, pessimistic(), &[], "").await;
    assert_eq!(txn.get_for_update(key("w/a")).await.unwrap(), Some("winner".into()));
    assert_eq!(txn.get_for_update(key("w/b")).await.unwrap(), None);
    txn.rollback().await.unwrap();
    write(&client, &["w/b"], "free").await;
}

#[tokio::test]
async fn deadlock() {
    let client = txn_client().await;
    let first = begin(&client, pessimistic(), &["d/a"], "1").await;
    let second = begin(&client, pessimistic(), &["d/b"], "2").await;
    let lock = async |mut txn: Transaction, name| {
        let result = txn.lock_keys([key(name)]).await;
        txn.rollback().await.unwrap();
        result
    };
    let results = format!("{:?}", tokio::join!(lock(first, "d/b"), lock(second, "d/a")));
    assert!(results.contains("deadlock: Some"), "{results}");
}

#[tokio::test]
async fn a_json_transaction_blocks_writers() {
    let client = txn_client().await;
    let holder = act("hold held/a json").await;
    assert!(scan(&client, "held").await.is_empty());
    let mut txn = begin(&client, optimistic().no_resolve_locks(), &["held/a"], "grpc").await;
    assert_fails(txn.commit().await, "write conflict");
    act(&format!("json POST {holder}/commit")).await;
    assert_eq!(scan(&client, "held").await, ["held/a=json"]);
}

#[tokio::test]
async fn a_large_scan_loses_no_rows_until_its_range_is_destroyed() {
    let client = txn_client().await;
    for i in 0..10 {
        write(&client, &[&format!("large/{i}")], &"v".repeat(512 << 10)).await;
    }
    assert_eq!(scan(&client, "large").await.len(), 10);
    client.unsafe_destroy_range(key("large/1")..key("large/9")).await.unwrap();
    let keys = snapshot(&client).await.scan_keys(under("large"), 99).await.unwrap();
    assert_eq!(keys.map(text).collect::<Vec<_>>(), ["large/0", "large/9"]);
}

/// This client splits none of these requests, and lists all keys of an async commit in its primary lock.
#[tokio::test]
async fn requests_with_very_many_keys() {
    let client = txn_client().await;
    let keys = |count| (0..count).map(|i: u32| format!("many/{i}"));
    let mut txn = begin(&client, optimistic().use_async_commit(), &[], "").await;
    for key in keys(5000) {
        txn.put(key, "v").await.unwrap();
    }
    txn.commit().await.unwrap();
    let mut txn = begin(&client, pessimistic(), &[], "").await;
    assert_eq!(txn.batch_get_for_update(keys(40_000)).await.unwrap().len(), 5000);
    txn.rollback().await.unwrap();
    assert_eq!(snapshot(&client).await.batch_get(keys(100_000)).await.unwrap().count(), 5000);
}
