//! Shows and changes placement rules in the form of TiKV's PD, which `bundles` explains.
use super::bundles::{self, Bundle, DEFAULT_GROUP, group_prefix};
use super::regions::MAX_REGIONS;
use super::reports::schedule;
use super::rule_groups::{self, RuleGroup};
use super::{members, settings};
use crate::call::Call;
use crate::view::{Space, View};
use serde::Deserialize;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use tonic::Status;
use troupe_actors::client::kv_service::ServiceError;
use troupe_types::pd::rules::{
    Constraint, MAX_PLACEMENT_RULES, PlacementRule, ReplicaSet, RuleName,
};
use troupe_types::pd::schedule::{RuleCheck, ScheduleReply, ScheduleRequest};
use troupe_types::plain_json::PlainJson;
use troupe_types::{KeyRange, PeerRole};

/// The prefix of TiDB's group ids.
const TABLE_GROUP: &str = "TiDB_DDL_";

pub(super) async fn stored_rules(call: &Call) -> Result<Vec<PlacementRule>, Status> {
    match schedule(call, ScheduleRequest::Rules).await? {
        ScheduleReply::Rules(all) => Ok(all),
        other => Err(ServiceError::unexpected(&other).into()),
    }
}

fn is_visible(rule: &PlacementRule, view: View) -> bool {
    let mut spaces = [Space::Raw, Space::Txn].into_iter().filter_map(|it| view.keys(it));
    spaces.any(|it| it.intersect(&rule.range).is_some())
}

/// PD has one rule for each set of replicas.
pub(super) async fn rules(call: &Call) -> Result<Vec<Value>, Status> {
    Ok(stored_rules(call).await?.iter().flat_map(|it| rule_parts(it, call.view())).collect())
}

