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

/// Regression: the gateways had different limits, so the import of an export could fail.
#[tokio::test]
async fn the_json_api_copies_whatever_a_client_can_write() {
    let ids = [act("keyspace source").await, act("keyspace copy").await];
    let connect = async |keyspace| {
        let config = config().with_keyspace(keyspace);
        let raw = RawClient::new_with_config(endpoints(), config.clone()).await.unwrap();
        (raw, TransactionClient::new_with_config(endpoints(), config).await.unwrap())
    };
    let (raw, txn) = connect("source").await;
    // The limits are 8 KiB for a key and 7,936 KiB for a value. What is refused need not be copied.
    let long_keys = (8188..=8196).map(|bytes| vec![0xff; bytes]);
    let keys =
        [vec![], vec![0], b"\"\n%/".into(), (0..=255).collect()].into_iter().chain(long_keys);
    let values = [vec![], vec![0], (0..=255).collect(), "\u{fffd}\u{2028}null".into()];
    let mut pairs = Vec::from_iter(keys.zip(values.into_iter().cycle()));
    pairs.extend(
        [7936 << 10, (7936 << 10) + 1].map(|bytes| (format!("{bytes}").into(), vec![1; bytes])),
    );
    for ((key, value), ttl) in pairs.into_iter().zip([0, 3600, u64::MAX].into_iter().cycle()) {
        let _ = raw.put_with_ttl(key.clone(), value.clone(), ttl).await;
        let mut writer = txn.begin_with_options(optimistic()).await.unwrap();
        writer.put(key, value).await.unwrap();
        let _ = writer.commit().await;
    }
    for space in ["raw", "kv"] {
        act(&format!("copy {space} {} {}", ids[0], ids[1])).await;
    }

    let mut contents = Vec::new();
    for (raw, txn) in [(raw, txn), connect("copy").await] {
        let (raw_rows, mut hours) = (raw.scan(.., 99).await.unwrap(), Vec::new());
        for pair in &raw_rows {
            let ttl = raw.get_key_ttl_secs(pair.0.clone()).await.unwrap().unwrap();
            hours.push(ttl.div_ceil(3600));
        }
        let txn_rows = Vec::from_iter(snapshot(&txn).await.scan(.., 99).await.unwrap());
        // Four short keys, five long ones and the largest value are accepted.
        assert_eq!([raw_rows.len(), txn_rows.len()], [10, 10]);
        contents.push((raw_rows, hours, txn_rows));
    }
    assert!(contents[0] == contents[1], "the copy differs");
}
