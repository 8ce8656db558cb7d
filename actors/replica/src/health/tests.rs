//! Judges of several Stores that exchange their notes, and the meter.
use super::Meter;
use super::core::{HealthCore, INTERVAL, Measured};
use std::time::Duration;
use troupe_runtime::env::Rngs;
use troupe_runtime::observe::health::Symptom::{self, *};
use troupe_runtime::real_env::SeededRngs;
use troupe_types::{Moment, StoreId};

const PERIOD: Duration = Duration::from_secs(60);

fn ms(count: u64) -> Duration {
    Duration::from_millis(count)
}

/// Returns the milliseconds for a question from one Store to another, or `None` if it is lost.
type RoundTrip = Box<dyn FnMut(usize, usize) -> Option<u64>>;

/// Stores that tick together.
struct Cluster {
    cores: Vec<HealthCore>,
    now: Moment,
    questions: usize,
    round_trip: RoundTrip,
}

impl Cluster {
    fn new(stores: u64) -> Self {
        let cores = (0..stores).map(|id| HealthCore::new(StoreId(id), id, PERIOD)).collect();
        let now = Moment(0).after(PERIOD);
        let mut cluster = Self { cores, now, questions: 0, round_trip: Box::new(|_, _| Some(1)) };
        assert_eq!(cluster.run(20, |_| syncs(1)), []);
        cluster
    }

    /// Runs for `seconds`, and returns every verdict that a Store had at any time.
    fn run(
        &mut self,
        seconds: u64,
        mut of: impl FnMut(usize) -> Measured,
    ) -> Vec<(usize, Symptom)> {
        let (mut found, count) = (Vec::new(), self.cores.len());
        for _ in 0..2 * seconds {
            self.now = self.now.after(INTERVAL);
            for me in 0..count {
                let others = (0..count).filter(|it| *it != me).map(|it| StoreId(it as u64));
                for store in self.cores[me].tick(&of(me), &others.collect::<Vec<_>>(), self.now) {
                    self.ask(me, store);
                }
                found.extend(self.cores[me].note().sickness.map(|it| (me, it.symptom)));
            }
        }
        found.sort_unstable();
        found.dedup();
        found
    }

    fn ask(&mut self, me: usize, store: StoreId) {
        let (mut sent, other) = (self.now, store.get() as usize);
        self.questions += 1;
        while let Some(took) = (self.round_trip)(me, other) {
            let (note, now) = (self.cores[other].note().clone(), sent.after(ms(took)));
            if !self.cores[me].hear(store, note, sent, now) {
                return;
            }
            sent = now;
        }
    }

    fn restart(&mut self, store: usize) {
        self.cores[store] = HealthCore::new(StoreId(store as u64), self.now.0, PERIOD);
    }

    fn sick(&self) -> Vec<u64> {
        self.cores[1].sick_stores().iter().map(|it| it.get()).collect()
    }
}

fn delayed(symptom: Symptom, delay: u64) -> Measured {
    Measured { delays: vec![(symptom, ms(delay))], idle_share: 1.0, ..Measured::default() }
}

fn syncs(delay: u64) -> Measured {
    delayed(Log, delay)
}

fn first(sick: Measured) -> impl FnMut(usize) -> Measured {
    move |store| if store == 0 { sick.clone() } else { syncs(1) }
}

#[test]
fn a_store_that_is_slower_than_its_peers_is_sick_within_five_seconds_and_recovers() {
    let cases = [
        (syncs(80), Log),
        (syncs(3000), Log),
        (delayed(Engine, 80), Engine),
        (Measured { is_in_debt: true, ..delayed(Engine, 900) }, Compactions),
        (delayed(Reads, 300), Reads),
        (delayed(Memory, 500), Memory),
        (Measured { lateness: ms(90), ..syncs(90) }, Cpu),
    ];
    for (measured, symptom) in cases {
        let mut cluster = Cluster::new(3);
        assert_eq!(cluster.run(5, first(measured)), [(0, symptom)]);
        assert_eq!(cluster.sick(), [0]);
        cluster.run(12, |_| syncs(1));
        assert_eq!(cluster.run(60, |_| syncs(1)), [], "{symptom:?}");
    }
}

#[test]
fn two_sick_stores_of_five_do_not_hide_each_other() {
    let verdicts = Cluster::new(5).run(5, |store| syncs(if store < 2 { 300 } else { 1 }));
    assert_eq!(verdicts, [(0, Log), (1, Log)]);
}

