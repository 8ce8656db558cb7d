//! Decides what time it is, given wall clocks of which a minority may be wrong.
//!
//! A node keeps the cluster's time with its monotonic clock. The wall clocks of a few nodes, the
//! *voters*, correct it, but only as far as a majority of them pulls in the same direction:
//!
//! ```text
//! three voters   ──A─B─────────────C──►   the time moves to B, wherever C is
//! B is silent    ──A───────────────C──►   the time stays where it is, if that is between A and C
//! ```
//! A large correction must last for a while before it is followed. A node that has just started has no
//! time to keep. It takes that of a running node, or else of a majority that agrees. Failing both,
//! PD's leader makes a guess.
//!
//! Every clock here is an [`Offset`], so a reading stays valid as time passes.
use std::collections::BTreeMap;
use std::time::Duration;
use troupe_types::pd::clock::{ClockReading, ClockTrust};
use troupe_types::{Moment, NodeId};

/// What a clock shows minus what this node's monotonic clock shows, in microseconds.
pub type Offset = i64;

const SECOND: Offset = 1_000_000;
const MINUTE: Offset = 60 * SECOND;
const DAY: Offset = 24 * 60 * MINUTE;
/// Clocks this close agree, and a correction this small is followed at once.
pub const TOLERANCE: Offset = SECOND / 2;
/// How long a reading counts, from when it was requested.
pub const READING_LIFE: Duration = Duration::from_secs(5);
/// How long a larger correction must last.
const JUMP_WAIT: Duration = Duration::from_secs(10);
/// A virtual machine's monotonic clock stands still while its host sleeps. A single node takes a jump
/// of up to this size for such a sleep, once it has lasted [`SLEEP_WAIT`].
const MAX_SLEEP: Offset = 4 * DAY;
const SLEEP_WAIT: Duration = Duration::from_secs(600);
/// A correction that changes by more than this while it waits is a new one.
const SAME_JUMP: Offset = 5 * SECOND;
/// How long a guess waits for silent voters.
const GUESS_WAIT: Duration = Duration::from_secs(2);
/// How long the values that a leap forward has expired are kept, in case it was a mistake.
const LEAP_DOUBT: Duration = Duration::from_secs(3600);

/// Returns the offset of a clock that shows `unix_us` at `now`.
#[must_use]
pub fn offset(unix_us: i64, now: Moment) -> Offset {
    unix_us.saturating_sub((now.0 / 1000).cast_signed())
}

/// Returns what a clock with `offset` shows at `now`, in microseconds since 1970.
#[must_use]
pub fn shown(offset: Offset, now: Moment) -> i64 {
    offset.saturating_add((now.0 / 1000).cast_signed())
}

fn distance(a: Offset, b: Offset) -> Offset {
    a.saturating_sub(b).saturating_abs()
}

/// The nodes whose wall clocks count.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Voters {
    pub has_this_node: bool,
    /// The other voters that can be asked.
    pub others: Vec<NodeId>,
    /// Number of voters whose build reports no clock.
    pub old: usize,
}

impl Voters {
    fn count(&self) -> usize {
        usize::from(self.has_this_node) + self.others.len() + self.old
    }
}

/// A reading that another node took between `asked` and `received`.
#[derive(Clone, Copy, Debug)]
pub struct Answer {
    pub reading: ClockReading,
    pub asked: Moment,
    pub received: Moment,
}

impl Answer {
    /// Returns the possible offset that is nearest to `time`, so that a delay never looks like a wrong clock.
    fn nearest(&self, unix_us: i64, time: Offset) -> Offset {
        time.max(offset(unix_us, self.received)).min(offset(unix_us, self.asked))
    }
}

