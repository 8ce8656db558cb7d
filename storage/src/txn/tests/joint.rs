//! Tests the command that commits the keys of several transactions.
use super::*;
use troupe_types::txn::command::KeyCommit;

fn commit_keys(commits: &[(&Key, u64, u64)]) -> TxnCommand {
    let commit = |&(key, start_ts, commit_ts): &(&Key, u64, u64)| KeyCommit {
        key: key.clone(),
        start_ts: Timestamp(start_ts),
        commit_ts: Timestamp(commit_ts),
    };
    TxnCommand::CommitKeys(commits.iter().map(commit).collect())
}

#[test]
fn a_key_that_cannot_commit_keeps_its_lock_and_fails_no_other() {
    let (mut world, [a, b, c, d, e]) = (World::default(), ["a", "b", "c", "d", "e"].map(key));
    for (key, start_ts) in [(&a, 10), (&b, 20), (&c, 30), (&d, 40), (&e, 50)] {
        world.run(&TxnCommand::Prewrite(prewrite(vec![put(key)], start_ts))).unwrap();
    }
    let command =
        commit_keys(&[(&a, 10, 11), (&b, 20, 19), (&c, 29, 31), (&d, 40, 0), (&e, 50, 51)]);
    for _ in 0..2 {
        assert_eq!(world.run(&command), Ok(TxnReply::Done));
        assert_eq!(
            [&a, &b, &c, &d, &e].map(|it| world.locked(it).is_some()),
            [false, true, true, true, false]
        );
        assert_eq!(
            [(&a, 10), (&a, 11), (&e, 50), (&e, 51)]
                .map(|(key, ts)| world.value(key, ts).is_some()),
            [false, true, false, true]
        );
    }
}

#[test]
fn a_shared_lock_does_not_come_back_if_its_key_is_named_twice() {
    let (mut world, a) = (World::default(), key("a"));
    for start_ts in [10, 20] {
        let shared = vec![mutation(&a, MutationOp::SharedLock)];
        let request = Prewrite { primary: key("primary"), ..prewrite(shared, start_ts) };
        world.run(&TxnCommand::Prewrite(request)).unwrap();
    }
    world.run(&commit_keys(&[(&a, 10, 31), (&a, 20, 32)])).unwrap();
    assert_eq!(world.locked(&a).map(|it| it.start_ts), Some(Timestamp(20)));
}
