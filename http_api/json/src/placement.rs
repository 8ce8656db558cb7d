//! Bodies that describe placement rules and their effects.
use crate::bytes::{BytesIn, Enc};
use crate::error::Problem;
use crate::operators::OperatorAsked;
use crate::ranges::RangeOut;
use crate::strict::{not_one_of, shortened};
use serde::{Deserialize, Serialize};
use troupe_types::pd::rules::{Constraint, PlacementRule, ReplicaSet};
use troupe_types::pd::schedule::Misfit;
use troupe_types::{KeyRange, PeerRole};
use utoipa::ToSchema;

/// Replicas with the same role and constraints.
#[derive(Debug, Deserialize, Serialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct Replicas {
    /// `voter` or `learner`. Default: `voter`.
    #[schema(pattern = "^(voter|learner)$")]
    pub role: Option<String>,
    #[schema(minimum = 1, maximum = 7)]
    pub count: u32,
    /// Their Stores must meet all of these: `zone=a`, `zone=a|b`, `zone!=a`, `ssd` (has the label) or `!ssd`.
    #[serde(default)]
    pub constraints: Vec<String>,
}

/// Parses the constraints in field `name`.
///
/// # Errors
/// `BAD_PARAMETER`.
pub fn constraints_in(name: &str, texts: &[String]) -> Result<Vec<Constraint>, Problem> {
    let parse = |text: &String| {
        let bad = |why| Problem::bad_parameter(name, format!("`{}`: {why}", shortened(text)));
        text.parse::<Constraint>().map_err(bad)
    };
    texts.iter().map(parse).collect()
}

fn constraints_out(constraints: &[Constraint]) -> Vec<String> {
    constraints.iter().map(Constraint::to_string).collect()
}

impl TryFrom<&Replicas> for ReplicaSet {
    type Error = Problem;

    fn try_from(set: &Replicas) -> Result<Self, Problem> {
        let role = match set.role.as_deref() {
            None | Some("voter") => PeerRole::Voter,
            Some("learner") => PeerRole::Learner,
            Some(other) => return Err(not_one_of("role", other, &["voter", "learner"])),
        };
        Ok(Self {
            role,
            count: set.count,
            constraints: constraints_in("constraints", &set.constraints)?,
        })
    }
}

impl From<&ReplicaSet> for Replicas {
    fn from(set: &ReplicaSet) -> Self {
        let role = if set.role == PeerRole::Learner { "learner" } else { "voter" };
        Self {
            role: Some(role.to_owned()),
            count: set.count,
            constraints: constraints_out(&set.constraints),
        }
    }
}

/// The complete placement of a range of keys.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct PlacementBody {
    /// `kv`, `raw`, `system` (the Placement Driver's Region) or `all`. Default: `kv`.
    #[schema(pattern = "^(kv|raw|system|all)$")]
    pub space: Option<String>,
    /// Only keys with this prefix. Without `prefix`, `start` and `end`, the whole space.
    pub prefix: Option<BytesIn>,
    /// Start of the range, inclusive.
    pub start: Option<BytesIn>,
    /// End of the range, exclusive.
    pub end: Option<BytesIn>,
    /// Where rules overlap, the one with the highest priority applies, and among those the innermost.
    /// Default: 0.
    #[serde(default)]
    #[schema(format = Int64, maximum = 4_294_967_295_u32)]
    pub priority: u32,
    /// 1 to 7 voters in all, and at most 7 learners.
    #[schema(min_items = 1, max_items = 14)]
    pub replicas: Vec<Replicas>,
    /// One of `schedule.location-labels`, e.g. `zone`. No two voters may share a location at this level,
    /// even if a Region then has too few.
    pub isolation: Option<String>,
    /// Constraints on the leader's Store. They apply as long as such a Store has a healthy voter.
    #[serde(default)]
    pub leaders: Vec<String>,
}

