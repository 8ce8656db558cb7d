//! Tests locking the first available keys in a list.
use super::*;

fn first(keys: &[&str], start_ts: u64, rows: u32) -> TxnCommand {
    let lock = PessimisticLock {
        keys: keys.iter().map(|name| (key(name), false)).collect(),
        primary: Key::new(),
        return_values: true,
        lock_only_if_exists: true,
        unchanged_since: Some(Timestamp(start_ts)),
        ..lock_request(&key("a"), start_ts, start_ts)
    };
    TxnCommand::LockFirst { lock, rows, bytes: 1 << 20 }
}

/// Returns which keys were locked and which were reported as held by other transactions.
fn outcome(result: TxnResult) -> (Vec<bool>, Vec<bool>) {
    let Ok(TxnReply::Locked(keys)) = result else { panic!("{result:?}") };
    let locked = keys.iter().map(|key| !key.skipped).collect();
    (locked, keys.iter().map(|key| key.is_held).collect())
}

#[test]
fn locked_changed_and_absent_keys_are_skipped() {
    let mut world = World::default();
    for name in ["a", "b", "d", "e"] {
        world.store(put(&key(name)), 1, 2);
    }
    assert_eq!(outcome(world.run(&first(&["a"], 10, 1))).0, [true]);
    world.store(put(&key("b")), 30, 31);
    let all = ["a", "b", "c", "d", "e"];
    let (locked, held) = outcome(world.run(&first(&all, 20, 1)));
    assert_eq!(locked, [false, false, false, true, false]);
    assert_eq!(held, [true, true, false, false, false]);
    assert_eq!(world.locked(&key("d")).unwrap().primary, key("d"));
}

/// The reply is lost, and an earlier key is unlocked before the retry. Choosing again would leave
/// behind a lock that the client does not know about.
#[test]
fn a_retry_returns_the_keys_locked_by_the_first_attempt() {
    for may_remember in [false, true] {
        let mut world = World { may_remember, ..World::default() };
        for name in ["a", "b", "c"] {
            world.store(put(&key(name)), 1, 2);
        }
        world.run(&first(&["a"], 10, 1)).unwrap();
        let command = first(&["a", "b", "c"], 20, 1);
        assert_eq!(outcome(world.run(&command)).0, [false, true, false]);
        world.run(&rollback(&key("a"), 10)).unwrap();
        let (locked, held) = outcome(world.run(&command));
        assert_eq!(locked, [false, true, false]);
        assert_eq!(held, [true, false, false], "a skipped key is not reported as deleted");
    }
}
