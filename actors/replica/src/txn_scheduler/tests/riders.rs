//! Background commits that wait for their Region's next write.
use super::*;
use std::collections::{BTreeMap, BTreeSet};
use troupe_runtime::env::Rngs;
use troupe_runtime::real_env::SeededRngs;
use troupe_types::txn::ClientHints;

const WAIT: Duration = Duration::from_millis(20);

fn prewrite(names: &[&str], start_ts: u64) -> TxnCommand {
    store::prewrite(names, start_ts, false)
}

fn task<W>(waiter: W, command: TxnCommand, is_background: bool) -> Task<W> {
    Task {
        command: Box::new(command),
        target: target(),
        deadline: Moment::NEVER,
        wait_until: None,
        last_wait: None,
        hints: ClientHints { is_background, ..ClientHints::default() },
        waiter,
    }
}

impl Script {
    /// Creates a scheduler that has just finished prewrites with these timestamps.
    fn after_prewrites(start_ts: [u64; 2]) -> Self {
        let mut script = Self::leading();
        for start_ts in start_ts {
            script.submit("prewrite", prewrite(&["p"], start_ts));
            script.no_effect("prewrite");
        }
        script.lines.clear();
        script
    }

    /// Creates a scheduler in which the commit of `a` waits.
    fn with_rider() -> Self {
        let mut script = Self::after_prewrites([20, 10]);
        script.submit_background("rider", &["a"]);
        script.saw(&[]);
        script
    }

    fn submit_background(&mut self, name: &'static str, names: &[&str]) {
        self.step(Input::Submit(task(name, commit(names, 10), true)));
    }
}

#[test]
fn riders_follow_the_next_write() {
    for write in [prewrite(&["c"], 30), commit(&["c"], 30)] {
        let mut script = Script::with_rider();
        script.submit_background("second", &["b"]);
        script.submit("lock", lock(&["d"], 30, None));
        script.saw(&["run lock"]);
        script.submit("write", write);
        script.saw(&["run write", "run rider", "run second"]);
        assert_eq!(script.core.next_wake(), None);
    }
}

#[test]
fn riders_start_when_the_wait_of_the_first_is_over() {
    let mut script = Script::with_rider();
    script.wake_at(ms(20));
    script.submit_background("second", &["b"]);
    script.saw(&[]);
    assert_eq!(script.core.next_wake(), Some(ms(21)));
    script.wake_at(ms(21));
    script.saw(&["run rider", "run second"]);
}

#[test]
fn a_rider_starts_when_its_key_is_needed_and_the_next_commits_do_not_wait() {
    let mut script = Script::with_rider();
    script.submit("lock", lock(&["a"], 30, None));
    script.saw(&["run rider"]);
    script.no_effect("rider");
    script.saw(&["run lock"]);
    for _ in 0..32 {
        script.submit_background("next", &["b"]);
        script.saw(&["run next"]);
        script.no_effect("next");
    }
    script.submit_background("next", &["b"]);
    script.saw(&[]);
}

#[test]
fn riders_start_when_their_region_changes() {
    for change in [led(TERM, 2, "m"), Input::LeadLost { region: REGION, leader: None }] {
        let mut script = Script::with_rider();
        script.step(change);
        assert!(script.lines.iter().any(|line| line == "run rider"));
    }
}

#[test]
fn a_commit_does_not_wait_where_that_would_not_pay() {
    let lone_client = Script::after_prewrites([10, 20]);
    let mut quiet_region = Script::after_prewrites([20, 10]);
    quiet_region.now = ms(41);
    let mut awaited_lock = Script::after_prewrites([20, 10]);
    awaited_lock.submit("waiter", lock(&["a"], 30, Some(1000)));
    awaited_lock.blocked("waiter", lock_on("a", 10));
    awaited_lock.lines.clear();
    for mut script in [lone_client, quiet_region, awaited_lock] {
        script.submit_background("commit", &["a"]);
        script.saw(&["run commit"]);
    }

    let mut script = Script::after_prewrites([20, 10]);
    let urgent = Task { deadline: ms(30), ..task("urgent", commit(&["a"], 10), true) };
    script.step(Input::Submit(urgent));
    script.saw(&["run urgent"]);

    let (mut script, many) =
        (Script::with_rider(), Vec::from_iter((0..16).map(|i| format!("k{i}"))));
    script.submit_background("large", &Vec::from_iter(many.iter().map(String::as_str)));
    script.saw(&["run large", "run rider"]);
}

