//! What client-go, and so TiDB, expects of locks. The node knows that client by its batches.
use super::*;
use crate::short_of_room::{RESERVE_BYTES, set_free, space_of};
use futures::future::join_all;
use troupe_types::raft_message::Room;

/// Like `tikv!`, in a batch. The fields at the end go into the context.
macro_rules! batched {
    ($wire:expr, $key:expr, $arm:ident, $request:ident { $($fields:tt)* } $(, $name:ident: $value:expr)*) => {{
        let (node, context) = $wire.route(&$key).await;
        $(let context = context.map(|it| Context { $name: $value, ..it });)*
        #[allow(clippy::needless_update)]
        let cmd = Some(Cmd::$arm($request { context, $($fields)*, ..Default::default() }));
        let Reply::$arm(response) = $wire.batch_of_one(node, Request { cmd }).await else { panic!("another reply") };
        response
    }};
}

const FORCE: i32 = PessimisticLockWakeUpMode::WakeUpModeForceLock as i32;

impl Wire {
    async fn batch_of_one(&self, node: NodeId, request: Request) -> Reply {
        let batch = BatchCommandsRequest { request_ids: vec![1], requests: vec![request] };
        let mut replies: BatchCommandsResponse =
            self.call(node, "/tikvpb.Tikv/BatchCommands", &batch).await.unwrap();
        replies.responses.remove(0).cmd.unwrap()
    }

    /// The tag is the timestamp.
    async fn lock_tagged(&self, key: &Key, ts: u64, wake_up_mode: i32) -> PessimisticLockResponse {
        batched!(self, key, PessimisticLock, PessimisticLockRequest {
            mutations: put(key), primary_lock: key.clone(), start_version: ts, for_update_ts: ts, lock_ttl: 20_000, wake_up_mode
        }, resource_group_tag: ts.to_string().into())
    }

    /// Locks `key(i)` for an async commit of `key(0)` and `key(1)` that has expired already.
    async fn prewrite_expired(&self, i: u8, start_version: u64, max_commit_ts: u64) -> u64 {
        batched!(
            self,
            key(i),
            Prewrite,
            PrewriteRequest {
                mutations: put(&key(i)),
                primary_lock: key(0),
                start_version,
                max_commit_ts,
                use_async_commit: true,
                secondaries: vec![key(1)]
            }
        )
        .min_commit_ts
    }

    async fn status_of(&self, lock_ts: u64, force_sync_commit: bool) -> CheckTxnStatusResponse {
        let current_ts = self.now().await;
        batched!(
            self,
            key(0),
            CheckTxnStatus,
            CheckTxnStatusRequest { primary_key: key(0), lock_ts, current_ts, force_sync_commit }
        )
    }

    async fn secondary_of(&self, start_version: u64) -> CheckSecondaryLocksResponse {
        batched!(
            self,
            key(1),
            CheckSecondaryLocks,
            CheckSecondaryLocksRequest { keys: vec![key(1)], start_version }
        )
    }
}

/// Transaction `i` holds key `i` and asks for the next. The longer cycle is reported in part.
#[test]
fn a_deadlock_names_the_key_that_its_victim_holds_and_the_tags_from_all_nodes() {
    for length in [3, 20] {
        with_wire(async |wire| {
            wire.hold_gc().await;
            let (region, leader) = wire.locate(&key(1)).await;
            if leader == wire.locate(&key(0)).await.1 {
                wire.transfer(region, leader, wire.others(leader)[0]).await.unwrap();
                sleep(SECOND).await;
            }
            assert_ne!(wire.locate(&key(0)).await.1, wire.locate(&key(1)).await.1);
            let mut txns = Vec::new();
            for i in 0..length {
                let ts = wire.now().await;
                assert_eq!(wire.lock(&key(i), ts, -1).await.errors, []);
                txns.push((ts, key((i + 1) % length)));
            }
            let waits = txns.iter().zip(1..).map(async |((ts, wanted), number): (_, u8)| {
                sleep(millis(if number == length { 300 } else { 0 })).await;
                wire.lock_tagged(wanted, *ts, 0).await.errors.remove(0)
            });
            let found = join_all(waits).await.pop().unwrap().deadlock.unwrap();
            assert_eq!((found.lock_ts, found.lock_key), (txns[0].0, key(0)));
            assert_eq!(found.deadlock_key, key(length - 1));
            let held = found.wait_chain.iter().find(|it| it.key == found.deadlock_key).unwrap();
            assert_eq!(found.deadlock_key_hash, held.key_hash);
            assert!(found.wait_chain.iter().all(|it| it.resource_group_tag == it.txn.to_string()));
            if length == 20 {
                txns.drain(14..18);
            }
            assert_eq!(
                Vec::from_iter(found.wait_chain.into_iter().map(|it| (it.txn, it.key))),
                txns
            );
        });
    }
}

