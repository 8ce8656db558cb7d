//! Tests of the service layer against scripted Regions and a scripted PD (`fake.rs`). Its pure
//! parts have table-driven tests (`tables.rs`).
mod ailing;
mod fake;
mod layout;
mod offload;
mod range_changes;
mod raw_cas;
mod stale;
mod tables;
mod txn;

use crate::access::Caller;
use crate::kv_service::{CallOptions, KvService, ScanOptions, ServiceParts, StoppedBy};
use crate::routing::core::cache::RegionCache;
use crate::routing::core::causes::Causes;
use crate::routing::core::retry::{RetryAction, RetryBackoff, on_region_error, on_transport_error};
use bytes::Bytes;
use fake::{Fake, Scripted};
use futures::FutureExt;
use futures::future::BoxFuture;
use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use troupe_runtime::env::CellOptions;
use troupe_runtime::real_env::real_env;
use troupe_transport::TransportError;
use troupe_transport::node::{PdCaller, RegionService, SharedDirectory};
use troupe_transport::testing::FakeTransport;
use troupe_types::command::{RawChange, RawExpectation};
use troupe_types::error::{BusyReason, NotReadyReason, UnknownReason};
use troupe_types::key::raw_key;
use troupe_types::pd::{NodeInfo, PdError, PdReply, PdRequest, PdResult};
use troupe_types::request::{Consistency, RegionBody, RegionReply, RegionRequest, RegionResult};
use troupe_types::{
    Class, Code, Key, KeyRange, LogIndex, Merge, Moment, NodeId, Peer, PeerId, ReadCommand,
    ReadReply, Region, RegionEpoch, RegionError, RegionId, StoreId, TraceTags,
};

fn peer(store: u64) -> Peer {
    Peer::voter(PeerId(store + 100), StoreId(store))
}

fn key(text: &str) -> Key {
    raw_key(0, text.as_bytes())
}

fn range(start: &str, end: &str) -> KeyRange {
    let end = if end.is_empty() { KeyRange::raw_space().end } else { key(end) };
    KeyRange::new(key(start), end)
}

fn region(id: u64, start: &str, end: &str, version: u64) -> Region {
    Region {
        id: RegionId(id),
        range: range(start, end),
        epoch: RegionEpoch { conf_ver: 1, version },
        peers: vec![peer(1), peer(2), peer(3)],
        merge: Merge::None,
    }
}

fn busy(backoff_ms: u64) -> RegionError {
    RegionError::ServerIsBusy { what: BusyReason::Mailbox, backoff_ms }
}

fn unknown() -> RegionError {
    RegionError::OutcomeUnknown { why: UnknownReason::ConnectionLost }
}

fn options(service: &KvService, ms: u64) -> CallOptions {
    CallOptions {
        deadline: service.env().now().after(Duration::from_millis(ms)),
        consistency: Consistency::Leader,
        tags: TraceTags::NONE,
        memory: service.memory().request(),
        caller: Caller::Trusted,
    }
}

fn put(text: &str) -> (Key, RawChange) {
    (key(text), RawChange::Put { value: Bytes::from(text.to_owned()), expires_at: None })
}

fn region_error(error: RegionError) -> Result<(), Scripted> {
    Err(Scripted::Region(error))
}

/// Creates a hundred keys in four Regions, with leaders on different Stores.
fn four_regions() -> Fake {
    let regions = [("", "25"), ("25", "50"), ("50", "75"), ("75", "")];
    let regions = regions
        .iter()
        .zip(2_u64..)
        .map(|((start, end), id)| (region(id, start, end, 1), Some(peer(id % 3 + 1))));
    let fake = Fake::new(regions.collect());
    let world = fake.0.lock().unwrap();
    for i in 0..100 {
        let text = format!("{i:02}");
        world.store.put_raw(key(&text), text);
    }
    drop(world);
    fake
}

#[actix::test]
async fn follows_hints_and_remembers_the_leader() {
    let mut world = Fake::one_region();
    world = world.script([region_error(RegionError::NotLeader {
        region: RegionId(2),
        leader: Some(peer(3)),
    })]);
    world.0.lock().unwrap().regions[0].1 = Some(peer(3));
    let service = world.service();
    // The cached route still points to Store 2.
    let stale = region(2, "", "", 1);
    service.client.cache.write().insert(stale, Some(peer(2)));
    let o = options(&service, 2000);
    assert!(service.raw_get(key("a"), &o).await.unwrap().0.is_none());
    assert!(service.raw_get(key("a"), &o).await.is_ok());
    assert_eq!(world.log(), [(2, "read"), (3, "read"), (3, "read")]);
}

