//! The rules that clients who coordinate their own transactions rely on.
mod client_go;

use super::*;
use kvrpcpb::*;
use troupe_grpc_api::proto::tikvpb::batch_commands_request::{Request, request::Cmd};
use troupe_grpc_api::proto::tikvpb::batch_commands_response::response::Cmd as Reply;
use troupe_grpc_api::proto::tikvpb::{BatchCommandsRequest, BatchCommandsResponse};
use troupe_tests::sim::net::CallVerdict;
use troupe_types::request::RegionBody;
use troupe_types::txn::session::{OneShot, TxnMode, TxnOp, TxnSettings};
use troupe_types::txn::{TxnCommand, TxnReply};

pub(super) fn put(key: &Key) -> Vec<Mutation> {
    vec![Mutation { key: key.clone(), value: "new".into(), ..Default::default() }]
}

impl Wire {
    pub(super) async fn store(&self, keys: &[Key], bytes: usize, ttl_ms: Option<u64>) {
        let then = keys
            .iter()
            .map(|key| TxnOp::Put { key: key.clone(), value: vec![b'v'; bytes].into(), ttl_ms })
            .collect();
        self.once(N1, OneShot { then, ..OneShot::default() }, 5 * SECOND).await.unwrap();
    }

    pub(super) async fn prewrite_async(
        &self,
        key: &Key,
        start_version: u64,
        secondaries: Vec<Key>,
    ) -> PrewriteResponse {
        tikv!(self, key, "KvPrewrite", PrewriteRequest {
            mutations: put(key), primary_lock: key.clone(), start_version, lock_ttl: 3000, use_async_commit: true, secondaries
        } -> PrewriteResponse)
    }

    pub(super) async fn prewrite_key(&self, key: &Key, primary: &Key, start_version: u64) {
        let response = tikv!(self, key, "KvPrewrite", PrewriteRequest {
            mutations: put(key), primary_lock: primary.clone(), start_version, lock_ttl: 60_000, min_commit_ts: start_version + 1
        } -> PrewriteResponse);
        assert_eq!(response, Default::default());
    }

    pub(super) async fn commit_key(&self, key: &Key, start_version: u64) {
        let (keys, commit_version) = (vec![key.clone()], self.now().await);
        let response = tikv!(self, key, "KvCommit", CommitRequest { keys, start_version, commit_version } -> CommitResponse);
        assert_eq!(response.commit_version, commit_version, "{response:?}");
    }

    async fn exists(&self, key: Key) -> bool {
        self.values(N1, &[key], None).await.0[0].is_some()
    }

    pub(super) async fn lock(
        &self,
        key: &Key,
        ts: u64,
        wait_timeout: i64,
    ) -> PessimisticLockResponse {
        tikv!(self, key, "KvPessimisticLock", PessimisticLockRequest {
            mutations: put(key), primary_lock: key.clone(), start_version: ts, for_update_ts: ts, lock_ttl: 20_000, wait_timeout
        } -> PessimisticLockResponse)
    }
}

#[test]
fn a_scan_fills_its_page_past_large_values_and_locks() {
    with_wire(async |wire| {
        let keys = [b"k1", b"k2", b"k3", b"k4", b"k5"].map(|it| txn_key(0, it));
        wire.store(&keys, 300_000, None).await;
        wire.prewrite_async(&keys[2], wire.now().await, vec![key(0)]).await;
        let version = wire.now().await;
        for (reverse, expected) in [(false, [0, 1, 2, 3]), (true, [4, 3, 2, 1])] {
            let pairs = tikv!(wire, keys[0], "KvScan", ScanRequest { limit: 4, version, reverse } -> ScanResponse).pairs;
            let found = Vec::from_iter(pairs.iter().map(|it| (&it.key, it.error.is_some())));
            assert_eq!(found, expected.map(|i| (&keys[i], i == 2)));
        }
        let pairs = tikv!(wire, keys[0], "KvBatchGet", BatchGetRequest { keys: keys.to_vec(), version } -> BatchGetResponse).pairs;
        assert_eq!(
            Vec::from_iter(pairs.iter().map(|it| it.error.is_some())),
            [false, false, true, false, false]
        );
    });
}

