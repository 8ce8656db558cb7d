//! Decides which nodes to admit, and whether this node is a stray. Pure.
mod lineage;
mod stray;

pub use stray::Stray;

use lineage::{Lineage, Mark};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use troupe_actors::node::Directory;
use troupe_types::pd::NodeInfo;
use troupe_types::{ClusterId, Moment, NodeId, StoreId};

/// By how many beats a call may be overtaken by later calls of the same run, even on a starved machine.
const OVERTAKEN_BEATS: u64 = 16;

/// The lineages of a node's Stores.
pub type Lineages = BTreeMap<StoreId, Lineage>;

/// What a node knows about others.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Knowledge {
    seen: BTreeMap<StoreId, Mark>,
    given_up: BTreeSet<StoreId>,
    /// The ids that this cluster had before it was recovered.
    pub former: BTreeSet<ClusterId>,
    /// This node did not create its cluster by accident.
    pub is_intended: bool,
}

/// What each Store keeps in its Raft log.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Record {
    cluster: ClusterId,
    lineage: Lineage,
    verdict: Option<Stray>,
    pub knowledge: Knowledge,
}

/// Asks a node what it knows about the sender.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Question {
    cluster: ClusterId,
    from: NodeInfo,
    stores: Vec<StoreId>,
    /// The node that the sender expects at this address, and one of its Stores.
    to: (NodeInfo, StoreId),
}

/// The answer to a [`Question`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Answer {
    Member {
        node: NodeId,
        lineages: Lineages,
        /// The latest marks of the sender's Stores.
        seen: BTreeMap<StoreId, Mark>,
        /// The gRPC address under which the sender's node is known.
        known_at: Option<String>,
        given_up: BTreeSet<StoreId>,
    },
    Recovered,
    /// The receiver belongs to another cluster, or to none.
    Stranger,
}

/// One run of a node: its own lineages, and what it has seen of others.
#[derive(Clone, Debug)]
pub struct GuardCore {
    cluster: ClusterId,
    me: NodeInfo,
    run: u32,
    /// How long a silent node keeps its address against a claim from another.
    hold: Duration,
    /// As on disk. Others must never hear of a mark that a crash could undo.
    durable: BTreeMap<StoreId, Record>,
    knowledge: Knowledge,
    /// The Stores whose latest mark another node has seen.
    witnessed: BTreeSet<StoreId>,
    /// Where and when each node was last admitted.
    heard: BTreeMap<NodeId, (String, Moment)>,
    /// Oldest first. Each Store records the first that concerns it.
    verdicts: Vec<Stray>,
}

impl GuardCore {
    /// Begins a run. A clone or a recovered cluster has a new id, and starts afresh.
    pub fn new(
        (cluster, me): (ClusterId, NodeInfo),
        mut durable: BTreeMap<StoreId, Record>,
        run: u32,
        hold: Duration,
    ) -> Self {
        let mut knowledge = Knowledge::default();
        for record in durable.values_mut() {
            knowledge.former.extend(&record.knowledge.former);
            knowledge.is_intended |= record.knowledge.is_intended;
            if record.cluster != cluster {
                *record = Record::default();
            }
            knowledge.given_up.extend(&record.knowledge.given_up);
            record.knowledge.seen.iter().for_each(|(store, mark)| knowledge.see(*store, *mark));
        }
        let verdicts = durable.values().filter_map(|record| record.verdict.clone()).collect();
        let (witnessed, heard) = Default::default();
        Self { cluster, me, run, hold, durable, knowledge, witnessed, heard, verdicts }
    }

    /// Returns why this node must stop, if it must.
    pub fn verdict(&self) -> Option<Stray> {
        self.verdicts.first().cloned()
    }

    /// Returns what this node tells others about itself.
    pub fn lineages(&self) -> Lineages {
        self.durable.iter().map(|(store, record)| (*store, record.lineage.clone())).collect()
    }

    /// Accepts this node's cluster, whoever else expects a node at its addresses.
    pub fn intend_cluster(&mut self) {
        self.knowledge.is_intended = true;
        self.verdicts.retain(|verdict| !matches!(verdict, Stray::Wiped { .. }));
    }

    /// Refuses `stores` from now on.
    pub fn give_up(&mut self, stores: impl IntoIterator<Item = StoreId>) {
        self.knowledge.given_up.extend(stores);
    }

    /// Returns the record to write next for `store`, unless nothing has changed.
    ///
    /// A beat waits until the one before has been seen, except the last of a run. Otherwise a machine
    /// that was resumed from an image of its memory could catch up while it is cut off.
    pub fn next_record(&self, store: StoreId, is_last: bool) -> Option<Record> {
        let old = self.durable.get(&store)?;
        let mut lineage = old.lineage.clone();
        let is_due = is_last || self.witnessed.contains(&store) || lineage.last().run != self.run;
        if is_due && self.verdicts.is_empty() {
            lineage.advance(self.run);
        }
        let verdict = self.verdicts.iter().find(|verdict| verdict.concerns(store)).cloned();
        let knowledge = self.knowledge.clone();
        Some(Record { cluster: self.cluster, lineage, verdict, knowledge }).filter(|new| new != old)
    }

    /// Notes that `record` is durable.
    pub fn on_saved(&mut self, store: StoreId, record: Record) {
        self.witnessed.remove(&store);
        self.durable.insert(store, record);
    }

