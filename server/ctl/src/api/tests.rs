//! Tests for formatting URLs, curl commands and problems.
use super::{ApiRequest, Body, Problem, curl_line};
use crate::cli::tests::Cli;
use clap::Parser;
use reqwest::Method;
use serde_json::json;
use troupe_terminal::exit::Exit;
use troupe_types::Code;

const NODE: &str = "http://127.0.0.1:20180";

pub(crate) fn curl_at(url: &str, request: &ApiRequest) -> String {
    curl_line(&Cli::parse_from(["troupe", "--url", url, "query"]).client, request)
}

/// Checks the curl line of each command in `src/GROUP/testdata/curl.txt`. `request` receives the
/// words that follow `troupe GROUP`.
pub(crate) fn check_curl(group: &str, request: impl Fn(&str) -> ApiRequest) {
    let path = format!("{}/src/{group}/testdata/curl.txt", env!("CARGO_MANIFEST_DIR"));
    let golden = std::fs::read_to_string(&path).unwrap();
    let prompt = format!("$ troupe {group} ");
    let mut printed = String::new();
    for words in golden.lines().filter_map(|line| line.strip_prefix(prompt.as_str())) {
        let curl = curl_at("http://n:1", &request(words));
        printed.push_str(&format!("{prompt}{words}\n{curl}\n\n"));
    }
    troupe_golden::check_file(path, &printed);
}

#[test]
fn urls_escape_reserved_characters() {
    let request = ApiRequest::get("/v1/raw/scan")
        .with_query("prefix", "a/b c&d=é%")
        .with_optional("limit", Some(5))
        .with_optional::<u64>("cursor", None);
    assert_eq!(
        request.url("127.0.0.1:1/"),
        "http://127.0.0.1:1/v1/raw/scan?prefix=a%2Fb%20c%26d%3D%C3%A9%25&limit=5"
    );
}

#[test]
fn curl_commands_are_equivalent_to_requests() {
    let put = ApiRequest::new(Method::PUT, "/v1/raw/keys/a%2Fb")
        .with_header("If-Match", "\"00ff\"")
        .with_body(Body::Bytes(b"it's".to_vec()));
    let binary =
        ApiRequest::new(Method::PUT, "/v1/raw/keys/b").with_body(Body::Bytes(vec![0, 255]));
    let cases = [
        (ApiRequest::get("/v1/cluster"), "curl -sS http://127.0.0.1:20180/v1/cluster"),
        (
            ApiRequest::new(Method::DELETE, "/v1/stores/4"),
            "curl -sS -X DELETE http://127.0.0.1:20180/v1/stores/4",
        ),
        (
            ApiRequest::post("/v1/raw/get", json!({"keys": ["a"]})),
            "curl -sS -H 'Content-Type: application/json' --data-binary '{\"keys\":[\"a\"]}' \
             http://127.0.0.1:20180/v1/raw/get",
        ),
        (
            put,
            r#"curl -sS -X PUT -H 'If-Match: "00ff"' --data-binary 'it'\''s' http://127.0.0.1:20180/v1/raw/keys/a%2Fb"#,
        ),
        (
            binary,
            "curl -sS -X PUT --data-binary @<(printf '\\x00\\xff') \
             http://127.0.0.1:20180/v1/raw/keys/b",
        ),
        (
            ApiRequest::new(Method::POST, "/v1/raw/import").with_body(Body::File("a b".into())),
            "curl -sS -N -X POST -T 'a b' http://127.0.0.1:20180/v1/raw/import",
        ),
    ];
    for (request, line) in cases {
        assert_eq!(curl_at(NODE, &request), line);
    }
}

#[test]
fn only_writes_leave_an_unknown_outcome() {
    assert!(!ApiRequest::get("/v1/cluster").is_write());
    for reads in ["/v1/raw/scan", "/v1/kv/scan", "/v1/kv/get"] {
        assert!(!ApiRequest::post(reads, json!({})).is_write(), "{reads}");
    }
    assert!(ApiRequest::post("/v1/txn", json!({})).is_write());
    assert!(ApiRequest::post("/v1/raw/cas", json!({})).is_write());
    assert!(ApiRequest::new(Method::DELETE, "/v1/raw/keys/a").is_write());
}

#[test]
fn a_problem_is_displayed_with_its_context() {
    let body = json!({
        "status": 412, "code": "CAS_MISMATCH", "title": "The precondition does not hold",
        "detail": "the value has another ETag", "retryable": false,
        "context": {"current": "00ff"}, "request_id": "r1", "from_the_future": 1,
    });
    let problem = Problem::from_reply(412, body.to_string().as_bytes());
    assert_eq!(
        problem.to_string(),
        "the value has another ETag (CAS_MISMATCH)\n  current: \"00ff\"\n  \
         what to do: Read the key again with `troupe kv get KEY -o json`, recompute your change, \
         and pass the version or ETag to --if-match.\n  request: r1"
    );
}

#[test]
fn a_non_api_error_is_still_displayed() {
    let problem = Problem::from_reply(502, b"<html>bad gateway</html>");
    assert_eq!(problem.code, "HTTP_502");
    assert!(problem.to_string().contains("<html>bad gateway</html>"));
    assert_eq!(Exit::of_problem(&problem.code, problem.status), Exit::Failed);
}

fn displayed(code: Code, detail: &str) -> String {
    let body = json!({"code": code.as_str(), "title": "Title", "detail": detail});
    Problem::from_reply(400, body.to_string().as_bytes()).to_string()
}

#[test]
fn an_error_is_stated_once() {
    let cases = [
        (Code::StoreNotFound, "there is no Store 9", "there is no Store 9 (STORE_NOT_FOUND)"),
        (Code::StoreNotFound, "", "Title (STORE_NOT_FOUND)"),
        (Code::ConfirmationNeeded, "see GET /v1/cluster", "Title (CONFIRMATION_NEEDED)"),
    ];
    for (code, detail, first_line) in cases {
        assert_eq!(displayed(code, detail).lines().next(), Some(first_line));
    }
}
