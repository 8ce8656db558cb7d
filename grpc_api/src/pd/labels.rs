//! Rules that label Regions, which is how TiDB keeps `ALTER TABLE … ATTRIBUTES`. They are stored
//! and returned, but scheduling ignores them.
use crate::call::Call;
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use tonic::Status;

const RULES: &str = "/pd/region_label/";

/// Returns the rules with the given `ids`, or all.
pub(super) async fn list(call: &Call, ids: Option<&[Value]>) -> Result<Vec<Value>, Status> {
    let ids = ids.map(|all| BTreeSet::from_iter(all.iter().filter_map(Value::as_str)));
    let stored = call.with_meta(|draft| draft.list(RULES)).await?.into_iter();
    let is_wanted = |key: &[u8]| {
        ids.as_ref().is_none_or(|ids| ids.contains(&*String::from_utf8_lossy(&key[RULES.len()..])))
    };
    Ok(stored
        .filter(|it| is_wanted(&it.key))
        .filter_map(|it| serde_json::from_slice(&it.value).ok())
        .collect())
}

/// Deletes and sets rules in one step. A rule that is in both lists is set.
pub(super) async fn change(call: &Call, sets: &[Value], deletes: &[Value]) -> Result<(), Status> {
    call.administer()?;
    let key = |id: &Value| match id.as_str() {
        Some(id) if !id.is_empty() => Ok(format!("{RULES}{id}")),
        _ => Err(Status::invalid_argument("a label rule needs an `id`")),
    };
    let mut changes = BTreeMap::new();
    for id in deletes {
        changes.insert(key(id)?, None);
    }
    for rule in sets {
        changes.insert(key(&rule["id"])?, Some(rule.to_string()));
    }
    call.with_meta(|draft| {
        changes.iter().try_for_each(|(key, rule)| match rule {
            Some(rule) => draft.set(key, rule.clone()),
            None => draft.unset(key),
        })
    })
    .await
}
