//! What a guard does before, during and after a run: it writes beats, and asks its witnesses.
use super::core::Answer;
use super::{Guard, Stray};
use crate::node::Node;
use bytes::Bytes;
use futures::future::{BoxFuture, join, join_all};
use std::sync::atomic::Ordering;
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use troupe_actors::replica::store::inbox::LocalStores;
use troupe_actors::transport::TransportError;
use troupe_types::pd::NodeInfo;
use troupe_types::{Moment, StoreId, codec};

/// Sends a question to the guard at a gRPC address.
pub type Ask = Arc<
    dyn Fn(&str, Bytes, Moment) -> BoxFuture<'static, Result<Bytes, TransportError>> + Send + Sync,
>;

/// How often a node that is down is asked. If it restarts empty, it waits for such a question.
pub const RETRY_INTERVAL: Duration = Duration::from_millis(200);

/// How many other nodes a node asks.
const WITNESSES: usize = 8;
const BEATS_PER_SUPPORT: u32 = 4;
/// The longest that a silent witness or a stalled disk delays a start or a stop.
const BRIEFLY: Duration = Duration::from_millis(500);
const TIMEOUT: Duration = Duration::from_secs(3);
/// A leader repeats its heartbeats, so a single damaged message stops no node.
const MAX_MISSED_COMMITS: u64 = 3;

impl Guard {
    /// Asks the witnesses, and the address that this node had `before`, and then begins the run.
    /// It needs no answer, or a cluster could not restart: a late witness refuses a stray by itself.
    pub async fn begin(
        self: &Arc<Self>,
        ask: &Ask,
        before: Option<&NodeInfo>,
    ) -> Result<(), Stray> {
        let me = &self.parts.info;
        let original = async {
            let before = before.filter(|before| before.grpc_address != me.grpc_address)?;
            let answer = self.ask(ask, before, BRIEFLY).await.ok()?;
            let (store, address) = (*self.parts.logs.keys().next()?, before.grpc_address.clone());
            matches!(answer, Answer::Member { node, .. } if node == me.id)
                .then_some(Stray::Copied { store, address })
        };
        let (copied, ()) = join(original, self.ask_witnesses(ask)).await;
        self.save(false).await;
        copied.or(self.core().verdict()).map_or(Ok(()), Err)
    }

    /// Runs beside `node`, and completes only if the node must stop at once.
    pub fn patrol(self: &Arc<Self>, ask: &Ask, node: &Node) -> impl Future<Output = Stray> + use<> {
        let (guard, ask) = (self.clone(), ask.clone());
        let (stores, removed) = (node.stores.clone(), node.removed.clone());
        async move {
            let asking = join_all((0..WITNESSES).map(|place| guard.keep_asking(&ask, place)));
            let verdict = tokio::select! {
                biased;
                verdict = guard.until_condemned() => verdict,
                verdict = guard.keep_beating(&stores, &removed) => verdict,
                _ = asking => unreachable!("asking never ends"),
            };
            // Otherwise a supervisor would restart the node until its witnesses happen to be down.
            guard.parts.env.timeout(BRIEFLY, guard.save(false)).await;
            verdict
        }
    }

    /// Ends the run with a beat after the Stores' last write, which exposes every earlier image.
    pub async fn end(self: &Arc<Self>, ask: &Ask) {
        self.parts.env.timeout(BRIEFLY, self.save(true)).await;
        self.ask_witnesses(ask).await;
    }

    async fn keep_beating(
        self: &Arc<Self>,
        stores: &LocalStores,
        removed: &OnceLock<StoreId>,
    ) -> Stray {
        loop {
            if let Some(&store) = removed.get() {
                return Stray::Removed { store };
            }
            for store in stores.iter() {
                // Only Raft notices an image that is younger than the last witnessed beat.
                if store.router.missed_commits.load(Ordering::Relaxed) > MAX_MISSED_COMMITS {
                    let verdict = Stray::RolledBack { store: store.id };
                    self.core().condemn(verdict.clone());
                    return verdict;
                }
                self.core().give_up(store.given_up.lock().iter().copied());
            }
            self.save(false).await;
            self.parts.env.spawner.sleep(self.parts.support / BEATS_PER_SUPPORT).await;
        }
    }

    async fn keep_asking(&self, ask: &Ask, place: usize) {
        let mut was_stranger = false;
        loop {
            let (saved, mut pause) = (self.saved.notified(), self.parts.support);
            if let Some(node) = self.witness(place) {
                let answer = self.ask(ask, &node, TIMEOUT).await;
                let is_stranger = answer == Ok(Answer::Stranger);
                if !std::mem::replace(&mut was_stranger, is_stranger) && is_stranger {
                    tracing::warn!(
                        node = %node.id,
                        address = node.grpc_address,
                        "the process at this node's address does not have its data. \
                         See docs/operating/accidents.md#a-node-lost-its-disk"
                    );
                }
                if !matches!(
                    answer,
                    Ok(Answer::Member { .. }) | Err(TransportError::Refused { .. })
                ) {
                    pause = RETRY_INTERVAL;
                }
            }
            self.parts.env.timeout(pause, saved).await;
        }
    }

    /// The witnesses are the nodes with the next ids, in a ring, so every node is also asked by some.
    fn witness(&self, place: usize) -> Option<NodeInfo> {
        let (directory, me) = (self.parts.directory.load(), self.parts.info.id);
        let mut ring = directory.nodes.range(me.next()..).chain(directory.nodes.range(..me));
        ring.nth(place).map(|(_, node)| node.clone())
    }

    async fn ask_witnesses(&self, ask: &Ask) {
        let nodes: Vec<_> = (0..WITNESSES).map_while(|place| self.witness(place)).collect();
        join_all(nodes.iter().map(|node| self.ask(ask, node, BRIEFLY))).await;
    }

    async fn ask(
        &self,
        ask: &Ask,
        node: &NodeInfo,
        timeout: Duration,
    ) -> Result<Answer, TransportError> {
        let directory = self.parts.directory.load();
        let question = codec::encode(&self.core().question(node, &directory));
        let deadline = self.parts.env.now().after(timeout);
        let answer = ask(&node.grpc_address, question.into(), deadline).await?;
        let answer: Answer = codec::decode(&answer)
            .map_err(|error| TransportError::Refused { why: error.to_string() })?;
        self.judge(|core| core.on_answer(node.id, answer.clone(), &directory));
        Ok(answer)
    }
}
