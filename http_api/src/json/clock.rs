//! The cluster's time, and how far the nodes' clocks are from it.
use super::txn::when::WallTime;
use serde::Serialize;
use troupe_actors::runtime::cluster_clock::{ClusterClock, MAX_OFFSET_MS};
use troupe_actors::runtime::env::Clock;
use troupe_types::NodeId;
use troupe_types::pd::clock::ClockTrust;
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
    pub fn new(node: NodeId, clock: &dyn Clock) -> Self {
        let status = clock.cluster().map(ClusterClock::status);
        let mut offsets = vec![(node, status.as_ref().map_or(0, |it| it.own_offset_ms))];
        offsets.extend(status.iter().flat_map(|it| it.offsets_ms.iter().copied()));
        offsets.sort_unstable();
        let item = |(node, offset_ms): (NodeId, i64)| WallClockOut {
            node: node.get(),
            offset_ms,
            wrong: offset_ms.unsigned_abs() > MAX_OFFSET_MS,
        };
        Self {
            time: WallTime(clock.unix()),
            confirmed: status.is_some_and(|it| it.trust == ClockTrust::Confirmed),
            timestamp_shift_ms: clock.shift().ms,
            items: offsets.into_iter().map(item).collect(),
        }
    }
}
