//! The settings of groups of placement rules, which are kept in etcd.
//!
//! A group's index is the priority of its rules. Only one rule applies to a key, so every group
//! overrides those with a lower index, whatever its `override` says.
use super::bundles::DEFAULT_GROUP;
use super::placement;
use crate::call::Call;
use serde::{Deserialize, Serialize};
use serde_json::json;
use std::collections::BTreeMap;
use tonic::Status;
use troupe_types::pd::rules::RuleName;

const GROUPS: &str = "/pd/rule_group/";

#[derive(Deserialize, Serialize)]
pub(super) struct RuleGroup {
    id: String,
    #[serde(default)]
    pub(super) index: u32,
    #[serde(default)]
    pub(super) r#override: bool,
}

/// Returns the groups that have settings, by id.
pub(super) async fn all(call: &Call) -> Result<BTreeMap<String, RuleGroup>, Status> {
    let stored = call.with_meta(|draft| draft.list(GROUPS)).await?;
    let groups = stored.iter().filter_map(|it| serde_json::from_slice::<RuleGroup>(&it.value).ok());
    Ok(groups.map(|it| (it.id.clone(), it)).collect())
}

pub(super) async fn set(call: &Call, group: RuleGroup) -> Result<(), Status> {
    call.administer()?;
    if group.id == DEFAULT_GROUP {
        return Err(Status::invalid_argument("the group `default` is reserved"));
    }
    format!("{}/id", group.id).parse::<RuleName>().map_err(Status::invalid_argument)?;
    placement::set_priority(call, &group.id, group.index).await?;
    let key = format!("{GROUPS}{}", group.id);
    call.with_meta(|draft| draft.set(&key, json!(group).to_string())).await
}

/// Resets the group's settings. Its rules stay.
pub(super) async fn delete(call: &Call, id: &str) -> Result<(), Status> {
    call.administer()?;
    if all(call).await?.contains_key(id) {
        placement::set_priority(call, id, 0).await?;
    }
    call.with_meta(|draft| draft.unset(&format!("{GROUPS}{id}"))).await
}
