//! Tests of the checker's decisions. `tests/simulated/consistency.rs` tests it on running Stores.
use super::core::{Comparison, Inquiry, MAX_COMPARISONS, MAX_WAITING, Next, Schedule};
use super::pins::{MAX_PINS, PinnedSnapshots};
use std::time::Duration;
use troupe_storage::engine::KvEngine;
use troupe_storage::engine::memory::MemoryEngine;
use troupe_types::check::{CheckReport, Checksum, Finding};
use troupe_types::{LogIndex, Moment, Peer, PeerId, PeerRole, RegionId, StoreId};

/// Parses one word per replica: its checksum, or `?` if it has none, then its role unless it is a
/// plain voter.
fn comparison(replicas: &str) -> Comparison {
    let replica = |(id, word): (u64, &str)| {
        let (sum, role) = word.split_at(1);
        let role = match role {
            "" => PeerRole::Voter,
            "-learner" => PeerRole::Learner,
            "-new" => PeerRole::IncomingVoter,
            "-old" => PeerRole::DemotingVoter,
            other => panic!("unknown role {other}"),
        };
        let sum = sum.parse().map(|hash| Checksum { hash, ..Checksum::default() });
        (Peer { id: PeerId(id), store: StoreId(id), role }, sum.map_err(|_| "down".to_owned()))
    };
    let sums = (1..).zip(replicas.split(' ')).map(replica).collect();
    Comparison { region: RegionId(7), index: LogIndex(9), sums }
}

fn summary(report: &CheckReport) -> String {
    let mark = |(_, finding): &(Peer, Finding)| match finding {
        Finding::Agrees(_) => '=',
        Finding::Differs { .. } => 'X',
        Finding::Disputed(_) => '!',
        Finding::NotChecked { .. } => '?',
    };
    format!(
        "{} {}",
        report.outcome().as_str(),
        report.replicas.iter().map(mark).collect::<String>()
    )
}

/// Returns the verdict after `comparisons`, of which only the last may yield one. Garbage
/// collection advances during those that start with `gc `.
fn verdict(comparisons: &[&str]) -> String {
    let mut inquiry = Inquiry::default();
    let mut report = None;
    for text in comparisons {
        assert_eq!(report, None, "decided before {text}");
        let replicas = text.trim_start_matches("gc ");
        report = inquiry.conclude(comparison(replicas), replicas != *text);
    }
    summary(&report.expect("a verdict"))
}

#[test]
fn equal_checksums_need_one_comparison() {
    assert_eq!(verdict(&["1 1 1"]), "consistent ===");
    assert_eq!(verdict(&["gc 1 1 1"]), "consistent ===");
    assert_eq!(verdict(&["1 ? 1"]), "incomplete =?=");
    assert_eq!(verdict(&["? ? ?"]), "incomplete ???");
}

#[test]
fn only_a_majority_of_the_voters_can_blame_a_replica() {
    let cases = [
        ("2 1 1", "diverged X=="),
        ("1 1 1 2 3", "diverged ===XX"),
        ("1 1 1 2 ?", "diverged ===X?"),
        ("1 1 1 2-learner", "diverged ===X"),
        ("1 2 1 2-learner 2-learner", "diverged =X=XX"),
        ("1 2 3", "no_majority !!!"),
        ("1 2 ?", "no_majority !!?"),
        ("1 1 2 2", "no_majority !!!!"),
        ("1 1 2 ? ?", "no_majority !!!??"),
        ("1 2 ? 1-learner", "no_majority !!?!"),
        ("1 1 2-old 2-new", "diverged ==XX"),
        ("1 2 1-old 2-new", "no_majority !!!!"),
    ];
    for (replicas, expected) in cases {
        assert_eq!(verdict(&[replicas, replicas]), expected, "{replicas}");
    }
}

#[test]
fn a_difference_counts_only_if_it_is_seen_twice() {
    assert_eq!(verdict(&["1 1 2", "3 3 3"]), "consistent ===");
    assert_eq!(verdict(&["1 1 2", "3 3 ?"]), "incomplete ==?");
    assert_eq!(verdict(&["1 1 2", "3 3 4"]), "diverged ==X");
    assert_eq!(verdict(&["1 ? 2", "1 1 2", "1 1 2"]), "diverged ==X");
    assert_eq!(verdict(&["1 1 2", "1 2 1", "2 1 1", "1 1 2"]), "incomplete ==?");
}

#[test]
fn a_difference_that_may_be_garbage_proves_nothing() {
    assert_eq!(verdict(&["gc 1 1 2"; MAX_COMPARISONS as usize]), "incomplete ==?");
    assert_eq!(verdict(&["gc 1 1 2", "1 1 2", "gc 1 1 2", "1 1 2"]), "diverged ==X");
}

fn at(seconds: u64) -> Moment {
    Moment(0).after(Duration::from_secs(seconds))
}

#[test]
fn visits_are_spread_over_the_interval_and_rest_after_slow_checks() {
    let mut schedule = Schedule::<()>::new(Duration::from_secs(100), at(0));
    assert_eq!(schedule.next(at(0), 0), Next::Wait);
    assert_eq!(schedule.next(at(1), 2), Next::WaitUntil(at(50)));
    assert_eq!(schedule.next(at(1), 10), Next::WaitUntil(at(10)));
    assert_eq!(schedule.next(at(10), 10), Next::Visit);
    schedule.ended(at(11));
    assert_eq!(schedule.next(at(11), 10), Next::WaitUntil(at(20)));
    assert_eq!(schedule.next(at(20), 10), Next::Visit);
    assert_eq!(schedule.next(at(49), 10), Next::Wait);
    schedule.ended(at(50));
    assert_eq!(schedule.next(at(50), 10), Next::WaitUntil(at(80)));
}

#[test]
fn requested_checks_run_one_at_a_time_even_if_background_checks_are_off() {
    let mut schedule = Schedule::new(Duration::ZERO, at(0));
    for request in 0..MAX_WAITING {
        assert_eq!(schedule.request(request), Ok(()));
    }
    assert_eq!(schedule.request(99), Err(99));
    for request in 0..MAX_WAITING {
        assert_eq!(schedule.next(at(1), 3), Next::Requested(request));
        assert_eq!(schedule.next(at(1), 3), Next::Wait);
        schedule.ended(at(1));
    }
    assert_eq!(schedule.next(at(1_000_000), 3), Next::Wait);
}

#[test]
fn requested_checks_take_turns_with_visits_that_are_due() {
    let mut schedule = Schedule::new(Duration::from_secs(10), at(0));
    (1..=3).for_each(|request| schedule.request(request).unwrap());
    let order = [(0, Next::Requested(1)), (10, Next::Visit), (20, Next::Requested(2))];
    for (now, next) in order.into_iter().chain([(21, Next::Visit), (22, Next::Requested(3))]) {
        assert_eq!(schedule.next(at(now), 1), next);
        schedule.ended(at(now + 1));
    }
}

#[test]
fn pinned_snapshots_are_limited_in_number_and_age() {
    let (pins, engine, region) = (PinnedSnapshots::default(), MemoryEngine::new(), RegionId(7));
    let pin = |index| pins.pin(region, LogIndex(index), engine.snapshot());
    let take = |index| pins.take(region, LogIndex(index)).is_some();
    (0..=MAX_PINS as u64).for_each(pin);
    assert!(pins.take(RegionId(8), LogIndex(1)).is_none());
    assert_eq!([take(0), take(1), take(1)], [false, true, false]);
    pins.sweep();
    pin(100);
    assert!(take(2));
    pins.sweep();
    assert_eq!([take(3), take(100)], [false, true]);
}
