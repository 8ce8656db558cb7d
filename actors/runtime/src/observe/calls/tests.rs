//! The limits of the lists of calls, and the waits that explain them.
use super::*;
use crate::observe::Observer;
use crate::observe::requests::RequestRecord;
use crate::observe::waits::{KEY_BYTES, OpenWaits};
use std::time::Duration;
use troupe_types::txn::deadlock::{WaitChange, WaitEdge};
use troupe_types::{Key, RegionId};
use troupe_types::{Moment, StoreId, UnixMillis};

fn at(ms: u64) -> Moment {
    Moment(0).after(Duration::from_millis(ms))
}

fn call(txn: u64, holder: u64) -> TxnCall {
    let (at, operation, holder) = (UnixMillis(0), "KvGet".to_owned(), Timestamp(holder));
    TxnCall {
        request: RequestRecord {
            id: 1,
            at,
            operation,
            status: 200,
            took_us: 1,
            trace: None,
            delay: None,
        },
        start_ts: Timestamp(txn),
        region: RegionId(2),
        outcome: "locked".to_owned(),
        lock: Some(LockMet { holder, key: "k".into(), primary: None, after_us: 0, waited_us: 0 }),
    }
}

#[test]
fn a_hot_key_does_not_evict_or_hide_a_slow_call() {
    let log = CallLog::default();
    log.add(call(1, 9), true);
    (0..2 * CALLS_KEPT).for_each(|_| log.add(call(2, 1), false));
    let found = log.find(Some(Timestamp(1)));
    assert_eq!((&found[0], found.len()), (&call(1, 9), 1 + CALLS_SHOWN));
    assert_eq!((log.quick.lock().len(), log.find(None).len()), (CALLS_KEPT, 1));
}

#[test]
fn a_wait_keeps_its_first_holder_and_the_start_of_its_key() {
    let (observer, mut open) = (Observer::default(), OpenWaits::default());
    let (waiter, key) = (Timestamp(7), Key::from(vec![b'k'; 4000]));
    let waiting = |holder| WaitChange::Waiting(WaitEdge { waiter, holder, key: key.clone() });
    let ended = WaitChange::Ended { waiter, key: key.clone() };
    for (ms, change) in [(10, waiting(Timestamp(1))), (90, waiting(Timestamp(2))), (99, ended)] {
        open.follow(&observer, (StoreId(1), at(ms)), &change, |_| None);
    }
    let [wait] = &observer.waits.of_txn(waiter, at(10))[..] else { panic!("not one wait") };
    assert_eq!((wait.holder.get(), wait.key.len(), wait.took().as_millis()), (1, KEY_BYTES, 89));
    assert_eq!(observer.waits.of_txn(waiter, at(11)), [], "it belongs to an earlier call");
    assert!(observer.calls.is_watched(Timestamp(1)) && !observer.calls.is_watched(waiter));
}

#[test]
fn only_slow_syncs_during_a_call_count() {
    let waits = Observer::default().waits;
    for (store, began, ended) in
        [("a", 0, 900), ("b", 900, 1100), ("b", 1100, 1101), ("b", 1101, 1151)]
    {
        waits.add_sync(store, at(began), at(ended));
    }
    assert_eq!(waits.slowest_disk(at(1000)), Some(("b".into(), Duration::from_millis(150))));
    assert_eq!(waits.slowest_disk(at(1151)), None);
}
