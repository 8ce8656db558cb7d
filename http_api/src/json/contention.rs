//! The response that lists contended keys.
use crate::json::bytes::{BytesOut, Enc};
use crate::json::reply::{Decimal, user_part};
use serde::Serialize;
use troupe_actors::runtime::observe::contention::ContendedKey;
use troupe_types::key::keyspace_of;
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

impl ContendedKeyOut {
    /// Converts figures that cover `window_us`.
    #[must_use]
    pub fn new(figures: &ContendedKey, window_us: u64, may_read: bool) -> Self {
        let key = may_read.then_some(&figures.key);
        let per_window = |us: u64| {
            let hundredths = us.saturating_mul(100) / window_us.max(1);
            f64::from(u32::try_from(hundredths).unwrap_or(u32::MAX)) / 100.0
        };
        Self {
            key: key.map(|key| BytesOut::key(user_part(key), Enc::Auto)),
            keyspace: key.and_then(|key| keyspace_of(key)),
            store: figures.store.get(),
            waiting: per_window(figures.waited_us),
            conflicts_per_second: per_window(figures.conflicts.saturating_mul(1_000_000)),
            holder: Decimal(figures.holder.get()),
        }
    }
}

/// The most contended keys.
#[derive(Debug, Serialize, ToSchema)]
pub struct ContentionOut {
    /// The keys, most contended first.
    pub items: Vec<ContendedKeyOut>,
    /// Ids of the nodes that did not respond, or run an older version.
    pub silent: Vec<u64>,
}