/// One node's view of the cluster's time.
#[derive(Clone, Debug)]
pub struct Timekeeper {
    time: Offset,
    trust: ClockTrust,
    /// This node's wall clock at the last decision.
    wall: Offset,
    voters: Voters,
    answers: BTreeMap<NodeId, Answer>,
    /// The time that PD's rows had reached when this node first led PD.
    recorded: Option<Offset>,
    may_guess_since: Option<Moment>,
    /// A large correction, and since when it has lasted.
    jump: Option<(Offset, Moment)>,
    /// The time without the recent leaps forward, and until when it limits deletions.
    doubt: Option<(Offset, Moment)>,
}

impl Timekeeper {
    /// Starts with an unchecked wall clock.
    #[must_use]
    pub fn new(wall: Offset) -> Self {
        Self {
            time: wall,
            trust: ClockTrust::Unchecked,
            wall,
            voters: Voters::default(),
            answers: BTreeMap::new(),
            recorded: None,
            may_guess_since: None,
            jump: None,
            doubt: None,
        }
    }

    /// Returns the cluster's time.
    #[must_use]
    pub fn time(&self) -> Offset {
        self.time
    }

    /// Returns how well the time has been checked.
    #[must_use]
    pub fn trust(&self) -> ClockTrust {
        self.trust
    }

    /// Returns a time that has passed by every account, or `None` if the clock is unchecked.
    #[must_use]
    pub fn certain_time(&self) -> Option<Offset> {
        let walls = self.walls();
        let passed = self.bounds(&walls).map(|(low, _)| low).or(walls.first().copied());
        let accounts = self.times_of(ClockTrust::Guessed).chain(passed);
        let earliest =
            accounts.chain(self.doubt.map(|(time, _)| time)).fold(self.time, Offset::min);
        (self.trust != ClockTrust::Unchecked).then_some(earliest)
    }

    /// Returns the wall clocks of the other voters that have answered.
    pub fn other_walls(&self) -> impl Iterator<Item = (NodeId, Offset)> {
        self.answers.iter().map(|(node, it)| (*node, it.nearest(it.reading.wall_us, self.time)))
    }

    /// Records an answer for the next decision.
    pub fn hear(&mut self, node: NodeId, answer: Answer) {
        self.answers.insert(node, answer);
    }

    /// Records that this node leads PD, whose rows show that the time had reached `recorded`.
    pub fn lead(&mut self, recorded: Offset) {
        self.recorded.get_or_insert(recorded);
    }

    /// Corrects the time, given this node's `wall` clock and the recent answers.
    pub fn decide(&mut self, now: Moment, wall: Offset, voters: Voters) {
        self.answers
            .retain(|node, it| voters.others.contains(node) && now.since(it.asked) <= READING_LIFE);
        (self.wall, self.voters) = (wall, voters);
        self.doubt.take_if(|(_, until)| *until <= now);
        if self.trust == ClockTrust::Unchecked {
            self.time = wall;
        }
        if self.trust != ClockTrust::Confirmed {
            self.confirm(now);
        }
        match self.trust {
            ClockTrust::Unchecked => self.guess(now),
            ClockTrust::Guessed | ClockTrust::Confirmed => self.follow(now),
        }
    }

    /// Returns the voters' wall clocks in ascending order.
    fn walls(&self) -> Vec<Offset> {
        let own = self.voters.has_this_node.then_some(self.wall);
        let mut walls: Vec<_> = self.other_walls().map(|(_, wall)| wall).chain(own).collect();
        walls.sort_unstable();
        walls
    }

    /// Returns the latest time that a majority has reached, and the earliest that a majority has not passed.
    fn bounds(&self, walls: &[Offset]) -> Option<(Offset, Offset)> {
        let majority = self.voters.count() / 2 + 1;
        let spare = walls.len().checked_sub(majority)?;
        Some((walls[spare], walls[majority - 1]))
    }

    /// Returns the cluster's time according to the other voters that have at least `trust`.
    fn times_of(&self, trust: ClockTrust) -> impl Iterator<Item = Offset> {
        let trusted = self.answers.values().filter(move |it| it.reading.trust >= trust);
        trusted.map(|it| it.nearest(it.reading.time_us, self.time))
    }

