//! Tests for how a run describes its command line and measurements.
use super::{anonymous, ceiling_cells, describe};
use crate::options::{CellPlan, Workload};

#[test]
fn the_recorded_command_hides_the_home_directory() {
    let command = "troupe-bench run --dir /users/me/data --out /users/me/b.json";
    assert_eq!(anonymous(command, "/users/me"), "troupe-bench run --dir ~/data --out ~/b.json");
    assert_eq!(anonymous(command, "/"), command);
    assert_eq!(anonymous(command, ""), command);
}

#[test]
fn measurements_are_described_by_their_load() {
    assert_eq!(describe(ceiling_cells()[0]), "put with 256 client(s)");
    let open = CellPlan { workload: Workload::Get, clients: 8, rate: Some(50) };
    assert_eq!(describe(open), "get at 50/s");
}
