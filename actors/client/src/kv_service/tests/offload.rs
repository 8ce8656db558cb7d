//! How users share the threads for pushed-down requests.
use super::*;
use crate::offload::FairOffload;
use troupe_runtime::env::Priority;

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
