//! Rules that label ranges of keys, which is how TiDB keeps `ALTER TABLE … ATTRIBUTES`.
//!
//! The rules live in etcd. After each request, PD gets all [`Restrictions`] that follow from the
//! labels `merge_option` and `schedule`, with the revision of the last change. PD keeps the newest,
//! so concurrent requests cannot overtake each other, and repeating a failed one completes it.
use super::bundles::parse_range;
use super::records::text;
use super::reports::schedule;
use crate::call::Call;
use crate::etcd::Draft;
use crate::view::View;
use serde::Deserialize;
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, UNIX_EPOCH};
use tonic::Status;
use troupe_types::pd::rules::{Activity, MAX_RESTRICTIONS_BYTES, Restriction, Restrictions};
use troupe_types::pd::schedule::ScheduleRequest;
use troupe_types::plain_json::PlainJson;
use troupe_types::version::Feature;
use troupe_types::{UnixMillis, codec, to_millis};

const RULES: &str = "/pd/region_label/";
/// Written with each change, from the first restriction on.
const LAST_CHANGE: &str = "/pd/region_label_change";
/// A draft may look up only a few more keys.
const MAX_SETS: usize = 500;

/// A rule that is in both lists is set.
#[derive(Deserialize)]
pub(super) struct Patch {
    pub(super) sets: Option<Vec<PlainJson>>,
    pub(super) deletes: Option<Vec<String>>,
}

/// The parts of a rule that have an effect. Lists are optional, because Go sends an empty one as `null`.
#[derive(Deserialize)]
struct Rule {
    index: Option<i64>,
    labels: Option<Vec<Label>>,
    data: Option<Vec<Bounds>>,
}

#[derive(Deserialize)]
struct Label {
    key: String,
    value: String,
    ttl: Option<String>,
    start_at: Option<String>,
}

#[derive(Deserialize)]
struct Bounds {
    start_key: String,
    end_key: String,
}

impl Label {
    fn expires_at(&self) -> Result<Option<UnixMillis>, String> {
        let Some(ttl) = self.ttl.as_ref().filter(|it| !it.is_empty()) else { return Ok(None) };
        let ttl = humantime::parse_duration(ttl).or(Err("`ttl` must be a duration, e.g. 1h30m"))?;
        let start = humantime::parse_rfc3339(self.start_at.as_deref().unwrap_or_default())
            .or(Err("`start_at` must be a time in UTC, e.g. 2030-01-31T12:00:00Z"))?;
        let end = start.duration_since(UNIX_EPOCH).unwrap_or_default().saturating_add(ttl);
        Ok(Some(UnixMillis(to_millis(end))))
    }

    fn has_expired(&self, now: UnixMillis) -> bool {
        matches!(self.expires_at(), Ok(Some(end)) if end <= now)
    }
}

impl Rule {
    fn has_expired(&self, now: UnixMillis) -> bool {
        let labels = self.labels.as_deref().unwrap_or_default();
        !labels.is_empty() && labels.iter().all(|it| it.has_expired(now))
    }

    fn restrictions(&self, view: View) -> Result<Vec<Restriction>, String> {
        let parse = |it: &Bounds| parse_range(it.start_key.as_bytes(), it.end_key.as_bytes(), view);
        let ranges = self.data.iter().flatten().map(parse).collect::<Result<Vec<_>, _>>()?;
        // Of the labels with the same key, the last counts.
        let by_key = BTreeMap::from_iter(self.labels.iter().flatten().map(|it| (&*it.key, it)));
        let mut all = Vec::new();
        for (key, label) in by_key {
            let expires_at = label.expires_at()?;
            let activity = match key {
                "merge_option" => Activity::Merging,
                "schedule" => Activity::Scheduling,
                _ => continue,
            };
            all.extend(ranges.iter().cloned().map(|range| Restriction {
                range,
                activity,
                is_denied: label.value.eq_ignore_ascii_case("deny"),
                priority: self.index.unwrap_or(0),
                expires_at,
            }));
        }
        Ok(all)
    }
}

/// Removes the labels that have expired. Returns whether the rule still exists.
fn drop_expired(rule: &mut Value, now: UnixMillis) -> bool {
    let labels = rule.get_mut("labels").and_then(Value::as_array_mut);
    let Some(labels) = labels.filter(|it| !it.is_empty()) else { return true };
    labels.retain(|it| !Label::deserialize(it).is_ok_and(|label| label.has_expired(now)));
    !labels.is_empty()
}

