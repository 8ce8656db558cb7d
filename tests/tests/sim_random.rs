//! Runs seeded random faults against a simulated cluster: `make sim SEEDS=500`. To print every event
//! of one seed, run `make sim-one SEED=42`. With `IDLE=1`, both run a mostly idle cluster.
//! With `LIVE=1`, their faults never end, and `FAULT=dead` picks one kind.
use troupe_tests::sim::campaign::{Campaign, serve};
use troupe_tests::sim::live::{Case, Kind};
use troupe_tests::sim::run::{RunOptions, run, try_run};
use troupe_tests::sim::summary::Summary;

fn number_of(variable: &str) -> Option<u64> {
    let text = std::env::var(variable).ok().filter(|text| !text.is_empty())?;
    Some(text.parse().unwrap_or_else(|_| panic!("{variable} must be a number, not {text}")))
}

fn cores() -> u64 {
    std::thread::available_parallelism().map_or(1, |cores| cores.get() as u64)
}

fn one(options: RunOptions) {
    match try_run(RunOptions { is_printing: true, ..options }) {
        Ok(report) => println!("\n{report}"),
        Err(violation) => {
            println!("\n{violation}");
            if let Some(recording) = &violation.recording {
                let file = format!("{}/seed-{}.rec", env!("CARGO_TARGET_TMPDIR"), violation.seed);
                std::fs::write(&file, recording).expect("the recording can be written");
                println!("to repeat the panic alone, run: troupe debug replay {file}");
            }
            std::process::exit(1);
        }
    }
}

/// Runs `seeds` seeds, unless the environment says otherwise. `test` is the calling test.
fn simulate(test: &'static str, options_of: fn(u64) -> RunOptions, seeds: u64) -> Option<Summary> {
    if std::env::var_os("SIM_CHILD").is_some() {
        serve(options_of);
        return None;
    }
    if let Some(seed) = number_of("SIM_SEED") {
        one(options_of(seed));
        return None;
    }
    let runs = number_of("SIM_RUNS").unwrap_or(2);
    let campaign = Campaign {
        first: number_of("SIM_FIRST").unwrap_or(1),
        seeds: number_of("SIM_SEEDS").unwrap_or(seeds),
        runs,
        jobs: number_of("SIM_JOBS").unwrap_or_else(cores).max(runs),
        stops_early: number_of("SIM_STOP") == Some(1),
        test,
    };
    let summary = campaign.run();
    println!("\n{summary}");
    if let Some(path) = std::env::var_os("SIM_JSON").filter(|path| !path.is_empty()) {
        let text = format!("{:#}\n", summary.to_json());
        std::fs::write(path, text).expect("the summary can be written");
    }
    assert!(summary.violations.is_empty(), "see above");
    assert_eq!(summary.runs, campaign.seeds * campaign.runs, "every seed ran to completion");
    Some(summary)
}

fn usual(seed: u64) -> RunOptions {
    let options = RunOptions { has_guards: seed.is_multiple_of(3), ..RunOptions::of_seed(seed) };
    RunOptions { balances: options.balances || number_of("SIM_BALANCE") == Some(1), ..options }
}

#[test]
fn a_cluster_keeps_its_promises_under_random_faults() {
    simulate("a_cluster_keeps_its_promises_under_random_faults", usual, 24);
}

#[test]
fn a_mostly_idle_cluster_keeps_its_promises() {
    let summary = simulate("a_mostly_idle_cluster_keeps_its_promises", RunOptions::mostly_idle, 50);
    // A few seeds may all have older builds, which never sleep.
    if let Some(summary) = summary.filter(|summary| summary.seeds >= 50) {
        assert!(summary.percent_asleep() >= 30, "too little sleep for a meaningful run");
    }
}

#[test]
fn watchers_see_every_change_under_random_faults() {
    simulate("watchers_see_every_change_under_random_faults", RunOptions::watched, 8);
}

fn live(seed: u64) -> RunOptions {
    let name = std::env::var("SIM_FAULT").ok().filter(|name| !name.is_empty());
    let kind = name.map_or_else(|| Kind::of_seed(seed), |name| Kind::named(&name));
    RunOptions::live(seed, Case::draw(seed, kind))
}

#[test]
fn a_healthy_majority_serves_whatever_ails_the_rest() {
    // Reject a misspelt kind here, because the children's messages are not shown.
    let _ = live(0);
    simulate("a_healthy_majority_serves_whatever_ails_the_rest", live, 20);
}

#[test]
fn different_seeds_produce_different_events() {
    if std::env::var_os("SIM_SEED").is_some() {
        return;
    }
    let hash = |seed| run(RunOptions::of_seed(seed)).hash;
    assert_ne!(hash(2_001), hash(2_002));
}
