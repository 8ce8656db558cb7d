//! Decides when to survey a Region, when to report it and when to ask for a split. Pure.
//!
//! Surveys run one at a time, by priority and then in the order in which they are due:
//!
//! | reason | priority | due |
//! |---|---|---|
//! | writes may have taken the Region over a limit | high | now |
//! | this Store has begun to lead the Region | normal | now, or in turn if thousands have |
//! | its range has changed | normal | now |
//! | writes have deleted a range | normal | now |
//! | writes may have changed the size by an eighth | normal | when they pause, in turn if hundreds do; at the latest after [`BUSY_TICKS`] |
//! | PD was asked for a split by size, but the range is unchanged | normal | after the backoff |
//! | garbage collection has run, and the Region had many old versions | low | now |
//! | any other write | normal | after [`MAX_SURVEY_AGE`] |
//!
//! A restart surveys every Region, so the first survey of a range may be [rough](Precision).
mod growth;
mod load;
mod queue;
mod relief;

pub use load::Sample;
pub use relief::Usage;

use load::Busy;
use queue::{Pace, Priority, Queue};
use relief::Relief;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;
use troupe_storage::engine::{RangeSize, Survey};
use troupe_types::range_change::{MAX_SPLIT_KEYS, RegionLoad, SplitCause};
use troupe_types::{Key, KeyRange, Moment, RegionId, SYSTEM_REGION, to_millis};

/// Ticks between the surveys of a Region that is written continuously but is not near a limit.
pub const BUSY_TICKS: u32 = 60;
/// The longest time for which a write can go unsurveyed.
pub const MAX_SURVEY_AGE: Duration = Duration::from_secs(6 * 3600);
/// Ticks until a survey that may have missed writes is repeated.
const RETRY_TICKS: u32 = 10;
/// The backoff starts at two ticks and doubles this many times.
const MAX_DOUBLINGS: u32 = 8;
/// After a survey, the worker rests for this many times as long as the survey took.
const REST_FACTOR: u32 = 3;
/// The same for the Region. Skipping deleted rows can make its surveys slow, however small it is.
const SPACING_FACTOR: u32 = 16;
/// After a restart, this many Regions get their first survey at once, and the others one per gap.
pub const FIRST_SURVEYS_AT_ONCE: u32 = 4096;
pub const FIRST_SURVEY_GAP: Duration = Duration::from_millis(200);
/// The same for surveys after a pause. Scattered writes to small Regions would keep the worker busy.
pub const PAUSE_SURVEYS_AT_ONCE: u32 = 256;
pub const PAUSE_SURVEY_GAP: Duration = Duration::from_millis(50);
/// The weight of the past in the reported load, where a tick weighs as much as it lasts.
const LOAD_MEMORY_MILLIS: u64 = 2000;
/// Number of requests to sample per tick from a busy Region.
pub const SAMPLES_PER_TICK: u64 = 48;

/// Number of Regions whose activity is handled in one step, so that other actors get their turn.
pub const REGIONS_PER_STEP: usize = 512;

/// The limits above which a Region is split.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SplitOptions {
    pub bytes: u64,
    pub keys: u64,
    /// Requests per second; 0 for no limit.
    pub requests: u64,
    /// Bytes read and written per second; 0 for no limit.
    pub traffic: u64,
    /// How long `requests` or `traffic` must be exceeded.
    pub load_for: Duration,
    /// The interval at which meters are read.
    pub tick: Duration,
}

impl SplitOptions {
    /// Measures Regions but never splits one.
    pub const NEVER: Self = Self {
        bytes: u64::MAX,
        keys: u64::MAX,
        requests: 0,
        traffic: 0,
        load_for: Duration::from_secs(10),
        tick: Duration::from_millis(500),
    };

    /// Returns whether the change is worth a report ahead of time.
    fn differ_much(&self, a: &Figures, b: &Figures) -> bool {
        let by_an_eighth = |a: u64, b: u64| a.abs_diff(b) > a.max(b) / 8;
        let sizes_differ = match (a.size, b.size) {
            (Some(a), Some(b)) => by_an_eighth(a.bytes, b.bytes) || by_an_eighth(a.keys, b.keys),
            (a, b) => a != b,
        };
        sizes_differ || self.loads_differ_much(a.load, b.load)
    }

