//! Persistent metadata of a Store and its replicas, all kept in [`crate::engine::Cf::Raft`]:
//!
//! ```text
//! 'I'              StoreIdent        the Store's identity (synced)
//! 'R' region[8]    ReplicaState      lifecycle (buffered if the Raft log can restore it)
//! 'A' region[8]    ApplyState        applied index, in the same batch as the data (buffered)
//! 'E' region[8]    bool              whether raw values may have a TTL; true if the row is missing
//! 'D' KeyRange     up to the engine  dropped rows whose disk space has yet to be freed
//! ```
use crate::engine::{Cf, KvEngine, KvSnapshot, Modify};
use crate::error::StorageError;
use bytes::Bytes;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use troupe_types::codec;
use troupe_types::raft_message::SnapshotManifest;
use troupe_types::version::ClusterVersion;
use troupe_types::{
    ClusterId, KeyRange, LogIndex, NodeId, PeerId, RAFT_INIT_INDEX, RAFT_INIT_TERM, Region,
    RegionEpoch, RegionId, StoreId, Term,
};

/// Key of the [`StoreIdent`].
const STORE_IDENT_KEY: &[u8] = b"I";
/// The version of the data directory, which precedes the [`StoreIdent`]. The cluster version is added to it,
/// so that a build that is too old for the cluster cannot open the directory.
const LAYOUT: u8 = 3;
const LATEST_LAYOUT: u8 = LAYOUT + ClusterVersion::LATEST.0;

/// The identity of a Store.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoreIdent {
    /// A Store never changes its cluster.
    pub cluster: ClusterId,
    pub node: NodeId,
    pub store: StoreId,
    /// A random number that distinguishes this Store from one on a replacement disk.
    pub identity: u64,
    /// Whether the initial bootstrap replicas have been created.
    pub bootstrapped: bool,
}

/// The lifecycle state of a replica. One that is waiting for its first snapshot has none.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ReplicaState {
    /// Initialised with the Region's data.
    Normal {
        peer: PeerId,
        /// The last applied descriptor.
        region: Region,
    },
    /// Replacing its data with an accepted snapshot. The installation is redone after a crash.
    Applying {
        peer: PeerId,
        /// Describes the snapshot, whose files are under the Store's snapshot directory.
        manifest: SnapshotManifest,
        /// Name of the directory containing the snapshot's files.
        folder: String,
        /// The keys being replaced: the snapshot's range and the old data beyond it.
        held: KeyRange,
    },
    /// Destroyed. Peer ids up to and including `peer` are never recreated.
    Tombstone {
        /// The replica's last peer id.
        peer: PeerId,
        /// The Region was absorbed by its neighbour, so no replica of it is ever created again.
        merged: bool,
    },
    /// Out of service after too many crashes. Keeps its data, but does not vote or serve requests.
    Quarantined {
        peer: PeerId,
        /// The last applied descriptor.
        region: Region,
        /// A human-readable explanation.
        reason: String,
    },
}

impl ReplicaState {
    /// Returns the replica's peer id and latest known epoch, or `None` if it was destroyed.
    #[must_use]
    pub fn member(&self) -> Option<(PeerId, RegionEpoch)> {
        match self {
            Self::Normal { peer, region } | Self::Quarantined { peer, region, .. } => {
                Some((*peer, region.epoch))
            }
            Self::Applying { peer, manifest, .. } => Some((*peer, manifest.region.epoch)),
            Self::Tombstone { .. } => None,
        }
    }

    /// Returns the replica's current or last peer id.
    #[must_use]
    pub fn peer(&self) -> PeerId {
        match self {
            Self::Normal { peer, .. }
            | Self::Applying { peer, .. }
            | Self::Tombstone { peer, .. }
            | Self::Quarantined { peer, .. } => *peer,
        }
    }

    /// Returns whether this is a tombstone that covers replica `peer`.
    #[must_use]
    pub fn has_ended(&self, peer: PeerId) -> bool {
        matches!(self, Self::Tombstone { peer: last, merged } if *merged || peer <= *last)
    }

