//! Store tests that use the real commands.
use super::*;

#[test]
fn the_real_commands_commit_in_two_phases_and_reads_see_snapshots() {
    run(|env| async {
        let world = World::with_real_commands(env).await;
        assert_eq!(world.get("a", 5).await, "nothing");
        let answer = world.txn(prewrite(&["a", "b"], 10, false)).await;
        assert!(answer.starts_with("Prewritten"), "{answer}");
        assert_eq!(world.get("a", 9).await, "nothing");
        assert_eq!(world.get("a", 20).await, "locked by 10");
        assert_eq!(world.scan(20).await, (0, Some(10)));
        assert_eq!(world.txn(commit(&["a", "b"], 10)).await, "Done");
        assert_eq!(world.get("a", 10).await, "nothing");
        assert_eq!(world.get("a", 11).await, "of 11");
        assert_eq!(world.scan(20).await, (2, None));
        let late = world.txn(prewrite(&["a"], 8, false)).await;
        assert!(late.contains("was committed at 11"), "{late}");
        world.store.safe_point.heard(Timestamp(15), world.env.now());
        assert_eq!(world.get("a", 14).await, "timestamp 14 is below the safe point 15");
        assert_eq!(world.get("a", 15).await, "of 11");
    });
}

/// B19 end to end: reads that race with an async commit being written to the log.
#[test]
fn reads_racing_an_asynchronous_commit_see_it_or_stay_below_it() {
    run(|env| async {
        let world = World::with_real_commands(env).await;
        world.until_prewritten("z", 1000).await;
        assert_eq!(world.get("a", 500).await, "nothing");
        world.log_worker.stall();
        let in_flight = world.begin(prewrite(&["a"], 100, true));
        let published = world.store.concurrency.clone();
        until("the lock is published", || published.published() == 1).await;
        assert_eq!(world.get("a", 500).await, "nothing");
        assert_eq!(world.get("a", 600).await, "locked by 100");
        assert_eq!(world.scan(600).await, (0, Some(100)));
        world.log_worker.resume();
        let answer = in_flight.await.unwrap();
        assert!(answer.contains("min_commit_ts: 501"), "{answer}");
        // The stored lock behaves like the published one.
        assert_eq!(world.get("a", 500).await, "nothing");
        assert_eq!(world.get("a", 600).await, "locked by 100");
    });
}

#[test]
fn a_one_phase_commit_lands_above_all_reads() {
    run(|env| async {
        let world = World::with_real_commands(env).await;
        world.until_prewritten("z", 1000).await;
        assert_eq!(world.get("a", 700).await, "nothing");
        let TxnCommand::Prewrite(mut one) = prewrite(&["a", "b"], 100, false) else { panic!() };
        one.try_one_pc = true;
        let answer = world.txn(TxnCommand::Prewrite(one)).await;
        assert!(answer.contains("one_pc_commit_ts: 701"), "{answer}");
        assert_eq!(world.get("a", 700).await, "nothing");
        assert_eq!(world.get("b", 701).await, "of 701");
        assert_eq!(world.store.concurrency.published(), 0);
    });
}

/// An absence check is a read that leaves no lock, so nothing may commit below it later.
#[test]
fn nothing_commits_below_a_check_that_the_key_is_absent() {
    run(|env| async {
        let world = World::with_real_commands(env).await;
        world.until_prewritten("z", 1000).await;
        let TxnCommand::Prewrite(mut check) = prewrite(&["b", "a"], 900, false) else { panic!() };
        check.mutations[1].op = MutationOp::CheckNotExists;
        let answer = world.txn(TxnCommand::Prewrite(check)).await;
        assert!(answer.starts_with("Prewritten"), "{answer}");
        let answer = world.txn(prewrite(&["a"], 100, true)).await;
        assert!(answer.contains("min_commit_ts: 901"), "{answer}");
    });
}

