//! The storage interface of raft-rs: entries (from a tail cache, or else the Raft log), terms, hard
//! state, configuration state and the generated snapshot, if any.
//!
//! Invariant: the cache is contiguous; it is empty, or ends at `last_index`. It holds at least every
//! entry that is not yet durable, so that raft-rs can proceed before the log sync returns.
use super::log_reader::LogReader;
use super::members::conf_state;
use super::memory::{EntryMemory, Held};
use super::outline::Outline;
use super::serde_raft;
use raft::eraftpb::{Entry, EntryType, HardState, Snapshot};
use raft::{GetEntriesContext, RaftState, Storage, StorageError};
use serde::{Deserialize, Serialize};
use std::cell::{Cell, Ref, RefCell};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use troupe_types::raft_message::SnapshotManifest;
use troupe_types::support::Pledge;
use troupe_types::{LogIndex, PeerId, Region, RegionId, Term, codec};

/// Durable state that a peer starts from.
#[derive(Clone, Debug)]
pub struct DurableState {
    /// The applied descriptor; has no peers if the replica was never initialised.
    pub region: Region,
    pub hard_state: HardState,
    pub pledge: Option<Pledge>,
    /// Index and term of the entry just before the first one in the log.
    pub truncated: (LogIndex, Term),
    pub last_index: LogIndex,
    pub applied: LogIndex,
    pub applied_term: Term,
}

/// One replica's implementation of raft-rs's [`Storage`].
#[derive(Serialize, Deserialize)]
pub struct PeerStorage {
    #[serde(skip)]
    pub(super) log: LogReader,
    region: Arc<Region>,
    #[serde(with = "serde_raft")]
    hard_state: HardState,
    truncated: (LogIndex, Term),
    last_index: LogIndex,
    /// The last entry that may store client values. Entries from before a restart are assumed to.
    last_value: LogIndex,
    /// No later entry is a step of a split or merge. Entries from before a restart may be.
    last_step: LogIndex,
    /// The last argument of [`PeerStorage::measure_after`], which need not be tried again.
    measured_after: Option<LogIndex>,
    #[serde(with = "serde_raft")]
    cache: VecDeque<Entry>,
    held: Held,
    outline: Outline,
    keeps_less: bool,
    snapshot: Option<SnapshotManifest>,
    /// Replicas that must not be sent `snapshot`.
    snapshot_not_for: BTreeSet<PeerId>,
    /// Replicas that needed a snapshot when none was available, and the minimum index each needs.
    wanted: RefCell<BTreeMap<PeerId, LogIndex>>,
    leaves_unread: Cell<bool>,
    /// Whether callers that can wait for entries are made to; see `log_reader/fetch.rs`.
    fetches: bool,
    /// The first index of each request that has had to wait since the last flush began.
    awaited: RefCell<BTreeSet<u64>>,
}

/// Maximum capacity, in entries, that an empty cache retains.
const SPARE_ENTRIES: usize = 32;

/// Entries kept for slow replicas when the log is pinning disk space. raft-engine rewrites up to 32
/// old entries per Region into newer files by itself.
const FEW_ENTRIES: u64 = 8;

/// Marks entries that store no client values, so that this is known without decoding them.
const NO_VALUES: u8 = 1;

/// Marks the steps of splits and merges.
pub const RANGE_STEP: u8 = 2;

/// Returns whether `entry` is a step of a split or merge.
#[must_use]
pub fn is_range_step(entry: &Entry) -> bool {
    entry.context[..] == [RANGE_STEP]
}

/// Marks the entries of consistency checks.
pub(super) const CHECK: u8 = 3;

/// Returns whether the replicas compare checksums at `entry`.
#[must_use]
pub fn is_check(entry: &Entry) -> bool {
    entry.context[..] == [CHECK]
}

/// Marks the entries that carry sorted files.
pub const FILES: u8 = 4;

