//! Tests for `/v1/problems`, its metrics, `/v1/old-locks` and `/v1/nodes/can-stop`.
use super::fake::{app, gateway, request, send};
use std::sync::atomic::Ordering;
use troupe_config::Config;

#[actix_web::test]
async fn the_list_and_its_metrics_work_without_the_placement_driver() {
    let (state, fake) = gateway(Config::default());
    fake.upgrade();
    fake.pd_down.store(true, Ordering::Relaxed);
    let app = app!(state);
    let problems = send!(app, request("GET", "/v1/problems")).json();
    assert_eq!(problems["items"][0]["kind"], "pd_down", "{problems}");
    let unchecked = problems["unchecked"].as_array().unwrap();
    for what in ["Stores", "the majorities of Regions", "jobs", "garbage collection"] {
        assert!(unchecked.iter().any(|it| it["what"] == what), "{problems}");
    }
    let metrics = String::from_utf8(send!(app, request("GET", "/metrics")).body.to_vec()).unwrap();
    assert!(metrics.contains("troupe_problems{kind=\"pd_down\",severity=\"critical\"} 1\n"));
    assert!(metrics.contains("troupe_problems{kind=\"old_locks\",severity=\"warning\"} 0\n"));
}

#[actix_web::test]
async fn older_nodes_are_not_asked_what_they_cannot_decode() {
    let (state, _fake) = gateway(Config::default());
    let app = app!(state);
    assert_eq!(send!(app, request("GET", "/v1/old-locks")).code(), "NOT_SUPPORTED");
    let problems = send!(app, request("GET", "/v1/problems")).json();
    for what in ["the majorities of Regions", "locks"] {
        let mut unchecked = problems["unchecked"].as_array().unwrap().iter();
        let why = unchecked.find(|it| it["what"] == what).unwrap()["why"].as_str().unwrap();
        assert!(why.ends_with("have been upgraded"), "{problems}");
    }
}

#[actix_web::test]
async fn a_node_cannot_be_said_to_stop_safely_while_regions_have_no_leader() {
    let (state, fake) = gateway(Config::default());
    fake.upgrade();
    let app = app!(state);
    let answer = send!(app, request("GET", "/v1/nodes/can-stop")).json();
    assert_eq!((&answer["verdict"], &answer["can_stop"]), (&"unknown".into(), &false.into()));
    assert_eq!(send!(app, request("GET", "/v1/nodes/can-stop?node=9")).code(), "NOT_FOUND");
    assert_eq!(send!(app, request("GET", "/v1/nodes/can-stop?wait=9h")).code(), "BAD_PARAMETER");
}
