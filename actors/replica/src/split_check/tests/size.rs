//! When Regions are surveyed, reported and split by size.
use super::*;
use troupe_types::pd::StoreStats;
use troupe_types::range_change::growth::allowed_bytes;

fn wrote(bytes: u64, rows: u64) -> Activity {
    let written = Written { bytes, rows, deleted_ranges: 0 };
    Activity { writes: 1, written, ..Activity::default() }
}

fn deleted_range() -> Activity {
    let written = Written { bytes: 20, rows: 0, deleted_ranges: 1 };
    Activity { writes: 1, written, ..Activity::default() }
}

#[test]
fn the_number_of_parts_follows_the_excess() {
    let splits = |data| Rig::leading(REGION, data).splits;
    assert_eq!(splits(pieces(100, 1000, 100)), []);
    let cause = SplitCause::Size { bytes: 102_000, limit: 100_000 };
    assert_eq!(splits(pieces(102, 1000, 1)), [(vec![key(51)], cause)]);
    let cause = SplitCause::Keys { keys: 20_000, limit: 10_000 };
    assert_eq!(splits(pieces(100, 1010, 200)), [(vec![key(25), key(50), key(75)], cause)]);
    assert_eq!(splits(pieces(1000, 50_000, 1))[0].0.len(), 64);
    assert_eq!(splits(pieces(1, 500_000, 1)), [], "a single key");
    assert_eq!(Rig::leading(SYSTEM_REGION, pieces(500, 1000, 1)).splits, []);
}

#[test]
fn deleted_keys_cause_no_split() {
    assert_eq!(Rig::leading(REGION, pieces(500, 1000, 0)).splits, []);
    let mut half_deleted = pieces(120, 1000, 1);
    half_deleted.pieces.values_mut().take(60).for_each(|size| size.deleted_bytes = 500);
    assert_eq!(Rig::leading(REGION, half_deleted).splits, []);
}

#[test]
fn a_new_leader_surveys_and_reports_once() {
    let mut rig = Rig::leading(REGION, pieces(10, 1000, 10));
    rig.step(Input::Led(REGION, KeyRange::raw_space()));
    rig.step(Input::GarbageCollected);
    rig.idle(1000);
    assert_eq!((rig.surveys.len(), rig.reports, rig.size().bytes), (1, 1, 10_000));
}

#[test]
fn only_the_first_survey_of_a_range_within_its_limits_is_rough() {
    let (mut rig, full) = (Rig::leading(REGION, pieces(10, 1000, 10)), pieces(1, 1, 1));
    let take = |rig: &Rig, rough: &Survey| {
        rig.core.precision(REGION).survey(|| Ok::<_, ()>(rough.clone()), || Ok(full.clone()))
    };
    let within = pieces(8, 12_500, 1250);
    assert_eq!(take(&rig, &within), Ok(full.clone()));
    rig.outputs(Input::Led(REGION, KeyRange::new(key(0), key(5))));
    assert_eq!(take(&rig, &within), Ok(within));
    for over in [pieces(8, 12_501, 1), pieces(8, 1, 1251)] {
        assert_eq!(take(&rig, &over), Ok(full.clone()));
    }
}

#[test]
fn only_a_region_that_was_written_is_surveyed_again() {
    let mut rig = Rig::leading(REGION, pieces(10, 1000, 10));
    rig.now = rig.now.after(MAX_SURVEY_AGE);
    rig.idle(1);
    rig.tick(REGION, wrote(1, 1));
    rig.idle(1000);
    assert_eq!(rig.surveys.len(), 1);
    rig.now = rig.now.after(MAX_SURVEY_AGE);
    rig.idle(1);
    assert_eq!((rig.surveys.len(), rig.reports), (2, 1));
}

#[test]
fn writes_cause_a_survey_as_soon_as_they_may_exceed_a_limit() {
    for tenth in [wrote(10_000, 1), wrote(1, 1000)] {
        let mut rig = Rig::leading(REGION, pieces(50, 1000, 100));
        (0..5).for_each(|_| rig.tick(REGION, tenth.clone()));
        assert_eq!(rig.surveys.len(), 1);
        rig.data = pieces(110, 1000, 100);
        rig.tick(REGION, tenth);
        assert_eq!((rig.surveys.len(), rig.splits.len()), (2, 1));
    }
}

