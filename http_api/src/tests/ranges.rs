//! Tests for splits, merges, their history, pinned boundaries and keep-together rules.
use super::fake::{app, gateway, request, send};
use crate::json::bytes::Enc;
use crate::json::cluster::RegionOut;
use crate::json::ranges::RangeOut;
use serde_json::{Value, json};
use troupe_config::Config;
use troupe_types::key::{COORDINATOR_KEYSPACE, raw_key, txn_key};
use troupe_types::pd::{MergeCause, OperatorRequest, RangeEvent, RangeEventKind};
use troupe_types::range_change::SplitCause;
use troupe_types::{KeyRange, Merge, Region, RegionId, Timestamp, UnixMillis};

fn with_body(method: &str, path: &str, body: &Value) -> actix_web::test::TestRequest {
    request(method, path).set_payload(body.to_string())
}

#[test]
fn a_region_shows_the_flashback_that_holds_it() {
    let mut region = super::fake::regions().remove(0);
    let shown =
        |region: &Region| json!(RegionOut::new(&super::fake::route(region.clone()), Enc::Auto));
    assert!(shown(&region).get("flashback_ts").is_none());
    region.merge = Merge::Fenced(Timestamp(7));
    assert_eq!(shown(&region)["flashback_ts"], "7");
}

#[test]
fn ranges_are_shown_as_a_key_space_and_user_keys() {
    let shown = |range: KeyRange| {
        let RangeOut { space, start, end, .. } = RangeOut::new(&range, Enc::Auto);
        json!([space, start, end])
    };
    assert_eq!(shown(KeyRange::raw_space()), json!(["raw", null, null]));
    assert_eq!(shown(KeyRange::system()), json!(["system", null, null]));
    assert_eq!(shown(KeyRange::txn_space()), json!(["kv", null, null]));
    let binary = KeyRange::new(txn_key(0, b"a"), txn_key(0, b"\xff"));
    assert_eq!(shown(binary), json!(["kv", "a", {"b64": "/w=="}]));
    let lease = txn_key(COORDINATOR_KEYSPACE, b"lease/7");
    assert_eq!(shown(KeyRange::new(txn_key(0, b"a"), lease.clone())), json!(["kv", "a", null]));
    let last = KeyRange::new(lease, KeyRange::txn_space().end);
    assert_eq!(shown(last), json!(["internal", "lease/7", null]));
}

#[actix_web::test]
async fn a_split_takes_user_keys_in_any_order_and_encoding() {
    let (state, fake) = gateway(Config::default());
    let app = app!(state);
    let body = json!({"keys": ["x", {"hex": "6e"}, "x"]});
    let split = send!(app, with_body("POST", "/v1/regions/3/split", &body));
    assert_eq!((split.status.as_u16(), split.header("location")), (202, "/v1/operators/1"));
    let asked = json!({"kind": "split", "keys": ["n", "x"], "cause": "requested"});
    assert_eq!(split.json()["request"], asked);
    let keys = vec![raw_key(0, b"n"), raw_key(0, b"x")];
    let sent = fake.operators.lock().unwrap()[0].request.clone();
    assert_eq!(sent, OperatorRequest::Split { keys, cause: SplitCause::Requested });
    let awaited = send!(app, with_body("POST", "/v1/regions/5/split?wait=5s", &body));
    assert_eq!((awaited.status.as_u16(), &awaited.json()["state"]), (200, &json!("succeeded")));
}

#[test]
fn a_range_is_shown_in_the_keyspace_of_its_start() {
    let shown = |start, end| json!(RangeOut::new(&KeyRange::new(start, end), Enc::Auto));
    assert_eq!(
        shown(txn_key(7, b"a"), txn_key(7, b"b")),
        json!({"space": "kv", "keyspace": 7, "start": "a", "end": "b"})
    );
    assert_eq!(
        shown(raw_key(0, b"z"), raw_key(7, b"b")),
        json!({"space": "raw", "start": "z", "end": null})
    );
}

#[actix_web::test]
async fn regions_are_found_split_and_kept_together_in_any_keyspace() {
    let (state, fake) = gateway(Config::default());
    let app = app!(state);
    for path in ["/v1/regions?key=a&keyspace=7", "/v1/regions?keyspace=7"] {
        assert_eq!(send!(app, request("GET", path)).json()["items"][0]["id"], 5, "{path}");
    }

    let split = with_body("POST", "/v1/regions/5/split?keyspace=7", &json!({"keys": ["", "a"]}));
    assert_eq!(send!(app, split).json()["request"]["keyspace"], 7);
    let (keys, cause) = (vec![txn_key(7, b""), txn_key(7, b"a")], SplitCause::Requested);
    assert_eq!(fake.operators.lock().unwrap()[0].request, OperatorRequest::Split { keys, cause });

    let rule = json!({"prefix": "user/"});
    let rules = send!(app, with_body("PUT", "/v1/keep-together?keyspace=7", &rule)).json();
    assert_eq!(rules["items"][0]["keyspace"], 7);
    let rules = send!(app, request("DELETE", "/v1/keep-together?prefix=user/&keyspace=7")).json();
    assert_eq!(rules["items"], json!([]));
}

