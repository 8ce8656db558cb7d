//! Listing by delimiter.
use super::access::{Gateway, text};
use super::fake::{app, gateway, request, send};
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::sync::atomic::Ordering;
use troupe_config::Config;

async fn store(gateway: &Gateway, space: &str, keys: &[String]) {
    let items: Vec<_> = keys.iter().map(|key| json!({"key": key, "value": "v"})).collect();
    gateway.ok("", &format!("POST /v1/{space}/put"), json!({ "items": items })).await;
}

/// Returns all pages' entries in scan order, and whether each is a folder.
async fn list(gateway: &Gateway, space: &str, mut body: Value) -> Vec<(String, bool)> {
    let mut all = Vec::new();
    loop {
        let page = gateway.ok("", &format!("POST /v1/{space}/scan"), &body).await;
        let keys = page["items"].as_array().unwrap().iter().map(|it| (text(&it["key"]), false));
        let folders = page["folders"].as_array().unwrap().iter().map(|it| (text(it), true));
        let mut entries: Vec<_> = keys.chain(folders).collect();
        assert!(entries.len() as u64 <= body["limit"].as_u64().unwrap(), "{page}");
        entries.sort();
        if body["reverse"] == true {
            entries.reverse();
        }
        all.extend(entries);
        let Some(cursor) = page.get("next_cursor") else { return all };
        body["cursor"] = cursor.clone();
    }
}

#[actix_web::test]
async fn every_key_is_listed_once_by_itself_or_as_its_folder() {
    // Every word of up to four letters, on both sides of the Region boundary at `m`, except for some.
    let letters = ["a", "/", "z"];
    let word =
        |n: usize, length: u32| (0..length).map(|at| letters[n / 3_usize.pow(at) % 3]).collect();
    let words = (1..=4).flat_map(|length| (0..3_usize.pow(length)).map(move |n| (n, length)));
    let keys: Vec<String> =
        words.filter(|(n, _)| n * n % 7 != 2).map(|(n, length)| word(n, length)).collect();
    let gateway = Gateway::new().await;
    for space in ["kv", "raw"] {
        store(&gateway, space, &keys).await;
        for (prefix, delimiter) in [("", "/"), ("a/", "/"), ("z", "/"), ("", "a/"), ("", "-")] {
            let entry = |key: &String| {
                let rest = key.strip_prefix(prefix)?;
                Some(match rest.split_once(delimiter) {
                    Some((name, _)) => (format!("{prefix}{name}{delimiter}"), true),
                    None => (key.clone(), false),
                })
            };
            let sorted: BTreeSet<_> = keys.iter().filter_map(entry).collect();
            for (limit, reverse) in [(1, false), (5, false), (1000, false), (1, true), (7, true)] {
                let mut expected = Vec::from_iter(sorted.clone());
                if reverse {
                    expected.reverse();
                }
                let body = json!({"prefix": prefix, "delimiter": delimiter, "limit": limit, "reverse": reverse});
                assert_eq!(list(&gateway, space, body.clone()).await, expected, "{space} {body}");
            }
        }
    }
}

#[actix_web::test]
async fn a_folder_is_skipped_instead_of_read() {
    tokio::time::pause();
    let (state, fake) = gateway(Config::default());
    let gateway = Gateway::of(state).await;
    for folder in ["a", "b", "c"] {
        store(&gateway, "raw", &Vec::from_iter((0..1000).map(|n| format!("{folder}/{n}")))).await;
    }
    // Five seconds, after which a page ends, allow ten reads.
    fake.takes.store(500, Ordering::Relaxed);
    let page = gateway.ok("", "GET /v1/raw/scan?delimiter=/&limit=4", "").await;
    assert_eq!(page, json!({"items": [], "folders": ["a/", "b/", "c/"], "stopped_by": "end"}));
    let late = gateway.ok("", "GET /v1/raw/scan?delimiter=/&timeout=900ms", "").await;
    assert_eq!((&late["folders"], &late["stopped_by"]), (&json!(["a/"]), &json!("time")));
}

#[actix_web::test]
async fn a_cursor_keeps_its_snapshot_and_its_delimiter() {
    let (state, _fake) = gateway(Config::default());
    let (app, gateway) = (app!(state), Gateway::of(state.clone()).await);
    store(&gateway, "kv", &["a/1", "c/1"].map(String::from)).await;
    let first = gateway.ok("", "GET /v1/kv/scan?delimiter=/&limit=1", "").await;
    store(&gateway, "kv", &["b/1".to_owned()]).await;
    let next = format!("GET /v1/kv/scan?cursor={}", text(&first["next_cursor"]));
    assert_eq!(gateway.ok("", &format!("{next}&delimiter=/"), "").await["folders"], json!(["c/"]));
    for (other, code) in
        [("", "BAD_CURSOR"), ("&delimiter=1", "BAD_CURSOR"), ("&delimiter=", "BAD_PARAMETER")]
    {
        assert_eq!(gateway.send("", &format!("{next}{other}"), "").await.code(), code, "{other}");
    }
    let export = request("GET", "/v1/kv/scan?delimiter=/");
    let export = export.insert_header(("accept", "application/x-ndjson"));
    assert_eq!(send!(app, export).code(), "BAD_PARAMETER");
}