#[test]
fn a_peer_that_has_just_restarted_does_not_outvote_those_that_have_seen_a_fault() {
    let mut cluster = Cluster::new(5);
    cluster.restart(4);
    assert_eq!(cluster.run(3, |_| syncs(1)), []);
    cluster.round_trip = Box::new(|from, to| Some(if to == 0 && from <= 2 { 300 } else { 1 }));
    assert_eq!(cluster.run(5, |_| syncs(1)), [(0, Network)]);
}

#[test]
fn nobody_is_sick_while_all_become_slow_and_fast_again_a_second_apart() {
    let mut cluster = Cluster::new(3);
    assert_eq!(cluster.run(1, first(syncs(800))), []);
    assert_eq!(cluster.run(60, |store| syncs(500 + 200 * store as u64)), []);
    assert_eq!(cluster.run(1, first(syncs(800))), []);
    assert_eq!(cluster.run(60, |_| syncs(1)), []);
}

#[test]
fn small_delays_hiccups_one_pause_and_hard_work_are_no_sickness() {
    let mut cluster = Cluster::new(3);
    assert_eq!(cluster.run(60, first(syncs(15))), []);
    let busy = Measured { lateness: ms(300), idle_share: 0.05, ..syncs(1) };
    assert_eq!(cluster.run(60, first(busy)), []);
    for hiccup in [syncs(2000), Measured { lateness: ms(20_000), ..syncs(1) }] {
        let mut once = Some(hiccup);
        assert_eq!(cluster.run(30, |_| once.take().unwrap_or(syncs(1))), []);
    }
}

#[test]
fn a_fault_that_comes_and_goes_is_one_sickness() {
    let mut cluster = Cluster::new(3);
    for round in 0..20 {
        cluster.run(2, first(syncs(500)));
        for _ in 0..3 {
            cluster.run(1, |_| syncs(1));
            assert_eq!(cluster.sick().is_empty(), round == 0);
        }
    }
}

#[test]
fn each_relapse_lasts_longer() {
    let mut cluster = Cluster::new(3);
    let mut lengths = Vec::new();
    for _ in 0..4 {
        cluster.run(5, first(delayed(Reads, 300)));
        lengths
            .push((0..1000).take_while(|_| !cluster.run(1, |_| syncs(1)).is_empty()).count() / 60);
        cluster.run(120, |_| syncs(1));
    }
    assert_eq!(lengths, [0, 0, 2, 6]);
}

#[test]
fn reads_that_are_slow_wherever_the_leaders_go_are_no_sickness_the_second_time() {
    let mut cluster = Cluster::new(3);
    assert_eq!(cluster.run(5, first(delayed(Reads, 300))), [(0, Reads)]);
    cluster.run(300, |_| syncs(1));
    let second = |store| if store == 1 { delayed(Reads, 300) } else { syncs(1) };
    assert_eq!(cluster.run(60, second), []);
}

#[test]
fn a_store_whose_links_are_all_lossy_or_slow_is_sick() {
    let mut rng = SeededRngs::new(1).rng("losses");
    let lossy = move |from: usize, to: usize| {
        (from != 0 && to != 0 || rng.between(0, 10) > 0).then_some(1_u64)
    };
    let slow = |from: usize, to: usize| Some(if from == 0 || to == 0 { 120_u64 } else { 1 });
    for links in [Box::new(lossy) as RoundTrip, Box::new(slow)] {
        let mut cluster = Cluster::new(3);
        cluster.round_trip = links;
        assert_eq!(cluster.run(10, |_| syncs(1)), [(0, Network)]);
    }
}

#[test]
fn a_peer_that_loses_most_answers_is_helpless_until_it_answers_reliably() {
    let (mut cluster, mut rng) = (Cluster::new(3), SeededRngs::new(1).rng("losses"));
    cluster.round_trip =
        Box::new(move |from, to| (from != 0 && to != 0 || rng.between(0, 5) == 0).then_some(1));
    let helpless =
        |cluster: &Cluster, me: usize| Vec::from_iter(cluster.cores[me].helpless_stores());
    cluster.run(4, |_| syncs(1));
    for _ in 0..30 {
        cluster.run(1, |_| syncs(1));
        assert_eq!([1, 2].map(|me| helpless(&cluster, me)), [[StoreId(0)]; 2]);
        assert_eq!(helpless(&cluster, 0), [], "it does not blame all the others");
    }
    cluster.round_trip = Box::new(|_, _| Some(1));
    cluster.run(1, |_| syncs(1));
    assert_eq!(helpless(&cluster, 1), []);
}

