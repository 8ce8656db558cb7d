//! Tests prewrites that are retried after a lost reply, when the transaction has already finished
//! and other transactions are using its keys.
use super::*;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum CommitMode {
    TwoPhase,
    Async,
    OnePhase,
}

/// What another transaction does to the key before the retry.
#[derive(Clone, Copy, Debug)]
enum Others {
    Nothing,
    Prewrite,
    Lock,
    Commit,
}

const MODES: [CommitMode; 3] = [CommitMode::TwoPhase, CommitMode::Async, CommitMode::OnePhase];
const OTHERS: [Others; 4] = [Others::Nothing, Others::Prewrite, Others::Lock, Others::Commit];

fn request(mutations: Vec<Mutation>, mode: CommitMode, is_pessimistic: bool) -> TxnCommand {
    let mut request = prewrite(mutations, 10);
    request.async_commit = (mode == CommitMode::Async).then(Vec::new);
    request.try_one_pc = mode == CommitMode::OnePhase;
    if is_pessimistic {
        request.for_update_ts = Timestamp(10);
        request.mutations.iter_mut().for_each(|m| m.pessimistic = PessimisticAction::Check);
    }
    TxnCommand::Prewrite(request)
}

fn interfere(world: &mut World, key: &Key, others: Others) {
    match others {
        Others::Nothing => {}
        Others::Prewrite => {
            world.run(&TxnCommand::Prewrite(prewrite(vec![put(key)], 50))).unwrap();
        }
        Others::Lock => {
            world.run(&TxnCommand::PessimisticLock(lock_request(key, 50, 50))).unwrap();
        }
        Others::Commit => world.store(put(key), 50, 60),
    }
}

/// Runs `check` for every combination of commit mode, transaction mode and interference.
fn each_case(check: impl Fn(&mut World, CommitMode, bool, Others)) {
    for mode in MODES {
        for is_pessimistic in [false, true] {
            for others in OTHERS {
                check(&mut World::default(), mode, is_pessimistic, others);
            }
        }
    }
}

/// The transaction committed, the reply was lost, and another transaction now holds the key. If the
/// retry reported that lock, the coordinator would assume failure and run the transaction again.
#[test]
fn a_retried_prewrite_reports_the_commit() {
    each_case(|world, mode, is_pessimistic, others| {
        let a = key("a");
        if is_pessimistic {
            world.run(&TxnCommand::PessimisticLock(lock_request(&a, 10, 10))).unwrap();
        }
        let request = request(vec![put(&a)], mode, is_pessimistic);
        let first = world.run(&request).unwrap();
        if mode != CommitMode::OnePhase {
            world.run(&commit(&a, 10, 11)).unwrap();
        }
        interfere(world, &a, others);
        let before = world.stored(&a);
        let case = format!("{mode:?}, pessimistic {is_pessimistic}, others {others:?}");
        assert_eq!(world.run(&request), Ok(first), "{case}");
        assert_eq!(world.stored(&a), before, "{case}");
    });
}

#[test]
fn a_retried_prewrite_reports_the_rollback() {
    each_case(|world, mode, is_pessimistic, others| {
        let a = key("a");
        world.run(&rollback(&a, 10)).unwrap();
        interfere(world, &a, others);
        let before = world.stored(&a);
        let late = world.run(&request(vec![put(&a)], mode, is_pessimistic));
        let case = format!("{mode:?}, pessimistic {is_pessimistic}, others {others:?}");
        assert!(is_rejected_as_rolled_back(&late), "{case}: {late:?}");
        assert_eq!(world.stored(&a), before, "{case}");
    });
}

/// A check-only key has no commit record, so the outcome must come from the other keys.
#[test]
fn a_check_that_fails_after_the_commit_does_not_hide_it() {
    for others in [Others::Prewrite, Others::Commit] {
        let (mut world, a, b) = (World::default(), key("a"), key("b"));
        let check = mutation(&a, MutationOp::CheckNotExists);
        let request = request(vec![check, put(&b)], CommitMode::OnePhase, false);
        let first = world.run(&request).unwrap();
        interfere(&mut world, &a, others);
        assert_eq!(world.run(&request), Ok(first), "{others:?}");
    }
}

#[test]
fn an_unfinished_transaction_is_still_blocked_by_other_locks() {
    let (mut world, a, b) = (World::default(), key("a"), key("b"));
    world.store(put(&b), 1, 2);
    interfere(&mut world, &a, Others::Prewrite);
    for mode in MODES {
        let blocked = world.run(&request(vec![put(&a), put(&b)], mode, false));
        assert!(matches!(blocked, Ok(TxnReply::Blocked(_))), "{blocked:?}");
    }
}
