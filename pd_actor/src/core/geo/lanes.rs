//! Which node has which lane. A new leader starts beyond all grants, so none is stored.
use crate::core::Turn;
use crate::core::serving::{Serving, refuse};
use std::collections::{BTreeMap, BTreeSet};
use troupe_types::pd::PdError;
use troupe_types::pd::lanes::{LANES, LaneGrant};
use troupe_types::{Code, NodeId};

/// The latest grant of each node.
pub(in crate::core) type Lanes = BTreeMap<NodeId, LaneGrant>;

impl Serving {
    pub(super) fn on_lane(&mut self, node: NodeId, turn: &Turn<'_>) -> Result<LaneGrant, PdError> {
        let (from, until_ms) = self.tso.make_room_for_lanes(&mut self.writer, turn)?;
        self.lanes.retain(|_, grant| from.physical_ms() < grant.until_ms);
        let free = || {
            let taken = BTreeSet::from_iter(self.lanes.values().map(|it| it.lane));
            (0..=u8::MAX).find(|lane| !taken.contains(lane))
        };
        let Some(lane) = self.lanes.get(&node).map(|it| it.lane).or_else(free) else {
            return refuse(Code::TooLarge, format!("only {LANES} nodes can have local timestamps"));
        };
        let grant = LaneGrant { lane, from, until_ms };
        self.lanes.insert(node, grant);
        Ok(grant)
    }
}
