//! Matches a Region's voters, or its learners, to the replica sets of its rule.
//!
//! A replica may meet the constraints of several sets, so the assignment is a maximum bipartite
//! matching (Kuhn's algorithm). Both sides have at most a handful of members.
use super::layout::{BREACH, Layout, Place, pairs};
use troupe_types::pd::rules::{Constraint, PlacementRule, ReplicaSet};
use troupe_types::{PeerRole, StoreId};

/// The replicas of a Region that have one role.
#[derive(Clone, Debug)]
pub struct Members<'a> {
    pub rule: &'a PlacementRule,
    pub role: PeerRole,
    pub layout: &'a Layout,
    pub places: Vec<Place<'a>>,
}

impl<'a> Members<'a> {
    /// Returns the number of replicas that the rule asks for.
    #[must_use]
    pub fn wanted(&self) -> usize {
        self.rule.count(self.role)
    }

    /// Returns the number of replicas that count towards the rule.
    #[must_use]
    pub fn matched(&self) -> usize {
        self.matched_without_one_of(None)
    }

    /// Returns whether every replica counts towards the rule, and none is missing.
    #[must_use]
    pub fn is_exact(&self) -> bool {
        self.places.len() == self.wanted() && self.matched() == self.wanted()
    }

    /// Returns the members other than the one on `store`.
    #[must_use]
    pub fn without(&self, store: Option<StoreId>) -> Self {
        let places = self.places.iter().filter(|it| Some(it.store) != store).copied().collect();
        Self { places, ..*self }
    }

    /// Returns the Stores whose replica could go without making another one necessary. Once one has
    /// gone, the others may be needed.
    #[must_use]
    pub fn spares(&self) -> Vec<StoreId> {
        let matched = self.matched();
        if matched == self.places.len() {
            return Vec::new();
        }
        let stores = self.places.iter().map(|place| place.store);
        stores.filter(|store| self.without(Some(*store)).matched() == matched).collect()
    }

    /// Returns the sets that one more replica could count towards.
    #[must_use]
    pub fn open_sets(&self) -> Vec<&'a ReplicaSet> {
        let matched = self.matched();
        let sets = self.rule.sets(self.role).enumerate();
        let open = sets.filter(|(at, _)| self.matched_without_one_of(Some(*at)) == matched);
        open.map(|(_, set)| set).collect()
    }

    /// Returns how close a replica at `place` would be to the members.
    #[must_use]
    pub fn crowding_at(&self, place: &Place<'_>) -> u64 {
        self.places.iter().map(|other| self.layout.closeness(self.rule, place, other)).sum()
    }

    /// Returns whether two members share a location at the rule's isolation level.
    #[must_use]
    pub fn breaks_isolation(&self) -> bool {
        let is_breach = |(a, b)| self.layout.closeness(self.rule, a, b) >= BREACH;
        self.rule.isolation.is_some() && pairs(&self.places).any(is_breach)
    }

    /// Returns the size of a maximum matching if set number `reduced` needed one replica less.
    fn matched_without_one_of(&self, reduced: Option<usize>) -> usize {
        let sets = self.rule.sets(self.role).enumerate();
        let slots = sets.flat_map(|(at, set)| {
            std::iter::repeat_n(set, set.count as usize - usize::from(reduced == Some(at)))
        });
        if slots.clone().all(|set| set.constraints.is_empty()) {
            return slots.count().min(self.places.len());
        }
        let mut slots: Vec<Slot<'_>> = slots.map(|set| Slot { set, holder: None }).collect();
        (0..self.places.len()).filter(|member| self.seat(*member, &mut slots, &mut 0)).count()
    }

    /// Finds a slot for `member`, moving others if necessary. `tried` has a bit for each slot.
    fn seat(&self, member: usize, slots: &mut [Slot<'_>], tried: &mut u32) -> bool {
        for at in 0..slots.len() {
            let labels = self.places[member].labels;
            if *tried & (1 << at) != 0 || !Constraint::all_hold(&slots[at].set.constraints, labels)
            {
                continue;
            }
            *tried |= 1 << at;
            if slots[at].holder.is_none_or(|holder| self.seat(holder, slots, tried)) {
                slots[at].holder = Some(member);
                return true;
            }
        }
        false
    }
}

struct Slot<'a> {
    set: &'a ReplicaSet,
    holder: Option<usize>,
}
