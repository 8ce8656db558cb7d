//! Ordering invariants for timestamps, leaders, votes and leases.
use std::collections::BTreeMap;
use troupe_types::{PeerId, RegionId, StoreId, Term, Timestamp};

/// A successful request for a range of timestamps. Times use the history's logical clock.
#[derive(Clone, Copy, Debug)]
pub struct TimestampGrant {
    pub invoked: u64,
    pub returned: u64,
    pub first: Timestamp,
    pub last: Timestamp,
}

/// Checks that timestamps increase in real-time order. Returns the first violation.
#[must_use]
pub fn timestamps(given: &[TimestampGrant]) -> Option<String> {
    let mut by_return: Vec<&TimestampGrant> = given.iter().collect();
    by_return.sort_by_key(|g| g.returned);
    let mut by_invoke: Vec<&TimestampGrant> = given.iter().collect();
    by_invoke.sort_by_key(|g| g.invoked);
    let mut answered = by_return.into_iter().peekable();
    let mut largest: Option<&TimestampGrant> = None;
    for later in by_invoke {
        while let Some(earlier) = answered.next_if(|g| g.returned < later.invoked) {
            if largest.is_none_or(|largest| largest.last < earlier.last) {
                largest = Some(earlier);
            }
        }
        if let Some(earlier) = largest.filter(|earlier| earlier.last >= later.first) {
            return Some(format!("timestamps regressed: {earlier:?}, then {later:?}"));
        }
    }
    None
}

/// A replica's view of its own role at one point in time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Claim {
    pub region: RegionId,
    pub peer: PeerId,
    pub store: StoreId,
    pub term: Term,
    /// Whether the replica considers itself the leader.
    pub leads: bool,
    /// Whether its lease is valid according to its own clock.
    pub has_lease: bool,
}

/// Checks that each Region has at most one leader per term and one lease at a time.
#[derive(Debug, Default)]
pub struct LeaderWatch {
    leaders: BTreeMap<(RegionId, Term), PeerId>,
    wrong: Vec<String>,
}

impl LeaderWatch {
    /// Checks the simultaneous claims of all replicas.
    pub fn look(&mut self, claims: &[Claim]) {
        let mut leases: BTreeMap<RegionId, Claim> = BTreeMap::new();
        for claim in claims {
            if claim.leads {
                let known = *self.leaders.entry((claim.region, claim.term)).or_insert(claim.peer);
                if known != claim.peer {
                    self.wrong.push(format!("two leaders in one term: {known} and {claim:?}"));
                }
            }
            if claim.has_lease
                && let Some(other) = leases.insert(claim.region, *claim)
            {
                self.wrong.push(format!("two leases at the same time: {other:?} and {claim:?}"));
            }
        }
    }

    /// Returns the violations found.
    #[must_use]
    pub fn wrong(&self) -> &[String] {
        &self.wrong
    }

    /// Returns the number of terms in which a leader was observed.
    #[must_use]
    pub fn terms(&self) -> usize {
        self.leaders.len()
    }
}

/// Checks that each replica votes for at most one candidate per term.
#[derive(Debug, Default)]
pub struct VoteWatch {
    votes: BTreeMap<(RegionId, PeerId, Term), PeerId>,
    wrong: Vec<String>,
}

impl VoteWatch {
    /// Records a vote. Granting the same vote again is allowed.
    pub fn granted(&mut self, region: RegionId, term: Term, (voter, candidate): (PeerId, PeerId)) {
        let known = *self.votes.entry((region, voter, term)).or_insert(candidate);
        if known != candidate {
            self.wrong.push(format!(
                "region {region} term {term}: replica {voter} voted for {known} and {candidate}"
            ));
        }
    }

    /// Returns the violations found.
    #[must_use]
    pub fn wrong(&self) -> &[String] {
        &self.wrong
    }

    /// Returns the number of distinct votes observed.
    #[must_use]
    pub fn votes(&self) -> usize {
        self.votes.len()
    }
}

#[cfg(test)]
mod tests;
