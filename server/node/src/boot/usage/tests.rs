//! Tests of reading the threads' CPU time.
use super::*;

/// Takes the id, name, nice value, policy, and ticks in user and in system mode of each thread.
fn threads(all: &[(u64, &str, i64, i64, u64)]) -> Threads {
    let line = |&(id, name, nice, policy, ticks): &(u64, &str, i64, i64, u64)| {
        let (before, between) = ("0 ".repeat(10), "0 ".repeat(21));
        let stat =
            format!("{id} ({name}) S {before}{ticks} {ticks} 0 0 20 {nice} {between}{policy} 0\n");
        parse(&stat).unwrap()
    };
    all.iter().map(line).collect()
}

#[test]
fn background_work_counts_for_the_node_but_not_as_its_busiest_thread() {
    let before = threads(&[(1, "troupe", -20, 0, 500), (2, "ended", -20, 0, 900)]);
    let after = threads(&[
        (1, "troupe", -20, 0, 540),
        (3, "a (new) one", -20, 0, 10),
        (4, "rocksdb:high", -20, 0, 100),
        (5, "s1-query-0", 20, 0, 100),
        (6, "s1-penalty-0", -20, IDLE_POLICY, 100),
    ]);
    assert_eq!(percents(&before, &after, Duration::from_secs(2)), (40, 350));
}

#[test]
fn the_main_thread_of_this_process_is_found() {
    let threads = read(Path::new("/proc/self/task"));
    assert!(threads.contains_key(&std::process::id().into()), "{threads:?}");
}

#[test]
fn this_process_has_used_cpu_time_and_memory() {
    let (cpu, memory_bytes) = cpu_and_memory();
    assert!(!cpu.is_zero() && memory_bytes > 1 << 20, "{cpu:?}, {memory_bytes}");
}
