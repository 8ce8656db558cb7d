//! The limits on batches and responses.
use super::reads::many_keys;
use super::transactions::put;
use super::*;
use kvrpcpb::*;
use troupe_tests::sim::plan::Plan;
use troupe_types::command::RawChange;

#[test]
fn a_prewrite_may_be_as_large_as_the_java_client_makes_it() {
    with_wire(async |wire| {
        let (keys, start_version) = (many_keys(32_769), wire.now().await);
        let prewrite = async |keys: &[Key]| {
            tikv!(wire, keys[0], "KvPrewrite", PrewriteRequest {
                mutations: keys.iter().flat_map(put).collect(), primary_lock: keys[0].clone(), start_version
            } -> PrewriteResponse)
        };
        assert!(prewrite(&keys).await.errors[0].abort.starts_with("TOO_LARGE"));
        assert_eq!(prewrite(&keys[1..]).await, Default::default());
    });
}

#[test]
fn the_limit_on_a_batch_holds_below_the_gateways() {
    with_wire(async |wire| {
        let (service, options) = (wire.service(N1), wire.options(N1, 5 * SECOND));
        let (raw, count) = (raw_key(0, b"k"), 32_769);
        let changes = vec![(raw.clone(), RawChange::Delete); count];
        let errors = [
            service.raw_write(changes, &options).await.failed.pop().map(|it| it.1),
            service.raw_batch_get(vec![raw; count], &options).await.err(),
            service.txn_batch_get(vec![key(0); count], None, &options).await.err(),
        ];
        assert_eq!(errors.map(|it| Some(it?.code)), [Some(troupe_types::Code::TooLarge); 3]);
    });
}

#[test]
fn a_scan_beyond_the_read_limit_fails_instead_of_returning_a_short_page() {
    in_cluster(Plan { read_bytes: 100_000, ..plan(1) }, |cluster| async move {
        let (wire, keys) = (Wire::new(&cluster, TikvApi::V2), many_keys(3));
        wire.store(&keys, 40_000, None).await;
        let version = wire.now().await;
        let scan = async |limit| {
            tikv!(wire, keys[0], "KvScan", ScanRequest { limit, version } -> ScanResponse).pairs
        };
        assert_eq!(scan(2).await.len(), 2);
        assert!(scan(3).await[0].error.as_ref().unwrap().abort.starts_with("TOO_LARGE"));

        let keys = [b"k1", b"k2", b"k3"].map(|it| raw_key(0, it));
        for key in &keys {
            tikv!(wire, key, "RawPut", RawPutRequest { key: key.clone(), value: vec![0; 40_000].into() } -> ());
        }
        let scan = async |limit| tikv!(wire, keys[0], "RawScan", RawScanRequest { limit } -> RawScanResponse);
        assert_eq!(scan(2).await.kvs.len(), 2);
        assert!(scan(3).await.region_error.unwrap().message.starts_with("TOO_LARGE"));
    });
}