/// Returns whether `entry` carries sorted files.
#[must_use]
pub fn has_files(entry: &Entry) -> bool {
    entry.context[..] == [FILES]
}

/// Returns whether `entry` holds only writes, or nothing.
pub(super) fn is_ordinary(entry: &Entry) -> bool {
    entry.get_entry_type() == EntryType::EntryNormal && !is_range_step(entry) && !is_check(entry)
}

/// Returns the context for an entry that contains writes.
pub(super) fn entry_context(stores_values: bool) -> Vec<u8> {
    if stores_values { Vec::new() } else { vec![NO_VALUES] }
}

/// Empty entries, such as the first of a term, store nothing.
fn may_store_values(entry: &Entry) -> bool {
    let has_writes = entry.get_entry_type() == EntryType::EntryNormal && !entry.data.is_empty();
    has_writes && (entry.context.is_empty() || has_files(entry))
}

/// Returns the size of an entry in bytes, as counted against limits.
#[must_use]
pub fn entry_bytes(entry: &Entry) -> u64 {
    (entry.data.len() + entry.context.len() + 24) as u64
}

impl PeerStorage {
    /// Creates the storage from durable state. Cached entries are charged to `memory`, and entry
    /// sizes are tracked to within about `size_step` bytes.
    pub(super) fn new(
        log: LogReader,
        state: &DurableState,
        memory: &Arc<EntryMemory>,
        size_step: u64,
    ) -> Self {
        Self {
            log,
            region: state.region.clone().into(),
            hard_state: state.hard_state.clone(),
            truncated: state.truncated,
            last_index: state.last_index,
            last_value: state.last_index,
            last_step: state.last_index,
            measured_after: None,
            cache: VecDeque::new(),
            held: Held::empty(memory),
            outline: Outline::new(size_step),
            keeps_less: false,
            snapshot: None,
            snapshot_not_for: BTreeSet::new(),
            wanted: RefCell::default(),
            leaves_unread: Cell::new(false),
            fetches: false,
            awaited: RefCell::default(),
        }
    }

    /// Returns a storage with the same members, whose log is empty and ends at `index`.
    pub(super) fn emptied_at(&self, index: u64) -> Self {
        let (applied, applied_term) = (LogIndex(index), Term(self.hard_state.term));
        let state = DurableState {
            region: Region::clone(&self.region),
            hard_state: HardState::default(),
            pledge: None,
            truncated: (applied, applied_term),
            last_index: applied,
            applied,
            applied_term,
        };
        Self::new(LogReader::default(), &state, &Arc::default(), 0)
    }

    /// Returns the applied Region descriptor.
    #[must_use]
    pub fn region(&self) -> &Arc<Region> {
        &self.region
    }

    /// Sets the applied Region descriptor.
    pub fn set_region(&mut self, region: Region) {
        self.region = region.into();
    }

    /// Returns the latest hard state, which may not be durable yet.
    #[must_use]
    pub fn hard_state(&self) -> &HardState {
        &self.hard_state
    }

    /// Records the hard state of a Ready.
    pub fn set_hard_state(&mut self, hard_state: HardState) {
        self.hard_state = hard_state;
    }

    /// Returns the index and term of the entry just before the first one in the log.
    #[must_use]
    pub fn truncated(&self) -> (LogIndex, Term) {
        self.truncated
    }

    /// Returns the index of the last entry.
    #[must_use]
    pub fn last(&self) -> LogIndex {
        self.last_index
    }

    /// Returns the index of the last entry that may store client values.
    pub(super) fn last_value(&self) -> LogIndex {
        self.last_value
    }

    /// Returns whether the log may hold a step of a split or merge after `index`.
    pub(super) fn may_have_step_after(&self, index: u64) -> bool {
        self.last_step.get() > index
    }

    /// Sets `last_value`, before proposing a value or to restore it after a rejected proposal.
    pub(super) fn note_value(&mut self, index: LogIndex) {
        self.last_value = index;
    }

