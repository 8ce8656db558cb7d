//! Tests of the wait-for graph.
use super::core::{Detector, DetectorOptions, MAX_CYCLE, MAX_RECENT};
use super::host::DetectorHost;
use std::time::Duration;
use troupe_types::txn::deadlock::{DetectReply, DetectRequest, WaitChange, WaitEdge, WaitReport};
use troupe_types::{Key, Moment, StoreId, Term, Timestamp, UnixMillis};

const WALL: UnixMillis = UnixMillis(77);

fn at(millis: u64) -> Moment {
    Moment(0).after(Duration::from_secs(100)).after(Duration::from_millis(millis))
}

fn edge(waiter: u64, holder: u64) -> WaitEdge {
    let key = Key::from(format!("x{holder}"));
    WaitEdge { waiter: Timestamp(waiter), holder: Timestamp(holder), key }
}

fn report(change: WaitChange, store: u64, number: u64) -> DetectRequest {
    DetectRequest::Report(WaitReport { changes: vec![change], store: StoreId(store), number })
}

fn ended(waiter: u64, holder: u64) -> WaitChange {
    let WaitEdge { waiter, key, .. } = edge(waiter, holder);
    WaitChange::Ended { waiter, key }
}

fn wait_of(waiter: u64, holder: u64) -> DetectRequest {
    report(WaitChange::Waiting(edge(waiter, holder)), 1, 1)
}

fn end_of(waiter: u64, holder: u64) -> DetectRequest {
    report(ended(waiter, holder), 1, 1)
}

fn no_deadlock() -> DetectReply {
    DetectReply::Deadlocks(Vec::new())
}

fn edges(list: &[(u64, u64)]) -> Vec<WaitEdge> {
    list.iter().map(|(waiter, holder)| edge(*waiter, *holder)).collect()
}

/// Reports a wait and returns the cycle it would close, if any.
fn wait(detector: &mut Detector, now: Moment, waiter: u64, holder: u64) -> Option<Vec<WaitEdge>> {
    match detector.step(now, WALL, wait_of(waiter, holder)) {
        DetectReply::Deadlocks(mut cycles) => cycles.pop(),
        DetectReply::Waits { .. } => panic!("unexpected list of waits"),
    }
}

fn list(detector: &mut Detector, now: Moment) -> (Vec<WaitEdge>, usize) {
    match detector.step(now, WALL, DetectRequest::List) {
        DetectReply::Waits { edges, recent } => (edges, recent.len()),
        other => panic!("{other:?}"),
    }
}

#[test]
fn a_wait_that_closes_a_cycle_is_detected_and_not_added() {
    // (existing waits, new wait, expected cycle)
    type Case = (&'static [(u64, u64)], (u64, u64), Option<&'static [(u64, u64)]>);
    let table: [Case; 7] = [
        (&[], (1, 2), None),
        (&[(1, 2)], (2, 1), Some(&[(2, 1), (1, 2)])),
        (&[(1, 2), (2, 3)], (3, 1), Some(&[(3, 1), (1, 2), (2, 3)])),
        (&[(1, 2), (2, 3)], (1, 3), None),
        (&[(1, 2), (3, 2)], (2, 4), None),
        (&[(1, 2), (1, 3), (3, 4)], (4, 1), Some(&[(4, 1), (1, 3), (3, 4)])),
        (&[(1, 2)], (5, 5), None),
    ];
    for (noted, (waiter, holder), expected) in table {
        let mut detector = Detector::new(DetectorOptions::default());
        for (waiter, holder) in noted {
            assert_eq!(wait(&mut detector, at(0), *waiter, *holder), None);
        }
        let cycle = wait(&mut detector, at(0), waiter, holder);
        assert_eq!(cycle, expected.map(edges), "{noted:?} and {waiter} for {holder}");
        let is_noted = list(&mut detector, at(0)).0.contains(&edge(waiter, holder));
        assert_eq!(is_noted, expected.is_none() && waiter != holder);
    }
}

