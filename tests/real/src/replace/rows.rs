//! Generates and bulk-loads incompressible rows.
use crate::nemesis::nodes::{Nodes, Sent};
use crate::nemesis::text::fill;
use futures::future::join_all;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::time::Instant;

/// Size of each value.
pub const VALUE_BYTES: usize = 4 << 10;
/// Rows per request.
const BATCH: u64 = 256;
/// Number of concurrent requests.
const WRITERS: usize = 8;
/// Backoff before retrying a failed request.
const PAUSE: Duration = Duration::from_millis(50);
/// How long to keep retrying.
const TIMEOUT: Duration = Duration::from_secs(120);

/// Returns the key of a row.
#[must_use]
pub fn key(row: u64) -> String {
    format!("row-{row:010}")
}

/// Appends a value derived from `seed`.
pub fn append_value(text: &mut String, seed: u64) {
    fill(text, seed, VALUE_BYTES);
}

/// Writes rows `0..count` through `node`, in key order to minimise RocksDB compaction.
///
/// # Errors
/// Fails if a request keeps failing until the timeout.
pub async fn load(nodes: &Nodes, node: usize, count: u64) -> Result<(), String> {
    let next = AtomicU64::new(0);
    let writer = || async {
        loop {
            let first = next.fetch_add(BATCH, Ordering::Relaxed);
            if first >= count {
                return Ok(());
            }
            put(nodes, node, first..count.min(first + BATCH)).await?;
        }
    };
    join_all((0..WRITERS).map(|_| writer())).await.into_iter().collect()
}

async fn put(nodes: &Nodes, node: usize, rows: std::ops::Range<u64>) -> Result<(), String> {
    let mut body = String::from(r#"{"items":["#);
    for row in rows {
        let comma = if body.ends_with('}') { "," } else { "" };
        body.push_str(&format!(r#"{comma}{{"key":"{}","value":""#, key(row)));
        append_value(&mut body, row);
        body.push_str(r#""}"#);
    }
    body.push_str("]}");
    let url = format!("{}/v1/raw/put?timeout=30s", nodes.url(node));
    let deadline = Instant::now() + TIMEOUT;
    loop {
        let request = nodes.client.post(&url).header("Content-Type", "application/json");
        let why = match nodes.send(request.body(body.clone())).await {
            Sent::Answer(status, _) if status.as_u16() == 200 => return Ok(()),
            Sent::Answer(_, body) => body,
            Sent::Broken | Sent::NotSent => "no response".to_owned(),
        };
        if Instant::now() > deadline {
            return Err(format!("cannot load rows: {why}"));
        }
        tokio::time::sleep(PAUSE).await;
    }
}
