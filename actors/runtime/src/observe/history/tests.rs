//! The rings against a list of all samples, and the sampler on virtual time.
use super::*;
use crate::env::Rngs;
use crate::observe::histogram::Histogram;
use crate::real_env::SeededRngs;
use crate::testing::{PausedClock, run};
use std::sync::Arc;
use tokio::time::sleep;
use troupe_types::UnixMillis;

const MINUTE: Duration = Duration::from_secs(60);
const HOUR: Duration = Duration::from_secs(3600);
const NOON: UnixMillis = UnixMillis(1_800_014_400_000);

/// Totals of a node that has had one failure every millisecond.
fn steady(uptime_ms: u64) -> Period {
    Period { covered_ms: uptime_ms, failures: uptime_ms, ..Period::default() }
}

#[test]
fn points_hold_exactly_the_samples_of_their_time_in_bounded_memory() {
    for seed in 0..3 {
        let mut rng = SeededRngs::new(seed).rng("history");
        let (mut rings, mut totals, mut samples) =
            (Rings::default(), Period::default(), Vec::new());
        let mut slot = 0;
        while slot < 30 * 720 {
            slot += if rng.between(0, 500) == 0 { rng.between(2, 300) } else { 1 };
            let failures = rng.between(0, 100);
            totals.covered_ms = slot * 5000 + rng.between(0, 1500);
            totals.failures += failures;
            rings.record(totals.clone());
            samples.push((slot * 5000 - 2500, failures));
            assert!(rings.slot_count() <= 1450, "seed {seed}");
            if rng.between(0, 1000) > 0 {
                continue;
            }
            let uptime_ms = totals.covered_ms + rng.between(0, 3500);
            let last = [MINUTE, 15 * MINUTE, HOUR, 2 * HOUR, KEPT_FOR][rng.between(0, 5) as usize];
            let grid = Grid::new(UnixMillis(NOON.0 + rng.between(0, 1 << 30)), last);
            let mut expected = vec![0; grid.points as usize];
            for &(at_ms, failures) in &samples {
                let at_ms = if last > HOUR { at_ms / 120_000 * 120_000 + 60_000 } else { at_ms };
                if let Some(offset_ms) = (at_ms + grid.age_ms).checked_sub(uptime_ms) {
                    expected[(offset_ms / grid.step_ms).min(grid.points - 1) as usize] += failures;
                }
            }
            let points = rings.points(grid, uptime_ms);
            let found = Vec::from_iter(points.iter().map(|it| it.failures));
            assert_eq!(found, expected, "seed {seed}, slot {slot}");
        }
    }
}

#[test]
fn a_running_node_has_no_gaps_whenever_it_is_asked() {
    let (mut rings, mut rng) = (Rings::default(), SeededRngs::new(1).rng("history"));
    for slot in 1..=25 * 720 {
        rings.record(steady(slot * 5000 + rng.between(0, 1500)));
        for last in [15 * MINUTE, HOUR, KEPT_FOR].into_iter().filter(|_| slot > 25 * 720 - 30) {
            let grid = Grid::new(UnixMillis(NOON.0 + rng.between(0, 1 << 30)), last);
            // Just before the next sample, which is as late as it may be.
            let points = rings.points(grid, slot * 5000 + 6499);
            assert!(points.iter().all(|it| it.covered_ms > 0 && it.failures == it.covered_ms));
        }
    }
}

#[test]
fn a_pause_and_the_time_before_the_start_are_gaps() {
    let mut rings = Rings::default();
    [5000, 10_000, 30_000, 30_000, 20_000, 35_000]
        .map(steady)
        .into_iter()
        .for_each(|it| rings.record(it));
    let points = rings.points(Grid { age_ms: 45_000, step_ms: 5000, points: 9 }, 35_000);
    let covered = Vec::from_iter(points.iter().map(|it| it.covered_ms));
    assert_eq!(covered, [0, 0, 5000, 5000, 0, 0, 0, 20_000, 5000]);
}

#[test]
fn a_point_merges_histograms_and_keeps_the_highest_memory() {
    let (mut rings, histogram) = (Rings::default(), Histogram::default());
    for (covered_ms, count, took_ms, memory_bytes) in [(5000, 990, 1, 9), (10_000, 10, 1000, 7)] {
        (0..count).for_each(|_| histogram.record(Duration::from_millis(took_ms)));
        let (reads, syncs) = (histogram.counts(), vec![("store-1".to_owned(), histogram.counts())]);
        rings.record(Period { covered_ms, reads, syncs, memory_bytes, ..Period::default() });
    }
    for last in [MINUTE, KEPT_FOR] {
        let grid = Grid { points: 1, ..Grid::new(NOON, last) };
        let point = rings.points(grid, 10_000).remove(0);
        assert!(point.reads.percentile_us(99) < Some(1200));
        assert!(point.reads.percentile_us(100) > Some(800_000));
        assert_eq!((point.syncs_of("store-1"), point.memory_bytes), (Some(&point.reads), 9));
    }
    assert_eq!(rings.latest().memory_bytes, 7);
}

#[test]
fn any_grid_gets_a_bounded_answer() {
    let mut rings = Rings::default();
    rings.record(steady(5000));
    for [age_ms, step_ms, points] in [[0; 3], [u64::MAX; 3], [u64::MAX, 0, 1], [0, 1, u64::MAX]] {
        assert!(rings.points(Grid { age_ms, step_ms, points }, 5000).len() as u64 <= MAX_POINTS);
    }
    for last in [Duration::ZERO, HOUR + Duration::from_millis(1), Duration::MAX] {
        for end in [UnixMillis(0), NOON, UnixMillis(u64::MAX)] {
            assert!((1..=MAX_POINTS).contains(&Grid::new(end, last).points));
        }
    }
}

#[test]
fn the_sampler_ignores_the_wall_clock() {
    run(async |env| {
        let clock = Arc::new(PausedClock::starting_at(env.now(), NOON));
        let env = env.with(|it| it.clock = clock.clone());
        env.observer.failures.store(7, Relaxed);
        let _sampler = start(&env, ActorId(0), Capacity::default(), || (HOUR, 1 << 20));
        sleep(Duration::from_secs(1)).await;
        for _ in 0..4 {
            env.observer.writes.record(MINUTE);
            clock.jump(1 << 32);
            sleep(SAMPLE_INTERVAL).await;
        }
        let grid = Grid { age_ms: 21_000, step_ms: 5000, points: 4 };
        let history = env.observer.history.report(grid, env.now());
        assert_eq!(history.uptime_ms / 1000, 21);
        for point in history.points {
            let Period { writes, failures, cpu_us, memory_bytes, .. } = point;
            assert_eq!((writes.total(), failures, cpu_us, memory_bytes), (1, 0, 0, 1 << 20));
        }
    });
}
