//! Further ports for TiKV's clients, so that one cluster serves all API versions at once.
//!
//! A client asks PD for routes before it has said which version it speaks, so only the port can tell.
//! Each port lies at a fixed distance from a node's gRPC port. Any node can therefore name another
//! node's ports, even while that node is down.
use crate::sections::TikvApi;
use serde::{Deserialize, Serialize};

/// A port that every node opens if `cluster.tikv-listeners` names it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum TikvListener {
    /// Like `V1Txn`, but in a keyspace of its own: TiDB takes every key that starts with `m` or `t` for its own.
    Tidb,
    V1Txn,
    V1Raw,
    /// For a cluster whose gRPC port serves V1.
    V2,
}

impl TikvListener {
    /// The name of the setting.
    pub const KEY: &str = "cluster.tikv-listeners";

    /// Returns the value as it is written in the configuration.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Tidb => "tidb",
            Self::V1Txn | Self::V1Raw | Self::V2 => self.api().name(),
        }
    }

    /// Returns the API version that the port's clients must speak.
    #[must_use]
    pub const fn api(self) -> TikvApi {
        match self {
            Self::Tidb | Self::V1Txn => TikvApi::V1Txn,
            Self::V1Raw => TikvApi::V1Raw,
            Self::V2 => TikvApi::V2,
        }
    }

    /// Returns the keyspace that holds the keys of V1 clients. These ids are part of the stored data.
    #[must_use]
    pub const fn keyspace(self) -> u32 {
        match self {
            Self::Tidb => 16_777_000,
            Self::V1Txn | Self::V1Raw | Self::V2 => 0,
        }
    }

    /// Returns this port's address on the node whose gRPC port is at `grpc`, unless it would exceed 65535.
    #[must_use]
    pub fn address(self, grpc: &str) -> Option<String> {
        // Not round, because people space the nodes of one machine by round numbers.
        let distance = match self {
            Self::Tidb => 1040,
            Self::V1Txn => 2040,
            Self::V1Raw => 3040,
            Self::V2 => 4040,
        };
        let (host, port) = grpc.rsplit_once(':')?;
        Some(format!("{host}:{}", port.parse::<u16>().ok()?.checked_add(distance)?))
    }
}
