//! Runs one node's core against a model of the network, in virtual time.
use super::*;
use troupe_runtime::env::{Rng, Rngs};
use troupe_runtime::real_env::SeededRngs;

const TARGET: u64 = 2;

/// What becomes of a probe on one link.
#[derive(Clone, Copy)]
enum Link {
    Up(u64),
    /// This percentage of round trips takes 300 ms longer, as TCP repairs a loss.
    Lossy(u64, u64),
    Refused,
    Silent,
}
use Link::{Lossy, Refused, Silent, Up};

/// Node 1 and its network.
struct Model {
    core: PathCore,
    others: BTreeSet<NodeId>,
    doubted: BTreeSet<NodeId>,
    ms: u64,
    rng: Box<dyn Rng>,
    results: Vec<(u64, Probe, bool)>,
    switches: Vec<(u64, Option<u64>)>,
    /// The most probes that a tick has sent.
    peak: usize,
    probes: usize,
}

fn at(ms: u64) -> Moment {
    Moment(0).after(Duration::from_millis(ms))
}

impl Model {
    fn new(nodes: u64, seed: u64) -> Self {
        let others: BTreeSet<_> = (2..=nodes).map(NodeId).collect();
        Self {
            core: PathCore::default(),
            doubted: others.clone(),
            others,
            ms: 0,
            rng: SeededRngs::new(seed).rng("network"),
            results: Vec::new(),
            switches: Vec::new(),
            peak: 0,
            probes: 0,
        }
    }

    /// Returns the switches of these `seconds`. `link` gets the lower id first.
    fn run(&mut self, seconds: u64, link: impl Fn(u64, u64) -> Link) -> Vec<(u64, Option<u64>)> {
        for _ in 0..seconds * 4 {
            self.ms += 250;
            for (ms, probe, is_answered) in self.results.extract_if(.., |it| it.0 <= self.ms) {
                self.core.on_result(at(ms), probe, is_answered);
            }
            let (doubted, before) = (std::mem::take(&mut self.doubted), self.probes);
            for output in self.core.tick(at(self.ms), &self.others, &doubted) {
                match output {
                    Output::Probe(probe) => self.send(probe, &link),
                    Output::Switch { to, via } => {
                        self.switches.push((to.get(), via.map(NodeId::get)));
                    }
                }
            }
            self.peak = self.peak.max(self.probes - before);
        }
        std::mem::take(&mut self.switches)
    }

    fn send(&mut self, probe: Probe, link: impl Fn(u64, u64) -> Link) {
        let hops: Vec<_> = [1].into_iter().chain(probe.via.map(NodeId::get)).collect();
        let ends = hops.iter().skip(1).copied().chain([probe.to.get()]);
        let (mut ms, mut is_answered) = (0, true);
        for (a, b) in hops.iter().copied().zip(ends) {
            assert_ne!(a, b, "{probe:?}");
            match link(a.min(b), a.max(b)) {
                Up(time) => ms += time,
                Lossy(time, rate) => ms += time + 300 * u64::from(self.rng.between(0, 100) < rate),
                Refused => is_answered = false,
                Silent => ms += 2_000,
            }
        }
        self.probes += 1;
        self.results.push((self.ms + ms.min(2_000), probe, is_answered && ms < 2_000));
    }
}

/// Three continents, where the link from node 1 to the target is `direct`.
fn world(direct: Link) -> impl Fn(u64, u64) -> Link {
    move |a, b| match (a, b) {
        (1, TARGET) => direct,
        (1, _) => Up(160),
        _ => Up(80),
    }
}

fn lan(direct: Link) -> impl Fn(u64, u64) -> Link {
    move |a, b| if (a, b) == (1, TARGET) { direct } else { Up(1) }
}

#[test]
fn a_bad_link_is_avoided_within_seconds_and_used_again_once_it_has_healed() {
    for bad in [Refused, Silent, Up(900)] {
        let mut model = Model::new(3, 0);
        assert_eq!(model.run(30, world(Up(200))), []);
        assert_eq!(model.run(4, world(bad)), [(TARGET, Some(3))]);
        assert_eq!(model.run(300, world(bad)), []);
        assert_eq!(model.run(13, world(Up(200))), [(TARGET, None)]);
        assert_eq!(model.run(60, world(Up(200))), []);
    }
}

#[test]
fn a_link_that_is_bad_from_the_start_is_avoided() {
    for bad in [Refused, Silent, Up(120)] {
        assert_eq!(Model::new(3, 0).run(4, lan(bad)), [(TARGET, Some(3))]);
    }
}

#[test]
fn a_lossy_link_is_avoided_without_flapping() {
    for seed in 0..20 {
        let mut model = Model::new(3, seed);
        model.run(10, lan(Up(1)));
        assert_eq!(model.run(15, lan(Lossy(1, 25))), [(TARGET, Some(3))], "seed {seed}");
        assert_eq!(model.run(300, lan(Lossy(1, 20))), [], "seed {seed}");
    }
}

