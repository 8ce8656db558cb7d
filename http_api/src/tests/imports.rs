//! Imports that are large enough to be ingested.
mod sorting;

use super::fake::{Fake, PdFails, app, gateway, parts, request, send};
use super::streams::{last_line, read_until};
use crate::state::HttpState;
use serde_json::{Value, json};
use std::io::Write;
use std::net::{TcpListener, TcpStream};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use troupe_config::Config;
use troupe_types::RegionError;
use troupe_types::error::BusyReason;
use troupe_types::key::txn_key;
use troupe_types::pd::indexes::{Index, IndexDefinition, IndexState};
use troupe_types::pd::{PdError, PdRequest};
use troupe_types::txn::TxnCommand;

/// 99 such values fill a batch, and four batches fill a run.
const VALUE_BYTES: usize = 10_000;

/// Returns a line for each key, with a value that holds its position.
fn lines(keys: impl IntoIterator<Item = String>) -> String {
    let padding = "x".repeat(VALUE_BYTES);
    let line = |(at, key)| format!("{{\"key\":\"{key}\",\"value\":\"{at}{padding}\"}}\n");
    keys.into_iter().enumerate().map(line).collect()
}

/// Returns unsorted keys in both Regions. Some repeat within a batch, and some from run to run.
fn mixed_keys() -> impl Iterator<Item = String> {
    (0..700)
        .map(|i| if i % 10 == 0 { format!("z{}", i % 30) } else { format!("a{}", i * 37 % 299) })
}

/// Allows ingestion, except of transactional keys from `refused` on. The flag says whether it was used.
fn allow_ingestion(fake: &Fake, refused: &'static [u8]) -> Arc<AtomicBool> {
    fake.upgrade();
    let was_used = Arc::new(AtomicBool::new(false));
    let flag = was_used.clone();
    *fake.instead_of_txn.lock().unwrap() = Some(Box::new(move |_, command| {
        let TxnCommand::Ingest(piece) = command else { return None };
        flag.store(true, Ordering::Relaxed);
        let refusal = RegionError::EntryTooLarge { actual: 9, limit: 8 };
        (piece.span.start >= txn_key(0, refused)).then_some(Err(refusal))
    }));
    was_used
}

/// Returns the last lines of the import, and of an export after it.
async fn import(state: &Arc<HttpState>, space: &str, text: &str) -> (Value, Value) {
    let app = app!(state);
    let import = request("POST", &format!("/v1/{space}/import?timeout=60s"));
    let mut last = last_line(&send!(app, import.set_payload(text.to_owned())).body);
    last["error"]["request_id"] = Value::Null;
    let export = request("GET", &format!("/v1/{space}/scan?timeout=60s"));
    let export = send!(app, export.insert_header(("accept", "application/x-ndjson")));
    let mut exported = last_line(&export.body);
    exported["read_ts"] = Value::Null;
    (last, exported)
}

#[actix_web::test]
async fn ingestion_gives_the_same_rows_counts_and_errors_as_ordinary_writes() {
    let expired = json!({"key": "z0", "value": "", "expires_at_ms": 1});
    let brief = json!({"key": "brief", "value": "", "ttl": "1h"});
    for (space, ending) in [("kv", ""), ("raw", "{\"key\":\"no value\"}\n")] {
        let text = format!("{}{expired}\n{brief}\n{ending}", lines(mixed_keys()));
        let [(old, _), (new, fake)] = [(); 2].map(|()| gateway(Config::default()));
        let was_used = allow_ingestion(&fake, b"~");
        let result = import(&new, space, &text).await;
        assert_eq!(result, import(&old, space, &text).await);
        assert_eq!(result.0["rows"], 701);
        assert!(was_used.load(Ordering::Relaxed));
        let app = app!(new);
        let row = send!(app, request("GET", &format!("/v1/{space}/keys/brief"))).json();
        assert!(row["ttl_ms"].is_u64(), "{row}");
    }
}

#[actix_web::test]
async fn rows_under_an_index_or_beside_scarce_memory_are_written_as_transactions() {
    let text = lines(mixed_keys().take(400));
    let expected = import(&gateway(Config::default()).0, "kv", &text).await;
    for is_indexed in [true, false] {
        let (folder, mut config) = (tempfile::tempdir().unwrap(), Config::default());
        config.node.data = vec![folder.path().into()];
        let (state, fake) = gateway(config);
        let (was_used, others) = (allow_ingestion(&fake, b"~"), state.admission.memory.share());
        if is_indexed {
            let (prefix, fields) = (txn_key(0, b""), vec![vec!["n".to_owned()]]);
            let definition = IndexDefinition { name: "n".to_owned(), prefix, fields };
            let index = Index { id: 7, definition, state: IndexState::WriteOnly };
            fake.catalog.lock().unwrap().indexes = vec![index];
        } else {
            others.hold(state.parts.config.limits.in_flight_bytes.bytes() / 2);
        }
        assert_eq!(import(&state, "kv", &text).await, expected);
        assert!(!was_used.load(Ordering::Relaxed));
    }
}