#[actix::test]
async fn a_write_with_an_unknown_outcome_is_never_sent_again() {
    for lost in [region_error(unknown()), Err(Scripted::DoneButLost)] {
        let world = Fake::one_region().script([lost]);
        let service = world.service();
        let o = options(&service, 2000);
        let outcome = service.raw_write(vec![put("a")], &o).await;
        assert_eq!(outcome.failed[0].1.code, Code::OutcomeUnknown);
        assert_eq!(outcome.written, 0);
        assert_eq!(world.log(), [(2, "write")], "exactly once");
    }
}

#[actix::test]
async fn a_swap_with_an_unknown_outcome_is_never_sent_again() {
    let world = Fake::one_region().script([Err(Scripted::DoneButLost)]);
    let service = world.service();
    let o = options(&service, 2000);
    let (k, change) = put("a");
    let error = service.raw_cas(k, RawExpectation::Absent, change, 0, &o).await.unwrap_err();
    assert_eq!(error.code, Code::OutcomeUnknown);
    assert_eq!(world.log().len(), 1);
}

#[actix::test]
async fn a_write_is_resent_after_errors_that_guarantee_no_effect() {
    let unreachable = TransportError::Unreachable { why: "down".to_owned() };
    let world = Fake::one_region().script([
        region_error(RegionError::StaleCommand),
        region_error(busy(1)),
        Err(Scripted::Transport(unreachable)),
    ]);
    let service = world.service();
    let outcome = service.raw_write(vec![put("a")], &options(&service, 5000)).await;
    assert_eq!((outcome.written, outcome.failed.len()), (1, 0));
    assert_eq!(outcome.served_by.unwrap().store, StoreId(2));
    assert!(world.log().len() >= 4);
}

#[actix::test]
async fn reads_are_repeated_after_a_broken_connection() {
    let world = Fake::one_region().script([Err(Scripted::DoneButLost)]);
    let service = world.service();
    assert!(service.raw_get(key("a"), &options(&service, 5000)).await.is_ok());
}

/// Regression: a request whose time ran out in its own node's queue reported a lost majority.
#[actix::test]
async fn a_request_that_is_not_sent_in_time_does_not_report_no_quorum() {
    let mut parts = Fake::one_region().parts();
    let env = parts.env.clone();
    parts.transport = Arc::new(FakeTransport::to_regions(move |_, deadline: Moment| {
        let late = env.spawner.sleep(deadline.since(env.now()));
        late.map(|()| Err(TransportError::Unreachable { why: String::new() })).boxed()
    }));
    let service = KvService::new(parts);
    let outcome = service.raw_write(vec![put("a")], &options(&service, 150)).await;
    assert_eq!(outcome.failed[0].1.code, Code::DeadlineExceeded);
}

#[actix::test]
async fn a_leaderless_region_is_retried_until_the_deadline_then_reports_no_quorum() {
    let world = Fake::new(vec![(region(2, "", "", 1), None)]);
    let service = world.service();
    let o = options(&service, 150);
    let outcome = service.raw_write(vec![put("a")], &o).await;
    let error = &outcome.failed[0].1;
    assert_eq!(error.code, Code::NoQuorum);
    assert_eq!(error.region, Some(RegionId(2)));
    assert!(!error.causes.is_empty());
    assert!(service.env().now() >= o.deadline, "gave up early");
    let asked: std::collections::BTreeSet<u64> = world.log().iter().map(|(s, _)| *s).collect();
    assert_eq!(asked.len(), 3, "every replica was tried");
}

#[actix::test]
async fn nothing_is_sent_after_the_deadline() {
    let world = Fake::one_region();
    let service = world.service();
    let error = service.raw_get(key("a"), &options(&service, 0)).await.unwrap_err();
    assert_eq!(error.code, Code::DeadlineExceeded);
    assert_eq!(world.log(), []);
}

