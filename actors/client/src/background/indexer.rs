//! The indexer: renews its node's copy of the catalog, and builds and drops secondary indexes.
//!
//! Place: node → indexer, one per node. Always restarted after a crash: its progress is in PD.
//!
//! Only the indexer on the node that leads PD builds, although two running concurrently would be safe.
use crate::kv_service::{IndexBuilder, KvService};
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;
use troupe_runtime::cell::slot::MailboxSlot;
use troupe_runtime::cell::{ActorBehavior, Cx};
use troupe_runtime::registry::ActorId;
use troupe_runtime::supervision::{ChildHandle, start_service};
use troupe_transport::node::LocalPd;

/// A quarter of the catalog's lease. Commits fetch the catalog themselves once half has passed.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
const ROUND_PAUSE: Duration = Duration::from_millis(100);

/// Starts the node's indexer under `parent`, on the caller's arbiter.
#[must_use]
pub fn start(service: KvService, pd: Arc<dyn LocalPd>, parent: ActorId) -> ChildHandle {
    let env = service.env().clone();
    let build = move |_| Indexer {
        idle: Some(service.index_builder()),
        service: service.clone(),
        pd: pd.clone(),
    };
    start_service(&env, (parent, "indexer".to_owned()), MailboxSlot::empty(), build)
}

/// The actor that polls the catalog.
pub struct Indexer {
    service: KvService,
    pd: Arc<dyn LocalPd>,
    /// The builder, unless it is running.
    idle: Option<IndexBuilder>,
}

impl Indexer {
    fn maybe_build(&mut self, cx: &mut Cx<'_, Self>) {
        // Only the node that leads PD can take a timestamp locally.
        let is_due =
            |builder: &mut IndexBuilder| builder.has_work() && self.pd.take_timestamp().is_some();
        let Some(mut builder) = self.idle.take_if(is_due) else { return };
        let spawner = self.service.env().spawner.clone();
        let round = async move {
            builder.run_round().await;
            spawner.sleep(ROUND_PAUSE).await;
            builder
        };
        cx.spawn(round, |indexer, builder, cx| {
            indexer.idle = Some(builder);
            indexer.maybe_build(cx);
        });
    }
}

impl ActorBehavior for Indexer {
    const KIND: &'static str = "indexer";
    type Message = Infallible;

    fn on(&mut self, message: Infallible, _cx: &mut Cx<'_, Self>) {
        match message {}
    }

    fn started(&mut self, cx: &mut Cx<'_, Self>) {
        cx.wake_after(POLL_INTERVAL, 0);
    }

    fn wake(&mut self, _token: u64, cx: &mut Cx<'_, Self>) {
        let service = self.service.clone();
        cx.spawn(async move { service.renew_catalog().await }, |indexer, renewed, cx| {
            match renewed {
                Ok(()) => indexer.maybe_build(cx),
                Err(error) => {
                    tracing::debug!(%error, "cannot fetch the list of indexes; will retry")
                }
            }
            cx.wake_after(POLL_INTERVAL, 0);
        });
    }
}
