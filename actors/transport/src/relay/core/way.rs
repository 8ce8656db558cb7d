//! The latest probes over one path, and how two paths compare.
//!
//! Paths are compared by probes that were sent at the same moment. A node that is slow or paused
//! delays both, so only the link makes a difference.
use super::PROBE_TIMEOUT;
use std::collections::VecDeque;
use std::time::Duration;
use troupe_types::{Moment, NodeId};

/// The number of probes that are remembered.
const WINDOW: usize = 32;
/// The number of latest probes that can show trouble. They span more than a probe's timeout.
const RECENT: usize = 10;
/// How often a path must be far faster to replace another.
const WINS: usize = 3;
/// The wins must be spread over this many rounds, because one lost packet holds up several probes.
const MIN_SPAN: usize = 6;
/// A path is down once this many probes in a row are lost.
const LOSSES: usize = 5;
/// How long the shortest round trip stands for the length of a path. Load rarely hides it for so long.
const LENGTH_MEMORY: Duration = Duration::from_secs(120);
/// The first probes also open the connection, on nodes that are busy starting.
const MIN_ANSWERS: usize = 4;
/// Smaller differences do not justify a relay. TCP takes at least 200 ms to repair a loss.
const MARGIN: Duration = Duration::from_millis(50);

/// Returns whether `fast` is so much less than `slow` that it is worth changing paths.
pub(super) fn is_far_faster(fast: Duration, slow: Duration) -> bool {
    fast * 3 / 2 + MARGIN < slow
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Outcome {
    Pending,
    Answered(Duration),
    Lost,
}

#[derive(Clone, Copy, Debug)]
struct Sample {
    sent: Moment,
    outcome: Outcome,
}

impl Sample {
    fn round_trip(&self) -> Option<Duration> {
        if let Outcome::Answered(time) = self.outcome { Some(time) } else { None }
    }

    /// Returns how long the probe has taken so far. A loss counts as a timeout.
    fn cost(&self, now: Moment) -> Duration {
        match self.outcome {
            Outcome::Pending => now.since(self.sent).min(PROBE_TIMEOUT),
            Outcome::Answered(time) => time,
            Outcome::Lost => PROBE_TIMEOUT,
        }
    }
}

/// One path to a node.
#[derive(Debug, Default)]
pub(super) struct Way {
    /// `None` for the direct path.
    pub(super) via: Option<NodeId>,
    /// Oldest first.
    samples: VecDeque<Sample>,
    /// The shortest round trip for some time, and when it was last seen.
    shortest: Option<(Duration, Moment)>,
}

impl Way {
    pub(super) fn through(relay: NodeId) -> Self {
        Self { via: Some(relay), ..Self::default() }
    }

    pub(super) fn on_sent(&mut self, now: Moment) {
        if self.samples.len() == WINDOW {
            self.samples.pop_front();
        }
        self.samples.push_back(Sample { sent: now, outcome: Outcome::Pending });
    }

    pub(super) fn on_result(&mut self, now: Moment, sent: Moment, is_answered: bool) {
        let is_awaited = |it: &&mut Sample| it.sent == sent && it.outcome == Outcome::Pending;
        if let Some(sample) = self.samples.iter_mut().find(is_awaited) {
            sample.outcome =
                if is_answered { Outcome::Answered(now.since(sent)) } else { Outcome::Lost };
        }
        let answers = self.samples.iter().filter_map(Sample::round_trip);
        let is_news = |latest: &Duration| match self.shortest {
            Some((known, at)) => *latest <= known || now.since(at) >= LENGTH_MEMORY,
            None => answers.count() >= MIN_ANSWERS,
        };
        if let Some(latest) = self.distance().filter(is_news) {
            self.shortest = Some((latest, now));
        }
    }

    /// Returns the round trip that the path has without load. It rises far more slowly than [`Self::distance`].
    pub(super) fn length(&self) -> Option<Duration> {
        self.shortest.map(|(round_trip, _)| round_trip)
    }

    /// Returns the shortest round trip, or `None` if no probe was answered.
    pub(super) fn distance(&self) -> Option<Duration> {
        self.samples.iter().filter_map(Sample::round_trip).min()
    }

    /// Returns whether a recent probe was lost, or is far slower than is usual for this path.
    pub(super) fn is_in_trouble(&self, now: Moment) -> bool {
        let usual = self.distance().unwrap_or(PROBE_TIMEOUT / 4);
        let mut recent = self.samples.iter().rev().take(RECENT);
        recent.any(|it| it.outcome == Outcome::Lost || is_far_faster(usual, it.cost(now)))
    }

    /// Returns how much longer the latest answer took than the path's length and jitter explain.
    pub(super) fn delay(&self) -> Option<Duration> {
        let latest = self.samples.iter().rev().take(RECENT).find_map(Sample::round_trip)?;
        Some(latest.saturating_sub(self.length().or_else(|| self.distance())? * 5 / 4))
    }

    /// Returns whether a recent probe was lost.
    pub(super) fn has_losses(&self) -> bool {
        self.samples.iter().rev().take(RECENT).any(|it| it.outcome == Outcome::Lost)
    }

    /// Returns whether the latest probes were all lost, or all that there have been.
    pub(super) fn is_down(&self) -> bool {
        let settled = self.samples.iter().rev().filter(|it| it.outcome != Outcome::Pending);
        let mut latest = settled.take(LOSSES).peekable();
        latest.peek().is_some() && latest.all(|it| it.outcome == Outcome::Lost)
    }

    /// Returns whether this path should replace `other`.
    pub(super) fn beats(&self, other: &Self, now: Moment) -> bool {
        let (wins, own, others) = self.compare(other, now, is_far_faster);
        let span = wins.last().zip(wins.first()).map_or(0, |(last, first)| last - first + 1);
        wins.len() >= WINS && span >= MIN_SPAN && own * 5 / 4 < others
    }

    /// Returns whether this path, having replaced `other`, should stay. It asks less than [`Self::beats`].
    pub(super) fn holds_against(&self, other: &Self, now: Moment) -> bool {
        let (wins, own, others) =
            self.compare(other, now, |fast, slow| fast * 5 / 4 + MARGIN / 2 < slow);
        !wins.is_empty() && own < others
    }

    /// Returns the rounds in which this path has won against `other`, and the total cost of each.
    fn compare(
        &self,
        other: &Self,
        now: Moment,
        is_win: fn(Duration, Duration) -> bool,
    ) -> (Vec<usize>, Duration, Duration) {
        let (mut wins, mut own, mut others) = (Vec::new(), Duration::ZERO, Duration::ZERO);
        // A path that is probed is probed in every round, so the latest samples pair up.
        let pairs = self.samples.iter().rev().zip(other.samples.iter().rev());
        for (round, (mine, theirs)) in pairs.enumerate() {
            if mine.round_trip().is_some_and(|time| is_win(time, theirs.cost(now))) {
                wins.push(round);
            }
            own += mine.cost(now);
            others += theirs.cost(now);
        }
        (wins, own, others)
    }
}
