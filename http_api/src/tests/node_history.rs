//! Tests for the nodes' figures over time.
use super::fake::{self, app, gateway, request, send};
use crate::json::node_history::NodesHistoryOut;
use crate::state::HttpState;
use serde_json::json;
use std::time::Duration;
use troupe_actors::runtime::observe::histogram::Histogram;
use troupe_actors::runtime::observe::history::{self, Capacity, Grid, NodeHistory, Period};
use troupe_actors::runtime::registry::ActorId;
use troupe_actors::testing::FakeTransport;
use troupe_config::Config;
use troupe_types::pd::NodeInfo;
use troupe_types::{NodeId, UnixMillis, version};

#[actix_web::test]
async fn requests_from_before_the_query_are_in_the_history() {
    let (state, _fake) = gateway(Config::default());
    let (app, env) = (app!(state), &state.parts.env);
    tokio::time::pause();
    let capacity = Capacity { millicores: 1500, memory_bytes: Some(1 << 30) };
    let _sampler = history::start(env, ActorId(0), capacity, || (Duration::ZERO, 1 << 20));
    (0..50).for_each(|_| env.observer.writes.record(Duration::from_millis(3)));
    tokio::time::sleep(Duration::from_secs(31)).await;
    tokio::time::resume();
    for (last, step_ms, points) in [("15m", 5000, 180), ("1h", 15_000, 240), ("24h", 360_000, 240)]
    {
        let body = send!(app, request("GET", &format!("/v1/nodes/history?last={last}"))).json();
        let rates = body["traffic"]["writes"]["per_second"].as_array().unwrap();
        assert_eq!((&body["step_ms"], rates.len()), (&json!(step_ms), points));
        assert!(rates[0].is_null() && rates.iter().any(|it| it.as_f64() > Some(0.0)), "{body}");
        let node = &body["items"][0];
        assert_eq!((&node["cores"], &node["latest_memory_bytes"]), (&json!(1.5), &json!(1 << 20)));
        assert!(node["uptime_ms"].as_u64() >= Some(31_000));
    }
    for (query, status) in [("last=25h", 400), ("last=0s", 400), ("last=x", 400), ("node=9", 404)] {
        let response = send!(app, request("GET", &format!("/v1/nodes/history?{query}")));
        assert_eq!(response.status, status, "{query}");
    }
}

#[actix_web::test]
async fn silent_and_old_nodes_are_named() {
    for (version, reason) in [(version::build(), "silent"), ("0.2.0".to_owned(), "too_old")] {
        let (mut parts, fake) = fake::parts(Config::default());
        let other = NodeInfo { id: NodeId(2), version, ..parts.node.clone() };
        let network = (FakeTransport::default(), Some(other));
        parts.service = fake::service(&parts.config, &parts.env, &fake, network);
        let state = HttpState::new(parts).unwrap();
        let app = app!(state);
        let body = send!(app, request("GET", "/v1/nodes/history")).json();
        let missing = &body["missing"][0];
        assert_eq!((&missing["id"], &missing["reason"]), (&json!(2), &json!(reason)));
        assert_eq!(body["items"][0]["id"], 1);
        let alone = send!(app, request("GET", "/v1/nodes/history?node=1")).json();
        assert_eq!((&alone["missing"], &alone["total"]), (&json!([]), &json!(2)));
    }
}

#[test]
fn rates_are_added_and_percentiles_come_from_merged_histograms() {
    let period = |covered_ms, count, took_ms| {
        let reads = Histogram::default();
        (0..count).for_each(|_| reads.record(Duration::from_millis(took_ms)));
        Period { covered_ms, reads: reads.counts(), ..Period::default() }
    };
    let node = |id, points| (NodeId(id), Ok(NodeHistory { points, ..NodeHistory::default() }));
    let answers = [
        node(1, vec![Period::default(), period(5000, 0, 0), period(5000, 1000, 1)]),
        node(2, vec![Period::default(), Period::default(), period(2500, 5, 1000)]),
    ];
    let grid = Grid { age_ms: 15_000, step_ms: 5000, points: 3 };
    let traffic = NodesHistoryOut::new(UnixMillis(0), grid, &answers, 2).traffic;
    assert_eq!(traffic.nodes, [0, 1, 2]);
    assert_eq!(traffic.reads.per_second, [None, Some(0.0), Some(202.0)]);
    assert_eq!(traffic.reads.p99_us, [None, None, Some(960)]);
}
