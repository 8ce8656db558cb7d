//! Attacks shared locks with random schedules of the real commands, including repeated and late ones.
//!
//! A *sharer* reads the key under a shared lock, and a *writer* changes it. Of a committed writer and
//! any other committed transaction, one must have seen the other: its `for_update_ts` is at least the
//! other's commit timestamp. That is what keeps a row from being deleted while a reference to it is inserted.
use super::model::Dice;
use super::*;

#[derive(Clone, Debug, Default)]
struct Txn {
    start: u64,
    for_update: u64,
    is_writer: bool,
    is_prewritten: bool,
    /// Taken once the prewrite has succeeded, and used some time later.
    commit: u64,
    is_committed: bool,
    is_over: bool,
}

fn share(k: &Key, start: u64, for_update: u64) -> TxnCommand {
    let primary = key("primary");
    TxnCommand::SharedLock(PessimisticLock { primary, ..lock_request(k, start, for_update) })
}

impl Txn {
    /// Returns the next command. A writer may first share the key, and may rely on that lock alone.
    fn next(&mut self, k: &Key, now: u64, dice: &mut Dice) -> TxnCommand {
        let (keys, start_ts) = (vec![k.clone()], Timestamp(self.start));
        match dice.below(12) {
            0 => rollback(k, self.start),
            // The lock has expired.
            1 => TxnCommand::PessimisticRollback { keys, start_ts, for_update_ts: Timestamp::MAX },
            _ if self.is_prewritten => commit(k, self.start, self.commit),
            _ if self.for_update == 0 => share(k, self.start, now - dice.below(now - self.start)),
            2..6 if self.is_writer => TxnCommand::PessimisticLock(lock_request(k, self.start, now)),
            _ => {
                let op = if self.is_writer { MutationOp::Delete } else { MutationOp::SharedLock };
                let mutation =
                    Mutation { pessimistic: PessimisticAction::Check, ..mutation(k, op) };
                TxnCommand::Prewrite(Prewrite {
                    primary: key("primary"),
                    for_update_ts: Timestamp(self.for_update),
                    // A late copy of a refused request may have renewed the lock, as with any pessimistic lock.
                    for_update_ts_checks: vec![(0, Timestamp(self.for_update))],
                    async_commit: (dice.below(2) == 0).then(Vec::new),
                    ..prewrite(vec![mutation], self.start)
                })
            }
        }
    }

    fn learn(&mut self, command: &TxnCommand, result: &TxnResult, now: u64) {
        match (command, result) {
            (TxnCommand::PessimisticLock(it) | TxnCommand::SharedLock(it), Ok(_)) => {
                self.for_update = it.for_update_ts.get();
            }
            (_, Ok(TxnReply::Prewritten { min_commit_ts, .. })) => {
                let is_async = *min_commit_ts != Timestamp::ZERO;
                self.is_prewritten = true;
                self.commit = if is_async { min_commit_ts.get() } else { now + 1 };
            }
            (TxnCommand::Commit { .. }, _) => {
                assert!(result.is_ok(), "a prewritten lock was lost: {self:?}: {result:?}");
                (self.is_committed, self.is_over) = (true, true);
            }
            (TxnCommand::Rollback { .. }, _) => self.is_over = true,
            _ => {}
        }
    }
}

/// Returns the committed transactions of one schedule.
fn run_schedule(dice: &mut Dice) -> Vec<Txn> {
    let (mut world, k) = (World::default(), key("k"));
    let (mut txns, mut sent) = (Vec::<Txn>::new(), Vec::<TxnCommand>::new());
    for step in 1..=80 {
        let now = 10 * step;
        let open = Vec::from_iter((0..txns.len()).filter(|i| !txns[*i].is_over));
        world.may_remember = dice.below(2) == 0;
        if open.is_empty() || (open.len() < 3 && dice.below(3) == 0) {
            txns.push(Txn { start: now, is_writer: dice.below(3) == 0, ..Txn::default() });
        } else if dice.below(8) == 0 && !sent.is_empty() {
            let _ = world.run(&sent[dice.below(sent.len() as u64) as usize]);
        } else {
            let txn = &mut txns[open[dice.below(open.len() as u64) as usize]];
            let command = txn.next(&k, now, dice);
            txn.learn(&command, &world.run(&command), now);
            sent.push(command);
        }
    }
    txns.retain(|txn| txn.is_committed);
    for txn in &txns {
        assert!(world.run(&rollback(&k, txn.start)).is_err(), "{txn:?} has lost its record");
    }
    txns
}

#[test]
fn a_writer_never_overlaps_another_holder() {
    let (mut dice, mut writers, mut overlaps) = (Dice(0x2545_f491_4f6c_dd1d), 0, 0);
    for _ in 0..400 {
        let txns = run_schedule(&mut dice);
        for (i, a) in txns.iter().enumerate() {
            writers += usize::from(a.is_writer);
            for b in txns[..i].iter().filter(|b| a.for_update < b.commit && b.for_update < a.commit)
            {
                assert!(!a.is_writer && !b.is_writer, "{a:?} overlaps {b:?}");
                overlaps += 1;
            }
        }
    }
    assert!(writers > 100 && overlaps > 100, "{writers} writers, {overlaps} overlapping sharers");
}

#[test]
fn the_shared_locks_on_a_key_are_limited_in_size_and_all_listed() {
    let (mut world, k) = (World::default(), key("k"));
    let holders = (1..1000).take_while(|ts| world.run(&share(&k, *ts, *ts)).is_ok()).count();
    assert_eq!(holders, 32);
    assert!(world.run(&share(&k, 1, 2)).is_ok(), "a holder can renew its lock");
    let long = PessimisticLock { primary: key(&"p".repeat(200)), ..lock_request(&k, 1, 3) };
    assert!(world.run(&TxnCommand::SharedLock(long)).is_err(), "it would need an exclusive lock");
    let (snapshot, all) = (world.engine.snapshot(), troupe_types::KeyRange::txn_space());
    let listed = crate::mvcc::locks::scan_locks(&*snapshot, &all, Timestamp(20), 1).unwrap();
    assert!(matches!(listed, troupe_types::ReadReply::Locks { locks, .. } if locks.len() == 20));
}