    /// Appends a Ready's entries, replacing any that they overlap.
    pub fn append(&mut self, entries: &[Entry]) {
        let Some(first) = entries.first() else { return };
        assert!(first.index <= self.last_index.get() + 1, "gap before the new entries");
        assert!(first.index > self.truncated.0.get(), "new entries overlap the truncated prefix");
        if planted!(OverwritePanics) {
            assert!(first.index > self.last_index.get(), "entry {} is overwritten", first.index);
        }
        if first.index <= self.last_index.get() {
            self.log.forget_fetched();
        }
        while self.cache.back().is_some_and(|last| last.index >= first.index) {
            if let Some(gone) = self.cache.pop_back() {
                self.held.remove(entry_bytes(&gone));
            }
        }
        for entry in entries {
            self.held.add(entry_bytes(entry));
            self.cache.push_back(entry.clone());
        }
        self.outline.append(entries);
        if let Some(step) = entries.iter().rfind(|entry| is_range_step(entry)) {
            self.last_step = LogIndex(step.index);
        }
        let last_value = entries.iter().rfind(|entry| may_store_values(entry));
        self.last_value = match last_value {
            Some(entry) => LogIndex(entry.index),
            None => self.last_value.min(LogIndex(first.index - 1)),
        };
        self.last_index = LogIndex(self.cache.back().map_or(first.index, |last| last.index));
    }

    /// Drops cached entries up to `through`, which must be durable.
    pub fn evict(&mut self, through: LogIndex) {
        while self.cache.front().is_some_and(|first| first.index <= through.get()) {
            if let Some(gone) = self.cache.pop_front() {
                self.held.remove(entry_bytes(&gone));
            }
        }
        if self.cache.is_empty() && self.cache.capacity() > SPARE_ENTRIES {
            self.cache = VecDeque::new();
        }
    }

    /// Charges cached entries to `memory` from now on.
    pub(super) fn share_memory(&mut self, memory: &Arc<EntryMemory>) {
        self.held.move_to(memory);
    }

    /// Returns the memory used by cached entries.
    pub(super) fn held(&self) -> &Held {
        &self.held
    }

    /// Sets whether a truncation keeps only a few entries for slow replicas.
    pub(super) fn shorten_retention(&mut self, is_short: bool) {
        self.keeps_less = is_short;
    }

    /// Returns the truncation point that keeps at most `entries` entries, and about `bytes` bytes,
    /// through `end`.
    pub(super) fn keeping(&self, entries: u64, bytes: u64, end: LogIndex) -> LogIndex {
        let entries = if self.keeps_less { entries.min(FEW_ENTRIES) } else { entries };
        let by_count = LogIndex(end.get().saturating_sub(entries));
        by_count.max(self.outline.keeping(bytes, end))
    }

    /// Returns the truncation point that keeps about `bytes` of entries through `end`.
    pub(super) fn before_last(&self, bytes: u64, end: LogIndex) -> LogIndex {
        self.outline.keeping(bytes, end)
    }

    /// Returns the approximate size of the entries in `(low, high]`. Entries written before this
    /// replica last started count as empty.
    pub(super) fn bytes_between(&self, low: LogIndex, high: LogIndex) -> u64 {
        self.outline.bytes_between(low, high)
    }

    /// Reads the entries after `index` to learn their sizes, unless they exceed `limit` bytes. A
    /// single entry is always read.
    pub(super) fn measure_after(&mut self, index: LogIndex, limit: u64) {
        if self.knows_sizes_after(index) || self.measured_after.replace(index) == Some(index) {
            return;
        }
        let (low, last) = (index.next().get(), self.last_index.get());
        let entries = self.entries(low, last + 1, limit, GetEntriesContext::empty(false));
        if let Some(all) = entries.ok().filter(|all| all.last().is_some_and(|it| it.index == last))
        {
            self.outline.clear();
            self.outline.append(&all);
        }
    }

