//! A model of nodes that compare clocks. Their monotonic clocks show the true time, so 0 is the right offset.
use super::core::{Answer, Offset, Timekeeper, Voters, shown};
use std::time::Duration;
use troupe_types::pd::clock::{ClockReading, ClockTrust};
use troupe_types::{Moment, NodeId};

const SECOND: Offset = 1_000_000;
const MONTH: Offset = 30 * 86_400 * SECOND;
const YEAR: Offset = 12 * MONTH;

#[derive(Clone)]
struct Model {
    now: Moment,
    walls: Vec<Offset>,
    nodes: Vec<Timekeeper>,
    old: usize,
    /// A broken rule: silent voters do not count towards the majority.
    ignores_silent: bool,
}

impl Model {
    /// Starts all nodes. The first leads PD, whose rows have reached `recorded`.
    fn start(walls: &[Offset], recorded: Offset) -> Self {
        let mut nodes: Vec<_> = walls.iter().copied().map(Timekeeper::new).collect();
        nodes[0].lead(recorded);
        Self { now: Moment(0), walls: walls.to_vec(), nodes, old: 0, ignores_silent: false }
    }

    fn running(count: usize) -> Self {
        let mut model = Self::start(&vec![0; count], 0);
        model.run(2);
        model
    }

    /// Lets `seconds` pass. Then each node hears the others in turn, unless either is `cut_off`.
    fn round(&mut self, seconds: u64, cut_off: Option<usize>) {
        self.now = self.now.after(Duration::from_secs(seconds));
        let (now, count) = (self.now, self.nodes.len());
        for node in 0..count {
            let hears = |other: &usize| cut_off != Some(node) && cut_off != Some(*other);
            let others = (0..count).filter(|other| *other != node);
            let counted = others.clone().filter(|other| !self.ignores_silent || hears(other));
            let ids = counted.map(|other| NodeId(other as u64)).collect();
            let voters = Voters { has_this_node: true, others: ids, old: self.old };
            self.nodes[node].decide(now, self.walls[node], voters.clone());
            for other in others.filter(hears) {
                let reading = ClockReading {
                    wall_us: shown(self.walls[other], now),
                    time_us: shown(self.nodes[other].time(), now),
                    trust: self.nodes[other].trust(),
                    shift: None,
                };
                let keeper = &mut self.nodes[node];
                keeper.hear(NodeId(other as u64), Answer { reading, asked: now, received: now });
                keeper.decide(now, self.walls[node], voters.clone());
            }
        }
    }

    fn run(&mut self, seconds: u64) {
        (0..seconds).for_each(|_| self.round(1, None));
    }

    #[track_caller]
    fn expect(&self, time: Offset, certain: Offset) {
        for node in &self.nodes {
            assert_eq!((node.time(), node.certain_time()), (time, Some(certain)), "{node:?}");
        }
    }

    /// Returns whether any `depth` events give a node a wrong time. Only the first clock is ever wrong.
    fn can_go_wrong(&self, depth: u32) -> bool {
        let is_wrong = |it: &Timekeeper| it.trust() != ClockTrust::Unchecked && it.time() != 0;
        let after = |event: usize| {
            let mut next = self.clone();
            match event {
                0..3 => next.walls[0] = [YEAR, -YEAR, 3 * SECOND][event],
                3..5 => next.nodes[event - 3] = Timekeeper::new(next.walls[event - 3]),
                5..7 => next.round(11, Some(event - 5)),
                _ => {
                    // A node that wins an election can hear the others.
                    next.nodes[0].lead(-MONTH);
                    next.run(1);
                }
            }
            next
        };
        self.nodes.iter().any(is_wrong)
            || (depth > 0 && (0..8).any(|event| after(event).can_go_wrong(depth - 1)))
    }
}

#[test]
fn no_order_of_jumps_restarts_and_partitions_lets_one_clock_move_the_time() {
    for count in 2..=5 {
        assert!(
            !Model::running(count).can_go_wrong(if count < 4 { 5 } else { 4 }),
            "{count} nodes"
        );
    }
}