#[actix_web::test]
async fn a_split_without_keys_is_near_the_middle() {
    let long = "t".repeat(2000);
    let cases = [
        (txn_key(0, b"t"), json!(["t"])),
        (txn_key(0, b"user/7/name"), json!(["user/7/"])),
        (txn_key(0, long.as_bytes()), json!([long[..1024]])),
        (txn_key(7, b"many"), json!(["many"])),
        (txn_key(0, b"many"), json!("OPERATOR_CONFLICT")),
        (txn_key(COORDINATOR_KEYSPACE, b"lease/7"), json!("OPERATOR_CONFLICT")),
    ];
    for (middle, expected) in cases {
        let (state, fake) = gateway(Config::default());
        let app = app!(state);
        for rule in [json!({"prefix": "user/", "delimiter": "/"}), json!({"prefix": "m"})] {
            send!(app, with_body("PUT", "/v1/keep-together", &rule));
        }
        *fake.middle_key.lock().unwrap() = Some(middle);
        let split = send!(app, request("POST", "/v1/regions/5/split").set_payload("{}")).json();
        assert_eq!(split.get("code").unwrap_or(&split["request"]["keys"]), &expected);
    }
}

#[actix_web::test]
async fn a_change_that_pd_has_forgotten_has_an_unknown_outcome() {
    let (state, fake) = gateway(Config::default());
    let app = app!(state);
    let split = with_body("POST", "/v1/regions/5/split?wait=30s", &json!({"keys": ["x"]}));
    let forget = async {
        while fake.operators.lock().unwrap().pop().is_none() {
            tokio::task::yield_now().await;
        }
    };
    let (split, ()) = futures::join!(async { send!(app, split) }, forget);
    assert_eq!((split.status.as_u16(), &split.json()["state"]), (200, &json!("unknown")));
}

#[actix_web::test]
async fn impossible_splits_and_merges_are_explained() {
    let (state, fake) = gateway(Config::default());
    let app = app!(state);
    let cases = [
        ("5/split", json!({"keys": []}), "BAD_PARAMETER", "at least one key"),
        ("5/split", json!({"keys": [""]}), "BAD_PARAMETER", "empty"),
        ("5/split", json!({"keys": vec!["x"; 65]}), "TOO_LARGE", "64"),
        ("5/split", json!({"keys": ["x", "a"]}), "BAD_PARAMETER", "key a is not in Region 5"),
        ("5/split", json!({"keys": ["m"]}), "BAD_PARAMETER", "already starts at m"),
        ("5/split", json!({}), "OPERATOR_CONFLICT", "too little data"),
        ("1/split", json!({"keys": ["m"]}), "OPERATOR_CONFLICT", "own rows"),
        ("9/split", json!({"keys": ["m"]}), "REGION_NOT_FOUND", "no Region 9"),
        ("3/merge", json!({}), "OPERATOR_CONFLICT", "no right neighbour"),
        ("3/merge", json!({"with": 1}), "OPERATOR_CONFLICT", "not neighbours"),
        ("2/merge", json!({"with": 2}), "OPERATOR_CONFLICT", "not neighbours"),
        ("2/merge", json!({"with": 5}), "OPERATOR_CONFLICT", "not neighbours"),
        ("2/merge", json!({"with": 9}), "REGION_NOT_FOUND", "no Region 9"),
    ];
    for (path, body, code, words) in cases {
        let seen = send!(app, with_body("POST", &format!("/v1/regions/{path}"), &body));
        assert_eq!(seen.code(), code, "{path} {body}");
        assert!(seen.json()["detail"].as_str().unwrap().contains(words), "{}", seen.json());
    }
    assert!(fake.operators.lock().unwrap().is_empty());
}

#[actix_web::test]
async fn the_left_region_absorbs_the_right_one_whichever_is_named() {
    let (state, _fake) = gateway(Config::default());
    let app = app!(state);
    let right = send!(app, request("POST", "/v1/regions/2/merge").set_payload("{}")).json();
    assert_eq!(right["region"], 2);
    assert_eq!(right["request"], json!({"kind": "merge", "with": 3}));
    let left = send!(app, with_body("POST", "/v1/regions/5/merge", &json!({"with": 4}))).json();
    assert_eq!((&left["region"], &left["request"]["with"]), (&json!(4), &json!(5)));
}