/// A pessimistic lock that read a value expires while its client hangs, and another transaction commits.
/// If that commit landed below the read, the client could overwrite it without having seen it.
#[test]
fn nothing_commits_below_what_a_pessimistic_lock_has_read() {
    type Reads = fn(&mut PessimisticLock);
    let table: [(&str, Reads); 3] = [
        ("value", |lock| lock.return_values = true),
        ("existence", |lock| lock.check_existence = true),
        ("absence", |lock| lock.keys[0].1 = true),
    ];
    for (what, reads) in table {
        run(|env| async move {
            let world = World::with_real_commands(env).await;
            world.until_prewritten("z", 10).await;
            let TxnCommand::PessimisticLock(mut request) = lock(&["a"], 900, None) else {
                panic!()
            };
            reads(&mut request);
            let answer = world.txn(TxnCommand::PessimisticLock(request)).await;
            assert!(answer.starts_with("Locked"), "{answer}");
            let (start_ts, for_update_ts) = (Timestamp(900), Timestamp(900));
            let keys = keys(&["a"]);
            let expires = TxnCommand::PessimisticRollback { keys, start_ts, for_update_ts };
            assert_eq!(world.txn(expires).await, "Done");
            let answer = world.txn(prewrite(&["a"], 100, true)).await;
            assert!(answer.contains("min_commit_ts: 901"), "{what}: {answer}");
            let other = TxnCommand::Commit {
                keys: super::keys(&["a"]),
                start_ts: Timestamp(100),
                commit_ts: Timestamp(901),
            };
            assert_eq!(world.txn(other).await, "Done");
            let TxnCommand::Prewrite(mut late) = prewrite(&["a"], 900, false) else { panic!() };
            late.for_update_ts = for_update_ts;
            late.mutations[0].pessimistic = PessimisticAction::Check;
            let late = world.txn(TxnCommand::Prewrite(late)).await;
            assert!(late.contains("is lost"), "{what}: {late}");
        });
    }
}

/// Builds the status check that a reader at `caller` sends to primary `name` after hitting a secondary.
fn check(name: &str, start_ts: u64, (caller, now): (Timestamp, Timestamp)) -> TxnCommand {
    TxnCommand::CheckTxnStatus(CheckTxnStatus {
        primary: key(name),
        start_ts: Timestamp(start_ts),
        caller_start_ts: caller,
        current_ts: now,
        rollback_if_not_exist: false,
        force_sync_commit: false,
        resolving_pessimistic_lock: false,
        verify_is_primary: true,
    })
}

/// A reader pushes an in-memory primary and bypasses the transaction's other locks. The primary is then
/// lost and recreated by the prewrite. If the push were forgotten, the transaction could commit below a
/// snapshot that did not see it.
#[test]
fn nothing_commits_below_a_reader_that_pushed_a_lost_lock() {
    run(|env| async {
        let world = World::with_real_commands(env).await;
        world.until_prewritten("z", 10).await;
        assert!(world.txn(lock(&["p"], 100, None)).await.starts_with("Locked"));
        let reader = Timestamp(500);
        let pushed = world.txn(check("p", 100, (reader, reader))).await;
        assert!(pushed.contains("MinCommitTsPushed"), "{pushed}");
        assert_eq!(world.txn(rollback(&["p"], 100)).await, "Done", "the lock is lost");
        let TxnCommand::Prewrite(mut commits) = prewrite(&["p"], 100, true) else { panic!() };
        commits.for_update_ts = Timestamp(100);
        commits.mutations[0].pessimistic = PessimisticAction::Check;
        let answer = world.txn(TxnCommand::Prewrite(commits)).await;
        assert!(answer.contains("min_commit_ts: 501"), "{answer}");
    });
}

#[test]
fn real_pessimistic_locks_wait_wake_and_detect_deadlocks() {
    run(|env| async {
        let world = World::with_real_commands(env).await;
        assert!(world.txn(lock(&["a"], 10, Some(5000))).await.starts_with("Locked"));
        assert!(world.txn(lock(&["b"], 20, Some(5000))).await.starts_with("Locked"));
        // In-memory locks do not block readers.
        assert_eq!(world.get("a", 30).await, "nothing");
        let first = world.begin(lock(&["b"], 10, Some(9000)));
        world.until_waiting(1).await;
        assert_eq!(world.txn(lock(&["a"], 20, Some(9000))).await, "deadlock of 2");
        let gone = TxnCommand::PessimisticRollback {
            keys: keys(&["b"]),
            start_ts: Timestamp(20),
            for_update_ts: Timestamp(20),
        };
        assert_eq!(world.txn(gone).await, "Done");
        assert!(first.await.unwrap().starts_with("Locked"));
    });
}

