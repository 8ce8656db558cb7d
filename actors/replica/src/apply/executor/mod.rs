//! Executes Apply's tasks on the apply thread: builds one write batch from the entries, writes it,
//! then replies. No result is sent or published until the write has returned.
//!
//! If applying an entry panics, the batch is discarded and the entries are retried one at a time.
//! An entry that panics again durably marks its Region as halted. That incarnation of the replica
//! applies no more entries; other Regions continue. An entry that cannot be decoded also panics:
//! a newer build may have written and applied it, so skipping it would make the replicas diverge.
//!
//! The executor is also the only writer of the rows that describe replicas, and of the range map.
mod ingest;
mod ranges;
mod replicas;
mod shared;

pub use shared::SharedExecutor;

use super::ExpirySchedule;
use crate::changes::Journal;
use crate::consistency::PinnedSnapshots;
use crate::ranges::{Phase, Ranges};
use crate::region_peer::Waiter;
use crate::region_peer::core::members::after_entry;
use crate::region_peer::core::storage::{has_files, is_check, is_range_step};
use crate::region_peer::core::{AppliedConfChange, ApplyOutcome, CommittedEntry};
use crate::store::dropped::DroppedRanges;
use bytes::Bytes;
use parking_lot::Mutex;
use protobuf::Message as _;
use raft::eraftpb::{ConfChangeV2, Entry, EntryType};
use std::collections::BTreeMap;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use troupe_runtime::cell::ReplyTo;
use troupe_runtime::env::{FaultPoint, Faults};
use troupe_runtime::supervision::life::panic_message;
use troupe_storage::apply::ApplyBatch;
use troupe_storage::engine::{Cf, Durability, KvEngine, Modify, WriteBatch};
use troupe_storage::failure;
use troupe_storage::raft_log::RaftLog;
use troupe_storage::region_state::{
    ApplyState, Halt, ReplicaState, apply_key, may_expire_row, replica_row,
};
use troupe_types::command::EntryPayload;
use troupe_types::request::{PeerChange, RegionReply, RegionResult};
use troupe_types::{
    Generation, LogIndex, PeerId, Region, RegionEpoch, RegionError, RegionId, StoreId, Term,
    UnixMillis, WriteCommand, WriteReply, codec,
};

/// A write batch takes no more entries once its values and reply values reach this many bytes.
/// Even a small entry may read a large value and write it back.
const MAX_BATCH_BYTES: usize = 32 << 20;

/// A unit of work for the apply thread.
#[derive(Debug)]
pub enum Task {
    /// Starting RegionPeer → Apply: resume from the stored state.
    AdoptRegion {
        region: RegionId,
        generation: Generation,
        /// The commit index in the replica's log.
        committed: LogIndex,
    },
    /// RegionPeer → Apply: apply these entries in order. The reply is `EntriesApplied`.
    ApplyCommitted {
        region: RegionId,
        generation: Generation,
        entries: Vec<CommittedEntry<Waiter>>,
    },
    /// Store → Apply: create the cluster's first replicas, and reply once they are durable.
    CreateReplicas {
        regions: Vec<Region>,
        /// Written together with the replicas.
        rows: Vec<Modify>,
        reply: ReplyTo<()>,
    },
    /// Store → Apply: quarantine a replica, or release it.
    SetQuarantine {
        region: RegionId,
        /// The reason for the quarantine, or `None` to release the replica.
        reason: Option<String>,
        /// Once the change is durable, receives the replica's id and epoch, if it has data.
        reply: ReplyTo<Option<(PeerId, RegionEpoch)>>,
    },
}

impl Task {
    /// Returns the Region whose other work this task is ordered with.
    #[must_use]
    pub fn region(&self) -> RegionId {
        match self {
            Self::AdoptRegion { region, .. }
            | Self::ApplyCommitted { region, .. }
            | Self::SetQuarantine { region, .. } => *region,
            Self::CreateReplicas { .. } => RegionId::default(),
        }
    }
}

/// The applied state of a replica.
#[derive(Clone, Debug)]
struct Replica {
    generation: Generation,
    peer: PeerId,
    /// The Region descriptor as of `applied`.
    region: Arc<Region>,
    applied: LogIndex,
    applied_term: Term,
    /// The entry that halted the replica, if any.
    halted: Option<Box<Halt>>,
    /// The index that ends [`Phase::Replaying`].
    replay_to: Option<LogIndex>,
}