    fn loads_differ_much(&self, a: RegionLoad, b: RegionLoad) -> bool {
        // Low rates fluctuate a lot, and PD treats all below a tenth of the limit as idle.
        let margin = |limit: u64, most: u64| if limit == 0 { most } else { most.min(limit / 50) };
        let twofold = |a: u64, b: u64, margin: u64| a.max(b) > 2 * a.min(b) + margin;
        twofold(a.reads + a.writes, b.reads + b.writes, margin(self.requests, 60))
            || twofold(a.bytes, b.bytes, margin(self.traffic, 600 << 10))
    }

    /// Returns whether `written` may have taken a Region of `size` over a limit. Overwrites do not
    /// add to the size, so a Region just below a limit is allowed some before each survey.
    fn may_exceed(&self, size: RangeSize, written: Written) -> bool {
        let may = |size: u64, more: u64, limit: u64| more > limit / 16 && size + more > limit;
        may(size.bytes, written.bytes, self.bytes) || may(size.keys, written.rows, self.keys)
    }

    /// Returns where to split a Region that exceeds a limit. The parts get between half and three
    /// quarters of the limit.
    fn split(&self, survey: &Survey) -> Option<(Vec<Key>, SplitCause)> {
        let RangeSize { bytes, keys, deleted_bytes, .. } = survey.size();
        // A transactional delete adds a record, which must not cause a split.
        let bytes = if keys == 0 { 0 } else { bytes.saturating_sub(deleted_bytes) };
        let parts = |size: u64, limit: u64| match size > limit {
            true => (size.saturating_mul(2) / limit.max(1)).min(MAX_SPLIT_KEYS as u64 + 1),
            false => 1,
        };
        let by_size = survey.split_keys(parts(bytes, self.bytes), |size| size.bytes);
        let by_keys = survey.split_keys(parts(keys, self.keys), |size| size.keys);
        let (at, cause) = match by_size.len() >= by_keys.len() {
            true => (by_size, SplitCause::Size { bytes, limit: self.bytes }),
            false => (by_keys, SplitCause::Keys { keys, limit: self.keys }),
        };
        (!at.is_empty()).then_some((at, cause))
    }
}

/// How much of a range a survey must read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Precision {
    Full,
    /// A rough survey will do, unless it finds the range over these limits.
    RoughWithin(SplitOptions),
}

impl Precision {
    /// Returns the result of `rough` if that will do, and otherwise that of `full`.
    ///
    /// # Errors
    /// Passes on the error of either survey.
    pub fn survey<E>(
        self,
        rough: impl FnOnce() -> Result<Survey, E>,
        full: impl FnOnce() -> Result<Survey, E>,
    ) -> Result<Survey, E> {
        let Self::RoughWithin(limits) = self else { return full() };
        let survey = rough()?;
        let size = survey.size();
        if size.bytes > limits.bytes || size.keys > limits.keys { full() } else { Ok(survey) }
    }
}

/// Proposed writes, which bound how much a Region's size has changed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Written {
    pub bytes: u64,
    /// Rows stored or deleted.
    pub rows: u64,
    pub deleted_ranges: u64,
}

/// A Region's requests during one tick.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Activity {
    pub reads: u64,
    pub read_bytes: u64,
    pub writes: u64,
    pub written: Written,
    /// Oldest first.
    pub samples: Vec<Sample>,
}

impl Activity {
    fn load(&self, elapsed: Duration) -> RegionLoad {
        let rate = |count: u64| count.saturating_mul(1000).div_ceil(to_millis(elapsed).max(1));
        let bytes = rate(self.read_bytes + self.written.bytes);
        RegionLoad { reads: rate(self.reads), writes: rate(self.writes), bytes }
    }
}

/// What a leader reports to PD about `range`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Figures {
    pub range: KeyRange,
    /// `None` until the first survey.
    pub size: Option<RangeSize>,
    /// The average over the last few seconds.
    pub load: RegionLoad,
}

/// An event for the core.
#[derive(Debug)]
pub enum Input {
    /// This Store leads the Region, which has this range. May be repeated.
    Led(RegionId, KeyRange),
    /// This Store does not lead the Region. May be repeated.
    NotLed(RegionId),
    GarbageCollected,
    /// The limits have changed.
    Configure(SplitOptions),
    /// The activity of the Regions that had any since the last tick.
    Tick(BTreeMap<RegionId, Activity>),
    /// The result of [`Output::Survey`].
    Surveyed {
        survey: Survey,
        took: Duration,
        /// Whether some proposed writes were not applied in time to be seen.
        missed_writes: bool,
    },
    /// The delay of [`Output::WakeAfter`] has passed.
    Wake,
}

