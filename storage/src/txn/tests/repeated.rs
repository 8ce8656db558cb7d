//! Tests prewrites that are retried after a lost reply, when the transaction has already finished
//! and other transactions are using its keys.
use super::*;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Way {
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

const WAYS: [Way; 3] = [Way::TwoPhase, Way::Async, Way::OnePhase];
const OTHERS: [Others; 4] = [Others::Nothing, Others::Prewrite, Others::Lock, Others::Commit];

fn request(mutations: Vec<Mutation>, way: Way, is_pessimistic: bool) -> TxnCommand {
    let mut request = prewrite(mutations, 10);
    request.async_commit = (way == Way::Async).then(Vec::new);
    request.try_one_pc = way == Way::OnePhase;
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
fn each_case(check: impl Fn(&mut World, Way, bool, Others)) {
    for way in WAYS {
        for is_pessimistic in [false, true] {
            for others in OTHERS {
                check(&mut World::default(), way, is_pessimistic, others);
            }
        }
    }
}

/// The transaction committed, the reply was lost, and another transaction now holds the key. If the
/// retry reported that lock, the coordinator would assume failure and run the transaction again.
#[test]
fn a_repeated_prewrite_of_a_committed_transaction_names_its_commit() {
    each_case(|world, way, is_pessimistic, others| {
        let a = key("a");
        if is_pessimistic {
            world.run(&TxnCommand::PessimisticLock(lock_request(&a, 10, 10))).unwrap();
        }
        let request = request(vec![put(&a)], way, is_pessimistic);
        let first = world.run(&request).unwrap();
        if way != Way::OnePhase {
            world.run(&commit(&a, 10, 11)).unwrap();
        }
        interfere(world, &a, others);
        let before = world.stored(&a);
        let case = format!("{way:?}, pessimistic {is_pessimistic}, others {others:?}");
        assert_eq!(world.run(&request), Ok(first), "{case}");
        assert_eq!(world.stored(&a), before, "{case}");
    });
}

#[test]
fn a_repeated_prewrite_of_a_rolled_back_transaction_says_so() {
    each_case(|world, way, is_pessimistic, others| {
        let a = key("a");
        world.run(&rollback(&a, 10)).unwrap();
        interfere(world, &a, others);
        let before = world.stored(&a);
        let late = world.run(&request(vec![put(&a)], way, is_pessimistic));
        let case = format!("{way:?}, pessimistic {is_pessimistic}, others {others:?}");
        assert!(is_refused_as_rolled_back(&late), "{case}: {late:?}");
        assert_eq!(world.stored(&a), before, "{case}");
    });
}

/// A check-only key has no commit record, so the outcome must come from the other keys.
#[test]
fn a_check_that_fails_after_the_commit_does_not_hide_it() {
    for others in [Others::Prewrite, Others::Commit] {
        let (mut world, a, b) = (World::default(), key("a"), key("b"));
        let check = mutation(&a, MutationOp::CheckNotExists);
        let request = request(vec![check, put(&b)], Way::OnePhase, false);
        let first = world.run(&request).unwrap();
        interfere(&mut world, &a, others);
        assert_eq!(world.run(&request), Ok(first), "{others:?}");
    }
}

#[test]
fn a_transaction_that_has_not_ended_still_waits_for_others() {
    let (mut world, a, b) = (World::default(), key("a"), key("b"));
    world.store(put(&b), 1, 2);
    interfere(&mut world, &a, Others::Prewrite);
    for way in WAYS {
        let blocked = world.run(&request(vec![put(&a), put(&b)], way, false));
        assert!(matches!(blocked, Ok(TxnReply::Blocked(_))), "{blocked:?}");
    }
}
