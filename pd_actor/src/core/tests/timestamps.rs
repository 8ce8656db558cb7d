//! Timestamps always increase and ids never repeat.
use super::*;
use troupe_types::Timestamp;
use troupe_types::pd::MAX_TIMESTAMPS;

fn take(pd: &mut Bench, count: u32) -> Timestamp {
    match pd.ask(PdRequest::Timestamps { count }) {
        Ok(PdReply::Timestamps { last, count: given }) => {
            assert_eq!(given, count);
            last
        }
        other => panic!("unexpected {other:?}"),
    }
}

#[test]
fn batches_do_not_overlap_and_share_a_millisecond() {
    let mut pd = Bench::first(1, 1);
    let mut before = Timestamp(0);
    for count in [1, 1, 7, MAX_TIMESTAMPS, 1, 1000, 2, MAX_TIMESTAMPS] {
        let last = take(&mut pd, count);
        let first = Timestamp(last.get() + 1 - u64::from(count));
        assert!(first > before, "{count}");
        assert_eq!(first.physical_ms(), last.physical_ms(), "{count}");
        before = last;
    }
    assert_eq!(pd.code(PdRequest::Timestamps { count: 0 }), "BAD_PARAMETER");
    assert_eq!(
        pd.code(PdRequest::Timestamps { count: troupe_types::pd::MAX_TIMESTAMP_BATCH + 1 }),
        "BAD_PARAMETER"
    );
}

/// Regression: one request could use up a millisecond, so 1,000 per second outran the clock.
#[test]
fn no_client_pushes_timestamps_ahead_of_the_clock() {
    let mut pd = Bench::first(1, 1);
    take(&mut pd, 1);
    for _ in 0..200 {
        assert_eq!(take(&mut pd, MAX_TIMESTAMPS).physical_ms(), pd.unix.get());
    }
}

#[test]
fn timestamps_follow_the_clock_but_never_go_back() {
    let mut pd = Bench::first(1, 1);
    let before = take(&mut pd, 1);
    assert_eq!(before.physical_ms(), pd.unix.get());
    pd.unix.0 -= 3_600_000;
    let behind = take(&mut pd, 1);
    assert!(behind > before);
    pd.unix.0 += 3_600_000 + 60_000;
    let ahead = take(&mut pd, 1);
    assert_eq!(ahead.physical_ms(), pd.unix.get(), "the window follows a jump");
}

/// Found by the simulator: after the wall clock was set back, dead transactions' locks did not
/// expire until it caught up, and their keys were unreadable.
#[test]
fn timestamps_advance_while_the_wall_clock_is_behind() {
    // Only the larger step makes a shift.
    for step_ms in [25_000, 3_600_000] {
        let mut pd = Bench::first(1, 1);
        let before = take(&mut pd, 1);
        pd.unix.0 -= step_ms;
        let began = pd.now;
        for _ in 0..200 {
            pd.tick(true);
            take(&mut pd, 1);
        }
        let passed = u64::try_from(pd.now.since(began).as_millis()).unwrap();
        let grown = take(&mut pd, 1).physical_ms() - before.physical_ms();
        assert!(passed > 1_000, "{passed} ms is too short to measure");
        assert!((passed * 3 / 4..=passed).contains(&grown), "{grown} ms in {passed} ms");
    }
}

#[test]
fn the_bound_is_durable_before_it_is_used() {
    let mut pd = Bench::first(1, 1);
    take(&mut pd, 1);
    for _ in 0..100 {
        pd.tick(true);
        let last = take(&mut pd, MAX_TIMESTAMPS);
        let rows = pd.rows.0.borrow();
        let bound: u64 = troupe_types::codec::decode(&rows[&b"s/tso"[..]]).unwrap();
        assert!(last.physical_ms() < bound);
    }
}

#[test]
fn an_idle_oracle_writes_nothing() {
    let mut pd = Bench::first(1, 1);
    take(&mut pd, 1);
    for _ in 0..100 {
        pd.tick(true);
    }
    let rows = pd.rows.0.borrow().clone();
    for _ in 0..100 {
        pd.tick(true);
    }
    assert_eq!(*pd.rows.0.borrow(), rows);
}

