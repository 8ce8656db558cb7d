//! Keyspaces.
use super::*;

#[tokio::test]
async fn keyspaces_are_isolated() {
    let other = config().with_keyspace("other");
    assert!(RawClient::new_with_config(endpoints(), other.clone()).await.is_err());
    let id = act("keyspace other").await;
    let raw = RawClient::new_with_config(endpoints(), other.clone()).await.unwrap();
    let txn = TransactionClient::new_with_config(endpoints(), other).await.unwrap();
    raw_client().await.put(key("space"), "default").await.unwrap();
    write(&txn_client().await, &["space"], "default").await;
    raw.put(key("space"), "raw").await.unwrap();
    write(&txn, &["space"], "txn").await;

    assert_eq!(rows(raw.scan(.., 9).await.unwrap()), ["space=raw"]);
    assert_eq!(act(&format!("value raw space {id}")).await, "raw");
    assert_eq!(act(&format!("value kv space {id}")).await, "txn");
    act(&format!("json PUT /v1/raw/keys/space?keyspace={id} json")).await;
    assert_eq!(rows(raw.scan(.., 9).await.unwrap()), ["space=json"]);
    raw.delete_range(..).await.unwrap();
    assert_eq!(raw.get(key("space")).await.unwrap(), None);
    assert_eq!(rows(snapshot(&txn).await.scan(.., 9).await.unwrap()), ["space=txn"]);
    assert_eq!(act("value raw space").await, "default");
    assert_eq!(act("value kv space").await, "default");
}
