//! One subscription: checks the request, opens a watch, and turns its changes into rows.
//!
//! It reads a page only once the stream has a place for it. If the client stalls, the watch falls behind,
//! and later reads what it has missed from the stored versions.
use super::{Name, refusal};
use crate::call::{Call, Client};
use crate::proto::cdcpb::change_data_request::{ExtraOp, KvApi};
use crate::proto::cdcpb::event::row::OpType;
use crate::proto::cdcpb::event::{LogType, Row};
use crate::proto::cdcpb::{ChangeDataRequest, ClusterIdMismatch, Error};
use crate::proto::errorpb;
use crate::proto::kvrpcpb::{ApiVersion, Context};
use crate::tikv::{check_api, invalid, with_api_of};
use crate::view::{self, Space, View};
use std::convert::Infallible;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Semaphore, mpsc};
use troupe_actors::client::access::Caller;
use troupe_actors::client::kv_service::{CallOptions, Location, ServiceError, Watch, WatchOptions};
use troupe_actors::client::memory::MemoryShare;
use troupe_types::changes::{Change, ChangeId, TxnChange};
use troupe_types::request::RegionTarget;
use troupe_types::version::Feature;
use troupe_types::{Class, Code, Footprint, Key, KeyRange, RegionEpoch, Timestamp};

/// How often an idle subscription advances.
const IDLE_INTERVAL: Duration = Duration::from_millis(500);
/// Clients subscribe again at once after an error, so the node sets the pace.
const ERROR_PAUSE: Duration = Duration::from_millis(100);
/// How long a node without the Region's lease looks for its leader.
const LEADER_TIMEOUT: Duration = Duration::from_secs(3);

/// What a subscription hands to its stream.
pub(super) struct Update {
    pub name: Name,
    pub number: u64,
    /// Rows, and the timestamp that is resolved after them. An error ends the subscription.
    pub outcome: Result<(Vec<Row>, Timestamp), Box<Error>>,
    _memory: Option<Arc<MemoryShare>>,
}

/// A subscription's way into its stream.
pub(super) struct Outlet {
    pub client: Rc<Client>,
    pub name: Name,
    pub number: u64,
    pub updates: mpsc::Sender<Update>,
    /// Keeps subscriptions that are starting or behind from taking all places in `updates`.
    pub slow_turns: Rc<Semaphore>,
}

struct Subscription {
    watch: Watch,
    target: RegionTarget,
    first_key: Key,
    view: View,
    options: CallOptions,
}

/// Returns the error that makes a client ask PD for the Regions of its range, and subscribe again.
pub(super) fn reload(region_id: u64) -> Box<Error> {
    let region_not_found = Some(errorpb::RegionNotFound { region_id });
    Box::new(Error { region_not_found, ..Default::default() })
}

/// Returns the stored keys that `request` asks for.
fn wanted_keys(call: &Call, request: &ChangeDataRequest) -> Result<KeyRange, ServiceError> {
    if request.filter_loop {
        let detail =
            "bdr-mode is not supported, because a change does not record whether TiCDC wrote it";
        return Err(ServiceError::new(Code::NotSupported, detail));
    }
    let (space, api) = match KvApi::try_from(request.kv_api) {
        Ok(KvApi::TiDb | KvApi::TxnKv) => (Space::Txn, ApiVersion::V1),
        Ok(KvApi::RawKv) => (Space::Raw, ApiVersion::V2),
        Err(_) => return Err(invalid("the request names an unknown kind of keys")),
    };
    let view = call.view();
    let context = with_api_of(view, Context { api_version: api.into(), ..Default::default() });
    let space = check_api(call, &context, space)?;
    let end =
        if request.end_key.is_empty() { Key::new() } else { view.stored_bound(&request.end_key) };
    let keys = KeyRange::new(view.stored_bound(&request.start_key), end).intersect(&space);
    keys.ok_or_else(|| invalid("this port has no keys in the range; use the writers' PD address"))
}

fn row(TxnChange { change, start_ts }: TxnChange, view: View) -> Row {
    let old_value = change.previous().map(|it| it.value.clone()).unwrap_or_default();
    let Change { id, new, .. } = change;
    let expires_at = new.as_ref().and_then(|it| it.expires_at);
    Row {
        // A raw write has only one timestamp.
        start_ts: start_ts.unwrap_or(id.ts).get(),
        commit_ts: id.ts.get(),
        r#type: LogType::Committed.into(),
        op_type: if new.is_some() { OpType::Put } else { OpType::Delete }.into(),
        key: view.shown(id.key),
        value: new.map(|it| it.value).unwrap_or_default(),
        old_value,
        expire_ts_unix_secs: expires_at.map_or(0, |it| it.get().div_ceil(1000)),
    }
}

impl Outlet {
    /// Sends updates until the subscription fails, and then its error.
    pub(super) async fn run(self, request: ChangeDataRequest) {
        let Err(error) = self.serve(request).await;
        self.client.shared.env().spawner.sleep(ERROR_PAUSE).await;
        let update =
            Update { name: self.name, number: self.number, outcome: Err(error), _memory: None };
        let _ = self.updates.send(update).await;
    }

