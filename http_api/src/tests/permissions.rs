//! No request reads, changes or counts a key outside its user's permissions.
//!
//! A user with random grants sends the same random requests to two clusters, which differ only in the
//! keys that the user may not read. The responses must be equal, and keys that it may not write must
//! stay as they were.
use super::access::{Gateway, text};
use crate::operation::Audience;
use crate::routes;
use proptest::prelude::*;
use proptest::sample::select;
use proptest::test_runner::{Config, RngAlgorithm, TestRng, TestRunner};
use serde_json::{Value, json};
use std::cell::RefCell;
use std::collections::BTreeSet;

const KEYS: &[&str] = &["a", "aa", "ab", "b", "m", "ma", "mb", "z"];
const PREFIXES: &[&str] = &["", "a", "a", "aa", "m", "m"];
const SPACES: &[&str] = &["kv", "raw"];
const LEVELS: &[&str] = &["read", "write", "admin"];
/// Fields that differ between any two clusters, by the ends of their names.
const VOLATILE: &[&str] =
    &["request_id", "version", "_ts", "_at", "_ms", "txn", "lease", "cursor", "detail", "type"];
/// Operations whose requests name no keys. `access.rs` and `indexes.rs` check those that return keys.
const WITHOUT_KEYS: &[&str] = &[
    "auth_whoami",
    "timestamps",
    "limits",
    "version",
    "txns_begin",
    "txns_status",
    "txns_rollback",
    "txns_commit",
    "txns_keepalive",
    "leases_grant",
    "leases_list",
    "leases_get",
    "leases_revoke",
    "leases_keys",
    "leases_keepalive",
    "modules_list",
    "modules_get",
    "keep_together",
    "indexes_list",
    "indexes_get",
];