#[test]
fn probation_ends_over_a_relay_that_is_farther_than_the_cut_link_was() {
    let mut cluster = Cluster::new(3);
    cluster.round_trip = Box::new(|from, to| (from + to != 1).then_some(1_u64));
    cluster.run(4, |_| syncs(1));
    assert_eq!(cluster.cores[0].helpless_stores(), [StoreId(1)].into());
    cluster.round_trip = Box::new(|from, to| Some(if from + to == 1 { 350 } else { 1 }));
    cluster.cores[0].reroute(StoreId(1));
    cluster.run(8, |_| syncs(1));
    assert_eq!(cluster.cores[0].helpless_stores(), [].into());
}

#[test]
fn a_store_with_slow_reads_gives_up_its_support_only_if_it_knows_a_healthy_peer() {
    let (mut cluster, mut alone) = (Cluster::new(3), Cluster::new(1));
    cluster.run(5, first(delayed(Reads, 300)));
    assert_eq!(cluster.cores[0].helpless_stores(), [StoreId(0)].into());
    assert_eq!(alone.run(5, first(delayed(Reads, 300))), [(0, Reads)]);
    assert_eq!(alone.cores[0].helpless_stores(), [].into());
}

#[test]
fn a_peer_that_does_not_check_its_health_is_not_helpless() {
    let mut core = HealthCore::new(StoreId(0), 0, PERIOD);
    for tick in 0..20 {
        core.tick(&syncs(1), &[StoreId(1), StoreId(2)], Moment(0).after(INTERVAL * tick));
        core.excuse(StoreId(1));
    }
    assert_eq!(core.helpless_stores(), [StoreId(2)].into(), "only the silent one is");
}

#[test]
fn distance_one_cut_link_and_a_dead_peer_are_no_sickness() {
    let mut cluster = Cluster::new(3);
    cluster.round_trip = Box::new(|from, to| Some(if from == 0 || to == 0 { 200 } else { 1 }));
    (0..3).for_each(|store| cluster.restart(store));
    assert_eq!(cluster.run(60, |_| syncs(1)), []);
    let cut = |from: usize, to: usize| (from + to != 1).then_some(1_u64);
    let dead = |from: usize, to: usize| (from != 2 && to != 2).then_some(1_u64);
    for links in [Box::new(cut) as RoundTrip, Box::new(dead)] {
        let mut cluster = Cluster::new(3);
        cluster.round_trip = links;
        assert_eq!(cluster.run(60, |_| syncs(1)), []);
    }
}

#[test]
fn one_restart_is_no_sickness_but_a_second_soon_after_is() {
    let mut cluster = Cluster::new(3);
    cluster.round_trip = Box::new(|from, to| (from != 0 && to != 0).then_some(1_u64));
    cluster.run(30, |_| syncs(1));
    cluster.restart(0);
    cluster.round_trip = Box::new(|_, _| Some(1));
    assert_eq!(cluster.run(10, |_| syncs(1)), []);
    cluster.restart(0);
    assert_eq!(cluster.run(3, |_| syncs(1)), [(0, Flapping)]);
    cluster.run(60, |_| syncs(1));
    assert!(cluster.sick().is_empty());
}

#[test]
fn a_store_asks_few_of_many_peers_and_still_learns_who_is_sick() {
    let mut cluster = Cluster::new(40);
    cluster.questions = 0;
    let verdicts = cluster.run(15, |store| syncs(if store == 20 { 300 } else { 1 }));
    assert_eq!((verdicts, cluster.sick()), (vec![(20, Log)], vec![20]));
    assert!(cluster.questions <= 30 * 40 * 10);
}

/// Regression: on an overloaded machine, late answers led to more questions, and those to later answers.
#[test]
fn late_answers_do_not_lead_to_more_questions() {
    let (mut cluster, trips) = (Cluster::new(30), std::rc::Rc::new(std::cell::Cell::new(0)));
    let counted = trips.clone();
    cluster.round_trip = Box::new(move |_, _| {
        counted.update(|it| it + 1);
        Some(200)
    });
    cluster.run(10, |_| syncs(1));
    assert!(trips.get() <= 20 * 30 * 29, "{}", trips.get());
}

