//! PD's rows in the system Region, and the state decoded from them.
//!
//! ```text
//! s/leader            Claim: the PD leader and its epoch number
//! s/cluster           ClusterRow
//! s/ids               u64: exclusive upper bound on issued ids
//! s/tso               u64: exclusive upper bound on issued timestamps, in milliseconds
//! s/shift             TimestampShift
//! s/gc                GcState: safe points and barriers
//! s/node/<id>         NodeInfo            (ids: 8 bytes, big endian)
//! s/store/<id>        StoreInfo
//! s/initial/<id>      an initial Region, kept until every Store has created its replicas
//! s/split/<id>        SplitOrder for a parent, kept until a report shows the outcome
//! s/merge/<id>        MergeOrder for a target, likewise
//! s/pin/<key>         a pinned boundary; no value
//! s/together/<prefix> KeepTogether
//! s/event/<number>    RangeEvent
//! s/rule/<name>       PlacementRule
//! s/restrict/<owner>  Restrictions
//! s/tuning/<id>       a Store's id and StoreTuning
//! s/labels/<id>       a Store's id and its configured labels, while an operator's are in force
//! s/switch/<name>     a Scheduler and its Switch
//! s/scatter/<key>     the end of a range that is being scattered, by its start
//! s/operator/<id>     OperatorRecord
//! s/settings          Settings
//! s/change/<number>   SettingChange
//! s/catalog           Catalog: the secondary indexes
//! s/homes/<id>        Home
//! s/drop/<id>         DropMark
//! s/access            Access: users, roles, tokens and revoked keys
//! s/authority         Authority, with its private key
//! s/join-tokens       every JoinToken, by the hash of its secret
//! s/node-key/<id>     a node's id and the hash of its public key
//! ```
use super::access::JoinToken;
use super::merges::MergeOrder;
use super::splits::SplitOrder;
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use troupe_types::access::{Access, Digest};
use troupe_types::codec::{self, CodecError};
use troupe_types::pd::access::Authority;
use troupe_types::pd::clock::TimestampShift;
use troupe_types::pd::drops::DropMark;
use troupe_types::pd::homes::{Area, Home};
use troupe_types::pd::indexes::Catalog;
use troupe_types::pd::rules::{PlacementRule, Restrictions, RuleName};
use troupe_types::pd::schedule::{OperatorRecord, Scheduler, StoreTuning, Switch};
use troupe_types::pd::settings::{SettingChange, Settings};
use troupe_types::pd::{KeepTogether, NodeInfo, RangeEvent, StoreInfo};
use troupe_types::txn::gc::GcState;
use troupe_types::{ClusterId, Key, KeyRange, NodeId, Region, RegionId, StoreId, Timestamp};

/// Key of the [`Claim`].
pub const LEADER: &[u8] = b"s/leader";
/// Key of the [`ClusterRow`].
pub const CLUSTER: &[u8] = b"s/cluster";
/// Key of the id allocator's bound.
pub const IDS: &[u8] = b"s/ids";
/// Key of the timestamp oracle's bound.
pub const TSO: &[u8] = b"s/tso";
/// Key of the [`TimestampShift`].
pub const SHIFT: &[u8] = b"s/shift";
/// Key of the safe points and barriers.
pub const GC: &[u8] = b"s/gc";
/// Key of the cluster's settings.
pub const SETTINGS: &[u8] = b"s/settings";
/// Key of the secondary indexes.
pub const CATALOG: &[u8] = b"s/catalog";
/// Key of the users, roles and tokens.
pub const ACCESS: &[u8] = b"s/access";
/// Key of the certificate authority.
pub const AUTHORITY: &[u8] = b"s/authority";
/// Key of the join tokens.
pub const JOIN_TOKENS: &[u8] = b"s/join-tokens";
const NODE_KEY: &[u8] = b"s/node-key/";
const NODE: &[u8] = b"s/node/";
const STORE: &[u8] = b"s/store/";
const INITIAL: &[u8] = b"s/initial/";
const SPLIT: &[u8] = b"s/split/";
const MERGE: &[u8] = b"s/merge/";
const PIN: &[u8] = b"s/pin/";
const TOGETHER: &[u8] = b"s/together/";
const EVENT: &[u8] = b"s/event/";
const RULE: &[u8] = b"s/rule/";
const RESTRICT: &[u8] = b"s/restrict/";
const DROP: &[u8] = b"s/drop/";
const HOME: &[u8] = b"s/homes/";
const TUNING: &[u8] = b"s/tuning/";
const LABELS: &[u8] = b"s/labels/";
const SWITCH: &[u8] = b"s/switch/";
const SCATTER: &[u8] = b"s/scatter/";
const OPERATOR: &[u8] = b"s/operator/";
const CHANGE: &[u8] = b"s/change/";

