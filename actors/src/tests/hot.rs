//! Tests of many clients updating one key concurrently.
use super::clients::{options, service};
use super::*;
use std::collections::BTreeMap;
use troupe_runtime::env::Env;
use troupe_types::txn::session::{OneShot, TxnMode, TxnOp, TxnSettings};

/// The outcomes of the clients' requests.
#[derive(Debug, Default)]
struct Outcomes {
    committed: usize,
    refused: BTreeMap<String, usize>,
    /// Time until the last response.
    last: Duration,
}

/// Runs `count` clients that each update the same key once.
async fn rush(env: Env, count: usize, (op, settings): (TxnOp, TxnSettings)) -> Outcomes {
    let world = World::start(env).await;
    let service = service(&world, Duration::from_micros(200));
    let began = service.env().now();
    let all: Vec<_> = (0..count)
        .map(|_| {
            let (service, then) = (service.clone(), vec![op.clone()]);
            actix_rt::spawn(async move {
                let o = options(&service);
                service.txn_once(OneShot { then, settings, ..OneShot::default() }, &o).await
            })
        })
        .collect();
    let mut ends = Outcomes::default();
    for one in all {
        match one.await.unwrap() {
            Ok(_) => ends.committed += 1,
            Err(error) => *ends.refused.entry(format!("{:?}", error.code)).or_default() += 1,
        }
    }
    ends.last = service.env().now().since(began);
    ends
}

async fn assert_scales_linearly(env: Env, count: usize, work: (TxnOp, TxnSettings)) {
    let ends = rush(env, count, work).await;
    assert_eq!(ends.committed, count, "{ends:?}");
    assert!(ends.last < Duration::from_millis(10) * u32::try_from(count).unwrap(), "{ends:?}");
}

#[test]
fn many_clients_lock_a_key_as_fast_as_a_few() {
    let (mode, lock_wait_ms) = (TxnMode::Pessimistic, Some(60_000));
    let settings = TxnSettings { mode, lock_wait_ms, ..TxnSettings::default() };
    let put = TxnOp::Put { key: key("hot"), value: "1".into(), ttl_ms: None };
    for count in [50, 500] {
        run(|env| assert_scales_linearly(env, count, (put.clone(), settings)));
    }
}

/// Regression test: only one attempt in hundreds committed.
#[test]
fn many_clients_add_to_a_key_as_fast_as_a_few() {
    let add = TxnOp::Add { key: key("hot"), by: 1 };
    for count in [50, 500] {
        run(|env| assert_scales_linearly(env, count, (add.clone(), TxnSettings::default())));
    }
}
