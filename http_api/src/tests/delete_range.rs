//! Range deletion in both key spaces.
use super::fake::{NAME, app, gateway, request, send};
use serde_json::{Value, json};
use troupe_config::Config;
use troupe_types::RegionError;
use troupe_types::error::UnknownReason;
use troupe_types::key::txn_key;
use troupe_types::txn::TxnCommand;

#[actix_web::test]
async fn an_unbounded_deletion_needs_confirmation() {
    let (state, _fake) = gateway(Config::default());
    let app = app!(state);
    for space in ["raw", "kv"] {
        for key in ["a", "b", "y", "z"] {
            send!(app, request("PUT", &format!("/v1/{space}/keys/{key}")).set_payload("1"));
        }
        let delete = |body: &Value| {
            request("POST", &format!("/v1/{space}/delete-range")).set_payload(body.to_string())
        };
        for body in [
            json!({"start": "b", "end": ""}),
            json!({"start": "", "end": "b"}),
            json!({"start": "", "end": ""}),
            json!({"prefix": ""}),
            json!({"start": "b", "end": "", "all": true, "confirm": NAME}),
            json!({"start": "b", "all": true}),
            json!({"start": "b", "all": true, "confirm": "other"}),
        ] {
            let refused = send!(app, delete(&body));
            assert_eq!(refused.code(), "CONFIRMATION_NEEDED", "{space} {body}");
        }
        for body in [
            json!({"start": "b"}),
            json!({"end": "b", "confirm": NAME}),
            json!({"start": "a", "end": "b", "all": true, "confirm": NAME}),
        ] {
            assert_eq!(send!(app, delete(&body)).code(), "BAD_RANGE", "{space} {body}");
        }
        let left = || request("GET", &format!("/v1/{space}/scan?keys_only"));
        let rows = send!(app, left()).json();
        assert_eq!(rows["items"].as_array().unwrap().len(), 4, "{space}: nothing was deleted");

        let from_y = json!({"start": "y", "all": true, "confirm": NAME});
        assert_eq!(send!(app, delete(&from_y)).status, 200);
        let up_to_b = json!({"end": "b", "all": true, "confirm": NAME});
        assert_eq!(send!(app, delete(&up_to_b)).status, 200);
        let rows = send!(app, left()).json();
        assert_eq!((&rows["items"][0]["key"], &rows["items"][1]), (&json!("b"), &Value::Null));
    }
}

/// Issue 11, 1.3: a failure in the second Region hid what had been deleted in the first.
#[actix_web::test]
async fn a_deletion_that_fails_in_one_region_reports_its_progress() {
    let (state, fake) = gateway(Config::default());
    let app = app!(state);
    for key in ["a", "z"] {
        send!(app, request("PUT", &format!("/v1/raw/keys/{key}")).set_payload("1"));
    }
    let delete = |start: &str| {
        let body = json!({"start": start, "end": "zz"}).to_string();
        request("POST", "/v1/raw/delete-range").set_payload(body)
    };
    *fake.refuse_right.lock().unwrap() = Some(RegionError::EntryTooLarge { actual: 9, limit: 8 });
    let partly = send!(app, delete("a"));
    assert_eq!((partly.status.as_u16(), &partly.json()["regions"]), (207, &json!(1)));
    let failed = partly.json()["failed"].clone();
    assert_eq!((&failed[0]["key"], &failed[0]["code"]), (&json!("m"), &json!("TOO_LARGE")));
    let left = send!(app, request("GET", "/v1/raw/scan?keys_only")).json();
    assert_eq!(left["items"], json!([{"key": "z"}]));

    let nothing = send!(app, delete("n"));
    assert_eq!(
        (nothing.code(), &nothing.json()["outcome"]),
        ("TOO_LARGE".into(), &json!("not_applied"))
    );
    let lost = RegionError::OutcomeUnknown { why: UnknownReason::ConnectionLost };
    *fake.refuse_right.lock().unwrap() = Some(lost);
    assert_eq!(send!(app, delete("n")).json()["outcome"], "unknown");
}

#[actix_web::test]
async fn a_deletion_that_fails_in_a_later_transaction_reports_its_progress() {
    let (state, fake) = gateway(Config::default());
    let app = app!(state);
    let rows: Vec<Value> =
        (0..1100).map(|i| json!({"key": format!("a{i:04}"), "value": ""})).collect();
    for some in rows.chunks(1000) {
        let put = request("POST", "/v1/kv/put").set_payload(json!({"items": some}).to_string());
        assert_eq!(send!(app, put).status, 200);
    }
    let last = txn_key(0, b"a1099");
    *fake.instead_of_txn.lock().unwrap() = Some(Box::new(move |_, command| {
        let is_last = matches!(command, TxnCommand::Prewrite(_)) && command.keys().contains(&&last);
        is_last.then_some(Err(RegionError::EntryTooLarge { actual: 9, limit: 8 }))
    }));
    let delete = request("POST", "/v1/kv/delete-range").set_payload("{\"prefix\":\"a\"}");
    let partly = send!(app, delete);
    assert_eq!((partly.status.as_u16(), &partly.json()["rows"]), (207, &json!(1024)));
    assert_eq!(partly.json()["failed"][0]["key"], "a1024");
    let count = request("POST", "/v1/kv/delete-range");
    let count = send!(app, count.set_payload("{\"prefix\":\"a\",\"dry_run\":true}"));
    assert_eq!(count.json()["rows"], 76);
}