#[test]
fn other_writes_are_surveyed_when_they_pause_and_rarely_before() {
    let mut rig = Rig::leading(REGION, pieces(10, 1000, 10));
    rig.tick(REGION, wrote(100, 1));
    rig.idle(100);
    assert_eq!(rig.surveys.len(), 1, "too few to matter");
    (0..=BUSY_TICKS + 5).for_each(|_| rig.tick(REGION, wrote(500, 20)));
    assert_eq!(rig.surveys.len(), 2);
    rig.data = pieces(1, 1000, 10);
    rig.idle(1);
    assert_eq!((rig.surveys.len(), rig.size().keys, rig.reports), (3, 10, 2));
}

#[test]
fn surveys_take_turns_when_writes_to_many_regions_pause() {
    let mut rig = Rig::leading(REGION, pieces(1, 1, 1));
    let regions = || (10_000..10_500).map(RegionId);
    regions().for_each(|region| rig.step(Input::Led(region, KeyRange::raw_space())));
    rig.surveys.clear();
    rig.step(Input::Tick(regions().map(|region| (region, wrote(10, 1))).collect()));
    rig.idle(1);
    assert_eq!(rig.surveys.len(), PAUSE_SURVEYS_AT_ONCE as usize);
    rig.surveys.clear();
    rig.idle(1);
    assert_eq!(PAUSE_SURVEY_GAP * u32::try_from(rig.surveys.len()).unwrap(), TICK);
    rig.idle(BUSY_TICKS);
    assert_eq!(rig.surveys.len() + PAUSE_SURVEYS_AT_ONCE as usize, regions().count());
}

#[test]
fn a_deleted_range_is_reported_at_the_next_tick() {
    let mut rig = Rig::leading(REGION, pieces(90, 1000, 10));
    rig.data = Survey::default();
    rig.tick(REGION, deleted_range());
    assert_eq!((rig.size(), rig.reports), (RangeSize::default(), 2));
}

#[test]
fn garbage_collection_causes_surveys_until_the_old_versions_are_gone() {
    let size = RangeSize { bytes: 5000, keys: 0, old_versions: 100, deleted_bytes: 0 };
    let mut rig = Rig::leading(REGION, Survey { pieces: [(key(0), size)].into() });
    rig.step(Input::GarbageCollected);
    rig.data = Survey::default();
    rig.step(Input::GarbageCollected);
    rig.step(Input::GarbageCollected);
    assert_eq!((rig.surveys.len(), rig.size().bytes), (3, 0));
}

#[test]
fn requests_for_a_split_back_off_until_the_range_changes() {
    let mut rig = Rig::leading(REGION, pieces(110, 1000, 1));
    let mut asked_at = Vec::new();
    for second in 1..=1600 {
        let before = rig.splits.len();
        rig.tick(REGION, wrote(50_000, 1));
        asked_at.extend((rig.splits.len() > before).then_some(second));
    }
    assert_eq!(asked_at, [2, 6, 14, 30, 62, 126, 254, 510, 1022, 1534]);
    assert_eq!(rig.surveys.len(), 11);
    rig.step(Input::Led(REGION, KeyRange::new(key(0), key(200))));
    assert_eq!(rig.splits.len(), 12);
}

#[test]
fn nothing_remains_of_a_region_that_is_no_longer_led() {
    let size = RangeSize { bytes: 500_000, keys: 1, old_versions: 100, deleted_bytes: 0 };
    let mut rig = Rig::leading(REGION, Survey { pieces: [(key(0), size), (key(1), size)].into() });
    rig.tick(REGION, wrote(50_000, 1));
    assert!(format!("{:?}", rig.core).contains(&format!("{REGION:?}")));
    assert_eq!(rig.outputs(Input::NotLed(REGION)), [Output::ResetMeter(REGION)]);
    rig.tick(REGION, deleted_range());
    assert!(!format!("{:?}", rig.core).contains(&format!("{REGION:?}")), "{:?}", rig.core);
}

#[test]
fn surveys_run_one_at_a_time_with_rests_and_urgent_ones_first() {
    let mut rig = Rig::leading(REGION, pieces(1, 1, 1));
    let (a, b, range) = (RegionId(2), RegionId(3), KeyRange::raw_space);
    assert!(rig.outputs(Input::Led(a, range())).contains(&Output::Survey(a, range())));
    assert_eq!(rig.outputs(Input::Led(b, range())), [Output::ResetMeter(b)]);
    rig.tick(REGION, wrote(200_000, 1));
    let out = rig.outputs(rig.surveyed(TICK));
    assert_eq!(out.last(), Some(&Output::WakeAfter(3 * TICK)));
    rig.idle(2);
    assert_eq!(rig.surveys, [REGION]);
    rig.idle(1);
    assert_eq!(rig.surveys, [REGION, REGION, b]);
}

