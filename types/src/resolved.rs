//! What Stores tell each other about resolved timestamps. `docs/internals/resolved-timestamps.md` has the rules.
use crate::Timestamp;
use crate::ids::{LogIndex, RegionId, StoreId};
use serde::{Deserialize, Serialize};

/// A leader's promise: every commit up to some timestamp is in the Region's log up to `index`, or has
/// a lock there.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Resolution {
    /// The version of the Region's range.
    pub version: u64,
    pub index: LogIndex,
    pub until: Until,
}

/// The timestamp up to which a [`Resolution`] holds.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Until {
    Fixed(Timestamp),
    /// The leader sleeps. The timestamp advances with its Store's, until the promise is replaced.
    Advancing,
}

/// Asks a Store for what it has resolved since its last update. Safe to repeat.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ResolvedRequest {
    pub from: StoreId,
    /// The number of the last update that `from` has applied; 0 if there is none.
    pub applied: u64,
}

/// The reply to a [`ResolvedRequest`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ResolvedUpdate {
    pub number: u64,
    /// It does not follow on from the requester's last update, and replaces all earlier ones.
    pub is_reset: bool,
    /// New promises. `None` stops the last one from advancing.
    pub regions: Vec<(RegionId, Option<Resolution>)>,
    /// The timestamp of the Store's last round; `None` if more withdrawals have to be fetched first.
    pub reached: Option<Timestamp>,
    pub has_more: bool,
}