#[actix_web::test]
async fn a_run_that_may_span_many_regions_is_written_in_batches() {
    let (state, fake) = gateway(Config::default());
    let was_used = allow_ingestion(&fake, b"~");
    let fails: PdFails = |request| {
        let error = PdError::Unavailable { why: "no leader".to_owned() };
        matches!(request, PdRequest::Regions { limit: 65, .. }).then_some(error)
    };
    *fake.pd_fails.lock().unwrap() = Some(fails);
    assert_eq!(import(&state, "raw", &lines(mixed_keys().take(300))).await.0["rows"], 300);
    assert!(!was_used.load(Ordering::Relaxed));
}

#[actix_web::test]
async fn a_partly_written_run_reports_its_error_and_counts_repeated_keys() {
    let (state, fake) = gateway(Config::default());
    allow_ingestion(&fake, b"z");
    let text = lines((0..350).map(|i| format!("a{}", i / 2)).chain(["z".to_owned()]));
    let (last, export) = import(&state, "kv", &text).await;
    let seen = json!([last["error"]["code"], last["rows"], last["line"], export["rows"]]);
    assert_eq!(seen, json!(["TOO_LARGE", 350, 3 * 99 + 1, 175]));
}

#[actix_web::test]
async fn a_run_does_not_wait_for_a_silent_client() {
    let (parts, fake) = parts(Config::default());
    let was_used = allow_ingestion(&fake, b"~");
    let server = crate::server::start(TcpListener::bind("127.0.0.1:0").unwrap(), parts).unwrap();
    let mut stream = TcpStream::connect(server.address()).unwrap();
    stream.set_read_timeout(Some(Duration::from_secs(20))).unwrap();
    let head = "POST /v1/kv/import HTTP/1.1\r\nhost: localhost\r\ncontent-length: 9999999\r\n\r\n";
    write!(stream, "{head}{}", lines(mixed_keys().take(3 * 99))).unwrap();
    read_until(&mut stream, "{\"rows\":297,");
    assert!(was_used.load(Ordering::Relaxed));
    server.stop(false).await;
}

#[actix_web::test]
async fn an_import_outlasts_a_compaction_that_is_longer_than_its_timeout() {
    let imports = [true, false].map(async |is_in_runs| {
        let (state, fake) = gateway(Config::default());
        let (was_used, others) = (allow_ingestion(&fake, b"~"), state.admission.memory.share());
        if !is_in_runs {
            others.hold(state.parts.config.limits.in_flight_bytes.bytes() / 2);
        }
        fake.is_compacting.store(true, Ordering::Relaxed);
        let app = app!(state);
        let import = request("POST", "/v1/kv/import?timeout=3s");
        let text = lines((0..300).map(|i| format!("a{i:03}")));
        let compaction = async {
            actix_web::rt::time::sleep(Duration::from_secs(10)).await;
            let before = fake.writes.load(Ordering::Relaxed);
            fake.is_compacting.store(false, Ordering::Relaxed);
            before
        };
        let (reply, before) =
            futures::join!(async { send!(app, import.set_payload(text)) }, compaction);
        let last = last_line(&reply.body);
        assert_eq!((&last["done"], &last["rows"]), (&json!(true), &json!(300)), "{last}");
        assert!(fake.writes.load(Ordering::Relaxed) > before, "the import did not wait");
        assert_eq!(was_used.load(Ordering::Relaxed), is_in_runs);
    });
    futures::future::join_all(imports).await;
}

#[actix_web::test]
async fn beside_scarce_memory_an_import_has_one_write_at_a_time() {
    let (state, fake) = gateway(Config::default());
    let others = state.admission.memory.share();
    others.hold(state.parts.config.limits.in_flight_bytes.bytes() / 2);
    let first_keys = Arc::new(Mutex::new(Vec::new()));
    let seen = first_keys.clone();
    // The first writes are repeated, which lets later ones overtake them.
    *fake.instead_of_txn.lock().unwrap() = Some(Box::new(move |_, command| {
        let TxnCommand::Prewrite(prewrite) = command else { return None };
        let mut seen = seen.lock().unwrap();
        seen.push(prewrite.mutations[0].key.clone());
        let busy = RegionError::ServerIsBusy { what: BusyReason::Mailbox, backoff_ms: 100 };
        (seen.len() < 6).then_some(Err(busy))
    }));
    let text = lines((0..300).map(|i| format!("a{i:03}")));
    assert_eq!(import(&state, "kv", &text).await.0["rows"], 300);
    let first_keys = first_keys.lock().unwrap();
    assert!(first_keys.len() > 6 && first_keys.is_sorted(), "{first_keys:?}");
}

/// The rows fit into a share that is never refused, but not with a transaction's overhead.
#[actix_web::test]
async fn a_batch_that_has_been_read_needs_no_further_memory() {
    let (state, _fake) = gateway(Config::default());
    let others = state.admission.memory.share();
    others.hold(state.parts.config.limits.in_flight_bytes.bytes());
    let line = |i| format!("{{\"key\":\"a{i:03}\",\"value\":\"{i:090}\"}}\n");
    let text = String::from_iter((0..512).map(line));
    let app = app!(state);
    let reply = send!(app, request("POST", "/v1/kv/import").set_payload(text));
    let last = last_line(&reply.body);
    assert_eq!((&last["done"], &last["rows"]), (&json!(true), &json!(512)), "{last}");
}
