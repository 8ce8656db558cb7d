//! Histograms, the window of a pulse, and the limits of the slow log and the log.
use super::log::{LINES_KEPT, Level};
use super::requests::RECORDS_KEPT;
use super::*;
use crate::testing::run;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;
use tokio::time::sleep;
use troupe_types::{Moment, UnixMillis};

const SECOND: Duration = Duration::from_secs(1);

#[test]
fn a_percentile_is_within_13_percent() {
    for us in (0..250).map(|step| 10 + step * step * step * 7) {
        let histogram = Histogram::default();
        (0..98).for_each(|_| histogram.record(Duration::from_micros(us)));
        (0..2).for_each(|_| histogram.record(Duration::MAX));
        let counts = histogram.counts();
        assert!(counts.percentile_us(98).unwrap().abs_diff(us) * 100 <= us * 13, "{us}");
        assert!(counts.percentile_us(99).unwrap() > 100_000_000);
        assert_eq!(counts.below(1 << 12), if us < 1 << 12 { 98 } else { 0 });
    }
    assert_eq!(Histogram::default().counts().percentile_us(50), None);
}

fn pulse(env: &Env, actors: usize) -> Pulse {
    let Report::Pulse(pulse) = answer(env, NodeId(1), &Query::Pulse { actors }) else { panic!() };
    *pulse
}

#[test]
fn a_pulse_covers_only_the_last_seconds() {
    run(async |env| {
        let entry = env.registry.register("apply", "apply".to_owned(), ActorId(0), 0);
        entry.handled.store(1000, Relaxed);
        assert_eq!(pulse(&env, 1).window_us, 0);
        for second in 1..=8 {
            entry.handled.fetch_add(10, Relaxed);
            env.observer.writes.record(SECOND);
            sleep(SECOND).await;
            let (pulse, window) = (pulse(&env, 1), second.min(5));
            assert_eq!(
                (pulse.window_us, pulse.writes.recent.total()),
                (window * 1_000_000, window)
            );
            assert_eq!(pulse.kinds[0].first[0].recent.handled, window * 10);
            assert_eq!(pulse.writes.earlier.total(), second - window);
        }
        env.registry.remove(entry.id);
        sleep(SECOND).await;
        assert_eq!(pulse(&env, 1).kinds[0].recent.handled, 40, "a removed actor's work counts");
        sleep(SECOND * 6).await;
        assert_eq!(pulse(&env, 1).window_us, 0, "old samples would stretch the window");
    });
}

#[test]
fn a_pulse_lists_the_actors_that_matter_among_many_sleepers() {
    run(async |env| {
        let register = |n| env.registry.register("region_peer", format!("r{n}"), ActorId(0), 0);
        let all: Vec<_> = (0..1000).map(register).collect();
        all[..998].iter().for_each(|entry| env.registry.set_asleep(entry, true));
        all[999].set_state(crate::registry::ActorState::Quarantined);
        pulse(&env, 0);
        all[998].wait_us.store(500, Relaxed);
        sleep(SECOND).await;
        let kind = pulse(&env, 3).kinds.remove(0);
        let names: Vec<_> = kind.first.iter().map(|actor| &*actor.name).collect();
        assert_eq!((kind.actors, kind.asleep, names), (1000, 998, vec!["r999", "r998", "r0"]));
    });
}

/// Regression: an actor that handled nothing had no waits, and looked healthy.
#[test]
fn a_stuck_actor_is_listed_first_with_the_wait_so_far() {
    run(async |env| {
        let [busy, stuck] = ["busy", "stuck"]
            .map(|name| env.registry.register("region_peer", name.to_owned(), ActorId(0), 0));
        pulse(&env, 0);
        busy.handled.store(10_000, Relaxed);
        busy.wait_us.store(10_000_000, Relaxed);
        stuck.depth.store(1, Relaxed);
        for expected in [("busy", 1000), ("stuck", 1_000_000), ("stuck", 2_000_000)] {
            sleep(SECOND).await;
            let first = pulse(&env, 1).kinds.remove(0).first.remove(0);
            assert_eq!((&*first.name, first.recent.mean_wait_us()), expected);
        }
    });
}

fn record(trace: Option<u64>) -> RequestRecord {
    let (at, operation) = (UnixMillis(0), "put".to_owned());
    RequestRecord { id: 1, at, operation, status: 200, took_us: 1, trace, delay: None }
}

#[test]
fn a_slow_request_causes_a_few_traces_for_a_minute() {
    let (log, at) = (RequestLog::default(), |ms| Moment(0).after(Duration::from_millis(ms)));
    assert!(!log.wants_trace(at(0)));
    log.add_slow(record(None), at(0));
    assert_eq!((0..100_000).filter(|ms| log.wants_trace(at(*ms))).count(), 4 * 60);
}

#[test]
fn a_flood_of_slow_requests_leaves_room_for_the_traced_ones() {
    let log = RequestLog::default();
    log.add_slow(record(Some(7)), Moment(0));
    (0..10_000).for_each(|_| log.add_slow(record(None), Moment(0)));
    assert_eq!((log.list(Selection::Slow).len(), log.slow_total()), (2, 10_001));
    (1..1000).for_each(|id| log.add_slow(record(Some(id)), Moment(0)));
    assert_eq!(log.list(Selection::Slow).len(), RECORDS_KEPT);
}

#[test]
fn chatter_does_not_evict_a_warning() {
    let log = LogRing::default();
    log.push(UnixMillis(0), Level::Warn, &"é".repeat(5000));
    (0..2 * LINES_KEPT).for_each(|_| log.push(UnixMillis(0), Level::Info, "fine"));
    let all = log.last(Level::Debug, usize::MAX);
    assert_eq!((all.len(), all[0].text.chars().count()), (LINES_KEPT + 1, 1000));
    assert_eq!((log.last(Level::Warn, 5).len(), log.last(Level::Debug, 1)[0].number), (1, 1001));
}
