//! Imports in any order, and imports that continue an interrupted one.
use super::lines;
use crate::state::HttpState;
use crate::tests::fake::{Fake, app, gateway, request, send};
use crate::tests::streams::last_line;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::path::Path;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex};
use troupe_config::{ByteSize, Config};
use troupe_types::key::PREFIX_LEN;
use troupe_types::txn::TxnCommand;
use troupe_types::{Key, RegionError};

/// Enough to fill the sorter's buffer twice.
const ROWS: usize = 1100;

/// What the Regions are asked to ingest.
#[derive(Default)]
struct Pieces {
    /// The user keys of each accepted piece.
    keys: Vec<Vec<Key>>,
    /// A piece with this key is refused.
    refused: Option<String>,
}

struct Node {
    state: Arc<HttpState>,
    pieces: Arc<Mutex<Pieces>>,
    fake: Arc<Fake>,
}

impl Node {
    fn new(folder: &Path) -> Self {
        let mut config = Config::default();
        (config.node.data, config.limits.in_flight_bytes) =
            (vec![folder.into()], ByteSize::mib(64));
        let ((state, fake), pieces) = (gateway(config), Arc::<Mutex<Pieces>>::default());
        fake.upgrade();
        let seen = pieces.clone();
        *fake.instead_of_txn.lock().unwrap() = Some(Box::new(move |_, command| {
            let TxnCommand::Ingest(piece) = command else { return None };
            let rows = piece.unpack().unwrap();
            let keys = Vec::from_iter(rows.iter().map(|row| row.key.slice(PREFIX_LEN..)));
            let mut seen = seen.lock().unwrap();
            if seen.refused.as_ref().is_some_and(|refused| keys.iter().any(|key| key == refused)) {
                return Some(Err(RegionError::Malformed { what: "refused by the test".into() }));
            }
            seen.keys.push(keys);
            None
        }));
        Self { state, pieces, fake }
    }

    async fn import(&self, space: &str, query: &str, text: &str) -> Value {
        let import = request("POST", &format!("/v1/{space}/import?timeout=60s{query}"));
        let app = app!(self.state);
        last_line(&send!(app, import.set_payload(text.to_owned())).body)
    }

    /// Returns each stored key, with the position of the line that it came from.
    async fn stored(&self, space: &str) -> BTreeMap<String, usize> {
        let export = request("GET", &format!("/v1/{space}/scan?timeout=60s"));
        let app = app!(self.state);
        let export = send!(app, export.insert_header(("accept", "application/x-ndjson")));
        let rows = serde_json::Deserializer::from_slice(&export.body).into_iter::<Value>();
        let position = |row: Value| {
            let at = row["value"].as_str()?.split('x').next()?.parse().unwrap();
            Some((row["key"].as_str()?.to_owned(), at))
        };
        rows.map(Result::unwrap).filter_map(position).collect()
    }

    fn take_pieces(&self) -> Vec<Vec<Key>> {
        std::mem::take(&mut *self.pieces.lock().unwrap()).keys
    }
}

fn keys(number: impl Fn(usize) -> usize) -> Vec<String> {
    (0..ROWS).map(|at| format!("k{:04}", number(at))).collect()
}

/// The last hundred lines repeat the keys of the first.
fn shuffled() -> Vec<String> {
    keys(|at| at * 377 % 1000)
}

fn last_lines(keys: &[String]) -> BTreeMap<String, usize> {
    let mut last = BTreeMap::new();
    last.extend(keys.iter().cloned().zip(0..));
    last
}

#[actix_web::test]
async fn an_unsorted_file_is_ingested_in_pieces_that_do_not_overlap() {
    let nearly_sorted = keys(|at| if at % 50 == 7 { ROWS - at } else { at });
    for (space, keys) in [("kv", shuffled()), ("raw", shuffled()), ("kv", nearly_sorted)] {
        let folder = tempfile::tempdir().unwrap();
        let node = Node::new(folder.path());
        let last = node.import(space, "", &lines(keys.clone())).await;
        assert_eq!((&last["rows"], &last["notes"]), (&json!(ROWS), &Value::Null), "{last}");
        assert_eq!(node.stored(space).await, last_lines(&keys));
        let mut pieces = node.take_pieces();
        pieces.sort();
        assert!(pieces.len() > 1 && pieces.concat().is_sorted(), "the pieces overlap");
        assert_eq!(node.state.admission.memory.bytes(), 0);
    }
}

#[actix_web::test]
async fn merges_take_turns_while_memory_is_scarce_and_then_need_no_more() {
    let folder = tempfile::tempdir().unwrap();
    let (node, text) = (Node::new(folder.path()), lines(shuffled().into_iter().take(400)));
    let others = node.state.admission.memory.share();
    others.hold(32 << 20);
    let prefixes = Arc::new(Mutex::new(Vec::new()));
    let seen = prefixes.clone();
    *node.fake.instead_of_txn.lock().unwrap() = Some(Box::new(move |_, command| {
        let TxnCommand::Prewrite(prewrite) = command else { return None };
        let (mut seen, prefix) = (seen.lock().unwrap(), prewrite.mutations[0].key[PREFIX_LEN]);
        if seen.last() != Some(&prefix) {
            seen.push(prefix);
        }
        // By now, both bodies have been read.
        if seen.len() == 2 {
            others.hold(64 << 20);
        }
        None
    }));
    node.fake.takes.store(20, Ordering::Relaxed);
    let imports = ["&prefix=a", "&prefix=b"].map(|prefix| node.import("kv", prefix, &text));
    for last in futures::future::join_all(imports).await {
        assert_eq!((&last["done"], &last["rows"]), (&json!(true), &json!(400)), "{last}");
    }
    assert_eq!(prefixes.lock().unwrap().len(), 2);
}

