//! Tests against a complete single-replica Store, from the gateway interface down to the engine. This
//! file uses a small model of the commands; `real.rs` uses the real ones.
mod at_once;
mod changes;
mod full_disk;
mod model;
mod quarantine;
mod range_changes;
mod reads;
mod real;
mod snapshots;
mod splits;
mod world;

use model::{with_model, with_parts};
use world::*;

use super::*;
use crate::deadlock::DetectorClient;
use crate::store::inbox::LocalStores;
use crate::store::{StoreDisks, StoreHandle};
use crate::testing::create_replicas;
use crate::txn_scheduler::core::Input;
use crate::txn_scheduler::{SchedulerMessage, SchedulerParts};
use futures::future::BoxFuture;
use std::ops::ControlFlow;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use troupe_runtime::cell::ReplyTo;
use troupe_runtime::env::{Env, FaultPoint};
use troupe_runtime::registry::ActorId;
use troupe_runtime::supervision::Policy;
use troupe_runtime::testing::{InlineSpawner, InlineWorker, PlantedPanics, run, until};
use troupe_storage::StorageError;
use troupe_storage::engine::Cf;
use troupe_storage::engine::memory::MemoryEngine;
use troupe_storage::raft_log::memory::MemoryRaftLog;
use troupe_storage::txn::{Executed, TxnContext};
use troupe_transport::node::RegionService;
use troupe_transport::testing::FakeTransport;
use troupe_types::command::{TxnCf, TxnChange};
use troupe_types::error::NotReadyReason;
use troupe_types::key::encode_ordered;
use troupe_types::raft_message::RaftEnvelope;
use troupe_types::request::{AdminCommand, Consistency, RegionBody, RegionRequest, RegionResult};
use troupe_types::txn::gc::GcState;
use troupe_types::txn::session::SessionReply;
use troupe_types::txn::{
    Assertion, CheckTxnStatus, LockKind, Mutation, MutationOp, PessimisticAction, Prewrite,
    ReadView, TxnReply, TxnValue,
};
use troupe_types::{
    ClusterId, KeyRange, Peer, PeerId, ReadCommand, ReadReply, Region, SYSTEM_REGION, StoreId,
    TraceTags,
};

pub(super) fn prewrite(names: &[&str], start_ts: u64, is_async: bool) -> TxnCommand {
    let mutation = |name: &&str| Mutation {
        key: key(name),
        op: MutationOp::Put { value: "v".into(), expires_at: None },
        assertion: Assertion::None,
        pessimistic: PessimisticAction::Skip,
    };
    TxnCommand::Prewrite(Prewrite {
        mutations: names.iter().map(mutation).collect(),
        primary: key(names[0]),
        start_ts: Timestamp(start_ts),
        lock_ttl_ms: 3000,
        txn_size: 1,
        for_update_ts: Timestamp(0),
        for_update_ts_checks: Vec::new(),
        min_commit_ts: Timestamp(0),
        max_commit_ts: Timestamp(0),
        async_commit: is_async.then(Vec::new),
        try_one_pc: false,
    })
}

#[test]
fn the_first_of_two_conflicting_prewrites_wins() {
    run(|env| async {
        let world = World::start(env).await;
        let both = [10, 20].map(|start_ts| world.begin(prewrite(&["a", "b"], start_ts, false)));
        let mut answers = Vec::new();
        for one in both {
            answers.push(one.await.unwrap());
        }
        assert!(answers[0].starts_with("Prewritten"), "{answers:?}");
        assert!(answers[1].starts_with("Blocked"), "{answers:?}");
        assert_eq!(world.txn(commit(&["a", "b"], 10)).await, "Done");
        let again = world.txn(prewrite(&["a", "b"], 20, false)).await;
        assert!(again.starts_with("Prewritten"), "{again}");
    });
}

#[test]
fn releasing_a_lock_wakes_its_waiter() {
    run(|env| async {
        let world = World::start(env).await;
        assert!(world.txn(lock(&["a"], 10, Some(5000))).await.starts_with("Locked"));
        let second = world.begin(lock(&["a"], 20, Some(5000)));
        world.until_waiting(1).await;
        assert_eq!(world.txn(lock(&["a"], 30, None)).await, "locked by 10");
        assert_eq!(world.txn(commit(&["a"], 10)).await, "Done");
        assert!(second.await.unwrap().starts_with("Locked"));
        assert_eq!(world.waiting().await, 0);
        // The lock is never released, so the wait times out.
        let before = world.env.now();
        assert_eq!(world.txn(lock(&["a"], 30, Some(1500))).await, "locked by 20");
        let waited = world.env.now().since(before);
        assert!(waited >= Duration::from_millis(1500), "{waited:?}");
    });
}