/// Regression: new nodes have too few peers to notice overload, and flooded the old ones with questions.
#[test]
fn a_store_that_waits_for_a_processor_gets_one_question_a_round_from_each_peer() {
    let (mut cluster, trips) = (Cluster::new(4), std::rc::Rc::new(std::cell::Cell::new(0)));
    let counted = trips.clone();
    cluster.round_trip = Box::new(move |_, to| {
        counted.update(|it| it + usize::from(to == 0));
        Some(if to == 0 { 200 } else { 1 })
    });
    let starved = Measured { lateness: ms(200), ..syncs(1) };
    cluster.run(2, first(starved.clone()));
    trips.set(0);
    assert_eq!(cluster.run(10, first(starved)), [(0, Cpu)]);
    assert_eq!(trips.get(), 20 * 3);
}

/// Regression: a short wait for a processor made no Store sick, but hid its rare losses.
#[test]
fn rare_losses_are_found_on_a_busy_machine() {
    for seed in 0..10 {
        let (mut cluster, mut rng) = (Cluster::new(3), SeededRngs::new(seed).rng("losses"));
        cluster.run(2, |_| syncs(1));
        cluster.round_trip = Box::new(move |from, to| match from == 0 || to == 0 {
            true => (rng.between(0, 100) >= 3).then_some(10),
            false => Some(1),
        });
        let busy = Measured { lateness: ms(10), ..syncs(1) };
        assert_eq!(cluster.run(15, first(busy)), [(0, Network)], "seed {seed}");
    }
}

/// Regression: the Stores in the middle of a zone were next to none that they share a Region with.
#[test]
fn every_store_of_three_large_zones_is_watched_by_stores_that_it_watches() {
    let watched = |me: u64| {
        let neighbours = Vec::from_iter((0..60).filter(|it| it / 20 != me / 20).map(StoreId));
        HealthCore::new(StoreId(me), 0, PERIOD).tick(&syncs(1), &neighbours, Moment(0))
    };
    for me in 0..60 {
        let mutual = watched(me).into_iter().filter(|it| watched(it.get()).contains(&StoreId(me)));
        assert!(mutual.count() >= 3, "Store {me}");
    }
}

#[test]
fn a_meter_counts_neither_queueing_nor_large_writes_but_sees_a_hung_job() {
    let (meter, at) = (Meter::default(), |time| Moment(0).after(ms(time)));
    assert_eq!(meter.take_delay(at(0)), None);
    (0..50).for_each(|_| meter.begin(0, at(0)));
    (1..=50).for_each(|job| meter.end(at(2 * job)));
    assert_eq!(meter.take_delay(at(500)), Some(ms(2)));
    meter.begin(10 << 20, at(500));
    meter.end(at(900));
    assert_eq!(meter.take_delay(at(1000)), Some(ms(0)));
    meter.begin(0, at(1200));
    assert_eq!(meter.take_delay(at(1500)), None);
    assert_eq!(meter.take_delay(at(2000)), Some(ms(800)));
    (0..99).for_each(|_| meter.begin(0, at(2100)));
    (0..100).for_each(|_| meter.end(at(2100)));
    assert_eq!(meter.take_delay(at(2500)), Some(ms(900)));
}

#[test]
fn a_meter_sees_the_whole_delay_of_a_pool_and_one_hung_job_among_quick_ones() {
    let (meter, at) = (Meter::default(), |time| Moment(0).after(ms(time)));
    let run = |began| {
        meter.begin(0, at(began));
        meter.begin_run(at(began));
    };
    let end = |began, ended| meter.end_run(Some((at(began), ms(0))), at(ended));
    [0, 10, 20, 30].into_iter().for_each(run);
    [0, 10, 20, 30].into_iter().for_each(|began| end(began, began + 150));
    assert_eq!(meter.take_delay(at(500)), Some(ms(150)));
    run(500);
    for began in (500..1500).step_by(10) {
        run(began);
        end(began, began + 1);
    }
    assert_eq!(meter.take_delay(at(1500)), Some(ms(1000)));
}

#[test]
fn stores_that_wait_out_a_relapse_recover_when_the_last_one_falls_sick() {
    let mut cluster = Cluster::new(3);
    let only = |slow| move |store: usize| syncs(if store == slow { 300 } else { 1 });
    for slow in [0, 1, 0, 1] {
        cluster.run(5, only(slow));
        cluster.run(20, |_| syncs(1));
    }
    assert_eq!(cluster.sick(), [0, 1]);
    assert!(cluster.cores[0].note().sickness.is_some_and(|it| it.is_past));
    cluster.run(8, only(2));
    assert!(cluster.sick().contains(&2) && cluster.sick().len() < 3);
}
