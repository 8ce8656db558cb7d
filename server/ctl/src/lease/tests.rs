//! Tests for each command's `--show-curl` output.
use super::request;
use crate::api::tests::curl_at;
use crate::cli::tests::{Cli, Command};
use clap::Parser;

fn curl(words: &str) -> String {
    let all = ["troupe", "lease"].into_iter().chain(words.split(' '));
    let Command::Lease(args) = Cli::try_parse_from(all).unwrap().command else { panic!("{words}") };
    curl_at("http://n:1", &request(&args.command))
}

#[test]
fn each_command_is_one_documented_request() {
    let cases = [
        ("keepalive 7", "curl -sS -X POST http://n:1/v1/leases/7/keepalive"),
        ("revoke 7", "curl -sS -X DELETE http://n:1/v1/leases/7"),
        ("get 7", "curl -sS http://n:1/v1/leases/7"),
        ("keys 7 --limit 2", "curl -sS 'http://n:1/v1/leases/7/keys?limit=2'"),
        ("list", "curl -sS http://n:1/v1/leases"),
    ];
    for (words, expected) in cases {
        assert_eq!(curl(words), expected);
    }
    let grant = curl("grant 30s");
    assert!(grant.contains("{\"ttl\":\"30s\"}") && grant.ends_with("/v1/leases"), "{grant}");
}