    /// Decides whether to serve a call of `node`. A build that keeps no lineages has `None`.
    pub fn admit(
        &mut self,
        now: Moment,
        (node, stores): (&NodeInfo, &[StoreId]),
        lineages: Option<&Lineages>,
    ) -> Result<(), String> {
        if !self.verdicts.is_empty() {
            return Err("the receiver is stopping".to_owned());
        }
        if node.id == self.me.id {
            let refusal = || format!("the receiver is node {} itself", node.id);
            return (*node == self.me).then_some(()).ok_or_else(refusal);
        }
        // A fresh copy still has every mark. The next beat of the original exposes it.
        if let Some((address, at)) = self.heard.get(&node.id)
            && *address != node.grpc_address
            && now.since(*at) < self.hold
        {
            return Err(format!("node {} still runs at {address}", node.id));
        }
        self.witness(stores, lineages)?;
        self.heard.insert(node.id, (node.grpc_address.clone(), now));
        Ok(())
    }

    /// Remembers the latest marks of `stores`, unless one of them is a stray.
    fn witness(&mut self, stores: &[StoreId], lineages: Option<&Lineages>) -> Result<(), String> {
        if let Some(store) = stores.iter().find(|store| self.knowledge.given_up.contains(store)) {
            return Err(format!("Store {store} was given up"));
        }
        self.knowledge.is_intended = true;
        let Some(lineages) = lineages else { return Ok(()) };
        let none = Lineage::default();
        let all = stores.iter().map(|store| (*store, lineages.get(store).unwrap_or(&none)));
        for (store, lineage) in all.clone() {
            let Some(seen) = self.knowledge.seen.get(&store) else { continue };
            let last = lineage.last();
            let is_overtaken =
                last.run == seen.run && seen.beat.saturating_sub(last.beat) <= OVERTAKEN_BEATS;
            if !is_overtaken && !lineage.contains(*seen) {
                return Err(format!("the directory of Store {store} is a copy or was rolled back"));
            }
        }
        all.for_each(|(store, lineage)| self.knowledge.see(store, lineage.last()));
        Ok(())
    }

    /// Returns the question for node `to`.
    pub fn question(&self, to: &NodeInfo, directory: &Directory) -> Question {
        let store = directory.stores.iter().find(|(_, node)| **node == to.id);
        Question {
            cluster: self.cluster,
            from: self.me.clone(),
            stores: self.durable.keys().copied().collect(),
            to: (to.clone(), store.map(|(store, _)| *store).unwrap_or_default()),
        }
    }

    /// Answers a node of any cluster.
    pub fn answer(&mut self, question: Question, directory: &Directory) -> Answer {
        let Question { cluster, from, stores, to: (expected, store) } = question;
        if cluster == self.cluster {
            let seen = |store: &StoreId| Some((*store, *self.knowledge.seen.get(store)?));
            return Answer::Member {
                node: self.me.id,
                lineages: self.lineages(),
                seen: stores.iter().filter_map(seen).collect(),
                known_at: directory.nodes.get(&from.id).map(|node| node.grpc_address.clone()),
                given_up: self.knowledge.given_up.clone(),
            };
        }
        if self.knowledge.former.contains(&cluster) {
            return Answer::Recovered;
        }
        // The gRPC port may be reused by chance. With the HTTP address too, this node gets the clients.
        let is_in_its_place = expected.grpc_address == self.me.grpc_address
            && expected.http_address == self.me.http_address;
        if is_in_its_place && !self.knowledge.is_intended && directory.nodes.len() <= 1 {
            self.condemn(Stray::Wiped { node: expected.id, store, caller: from.http_address });
        }
        Answer::Stranger
    }

    /// Takes the answer that came from the address of node `asked`.
    pub fn on_answer(&mut self, asked: NodeId, answer: Answer, directory: &Directory) {
        if answer == Answer::Recovered {
            return self.condemn(Stray::LeftOut);
        }
        let Answer::Member { node, lineages, seen, known_at, given_up } = answer else { return };
        let runs = |store: &StoreId| directory.stores.get(store).is_none_or(|it| *it == asked);
        let stores: Vec<StoreId> = lineages.keys().copied().filter(runs).collect();
        // A stray is not believed, or a copy of the whole cluster could stop the original.
        if node != asked || self.witness(&stores, Some(&lineages)).is_err() {
            return;
        }
        let elsewhere = known_at.filter(|address| *address != self.me.grpc_address);
        for (store, lineage) in self.lineages() {
            let mark = seen.get(&store).copied().unwrap_or_default();
            if given_up.contains(&store) {
                self.condemn(Stray::Removed { store });
            } else if !lineage.contains(mark) {
                let copied = elsewhere.clone().map(|address| Stray::Copied { store, address });
                self.condemn(copied.unwrap_or(Stray::RolledBack { store }));
            } else if mark == lineage.last() {
                self.witnessed.insert(store);
            }
        }
        self.give_up(given_up);
    }

    /// Makes this node a stray, also after a restart. The first verdict stands.
    pub fn condemn(&mut self, verdict: Stray) {
        if !self.verdicts.contains(&verdict) {
            self.verdicts.push(verdict);
        }
    }
}

impl Record {
    /// Returns whether members of `cluster` have shown that the Store once had a later state.
    pub fn is_old_image(&self, cluster: ClusterId) -> bool {
        self.cluster == cluster
            && matches!(self.verdict, Some(Stray::RolledBack { .. } | Stray::Copied { .. }))
    }
}

impl Knowledge {
    fn see(&mut self, store: StoreId, mark: Mark) {
        if mark.beat > self.seen.get(&store).map_or(0, |seen| seen.beat) {
            self.seen.insert(store, mark);
        }
    }
}

#[cfg(test)]
mod tests;
