//! Tests of the demo's node configuration.
use super::*;

/// Regression: two nodes were given two replicas, which a node rejects.
#[test]
fn the_configuration_is_valid_for_any_number_of_nodes() {
    let directory = tempfile::tempdir().unwrap();
    for nodes in 1..=4 {
        let options = DemoOptions {
            nodes,
            regions: 1,
            keep: None,
            processes: true,
            http_port: 0,
            grpc_port: 0,
            control_file: None,
            log_level: "info".to_owned(),
        };
        for plan in make(&options, directory.path()).unwrap() {
            plan.config.validate().unwrap();
        }
    }
}
