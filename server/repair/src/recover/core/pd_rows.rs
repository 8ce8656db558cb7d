//! Brings PD's rows into line with a plan. They may be out of date, or missing altogether.
use super::Plan;
use troupe_config::Config;
use troupe_pd_actor::core::rows::{self, ClusterRow, RowChange, State, put};
use troupe_types::access::Access;
use troupe_types::pd::indexes::{Index, IndexState};
use troupe_types::pd::settings::Settings;
use troupe_types::pd::{NodeInfo, StoreInfo, StoreState};
use troupe_types::{KeyRange, NodeId, StoreId, version};

/// Returns the changes to `state`. They are the same on each replica that the system Region keeps.
pub(in crate::recover) fn pd_rows(plan: &Plan, mut state: State) -> Vec<RowChange> {
    let mut changes = cluster(plan, &state);
    changes.extend(members(plan, &state));
    changes.extend(access(plan, &state));
    // These rows describe Regions that may no longer exist.
    changes.extend(state.initial.keys().map(|id| (rows::initial_key(*id), None)));
    changes.extend(state.splits.values().map(|it| (rows::split_key(it.parent.id), None)));
    changes.extend(state.merges.keys().map(|id| (rows::merge_key(*id), None)));
    if let Some(safe_point) = plan.safe_point {
        state.gc.txn_safe_point = state.gc.txn_safe_point.max(safe_point);
        state.gc.barriers.retain(|barrier| barrier.ts >= safe_point);
        changes.push(put(rows::GC, &state.gc));
    }
    let mut next_id = plan.next_id;
    if plan.may_lose(&KeyRange::system()) || plan.may_lose(&KeyRange::txn_space()) {
        next_id += rebuild_indexes(&mut state.catalog.indexes, next_id, !state.homes.is_empty());
        changes.push(put(rows::CATALOG, &state.catalog));
    }
    changes.extend([put(rows::IDS, &next_id), put(rows::TSO, &plan.tso_ms)]);
    changes
}

fn cluster(plan: &Plan, state: &State) -> Vec<RowChange> {
    if let Some(old) = state.cluster.clone() {
        let row = ClusterRow { cluster: plan.cluster, bootstrapped: true, ..old };
        return vec![put(rows::CLUSTER, &row)];
    }
    let (values, defaults) = (plan.files.settings.clone(), Config::default().cluster);
    let number = |key: &str| values.get(key).and_then(|text| text.parse::<u32>().ok());
    let row = ClusterRow {
        cluster: plan.cluster,
        name: defaults.name,
        replicas: number("cluster.replicas").unwrap_or(defaults.replicas),
        pd_replicas: number("cluster.pd-replicas").unwrap_or(defaults.pd_replicas),
        bootstrap_stores: 1,
        bootstrap_regions: 1,
        split_keys: Vec::new(),
        bootstrapped: true,
    };
    vec![put(rows::CLUSTER, &row), put(rows::SETTINGS, &Settings { version: 0, values })]
}

fn members(plan: &Plan, state: &State) -> Vec<RowChange> {
    let (mut nodes, mut stores) = (state.nodes.clone(), state.stores.clone());
    // A node fills in its row when it registers.
    let unknown = |id| NodeInfo {
        id,
        grpc_address: String::new(),
        http_address: String::new(),
        version: version::build(),
    };
    let removed = |id, node| StoreInfo {
        id,
        node,
        identity: 0,
        state: StoreState::Removed,
        labels: Vec::new(),
        bootstrapped: true,
    };
    stores.values_mut().for_each(|store| store.state = StoreState::Removed);
    for (node, own) in &plan.files.nodes {
        nodes.insert(node.id, node.clone());
        for id in own {
            stores.entry(*id).or_insert_with(|| removed(*id, node.id));
        }
    }
    for (ident, _) in &plan.survivors {
        nodes.entry(ident.node).or_insert_with(|| unknown(ident.node));
        let store = stores.entry(ident.store).or_insert_with(|| removed(ident.store, ident.node));
        (store.identity, store.state, store.bootstrapped) = (ident.identity, StoreState::Up, true);
    }
    // PD numbers new members from its last rows.
    let node = NodeId(plan.last_member);
    for store in plan.lost.iter().copied().chain([StoreId(plan.last_member)]) {
        stores.entry(store).or_insert_with(|| {
            nodes.entry(node).or_insert_with(|| unknown(node));
            removed(store, node)
        });
    }
    let nodes = nodes.values().map(|node| put(rows::node_key(node.id), node));
    nodes.chain(stores.values().map(|store| put(rows::store_key(store.id), store))).collect()
}

/// Revokes the keys of lost nodes, and the join tokens, which they may have used.
fn access(plan: &Plan, state: &State) -> Vec<RowChange> {
    let mut changes: Vec<RowChange> = vec![(rows::JOIN_TOKENS.into(), None)];
    let mut access = Access::clone(&state.access);
    access.version += 1;
    access.revoked_keys.extend(plan.files.revoked_keys.clone());
    for (node, key) in state.node_keys.iter().filter(|(node, _)| !plan.keeps(**node)) {
        changes.push((rows::key_row(*node), None));
        if !state.node_keys.iter().any(|(other, same)| same == key && plan.keeps(*other)) {
            access.revoked_keys.insert(key.clone());
        }
    }
    changes.push(put(rows::ACCESS, &access));
    changes
}

/// Entries may no longer match their documents, so this drops each index and creates it again.
/// Returns the number of ids used.
fn rebuild_indexes(indexes: &mut Vec<Index>, first_id: u64, has_homes: bool) -> u64 {
    let state = if has_homes { IndexState::Placing } else { IndexState::DeleteOnly };
    let mut new = Vec::new();
    for (old, id) in indexes.iter_mut().filter(|it| !it.state.is_dropped()).zip(first_id..) {
        old.state = old.state.when_dropped();
        new.push(Index { id, definition: old.definition.clone(), state: state.clone() });
    }
    indexes.extend_from_slice(&new);
    new.len() as u64
}