#[actix_web::test]
async fn only_an_unsorted_file_needs_the_disk_and_it_can_do_without() {
    let counted = Vec::from_iter((0..ROWS).map(|at| format!("k{at}")));
    let orders = [keys(|at| at / 2), keys(|at| ROWS - at), counted, shuffled()];
    for (keys, is_unsorted) in orders.into_iter().zip([false, false, false, true]) {
        let node = Node::new(Path::new("/no-such-folder"));
        let last = node.import("raw", "", &lines(keys.clone())).await;
        assert_eq!(last["notes"].to_string().contains("sorted in parts"), is_unsorted, "{last}");
        assert_eq!(node.stored("raw").await, last_lines(&keys));
    }
}

#[actix_web::test]
async fn a_fault_in_an_unsorted_file_is_exact_and_the_corrected_file_resumes() {
    let folder = tempfile::tempdir().unwrap();
    let (node, keys) = (Node::new(folder.path()), shuffled());
    let whole = lines(keys.clone());
    let faulty = whole.replacen("\"value\":\"900x", "\"valeu\":\"900x", 1);
    let last = node.import("kv", "", &faulty).await;
    assert_eq!(json!([last["rows"], last["line"], last["exact"]]), json!([900, 901, true]));
    assert_eq!(node.stored("kv").await, last_lines(&keys[..900]));

    node.take_pieces();
    let resume = format!("&resume={}", last["error"]["context"]["resume"].as_str().unwrap());
    assert_eq!(node.import("kv", &resume, &whole).await["rows"], ROWS);
    assert!(node.take_pieces().concat().len() <= 200);
    assert_eq!(node.stored("kv").await, last_lines(&keys));
}

#[actix_web::test]
async fn an_import_resumes_after_a_failed_write() {
    for keys in [keys(|at| at * 10 / 11), shuffled()] {
        let (folder, text) = (tempfile::tempdir().unwrap(), lines(keys.clone()));
        let (node, other) = (Node::new(folder.path()), Node::new(folder.path()));
        node.pieces.lock().unwrap().refused = Some("k0950".to_owned());
        let last = node.import("kv", "", &text).await;
        let (stored, line) = (node.stored("kv").await, last["line"].as_u64().unwrap() as usize);
        assert!(keys[..line - 1].iter().all(|key| stored.contains_key(key)), "{last}");
        assert_eq!(last["rows"], keys.iter().filter(|key| stored.contains_key(*key)).count());
        assert_eq!(last["exact"], false);

        node.take_pieces();
        let resume = format!("&resume={}", last["error"]["context"]["resume"].as_str().unwrap());
        assert_eq!(node.import("kv", &resume, &text).await, other.import("kv", "", &text).await);
        assert!(node.take_pieces().concat().iter().all(|key| key > "k0850"));
        assert_eq!(node.stored("kv").await, last_lines(&keys));
    }
}

/// The second write succeeds, but a token that covered it would skip the first.
#[actix_web::test]
async fn a_token_does_not_pass_a_write_that_has_failed() {
    let (folder, keys) = (tempfile::tempdir().unwrap(), keys(|at| at));
    let (node, text) = (Node::new(folder.path()), lines(keys.clone()));
    node.pieces.lock().unwrap().refused = Some("k0300".to_owned());
    let last = node.import("kv", "", &text).await;
    assert!(!node.take_pieces().is_empty(), "no later write has succeeded");
    let resume = format!("&resume={}", last["error"]["context"]["resume"].as_str().unwrap());
    assert_eq!(node.import("kv", &resume, &text).await["rows"], ROWS);
    assert_eq!(node.stored("kv").await, last_lines(&keys));
}

#[actix_web::test]
async fn a_token_fits_only_its_own_file_and_place() {
    let node = Node::new(Path::new("/no-such-folder"));
    let file = |keys: &str| {
        String::from_iter(
            keys.chars().map(|key| format!("{{\"key\":\"{key}\",\"value\":\"0\"}}\n")),
        )
    };
    let last = node.import("kv", "", &(file("abc") + "fault\n")).await;
    let token = last["error"]["context"]["resume"].as_str().unwrap();
    let (resume, mistyped) = (format!("&resume={token}"), format!("&resume={}", &token[2..]));
    let elsewhere = format!("{resume}&prefix=p");
    for (space, query, keys) in [
        ("kv", &resume, "axcd"),
        ("kv", &resume, "bacd"),
        ("kv", &resume, "ab"),
        ("kv", &elsewhere, "abcd"),
        ("raw", &resume, "abcd"),
        ("kv", &mistyped, "abcd"),
    ] {
        let last = node.import(space, query, &file(keys)).await;
        let problem = last.get("error").unwrap_or(&last);
        assert!(problem["detail"].as_str().unwrap().contains("--resume"), "{keys}: {last}");
        assert_eq!(problem["outcome"], "not_applied", "{keys}: {last}");
        assert!(problem["context"]["resume"].is_null() && last["exact"] != true, "{last}");
    }
    assert_eq!((node.stored("kv").await.len(), node.stored("raw").await.len()), (3, 0));
    assert_eq!(node.import("kv", &resume, &file("abcd")).await["rows"], 4);
}
