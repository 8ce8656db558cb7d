//! A golden test of invalid requests and the errors that users see: `testdata/problems.txt`.
use super::fake::{TestResponse, app, gateway_with_sessions, request, send};
use actix_web::test::TestRequest;
use troupe_config::Config;

/// Parses `METHOD [Header: value] path body`. Header and body are optional; `#` starts a comment.
fn parse(line: &str) -> Option<TestRequest> {
    let (method, rest) = line.split_once(' ').filter(|(method, _)| *method != "#")?;
    let (header, rest) = match rest.strip_prefix('[').and_then(|rest| rest.split_once("] ")) {
        Some((header, rest)) => (header.split_once(": "), rest),
        None => (None, rest),
    };
    let (path, body) = rest.split_once(' ').unwrap_or((rest, ""));
    let asked = request(method, path).set_payload(body.to_owned());
    Some(match header {
        Some((name, value)) => asked.insert_header((name, value)),
        None => asked,
    })
}

fn answer(seen: &TestResponse) -> String {
    let status = seen.status.as_u16();
    if status < 400 {
        return status.to_string();
    }
    let problem = seen.json();
    format!("{status} {}: {}", seen.code(), problem["detail"].as_str().unwrap())
}

/// Masks timestamps, which differ between runs.
fn without_timestamps(text: &str) -> String {
    let mut shown = String::new();
    for part in text.split_inclusive(|c: char| !c.is_ascii_digit()) {
        let digits = part.trim_end_matches(|c: char| !c.is_ascii_digit());
        let is_timestamp = digits.len() == 19;
        shown.push_str(if is_timestamp { "<timestamp>" } else { digits });
        shown.push_str(&part[digits.len()..]);
    }
    shown
}

#[actix_web::test]
async fn errors_name_the_cause_and_the_remedy() {
    let (state, _fake) = gateway_with_sessions(Config::default());
    let app = app!(state);
    let (mut printed, mut refused) = (String::new(), 0);
    let golden = include_str!("testdata/problems.txt");
    for line in golden.lines().filter(|line| !line.starts_with("  ")) {
        printed.push_str(&format!("{line}\n"));
        let Some(asked) = parse(line) else { continue };
        let seen = send!(app, asked);
        assert!(seen.status.as_u16() < 500, "{line}: {:?}", seen.body);
        refused += usize::from(seen.status.is_client_error());
        printed.push_str(&format!("  {}\n", without_timestamps(&answer(&seen))));
    }
    assert!(refused >= 40);
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/src/tests/testdata/problems.txt");
    troupe_golden::check_file(path, &printed);
}
