//! Abandoned locks and GC. The test runs alone: its fail point and safe point affect all others.
use super::*;

#[tokio::test]
async fn readers_and_gc_resolve_abandoned_locks() {
    let client = txn_client().await;
    write(&client, &["gc/read", "gc/json"], "old").await;
    let old = client.current_timestamp().await.unwrap();
    let read_old = async || client.snapshot(old.clone(), optimistic()).get(key("gc/read")).await;
    assert_eq!(read_old().await.unwrap(), Some("old".into()));

    fail::cfg("after-prewrite", "return").unwrap();
    let abandon = async |options, keys: &[&str]| {
        assert_fails(begin(&client, options, keys, "new").await.commit().await, "failpoint");
    };
    abandon(optimistic().use_async_commit(), &["gc/a", "gc/b"]).await;
    for name in ["gc/unread", "gc/json", "gc/read"] {
        abandon(optimistic(), &[name]).await;
    }
    let now = client.current_timestamp().await.unwrap();
    let locks = async || client.scan_locks(&now, under("gc"), 99).await.unwrap().len();
    assert_eq!(locks().await, 5);

    let value = eventually(async || snapshot(&client).await.get(key("gc/read")).await).await;
    assert_eq!(value, Some("old".into()));
    assert_eq!(act("value kv gc/json").await, "old");
    assert!(client.gc(now.clone()).await.unwrap());
    assert_eq!(locks().await, 0);
    assert_eq!(scan(&client, "gc").await, ["gc/a=new", "gc/b=new", "gc/json=old", "gc/read=old"]);
    assert!(!client.gc(old.clone()).await.unwrap(), "the safe point moved back");
    let refusal = eventually(async || read_old().await.map_or_else(Ok, Err)).await;
    assert_fails::<()>(Err(refusal), "KeyError");
}
