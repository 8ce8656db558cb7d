//! The response that lists contended keys.
use crate::bytes::BytesOut;
use crate::reply::Decimal;
use serde::Serialize;
use utoipa::ToSchema;

/// A key on which requests have waited or conflicted.
#[derive(Debug, Serialize, ToSchema)]
pub struct ContendedKeyOut {
    /// The key's first 252 bytes; null unless you may read it.
    pub key: Option<BytesOut>,
    /// Its keyspace; null unless you may read the key.
    pub keyspace: Option<u32>,
    /// Id of the Store that led its Region.
    pub store: u64,
    /// Mean number of requests that were waiting for its lock or for their turn.
    pub waiting: f64,
    /// How often a lock or a newer commit has turned a write away.
    pub conflicts_per_second: f64,
    /// Start timestamp of the transaction that was last in the way.
    #[schema(value_type = String)]
    pub holder: Decimal,
}

/// The most contended keys.
#[derive(Debug, Serialize, ToSchema)]
pub struct ContentionOut {
    /// The keys, most contended first.
    pub items: Vec<ContendedKeyOut>,
    /// Ids of the nodes that did not respond, or run an older version.
    pub silent: Vec<u64>,
}
