//! Shows and changes placement rules in the form of TiKV's PD, which `bundles` explains.
use super::bundles::{self, Bundle, DEFAULT_GROUP};
use super::members;
use super::regions::MAX_REGIONS;
use super::reports::schedule;
use crate::call::Call;
use crate::view::{Space, View};
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use tonic::Status;
use troupe_actors::client::kv_service::ServiceError;
use troupe_types::PeerRole;
use troupe_types::pd::rules::{
    Constraint, MAX_PLACEMENT_RULES, PlacementRule, ReplicaSet, RuleName,
};
use troupe_types::pd::schedule::{ScheduleReply, ScheduleRequest};

/// The prefix of TiDB's group ids.
const TABLE_GROUP: &str = "TiDB_DDL_";

async fn stored_rules(call: &Call) -> Result<Vec<PlacementRule>, Status> {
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

/// Returns the part of `rules` that a `path` below `config/` names. A group exists while it has rules.
pub(super) fn select_rules(rules: &[Value], path: &[&str]) -> Option<Value> {
    let mut groups = BTreeMap::<&str, Vec<&Value>>::new();
    for rule in rules {
        groups.entry(rule["group_id"].as_str()?).or_default().push(rule);
    }
    let rules_of = |group: &str| groups.get(group).cloned().unwrap_or_default();
    let bundle = |id: &str| json!({ "group_id": id, "group_index": 0, "group_override": false, "rules": rules_of(id) });
    match *path {
        ["rules"] => Some(json!(rules)),
        ["rules", "group", group] => Some(json!(rules_of(group))),
        ["rule", group, id] => rules_of(group).into_iter().find(|it| it["id"] == id).cloned(),
        ["rule_groups"] => Some(groups.keys().map(|id| json!({ "id": id })).collect()),
        ["rule_group", id] => groups.contains_key(id).then(|| json!({ "id": id })),
        ["placement-rule"] => Some(groups.keys().copied().map(bundle).collect()),
        ["placement-rule", group] => Some(bundle(group)),
        _ => None,
    }
}

fn rule_parts(rule: &PlacementRule, view: View) -> impl Iterator<Item = Value> {
    let [start, end] =
        [&rule.range.start, &rule.range.end].map(|key| hex::encode(view.shown_bound(key.clone())));
    let is_visible = is_visible(rule, view);
    rule.replicas.iter().filter(move |_| is_visible).enumerate().map(move |(i, set)| {
        json!({
            "group_id": rule.name.group,
            "id": if i == 0 { rule.name.id.clone() } else { format!("{}-{i}", rule.name.id) },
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

async fn location_labels(call: &Call) -> Result<Vec<String>, Status> {
    let settings = match schedule(call, ScheduleRequest::Settings).await? {
        ScheduleReply::Settings(settings) => settings.values,
        other => return Err(ServiceError::unexpected(&other).into()),
    };
    Ok(match settings.get("schedule.location-labels") {
        Some(list) => list.split(',').map(|it| it.trim().to_owned()).collect(),
        None => call.shared().parts.config.schedule.location_labels.clone(),
    })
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
    let is_table = |it: &PlacementRule| it.name.group.starts_with(TABLE_GROUP);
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

/// Replaces the rules of each bundle's group. It validates all rules first, then applies them one at a time.
pub(super) async fn set_bundles(call: &Call, bundles: &[Bundle]) -> Result<(), Status> {
    call.administer()?;
    let new = bundles::convert(bundles, &location_labels(call).await?, call.view())
        .map_err(Status::invalid_argument)?;
    let stored = stored_rules(call).await?;
    let all = stored.iter().chain(&new).filter(|it| it.name.group != DEFAULT_GROUP);
    if BTreeSet::from_iter(all.map(|it| &it.name)).len() > MAX_PLACEMENT_RULES {
        return Err(Status::invalid_argument(format!(
            "there can be at most {MAX_PLACEMENT_RULES} rules"
        )));
    }
    check_stores(call, &new).await?;
    let groups = BTreeSet::from_iter(bundles.iter().map(|it| &it.group_id));
    let is_replaced =
        |it: &PlacementRule| groups.contains(&it.name.group) && is_visible(it, call.view());
    let (old, others): (Vec<_>, Vec<_>) = stored.into_iter().partition(is_replaced);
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
        let check =
            match schedule(call, ScheduleRequest::CheckRules { range, set: None, remove: None })
                .await?
            {
                ScheduleReply::RuleCheck(check) => check,
                other => return Err(ServiceError::unexpected(&other).into()),
            };
        if let Some(misfit) = check.misfits.first() {
            return Ok(if misfit.obstacle.is_some() { "PENDING" } else { "INPROGRESS" });
        }
        (rest, examined) = (check.rest, examined + check.examined);
    }
    Ok("REPLICATED")
}
