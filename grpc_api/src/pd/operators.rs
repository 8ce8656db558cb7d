//! Starts, shows and cancels operators for PD's HTTP API, which shows each as one line of text.
use super::regions::{self, Lookup};
use super::reports::{Report, date, schedule};
use super::request::invalid;
use super::{members, processes, splits};
use crate::call::Call;
use crate::proto::pdpb::ScatterRegionRequest;
use crate::view;
use serde::Deserialize;
use tonic::Status;
use troupe_actors::client::kv_service::ServiceError;
use troupe_types::pd::schedule::{
    MAX_OPERATOR_HISTORY, OperatorFilter, OperatorRecord, Origin, ScheduleReply, ScheduleRequest,
};
use troupe_types::pd::{KeepTogether, OperatorRequest, OperatorState, PdReply, PdRequest};
use troupe_types::{Key, Peer, PeerRole, Region, RegionId, SYSTEM_REGION, StoreId};

/// No operator is ever `waiting`: PD starts one or drops it.
const KINDS: [&str; 6] = ["admin", "leader", "region", "merge", "split", "waiting"];

#[derive(Deserialize)]
#[serde(tag = "name", rename_all = "kebab-case", deny_unknown_fields)]
pub(super) enum NewOperator {
    TransferLeader {
        region_id: u64,
        to_store_id: u64,
    },
    TransferPeer {
        region_id: u64,
        from_store_id: u64,
        to_store_id: u64,
    },
    TransferRegion {
        region_id: u64,
        to_store_ids: Vec<u64>,
        #[serde(default)]
        peer_roles: Vec<String>,
    },
    AddPeer {
        region_id: u64,
        store_id: u64,
    },
    AddLearner {
        region_id: u64,
        store_id: u64,
    },
    RemovePeer {
        region_id: u64,
        store_id: u64,
    },
    MergeRegion {
        source_region_id: u64,
        target_region_id: u64,
    },
    SplitRegion {
        region_id: u64,
        policy: String,
        /// In hexadecimal.
        #[serde(default)]
        keys: Vec<String>,
    },
    ScatterRegion {
        region_id: u64,
    },
}

fn kinds(record: &OperatorRecord) -> impl Iterator<Item = &'static str> {
    let admin = (record.origin == Origin::Manual).then_some("admin");
    admin.into_iter().chain([match record.operator.request {
        OperatorRequest::TransferLeader { .. } => "leader",
        OperatorRequest::Merge { .. } => "merge",
        OperatorRequest::Split { .. } => "split",
        _ => "region",
    }])
}

fn line(record: &OperatorRecord) -> String {
    let OperatorRecord { operator, purpose, .. } = record;
    let origin = match record.origin {
        Origin::Manual => "admin",
        Origin::Store => "store",
        Origin::Scheduler(scheduler) => scheduler.name(),
    };
    let status = match operator.state {
        OperatorState::Running => "RUNNING",
        OperatorState::Succeeded => "SUCCESS",
        OperatorState::TimedOut => "TIMEOUT",
        OperatorState::Cancelled => "CANCEL",
        OperatorState::Unknown => "UNKNOWN",
    };
    let mut parts = vec![
        format!("kind:{}", Vec::from_iter(kinds(record)).join(",")),
        format!("region:{}, id:{}, status:{status}", operator.region, operator.id),
        format!("createAt:{}", date(record.started.get())),
    ];
    parts.extend(record.ended.map(|at| format!("finishAt:{}", date(at.get()))));
    parts.push(format!("currentStep:{}", operator.steps.iter().filter(|it| it.1).count()));
    let steps = Vec::from_iter(operator.steps.iter().map(|it| &*it.0));
    parts.push(format!("steps:[{}]", steps.join(", ")));
    parts.extend(operator.reason.as_ref().map(|why| format!("reason:{why}")));
    format!("{origin} {{{purpose}}} ({})", parts.join(", "))
}

