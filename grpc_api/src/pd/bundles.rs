//! Converts the placement rules of TiKV's PD. There, all rules for a range apply together, and each
//! names one set of replicas. A *bundle* holds all rules of a group, which for TiDB is a table or a partition.
use crate::view::{Space, View};
use serde::Deserialize;
use std::collections::{BTreeMap, BTreeSet};
use troupe_types::pd::rules::{Constraint, MAX_PLACEMENT_RULE_BYTES, PlacementRule, ReplicaSet};
use troupe_types::{KeyRange, PeerRole, codec};

/// The rules of this group follow from the cluster's settings.
pub(super) const DEFAULT_GROUP: &str = "default";

/// Returns what the groups of `view` start with in PD. TiDB names them after the ids of its tables,
/// which repeat in another keyspace.
pub(super) fn group_prefix(view: View) -> String {
    if view.keyspace == 0 { String::new() } else { format!("keyspace-{}-", view.keyspace) }
}

/// Lists are optional, because Go sends an empty one as `null`.
#[derive(Default, Deserialize)]
pub(super) struct Bundle {
    pub(super) group_id: String,
    pub(super) group_index: Option<u32>,
    pub(super) rules: Option<Vec<Rule>>,
}

#[derive(Deserialize)]
pub(super) struct Rule {
    id: String,
    index: Option<u32>,
    start_key: String,
    end_key: String,
    role: Role,
    count: u32,
    is_witness: Option<bool>,
    label_constraints: Option<Vec<LabelConstraint>>,
    location_labels: Option<Vec<String>>,
    isolation_level: Option<String>,
}

#[derive(Deserialize, PartialEq)]
#[serde(rename_all = "lowercase")]
enum Role {
    Leader,
    Voter,
    Follower,
    Learner,
}

#[derive(Deserialize)]
struct LabelConstraint {
    key: String,
    op: Operator,
    values: Option<Vec<String>>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
enum Operator {
    In,
    NotIn,
    Exists,
    NotExists,
}

impl LabelConstraint {
    fn convert(&self) -> Result<Constraint, String> {
        let values = match self.op {
            Operator::In | Operator::NotIn => (self.values.clone().filter(|it| !it.is_empty()))
                .ok_or("a label constraint with `in` or `notIn` needs `values`")?,
            Operator::Exists | Operator::NotExists => Vec::new(),
        };
        let is_negated = matches!(self.op, Operator::NotIn | Operator::NotExists);
        Ok(Constraint { label: self.key.clone(), values, is_negated })
    }
}

/// Parses two bounds in hexadecimal.
pub(super) fn parse_range(start: &[u8], end: &[u8], view: View) -> Result<KeyRange, String> {
    let all = view.keys(Space::Txn).or(view.keys(Space::Raw)).unwrap_or_default();
    let bound = |text, default| match hex::decode(text) {
        Ok(key) => Ok(if key.is_empty() { default } else { view.stored_bound(&key.into()) }),
        Err(_) => Err("the start key and the end key must be in hexadecimal"),
    };
    let range = KeyRange::new(bound(start, all.start)?, bound(end, all.end)?);
    if range.is_empty() {
        return Err("the start key must sort before the end key".into());
    }
    Ok(range)
}

impl Rule {
    /// Converts the rule as if it were the only one for its range. `levels` are the cluster's location labels.
    fn convert(
        &self,
        bundle: &Bundle,
        levels: &[String],
        view: View,
    ) -> Result<PlacementRule, String> {
        let mut rest = levels.iter();
        if !self.location_labels.iter().flatten().all(|label| rest.any(|it| it == label)) {
            let levels = levels.join(", ");
            return Err(format!(
                "`location_labels` must follow schedule.location-labels: {levels}"
            ));
        } else if self.is_witness == Some(true) {
            return Err("witnesses are not supported".into());
        }
        let constraints = self.label_constraints.iter().flatten().map(LabelConstraint::convert);
        let constraints = constraints.collect::<Result<Vec<_>, _>>()?;
        let role = if self.role == Role::Learner { PeerRole::Learner } else { PeerRole::Voter };
        Ok(PlacementRule {
            name: format!("{}{}/{}", group_prefix(view), bundle.group_id, self.id).parse()?,
            range: parse_range(self.start_key.as_bytes(), self.end_key.as_bytes(), view)?,
            priority: bundle.group_index.filter(|it| *it > 0).or(self.index).unwrap_or(0),
            isolation: self.isolation_level.clone().filter(|it| !it.is_empty()),
            leaders: if self.role == Role::Leader { constraints.clone() } else { Vec::new() },
            replicas: vec![ReplicaSet { role, count: self.count, constraints }],
        })
    }
}

impl Bundle {
    pub(super) fn empty(group: &str) -> Self {
        Self { group_id: group.to_owned(), ..Self::default() }
    }

    /// Joins the rules of each range into one, which has the id of the first.
    fn convert(&self, levels: &[String], view: View) -> Result<Vec<PlacementRule>, String> {
        if self.group_id == DEFAULT_GROUP {
            return Err("the group `default` is reserved; set cluster.replicas instead".into());
        }
        let mut by_range = BTreeMap::<_, PlacementRule>::new();
        for from in self.rules.iter().flatten() {
            let rule = from.convert(self, levels, view)?;
            let empty = PlacementRule { replicas: Vec::new(), leaders: Vec::new(), ..rule.clone() };
            let joined = by_range.entry(rule.range).or_insert(empty);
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
}

/// Returns the rules of all `bundles`.
pub(super) fn convert(
    bundles: &[Bundle],
    levels: &[String],
    view: View,
) -> Result<Vec<PlacementRule>, String> {
    let mut rules = Vec::new();
    for bundle in bundles {
        rules.extend(bundle.convert(levels, view)?);
    }
    let names = BTreeSet::from_iter(rules.iter().map(|it| &it.name));
    let places = BTreeSet::from_iter(rules.iter().map(|it| (&it.range, it.priority)));
    if names.len().min(places.len()) < rules.len() {
        return Err("two rules have the same id, or the same range and index".into());
    }
    Ok(rules)
}