    fn failure(&self, error: ServiceError) -> Box<Error> {
        self.client.audit_refusal(&error);
        if error.code.is_retryable() || error.code.class() == Class::Unknown {
            tracing::debug!(region = self.name.region, code = ?error.code, "a subscription to changes is interrupted");
            return reload(self.name.region);
        }
        refusal(error)
    }

    async fn serve(&self, request: ChangeDataRequest) -> Result<Infallible, Box<Error>> {
        let turn = self.slow_turns.acquire().await;
        let mut subscription = Box::pin(self.start(request)).await?;
        drop(turn);
        let mut first = Some(Row { r#type: LogType::Initialized.into(), ..Default::default() });
        loop {
            subscription.watch.ready(IDLE_INTERVAL).await;
            self.keep_to_rate().await;
            let Subscription { watch, target, first_key, view, options } = &mut subscription;
            let turn = if watch.is_behind() { self.slow_turns.acquire().await.ok() } else { None };
            let place = self.updates.reserve().await.map_err(|_| reload(self.name.region))?;
            options.caller = self.client.caller().map_err(|it| self.failure(it))?;
            let changes = watch.next_with_txns(options).await.map_err(|it| self.failure(it))?;
            let memory = (!changes.is_empty()).then(|| self.client.charge(0));
            options.memory.hold(0);
            memory.iter().for_each(|it| it.hold(changes.footprint()));
            let rows = first.take().into_iter().chain(changes.into_iter().map(|it| row(it, *view)));
            let outcome = Ok((rows.collect(), watch.resolved()));
            place.send(Update { name: self.name, number: self.number, outcome, _memory: memory });
            drop(turn);

            let service = &self.client.shared.parts.service;
            options.deadline = service.env().now().after(LEADER_TIMEOUT);
            if !service.still_leads(*target, first_key, options).await {
                return Err(reload(self.name.region));
            }
        }
    }

    async fn start(&self, request: ChangeDataRequest) -> Result<Subscription, Box<Error>> {
        let failure = |error| self.failure(error);
        let call = self.client.begin(None).map_err(failure)?;
        let cluster = request.header.unwrap_or_default().cluster_id;
        if call.check_cluster(cluster).is_err() {
            let current = call.shared().parts.cluster.get();
            let cluster_id_mismatch = Some(ClusterIdMismatch { current, request: cluster });
            return Err(Box::new(Error { cluster_id_mismatch, ..Default::default() }));
        }
        let wanted = wanted_keys(&call, &request).map_err(failure)?;
        let (target, region) = self.locate(&call, &request).await?;
        // After `locate`, because a node that has just started does not know the version yet.
        if !call.service().cluster_version().allows(Feature::ChangeCapture) {
            return Err(refusal("change capture starts once all nodes have been upgraded"));
        }
        let range = wanted
            .intersect(&region)
            .ok_or_else(|| refusal("the range lies outside its Region"))?;
        let first_key = range.start.clone();
        let watch = WatchOptions {
            range,
            from: Some(ChangeId::after(Timestamp(request.checkpoint_ts))),
            with_old: request.extra_op() == ExtraOp::ReadOldValue,
            with_rows: false,
        };
        let watch = call.service().watch(watch, &call.options).await.map_err(failure)?;
        // TiDB drops a table's rows long after the table. PD's record of many drops also covers live tables.
        let watch = watch.patient().ignoring_drops();
        let options = CallOptions { memory: self.client.charge(0), ..call.options.clone() };
        Ok(Subscription { watch, target, first_key, view: call.view(), options })
    }

    /// Checks the client's route, and returns the Region's range.
    async fn locate(
        &self,
        call: &Call,
        request: &ChangeDataRequest,
    ) -> Result<(RegionTarget, KeyRange), Box<Error>> {
        let (region_id, epoch) = (request.region_id, request.region_epoch.unwrap_or_default());
        let target = RegionTarget {
            region: view::region_id(region_id),
            epoch: RegionEpoch { conf_ver: epoch.conf_ver, version: epoch.version },
        };
        let mut error = Box::<Error>::default();
        match call.service().locate(target, &call.options).await.map_err(|it| self.failure(it))? {
            Location::Here(range) | Location::Fenced(range) => return Ok((target, range)),
            Location::Unknown => return Err(reload(region_id)),
            Location::Elsewhere(leader) => {
                let leader = leader.map(view::peer);
                error.not_leader = Some(errorpb::NotLeader { region_id, leader });
            }
            Location::Changed(region) => {
                let current_regions = call.view().regions(&region);
                error.epoch_not_match = Some(errorpb::EpochNotMatch { current_regions });
            }
        }
        Err(error)
    }

    /// Waits while the user is over its limit on bytes.
    async fn keep_to_rate(&self) {
        let env = self.client.shared.env();
        while let Ok(Caller::User(account)) = self.client.caller()
            && let pause = account.pause(env.now())
            && !pause.is_zero()
        {
            env.spawner.sleep(pause.min(IDLE_INTERVAL)).await;
        }
    }
}
