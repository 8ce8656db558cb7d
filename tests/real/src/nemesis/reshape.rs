//! Splits and merges Regions throughout a run.
//!
//! Each key space has a few *boundaries* between the clients' keys. A task picks one at random, and
//! splits there, or merges if a Region starts there. The initial Regions are never absorbed.
use super::cluster::POLL;
use super::nodes::Nodes;
use super::regions::{get, list, region_in};
use serde_json::{Value as Json, json};
use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::task::JoinHandle;
use tokio::time::Instant;
use troupe_actors::runtime::env::{Rng, Rngs};

/// One-byte keys. With six initial Regions, none of them is where one of those starts.
const BOUNDARIES: [u8; 6] = [0x11, 0x35, 0x52, 0x71, 0xa1, 0xe1];
/// Range of pauses between two changes in one key space.
const PAUSE_MS: (u64, u64) = (100, 1_000);
/// How long a request waits for its operator.
const WAIT: Duration = Duration::from_secs(2);
/// Time allowed for the last changes to end. PD waits a minute before it cancels a stalled merge.
const SETTLING: Duration = Duration::from_secs(150);

/// The numbers of completed splits and merges.
#[derive(Clone, Copy, Debug, Default)]
pub struct Reshaped {
    pub splits: usize,
    pub merges: usize,
}

/// Requests splits and merges, and tracks the Regions that come and go.
pub struct Reshaper {
    nodes: Nodes,
    initial: BTreeSet<u64>,
    /// Every Region seen. A child is always seen before it is merged again.
    seen: Mutex<BTreeSet<u64>>,
    is_over: AtomicBool,
}

fn ids(regions: &[Json]) -> BTreeSet<u64> {
    regions.iter().filter_map(|region| region["id"].as_u64()).collect()
}

impl Reshaper {
    /// Notes the Regions of a new cluster, whose nodes are at `urls`.
    ///
    /// # Panics
    /// Panics if the Regions cannot be listed.
    pub async fn new(urls: Vec<String>) -> Arc<Self> {
        let (nodes, deadline) = (Nodes::new(urls), Instant::now() + SETTLING);
        let initial = ids(&list(&nodes, 0, deadline).await.expect("a new cluster has Regions"));
        Arc::new(Self { nodes, initial, seen: Mutex::default(), is_over: AtomicBool::new(false) })
    }

    /// Starts one task for each key space. They run until [`Reshaper::stop`].
    #[must_use]
    pub fn start(self: &Arc<Self>, rngs: &dyn Rngs) -> [JoinHandle<()>; 2] {
        ["raw", "kv"].map(|space| tokio::spawn(self.clone().run(space, rngs.rng(space))))
    }

    /// Signals the tasks to stop after their current request.
    pub fn stop(&self) {
        self.is_over.store(true, Ordering::SeqCst);
    }

    async fn run(self: Arc<Self>, space: &'static str, mut rng: Box<dyn Rng>) {
        while !self.is_over.load(Ordering::SeqCst) {
            let mut below = |count: usize| usize::try_from(rng.between(0, count as u64)).unwrap();
            let (node, boundary) = (below(self.nodes.count()), BOUNDARIES[below(BOUNDARIES.len())]);
            self.toggle(node, space, boundary).await;
            tokio::time::sleep(Duration::from_millis(rng.between(PAUSE_MS.0, PAUSE_MS.1))).await;
        }
    }

    /// Faults may refuse or interrupt any request, so the result is ignored.
    async fn toggle(&self, node: usize, space: &str, boundary: u8) -> Option<()> {
        let left = region_in(&self.nodes, node, space, &[boundary - 1, 0xff]).await?;
        let right = region_in(&self.nodes, node, space, &[boundary]).await?;
        self.seen.lock().unwrap().extend([left, right]);
        let (action, body) = if left == right {
            ("split", json!({ "keys": [{ "hex": format!("{boundary:02x}") }] }))
        } else if self.initial.contains(&right) {
            return None;
        } else {
            ("merge", json!({ "with": right }))
        };
        let (base, wait) = (self.nodes.url(node), WAIT.as_secs());
        let request =
            self.nodes.client.post(format!("{base}/v1/regions/{left}/{action}?wait={wait}s"));
        self.nodes.send(request.json(&body).timeout(2 * WAIT)).await;
        Some(())
    }

    /// Waits until no change is under way and no Store has a replica of a merged Region. Call after
    /// the tasks have ended.
    ///
    /// # Errors
    /// Fails if that takes too long.
    pub async fn settle(&self) -> Result<Reshaped, String> {
        let deadline = Instant::now() + SETTLING;
        loop {
            let regions = list(&self.nodes, 0, deadline).await?;
            let Some(why) = self.unsettled(&regions).await else { return Ok(self.count(&regions)) };
            if Instant::now() > deadline {
                return Err(format!("{why} {} s after the last request", SETTLING.as_secs()));
            }
            tokio::time::sleep(10 * POLL).await;
        }
    }

    async fn unsettled(&self, regions: &[Json]) -> Option<String> {
        if let Some(region) = regions.iter().find(|region| !region["merge"].is_null()) {
            return Some(format!("region {} is still merging", region["id"]));
        }
        let is_running = |operator: &Json| operator["state"] == "running";
        if let Some(found) = self.find("/v1/operators", is_running).await {
            return Some(format!("an operator is still running: {found}"));
        }
        let differs = |store: &Json| store["regions"] != regions.len();
        let store = self.find("/v1/stores", differs).await?;
        Some(format!("there are {} Regions, but a Store reports {store}", regions.len()))
    }

    /// Returns the first item at `path` that matches, or null if there is no reply.
    async fn find(&self, path: &str, matches: impl Fn(&Json) -> bool) -> Option<Json> {
        let Some(page) = get(&self.nodes, 0, path).await else { return Some(Json::Null) };
        page["items"].as_array()?.iter().find(|item| matches(item)).cloned()
    }

    fn count(&self, regions: &[Json]) -> Reshaped {
        let (now, seen) = (ids(regions), self.seen.lock().unwrap());
        let children = &(&*seen | &now) - &self.initial;
        Reshaped { splits: children.len(), merges: (&children - &now).len() }
    }
}