/// An action for the actor to perform.
#[derive(Debug, PartialEq, Eq)]
pub enum Output {
    /// Discard what the Region's meter has counted and published, and stop its sampling.
    ResetMeter(RegionId),
    /// Sample one in this many of the Region's requests; 0 for none.
    SampleEvery(RegionId, u64),
    /// Use these figures in the Region's reports from now on.
    Publish(RegionId, Figures),
    /// Make the leader report to PD now.
    Report(RegionId),
    /// Wait for the Region's proposed writes, then survey the range.
    Survey(RegionId, KeyRange),
    Split {
        region: RegionId,
        keys: Vec<Key>,
        cause: SplitCause,
    },
    WakeAfter(Duration),
}

/// A Region that this Store leads. All of it starts afresh when the range changes.
#[derive(Debug)]
struct Led {
    figures: Figures,
    /// The figures at the last [`Output::Report`].
    reported: Figures,
    /// Writes since the last survey began.
    written: Written,
    /// No survey is due before this.
    rests_until: Moment,
    busy: Option<Busy>,
    /// Number of splits requested. Whether PD refused one or failed to complete it, the range is
    /// unchanged, so the next request waits until `not_before`.
    attempts: u32,
    not_before: Moment,
}

impl Led {
    fn publish(&mut self, region: RegionId, options: &SplitOptions, out: &mut Vec<Output>) {
        out.push(Output::Publish(region, self.figures.clone()));
        if options.differ_much(&self.figures, &self.reported) {
            self.reported = self.figures.clone();
            out.push(Output::Report(region));
        }
    }

    fn back_off(&mut self, now: Moment, tick: Duration) {
        self.not_before = now.after(tick * (2 << self.attempts.min(MAX_DOUBLINGS)));
        self.attempts = self.attempts.saturating_add(1);
    }
}

