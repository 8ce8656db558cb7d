//! Raft messages and snapshot metadata exchanged between Stores.
use crate::ids::{ClusterId, LogIndex, RegionId, Term};
use crate::key::Key;
use crate::region::{Peer, Region, RegionEpoch};
use crate::support::PledgeNote;
use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// The kinds of write that a Store has disk space for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Room {
    /// All writes.
    Enough,
    /// Everything except client values.
    Short,
    /// Only votes, deletes and membership changes.
    Exhausted,
}

/// A Store's capacity for writes and snapshots.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DiskRoom {
    pub writes: Room,
    /// Size of the largest snapshot that the Store accepts, in bytes.
    pub snapshot: u64,
}

impl DiskRoom {
    /// The capacity assumed for a disk that is not known to be low on space.
    pub const PLENTY: Self = Self { writes: Room::Enough, snapshot: u64::MAX };
}

/// A Raft message with the metadata that the receiver needs to find or create the replica, or to
/// reject the message. Delivery class: Droppable (Raft retransmits).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RaftEnvelope {
    /// A message from another cluster is dropped and counted.
    pub cluster: ClusterId,
    pub region: RegionId,
    pub from: Peer,
    /// The message is dropped if the Store's replica of the Region has a different peer id.
    pub to: Peer,
    /// The sender's epoch.
    pub epoch: RegionEpoch,
    /// The sender cannot apply an entry: it votes and stores the log, but must not lead. Also set
    /// for a quarantined replica, whose Store then sends the envelope without a message.
    pub is_halted: bool,
    /// Disk capacity of the sender's Store.
    pub room: DiskRoom,
    /// A protobuf-encoded `eraftpb::Message`.
    pub message: Bytes,
    /// The receiver was removed and must destroy itself, unless its epoch is newer than `epoch`.
    pub is_tombstone: bool,
    /// The Region's start key, if the receiver may not exist yet. Without it, no replica is created.
    pub start: Option<Key>,
    /// Travels beside the other fields, so that older builds can still read them.
    #[serde(skip)]
    pub note: PledgeNote,
}

/// Describes the files of a Region snapshot. Sent as the data of Raft's snapshot message.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SnapshotManifest {
    /// The Region's descriptor at `index`.
    pub region: Region,
    /// The last applied index included in the snapshot.
    pub index: LogIndex,
    pub term: Term,
    /// Files, in the order sent.
    pub files: Vec<SnapshotFile>,
}

impl SnapshotManifest {
    /// Returns the total size of the files.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        self.files.iter().fold(0, |sum, file| sum.saturating_add(file.bytes))
    }
}

/// One SST file of a snapshot.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SnapshotFile {
    /// Column family.
    pub cf: String,
    pub bytes: u64,
    /// CRC-32C over the whole file.
    pub crc32c: u32,
    /// Number of keys in the file.
    pub keys: u64,
}