/// B19, on a single leader: once a snapshot has been read, nothing commits below it.
#[test]
fn an_asynchronous_commit_lands_above_every_read_or_blocks_it() {
    run(|env| async {
        let world = World::start(env).await;
        world.until_prewritten("another", 10).await;
        assert!(!world.is_blocked("a", 500).await);
        world.log_worker.stall();
        let in_flight = world.begin(prewrite(&["a"], 100, true));
        let published = world.store.concurrency.clone();
        until("the lock is published", || published.published() == 1).await;
        // The transaction will commit at 501 or later, but its lock is not in the engine yet.
        for (ts, expected) in [(99, false), (500, false), (501, true), (900, true)] {
            let found = published.blocking(&key("a"), &ReadView::at(Timestamp(ts))).is_some();
            assert_eq!(found, expected, "at {ts}");
        }
        assert!(world.is_blocked("a", 501).await);
        assert!(!world.is_blocked("b", 501).await);
        world.log_worker.resume();
        let answer = in_flight.await.unwrap();
        assert!(answer.contains("min_commit_ts: 501"), "{answer}");
        assert_eq!(published.published(), 0, "the stored lock has taken over");
    });
}

/// B19, across leaders: a new leader does not know what was read from its predecessor.
#[test]
fn a_new_leader_chooses_no_commit_timestamp_until_max_ts_is_synced() {
    run(|env| async {
        let world = World::start(env).await;
        world.until_prewritten("a", 10).await;
        let view = world.store.router.get(REGION).unwrap().view;
        let term = view.delegate().unwrap().term;
        world.pd.is_deaf.store(true, Ordering::SeqCst);
        world.pd.clock.store(7000, Ordering::SeqCst);
        world.crash_at_next_tick();
        until("the replica crashes", || view.delegate().is_none()).await;
        world.until_led().await;
        assert!(world.store.router.get(REGION).unwrap().view.delegate().unwrap().term > term);
        let refused = world.serve(RegionBody::Txn(Box::new(prewrite(&["b"], 20, true)))).await;
        assert_eq!(refused, Err(RegionError::MaxTimestampNotSynced { region: REGION }));
        // Two-phase commit does not depend on `max_ts`.
        assert!(world.txn(prewrite(&["c"], 30, false)).await.starts_with("Prewritten"));
        world.pd.is_deaf.store(false, Ordering::SeqCst);
        until("the PD request is retried", || world.store.concurrency.max_ts().get() > 7000).await;
        let answer = world.until_prewritten("b", 20).await;
        assert!(answer.contains("min_commit_ts: 700"), "{answer}");
    });
}

/// In-memory locks do not outlive their term. The transaction's prewrite deals with the loss.
#[test]
fn locks_in_memory_are_lost_with_the_term() {
    run(|env| async {
        let world = World::start(env).await;
        assert!(world.txn(lock(&["a"], 10, Some(5000))).await.starts_with("Locked"));
        assert_eq!(world.txn(lock(&["a"], 20, None)).await, "locked by 10");
        let view = world.store.router.get(REGION).unwrap().view;
        world.crash_at_next_tick();
        until("the replica crashes", || view.delegate().is_none()).await;
        world.until_led().await;
        assert!(world.txn(lock(&["a"], 20, None)).await.starts_with("Locked"));
    });
}

/// The replica crashes while a write is in its log but not yet durable. The outcome is unknown, and
/// the latch is released only when the term is over.
#[test]
fn an_unknown_outcome_holds_the_latch_until_the_term_is_over() {
    run(|env| async {
        let world = World::start(env).await;
        world.log_worker.stall();
        let in_flight = world.begin(prewrite(&["a"], 10, false));
        until("the log write is queued", || world.log_worker.queued() > 0).await;
        let behind = world.begin(prewrite(&["a"], 20, false));
        world.crash_at_next_tick();
        let answer = in_flight.await.unwrap();
        assert!(answer.contains("unknown"), "{answer}");
        world.log_worker.resume();
        world.until_led().await;
        let behind = behind.await.unwrap();
        // The second prewrite can only run in a later term, whose leader has applied the first.
        let later = ["Blocked", "Region 7 is not ready", "Store 1 has no Region 7"];
        let is_told = later.iter().any(|start| behind.starts_with(start));
        assert!(is_told, "{behind}");
        assert!(world.txn(prewrite(&["a"], 20, false)).await.starts_with("Blocked"));
    });
}

