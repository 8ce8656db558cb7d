//! The kinds of liveness run, and the faults that a seed chooses for each.
use super::ailments::{Ailment, Delay, Fault, Part, Peers, Ways};
use crate::sim::net::LinkFault;
use crate::sim::plan::one_of;
use std::fmt;
use troupe_actors::runtime::env::Rng;
use troupe_types::NodeId;

/// A family of faults, from which a seed draws its own.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    SlowLog,
    SlowWrites,
    SlowFlushes,
    SlowReads,
    /// The whole engine, and perhaps the log too.
    SlowDisk,
    StuckCompactions,
    StarvedCpu,
    LossyLinks,
    SlowLinks,
    /// A node can only send, or only receive.
    OneWay,
    /// A node reaches only one other, or none.
    PartialLinks,
    /// Two nodes cannot reach each other, and both reach the rest.
    CutLink,
    /// The same, but the link is lossy or slow, or it comes and goes.
    BadLink,
    Flapping,
    Paused,
    Dead,
    /// Several of the above at once.
    Mixed,
    /// All disks are equally slow, so no leader may move.
    AllSlow,
    /// Nothing is wrong, so no leader may move.
    Healthy,
}

const NAMES: [(Kind, &str); 19] = [
    (Kind::Mixed, "mixed"),
    (Kind::SlowLog, "slow-log"),
    (Kind::Flapping, "flapping"),
    (Kind::CutLink, "cut-link"),
    (Kind::SlowDisk, "slow-disk"),
    (Kind::SlowWrites, "slow-writes"),
    (Kind::SlowFlushes, "slow-flushes"),
    (Kind::SlowReads, "slow-reads"),
    (Kind::StuckCompactions, "stuck-compactions"),
    (Kind::StarvedCpu, "starved-cpu"),
    (Kind::LossyLinks, "lossy-links"),
    (Kind::SlowLinks, "slow-links"),
    (Kind::OneWay, "one-way"),
    (Kind::PartialLinks, "partial-links"),
    (Kind::BadLink, "bad-link"),
    (Kind::Paused, "paused"),
    (Kind::Dead, "dead"),
    (Kind::AllSlow, "all-slow"),
    (Kind::Healthy, "healthy"),
];

/// The kinds that combine freely, one from each row, because they harm different parts of a node.
const LAYERS: [&[Kind]; 3] = [
    &[Kind::SlowLog, Kind::SlowWrites, Kind::SlowDisk, Kind::StuckCompactions],
    &[Kind::LossyLinks, Kind::SlowLinks, Kind::OneWay, Kind::PartialLinks, Kind::CutLink],
    &[Kind::StarvedCpu, Kind::Paused, Kind::Dead],
];

impl fmt::Display for Kind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

impl Kind {
    /// Takes the kinds in turn. The first three have the most variety, and get a second turn.
    #[must_use]
    pub fn of_seed(seed: u64) -> Self {
        NAMES[usize::try_from(seed).unwrap() % (NAMES.len() + 3) % NAMES.len()].0
    }

    /// Returns the kind with this name.
    ///
    /// # Panics
    /// Panics if there is none, and lists the names.
    #[must_use]
    pub fn named(name: &str) -> Self {
        let found = NAMES.iter().find(|(_, known)| *known == name);
        let names = || NAMES.map(|(_, name)| name).join(", ");
        found.unwrap_or_else(|| panic!("no fault is called {name}; choose from {}", names())).0
    }

