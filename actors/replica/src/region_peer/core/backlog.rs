//! Flow control for committed entries waiting for Apply.
//!
//! raft-rs releases every entry as soon as it commits. If RocksDB stalled, they would all pile up
//! in the apply queue. So only some are passed on; the rest stay in the log and are read back as
//! Apply makes progress. `memory.rs` defines the limit.
//!
//! The log is read back a page at a time, in the background (`log_reader/fetch.rs`), and raft-rs does
//! not read entries that would only be held back. A follower whose Apply lags too far stops accepting
//! entries.
//!
//! A busy follower also collects pages and sends them together, as long as nobody waits for them.
//! That saves rounds of Apply, and RocksDB inserts many keys of one Region with fewer cache misses.
//!
//! Invariants: Apply receives entries in order and without gaps. Entries are held back only while
//! Apply has earlier ones or a fetch is running, whose end resumes the flow. Pages are collected
//! only while the log has an uncommitted entry, so the replica stays awake and its ticks end the wait.
//! A halted replica passes nothing on.
use super::memory::{EntryMemory, Held};
use super::storage::{entry_bytes, is_ordinary};
use super::{Output, RegionCore, serde_raft};
use raft::eraftpb::{Entry, Message, MessageType};
use raft::{GetEntriesContext, Progress, ProgressState, StateRole, Storage, StorageError};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;
use troupe_types::{LogIndex, Moment, PeerId};

/// Maximum page size in bytes under memory pressure, unless a single entry is larger.
const SMALL_PAGE: u64 = 64 * 1024;

/// How many messages' worth of entries a follower queues for Apply. Later ones wait in the log.
const MESSAGES_AHEAD: u64 = 4;

/// A follower stops accepting entries once its backlog reaches this multiple of `log_keep_bytes`.
/// With a much lower limit, a brief RocksDB stall would cost it a snapshot.
const MAX_BACKLOG_FACTOR: u64 = 16;

/// A follower collects pages up to this size, and until its first input after this time. Stale reads
/// do not end the wait, so the time is no longer than the shortest `raft.resolve-interval`.
const MAX_COLLECTED_BYTES: u64 = 256 * 1024;
const COLLECTION_TIME: Duration = Duration::from_millis(100);

/// Tracks committed entries from their release by raft-rs until they are applied.
#[derive(Serialize, Deserialize)]
pub(super) struct Backlog {
    /// Last entry that raft-rs or `late_sync.rs` has released.
    released: u64,
    /// Last entry handed to Apply.
    handed: u64,
    /// Last index and bytes of each page that Apply has not applied yet.
    pages: VecDeque<(u64, u64)>,
    held: Held,
    /// The newest pages. They count as handed to Apply, but have not been sent yet.
    #[serde(with = "serde_raft")]
    collected: Vec<Entry>,
    /// When the newest page was added.
    last_added: Moment,
    /// When `collected` must be sent.
    due: Moment,
}

impl Backlog {
    pub(super) fn new(applied: LogIndex, memory: &Arc<EntryMemory>) -> Self {
        let (released, handed) = (applied.get(), applied.get());
        Self {
            released,
            handed,
            pages: VecDeque::new(),
            held: Held::empty(memory),
            collected: Vec::new(),
            last_added: Moment(0),
            due: Moment(0),
        }
    }

    /// Returns whether committed entries are being held back because Apply lags.
    pub(super) fn is_behind(&self) -> bool {
        self.handed < self.released
    }

    pub(super) fn released(&self) -> u64 {
        self.released
    }

    pub(super) fn is_collecting(&self) -> bool {
        !self.collected.is_empty()
    }

    pub(super) fn held_bytes(&self) -> u64 {
        self.held.bytes()
    }

    pub(super) fn collected_bytes(&self) -> u64 {
        self.collected.iter().map(entry_bytes).sum()
    }

    fn add_page(&mut self, entries: &[Entry]) {
        let Some(last) = entries.last() else { return };
        assert!(entries[0].index == self.handed + 1, "entries are handed to Apply without a gap");
        self.handed = last.index;
        let bytes = entries.iter().map(entry_bytes).sum();
        self.held.add(bytes);
        self.pages.push_back((last.index, bytes));
    }