/// Returns the newest operators.
async fn find(
    call: &Call,
    region: Option<u64>,
    state: Option<OperatorState>,
) -> Result<Vec<OperatorRecord>, Status> {
    let limit = if region.is_some() { 1 } else { MAX_OPERATOR_HISTORY as u32 };
    let region = region.map(view::region_id);
    let filter = OperatorFilter { region, state, limit, ..OperatorFilter::default() };
    match schedule(call, ScheduleRequest::Operators(filter)).await? {
        ScheduleReply::Operators(records) => Ok(records),
        other => Err(ServiceError::unexpected(&other).into()),
    }
}

pub(super) async fn running(call: &Call, wanted: &[String]) -> Report {
    if !wanted.iter().all(|it| KINDS.contains(&&**it)) {
        return Err(invalid(format!("`kind` must be one of {}", KINDS.join(", "))));
    }
    let mut all = find(call, None, Some(OperatorState::Running)).await?;
    all.retain(|it| wanted.is_empty() || kinds(it).any(|kind| wanted.iter().any(|it| it == kind)));
    Ok(all.iter().map(line).collect())
}

/// Lists the operators that have ended, at the Unix second `from` or later.
pub(super) async fn history(call: &Call, from: Option<u64>) -> Report {
    let mut all = find(call, None, None).await?;
    all.retain(|it| {
        let at = it.ended.unwrap_or(it.started).get() / 1000;
        it.operator.state != OperatorState::Running && from.is_none_or(|from| at >= from)
    });
    Ok(all.iter().rev().map(line).collect())
}

fn no_operator(region: u64) -> Status {
    Status::not_found(format!("Region {region} has no operator"))
}

pub(super) async fn latest(call: &Call, region: u64) -> Report {
    let record = find(call, Some(region), None).await?.pop();
    Ok(line(&record.ok_or_else(|| no_operator(region))?).into())
}

pub(super) async fn cancel(call: &Call, region: u64) -> Result<(), Status> {
    call.administer()?;
    let record = find(call, Some(region), Some(OperatorState::Running)).await?.pop();
    let id = record.ok_or_else(|| no_operator(region))?.operator.id;
    schedule(call, ScheduleRequest::CancelOperator { id }).await.map(drop)
}

/// Returns a Region that has keys of the client's port.
async fn region(call: &Call, id: u64) -> Result<Region, Status> {
    let found = Lookup::Id(id).run(call).await?.map(|(_, route)| route.region);
    found.ok_or_else(|| Status::not_found(format!("there is no Region {id}")))
}

async fn start(call: &Call, region: RegionId, request: OperatorRequest) -> Result<(), Status> {
    Ok(call.pd(PdRequest::AddOperator { region, request }).await.map(drop)?)
}

pub(super) async fn add(call: &Call, operator: NewOperator) -> Result<(), Status> {
    use OperatorRequest::{AddLearner, AddPeer, Merge, MovePeer, RemovePeer, TransferLeader};
    let (id, request) = match operator {
        NewOperator::TransferLeader { region_id, to_store_id } => {
            (region_id, TransferLeader { store: StoreId(to_store_id) })
        }
        NewOperator::TransferPeer { region_id, from_store_id, to_store_id } => {
            (region_id, MovePeer { from: StoreId(from_store_id), to: StoreId(to_store_id) })
        }
        NewOperator::TransferRegion { region_id, to_store_ids, peer_roles } => {
            (region_id, move_to(&region(call, region_id).await?, &to_store_ids, &peer_roles)?)
        }
        NewOperator::AddPeer { region_id, store_id } => {
            (region_id, AddPeer { store: StoreId(store_id) })
        }
        NewOperator::AddLearner { region_id, store_id } => {
            (region_id, AddLearner { store: StoreId(store_id) })
        }
        NewOperator::RemovePeer { region_id, store_id } => {
            (region_id, RemovePeer { store: StoreId(store_id) })
        }
        NewOperator::MergeRegion { source_region_id: a, target_region_id: b } => {
            match (region(call, a).await?, region(call, b).await?) {
                (left, right) if left.precedes(&right) => (a, Merge { source: right.id }),
                (right, left) if left.precedes(&right) => (b, Merge { source: right.id }),
                _ => return Err(invalid(format!("Regions {a} and {b} are not neighbours"))),
            }
        }
        NewOperator::SplitRegion { region_id, policy, keys } => {
            let keys = split_keys(call, &region(call, region_id).await?, &policy, &keys).await?;
            return Ok(splits::split(call, keys).await.map(drop)?);
        }
        NewOperator::ScatterRegion { region_id } => {
            region(call, region_id).await?;
            let request = ScatterRegionRequest { region_id, ..Default::default() };
            return Ok(splits::scatter(call, request).await.map(drop)?);
        }
    };
    call.administer()?;
    start(call, region(call, id).await?.id, request).await
}