    /// Returns the keys that the replica holds.
    #[must_use]
    pub fn range(&self) -> Option<&KeyRange> {
        match self {
            Self::Normal { region, .. } | Self::Quarantined { region, .. } => Some(&region.range),
            Self::Applying { held, .. } => Some(held),
            Self::Tombstone { .. } => None,
        }
    }
}

/// A replica's apply progress, written in the same batch as the data.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ApplyState {
    /// Last applied entry.
    pub applied: LogIndex,
    pub applied_term: Term,
    /// The entry that failed to apply, if any. The replica's next incarnation retries it.
    pub halted: Option<Halt>,
}

/// An entry that caused a panic when it was applied.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Halt {
    pub index: LogIndex,
    pub term: Term,
    /// CRC-32C of the entry's payload.
    pub crc32c: u32,
    /// The panic message.
    pub message: String,
}

/// Returns the key of a Region's [`ReplicaState`].
#[must_use]
pub fn replica_key(region: RegionId) -> Bytes {
    tagged(b'R', region)
}

/// Returns the key of a Region's [`ApplyState`].
#[must_use]
pub fn apply_key(region: RegionId) -> Bytes {
    tagged(b'A', region)
}

/// Returns the key of the flag that [`may_expire`] reads.
#[must_use]
pub fn may_expire_key(region: RegionId) -> Bytes {
    tagged(b'E', region)
}

/// Returns the change that stores a replica's `state`.
#[must_use]
pub fn replica_row(region: RegionId, state: &ReplicaState) -> Modify {
    Modify::Put(Cf::Raft, replica_key(region), codec::encode(state).into())
}

/// Returns the change that stores the flag that [`may_expire`] reads.
#[must_use]
pub fn may_expire_row(region: RegionId, may_expire: bool) -> Modify {
    Modify::Put(Cf::Raft, may_expire_key(region), codec::encode(&may_expire).into())
}

/// The start of the keys that [`dropped_row`] writes.
pub(crate) const DROPPED_PREFIX: &[u8] = b"D";

/// Returns the change that asks the engine to free the space of `rows`, which the same batch deletes.
#[must_use]
pub fn dropped_row(rows: &KeyRange) -> Modify {
    Modify::Put(Cf::Raft, [DROPPED_PREFIX, &codec::encode(rows)].concat().into(), Bytes::new())
}

/// Returns the changes that create replica `peer` of a new Region.
#[must_use]
pub fn initial_rows(region: &Region, peer: PeerId, may_expire: bool) -> [Modify; 3] {
    let apply = ApplyState { applied: RAFT_INIT_INDEX, applied_term: RAFT_INIT_TERM, halted: None };
    [
        replica_row(region.id, &ReplicaState::Normal { peer, region: region.clone() }),
        Modify::Put(Cf::Raft, apply_key(region.id), codec::encode(&apply).into()),
        may_expire_row(region.id, may_expire),
    ]
}

/// Returns the changes that replace a replica's rows with a [`ReplicaState::Tombstone`].
#[must_use]
pub fn tombstone_rows(region: RegionId, peer: PeerId, merged: bool) -> [Modify; 3] {
    [
        Modify::Delete(Cf::Raft, apply_key(region)),
        Modify::Delete(Cf::Raft, may_expire_key(region)),
        replica_row(region, &ReplicaState::Tombstone { peer, merged }),
    ]
}

fn tagged(tag: u8, region: RegionId) -> Bytes {
    let mut key = Vec::with_capacity(9);
    key.push(tag);
    key.extend_from_slice(&region.get().to_be_bytes());
    key.into()
}

/// Returns the Store's identity, or `None` on an empty disk.
pub fn read_store_ident(engine: &dyn KvEngine) -> Result<Option<StoreIdent>, StorageError> {
    let row = engine.get(Cf::Raft, STORE_IDENT_KEY)?;
    match row.as_deref() {
        Some(&[found, ..]) if !(LAYOUT..=LATEST_LAYOUT).contains(&found) => {
            Err(StorageError::Layout { found, known: LATEST_LAYOUT })
        }
        Some([_, ..]) => decode("store ident", row.map(|row| row.slice(1..))),
        Some([]) | None => decode("store ident", row),
    }
}