/// A client gives up while waiting for a lock. If the command kept waiting, it would later acquire the
/// lock, and nothing would release it for 20 seconds.
#[test]
fn a_client_that_gives_up_leaves_no_lock_behind() {
    for is_told in [true, false] {
        run(move |env| async move {
            let world = World::with_real_commands(env).await;
            assert!(world.txn(lock(&["a"], 10, None)).await.starts_with("Locked"));
            let second = world.begin(lock(&["a"], 20, Some(9000)));
            world.until_waiting(1).await;
            if is_told {
                assert_eq!(world.txn(rollback(&["a"], 20)).await, "Done");
                let answer = second.await.unwrap();
                assert_eq!(answer, "the transaction that began at 20 was rolled back");
            } else {
                // The client's connection breaks, which cancels the task awaiting the reply.
                second.abort();
                assert!(second.await.is_err());
            }
            assert_eq!(world.txn(rollback(&["a"], 10)).await, "Done");
            assert!(world.txn(lock(&["a"], 30, Some(9000))).await.starts_with("Locked"));
            assert_eq!(world.waiting().await, 0, "explicit rollback: {is_told}");
        });
    }
}

#[test]
fn locks_of_finished_transactions_are_resolved_over_a_range() {
    run(|env| async {
        let world = World::with_real_commands(env).await;
        for (names, start_ts) in [(["a", "b"], 10), (["c", "d"], 20), (["e", "f"], 30)] {
            let answer = world.txn(prewrite(&names, start_ts, false)).await;
            assert!(answer.starts_with("Prewritten"), "{answer}");
        }
        let txns = vec![(Timestamp(10), Timestamp(15)), (Timestamp(20), Timestamp(0))];
        let resolve = TxnCommand::ResolveLocks { range: KeyRange::txn_space(), txns };
        assert_eq!(world.txn(resolve.clone()).await, "Done");
        let mut seen = Vec::new();
        for name in ["a", "b", "c", "d", "e", "f"] {
            seen.push(world.get(name, 99).await);
        }
        let open = "locked by 30";
        assert_eq!(seen, ["of 15", "of 15", "nothing", "nothing", open, open]);
        assert_eq!(world.txn(resolve).await, "Done", "again");
    });
}

async fn last_locks(world: &World, safe_point: u64) -> RegionResult {
    let (range, limit) = (KeyRange::txn_space(), 10);
    let safe_point = Timestamp(safe_point);
    world.serve(RegionBody::LastLocks { range, safe_point, limit }).await
}

/// A lock below the safe point is being written to the log when GC scans for remaining locks. If the
/// scan missed it, the lock would outlive its transaction's records.
#[test]
fn last_locks_includes_in_flight_locks() {
    run(|env| async {
        let world = World::with_real_commands(env).await;
        let unknown = last_locks(&world, 50).await;
        assert!(matches!(unknown, Err(RegionError::NotReady { .. })), "{unknown:?}");
        world.log_worker.stall();
        let in_flight = world.begin(prewrite(&["a"], 10, false));
        until("the log write is queued", || world.log_worker.queued() > 0).await;
        world.store.safe_point.heard(Timestamp(50), world.env.now());
        let later = world.begin(prewrite(&["b"], 60, false));
        let (range, safe_point) = (KeyRange::txn_space(), Timestamp(50));
        let asked = world.serve(RegionBody::LastLocks { range, safe_point, limit: 10 });
        let asked = actix_rt::spawn(asked);
        tokio::time::sleep(Duration::from_millis(200)).await;
        assert!(!asked.is_finished(), "the scan waits for in-flight commands");
        world.log_worker.resume();
        let answer = asked.await.unwrap();
        let Ok(RegionReply::Read(ReadReply::Locks { locks, rest: None })) = answer else {
            panic!("{answer:?}")
        };
        let found: Vec<_> = locks.iter().map(|lock| lock.start_ts.get()).collect();
        assert_eq!(found, [10]);
        assert!(in_flight.await.unwrap().starts_with("Prewritten"));
        assert!(later.await.unwrap().starts_with("Prewritten"));
        let refused = world.txn(prewrite(&["c"], 49, false)).await;
        assert_eq!(refused, "timestamp 49 is below the safe point 50");
    });
}

/// A commit is retried after its record may have been garbage-collected.
#[test]
fn a_commit_that_finds_no_lock_below_the_safe_point_reports_snapshot_gone() {
    run(|env| async {
        let world = World::with_real_commands(env).await;
        assert!(world.txn(commit(&["a"], 10)).await.contains("no lock"));
        world.store.safe_point.heard(Timestamp(50), world.env.now());
        assert_eq!(world.txn(commit(&["a"], 10)).await, "timestamp 10 is below the safe point 50");
        assert!(world.txn(commit(&["a"], 50)).await.contains("no lock"));
    });
}

