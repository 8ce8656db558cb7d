//! Decides which check starts when. One check runs at a time, and requested checks come first.
//!
//! In the background, the checker visits one replica of its Store after another, evenly spread
//! over the interval. After a check it rests for as long as the check took.
use std::collections::VecDeque;
use std::time::Duration;
use troupe_types::Moment;

/// Maximum number of requested checks that wait for their turn.
pub const MAX_WAITING: usize = 16;

/// What to do next.
#[derive(Debug, PartialEq, Eq)]
pub enum Next<R> {
    /// Run this requested check, then call [`Schedule::ended`].
    Requested(R),
    /// Visit the next replica and check its Region if it leads, then call [`Schedule::ended`].
    Visit,
    /// Nothing starts before this time, unless it is requested.
    WaitUntil(Moment),
    /// Nothing starts until a check ends or is requested.
    Wait,
}

/// The order and pace of a Store's checks. `R` is an opaque request.
#[derive(Debug)]
pub struct Schedule<R> {
    /// Zero turns background checks off.
    interval: Duration,
    waiting: VecDeque<R>,
    running_since: Option<Moment>,
    last_visit: Moment,
    rests_until: Moment,
}

impl<R> Schedule<R> {
    /// Creates a schedule that visits every replica once per `interval`, or never if that is zero.
    #[must_use]
    pub fn new(interval: Duration, now: Moment) -> Self {
        let waiting = VecDeque::new();
        Self { interval, waiting, running_since: None, last_visit: now, rests_until: now }
    }

    /// Queues a requested check, or returns it if the queue is full.
    pub fn request(&mut self, request: R) -> Result<(), R> {
        if self.waiting.len() == MAX_WAITING {
            return Err(request);
        }
        self.waiting.push_back(request);
        Ok(())
    }

    /// Returns what to do at `now` on a Store with this many `replicas`.
    pub fn next(&mut self, now: Moment, replicas: usize) -> Next<R> {
        if self.running_since.is_some() {
            return Next::Wait;
        }
        if let Some(request) = self.waiting.pop_front() {
            self.running_since = Some(now);
            return Next::Requested(request);
        }
        if self.interval.is_zero() || replicas == 0 {
            return Next::Wait;
        }
        let gap = self.interval / u32::try_from(replicas).unwrap_or(u32::MAX);
        let due = self.last_visit.after(gap).max(self.rests_until);
        if now < due {
            return Next::WaitUntil(due);
        }
        (self.last_visit, self.running_since) = (now, Some(now));
        Next::Visit
    }

    /// Records that the running check or visit has ended.
    pub fn ended(&mut self, now: Moment) {
        if let Some(since) = self.running_since.take() {
            self.rests_until = now.after(now.since(since));
        }
    }
}
