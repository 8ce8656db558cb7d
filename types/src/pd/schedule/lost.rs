//! Ranges whose replicas are all lost. `pd_actor/src/core/stores/lost.rs` explains how they are given up.
use crate::{Key, KeyRange, Moment, NodeId, RegionId, StoreId};
use serde::{Deserialize, Serialize};

/// Maximum number of ranges in one request to give up. Their rows must fit in one Raft entry.
pub const MAX_GIVEN_UP: usize = 32;

/// The Stores that were down at one moment, according to one leader of PD.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Outage {
    /// The leader's node, and when it took over.
    pub leader: (NodeId, Moment),
    /// By the leader's clock.
    pub at: Moment,
    pub down: Vec<StoreId>,
    /// All other Stores that have not been removed.
    pub survivors: Vec<StoreId>,
}

/// The Regions that have lost their majority to Stores that do not report.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct WithoutMajority {
    pub count: u64,
    /// The one with the lowest id.
    pub first: Option<RegionId>,
    /// Whether Stores are missing and PD's leader has had no report on some ranges. Those are not counted.
    pub has_unreported: bool,
}

/// A page of the ranges that no running Store leads.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Unserved {
    pub outage: Outage,
    /// In key order, each with its estimated size in bytes if PD's leader knows it.
    pub ranges: Vec<(KeyRange, Option<u64>)>,
    /// The start of the next page.
    pub next: Option<Key>,
}
