//! Newtypes for every id and quantity, so that a term is never passed where an index is meant.
use serde::{Deserialize, Serialize};
use std::fmt;

macro_rules! id {
    ($(#[$doc:meta])* $name:ident) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
        #[serde(transparent)]
        pub struct $name(pub u64);

        impl $name {
            /// Returns the underlying number.
            #[must_use]
            pub const fn get(self) -> u64 {
                self.0
            }

            /// Returns the next value. Ids and indexes never overflow `u64`.
            #[must_use]
            pub const fn next(self) -> Self {
                Self(self.0 + 1)
            }
        }

        impl fmt::Debug for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                write!(f, "{}", self.0)
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                write!(f, "{}", self.0)
            }
        }

        impl From<u64> for $name {
            fn from(raw: u64) -> Self {
                Self(raw)
            }
        }
    };
}

id! {
    /// Identifies a cluster. Messages from other clusters are dropped and counted. Never 0.
    ClusterId
}
id! {
    /// A node: one process in the cluster, running one or more Stores. Never 0.
    NodeId
}
id! {
    /// A Store: one data directory with its own RocksDB and Raft log. Never 0.
    StoreId
}
id! {
    /// A Region: one Raft group over one key range. 1 is the system Region, which holds PD's rows.
    RegionId
}
id! {
    /// One replica of a Region. Never reused within a cluster, and never 0.
    PeerId
}
id! {
    /// Position in a Raft log. The first entry of a Region has index 6 (`RAFT_INIT_INDEX` + 1).
    LogIndex
}
id! {
    /// Raft term.
    Term
}
id! {
    /// An actor's incarnation number. Incremented on every start, so that late messages from an
    /// earlier incarnation can be recognised and dropped.
    Generation
}
id! {
    /// A hybrid timestamp from the oracle: Unix time in milliseconds in the upper 46 bits, and a
    /// logical counter in the lower 18.
    Timestamp
}
id! {
    /// Wall-clock Unix time in milliseconds. Used only for value expiry and display, never for
    /// leader leases or timeouts.
    UnixMillis
}

/// Width of the logical counter in a [`Timestamp`].
pub const TIMESTAMP_LOGICAL_BITS: u32 = 18;

impl Timestamp {
    /// Stands for "no transaction" or "unknown".
    pub const ZERO: Self = Self(0);
    /// Later than every other timestamp. A read at this timestamp sees the latest commit.
    pub const MAX: Self = Self(u64::MAX);

    /// Builds a timestamp. `logical` must be below 2^18.
    #[must_use]
    pub const fn compose(physical_ms: u64, logical: u64) -> Self {
        assert!(logical < (1 << TIMESTAMP_LOGICAL_BITS));
        Self((physical_ms << TIMESTAMP_LOGICAL_BITS) | logical)
    }

    /// Returns the physical part, as Unix time in milliseconds.
    #[must_use]
    pub const fn physical_ms(self) -> u64 {
        self.0 >> TIMESTAMP_LOGICAL_BITS
    }

    /// Returns the logical counter within the millisecond.
    #[must_use]
    pub const fn logical(self) -> u64 {
        self.0 & ((1 << TIMESTAMP_LOGICAL_BITS) - 1)
    }
}

/// The Region that stores PD's state. It lies outside every user key range.
pub const SYSTEM_REGION: RegionId = RegionId(1);

/// The index at which a new Region's log starts. As in TiKV, starting above 0 distinguishes a newly
/// created replica from an empty disk.
pub const RAFT_INIT_INDEX: LogIndex = LogIndex(5);
/// See [`RAFT_INIT_INDEX`].
pub const RAFT_INIT_TERM: Term = Term(5);
