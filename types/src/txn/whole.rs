//! Requests that a gateway hands whole to a far node, because that node leads their data.
use super::TxnRow;
use super::session::{OneShot, OneShotOutcome};
use crate::ids::Timestamp;
use crate::key::{Key, KeyRange};
use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// A request that begins by taking a timestamp. The gateway has checked its permissions.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum WholeRequest {
    /// Returns [`WholeReply::Outcome`].
    Txn(OneShot),
    /// Returns [`WholeReply::Values`].
    Get { keys: Vec<Key> },
    /// Returns [`WholeReply::Page`].
    Scan { range: KeyRange, limit: u32, max_bytes: u64, reverse: bool, keys_only: bool },
    /// Returns [`WholeReply::Etcd`].
    Etcd(EtcdCall),
}

/// A call to etcd's API. Only the gateways for TiKV's clients understand it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct EtcdCall {
    /// The row that every change to this etcd writes.
    pub head: Key,
    /// The keyspace of the port, which selects the etcd.
    pub keyspace: u32,
    /// The name of the gRPC method, such as `Put`.
    pub method: String,
    /// Encoded with protobuf.
    pub request: Bytes,
    pub is_read_only: bool,
}

/// The reply to an [`EtcdCall`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum EtcdReply {
    /// Encoded with protobuf.
    Response(Bytes),
    /// A gRPC status.
    Failed { code: i32, message: String },
    /// The call had no effect, and the gateway must run it itself.
    NotRun,
}

impl WholeRequest {
    /// Estimates the size of the keys and values.
    #[must_use]
    pub fn approximate_bytes(&self) -> usize {
        match self {
            Self::Txn(request) => request.approximate_bytes(),
            Self::Get { keys } => keys.iter().map(Key::len).sum(),
            Self::Scan { range, .. } => range.start.len() + range.end.len(),
            Self::Etcd(call) => call.head.len() + call.request.len(),
        }
    }

    /// Returns whether it is safe to run the request twice.
    #[must_use]
    pub fn is_read_only(&self) -> bool {
        match self {
            Self::Txn(request) => request.is_read_only(),
            Self::Get { .. } | Self::Scan { .. } => true,
            Self::Etcd(call) => call.is_read_only,
        }
    }
}

/// The reply to a [`WholeRequest`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum WholeReply {
    Outcome(OneShotOutcome),
    Values {
        /// In request order.
        rows: Vec<Option<TxnRow>>,
        read_ts: Timestamp,
    },
    /// A page that has reached the end of the range or the limit on rows.
    Page {
        rows: Vec<TxnRow>,
        rest: Option<KeyRange>,
        read_ts: Timestamp,
    },
    /// The request had no effect, and the gateway must run it itself.
    Declined(Declined),
    Etcd(EtcdReply),
}

/// Why a node has not run a [`WholeRequest`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Declined {
    /// It does not lead the request's first key, or is about to stop.
    NotLeader,
    /// PD's leader is far from it too.
    PdIsFar,
    /// The gateway has reserved no memory for a large reply. A read may use this timestamp.
    TooLarge { read_ts: Timestamp },
}