#[test]
fn woken_waiters_get_a_conflict_unless_they_force_the_lock() {
    with_wire(async |wire| {
        let (row, holder) = (key(0), wire.now().await);
        wire.lock(&row, holder, -1).await;
        let waiters = [(wire.now().await, 0), (wire.now().await, 0), (wire.now().await, FORCE)];
        let release = async {
            sleep(millis(200)).await;
            tikv!(wire, row, "KVPessimisticRollback", PessimisticRollbackRequest { start_version: holder, for_update_ts: holder } -> ());
        };
        let waits = join_all(waiters.map(|(ts, mode)| wire.lock_tagged(&row, ts, mode)));
        let (responses, ()) = futures::join!(waits, release);
        for response in &responses[..2] {
            let conflict = response.errors[0].conflict.as_ref().unwrap();
            assert_eq!(
                (conflict.conflict_ts, conflict.reason()),
                (holder, write_conflict::Reason::PessimisticRetry)
            );
        }
        assert_eq!(responses[2].results, [PessimisticLockKeyResult::default()]);
    });
}

#[test]
fn waiters_that_restart_get_the_lock_in_order_after_one_conflict_each() {
    with_wire(async |wire| {
        let (row, order) = (key(0), RefCell::new(Vec::new()));
        let txns = [wire.now().await, wire.now().await, wire.now().await, wire.now().await];
        wire.lock(&row, txns[0], -1).await;
        let run = async |ts| {
            let mut conflicts = 0;
            while !wire.lock_tagged(&row, ts, 0).await.errors.is_empty() {
                conflicts += 1;
                sleep(millis(2)).await;
            }
            order.borrow_mut().push((ts, conflicts));
            sleep(millis(100)).await;
            tikv!(wire, row, "KVPessimisticRollback", PessimisticRollbackRequest {
                keys: vec![row.clone()], start_version: ts, for_update_ts: ts
            } -> ());
        };
        join_all(txns.map(&run)).await;
        assert_eq!(order.take(), Vec::from_iter(txns.into_iter().zip([0, 1, 1, 1])));
    });
}

#[test]
fn a_lock_request_does_not_overtake_a_rollback() {
    with_wire(async |wire| {
        let (row, start_version, next) = (key(0), wire.now().await, wire.now().await);
        wire.lock(&key(4), start_version, -1).await;
        wire.prewrite_key(&row, &key(4), start_version).await;
        batched!(
            wire,
            row,
            BatchRollback,
            BatchRollbackRequest { keys: vec![key(4)], start_version }
        );
        let roll_back = async {
            batched!(
                wire,
                row,
                BatchRollback,
                BatchRollbackRequest { keys: vec![row.clone()], start_version }
            )
        };
        let (rolled_back, locked) = futures::join!(roll_back, wire.lock_tagged(&row, next, 0));
        assert_eq!((rolled_back, locked), Default::default());
    });
}

#[test]
fn a_forced_lock_returns_a_newer_row_and_does_not_call_it_a_duplicate() {
    with_wire(async |wire| {
        let start_version = wire.now().await;
        wire.store(&[key(0)], 1, None).await;
        for (for_update_ts, is_visible) in [(start_version, false), (wire.now().await, true)] {
            let mutations = vec![Mutation {
                key: key(0),
                assertion: Assertion::NotExist.into(),
                ..Default::default()
            }];
            let error = batched!(
                wire,
                key(0),
                PessimisticLock,
                PessimisticLockRequest {
                    mutations,
                    primary_lock: key(0),
                    start_version,
                    for_update_ts,
                    wake_up_mode: FORCE
                }
            )
            .errors
            .remove(0);
            assert_eq!(
                (error.already_exist.is_some(), error.conflict.is_some()),
                (is_visible, !is_visible)
            );
        }
        assert_eq!(wire.lock_tagged(&key(0), start_version, FORCE).await.results[0].value, "v");
    });
}

#[test]
fn a_lock_request_returns_values_of_any_total_size() {
    with_wire(async |wire| {
        wire.hold_gc().await;
        let keys = Vec::from_iter((0..36).map(|i| txn_key(0, &[b'k', i])));
        for key in keys.chunks(1) {
            wire.store(key, 1_000_000, None).await;
        }
        let (ts, mutations) = (wire.now().await, keys.iter().flat_map(put).collect());
        let response = tikv!(wire, keys[0], "KvPessimisticLock", PessimisticLockRequest {
            mutations, primary_lock: keys[0].clone(), start_version: ts, for_update_ts: ts, return_values: true
        } -> PessimisticLockResponse);
        assert_eq!((response.region_error, response.errors), (None, vec![]));
        assert_eq!(Vec::from_iter(response.values.iter().map(Bytes::len)), [1_000_000; 36]);
    });
}

