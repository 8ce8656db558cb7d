//! Tests the checks against a temporary directory and synthetic machine data.
use super::machine::{cores, judge_clock, memory, port, wanted_mib};
use super::{Check, Resources, Verdict, checks, disk};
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

/// Checks the cores and memory of a machine with 8 cores, 16 GiB and these further files.
fn on_machine(files: &[(&str, &str)]) -> [Check; 2] {
    let resources = resources(files);
    [cores(resources.cores), memory(&Config::default(), resources.memory)]
}

fn resources(files: &[(&str, &str)]) -> Resources {
    let root = tempfile::tempdir().unwrap();
    let info = [("proc/meminfo", "MemTotal: 16777216 kB\nMemAvailable:    8388608 kB\n")];
    for (name, text) in files.iter().chain(&info) {
        let path = root.path().join(name);
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        std::fs::write(path, text).unwrap();
    }
    Resources::read(root.path(), 8.0)
}

const V1_MOUNTS: &str = "1 0 0:1 /docker/a /cg/cpu ro - cgroup cgroup rw,cpu,cpuacct\n\
                         2 0 0:2 /docker/a /cg/memory ro master:7 - cgroup cgroup rw,memory\n";
const V1_GROUPS: &str = "3:cpuset:/\n2:memory:/docker/a\n1:cpu,cpuacct:/docker/a\n0::/\n";

#[test]
fn without_limits_the_whole_machine_counts() {
    let unlimited = [
        ("proc/self/mountinfo", V1_MOUNTS),
        ("proc/self/cgroup", V1_GROUPS),
        ("cg/cpu/cpu.cfs_quota_us", "-1\n"),
        ("cg/cpu/cpu.cfs_period_us", "100000\n"),
        ("cg/memory/memory.limit_in_bytes", "9223372036854771712\n"),
    ];
    for [cores, memory] in [on_machine(&[]), on_machine(&unlimited)] {
        assert_eq!((cores.verdict, memory.verdict), (Verdict::Ok, Verdict::Ok));
        assert_eq!(cores.found, "8 available");
        assert!(memory.found.starts_with("8192 MiB available, "), "{memory:?}");
    }
}

#[test]
fn the_limits_of_a_container_or_its_parent_count() {
    let v1 = [
        ("proc/self/mountinfo", V1_MOUNTS),
        ("proc/self/cgroup", V1_GROUPS),
        ("cg/cpu/cpu.cfs_quota_us", "50000\n"),
        ("cg/cpu/cpu.cfs_period_us", "100000\n"),
        ("cg/memory/memory.limit_in_bytes", "536870912\n"),
        ("cg/memory/memory.usage_in_bytes", "3145728\n"),
        ("cg/memory/memory.stat", "inactive_file 0\ntotal_inactive_file 1048576\n"),
    ];
    let v2 = [
        ("proc/self/mountinfo", "1 0 0:1 / /cg rw - cgroup2 cgroup2 rw\n"),
        ("proc/self/cgroup", "0::/pod/node\n"),
        ("cg/pod/node/cpu.max", "max 100000\n"),
        ("cg/pod/node/memory.max", "max\n"),
        ("cg/pod/cpu.max", "50000 100000\n"),
        ("cg/pod/memory.max", "536870912\n"),
        ("cg/pod/memory.current", "3145728\n"),
        ("cg/pod/memory.stat", "inactive_file 1048576\n"),
    ];
    for [cores, memory] in [on_machine(&v1), on_machine(&v2)] {
        assert_eq!((cores.verdict, memory.verdict), (Verdict::Warn, Verdict::Warn));
        assert_eq!(cores.found, "0.5 available");
        assert!(
            memory.found.starts_with("510 MiB available within a limit of 512 MiB"),
            "{memory:?}"
        );
    }
    for resources in [resources(&v1), resources(&v2)] {
        let mut layers = troupe_config::Layers::new();
        layers.size_for(resources.machine());
        let config = layers.load().unwrap().config;
        assert_eq!(memory(&config, resources.memory).verdict, Verdict::Ok, "a sized node fits");
        assert!(crate::boot::describe_threads(&config).starts_with("for 1 core(s): 1 for actors"));
        assert!(crate::boot::describe_budgets(&config).starts_with("for 512MiB: 64MiB for req"));
    }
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
