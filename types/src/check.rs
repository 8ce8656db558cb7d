//! Consistency checks: the replicas of a Region compare checksums of their data at one log index.
//! The protocol is described in `docs/internals/regions.md`. Stores also check for the remains
//! of ranges that are about to be given up.
use crate::ids::{LogIndex, PeerId, RegionId, StoreId, Timestamp};
use crate::key::KeyRange;
use crate::region::Peer;
use crate::txn::LockInfo;
use serde::{Deserialize, Serialize};
use std::fmt;
use xxhash_rust::xxh3::xxh3_64_with_seed;

/// The start of the quarantine reason of every replica whose data differs from the majority's.
pub const DIVERGED: &str = "its data differs from the other replicas";

/// Maximum number of transactions that are listed as depending on lost keys.
pub const MAX_IN_DOUBT: usize = 100;

/// A checksum of rows that depends on their order.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Checksum {
    pub hash: u64,
    pub rows: u64,
    /// Total size of the keys and values, as stored.
    pub bytes: u64,
}

impl Checksum {
    /// Appends a row of the column family `cf`.
    pub fn add(&mut self, cf: &str, key: &[u8], value: &[u8]) {
        for part in [cf.as_bytes(), key, value] {
            self.hash = xxh3_64_with_seed(part, self.hash);
        }
        self.rows += 1;
        self.bytes += (key.len() + value.len()) as u64;
    }
}

impl fmt::Display for Checksum {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x} ({} rows, {} bytes)", self.hash, self.rows, self.bytes)
    }
}

/// A request that starts a check or is part of one.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum CheckRequest {
    /// Checks the Region. Leader only. Returns [`CheckReply::Report`].
    Run,
    /// Waits until the replica has applied the check entry at `index`.
    Await { index: LogIndex },
    /// Computes the replica's checksum as of the check entry at `index`, ignoring versions that are
    /// garbage at `safe_point`. Only the first request gets [`CheckReply::Checksum`].
    Checksum { index: LogIndex, safe_point: Timestamp },
    /// Quarantines the replica, provided that it is `peer`.
    Quarantine { peer: PeerId, reason: String },
    /// Checks what the Store has of `ranges`, ignoring the Region. Returns [`CheckReply::Remains`].
    Remains { ranges: Vec<KeyRange> },
    /// Makes the Store's node shut out `stores` for good, ignoring the Region.
    Fence { stores: Vec<StoreId> },
}

/// The reply to a [`CheckRequest`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum CheckReply {
    Done,
    Checksum(Checksum),
    /// The replica cannot take part in this check.
    Unable {
        why: String,
    },
    Report(Box<CheckReport>),
    Remains {
        /// A Region whose replica on this Store holds some of the keys.
        held_by: Option<RegionId>,
        /// One lock of each transaction whose outcome depends on the keys, up to [`MAX_IN_DOUBT`].
        in_doubt: Vec<LockInfo>,
    },
}

/// The result of a check.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CheckReport {
    pub region: RegionId,
    /// The log index at which the replicas were compared.
    pub index: LogIndex,
    /// The Region's members at `index`.
    pub replicas: Vec<(Peer, Finding)>,
}

/// What a check found out about one replica.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Finding {
    /// No other checksum differs from this one, or a majority of the voters shares it.
    Agrees(Checksum),
    /// A majority of the voters shares another checksum.
    Differs {
        checksum: Checksum,
        /// Why the replica could not be quarantined. `None` if it was.
        quarantine_error: Option<String>,
    },
    /// The checksums differ, and no majority of the voters shares one.
    Disputed(Checksum),
    NotChecked {
        why: String,
    },
}

/// The summary of a [`CheckReport`], from best to worst.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum CheckOutcome {
    /// All replicas were checked and agree.
    Consistent,
    /// No difference was found, but some replicas were not checked.
    Incomplete,
    /// A minority differs from the majority.
    Diverged,
    /// The replicas differ, and it is unknown which are right.
    NoMajority,
}

impl CheckOutcome {
    /// All outcomes, in order.
    pub const ALL: [Self; 4] =
        [Self::Consistent, Self::Incomplete, Self::Diverged, Self::NoMajority];

    /// Returns the outcome's stable name.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Consistent => "consistent",
            Self::Incomplete => "incomplete",
            Self::Diverged => "diverged",
            Self::NoMajority => "no_majority",
        }
    }
}

impl Finding {
    /// Returns the replica's checksum, unless it was not checked.
    #[must_use]
    pub fn checksum(&self) -> Option<Checksum> {
        match self {
            Self::Agrees(checksum) | Self::Differs { checksum, .. } | Self::Disputed(checksum) => {
                Some(*checksum)
            }
            Self::NotChecked { .. } => None,
        }
    }

    /// Returns whether the replica's data may be wrong.
    #[must_use]
    pub fn is_suspect(&self) -> bool {
        matches!(self, Self::Differs { .. } | Self::Disputed(_))
    }
}

impl CheckReport {
    /// Returns the outcome that the worst finding implies.
    #[must_use]
    pub fn outcome(&self) -> CheckOutcome {
        let outcome = |(_, finding): &(Peer, Finding)| match finding {
            Finding::Agrees(_) => CheckOutcome::Consistent,
            Finding::NotChecked { .. } => CheckOutcome::Incomplete,
            Finding::Differs { .. } => CheckOutcome::Diverged,
            Finding::Disputed(_) => CheckOutcome::NoMajority,
        };
        self.replicas.iter().map(outcome).max().unwrap_or(CheckOutcome::Incomplete)
    }
}
