//! What can be wrong with a node for good, and how the simulator brings it about.
use crate::sim::disk::{DELAYING_DEBT, STOPPING_DEBT};
use crate::sim::net::{LinkFault, millis};
use crate::sim::world::World;
use std::rc::Rc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use troupe_types::NodeId;

/// One thing that is wrong with one node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Fault {
    pub node: NodeId,
    pub ailment: Ailment,
    /// If the ailment comes and goes: the milliseconds for which it lasts, and for which it is gone.
    pub flaps: Option<(u64, u64)>,
}

/// The part of a node that is harmed, and how badly.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ailment {
    Disk(Part, Delay),
    /// Compactions are stuck. The engine delays or stops writes, and reports that it does.
    Stall(Delay),
    /// The process gets the CPU for a moment once in this many milliseconds.
    Starved(u64),
    Links(Peers, Ways, LinkFault),
    Paused,
    Dead,
}

/// The work that a disk fault affects.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Part {
    Log,
    Writes,
    Flushes,
    /// Only reads that miss the cache.
    Reads,
    /// Writes, flushes and reads.
    Engine,
    Everything,
}

/// The time that each disk job takes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Delay {
    Ms(u64),
    Forever,
}

/// The other ends of a node's bad links.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Peers {
    All,
    Only(NodeId),
    AllBut(NodeId),
}

/// The directions in which a node's links are bad.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ways {
    Out,
    In,
    Both,
}

impl Part {
    fn threads(self) -> Vec<&'static str> {
        let all = |parts: &[Self]| parts.iter().flat_map(|part| part.threads()).collect();
        match self {
            Self::Log => vec!["log", "lineage"],
            Self::Writes => vec!["apply", "bulk", "install", "gc"],
            Self::Flushes => vec!["chores"],
            Self::Reads => vec!["get", "read", "txn", "wake", "history", "snap", "survey", "check"],
            Self::Engine => all(&[Self::Writes, Self::Flushes, Self::Reads]),
            Self::Everything => all(&[Self::Log, Self::Engine]),
        }
    }
}

impl Fault {
    /// Returns a fault that lasts without a break.
    #[must_use]
    pub fn steady(node: NodeId, ailment: Ailment) -> Self {
        Self { node, ailment, flaps: None }
    }

    /// Returns the delay that the fault may keep adding to each step of a request. Below the least delays
    /// of docs/internals/health.md, a fault cannot be told from noise, so no leader moves. One that is
    /// up to half as long again may be noticed late. A slow log is never excused: leaders do not wait for it.
    pub(super) fn tolerated_ms(self) -> u64 {
        let (ms, least) = match self.ailment {
            Ailment::Disk(Part::Log | Part::Flushes, _) => return 0,
            Ailment::Disk(Part::Reads, Delay::Ms(ms)) => (ms, 100),
            Ailment::Disk(_, Delay::Ms(ms)) | Ailment::Stall(Delay::Ms(ms)) => (ms, 20),
            Ailment::Links(_, Ways::Both, LinkFault::Delays(ms)) => (2 * ms, 50),
            Ailment::Starved(ms) | Ailment::Links(_, _, LinkFault::Delays(ms)) => (ms, 50),
            _ => return 0,
        };
        if 2 * ms < 3 * least { ms } else { 0 }
    }

    /// Keeps the fault up. Never returns.
    pub(super) async fn inflict(self, world: &Rc<World>) {
        let (bad_ms, good_ms) = self.flaps.unwrap_or((YEAR_MS, 0));
        loop {
            self.set(world, true);
            let _ = tokio::time::timeout(millis(bad_ms), self.keep_up(world)).await;
            world.log.note(self.node, format_args!("relief from {:?}", self.ailment));
            self.set(world, false);
            tokio::time::sleep(millis(good_ms)).await;
            world.log.note(self.node, format_args!("relapse into {:?}", self.ailment));
        }
    }

    async fn keep_up(self, world: &World) {
        let Ailment::Starved(ms) = self.ailment else { return std::future::pending().await };
        loop {
            world.hold(self.node, true);
            tokio::time::sleep(millis(ms)).await;
            world.hold(self.node, false);
            tokio::time::sleep(millis(1)).await;
        }
    }

    /// Begins or ends the ailment.
    pub(super) fn set(self, world: &Rc<World>, is_on: bool) {
        let node = self.node;
        match self.ailment {
            Ailment::Disk(part, delay) => slow_down(world, node, part, is_on.then_some(delay)),
            Ailment::Stall(delay) => {
                let debt = if delay == Delay::Forever { STOPPING_DEBT } else { DELAYING_DEBT + 20 };
                let debt = if is_on { debt } else { 0 };
                world.with_node(node, |node| node.disk.debt.store(debt, Ordering::Relaxed));
                slow_down(world, node, Part::Writes, is_on.then_some(delay));
            }
            Ailment::Starved(_) | Ailment::Paused => world.hold(node, is_on),
            Ailment::Links(peers, ways, fault) => {
                let is_hit = |other: &NodeId| match peers {
                    Peers::All => true,
                    Peers::Only(peer) => *other == peer,
                    Peers::AllBut(peer) => *other != peer,
                };
                for other in world.ids().into_iter().filter(|other| *other != node).filter(is_hit) {
                    let out = (ways != Ways::In).then_some((node, other));
                    let back = (ways != Ways::Out).then_some((other, node));
                    for link in out.into_iter().chain(back) {
                        match is_on {
                            true => world.net.impair(link, fault),
                            false => world.net.mend(link),
                        }
                    }
                }
            }
            Ailment::Dead if is_on => world.crash(node, 0),
            Ailment::Dead if world.up().contains(&node) => {}
            Ailment::Dead => world.plan_start(node, Duration::ZERO),
        }
    }
}

const YEAR_MS: u64 = 365 * 24 * 3_600_000;

fn slow_down(world: &World, node: NodeId, part: Part, delay: Option<Delay>) {
    let holds = world.with_node(node, |node| node.holds.clone());
    for thread in part.threads() {
        match delay {
            Some(Delay::Ms(ms)) => holds.slow(thread, millis(ms)),
            Some(Delay::Forever) => holds.hold(thread),
            None => holds.release(thread),
        }
    }
}
