//! Placement rules in PD's form. There, the rules for a range add up, and each names one set of
//! replicas. A *bundle* holds all rules of a group, which for TiDB is a table or a partition.
use super::members;
use super::regions::MAX_REGIONS;
use super::reports::schedule;
use crate::call::Call;
use crate::view::{Space, View};
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use tonic::Status;
use troupe_actors::client::kv_service::ServiceError;
use troupe_types::pd::rules::{
    Constraint, MAX_PLACEMENT_RULE_BYTES, MAX_PLACEMENT_RULES, PlacementRule, ReplicaSet,
};
use troupe_types::pd::schedule::{ScheduleReply, ScheduleRequest};
use troupe_types::{KeyRange, PeerRole, codec};

/// The rules of this group follow from the cluster's settings.
const DEFAULT_GROUP: &str = "default";
/// How the groups of TiDB's tables and partitions begin.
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
            "id": if i == 0 { rule.name.id.clone() } else { format!("{}.{i}", rule.name.id) },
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

/// Returns the items of a JSON array. Go sends an empty one as `null`.
pub(super) fn items(list: &Value) -> &[Value] {
    list.as_array().map_or(&[], Vec::as_slice)
}

fn constraint_in(from: &Value) -> Option<Constraint> {
    let (has_values, is_negated) = match from["op"].as_str()? {
        "in" => (true, false),
        "notIn" => (true, true),
        "exists" => (false, false),
        "notExists" => (false, true),
        _ => return None,
    };
    let values = items(&from["values"])
        .iter()
        .filter(|_| has_values)
        .map(|it| it.as_str().map(str::to_owned));
    let values = values.collect::<Option<Vec<_>>>().filter(|it| it.is_empty() != has_values)?;
    Some(Constraint { label: from["key"].as_str()?.to_owned(), values, is_negated })
}

/// Converts two bounds in hexadecimal.
fn range_in(start: &[u8], end: &[u8], view: View) -> Option<KeyRange> {
    let all = view.keys(Space::Txn).or(view.keys(Space::Raw))?;
    let bound = |text, default| {
        let key = hex::decode(text).ok()?;
        Some(if key.is_empty() { default } else { view.stored_bound(&key.into()) })
    };
    Some(KeyRange::new(bound(start, all.start)?, bound(end, all.end)?))
}

/// Converts one of PD's rules, as if it were the only one for its range.
fn rule_in(group: &str, priority: u64, from: &Value, view: View) -> Result<PlacementRule, String> {
    let constraints =
        items(&from["label_constraints"]).iter().map(constraint_in).collect::<Option<Vec<_>>>();
    let constraints =
        constraints.ok_or("a label constraint needs a `key`, an `op` and its `values`")?;
    let role = match from["role"].as_str() {
        _ if from["is_witness"] == true => return Err("witnesses are not supported".into()),
        Some("leader" | "voter" | "follower") => PeerRole::Voter,
        Some("learner") => PeerRole::Learner,
        _ => return Err("`role` must be leader, voter, follower or learner".into()),
    };
    let count =
        from["count"].as_u64().and_then(|it| it.try_into().ok()).ok_or("a rule needs a `count`")?;
    let priority = if priority > 0 { priority } else { from["index"].as_u64().unwrap_or(0) };
    let bound = |name| from[name].as_str().unwrap_or_default().as_bytes();
    Ok(PlacementRule {
        name: format!("{group}/{}", from["id"].as_str().unwrap_or_default()).parse()?,
        range: range_in(bound("start_key"), bound("end_key"), view)
            .ok_or("`start_key` and `end_key` must be in hexadecimal")?,
        priority: priority.try_into().unwrap_or(u32::MAX),
        isolation: from["isolation_level"].as_str().filter(|it| !it.is_empty()).map(str::to_owned),
        leaders: if from["role"] == "leader" { constraints.clone() } else { Vec::new() },
        replicas: vec![ReplicaSet { role, count, constraints }],
    })
}

/// Joins the rules of each range into one, which has the id of the first.
fn rules_in(group: &str, bundle: &Value, view: View) -> Result<Vec<PlacementRule>, String> {
    let mut by_range = BTreeMap::<_, PlacementRule>::new();
    for from in items(&bundle["rules"]) {
        let rule = rule_in(group, bundle["group_index"].as_u64().unwrap_or(0), from, view)?;
        let joined = by_range.entry((rule.range.start.clone(), rule.range.end.clone()));
        let joined = joined.or_insert(PlacementRule {
            replicas: Vec::new(),
            leaders: Vec::new(),
            ..rule.clone()
        });
        joined.replicas.extend(rule.replicas);
        joined.leaders.extend(rule.leaders);
        joined.isolation = joined.isolation.take().or(rule.isolation);
        if codec::encoded_bytes(joined) > MAX_PLACEMENT_RULE_BYTES {
            return Err(format!(
                "the rules for one range may have at most {MAX_PLACEMENT_RULE_BYTES} bytes"
            ));
        }
    }
    Ok(by_range.into_values().collect())
}

