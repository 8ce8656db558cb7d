//! Tests that goals are evaluated on the medians of both systems.
use super::*;
use crate::groups::groups;
use crate::groups::tests::{cell, repetition, result};
use crate::result::RunResult;

/// Returns a run in which Troupe and etcd have the given throughputs.
fn run(troupe: f64, etcd: f64) -> RunResult {
    let cells = |ops: f64| {
        vec![
            cell(Workload::Put, 1, ops / 10.0),
            cell(Workload::Put, 256, ops),
            cell(Workload::Get, 256, ops),
            cell(Workload::Transfer, 64, ops),
        ]
    };
    result(vec![
        repetition(TargetName::Troupe, cells(troupe)),
        repetition(TargetName::Etcd, cells(etcd)),
    ])
}

fn met(run: &RunResult) -> Vec<bool> {
    let groups = groups(run);
    GOALS.iter().filter_map(|goal| goal.reached(&groups)).map(|reached| reached.met).collect()
}

#[test]
fn each_goal_is_met_at_its_threshold() {
    // In these results latency and CPU are the inverse of throughput.
    assert_eq!(met(&run(400.0, 100.0)), [true; 6]);
    assert_eq!(met(&run(310.0, 100.0)), [true, false, false, true, true, true]);
    assert_eq!(met(&run(190.0, 100.0)), [false, false, false, true, false, false]);
    assert_eq!(met(&run(100.0, 100.0)), [false; 6]);
}

#[test]
fn each_tikv_target_has_its_own_goal() {
    let put = |target, ops| repetition(target, vec![cell(Workload::Put, 256, ops)]);
    let run = result(vec![
        put(TargetName::TroupeGrpc, 250.0),
        put(TargetName::TroupeBatch, 400.0),
        put(TargetName::Etcd, 100.0),
    ]);
    assert_eq!(
        goal_lines(&groups(&run)),
        "troupe-grpc put, 256 clients (requests a second), 256 B: 2.50 ×; goal at least 2.50 × etcd: met\n\
         troupe-batch put, 256 clients (requests a second), 256 B: 4.00 ×; goal at least 5.00 × etcd: not met\n\
         troupe-batch put, 256 clients (requests a second), 256 B: 4.00 ×; goal at least 7.00 × etcd: not met\n\
         TiKV was not measured; that needs the target tikv and TIKV_PD=host:port\n"
    );
}

#[test]
fn puts_are_judged_against_tikv_if_it_was_measured() {
    let put = |target, ops| repetition(target, vec![cell(Put, 256, ops)]);
    let run = result(vec![put(Troupe, 300.0), put(Tikv, 100.0)]);
    assert_eq!(met(&run), [true, false]);
    assert!(!goal_lines(&groups(&run)).contains("not measured"));
}

#[test]
fn unmeasured_goals_are_not_evaluated() {
    let only_troupe =
        result(vec![repetition(TargetName::Troupe, vec![cell(Workload::Put, 256, 9.0)])]);
    assert_eq!(met(&only_troupe), [false; 0]);
    let concerned = GOALS.map(|goal| goal.concerns(&groups(&only_troupe)));
    assert_eq!(concerned[..6], [true, true, false, true, true, false]);
    assert_eq!(GOALS[0].wanted(), "at least 3.00 × etcd");
    assert_eq!(GOALS[4].wanted(), "at most 0.33 × etcd");
}