#[actix_web::test]
async fn the_history_gives_reasons_in_words() {
    let (state, fake) = gateway(Config::default());
    let app = app!(state);
    let split = |cause| RangeEventKind::Split {
        children: vec![(RegionId(10), txn_key(0, b"g")), (RegionId(14), txn_key(0, b"k"))],
        cause,
    };
    let cause = Some(MergeCause::Small { bytes: 900, keys: 3 });
    let merge =
        |cause| RangeEventKind::Merge { source: RegionId(3), boundary: raw_key(0, b"m"), cause };
    let large = SplitCause::Size { bytes: 35 << 19, limit: 16 << 20 };
    *fake.events.lock().unwrap() =
        [(3, 2, merge(cause)), (2, 4, split(large)), (1, 4, merge(None))]
            .map(|(number, id, kind)| RangeEvent {
                number,
                at: UnixMillis(1000),
                region: RegionId(id),
                kind,
            })
            .into();
    let all = send!(app, request("GET", "/v1/regions/history")).json();
    let reason = "both were idle, and together held only 900 bytes in 3 keys";
    assert_eq!(all["items"][0]["reason"], reason);
    assert_eq!(all["items"][0]["trace"], "bbbb000000000003");
    assert_eq!(all["items"][2]["cause"], "unknown");
    let one = send!(app, request("GET", "/v1/regions/history?region=4&limit=1")).json();
    let expected = json!([{
        "number": 2, "at": "1970-01-01T00:00:01.000Z", "kind": "split", "region": 4,
        "others": [10, 14], "space": "kv", "keys": ["g", "k"], "cause": "size",
        "reason": "it held 17.5 MiB; the limit is 16 MiB", "trace": "aaaa00000000000a",
    }]);
    assert_eq!(one["items"], expected);
}

#[actix_web::test]
async fn pinned_boundaries_are_listed_page_by_page_and_unpinned() {
    let (state, fake) = gateway(Config::default());
    let app = app!(state);
    *fake.pins.lock().unwrap() = vec![raw_key(0, b"m"), txn_key(0, b"a"), txn_key(0, b"m")];
    let pin = |space, key| json!({"space": space, "key": key, "pinned": true});
    let first = send!(app, request("GET", "/v1/boundaries?limit=2")).json();
    assert_eq!(first["items"], json!([pin("raw", "m"), pin("kv", "a")]));
    let next = format!("/v1/boundaries?limit=2&cursor={}", first["next_cursor"].as_str().unwrap());
    assert_eq!(send!(app, request("GET", &next)).json(), json!({"items": [pin("kv", "m")]}));
    let unpinned = send!(app, request("DELETE", "/v1/boundaries?key=6d&kenc=hex")).json();
    assert_eq!(unpinned, json!({"space": "kv", "key": "m", "pinned": false, "was_pinned": true}));
    let again = send!(app, request("DELETE", "/v1/boundaries?key=m")).json();
    assert_eq!(again["was_pinned"], false);
    let left = send!(app, request("GET", "/v1/boundaries?space=kv")).json();
    assert_eq!(left["items"], json!([pin("kv", "a")]));
    assert_eq!(send!(app, request("DELETE", "/v1/boundaries")).code(), "BAD_PARAMETER");
}

#[actix_web::test]
async fn keep_together_rules_are_set_and_removed() {
    let (state, _fake) = gateway(Config::default());
    let app = app!(state);
    let put = |body: Value| with_body("PUT", "/v1/keep-together", &body);
    let raw = json!({"space": "raw", "prefix": "user/", "delimiter": null});
    let kv = json!({"space": "kv", "prefix": "user/", "delimiter": "/"});
    send!(app, put(json!({"space": "raw", "prefix": "user/"})));
    let both = send!(app, put(json!({"prefix": "user/", "delimiter": "/"}))).json();
    assert_eq!(both["items"], json!([raw, kv]));
    assert_eq!(send!(app, put(json!({"prefix": ""}))).code(), "BAD_PARAMETER");
    assert_eq!(send!(app, put(json!({"prefix": "a", "space": "system"}))).code(), "BAD_PARAMETER");
    send!(app, request("DELETE", "/v1/keep-together?prefix=user/"));
    assert_eq!(send!(app, request("GET", "/v1/keep-together")).json()["items"], json!([raw]));
}