/// Returns the groups that `bundles` replace, and their new rules.
fn bundles_in(
    bundles: &[Value],
    view: View,
) -> Result<(BTreeSet<&str>, Vec<PlacementRule>), String> {
    let (mut groups, mut rules) = (BTreeSet::new(), Vec::new());
    for bundle in bundles {
        let group = bundle["group_id"].as_str().ok_or("a bundle needs a `group_id`")?;
        if group == DEFAULT_GROUP {
            return Err("the group `default` is reserved; set cluster.replicas instead".into());
        }
        groups.insert(group);
        rules.extend(rules_in(group, bundle, view)?);
    }
    let names = BTreeSet::from_iter(rules.iter().map(|it| &it.name));
    let places =
        BTreeSet::from_iter(rules.iter().map(|it| (&it.range.start, &it.range.end, it.priority)));
    if names.len().min(places.len()) < rules.len() {
        return Err("two rules have the same id, or the same range and index".into());
    }
    Ok((groups, rules))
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

/// Refuses a policy that would be accepted but never met.
async fn check_possible(
    call: &Call,
    bundles: &[Value],
    rules: &[PlacementRule],
) -> Result<(), Status> {
    let levels = location_labels(call).await?;
    for rule in bundles.iter().flat_map(|it| items(&it["rules"])) {
        let mut rest = levels.iter();
        if !items(&rule["location_labels"]).iter().all(|label| rest.any(|it| label == it)) {
            return Err(Status::invalid_argument(format!(
                "`location_labels` must follow schedule.location-labels: {}",
                levels.join(", ")
            )));
        }
    }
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

/// Replaces the rules of each bundle's group, and leaves other groups alone. PD checks all rules
/// before any changes, and then changes them one at a time.
pub(super) async fn set_bundles(call: &Call, bundles: &[Value]) -> Result<(), Status> {
    call.administer()?;
    let (groups, rules) = bundles_in(bundles, call.view()).map_err(Status::invalid_argument)?;
    check_possible(call, bundles, &rules).await?;
    let is_replaced =
        |it: &PlacementRule| groups.contains(&*it.name.group) && is_visible(it, call.view());
    let (old, others): (Vec<_>, Vec<_>) =
        stored_rules(call).await?.into_iter().partition(is_replaced);
    let all = others.iter().chain(&old).chain(&rules).filter(|it| it.name.group != DEFAULT_GROUP);
    if BTreeSet::from_iter(all.map(|it| &it.name)).len() > MAX_PLACEMENT_RULES {
        return Err(Status::invalid_argument(format!(
            "there can be at most {MAX_PLACEMENT_RULES} rules"
        )));
    }
    // PD refuses two rules for one range and priority, so the old one has to go first. It can be
    // in another group if a table has got a new id, as by `ALTER TABLE … PARTITION BY`.
    let rival = |rule: &PlacementRule| {
        let is_rival = |it: &&PlacementRule| {
            (&it.range, it.priority) == (&rule.range, rule.priority) && it.name != rule.name
        };
        let of_tables = others
            .iter()
            .filter(|it| [it, rule].iter().all(|it| it.name.group.starts_with(TABLE_GROUP)));
        old.iter().chain(of_tables).find(is_rival).map(|it| it.name.clone())
    };
    let changed = Vec::from_iter(rules.iter().filter(|it| !old.contains(it)));
    for rule in &changed {
        let (range, set, remove) = (rule.range.clone(), Some((*rule).clone()), rival(rule));
        schedule(call, ScheduleRequest::CheckRules { range, set, remove }).await?;
    }
    // A range keeps its old rule until just before it gets its new one.
    let mut done = BTreeSet::new();
    for rule in changed {
        if let Some(name) = rival(rule).filter(|it| !done.contains(it)) {
            schedule(call, ScheduleRequest::RemoveRule(name)).await?;
        }
        schedule(call, ScheduleRequest::SetRule(rule.clone())).await?;
        done.insert(rule.name.clone());
    }
    for stale in old.iter().filter(|it| rules.iter().all(|rule| rule.name != it.name)) {
        schedule(call, ScheduleRequest::RemoveRule(stale.name.clone())).await?;
    }
    Ok(())
}

/// Returns how far the Regions between two bounds are from meeting their rules, for `SHOW PLACEMENT`.
pub(super) async fn progress(
    call: &Call,
    start: &[u8],
    end: &[u8],
) -> Result<&'static str, Status> {
    let range = range_in(start, end, call.view()).ok_or_else(|| {
        Status::invalid_argument("`startKey` and `endKey` must be in hexadecimal")
    })?;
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
