//! Tests the Rust client against real nodes.
#![allow(clippy::unwrap_used, reason = "the helpers are part of the tests")]
mod calls;
mod harness;
mod kills;
mod lost_messages;
mod proxy;
#[expect(dead_code, reason = "only the example's own binary calls its `main`")]
#[path = "../../../http_api/rust/examples/shop.rs"]
mod shop;

use futures::TryStreamExt;
use std::path::Path;
use std::sync::atomic::{AtomicU16, Ordering::Relaxed};
use tempfile::TempDir;
use troupe::{Builder, Client, Scan};
use troupe_server::scenario::Cluster;

/// A cluster that is killed when it is dropped.
struct Nodes {
    cluster: Cluster,
    _folder: TempDir,
}

impl Nodes {
    async fn start(count: u32, options: &[String]) -> Self {
        let program = Path::new(env!("CARGO_BIN_EXE_troupe")).canonicalize().unwrap();
        let folder = tempfile::tempdir().unwrap();
        // Two demos that start together could choose the same free port.
        static STARTED: AtomicU16 = AtomicU16::new(0);
        let first = 26_000 + 20 * STARTED.fetch_add(1, Relaxed);
        let ports = [format!("--http-port={first}"), format!("--grpc-port={}", first + 10)];
        let options = [options, &ports].concat();
        let mut cluster = Cluster::start(program, (count, 1), &options, folder.path()).unwrap();
        cluster.ready().await.unwrap();
        Self { cluster, _folder: folder }
    }

    async fn one() -> Self {
        Self::start(1, &[]).await
    }

    fn builder(&self) -> Builder {
        Builder::new(self.cluster.urls().join(","))
    }

    fn client(&self) -> Client {
        self.builder().build().unwrap()
    }
}

async fn number(db: &Client, key: &str) -> i64 {
    db.get(key).await.unwrap().map_or(0, |row| row.parse().unwrap())
}

async fn keys(db: &Client, scan: Scan) -> Vec<String> {
    db.scan(scan).map_ok(|row| row.key.escape_ascii().to_string()).try_collect().await.unwrap()
}

const MANUAL: &str = include_str!("../../../docs/using/rust.md");

/// Returns the manual's code blocks in `language`.
fn blocks(language: &str) -> Vec<&'static str> {
    let fence = format!("```{language}\n");
    MANUAL.split(&fence).skip(1).map(|rest| rest.split("```").next().unwrap()).collect()
}

#[tokio::test]
async fn the_shop_prints_what_the_manual_shows_although_a_node_is_dead() {
    let nodes = Nodes::start(3, &[]).await;
    nodes.cluster.kill_node(0);
    let mut printed = Vec::new();
    shop::run(&nodes.client(), &mut printed).await.unwrap();
    assert_eq!(blocks("text"), [String::from_utf8(printed).unwrap()]);
}

#[test]
fn the_code_in_the_manual_is_code_that_runs() {
    let words = |text: &str| text.split_whitespace().collect::<String>();
    let tested =
        [include_str!("../../../http_api/rust/examples/shop.rs"), include_str!("calls.rs")];
    let tested = words(&tested.concat());
    assert!(blocks("rust").len() > 5);
    for block in blocks("rust") {
        assert!(tested.contains(&words(block)), "this is in no test:\n{block}");
    }
}