impl Replica {
    /// Nothing is applied after a replica's own removal: a later entry might absorb a Region that
    /// this Store never had.
    fn skips(&self, entry: &Entry) -> bool {
        self.halted.is_some() || entry.index <= self.applied.get() || self.has_left()
    }

    fn has_left(&self) -> bool {
        self.region.peer(self.peer).is_none()
    }

    fn replica_row(&self) -> Modify {
        let state = ReplicaState::Normal { peer: self.peer, region: Region::clone(&self.region) };
        replica_row(self.region.id, &state)
    }

    fn apply_row(&self) -> Modify {
        let Self { applied, applied_term, .. } = *self;
        let state = ApplyState { applied, applied_term, halted: self.halted.as_deref().cloned() };
        Modify::Put(Cf::Raft, apply_key(self.region.id), codec::encode(&state).into())
    }
}

/// The result of a round for one Region's peer.
#[derive(Debug)]
pub struct RegionOutcome {
    pub region: RegionId,
    pub generation: Generation,
    pub outcome: ApplyOutcome,
}

/// State that Apply shares without messages: counters, the expiry schedule of raw values, the
/// snapshots for consistency checks, the journal of changes, and the dropped ranges.
#[derive(Debug, Default)]
pub struct ApplyShared {
    pub commands: AtomicU64,
    pub entries: AtomicU64,
    /// Number of write batches.
    pub batches: AtomicU64,
    pub expiry: ExpirySchedule,
    pub pinned: PinnedSnapshots,
    pub journal: Mutex<Journal>,
    pub dropped: DroppedRanges,
    /// Grows with each ingested byte, until an ingestion flushes the engine. Locked during that
    /// flush, so that no other ingestion takes the debt for paid.
    pub flush_debt: Mutex<u64>,
}

/// Applies committed entries to the engine and tracks each Region's applied state.
pub struct Executor {
    engine: Arc<dyn KvEngine>,
    log: Arc<dyn RaftLog>,
    faults: Arc<dyn Faults>,
    store: StoreId,
    shared: Arc<ApplyShared>,
    regions: BTreeMap<RegionId, Replica>,
    ranges: Ranges,
}

fn is_special(entry: &Entry) -> bool {
    is_range_step(entry) || is_check(entry) || has_files(entry)
}

/// The result of applying a run of one Region's entries. Several runs may share a write batch, but
/// each reports its own applied index: raft-rs must get a membership change together with its index.
struct Round {
    entries: Vec<Applied>,
    applied: LogIndex,
    applied_term: Term,
    /// The earliest expiry time among the raw values written.
    earliest_expiry: Option<UnixMillis>,
}

/// The result of applying one entry.
struct Applied {
    commands: usize,
    /// One result per command; empty if the entry has no waiters.
    results: Vec<RegionResult>,
    conf_change: Option<AppliedConfChange>,
}

impl Executor {
    /// Creates an executor that writes to `engine` and has adopted no Regions.
    #[must_use]
    pub fn new(
        (engine, log): (Arc<dyn KvEngine>, Arc<dyn RaftLog>),
        ranges: Ranges,
        faults: Arc<dyn Faults>,
        store: StoreId,
        shared: Arc<ApplyShared>,
    ) -> Self {
        Self { engine, log, faults, store, shared, regions: BTreeMap::new(), ranges }
    }

    /// Runs `tasks` in order. Consecutive entries share a write batch.
    pub fn run(&mut self, tasks: Vec<Task>) -> Vec<RegionOutcome> {
        let mut done = Vec::new();
        let mut pending_batch = Vec::new();
        for task in tasks {
            if !matches!(task, Task::ApplyCommitted { .. }) {
                self.apply_in_batches(std::mem::take(&mut pending_batch), &mut done);
            }
            match task {
                Task::ApplyCommitted { region, generation, entries } => {
                    self.queue((region, generation, entries), &mut pending_batch, &mut done);
                }
                Task::AdoptRegion { region, generation, committed } => {
                    self.adopt(region, generation, committed);
                }
                Task::CreateReplicas { regions, rows, reply } => {
                    self.create(regions, rows);
                    reply.send(());
                }
                Task::SetQuarantine { region, reason, reply } => {
                    reply.send(self.set_quarantine(region, reason));
                }
            }
        }
        self.apply_in_batches(pending_batch, &mut done);
        done
    }

