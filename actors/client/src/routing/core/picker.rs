//! Chooses the replica that gets a request's next attempt.
use super::cache::Route;
use troupe_types::{Peer, RegionId};

/// One request's search for its Region's leader.
#[derive(Default)]
pub struct ReplicaPicker {
    /// The Region that the other fields refer to.
    region: RegionId,
    pub hint: Option<Peer>,
    /// The replica that has just rejected the route. If PD still names it as the leader, it may have
    /// stopped, and its followers notice that only when they get a request.
    pub rejected_by: Option<Peer>,
    /// Number of replicas tried so far.
    pub tried: usize,
}

impl ReplicaPicker {
    /// Returns the hint, else the cached leader, else the next replica in turn.
    ///
    /// A leader on an ailing Store has probably been replaced, and that Store would say so late or
    /// never. So it gets the request only if another replica still names it.
    pub fn pick(&mut self, route: &Route, is_ailing: impl Fn(&Peer) -> bool) -> Option<Peer> {
        if self.region != route.region.id {
            *self = Self { region: route.region.id, ..Self::default() };
        }
        let peers = &route.region.peers;
        let rejected_by = self.rejected_by.take();
        let is_shunned = |peer: &Peer| is_ailing(peer) && !peers.iter().all(&is_ailing);
        let leader = route.leader.filter(|it| Some(*it) != rejected_by && !is_shunned(it));
        let in_turn = || {
            let others: Vec<Peer> = peers.iter().filter(|it| !is_shunned(it)).copied().collect();
            others.get(self.tried % others.len().max(1)).copied()
        };
        self.hint.take().or(leader).or_else(in_turn)
    }
}