#[test]
fn commands_with_the_wrong_epoch_or_range_are_rejected() {
    run(|env| async {
        let world = World::start(env).await;
        let older = RegionTarget { epoch: RegionEpoch { conf_ver: 1, version: 0 }, ..target() };
        let body = RegionBody::Txn(Box::new(commit(&["a"], 1)));
        let request = RegionRequest { store: STORE, target: older, body };
        let answer =
            world.stores.serve(request, world.env.now().after(Duration::from_secs(5))).await;
        assert!(matches!(answer, Err(RegionError::EpochNotMatch { .. })), "{answer:?}");
        let outside = TxnCommand::Commit {
            keys: vec![Key::from_static(b"r\0\0\0k")],
            start_ts: Timestamp(1),
            commit_ts: Timestamp(2),
        };
        let answer = world.serve(RegionBody::Txn(Box::new(outside))).await;
        assert_eq!(answer, Err(RegionError::KeyNotInRegion { region: REGION }));
    });
}

/// Regression test: the error named Region 0 instead of the replica's Region.
#[test]
fn the_error_for_a_crashed_replica_names_its_region() {
    run(|env| async {
        let world = World::start(env).await;
        let peer = world.store.router.get(REGION).unwrap();
        world.crash_at_next_tick();
        until("the replica crashes", || peer.view.delegate().is_none()).await;
        world.store.router.install(peer);
        let answer = world.serve(RegionBody::Status).await;
        let why = NotReadyReason::Restarting;
        assert_eq!(answer, Err(RegionError::NotReady { region: REGION, why }));
    });
}

#[test]
fn nothing_new_begins_below_the_safe_point() {
    run(|env| async {
        let world = World::start(env).await;
        world.store.safe_point.heard(Timestamp(100), world.env.now());
        let answer = world.txn(prewrite(&["a"], 99, false)).await;
        assert_eq!(answer, "timestamp 99 is below the safe point 100");
        assert!(world.txn(prewrite(&["a"], 100, false)).await.starts_with("Prewritten"));
        // A transaction that has already started may finish.
        assert_eq!(world.txn(commit(&["b"], 50)).await, "Done");
    });
}

/// When the scheduler crashes, queued commands fail with an unknown outcome and in-flight ones continue.
/// The next incarnation starts once those have finished.
#[test]
fn a_crashed_scheduler_restarts_once_nothing_is_in_flight() {
    run(|env| async {
        let world = World::start(env).await;
        world.log_worker.stall();
        let in_flight = world.begin(prewrite(&["a"], 10, false));
        until("the log write is queued", || world.log_worker.queued() > 0).await;
        let queued = world.begin(prewrite(&["a"], 20, false));
        tokio::time::sleep(Duration::from_millis(1)).await;
        // Crash the scheduler by reporting an unknown command.
        world.store.scheduler.port.cast(SchedulerMessage::Core(Input::NoEffect(1)));
        assert!(queued.await.unwrap().contains("unknown"));
        tokio::time::sleep(Duration::from_secs(3)).await;
        let meanwhile = world.txn(prewrite(&["a"], 30, false)).await;
        assert!(meanwhile.contains("not ready"), "{meanwhile}");
        world.log_worker.resume();
        assert!(in_flight.await.unwrap().starts_with("Prewritten"));
        let mut after = world.txn(prewrite(&["a"], 30, false)).await;
        while after.contains("not ready") {
            tokio::time::sleep(Duration::from_millis(10)).await;
            after = world.txn(prewrite(&["a"], 30, false)).await;
        }
        assert!(after.starts_with("Blocked"), "{after}");
    });
}

#[test]
fn a_panicking_command_does_not_affect_others() {
    run(|env| async {
        let world = World::start(env).await;
        let unknown = TxnCommand::Rollback { keys: keys(&["a"]), start_ts: Timestamp(10) };
        assert_eq!(world.txn(unknown).await, "cannot decode: rollback panicked");
        assert!(world.txn(prewrite(&["a"], 10, false)).await.starts_with("Prewritten"));
    });
}
