//! How users share the threads for pushed-down requests.
use super::*;
use crate::offload::FairOffload;
use std::pin::Pin;
use troupe_runtime::env::{Priority, Spawner, Worker};
use troupe_runtime::real_env::ThreadSpawner;

#[actix::test]
async fn a_job_that_has_not_had_its_turn_is_dropped_with_its_caller() {
    let (service, threads) =
        (Fake::one_region().service(), FairOffload::new(Priority::Normal, "test", 1));
    let ((release, released), data) = (std::sync::mpsc::channel::<()>(), Arc::new(()));
    let (long, short, held) = (options(&service, 10_000), options(&service, 20), data.clone());
    let first = threads.run(service.env(), &long, move || released.recv());
    let second = async {
        let error = threads.run(service.env(), &short, move || drop(held)).await.unwrap_err();
        assert_eq!((error.code, Arc::strong_count(&data)), (Code::DeadlineExceeded, 1));
        release.send(()).unwrap();
    };
    futures::join!(first, second).0.unwrap().unwrap();
}

/// Real threads on a machine with this number of cores.
struct Machine(usize, ThreadSpawner);

impl Spawner for Machine {
    fn cores(&self) -> usize {
        self.0
    }

    fn worker(&self, name: &str, threads: usize) -> Arc<dyn Worker> {
        self.1.worker(name, threads)
    }

    fn spawn_local(&self, future: Pin<Box<dyn Future<Output = ()>>>) {
        self.1.spawn_local(future);
    }

    fn sleep(&self, duration: Duration) -> Pin<Box<dyn Future<Output = ()> + Send>> {
        self.1.sleep(duration)
    }
}

#[actix::test]
async fn pushed_down_steps_run_on_every_core_and_on_at_least_four_threads() {
    for (cores, threads) in [(1, 4), (9, 9)] {
        let mut parts = Fake::one_region().parts();
        let machine = Arc::new(Machine(cores, ThreadSpawner::default()));
        parts.env = parts.env.with(|it| it.spawner = machine);
        let service = KvService::new(parts);
        assert_eq!(service.push_down_threads(), threads);
        let (all, options) =
            (Arc::new(std::sync::Barrier::new(threads)), options(&service, 30_000));
        let steps = std::iter::repeat_n(all, threads)
            .map(|all| service.run_pushed_down(0, &options, move || all.wait().is_leader()));
        futures::future::try_join_all(steps).await.expect("all run at once");
    }
}
