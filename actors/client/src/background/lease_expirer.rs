//! The lease expirer: deletes the keys of expired leases.
//!
//! Place: node → leases, one per node. Always restarted after a crash: pending work is durable.
//!
//! Only the expirer on the node that leads PD is active, although two running concurrently would be
//! safe. Once a second it checks each lease list for due entries, which costs one small read if
//! there are none. It never scans all leases. The rules are in `leases/mod.rs`.
use crate::kv_service::KvService;
use crate::kv_service::{LeaseList, LeaseRounds};
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;
use troupe_runtime::cell::slot::MailboxSlot;
use troupe_runtime::cell::{ActorBehavior, Cx};
use troupe_runtime::env::Env;
use troupe_runtime::registry::ActorId;
use troupe_runtime::supervision::{ChildHandle, start_service};
use troupe_transport::node::LocalPd;
use troupe_types::pd::PdRequest;

/// Delay between rounds over one list.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Timeout for a PD request.
const PD_TIMEOUT: Duration = Duration::from_secs(5);

/// The lease expirer's dependencies.
#[derive(Clone)]
pub struct ExpirerParts {
    pub env: Env,
    pub pd: Arc<dyn LocalPd>,
    pub service: KvService,
}

/// Starts the node's lease expirer under `parent`, on the caller's arbiter.
#[must_use]
pub fn start(parts: ExpirerParts, parent: ActorId) -> ChildHandle {
    let env = parts.env.clone();
    let build = move |_| LeaseExpirer { parts: parts.clone() };
    start_service(&env, (parent, "leases".to_owned()), MailboxSlot::empty(), build)
}

/// The actor that polls the lease lists.
pub struct LeaseExpirer {
    parts: ExpirerParts,
}

impl LeaseExpirer {
    /// Runs one round over a list, then schedules the next.
    fn tend(&self, mut rounds: LeaseRounds, cx: &mut Cx<'_, Self>) {
        let ExpirerParts { env, pd, service } = self.parts.clone();
        let round = async move {
            env.spawner.sleep(POLL_INTERVAL).await;
            let time = PdRequest::Timestamps { count: 1 };
            // The request succeeds only if this node leads PD.
            if pd.call(time, env.now().after(PD_TIMEOUT)).await.is_ok()
                && let Err(error) = service.run_lease_round(&mut rounds).await
            {
                tracing::debug!(%error, "cannot expire leases; will retry");
            }
            rounds
        };
        cx.spawn(round, |actor, rounds, cx| actor.tend(rounds, cx));
    }
}

impl ActorBehavior for LeaseExpirer {
    const KIND: &'static str = "leases";
    type Message = Infallible;

    fn on(&mut self, message: Infallible, _cx: &mut Cx<'_, Self>) {
        match message {}
    }

    fn started(&mut self, cx: &mut Cx<'_, Self>) {
        for list in LeaseList::ALL {
            self.tend(LeaseRounds::new(list), cx);
        }
    }
}
