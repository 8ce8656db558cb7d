//! Reads that meet locks.
use super::transactions::put;
use super::*;
use kvrpcpb::*;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use troupe_actors::client::kv_service::ExternalScan;
use troupe_grpc_api::proto::tikvpb::{self, batch_commands_request, batch_commands_response};
use troupe_tests::sim::net::CallVerdict;
use troupe_types::request::RegionBody;
use troupe_types::txn::session::{OneShot, TxnOp};
use troupe_types::txn::{ReadView, TxnCommand, TxnValue};

/// Returns keys in one Region, in order.
pub(super) fn many_keys(count: usize) -> Vec<Key> {
    (0..count).map(|i| txn_key(0, format!("k{i:05}").as_bytes())).collect()
}

impl Wire {
    /// Prewrites `keys`, of which the first is the primary, for 3 seconds. Returns the start timestamp.
    async fn prewrite_all(&self, keys: &[Key], is_pushable: bool) -> u64 {
        self.hold_gc().await;
        let (start_version, mutations) = (self.now().await, keys.iter().flat_map(put).collect());
        let min_commit_ts = if is_pushable { start_version + 1 } else { 0 };
        let response = tikv!(self, keys[0], "KvPrewrite", PrewriteRequest {
            mutations, primary_lock: keys[0].clone(), start_version, min_commit_ts, lock_ttl: 3000
        } -> PrewriteResponse);
        assert_eq!(response, Default::default());
        start_version
    }

    /// Reads `keys` as client-go does. Returns each value, or `locked`.
    async fn get_in_batch(
        &self,
        keys: &[Key],
        version: u64,
        need_commit_ts: bool,
        committed: &[u64],
    ) -> Vec<Bytes> {
        let (node, mut context) = self.route(&keys[0]).await;
        context.as_mut().unwrap().committed_locks = committed.to_vec();
        let get = BatchGetRequest { context, keys: keys.to_vec(), version, need_commit_ts };
        let cmd = Some(batch_commands_request::request::Cmd::BatchGet(get));
        let requests = vec![batch_commands_request::Request { cmd }];
        let batch = tikvpb::BatchCommandsRequest { requests, request_ids: vec![1] };
        let mut batch: tikvpb::BatchCommandsResponse =
            self.call(node, "/tikvpb.Tikv/BatchCommands", &batch).await.unwrap();
        let Some(batch_commands_response::response::Cmd::BatchGet(response)) =
            batch.responses.remove(0).cmd
        else {
            panic!("the response is of another kind")
        };
        let shown = |pair: KvPair| match pair.error {
            Some(error) => error.locked.map(|_| "locked".into()).unwrap(),
            None => pair.value,
        };
        response.pairs.into_iter().map(shown).collect()
    }

    async fn get_at(&self, key: &Key, version: u64) -> GetResponse {
        tikv!(self, key, "KvGet", GetRequest { key: key.clone(), version } -> GetResponse)
    }
}

#[test]
fn readers_push_only_a_client_that_has_sent_a_min_commit_ts() {
    with_wire(async |wire| {
        for (keys, is_pushable) in [([key(0), key(4)], true), ([key(1), key(5)], false)] {
            // The lock gets a `min_commit_ts` from this commit, even if the client sends none.
            wire.store(&keys, 1, None).await;
            let start_version = wire.prewrite_all(&keys, is_pushable).await;
            let commit_version = wire.now().await;
            let read = wire.get_at(&keys[1], wire.now().await).await;
            assert_eq!(wire.get_at(&keys[1], u64::MAX).await.value, "v");
            let commit = async {
                sleep(millis(200)).await;
                tikv!(wire, keys[0], "KvCommit", CommitRequest {
                    keys: keys.to_vec(), start_version, commit_version
                } -> CommitResponse)
            };
            let (commit, (json, _)) = futures::join!(commit, wire.values(N1, &keys, None));
            let is_expired = commit.error.map(|it| it.commit_ts_expired.is_some());
            assert_eq!(is_expired, is_pushable.then_some(true));
            assert_eq!(read.error.is_some_and(|it| it.locked.is_some()), !is_pushable);
            assert_eq!(json[1].as_ref().unwrap().0, if is_pushable { "v" } else { "new" });
        }
    });
}