#[test]
fn the_model_catches_a_majority_that_leaves_out_silent_voters() {
    assert!(Model { ignores_silent: true, ..Model::running(3) }.can_go_wrong(3));
}

#[test]
fn a_cluster_that_was_off_for_a_month_starts_at_the_right_time() {
    for walls in [[0, 0, 0], [YEAR, 0, 0], [0, -YEAR, 0], [YEAR, -YEAR, 0]] {
        let mut model = Model::start(&walls, -MONTH);
        model.run(2);
        model.expect(0, 0);
    }
}

#[test]
fn a_correction_of_all_clocks_is_followed_once_it_has_lasted() {
    for (count, jump) in [(2, YEAR), (2, -YEAR), (3, YEAR), (3, -YEAR)] {
        let mut model = Model::running(count);
        model.walls.fill(jump);
        model.run(9);
        model.expect(0, jump.min(0));
        model.run(3);
        model.expect(jump, jump.min(0));
        model.round(3600, None);
        model.expect(jump, jump);
    }
}

#[test]
fn a_single_node_follows_a_jump_that_lasts_as_long_as_it_is_large() {
    let mut model = Model::running(1);
    model.walls[0] = YEAR;
    model.run(10_000);
    model.walls[0] = 50 * SECOND;
    model.run(50);
    model.expect(0, 0);
    model.run(1);
    model.expect(50 * SECOND, 50 * SECOND);
}

#[test]
fn a_single_node_catches_up_after_its_host_has_slept_for_a_night() {
    let (mut model, night) = (Model::running(1), 16 * 3600 * SECOND);
    model.walls[0] = night;
    model.run(600);
    model.expect(0, 0);
    model.run(1);
    model.expect(night, 0);
}

#[test]
fn a_single_node_doubts_a_long_absence_for_an_hour() {
    let mut model = Model::start(&[0], -MONTH);
    model.run(3600);
    model.expect(0, -MONTH);
    model.run(1);
    model.expect(0, 0);
}

#[test]
fn a_single_node_that_started_in_the_past_follows_the_correction() {
    let mut model = Model::start(&[-YEAR], 0);
    model.run(1);
    model.walls[0] = 0;
    model.run(11);
    model.expect(0, -YEAR);
}

#[test]
fn a_machine_whose_monotonic_clock_stood_still_catches_up_at_once() {
    let (mut model, mut paused) = (Model::running(3), Model::start(&[-MONTH], -MONTH));
    paused.run(1);
    (model.nodes[0], model.walls[0]) = (paused.nodes.remove(0), -MONTH);
    model.run(1);
    assert!(model.nodes.iter().all(|node| node.time() == 0));
}

#[test]
fn a_node_among_old_builds_serves_at_once_and_ignores_its_jumps() {
    let mut model = Model { old: 2, nodes: vec![Timekeeper::new(0)], ..Model::running(1) };
    model.run(1);
    model.walls[0] = 20 * SECOND;
    model.run(60);
    model.expect(0, 0);
}

#[test]
fn a_leader_does_not_wait_for_silent_voters_forever() {
    let mut model = Model::start(&[0; 3], 0);
    model.round(1, Some(0));
    assert_eq!(model.nodes[0].certain_time(), None);
    model.round(2, Some(0));
    assert_eq!(model.nodes[0].trust(), ClockTrust::Guessed);
}

#[test]
fn a_slow_answer_is_no_wrong_clock() {
    let mut keeper = Timekeeper::new(0);
    let (asked, received) = (Moment(0), Moment(0).after(Duration::from_secs(4)));
    let reading =
        ClockReading { wall_us: 1, time_us: 1, trust: ClockTrust::Confirmed, shift: None };
    keeper.hear(NodeId(2), Answer { reading, asked, received });
    assert_eq!(keeper.other_walls().collect::<Vec<_>>(), [(NodeId(2), 0)]);
}