    fn on_applied(&mut self, applied: LogIndex) {
        while self.pages.front().is_some_and(|(last, _)| *last <= applied.get()) {
            if let Some((_, bytes)) = self.pages.pop_front() {
                self.held.remove(bytes);
            }
        }
    }

    /// Skips all entries up to `index`, which a snapshot has replaced.
    pub(super) fn skip_to(&mut self, index: LogIndex) {
        self.released = index.get();
        self.handed = index.get();
    }

    fn clear(&mut self) {
        self.pages.clear();
        self.collected.clear();
        self.held.clear();
    }
}

impl<W> RegionCore<W> {
    /// Charges this replica's entries to the Store-wide budget. Call before the first step.
    pub fn share_memory(&mut self, memory: &Arc<EntryMemory>) {
        self.node.mut_store().share_memory(memory);
        self.backlog.held.move_to(memory);
    }

    /// Passes committed entries to Apply, or holds them back. If they are
    /// [unread](Self::leaves_entries_unread), only the last index counts.
    pub(super) fn release(
        &mut self,
        mut entries: Vec<Entry>,
        is_unread: bool,
        out: &mut Vec<Output<W>>,
    ) {
        // raft-rs repeats the entries that were released before their sync.
        entries.retain(|entry| entry.index > self.backlog.released);
        let Some(last) = entries.last() else { return };
        let was_behind = self.backlog.is_behind();
        self.backlog.released = last.index;
        if !was_behind && !is_unread && !self.is_apply_saturated() && !self.halted {
            self.queue_page(entries, out);
        } else {
            self.feed_apply(out);
        }
    }

    fn queue_page(&mut self, page: Vec<Entry>, out: &mut Vec<Output<W>>) {
        let backlog = &mut self.backlog;
        backlog.add_page(&page);
        let is_busy = self.now.since(backlog.last_added) < self.options.batch_wait;
        backlog.last_added = self.now;
        // Others wait for changes to the Region, and for consistency checks.
        if !page.iter().all(is_ordinary) {
            backlog.due = self.now;
        } else if backlog.collected.is_empty() {
            backlog.due = if is_busy { self.now.after(COLLECTION_TIME) } else { self.now };
        }
        backlog.collected.extend(page);
        self.send_collected_if_due(out);
    }

    /// Sends the collected pages to Apply, unless they can wait for more.
    pub(super) fn send_collected_if_due(&mut self, out: &mut Vec<Output<W>>) {
        let (backlog, raft) = (&self.backlog, &self.node.raft);
        let is_awaited = !self.proposals.is_empty() || !self.reads.is_empty();
        let may_wait = self.now < backlog.due
            && raft.state == StateRole::Follower
            && raft.raft_log.committed < raft.raft_log.last_index()
            && !is_awaited
            && backlog.held.bytes() < MAX_COLLECTED_BYTES
            && !backlog.held.memory().is_short();
        if !may_wait {
            self.send_collected(out);
        }
    }

    pub(super) fn send_collected(&mut self, out: &mut Vec<Output<W>>) {
        let entries = std::mem::take(&mut self.backlog.collected);
        self.apply(entries, out);
    }

    /// Returns whether committed entries must wait in the log. A leader rejects writes while they
    /// do, so it holds entries back only under memory pressure.
    fn is_apply_saturated(&self) -> bool {
        let ahead = MESSAGES_AHEAD * self.options.max_message_bytes.max(SMALL_PAGE);
        let held = &self.backlog.held;
        held.memory().is_short() || (!self.is_leader() && held.bytes() >= ahead)
    }

