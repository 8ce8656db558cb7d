//! Tests of the system clock and the actor threads.
use super::*;
use std::sync::mpsc::channel;

/// Regression test: `std::time::Instant` stops during suspend, so a resumed leader used its old lease
/// and issued stale timestamps. Run under `unshare --time --boottime 1000000` to see the difference.
#[test]
fn the_clock_includes_time_spent_suspended() {
    let since_boot = || Duration::try_from(clock_gettime(ClockId::Boottime)).unwrap();
    let before = since_boot();
    let now = SystemClock.now().since(Moment(0).after(OFFSET));
    assert!((before..=since_boot()).contains(&now), "{now:?} since boot");
}

#[test]
fn a_ping_waits_for_a_blocked_actor_thread() {
    actix_rt::System::new().block_on(async {
        let spawner = ThreadSpawner::new(3);
        let (release, released) = channel::<()>();
        spawner.others[1].spawn_fn(move || released.recv().unwrap());
        let mut ping = spawner.ping_threads();
        assert!(tokio::time::timeout(Duration::from_millis(50), &mut ping).await.is_err());
        release.send(()).unwrap();
        ping.await;
    });
}

/// Returns the scheduling policy of each thread whose name starts with `prefix`.
fn policies(prefix: &str) -> Vec<i32> {
    let policy = |task: std::fs::DirEntry| {
        let stat = std::fs::read_to_string(task.path().join("stat")).ok()?;
        let (_, fields) = stat.split_once(&format!("({prefix}"))?;
        fields.split(' ').nth(39)?.parse().ok()
    };
    std::fs::read_dir("/proc/self/task").unwrap().flatten().filter_map(policy).collect()
}

/// A killed process keeps its ports and file locks until each of its threads has had a core.
#[test]
fn no_thread_waits_for_jobs_at_idle_priority() {
    let (worker, (sender, seen)) = (Threads::start("naughty", 2, Priority::Idle), channel());
    worker.run(Box::new(move || sender.send(policies("naughty")).unwrap()));
    assert!(seen.recv().unwrap().contains(&libc::SCHED_IDLE));
    let has_ended = |_| {
        std::thread::sleep(Duration::from_millis(10));
        policies("naughty") == [libc::SCHED_OTHER; 2]
    };
    assert!((0..6000).any(has_ended), "{:?}", policies("naughty"));
}
