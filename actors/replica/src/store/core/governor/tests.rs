//! Runs the governor against a model of a node, in which bulk work delays some requests.
use super::*;
use troupe_runtime::observe::histogram::Histogram;

struct Node {
    governor: Governor,
    now: Moment,
    writes: Histogram,
    rate: u64,
    latency: Duration,
    delay: Duration,
    /// How many of a thousand requests are delayed at [`Share::SERIAL`].
    harm: u64,
    /// Millionths of a delayed request.
    owed: u64,
}

impl Node {
    fn new(rate: u64, harm: u64) -> Self {
        let (now, latency) = (Moment(0), Duration::from_millis(1));
        Self {
            governor: Governor::new(now),
            now,
            writes: Histogram::default(),
            rate,
            latency,
            delay: Duration::from_millis(60),
            harm,
            owed: 0,
        }
    }

    /// Returns the clients' p99 in microseconds, and the mean share.
    fn run(&mut self, seconds: u32, has_bulk: bool) -> (u64, Share) {
        let (before, mut sum) = (self.writes.counts(), 0);
        for _ in 0..seconds {
            let share = if has_bulk { self.governor.ask(self.now, 0).share().0 } else { 0 };
            // What is left of a request counts towards the next second.
            self.owed += self.rate * self.harm * u64::from(share);
            let slow = self.owed / 1_000_000;
            self.owed %= 1_000_000;
            for at in 0..self.rate {
                self.writes.record(if at < slow {
                    self.latency + self.delay
                } else {
                    self.latency
                });
            }
            self.now = self.now.after(Duration::from_secs(1));
            self.governor.tick(self.now, [Counts::default(), self.writes.counts()]);
            sum += share;
        }
        (self.writes.counts().since(&before).percentile_us(99).unwrap_or(0), Share(sum / seconds))
    }
}

const BUDGET_US: u64 = 50_000;

#[test]
fn clients_keep_their_p99_and_bulk_work_gets_what_is_left() {
    for (rate, harm) in [(2000, 1), (2000, 5), (2000, 15), (MIN_RATE, 1), (MIN_RATE, 15)] {
        let mut node = Node::new(rate, harm);
        node.run(5, false);
        let (p99, share) = node.run(120, true);
        assert!(p99 < BUDGET_US, "{rate}, {harm}: {p99}");
        assert!(u64::from(share.0) * harm >= 4000, "{rate}, {harm}: {share:?}");
    }
}

#[test]
fn delays_within_the_budget_do_not_slow_a_load() {
    let mut node = Node { delay: Duration::from_millis(35), ..Node::new(100, 500) };
    node.run(5, false);
    assert_eq!(node.run(1, true).1, FIRST_SHARE);
    node.run(20, true);
    assert_eq!(node.run(60, true).1, MAX_SHARE);
    node.governor.tolerate(Duration::from_millis(20));
    node.run(5, true);
    assert_eq!(node.run(60, true).1, MIN_SHARE);
}

#[test]
fn housekeeping_does_not_slow_a_load() {
    for rate in [0, MIN_RATE - 1] {
        let mut node = Node::new(rate, 500);
        node.run(5, false);
        assert_eq!(node.run(30, true).1, Share::UNLIMITED);
    }
}

#[test]
fn the_share_follows_clients_that_come_change_and_go() {
    let mut node = Node::new(0, 10);
    node.run(5, true);
    node.rate = 2000;
    node.run(2, true);
    let (p99, share) = node.run(60, true);
    assert!(p99 < BUDGET_US && share < Share::SERIAL, "{p99} at {share:?}");
    node.harm = 1;
    node.run(20, true);
    assert!(node.run(10, true).1 > FIRST_SHARE);
    node.rate = 0;
    node.run(3, true);
    assert_eq!(node.run(1, true).1, Share::UNLIMITED);
}

#[test]
fn one_client_with_slow_requests_is_not_housekeeping() {
    let mut node = Node { latency: Duration::from_millis(20), ..Node::new(45, 500) };
    node.run(5, false);
    assert!(node.run(30, true).1 < Share::SERIAL);
}

#[test]
fn bulk_work_keeps_a_quarter_of_the_time_and_never_pauses_for_clients() {
    let mut node = Node { latency: Duration::from_millis(200), ..Node::new(200, 0) };
    node.run(5, false);
    let least = (0..200).map(|_| node.run(1, true).1).min();
    assert_eq!(least, Some(Share(250)));
}

#[test]
fn bulk_work_stops_before_the_engine_stalls() {
    let mut governor = Governor::new(Moment(0));
    let shares = [49, 50, 65, 80, 500].map(|debt| governor.ask(Moment(0), debt).share());
    assert_eq!(shares, [Share::UNLIMITED, Share::SERIAL, Share(500), Share::NONE, Share::NONE]);
    let mut node = Node::new(2000, 0);
    node.run(5, true);
    assert_eq!(node.governor.ask(node.now, 80).share(), Share::NONE, "whatever clients tolerate");
}
