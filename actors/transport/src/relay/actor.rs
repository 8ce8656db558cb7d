//! The pathfinder: probes other nodes, and publishes in the directory which of them are far or need a relay.
//!
//! Place: node → paths, one per node. Always restarted after a crash: it starts with direct paths.
use super::core::{Output, PROBE_TIMEOUT, PathCore, Probe, TICK};
use crate::node::SharedDirectory;
use crate::{Transport, TransportError};
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;
use troupe_runtime::cell::slot::MailboxSlot;
use troupe_runtime::cell::{ActorBehavior, Cx};
use troupe_runtime::env::Env;
use troupe_runtime::registry::ActorId;
use troupe_runtime::supervision::{ChildHandle, start_service};
use troupe_types::NodeId;
use troupe_types::version::Feature;

/// The pathfinder's dependencies.
#[derive(Clone)]
pub struct PathfinderParts {
    pub env: Env,
    /// This node.
    pub node: NodeId,
    pub transport: Arc<dyn Transport>,
    pub directory: SharedDirectory,
}

/// Starts the node's pathfinder under `parent`, on the caller's arbiter.
#[must_use]
pub fn start(parts: PathfinderParts, parent: ActorId) -> ChildHandle {
    let env = parts.env.clone();
    let build = move |_| Pathfinder { parts: parts.clone(), core: PathCore::default() };
    start_service(&env, (parent, "paths".to_owned()), MailboxSlot::empty(), build)
}

/// The actor that chooses the path to each other node.
pub struct Pathfinder {
    parts: PathfinderParts,
    core: PathCore,
}

impl Pathfinder {
    /// Makes the next of the `left` round trips of `probe`. They stop early, so that the next tick does not
    /// take them for one slow trip.
    fn send_trip(&self, probe: Probe, left: usize, slowest: Duration, cx: &mut Cx<'_, Self>) {
        let (began, deadline) = (cx.now(), probe.sent.after(PROBE_TIMEOUT));
        let answer = self.parts.transport.probe(probe.to, probe.via, deadline);
        cx.spawn(answer, move |this, result, cx| {
            // A node that refuses this one is reachable, and would refuse it on any path.
            let is_refused = matches!(result, Err(TransportError::Refused { .. }));
            let is_answered = result.is_ok() || (is_refused && probe.via.is_none());
            let slowest = slowest.max(cx.now().since(began));
            if result.is_ok() && left > 1 && cx.now().since(probe.sent) < TICK / 4 {
                return this.send_trip(probe, left - 1, slowest, cx);
            }
            this.core.on_result(probe.sent.after(slowest), probe, is_answered);
        });
    }

    fn switch(&self, node: NodeId, via: Option<NodeId>) {
        self.parts.directory.set_relay(node, via);
        self.parts.env.observer.relays.lock().clone_from(&self.parts.directory.relays());
        match via {
            Some(relay) => tracing::warn!(
                %node,
                %relay,
                "the link to a node is cut, lossy or slow; sending its traffic through a relay. \
                 See docs/operating/accidents.md#a-link-is-cut"
            ),
            None => tracing::info!(%node, "no longer sending a node's traffic through a relay"),
        }
    }
}

impl ActorBehavior for Pathfinder {
    const KIND: &'static str = "paths";
    type Message = Infallible;

    fn on(&mut self, message: Infallible, _cx: &mut Cx<'_, Self>) {
        match message {}
    }

    fn started(&mut self, cx: &mut Cx<'_, Self>) {
        self.parts.directory.relays().keys().for_each(|node| self.switch(*node, None));
        cx.wake_after(TICK, 0);
    }

    fn wake(&mut self, _token: u64, cx: &mut Cx<'_, Self>) {
        cx.wake_after(TICK, 0);
        let PathfinderParts { node, directory, .. } = &self.parts;
        if !directory.allows(Feature::Relays) {
            return;
        }
        let others = directory.load().nodes.keys().copied().filter(|id| id != node).collect();
        self.core.set_borders(directory.borders_around(*node));
        for output in self.core.tick(cx.now(), &others, &directory.take_doubted()) {
            match output {
                Output::Probe(probe) => self.send_trip(probe, probe.trips, Duration::ZERO, cx),
                Output::Switch { .. } if troupe_storage::planted!(NoRelay) => {}
                Output::Switch { to, via } => self.switch(to, via),
            }
        }
        self.parts.directory.set_round_trips(self.core.round_trips());
    }
}