/// Regression test: a restarted Store took its safe points for 0, and so believed that nothing had
/// been collected.
#[test]
fn a_missing_record_proves_nothing_until_the_safe_points_are_known() {
    run(|env| async {
        let engine = Arc::new(MemoryEngine::new());
        crate::testing::create_replicas(&*engine, STORE, &[shape(REGION, KeyRange::txn_space())]);
        let world = World::on_disks(env, tempfile::tempdir().unwrap(), engine, Arc::default());
        world.pd.hides_gc.store(true, Ordering::SeqCst);
        let delegate = || world.store.router.get(REGION)?.view.delegate();
        until("the Store leads", || delegate().is_some_and(|it| it.may_serve)).await;
        world.until_scheduled().await;
        let rollback = TxnCommand::Rollback { keys: keys(&["a"]), start_ts: Timestamp(10) };
        let why = NotReadyReason::SafePointUnknown;
        for command in [rollback, commit(&["a"], 10)] {
            let answer = world.serve(RegionBody::Txn(Box::new(command))).await;
            assert_eq!(answer, Err(RegionError::NotReady { region: REGION, why }));
        }
    });
}

/// A Store learns the GC safe point through heartbeats and removes old versions on its own, without
/// affecting any permitted read.
#[test]
fn a_store_runs_gc_up_to_the_safe_point_without_changing_reads() {
    run(|env| async {
        let world = World::with_real_commands(env).await;
        for start_ts in [10, 20, 30, 40] {
            assert!(world.txn(prewrite(&["a", "b"], start_ts, false)).await.starts_with("Pre"));
            assert_eq!(world.txn(commit(&["a", "b"], start_ts)).await, "Done");
        }
        let rows = || world.rows(Cf::Write);
        assert_eq!(rows(), 8);
        let before = (world.get("a", 35).await, world.get("b", 99).await);
        *world.pd.gc.lock().unwrap() = GcState {
            txn_safe_point: Timestamp(35),
            gc_safe_point: Timestamp(35),
            barriers: Vec::new(),
        };
        for _ in 0..300 {
            if rows() == 4 {
                break;
            }
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
        assert_eq!(rows(), 4, "within three heartbeats");
        assert_eq!((world.get("a", 35).await, world.get("b", 99).await), before);
        assert_eq!(before, ("of 31".to_owned(), "of 41".to_owned()));
        assert_eq!(world.get("a", 34).await, "timestamp 34 is below the safe point 35");
        assert_eq!(world.store.garbage.records.load(Ordering::SeqCst), 4);
    });
}

/// A client uses timestamps that PD never issued. If the Store accepted them, no transaction could
/// choose a commit timestamp, or commit above such a reader, again.
#[test]
fn timestamps_that_pd_has_not_issued_are_rejected() {
    run(|env| async {
        let world = World::with_real_commands(env).await;
        world.until_prewritten("z", 10).await;
        let future = Timestamp(u64::MAX - 1);
        let refused = format!("timestamp {future} is in the future");
        assert_eq!(world.get("a", future.get()).await, refused);
        let range = KeyRange::new(key("a"), key("b"));
        let body = RegionBody::SnapshotReadIndex {
            ranges: vec![range],
            view: Box::new(ReadView::at(future)),
        };
        let answer = world.serve(body).await;
        assert!(matches!(answer, Ok(RegionReply::ReadRefused(_))), "{answer:?}");
        assert!(world.txn(prewrite(&["a"], 20, false)).await.starts_with("Prewritten"));
        let now = Timestamp(21);
        let push = check("a", 20, (future, now));
        let expire = check("a", 20, (now, future));
        let lock = TxnCommand::PessimisticLock(PessimisticLock {
            for_update_ts: future,
            return_values: true,
            ..lock_of(lock(&["b"], 30, None))
        });
        let record =
            TxnCommand::Commit { keys: keys(&["a"]), start_ts: Timestamp(20), commit_ts: future };
        for command in [prewrite(&["b"], future.get(), false), push, expire, lock, record] {
            let name = command.name();
            assert_eq!(world.txn(command).await, refused, "{name}");
        }
        assert_eq!(world.txn(commit(&["a"], 20)).await, "Done");
        let answer = world.txn(prewrite(&["b"], 40, true)).await;
        assert!(answer.contains("min_commit_ts: 41"), "{answer}");
        // Reading the latest version needs no timestamp from PD.
        assert_eq!(world.get("a", u64::MAX).await, "of 21");
        world.pd.is_deaf.store(true, Ordering::SeqCst);
        let unknown = world.txn(prewrite(&["c"], future.get(), false)).await;
        assert!(unknown.contains("cannot reach the Placement Driver"), "{unknown}");
    });
}

fn lock_of(command: TxnCommand) -> PessimisticLock {
    match command {
        TxnCommand::PessimisticLock(lock) => lock,
        other => panic!("{other:?}"),
    }
}

/// A pessimistic transaction's client dies and its keys are never accessed again, so only GC can find
/// its locks.
#[test]
fn last_locks_includes_in_memory_locks() {
    run(|env| async {
        let world = World::with_real_commands(env).await;
        assert!(world.txn(lock(&["a"], 10, None)).await.starts_with("Locked"));
        assert_eq!(world.rows(Cf::Lock), 0);
        world.store.safe_point.heard(Timestamp(50), world.env.now());
        let answer = last_locks(&world, 50).await;
        let Ok(RegionReply::Read(ReadReply::Locks { locks, rest: None })) = answer else {
            panic!("{answer:?}")
        };
        assert_eq!(locks.len(), 1);
        assert_eq!((&locks[0].key, locks[0].start_ts), (&key("a"), Timestamp(10)));
    });
}

/// A leader crashes and is not re-elected. Nothing would ever resolve its in-memory locks, so they must
/// be dropped to free their capacity.
#[test]
fn in_memory_locks_are_dropped_when_the_leader_crashes() {
    run(|env| async {
        let world = World::with_real_commands(env).await;
        assert!(world.txn(lock(&["a"], 10, None)).await.starts_with("Locked"));
        assert_eq!(world.remembered().await, 1);
        let view = world.store.router.get(REGION).unwrap().view;
        world.log_worker.stall();
        world.crash_at_next_tick();
        until("the replica crashes", || view.delegate().is_none()).await;
        // The replica cannot vote for itself while its log is stalled.
        until("the replica restarts", || {
            world.store.router.get(REGION).is_some_and(|p| p.view.delegate().is_some())
        })
        .await;
        assert_eq!(world.remembered().await, 0);
    });
}

/// After a rejected leader transfer, the existing locks have been replicated and new locks are held in
/// memory again.
#[test]
fn a_leader_transfer_replicates_locks_and_reopens_the_region_if_rejected() {
    run(|env| async {
        let world = World::with_real_commands(env).await;
        assert!(world.txn(lock(&["a", "b"], 10, None)).await.starts_with("Locked"));
        assert_eq!(world.rows(Cf::Lock), 0, "the locks are held in memory");
        let to = Peer::voter(PeerId(999), StoreId(2));
        let refused = world.serve(RegionBody::Admin(AdminCommand::TransferLeader { to })).await;
        assert!(matches!(refused, Err(RegionError::ChangeRefused { .. })), "{refused:?}");
        assert_eq!(world.rows(Cf::Lock), 2);
        assert_eq!(world.txn(lock(&["a"], 20, None)).await, "locked by 10");
        assert!(world.txn(lock(&["c"], 20, None)).await.starts_with("Locked"));
        assert_eq!(world.rows(Cf::Lock), 2);
        assert_eq!(world.txn(lock(&["c"], 10, None)).await, "locked by 20");
    });
}

#[test]
fn a_node_without_memory_rejects_values_but_lets_transactions_finish() {
    use troupe_runtime::observe::memory::Pressure;
    run(|env| async {
        let world = World::with_real_commands(env).await;
        world.env.observer.memory.post(0, Pressure::Slowing);
        let began = world.env.now();
        assert!(world.txn(prewrite(&["a"], 10, false)).await.starts_with("Prewritten"));
        assert!(world.env.now().since(began) >= Duration::from_millis(50));

        world.env.observer.memory.post(0, Pressure::Refusing);
        let refused = world.serve(RegionBody::Txn(Box::new(prewrite(&["b"], 20, false)))).await;
        let what = troupe_types::error::BusyReason::Node;
        assert_eq!(refused, Err(RegionError::ServerIsBusy { what, backoff_ms: 10 }));
        assert_eq!(world.txn(commit(&["a"], 10)).await, "Done");
        assert_eq!([world.get("a", 30).await, world.get("b", 30).await], ["of 11", "nothing"]);
    });
}
