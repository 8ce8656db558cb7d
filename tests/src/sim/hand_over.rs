//! Forced leader changes: explicit transfers, and isolating a leader until it is replaced and then
//! transferring leadership back to it.
//!
//! An isolated leader accepts writes until it notices that it has lost its quorum. The next leader
//! overwrites those entries, but their clients are still waiting when the old leader returns and
//! proposes new entries at the same indexes. The crowd targets its node to create many such entries.
use super::checkers::order::Claim;
use super::world::World;
use std::future::Future;
use std::rc::Rc;
use std::time::Duration;
use tokio::time::Instant;
use troupe_actors::node::RegionService;
use troupe_types::request::{AdminCommand, RegionBody, RegionRequest, RegionTarget};
use troupe_types::{NodeId, Peer, Region, RegionId, Term};

/// Timeout for a leader transfer request.
const TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum time to isolate a leader while waiting for its replacement.
const REPLACED: Duration = Duration::from_secs(5);
/// Maximum time to wait for the old leader to regain leadership.
const BACK: Duration = Duration::from_secs(2);
/// How long the crowd keeps targeting the node afterwards.
const RUSH: Duration = Duration::from_millis(500);
/// Interval for polling leadership.
const POLL: Duration = Duration::from_millis(5);

impl World {
    /// Returns the replica that holds the lease for `region`.
    #[must_use]
    pub fn leader_of(&self, region: RegionId) -> Option<Claim> {
        self.claims().into_iter().find(|claim| claim.region == region && claim.has_lease)
    }

    /// Returns the leader of `region` with the highest term, with or without a lease.
    #[must_use]
    pub fn newest_leader_of(&self, region: RegionId) -> Option<Claim> {
        let claims = self.claims().into_iter();
        claims.filter(|claim| claim.region == region && claim.leads).max_by_key(|claim| claim.term)
    }

    /// Asks `leader` to transfer leadership to `to`. Returns `false` if its node is down.
    pub fn request_leader_transfer(&self, leader: &Claim, region: &Region, to: Peer) -> bool {
        let node = NodeId(leader.store.get());
        let target = RegionTarget { region: region.id, epoch: region.epoch };
        let body = RegionBody::Admin(AdminCommand::TransferLeader { to });
        let request = RegionRequest { store: leader.store, target, body };
        let life =
            self.with_life(node, |life| (life.stores.clone(), life.env.now().after(TIMEOUT)));
        let Some((stores, deadline)) = life else { return false };
        let what = format!("leader transfer of region {}", region.id);
        self.run_inside(node, what, async move { stores.serve(request, deadline).await.is_ok() });
        true
    }

    /// Spawns `call` on `node` and logs its result.
    pub fn run_inside<T: std::fmt::Debug>(
        &self,
        node: NodeId,
        what: String,
        call: impl Future<Output = T> + 'static,
    ) {
        let Some((_, gate)) = self.door(node) else { return };
        let log = self.log.clone();
        actix_rt::spawn(async move {
            let result = format!("{:?}", gate.gated(call).await);
            let start: String = result.chars().take(100).collect();
            log.note(node, format_args!("{what}: {start}"));
        });
    }

    /// Isolates the leader of `region` until it is replaced, then immediately transfers leadership
    /// back. Returns `false` if the Region has no leader.
    pub fn replace_leader_briefly(self: &Rc<Self>, region: &Region) -> bool {
        let Some(leader) = self.leader_of(region.id) else { return false };
        let Some(peer) = region.peer_on(leader.store) else { return false };
        let (world, region) = (self.clone(), region.clone());
        actix_rt::spawn(async move {
            world.rushed.set(Some(NodeId(leader.store.get())));
            world.isolate_until_replaced(&leader).await;
            world.give_back(&region, peer, leader.term).await;
            tokio::time::sleep(RUSH).await;
            world.rushed.set(None);
        });
        true
    }

    async fn isolate_until_replaced(&self, leader: &Claim) {
        let node = NodeId(leader.store.get());
        self.set_isolated(node, true);
        let end = Instant::now() + REPLACED;
        let is_replaced =
            || self.newest_leader_of(leader.region).is_some_and(|now| now.term > leader.term);
        while !is_replaced() && Instant::now() < end {
            tokio::time::sleep(POLL).await;
        }
        self.set_isolated(node, false);
    }

    /// Tries to make `peer` the leader of `region` in a term after `former`.
    async fn give_back(&self, region: &Region, peer: Peer, former: Term) {
        let (end, mut ordered_in) = (Instant::now() + BACK, former);
        while Instant::now() < end {
            let leader = self.newest_leader_of(region.id).filter(|leader| leader.term > former);
            match leader {
                Some(leader) if leader.peer == peer.id => return,
                Some(leader) if leader.term > ordered_in => {
                    ordered_in = leader.term;
                    self.request_leader_transfer(&leader, region, peer);
                }
                Some(_) | None => {}
            }
            tokio::time::sleep(POLL).await;
        }
    }
}
