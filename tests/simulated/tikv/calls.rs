//! The responses to calls and options that clients rarely use.
use super::transactions::put;
use super::*;
use kvrpcpb::*;
use troupe_grpc_api::proto::tikvpb::batch_commands_request::{Request, request::Cmd};
use troupe_grpc_api::proto::tikvpb::batch_commands_response::response::Cmd as Reply;
use troupe_grpc_api::proto::tikvpb::{BatchCommandsRequest, BatchCommandsResponse};
use troupe_jobs::{NewJob, Task};
use troupe_tests::sim::node::Plan;
use troupe_types::txn::session::{OneShot, TxnOp};

#[test]
fn the_mvcc_calls_show_the_lock_and_the_versions_of_a_key() {
    with_wire(async |wire| {
        let first = wire.now().await;
        wire.prewrite_key(&key(0), &key(0), first).await;
        wire.commit_key(&key(0), first).await;
        let second = wire.now().await;
        wire.prewrite_key(&key(0), &key(1), second).await;
        let info = tikv!(wire, key(0), "MvccGetByKey", MvccGetByKeyRequest { key: key(0) } -> MvccGetByKeyResponse).info;
        let MvccInfo { lock: Some(lock), writes } = info.clone().unwrap() else {
            panic!("{info:?}")
        };
        assert_eq!((lock.start_ts, lock.primary, lock.ttl), (second, key(1), 60_000));
        let [write] = &writes[..] else { panic!("{writes:?}") };
        assert_eq!((write.r#type(), write.start_ts), (Op::Put, first));
        assert!(write.short_value == "new" && (first + 1..second).contains(&write.commit_ts));
        let by_start = async |start_ts| tikv!(wire, key(0), "MvccGetByStartTs", MvccGetByStartTsRequest { start_ts } -> MvccGetByStartTsResponse);
        for found in [by_start(first).await, by_start(second).await] {
            assert_eq!((found.key, &found.info), (key(0), &info));
        }
        assert_eq!(by_start(wire.now().await).await, Default::default());
    });
}

#[test]
fn exactly_one_node_reports_a_lock_wait() {
    with_wire(async |wire| {
        let (holder, waiter, key) = (wire.now().await, wire.now().await, key(0));
        wire.lock(&key, holder, 0).await;
        let list = async {
            sleep(millis(300)).await;
            let mut waits = Vec::new();
            for node in wire.world.ids() {
                let info: GetLockWaitInfoResponse =
                    wire.call(node, "/tikvpb.Tikv/GetLockWaitInfo", &()).await.unwrap();
                waits.extend(info.entries.into_iter().map(|it| (it.txn, it.wait_for_txn, it.key)));
            }
            waits
        };
        let (waits, _) = futures::join!(list, wire.lock(&key, waiter, 0));
        assert_eq!(waits, [(waiter, holder, key)]);
    });
}

#[test]
fn a_check_of_a_secondary_finds_its_lock_or_its_commit_or_rolls_it_back() {
    with_wire(async |wire| {
        let check = async |key: Key, start_version| {
            tikv!(wire, key, "KvCheckSecondaryLocks", CheckSecondaryLocksRequest {
                keys: vec![key], start_version
            } -> CheckSecondaryLocksResponse)
        };
        let start = wire.now().await;
        let least = wire.prewrite_async(&key(0), start, Vec::new()).await.min_commit_ts;
        let locked = check(key(0), start).await;
        let locks =
            locked.locks.into_iter().map(|it| (it.key, it.min_commit_ts, it.use_async_commit));
        assert_eq!((Vec::from_iter(locks), locked.commit_ts), (vec![(key(0), least, true)], 0));
        tikv!(wire, key(0), "KvCommit", CommitRequest { keys: vec![key(0)], start_version: start, commit_version: least } -> ());
        let committed = check(key(0), start).await;
        assert_eq!((committed.locks.len(), committed.commit_ts), (0, least));
        let late = wire.now().await;
        assert_eq!(check(key(1), late).await, Default::default());
        assert!(wire.prewrite_async(&key(1), late, Vec::new()).await.errors[0].conflict.is_some());
    });
}

#[test]
fn only_strict_assertions_cover_a_key_with_a_pessimistic_lock() {
    use prewrite_request::PessimisticAction::{DoConstraintCheck, DoPessimisticCheck};
    with_wire(async |wire| {
        for (key, level, action, fails) in [
            (key(0), AssertionLevel::Strict, DoPessimisticCheck, true),
            (key(1), AssertionLevel::Fast, DoPessimisticCheck, false),
            (key(2), AssertionLevel::Fast, DoConstraintCheck, true),
            (key(3), AssertionLevel::Off, DoConstraintCheck, false),
        ] {
            let (ts, mut mutations) = (wire.now().await, put(&key));
            mutations[0].set_assertion(Assertion::Exist);
            if action == DoPessimisticCheck {
                wire.lock(&key, ts, 0).await;
            }
            let mut response = tikv!(wire, key, "KvPrewrite", PrewriteRequest {
                mutations, primary_lock: key, start_version: ts, for_update_ts: ts,
                pessimistic_actions: vec![action.into()], assertion_level: level.into()
            } -> PrewriteResponse);
            let failed = response.errors.pop().map(|it| it.assertion_failed.unwrap().assertion());
            assert_eq!(failed, fails.then_some(Assertion::Exist), "{level:?}, {action:?}");
        }
    });
}

#[test]
fn a_negative_wait_timeout_does_not_wait_and_zero_waits_a_second() {
    with_wire(async |wire| {
        wire.lock(&key(0), wire.now().await, 0).await;
        for (wait_timeout, expected_ms) in [(-1, 0..50), (300, 290..500), (0, 990..1200)] {
            let (ts, began) = (wire.now().await, tokio::time::Instant::now());
            assert!(wire.lock(&key(0), ts, wait_timeout).await.errors[0].locked.is_some());
            let ms = began.elapsed().as_millis();
            assert!(expected_ms.contains(&ms), "a timeout of {wait_timeout} took {ms} ms");
        }
    });
}

#[test]
fn a_lock_with_a_conflict_returns_the_newest_value_and_whether_it_exists() {
    with_wire(async |wire| {
        wire.store(&[key(1)], 1, None).await;
        let ts = wire.now().await;
        wire.store(&[key(0)], 1, None).await;
        let then = vec![TxnOp::Delete { key: key(1) }];
        wire.once(N1, OneShot { then, ..OneShot::default() }, SECOND).await.unwrap();
        for (key, value, exists) in [(key(0), "v", true), (key(1), "", false)] {
            let result = tikv!(wire, key, "KvPessimisticLock", PessimisticLockRequest {
                mutations: put(&key), primary_lock: key, start_version: ts, for_update_ts: ts,
                wake_up_mode: PessimisticLockWakeUpMode::WakeUpModeForceLock.into()
            } -> PessimisticLockResponse)
            .results
            .remove(0);
            assert_eq!(result.r#type(), PessimisticLockKeyResultType::LockResultLockedWithConflict);
            assert!(result.locked_with_conflict_ts > ts);
            assert_eq!((result.value, result.existence), (Bytes::from(value), exists));
        }
    });
}

/// Regression: it failed with a write conflict even if the key existed.
#[test]
fn a_forced_lock_on_existing_keys_tolerates_a_conflict_unless_the_key_is_gone() {
    with_wire(async |wire| {
        use PessimisticLockKeyResultType::*;
        let ts = wire.now().await;
        wire.store(&[key(0), key(1)], 1, None).await;
        let then = vec![TxnOp::Delete { key: key(1) }];
        wire.once(N1, OneShot { then, ..OneShot::default() }, SECOND).await.unwrap();
        for (key, expected, exists) in [
            (key(0), LockResultLockedWithConflict, true),
            (key(1), LockResultFailed, false),
            (key(2), LockResultNormal, false),
        ] {
            let PessimisticLockResponse { results, errors, .. } = tikv!(wire, key, "KvPessimisticLock", PessimisticLockRequest {
                mutations: put(&key), primary_lock: key.clone(), start_version: ts, for_update_ts: ts,
                lock_ttl: 20_000, lock_only_if_exists: true, return_values: true,
                wake_up_mode: PessimisticLockWakeUpMode::WakeUpModeForceLock.into()
            } -> PessimisticLockResponse);
            assert_eq!((results[0].r#type(), results[0].existence), (expected, exists));
            assert_eq!(results[0].value, if exists { "v" } else { "" });
            assert_eq!(errors.iter().any(|it| it.conflict.is_some()), expected == LockResultFailed);
            let other = wire.lock(&key, wire.now().await, -1).await;
            assert_eq!(other.errors.iter().any(|it| it.locked.is_some()), exists);
        }
    });
}

#[test]
fn a_commit_after_a_rollback_has_the_text_that_clients_match() {
    with_wire(async |wire| {
        let (start_version, commit_version) = (wire.now().await, wire.now().await);
        wire.prewrite_key(&key(0), &key(0), start_version).await;
        tikv!(wire, key(0), "KvBatchRollback", BatchRollbackRequest { keys: vec![key(0)], start_version } -> ());
        let commit = tikv!(wire, key(0), "KvCommit", CommitRequest { keys: vec![key(0)], start_version, commit_version } -> CommitResponse);
        let error = commit.error.unwrap();
        assert!(error.retryable.contains("TxnLockNotFound"), "{error:?}");
    });
}

#[test]
fn a_range_deletion_that_only_notifies_deletes_nothing() {
    with_wire(async |wire| {
        wire.store(&[key(0)], 1, None).await;
        for notify_only in [true, false] {
            let response = tikv!(wire, key(0), "KvDeleteRange", DeleteRangeRequest { start_key: key(0), notify_only } -> DeleteRangeResponse);
            assert_eq!(response, Default::default());
            assert_eq!(wire.values(N1, &[key(0)], None).await.0[0].is_some(), notify_only);
        }
    });
}

#[test]
fn destroying_a_range_erases_its_history_unless_a_job_needs_it() {
    with_wire(async |wire| {
        let keys = [key(0), key(1)];
        wire.store(&keys, 1, None).await;
        let before = wire.timestamp().await;
        let jobs = wire.idle_jobs(N1);
        let (task, at, range) =
            (Task::Flashback, Some(before), Some(troupe_types::KeyRange::single(&keys[0])));
        let job = NewJob { name: None, task, range, at, bytes_per_second: None, interval: None };
        jobs.create(job, &wire.options(N1, 9 * SECOND)).await.unwrap();
        for key in &keys {
            let end_key = troupe_types::key::successor(key);
            tikv!(wire, key, "UnsafeDestroyRange", UnsafeDestroyRangeRequest { start_key: key.clone(), end_key } -> ());
        }
        assert_eq!(wire.values(N1, &keys, None).await.0, [None, None]);
        assert!(wire.values(N1, &keys[..1], Some(before)).await.0[0].is_some());
        let (key, version) = (keys[1].clone(), before.get());
        let gone =
            tikv!(wire, key, "KvGet", GetRequest { key: key.clone(), version } -> GetResponse);
        assert!(gone.error.is_some_and(|it| it.abort.contains("safe point")));
    });
}

#[test]
fn a_job_that_starts_while_a_drop_waits_for_a_transaction_keeps_its_history() {
    in_cluster(Plan { gc_life_time: 600 * SECOND, ..plan(1) }, |cluster| async move {
        let wire = Wire::new(&cluster, TikvApi::V2);
        let (stored, locked) = (key(0), troupe_types::key::successor(&key(0)));
        wire.store(std::slice::from_ref(&stored), 1, None).await;
        let start_ts = wire.now().await;
        wire.prewrite_key(&locked, &locked, start_ts).await;
        let (start_key, end_key) = (stored.clone(), troupe_types::key::successor(&locked));
        let destroy = async {
            tikv!(wire, stored, "UnsafeDestroyRange", UnsafeDestroyRangeRequest { start_key, end_key } -> ());
        };
        let start_job = async {
            sleep(SECOND / 2).await;
            let (task, at) = (Task::Flashback, Some(wire.timestamp().await));
            let range = Some(troupe_types::KeyRange::single(&stored));
            let job =
                NewJob { name: None, task, range, at, bytes_per_second: None, interval: None };
            wire.idle_jobs(N1).create(job, &wire.options(N1, 9 * SECOND)).await.unwrap();
            wire.commit_key(&locked, start_ts).await;
            at
        };
        let ((), at) = futures::future::join(destroy, start_job).await;
        let keys = [stored];
        assert_eq!(wire.values(N1, &keys, None).await.0, [None]);
        assert!(wire.values(N1, &keys, at).await.0[0].is_some());
    });
}

/// Regression: it reported success, and deleted nothing.
#[test]
fn a_range_of_raw_keys_can_be_destroyed() {
    with_wire(async |wire| {
        let [a, b] = [b"a", b"b"].map(|name| raw_key(0, name));
        for key in [&a, &b] {
            tikv!(wire, key, "RawPut", RawPutRequest { key: key.clone() } -> ());
        }
        let destroy = async |end_key| {
            let context = wire.route(&a).await.1;
            let request = UnsafeDestroyRangeRequest { context, start_key: a.clone(), end_key };
            wire.call::<()>(N1, "/tikvpb.Tikv/UnsafeDestroyRange", &request).await
        };
        destroy(b.clone()).await.unwrap();
        assert!(!wire.has_raw(a.clone()).await);
        assert_eq!(destroy(key(0)).await.unwrap_err().code(), Code::InvalidArgument);
        assert!(wire.has_raw(b).await);
    });
}

#[test]
fn a_compare_and_swap_can_set_a_time_to_live_or_delete() {
    with_wire(async |wire| {
        let key = raw_key(0, b"k");
        tikv!(wire, key, "RawCompareAndSwap", RawCasRequest { key: key.clone(), value: "v".into(), previous_not_exist: true, ttl: 60 } -> ());
        let found = tikv!(wire, key, "RawGetKeyTTL", RawGetKeyTtlRequest { key: key.clone() } -> RawGetKeyTtlResponse);
        assert_eq!(found.ttl, 60);
        for (previous, succeeds) in [("other", false), ("v", true)] {
            let swap = tikv!(wire, key, "RawCompareAndSwap", RawCasRequest { key: key.clone(), previous_value: previous.into(), delete: true } -> RawCasResponse);
            assert_eq!((swap.succeed, wire.has_raw(key.clone()).await), (succeeds, !succeeds));
        }
    });
}

#[test]
fn the_responses_that_are_ready_share_a_message() {
    with_wire(async |wire| {
        let hints = [Cmd::GetHealthFeedback, Cmd::BroadcastTxnStatus];
        let requests = hints.map(|cmd| Request { cmd: Some(cmd(Ignored {})) }).into();
        let batch = BatchCommandsRequest { requests, request_ids: vec![1, 2] };
        let first: BatchCommandsResponse =
            wire.call(N1, "/tikvpb.Tikv/BatchCommands", &batch).await.unwrap();
        assert_eq!(first.request_ids, [1, 2]);
    });
}

#[test]
fn a_repeated_one_phase_commit_gets_the_first_response_and_writes_nothing() {
    with_wire(async |wire| {
        let start_version = wire.now().await;
        let commit = async || {
            tikv!(wire, key(0), "KvPrewrite", PrewriteRequest {
                mutations: put(&key(0)), primary_lock: key(0), start_version, try_one_pc: true
            } -> PrewriteResponse)
        };
        let first = commit().await;
        assert!(first.one_pc_commit_ts > start_version);
        wire.store(&[key(0)], 1, None).await;
        assert_eq!(commit().await, first);
        assert_eq!(wire.values(N1, &[key(0)], None).await.0.remove(0).unwrap().0, "v");
    });
}

#[test]
fn a_key_written_with_api_v1_ttl_expires() {
    in_cluster(plan(1), |cluster| async move {
        let wire = Wire::new(&cluster, TikvApi::V1Raw);
        let (node, mut context) = wire.route(&raw_key(0, b"k")).await;
        context.as_mut().unwrap().set_api_version(ApiVersion::V1ttl);
        let put = RawPutRequest { context, key: "k".into(), ttl: 2, ..Default::default() };
        let stored: RawPutResponse = wire.call(node, "/tikvpb.Tikv/RawPut", &put).await.unwrap();
        assert_eq!(stored, Default::default());
        let get = RawGetKeyTtlRequest { context: put.context, key: put.key, ..Default::default() };
        for (pause, expected) in [(Duration::ZERO, (2, false)), (3 * SECOND, (0, true))] {
            sleep(pause).await;
            let found: RawGetKeyTtlResponse =
                wire.call(node, "/tikvpb.Tikv/RawGetKeyTTL", &get).await.unwrap();
            assert_eq!((found.ttl, found.not_found), expected);
        }
    });
}

#[test]
fn an_unserved_call_is_unimplemented_but_does_not_end_a_batch_stream() {
    with_wire(async |wire| {
        for path in ["/tikvpb.Tikv/KvGC", "/tikvpb.Tikv/BatchCoprocessor", "/pdpb.PD/Bootstrap"] {
            let status = wire.call::<()>(N1, path, &()).await.unwrap_err();
            assert_eq!(status.code(), Code::Unimplemented, "{path}");
        }
        let mut stream = wire.open(N1, "/tikvpb.Tikv/BatchCommands", Bytes::new(), false).await;
        let mut send = async |cmd| {
            let requests = vec![Request { cmd: Some(cmd) }];
            let batch = BatchCommandsRequest { requests, request_ids: vec![1] };
            stream.input.unbounded_send(frame(&batch.encode_to_vec())).unwrap();
            stream.next::<BatchCommandsResponse>().await.unwrap().responses.remove(0).cmd.unwrap()
        };
        for cmd in [Cmd::Gc, Cmd::Import, Cmd::RawCoprocessor] {
            let reply = format!("{:?}", send(cmd(Ignored {})).await);
            assert!(reply.contains("NOT_SUPPORTED"), "{reply}");
        }
        assert!(matches!(send(Cmd::Empty(Default::default())).await, Reply::Empty(_)));
    });
}