    pub(super) fn name(self) -> &'static str {
        NAMES.iter().find(|(kind, _)| *kind == self).expect("each kind has a name").1
    }

    /// Returns whether some nodes are worse off than others.
    pub(super) fn has_victims(self) -> bool {
        !matches!(self, Self::AllSlow | Self::Healthy)
    }

    /// Draws the faults of `victims`. The `others` get none.
    pub(super) fn faults(
        self,
        rng: &mut dyn Rng,
        victims: &[NodeId],
        others: &[NodeId],
    ) -> Vec<Fault> {
        match self {
            Self::Healthy => Vec::new(),
            Self::AllSlow => {
                let part = one_of(rng, &[Part::Log, Part::Writes, Part::Everything]);
                let ailment = Ailment::Disk(part, Delay::Ms(amount(rng)));
                victims.iter().map(|node| Fault::steady(*node, ailment)).collect()
            }
            Self::Mixed => {
                let mut faults = Vec::new();
                for node in victims {
                    let spared = one_of(rng, &LAYERS);
                    for layer in LAYERS.into_iter().filter(|layer| *layer != spared) {
                        let fault = one_of(rng, layer).fault(rng, *node, others);
                        let flaps = (rng.between(0, 3) == 0).then(|| rhythm(rng));
                        faults.push(Fault { flaps, ..fault });
                    }
                }
                faults
            }
            _ => victims.iter().map(|node| self.fault(rng, *node, others)).collect(),
        }
    }

    fn fault(self, rng: &mut dyn Rng, node: NodeId, others: &[NodeId]) -> Fault {
        let (other, ms) = (one_of(rng, others), amount(rng));
        let delay = if rng.between(0, 6) == 0 { Delay::Forever } else { Delay::Ms(ms) };
        let ways = one_of(rng, &[Ways::Both, Ways::Both, Ways::In, Ways::Out]);
        let lossy = LinkFault::Loses(one_of(rng, &[20, 100, 300, 600, 900]));
        // A firewall refuses connections, and a black hole swallows packets.
        let cut = one_of(rng, &[LinkFault::Cut, LinkFault::Loses(1_000)]);
        let mut flaps = None;
        let ailment = match self {
            Self::SlowLog => Ailment::Disk(Part::Log, delay),
            Self::SlowWrites => Ailment::Disk(Part::Writes, delay),
            Self::SlowFlushes => Ailment::Disk(Part::Flushes, delay),
            Self::SlowReads => Ailment::Disk(Part::Reads, delay),
            Self::SlowDisk => Ailment::Disk(one_of(rng, &[Part::Engine, Part::Everything]), delay),
            Self::StuckCompactions => Ailment::Stall(one_of(rng, &[delay, Delay::Forever])),
            Self::StarvedCpu => Ailment::Starved(ms),
            Self::LossyLinks => Ailment::Links(Peers::All, ways, lossy),
            Self::SlowLinks => Ailment::Links(Peers::All, ways, LinkFault::Delays(ms)),
            Self::OneWay => Ailment::Links(Peers::All, one_of(rng, &[Ways::In, Ways::Out]), cut),
            Self::PartialLinks => {
                let peers = one_of(rng, &[Peers::All, Peers::AllBut(other), Peers::AllBut(other)]);
                Ailment::Links(peers, Ways::Both, cut)
            }
            Self::CutLink => Ailment::Links(Peers::Only(other), ways, cut),
            Self::BadLink => {
                let harm = one_of(rng, &[lossy, LinkFault::Delays(ms), cut]);
                flaps = (harm == cut).then(|| rhythm(rng));
                Ailment::Links(Peers::Only(other), ways, harm)
            }
            Self::Flapping => {
                let layer = one_of(rng, &LAYERS);
                flaps = Some(rhythm(rng));
                one_of(rng, layer).fault(rng, node, others).ailment
            }
            Self::Paused => Ailment::Paused,
            Self::Dead => Ailment::Dead,
            Self::Mixed | Self::AllSlow | Self::Healthy => {
                unreachable!("{self} is no single fault")
            }
        };
        Fault { node, ailment, flaps }
    }
}

/// Returns milliseconds between 5 and 3,000, with each order of magnitude about equally likely.
fn amount(rng: &mut dyn Rng) -> u64 {
    let steps = [(5, 20), (20, 80), (80, 300), (300, 800), (800, 3_001)];
    let (low, high) = one_of(rng, &steps);
    rng.between(low, high)
}

/// Returns a rhythm in which the ailment has come at least twice before progress is demanded.
fn rhythm(rng: &mut dyn Rng) -> (u64, u64) {
    (rng.between(300, 5_000), rng.between(500, 6_000))
}