/// A scheduler under random traffic. Commands are numbered in the order of their arrival.
struct Model {
    core: SchedulerCore<u64>,
    now: Moment,
    /// The key and arrival time of each command that has not run, and whether it may be a rider.
    queued: BTreeMap<u64, (u64, Moment, bool)>,
    running: Vec<(CommandId, u64)>,
}

impl Model {
    fn step(&mut self, input: Input<u64>) {
        let mut out = Vec::new();
        self.core.step(self.now, input, &mut out);
        for output in out {
            let Output::Run { id, task, .. } = output else { continue };
            let (key, ..) = self.queued.remove(&task.waiter).expect("a command runs once");
            assert!(self.running.iter().all(|it| it.1 != key), "commands on one key overlap");
            assert!(self.queued.range(..task.waiter).all(|(_, it)| it.0 != key), "out of order");
            self.running.push((id, key));
        }
    }

    /// Checks the commands that wait although no command runs on their key. Returns their number.
    fn check_riders(&self) -> usize {
        let mut keys = BTreeSet::new();
        for (key, since, is_background) in self.queued.values() {
            if self.running.iter().all(|it| it.1 != *key) {
                assert!(*is_background && keys.insert(key), "a client waits for a rider");
                assert!(self.core.next_wake().is_some_and(|at| at <= since.after(WAIT)));
                assert!(self.now < since.after(WAIT));
            }
        }
        keys.len()
    }

    fn pass(&mut self, time: Duration) {
        self.now = self.now.after(time);
        if self.core.next_wake().is_some_and(|at| at <= self.now) {
            self.step(Input::Wake);
        }
    }

    fn finish(&mut self, position: usize) {
        let (id, _) = self.running.remove(position);
        self.step(Input::NoEffect(id));
    }
}

#[test]
fn riders_keep_the_order_delay_nobody_and_run_in_time() {
    let mut riders = 0;
    for seed in 0..50 {
        let rng = &mut *SeededRngs::new(seed).rng("riders");
        let core = SchedulerCore::new(SchedulerOptions::default(), 0);
        let mut model = Model { core, now: ms(1), queued: BTreeMap::new(), running: Vec::new() };
        let Input::Led { region, .. } = led(TERM, 1, "z") else { unreachable!() };
        for number in 0..300 {
            let key = rng.between(0, 5 + seed);
            let (name, start_ts) = (format!("k{key}"), number + rng.between(1, 10));
            let mut submit = |command, is_background| {
                model.queued.insert(number, (key, model.now, is_background));
                model.step(Input::Submit(task(number, command, is_background)));
            };
            match if number == 0 { 0 } else { rng.between(0, 60) } {
                0..=2 => model.step(Input::Led { region: region.clone(), term: Term(number + 1) }),
                3 => model.step(Input::LeadLost { region: REGION, leader: None }),
                4..=11 => submit(prewrite(&[&name], start_ts), false),
                12..=23 => submit(commit(&[&name], start_ts), true),
                24..=27 => submit(lock(&[&name], start_ts, None), false),
                28..=35 => model.pass(Duration::from_millis(rng.between(1, 15))),
                _ if model.running.is_empty() => {}
                _ => model.finish(key as usize % model.running.len()),
            }
            riders += model.check_riders();
        }
        model.pass(WAIT);
        while !model.running.is_empty() {
            model.finish(0);
        }
        assert!(model.queued.is_empty() && model.core.running() == 0);
    }
    assert!(riders > 200, "only {riders} riders were seen");
}
