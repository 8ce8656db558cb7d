//! Decides which check starts when. One check runs at a time. Requested checks come first, but take
//! turns with background checks that are due, so that no client can hold those up.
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
    last_was_requested: bool,
}

impl<R> Schedule<R> {
    /// Creates a schedule that visits every replica once per `interval`, or never if that is zero.
    #[must_use]
    pub fn new(interval: Duration, now: Moment) -> Self {
        Self {
            interval,
            waiting: VecDeque::new(),
            running_since: None,
            last_visit: now,
            rests_until: now,
            last_was_requested: false,
        }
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
        let due = (!self.interval.is_zero() && replicas > 0).then(|| {
            self.last_visit.after(self.interval / u32::try_from(replicas).unwrap_or(u32::MAX))
        });
        if self.waiting.is_empty() {
            match due.map(|due| due.max(self.rests_until)) {
                Some(due) if now < due => return Next::WaitUntil(due),
                Some(_) => {}
                None => return Next::Wait,
            }
        }
        self.running_since = Some(now);
        let yields = self.last_was_requested && due.is_some_and(|due| due <= now);
        let request = if yields { None } else { self.waiting.pop_front() };
        self.last_was_requested = request.is_some();
        request.map(Next::Requested).unwrap_or_else(|| {
            self.last_visit = now;
            Next::Visit
        })
    }

    /// Records that the running check or visit has ended.
    pub fn ended(&mut self, now: Moment) {
        if let Some(since) = self.running_since.take() {
            self.rests_until = now.after(now.since(since));
        }
    }
}