#[test]
fn distance_alone_causes_no_relaying() {
    for [direct, first, second] in [[200, 160, 80], [200, 80, 160], [200, 80, 80], [40, 1, 1]] {
        let link = |a, b| match (a, b) {
            (1, TARGET) => Up(direct),
            (1, _) => Up(first),
            _ => Up(second),
        };
        let mut model = Model::new(3, 0);
        assert_eq!(model.run(1_000, link), []);
        assert!(model.probes < 4_200, "{} probes", model.probes);
    }
}

#[test]
fn a_node_that_is_slow_or_dead_for_everybody_causes_no_relaying() {
    for fault in [Refused, Silent, Up(500)] {
        let mut model = Model::new(5, 0);
        for _ in 0..3 {
            assert_eq!(model.run(10, lan(Up(1))), []);
            let link = |a, b| if a == TARGET || b == TARGET { fault } else { Up(1) };
            assert_eq!(model.run(21, link), []);
        }
    }
}

#[test]
fn a_short_stall_causes_no_relaying() {
    let mut model = Model::new(3, 0);
    for _ in 0..10 {
        assert_eq!(model.run(20, lan(Up(1))), []);
        assert_eq!(model.run(1, lan(Silent)), []);
    }
}

#[test]
fn a_link_that_keeps_failing_stays_avoided() {
    let mut model = Model::new(3, 0);
    let mut flap = || [model.run(5, lan(Silent)), model.run(25, lan(Up(1)))].concat();
    (0..4).for_each(|_| drop(flap()));
    assert!((0..20).all(|_| flap().is_empty()));
    assert_eq!(model.run(60, lan(Up(1))), [(TARGET, None)]);
}

#[test]
fn a_relay_that_fails_is_replaced_and_the_nearest_is_preferred() {
    let network = |dead: u64| {
        move |a, b| match (a, b) {
            (1, TARGET) => Silent,
            _ if a == dead || b == dead => Silent,
            (1 | TARGET, 5) => Up(1),
            _ => Up(80),
        }
    };
    let mut model = Model::new(5, 0);
    assert_eq!(model.run(10, network(0)).last(), Some(&(TARGET, Some(5))));
    assert!(matches!(model.run(4, network(5))[..], [(TARGET, Some(3 | 4))]));
}

#[test]
fn a_link_within_a_border_is_relayed_only_by_a_node_inside() {
    for (inside, relay) in
        [(vec![1, TARGET, 4], Some(4)), (vec![1, TARGET], None), (vec![1, 3], Some(5))]
    {
        let network = |a, b| match (a, b) {
            (1, TARGET) => Silent,
            (1 | TARGET, 5) => Up(1),
            _ => Up(80),
        };
        let mut model = Model::new(5, 0);
        model.core.set_borders(vec![inside.into_iter().map(NodeId).collect()]);
        assert_eq!(model.run(10, network).last().and_then(|(_, via)| *via), relay);
    }
}

#[test]
fn a_node_that_dies_or_is_removed_is_no_longer_relayed() {
    let mut model = Model::new(3, 0);
    assert_eq!(model.run(5, lan(Silent)), [(TARGET, Some(3))]);
    let dead = |a, b| if (a, b) == (1, 3) { Up(1) } else { Silent };
    assert_eq!(model.run(30, dead), [(TARGET, None)]);
    assert_eq!(model.run(5, lan(Silent)), [(TARGET, Some(3))]);
    model.others.remove(&NodeId(TARGET));
    assert_eq!(model.run(1, lan(Silent)), [(TARGET, None)]);
}

#[test]
fn the_only_relay_is_found_among_many_nodes() {
    for relay in 3..=9 {
        let link = |a, b| if (a == TARGET || b == TARGET) && b != relay { Silent } else { Up(1) };
        assert_eq!(Model::new(9, 0).run(12, link), [(TARGET, Some(relay))]);
    }
}

#[test]
fn routine_probes_do_not_grow_with_the_nodes() {
    for nodes in [9, 30, 100] {
        let mut model = Model::new(nodes, 0);
        model.run(8, lan(Up(1)));
        assert_eq!(model.core.round_trips().count() as u64, nodes - 1);
        model.run(12, lan(Up(1)));
        let before = model.probes;
        model.run(50, lan(Up(1)));
        assert!((14..=17).contains(&((model.probes - before) / 50)), "{nodes} nodes");
    }
}

/// Regression: on an overloaded machine, every link was on trial, which added to the load.
#[test]
fn an_overloaded_node_looks_for_relays_only_where_probes_are_lost() {
    let mut model = Model::new(30, 0);
    model.run(20, lan(Up(1)));
    model.run(10, |_, _| Up(20));
    model.probes = 0;
    assert_eq!(model.run(50, |_, _| Lossy(20, 30)), []);
    assert!(model.probes <= 50 * 9, "{}", model.probes);
    let cut = |a, b| if (a, b) == (1, TARGET) { Silent } else { Up(20) };
    assert!(matches!(model.run(15, cut)[..], [(TARGET, Some(_))]));
}