    /// Returns whether all entries after `index` were measured, or written since this replica started.
    pub(super) fn knows_sizes_after(&self, index: LogIndex) -> bool {
        self.outline.term(index.next()).is_some()
    }

    /// While set, a request for entries returns only the last one, without its content. Used when
    /// only the last index of a Ready's committed entries is needed.
    pub(super) fn leave_unread(&self, leaves: bool) {
        self.leaves_unread.set(leaves);
    }

    pub(super) fn fetch_in_background(&mut self) {
        self.fetches = true;
    }

    /// Returns whether a caller that can wait would have to, for the entry at `index`.
    pub(super) fn must_fetch(&self, index: u64) -> bool {
        self.fetches && index <= self.last_index.get() && index < self.cached_from()
    }

    /// Takes the first indexes of the requests that had to wait, if there are any.
    pub(super) fn take_awaited(&mut self) -> Option<BTreeSet<u64>> {
        let awaited = self.awaited.get_mut();
        (!awaited.is_empty()).then(|| std::mem::take(awaited))
    }

    /// Resets the log to start after an accepted snapshot.
    pub fn reset_to(&mut self, manifest: &SnapshotManifest) {
        self.log.forget_fetched();
        self.cache.clear();
        self.held.clear();
        self.outline.clear();
        self.truncated = (manifest.index, manifest.term);
        self.last_index = manifest.index;
        self.last_value = manifest.index;
        self.region = manifest.region.clone().into();
        self.snapshot = None;
    }

    /// Forgets entries up to `through`.
    pub fn compact(&mut self, through: LogIndex) -> Result<(), StorageError> {
        assert!(through < self.last_index.next(), "cannot truncate past the last entry");
        let term = self.term_at(through)?;
        self.truncated = (through, term);
        self.outline.compact(through);
        self.evict(through);
        Ok(())
    }

    /// Makes a snapshot available to all replicas except those in `not_for`.
    pub fn offer_snapshot(&mut self, manifest: SnapshotManifest, not_for: BTreeSet<PeerId>) {
        // Requests made during generation will be repeated, and this snapshot may satisfy them.
        self.wanted.take();
        self.snapshot = Some(manifest);
        self.snapshot_not_for = not_for;
    }

    /// Withdraws the offered snapshot once it has been sent or discarded.
    pub fn withdraw_snapshot(&mut self) -> Option<SnapshotManifest> {
        self.snapshot.take()
    }

    /// Takes the unmet snapshot requests: each replica and the minimum index it needs.
    pub fn take_wanted(&self) -> BTreeMap<PeerId, LogIndex> {
        self.wanted.take()
    }

    /// Like [`PeerStorage::take_wanted`], but leaves the requests in place.
    pub(super) fn wanted(&self) -> Ref<'_, BTreeMap<PeerId, LogIndex>> {
        self.wanted.borrow()
    }

    pub(super) fn forget_wanted(&mut self, peer: PeerId) {
        self.wanted.get_mut().remove(&peer);
    }

    /// Returns the term of the entry at `index`.
    ///
    /// # Errors
    /// Same as [`Storage::term`].
    pub fn term_at(&self, index: LogIndex) -> Result<Term, StorageError> {
        if index == self.truncated.0 {
            return Ok(self.truncated.1);
        }
        if index < self.truncated.0 {
            return Err(StorageError::Compacted);
        }
        if index > self.last_index {
            return Err(StorageError::Unavailable);
        }
        match self.outline.term(index) {
            Some(term) => Ok(term),
            None => self.log.term(self.region_id(), index),
        }
    }

    fn region_id(&self) -> RegionId {
        self.region.id
    }

    fn cached_from(&self) -> u64 {
        self.cache.front().map_or(u64::MAX, |first| first.index)
    }

    fn fetched(&self, low: u64, high: LogIndex, max: u64) -> Result<Vec<Entry>, StorageError> {
        let entries = self.log.fetched(self.region_id(), LogIndex(low), high, max)?;
        if entries.is_empty() {
            self.awaited.borrow_mut().insert(low);
            return Err(StorageError::LogTemporarilyUnavailable);
        }
        Ok(entries)
    }

    pub(super) fn cached(&self, index: LogIndex) -> Option<&Entry> {
        let first = self.cache.front()?.index;
        let offset = index.get().checked_sub(first)?;
        self.cache.get(usize::try_from(offset).ok()?)
    }

    fn cached_range(&self, low: u64, high: u64, max: u64, out: &mut Vec<Entry>) {
        let mut bytes: u64 = out.iter().map(entry_bytes).sum();
        for index in low..high {
            let Some(entry) = self.cached(LogIndex(index)) else { return };
            bytes += entry_bytes(entry);
            if bytes > max && !out.is_empty() {
                return;
            }
            out.push(entry.clone());
        }
    }
}

