//! Connects the core's donors (see `../core/donors.rs`) to the network and its round trips.
use super::RegionPeer;
use crate::region_peer::Waiter;
use crate::region_peer::core::Input;
use troupe_runtime::cell::Cx;
use troupe_types::Peer;
use troupe_types::donor::{DonorAnswer, DonorOrder};
use troupe_types::request::{AdminCommand, RegionBody, RegionReply, RegionRequest, RegionTarget};
use troupe_types::version::Feature;

impl RegionPeer {
    /// Tells a leader that is about to generate a snapshot which of its followers are far.
    pub(super) fn offer_distances(&mut self, cx: &mut Cx<'_, Self>) {
        let directory = &self.parts.directory;
        if self.core.seeks_donor() && directory.has_far_nodes() && directory.allows(Feature::Donors)
        {
            let distance = |it: &Peer| Some((it.store, directory.distance_to_store(it.store)?));
            let far = self.core.region().peers.iter().filter_map(distance).collect();
            self.step(Input::DistancesMeasured(far), cx);
        }
    }

    pub(super) fn ask_donor(&self, donor: Peer, order: DonorOrder, cx: &mut Cx<'_, Self>) {
        let request = RegionRequest {
            store: donor.store,
            target: RegionTarget { region: self.region, epoch: self.epoch },
            body: RegionBody::Admin(AdminCommand::Donate(Box::new(order))),
        };
        let deadline = cx.now().after(self.parts.options.election_timeout());
        cx.spawn(self.parts.transport.call_region(request, deadline), move |peer, reply, cx| {
            let answer = match reply {
                Ok(Ok(RegionReply::Donor(answer))) => answer,
                _ => DonorAnswer::Failed,
            };
            if answer != DonorAnswer::Working {
                let (region, receiver) = (peer.region, order.target);
                tracing::info!(%region, %receiver, donor = %donor.id, ?answer, "a donor has finished");
            }
            peer.step(Input::DonorAnswered { order, answer }, cx);
        });
    }

    pub(super) fn take_order(&mut self, order: DonorOrder, waiter: Waiter, cx: &mut Cx<'_, Self>) {
        let directory = &self.parts.directory;
        let target = self.core.region().peer(order.target);
        let node = target.and_then(|it| directory.load().stores.get(&it.store).copied());
        // Unlike `distance_to`, this tells a near node from one that is unmeasured or behind a relay.
        let mut measured = directory.direct_round_trips().into_iter();
        let round_trip = measured.find(|(id, _)| Some(*id) == node).map(|(_, it)| it);
        self.step(Input::SnapshotOrdered { order, round_trip, waiter }, cx);
    }
}
