//! Placement rules: which one applies to a key, and the requests that change them.
//!
//! | file | subject |
//! |---|---|
//! | [`layout`] | where Stores are, and how close two of them are |
//! | [`fit`] | how well a Region's replicas meet its rule |
//! | [`restrictions`] | ranges that must not be merged or balanced |
//! | `what_if.rs` | what the checkers would do under other rules |
pub mod fit;
pub mod layout;
pub mod restrictions;
mod what_if;

use super::boundaries::is_data_key;
use super::geo::{HomeRanges, home_rules};
use super::rows::{ClusterRow, placement_key, put};
use super::serving::{Serving, refuse};
use layout::SharedPairs;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound::{Excluded, Unbounded};
use std::sync::{Arc, OnceLock};
use troupe_types::pd::rules::{
    Constraint, MAX_PLACEMENT_RULE_BYTES, MAX_PLACEMENT_RULES, MAX_RULE_REPLICAS, MAX_RULE_TERMS,
    PlacementRule, ReplicaSet, RuleName,
};
use troupe_types::pd::{PdError, StoreInfo, StoreState};
use troupe_types::{Code, Key, KeyRange, PeerRole, StoreId, codec};

/// The group of the rules that `cluster.replicas`, `cluster.pd-replicas` and homes stand for.
pub(super) const DEFAULT_GROUP: &str = "default";
/// The number of voters that survives a failure. A rule that cannot be met does not take them away.
pub(super) const SAFE_VOTERS: usize = 3;

/// The rule in effect for each key.
#[derive(Clone, Debug)]
pub struct Rules {
    data: PlacementRule,
    system: PlacementRule,
    /// Each key at which another rule takes over; `None` for the default rules.
    segments: BTreeMap<Key, Option<Arc<PlacementRule>>>,
    /// How crowded the voters and learners of a rule have to be. Filled on demand, and shared by
    /// rules that differ only in their keys.
    fewest_pairs: BTreeMap<Vec<ReplicaSet>, OnceLock<[SharedPairs; 2]>>,
}

fn default_rule(id: &str, range: KeyRange, count: u32) -> PlacementRule {
    PlacementRule {
        name: RuleName { group: DEFAULT_GROUP.to_owned(), id: id.to_owned() },
        range,
        priority: 0,
        replicas: vec![ReplicaSet { role: PeerRole::Voter, count, constraints: Vec::new() }],
        isolation: None,
        leaders: Vec::new(),
    }
}