/// Space, prefix and level.
type Grant = (&'static str, &'static str, &'static str);
/// Two keys, and a choice among the forms of a request.
type Draw = (&'static str, &'static str, usize);

fn step(&(a, b, form): &Draw) -> Value {
    let steps = [
        json!({"get": {"key": a}}),
        json!({"scan": {"prefix": a}}),
        json!({"scan": {"start": a.min(b), "end": format!("{}0", a.max(b)), "reverse": true}}),
        json!({"put": {"key": a, "value": "5"}}),
        json!({"insert": {"key": a, "value": "6"}}),
        json!({"delete": {"key": a}}),
        json!({"add": {"key": a, "by": 1}}),
        json!({"lock": {"keys": [a, b]}}),
        json!({"take": {"prefix": a, "limit": 2}}),
        json!({"touch": {"key": a, "ttl": "1h"}}),
        json!({"patch": {"key": a, "ops": [{"op": "increment", "path": "", "value": 1}]}}),
    ];
    steps[form % steps.len()].clone()
}

/// Returns the request for `operation`. `ID` stands for a new transaction or lease.
fn sample(operation: &crate::operation::Operation, draw: &Draw) -> (String, String) {
    let &(a, b, form) = draw;
    let (low, high) = (a.min(b), format!("{}0", a.max(b)));
    let (range, query) = match form % 4 {
        0 => (json!({ "start": low, "end": high }), format!("start={low}&end={high}")),
        1 => (json!({ "start": a }), format!("start={a}")),
        _ => (json!({ "prefix": a }), format!("prefix={a}")),
    };
    let with = |mut body: Value, name: &str, value: Value| {
        body[name] = value;
        body.to_string()
    };
    let row = |key| json!({ "key": key, "value": "4" });
    let name = operation.name.trim_start_matches("kv_").trim_start_matches("raw_");
    let (query, body) = match name {
        "key_get" | "key_delete" | "history" => (String::new(), String::new()),
        "key_put" if operation.name == "kv_key_put" && form % 2 == 0 => ("lease=ID".to_owned(), "3".to_owned()),
        "key_put" => (String::new(), "3".to_owned()),
        "key_touch" => ("ttl=1h".to_owned(), String::new()),
        "scan_get" | "locks" => (query, String::new()),
        "watch" => (format!("{query}&initial&from={0}&until={0}", 1_u64 << 60), String::new()),
        "diff" => (format!("{query}&from={0}&to={0}", 1_u64 << 60), String::new()),
        "keep_together_delete" => (format!("prefix={a}"), String::new()),
        _ => (String::new(), match name {
            "batch_get" | "batch_delete" => json!({ "keys": [a, b] }).to_string(),
            "take" => json!({ "prefix": a, "limit": 2 }).to_string(),
            "batch_put" => json!({ "items": [row(a), row(b)] }).to_string(),
            "touch" => json!({ "keys": [a, b], "ttl": "1h" }).to_string(),
            "import" => format!("{}\n{}\n", row(a), row(b)),
            "scan_post" | "checksum" | "locks_resolve" => range.to_string(),
            "delete_range" => with(range, "dry_run", json!(form % 3 == 0)),
            "query" => json!({ "from": range, "agg": [{ "count": {} }, { "checksum": {} }] }).to_string(),
            "cas" => json!({ "key": a, "expect": { "value": "1" }, "put": "2" }).to_string(),
            "txn" => json!({ "if": [{ "key": b, "exists": true }], "then": [step(draw)], "else": [step(&(b, a, form / 10))] }).to_string(),
            "txns_ops" => json!({ "ops": [step(draw)] }).to_string(),
            "keep_together_put" => json!({ "prefix": a }).to_string(),
            other => panic!("the new operation {other} needs a sample here"),
        }),
    };
    let path = operation.path.replace("{key:.*}", a).replace("{id}", "ID");
    (format!("{} {path}?{query}", operation.verb.as_str()), body)
}

fn stable(value: &mut Value) {
    match value {
        Value::Object(fields) => {
            fields.retain(|name, _| !VOLATILE.iter().any(|end| name.ends_with(end)));
            fields.values_mut().for_each(stable);
        }
        Value::Array(items) => items.iter_mut().for_each(stable),
        _ => {}
    }
}

fn may(grants: &[Grant], level: &str, (space, key): (&str, &str)) -> bool {
    let rank = |level: &str| LEVELS.iter().position(|it| *it == level);
    grants
        .iter()
        .any(|grant| grant.0 == space && key.starts_with(grant.1) && rank(grant.2) >= rank(level))
}

struct Cluster<'a> {
    gateway: &'a Gateway,
    token: String,
    grants: &'a [Grant],
}

impl<'a> Cluster<'a> {
    /// In the `other` cluster, each key that the user may not read is missing or has another value.
    async fn prepare(gateway: &'a Gateway, grants: &'a [Grant], is_other: bool) -> Self {
        for (space, (number, key)) in
            SPACES.iter().flat_map(|space| KEYS.iter().enumerate().map(move |it| (space, it)))
        {
            let (method, value) = match is_other && !may(grants, "read", (space, key)) {
                false => ("PUT", "1"),
                true if number % 2 == 0 => ("PUT", "a secret"),
                true => ("DELETE", ""),
            };
            gateway.ok("", &format!("{method} /v1/{space}/keys/{key}"), value).await;
        }
        let role = grants.iter().map(
            |(space, prefix, allow)| json!({ "space": space, "prefix": prefix, "allow": allow }),
        );
        Self {
            gateway,
            token: gateway.user("ann", json!({ "grants": role.collect::<Vec<_>>() })).await,
            grants,
        }
    }

    async fn protected_rows(&self) -> Vec<Value> {
        let mut rows = Vec::new();
        for space in SPACES {
            let all = self.gateway.ok("", &format!("GET /v1/{space}/scan"), "").await;
            let is_protected =
                |row: &&Value| !may(self.grants, "write", (space, &text(&row["key"])));
            rows.extend(all["items"].as_array().unwrap().iter().filter(is_protected).cloned());
        }
        rows
    }

