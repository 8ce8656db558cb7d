//! The cluster's time, and how far the nodes' clocks are from it.
use super::txn::when::WallTime;
use crate::convert::Convert;
use serde::Serialize;
use troupe_types::NodeId;
use utoipa::ToSchema;

/// The clocks, as the answering node sees them.
#[derive(Debug, Serialize, ToSchema)]
pub struct ClocksOut {
    /// The cluster's time.
    #[schema(value_type = String)]
    pub time: WallTime,
    /// Whether a majority of the clocks has agreed on the time since the cluster started.
    pub confirmed: bool,
    /// How far timestamps are ahead of the time; 0 unless that has been set back.
    pub timestamp_shift_ms: u64,
    /// This node, and those that it has compared clocks with in the last seconds.
    pub items: Vec<WallClockOut>,
}

/// A node's wall clock.
#[derive(Debug, Serialize, ToSchema)]
pub struct WallClockOut {
    pub node: u64,
    /// How far it is ahead of the cluster's time; negative if it is behind.
    pub offset_ms: i64,
    /// Whether it is off by more than a second.
    pub wrong: bool,
}

impl ClocksOut {
    /// Describes the clock of `node`.
    #[must_use]
    pub fn new<Clock, Via>(node: NodeId, clock: Clock) -> Self
    where
        Self: Convert<(NodeId, Clock), Via>,
    {
        Self::convert((node, clock))
    }
}
