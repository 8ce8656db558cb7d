//! Splits and merges on request, sent straight to a Region's leader.
use super::world::World;
use std::time::Duration;
use troupe_actors::node::RegionService;
use troupe_types::pd::{PdReply, PdRequest};
use troupe_types::range_change::Child;
use troupe_types::request::{AdminCommand, RegionBody, RegionRequest, RegionTarget};
use troupe_types::{Key, NodeId, PeerId, Region, RegionId};

/// Timeout for requests to PD and to leaders.
const TIMEOUT: Duration = Duration::from_secs(2);

impl World {
    /// Sends `request` to PD through `node`. Returns `None` if it fails for any reason.
    pub async fn ask_pd(&self, node: NodeId, request: PdRequest) -> Option<PdReply> {
        let (service, gate) = self.door(node)?;
        let deadline = service.env().now().after(TIMEOUT);
        tokio::select! {
            biased;
            () = service.env().power.until_cut() => None,
            reply = gate.gated(service.pd(request, deadline)) => reply.ok(),
            () = tokio::time::sleep(TIMEOUT * 2) => None,
        }
    }

    /// Sends `command` to the newest leader of `region` without waiting for the result. Returns
    /// `false` if there is no leader.
    pub fn order(&self, region: &Region, command: AdminCommand) -> bool {
        let Some(leader) = self.newest_leader_of(region.id) else { return false };
        let node = NodeId(leader.store.get());
        let what = match &command {
            AdminCommand::Split { .. } => "split",
            AdminCommand::Merge { .. } => "merge",
            AdminCommand::CancelMerge => "cancellation",
            _ => "change",
        };
        let target = RegionTarget { region: region.id, epoch: region.epoch };
        let request =
            RegionRequest { store: leader.store, target, body: RegionBody::Admin(command) };
        let life =
            self.with_life(node, |life| (life.stores.clone(), life.env.now().after(TIMEOUT)));
        let Some((stores, deadline)) = life else { return false };
        let what = format!("{what} of region {}", region.id);
        self.run_inside(node, what, async move { stores.serve(request, deadline).await.map(drop) });
        true
    }

    /// Returns the command that splits `region` at `keys`, with ids from PD.
    pub async fn plan_split(&self, region: &Region, keys: &[Key]) -> Option<AdminCommand> {
        let node = NodeId(self.newest_leader_of(region.id)?.store.get());
        let each = region.peers.len() + 1;
        let request = PdRequest::AllocateIds { count: u32::try_from(keys.len() * each).unwrap() };
        let PdReply::Ids { first, .. } = self.ask_pd(node, request).await? else { return None };
        let child = |(start, id): (&Key, u64)| Child {
            id: RegionId(id),
            start: start.clone(),
            peers: (id + 1..id + each as u64).map(PeerId).collect(),
        };
        let children = keys.iter().zip((first..).step_by(each)).map(child).collect();
        Some(AdminCommand::Split { children })
    }

    /// Returns the newest descriptors of the two Regions that meet at `key`, left one first.
    #[must_use]
    pub fn neighbours_at(&self, key: &Key) -> Option<(Region, Region)> {
        let right = self.shape_of(key).filter(|right| right.range.start == *key)?;
        let left = self.newest_shape(|left| left.range.end == *key)?;
        let is_current =
            self.shape_of(&left.range.start).is_some_and(|now| now.range == left.range);
        is_current.then_some((left, right))
    }
}