#[test]
fn the_primary_has_committed_before_a_client_learns_that_its_secondaries_were_locked() {
    with_wire(async |wire| {
        wire.hold_gc().await;
        let start_version = wire.now().await;
        let first = wire.prewrite_expired(0, start_version, u64::MAX).await;
        let shown = wire.status_of(start_version, false).await.lock_info.unwrap();
        assert_eq!((shown.use_async_commit, shown.secondaries), (true, vec![key(1)]));
        let commit_ts = first.max(wire.prewrite_expired(1, start_version, u64::MAX).await);
        let expected = CheckSecondaryLocksResponse { commit_ts, ..Default::default() };
        assert_eq!(wire.secondary_of(start_version).await, expected);
        assert_eq!(wire.status_of(start_version, false).await.commit_version, commit_ts);
    });
}

#[test]
fn the_node_decides_an_async_commit_without_secondaries() {
    with_wire(async |wire| {
        wire.hold_gc().await;
        let start_version = wire.now().await;
        let least = wire.prewrite_async(&key(0), start_version, Vec::new()).await.min_commit_ts;
        assert!(!wire.status_of(start_version, false).await.lock_info.unwrap().use_async_commit);
        sleep(4 * SECOND).await;
        assert_eq!(wire.status_of(start_version, false).await.commit_version, least);
    });
}

#[test]
fn a_client_rolls_back_an_async_commit_that_has_fallen_back() {
    with_wire(async |wire| {
        wire.hold_gc().await;
        let start_version = wire.now().await;
        wire.prewrite_expired(0, start_version, u64::MAX).await;
        assert_eq!(wire.prewrite_expired(1, start_version, 1).await, 0);
        assert!(wire.status_of(start_version, false).await.lock_info.unwrap().use_async_commit);
        assert!(!wire.secondary_of(start_version).await.locks[0].use_async_commit);
        assert_eq!(wire.status_of(start_version, true).await.action(), Action::TtlExpireRollback);
    });
}

#[test]
fn a_pessimistic_prewrite_waits_only_for_an_async_commit() {
    with_wire(async |wire| {
        wire.prewrite_key(&key(0), &key(0), wire.now().await).await;
        wire.prewrite_async(&key(4), wire.now().await, Vec::new()).await;
        let start_version = wire.now().await;
        for (for_update_ts, expected) in [(0, [60_000, 3000]), (start_version, [0, 3000])] {
            let errors = batched!(
                wire,
                key(0),
                Prewrite,
                PrewriteRequest {
                    mutations: [put(&key(0)), put(&key(4))].concat(),
                    pessimistic_actions: vec![0, 0],
                    primary_lock: key(1),
                    start_version,
                    for_update_ts
                }
            )
            .errors;
            assert_eq!(
                Vec::from_iter(errors.into_iter().map(|it| it.locked.unwrap().lock_ttl)),
                expected
            );
        }
    });
}

#[test]
fn a_prewrite_may_ask_for_the_reserve_until_the_disk_is_full() {
    let small = troupe_tests::sim::plan::Plan { space_of, reserve_bytes: RESERVE_BYTES, ..plan(1) };
    in_cluster(small, |cluster| async move {
        let wire = Wire::new(&cluster, TikvApi::V2);
        let is_stored = async |i: u8, option: DiskFullOpt| {
            // A refusal moves the leader.
            sleep(5 * SECOND).await;
            let start_version = wire.now().await;
            let response = batched!(wire, key(i), Prewrite, PrewriteRequest {
                mutations: put(&key(i)), primary_lock: key(i), start_version, try_one_pc: true
            }, disk_full_opt: option.into());
            let is_refused = response.region_error.is_some_and(|it| it.disk_full.is_some());
            assert_ne!(wire.exists(key(i)).await, is_refused);
            !is_refused
        };
        for (i, free, room) in [(0, RESERVE_BYTES / 2, Room::Short), (4, 0, Room::Exhausted)] {
            for node in wire.world.ids() {
                set_free(&cluster, node, free, room).await;
            }
            assert!(!is_stored(i, DiskFullOpt::NotAllowedOnFull).await);
            assert_eq!(is_stored(i, DiskFullOpt::AllowedOnAlmostFull).await, room == Room::Short);
        }
    });
}
