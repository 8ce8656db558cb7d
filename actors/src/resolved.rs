//! The timer behind resolved timestamps: runs the rounds of a node's Stores, and fetches the results of
//! their neighbours' rounds. See [`troupe_replica::resolved`].
//!
//! Place: node → resolved, one per node. Always restarted after a crash: its Stores keep all state.
use std::collections::BTreeSet;
use std::convert::Infallible;
use std::time::Duration;
use troupe_client::kv_service::KvService;
use troupe_replica::store::inbox::LocalStores;
use troupe_runtime::cell::slot::MailboxSlot;
use troupe_runtime::cell::{ActorBehavior, Cx};
use troupe_runtime::registry::ActorId;
use troupe_runtime::supervision::{ChildHandle, start_service};
use troupe_types::StoreId;
use troupe_types::request::RegionReply;
use troupe_types::resolved::ResolvedRequest;

/// Timeout for a request to PD or to another Store.
const TIMEOUT: Duration = Duration::from_secs(2);

/// The timer's dependencies.
#[derive(Clone)]
pub struct ResolvedParts {
    pub service: KvService,
    pub stores: LocalStores,
    pub interval: Duration,
}

/// Starts the node's timer under `parent`, on the caller's arbiter.
#[must_use]
pub fn start(parts: ResolvedParts, parent: ActorId) -> ChildHandle {
    let env = parts.service.env().clone();
    let build = move |_| ResolvedTimer {
        parts: parts.clone(),
        awaits_timestamp: false,
        resolving: BTreeSet::new(),
        fetching: BTreeSet::new(),
    };
    start_service(&env, (parent, "resolved".to_owned()), MailboxSlot::empty(), build)
}

/// The actor that keeps resolved timestamps advancing.
pub struct ResolvedTimer {
    parts: ResolvedParts,
    awaits_timestamp: bool,
    /// The Stores whose round has not ended. One with a stalled disk must not hold up the others.
    resolving: BTreeSet<StoreId>,
    /// The local and the other Store of each request in flight.
    fetching: BTreeSet<(StoreId, StoreId)>,
}

impl ResolvedTimer {
    fn resolve(&mut self, cx: &mut Cx<'_, Self>) {
        if std::mem::replace(&mut self.awaits_timestamp, true) {
            return;
        }
        let (service, deadline) = (self.parts.service.clone(), cx.now().after(TIMEOUT));
        cx.spawn(async move { service.timestamp_to_resolve(deadline).await }, |timer, ts, cx| {
            timer.awaits_timestamp = false;
            let Some(ts) = ts else { return };
            for store in timer.parts.stores.iter().filter(|it| timer.resolving.insert(it.id)) {
                let (id, store) = (store.id, store.clone());
                cx.spawn(async move { store.resolve(ts).await }, move |timer, (), _| {
                    _ = timer.resolving.remove(&id)
                });
            }
        });
    }

    fn fetch(&mut self, (me, other): (StoreId, StoreId), cx: &mut Cx<'_, Self>) {
        let Some(store) =
            self.parts.stores.get(me).filter(|_| self.fetching.insert((me, other))).cloned()
        else {
            return;
        };
        let request =
            ResolvedRequest { from: me, applied: store.resolved.promises.read().applied(other) };
        let (service, deadline) = (self.parts.service.clone(), cx.now().after(TIMEOUT));
        let asked = async move { service.fetch_resolved(other, request, deadline).await };
        cx.spawn(asked, move |timer, reply, cx| {
            timer.fetching.remove(&(me, other));
            let Some(RegionReply::Resolved(update)) = reply else { return };
            timer.parts.service.observe(update.reached.unwrap_or_default());
            let has_more = update.has_more;
            let is_here = |region| store.ranges.lock().get(region).is_some();
            store.resolved.promises.write().apply(other, *update, is_here);
            if has_more {
                timer.fetch((me, other), cx);
            }
        });
    }
}

impl ActorBehavior for ResolvedTimer {
    const KIND: &'static str = "resolved";
    type Message = Infallible;

    fn on(&mut self, message: Infallible, _cx: &mut Cx<'_, Self>) {
        match message {}
    }

    fn started(&mut self, cx: &mut Cx<'_, Self>) {
        cx.wake_after(self.parts.interval, 0);
    }

    fn wake(&mut self, _token: u64, cx: &mut Cx<'_, Self>) {
        cx.wake_after(self.parts.interval, 0);
        self.resolve(cx);
        for store in self.parts.stores.clone().iter() {
            let neighbours: BTreeSet<StoreId> = store.ranges.lock().stores().collect();
            store.resolved.ledger.lock().retain(&neighbours);
            // An update in flight follows on from the promises, so they must stay until it has arrived.
            let awaited = self.fetching.iter().filter(|(me, _)| *me == store.id).map(|it| it.1);
            store.resolved.promises.write().retain(&awaited.chain(neighbours.clone()).collect());
            neighbours.into_iter().for_each(|other| self.fetch((store.id, other), cx));
        }
    }
}
