//! Puts the nodes into regions of the world, with delays between them.
use super::net::LinkFault;
use super::world::World;
use std::time::Duration;
use troupe_types::NodeId;

/// Where the nodes are, and how far apart.
#[derive(Clone, Copy, Debug)]
pub struct Geography {
    /// The region of each node, from node 1 on.
    pub regions: &'static [&'static str],
    /// Two regions, and the round trip between them in milliseconds.
    pub round_trips: &'static [(&'static str, &'static str, u64)],
}

impl Geography {
    /// Returns each node with its region.
    pub fn nodes(&self) -> impl Iterator<Item = (NodeId, &'static str)> + Clone {
        (1..).map(NodeId).zip(self.regions.iter().copied())
    }

    /// Delays the links between regions, and restarts all nodes. Running ones would take a link that has grown
    /// longer for a sick one.
    pub async fn spread(&self, world: &World) {
        self.cut_off(world, None);
        world.ids().into_iter().for_each(|node| world.crash(node, 0));
        world.ids().into_iter().for_each(|node| world.start(node));
        tokio::time::sleep(Duration::from_secs(10)).await;
    }

    /// Cuts the links from and to `region`. All other links between regions work, with their delays.
    pub fn cut_off(&self, world: &World, region: Option<&str>) {
        for (a, b, round_trip) in self.round_trips {
            let within = |wanted| self.nodes().filter(move |(_, it)| it == wanted).map(|it| it.0);
            let pairs = within(a).flat_map(|from| within(b).map(move |to| (from, to)));
            for link in pairs.flat_map(|(from, to)| [(from, to), (to, from)]) {
                world.net.mend(link);
                world.net.impair(link, LinkFault::Delays(round_trip / 2));
                if region == Some(a) || region == Some(b) {
                    world.net.cut(link);
                }
            }
        }
    }
}