impl Rules {
    /// Resolves the overlaps among `rules`.
    pub fn new<'a>(
        cluster: Option<&ClusterRow>,
        rules: impl Iterator<Item = &'a PlacementRule>,
    ) -> Self {
        let mut ranked: Vec<_> = rules.cloned().map(Arc::new).collect();
        ranked.sort_by_cached_key(|it| {
            let KeyRange { start, end } = it.range.clone();
            (Reverse(it.priority), Reverse(start), end.is_empty(), end, it.name.clone())
        });
        // The rules that begin or end at each key.
        let mut edges = BTreeMap::<&Key, Vec<usize>>::new();
        for (rank, rule) in ranked.iter().enumerate() {
            let KeyRange { start, end } = &rule.range;
            for edge in std::iter::once(start).chain(Some(end).filter(|end| !end.is_empty())) {
                edges.entry(edge).or_default().push(rank);
            }
        }
        let (mut segments, mut active, mut current) = (BTreeMap::new(), BTreeSet::new(), None);
        for (edge, ranks) in edges {
            for rank in ranks {
                if !active.remove(&rank) {
                    active.insert(rank);
                }
            }
            let winner = active.first().copied();
            if std::mem::replace(&mut current, winner) != winner {
                segments.insert(edge.clone(), winner.map(|at| ranked[at].clone()));
            }
        }
        let (replicas, pd_replicas) = cluster.map_or((1, 1), |it| (it.replicas, it.pd_replicas));
        let data = default_rule("data", KeyRange::default(), replicas);
        let system = default_rule("pd", KeyRange::system(), pd_replicas);
        let all = ranked.iter().map(Arc::as_ref).chain([&data, &system]);
        let fewest_pairs = all.map(|rule| (rule.replicas.clone(), OnceLock::new())).collect();
        Self { data, system, segments, fewest_pairs }
    }

    /// Returns the cached result of `count` for `rule`, which must be one of these rules.
    pub fn fewest_pairs(
        &self,
        rule: &PlacementRule,
        count: impl FnOnce() -> [SharedPairs; 2],
    ) -> &[SharedPairs; 2] {
        self.fewest_pairs[&rule.replicas].get_or_init(count)
    }

    /// Empties that cache, because the Stores have changed.
    pub fn forget_layout(&mut self) {
        self.fewest_pairs.values_mut().for_each(|pairs| _ = pairs.take());
    }

    /// Returns the rule for `key`. A Region follows the rule for its first key.
    #[must_use]
    pub fn at(&self, key: &Key) -> &PlacementRule {
        match self.segments.range::<Key, _>(..=key).next_back() {
            Some((_, Some(rule))) => rule,
            _ if self.system.range.contains(key) => &self.system,
            _ => &self.data,
        }
    }

    /// Returns whether no rule but the default one covers `key`.
    pub(super) fn is_default_at(&self, key: &Key) -> bool {
        self.at(key).name == self.data.name
    }

    /// Returns whether another rule takes over inside `range`.
    pub(super) fn has_boundary_in(&self, range: &KeyRange) -> bool {
        self.boundaries_in(range).next().is_some()
    }

    /// Returns whether another rule takes over at `key`.
    #[must_use]
    pub fn is_boundary(&self, key: &Key) -> bool {
        self.segments.contains_key(key)
    }

    /// Returns the keys inside `range` at which another rule takes over.
    pub fn boundaries_in<'a>(&'a self, range: &'a KeyRange) -> impl Iterator<Item = &'a Key> {
        let later = self.segments.range::<Key, _>((Excluded(&range.start), Unbounded));
        later.map(|(key, _)| key).take_while(|key| range.contains(key))
    }

    /// Returns the largest number of replicas that any Region should have, without the learners that
    /// none of `stores` may hold. A Region whose voters cannot meet their rule keeps a safe number.
    #[must_use]
    pub fn most_replicas(&self, stores: &BTreeMap<StoreId, StoreInfo>) -> usize {
        let spaces = [KeyRange::raw_space(), KeyRange::system(), KeyRange::txn_space()];
        let keys = spaces.iter().flat_map(|it| self.boundaries_in(it).chain([&it.start]));
        let is_possible = |set: &&ReplicaSet| {
            let mut present = stores.values().filter(|it| it.state != StoreState::Removed);
            present.any(|it| Constraint::all_hold(&set.constraints, &it.labels))
        };
        let count = |rule: &PlacementRule| {
            let sets = |role| rule.replicas.iter().filter(move |set| set.role == role);
            let least =
                if sets(PeerRole::Voter).all(|set| is_possible(&set)) { 0 } else { SAFE_VOTERS };
            let learners =
                sets(PeerRole::Learner).filter(is_possible).map(|set| set.count as usize);
            rule.count(PeerRole::Voter).max(least) + learners.sum::<usize>()
        };
        keys.map(|key| count(self.at(key))).max().unwrap_or_default()
    }
}

fn check_name(name: &RuleName) -> Result<(), PdError> {
    if name.group != DEFAULT_GROUP {
        return Ok(());
    }
    let detail =
        "the group `default` is reserved; set cluster.replicas or cluster.pd-replicas instead";
    refuse(Code::BadParameter, detail)
}

/// Returns whether a Region can start or end at `key`.
pub(super) fn is_edge(key: &Key) -> bool {
    let (system, txn) = (KeyRange::system(), KeyRange::txn_space());
    key.is_empty() || is_data_key(key) || [system.start, system.end, txn.end].contains(key)
}

