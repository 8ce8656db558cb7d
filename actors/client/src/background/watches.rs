//! The timer behind watches: runs the rounds of its node's hub, and removes the expired values of watched
//! transactional keys, so that their events do not wait for garbage collection. It is idle while nobody watches.
//!
//! Place: node → watches, one per node. Always restarted after a crash: the hub keeps all state.
use crate::kv_service::KvService;
use std::convert::Infallible;
use std::time::Duration;
use troupe_runtime::cell::slot::MailboxSlot;
use troupe_runtime::cell::{ActorBehavior, Cx};
use troupe_runtime::registry::ActorId;
use troupe_runtime::supervision::{ChildHandle, start_service};
use troupe_types::{Key, KeyRange};

const SWEEP_PAUSE: Duration = Duration::from_millis(250);

/// Starts the node's timer under `parent`, on the caller's arbiter.
#[must_use]
pub fn start(service: KvService, parent: ActorId) -> ChildHandle {
    let env = service.env().clone();
    start_service(&env, (parent, "watches".to_owned()), MailboxSlot::empty(), move |_| WatchTimer {
        service: service.clone(),
        unswept: Some(KeyRange::txn_space().start),
    })
}

/// The actor that reads changes for all watches of a node.
pub struct WatchTimer {
    service: KvService,
    /// Where the sweep for expired values continues. `None` during a step.
    unswept: Option<Key>,
}

impl WatchTimer {
    fn sweep(&mut self, cx: &mut Cx<'_, Self>) {
        let Some(from) = self.unswept.take() else { return };
        cx.spawn(sweep_step(self.service.clone(), from), |timer, rest, _| {
            timer.unswept = Some(rest.unwrap_or_else(KeyRange::txn_space).start);
        });
    }
}

/// Examines up to 10,000 records of one Region, and returns the range that remains.
async fn sweep_step(service: KvService, from: Key) -> Option<KeyRange> {
    let range = service.hub.watched_from(&from)?;
    let walked = service.txn_remove_expired(range.clone(), &service.hub.options()).await.ok();
    if walked.as_ref().is_none_or(|it| it.done == 0) {
        service.env().spawner.sleep(SWEEP_PAUSE).await;
    }
    match walked {
        Some(walked) => walked.rest,
        None => service.hub.after_first_region(range).await,
    }
}

impl ActorBehavior for WatchTimer {
    const KIND: &'static str = "watches";
    type Message = Infallible;

    fn on(&mut self, message: Infallible, _cx: &mut Cx<'_, Self>) {
        match message {}
    }

    fn started(&mut self, cx: &mut Cx<'_, Self>) {
        self.wake(0, cx);
    }

    fn wake(&mut self, _token: u64, cx: &mut Cx<'_, Self>) {
        let hub = self.service.hub.clone();
        cx.spawn(async move { hub.run_round().await }, |timer, pause, cx| {
            cx.wake_after(pause, 0);
            timer.sweep(cx);
        });
    }
}
