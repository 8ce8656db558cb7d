//! The claims on a shard's keys, and the commands that are parked behind them. See `turns.rs`.
use super::{CommandId, Task};
use std::collections::{BTreeMap, BTreeSet};
use troupe_types::{Key, Moment, RegionId, Timestamp};

/// A ticket has at most one claim in each Region.
pub(super) type ClaimId = (RegionId, Timestamp);

#[derive(Debug)]
pub(super) struct Claim {
    pub(super) keys: Vec<Key>,
    pub(super) until: Moment,
    /// See [`troupe_types::txn::TurnRequest::is_firm`].
    pub(super) is_firm: bool,
}

impl Claim {
    pub(super) fn bytes(&self) -> usize {
        const KEY_OVERHEAD: usize = 128;
        self.keys.iter().map(|key| key.len() + KEY_OVERHEAD).sum()
    }
}

/// A command's position among the claims.
#[derive(Clone, Copy, Debug)]
pub(super) struct Rank {
    pub(super) ticket: Timestamp,
    /// Only firm claims hold it back.
    pub(super) may_overtake: bool,
}

/// A command that waits for the older claims on `key`.
#[derive(Debug)]
pub(super) struct Parked<W> {
    pub(super) task: Task<W>,
    pub(super) rank: Rank,
    pub(super) key: Key,
    pub(super) until: Moment,
}

/// The claims on a key and the commands behind them, oldest first.
#[derive(Debug, Default)]
struct Line {
    tickets: BTreeSet<Timestamp>,
    parked: BTreeSet<(Timestamp, CommandId)>,
}

/// Each claimed key has two lines. The second has only its firm claims, and those who may overtake others.
type Lines = [Line; 2];

#[derive(Debug)]
pub(super) struct Claims<W> {
    claims: BTreeMap<ClaimId, Claim>,
    expiries: BTreeSet<(Moment, ClaimId)>,
    lines: BTreeMap<Key, Lines>,
    parked: BTreeMap<CommandId, Parked<W>>,
    timeouts: BTreeSet<(Moment, CommandId)>,
    bytes: usize,
}

impl<W> Default for Claims<W> {
    fn default() -> Self {
        Self {
            claims: BTreeMap::new(),
            expiries: BTreeSet::new(),
            lines: BTreeMap::new(),
            parked: BTreeMap::new(),
            timeouts: BTreeSet::new(),
            bytes: 0,
        }
    }
}

impl<W> Claims<W> {
    pub(super) fn is_empty(&self) -> bool {
        self.lines.is_empty()
    }

    pub(super) fn is_claimed(&self, key: &Key) -> bool {
        self.lines.contains_key(key)
    }

    pub(super) fn parked_count(&self) -> usize {
        self.parked.len()
    }

    /// Returns the total size of the claims and parked commands.
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Returns the oldest ticket that holds back `rank` on `key`.
    pub(super) fn ahead_of(&self, key: &Key, rank: Rank) -> Option<Timestamp> {
        let line = &self.lines.get(key)?[usize::from(rank.may_overtake)];
        line.tickets.first().copied().filter(|oldest| *oldest < rank.ticket)
    }

    /// Replaces or removes a claim. Returns the parked commands that are now first in line, oldest first.
    pub(super) fn set(&mut self, id: ClaimId, claim: Option<Claim>) -> Vec<CommandId> {
        let (_, ticket) = id;
        let old = self.claims.remove(&id);
        if let Some(old) = &old {
            self.expiries.remove(&(old.until, id));
            self.bytes -= old.bytes();
            for key in &old.keys {
                for line in self.lines.get_mut(key).into_iter().flatten() {
                    line.tickets.remove(&ticket);
                }
            }
        }
        if let Some(claim) = claim {
            self.expiries.insert((claim.until, id));
            self.bytes += claim.bytes();
            for key in &claim.keys {
                let lines = self.lines.entry(key.clone()).or_default();
                for line in &mut lines[..=usize::from(claim.is_firm)] {
                    line.tickets.insert(ticket);
                }
            }
            self.claims.insert(id, claim);
        }
        let mut first = BTreeSet::new();
        for key in old.iter().flat_map(|old| &old.keys) {
            for line in self.lines.get(key).into_iter().flatten() {
                let oldest = line.tickets.first().copied().unwrap_or(Timestamp::MAX);
                first.extend(line.parked.range(..=(oldest, CommandId::MAX)).copied());
            }
            self.forget_if_unused(key);
        }
        first.into_iter().map(|(_, id)| id).collect()
    }

    fn forget_if_unused(&mut self, key: &Key) {
        let is_unused = |line: &Line| line.tickets.is_empty() && line.parked.is_empty();
        if self.lines.get(key).is_some_and(|lines| lines.iter().all(is_unused)) {
            self.lines.remove(key);
        }
    }

    pub(super) fn park(&mut self, id: CommandId, parked: Parked<W>) {
        let lines = self.lines.entry(parked.key.clone()).or_default();
        lines[usize::from(parked.rank.may_overtake)].parked.insert((parked.rank.ticket, id));
        self.timeouts.insert((parked.until, id));
        self.bytes += parked.task.command.approximate_bytes();
        self.parked.insert(id, parked);
    }

    pub(super) fn unpark(&mut self, id: CommandId) -> Option<Parked<W>> {
        let parked = self.parked.remove(&id)?;
        for line in self.lines.get_mut(&parked.key).into_iter().flatten() {
            line.parked.remove(&(parked.rank.ticket, id));
        }
        self.forget_if_unused(&parked.key);
        self.timeouts.remove(&(parked.until, id));
        self.bytes -= parked.task.command.approximate_bytes();
        Some(parked)
    }

    /// Returns the commands of `ticket` that are parked on `key`.
    pub(super) fn parked_of(
        &self,
        ticket: Timestamp,
        key: &Key,
    ) -> impl Iterator<Item = (CommandId, &Task<W>)> {
        let own = (ticket, CommandId::MIN)..=(ticket, CommandId::MAX);
        let lines = self.lines.get(key).into_iter().flatten();
        let ids = lines.flat_map(move |line| line.parked.range(own.clone()));
        ids.filter_map(|(_, id)| Some((*id, &self.parked.get(id)?.task)))
    }

    pub(super) fn in_region(&self, region: RegionId) -> Vec<ClaimId> {
        let all = self.claims.range((region, Timestamp::ZERO)..=(region, Timestamp::MAX));
        all.map(|(id, _)| *id).collect()
    }

    /// Returns the first claim that has expired by `now`.
    pub(super) fn expired(&self, now: Moment) -> Option<ClaimId> {
        self.expiries.first().filter(|(until, _)| *until <= now).map(|(_, id)| *id)
    }

    /// Returns the first parked command that has timed out by `now`.
    pub(super) fn overdue(&self, now: Moment) -> Option<CommandId> {
        self.timeouts.first().filter(|(until, _)| *until <= now).map(|(_, id)| *id)
    }

    /// Returns the earliest expiry or timeout.
    pub(super) fn next_end(&self) -> Option<Moment> {
        let expiry = self.expiries.first().map(|(until, _)| *until);
        self.timeouts.first().map(|(until, _)| *until).into_iter().chain(expiry).min()
    }
}
