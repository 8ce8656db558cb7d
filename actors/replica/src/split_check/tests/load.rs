//! Splits by load, with requests passing through a real meter.
use super::*;
use troupe_types::command::{RawRow, TxnCf, TxnChange};
use troupe_types::key::{encode_ordered, txn_key};
use troupe_types::{ReadCommand, ReadReply, Timestamp, WriteCommand};

const RATE: u64 = 1000;

fn get(meter: &Meter, keys: &[u64]) {
    meter
        .read(&ReadCommand::RawGet { keys: keys.iter().copied().map(key).collect(), max_bytes: 1 });
}

/// Scans from `first` to the end of the Region, and gets two rows.
fn scan(meter: &Meter, first: u64, value_bytes: usize) {
    let range = KeyRange::new(key(first), KeyRange::raw_space().end);
    let (limit, max_bytes) = (2, u64::MAX);
    meter.read(&ReadCommand::RawScan { range, limit, max_bytes, reverse: false, keys_only: false });
    let row = |n| RawRow { key: key(n), value: vec![0; value_bytes].into(), expires_at: None };
    meter.returned(&ReadReply::Rows { rows: vec![row(first), row(first + 1)], rest: None });
}

/// Sends numbered requests at these rates, one rate per second.
fn run(region: RegionId, rates: &[u64], request: impl Fn(&Meter, u64)) -> Rig {
    let (mut rig, mut sent) = (Rig::leading(region, Survey::default()), 0);
    for rate in rates {
        (sent..sent + rate).for_each(|n| request(&rig.meter, n));
        sent += rate;
        rig.tick(region, rig.meter.take());
    }
    rig
}

fn first_key(request: impl Fn(&Meter, u64)) -> Option<Key> {
    run(REGION, &[RATE; 20], request).splits.first().map(|(keys, _)| keys[0].clone())
}

fn spread(meter: &Meter, n: u64) {
    get(meter, &[n * 37 % 100]);
}

#[test]
fn steady_load_is_split_at_its_median() {
    assert_eq!(run(REGION, &[RATE; 5], spread).splits, []);
    let splits = run(REGION, &[RATE; 6], spread).splits;
    let [(keys, cause)] = &splits[..] else { panic!("{splits:?}") };
    assert!((key(40)..key(60)).contains(&keys[0]), "{keys:?}");
    assert_eq!(*cause, SplitCause::Load(RegionLoad { reads: RATE, writes: 0, bytes: 0 }));
    let skewed = first_key(|meter, n| get(meter, &[if n % 5 == 0 { 5000 + n } else { n % 16 }]));
    assert!((key(7)..key(14)).contains(&skewed.unwrap()));
    assert_eq!(first_key(|meter, n| get(meter, &[n % 2])), Some(key(1)), "two hot keys");
}

#[test]
fn load_must_exceed_the_limit_for_the_whole_time() {
    let splits = |region, rates: &[u64]| run(region, rates, spread).splits.len();
    assert_eq!(splits(REGION, &[500; 20]), 0);
    assert_eq!(splits(REGION, &[RATE, RATE, RATE, RATE, 0, 0].repeat(5)), 0);
    assert_eq!(splits(REGION, &[RATE, RATE, 0, RATE, RATE, RATE]), 1, "one slow tick is tolerated");
    assert_eq!(splits(SYSTEM_REGION, &[RATE; 20]), 0);
}

#[test]
fn load_that_a_split_would_not_spread_is_left_alone() {
    assert_eq!(first_key(|meter, _| get(meter, &[5])), None, "one hot key");
    let mostly_one = |meter: &Meter, n| get(meter, &[if n % 7 == 0 { n % 100 } else { 50 }]);
    assert_eq!(first_key(mostly_one), None);
    assert_eq!(first_key(|meter, n| get(meter, &[n])), None, "ascending");
    assert_eq!(first_key(|meter, n| scan(meter, 900_000 - 2 * n, 1)), None, "descending");
    let wide = |meter: &Meter, n| get(meter, &[n % 50, 99 - n % 47]);
    assert_eq!(first_key(wide), None, "each request would become two");
}

const SATURATED_THREAD: Usage =
    Usage { thread_percent: 95, node_percent: 30, actor_threads: 1, stores: 3 };

/// Sends 4,000 requests a second to a Region and `elsewhere` to another, on a node that is measured
/// as the actor does it. Returns whether the Region is split.
fn is_split(limit: u64, usage: Usage, elsewhere: u64) -> bool {
    let mut rig = Rig::leading(REGION, Survey::default());
    rig.step(Input::Configure(SplitOptions { requests: limit, traffic: 30 << 20, ..OPTIONS }));
    for _ in 0..15 {
        let measured = if rig.core.take_wants_usage() { usage } else { Usage::default() };
        rig.core.note_usage(measured);
        (0..4000).for_each(|n| spread(&rig.meter, n));
        let other = Activity { reads: elsewhere, ..Activity::default() };
        rig.now = rig.now.after(TICK);
        rig.step(Input::Tick([(REGION, rig.meter.take()), (RegionId(7), other)].into()));
    }
    !rig.splits.is_empty()
}

#[test]
fn a_busy_region_is_split_only_if_something_is_saturated() {
    let relaxed = Usage { thread_percent: 50, ..SATURATED_THREAD };
    assert!(!is_split(3000, relaxed, 0));
    assert!(is_split(3000, SATURATED_THREAD, 0));
    assert!(is_split(3000, Usage { node_percent: 90, ..relaxed }, 0));
    assert!(!is_split(5000, SATURATED_THREAD, 0), "below the limit");
    assert!(is_split(2999, relaxed, 0), "a lowered limit asks for splits");
}