    fn confirm(&mut self, now: Moment) {
        // Only PD's leader knows for sure that it is the only node, so that case is left to `guess`.
        let agreed = self
            .bounds(&self.walls())
            .filter(|(low, high)| !self.answers.is_empty() && distance(*low, *high) <= TOLERANCE)
            .map(|(low, high)| self.time.clamp(low, high));
        let running = self.times_of(ClockTrust::Confirmed).min();
        if let Some(time) = running.or(agreed) {
            self.move_to(time, now);
            self.trust = ClockTrust::Confirmed;
        }
    }

    fn guess(&mut self, now: Moment) {
        let guessed = self.times_of(ClockTrust::Guessed).min();
        if let Some(time) = guessed {
            (self.time, self.trust) = (time, ClockTrust::Guessed);
            return;
        }
        // A leader of an old build would never make the guess.
        if self.recorded.is_none() && self.voters.old == 0 {
            return;
        }
        let since = *self.may_guess_since.get_or_insert(now);
        if self.answers.len() < self.voters.others.len() && now.since(since) < GUESS_WAIT {
            return;
        }
        // A clock behind PD's rows is wrong. Of two others, the earlier one expires less.
        let walls = self.walls();
        let possible = &walls[walls.partition_point(|wall| self.is_before_record(*wall))..];
        let median = possible.get(possible.len().saturating_sub(1) / 2);
        self.time = median.or(walls.last()).copied().unwrap_or(self.wall);
        self.trust = if self.is_alone() { ClockTrust::Confirmed } else { ClockTrust::Guessed };
        // Nobody can confirm that the cluster was really off for so long.
        let long_ago = self.recorded.filter(|recorded| self.time.saturating_sub(*recorded) > DAY);
        self.doubt = long_ago.map(|recorded| (recorded, now.after(LEAP_DOUBT)));
    }

    fn follow(&mut self, now: Moment) {
        let waiting = self.jump.take();
        let Some((low, high)) = self.bounds(&self.walls()) else { return };
        let target = self.time.clamp(low, high);
        let (first, since) = waiting
            .filter(|(first, _)| distance(*first, target) <= SAME_JUMP)
            .unwrap_or((target, now));
        // If another node is there already, it has done the waiting, or this machine was paused.
        let is_near = |time| distance(time, target) <= TOLERANCE;
        let is_kept = is_near(self.time) || self.times_of(ClockTrust::Confirmed).any(is_near);
        if is_kept || now.since(since) >= self.wait_for(target) {
            self.move_to(target, now);
        } else {
            self.jump = Some((first, since));
        }
    }

    /// Without a witness, a jump must last as long as it is large, unless the machine may have slept.
    fn wait_for(&self, target: Offset) -> Duration {
        let returns_to_record = self.is_before_record(self.time) && !self.is_before_record(target);
        if self.is_alone() && !returns_to_record {
            let wait = JUMP_WAIT.max(Duration::from_micros(target.abs_diff(self.time)));
            let may_have_slept = (0..=MAX_SLEEP).contains(&target.saturating_sub(self.time));
            if may_have_slept { wait.min(SLEEP_WAIT) } else { wait }
        } else {
            JUMP_WAIT
        }
    }

    fn move_to(&mut self, time: Offset, now: Moment) {
        if self.trust != ClockTrust::Unchecked && time.saturating_sub(self.time) > MINUTE {
            let before = self.doubt.map_or(self.time, |(earlier, _)| earlier.min(self.time));
            self.doubt = Some((before, now.after(LEAP_DOUBT)));
        }
        self.time = time;
    }

    fn is_alone(&self) -> bool {
        self.voters.count() == 1
    }

    /// Allows for the timestamps that PD reserves in advance.
    fn is_before_record(&self, time: Offset) -> bool {
        self.recorded.is_some_and(|recorded| time < recorded.saturating_sub(MINUTE))
    }
}
