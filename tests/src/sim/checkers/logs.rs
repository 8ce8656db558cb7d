//! Invariants of Raft logs and applied indexes, across replicas and over time:
//!
//! * An index and term identify one entry and all entries before it, on every replica, for ever.
//! * Committed entries never change: no replica commits a different entry at the same index.
//! * An entry that is committed or applied anywhere is on disk on a majority of replicas.
//! * A replica's term never decreases, and it votes at most once per term. While its node is up,
//!   its applied, commit and first log indexes never decrease.
use std::collections::{BTreeMap, BTreeSet};
use troupe_storage::engine::KvEngine;
use troupe_storage::raft_log::{LogState, RaftLog};
use troupe_storage::region_state::{ReplicaState, read_apply_state, read_replica_state};
use troupe_types::{LogIndex, PeerId, PeerRole, Region, RegionId, StoreId, Term};
use xxhash_rust::xxh3::xxh3_64_with_seed;

/// Maximum number of violations to report.
const MAX_REPORTED: usize = 20;

/// One log entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EntryView {
    pub term: Term,
    /// Hash of its kind and payload.
    pub hash: u64,
    /// Whether the entry is a membership change.
    pub is_conf: bool,
}

/// A replica's on-disk state at one point in time.
#[derive(Clone, Debug)]
pub struct LogView {
    pub store: StoreId,
    /// Changes whenever the node starts or crashes.
    pub life: u64,
    pub peer: PeerId,
    /// The descriptor as of the applied index.
    pub region: Region,
    /// Last applied entry.
    pub applied: LogIndex,
    pub applied_term: Term,
    /// Hard state, truncation point and last index.
    pub log: LogState,
    /// Entries after the truncation point.
    pub entries: Vec<EntryView>,
}

impl LogView {
    /// Returns the term of the entry at `index`, if this log has it.
    fn term_at(&self, index: LogIndex) -> Option<Term> {
        let (truncated, term) = self.log.truncated;
        let offset = index.get().checked_sub(truncated.get())?;
        match offset {
            0 => Some(term),
            _ => self.entries.get(usize::try_from(offset - 1).ok()?).map(|entry| entry.term),
        }
    }

    /// Returns the last index of this log known to be committed. Between installing a snapshot and
    /// resetting the log, the applied index refers to a different log and is ignored.
    fn committed(&self) -> LogIndex {
        let is_in_log = self.term_at(self.applied) == Some(self.applied_term);
        let applied = if is_in_log { self.applied } else { LogIndex(0) };
        LogIndex(self.log.hard_state.commit).max(applied)
    }

    fn numbered(&self) -> impl Iterator<Item = (LogIndex, EntryView)> {
        (self.log.truncated.0.get() + 1..).map(LogIndex).zip(self.entries.iter().copied())
    }

    fn is_changing(&self) -> bool {
        let applied = self.applied;
        self.region.is_joint()
            || self.numbered().any(|(index, entry)| entry.is_conf && index > applied)
    }
}

/// Reads all replicas that have data on a Store. `life` identifies the node's incarnation.
///
/// # Panics
/// Panics if a read fails.
#[must_use]
pub fn views(store: StoreId, life: u64, engine: &dyn KvEngine, log: &dyn RaftLog) -> Vec<LogView> {
    let view = |id| {
        let state = read_replica_state(engine, id).expect("the row decodes")?;
        // A quarantined replica is inactive, but its data is still on disk.
        let (ReplicaState::Normal { peer, region }
        | ReplicaState::Quarantined { peer, region, .. }) = state
        else {
            return None;
        };
        let apply = read_apply_state(engine, id).expect("the row decodes")?;
        let (applied, applied_term) = (apply.applied, apply.applied_term);
        let state = log.state(id).expect("in-memory reads succeed")?;
        let (low, high) = (state.truncated.0.next(), state.last_index.next());
        let entries = log.entries(id, low, high, u64::MAX).expect("in-memory reads succeed");
        let entries = entries.iter().map(entry_view).collect();
        Some(LogView { store, life, peer, region, applied, applied_term, log: state, entries })
    };
    super::state::regions(engine).into_iter().filter_map(view).collect()
}

fn entry_view(entry: &raft::eraftpb::Entry) -> EntryView {
    let hash = xxh3_64_with_seed(&entry.data, entry.entry_type as u64);
    let is_conf = entry.entry_type != raft::eraftpb::EntryType::EntryNormal;
    EntryView { term: Term(entry.term), hash, is_conf }
}

/// A replica's state at the previous check.
#[derive(Clone, Copy)]
struct Past {
    life: u64,
    term: u64,
    vote: u64,
    applied: LogIndex,
    committed: u64,
    truncated: LogIndex,
}

/// Watches the logs of all replicas.
#[derive(Default)]
pub struct LogWatch {
    /// For each log position, the entry and the term of its predecessor.
    entries: BTreeMap<(RegionId, LogIndex, Term), (EntryView, Term)>,
    committed: BTreeMap<(RegionId, LogIndex), Term>,
    pasts: BTreeMap<(RegionId, PeerId), Past>,
    /// The `conf_ver` that all replicas agree on, and the index after which it holds.
    settled: BTreeMap<RegionId, (u64, LogIndex)>,
    wrong: Vec<String>,
}

