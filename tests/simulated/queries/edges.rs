//! What random queries over small documents do not reach: large results, limits and dead writers.
use super::{UNLIMITED, execute, json, key, lines};
use crate::cluster::{Cluster, SECOND, in_cluster, millis, plan, sleep};
use crate::transactions::prewrite;
use futures::future::join_all;
use std::cell::Cell;
use troupe_coprocessor::{Plan, Value};
use troupe_tests::sim::plan::READ_BYTES;
use troupe_types::key::{txn_key, txn_range};
use troupe_types::txn::session::{OneShot, TxnOp};
use troupe_types::txn::{Prewrite, TxnCommand};
use troupe_types::{Code, Key, NodeId};

fn stored(number: usize) -> Key {
    txn_key(0, key(number).as_bytes())
}

fn select(columns: &[&str], limit: Option<u64>) -> Plan {
    Plan { select: columns.iter().map(|it| (*it).to_owned()).collect(), limit, ..Plan::default() }
}

async fn put(cluster: &Cluster, number: usize, bytes: usize, ttl_ms: Option<u64>) {
    let then = vec![TxnOp::Put { key: stored(number), value: vec![b'x'; bytes].into(), ttl_ms }];
    cluster.once(NodeId(1), OneShot { then, ..OneShot::default() }, 10 * SECOND).await.unwrap();
}

async fn run(cluster: &Cluster, plan: &Plan) -> Result<Vec<String>, Code> {
    let (service, options) = (cluster.service(NodeId(1)), cluster.options(NodeId(1), 20 * SECOND));
    let outcome = execute(&service, &(key(0)..key(99)), plan, None, &options).await;
    outcome.map(|(rows, _)| lines(&rows.unwrap(), json)).map_err(|error| error.code)
}

#[test]
fn a_large_stream_keeps_its_order_in_little_memory_while_regions_change() {
    in_cluster(plan(1), |cluster| async move {
        for number in 0..60 {
            put(&cluster, number, 20_000, None).await;
            if number % 3 == 2 {
                cluster.split(&stored(number)).await;
            }
        }
        let (service, options) =
            (cluster.service(NodeId(2)), || cluster.options(NodeId(2), 20 * SECOND));
        // Each row takes 600 KB, which is more than a task may return at first.
        let plan = select(&[&["key"][..], &["value"; 30]].concat(), None);
        let mut query = service
            .query(txn_range(0, b"q", b"r"), plan, UNLIMITED, None, &options())
            .await
            .unwrap();
        let mut keys = Vec::new();
        while !query.is_done() {
            let rows = service.query_rows(&mut query, &options()).await.unwrap();
            assert!(service.memory().bytes() < 6 << 20, "{} bytes", service.memory().bytes());
            keys.extend(rows.into_iter().map(|mut row| row.swap_remove(0)));
            let ahead = stored(keys.len() + 2);
            match keys.len() % 10 {
                1 => cluster.merge(&ahead).await,
                2 => drop(cluster.split(&ahead).await),
                _ => {}
            }
        }
        assert_eq!(keys, Vec::from_iter((0..60).map(|it| Value::Text(key(it).into()))));
    });
}

#[test]
fn trouble_beyond_the_limit_does_not_fail_a_query() {
    in_cluster(plan(2), |cluster| async move {
        for (number, bytes) in [(0, 1), (1, 1), (2, 300_000)] {
            cluster.split(&stored(number)).await;
            put(&cluster, number, bytes, None).await;
        }
        let rows = async |limit| {
            run(&cluster, &select(&["value"; 60], Some(limit))).await.map(|it| it.len())
        };
        assert_eq!(rows(2).await, Ok(2));
        assert_eq!(rows(3).await, Err(Code::PlanTooCostly));
    });
}

