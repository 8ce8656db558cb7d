//! Membership of nodes and Stores: join, register, drain, undrain and remove.
use super::Turn;
use super::rows::{State, node_key, put, store_key};
use super::rules::layout::Layout;
use super::serving::{Serving, refuse};
use std::collections::BTreeSet;
use troupe_config::units::duration::to_text;
use troupe_config::validate::is_loopback;
use troupe_types::pd::{
    MAX_STORES_PER_NODE, NodeInfo, PdError, PdReply, PdResult, StoreInfo, StoreRegistration,
    StoreState,
};
use troupe_types::{Code, Moment, NodeId, StoreId, codec};

/// Anyone may ask to join, so what a node says about itself is limited.
const MAX_NODE_INFO_BYTES: usize = 1024;
const LOST_DISK: &str = "See docs/operating/accidents.md#a-node-lost-its-disk";

impl State {
    /// Returns Store `id` unless it has been removed.
    ///
    /// # Errors
    /// `STORE_NOT_FOUND`.
    pub(super) fn live_store(&self, id: StoreId) -> Result<&StoreInfo, PdError> {
        match self.stores.get(&id) {
            None => refuse(Code::StoreNotFound, format!("there is no Store {id}")),
            Some(store) if store.state == StoreState::Removed => {
                refuse(Code::StoreNotFound, format!("Store {id} was removed"))
            }
            Some(store) => Ok(store),
        }
    }
}

impl Serving {
    pub(super) fn on_join(&mut self, node: NodeInfo, identities: &[u64]) -> PdResult {
        let cluster = self.cluster()?.cluster;
        let (node, stores) = self.admit_node(node, identities)?;
        Ok(PdReply::Joined { cluster, node, stores, directory: self.directory() })
    }

    /// Admits a node, and returns its ids. The identities of its Stores determine whether it is new.
    pub(super) fn admit_node(
        &mut self,
        mut node: NodeInfo,
        identities: &[u64],
    ) -> Result<(NodeId, Vec<StoreId>), PdError> {
        if codec::encoded_bytes(&node) > MAX_NODE_INFO_BYTES {
            return refuse(Code::BadParameter, "the node's addresses are too long");
        }
        let distinct: BTreeSet<u64> = identities.iter().copied().collect();
        if distinct.len() != identities.len() || identities.is_empty() || distinct.contains(&0) {
            return refuse(
                Code::BadParameter,
                "a joining node needs a distinct identity for each Store",
            );
        }
        self.state.check_version(&node)?;
        node.id = self.joining_node(&distinct)?;
        self.check_not_a_copy(&node)?;
        self.check_addresses(&node)?;
        self.check_reachable(&node)?;
        self.check_store_count(node.id, distinct.clone())?;
        self.check_no_disk_is_missing(node.id, &distinct)?;
        let stores = identities.iter().map(|identity| self.join_store(node.id, *identity));
        let stores: Vec<StoreId> = stores.collect();
        self.put_node(node.clone());
        Ok((node.id, stores))
    }

    /// Returns the node that owns a Store with one of `identities`, or a new node id.
    pub(super) fn joining_node(&self, identities: &BTreeSet<u64>) -> Result<NodeId, PdError> {
        let mut node = None;
        for store in self.state.stores.values().filter(|s| identities.contains(&s.identity)) {
            if store.state == StoreState::Removed {
                let detail = format!("Store {} was removed; join with an empty disk", store.id);
                return refuse(Code::StoreNotFound, detail);
            }
            if node.is_some_and(|node| node != store.node) {
                return refuse(Code::BadParameter, "these Stores belong to different nodes");
            }
            node = Some(store.node);
        }
        let next = self.state.nodes.last_key_value().map_or(NodeId(1), |(last, _)| last.next());
        Ok(node.unwrap_or(next))
    }

    /// An interrupted node may retry at another address, but not once it has served. The request
    /// then comes from an older copy of its directory, which lacks its votes and entries.
    fn check_not_a_copy(&self, node: &NodeInfo) -> Result<(), PdError> {
        let known = self.state.nodes.get(&node.id);
        let Some(known) = known.filter(|it| it.grpc_address != node.grpc_address) else {
            return Ok(());
        };
        self.check_all_reported()?;
        if !self
            .state
            .stores
            .values()
            .any(|store| store.node == node.id && self.has_served(store.id))
        {
            return Ok(());
        }
        let detail = format!(
            "this data directory is a copy from node {} at {}; join with an empty directory",
            known.id, known.grpc_address
        );
        refuse(Code::BadParameter, detail)
    }

    fn has_served(&self, store: StoreId) -> bool {
        self.store_reports.stats(store).is_some() || self.routes.tally(store).replicas != 0
    }