/// Regression: every node tried relays to all dead nodes at once, each with a new connection.
#[test]
fn a_dead_zone_costs_few_probes_and_a_node_that_returns_is_still_relayed() {
    let mut model = Model::new(30, 0);
    model.run(20, lan(Up(1)));
    let dead = |a, b| if a % 3 == TARGET || b % 3 == TARGET { Refused } else { Up(1) };
    model.run(90, dead);
    model.probes = 0;
    model.run(100, dead);
    assert!(model.probes <= 100 * 40, "{}", model.probes);
    assert!(matches!(model.run(20, lan(Refused))[..], [(TARGET, Some(_))]));
    // The others have answered for long enough to be tried at once.
    let cut = |a, b| if a == 1 && [TARGET, 5].contains(&b) { Refused } else { Up(1) };
    assert!(matches!(model.run(6, cut)[..], [(5, Some(_))]));
}

/// Regression: it bridged one cut at a time.
#[test]
fn an_overloaded_node_bridges_a_cut_between_zones_within_fifteen_seconds() {
    let mut model = Model::new(30, 0);
    model.run(20, lan(Up(1)));
    model.run(10, |_, _| Up(20));
    let switches = model.run(15, |a, b| if a % 3 + b % 3 == 3 { Silent } else { Up(20) });
    assert_eq!(BTreeSet::from_iter(switches.iter().map(|(to, _)| *to)).len(), 10);
}

/// Regression: it waited until the others had been dead for as long.
#[test]
fn a_node_that_was_dead_for_long_gets_its_turn() {
    let mut model = Model::new(7, 0);
    model.run(20, lan(Up(1)));
    model.run(600, |a, b| if a == TARGET || b == TARGET { Refused } else { Up(1) });
    model.run(30, |a, b| if a == TARGET || b == TARGET || b > 5 { Refused } else { Up(1) });
    let back = |a, b| if (a, b) == (1, TARGET) || b > 5 { Refused } else { Up(1) };
    assert!(matches!(model.run(20, back)[..], [(TARGET, Some(_))]));
}

/// Regression: three slow links of four counted as overload.
#[test]
fn a_single_prompt_link_relays_the_others() {
    let mut model = Model::new(5, 0);
    model.run(20, lan(Up(1)));
    let switches = model.run(10, |a, b| if a == 1 && b < 5 { Up(300) } else { Up(1) });
    assert_eq!(BTreeSet::from_iter(switches), [(2, Some(5)), (3, Some(5)), (4, Some(5))].into());
}

/// Regression: each lull began sixteen trials, which went on for up to 20 seconds.
#[test]
fn an_overload_that_comes_and_goes_or_loses_probes_causes_few_trials() {
    let mut model = Model::new(30, 0);
    model.run(20, lan(Up(1)));
    model.probes = 0;
    for _ in 0..10 {
        model.run(6, |a, b| if (a + b) % 5 == 0 { Silent } else { Up(300) });
        model.run(4, lan(Up(1)));
    }
    assert!(model.probes <= 100 * 40, "{}", model.probes);
}

#[test]
fn a_slow_link_between_two_of_three_zones_is_avoided() {
    let mut model = Model::new(12, 0);
    model.run(20, lan(Up(1)));
    let switches = model.run(10, |a, b| if a % 3 + b % 3 == 3 { Up(300) } else { Up(1) });
    assert_eq!(BTreeSet::from_iter(switches.iter().map(|(to, _)| *to)), [2, 5, 8, 11].into());
}

#[test]
fn a_thousand_nodes_cost_a_bounded_number_of_probes() {
    let mut model = Model::new(1_000, 0);
    assert_eq!(model.run(20, lan(Up(1))), []);
    assert_eq!(model.peak, BUDGET);
    let tenth_is_dead =
        |direct| move |a, b| if a > 900 || b > 900 { Silent } else { lan(direct)(a, b) };
    assert_eq!(model.run(50, tenth_is_dead(Up(1))), []);
    model.doubted.insert(NodeId(TARGET));
    assert!(matches!(model.run(8, tenth_is_dead(Silent))[..], [(TARGET, Some(_))]));
    assert!(model.peak <= 8 * BUDGET, "{}", model.peak);
}

#[test]
fn a_node_watches_few_nodes_besides_those_that_it_connects_to() {
    let mut model = Model::new(1_000, 0);
    model.doubted.clear();
    model.run(10, lan(Up(1)));
    assert_eq!(model.core.round_trips().count(), MIN_WATCHED);
    assert!(model.probes <= 20 * MIN_WATCHED, "{}", model.probes);
    // Once the distances are known, each is probed once a second.
    let before = model.probes;
    model.run(10, lan(Up(1)));
    assert_eq!(model.probes - before, 10 * MIN_WATCHED);
}

#[test]
fn a_round_trip_falls_at_once_but_rises_only_after_minutes() {
    let mut model = Model::new(2, 0);
    let mut after = |seconds, ms| {
        model.run(seconds, lan(Up(ms)));
        model.core.round_trips().next().map(|(_, round_trip)| round_trip.as_millis())
    };
    assert_eq!([after(1, 30), after(5, 30), after(2, 1)], [None, Some(30), Some(1)]);
    assert_eq!([after(100, 40), after(50, 40)], [Some(1), Some(40)]);
}