#[test]
fn the_largest_timestamp_reads_the_present_and_others_from_the_future_are_refused() {
    with_wire(async |wire| {
        let get = async |version| tikv!(wire, key(0), "KvGet", GetRequest { key: key(0), version } -> GetResponse);
        wire.store(&[key(0)], 1, Some(1000)).await;
        assert_eq!(get(u64::MAX).await.value, "v");
        assert!(get(u64::MAX - 1).await.error.unwrap().abort.contains("in the future"));
        let refused = tikv!(wire, key(0), "KvScan", ScanRequest { limit: 9, version: u64::MAX - 1 } -> ScanResponse);
        assert!(refused.pairs[0].error.is_some(), "some clients look only here");
        sleep(2 * SECOND).await;
        assert!(get(u64::MAX).await.not_found);
        assert_eq!(
            tikv!(wire, key(0), "KvScan", ScanRequest { limit: 9, version: u64::MAX } -> ScanResponse),
            Default::default()
        );
        let least = wire.prewrite_async(&key(0), wire.now().await, Vec::new()).await.min_commit_ts;
        assert!((1..=wire.now().await).contains(&least));
    });
}

#[test]
fn an_old_client_cannot_clean_up_an_async_commit() {
    with_wire(async |wire| {
        let start_version = wire.now().await;
        let first = wire.prewrite_async(&key(0), start_version, Vec::new()).await;
        let cleaned = tikv!(wire, key(0), "KvCleanup", CleanupRequest { key: key(0), start_version } -> CleanupResponse);
        assert_eq!(cleaned.commit_version, first.min_commit_ts);
        assert_eq!(
            wire.prewrite_async(&key(0), start_version, Vec::new()).await,
            first,
            "a late repeat"
        );
    });
}

#[test]
fn a_client_never_sees_a_lock_whose_primary_it_cannot_address() {
    with_wire(async |wire| {
        let id = wire
            .begin(N1, TxnSettings { mode: TxnMode::Pessimistic, ..TxnSettings::default() })
            .await;
        wire.ops(N1, id, vec![TxnOp::Delete { key: key(0) }]).await.unwrap();
        let ts = wire.now().await;
        for errors in [
            wire.lock(&key(0), ts, -1).await.errors,
            wire.prewrite_async(&key(0), ts, Vec::new()).await.errors,
        ] {
            assert_eq!(errors[0].conflict.as_ref().unwrap().conflict_ts, id.start_ts.get());
        }
        assert_eq!(
            tikv!(wire, key(0), "KvScanLock", ScanLockRequest { max_version: ts } -> ScanLockResponse),
            Default::default()
        );
    });
}

#[test]
fn a_heartbeat_raises_the_commit_timestamp_and_a_rollback_needs_no_keys() {
    with_wire(async |wire| {
        let (start_version, min_commit_ts) = (wire.now().await, wire.now().await);
        let locks = async || {
            tikv!(wire, key(0), "KvScanLock", ScanLockRequest { max_version: u64::MAX } -> ScanLockResponse).locks
        };
        futures::join!(async { wire.lock(&key(0), start_version, 0).await }, async {
            wire.lock(&key(4), start_version, 0).await
        });
        tikv!(wire, key(0), "KvTxnHeartBeat", TxnHeartBeatRequest { primary_lock: key(0), start_version, min_commit_ts } -> ());
        assert_eq!(
            Vec::from_iter(locks().await.iter().map(|it| it.min_commit_ts)),
            [min_commit_ts, 0]
        );
        tikv!(wire, key(0), "KVPessimisticRollback", PessimisticRollbackRequest { start_version, for_update_ts: u64::MAX } -> ());
        assert_eq!(locks().await, []);
    });
}

#[test]
fn a_waiting_lock_does_not_hold_up_its_batch() {
    with_wire(async |wire| {
        wire.lock(&key(0), wire.now().await, 0).await;
        let (ts, (node, context)) = (wire.now().await, wire.route(&key(0)).await);
        let get = Cmd::Get(GetRequest {
            context: context.clone(),
            key: key(0),
            version: ts,
            need_commit_ts: false,
        });
        let lock = PessimisticLockRequest {
            context,
            mutations: put(&key(0)),
            primary_lock: key(0),
            start_version: ts,
            for_update_ts: ts,
            ..Default::default()
        };
        let batch = |id, cmd| {
            frame(
                &BatchCommandsRequest {
                    request_ids: vec![id],
                    requests: vec![Request { cmd: Some(cmd) }],
                }
                .encode_to_vec(),
            )
        };
        let mut stream = wire
            .open(node, "/tikvpb.Tikv/BatchCommands", batch(1, Cmd::PessimisticLock(lock)), false)
            .await;
        sleep(millis(500)).await;
        stream.input.unbounded_send(batch(2, get)).unwrap();
        for id in [2, 1] {
            assert_eq!(stream.next::<BatchCommandsResponse>().await.unwrap().request_ids, [id]);
        }
    });
}