#[test]
fn a_region_whose_surveys_are_slow_is_surveyed_rarely() {
    let mut rig = Rig::leading(REGION, pieces(1, 1, 1));
    for _ in 0..2 {
        rig.outputs(Input::Tick([(REGION, deleted_range())].into()));
    }
    rig.step(rig.surveyed(TICK));
    (0..15).for_each(|_| rig.tick(REGION, deleted_range()));
    assert_eq!(rig.surveys.len(), 1);
    rig.idle(1);
    assert_eq!(rig.surveys.len(), 2);
}

#[test]
fn waiting_surveys_run_by_priority_and_then_by_arrival() {
    let size = RangeSize { bytes: 5000, keys: 0, old_versions: 100, deleted_bytes: 0 };
    let mut rig = Rig::leading(REGION, Survey { pieces: [(key(0), size)].into() });
    rig.data = Survey::default();
    let [deleted, grown_later, grown, slow, child] = [2, 3, 4, 5, 9999].map(RegionId);
    let led = |region| Input::Led(region, KeyRange::raw_space());
    [deleted, grown_later, grown].into_iter().for_each(|region| rig.step(led(region)));
    rig.outputs(led(slow));
    rig.step(rig.surveyed(10 * TICK));
    rig.surveys.clear();
    rig.step(Input::GarbageCollected);
    rig.tick(deleted, deleted_range());
    rig.tick(grown, wrote(200_000, 1));
    rig.tick(grown_later, wrote(200_000, 1));
    rig.step(led(child));
    rig.idle(30);
    assert_eq!(rig.surveys, [grown, grown_later, deleted, child, REGION]);
}

#[test]
fn a_survey_that_overlapped_garbage_collection_is_repeated() {
    let mut rig = Rig::leading(REGION, pieces(1, 1, 1));
    rig.outputs(Input::Tick([(REGION, deleted_range())].into()));
    rig.step(Input::GarbageCollected);
    rig.step(rig.surveyed(Duration::ZERO));
    assert_eq!(rig.surveys.len(), 2);
}

#[test]
fn a_survey_of_an_older_range_is_ignored() {
    let mut rig = Rig::leading(REGION, pieces(1, 1, 1));
    let range = |end| KeyRange::new(key(0), key(end));
    rig.outputs(Input::Led(REGION, range(900)));
    rig.outputs(Input::Led(REGION, range(5)));
    rig.data = pieces(900, 1000, 1);
    let expected = [Output::WakeAfter(Duration::ZERO), Output::Survey(REGION, range(5))];
    assert_eq!(rig.outputs(rig.surveyed(Duration::ZERO)), expected);
}

#[test]
fn a_survey_that_missed_writes_is_repeated() {
    let mut rig = Rig::leading(REGION, pieces(1, 1, 1));
    rig.outputs(Input::Tick([(REGION, deleted_range())].into()));
    let (survey, took) = (rig.data.clone(), Duration::ZERO);
    rig.step(Input::Surveyed { survey, took, missed_writes: true });
    rig.data = Survey::default();
    rig.idle(10);
    assert_eq!(rig.size().keys, 0);
}

#[test]
fn the_first_surveys_of_very_many_leaders_are_spread_out() {
    let mut rig = Rig::leading(REGION, pieces(10, 1000, 10));
    (10_000..20_000).for_each(|id| rig.step(Input::Led(RegionId(id), KeyRange::raw_space())));
    assert_eq!(rig.surveys.len(), FIRST_SURVEYS_AT_ONCE as usize);
    rig.surveys.clear();
    rig.idle(1);
    assert_eq!(FIRST_SURVEY_GAP * u32::try_from(rig.surveys.len()).unwrap(), TICK);
}

#[test]
fn limits_from_the_default_upwards_grow_with_the_largest_store() {
    let grown = |mib: u64, regions, used_gib: u64| {
        let store = StoreStats { capacity_bytes: used_gib << 30, regions, ..StoreStats::default() };
        let allowed = allowed_bytes([StoreStats::default(), store].iter());
        SplitOptions { bytes: mib << 20, ..OPTIONS }.grown(allowed).bytes >> 20
    };
    let by_size = [0, 511, 512, 3000, 4096, 100_000].map(|gib| grown(256, 5000, gib));
    assert_eq!(by_size, [256, 256, 512, 2048, 4096, 4096]);
    assert_eq!([16, 1000, 8192].map(|mib| grown(mib, 5000, 9000)), [16, 4000, 8192]);
    assert_eq!(grown(256, 100, 9000), 256, "other programs have filled the disk");
}