/// Identifies the PD leader. Every write is conditional on it, so a deposed leader's writes fail.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Claim {
    pub node: NodeId,
    /// Incremented for each leadership term.
    pub number: u64,
}

/// Settings that are fixed when the cluster is created, and the default numbers of replicas.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterRow {
    pub cluster: ClusterId,
    pub name: String,
    /// Target number of voters per data Region.
    pub replicas: u32,
    /// Target number of voters for the system Region.
    pub pd_replicas: u32,
    /// Number of Stores required before the initial data Regions are created.
    pub bootstrap_stores: u32,
    /// Initial Regions per key space.
    pub bootstrap_regions: u32,
    /// Storage keys to split the key spaces at. If empty, derived from `bootstrap_regions`.
    pub split_keys: Vec<Key>,
    /// Whether the initial data Regions have been planned.
    pub bootstrapped: bool,
}

/// A row to write; `None` removes it.
pub type RowChange = (Key, Option<Bytes>);

/// Returns the key of a node's row.
#[must_use]
pub fn node_key(id: NodeId) -> Key {
    id_key(NODE, id.get())
}

/// Returns the key of the row with a node's public key.
#[must_use]
pub fn key_row(id: NodeId) -> Key {
    id_key(NODE_KEY, id.get())
}

/// Returns the key of a Store's row.
#[must_use]
pub fn store_key(id: StoreId) -> Key {
    id_key(STORE, id.get())
}

/// Returns the key of an initial Region's row.
#[must_use]
pub fn initial_key(id: RegionId) -> Key {
    id_key(INITIAL, id.get())
}

/// Returns the key of the row that orders a split of `parent`.
#[must_use]
pub fn split_key(parent: RegionId) -> Key {
    id_key(SPLIT, parent.get())
}

/// Returns the key of the row that orders `target` to absorb its neighbour.
#[must_use]
pub fn merge_key(target: RegionId) -> Key {
    id_key(MERGE, target.get())
}

/// Returns the key of the row that pins `boundary`.
#[must_use]
pub fn pin_key(boundary: &[u8]) -> Key {
    [PIN, boundary].concat().into()
}

/// Returns the key of a keep-together rule's row.
#[must_use]
pub fn rule_key(prefix: &[u8]) -> Key {
    [TOGETHER, prefix].concat().into()
}

/// Returns the key of a row in the history.
#[must_use]
pub fn event_key(number: u64) -> Key {
    id_key(EVENT, number)
}

/// Returns the key of a placement rule's row.
#[must_use]
pub fn placement_key(name: &RuleName) -> Key {
    [RULE, name.to_string().as_bytes()].concat().into()
}

/// Returns the key of the row with the restrictions of `owner`.
#[must_use]
pub fn restrictions_key(owner: u32) -> Key {
    id_key(RESTRICT, owner.into())
}

/// Returns the key of the row with a Store's weights.
#[must_use]
pub fn tuning_key(id: StoreId) -> Key {
    id_key(TUNING, id.get())
}

/// Returns the key of the row that switches a scheduler.
#[must_use]
pub fn switch_key(scheduler: Scheduler) -> Key {
    [SWITCH, scheduler.name().as_bytes()].concat().into()
}

/// Returns the key of the row that orders the range from `start` to be scattered.
#[must_use]
pub fn scatter_key(start: &[u8]) -> Key {
    [SCATTER, start].concat().into()
}

/// Returns the key of an operator's record.
#[must_use]
pub fn operator_key(id: u64) -> Key {
    id_key(OPERATOR, id)
}

/// Returns the key of a row in the history of settings.
#[must_use]
pub fn change_key(number: u64) -> Key {
    id_key(CHANGE, number)
}

