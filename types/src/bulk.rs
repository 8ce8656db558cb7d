//! What a gateway asks Stores before it drops a range or writes in bulk. All of it needs
//! [`crate::version::Feature::BulkData`].
use crate::{KeyRange, Timestamp};
use serde::{Deserialize, Serialize};

/// A question that changes no data.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum BulkQuery {
    /// Whether a drop would find anything in this part of the Region. Leader only. Returns
    /// [`crate::request::RegionReply::HasRows`].
    HasRows(KeyRange),
    /// Lists some prewrite locks whose key, primary or secondaries are in `range`, from all Regions that
    /// the Store leads. Returns [`crate::request::RegionReply::StoreLocks`].
    TiedLocks {
        range: KeyRange,
        /// Transactions that started later are left out.
        max_ts: Timestamp,
    },
    /// Ignores the Region. Returns [`crate::request::RegionReply::Pace`].
    Pace,
}

/// The milliseconds of bulk writing that a gateway may do per second. Above 1,000, writes overlap.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Share(pub u32);

impl Share {
    /// No writes.
    pub const NONE: Self = Self(0);
    /// One write after another.
    pub const SERIAL: Self = Self(1000);
    /// Any number of writes at once.
    pub const UNLIMITED: Self = Self(16_000);
}

/// How much bulk writing a Store can take.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Pace {
    /// The share that compactions keep up with.
    pub engine: Share,
    /// The share that the clients of the Store's node tolerate.
    pub clients: Share,
}

impl Pace {
    /// The pace of an idle Store.
    pub const FULL: Self = Self { engine: Share::UNLIMITED, clients: Share::UNLIMITED };

    /// Returns the stricter of the two limits.
    #[must_use]
    pub fn share(self) -> Share {
        self.engine.min(self.clients)
    }
}