#[test]
fn a_client_may_not_bypass_an_index() {
    with_wire(async |wire| {
        let (early, start_version) = (txn_key(0, b"q0"), wire.now().await);
        wire.hold_gc().await;
        wire.prewrite_key(&early, &early, start_version).await;
        assert!(
            wire.service(N1).env().timeout(14 * SECOND, wire.build_index("n")).await.is_none(),
            "the build must wait"
        );
        wire.commit_key(&early, start_version).await;
        wire.build_index("n").await;
        let errors =
            wire.prewrite_async(&txn_key(0, b"q1"), wire.now().await, Vec::new()).await.errors;
        assert!(errors[0].abort.starts_with("NOT_SUPPORTED"), "{errors:?}");
    });
}

#[test]
fn a_prewrite_that_arrives_after_an_index_was_built_does_not_commit() {
    with_wire(async |wire| {
        wire.hold_gc().await;
        let (document, holder) = (txn_key(0, b"q0"), wire.now().await);
        wire.lock(&document, holder, 0).await;
        // The request itself meets the lock, and its copy arrives much later.
        wire.world.net.judge_calls(|request| match &request.body {
            RegionBody::Txn(command) if !command.mutations().is_empty() => {
                CallVerdict::Repeat(vec![20_000])
            }
            _ => CallVerdict::Deliver,
        });
        let gateway = wire.others(wire.locate(&document).await.1)[0];
        let late = troupe_types::txn::Prewrite {
            try_one_pc: true,
            ..crate::transactions::prewrite(
                std::slice::from_ref(&document),
                0,
                wire.timestamp().await,
            )
        };
        let options = wire.options(gateway, SECOND);
        let reply =
            wire.service(gateway).external_command(TxnCommand::Prewrite(late), &options).await;
        assert!(matches!(reply, Ok(TxnReply::Blocked(_))), "{reply:?}");
        wire.world.net.judge_calls(|_| CallVerdict::Deliver);
        tikv!(wire, document, "KVPessimisticRollback", PessimisticRollbackRequest {
            start_version: holder, for_update_ts: holder
        } -> PessimisticRollbackResponse);
        futures::join!(wire.build_index("n"), sleep(21 * SECOND));
        assert_eq!(
            wire.locks().await,
            1,
            "the copy has arrived, and has fallen back to two phases"
        );
        assert!(!wire.exists(document).await);
    });
}

#[test]
fn a_client_without_a_limit_on_its_commit_timestamp_gets_an_error_instead_of_a_fallback() {
    with_wire(async |wire| {
        let start_version = wire.now().await;
        wire.prewrite_key(&key(0), &key(0), start_version).await;
        let response = wire.prewrite_async(&key(0), start_version, Vec::new()).await;
        assert!(response.errors[0].conflict.is_some(), "{response:?}");
    });
}

#[test]
fn a_rollback_asks_the_primary_about_locks_beyond_the_first_page() {
    with_wire(async |wire| {
        let (other, start_version) = (wire.now().await, wire.now().await);
        let keys = Vec::from_iter((0..1100).map(|i| txn_key(0, format!("k{i:04}").as_bytes())));
        let (last, others) = keys.split_last().unwrap();
        let mutations = others.iter().flat_map(put).collect();
        tikv!(wire, last, "KvPrewrite", PrewriteRequest {
            mutations, primary_lock: keys[0].clone(), start_version: other, lock_ttl: 60_000
        } -> PrewriteResponse);
        wire.prewrite_key(&key(0), &key(0), start_version).await;
        wire.prewrite_key(last, &key(0), start_version).await;
        wire.commit_key(&key(0), start_version).await;
        let response = tikv!(wire, last, "KvResolveLock", ResolveLockRequest {
            start_version, keys: vec![keys[0].clone(), last.clone()]
        } -> ResolveLockResponse);
        assert!(response.error.is_some() && wire.exists(last.clone()).await, "{response:?}");
    });
}

#[test]
fn a_follower_serves_stale_reads_at_its_safe_timestamp_without_the_leader() {
    let resolving = troupe_tests::sim::plan::Plan { balances: true, ..plan(1) };
    in_cluster(resolving, |cluster| async move {
        let wire = Wire::new(&cluster, TikvApi::V2);
        wire.store(&[key(0)], 1, None).await;
        let written = wire.now().await;
        sleep(3 * SECOND).await;
        let (leader, context) = wire.route(&key(0)).await;
        let follower = wire.others(leader)[0];
        let safe: StoreSafeTsResponse =
            wire.call(follower, "/tikvpb.Tikv/GetStoreSafeTS", &()).await.unwrap();
        assert!((written..wire.now().await).contains(&safe.safe_ts), "{safe:?}");
        let context = context.map(|it| Context { stale_read: true, ..it });
        let request =
            GetRequest { context, key: key(0), version: safe.safe_ts, need_commit_ts: false };
        // The first request also looks up the Region.
        for is_isolated in [false, true] {
            wire.world.set_isolated(leader, is_isolated);
            let found: GetResponse =
                wire.call(follower, "/tikvpb.Tikv/KvGet", &request).await.unwrap();
            assert_eq!(found.value, "v", "{found:?}");
        }
    });
}

