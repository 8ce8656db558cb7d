//! Tests that each command's `--show-curl` output matches the documented API.
use super::history::locked;
use super::{print, request, with_folders};
use crate::api::Reply;
use crate::api::tests::check_curl;
use crate::cli::KvArgs;
use crate::cli::tests::{Cli, Command};
use clap::Parser;
use serde_json::json;
use troupe_terminal::cli::OutputFormat;
use troupe_terminal::exit::Exit;

fn parse(words: &[&str]) -> KvArgs {
    let all = ["troupe", "kv"].into_iter().chain(words.iter().copied());
    let Command::Kv(args) = Cli::try_parse_from(all).unwrap().command else { panic!("not `kv`") };
    args
}

#[test]
fn each_command_is_one_documented_request() {
    check_curl("kv", |words| request(&parse(&words.split(' ').collect::<Vec<_>>())).unwrap());
}

#[test]
fn invalid_arguments_are_rejected_before_sending() {
    let cases: [&[&str]; 7] = [
        &["get", "a", "b", "--raw"],
        &["del", "a", "b", "--if-match", "00"],
        &["delete-range"],
        &["delete-range", "--start", "a", "--end", ""],
        &["delete-range", "--prefix", "", "--space", "raw"],
        &["put", "k", "0g", "--hex"],
        &["put", "k", "abc", "--hex"],
    ];
    for words in cases {
        let error = request(&parse(words)).unwrap_err();
        assert_eq!(error.exit(), Exit::Usage, "{words:?}");
    }
}

#[test]
fn space_specific_options_are_rejected_in_the_other_space() {
    let only_kv: [&[&str]; 7] = [
        &["take", "--prefix", "jobs/"],
        &["get", "k", "--at", "-5s"],
        &["scan", "--at", "-5s"],
        &["export", "--at", "-5s"],
        &["put", "k", "v", "--idempotency-key", "i"],
        &["del", "k", "--idempotency-key", "i"],
        &["history", "k"],
    ];
    for words in only_kv {
        assert!(request(&parse(words)).is_ok(), "{words:?}");
        let message =
            request(&parse(&[words, &["--space", "raw"]].concat())).unwrap_err().to_string();
        assert!(message.contains("transactional space only"), "{words:?}: {message}");
    }
    let message = request(&parse(&["checksum"])).unwrap_err().to_string();
    assert!(message.contains("add --space raw"), "{message}");
    assert!(request(&parse(&["--space", "raw", "checksum"])).is_ok());
    assert!(request(&parse(&["--space", "raw", "history", "k"])).is_err());
}

#[test]
fn the_default_space_is_transactional() {
    let path = |words: &[&str]| request(&parse(words)).unwrap().path;
    assert_eq!(path(&["get", "k"]), "/v1/kv/keys/k");
    assert_eq!(path(&["get", "k", "--space", "raw"]), "/v1/raw/keys/k");
    assert_eq!(path(&["--space", "kv", "get", "k"]), "/v1/kv/keys/k");
    assert_eq!(path(&["cas", "k", "2", "--expect", "1"]), "/v1/txn");
}

#[test]
fn a_missing_key_sets_the_exit_code() {
    let exit = |words: &[&str], answer: serde_json::Value| {
        let reply = Reply { status: 200, body: answer.to_string().into() };
        print(OutputFormat::Json, &parse(words), &reply)
            .map_or_else(|error| error.exit(), |()| Exit::Ok)
    };
    let touch: &[&str] = &["touch", "a", "b", "--ttl", "30s"];
    assert_eq!(exit(touch, json!({"touched": 1, "missing": ["b"]})), Exit::NotFound);
    assert_eq!(exit(touch, json!({"touched": 2})), Exit::Ok);
    let items = json!({"items": [{"key": "a", "value": "1"}, {"key": "b", "missing": true}]});
    assert_eq!(exit(&["get", "a", "b"], items), Exit::NotFound);
}

#[test]
fn a_listing_shows_its_folders() {
    let page = json!({"items": [{"key": "a", "value": "1"}], "folders": ["b/"]});
    let shown = with_folders(OutputFormat::Ndjson, &page);
    assert_eq!(shown["items"], json!([{"folder": "b/"}, {"key": "a", "value": "1"}]));
    assert_eq!(with_folders(OutputFormat::Table, &page)["items"][0]["key"], "b/");
}

#[test]
fn a_lock_shows_its_holder_and_a_hint_once_expired() {
    let lock = json!({"start_ts": "77", "kind": "put", "age_ms": 5, "expired": false});
    assert_eq!(locked(&lock), "locked by the transaction that began at 77 (put, for 5 ms)");
    let expired = json!({"start_ts": "77", "kind": "put", "age_ms": 5000, "expired": true});
    assert!(locked(&expired).contains("troupe ctl locks resolve"), "{}", locked(&expired));
}