pub(super) fn labels_key(id: StoreId) -> Key {
    id_key(LABELS, id.get())
}

pub(super) fn home_key(area: Area) -> Key {
    id_key(HOME, area.0)
}

pub(super) fn drop_key(id: Timestamp) -> Key {
    id_key(DROP, id.get())
}

fn id_key(prefix: &[u8], id: u64) -> Key {
    [prefix, &id.to_be_bytes()].concat().into()
}

/// Returns a change that sets `key` to `value`.
#[must_use]
pub fn put<T: Serialize>(key: impl Into<Key>, value: &T) -> RowChange {
    (key.into(), Some(codec::encode(value).into()))
}

/// Returns the range that contains only the claim row.
#[must_use]
pub fn leader_range() -> KeyRange {
    KeyRange::new(LEADER, troupe_types::key::successor(LEADER))
}

/// A row that this build cannot read.
#[derive(Debug, thiserror::Error)]
#[error("cannot decode Placement Driver row {}", key.split(|byte| *byte == b'/').nth(1).unwrap_or_default().escape_ascii())]
pub struct BadRow {
    pub key: Key,
    #[source]
    pub source: CodecError,
}

/// The decoded rows, including changes that are not yet durable.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct State {
    /// `None` before the initial rows are written.
    pub cluster: Option<ClusterRow>,
    /// All nodes that ever joined.
    pub nodes: BTreeMap<NodeId, NodeInfo>,
    /// All Stores that ever joined. Removed Stores are kept so that their ids are never reused.
    pub stores: BTreeMap<StoreId, StoreInfo>,
    /// The initial Regions, kept until every Store has created its replicas.
    pub initial: BTreeMap<RegionId, Region>,
    /// See [`IDS`].
    pub ids: u64,
    /// See [`TSO`], in milliseconds since 1970.
    pub tso_ms: u64,
    /// See [`SHIFT`].
    pub shift: TimestampShift,
    /// See [`GC`].
    pub gc: GcState,
    /// By the parent's start key.
    pub splits: BTreeMap<Key, SplitOrder>,
    /// By target.
    pub merges: BTreeMap<RegionId, MergeOrder>,
    pub pins: BTreeSet<Key>,
    /// By prefix.
    pub rules: BTreeMap<Key, KeepTogether>,
    /// By number.
    pub history: BTreeMap<u64, RangeEvent>,
    pub placement: BTreeMap<RuleName, PlacementRule>,
    /// By owner.
    pub restrictions: BTreeMap<u32, Restrictions>,
    pub tunings: BTreeMap<StoreId, StoreTuning>,
    /// The labels that Stores have started with, where an operator has changed them since.
    pub configured_labels: BTreeMap<StoreId, Vec<(String, String)>>,
    pub switches: BTreeMap<Scheduler, Switch>,
    /// The ends of the ranges that are being scattered, by start.
    pub scatters: BTreeMap<Key, Key>,
    /// By id. The leader moves these to its history as it starts.
    pub operators: BTreeMap<u64, OperatorRecord>,
    pub settings: Settings,
    /// By number.
    pub setting_changes: BTreeMap<u64, SettingChange>,
    pub catalog: Catalog,
    pub homes: BTreeMap<Area, Home>,
    /// By id.
    pub drops: BTreeMap<Timestamp, DropMark>,
    pub access: Arc<Access>,
    pub authority: Option<Authority>,
    pub join_tokens: BTreeMap<Digest, JoinToken>,
    /// The public keys of the nodes that are members.
    pub node_keys: BTreeMap<NodeId, Digest>,
}

impl State {
    /// Decodes `rows`, ignoring kinds of row that this build does not know.
    pub fn load(rows: &[(Key, Bytes)]) -> Result<Self, BadRow> {
        let mut state = Self::default();
        for (key, value) in rows {
            let read = state.load_row(key, value);
            read.map_err(|source| BadRow { key: key.clone(), source })?;
        }
        Ok(state)
    }

