//! Rules that label Regions, which is how TiDB keeps `ALTER TABLE … ATTRIBUTES`. They are stored
//! and returned, but scheduling ignores them.
use crate::call::Call;
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use tonic::Status;
use troupe_types::plain_json::PlainJson;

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
        .filter_map(|it| PlainJson::parse(&it.value))
        .collect())
}

/// Deletes and sets rules in one step. A rule that is in both lists is set.
pub(super) async fn change(call: &Call, sets: &[Value], deletes: &[Value]) -> Result<(), Status> {
    call.administer()?;
    let key = |id: &Value| match id.as_str() {
        Some(id) if !id.is_empty() => Ok(format!("{RULES}{id}")),
        _ => Err(Status::invalid_argument("a label rule needs an `id`")),
    };
    let sets = sets.iter().map(|rule| Ok((key(&rule["id"])?, rule.to_string())));
    let sets = sets.collect::<Result<BTreeMap<_, _>, Status>>()?;
    let mut deletes = deletes.iter().map(key).collect::<Result<BTreeSet<_>, _>>()?;
    deletes.retain(|key| !sets.contains_key(key));
    call.with_meta(|draft| {
        // `DROP DATABASE` names each of its tables, which can be more than a draft may look up.
        for record in draft.list(RULES)? {
            if deletes.contains(&*String::from_utf8_lossy(&record.key)) {
                draft.remove(&record);
            }
        }
        sets.iter().try_for_each(|(key, rule)| draft.set(key, rule.clone()))
    })
    .await
}
