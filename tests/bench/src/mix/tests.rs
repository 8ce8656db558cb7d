//! Tests that workloads have the proportions and the keys that their names promise.
use super::{Keys, Mix, Random, Step, Workload, Zipfian, zeta};

const DRAWS: usize = 20_000;

fn steps(mix: &Mix, keys: &Keys) -> Vec<Step> {
    let mut random = Random::new(1);
    (0..DRAWS).map(|_| mix.next(keys, &mut random)).collect()
}

fn percent<T>(all: &[T], is_counted: impl Fn(&T) -> bool) -> usize {
    (100 * all.iter().filter(|it| is_counted(it)).count() + DRAWS / 2) / DRAWS
}

#[test]
fn each_ycsb_workload_has_its_proportions() {
    let keys = Keys::new("", 1000);
    let kind = |step: &Step| match step {
        Step::Get(_) => 0,
        Step::Put(_) => 1,
        Step::Insert => 2,
        Step::Scan { .. } => 3,
        Step::MultiGet(_) | Step::ReadModifyWrite(_) | Step::Transfer(_) => 4,
    };
    for (workload, wanted) in [
        (Workload::YcsbA, [50, 50, 0, 0, 0]),
        (Workload::YcsbB, [95, 5, 0, 0, 0]),
        (Workload::YcsbC, [100, 0, 0, 0, 0]),
        (Workload::YcsbD, [95, 0, 5, 0, 0]),
        (Workload::YcsbE, [0, 0, 5, 95, 0]),
        (Workload::YcsbF, [50, 0, 0, 0, 50]),
    ] {
        let steps = steps(&Mix::new(workload, &keys), &keys);
        for (which, wanted) in wanted.into_iter().enumerate() {
            let found = percent(&steps, |step| kind(step) == which);
            assert!(found.abs_diff(wanted) <= 1, "{workload:?}: {found}% of kind {which}");
        }
    }
}

#[test]
fn popular_keys_follow_zipfs_law() {
    let (zipfian, mut random) = (Zipfian::new(1e5, zeta(100_000)), Random::new(1));
    let numbers = Vec::from_iter((0..DRAWS).map(|_| zipfian.next(&mut random)));
    for top in [1, 100, 10_000] {
        let wanted = (100.0 * zeta(top) / zeta(100_000)).round() as usize;
        let found = percent(&numbers, |number| *number < top.into());
        assert!(found.abs_diff(wanted) <= 2, "the top {top} get {found}%, not {wanted}%");
    }
    for count in 1..4 {
        assert!(
            (0..100)
                .all(|_| Zipfian::new(count.into(), zeta(count)).next(&mut random) < count.into())
        );
    }
}

#[test]
fn workload_d_prefers_the_newest_key() {
    let keys = Keys::new("", 1000);
    let mut mix = Mix::new(Workload::YcsbD, &keys);
    mix.inserted = (0..3).map(|id| keys.fresh(id)).collect();
    let steps = steps(&mix, &keys);
    let by_age = [keys.fresh(2), keys.fresh(1), keys.get(999), keys.get(0)];
    let shares = by_age.map(|key| percent(&steps, |step| *step == Step::Get(key.clone())));
    assert!(shares.is_sorted_by(|newer, older| newer > older), "{shares:?}");
}

#[test]
fn a_scan_knows_how_many_preloaded_rows_it_covers() {
    let keys = Keys::new("bench-", 150);
    let all = keys.sorted();
    for step in steps(&Mix::new(Workload::YcsbE, &keys), &keys).into_iter().take(500) {
        let Step::Scan { start, end, rows } = step else { continue };
        assert_eq!(all.iter().filter(|key| (&start..&end).contains(key)).count(), rows);
    }
}
