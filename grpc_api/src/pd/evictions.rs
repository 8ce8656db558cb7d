//! PD's `evict-leader-scheduler`. Its Stores are those with a leader weight of 0.
use super::records::text;
use super::reports::{Report, schedule};
use super::request::invalid;
use super::{schedulers, stores};
use crate::call::Call;
use serde::Deserialize;
use serde_json::{Value, json};
use tonic::Status;
use troupe_types::StoreId;
use troupe_types::pd::schedule::{DEFAULT_WEIGHT, ScheduleRequest, Scheduler, Switch};

pub(super) const NAME: &str = "evict-leader-scheduler";
/// Below this key of the gRPC port's etcd is the weight that each Store had before its eviction.
const WEIGHTS: &str = "/pd/evicted_stores/";

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Eviction {
    #[serde(default, rename = "name")]
    _name: String,
    store_id: u64,
}

pub(super) async fn evicted(call: &Call) -> Result<Vec<StoreId>, Status> {
    let scores = stores::scores(call).await?.into_iter();
    Ok(scores.filter(|it| it.tuning.leader_weight == 0).map(|it| it.store).collect())
}

fn no_eviction() -> Status {
    Status::not_found(format!("{NAME} does not have such a Store"))
}

pub(super) async fn report(call: &Call) -> Report {
    let stores = evicted(call).await?;
    if stores.is_empty() {
        return Err(no_eviction());
    }
    let all_keys =
        |store: &StoreId| (store.to_string(), json!([{ "start-key": "", "end-key": "" }]));
    Ok(json!({ "store-id-ranges": Value::from_iter(stores.iter().map(all_keys)) }))
}

async fn set_weight(call: &Call, store: StoreId, weight: u32) -> Result<(), Status> {
    let leader_weight = Some(weight);
    let request =
        ScheduleRequest::TuneStore { store, leader_weight, region_weight: None, snapshots: None };
    schedule(call, request).await.map(drop)
}

pub(super) async fn begin(call: &Call, Eviction { store_id, .. }: Eviction) -> Result<(), Status> {
    call.administer()?;
    if schedulers::switch_of(&schedulers::all(call).await?, Scheduler::EvictLeaders) == Switch::Off
    {
        return Err(invalid("no leader would move; run `troupe ctl scheduler on evict-leaders`"));
    }
    let score = stores::scores(call).await?.into_iter().find(|it| it.store.get() == store_id);
    let score = score.ok_or_else(|| stores::no_store(store_id))?;
    if score.tuning.leader_weight == 0 {
        return Ok(());
    }
    let (key, weight) = (format!("{WEIGHTS}{store_id}"), score.tuning.leader_weight);
    call.with_meta_of(0, |draft| match weight {
        DEFAULT_WEIGHT => draft.unset(&key),
        _ => draft.set(&key, weight.to_string()),
    })
    .await?;
    set_weight(call, score.store, 0).await
}

/// Ends the eviction of `only` that Store, or of all.
pub(super) async fn end(call: &Call, only: Option<u64>) -> Result<(), Status> {
    call.administer()?;
    let mut stores = evicted(call).await?;
    stores.retain(|it| only.is_none_or(|id| it.get() == id));
    if stores.is_empty() {
        return Err(no_eviction());
    }
    for store in stores {
        let key = format!("{WEIGHTS}{store}");
        let saved = call.with_meta_of(0, |draft| draft.get(&key)).await?;
        let weight = saved.and_then(|it| text(&it.value).parse().ok());
        set_weight(call, store, weight.unwrap_or(DEFAULT_WEIGHT)).await?;
        call.with_meta_of(0, |draft| draft.unset(&key)).await?;
    }
    Ok(())
}