impl LogWatch {
    /// Checks a simultaneous view of all replicas, including those on nodes that are down.
    pub fn look(&mut self, views: &[LogView]) {
        let mut regions: BTreeMap<RegionId, Vec<&LogView>> = BTreeMap::new();
        for view in views {
            regions.entry(view.region.id).or_default().push(view);
            self.check_entries(view);
        }
        for view in views {
            self.check_committed(view);
            self.check_monotonic(view);
        }
        for (region, views) in regions {
            self.check_majority(region, &views);
        }
    }

    /// Returns the violations found.
    #[must_use]
    pub fn wrong(&self) -> &[String] {
        &self.wrong
    }

    /// Returns the number of log positions compared.
    #[must_use]
    pub fn places(&self) -> usize {
        self.entries.len()
    }

    fn tell(&mut self, view: &LogView, what: &str) {
        if self.wrong.len() < MAX_REPORTED {
            let (region, store) = (view.region.id, view.store);
            let (state, applied) = (&view.log, view.applied);
            self.wrong
                .push(format!("region {region} store {store}: {what} ({state:?}, {applied})"));
        }
    }

    fn check_entries(&mut self, view: &LogView) {
        let mut before = view.log.truncated.1;
        for (index, entry) in view.numbered() {
            let here = (entry, before);
            before = entry.term;
            let place = (view.region.id, index, entry.term);
            let known = *self.entries.entry(place).or_insert(here);
            if known != here {
                self.tell(view, &format!("entry {index} is {here:?}, elsewhere {known:?}"));
            }
        }
    }

    fn check_committed(&mut self, view: &LogView) {
        let (first, last) = (view.log.truncated.0, view.committed().min(view.log.last_index));
        for index in (first.get()..=last.get()).map(LogIndex) {
            let Some(term) = view.term_at(index) else { continue };
            let known = *self.committed.entry((view.region.id, index)).or_insert(term);
            if known != term {
                let what = format!("entry {index} was committed in term {known}, not {term}");
                self.tell(view, &what);
            }
        }
    }

    fn check_monotonic(&mut self, view: &LogView) {
        let state = &view.log.hard_state;
        let now = Past {
            life: view.life,
            term: state.term,
            vote: state.vote,
            applied: view.applied,
            committed: state.commit,
            truncated: view.log.truncated.0,
        };
        let Some(past) = self.pasts.insert((view.region.id, view.peer), now) else { return };
        let changed_vote = now.term == past.term && past.vote != 0 && now.vote != past.vote;
        let is_same_life = now.life == past.life;
        let faults = [
            (now.term < past.term, "the term regressed"),
            (changed_vote, "another vote in the same term"),
            (is_same_life && now.applied < past.applied, "the applied index regressed"),
            (is_same_life && now.committed < past.committed, "the commit index regressed"),
            (is_same_life && now.truncated < past.truncated, "the truncated index regressed"),
        ];
        for (_, what) in faults.into_iter().filter(|(is_wrong, _)| *is_wrong) {
            self.tell(view, what);
        }
    }

    /// Checks that committed entries are on a majority. The quorum shifts during a membership
    /// change, so checking resumes with the entries appended after the change completes.
    fn check_majority(&mut self, region: RegionId, views: &[&LogView]) {
        let versions: BTreeSet<u64> = views.iter().map(|v| v.region.epoch.conf_ver).collect();
        let is_settled = versions.len() == 1 && views.iter().all(|view| !view.is_changing());
        let (Some(version), true) = (versions.first(), is_settled) else {
            self.settled.remove(&region);
            return;
        };
        let behind = match self.settled.get(&region) {
            Some((known, behind)) if known == version => *behind,
            Some(_) | None => {
                let last = views.iter().map(|view| view.log.last_index).max();
                self.settled.insert(region, (*version, last.unwrap_or_default()));
                return;
            }
        };
        let Some(first) = views.iter().max_by_key(|view| view.committed()) else { return };
        let index = first.committed();
        let term = self.committed.get(&(region, index)).copied();
        let is_held = |view: &&&LogView| term.is_some() && view.term_at(index) == term;
        let voters = first.region.peers.iter().filter(|peer| peer.role == PeerRole::Voter);
        let voters: BTreeSet<PeerId> = voters.map(|peer| peer.id).collect();
        let holders = views.iter().filter(is_held).filter(|view| voters.contains(&view.peer));
        // A voter may have the entry without having a row: a crash has undone its split, or it has
        // been absorbed.
        let is_unseen = |voter: &&PeerId| views.iter().all(|view| view.peer != **voter);
        let holders = holders.count() + voters.iter().filter(is_unseen).count();
        if index > behind && holders * 2 <= voters.len() {
            self.tell(first, &format!("entry {index} is committed but on only {holders} disks"));
        }
    }
}

#[cfg(test)]
mod tests;