    pub(super) fn store(&self) -> StoreId {
        self.store
    }

    /// Returns the range map that this executor keeps up to date.
    #[must_use]
    pub fn ranges(&self) -> &Ranges {
        &self.ranges
    }

    /// Adds entries to the work that will share a batch. A step of a split or merge is applied on
    /// its own, after everything before it has been written, and so are files. A check entry ends its batch.
    fn queue(
        &mut self,
        (region, generation, mut entries): EntriesOfRegion,
        pending_batch: &mut Vec<EntriesOfRegion>,
        done: &mut Vec<RegionOutcome>,
    ) {
        while let Some(at) = entries.iter().position(|one| is_special(&one.entry)) {
            if is_check(&entries[at].entry) {
                let index = LogIndex(entries[at].entry.index);
                pending_batch.push((region, generation, entries.drain(..=at).collect()));
                self.apply_in_batches(std::mem::take(pending_batch), done);
                self.shared.pinned.pin(region, index, self.engine.snapshot());
                // If this entry were replayed, its snapshot would show the files of later ones.
                *self.shared.flush_debt.lock() = ingest::BYTES_PER_FLUSH;
                continue;
            }
            if at > 0 {
                pending_batch.push((region, generation, entries.drain(..at).collect()));
            }
            self.apply_in_batches(std::mem::take(pending_batch), done);
            let committed = entries.remove(0);
            if has_files(&committed.entry) {
                let staged = ingest::stage(&*self.engine, &self.shared, &committed.entry);
                self.apply_staged((region, generation), committed, staged, done);
            } else {
                self.apply_step((region, generation), &committed.entry, done);
            }
        }
        if !entries.is_empty() {
            pending_batch.push((region, generation, entries));
        }
    }

    fn apply_in_batches(&mut self, mut work: Vec<EntriesOfRegion>, done: &mut Vec<RegionOutcome>) {
        while !work.is_empty() {
            let touched = work.iter().filter_map(|(region, ..)| self.regions.get(region).cloned());
            let before: Vec<Replica> = touched.collect();
            let attempt = catch_unwind(AssertUnwindSafe(|| self.attempt(&work)));
            let Ok((batch, applied, count)) = attempt else {
                self.regions.extend(before.into_iter().map(|state| (state.region.id, state)));
                return self.apply_one_by_one(work, done);
            };
            let later = split_off(&mut work, count);
            self.write(batch);
            self.finish(work, applied, done);
            work = later;
        }
    }

    /// Applies as many entries of `work` as fit in one batch (at least one) and returns the count.
    /// Reads from the engine but does not write to it.
    fn attempt(&mut self, work: &[EntriesOfRegion]) -> (WriteBatch, Vec<Option<Round>>, usize) {
        let engine = self.engine.clone();
        let base = move || engine.snapshot();
        let mut batch = ApplyBatch::new(&base);
        // Must precede the entries, since any of them may store an expiring value.
        for (region, ..) in work {
            if self.shared.expiry.take_none_expire(*region) {
                batch.push(may_expire_row(*region, false));
            }
        }
        let (mut all, mut count) = (Vec::with_capacity(work.len()), 0);
        for (region, _, entries) in work {
            if batch.bytes() >= MAX_BATCH_BYTES {
                break;
            }
            let _scope = failure::RegionScope::enter(*region);
            let Some(state) = self.regions.get_mut(region) else {
                all.push(None);
                count += entries.len();
                continue;
            };
            let mut round = Vec::with_capacity(entries.len());
            for committed in entries {
                if batch.bytes() >= MAX_BATCH_BYTES {
                    break;
                }
                if state.skips(&committed.entry) {
                    round.push(Applied { commands: 0, results: Vec::new(), conf_change: None });
                    continue;
                }
                self.faults.hit(FaultPoint::Apply, *region);
                round.push(apply_entry(state, committed, &mut batch, &self.shared.dropped));
            }
            count += round.len();
            batch.push(state.apply_row());
            let (applied, applied_term) = (state.applied, state.applied_term);
            let earliest_expiry = batch.take_earliest_expiry();
            if earliest_expiry.is_some() {
                batch.push(may_expire_row(*region, true));
            }
            all.push(Some(Round { entries: round, applied, applied_term, earliest_expiry }));
        }
        (batch.finish(), all, count)
    }