/// A placement rule.
#[derive(Debug, Serialize, ToSchema)]
pub struct PlacementOut {
    /// `GROUP/ID`.
    pub name: String,
    /// Its `space` is `all` if the rule covers every space.
    pub range: RangeOut,
    #[schema(format = Int64)]
    pub priority: u32,
    pub replicas: Vec<Replicas>,
    /// The level at which no two voters may share a location.
    pub isolation: Option<String>,
    /// Constraints on the leader's Store.
    pub leaders: Vec<String>,
}

impl PlacementOut {
    /// Converts `rule`, showing its keys in `enc`.
    #[must_use]
    pub fn new(rule: &PlacementRule, enc: Enc) -> Self {
        let mut range = RangeOut::new(&rule.range, enc);
        if rule.range == KeyRange::default() {
            range.space = "all";
        }
        Self {
            name: rule.name.to_string(),
            range,
            priority: rule.priority,
            replicas: rule.replicas.iter().map(Replicas::from).collect(),
            isolation: rule.isolation.clone(),
            leaders: constraints_out(&rule.leaders),
        }
    }
}

/// All placement rules.
#[derive(Debug, Serialize, ToSchema)]
pub struct PlacementsOut {
    /// First the two default rules, which apply where no other does; then by name.
    pub items: Vec<PlacementOut>,
}

/// A rule that no longer exists.
#[derive(Debug, Serialize, ToSchema)]
pub struct PlacementRemoved {
    /// `GROUP/ID`.
    pub name: String,
    /// Always true.
    pub removed: bool,
}

/// A rule to try out.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct NamedPlacement {
    /// `GROUP/ID`.
    pub name: String,
    pub rule: PlacementBody,
}

/// Changes to assume. Without any, the current rules are checked.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct WhatIfBody {
    pub set: Option<NamedPlacement>,
    /// `GROUP/ID` of a rule to leave out.
    pub remove: Option<String>,
}

/// An operator that a checker would create.
#[derive(Debug, Serialize, ToSchema)]
pub struct PlannedChange {
    pub request: OperatorAsked,
    pub purpose: String,
}

/// A Region that breaks its rule. A Region that has to split appears once for each part that changes.
#[derive(Debug, Serialize, ToSchema)]
pub struct MisfitOut {
    /// Id of the Region.
    pub region: u64,
    /// Name of the rule.
    pub rule: String,
    /// In order. The Stores are a forecast: the checkers choose again when they act.
    pub changes: Vec<PlannedChange>,
    /// Estimated size of the replicas to copy.
    pub copied_bytes: u64,
    /// Why the Region would still break the rule afterwards.
    pub obstacle: Option<String>,
}

impl From<Misfit> for MisfitOut {
    fn from(Misfit { region, rule, changes, copied_bytes, obstacle }: Misfit) -> Self {
        let change =
            |(request, purpose)| PlannedChange { request: OperatorAsked::from(&request), purpose };
        let changes = changes.into_iter().map(change).collect();
        Self { region: region.get(), rule: rule.to_string(), changes, copied_bytes, obstacle }
    }
}

/// One page of a check.
#[derive(Debug, Serialize, ToSchema)]
pub struct WhatIfOut {
    /// Number of Regions examined for this page.
    pub examined: u64,
    /// In key order. An empty page is not necessarily the last.
    pub items: Vec<MisfitOut>,
    /// Cursor for the next page; absent on the last page.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub next_cursor: Option<String>,
}

/// The range to scatter.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct ScatterBody {
    /// `kv` or `raw`. Default: `kv`.
    #[schema(pattern = "^(kv|raw)$")]
    pub space: Option<String>,
    /// Only keys with this prefix. Without `prefix`, `start` and `end`, the whole space.
    pub prefix: Option<BytesIn>,
    /// Start of the range, inclusive.
    pub start: Option<BytesIn>,
    /// End of the range, exclusive.
    pub end: Option<BytesIn>,
}