    /// Returns the response, and those of the requests that end its transaction or lease.
    async fn run(&self, line: &str, body: &str) -> Vec<Value> {
        let send = async |line: &str, body: &str| {
            let response = self.gateway.send(&self.token, line, body).await;
            let last = response.body.trim_ascii().rsplit(|byte| *byte == b'\n').next().unwrap();
            serde_json::from_slice::<Value>(last).unwrap()
        };
        let (begin, field, ends): (_, _, &[&str]) = match line {
            _ if line.contains("txns/ID") => {
                (("POST /v1/txns", "{}"), "txn", &["POST /v1/txns/ID/commit"])
            }
            _ if line.contains("lease=ID") => (
                ("POST /v1/leases", r#"{"ttl":"1h"}"#),
                "lease",
                &["GET /v1/leases/ID/keys", "DELETE /v1/leases/ID"],
            ),
            _ => return vec![send(line, body).await],
        };
        let begun = send(begin.0, begin.1).await;
        let Some(id) = begun[field].as_str() else { return vec![begun] };
        let mut responses = vec![send(&line.replace("ID", id), body).await];
        for end in ends {
            responses.push(send(&end.replace("ID", id), "").await);
        }
        responses
    }
}

#[test]
fn no_request_reaches_beyond_its_permissions() {
    let is_tested = |it: &&crate::operation::Operation| {
        matches!(it.audience, Audience::Users | Audience::KeyAdmins)
            && !WITHOUT_KEYS.contains(&it.name)
    };
    let operations: Vec<_> = routes::all().into_iter().filter(is_tested).collect();
    let grants = prop::collection::vec((select(SPACES), select(PREFIXES), select(LEVELS)), 1..5);
    let draws =
        prop::collection::vec((select(KEYS), select(KEYS), 0..100_usize), operations.len() * 2);
    let system = actix_web::rt::System::new();
    let gateways = system.block_on(async { [Gateway::new().await, Gateway::new().await] });
    let seen = RefCell::new(BTreeSet::new());
    let check = async |grants: &[Grant], draws: &[Draw]| {
        let one = Cluster::prepare(&gateways[0], grants, false).await;
        let other = Cluster::prepare(&gateways[1], grants, true).await;
        let before = one.protected_rows().await;
        for (operation, draw) in operations.iter().cycle().zip(draws) {
            let (line, body) = sample(operation, draw);
            let mut responses = [one.run(&line, &body).await, other.run(&line, &body).await];
            responses.iter_mut().flatten().for_each(stable);
            let first = &responses[0][0];
            seen.borrow_mut().insert((
                operation.name,
                first.get("error").unwrap_or(first)["code"].as_str().map(str::to_owned),
            ));
            // A history also shows the versions of earlier cases, when the grants were different.
            if operation.name != "kv_history" || !may(grants, "read", ("kv", draw.0)) {
                assert_eq!(responses[0], responses[1], "{line} {body}");
            }
        }
        assert_eq!(one.protected_rows().await, before);
    };
    let cases = std::env::var("PROPTEST_CASES").map_or(48, |cases| cases.parse().unwrap());
    let config =
        Config { cases, max_shrink_iters: 0, failure_persistence: None, ..Config::default() };
    let mut runner =
        TestRunner::new_with_rng(config, TestRng::deterministic_rng(RngAlgorithm::ChaCha));
    let result = runner.run(&(grants, draws), |(grants, draws)| {
        system.block_on(check(&grants, &draws));
        Ok(())
    });
    result.unwrap();
    for operation in operations {
        for code in [None, Some("PREFIX_FORBIDDEN".to_owned())] {
            assert!(
                seen.borrow().contains(&(operation.name, code.clone())),
                "{} never gave {code:?}",
                operation.name
            );
        }
    }
}
