//! The messages that the snapshot actor accepts, and its replies.
use super::core::{Input, Receivers};
use serde::{Deserialize, Serialize};
use std::path::PathBuf;
use troupe_runtime::cell::Delivery::{self, Ask, Must};
use troupe_runtime::cell::{Message, ReplyTo};
use troupe_transport::OutgoingSnapshot;
use troupe_types::raft_message::SnapshotManifest;
use troupe_types::{LogIndex, RegionId, StoreId};

/// The message type of the snapshot actor. The actor keeps each request and gives its core a ticket.
#[derive(Debug)]
pub enum SnapshotMessage {
    Core(Input),
    /// RegionPeer → snapshot actor: generate a snapshot of the applied state. Its index may be higher
    /// than at the time of the request. If generation cannot start now, both reply channels are
    /// closed without a reply; retry later.
    GenerateSnapshot(GenerateSnapshot),
    /// RegionPeer → snapshot actor: send a snapshot, retrying for up to `keep_generated`. Its
    /// directory is removed when the last transfer that uses it finishes.
    SendSnapshot(Box<SendSnapshot>),
}

impl Message for SnapshotMessage {
    fn label(&self) -> (&'static str, Delivery) {
        match self {
            Self::GenerateSnapshot(_) => ("GenerateSnapshot", Ask),
            Self::SendSnapshot(_) => ("SendSnapshot", Ask),
            Self::Core(Input::Generated(_)) => ("SnapshotGenerated", Must),
            Self::Core(Input::Listed { .. }) => ("FoldersListed", Must),
            Self::Core(Input::Generate { .. } | Input::Send { .. } | Input::Sent { .. }) => {
                unreachable!("only the actor itself produces this input")
            }
        }
    }

    fn detail(&self) -> [u64; 2] {
        match self {
            Self::GenerateSnapshot(request) => [request.region.get(), 0],
            Self::SendSnapshot(request) => {
                [request.snapshot.envelope.region.get(), request.to.get()]
            }
            Self::Core(_) => [0, 0],
        }
    }
}

/// A request to generate a snapshot.
#[derive(Debug)]
pub struct GenerateSnapshot {
    pub region: RegionId,
    pub to: Receivers,
    /// Receives the snapshot's index when generation starts.
    pub begun: ReplyTo<LogIndex>,
    pub reply: ReplyTo<Result<GeneratedSnapshot, NoSnapshot>>,
}

/// A request to send a snapshot.
#[derive(Debug)]
pub struct SendSnapshot {
    pub to: StoreId,
    /// Its directory comes from [`GeneratedSnapshot`].
    pub snapshot: OutgoingSnapshot,
    /// It is sent for the leader, and so retried only briefly.
    pub is_donation: bool,
    /// Whether the whole snapshot arrived, for raft-rs's `report_snapshot`.
    pub reply: ReplyTo<bool>,
}

/// A generated snapshot: its manifest and the directory holding its files `0`, `1`, ….
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GeneratedSnapshot {
    /// Sent as the payload of the Raft snapshot message.
    pub manifest: SnapshotManifest,
    /// Removed after the snapshot is sent, or after some minutes if it never is.
    pub folder: PathBuf,
}

/// Why no snapshot was generated.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum NoSnapshot {
    /// No receiver has enough free space for the snapshot.
    TooLarge {
        /// Approximate size.
        bytes: u64,
    },
    /// The local disk has too little space for a copy of the data.
    NoRoom,
    /// The Store is busy. Retry later.
    NotNow,
    /// The data could not be read, or the files could not be written.
    Failed,
}
