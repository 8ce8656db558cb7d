//! Runs the governor against a model of a node, in which bulk work makes some requests ten times slower.
use super::*;
use troupe_runtime::observe::histogram::Histogram;

struct Node {
    governor: Governor,
    now: Moment,
    writes: Histogram,
    rate: u64,
    latency: Duration,
    /// How many of a thousand requests are slow at [`Share::SERIAL`].
    harm: u64,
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
            harm,
        }
    }

    /// Returns the clients' p99 in microseconds, and the mean share.
    fn run(&mut self, seconds: u32, has_bulk: bool) -> (u64, Share) {
        let (before, mut sum) = (self.writes.counts(), 0);
        for _ in 0..seconds {
            let share = if has_bulk { self.governor.ask(self.now, 0).share().0 } else { 0 };
            let slow = self.rate * self.harm * u64::from(share) / 1_000_000;
            (0..self.rate)
                .for_each(|at| self.writes.record(self.latency * if at < slow { 10 } else { 1 }));
            self.now = self.now.after(Duration::from_secs(1));
            self.governor.tick(self.now, [Counts::default(), self.writes.counts()]);
            sum += share;
        }
        (self.writes.counts().since(&before).percentile_us(99).unwrap_or(0), Share(sum / seconds))
    }
}

#[test]
fn clients_keep_their_p99_and_bulk_work_gets_what_is_left() {
    for harm in [1, 10, 50, 200] {
        let mut node = Node::new(2000, harm);
        let ((quiet, _), (loaded, share)) = (node.run(5, false), node.run(120, true));
        assert!(loaded <= 3 * quiet, "{harm}: {loaded} against {quiet}");
        assert!(u64::from(share.0) * harm >= 4000, "{harm}: {share:?} of {}", 10_000 / harm);
    }
}

#[test]
fn few_clients_keep_their_p99_too() {
    let mut node = Node::new(MIN_RATE, 50);
    let ((quiet, _), (loaded, share)) = (node.run(5, false), node.run(120, true));
    assert!(loaded <= 3 * quiet && share > Share(300), "{loaded} against {quiet}, at {share:?}");
}

#[test]
fn delays_below_a_millisecond_do_not_slow_a_load() {
    let mut node = Node { latency: Duration::from_micros(100), ..Node::new(MIN_RATE, 1000) };
    node.run(5, false);
    assert!(node.run(60, true).1 > Share::SERIAL);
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
    let mut node = Node::new(0, 20);
    node.run(5, true);
    node.rate = 2000;
    node.run(1, true);
    assert!(node.run(60, true).0 < 3000);
    node.latency *= 5;
    node.run(30, true);
    let (p99, share) = node.run(30, true);
    assert!(p99 < 15_000 && share > Share(200), "slower requests are the new normal: {share:?}");
    node.rate = 0;
    node.run(3, true);
    assert_eq!(node.run(1, true).1, Share::UNLIMITED);
}

#[test]
fn one_client_with_slow_requests_is_not_housekeeping() {
    let mut node = Node { latency: Duration::from_millis(20), ..Node::new(45, 500) };
    node.run(5, false);
    assert!(node.run(30, true).1 <= FIRST_SHARE);
}

#[test]
fn bulk_work_never_starves() {
    let mut node = Node::new(2000, 1000);
    node.run(5, false);
    assert!(node.run(300, true).1.0 >= MIN_SHARE.0 * 9 / 10);
}

#[test]
fn bulk_work_stops_before_the_engine_stalls() {
    let mut governor = Governor::new(Moment(0));
    let shares = [49, 50, 65, 80, 500].map(|debt| governor.ask(Moment(0), debt).share());
    assert_eq!(shares, [Share::UNLIMITED, Share::SERIAL, Share(500), Share::NONE, Share::NONE]);
}