#[test]
fn an_ended_wait_does_not_close_a_cycle() {
    let mut detector = Detector::new(DetectorOptions::default());
    assert_eq!(wait(&mut detector, at(0), 1, 2), None);
    assert_eq!(detector.step(at(0), WALL, end_of(1, 2)), no_deadlock());
    assert_eq!(list(&mut detector, at(0)).0, []);
    assert_eq!(wait(&mut detector, at(0), 2, 1), None);
}

/// If the end of a wait overtakes its start, the edge must not linger and close a false cycle.
#[test]
fn messages_about_a_wait_may_overtake_each_other() {
    // (messages in arrival order as (is a start, Store, report number), still waiting afterwards)
    type Case = (&'static [(bool, u64, u64)], bool);
    let table: [Case; 7] = [
        (&[(true, 1, 1)], true),
        (&[(false, 1, 2), (true, 1, 1)], false),
        (&[(true, 1, 1), (false, 1, 3), (true, 1, 2)], false),
        (&[(true, 1, 1), (false, 1, 2), (true, 1, 1)], false),
        (&[(true, 1, 1), (true, 1, 3), (false, 1, 2)], true),
        (&[(false, 1, 2), (true, 1, 3)], true),
        // The leader has moved to another Store, and the transaction now waits there.
        (&[(true, 1, 10), (true, 2, 1), (false, 1, 11)], true),
    ];
    for (messages, is_wait) in table {
        let mut detector = Detector::new(DetectorOptions::default());
        for (begins, store, number) in messages {
            let change = if *begins { WaitChange::Waiting(edge(1, 2)) } else { ended(1, 2) };
            assert_eq!(detector.step(at(0), WALL, report(change, *store, *number)), no_deadlock());
        }
        assert_eq!(!list(&mut detector, at(0)).0.is_empty(), is_wait, "{messages:?}");
        assert_eq!(wait(&mut detector, at(0), 2, 1).is_some(), is_wait, "{messages:?}");
    }
}

/// 3 and 4 wait for `a`, and 2 waits for `b`, which 3 has locked. Then 2 acquires `a`, but only 4's
/// wait is reported again.
#[test]
fn a_lock_that_changes_hands_may_close_a_cycle() {
    let mut detector = Detector::new(DetectorOptions::default());
    let mut tell = |number, waits: &[(u64, u64, &str)]| {
        let waits = waits.iter().map(|(waiter, holder, key)| {
            let key = Key::from(key.to_string());
            WaitChange::Waiting(WaitEdge {
                waiter: Timestamp(*waiter),
                holder: Timestamp(*holder),
                key,
            })
        });
        let report = WaitReport { changes: waits.collect(), store: StoreId(1), number };
        match detector.step(at(0), WALL, DetectRequest::Report(report)) {
            DetectReply::Deadlocks(cycles) => {
                let waiters = |cycle: Vec<WaitEdge>| cycle.iter().map(|e| e.waiter.0).collect();
                cycles.into_iter().map(waiters).collect::<Vec<Vec<u64>>>()
            }
            other => panic!("{other:?}"),
        }
    };
    assert!(tell(1, &[(3, 1, "a"), (4, 1, "a"), (2, 3, "b")]).is_empty());
    assert!(tell(3, &[(4, 2, "a")]).is_empty());
    // This report was delayed.
    assert_eq!(tell(2, &[(3, 1, "a")]), [[3, 2]]);
    assert!(tell(4, &[(2, 3, "b"), (4, 2, "a")]).is_empty());
}

#[test]
fn waits_expire_unless_reported_again() {
    let mut detector = Detector::new(DetectorOptions::default());
    wait(&mut detector, at(0), 1, 2);
    wait(&mut detector, at(0), 3, 4);
    wait(&mut detector, at(4000), 3, 4);
    assert_eq!(wait(&mut detector, at(5000), 2, 1), None);
    assert!(wait(&mut detector, at(5000), 4, 3).is_some());
    assert_eq!(list(&mut detector, at(10_000)).0, []);
}

#[test]
fn the_last_deadlocks_are_remembered() {
    let mut detector = Detector::new(DetectorOptions::default());
    wait(&mut detector, at(0), 1, 2);
    for _ in 0..MAX_RECENT + 3 {
        assert!(wait(&mut detector, at(0), 2, 1).is_some());
    }
    assert_eq!(list(&mut detector, at(0)), (edges(&[(1, 2)]), MAX_RECENT));
}

#[test]
fn waits_are_bounded_by_bytes() {
    let options = DetectorOptions { max_bytes: 2 * (128 + 3), ..DetectorOptions::default() };
    let mut detector = Detector::new(options);
    for waiter in 1..=3 {
        wait(&mut detector, at(0), waiter, waiter + 10);
    }
    assert_eq!(list(&mut detector, at(0)).0, edges(&[(1, 11), (2, 12)]));
    assert!(
        wait(&mut detector, at(0), 12, 2).is_some(),
        "cycles among tracked waits are still found"
    );
    detector.step(at(0), WALL, end_of(1, 11));
    wait(&mut detector, at(0), 3, 13);
    assert_eq!(list(&mut detector, at(0)).0, edges(&[(2, 12), (3, 13)]));
    let long = WaitEdge { key: Key::from(vec![b'k'; 200]), ..edge(4, 14) };
    detector.step(at(0), WALL, end_of(2, 12));
    detector.step(at(0), WALL, report(WaitChange::Waiting(long), 1, 1));
    assert_eq!(list(&mut detector, at(0)).0, edges(&[(3, 13)]));
}

/// The transactions wait for a series of rows, one at a time.
#[test]
fn ended_waits_free_their_capacity() {
    let mut detector = Detector::new(DetectorOptions::default());
    for holder in 1000..1500 {
        for waiter in 1..=250 {
            assert_eq!(wait(&mut detector, at(0), waiter, holder), None);
            detector.step(at(0), WALL, end_of(waiter, holder));
        }
    }
    assert_eq!(wait(&mut detector, at(0), 1, 2), None);
    assert_eq!(wait(&mut detector, at(0), 2, 1), Some(edges(&[(2, 1), (1, 2)])));
}

#[test]
fn the_oldest_ended_waits_are_evicted_first() {
    let options = DetectorOptions { max_ended: 2, ..DetectorOptions::default() };
    let mut detector = Detector::new(options);
    for waiter in 1..=3 {
        assert_eq!(detector.step(at(0), WALL, report(ended(waiter, 9), 1, 5)), no_deadlock());
    }
    // The start reports arrive late.
    for waiter in 1..=3 {
        wait(&mut detector, at(0), waiter, 9);
    }
    assert_eq!(list(&mut detector, at(0)).0, edges(&[(1, 9)]));
}

/// The search visits each transaction of a long chain once, and the reported cycle is truncated.
#[test]
fn a_long_chain_is_searched_once() {
    let mut detector = Detector::new(DetectorOptions::default());
    for waiter in 1..2000 {
        assert_eq!(wait(&mut detector, at(0), waiter, waiter + 1), None);
    }
    let cycle = wait(&mut detector, at(0), 2000, 1);
    assert_eq!(cycle.map(|cycle| cycle.len()), Some(MAX_CYCLE));
}

/// Regression test: a chain of 2,048 transactions from one client kept the thread busy, because the
/// whole chain was searched for each transaction every second.
#[test]
fn a_chain_whose_waits_restart_is_not_searched_again() {
    // The first second takes 8,631 steps. Without ranks, every second would take a million.
    let options = DetectorOptions { steps_per_second: 20_000, ..DetectorOptions::default() };
    let mut detector = Detector::new(options);
    for second in 0..3 {
        for place in 0..2048 {
            let (waiter, now) = (place * 1201 % 2048 + 1, at(second * 1000));
            detector.step(now, WALL, report(ended(waiter, waiter + 1), 1, second));
            let waits = WaitChange::Waiting(edge(waiter, waiter + 1));
            assert_eq!(detector.step(now, WALL, report(waits, 1, second)), no_deadlock());
        }
    }
    assert!(wait(&mut detector, at(2000), 2049, 1).is_some());
}

#[test]
fn a_spent_budget_delays_only_long_cycles() {
    let options = DetectorOptions { steps_per_second: 0, ..DetectorOptions::default() };
    let mut busy = Detector::new(options);
    assert_eq!(wait(&mut busy, at(0), 1, 2), None);
    assert_eq!(wait(&mut busy, at(0), 2, 1), Some(edges(&[(2, 1), (1, 2)])));

    let options = DetectorOptions { steps_per_second: 1, ..DetectorOptions::default() };
    let mut detector = Detector::new(options);
    for (waiter, holder) in [(101, 102), (103, 104), (102, 103)] {
        assert_eq!(wait(&mut detector, at(0), waiter, holder), None);
    }
    for waiter in 1..100 {
        assert_eq!(wait(&mut detector, at(0), waiter, waiter + 1), None);
    }
    assert_eq!(wait(&mut detector, at(0), 100, 1), None);
    assert!(wait(&mut detector, at(1000), 100, 1).is_some());
}

#[test]
fn a_new_term_starts_with_an_empty_graph() {
    let host = DetectorHost::default();
    let tell = |term, request| host.answer(Term(term), (at(0), WALL), request);
    assert_eq!(tell(6, wait_of(1, 2)), no_deadlock());
    assert_eq!(tell(7, wait_of(2, 1)), no_deadlock());
    let again = tell(7, wait_of(1, 2));
    assert_eq!(again, DetectReply::Deadlocks(vec![edges(&[(1, 2), (2, 1)])]));
}

/// Regression test: a chain of waits doubled a rank each time, until it overflowed.
#[test]
fn ranks_do_not_overflow() {
    let (mut ranks, top) = (super::ranks::Ranks::default(), Timestamp(1));
    assert!(ranks.ranks_below(at(0), Timestamp(0), Timestamp(2)));
    assert!(ranks.ranks_below(at(0), Timestamp(2), top));
    for round in 1..100 {
        let [waiter, holder, bottom] = [0, 1, 2].map(|i| Timestamp(3 * round + i));
        // The waiter ranks just below `top`, and the holder near zero.
        ranks.ranks_below(at(0), waiter, top);
        ranks.ranks_below(at(0), bottom, holder);
        if !ranks.ranks_below(at(0), waiter, holder) {
            ranks.raise(waiter, holder, &[holder, top].into());
        }
        assert!(ranks.ranks_below(at(0), waiter, holder));
    }
}

/// Regression test: every report went to PD's hung former leader, until the link to it failed.
#[test]
fn a_hung_store_is_not_asked_first_again() {
    use super::client::{DetectorCaller, DetectorClient};
    use troupe_transport::TransportError;
    use troupe_types::request::RegionReply;
    troupe_runtime::testing::run(|env| async move {
        let transport = troupe_transport::testing::FakeTransport::to_regions(|request, _| {
            Box::pin(async move {
                if request.store == StoreId(1) {
                    tokio::time::sleep(Duration::from_secs(1)).await;
                    return Err(TransportError::Broken { why: "timed out".to_owned() });
                }
                Ok(Ok(RegionReply::Detected(no_deadlock())))
            })
        });
        let directory = troupe_transport::node::SharedDirectory::default();
        let (id, grpc_address, http_address, version) = Default::default();
        let node = troupe_types::pd::NodeInfo { id, grpc_address, http_address, version };
        directory.update(&[(node, vec![StoreId(1), StoreId(2)])]);
        let client = DetectorClient::new(
            env.clone(),
            std::sync::Arc::new(transport),
            directory,
            Default::default(),
        );
        let detect = || client.detect(wait_of(1, 2), env.now().after(Duration::from_secs(1)));
        assert_eq!((detect().await, detect().await), (None, Some(no_deadlock())));
    });
}