/// Returns the rules with the given `ids`, or all.
pub(super) async fn list(call: &Call, ids: Option<Vec<String>>) -> Result<Vec<Value>, Status> {
    let ids = ids.map(BTreeSet::from_iter);
    let mut stored = call.with_meta(|draft| draft.list(RULES)).await?;
    stored.retain(|it| ids.as_ref().is_none_or(|ids| ids.contains(&text(&it.key[RULES.len()..]))));
    call.reserve(stored.iter().map(|it| PlainJson::parsed_bytes(&it.value)).sum())?;
    let mut rules = Vec::from_iter(stored.iter().filter_map(|it| PlainJson::parse(&it.value)));
    rules.retain_mut(|it| drop_expired(it, call.service().env().clock.unix()));
    Ok(rules)
}

/// Checks a new rule and starts its times to live. Returns its key and value in etcd.
fn entry(mut rule: Value, view: View, now: UnixMillis) -> Result<(String, String), String> {
    let now = humantime::format_rfc3339_millis(UNIX_EPOCH + Duration::from_millis(now.get()));
    for label in rule.get_mut("labels").and_then(Value::as_array_mut).into_iter().flatten() {
        if label["ttl"].is_string() && label["start_at"].is_null() {
            label["start_at"] = now.to_string().into();
        }
    }
    let id = rule["id"].as_str().filter(|it| !it.is_empty()).ok_or("it needs an `id`")?;
    Rule::deserialize(&rule).map_err(|error| error.to_string())?.restrictions(view)?;
    Ok((format!("{RULES}{id}"), rule.to_string()))
}

/// Returns what PD should have once `draft` has committed, unless no rule has ever restricted anything.
pub(super) fn restrictions(
    draft: &mut Draft<'_>,
    view: View,
    has_changed: bool,
) -> Result<Option<Restrictions>, Status> {
    let stored = draft.list(RULES)?;
    let rules = stored.iter().filter_map(|it| serde_json::from_slice::<Rule>(&it.value).ok());
    let list = Vec::from_iter(rules.flat_map(|it| it.restrictions(view).unwrap_or_default()));
    let revision = match draft.get(LAST_CHANGE)? {
        None if list.is_empty() => return Ok(None),
        Some(last) if !has_changed => last.mod_revision,
        _ => draft.set(LAST_CHANGE, "").map(|()| draft.revision())?,
    };
    let all = Restrictions { owner: view.keyspace, revision, list };
    if codec::encoded_bytes(&all) > MAX_RESTRICTIONS_BYTES {
        return Err(Status::invalid_argument(format!(
            "the ranges of all label rules may have at most {MAX_RESTRICTIONS_BYTES} bytes"
        )));
    }
    Ok(Some(all))
}

/// Deletes and sets rules in one step.
pub(super) async fn change(call: &Call, patch: Patch) -> Result<(), Status> {
    call.administer()?;
    let (view, now) = (call.view(), call.service().env().clock.unix());
    let sets = (patch.sets.into_iter().flatten().map(|PlainJson(rule)| entry(rule, view, now)))
        .collect::<Result<BTreeMap<_, _>, _>>()
        .map_err(|why| {
            Status::invalid_argument(format!("a label rule is not valid: {why:.300}"))
        })?;
    if sets.len() > MAX_SETS {
        return Err(Status::invalid_argument(format!(
            "a request may set at most {MAX_SETS} label rules"
        )));
    }
    let deletes =
        BTreeSet::from_iter(patch.deletes.iter().flatten().map(|id| format!("{RULES}{id}")));
    let has_expired =
        |json: &[u8]| serde_json::from_slice::<Rule>(json).is_ok_and(|it| it.has_expired(now));
    let changed = call.with_meta(|draft| {
        let before = draft.revision();
        // `DROP DATABASE` names each of its tables, which can be more than a draft may look up.
        for record in draft.list(RULES)? {
            let key = text(&record.key);
            if !sets.contains_key(&key) && (deletes.contains(&key) || has_expired(&record.value)) {
                draft.remove(&record);
            }
        }
        sets.iter().try_for_each(|(key, rule)| draft.set(key, rule.clone()))?;
        let has_changed = draft.revision() > before;
        restrictions(draft, view, has_changed)
    });
    let Some(all) = changed.await? else { return Ok(()) };
    // Schema changes must go on during an upgrade, so the rules then take effect with the first request after it.
    if !call.service().cluster_version().allows(Feature::Restrictions) {
        return Ok(());
    }
    schedule(call, ScheduleRequest::SetRestrictions(all)).await.map(drop).map_err(|error| {
        Status::unavailable(format!(
            "the rules are stored, but may not be in effect; repeat the request: {}",
            error.message()
        ))
    })
}
