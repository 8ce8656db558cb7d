//! The choice of path to one node.
use super::way::{Way, is_far_faster};
use std::time::Duration;
use troupe_types::{Moment, NodeId};

/// The number of relays that a trial probes at a time.
const RIVALS: usize = 3;
/// A trial ends once it has had no trouble, or no relay that answers, for this long.
const TRIAL_PATIENCE: Duration = Duration::from_secs(4);
/// Other nodes may be waiting for a trial.
const MAX_TRIAL: Duration = Duration::from_secs(20);
const TRIAL_PAUSE: Duration = Duration::from_secs(1);
/// After this many vain trials in a row, the node is probably dead.
const EAGER_TRIALS: u32 = 2;
/// How often a path that has always been slow is compared with others.
const REVIEW_INTERVAL: Duration = Duration::from_secs(600);
/// The pause after a review in which no relay answered.
const REVIEW_RETRY: Duration = Duration::from_secs(10);
/// How long a relay stays after it was last needed. Doubles each time the link fails again soon.
const MIN_HOLD: Duration = Duration::from_secs(4);
const MAX_HOLD: Duration = Duration::from_secs(64);

/// The likely reason for a trial.
#[derive(Clone, Copy, Debug)]
pub(super) enum Trouble {
    Cut,
    Slow,
    Dead,
}

/// A comparison of the current path with some through other nodes.
#[derive(Debug)]
struct Trial {
    rivals: Vec<Way>,
    began: Moment,
    ends: Moment,
}

/// What this node knows about its paths to another.
#[derive(Debug, Default)]
pub(super) struct Peer {
    direct: Way,
    /// The path in use, unless that is the direct one.
    relay: Option<Way>,
    trial: Option<Trial>,
    pub(super) next_probe: Moment,
    next_trial: Moment,
    next_review: Moment,
    /// The number of trials in a row that have ended in trouble.
    vain_trials: u32,
    /// The position in the sequence of candidates.
    turn: usize,
    hold: Duration,
    /// When the relay was last better than the direct path.
    needed_at: Option<Moment>,
}

impl Peer {
    fn current(&self) -> &Way {
        self.relay.as_ref().unwrap_or(&self.direct)
    }

    pub(super) fn via(&self) -> Option<NodeId> {
        self.current().via
    }

    pub(super) fn round_trip(&self) -> Option<Duration> {
        self.current().length()
    }

    pub(super) fn is_on_trial(&self) -> bool {
        self.trial.is_some()
    }

    pub(super) fn is_in_trouble(&self, now: Moment) -> bool {
        self.current().is_in_trouble(now)
    }

    pub(super) fn delay(&self) -> Option<Duration> {
        self.direct.delay()
    }

    pub(super) fn trouble(&self) -> Trouble {
        match self.current().has_losses() {
            false => Trouble::Slow,
            true if self.vain_trials < EAGER_TRIALS => Trouble::Cut,
            true => Trouble::Dead,
        }
    }

    /// Nodes that are probably dead come last, and take turns however long they have been so.
    pub(super) fn place_in_line(&self) -> impl Ord + use<> {
        (self.vain_trials.min(EAGER_TRIALS), self.next_trial)
    }

    /// Returns whether the direct path is down, and a relay has replaced it.
    pub(super) fn is_bridged(&self) -> bool {
        self.relay.is_some() && self.direct.is_down()
    }

    /// Returns the round trip to the node if it could be a relay for others.
    pub(super) fn distance_as_relay(&self) -> Option<Duration> {
        self.direct.distance().filter(|_| self.relay.is_none() && !self.direct.is_down())
    }

    pub(super) fn wants_trial(&self, now: Moment) -> bool {
        self.trial.is_none() && now >= self.next_trial && self.is_in_trouble(now)
    }

    /// Returns the round trip if a review is due, and a relay at the distance `nearest` could win it.
    pub(super) fn wants_review(&self, now: Moment, nearest: Duration) -> Option<Duration> {
        let is_due = self.trial.is_none() && now >= self.next_review;
        self.current().distance().filter(|distance| is_due && is_far_faster(nearest, *distance))
    }

    pub(super) fn begin_trial(&mut self, now: Moment) {
        if self.vain_trials == 0 {
            self.turn = 0;
        }
        self.trial =
            Some(Trial { rivals: Vec::new(), began: now, ends: now.after(TRIAL_PATIENCE) });
    }

    pub(super) fn abandon_trial(&mut self) {
        self.trial = None;
    }

    /// Replaces the rivals that do not answer, by calling `candidate` at most `tries` times.
    pub(super) fn recruit(&mut self, tries: usize, candidate: impl Fn(usize) -> Option<NodeId>) {
        let current = self.via();
        let Some(Trial { rivals, .. }) = &mut self.trial else { return };
        rivals.retain(|rival| !rival.is_down());
        for _ in 0..tries {
            if rivals.len() == RIVALS {
                break;
            }
            let via = candidate(self.turn);
            self.turn += 1;
            if via != current && rivals.iter().all(|rival| rival.via != via) {
                rivals.extend(via.map(Way::through));
            }
        }
    }

    /// Returns every path that is being probed.
    pub(super) fn ways(&mut self) -> impl Iterator<Item = &mut Way> {
        let rivals = self.trial.iter_mut().flat_map(|trial| &mut trial.rivals);
        [&mut self.direct].into_iter().chain(&mut self.relay).chain(rivals)
    }

    /// Chooses the path from the probes so far.
    pub(super) fn decide(&mut self, now: Moment) {
        self.release_relay(now);
        let Some(mut trial) = self.trial.take() else {
            if self.vain_trials > 0 && !self.is_in_trouble(now) {
                self.vain_trials = 0;
            }
            return;
        };
        let winners =
            trial.rivals.iter().enumerate().filter(|(_, it)| it.beats(self.current(), now));
        if let Some((winner, _)) = winners.min_by_key(|(_, it)| it.distance()) {
            return self.adopt(trial.rivals.swap_remove(winner), now);
        }
        let is_in_trouble = self.is_in_trouble(now);
        let has_answers = trial.rivals.iter().any(|rival| rival.distance().is_some());
        if is_in_trouble && has_answers {
            trial.ends = now.after(TRIAL_PATIENCE).min(trial.began.after(MAX_TRIAL));
        }
        if now < trial.ends {
            self.trial = Some(trial);
            return;
        }
        self.vain_trials = if is_in_trouble { self.vain_trials.saturating_add(1) } else { 0 };
        self.next_trial = now.after(TRIAL_PAUSE);
        self.next_review = now.after(if has_answers { REVIEW_INTERVAL } else { REVIEW_RETRY });
    }

    fn release_relay(&mut self, now: Moment) {
        let Some(relay) = &self.relay else { return };
        if relay.holds_against(&self.direct, now) {
            self.needed_at = Some(now);
        }
        let has_failed =
            relay.is_down() || (relay.is_in_trouble(now) && self.direct.beats(relay, now));
        if has_failed || self.needed_at.is_none_or(|at| now.since(at) >= self.hold) {
            self.relay = None;
        }
    }

    fn adopt(&mut self, winner: Way, now: Moment) {
        if self.relay.replace(winner).is_none() {
            let is_relapse = self.needed_at.is_some_and(|at| now.since(at) < self.hold + MAX_HOLD);
            self.hold = if is_relapse { (self.hold * 2).min(MAX_HOLD) } else { MIN_HOLD };
        }
        // The first relay that answers need not be the nearest.
        (self.needed_at, self.next_review, self.vain_trials) = (Some(now), now, 0);
    }
}
