//! Tests for the `take` step and for TTL updates.
use super::fake::{app, gateway, request, send};
use crate::json::bytes::Enc;
use crate::json::txn::outcome::steps_out;
use crate::json::txn::row::RowStyle;
use actix_web::http::StatusCode;
use serde_json::{Value, json};
use troupe_config::Config;
use troupe_types::txn::session::{TakeStop, TxnOpResult};

macro_rules! txn {
    ($app:expr, $steps:expr) => {
        send!($app, request("POST", "/v1/txn").set_payload(json!({"then": $steps}).to_string()))
    };
}

#[actix_web::test]
async fn the_first_rows_of_a_range_are_taken_in_one_step() {
    let (state, _fake) = gateway(Config::default());
    let app = app!(state);
    for job in ["1", "2", "3"] {
        send!(app, request("PUT", &format!("/v1/kv/keys/jobs/{job}")).set_payload(job));
    }
    let take = |limit: u64| json!([{"take": {"prefix": "jobs/", "limit": limit}}]);
    let one =
        txn!(app, json!([{"take": {"prefix": "jobs/"}}, {"put": {"key": "done/1", "value": "x"}}]));
    assert_eq!(one.status, 200, "{:?}", one.body);
    let taken = one.json()["results"][0].clone();
    assert_eq!(
        (&taken["items"][0]["key"], &taken["items"][0]["value"]),
        (&json!("jobs/1"), &json!("1"))
    );
    assert_eq!(taken["stopped_by"], "limit");
    let rest = txn!(app, take(5)).json()["results"][0].clone();
    assert_eq!(
        (rest["items"].as_array().map(Vec::len), &rest["stopped_by"]),
        (Some(2), &json!("end"))
    );
    assert_eq!(txn!(app, take(1)).json()["results"][0], json!({"items": [], "stopped_by": "end"}));
}

#[actix_web::test]
async fn a_take_begins_at_its_start_key() {
    let (state, _fake) = gateway(Config::default());
    let app = app!(state);
    for job in ["1", "2", "3"] {
        send!(app, request("PUT", &format!("/v1/kv/keys/jobs/{job}")).set_payload(job));
    }
    let from = |start: &str| json!([{"take": {"prefix": "jobs/", "start": start}}]);
    let taken = txn!(app, from("jobs/2")).json();
    assert_eq!(taken["results"][0]["items"][0]["key"], "jobs/2", "{taken}");
    assert_eq!(txn!(app, from("other")).code(), "BAD_RANGE");

    let next = Some(troupe_types::key::txn_key(0, b"jobs/4"));
    let ended = TxnOpResult::Taken { rows: Vec::new(), stopped_by: TakeStop::Bytes, next };
    let style = RowStyle { enc: Enc::Auto, keys_only: false, now: Default::default() };
    let shown = serde_json::to_value(steps_out(&[], vec![ended], style)).unwrap();
    assert_eq!(shown, json!([{"items": [], "stopped_by": "bytes", "next_start": "jobs/4"}]));
}

#[actix_web::test]
async fn an_unbounded_take_is_rejected() {
    let (state, _fake) = gateway(Config::default());
    let app = app!(state);
    for bounds in
        [json!({}), json!({"prefix": ""}), json!({"start": "a"}), json!({"start": "a", "end": ""})]
    {
        let refused = txn!(app, json!([{ "take": bounds }]));
        assert_eq!(
            (refused.status, refused.code()),
            (StatusCode::BAD_REQUEST, "BAD_RANGE".to_owned()),
            "{bounds}"
        );
    }
    assert_eq!(txn!(app, json!([{"take": {"prefix": "a", "limit": 0}}])).code(), "BAD_PARAMETER");
}

fn has_ttl(row: &Value) -> bool {
    row["ttl_ms"].as_u64().is_some_and(|left| left > 60_000)
}

#[actix_web::test]
async fn a_time_to_live_is_set_without_the_value() {
    let (state, _fake) = gateway(Config::default());
    let app = app!(state);
    for space in ["kv", "raw"] {
        let key = format!("/v1/{space}/keys/s");
        let touch = |ttl: &str| request("PATCH", &format!("{key}?ttl={ttl}"));
        assert_eq!(send!(app, touch("1h")).code(), "KEY_NOT_FOUND", "{space}");
        assert_eq!(send!(app, request("PATCH", &key)).code(), "BAD_PARAMETER", "{space}");
        send!(app, request("PUT", &format!("{key}?ttl=5s")).set_payload("v"));
        let touched = send!(app, touch("1h"));
        assert_eq!(touched.status, 200, "{space}: {:?}", touched.body);
        let row = send!(app, request("GET", &key)).json();
        assert!(row["value"] == "v" && has_ttl(&row), "{space}: {row}");
        let changed = send!(app, touch("1h").insert_header(("if-match", "\"1111111111111111\"")));
        assert_eq!(changed.code(), "CAS_MISMATCH", "{space}");
        let both = json!({"keys": ["s", "t"], "ttl": "none"}).to_string();
        let many =
            send!(app, request("POST", &format!("/v1/{space}/touch")).set_payload(both)).json();
        assert_eq!(
            (&many["touched"], &many["missing"]),
            (&json!(1), &json!(["t"])),
            "{space}: {many}"
        );
        let row = send!(app, request("GET", &key)).json();
        assert!(row["value"] == "v" && row["ttl_ms"].is_null(), "{space}: {row}");
    }
}