#[test]
fn a_lock_that_readers_cannot_push_still_expires() {
    with_wire(async |wire| {
        wire.prewrite_all(&[key(0)], false).await;
        sleep(4 * SECOND).await;
        assert!(wire.get_at(&key(0), wire.now().await).await.not_found);
        assert_eq!(wire.locks().await, 0);
    });
}

#[test]
fn a_scan_resolves_the_locks_of_a_committed_transaction_in_pages() {
    with_wire(async |wire| {
        let keys = many_keys(2000);
        let (region, leader) = wire.locate(&keys[0]).await;
        let entries = async || wire.status(leader, region).await.last_index.get();
        for reverse in [false, true] {
            let start_version = wire.prewrite_all(&keys, true).await;
            wire.commit_key(&keys[0], start_version).await;
            let (before, version) = (entries().await, wire.now().await);
            let pairs = tikv!(wire, keys[0], "KvScan", ScanRequest { limit: 9999, version, reverse } -> ScanResponse).pairs;
            let written = entries().await - before;
            assert!(written < 10, "{written} Raft entries");
            assert_eq!(pairs.iter().filter(|it| it.value == "new").count(), keys.len());
            assert_eq!(wire.locks().await, 0);
        }
    });
}

#[test]
fn a_read_does_not_ask_about_a_live_transaction_for_each_key() {
    with_wire(async |wire| {
        let keys = many_keys(100);
        wire.prewrite_all(&keys[..50], false).await;
        wire.prewrite_all(&keys[50..], true).await;
        let checks = Arc::new(AtomicUsize::new(0));
        let counter = checks.clone();
        wire.world.net.judge_calls(move |request| {
            if let RegionBody::Txn(command) = &request.body
                && let TxnCommand::CheckTxnStatus(_) = **command
            {
                counter.fetch_add(1, Relaxed);
            }
            CallVerdict::Deliver
        });
        let count = |values: Vec<TxnValue>| {
            let locks = values.iter().filter(|it| matches!(it, TxnValue::Locked(_)));
            (locks.count(), checks.swap(0, Relaxed))
        };
        // The network sees only the requests that go to another node.
        let node = wire.others(wire.locate(&keys[0]).await.1)[0];
        let (service, options) = (wire.service(node), wire.options(node, 10 * SECOND));
        let (view, range) = (ReadView::at(wire.timestamp().await), wire.shape(&keys[0]).range);
        let scan = ExternalScan {
            range,
            limit: 999,
            reverse: false,
            keys_only: false,
            step: 1,
            page_bytes: None,
        };
        let counts = [
            count(service.external_get(&keys, &view, &options).await.unwrap()),
            count(service.external_scan(scan, &view, &options).await.unwrap()),
        ];
        assert!(matches!(counts, [(50, 1..=10), (50, 1..=10)]), "locks and checks: {counts:?}");
    });
}

#[test]
fn rc_check_ts_reports_a_blocking_lock_as_a_write_conflict() {
    with_wire(async |wire| {
        wire.prewrite_async(&key(0), wire.now().await, vec![key(1)]).await;
        let (node, mut context) = wire.route(&key(0)).await;
        context.as_mut().unwrap().set_isolation_level(IsolationLevel::RcCheckTs);
        let request =
            GetRequest { context, key: key(0), version: wire.now().await, need_commit_ts: false };
        let response: GetResponse = wire.call(node, "/tikvpb.Tikv/KvGet", &request).await.unwrap();
        let reason = response.error.unwrap().conflict.map(|it| it.reason());
        assert_eq!(reason, Some(write_conflict::Reason::RcCheckTs));
    });
}

#[test]
fn rc_check_ts_reports_whatever_is_newer_than_the_read() {
    with_wire(async |wire| {
        let keys = many_keys(4);
        wire.hold_gc().await;
        wire.store(&keys, 1, None).await;
        let version = wire.now().await;
        wire.store(&keys[1..2], 1, None).await;
        let then = vec![TxnOp::Delete { key: keys[2].clone() }];
        wire.once(N1, OneShot { then, ..OneShot::default() }, 5 * SECOND).await.unwrap();
        wire.prewrite_all(&keys[3..], true).await;
        let (node, mut context) = wire.route(&keys[0]).await;
        context.as_mut().unwrap().set_isolation_level(IsolationLevel::RcCheckTs);
        let conflict = |error: Option<Box<KeyError>>| Some(error?.conflict.unwrap().key);
        for key in &keys {
            let get = GetRequest {
                context: context.clone(),
                key: key.clone(),
                version,
                need_commit_ts: false,
            };
            let found: GetResponse = wire.call(node, "/tikvpb.Tikv/KvGet", &get).await.unwrap();
            assert_eq!(conflict(found.error), (*key != keys[0]).then(|| key.clone()));
        }
        for (limit, expected) in [(1, None), (2, Some(keys[1].clone()))] {
            let scan =
                ScanRequest { context: context.clone(), limit, version, ..Default::default() };
            let mut found: ScanResponse =
                wire.call(node, "/tikvpb.Tikv/KvScan", &scan).await.unwrap();
            assert_eq!(conflict(found.pairs.remove(0).error), expected);
        }
    });
}