/// Moves `average` towards a `rate` that has lasted for `millis`. Rounds so that it gets there.
fn decayed(average: u64, rate: u64, millis: u64) -> u64 {
    let total = millis.saturating_add(LOAD_MEMORY_MILLIS);
    let step = average.abs_diff(rate).saturating_mul(millis).div_ceil(total);
    if rate > average { average + step } else { average - step }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Worker {
    IdleFrom(Moment),
    Surveying(RegionId),
    /// Surveying a range that this Store no longer leads.
    Outdated,
}

/// The state machine of a Store's SplitChecker.
#[derive(Debug)]
pub struct SplitCore {
    options: SplitOptions,
    regions: BTreeMap<RegionId, Box<Led>>,
    queue: Queue,
    /// Regions that the next tick must visit even if they had no requests.
    active: BTreeSet<RegionId>,
    /// Activity not handled yet, with the interval over which it was measured.
    unhandled: VecDeque<(RegionId, Activity, Duration)>,
    /// Regions that garbage collection will shrink noticeably.
    with_garbage: BTreeSet<RegionId>,
    worker: Worker,
    last_tick: Moment,
    first_surveys: Pace,
    pause_surveys: Pace,
    relief: Relief,
}

impl SplitCore {
    /// Creates a core that leads no Regions.
    #[must_use]
    pub fn new(options: SplitOptions, now: Moment) -> Self {
        Self {
            options,
            regions: BTreeMap::new(),
            queue: Queue::default(),
            active: BTreeSet::new(),
            unhandled: VecDeque::new(),
            with_garbage: BTreeSet::new(),
            worker: Worker::IdleFrom(now),
            last_tick: now,
            first_surveys: Pace::new(FIRST_SURVEYS_AT_ONCE, FIRST_SURVEY_GAP),
            pause_surveys: Pace::new(PAUSE_SURVEYS_AT_ONCE, PAUSE_SURVEY_GAP),
            relief: Relief::default(),
        }
    }

    /// Handles one input.
    pub fn step(&mut self, now: Moment, input: Input, out: &mut Vec<Output>) {
        match input {
            Input::Led(region, range) => self.on_led(now, region, range, out),
            Input::NotLed(region) => self.forget(region, out),
            Input::GarbageCollected => {
                // A survey that is under way may still count what was removed.
                if let Worker::Surveying(region) = self.worker {
                    self.with_garbage.insert(region);
                }
                for region in std::mem::take(&mut self.with_garbage) {
                    self.survey_by(region, Priority::Low, now);
                }
            }
            Input::Configure(options) => self.configure(options, now),
            Input::Tick(activities) => self.on_tick(now, activities, out),
            Input::Surveyed { survey, took, missed_writes } => {
                let rest = took * REST_FACTOR;
                let worker = std::mem::replace(&mut self.worker, Worker::IdleFrom(now.after(rest)));
                if let Worker::Surveying(region) = worker {
                    self.rest(region, now.after(took * SPACING_FACTOR));
                    self.on_surveyed(now, region, &survey, out);
                    if missed_writes {
                        let due = now.after(self.options.tick * RETRY_TICKS);
                        self.survey_by(region, Priority::Normal, due);
                    }
                }
                out.push(Output::WakeAfter(rest));
            }
            Input::Wake => self.handle_activity(now, REGIONS_PER_STEP, out),
        }
        self.start_survey(now, out);
    }

    /// Returns whether a busy Region has made the node's usage worth measuring since the last call.
    pub fn take_wants_usage(&mut self) -> bool {
        std::mem::take(&mut self.relief.wants_usage)
    }

    /// Takes note of the node's usage in one tick. From the first call on, a Region is split for
    /// load only if that would relieve a thread or the node.
    pub fn note_usage(&mut self, usage: Usage) {
        self.relief.note(usage);
    }

    /// Returns the precision for an [`Output::Survey`] of `region`.
    #[must_use]
    pub fn precision(&self, region: RegionId) -> Precision {
        let is_first = self.regions.get(&region).is_some_and(|led| led.figures.size.is_none());
        if is_first { Precision::RoughWithin(self.options) } else { Precision::Full }
    }

    /// An idle Region is not surveyed again by itself, so a lower limit must look for those over it.
    fn configure(&mut self, options: SplitOptions, now: Moment) {
        let before = std::mem::replace(&mut self.options, options);
        if options.bytes >= before.bytes && options.keys >= before.keys {
            return;
        }
        let is_over = |size: RangeSize| size.bytes > options.bytes || size.keys > options.keys;
        let over = self.regions.iter().filter(|(_, led)| led.figures.size.is_some_and(is_over));
        for region in over.map(|(region, _)| *region).collect::<Vec<_>>() {
            self.survey_by(region, Priority::Normal, now);
        }
    }

    fn on_led(&mut self, now: Moment, region: RegionId, range: KeyRange, out: &mut Vec<Output>) {
        if self.regions.get(&region).is_some_and(|led| led.figures.range == range) {
            return;
        }
        let due =
            if self.remove(region) { now } else { self.first_surveys.next(now, Duration::MAX) };
        let figures = Figures { range, size: None, load: RegionLoad::default() };
        let led = Led {
            reported: figures.clone(),
            figures,
            written: Written::default(),
            rests_until: now,
            busy: None,
            attempts: 0,
            not_before: now,
        };
        self.regions.insert(region, Box::new(led));
        out.push(Output::ResetMeter(region));
        self.survey_by(region, Priority::Normal, due);
    }

    fn forget(&mut self, region: RegionId, out: &mut Vec<Output>) {
        if self.remove(region) {
            out.push(Output::ResetMeter(region));
        }
    }

    fn remove(&mut self, region: RegionId) -> bool {
        self.queue.remove(region);
        self.active.remove(&region);
        self.with_garbage.remove(&region);
        if self.worker == Worker::Surveying(region) {
            self.worker = Worker::Outdated;
        }
        self.regions.remove(&region).is_some()
    }

    fn survey_by(&mut self, region: RegionId, priority: Priority, due: Moment) {
        if let Some(led) = self.regions.get(&region) {
            self.queue.add(region, priority, due.max(led.rests_until));
        }
    }

    /// Postpones the Region's surveys, including those requested during the last one.
    fn rest(&mut self, region: RegionId, until: Moment) {
        self.regions.entry(region).and_modify(|led| led.rests_until = until);
        for (priority, due) in self.queue.remove(region) {
            self.survey_by(region, priority, due);
        }
    }

    fn start_survey(&mut self, now: Moment, out: &mut Vec<Output>) {
        if !matches!(self.worker, Worker::IdleFrom(from) if from <= now) {
            return;
        }
        let Some(region) = self.queue.pop(now) else { return };
        let led = self.regions.get_mut(&region).expect("invariant: queued Regions are led");
        led.written = Written::default();
        self.worker = Worker::Surveying(region);
        out.push(Output::Survey(region, led.figures.range.clone()));
    }

    fn on_surveyed(
        &mut self,
        now: Moment,
        region: RegionId,
        found: &Survey,
        out: &mut Vec<Output>,
    ) {
        let led = self.regions.get_mut(&region).expect("invariant: or the survey is outdated");
        let size = found.size();
        led.figures.size = Some(size);
        led.publish(region, &self.options, out);
        if size.old_versions > size.keys / 8 {
            self.with_garbage.insert(region);
        }
        if let Some((keys, cause)) = self.options.split(found).filter(|_| region != SYSTEM_REGION) {
            if now >= led.not_before {
                led.back_off(now, self.options.tick);
                out.push(Output::Split { region, keys, cause });
            }
            let next = led.not_before;
            self.survey_by(region, Priority::Normal, next);
        }
    }

    fn on_tick(
        &mut self,
        now: Moment,
        mut activities: BTreeMap<RegionId, Activity>,
        out: &mut Vec<Output>,
    ) {
        self.handle_activity(now, usize::MAX, out);
        let elapsed = now.since(std::mem::replace(&mut self.last_tick, now));
        let loads = activities.values().map(|it| it.load(elapsed));
        self.relief.store_load = loads.fold(RegionLoad::default(), |sum, it| RegionLoad {
            reads: sum.reads.saturating_add(it.reads),
            writes: sum.writes.saturating_add(it.writes),
            bytes: sum.bytes.saturating_add(it.bytes),
        });
        for region in std::mem::take(&mut self.active) {
            activities.entry(region).or_default();
        }
        self.unhandled = activities.into_iter().map(|(id, it)| (id, it, elapsed)).collect();
        self.handle_activity(now, REGIONS_PER_STEP, out);
    }

    fn handle_activity(&mut self, now: Moment, regions: usize, out: &mut Vec<Output>) {
        for _ in 0..regions {
            let Some((region, activity, elapsed)) = self.unhandled.pop_front() else { return };
            self.note_writes(now, region, activity.written);
            self.note_load(now, region, (activity, elapsed), out);
        }
        out.push(Output::WakeAfter(Duration::ZERO));
    }

    fn note_writes(&mut self, now: Moment, region: RegionId, more: Written) {
        if more.deleted_ranges > 0 {
            self.survey_by(region, Priority::Normal, now);
        }
        let Some(led) = self.regions.get_mut(&region) else { return };
        let (size, written) = (led.figures.size.unwrap_or_default(), &mut led.written);
        written.bytes += more.bytes;
        written.rows += more.rows;
        let (priority, due) = if self.options.may_exceed(size, *written) {
            (Priority::High, now.max(led.not_before))
        } else if written.bytes == 0 && written.rows == 0 {
            return;
        } else if written.bytes <= size.bytes / 8 && written.rows <= size.keys / 8 {
            (Priority::Normal, now.after(MAX_SURVEY_AGE))
        } else if more.rows == 0 {
            (Priority::Normal, self.pause_surveys.next(now, self.options.tick * BUSY_TICKS))
        } else {
            (Priority::Normal, now.after(self.options.tick * BUSY_TICKS))
        };
        self.survey_by(region, priority, due);
    }

    fn note_load(
        &mut self,
        now: Moment,
        region: RegionId,
        (activity, elapsed): (Activity, Duration),
        out: &mut Vec<Output>,
    ) {
        let Some(led) = self.regions.get_mut(&region) else { return };
        let (millis, load) = (to_millis(elapsed).max(1), activity.load(elapsed));
        let Activity { reads, writes, samples, .. } = activity;
        let average = &mut led.figures.load;
        average.reads = decayed(average.reads, load.reads, millis);
        average.writes = decayed(average.writes, load.writes, millis);
        average.bytes = decayed(average.bytes, load.bytes, millis);
        // One request must not keep its Region active for as long as the average takes to decay.
        if load == RegionLoad::default() && !self.options.loads_differ_much(*average, load) {
            *average = load;
        }
        led.publish(region, &self.options, out);
        if region != SYSTEM_REGION && self.relief.calls_for_split(load, &self.options) {
            let every = ((reads + writes) / SAMPLES_PER_TICK).max(1);
            out.push(Output::SampleEvery(region, every));
            let busy = led.busy.get_or_insert_with(|| Busy::new(now));
            let key = busy.add(now, samples, self.options.load_for);
            // Requests that were routed by an older range are sampled before they are rejected.
            let range = &led.figures.range;
            let key = key.filter(|key| range.contains(key) && *key != range.start);
            if let Some(key) = key.filter(|_| now >= led.not_before) {
                led.back_off(now, self.options.tick);
                out.push(Output::Split { region, keys: vec![key], cause: SplitCause::Load(load) });
            }
        } else if led.busy.take_if(|busy| std::mem::replace(&mut busy.has_paused, true)).is_some() {
            out.push(Output::SampleEvery(region, 0));
        }
        if led.figures.load != RegionLoad::default() || led.busy.is_some() {
            self.active.insert(region);
        }
    }
}
