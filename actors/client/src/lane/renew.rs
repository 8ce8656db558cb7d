//! Asks PD for a lane while this node is in a region of a home with local timestamps.
use crate::ServiceError;
use crate::routing::RegionClient;
use std::time::Duration;
use troupe_types::NodeId;
use troupe_types::pd::PdReply;
use troupe_types::pd::homes::{GeoReply, GeoRequest, Home, Homes};

/// Short, so that the node is soon up to date again after a cut.
const TIMEOUT: Duration = Duration::from_secs(2);

/// If this fails, the node goes on with what is left of its last grant.
pub(crate) async fn renew(
    client: &RegionClient,
    homes: Option<&Homes>,
) -> Result<(), ServiceError> {
    let Some((node, own)) = homes.and_then(|homes| own_homes(client, homes)) else {
        client.lane.release();
        return Ok(());
    };
    let reply =
        client.call_pd(GeoRequest::Lane { node }.into(), client.now().after(TIMEOUT)).await?;
    if let PdReply::Geo(reply) = &reply
        && let GeoReply::Lane(grant) = **reply
    {
        // A node that has not heard of a home opens watches without a look at its range.
        let known = own.into_iter().filter(|it| it.is_known_at(grant.from));
        client.lane.hold(grant, known.map(|it| it.data()[0].clone()).collect());
        return Ok(());
    }
    Err(ServiceError::unexpected(&reply))
}

fn own_homes<'a>(client: &RegionClient, homes: &'a Homes) -> Option<(NodeId, Vec<&'a Home>)> {
    homes.local().next()?;
    let directory = client.directory.load();
    let (_, node) = directory.stores.iter().find(|(store, _)| client.local.has_store(**store))?;
    let own = Vec::from_iter(homes.local().filter(|it| homes.nodes_in(it).contains(node)));
    (!own.is_empty()).then_some((*node, own))
}