impl Serving {
    /// Returns the default rules and all others.
    pub(super) fn placement_rules(&self) -> Vec<PlacementRule> {
        let defaults = [&self.rules.data, &self.rules.system];
        defaults.into_iter().chain(self.state.placement.values()).cloned().collect()
    }

    /// Checks a new or changed rule, assuming that the rule `removed` is gone.
    fn check_rule(&self, rule: &PlacementRule, removed: Option<&RuleName>) -> Result<(), PdError> {
        check_name(&rule.name)?;
        let all = &self.state.placement;
        if all.len() >= MAX_PLACEMENT_RULES && !all.contains_key(&rule.name) {
            let detail =
                format!("there can be at most {MAX_PLACEMENT_RULES} rules; remove one first");
            return refuse(Code::TooLarge, detail);
        }
        if codec::encoded_bytes(rule) > MAX_PLACEMENT_RULE_BYTES {
            let detail = format!("a rule may have at most {MAX_PLACEMENT_RULE_BYTES} bytes");
            return refuse(Code::TooLarge, detail);
        }
        let constraints =
            rule.replicas.iter().flat_map(|set| &set.constraints).chain(&rule.leaders);
        if constraints.map(|it| 1 + it.values.len()).sum::<usize>() > MAX_RULE_TERMS {
            let detail =
                format!("a rule's constraints may name at most {MAX_RULE_TERMS} labels and values");
            return refuse(Code::TooLarge, detail);
        }
        let (most, levels) = (MAX_RULE_REPLICAS as usize, &self.options.schedule.location_labels);
        let is_set = |set: &ReplicaSet| {
            set.count > 0 && matches!(set.role, PeerRole::Voter | PeerRole::Learner)
        };
        let rival = all.values().find(|other| {
            (&other.range, other.priority) == (&rule.range, rule.priority)
                && other.name != rule.name
                && Some(&other.name) != removed
        });
        let detail = if rule.range.is_empty()
            || !is_edge(&rule.range.start)
            || !is_edge(&rule.range.end)
        {
            "the rule's range does not belong to a space".to_owned()
        } else if !rule.replicas.iter().all(is_set) {
            "each entry in `replicas` needs at least one voter or learner".to_owned()
        } else if !(1..=most).contains(&rule.count(PeerRole::Voter)) {
            format!("a rule needs 1 to {most} voters")
        } else if rule.count(PeerRole::Learner) > most {
            format!("a rule may have at most {most} learners")
        } else if rule.isolation.as_ref().is_some_and(|label| !levels.contains(label)) {
            format!("`isolation` must be one of schedule.location-labels: {}", levels.join(", "))
        } else if let Some(PlacementRule { name, priority, .. }) = rival {
            format!(
                "rule {name} already covers this range with priority {priority}; change that rule, or use another priority"
            )
        } else {
            return Ok(());
        };
        refuse(Code::BadParameter, detail)
    }

    pub(super) fn on_set_placement_rule(&mut self, rule: PlacementRule) -> Result<(), PdError> {
        self.check_rule(&rule, None)?;
        if self.state.placement.get(&rule.name) == Some(&rule) {
            return Ok(());
        }
        self.writer.stage(put(placement_key(&rule.name), &rule));
        self.state.placement.insert(rule.name.clone(), rule);
        self.resolve_rules();
        Ok(())
    }

    pub(super) fn on_remove_placement_rule(&mut self, name: &RuleName) -> Result<(), PdError> {
        check_name(name)?;
        if self.state.placement.remove(name).is_some() {
            self.writer.stage((placement_key(name), None));
            self.resolve_rules();
        }
        Ok(())
    }

    /// Applies a change to the rules, the homes or the default numbers of replicas.
    pub(super) fn resolve_rules(&mut self) {
        let (state, for_homes) = (&self.state, home_rules(&self.state));
        self.rules = Rules::new(state.cluster.as_ref(), state.placement.values().chain(&for_homes));
        self.home_ranges = HomeRanges::new(state);
        self.hurry_patrol();
    }
}