#[actix::test]
async fn a_batch_is_split_by_region_and_returned_in_order() {
    let world = four_regions();
    let service = world.service();
    let o = options(&service, 5000);
    let asked = ["00", "99", "none", "60", "30", "00"];
    let rows = service.raw_batch_get(asked.map(key).to_vec(), &o).await.unwrap();
    let values: Vec<Option<Bytes>> = rows.into_iter().map(|row| row.map(|r| r.value)).collect();
    let expected =
        ["00", "99", "none", "60", "30", "00"].map(|t| (t != "none").then(|| Bytes::from(t)));
    assert_eq!(values, expected);
    assert_eq!(world.log().len(), 4, "one command per Region");
    assert_eq!(world.0.lock().unwrap().pd_calls, 1, "neighbouring routes are prefetched");
}

/// Regression: all values were requested from all Regions at the same time.
#[actix::test]
async fn a_batch_never_holds_more_than_it_may_read() {
    let world = four_regions();
    let service = world.service();
    let o = options(&service, 5000);
    let keys = ["00", "30", "60", "99"].map(key);
    // The limit is 16 MiB.
    for (mib, code) in [([13, 1, 1, 1], None), ([5, 5, 5, 5], Some(Code::TooLarge))] {
        let values = mib.map(|mib| Bytes::from(vec![b'x'; mib << 20]));
        {
            let mut inner = world.0.lock().unwrap();
            inner.bytes_read = 0;
            for (key, value) in keys.iter().zip(&values) {
                inner.store.put_raw(key.clone(), value.clone());
            }
        }
        match service.raw_batch_get(keys.to_vec(), &o).await {
            Ok(rows) => {
                assert!(code.is_none() && rows.into_iter().flatten().map(|r| r.value).eq(values))
            }
            Err(error) => assert_eq!(Some(error.code), code),
        }
        assert!(world.0.lock().unwrap().bytes_read <= 16 << 20);
    }
}

/// Regression: pages waiting for an unavailable Region blocked all large reads.
#[actix::test]
async fn a_large_page_ends_where_the_next_region_begins() {
    let world = four_regions();
    world.0.lock().unwrap().store.put_raw(key("00"), vec![b'x'; 200 << 10]);
    let service = world.service();
    let scan = ScanOptions { limit: 1000, max_bytes: 8 << 20, reverse: false, keys_only: false };
    let page = service.raw_scan(range("", ""), scan, &options(&service, 5000)).await.unwrap();
    assert_eq!((page.rows.len(), page.stopped_by), (25, StoppedBy::Bytes));
    assert_eq!(page.rest.unwrap().start, key("25"));
    assert_eq!(world.log().len(), 1);
}

#[actix::test]
async fn a_batch_reserves_memory_once_all_regions_have_replied() {
    let names: Vec<String> = (10..50).map(|i| i.to_string()).collect();
    let ends = names.iter().skip(1).map(String::as_str).chain([""]);
    let regions = names.iter().zip(ends).zip(2..);
    let regions = regions.map(|((start, end), id)| (region(id, start, end, 1), Some(peer(2))));
    let world = Fake::new(regions.collect());
    let put = |name: &str, bytes: usize| {
        world.0.lock().unwrap().store.put_raw(key(name), vec![b'x'; bytes])
    };
    names.iter().for_each(|name| put(name, 20 << 10));
    let service = world.service();
    let others = service.memory().share();
    others.hold(256 << 20);
    let keys: Vec<Key> = names.iter().map(|name| key(name)).collect();
    let read = async |ms| service.raw_batch_get(keys.clone(), &options(&service, ms)).await;
    assert_eq!(read(5000).await.unwrap().len(), 40, "20 KiB values need no reservation");
    put("10", 1 << 20);
    let asked = world.log().len();
    assert_eq!(read(100).await.unwrap_err().code, Code::ServerBusy);
    assert_eq!(world.log().len() - asked, 40);
    drop(others);
    assert_eq!(read(5000).await.unwrap().len(), 40);
}

#[actix::test]
async fn a_batch_write_reports_exactly_the_keys_that_failed() {
    let world = four_regions();
    let service = world.service();
    let o = options(&service, 5000);
    world
        .0
        .lock()
        .unwrap()
        .script
        .extend([region_error(RegionError::DiskFull { store: StoreId(3) })]);
    let changes = vec![put("01"), put("02"), put("80"), put("01")];
    let outcome = service.raw_write(changes, &o).await;
    let failed: Vec<Key> = outcome.failed.iter().map(|(key, _)| key.clone()).collect();
    assert_eq!(failed, [key("01"), key("02")]);
    assert_eq!(outcome.failed[0].1.code, Code::DiskFull);
    assert_eq!(outcome.written, 1);
}