    fn note_changes(&self, batch: &WriteBatch) {
        let mut journal = self.shared.journal.lock();
        if !journal.is_running() {
            return;
        }
        for change in &batch.changes {
            if let Modify::Put(Cf::Write, row, stored) = change
                && let Ok(Some(id)) = troupe_storage::changes::id_of(row, stored)
            {
                journal.note(id);
            }
        }
    }

    fn write(&self, batch: WriteBatch) {
        self.note_changes(&batch);
        self.shared.batches.fetch_add(1, Ordering::Relaxed);
        if let Err(error) = self.engine.write(batch, Durability::Buffered) {
            failure::fatal(&error);
        }
    }

    /// Replies to the waiters and appends each Region's outcome to `done`.
    fn finish(
        &mut self,
        work: Vec<EntriesOfRegion>,
        rounds: Vec<Option<Round>>,
        done: &mut Vec<RegionOutcome>,
    ) {
        for ((region, generation, entries), round) in work.into_iter().zip(rounds) {
            let Some(state) = self.regions.get(&region) else { continue };
            let Some(round) = round else { continue };
            if let Some(end) = round.earliest_expiry {
                self.shared.expiry.note(region, end);
            }
            let mut conf_changes = Vec::new();
            self.shared.entries.fetch_add(entries.len() as u64, Ordering::Relaxed);
            for (committed, one) in entries.into_iter().zip(round.entries) {
                self.shared.commands.fetch_add(one.commands as u64, Ordering::Relaxed);
                conf_changes.extend(one.conf_change);
                // A halted Region has no results. Dropping a waiter signals an unknown outcome.
                for (waiter, result) in committed.waiters.into_iter().zip(one.results) {
                    waiter.send(result);
                }
            }
            if !conf_changes.is_empty() {
                self.ranges.lock().update(&state.region);
            }
            let outcome = ApplyOutcome {
                applied: round.applied,
                applied_term: round.applied_term,
                conf_changes,
                range_change: None,
                halted: state.halted.is_some(),
            };
            done.push(RegionOutcome { region, generation, outcome });
            self.note_replayed(region);
        }
    }

    /// Isolates the entry that panics.
    fn apply_one_by_one(&mut self, work: Vec<EntriesOfRegion>, done: &mut Vec<RegionOutcome>) {
        for (region, generation, entries) in work {
            for committed in entries {
                let before = self.regions.get(&region).cloned();
                let one = vec![(region, generation, vec![committed])];
                match catch_unwind(AssertUnwindSafe(|| self.attempt(&one))) {
                    Ok((batch, applied, _)) => {
                        self.write(batch);
                        self.finish(one, applied, done);
                    }
                    Err(panic) => {
                        if let Some(state) = before {
                            self.halt(state, &one[0].2[0].entry, panic_message(panic.as_ref()));
                        }
                        self.report((region, generation), None, done);
                    }
                }
            }
        }
    }

    fn halt(&mut self, mut state: Replica, entry: &Entry, message: String) {
        let (index, term) = (LogIndex(entry.index), Term(entry.term));
        let crc32c = crc32c::crc32c(&entry.data);
        tracing::error!(
            region = %state.region.id, %index, %term, crc = crc32c, panic = %message,
            "an entry cannot be applied: the Region is halted on this Store"
        );
        state.halted = Some(Box::new(Halt { index, term, crc32c, message }));
        self.write_synced(vec![state.apply_row()]);
        self.regions.insert(state.region.id, state);
    }

    /// Reports the Region's current state, after an entry that was not part of a shared batch.
    fn report(
        &mut self,
        (region, generation): (RegionId, Generation),
        range_change: Option<Region>,
        done: &mut Vec<RegionOutcome>,
    ) {
        let Some(state) = self.regions.get(&region) else { return };
        let outcome = ApplyOutcome {
            applied: state.applied,
            applied_term: state.applied_term,
            conf_changes: Vec::new(),
            range_change,
            halted: state.halted.is_some(),
        };
        done.push(RegionOutcome { region, generation, outcome });
        self.note_replayed(region);
    }

    /// Ends the Region's replay once it is complete, or can go no further.
    fn note_replayed(&mut self, region: RegionId) {
        let Some(state) = self.regions.get_mut(&region) else { return };
        let Some(last) = state.replay_to else { return };
        if state.applied >= last || state.halted.is_some() || state.has_left() {
            state.replay_to = None;
            self.ranges.lock().set_phase(region, Phase::Settled);
        }
    }

