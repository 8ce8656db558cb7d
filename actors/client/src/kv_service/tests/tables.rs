//! Tests of the pure parts: route cache, retry decisions, backoff and error codes on timeout.
use super::*;

mod cache {
    use super::*;

    #[test]
    fn a_key_is_found_only_inside_its_region() {
        let mut cache = RegionCache::default();
        cache.insert(region(2, "b", "d", 1), Some(peer(1)));
        for (text, found) in [("a", false), ("b", true), ("c~", true), ("d", false)] {
            assert_eq!(cache.lookup(&key(text)).is_some(), found, "{text}");
        }
        for (end, found) in [("b", false), ("b0", true), ("d", true), ("d0", false)] {
            assert_eq!(cache.lookup_below(&key(end)).is_some(), found, "below {end}");
        }
    }

    /// Regression test: the cache had no limit.
    #[test]
    fn a_full_cache_makes_room_for_new_routes() {
        const MIB: usize = 1 << 20;
        // The boundaries share one buffer, but each counts as a megabyte.
        let keys = Key::from((0..=255).chain(std::iter::repeat_n(0, MIB)).collect::<Vec<u8>>());
        let mut cache = RegionCache::default();
        for i in 0..200 {
            let range = KeyRange::new(keys.slice(i..i + MIB), keys.slice(i + 1..=i + MIB));
            let start = range.start.clone();
            cache.insert(Region { range, ..region(i as u64 + 2, "", "", 1) }, None);
            assert!(cache.lookup(&start).is_some());
        }
        assert_eq!(cache.len(), 127);
    }

    #[test]
    fn a_split_evicts_the_parent_and_rejects_its_old_descriptor() {
        let mut cache = RegionCache::default();
        cache.insert(region(2, "", "", 1), Some(peer(1)));
        assert!(cache.insert(region(3, "m", "", 2), None));
        assert!(cache.lookup(&key("a")).is_none(), "the overlapping parent is evicted");
        assert!(!cache.insert(region(2, "", "", 1), Some(peer(1))), "stale route");
        assert!(cache.insert(region(2, "", "m", 2), Some(peer(2))));
        assert_eq!(cache.len(), 2);
        assert_eq!(cache.lookup(&key("a")).unwrap().region.id, RegionId(2));
    }

    #[test]
    fn a_stale_descriptor_of_the_same_region_is_rejected() {
        let mut cache = RegionCache::default();
        let mut newer = region(2, "", "", 1);
        newer.epoch.conf_ver = 5;
        assert!(cache.insert(newer, None));
        assert!(!cache.insert(region(2, "", "", 1), None));
    }

    #[test]
    fn leaders_are_learned_kept_and_forgotten() {
        let mut cache = RegionCache::default();
        cache.insert(region(2, "", "", 1), None);
        cache.set_leader(RegionId(2), Some(peer(3)));
        cache.insert(region(2, "", "m", 2), None);
        assert_eq!(cache.lookup(&key("a")).unwrap().leader, Some(peer(3)), "survives a split");
        let mut without = region(2, "", "m", 2);
        without.peers.pop();
        without.epoch.conf_ver = 2;
        cache.insert(without, None);
        assert_eq!(cache.lookup(&key("a")).unwrap().leader, None, "no longer a member");
    }

    #[test]
    fn invalidate_keeps_a_newer_route() {
        let mut cache = RegionCache::default();
        cache.insert(region(2, "", "", 2), None);
        cache.invalidate(RegionId(2), RegionEpoch { conf_ver: 1, version: 1 });
        assert_eq!(cache.len(), 1);
        cache.invalidate(RegionId(2), RegionEpoch { conf_ver: 1, version: 2 });
        assert!(cache.is_empty() && cache.by_id(RegionId(2)).is_none());
    }
}

fn all_region_errors() -> Vec<(RegionError, RetryAction)> {
    let region_id = RegionId(2);
    let shape = region(2, "", "m", 2);
    vec![
        (
            RegionError::NotLeader { region: region_id, leader: Some(peer(2)) },
            RetryAction::TryLeader(peer(2)),
        ),
        (RegionError::NotLeader { region: region_id, leader: None }, RetryAction::NextReplica),
        (
            RegionError::RegionNotFound { region: region_id, store: StoreId(1) },
            RetryAction::RefreshRoute,
        ),
        (
            RegionError::epoch_not_match(&shape),
            RetryAction::NewDescriptor { current: shape, siblings: Vec::new() },
        ),
        (RegionError::KeyNotInRegion { region: region_id }, RetryAction::RefreshRoute),
        (busy(70), RetryAction::BackOff { at_least_ms: 70 }),
        (RegionError::StaleCommand, RetryAction::BackOff { at_least_ms: 0 }),
        (
            RegionError::NotReady { region: region_id, why: NotReadyReason::NewTerm },
            RetryAction::NextReplica,
        ),
        (
            RegionError::NotReady { region: region_id, why: NotReadyReason::TimestampUnchecked },
            RetryAction::BackOff { at_least_ms: 0 },
        ),
        (
            RegionError::RegionHalted { region: region_id, store: StoreId(1) },
            RetryAction::NextReplica,
        ),
        (RegionError::EntryTooLarge { actual: 2, limit: 1 }, RetryAction::Fail(Code::TooLarge)),
        (RegionError::ReplyTooLarge { actual: 2, limit: 1 }, RetryAction::Fail(Code::TooLarge)),
        (RegionError::DiskFull { store: StoreId(1) }, RetryAction::Fail(Code::DiskFull)),
        (RegionError::DeadlineExceeded, RetryAction::Fail(Code::DeadlineExceeded)),
        (unknown(), RetryAction::Fail(Code::OutcomeUnknown)),
        (
            RegionError::ChangeRefused { why: String::new() },
            RetryAction::Fail(Code::OperatorConflict),
        ),
        (RegionError::WrongRecipient, RetryAction::RefreshRoute),
        (RegionError::Malformed { what: String::new() }, RetryAction::Fail(Code::Corruption)),
    ]
}