#[test]
fn a_query_resolves_the_locks_of_dead_transactions_and_skips_expired_rows() {
    in_cluster(plan(3), |cluster| async move {
        cluster.split(&stored(2)).await;
        put(&cluster, 4, 1, Some(1)).await;
        for (keys, commits) in [([stored(0), stored(2)], true), ([stored(1), stored(3)], false)] {
            let start_ts = cluster.timestamp().await;
            for place in 0..2 {
                cluster.prewritten(&keys[place], prewrite(&keys, place, start_ts)).await;
            }
            if commits {
                let (primary, commit_ts) = (keys[..1].to_vec(), cluster.timestamp().await);
                cluster
                    .execute(&keys[0], TxnCommand::Commit { keys: primary, start_ts, commit_ts })
                    .await
                    .unwrap();
            }
        }
        assert_eq!(run(&cluster, &select(&["key"], None)).await.unwrap(), ["\"q00\"", "\"q02\""]);
    });
}

/// The write has a commit timestamp but is not applied, so only the leader's memory has its lock.
#[test]
fn a_query_waits_for_a_commit_in_flight() {
    in_cluster(plan(4), |cluster| async move {
        for number in 0..3 {
            put(&cluster, number, 1, None).await;
        }
        let (_, leader) = cluster.locate(&stored(1)).await;
        let holds = cluster.world.with_node(leader, |node| node.holds.clone());
        holds.hold("apply");
        let query = async {
            sleep(millis(50)).await;
            run(&cluster, &select(&["size(value)"], None)).await
        };
        let release = async {
            sleep(millis(200)).await;
            holds.release("apply");
        };
        let (_, rows, ()) = futures::join!(put(&cluster, 1, 2, None), query, release);
        assert_eq!(rows.unwrap(), ["1", "2", "1"]);
    });
}

#[test]
fn concurrent_queries_share_the_memory_for_their_tasks() {
    in_cluster(plan(5), |cluster| async move {
        for number in 0..16 {
            put(&cluster, number, 1, None).await;
            cluster.split(&stored(number)).await;
        }
        let (service, plan, peak) =
            (cluster.service(NodeId(1)), select(&["key"], None), Cell::new(0));
        let watch = async {
            loop {
                peak.set(peak.get().max(service.memory().bytes()));
                sleep(millis(1)).await;
            }
        };
        tokio::select! {
            biased;
            results = join_all((0..32).map(|_| run(&cluster, &plan))) => assert!(results.iter().all(Result::is_ok)),
            () = watch => {}
        }
        assert!((1 << 20..=READ_BYTES + (1 << 20)).contains(&peak.get()), "{peak:?}");
    });
}

/// A stream gives each round a new deadline, so a round must not end while it is still blocked.
#[test]
fn a_lock_that_stays_times_out_a_round() {
    in_cluster(plan(6), |cluster| async move {
        let (keys, start_ts) = ([stored(1), stored(2)], cluster.timestamp().await);
        let async_commit = Some(keys[1..].to_vec());
        let command =
            Prewrite { lock_ttl_ms: 60_000, async_commit, ..prewrite(&keys, 0, start_ts) };
        cluster.prewritten(&keys[0], command).await;
        let (service, options) =
            (cluster.service(NodeId(1)), || cluster.options(NodeId(1), SECOND));
        let (range, plan) = (txn_range(0, b"q", b"r"), select(&["key"], None));
        let mut query = service.query(range, plan, UNLIMITED, None, &options()).await.unwrap();
        assert_eq!(service.query_rows(&mut query, &options()).await, Ok(Vec::new()));
        let error = service.query_rows(&mut query, &options()).await.unwrap_err();
        assert!(matches!(error.code, Code::LockWaitTimeout | Code::DeadlineExceeded), "{error}");
    });
}

#[test]
fn a_request_that_holds_rows_does_not_wait_for_memory() {
    in_cluster(plan(7), |cluster| async move {
        let (service, options) =
            (cluster.service(NodeId(1)), cluster.options(NodeId(1), 10 * SECOND));
        options.memory.hold(1 << 40);
        let began = service.env().now();
        let outcome =
            execute(&service, &(key(0)..key(9)), &select(&["key"], None), None, &options).await;
        assert_eq!(outcome.err().unwrap().code, Code::ServerBusy);
        assert!(service.env().now().since(began) < SECOND);
    });
}
