//! Tests that the worker widens only for jobs that sleep.
use super::*;
use std::sync::Barrier;
use std::sync::mpsc::channel;

#[test]
fn the_width_follows_the_share_of_sleep() {
    let width = |cores, working, sleeping| {
        let (working, sleeping) = (Duration::from_micros(working), Duration::from_micros(sleeping));
        Times { working, sleeping }.width(cores)
    };
    assert_eq!([width(2, 0, 0), width(2, 30, 5), width(2, 30, 90)], [2, 2, 8]);
    assert_eq!([2, 16, 32].map(|cores| width(cores, 30, 1000)), [16, 64, 128]);
}

#[test]
fn it_narrows_again_when_jobs_stop_sleeping() {
    let job = |sleeping| Times { working: Duration::from_micros(30), sleeping };
    let mut times = Times::default();
    times.add(job(Duration::from_secs(1)));
    assert_eq!(times.width(2), 16);
    (0..400).for_each(|_| times.add(job(Duration::ZERO)));
    assert_eq!(times.width(2), 2);
}

#[test]
fn sixteen_sleeping_jobs_run_at_once_on_two_cores() {
    let worker = Elastic::start("test", 2, Priority::Normal);
    let ((done, results), all) = (channel(), Arc::new(Barrier::new(16)));
    for _ in 0..2 {
        worker.run(Box::new(|| std::thread::sleep(Duration::from_millis(200))));
    }
    for _ in 0..16 {
        let (done, all) = (done.clone(), all.clone());
        worker.run(Box::new(move || done.send(all.wait()).unwrap()));
    }
    assert!((0..16).all(|_| results.recv_timeout(Duration::from_secs(30)).is_ok()));
}

#[test]
fn every_job_runs_even_after_a_panic() {
    let (worker, (done, results)) = (Elastic::start("test", 2, Priority::Normal), channel());
    for number in 0..2000_u64 {
        let done = done.clone();
        worker.run(Box::new(move || {
            assert!(number % 500 != 0, "a planted panic");
            std::thread::sleep(Duration::from_micros(number / 250 % 2 * 100));
            done.send(()).unwrap();
        }));
    }
    drop(done);
    assert_eq!(results.iter().count(), 1996);
}

/// Regression: threads that a low-priority thread had started were ten steps lower again.
#[test]
fn extra_threads_have_the_priority_of_the_usual_ones() {
    let priority = || rustix::process::getpriority_process(None).unwrap();
    let (done, results) = channel();
    Threads::start("test", 1, Priority::Low).run(Box::new(move || {
        done.send(priority()).unwrap();
        let extra = Threads::start("test+", 1, Priority::Low);
        extra.run(Box::new(move || done.send(priority()).unwrap()));
    }));
    assert_eq!(results.recv(), results.recv());
}