impl Storage for PeerStorage {
    fn initial_state(&self) -> raft::Result<RaftState> {
        Ok(RaftState::new(self.hard_state.clone(), conf_state(&self.region)))
    }

    fn entries(
        &self,
        low: u64,
        high: u64,
        max_size: impl Into<Option<u64>>,
        context: GetEntriesContext,
    ) -> raft::Result<Vec<Entry>> {
        if low <= self.truncated.0.get() {
            return Err(StorageError::Compacted.into());
        }
        assert!(high <= self.last_index.get() + 1, "requested entries past the end of the log");
        if self.leaves_unread.get() {
            return Ok(vec![Entry { index: high - 1, ..Entry::default() }]);
        }
        let max = max_size.into().unwrap_or(u64::MAX);
        let mut out = Vec::new();
        let cached_from = self.cached_from();
        if low < cached_from {
            let end = LogIndex(high.min(cached_from));
            out = if self.fetches && context.can_async() {
                self.fetched(low, end, max)?
            } else {
                self.log.entries(self.region_id(), LogIndex(low), end, max)?
            };
        }
        let next = low + out.len() as u64;
        if next >= cached_from {
            self.cached_range(next, high, max, &mut out);
        }
        Ok(out)
    }

    fn term(&self, idx: u64) -> raft::Result<u64> {
        Ok(self.term_at(LogIndex(idx))?.get())
    }

    fn first_index(&self) -> raft::Result<u64> {
        Ok(self.truncated.0.get() + 1)
    }

    fn last_index(&self) -> raft::Result<u64> {
        Ok(self.last_index.get())
    }

    fn snapshot(&self, request_index: u64, to: u64) -> raft::Result<Snapshot> {
        let usable =
            |m: &&SnapshotManifest| m.index.get() >= request_index && m.index >= self.truncated.0;
        let Some(manifest) = self.snapshot.as_ref().filter(usable) else {
            self.wanted.borrow_mut().insert(PeerId(to), LogIndex(request_index));
            return Err(StorageError::SnapshotTemporarilyUnavailable.into());
        };
        if self.snapshot_not_for.contains(&PeerId(to)) {
            // Recording this request would replace a snapshot that another replica is about to take.
            return Err(StorageError::SnapshotTemporarilyUnavailable.into());
        }
        Ok(raft_snapshot(manifest))
    }
}

/// Returns the payload of the `MsgSnapshot` for `manifest`.
pub(super) fn raft_snapshot(manifest: &SnapshotManifest) -> Snapshot {
    let mut snapshot = Snapshot::default();
    let metadata = snapshot.mut_metadata();
    metadata.index = manifest.index.get();
    metadata.term = manifest.term.get();
    *metadata.mut_conf_state() = conf_state(&manifest.region);
    snapshot.data = codec::encode(manifest).into();
    snapshot
}