/// Returns the part of `rules` that a `path` below `config/` names. A group exists while it has rules or `settings`.
pub(super) fn select_rules(
    rules: &[Value],
    settings: &BTreeMap<String, RuleGroup>,
    path: &[&str],
) -> Option<Value> {
    let mut groups = BTreeMap::from_iter(settings.keys().map(|id| (id.as_str(), Vec::new())));
    for rule in rules {
        groups.entry(rule["group_id"].as_str()?).or_default().push(rule);
    }
    let rules_of = |group: &str| groups.get(group).cloned().unwrap_or_default();
    let group = |id: &str| settings.get(id).map_or_else(|| json!({ "id": id }), |it| json!(it));
    let bundle = |id: &str| {
        let (index, overrides) =
            settings.get(id).map_or((0, false), |it| (it.index, it.r#override));
        json!({ "group_id": id, "group_index": index, "group_override": overrides, "rules": rules_of(id) })
    };
    match *path {
        ["rules"] => Some(json!(rules)),
        ["rules", "group", group] => Some(json!(rules_of(group))),
        ["rule", group, id] => rules_of(group).into_iter().find(|it| it["id"] == id).cloned(),
        ["rule_groups"] => Some(groups.keys().copied().map(group).collect()),
        ["rule_group", id] => groups.contains_key(id).then(|| group(id)),
        ["placement-rule"] => Some(groups.keys().copied().map(bundle).collect()),
        ["placement-rule", group] => Some(bundle(group)),
        _ => None,
    }
}

/// Returns the name under which clients see one of the rule's sets of replicas.
fn part_name(rule: &PlacementRule, part: usize) -> RuleName {
    let RuleName { group, id } = rule.name.clone();
    RuleName { group, id: if part == 0 { id } else { format!("{id}-{part}") } }
}

fn rule_parts(rule: &PlacementRule, view: View) -> impl Iterator<Item = Value> {
    let [start, end] =
        [&rule.range.start, &rule.range.end].map(|key| hex::encode(view.shown_bound(key.clone())));
    let group = rule.name.group.strip_prefix(&group_prefix(view)).unwrap_or(&rule.name.group);
    let is_visible = is_visible(rule, view);
    rule.replicas.iter().filter(move |_| is_visible).enumerate().map(move |(i, set)| {
        json!({
            "group_id": group,
            "id": part_name(rule, i).id,
            "index": rule.priority, "start_key": start, "end_key": end,
            "role": if set.role == PeerRole::Learner { "learner" } else { "voter" },
            "count": set.count,
            "label_constraints": Vec::from_iter(set.constraints.iter().map(constraint)),
            "isolation_level": rule.isolation.as_deref().unwrap_or_default(),
        })
    })
}

fn constraint(constraint: &Constraint) -> Value {
    let op = match (constraint.values.is_empty(), constraint.is_negated) {
        (false, false) => "in",
        (false, true) => "notIn",
        (true, false) => "exists",
        (true, true) => "notExists",
    };
    json!({ "key": constraint.label, "op": op, "values": constraint.values })
}

/// Refuses a rule that would be accepted but never met.
async fn check_stores(call: &Call, rules: &[PlacementRule]) -> Result<(), Status> {
    let stores = members::cluster(call).await?.stores;
    let has_store = |set: &ReplicaSet| {
        stores.iter().any(|it| Constraint::all_hold(&set.constraints, &it.info.labels))
    };
    match rules.iter().find(|it| !it.replicas.iter().all(has_store)) {
        Some(rule) => Err(Status::invalid_argument(format!(
            "no Store meets the label constraints of rule {}",
            rule.name
        ))),
        None => Ok(()),
    }
}

/// Returns the rule that has to go before `rule` can be set, because it has the same range and priority.
/// That is in another group if a table has got a new id, as by `ALTER TABLE … PARTITION BY`.
fn rival(
    rule: &PlacementRule,
    old: &[PlacementRule],
    others: &[PlacementRule],
) -> Option<RuleName> {
    let is_table = |it: &PlacementRule| it.name.group.contains(TABLE_GROUP);
    let mut all = old.iter().chain(others.iter().filter(|it| is_table(it) && is_table(rule)));
    all.find(|it| (&it.range, it.priority) == (&rule.range, rule.priority) && it.name != rule.name)
        .map(|it| it.name.clone())
}

/// Returns the requests that turn `old` into `new`. A range keeps its rule until just before it gets another.
fn changes(
    old: &[PlacementRule],
    new: &[PlacementRule],
    others: &[PlacementRule],
) -> Vec<ScheduleRequest> {
    let (mut changes, mut done) = (Vec::new(), BTreeSet::new());
    for rule in new.iter().filter(|it| !old.contains(it)) {
        let rival = rival(rule, old, others).filter(|it| !done.contains(it));
        changes.extend(rival.map(ScheduleRequest::RemoveRule));
        changes.push(ScheduleRequest::SetRule(rule.clone()));
        done.insert(&rule.name);
    }
    let stale = old.iter().filter(|it| new.iter().all(|rule| rule.name != it.name));
    changes.extend(stale.map(|it| ScheduleRequest::RemoveRule(it.name.clone())));
    changes
}

/// Converts `bundles`. Those without an index take their group's.
async fn convert(call: &Call, mut bundles: Vec<Bundle>) -> Result<Vec<PlacementRule>, Status> {
    let groups = rule_groups::all(call).await?;
    for bundle in &mut bundles {
        let index = groups.get(&bundle.group_id).map(|it| it.index);
        bundle.group_index = bundle.group_index.filter(|it| *it > 0).or(index);
    }
    let levels = settings::current(call).await?.schedule.location_labels;
    bundles::convert(&bundles, &levels, call.view()).map_err(Status::invalid_argument)
}

/// Replaces the rules of each bundle's group.
pub(super) async fn set_bundles(call: &Call, bundles: Vec<Bundle>) -> Result<(), Status> {
    call.administer()?;
    let groups = BTreeSet::from_iter(bundles.iter().map(|it| stored_group(call, &it.group_id)));
    replace(call, &|it| groups.contains(&it.group), convert(call, bundles).await?).await
}

fn stored_group(call: &Call, id: &str) -> String {
    group_prefix(call.view()) + id
}

pub(super) async fn set_priority(call: &Call, group: &str, priority: u32) -> Result<(), Status> {
    let (group, mut rules) = (stored_group(call, group), stored_rules(call).await?);
    rules.retain(|it| it.name.group == group && is_visible(it, call.view()));
    rules.iter_mut().for_each(|it| it.priority = priority);
    if BTreeSet::from_iter(rules.iter().map(|it| &it.range)).len() < rules.len() {
        return Err(Status::invalid_argument("two of the group's rules have the same range"));
    }
    replace(call, &|it| it.group == group, rules).await
}

/// What a request does to one rule.
#[derive(Deserialize)]
struct Edit {
    group_id: String,
    id: String,
    #[serde(default)]
    action: Action,
    #[serde(default)]
    delete_by_id_prefix: bool,
}

#[derive(Default, Deserialize, PartialEq)]
#[serde(rename_all = "lowercase")]
enum Action {
    #[default]
    Add,
    Del,
}

/// Deletes single rules, and then adds others. The new rules for a range must name all its replicas.
pub(super) async fn edit(call: &Call, requests: Vec<PlainJson>) -> Result<(), Status> {
    call.administer()?;
    let invalid = |error: serde_json::Error| {
        Status::invalid_argument(format!("a rule is not valid: {:.300}", error.to_string()))
    };
    let (mut edits, mut bundles) = (Vec::new(), BTreeMap::new());
    for PlainJson(request) in &requests {
        let edit = Edit::deserialize(request).map_err(invalid)?;
        let bundle = bundles.entry(edit.group_id.clone()).or_insert(Bundle::empty(&edit.group_id));
        if edit.action == Action::Add {
            let rule = bundles::Rule::deserialize(request).map_err(invalid)?;
            bundle.rules.get_or_insert_default().push(rule);
        }
        edits.push(Edit { group_id: stored_group(call, &edit.group_id), ..edit });
    }
    let is_replaced = |name: &RuleName| {
        edits.iter().filter(|it| it.group_id == name.group).any(|it| {
            let is_prefix = it.action == Action::Del && it.delete_by_id_prefix;
            name.id == it.id || (is_prefix && name.id.starts_with(&it.id))
        })
    };
    let new = convert(call, bundles.into_values().collect()).await?;
    // A range follows one stored rule, so the parts that a request leaves out would lose their replicas.
    for old in stored_rules(call).await?.iter().filter(|it| is_visible(it, call.view())) {
        let mut is_named = (0..old.replicas.len()).map(|part| is_replaced(&part_name(old, part)));
        let has_rival =
            new.iter().any(|it| it.name.group == old.name.group && it.range == old.range);
        if (has_rival || is_named.clone().any(|it| it)) && !is_named.all(|it| it) {
            return Err(Status::invalid_argument(format!(
                "change all rules for the range of {} together, with config/rules/batch or config/placement-rule",
                old.name
            )));
        }
    }
    replace(call, &is_replaced, new).await
}

/// Replaces some rules with `new`. It validates all rules first, then applies them one at a time.
async fn replace(
    call: &Call,
    is_replaced: &dyn Fn(&RuleName) -> bool,
    new: Vec<PlacementRule>,
) -> Result<(), Status> {
    let stored = stored_rules(call).await?;
    let all = stored.iter().chain(&new).filter(|it| it.name.group != DEFAULT_GROUP);
    if BTreeSet::from_iter(all.map(|it| &it.name)).len() > MAX_PLACEMENT_RULES {
        return Err(Status::invalid_argument(format!(
            "there can be at most {MAX_PLACEMENT_RULES} rules"
        )));
    }
    check_stores(call, &new).await?;
    let (old, others): (Vec<_>, Vec<_>) =
        stored.into_iter().partition(|it| is_replaced(&it.name) && is_visible(it, call.view()));
    for rule in new.iter().filter(|it| !old.contains(it)) {
        let (range, set, remove) =
            (rule.range.clone(), Some(rule.clone()), rival(rule, &old, &others));
        schedule(call, ScheduleRequest::CheckRules { range, set, remove }).await?;
    }
    for change in changes(&old, &new, &others) {
        schedule(call, change).await?;
    }
    Ok(())
}

/// Compares the first Regions in `range` with their rules.
pub(super) async fn check(call: &Call, range: KeyRange) -> Result<RuleCheck, Status> {
    match schedule(call, ScheduleRequest::CheckRules { range, set: None, remove: None }).await? {
        ScheduleReply::RuleCheck(check) => Ok(check),
        other => Err(ServiceError::unexpected(&other).into()),
    }
}

/// Returns how far the Regions between two bounds are from meeting their rules, for `SHOW PLACEMENT`.
pub(super) async fn progress(
    call: &Call,
    start: &[u8],
    end: &[u8],
) -> Result<&'static str, Status> {
    let range = bundles::parse_range(start, end, call.view()).map_err(Status::invalid_argument)?;
    let (mut rest, mut examined) = (Some(range), 0);
    while let Some(range) = rest {
        if examined > MAX_REGIONS as u64 {
            return Err(Status::invalid_argument(format!(
                "the range has more than {MAX_REGIONS} Regions"
            )));
        }
        let check = check(call, range).await?;
        if let Some(misfit) = check.misfits.first() {
            return Ok(if misfit.obstacle.is_some() { "PENDING" } else { "INPROGRESS" });
        }
        (rest, examined) = (check.rest, examined + check.examined);
    }
    Ok("REPLICATED")
}
