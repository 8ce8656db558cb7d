//! Affinity groups, which TiDB creates for a table with the option `AFFINITY`.
//!
//! A group asks for the Regions of some ranges to share their Stores. As in TiKV's PD with its default
//! settings, no Region is moved for that, so every group stays in the phase `pending`.
use super::records::text;
use crate::call::Call;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use tonic::Status;

const GROUPS: &str = "/pd/affinity_groups/";
/// A table has a group for each partition, and a draft may look up only a few more keys than this.
const GROUPS_PER_WRITE: usize = 500;
const MAX_ID_BYTES: usize = 64;

#[derive(Deserialize)]
pub(super) struct NewGroups {
    affinity_groups: BTreeMap<String, Group>,
}

#[derive(Deserialize)]
pub(super) struct Deletion {
    pub(super) ids: BTreeSet<String>,
}

#[derive(Deserialize, Serialize)]
struct Group {
    ranges: Vec<Bounds>,
}

/// In Base64.
#[derive(Deserialize, Serialize)]
struct Bounds {
    start_key: Option<String>,
    end_key: Option<String>,
}

fn report(groups: impl IntoIterator<Item = (String, Group)>) -> Value {
    let states = groups.into_iter().map(|(id, it)| {
        (id.clone(), json!({ "id": id, "phase": "pending", "range_count": it.ranges.len() }))
    });
    json!({ "affinity_groups": Value::from_iter(states) })
}

/// Returns the groups with these `ids`, or all.
pub(super) async fn list(call: &Call, ids: &[String]) -> Result<Value, Status> {
    let ids = BTreeSet::from_iter(ids.iter().map(String::as_bytes));
    let mut stored = call.with_meta(|draft| draft.list(GROUPS)).await?;
    stored.retain(|it| ids.is_empty() || ids.contains(&it.key[GROUPS.len()..]));
    Ok(report(stored.iter().filter_map(|it| {
        Some((text(&it.key[GROUPS.len()..]), serde_json::from_slice(&it.value).ok()?))
    })))
}

/// Replaces the groups that exist, so that a request that has failed halfway can be repeated.
pub(super) async fn create(call: &Call, request: NewGroups) -> Result<Value, Status> {
    call.administer()?;
    let groups = Vec::from_iter(request.affinity_groups);
    if groups.iter().any(|(id, it)| !(1..=MAX_ID_BYTES).contains(&id.len()) || it.ranges.is_empty())
    {
        return Err(Status::invalid_argument(format!(
            "an affinity group needs a range, and an id of 1 to {MAX_ID_BYTES} bytes"
        )));
    }
    for part in groups.chunks(GROUPS_PER_WRITE) {
        call.with_meta(|draft| {
            part.iter()
                .try_for_each(|(id, it)| draft.set(&format!("{GROUPS}{id}"), json!(it).to_string()))
        })
        .await?;
    }
    Ok(report(groups))
}

pub(super) async fn delete(call: &Call, Deletion { ids }: Deletion) -> Result<(), Status> {
    call.administer()?;
    call.with_meta(|draft| {
        let mut stored = draft.list(GROUPS)?;
        stored.retain(|it| ids.contains(&text(&it.key[GROUPS.len()..])));
        stored.iter().for_each(|record| draft.remove(record));
        Ok(())
    })
    .await
}