    /// An empty directory in place of a Store may only mean that its disk is not mounted.
    fn check_no_disk_is_missing(
        &self,
        node: NodeId,
        identities: &BTreeSet<u64>,
    ) -> Result<(), PdError> {
        let own = || self.state.stores.values().filter(|store| store.node == node);
        if identities.iter().all(|identity| own().any(|store| store.identity == *identity)) {
            return Ok(());
        }
        let is_missing = |store: &&StoreInfo| {
            store.state == StoreState::Up
                && !identities.contains(&store.identity)
                && (self.has_served(store.id) || !self.knows_all_routes())
        };
        let Some(StoreInfo { id, .. }) = own().find(is_missing) else { return Ok(()) };
        let detail = format!(
            "node {node} has an empty directory, but lacks that of Store {id}; mount its disk, or if \
             it is lost, run `troupe ctl store drain {id}` and start again. {LOST_DISK}"
        );
        refuse(Code::BadParameter, detail)
    }

    /// Checks that PD knows which Stores hold replicas.
    fn check_all_reported(&self) -> Result<(), PdError> {
        if self.routes.are_complete(self.cluster()?.bootstrapped) {
            return Ok(());
        }
        let why = "not all Regions have reported to the new leader of the Placement Driver yet; try again";
        Err(PdError::Unavailable { why: why.to_owned() })
    }

    fn check_store_count(
        &self,
        node: NodeId,
        mut identities: BTreeSet<u64>,
    ) -> Result<(), PdError> {
        let stores = self.state.stores.values();
        let own = stores.filter(|store| store.node == node && store.state != StoreState::Removed);
        identities.extend(own.map(|store| store.identity));
        if identities.len() <= MAX_STORES_PER_NODE {
            return Ok(());
        }
        refuse(Code::BadParameter, format!("a node may have at most {MAX_STORES_PER_NODE} Stores"))
    }

    fn join_store(&mut self, node: NodeId, identity: u64) -> StoreId {
        if let Some(known) = self.state.stores.values().find(|s| s.identity == identity) {
            return known.id;
        }
        let next = self.state.stores.last_key_value().map_or(StoreId(1), |(last, _)| last.next());
        let labels = self.inherit_labels(node, next);
        self.put_store(StoreInfo {
            id: next,
            node,
            identity,
            state: StoreState::Up,
            labels,
            bootstrapped: false,
        });
        next
    }

    /// Checks that no other node uses these addresses. A node gives them up once all its Stores are down and
    /// being drained, so that its machine can take their replicas on a new disk.
    fn check_addresses(&self, node: &NodeInfo) -> Result<(), PdError> {
        let now = self.store_reports.latest();
        for other in self.state.nodes.values().filter(|other| other.id != node.id) {
            let shares =
                other.grpc_address == node.grpc_address || other.http_address == node.http_address;
            let stores = || self.state.stores.values().filter(|store| store.node == other.id);
            let may_run =
                |it: &StoreInfo| it.state == StoreState::Leaving && !self.is_missing(it.id, now);
            if shares && stores().any(may_run) {
                let why = format!("node {} may still be running at this address", other.id);
                return Err(PdError::Unavailable { why });
            }
            if shares && let Some(store) = stores().find(|store| store.state == StoreState::Up) {
                let detail = format!(
                    "node {} already uses the address {} or {}; if this is its machine, mount its disk, or \
                     if that is lost, run `troupe ctl store drain {}` and start again. {LOST_DISK}",
                    other.id, node.grpc_address, node.http_address, store.id
                );
                return refuse(Code::BadParameter, detail);
            }
        }
        Ok(())
    }

    /// Keeps loopback addresses and others apart. Most members decide, so that one with a wrong address can be replaced.
    fn check_reachable(&self, node: &NodeInfo) -> Result<(), PdError> {
        let stores = self.state.stores.values().filter(|store| store.state != StoreState::Removed);
        let members: BTreeSet<NodeId> = stores.map(|store| store.node).collect();
        let addresses =
            members.iter().filter_map(|id| Some(&self.state.nodes.get(id)?.grpc_address));
        let (own, is_local) = (&node.grpc_address, is_loopback(&node.grpc_address));
        let unlike: Vec<_> = addresses.filter(|address| is_loopback(address) != is_local).collect();
        if unlike.len() <= members.len() / 2 {
            return Ok(());
        }
        let detail = if is_local {
            format!(
                "other machines cannot reach {own}; pass --http and --grpc with this machine's address"
            )
        } else {
            format!(
                "a member runs at {}, which other machines cannot reach; move it to its machine's address first",
                unlike[0]
            )
        };
        refuse(Code::BadParameter, detail)
    }

    /// Registers a node at startup. Writes only what has changed.
    pub(super) fn on_register(
        &mut self,
        node: NodeInfo,
        stores: Vec<StoreRegistration>,
        turn: &mut Turn<'_>,
    ) -> PdResult {
        if !self.state.nodes.contains_key(&node.id) {
            return refuse(Code::NotFound, format!("there is no node {}", node.id));
        }
        self.state.check_version(&node)?;
        for (store, identity, _) in &stores {
            self.check_registration(node.id, *store, *identity)?;
        }
        for (id, _, labels) in stores {
            self.store_reports.restart(id, turn.now);
            self.on_configured_labels(id, labels);
        }
        self.renew_copy(node.id);
        self.put_node(node);
        self.bootstrap_regions(turn);
        Ok(PdReply::Done)
    }

