//! Shared locks, with the waits and the resolvers around them.
use super::*;
use futures::future::join_all;
use kvrpcpb::*;
use troupe_types::txn::session::{OneShot, TxnOp};

impl Wire {
    /// Locks `key(i)` for the transaction `ts`, whose primary is `key(3)`.
    async fn lock_as(&self, op: Op, i: u8, ts: u64, wait_timeout: i64) -> Option<KeyError> {
        let mutations = vec![Mutation { op: op.into(), key: key(i), ..Default::default() }];
        tikv!(self, key(i), "KvPessimisticLock", PessimisticLockRequest {
            mutations, primary_lock: key(3), start_version: ts, for_update_ts: ts, lock_ttl: 3000, wait_timeout
        } -> PessimisticLockResponse).errors.pop()
    }

    async fn share(&self, i: u8, ts: u64) -> Option<KeyError> {
        self.lock_as(Op::SharedPessimisticLock, i, ts, 0).await
    }

    async fn unlock(&self, i: u8, ts: u64) {
        tikv!(self, key(i), "KVPessimisticRollback", PessimisticRollbackRequest {
            start_version: ts, for_update_ts: ts
        } -> PessimisticRollbackResponse);
    }
}

#[test]
fn a_release_wakes_all_waiting_sharers_and_a_writer_waits_for_the_last() {
    with_wire(async |wire| {
        let [first, a, b, last] =
            [wire.now().await, wire.now().await, wire.now().await, wire.now().await];
        assert_eq!(wire.lock_as(Op::PessimisticLock, 0, first, -1).await, None);
        let release = async {
            sleep(millis(200)).await;
            wire.unlock(0, first).await;
        };
        let (errors, ()) = futures::join!(join_all([a, b].map(|ts| wire.share(0, ts))), release);
        assert_eq!(errors, [None, None]);
        for holder in [a, b] {
            let error = wire.lock_as(Op::PessimisticLock, 0, last, -1).await.unwrap();
            assert_eq!(error.locked.unwrap().lock_version, holder);
            wire.unlock(0, holder).await;
        }
        assert_eq!(wire.lock_as(Op::PessimisticLock, 0, last, -1).await, None);
        assert!(wire.share(3, a).await.unwrap().abort.contains("needs an exclusive lock"));
    });
}

#[test]
fn a_sharer_queues_behind_a_writer_until_the_writer_gives_up() {
    with_wire(async |wire| {
        let [holder, writer, late] = [wire.now().await, wire.now().await, wire.now().await];
        assert_eq!(wire.share(0, holder).await, None);
        let join = async {
            sleep(millis(100)).await;
            let began = tokio::time::Instant::now();
            (wire.share(0, late).await, began.elapsed())
        };
        let (refusal, (error, waited)) =
            futures::join!(wire.lock_as(Op::PessimisticLock, 0, writer, 500), join);
        assert!(refusal.unwrap().locked.is_some());
        assert!(error.is_none() && waited > millis(300), "{error:?} after {waited:?}");
    });
}

#[test]
fn a_deadlock_through_a_shared_lock_is_found_once_the_other_holders_have_left() {
    with_wire(async |wire| {
        let [bystander, sharer, writer] = [wire.now().await, wire.now().await, wire.now().await];
        assert_eq!([wire.share(0, bystander).await, wire.share(0, sharer).await], [None, None]);
        assert_eq!(wire.lock_as(Op::PessimisticLock, 1, writer, -1).await, None);
        let leave = async {
            sleep(millis(300)).await;
            wire.unlock(0, bystander).await;
        };
        let waits =
            [(0, writer), (1, sharer)].map(|(i, ts)| wire.lock_as(Op::PessimisticLock, i, ts, 0));
        let (errors, ()) = futures::join!(join_all(waits), leave);
        assert!(errors.iter().flatten().any(|it| it.deadlock.is_some()), "{errors:?}");
    });
}

#[test]
fn the_locks_of_dead_sharers_survive_a_leader_change_and_are_resolved() {
    with_wire(async |wire| {
        wire.hold_gc().await;
        for _ in 0..3 {
            assert_eq!(wire.share(0, wire.now().await).await, None);
        }
        let (region, leader) = wire.locate(&key(0)).await;
        wire.transfer(region, leader, wire.others(leader)[0]).await.unwrap();
        assert_eq!(wire.locks().await, 3);
        sleep(4 * SECOND).await;
        assert!(
            wire.lock_as(Op::PessimisticLock, 0, wire.now().await, -1)
                .await
                .unwrap()
                .locked
                .is_some()
        );
        assert_eq!(wire.locks().await, 1, "only the lock that the client was told of remains");
        let then = vec![TxnOp::Delete { key: key(0) }];
        wire.once(N1, OneShot { then, ..OneShot::default() }, 10 * SECOND).await.unwrap();
        assert_eq!(wire.locks().await, 0);
    });
}