    fn load_row(&mut self, key: &Key, value: &Bytes) -> Result<(), CodecError> {
        if key == CLUSTER {
            self.cluster = Some(codec::decode(value)?);
        } else if key == IDS {
            self.ids = codec::decode(value)?;
        } else if key == TSO {
            self.tso_ms = codec::decode(value)?;
        } else if key == SHIFT {
            self.shift = codec::decode(value)?;
        } else if key == GC {
            self.gc = codec::decode(value)?;
        } else if key == CATALOG {
            self.catalog = codec::decode(value)?;
        } else if key.starts_with(DROP) {
            let mark: DropMark = codec::decode(value)?;
            self.drops.insert(mark.id, mark);
        } else if key.starts_with(NODE) {
            let node: NodeInfo = codec::decode(value)?;
            self.nodes.insert(node.id, node);
        } else if key.starts_with(STORE) {
            let store: StoreInfo = codec::decode(value)?;
            self.stores.insert(store.id, store);
        } else if key.starts_with(INITIAL) {
            let region: Region = codec::decode(value)?;
            self.initial.insert(region.id, region);
        } else if key.starts_with(SPLIT) {
            let order: SplitOrder = codec::decode(value)?;
            self.splits.insert(order.parent.range.start.clone(), order);
        } else if key.starts_with(MERGE) {
            let order: MergeOrder = codec::decode(value)?;
            self.merges.insert(order.target, order);
        } else if key.starts_with(PIN) {
            self.pins.insert(key.slice(PIN.len()..));
        } else if key.starts_with(TOGETHER) {
            let rule: KeepTogether = codec::decode(value)?;
            self.rules.insert(rule.prefix.clone(), rule);
        } else if key.starts_with(EVENT) {
            let event: RangeEvent = codec::decode(value)?;
            self.history.insert(event.number, event);
        } else {
            self.load_schedule_row(key, value)?;
            self.load_access_row(key, value)?;
        }
        Ok(())
    }

    fn load_access_row(&mut self, key: &Key, value: &Bytes) -> Result<(), CodecError> {
        if key == ACCESS {
            self.access = codec::decode(value)?;
        } else if key == AUTHORITY {
            self.authority = Some(codec::decode(value)?);
        } else if key == JOIN_TOKENS {
            self.join_tokens = codec::decode(value)?;
        } else if key.starts_with(NODE_KEY) {
            self.node_keys.extend([codec::decode::<(NodeId, Digest)>(value)?]);
        }
        Ok(())
    }

    fn load_schedule_row(&mut self, key: &Key, value: &Bytes) -> Result<(), CodecError> {
        if key == SETTINGS {
            self.settings = codec::decode(value)?;
        } else if key.starts_with(CHANGE) {
            let change: SettingChange = codec::decode(value)?;
            self.setting_changes.insert(change.number, change);
        } else if key.starts_with(RULE) {
            let rule: PlacementRule = codec::decode(value)?;
            self.placement.insert(rule.name.clone(), rule);
        } else if key.starts_with(HOME) {
            let home: Home = codec::decode(value)?;
            self.homes.insert(home.area, home);
        } else if key.starts_with(RESTRICT) {
            let restrictions: Restrictions = codec::decode(value)?;
            self.restrictions.insert(restrictions.owner, restrictions);
        } else if key.starts_with(TUNING) {
            self.tunings.extend([codec::decode::<(StoreId, StoreTuning)>(value)?]);
        } else if key.starts_with(LABELS) {
            self.configured_labels.extend([codec::decode::<(StoreId, Vec<_>)>(value)?]);
        } else if key.starts_with(SCATTER) {
            self.scatters.insert(key.slice(SCATTER.len()..), codec::decode(value)?);
        } else if key.starts_with(SWITCH) {
            // A newer build may know more schedulers. That must not keep this one from leading.
            self.switches.extend(codec::decode::<(Scheduler, Switch)>(value));
        } else if key.starts_with(OPERATOR) {
            let record = codec::decode::<OperatorRecord>(value);
            self.operators.extend(record.map(|record| (record.operator.id, record)));
        }
        Ok(())
    }
}

/// Returns the claim in `rows`, if any, along with its encoded form.
pub fn claim_of(rows: &[(Key, Bytes)]) -> Result<Option<(Claim, Bytes)>, BadRow> {
    let Some((key, value)) = rows.iter().find(|(key, _)| key == LEADER) else { return Ok(None) };
    let claim = codec::decode(value).map_err(|source| BadRow { key: key.clone(), source })?;
    Ok(Some((claim, value.clone())))
}