/// Returns the cluster version that is stored with the Store's identity, or 0 if it has none.
pub fn read_cluster_version(engine: &dyn KvEngine) -> Result<ClusterVersion, StorageError> {
    Ok(version_in(engine.get(Cf::Raft, STORE_IDENT_KEY)?.as_deref()))
}

/// Like [`read_cluster_version`], but returns what would survive a power failure right now.
pub(crate) fn read_durable_cluster_version(
    engine: &dyn KvEngine,
) -> Result<ClusterVersion, StorageError> {
    Ok(version_in(engine.get_persisted(Cf::Raft, STORE_IDENT_KEY)?.as_deref()))
}

fn version_in(ident: Option<&[u8]>) -> ClusterVersion {
    ClusterVersion(ident.and_then(<[u8]>::first).map_or(0, |layout| layout.saturating_sub(LAYOUT)))
}

/// Returns the change that stores a new Store's identity.
#[must_use]
pub fn ident_row(ident: &StoreIdent) -> Modify {
    ident_row_at(ident, ClusterVersion(0))
}

/// Returns the change that stores the identity of a Store whose cluster has reached `version`.
#[must_use]
pub fn ident_row_at(ident: &StoreIdent, version: ClusterVersion) -> Modify {
    let row = [&[LAYOUT + version.0][..], &codec::encode(ident)].concat();
    Modify::Put(Cf::Raft, STORE_IDENT_KEY.into(), row.into())
}

/// Returns the replica's state, or `None` if this Store never had a replica of `region`.
pub fn read_replica_state(
    engine: &dyn KvEngine,
    region: RegionId,
) -> Result<Option<ReplicaState>, StorageError> {
    decode("replica state", engine.get(Cf::Raft, &replica_key(region))?)
}

/// Returns the replica's state as of `snapshot`.
pub fn replica_state_in(
    snapshot: &dyn KvSnapshot,
    region: RegionId,
) -> Result<Option<ReplicaState>, StorageError> {
    decode("replica state", snapshot.get(Cf::Raft, &replica_key(region))?)
}

/// Returns the replica's current apply state.
pub fn read_apply_state(
    engine: &dyn KvEngine,
    region: RegionId,
) -> Result<Option<ApplyState>, StorageError> {
    decode("apply state", engine.get(Cf::Raft, &apply_key(region))?)
}

/// Returns the replica's apply state as of `snapshot`.
pub fn apply_state_in(
    snapshot: &dyn KvSnapshot,
    region: RegionId,
) -> Result<Option<ApplyState>, StorageError> {
    decode("apply state", snapshot.get(Cf::Raft, &apply_key(region))?)
}

/// Returns whether the replica may contain raw values with a TTL.
pub fn may_expire(engine: &dyn KvEngine, region: RegionId) -> Result<bool, StorageError> {
    let stored = decode("expiry flag", engine.get(Cf::Raft, &may_expire_key(region))?)?;
    Ok(stored.unwrap_or(true))
}

/// Returns the apply state that would survive a power failure right now. The Raft log must not be
/// truncated beyond its applied index.
pub fn read_durable_apply_state(
    engine: &dyn KvEngine,
    region: RegionId,
) -> Result<Option<ApplyState>, StorageError> {
    decode("applied index", engine.get_persisted(Cf::Raft, &apply_key(region))?)
}

fn decode<T: DeserializeOwned>(
    what: &'static str,
    stored: Option<Bytes>,
) -> Result<Option<T>, StorageError> {
    stored
        .map(|bytes| codec::decode(&bytes))
        .transpose()
        .map_err(|source| StorageError::Corrupt { what, source })
}

#[cfg(test)]
mod tests;
