//! Tests of reading the cores' counters from files like the kernel's.
use super::*;

fn write(root: &Path, path: &str, text: &str) {
    let path = root.join(path);
    std::fs::create_dir_all(path.parent().unwrap()).unwrap();
    std::fs::write(path, text).unwrap();
}

fn on_cores(root: &Path, list: &str) -> Cores {
    write(root, "proc/sys/kernel/random/boot_id", "one\n");
    write(root, "proc/self/status", &format!("Name:\ttroupe\nCpus_allowed_list:\t{list}\n"));
    Cores::read(root).unwrap()
}

#[test]
fn only_the_allowed_cores_count_and_waiting_for_a_disk_is_idle() {
    let root = tempfile::tempdir().unwrap();
    let root = root.path();
    assert_eq!(Cores::read(root), None);
    let (some, other) = (on_cores(root, "0,2-3"), on_cores(root, "1"));
    assert_ne!(some.name, other.name);
    let stat = "cpu  200 0 40 130 20 0 0 10 0 0\ncpu0 80 0 10 0 0 0 0 10 50 0\n\
                cpu1 0 0 0 100 0 0 0 0 0 0\ncpu2 70 0 30 0 0 0 0 0 0 0\n\
                cpu3 50 0 0 30 20 0 0 0 0 0\nintr 5 5 5 5 5\n";
    write(root, "proc/stat", stat);
    let percent = |it: &Cores| it.percent(CoreTimes::default(), it.times(), Duration::from_secs(1));
    assert_eq!((percent(&some), percent(&other)), (83, 0));
}

#[test]
fn a_quota_can_be_used_up_on_an_idle_machine() {
    let root = tempfile::tempdir().unwrap();
    let root = root.path();
    let unlimited = on_cores(root, "0-63");
    write(root, "proc/self/cgroup", "0::/demo\n");
    write(root, "proc/self/mountinfo", "1 1 0:1 / /sys/fs/cgroup rw - cgroup2 cgroup2 rw\n");
    write(root, "sys/fs/cgroup/demo/cpu.max", "200000 100000\n");
    write(root, "sys/fs/cgroup/demo/cpu.stat", "usage_usec 3800000\n");
    let cores = on_cores(root, "0-63");
    assert_eq!(cores.percent(CoreTimes::default(), cores.times(), Duration::from_secs(2)), 95);
    assert_ne!(cores.name, unlimited.name);
}
