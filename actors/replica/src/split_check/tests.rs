//! Tests of the SplitChecker's core and meter. `txn_scheduler/tests/store/splits.rs` tests the actor
//! in a whole Store.
use super::core::{
    Activity, BUSY_TICKS, FIRST_SURVEY_GAP, FIRST_SURVEYS_AT_ONCE, Figures, Input, MAX_SURVEY_AGE,
    Output, PAUSE_SURVEY_GAP, PAUSE_SURVEYS_AT_ONCE, REGIONS_PER_STEP, Sample, SplitCore, Written,
};
use super::{Meter, SplitOptions, Usage};
use std::collections::BTreeMap;
use std::time::Duration;
use troupe_storage::engine::{RangeSize, Survey};
use troupe_types::key::raw_key;
use troupe_types::range_change::{RegionLoad, SplitCause};
use troupe_types::{Key, KeyRange, Moment, RegionId, SYSTEM_REGION};

mod load;
mod sharing;
mod size;

const REGION: RegionId = RegionId(4242);
const TICK: Duration = Duration::from_secs(1);
const OPTIONS: SplitOptions = SplitOptions {
    bytes: 100_000,
    keys: 10_000,
    requests: 500,
    traffic: 1 << 20,
    load_for: Duration::from_secs(5),
    tick: TICK,
};

fn key(n: u64) -> Key {
    raw_key(0, format!("{n:06}").as_bytes())
}

/// Returns a survey of `count` equal pieces.
fn pieces(count: u64, bytes: u64, keys: u64) -> Survey {
    let size = RangeSize { bytes, keys, ..RangeSize::default() };
    Survey { pieces: (0..count).map(|n| (key(n), size)).collect() }
}

/// A core, and an engine that finishes each survey immediately.
struct Rig {
    core: SplitCore,
    now: Moment,
    data: Survey,
    surveys: Vec<RegionId>,
    reports: usize,
    splits: Vec<(Vec<Key>, SplitCause)>,
    figures: Option<Figures>,
    meter: Meter,
}

impl Rig {
    fn leading(region: RegionId, data: Survey) -> Self {
        let now = Moment(0).after(TICK);
        let mut rig = Self {
            core: SplitCore::new(OPTIONS, now),
            now,
            data,
            surveys: Vec::new(),
            reports: 0,
            splits: Vec::new(),
            figures: None,
            meter: Meter::default(),
        };
        rig.step(Input::Led(region, KeyRange::raw_space()));
        rig
    }

    fn outputs(&mut self, input: Input) -> Vec<Output> {
        let mut out = Vec::new();
        self.core.step(self.now, input, &mut out);
        out
    }

    fn surveyed(&self, took: Duration) -> Input {
        Input::Surveyed { survey: self.data.clone(), took, missed_writes: false }
    }

    fn step(&mut self, input: Input) {
        for output in self.outputs(input) {
            match output {
                Output::Survey(region, _) => {
                    self.surveys.push(region);
                    self.step(self.surveyed(Duration::ZERO));
                }
                Output::Split { keys, cause, .. } => self.splits.push((keys, cause)),
                Output::Report(_) => self.reports += 1,
                Output::Publish(_, figures) => self.figures = Some(figures),
                Output::SampleEvery(_, requests) => self.meter.sample_every(requests),
                Output::ResetMeter(_) => self.meter.reset(),
                Output::WakeAfter(_) => {}
            }
        }
    }

    fn tick(&mut self, region: RegionId, activity: Activity) {
        self.now = self.now.after(TICK);
        self.step(Input::Tick([(region, activity)].into()));
    }

    fn idle(&mut self, ticks: u32) {
        for _ in 0..ticks {
            self.now = self.now.after(TICK);
            self.step(Input::Tick(BTreeMap::new()));
        }
    }

    fn size(&self) -> RangeSize {
        self.figures.as_ref().unwrap().size.unwrap()
    }
}