#[actix::test]
async fn the_last_change_of_a_key_in_a_batch_wins() {
    let world = Fake::one_region();
    let service = world.service();
    let changes = vec![put("a"), (key("a"), RawChange::Delete)];
    let outcome = service.raw_write(changes, &options(&service, 5000)).await;
    assert_eq!(outcome.written, 2);
    assert!(world.0.lock().unwrap().store.raw_rows().is_empty());
}

#[actix::test]
async fn a_concurrent_split_regroups_the_keys() {
    let world = Fake::one_region();
    let service = world.service();
    let o = options(&service, 5000);
    service.raw_get(key("a"), &o).await.unwrap();
    world.0.lock().unwrap().regions =
        vec![(region(2, "", "m", 2), Some(peer(1))), (region(3, "m", "", 2), Some(peer(3)))];
    let outcome = service.raw_write(vec![put("a"), put("z")], &o).await;
    assert_eq!((outcome.written, outcome.failed), (2, Vec::new()));
    assert_eq!(world.0.lock().unwrap().store.raw_rows().len(), 2);
}

async fn scan_all(service: &KvService, page: ScanOptions) -> Vec<String> {
    let mut left = Some(KeyRange::raw_space());
    let mut found = Vec::new();
    while let Some(range) = left {
        let o = options(service, 5000);
        let page = service.raw_scan(range, page, &o).await.unwrap();
        assert_eq!(page.rest.is_none(), page.stopped_by == StoppedBy::End);
        found.extend(page.rows.iter().map(|row| String::from_utf8_lossy(&row.value).into_owned()));
        left = page.rest;
    }
    found
}

#[actix::test]
async fn a_scan_crosses_regions_in_both_directions() {
    let service = four_regions().service();
    let mut expected: Vec<String> = (0..100).map(|i| format!("{i:02}")).collect();
    let page = ScanOptions { limit: 7, max_bytes: 1 << 20, reverse: false, keys_only: false };
    assert_eq!(scan_all(&service, page).await, expected);
    let small = ScanOptions { max_bytes: 20, ..page };
    assert_eq!(scan_all(&service, small).await, expected);
    expected.reverse();
    assert_eq!(scan_all(&service, ScanOptions { reverse: true, ..page }).await, expected);
}

#[actix::test]
async fn a_reverse_scan_finds_its_first_region_with_an_empty_cache() {
    let service = four_regions().service();
    let scan = ScanOptions { limit: 2, max_bytes: 1 << 20, reverse: true, keys_only: false };
    let o = options(&service, 5000);
    let page = service.raw_scan(range("", "50"), scan, &o).await.unwrap();
    assert_eq!(page.rows[0].value, "49");
    assert_eq!(page.stopped_by, StoppedBy::Limit);
}

#[actix::test]
async fn range_commands_cover_every_region_once() {
    let world = four_regions();
    let service = world.service();
    let o = options(&service, 5000);
    let sum = service.raw_checksum(KeyRange::raw_space(), &o).await.unwrap();
    assert_eq!(sum.rows, 100);
    let deleted = service.raw_delete_range(range("10", "60"), &o).await;
    assert_eq!((deleted.written, deleted.failed), (3, vec![]));
    let sum = service.raw_checksum(KeyRange::raw_space(), &o).await.unwrap();
    assert_eq!(sum.rows, 50);
}

/// Regression (issue 11, 1.3): the first failure was returned immediately. Deletions still in flight
/// landed later and removed rows written in the meantime.
#[actix::test]
async fn a_range_deletion_returns_only_after_all_parts_finish() {
    let full = RegionError::DiskFull { store: StoreId(1) };
    let world = four_regions().script([region_error(busy(50)), region_error(full)]);
    let service = world.service();
    let deleted = service.raw_delete_range(KeyRange::raw_space(), &options(&service, 5000)).await;
    let failed: Vec<_> = deleted.failed.iter().map(|(key, error)| (key, error.code)).collect();
    assert_eq!((deleted.written, failed), (3, vec![(&key("25"), Code::DiskFull)]));
    assert_eq!(world.0.lock().unwrap().store.raw_rows().len(), 25);
}

#[actix::test]
async fn a_follower_read_gets_a_read_index_and_reads_locally() {
    let world = Fake::one_region();
    let service = world.service();
    let o = CallOptions { consistency: Consistency::Follower, ..options(&service, 5000) };
    let (_, by) = service.raw_get(key("a"), &o).await.unwrap();
    assert_eq!(by.store, StoreId(1));
    assert_eq!(world.log(), [(2, "read_index"), (1, "read_at")]);
}

