//! Tests the checks against a temporary directory and synthetic machine data.
use super::machine::{available_mib, judge_clock, port, wanted_mib};
use super::{Check, Verdict, checks, disk};
use std::net::TcpListener;
use std::path::Path;
use troupe_config::Config;

fn named<'a>(checks: &'a [Check], end: &str) -> &'a Check {
    checks.iter().find(|check| check.name.ends_with(end)).unwrap()
}

#[test]
fn a_writable_directory_is_measured() {
    let directory = tempfile::tempdir().unwrap();
    let checks = disk::checks(directory.path());
    let sync = named(&checks, ", sync");
    assert!(sync.found.starts_with("p50 ") && sync.found.contains("p99 "), "{sync:?}");
    assert_ne!(sync.verdict, Verdict::Fail);
    assert!(named(&checks, ", space").found.ends_with(" MiB free"));
    assert_eq!(std::fs::read_dir(directory.path()).unwrap().count(), 0, "left something behind");
}

#[test]
fn a_missing_directory_is_not_created() {
    let directory = tempfile::tempdir().unwrap();
    let inside = directory.path().join("not/yet");
    assert_ne!(disk::checks(&inside)[0].verdict, Verdict::Fail);
    assert!(!inside.exists());
}

#[test]
fn a_directory_that_cannot_be_written_fails_with_advice() {
    let checks = disk::checks(Path::new("/proc/self"));
    assert_eq!(checks[0].verdict, Verdict::Fail);
    assert!(checks[0].advice.as_ref().unwrap().contains("--data"), "{:?}", checks[0]);
}

#[test]
fn a_port_in_use_fails_and_a_free_one_does_not() {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let taken = port("HTTP port", &address, "--http");
    assert_eq!((taken.verdict, taken.found.as_str()), (Verdict::Fail, "in use"));
    assert!(taken.advice.unwrap().contains("--http"));
    drop(listener);
    assert_eq!(port("HTTP port", &address, "--http").verdict, Verdict::Ok);
    assert_eq!(port("HTTP port", "nonsense", "--http").verdict, Verdict::Fail);
}

#[test]
fn a_wrong_or_drifting_clock_fails() {
    let today = 1_795_000_000.0;
    assert_eq!(judge_clock(today, 0.3, 0.301).verdict, Verdict::Ok);
    assert_eq!(judge_clock(today, 3600.3, 0.3).verdict, Verdict::Fail);
    assert_eq!(judge_clock(today, 0.2, 0.3).verdict, Verdict::Fail);
    assert_eq!(judge_clock(12.0, 0.3, 0.3).verdict, Verdict::Fail);
}

#[test]
fn available_memory_is_parsed() {
    assert_eq!(available_mib("MemTotal: 1 kB\nMemAvailable:    2048 kB\n"), Some(2));
}

/// Regression: the estimate was only half of the memory that the limits allow.
#[test]
fn the_memory_estimate_covers_all_configured_limits() {
    let mut config = Config::default();
    config.node.data = vec!["one".into(), "two".into()];
    let before = wanted_mib(&config);
    let more = troupe_config::ByteSize::mib(1024);
    config.raft.log_memory = more;
    config.limits.txn_open_bytes = more;
    config.limits.in_flight_bytes = more;
    assert_eq!(wanted_mib(&config) - before, 4 * 1024 - 4 * 256);
}

#[test]
fn a_wrong_configuration_is_part_of_the_diagnosis() {
    let mut config = Config::default();
    config.node.data = vec![tempfile::tempdir().unwrap().path().to_owned()];
    config.raft.tick = std::time::Duration::ZERO;
    let found = checks(&config);
    assert_eq!(found[0].verdict, Verdict::Fail);
    assert!(found[0].found.contains("raft.tick"), "{:?}", found[0]);
}

/// Regression: after `troupe init`, the loopback address was checked, on which the node does not listen.
#[test]
fn the_addresses_are_those_that_the_certificate_implies() {
    let data = tempfile::tempdir().unwrap();
    let authority = crate::certs::create(&data.path().join("admin")).unwrap();
    crate::certs::issue_node(&authority, &["192.0.2.7".into()], &data.path().join("certs"))
        .unwrap();
    let config =
        super::config_of(&crate::cli::DoctorArgs { config: None, data: vec![data.path().into()] });
    assert_eq!(config.unwrap().node.http_address, "192.0.2.7:20180");
}
