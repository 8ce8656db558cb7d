//! The indexer: renews its node's copy of the catalog and its lane, builds and drops secondary indexes, and sets up homes.
//!
//! Place: node → indexer, one per node. Always restarted after a crash: its progress is in PD.
//!
//! One node works on each, usually the one that leads PD, although two running concurrently would be safe.
use crate::homes::HomeKeeper;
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
/// The older a lane's grant, the less of it is left if the region is cut off.
const LANE_INTERVAL: Duration = Duration::from_millis(500);
const ROUND_PAUSE: Duration = Duration::from_millis(100);

/// Starts the node's indexer under `parent`, on the caller's arbiter.
#[must_use]
pub fn start(service: KvService, pd: Arc<dyn LocalPd>, parent: ActorId) -> ChildHandle {
    let env = service.env().clone();
    let build = move |_| Indexer {
        idle: Some(service.index_builder()),
        keeper: Some(service.home_keeper()),
        service: service.clone(),
        pd: pd.clone(),
        renews_lane: false,
    };
    start_service(&env, (parent, "indexer".to_owned()), MailboxSlot::empty(), build)
}

/// The actor that polls the catalog.
pub struct Indexer {
    service: KvService,
    pd: Arc<dyn LocalPd>,
    /// The builder, unless it is running.
    idle: Option<IndexBuilder>,
    /// The keeper of homes, unless it is running.
    keeper: Option<HomeKeeper>,
    renews_lane: bool,
}

impl Indexer {
    /// Only the node that leads PD can take a timestamp locally.
    fn leads_pd(&self) -> bool {
        self.pd.take_timestamp().is_some()
    }

    /// Renews the lane until no home has local timestamps.
    fn maybe_renew_lane(&mut self, cx: &mut Cx<'_, Self>) {
        let is_needed = |service: &KvService| {
            service.known_homes().is_some_and(|it| it.local().next().is_some())
        };
        if self.renews_lane || !is_needed(&self.service) {
            return;
        }
        self.renews_lane = true;
        let service = self.service.clone();
        let renewals = async move {
            loop {
                let is_last = !is_needed(&service);
                if let Err(error) = service.renew_lane().await {
                    tracing::debug!(%error, "cannot renew the local timestamps; will retry");
                }
                if is_last {
                    break;
                }
                service.env().spawner.sleep(LANE_INTERVAL).await;
            }
        };
        cx.spawn(renewals, |indexer, (), _| indexer.renews_lane = false);
    }

    fn maybe_keep_homes(&mut self, cx: &mut Cx<'_, Self>) {
        let is_due = self.keeper.as_ref().is_some_and(HomeKeeper::has_work) && self.leads_pd();
        let Some(mut keeper) = self.keeper.take_if(|_| is_due) else { return };
        let spawner = self.service.env().spawner.clone();
        let round = async move {
            keeper.run_round().await;
            spawner.sleep(ROUND_PAUSE).await;
            keeper
        };
        cx.spawn(round, |indexer, keeper, cx| {
            indexer.keeper = Some(keeper);
            indexer.maybe_keep_homes(cx);
        });
    }

    fn maybe_build(&mut self, cx: &mut Cx<'_, Self>) {
        let is_due = self.idle.as_ref().is_some_and(|it| it.has_work(|| self.leads_pd()));
        let Some(mut builder) = self.idle.take_if(|_| is_due) else { return };
        let leads_pd = self.leads_pd();
        let spawner = self.service.env().spawner.clone();
        let round = async move {
            builder.run_round(leads_pd).await;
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
                Ok(()) => {
                    indexer.maybe_build(cx);
                    indexer.maybe_keep_homes(cx);
                    indexer.maybe_renew_lane(cx);
                }
                Err(error) => {
                    tracing::debug!(%error, "cannot fetch the list of indexes; will retry")
                }
            }
            cx.wake_after(POLL_INTERVAL, 0);
        });
    }
}