/// Found by the simulator: a follower that was ahead of a leader with a slow disk returned a value
/// that a subsequent lease read did not see.
#[actix::test]
async fn a_follower_read_waits_for_a_lagging_leader_to_catch_up() {
    let world = Fake::one_region();
    world.0.lock().unwrap().applied_by_replica = 10;
    let service = world.service();
    let o = CallOptions { consistency: Consistency::Follower, ..options(&service, 5000) };
    let (_, by) = service.raw_get(key("a"), &o).await.unwrap();
    assert_eq!(by.store, StoreId(1));
    assert_eq!(world.log(), [(2, "read_index"), (1, "read_at"), (2, "read_index")]);
}

#[actix::test]
async fn a_follower_read_falls_back_to_another_replica() {
    let not_ready = RegionError::NotReady { region: RegionId(2), why: NotReadyReason::Restarting };
    let world = Fake::one_region().script([Ok(()), region_error(not_ready)]);
    let service = world.service();
    let o = CallOptions { consistency: Consistency::Follower, ..options(&service, 5000) };
    let (_, by) = service.raw_get(key("a"), &o).await.unwrap();
    assert_eq!(by.store, StoreId(3));
}

#[actix::test]
async fn a_traced_request_records_a_service_span() {
    let service = Fake::one_region().service();
    let o = CallOptions { tags: TraceTags::start(77), ..options(&service, 5000) };
    service.raw_get(key("a"), &o).await.unwrap();
    let trace = service.trace(77, o.deadline).await.unwrap();
    let calls: Vec<_> =
        trace.spans.iter().map(|s| (s.name.as_str(), &*s.to.place.name, s.parent)).collect();
    assert_eq!(calls, [("raw_get", "kv_service", None), ("Regions", "pd", Some(1))]);
    assert!(trace.missing.is_empty(), "{:?}", trace.missing);
}

#[actix::test]
async fn concurrent_trace_fetches_are_limited() {
    let service = Fake::one_region().service();
    let trace = |ms| service.trace(77, options(&service, ms).deadline);
    let others = service.trace_permits.acquire_many(2).await.unwrap();
    assert_eq!(trace(20).await.unwrap_err().code, Code::ServerBusy);
    drop(others);
    assert!(trace(5000).await.is_ok());
}

/// Regression: the cached route followed the leader, but kept replicas that had all moved away.
#[actix::test]
async fn a_follower_read_refreshes_a_route_whose_replicas_are_gone() {
    let world = Fake::one_region();
    let service = world.service();
    service.raw_get(key("a"), &options(&service, 5000)).await.unwrap();
    let moved = Region { peers: vec![peer(4), peer(5)], ..region(2, "", "", 1) };
    world.0.lock().unwrap().regions = vec![(moved, Some(peer(4)))];
    service.raw_get(key("a"), &options(&service, 5000)).await.unwrap();
    let o = CallOptions { consistency: Consistency::Follower, ..options(&service, 5000) };
    assert_eq!(service.raw_get(key("a"), &o).await.unwrap().1.store, StoreId(5));
}

/// Regression: a rack of silent nodes kept a revocation from reaching the others.
#[actix::test]
async fn silent_nodes_do_not_keep_a_change_of_access_from_the_others() {
    let serve = |address: &str, _| match address {
        "silent" => tokio::time::sleep(Duration::from_millis(300))
            .map(|()| Err(TransportError::UnknownAddress))
            .boxed(),
        _ => std::future::ready(Ok(Ok(PdReply::Done))).boxed(),
    };
    let transport = Arc::new(FakeTransport::to_pds(serve));
    let parts = ServiceParts { transport, ..Fake::new(Vec::new()).parts() };
    let node = |id| NodeInfo {
        id: NodeId(id),
        grpc_address: if id <= 50 { "silent" } else { "healthy" }.to_owned(),
        http_address: String::new(),
        version: String::new(),
    };
    parts.directory.update(&Vec::from_iter((1..=100).map(|id| (node(id), Vec::new()))));
    let service = KvService::new(parts);
    let deadline = options(&service, 300).deadline;
    assert_eq!(service.publish_access(&Arc::default(), NodeId(100), deadline).await.len(), 50);
}