#[test]
fn a_secondary_of_a_committed_transaction_cannot_be_rolled_back() {
    with_wire(async |wire| {
        let start_version = wire.now().await;
        for i in [0, 1] {
            wire.prewrite_key(&key(i), &key(0), start_version).await;
        }
        wire.commit_key(&key(0), start_version).await;
        tikv!(wire, key(1), "KvBatchRollback", BatchRollbackRequest { keys: vec![key(1)], start_version } -> ());
        tikv!(wire, key(1), "KvResolveLock", ResolveLockRequest { start_version } -> ());
        assert!(wire.exists(key(1)).await);
    });
}

#[test]
fn an_async_commit_survives_a_secondary_that_is_only_checked() {
    with_wire(async |wire| {
        let (start_version, mut mutations) = (wire.now().await, put(&key(0)));
        mutations.push(Mutation {
            key: key(4),
            op: Op::CheckNotExists.into(),
            ..Default::default()
        });
        tikv!(wire, key(0), "KvPrewrite", PrewriteRequest {
            mutations, primary_lock: key(0), start_version, use_async_commit: true, secondaries: vec![key(4)], txn_size: u64::MAX
        } -> ());
        assert!(wire.exists(key(0)).await);
    });
}

#[test]
fn a_borrowed_start_timestamp_does_not_decide_another_transaction() {
    with_wire(async |wire| {
        let start_version = wire.now().await;
        for (i, primary) in [(0, 0), (1, 0), (2, 2)] {
            wire.prewrite_key(&key(i), &key(primary), start_version).await;
        }
        wire.commit_key(&key(0), start_version).await;
        assert_eq!([wire.exists(key(1)).await, wire.exists(key(2)).await], [true, false]);
    });
}

#[test]
fn locks_that_name_each_other_do_not_stop_garbage_collection() {
    with_wire(async |wire| {
        let start_version = wire.now().await;
        for (i, primary) in [(0, 1), (1, 0)] {
            wire.prewrite_key(&key(i), &key(primary), start_version).await;
        }
        wire.world
            .until("the locks to go", 120 * SECOND, || async { wire.locks().await == 0 })
            .await;
    });
}

/// A key that is only checked is not among the secondaries, so its failure leaves no trace.
#[test]
fn a_client_can_roll_back_an_async_commit_whose_keys_are_all_locked() {
    with_wire(async |wire| {
        let start_version = wire.now().await;
        wire.prewrite_async(&key(0), start_version, Vec::new()).await;
        tikv!(wire, key(0), "KvBatchRollback", BatchRollbackRequest { keys: vec![key(0)], start_version } -> ());
        assert!(!wire.exists(key(0)).await);
    });
}

#[test]
fn a_rollback_and_a_resolver_agree_on_an_async_commit() {
    with_wire(async |wire| {
        let mut outcomes = std::collections::BTreeSet::new();
        for delay in 0..40 {
            let [primary, secondary] = [0, 1].map(|i| Key::from([&key(i)[..], &[delay]].concat()));
            let start_version = wire.now().await;
            for key in [&primary, &secondary] {
                tikv!(wire, key, "KvPrewrite", PrewriteRequest {
                    mutations: put(key), primary_lock: primary.clone(), start_version, use_async_commit: true, secondaries: vec![secondary.clone()]
                } -> ());
            }
            let roll_back = async {
                sleep(millis(delay.into())).await;
                tikv!(wire, primary, "KvBatchRollback", BatchRollbackRequest { keys: vec![primary.clone()], start_version } -> ());
            };
            let read = async {
                sleep(millis(15)).await;
                wire.exists(secondary).await
            };
            outcomes.insert((futures::join!(read, roll_back).0, wire.exists(primary).await));
        }
        assert_eq!(outcomes, [(false, false), (true, true)].into());
    });
}