    /// Sends the next page to Apply, if there is one and Apply has capacity.
    fn feed_apply(&mut self, out: &mut Vec<Output<W>>) {
        let must_wait = !self.backlog.pages.is_empty() && self.is_apply_saturated();
        if self.halted || !self.backlog.is_behind() || must_wait {
            return;
        }
        let is_short = self.backlog.held.memory().is_short();
        let page = if is_short { SMALL_PAGE } else { self.options.max_message_bytes };
        let (low, high) = (self.backlog.handed + 1, self.backlog.released + 1);
        let entries = self.node.store().entries(low, high, page, GetEntriesContext::empty(true));
        if !matches!(entries, Err(raft::Error::Store(StorageError::LogTemporarilyUnavailable))) {
            self.queue_page(entries.expect("invariant: unapplied entries stay in the log"), out);
        }
    }

    /// Sends the next page to Apply if its first index is `awaited`, and has the one after it fetched
    /// while Apply works.
    pub(super) fn resume_feeding(&mut self, awaited: &BTreeSet<u64>, out: &mut Vec<Output<W>>) {
        let handed = self.backlog.handed;
        if awaited.contains(&(handed + 1)) {
            self.feed_apply(out);
        }
        if self.backlog.handed > handed {
            self.feed_apply(out);
        }
    }

    /// Returns whether raft-rs can skip reading committed entries because they would only be held
    /// back, or must be fetched. Never true on a leader, where raft-rs needs their sizes.
    pub(super) fn leaves_entries_unread(&self) -> bool {
        let next = self.backlog.released + 1;
        !self.is_leader() && (self.backlog.is_behind() || self.node.store().must_fetch(next))
    }

    /// Returns whether the backlog is too long to accept more entries. The replica then responds to
    /// appends as if they were empty, and the leader re-sends the entries.
    pub(super) fn is_overrun(&self) -> bool {
        let (handed, released) = (LogIndex(self.backlog.handed), LogIndex(self.backlog.released));
        let limit = self.options.log_keep_bytes.saturating_mul(MAX_BACKLOG_FACTOR);
        self.backlog.is_behind() && self.node.store().bytes_between(handed, released) >= limit
    }

    /// Releases the applied pages and sends Apply the next one.
    pub(super) fn on_backlog_applied(&mut self, out: &mut Vec<Output<W>>) {
        self.backlog.on_applied(self.applied);
        if self.halted {
            self.backlog.clear();
        }
        self.feed_apply(out);
    }

    /// Evicts cached entries that are not needed soon, or all durable ones under memory pressure.
    pub(super) fn evict_entries(&mut self) {
        let durable = self.node.raft.raft_log.persisted;
        let keeps_little = self.halted || self.node.store().held().memory().is_short();
        let unneeded = if keeps_little { durable } else { durable.min(self.unneeded()) };
        self.node.mut_store().evict(LogIndex(unneeded));
    }

    /// Returns the last index that has been passed to Apply and sent to all active followers.
    fn unneeded(&self) -> u64 {
        let handed = self.backlog.handed;
        if !self.is_leader() {
            return handed;
        }
        let me = self.me.id.get();
        let is_replicating = |id: u64, one: &Progress| {
            let takes_entries = one.state != ProgressState::Snapshot
                && !self.is_installing(PeerId(id), one.matched);
            let is_throttled = self.throttled.contains_key(&PeerId(id));
            id != me && one.recent_active && takes_entries && !is_throttled
        };
        let others = self.node.raft.prs().iter().filter(|(id, one)| is_replicating(**id, one));
        let sent = others.map(|(_, one)| one.next_idx - 1);
        sent.min().unwrap_or(handed).min(handed)
    }

    /// Returns whether this replica must persist or apply some entries before it accepts more.
    pub(super) fn is_out_of_memory(&self) -> bool {
        let cached = self.node.store().held();
        let own = cached.bytes() + self.backlog.held.bytes();
        cached.memory().is_short() && own > self.options.max_message_bytes.max(SMALL_PAGE)
    }

    /// Returns whether this append must be dropped for lack of memory. The leader re-sends it.
    pub(super) fn lacks_memory_for(&self, message: &Message) -> bool {
        message.get_msg_type() == MessageType::MsgAppend
            && !message.entries.is_empty()
            && self.is_out_of_memory()
    }
}
