//! Deletes the term and vote of a replica that was removed while its node was down, before it had data.
//!
//! Such a replica has no row, so it does not start and never learns that it was removed. Its vote cannot
//! simply be deleted: a late message would create the replica again, and it could vote twice in a term.
//! It first needs a tombstone, but the vote does not say which replica cast it. So the tombstone gets a
//! new id from PD, which is above that of every earlier replica and below that of every later one.
//!
//! That is safe whatever PD says. The other questions to PD only spare a replica that is still a member.
use super::Store;
use crate::store::chores;
use std::sync::Arc;
use troupe_runtime::cell::Cx;
use troupe_transport::node::PdCaller;
use troupe_types::pd::{Orphan, PdReply, PdRequest};
use troupe_types::{Key, Moment, Peer, PeerId, RegionId, StoreId};

impl Store {
    pub(super) fn find_bare_votes(&mut self) {
        let regions = self.parts.log.regions().into_iter();
        self.bare_votes = regions.filter(|region| self.has_bare_vote(*region)).collect();
    }

    /// Returns whether the Region has a log without commits, and no replica that would look after it.
    fn has_bare_vote(&self, region: RegionId) -> bool {
        let has_replica = self.children.contains_key(&region)
            || self.quarantined.contains_key(&region)
            || self.changing.contains(&region)
            || self.parts.ranges.lock().get(region).is_some();
        !has_replica
            && chores::or_fatal(self.parts.log.state(region))
                .is_some_and(|it| it.hard_state.commit == 0)
    }

    /// Asks PD about the next vote.
    pub(super) fn audit_votes(&mut self, cx: &mut Cx<'_, Self>) {
        let Some(region) = self.bare_votes.pop_front() else { return };
        let (pd, store) = (self.parts.pd.clone(), self.parts.ident.store);
        let asked = tombstone_id(pd, region, store, self.pd_deadline(cx.now()));
        cx.spawn(asked, move |store, id, cx| match id {
            _ if store.stopping.is_some() || !store.has_bare_vote(region) => {}
            Some(id) => store.remove_expelled(region, id, cx),
            None => store.bare_votes.push_back(region),
        });
    }
}

/// Returns the id for the tombstone, if `region` neither has a replica on `store` nor is getting one.
async fn tombstone_id(
    pd: Arc<dyn PdCaller>,
    region: RegionId,
    store: StoreId,
    deadline: Moment,
) -> Option<PeerId> {
    let ask = |request| pd.call(request, deadline);
    let Ok(PdReply::Ids { first, .. }) = ask(PdRequest::AllocateIds { count: 1 }).await else {
        return None;
    };
    let peer = Peer::learner(PeerId(first), store);
    let replicas = vec![Orphan { region, peer, start: Key::new(), version: 0 }];
    let Ok(PdReply::StoreHeartbeat(audit)) = ask(PdRequest::AuditReplicas { replicas }).await
    else {
        return None;
    };
    if audit.destroy.is_empty() {
        return audit.merged.contains(&region).then_some(peer.id);
    }
    // PD expels nobody while an operator runs, so any member with a lower id is in the route by now.
    let Ok(PdReply::Routes(routes)) = ask(PdRequest::RegionById { region }).await else {
        return None;
    };
    routes.first()?.region.peer_on(store).is_none().then_some(peer.id)
}