#[test]
fn a_new_leader_starts_above_the_old_ones_window_even_with_a_slow_clock() {
    let mut old = Bench::first(1, 1);
    let last = take(&mut old, 1000);
    let mut new = Bench::new(2, &old.rows, None);
    new.unix.0 -= 3_600_000;
    new.lead();
    assert!(take(&mut new, 1) > last);
}

/// A machine is suspended with a request in its queue, while another node takes over.
#[test]
fn a_resumed_leader_issues_no_stale_timestamps() {
    let mut old = Bench::first(1, 1);
    old.holds_writes = true;
    let asked = old.send(PdRequest::Timestamps { count: 1 });
    old.has_lease = false;
    assert_eq!(old.release(), WriteOutcome::Done);
    assert!(!old.replies.contains_key(&asked), "a durable bound is not enough");
    old.status(None, Some("n2:1"));
    assert!(matches!(old.replies[&asked], Err(PdError::NotLeader { .. })));
}

#[test]
fn a_restarted_process_starts_above_its_own_window() {
    let mut pd = Bench::first(1, 1);
    let last = take(&mut pd, MAX_TIMESTAMPS);
    let mut again = Bench::new(1, &pd.rows, None);
    again.lead();
    assert!(take(&mut again, 1) > last);
}

#[test]
fn ids_never_repeat_whether_the_last_write_is_lost_or_kept() {
    for is_kept in [false, true] {
        let mut old = Bench::first(1, 1);
        let mut given = Vec::new();
        for _ in 0..3 {
            let Ok(PdReply::Ids { first, count }) = old.ask(PdRequest::AllocateIds { count: 700 })
            else {
                panic!("ids")
            };
            given.extend(first..first + u64::from(count));
        }
        old.holds_writes = true;
        old.send(PdRequest::AllocateIds { count: 5000 });
        assert!(old.replies.is_empty());
        if is_kept {
            let (_, expect, rows) = old.held.pop_front().unwrap();
            assert_eq!(old.rows.write(&expect, &rows), WriteOutcome::Done);
        }
        let mut new = Bench::new(2, &old.rows, None);
        new.lead();
        for _ in 0..3 {
            let Ok(PdReply::Ids { first, count }) = new.ask(PdRequest::AllocateIds { count: 700 })
            else {
                panic!("ids")
            };
            given.extend(first..first + u64::from(count));
        }
        let all = given.len();
        given.sort_unstable();
        given.dedup();
        assert_eq!(given.len(), all, "kept: {is_kept}");
        assert!(given[0] >= 100);
    }
}

/// Regression: each hand-over moved the cluster's time forward, which cut TTLs short.
#[test]
fn a_new_leader_does_not_start_ahead_of_the_wall_clock() {
    let mut old = Bench::first(1, 1);
    take(&mut old, 1);
    let bound: u64 = troupe_types::codec::decode(&old.rows.0.borrow()[&b"s/tso"[..]]).unwrap();
    let mut new = Bench::new(2, &old.rows, None);
    new.unix.0 = bound - u64::try_from((TICK * 3).as_millis()).unwrap();
    new.tick(true);
    let asked = new.send(PdRequest::Timestamps { count: 1 });
    for _ in 0..2 {
        assert!(new.replies.is_empty());
        new.tick(true);
    }
    let Ok(PdReply::Timestamps { last, .. }) = new.replies[&asked] else { panic!("no timestamp") };
    assert_eq!(last.physical_ms(), new.unix.get());
}

const YEAR_MS: u64 = 365 * 86_400_000;

/// Regression: they ran an eighth slower until the clock had caught up, eight years later.
#[test]
fn timestamps_that_are_a_year_ahead_keep_the_normal_pace_under_every_leader() {
    let mut old = Bench::first(1, 1);
    old.unix.0 += YEAR_MS;
    take(&mut old, 1);
    old.unix.0 -= YEAR_MS;
    for _ in 0..100 {
        assert_eq!(take(&mut old, 1).physical_ms(), old.unix.get() + YEAR_MS);
        old.tick(true);
    }
    let mut new = Bench::new(2, &old.rows, None);
    new.unix.0 = old.unix.get() + 3_600_000;
    new.lead();
    assert_eq!(take(&mut new, 1).physical_ms(), new.unix.get() + YEAR_MS);
}
