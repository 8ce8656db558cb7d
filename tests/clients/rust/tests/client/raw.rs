//! The raw API, in V1 and V2.
use super::*;

#[tokio::test]
async fn json_sees_the_same_keys() {
    let client = raw_client().await;
    client.put(key("json/a"), "grpc").await.unwrap();
    assert_eq!(act("value raw json/a").await, "grpc");
    act("json PUT /v1/raw/keys/json/a json").await;
    assert_eq!(client.get(key("json/a")).await.unwrap(), Some("json".into()));
    client.put(key("json/a"), "").await.unwrap();
    assert_eq!(client.get(key("json/a")).await.unwrap(), Some(vec![]));
    client.delete(key("json/a")).await.unwrap();
    assert_eq!(client.get(key("json/a")).await.unwrap(), None);
}

#[tokio::test]
async fn batches_and_ranges_cross_regions() {
    let client = raw_client().await;
    client.batch_put((1..=5).map(|i| (format!("r/{i}"), i.to_string()))).await.unwrap();
    // This client scans backwards correctly only within one Region.
    assert_eq!(rows(client.scan_reverse(under("r"), 2).await.unwrap()), ["r/5=5", "r/4=4"]);
    act("split raw r/3").await;
    assert_eq!(rows(client.scan(under("r"), 3).await.unwrap()), ["r/1=1", "r/2=2", "r/3=3"]);
    let mut found = rows(client.batch_get(["r/1", "r/4", "r/9"].map(key)).await.unwrap());
    found.sort();
    assert_eq!(found, ["r/1=1", "r/4=4"]);
    let ranges = [key("r/1")..key("r/3"), key("r/4")..key("r/6")];
    let mut found = rows(client.batch_scan(ranges, 1).await.unwrap());
    found.sort();
    assert_eq!(found, ["r/1=1", "r/4=4"]);
    client.delete_range(key("r/2")..key("r/4")).await.unwrap();
    client.batch_delete(["r/1", "r/5"].map(key)).await.unwrap();
    // In V1, this client repeats rows if the last Region is unbounded.
    assert_eq!(rows(client.scan(under("r"), 10).await.unwrap()), ["r/4=4"]);
}

#[tokio::test]
async fn values_expire() {
    let client = raw_client().await;
    let pairs = [(key("ttl/never"), "v"), (key("ttl/late"), "v")];
    client.batch_put_with_ttl(pairs, [0, 100]).await.unwrap();
    client.put_with_ttl(key("ttl/soon"), "v", 1).await.unwrap();
    eventually(async || client.get(key("ttl/soon")).await.unwrap().map_or(Ok(()), Err)).await;
    let ttl = async |name| client.get_key_ttl_secs(key(name)).await.unwrap();
    assert_eq!(ttl("ttl/soon").await, None);
    assert_eq!(ttl("ttl/never").await, Some(0));
    assert!(matches!(ttl("ttl/late").await, Some(50..=100)));
}

#[tokio::test]
async fn compare_and_swap() {
    let client = raw_client().await.with_atomic_for_cas();
    let swap = async |old: Option<&str>, new: &str| {
        client.compare_and_swap(key("cas"), old.map(Vec::from), new).await.unwrap()
    };
    assert_eq!(swap(Some("a"), "b").await, (None, false));
    assert_eq!(swap(None, "a").await, (None, true));
    assert_eq!(swap(None, "b").await, (Some("a".into()), false));
    assert_eq!(swap(Some("a"), "b").await, (Some("a".into()), true));
    assert_eq!(swap(Some("a"), "c").await, (Some("b".into()), false));
}

/// This client sends all keys of a Region in one request.
#[tokio::test]
async fn a_batch_get_of_100_000_keys() {
    let client = raw_client().await;
    client.batch_put([(key("many/0"), "a"), (key("many/99999"), "b")]).await.unwrap();
    let mut found =
        rows(client.batch_get((0..100_000).map(|i| format!("many/{i}"))).await.unwrap());
    found.sort();
    assert_eq!(found, ["many/0=a", "many/99999=b"]);
}