    fn check_registration(
        &self,
        node: NodeId,
        store: StoreId,
        identity: u64,
    ) -> Result<(), PdError> {
        let known = self.state.live_store(store)?;
        if known.identity != identity {
            let detail = format!("Store {store} now has a different disk");
            return refuse(Code::BadParameter, detail);
        }
        if known.node != node {
            let detail = format!("Store {store} belongs to node {}", known.node);
            return refuse(Code::BadParameter, detail);
        }
        Ok(())
    }

    /// Marks the Store as leaving, so that the checkers move its replicas away.
    pub(super) fn on_drain_store(&mut self, id: StoreId) -> PdResult {
        let store = self.state.live_store(id)?.clone();
        if store.state == StoreState::Up {
            // A dead Store's replicas wait for its replacement, which may need its address.
            if !self.is_missing(id, self.store_reports.latest()) {
                self.check_nodes_without(id)?;
            }
            self.put_store(StoreInfo { state: StoreState::Leaving, ..store });
        }
        Ok(PdReply::Done)
    }

    /// Lets the Store take replicas again. Balancing brings some back.
    pub(super) fn on_undrain_store(&mut self, id: StoreId) -> PdResult {
        let store = self.state.live_store(id)?.clone();
        if store.state == StoreState::Leaving {
            self.put_store(StoreInfo { state: StoreState::Up, ..store });
        }
        Ok(PdReply::Done)
    }

    /// Checks that, without Store `id`, each replica of a Region can still have its own node.
    fn check_nodes_without(&self, id: StoreId) -> Result<(), PdError> {
        let needed = self.rules.most_replicas(&self.state.stores);
        let others = self.state.stores.values().filter(|s| s.id != id && s.state == StoreState::Up);
        let nodes: BTreeSet<NodeId> = others.map(|store| store.node).collect();
        if nodes.len() >= needed {
            return Ok(());
        }
        let detail = format!(
            "without Store {id}, only {} nodes could take replicas, but a Region needs {needed}; add a node \
             first. To replace its disk in place, stop its node and try again after {}. {LOST_DISK}",
            nodes.len(),
            to_text(self.options.silent_after)
        );
        refuse(Code::OperatorConflict, detail)
    }

    /// Removes a Store once every Region has reported having no replica on it.
    pub(super) fn on_remove_store(&mut self, id: StoreId, now: Moment) -> PdResult {
        if self.is_removed(id) {
            return Ok(PdReply::Done);
        }
        let state = self.state.live_store(id)?.state;
        if self.is_missing(id, now)
            && !self.is_gathering(now)
            && self.cluster()?.bootstrapped
            && !self.routes.cover_all_keys()
        {
            let detail = format!(
                "some keys have no leader, and Store {id} may hold their last replica. \
                 See docs/operating/accidents.md#a-range-is-lost"
            );
            return refuse(Code::StoreNotEmpty, detail);
        }
        self.check_all_reported()?;
        let held = self.routes.tally(id).replicas.unsigned_abs();
        let said = self.store_reports.stats(id).map_or(0, |stats| stats.regions);
        let is_alive = self.store_reports.is_alive(id, now, self.options.silent_after);
        let held = if is_alive { said.max(held) } else { held };
        if held > 0 {
            let advice = match state {
                StoreState::Up => "drain it first".to_owned(),
                _ if is_alive => "wait until they have moved".to_owned(),
                _ => format!("start its replacement, and wait until they have moved. {LOST_DISK}"),
            };
            let detail = format!("Store {id} still holds {held} replicas; {advice}");
            return refuse(Code::StoreNotEmpty, detail);
        }
        if self.operators.influence(id).arriving > 0 {
            return refuse(
                Code::OperatorConflict,
                format!("a replica is being moved to Store {id}"),
            );
        }
        self.remove_store(id);
        Ok(PdReply::Done)
    }

    /// The checkers replace any replicas that Regions still have on the Store.
    pub(super) fn remove_store(&mut self, id: StoreId) {
        let Ok(store) = self.state.live_store(id).cloned() else { return };
        let node = store.node;
        self.put_store(StoreInfo { state: StoreState::Removed, ..store });
        self.revoke_key_if_removed(node);
    }

    pub(super) fn put_node(&mut self, node: NodeInfo) {
        if self.state.nodes.get(&node.id) != Some(&node) {
            self.writer.stage_member(put(node_key(node.id), &node));
            self.state.nodes.insert(node.id, node);
        }
    }

    pub(super) fn put_store(&mut self, store: StoreInfo) {
        self.writer.stage_member(put(store_key(store.id), &store));
        self.state.stores.insert(store.id, store);
        self.locate_stores();
    }

    /// Applies a change to the Stores or to the location labels.
    pub(super) fn locate_stores(&mut self) {
        self.layout = Layout::new(&self.state.stores, &self.options.schedule.location_labels);
        self.rules.forget_layout();
        self.hurry_patrol();
        self.controller.compare_stores_soon();
    }
}