#[test]
fn the_commit_timestamp_comes_only_on_request() {
    with_wire(async |wire| {
        wire.store(&[key(0)], 1, None).await;
        let version = wire.now().await;
        for need_commit_ts in [false, true] {
            let one = tikv!(wire, key(0), "KvGet", GetRequest { key: key(0), version, need_commit_ts } -> GetResponse);
            let many = tikv!(wire, key(0), "KvBatchGet", BatchGetRequest { keys: vec![key(0)], version, need_commit_ts } -> BatchGetResponse);
            assert_eq!([one.commit_ts > 0, many.pairs[0].commit_ts > 0], [need_commit_ts; 2]);
        }
        let scan = tikv!(wire, key(0), "KvScan", ScanRequest { limit: 1, version } -> ScanResponse);
        assert_eq!((&scan.pairs[0].key, scan.pairs[0].commit_ts), (&key(0), 0));
    });
}

#[test]
fn client_go_gets_locks_untouched_and_reads_through_committed_ones() {
    with_wire(async |wire| {
        let keys = many_keys(4);
        wire.store(&keys, 1, None).await;
        let start = wire.prewrite_all(&keys[1..3], true).await;
        let get = async |need_commit_ts, committed: &[u64]| {
            wire.get_in_batch(&keys, wire.now().await, need_commit_ts, committed).await
        };
        assert_eq!(get(false, &[]).await, ["v", "locked", "locked", "v"]);
        assert_eq!(wire.get_in_batch(&keys[1..2], u64::MAX, false, &[]).await, ["v"]);
        assert_eq!(wire.get_in_batch(&keys[2..3], u64::MAX, false, &[]).await, ["locked"]);
        wire.commit_key(&keys[1], start).await;
        assert_eq!(get(false, &[]).await, ["v", "new", "locked", "v"]);
        for (need_commit_ts, locks_left) in [(false, 1), (true, 0)] {
            assert_eq!(get(need_commit_ts, &[start]).await, ["v", "new", "new", "v"]);
            assert_eq!(wire.locks().await, locks_left);
        }
    });
}

#[test]
fn a_user_cannot_read_an_uncommitted_value_by_calling_it_committed() {
    with_wire(async |wire| {
        let keys = many_keys(1);
        wire.store(&keys, 1, None).await;
        let start = wire.prewrite_all(&keys, true).await;
        permissions::create_users(wire);
        wire.token.set("troupe_owner");
        assert_eq!(wire.get_in_batch(&keys, wire.now().await, false, &[start]).await, ["v"]);
    });
}

#[test]
fn a_get_of_many_locked_keys_takes_few_reads() {
    with_wire(async |wire| {
        let keys = many_keys(1000);
        wire.prewrite_all(&keys, true).await;
        let reads = Arc::new(AtomicUsize::new(0));
        let counter = reads.clone();
        wire.world.net.judge_calls(move |request| {
            counter.fetch_add(matches!(request.body, RegionBody::Read { .. }).into(), Relaxed);
            CallVerdict::Deliver
        });
        let node = wire.others(wire.locate(&keys[0]).await.1)[0];
        let (view, options) =
            (ReadView::at(wire.timestamp().await), wire.options(node, 60 * SECOND));
        let values =
            wire.service(node).external_get_or_locks(&keys, &view, false, &options).await.unwrap();
        assert_eq!(values.iter().filter(|it| matches!(it, TxnValue::Locked(_))).count(), 1000);
        assert!((1..40).contains(&reads.load(Relaxed)), "{reads:?}");
    });
}
