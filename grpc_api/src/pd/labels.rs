//! Rules that label Regions, which is how TiDB keeps `ALTER TABLE … ATTRIBUTES`. They are stored
//! and returned, but scheduling ignores them.
use crate::call::Call;
use serde::Deserialize;
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use tonic::Status;
use troupe_types::plain_json::PlainJson;

const RULES: &str = "/pd/region_label/";
/// A draft may look up only a few more keys.
const MAX_SETS: usize = 500;

/// A rule that is in both lists is set.
#[derive(Deserialize)]
pub(super) struct Patch {
    pub(super) sets: Option<Vec<PlainJson>>,
    pub(super) deletes: Option<Vec<String>>,
}

/// Returns the rules with the given `ids`, or all.
pub(super) async fn list(call: &Call, ids: Option<Vec<String>>) -> Result<Vec<Value>, Status> {
    let ids = ids.map(BTreeSet::from_iter);
    let stored = call.with_meta(|draft| draft.list(RULES)).await?.into_iter();
    let is_wanted = |key: &[u8]| {
        ids.as_ref().is_none_or(|ids| ids.contains(&*String::from_utf8_lossy(&key[RULES.len()..])))
    };
    let wanted: Vec<_> = stored.filter(|it| is_wanted(&it.key)).collect();
    call.reserve(wanted.iter().map(|it| PlainJson::parsed_bytes(&it.value)).sum())?;
    Ok(wanted.iter().filter_map(|it| PlainJson::parse(&it.value)).collect())
}

/// Deletes and sets rules in one step.
pub(super) async fn change(call: &Call, patch: Patch) -> Result<(), Status> {
    call.administer()?;
    let entry = |PlainJson(rule)| match rule["id"].as_str() {
        Some(id) if !id.is_empty() => Ok((format!("{RULES}{id}"), rule.to_string())),
        _ => Err(Status::invalid_argument("a label rule needs an `id`")),
    };
    let sets =
        patch.sets.into_iter().flatten().map(entry).collect::<Result<BTreeMap<_, _>, _>>()?;
    if sets.len() > MAX_SETS {
        return Err(Status::invalid_argument(format!(
            "a request may set at most {MAX_SETS} label rules"
        )));
    }
    let mut deletes =
        BTreeSet::from_iter(patch.deletes.iter().flatten().map(|id| format!("{RULES}{id}")));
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
