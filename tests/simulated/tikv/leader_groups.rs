//! Transactions that their client coordinates, as TiDB does, bring leaders together too.
use super::*;
use kvrpcpb::{CommitRequest, CommitResponse, Mutation, PrewriteRequest, PrewriteResponse};
use std::collections::BTreeSet;
use troupe_tests::sim::node::Plan;

/// A leader may move at any step, so each transaction has keys of its own and may fail.
async fn write_both(wire: &Wire, pair: [u8; 2], number: u32) {
    let keys = pair.map(|it| Key::from([&key(it)[..], &number.to_be_bytes()].concat()));
    let start_version = wire.now().await;
    for key in &keys {
        let mutations =
            vec![Mutation { key: key.clone(), value: "1".into(), ..Default::default() }];
        let response = tikv!(wire, key, "KvPrewrite", PrewriteRequest {
            mutations, primary_lock: keys[0].clone(), start_version, lock_ttl: 1000
        } -> PrewriteResponse);
        if response.region_error.is_some() || !response.errors.is_empty() {
            return;
        }
    }
    let commit_version = wire.now().await;
    for key in &keys {
        let response = tikv!(wire, key, "KvCommit", CommitRequest {
            keys: vec![key.clone()], start_version, commit_version
        } -> CommitResponse);
        if response.region_error.is_some() || response.error.is_some() {
            return;
        }
    }
}

#[test]
fn the_prewrites_of_a_tikv_client_gather_their_leaders() {
    in_cluster(Plan { balances: true, ..plan(8_903) }, |cluster| async move {
        let wire = Wire::new(&cluster, TikvApi::V2);
        let leaders = async || {
            let mut nodes = BTreeSet::new();
            for number in 0..4 {
                nodes.insert(wire.locate(&key(number)).await.1);
            }
            nodes.len()
        };
        sleep(5 * SECOND).await;
        assert!(leaders().await > 1);
        for (number, first) in (0..).zip((0..4).cycle()) {
            if leaders().await == 1 {
                break;
            }
            assert!(number < 300, "the leaders stay apart");
            write_both(&wire, [first, (first + 1) % 4], number).await;
            sleep(millis(100)).await;
        }
    });
}
