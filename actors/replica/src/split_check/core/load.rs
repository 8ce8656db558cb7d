//! Picks the key at which a busy Region's requests divide evenly.
use std::collections::VecDeque;
use std::time::Duration;
use troupe_types::{Key, Moment};

/// Number of recent samples that are kept.
const MAX_SAMPLES: usize = 1024;
/// Fewer samples than this say too little about the distribution.
const MIN_SAMPLES: usize = 32;
/// Each half must get one in this many requests.
const FAIR_SHARE: usize = 4;
/// The samples are divided into this many consecutive periods, and in every one of them each half
/// must get one in `STEADY_SHARE` requests.
const PERIODS: usize = 4;
const STEADY_SHARE: usize = 10;

/// The lowest and the highest key of a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Sample {
    pub first: Key,
    pub last: Key,
}

/// A period in which a Region's load exceeds a limit.
#[derive(Debug)]
pub(super) struct Busy {
    since: Moment,
    /// Whether the latest tick was below the limits. One such tick may be a slow disk sync.
    pub(super) has_paused: bool,
    /// Oldest first.
    samples: VecDeque<Sample>,
}

impl Busy {
    pub(super) fn new(since: Moment) -> Self {
        Self { since, has_paused: false, samples: VecDeque::new() }
    }

    /// Adds a busy tick's samples. Returns a split key if the period has lasted for `long` and a
    /// split would spread the load.
    pub(super) fn add(&mut self, now: Moment, samples: Vec<Sample>, long: Duration) -> Option<Key> {
        self.has_paused = false;
        self.samples.extend(samples);
        self.samples.drain(..self.samples.len().saturating_sub(MAX_SAMPLES));
        if now.since(self.since) < long || self.samples.len() < MIN_SAMPLES {
            return None;
        }
        let mut samples = std::mem::replace(self, Self::new(now)).samples;
        fair_key(samples.make_contiguous())
    }
}

/// Returns the key that divides `samples` most evenly, unless the split would not help. A request
/// that spans the key counts for neither half, because the split would turn it into two.
fn fair_key(samples: &[Sample]) -> Option<Key> {
    let mut firsts: Vec<&Key> = samples.iter().map(|sample| &sample.first).collect();
    let mut lasts: Vec<&Key> = samples.iter().map(|sample| &sample.last).collect();
    firsts.sort_unstable();
    lasts.sort_unstable();
    let smaller_half = |key: &Key| {
        let left = lasts.partition_point(|last| *last < key);
        left.min(firsts.len() - firsts.partition_point(|first| *first < key))
    };
    let key = firsts.iter().copied().max_by_key(|key| smaller_half(key))?;
    // A scan or a stream of appends also has a median, but is on only one side of it at a time.
    let is_steady = (0..PERIODS).all(|n| {
        let period = &samples[n * samples.len() / PERIODS..(n + 1) * samples.len() / PERIODS];
        let left = period.iter().filter(|sample| sample.last < key).count();
        let right = period.iter().filter(|sample| sample.first >= key).count();
        left.min(right) * STEADY_SHARE >= period.len()
    });
    (is_steady && smaller_half(key) * FAIR_SHARE >= samples.len()).then(|| key.clone())
}
