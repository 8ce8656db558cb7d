//! Tests that the shares fit any limit, and that a high limit changes no setting.
use super::*;

#[test]
fn clients_and_tables_leave_room_under_any_limit() {
    for (cores, workers, stores) in [(2, 2, 1), (2, 1, 3), (16, 8, 1), (64, 32, 8)] {
        let mut config = Config::default();
        (config.http.workers, config.node.data) = (workers, vec!["data".into(); stores]);
        for limit in (config.min_open_files(cores)..70_000).step_by(61) {
            let Sockets { http, extra, watches, tikv, unverified } = config.http.sockets(limit);
            let parts = [http, extra, watches, tikv, unverified];
            assert!(parts.iter().all(|it| *it > 0) && extra >= 4 * workers.min(2), "{parts:?}");
            let tables = config.open_tables(cores, limit) * stores;
            let taken = 2 * parts.iter().sum::<usize>() + tables + limit / 32;
            assert!(taken + 4 * workers + 64 <= limit, "{taken} of {limit} for {cores} cores");
        }
    }
}

#[test]
fn a_high_limit_grants_what_is_configured() {
    let config = Config::default();
    for limit in [65_536, usize::MAX] {
        let Sockets { http, watches, tikv, .. } = config.http.sockets(limit);
        assert_eq!((http, watches, tikv), (2048, 16_384, 1024));
    }
    assert_eq!(config.open_tables(2, 1 << 20), 1 << 18);
    assert_eq!(config.min_open_files(2), 256);
}

/// Regression test: with 32 cores and 4,096 files, TiKV's clients got 54 connections.
#[test]
fn more_workers_leave_the_clients_of_tikv_their_share() {
    let mut config = Config::default();
    config.http.workers = 16;
    assert_eq!([4096, 1 << 20].map(|limit| config.http.sockets(limit).tikv), [281, 1024]);
}

/// Regression test: a node with 32 cores did not start under the common limit of 1,024.
#[test]
fn clients_give_way_before_a_large_node_is_refused() {
    let mut config = Config::default();
    config.http.workers = 16;
    assert!(config.min_open_files(32) <= 1024, "{}", config.min_open_files(32));
}
