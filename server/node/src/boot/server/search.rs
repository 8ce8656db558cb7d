//! Finds the other nodes after their addresses have changed.
//!
//! PD records addresses, but has no leader until most of its nodes have found each other. So a node
//! greets every address that it knows of: those in its directory, those of the nodes in
//! `cluster.join`, and those that the greeted nodes know. Each greeting corrects both directories.
use crate::boot::{BootConfig, seeds};
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use troupe_actors::node::SharedDirectory;
use troupe_actors::runtime::env::Env;
use troupe_actors::transport::GrpcTransport;
use troupe_actors::transport::greeting::contacts;
use troupe_types::pd::NodeInfo;

const FIRST_PAUSE: Duration = Duration::from_millis(250);
const MAX_PAUSE: Duration = Duration::from_secs(5);
const GREETING_TIMEOUT: Duration = Duration::from_secs(10);
/// Bounds a round, whatever the other nodes suggest.
const MAX_GREETINGS: usize = 128;
/// A node that cannot register says so once in this many rounds.
const ROUNDS_PER_WARNING: u64 = 8;

/// The search of one node.
pub(super) struct Search {
    pub env: Env,
    pub boot: BootConfig,
    pub own: NodeInfo,
    pub transport: Arc<GrpcTransport>,
    pub directory: SharedDirectory,
    pub registered: Arc<AtomicBool>,
}

impl Search {
    /// Runs for as long as the node does.
    pub(super) async fn run(self) {
        let mut pause = FIRST_PAUSE;
        for round in 1..u64::MAX {
            if round == 1 || !self.registered.load(Ordering::Relaxed) {
                let known = self.greet(contacts(&self.directory.load()), BTreeSet::new());
                let (known, seeds) = tokio::join!(known, self.greet_seeds(BTreeSet::new()));
                if round.is_multiple_of(ROUNDS_PER_WARNING) {
                    warn_of(&known.into_iter().chain(seeds).collect());
                }
            } else if self.misses_a_node() {
                // That node may have no way to find the others: the first one has no `--join`.
                self.greet_seeds(self.settled_addresses()).await;
            }
            self.env.spawner.sleep(pause).await;
            pause = (pause * 2).min(MAX_PAUSE);
        }
    }

    fn misses_a_node(&self) -> bool {
        let directory = self.directory.load();
        directory
            .nodes
            .keys()
            .any(|id| *id != self.own.id && self.directory.presence(*id).is_none())
    }

    /// Returns the addresses that need no greeting, because ordinary traffic finds them.
    fn settled_addresses(&self) -> BTreeSet<String> {
        self.directory.load().nodes.values().map(|node| node.grpc_address.clone()).collect()
    }

    async fn greet_seeds(&self, skip: BTreeSet<String>) -> Vec<String> {
        self.greet(seeds::grpc_addresses(&self.boot).await, skip).await
    }

    /// Greets `addresses` and those that they lead to, except the ones in `seen`. Returns the failures.
    async fn greet(&self, mut addresses: Vec<String>, mut seen: BTreeSet<String>) -> Vec<String> {
        let (mut pending, mut failures) = (FuturesUnordered::new(), Vec::new());
        let limit = seen.len() + MAX_GREETINGS;
        loop {
            for address in addresses.drain(..) {
                if seen.len() < limit && seen.insert(address.clone()) {
                    pending.push(
                        self.transport.greet(&address, self.env.now().after(GREETING_TIMEOUT)),
                    );
                }
            }
            match pending.next().await {
                None => return failures,
                Some(Err(error)) => failures.push(error.to_string()),
                Some(Ok(None)) => {}
                Some(Ok(Some(greeted))) => {
                    self.check_not_shared(&greeted.node);
                    addresses = greeted.contacts;
                }
            }
        }
    }

    fn check_not_shared(&self, other: &NodeInfo) {
        if other.id != self.own.id && other.grpc_address == self.own.grpc_address {
            tracing::error!(
                "no one can reach this node, because node {} runs at {}; correct node.advertise-grpc. \
                 See docs/operating/accidents.md#addresses-changed",
                other.id,
                other.grpc_address
            );
        }
    }
}

fn warn_of(failures: &BTreeSet<String>) {
    if !failures.is_empty() {
        tracing::warn!(
            ?failures,
            "cannot reach some nodes, nor register with PD; if they have moved, pass their new HTTP \
             addresses in --join. See docs/operating/accidents.md#addresses-changed"
        );
    }
}