#[test]
fn reactions_to_region_errors() {
    for (error, reaction) in all_region_errors() {
        assert_eq!(on_region_error(&error, true), reaction, "{error:?}");
    }
    assert_eq!(
        on_region_error(&unknown(), false),
        RetryAction::NextReplica,
        "reads may be retried"
    );
}

#[test]
fn a_write_is_retried_only_after_errors_that_guarantee_no_effect() {
    for (error, reaction) in all_region_errors() {
        if error.class() == Class::Unknown {
            assert!(matches!(reaction, RetryAction::Fail(code) if code.class() == Class::Unknown));
        }
    }
    let broken = TransportError::Broken { why: String::new() };
    assert_eq!(on_transport_error(&broken, true), RetryAction::Fail(Code::OutcomeUnknown));
    assert_eq!(on_transport_error(&broken, false), RetryAction::NextReplica);
    let unreachable = TransportError::Unreachable { why: String::new() };
    assert_eq!(on_transport_error(&unreachable, true), RetryAction::NextReplica);
}

#[test]
fn backoff_grows_and_only_two_hints_skip_it() {
    let mut pauses = RetryBackoff::default();
    let hint = RetryAction::TryLeader(peer(1));
    assert_eq!(pauses.next(&hint), Duration::ZERO);
    assert_eq!(pauses.next(&hint), Duration::ZERO);
    let waits: Vec<u128> = (0..9).map(|_| pauses.next(&hint).as_millis()).collect();
    assert_eq!(waits, [2, 4, 8, 16, 32, 64, 128, 200, 200]);
    let busy = RetryAction::BackOff { at_least_ms: 700 };
    assert_eq!(pauses.next(&busy), Duration::from_millis(700));
}

#[test]
fn a_new_descriptor_restarts_the_backoff_a_few_times() {
    let mut pauses = RetryBackoff::default();
    let changed = RetryAction::NewDescriptor { current: region(2, "", "m", 2), siblings: vec![] };
    let mut round = || {
        [&RetryAction::NextReplica, &RetryAction::NextReplica, &changed]
            .map(|action| pauses.next(action).as_millis())
    };
    for _ in 0..4 {
        assert_eq!(round(), [2, 4, 0]);
    }
    assert_eq!(round(), [2, 4, 8]);
}

#[test]
fn the_code_at_the_deadline_names_the_persistent_cause() {
    let halted = RegionError::RegionHalted { region: RegionId(2), store: StoreId(1) };
    let leaderless = RegionError::NotLeader { region: RegionId(2), leader: None };
    let why = NotReadyReason::TimestampUnchecked;
    let unchecked = RegionError::NotReady { region: RegionId(2), why };
    let table: Vec<(Vec<RegionError>, Code)> = vec![
        (vec![], Code::DeadlineExceeded),
        (vec![leaderless.clone()], Code::NoQuorum),
        (vec![leaderless.clone(), halted.clone()], Code::RegionUnavailable),
        (vec![busy(5)], Code::ServerBusy),
        (vec![busy(5), leaderless], Code::DeadlineExceeded),
        (vec![RegionError::StaleCommand], Code::DeadlineExceeded),
        (vec![unchecked], Code::PdUnavailable),
    ];
    for (errors, code) in table {
        let mut causes = Causes::default();
        errors.iter().for_each(|error| causes.region_error(RegionId(2), error));
        assert_eq!(causes.code_at_deadline(), code, "{errors:?}");
    }
    let mut causes = Causes::default();
    causes.pd_error(&PdError::NotLeader { leader: None });
    assert_eq!(causes.code_at_deadline(), Code::PdUnavailable);
}

/// Regression: the error advised restoring missing nodes when none were missing.
#[test]
fn a_slow_leader_is_not_reported_as_missing() {
    let late = TransportError::Broken { why: "no answer by the deadline".to_owned() };
    let mut causes = Causes::default();
    causes.transport_error(RegionId(2), 1, &late);
    assert_eq!(causes.code_at_deadline(), Code::DeadlineExceeded);
    let moved = RegionError::NotLeader { region: RegionId(2), leader: Some(peer(1)) };
    causes.region_error(RegionId(2), &moved);
    assert_eq!(causes.code_at_deadline(), Code::DeadlineExceeded);
    let unreachable = TransportError::Unreachable { why: String::new() };
    causes.transport_error(RegionId(2), 1, &unreachable);
    assert_eq!(causes.code_at_deadline(), Code::NoQuorum);
}