    fn write_synced(&self, changes: Vec<Modify>) {
        if let Err(error) = self.engine.write(WriteBatch { changes }, Durability::Synced) {
            failure::fatal(&error);
        }
    }
}

type EntriesOfRegion = (RegionId, Generation, Vec<CommittedEntry<Waiter>>);

/// Keeps the first `count` entries in `work` and returns the rest.
fn split_off(work: &mut Vec<EntriesOfRegion>, mut count: usize) -> Vec<EntriesOfRegion> {
    let Some(at) = work.iter().position(|(_, _, entries)| {
        let is_split = entries.len() > count;
        count -= if is_split { 0 } else { entries.len() };
        is_split
    }) else {
        return Vec::new();
    };
    let mut later = work.split_off(at);
    let (region, generation, entries) = &mut later[0];
    if count > 0 {
        let first = entries.drain(..count).collect();
        work.push((*region, *generation, first));
    }
    later
}

/// Applies one entry to `state` and `batch`.
fn apply_entry(
    state: &mut Replica,
    CommittedEntry { entry, waiters }: &CommittedEntry<Waiter>,
    batch: &mut ApplyBatch<'_>,
    dropped: &DroppedRanges,
) -> Applied {
    assert!(entry.index == state.applied.get() + 1, "entries are applied without a gap");
    let applied = match entry.get_entry_type() {
        EntryType::EntryNormal => {
            let (mut commands, mut results) = (0, Vec::with_capacity(waiters.len()));
            apply_normal(state, &entry.data, batch, dropped, |result| {
                commands += 1;
                // Keep results only if there are waiters.
                results.extend((!waiters.is_empty()).then_some(result));
            });
            Applied { commands, results, conf_change: None }
        }
        EntryType::EntryConfChangeV2 | EntryType::EntryConfChange => {
            let conf_change = Some(apply_conf_change(state, entry, batch));
            Applied { commands: 0, results: Vec::new(), conf_change }
        }
    };
    state.applied = LogIndex(entry.index);
    state.applied_term = Term(entry.term);
    applied
}

fn apply_normal(
    state: &Replica,
    data: &Bytes,
    batch: &mut ApplyBatch<'_>,
    dropped: &DroppedRanges,
    mut result: impl FnMut(RegionResult),
) {
    if data.is_empty() {
        return;
    }
    let (epoch, commands) = match codec::decode_sliced(data) {
        Ok(EntryPayload::Writes { epoch, commands }) => (epoch, commands),
        Ok(EntryPayload::Check) => {
            let (index, peers) = (state.applied.next(), state.region.peers.clone());
            return result(Ok(RegionReply::CheckApplied { index, peers }));
        }
        Ok(EntryPayload::Range { .. }) => panic!("a split or merge step is not marked as one"),
        Err(error) => panic!("this build cannot decode the entry: {error}"),
    };
    let region = &state.region;
    let is_stale = epoch.version != region.epoch.version && !planted!(EpochUnchecked);
    let one = |command: &WriteCommand| {
        if is_stale {
            return Err(RegionError::epoch_not_match(region));
        }
        if !command.is_inside(&region.range) {
            return Err(RegionError::KeyNotInRegion { region: region.id });
        }
        let reply = batch.apply(command).map_err(failure::malformed_or_fatal)?;
        if let (WriteCommand::DropRange { range }, WriteReply::Done) = (command, &reply) {
            dropped.doubt(range);
        }
        Ok(RegionReply::Write(reply))
    };
    commands.iter().map(one).for_each(result);
}

fn apply_conf_change(
    state: &mut Replica,
    entry: &Entry,
    batch: &mut ApplyBatch<'_>,
) -> AppliedConfChange {
    let mut change = ConfChangeV2::default();
    if !entry.data.is_empty() {
        let merged = change.merge_from_bytes(&entry.data);
        assert!(merged.is_ok(), "cannot decode the membership change: {merged:?}");
    }
    let changes: Vec<PeerChange> = if change.context.is_empty() {
        Vec::new()
    } else {
        codec::decode(&change.context).expect("invariant: written by `conf_change`")
    };
    state.region = after_entry(&state.region, &changes).into();
    batch.push(state.replica_row());
    AppliedConfChange { change, region: Region::clone(&state.region) }
}
