//! Tests for reading, writing and validating results.
use super::*;
use crate::groups::tests::{repetition, result};

fn cell(operations: u64, errors: u64) -> Cell {
    Cell {
        workload: Workload::Put,
        clients: 2,
        rate: None,
        seconds: 1.0,
        operations,
        errors,
        first_error: (errors > 0).then(|| "refused".to_owned()),
        unanswered: 0,
        ops_per_second: 1.0,
        latency_us: Latency::default(),
        servers: Some(PerOperation::default()),
        client_cpu_us: 1.0,
        steal_percent: 0.0,
        leading_nodes: None,
    }
}

#[test]
fn few_errors_are_tolerated_many_make_a_repetition_void() {
    let mut few = repetition(TargetName::Troupe, vec![cell(10_000, 1), cell(10_000, 2)]);
    few.judge();
    assert_eq!(few.void, None);
    let mut many = repetition(TargetName::Troupe, vec![cell(100_000, 0), cell(1_000, 12)]);
    many.judge();
    assert_eq!(many.void.as_deref(), Some("12 of 1000 requests failed: refused"));
}

#[test]
fn a_stalled_measurement_makes_a_repetition_void() {
    let mut stalled = repetition(TargetName::Troupe, vec![cell(10_000, 0), cell(0, 0)]);
    stalled.judge();
    assert_eq!(stalled.void.as_deref(), Some("a measurement completed no requests"));
}

#[test]
fn a_lost_write_makes_a_repetition_void() {
    let mut lost = repetition(TargetName::Troupe, vec![cell(10_000, 0)]);
    lost.wrong = 1;
    lost.judge();
    assert_eq!(lost.void.as_deref(), Some("1 of 10 keys read back wrong"));
}

#[test]
fn a_result_round_trips_and_other_schemas_are_rejected() {
    let folder = tempfile::tempdir().expect("a temporary directory");
    let path = folder.path().join("r.json");
    let mut result = result(vec![repetition(TargetName::Troupe, vec![cell(10, 0)])]);
    result.versions.insert("troupe".to_owned(), "1".to_owned());
    result.write(&path).expect("the file is writable");
    assert_eq!(RunResult::read(&path).expect("a valid result file"), result);
    result.schema = "something-else/9".to_owned();
    result.write(&path).expect("the file is writable");
    let refused = RunResult::read(&path).map_err(|error| error.to_string());
    assert!(refused.is_err_and(|error| error.contains("something-else/9")));
}