#[test]
fn clients_learn_nothing_from_which_to_decide_an_async_commit_differently() {
    with_wire(async |wire| {
        let start_version = wire.now().await;
        let least = wire.prewrite_async(&key(0), start_version, vec![key(2)]).await.min_commit_ts;
        assert!(!wire.exists(key(1)).await);
        let mutations =
            vec![Mutation { key: key(1), op: Op::CheckNotExists.into(), ..Default::default() }];
        let checked = tikv!(wire, key(1), "KvPrewrite", PrewriteRequest {
            mutations, primary_lock: key(0), start_version, use_async_commit: true, max_commit_ts: start_version
        } -> PrewriteResponse);
        assert!((1..=least).contains(&checked.min_commit_ts));
        let status = tikv!(wire, key(0), "KvCheckTxnStatus", CheckTxnStatusRequest {
            primary_key: key(0), lock_ts: start_version
        } -> CheckTxnStatusResponse);
        assert!(!status.lock_info.unwrap().use_async_commit);
    });
}

#[test]
fn a_second_commit_at_another_timestamp_does_not_succeed() {
    with_wire(async |wire| {
        let start_version = wire.now().await;
        wire.prewrite_key(&key(0), &key(0), start_version).await;
        wire.commit_key(&key(0), start_version).await;
        let ((node, context), commit_version) = (wire.route(&key(0)).await, wire.now().await);
        let again = CommitRequest {
            context,
            keys: vec![key(0)],
            start_version,
            commit_version,
            ..Default::default()
        };
        let status = wire.call::<()>(node, "/tikvpb.Tikv/KvCommit", &again).await.unwrap_err();
        assert_eq!(status.code(), Code::Unknown);
        let requests = vec![Request { cmd: Some(Cmd::Commit(again)) }];
        let batch = BatchCommandsRequest { request_ids: vec![1], requests };
        let replies: BatchCommandsResponse =
            wire.call(node, "/tikvpb.Tikv/BatchCommands", &batch).await.unwrap();
        let Some(Reply::Commit(response)) = &replies.responses[0].cmd else {
            panic!("{replies:?}")
        };
        assert!((start_version..commit_version).contains(&response.commit_version), "{response:?}");
    });
}

#[test]
fn a_prewrite_fails_if_an_index_is_created_while_it_waits() {
    with_wire(async |wire| {
        let document = txn_key(0, b"q0");
        let gateway = wire.wait_for_leader(troupe_types::SYSTEM_REGION).await;
        let ((region, first), leader) = (wire.locate(&document).await, wire.others(gateway)[0]);
        if first != leader {
            wire.transfer(region, first, leader).await.unwrap();
            wire.until("the transfer", 5 * SECOND, || wire.holder(region) == Some(leader)).await;
        }
        let prewrite = crate::transactions::prewrite(&[document], 0, wire.timestamp().await);
        let (service, options) = (wire.service(gateway), wire.options(gateway, 10 * SECOND));
        wire.world.hold(leader, true);
        let create = async {
            sleep(millis(200)).await;
            let fields = ["json.n".to_owned()];
            service.create_index("n".into(), txn_key(0, b"q"), &fields, &options).await.unwrap();
            wire.world.hold(leader, false);
        };
        let (reply, ()) = futures::join!(
            service.external_command(TxnCommand::Prewrite(prewrite), &options),
            create
        );
        assert_eq!(reply.unwrap_err().code, troupe_types::Code::NotSupported);
        assert_eq!(wire.locks().await, 1, "the first check has passed");
    });
}

#[test]
fn resolving_a_pessimistic_lock_does_not_undo_its_prewrite() {
    with_wire(async |wire| {
        let mut committed = 0;
        for delay in 0..40 {
            let [primary, secondary] = [0, 1].map(|i| Key::from([&key(i)[..], &[delay]].concat()));
            let start_version = wire.now().await;
            tikv!(wire, secondary, "KvPessimisticLock", PessimisticLockRequest {
                mutations: put(&secondary), primary_lock: primary.clone(), start_version, for_update_ts: start_version
            } -> ());
            let prewrite = async |key: &Key| {
                tikv!(wire, key, "KvPrewrite", PrewriteRequest {
                mutations: put(key), primary_lock: primary.clone(), start_version, for_update_ts: start_version,
                lock_ttl: 60_000, pessimistic_actions: vec![prewrite_request::PessimisticAction::DoPessimisticCheck.into()]
            } -> PrewriteResponse).errors.is_empty()
            };
            let resolve = async {
                sleep(millis(20)).await;
                tikv!(wire, secondary, "KvResolveLock", ResolveLockRequest { start_version } -> ());
            };
            let owner = async {
                sleep(millis(delay.into())).await;
                prewrite(&secondary).await
            };
            if futures::join!(owner, resolve).0 && prewrite(&primary).await {
                wire.commit_key(&primary, start_version).await;
                assert!(wire.exists(secondary).await, "with a delay of {delay} ms");
                committed += 1;
            }
        }
        assert!(committed > 0);
    });
}
