//! Interrupts every write operation at each of its steps, and compares the reported outcome with
//! the actual state.
use super::fake::{Cut, Fake, app, gateway_with_sessions, request, send};
use super::txn_codes::put_of;
use crate::routes;
use futures::StreamExt as _;
use serde_json::{Value, json};
use troupe_config::Config;
use troupe_types::Timestamp;
use troupe_types::key::txn_key;
use troupe_types::txn::TxnCommand;

/// Method, path and body. `TXN` is replaced by the transaction or lease created during setup.
type Request = (&'static str, &'static str, &'static str);

const ROWS: Request = (
    "POST",
    "/v1/txn",
    r#"{"then":[{"put":{"key":"a","value":"1"}},{"put":{"key":"z","value":"1"}}]}"#,
);
const RAW_ROWS: Request =
    ("POST", "/v1/raw/put", r#"{"items":[{"key":"a","value":"1"},{"key":"z","value":"1"}]}"#);
const TWO_ROWS: &str = r#"{"items":[{"key":"a","value":"2"},{"key":"z","value":"2"}]}"#;
const TWO_LINES: &str = "{\"key\":\"a\",\"value\":\"2\"}\n{\"key\":\"z\",\"value\":\"2\"}\n";
const TOUCH: &str = r#"{"keys":["a","z"],"ttl":"2h"}"#;
const MODULE: Request = ("PUT", "/v1/modules/m", super::modules::ANSWER);
const LEASE: Request = ("POST", "/v1/leases", r#"{"ttl":"5h"}"#);
const LEASED: Request = ("PUT", "/v1/kv/keys/a?lease=TXN", "1");
const TWO_KEYS: &str = r#"{"keys":["a","z"]}"#;
const BEGIN: Request = ("POST", "/v1/txns", r#"{"mode":"pessimistic"}"#);
const OPS: Request = (
    "POST",
    "/v1/txns/TXN/ops",
    r#"{"ops":[{"put":{"key":"a","value":"2"}},{"put":{"key":"z","value":"2"}}]}"#,
);

const FEED: Request = ("POST", "/v1/feeds", r#"{"name":"f","to":"http://hook/"}"#);
const PAUSE: Request = ("POST", "/v1/jobs/f/pause", "");
const FLASHBACK: &str = r#"{"name":"f","range":{"prefix":"a"},"to":"-1ms"}"#;
/// The first batch of feed 1, which deletes `a` and `z`.
const BATCH: &str = "\x02\0\x02\x01\x05x\0\0\0a\0\0\x01\x05x\0\0\0z\0\0\x01\x01\x02\0\x01\x02\x02";

pub(super) const JOIN: &str = r#"{"secret":"s","http":"a:1","grpc":"a:2","version":"1","identities":["7"],"public_key":
    "3059301306072a8648ce3d020106082a8648ce3d030107034200040a00eff8dfebd6c57c24a7bb1889e179e22631cce24b2a7761fefb4edeb22750261d6c72687b237d59233d1dc545be45dbcd314525f549318c9ab9f93e27fe2e"}"#;

/// Returns the setup requests and a sample request for `operation`.
fn sample(operation: &str) -> (Vec<Request>, Request) {
    let barrier = ("PUT", "/v1/gc/barriers/backup", r#"{"at":"-1m","ttl":"1h"}"#);
    let placement = ("PUT", "/v1/placement/rules/a/b", r#"{"replicas":[{"count":1}]}"#);
    let home = ("PUT", "/v1/homes", r#"{"prefix":"eu/","in":["eu"]}"#);
    let rule = ("PUT", "/v1/keep-together", r#"{"prefix":"user/","delimiter":"/"}"#);
    let index = ("PUT", "/v1/indexes/a", r#"{"prefix":"user/","fields":["json.age"]}"#);
    let (role, user) = (("PUT", "/v1/auth/roles/app", "{}"), ("PUT", "/v1/auth/users/ann", "{}"));
    let token = ("POST", "/v1/auth/tokens", r#"{"user":"admin"}"#);
    match operation {
        "kv_key_put" => (vec![ROWS], ("PUT", "/v1/kv/keys/a", "2")),
        "kv_key_delete" => (vec![ROWS], ("DELETE", "/v1/kv/keys/a", "")),
        "kv_batch_put" => (vec![ROWS], ("POST", "/v1/kv/put", TWO_ROWS)),
        "kv_batch_delete" => (vec![ROWS], ("POST", "/v1/kv/delete", TWO_KEYS)),
        "kv_import" => (vec![ROWS], ("POST", "/v1/kv/import", TWO_LINES)),
        "kv_delete_range" => {
            (vec![ROWS], ("POST", "/v1/kv/delete-range", r#"{"start":"a","end":"zz"}"#))
        }
        "txn" => (
            vec![ROWS],
            (
                "POST",
                "/v1/txn",
                r#"{"then":[{"add":{"key":"a","by":1}},{"add":{"key":"z","by":1}}]}"#,
            ),
        ),
        "kv_key_touch" => (vec![ROWS], ("PATCH", "/v1/kv/keys/a?ttl=2h", "")),
        "kv_take" => {
            (vec![ROWS], ("POST", "/v1/kv/take?wait=1s", r#"{"start":"a","end":"zz","limit":2}"#))
        }
        "kv_touch" => (vec![ROWS], ("POST", "/v1/kv/touch", TOUCH)),
        "raw_key_touch" => (vec![RAW_ROWS], ("PATCH", "/v1/raw/keys/a?ttl=2h", "")),
        "raw_touch" => (vec![RAW_ROWS], ("POST", "/v1/raw/touch", TOUCH)),
        "indexes_create" => (vec![], index),
        "indexes_drop" => (vec![index], ("DELETE", "/v1/indexes/a", "")),
        "leases_grant" => (vec![], LEASE),
        "leases_keepalive" => (vec![LEASE], ("POST", "/v1/leases/TXN/keepalive", "")),
        "leases_revoke" => (vec![LEASE, LEASED], ("DELETE", "/v1/leases/TXN", "")),
        "flashbacks_create" => (vec![], ("POST", "/v1/flashbacks", FLASHBACK)),
        "feeds_create" => (vec![], FEED),
        "feeds_apply" => (vec![ROWS], ("POST", "/v1/feeds/apply", BATCH)),
        "jobs_pause" => (vec![FEED], PAUSE),
        "jobs_resume" => (vec![FEED, PAUSE], ("POST", "/v1/jobs/f/resume", "")),
        "jobs_finish" => (vec![FEED], ("POST", "/v1/jobs/f/finish", "")),
        "jobs_delete" => (vec![FEED], ("DELETE", "/v1/jobs/f", "")),
        "modules_put" => (vec![], MODULE),
        "modules_delete" => (vec![MODULE], ("DELETE", "/v1/modules/m", "")),
        "txns_begin" => (vec![], BEGIN),
        "txns_ops" => (vec![ROWS, BEGIN], OPS),
        "txns_keepalive" => (vec![ROWS, BEGIN, OPS], ("POST", "/v1/txns/TXN/keepalive", "")),
        "txns_rollback" => (vec![ROWS, BEGIN, OPS], ("DELETE", "/v1/txns/TXN", "")),
        "txns_commit" => (vec![ROWS, BEGIN, OPS], ("POST", "/v1/txns/TXN/commit", "")),
        "locks_resolve" => (vec![ROWS], ("POST", "/v1/locks/resolve", r#"{"began_by":"-1ms"}"#)),
        "gc_advance" => (vec![], ("POST", "/v1/gc", r#"{"safe_point":"4503599627370496"}"#)),
        "gc_barrier_put" => (vec![], barrier),
        "gc_barrier_delete" => (vec![barrier], ("DELETE", "/v1/gc/barriers/backup", "")),
        "raw_key_put" => (vec![RAW_ROWS], ("PUT", "/v1/raw/keys/a", "2")),
        "raw_key_delete" => (vec![RAW_ROWS], ("DELETE", "/v1/raw/keys/a", "")),
        "raw_batch_put" => (vec![RAW_ROWS], ("POST", "/v1/raw/put", TWO_ROWS)),
        "raw_batch_delete" => (vec![RAW_ROWS], ("POST", "/v1/raw/delete", TWO_KEYS)),
        "raw_cas" => (
            vec![RAW_ROWS],
            ("POST", "/v1/raw/cas", r#"{"key":"a","expect":{"value":"1"},"put":"2"}"#),
        ),
        "raw_import" => (vec![RAW_ROWS], ("POST", "/v1/raw/import", TWO_LINES)),
        "raw_delete_range" => {
            (vec![RAW_ROWS], ("POST", "/v1/raw/delete-range", r#"{"start":"a","end":"zz"}"#))
        }
        "store_drain" => (vec![], ("PATCH", "/v1/stores/1", r#"{"state":"leaving"}"#)),
        "store_remove" => (vec![], ("DELETE", "/v1/stores/1", "")),
        "lost_ranges_give_up" => (vec![], ("DELETE", "/v1/lost-ranges?plan=0", "")),
        "region_add_peer" => (vec![], ("POST", "/v1/regions/2/add-peer", r#"{"store":2}"#)),
        "region_remove_peer" => (vec![], ("POST", "/v1/regions/2/remove-peer", r#"{"store":1}"#)),
        "region_move_peer" => (vec![], ("POST", "/v1/regions/2/move-peer", r#"{"from":1,"to":2}"#)),
        "region_transfer_leader" => {
            (vec![], ("POST", "/v1/regions/2/transfer-leader", r#"{"store":1}"#))
        }
        "region_release" => {
            (vec![], ("POST", "/v1/regions/2/quarantine/release", r#"{"store":1}"#))
        }
        "region_split" => (vec![], ("POST", "/v1/regions/2/split", r#"{"keys":["g"]}"#)),
        "region_merge" => (vec![], ("POST", "/v1/regions/2/merge", "{}")),
        "region_consistency_check" => (vec![], ("POST", "/v1/regions/2/consistency-check", "")),
        "boundary_unpin" => (vec![], ("DELETE", "/v1/boundaries?key=m", "")),
        "keep_together_put" => (vec![], rule),
        "keep_together_delete" => (vec![rule], ("DELETE", "/v1/keep-together?prefix=user/", "")),
        "config_put" => {
            (vec![], ("PUT", "/v1/config", r#"{"settings":{"schedule.balance":false}}"#))
        }
        "operator_cancel" => (
            vec![("POST", "/v1/regions/2/add-peer", r#"{"store":2}"#)],
            ("DELETE", "/v1/operators/1", ""),
        ),
        "scheduler_put" => (vec![], ("PUT", "/v1/schedulers/learners", r#"{"enabled":false}"#)),
        "scheduler_delete" => (vec![], ("DELETE", "/v1/schedulers/learners", "")),
        "scheduler_pause" => (vec![], ("POST", "/v1/schedulers/learners/pause?for=1m", "")),
        "placement_rule_put" => (vec![], placement),
        "placement_rule_delete" => (vec![placement], ("DELETE", "/v1/placement/rules/a/b", "")),
        "home_put" => (vec![], home),
        "home_delete" => (vec![home], ("DELETE", "/v1/homes?prefix=eu/", "")),
        "placement_scatter" => (vec![], ("POST", "/v1/placement/scatter", "{}")),
        "auth_role_put" => (vec![], role),
        "auth_role_delete" => (vec![role], ("DELETE", "/v1/auth/roles/app", "")),
        "auth_user_put" => (vec![], user),
        "auth_user_delete" => (vec![user], ("DELETE", "/v1/auth/users/ann", "")),
        "auth_token_create" => (vec![], token),
        "auth_token_revoke" => (vec![token], ("DELETE", "/v1/auth/tokens/TXN", "")),
        "join_token_create" => (vec![], ("POST", "/v1/join-tokens", "{}")),
        "join_tokens_revoke" => (vec![], ("DELETE", "/v1/join-tokens", "")),
        "join" => (vec![], ("POST", "/v1/join", JOIN)),
        other => panic!("the new operation {other} needs a sample here"),
    }
}

/// Operations that may be partly applied, row by row or Region by Region.
const NON_ATOMIC: [&str; 10] = [
    "jobs_delete",
    "kv_import",
    "kv_delete_range",
    "raw_batch_put",
    "raw_batch_delete",
    "raw_import",
    "raw_delete_range",
    "raw_touch",
    "leases_revoke",
    "locks_resolve",
];

/// Operations that need files, and therefore real time. They store their job as a feed does.
const WITH_FILES: [&str; 3] = ["backups_create", "backups_verify", "restores_create"];

struct Answer {
    status: u16,
    /// Set if the response is an error.
    outcome: Option<String>,
    text: String,
}

/// Captures all the state that the operations can change.
macro_rules! state_of {
    ($app:expr, $fake:expr) => {{
        let raw = send!($app, request("GET", "/v1/raw/scan")).json();
        let kv = send!($app, request("GET", "/v1/kv/scan")).json();
        let rows = |page: &Value| -> Vec<Value> {
            let items = page["items"].as_array().unwrap_or_else(|| panic!("{page}"));
            items.iter().map(|row| json!([row["key"], row["value"], row["ttl_ms"].is_u64()])).collect()
        };
        let leases = send!($app, request("GET", "/v1/leases")).json();
        let modules = send!($app, request("GET", "/v1/modules")).json();
        let rules = send!($app, request("GET", "/v1/keep-together")).json();
        let job = send!($app, request("GET", "/v1/jobs/f")).json();
        let operators = $fake.operators.lock().unwrap();
        let gc = $fake.gc.lock().unwrap();
        // A job's barrier may outlive it, and expires.
        let barriers: Vec<&str> = gc.barriers.iter().map(|one| &one.service[..]).filter(|it| !it.starts_with("job.")).collect();
        json!({
            "raw": rows(&raw),
            "kv": rows(&kv),
            "leases": leases["items"].as_array().map(Vec::len),
            "store": format!("{:?}", $fake.store_state.lock().unwrap()),
            "operators": operators.iter().map(|one| format!("{:?}", one.request)).collect::<Vec<_>>(),
            "safe_point": gc.txn_safe_point.get(),
            "job": job["state"],
            "barriers": barriers,
            "pins": $fake.pins.lock().unwrap().len(),
            "scheduled": $fake.scheduled.lock().unwrap().len(),
            "homes": $fake.homes.lock().unwrap().len(),
            "modules": modules["items"],
            "rules": rules["items"],
            "indexes": format!("{:?}", $fake.catalog.lock().unwrap().indexes),
            "access": $fake.access.lock().unwrap().version,
        })
    }};
}

/// Leaves a lock from an abandoned transaction.
fn leave_lock(fake: &Fake) {
    let command = TxnCommand::Prewrite(put_of(&txn_key(0, b"lost"), Timestamp(1 << 59)));
    fake.store.execute(&command).expect("the key should be unlocked");
}

/// Runs `operation` with the fault `cut`. Returns the initial state, the response and the final
/// state, or `None` if the operation finished before reaching the fault.
async fn run(operation: &str, cut: Option<Cut>) -> Option<(Value, Answer, Value)> {
    let (state, fake) = gateway_with_sessions(Config::default());
    let app = app!(state);
    let (before, (method, path, body)) = sample(operation);
    if operation.starts_with("home_") {
        fake.upgrade();
    }
    let mut txn = String::new();
    for (method, path, body) in before {
        let path = path.replace("TXN", &txn);
        let done = send!(app, request(method, &path).set_payload(body));
        assert!(done.status.is_success(), "{operation}: {:?}", done.body);
        let reply = done.json();
        let id = reply["txn"].as_str().or(reply["lease"].as_str()).or(reply["id"].as_str());
        txn = id.unwrap_or(&txn).to_owned();
    }
    fake.pins.lock().unwrap().push(txn_key(0, b"m"));
    if operation == "locks_resolve" {
        leave_lock(&fake);
    }
    let was = state_of!(app, fake);
    fake.cut(cut);
    let between = if path.contains('?') { '&' } else { '?' };
    let timeout = if cut.is_some() { "300ms" } else { "10s" };
    let uri = format!("{}{between}timeout={timeout}", path.replace("TXN", &txn));
    let seen = send!(app, request(method, &uri).set_payload(body));
    let was_cut = fake.heal();
    if cut.is_some() && !was_cut {
        return None;
    }
    let text = String::from_utf8_lossy(&seen.body).into_owned();
    // A stream reports its result in the last line.
    let last: Value = serde_json::from_str(text.lines().last().unwrap_or("{}")).unwrap_or_default();
    let problem = if last["error"].is_object() { &last["error"] } else { &last };
    let outcome = problem.get("code").and(problem["outcome"].as_str()).map(str::to_owned);
    let answer = Answer { status: seen.status.as_u16(), outcome, text };
    // Let background work finish and abandoned locks expire.
    for _ in 0..100 {
        tokio::task::yield_now().await;
    }
    fake.let_locks_expire();
    let is = state_of!(app, fake);
    Some((was, answer, is))
}

/// Describes how the response contradicts the actual state, if it does.
fn flaw(
    operation: &str,
    (was, answer, is): &(Value, Answer, Value),
    done: &Value,
) -> Option<String> {
    let in_parts = NON_ATOMIC.contains(&operation);
    let is_true = match (&answer.outcome, answer.status) {
        (None, 207) => in_parts,
        // A lease's remaining keys are deleted later.
        (None, _) => is == done || (in_parts && answer.text.contains("\"done\":false")),
        (Some(outcome), _) => match &outcome[..] {
            "applied" => is == done,
            "not_applied" | "none" => is == was,
            "unknown" => in_parts || is == done || is == was,
            _ => false,
        },
    };
    let Answer { status, text, .. } = answer;
    (!is_true).then(|| format!("{status} {text}\n  before {was}\n  now    {is}\n  done   {done}"))
}

#[actix_web::test]
async fn interrupted_operations_report_accurate_outcomes() {
    // On real time, a busy machine lets requests time out before they reach their fault.
    tokio::time::pause();
    let operations =
        routes::all().into_iter().filter(|it| it.writes && !WITH_FILES.contains(&it.name));
    let checked = operations.map(|operation| async move {
        let (name, mut flaws) = (operation.name, Vec::new());
        let (_, answer, done) = run(name, None).await.expect("a run without a fault completes");
        if answer.outcome.is_some() && name != "store_remove" {
            return (0, vec![format!("{name}: {}", answer.text)]);
        }
        for at in 0.. {
            let variants = [(false, false), (false, true), (true, false), (true, true)];
            let runs = variants.map(|(takes_effect, lasts)| {
                let cut = Cut { at, takes_effect, lasts };
                async move { (cut, run(name, Some(cut)).await) }
            });
            let runs = futures::future::join_all(runs).await;
            let is_over = runs.iter().all(|(_, seen)| seen.is_none());
            for (cut, seen) in runs {
                let flaw = seen.and_then(|seen| flaw(name, &seen, &done));
                flaws.extend(flaw.map(|flaw| format!("{name}, {cut:?}: {flaw}")));
            }
            if is_over {
                return (at, flaws);
            }
        }
        unreachable!("every operation has a finite number of steps")
    });
    let checked: Vec<(usize, Vec<String>)> =
        futures::stream::iter(checked).buffer_unordered(16).collect().await;
    let flaws: Vec<String> = checked.iter().flat_map(|(_, flaws)| flaws.clone()).collect();
    assert!(flaws.is_empty(), "{}", flaws.join("\n\n"));
    let cuts: usize = checked.iter().map(|(cuts, _)| cuts).sum();
    assert!(cuts > 30, "only {cuts} steps were interrupted");
}
