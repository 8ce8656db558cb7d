//! Placement rules: how many replicas a range of keys has, and where they and its leaders belong.
use crate::ids::UnixMillis;
use crate::key::KeyRange;
use crate::region::PeerRole;
use serde::{Deserialize, Serialize};
use std::fmt;
use std::str::FromStr;

/// Maximum number of placement rules.
pub const MAX_PLACEMENT_RULES: usize = 1024;
/// Maximum size of a stored placement rule, including its keys.
pub const MAX_PLACEMENT_RULE_BYTES: usize = 4096;
/// Maximum number of labels and values that the constraints of a rule name together.
pub const MAX_RULE_TERMS: usize = 64;
/// Maximum number of voters in a rule, and also of learners.
pub const MAX_RULE_REPLICAS: u32 = 7;
/// Maximum size of the encoded [`Restrictions`] of one owner.
pub const MAX_RESTRICTIONS_BYTES: usize = 1 << 20;

/// The name of a placement rule. The group only keeps the rules of different owners apart.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct RuleName {
    pub group: String,
    pub id: String,
}

impl fmt::Display for RuleName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.group, self.id)
    }
}

impl FromStr for RuleName {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let is_name = |part: &str| {
            let is_allowed = |c: char| c.is_ascii_alphanumeric() || "-_".contains(c);
            (1..=64).contains(&part.len()) && part.chars().all(is_allowed)
        };
        match text.split_once('/') {
            Some((group, id)) if is_name(group) && is_name(id) => {
                Ok(Self { group: group.to_owned(), id: id.to_owned() })
            }
            _ => Err("a rule's name is GROUP/ID, each 1 to 64 letters, digits, `-` or `_`".into()),
        }
    }
}

/// The complete placement of a range. Exactly one rule applies to a key: the one with the highest
/// priority, and among those the one that starts last and ends first.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PlacementRule {
    pub name: RuleName,
    /// Stored keys.
    pub range: KeyRange,
    pub priority: u32,
    /// Each replica counts towards one set.
    pub replicas: Vec<ReplicaSet>,
    /// A location label. No two voters may share a location at this level, nor may two learners.
    pub isolation: Option<String>,
    /// Leaders go to a Store that meets all of these, if one has a healthy voter.
    pub leaders: Vec<Constraint>,
}

impl PlacementRule {
    /// Returns the sets with `role`.
    pub fn sets(&self, role: PeerRole) -> impl Iterator<Item = &ReplicaSet> + Clone {
        self.replicas.iter().filter(move |set| set.role == role)
    }

    /// Returns the number of replicas with `role` that the rule asks for.
    #[must_use]
    pub fn count(&self, role: PeerRole) -> usize {
        self.sets(role).map(|set| set.count as usize).sum()
    }
}

/// What PD does by itself to a healthy Region.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Activity {
    Merging,
    /// Both balancing and merging.
    Scheduling,
}

/// Denies an activity in a range, or exempts the range from a denial with a lower priority.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Restriction {
    /// Stored keys, with an end.
    pub range: KeyRange,
    pub activity: Activity,
    pub is_denied: bool,
    pub priority: i64,
    pub expires_at: Option<UnixMillis>,
}

/// All restrictions that follow from one set of label rules.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Restrictions {
    /// The keyspace whose etcd holds the rules.
    pub owner: u32,
    /// Rises whenever the rules change.
    pub revision: i64,
    pub list: Vec<Restriction>,
}

/// Replicas with the same role and constraints.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct ReplicaSet {
    /// `Voter` or `Learner`.
    pub role: PeerRole,
    pub count: u32,
    pub constraints: Vec<Constraint>,
}

/// A condition on a Store's labels: `zone=a`, `zone=a|b`, `zone!=a`, `ssd` (has the label) or `!ssd`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Constraint {
    pub label: String,
    /// If empty, any value matches.
    pub values: Vec<String>,
    pub is_negated: bool,
}

impl Constraint {
    /// Returns whether a Store with `labels` meets all `constraints`.
    #[must_use]
    pub fn all_hold(constraints: &[Self], labels: &[(String, String)]) -> bool {
        constraints.iter().all(|it| {
            let matches = |(label, value): &(String, String)| {
                *label == it.label && (it.values.is_empty() || it.values.contains(value))
            };
            labels.iter().any(matches) != it.is_negated
        })
    }
}

impl fmt::Display for Constraint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let not = if self.is_negated { "!" } else { "" };
        match self.values.is_empty() {
            true => write!(f, "{not}{}", self.label),
            false => write!(f, "{}{not}={}", self.label, self.values.join("|")),
        }
    }
}

impl FromStr for Constraint {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let (label, positive, values) = match text.split_once('=') {
            Some((label, values)) => (label, label.strip_suffix('!'), values.split('|').collect()),
            None => (text, text.strip_prefix('!'), Vec::new()),
        };
        let label = positive.unwrap_or(label);
        let is_word = |word: &str| {
            !word.is_empty() && !word.contains(['=', '!', '|', ',']) && word.trim() == word
        };
        if !is_word(label) || !values.iter().all(|value| is_word(value)) {
            return Err(
                "a constraint looks like `zone=a`, `zone=a|b`, `zone!=a`, `ssd` or `!ssd`".into()
            );
        }
        Ok(Self {
            label: label.to_owned(),
            values: values.into_iter().map(str::to_owned).collect(),
            is_negated: positive.is_some(),
        })
    }
}

#[cfg(test)]
mod tests;