/// Returns the one move that leaves `region` on `stores`.
fn move_to(region: &Region, stores: &[u64], roles: &[String]) -> Result<OperatorRequest, Status> {
    let old = region.peers.iter().map(|it| it.store).filter(|it| !stores.contains(&it.get()));
    let new = stores.iter().copied().map(StoreId).filter(|it| region.peer_on(*it).is_none());
    match (&Vec::from_iter(old)[..], &Vec::from_iter(new)[..], roles) {
        (&[from], &[to], []) => Ok(OperatorRequest::MovePeer { from, to }),
        _ => Err(invalid(
            "an operator moves exactly one replica, which keeps its role; use `operator add transfer-peer` or `troupe ctl region move-peer` for each",
        )),
    }
}

async fn split_keys(
    call: &Call,
    region: &Region,
    policy: &str,
    keys: &[String],
) -> Result<Vec<Key>, Status> {
    let (id, range) = (region.id, &region.range);
    let is_inside = |key: &Key| *key > range.start && range.contains(key);
    match (policy, keys) {
        ("usekey", [_, ..]) => {
            let parse =
                |text| hex::decode(text).ok().map(|it| call.view().stored_bound(&it.into()));
            let keys = keys.iter().map(|it| parse(it).filter(is_inside)).collect::<Option<_>>();
            keys.ok_or_else(|| {
                invalid(format!("each key must be in hexadecimal, and inside Region {id}"))
            })
        }
        ("scan" | "approximate", []) => {
            let rules = match call.pd(PdRequest::KeepTogetherRules).await? {
                PdReply::KeepTogether(rules) => rules,
                other => return Err(ServiceError::unexpected(&other).into()),
            };
            let middle = call.service().middle_key(&range.start, &call.options).await?;
            let key = middle.map(|it| KeepTogether::group_start(&rules, &it)).filter(is_inside);
            key.map(|it| vec![it]).ok_or_else(|| {
                invalid(format!("Region {id} has no middle to split at; use the policy `usekey`"))
            })
        }
        _ => Err(invalid("`policy` must be `usekey` with keys, or else `scan` or `approximate`")),
    }
}

/// Lets the member with this `name` lead PD, or else any other. Returns once it does.
pub(super) async fn move_pd_leader(call: &Call, name: Option<&str>) -> Result<(), Status> {
    call.administer()?;
    let cluster = members::cluster(call).await?;
    let is_wanted = |node| name.map_or(node != cluster.pd_leader, |it| it == members::name(node));
    if is_wanted(cluster.pd_leader) {
        return Ok(());
    }
    let route = loop {
        match regions::route_by_id(call, SYSTEM_REGION.get()).await? {
            Some(route) if route.leader.is_some() => break route,
            _ => call.pause("a report of PD's own Region").await?,
        }
    };
    let running = processes::running_nodes(call, &cluster).await;
    let can_lead = |peer: &&Peer| {
        let store = cluster.stores.iter().find(|it| it.info.id == peer.store);
        store.is_some_and(|it| is_wanted(it.info.node) && running.contains(&it.info.node))
            && peer.role == PeerRole::Voter
            && !route.down.contains(&peer.id)
    };
    // PD would leave an evicted Store again.
    let evicted = super::evictions::evicted(call).await?;
    let next = route.region.peers.iter().filter(can_lead).find(|it| !evicted.contains(&it.store));
    let next = next.ok_or_else(|| {
        invalid("only a running voter of PD that is not evicted can lead; see `troupe ctl region show 1`")
    })?;
    start(call, SYSTEM_REGION, OperatorRequest::TransferLeader { store: next.store }).await?;
    while !is_wanted(members::cluster(call).await?.pd_leader) {
        call.pause("PD's new leader").await?;
    }
    Ok(())
}