#[test]
fn a_busy_region_is_split_only_if_its_load_can_go_elsewhere() {
    let alone = Usage { stores: 1, ..SATURATED_THREAD };
    assert!(!is_split(3000, alone, 0));
    assert!(is_split(3000, Usage { actor_threads: 4, ..alone }, 0));
    assert!(!is_split(3000, Usage { actor_threads: 4, node_percent: 90, ..alone }, 0));
}

#[test]
fn a_small_part_of_a_saturated_store_is_not_split() {
    assert!(is_split(3000, SATURATED_THREAD, 8000));
    assert!(!is_split(3000, SATURATED_THREAD, 16_000));
    assert!(is_split(3000, Usage { actor_threads: 8, ..SATURATED_THREAD }, 16_000));
}

#[test]
fn two_streams_of_appends_are_separated() {
    let found = first_key(|meter, n| get(meter, &[n % 2 * 500_000 + n]));
    assert!(found.is_some_and(|found| (key(4000)..key(503_000)).contains(&found)));
}

#[test]
fn a_few_large_scans_count_as_load() {
    let splits = run(REGION, &[20; 6], |meter, n| scan(meter, n * 37 % 100, 50_000)).splits;
    let [(keys, SplitCause::Load(load))] = &splits[..] else { panic!("{splits:?}") };
    assert!((key(40)..key(60)).contains(&keys[0]) && load.bytes > 2_000_000, "{splits:?}");
}

#[test]
fn load_is_reported_when_it_rises_and_when_it_ends() {
    let load = |rig: &Rig| rig.figures.as_ref().unwrap().load;
    let mut rig = run(REGION, &[[400; 20].as_slice(), &[0, 400, 0]].concat(), spread);
    assert_eq!(rig.reports, 3, "the first survey and two steps up, but not the pauses");
    assert!((200..300).contains(&load(&rig).reads), "{:?}", load(&rig));
    rig.idle(20);
    assert!(rig.reports > 3);
    assert_eq!(load(&rig), RegionLoad::default());
}

#[test]
fn occasional_requests_cause_no_reports() {
    let mut rig = Rig::leading(REGION, Survey::default());
    rig.core =
        SplitCore::new(SplitOptions { requests: 3000, traffic: 30 << 20, ..OPTIONS }, rig.now);
    rig.step(Input::Led(REGION, KeyRange::raw_space()));
    rig.reports = 0;
    rig.tick(REGION, Activity { reads: 100, read_bytes: 1 << 20, ..Activity::default() });
    rig.idle(60);
    assert_eq!(rig.reports, 0);
}

/// Regression: each tick visited every Region that had been read in the last 25 ticks.
#[test]
fn scattered_reads_are_handled_in_steps_and_soon_forgotten() {
    let mut rig = Rig::leading(REGION, Survey::default());
    let regions = (10..10 + 2 * REGIONS_PER_STEP as u64).map(RegionId);
    regions.clone().for_each(|region| rig.step(Input::Led(region, KeyRange::raw_space())));
    let mut visits = |input| {
        rig.now = rig.now.after(TICK / 3);
        rig.outputs(input).iter().filter(|it| matches!(it, Output::Publish(..))).count()
    };
    let read = Activity { reads: 1, read_bytes: 1000, ..Activity::default() };
    let reads = regions.map(|region| (region, read.clone())).collect();
    for (activity, expected) in [(reads, 1), (BTreeMap::new(), 1), (BTreeMap::new(), 0)] {
        let steps = [Input::Tick(activity), Input::Wake, Input::Wake].map(&mut visits);
        assert_eq!(steps, [expected, expected, 0].map(|pages| pages * REGIONS_PER_STEP));
    }
}

#[test]
fn keys_are_sampled_only_while_the_region_is_busy() {
    let sampled = |rates: &[u64], requests| {
        let rig = run(REGION, rates, spread);
        (0..requests).for_each(|n| spread(&rig.meter, n));
        rig.meter.take().samples.len()
    };
    assert_eq!(sampled(&[400], RATE), 0);
    assert!((24..96).contains(&sampled(&[RATE], RATE)));
    assert_eq!(sampled(&[RATE], 20 * RATE), 192);
    assert_eq!(sampled(&[RATE, 0, 0], RATE), 0);
}

#[test]
fn transactional_writes_are_sampled_by_stored_key_and_background_scans_not_at_all() {
    let (meter, first, last) = (Meter::default(), txn_key(0, b"a"), txn_key(0, b"b"));
    meter.sample_every(1);
    let change = |cf, key| TxnChange { cf, key, value: None, if_present: false };
    let record = troupe_storage::mvcc::keys::versioned(&last, Timestamp(9));
    let changes = vec![change(TxnCf::Write, record), change(TxnCf::Lock, encode_ordered(&first))];
    meter.write(&WriteCommand::Txn { changes, stores_values: false });
    let (range, max_ts) = (KeyRange::txn_space(), Timestamp::MAX);
    meter.read(&ReadCommand::ScanLocks { range, max_ts, limit: 1 });
    let activity = meter.take();
    assert_eq!((activity.reads, activity.writes, activity.written.rows), (0, 1, 2));
    assert_eq!(activity.samples, [Sample { first, last }]);
}

#[test]
fn puts_that_a_gateway_has_combined_are_split_like_separate_ones() {
    let combined = |meter: &Meter, n: u64| match n % 20 {
        0 => {
            let changes =
                [0, 99].map(|i| (key(i), troupe_types::command::RawChange::Delete)).into();
            meter.write(&WriteCommand::RawWrite { changes });
        }
        _ => meter.count_write(&key(n * 37 % 100)),
    };
    assert!(first_key(combined).is_some_and(|it| (key(30)..key(70)).contains(&it)));
}
