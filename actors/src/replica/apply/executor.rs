//! Executes Apply's tasks on the apply thread: builds one write batch from the entries, writes it,
//! then replies. No result is sent or published until the write has returned.
//!
//! If applying an entry panics, the batch is discarded and the entries are retried one at a time.
//! An entry that panics again durably marks its Region as halted. That incarnation of the replica
//! applies no more entries; other Regions continue. An entry that cannot be decoded also panics:
//! a newer build may have written and applied it, so skipping it would make the replicas diverge.
use super::ExpirySchedule;
use crate::replica::checker::PinnedSnapshots;
use crate::replica::region_peer::Waiter;
use crate::replica::region_peer::core::members::after_entry;
use crate::replica::region_peer::core::{AppliedConfChange, ApplyOutcome, CommittedEntry};
use crate::runtime::cell::ReplyTo;
use crate::runtime::env::{FaultPoint, Faults};
use crate::runtime::supervision::life::panic_message;
use bytes::Bytes;
use protobuf::Message as _;
use raft::eraftpb::{ConfChangeV2, Entry, EntryType};
use std::collections::BTreeMap;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use troupe_storage::apply::ApplyBatch;
use troupe_storage::engine::{Cf, Durability, KvEngine, Modify, WriteBatch};
use troupe_storage::failure;
use troupe_storage::region_state::{
    ApplyState, Halt, ReplicaState, apply_key, may_expire, may_expire_key, read_replica_state,
    replica_key,
};
use troupe_types::command::EntryPayload;
use troupe_types::request::{PeerChange, RegionReply, RegionResult};
use troupe_types::{
    Generation, LogIndex, PeerId, Region, RegionEpoch, RegionError, RegionId, StoreId, Term,
    UnixMillis, codec,
};

/// A write batch takes no more entries once its values and reply values reach this many bytes.
/// Even a small entry may read a large value and write it back.
const MAX_BATCH_BYTES: usize = 32 << 20;

/// A unit of work for the apply thread.
#[derive(Debug)]
pub enum Task {
    /// Starting RegionPeer → Apply: resume from this state.
    AdoptRegion(Adopted),
    /// RegionPeer → Apply: apply these entries in order. The reply is `Applied`.
    ApplyCommitted {
        region: RegionId,
        generation: Generation,
        entries: Vec<CommittedEntry<Waiter>>,
    },
    /// The replica's data was removed; ignore any entries that arrive later.
    Forget(RegionId),
    /// Store → Apply: quarantine a replica, or release it.
    SetQuarantine {
        region: RegionId,
        /// The reason for the quarantine, or `None` to release the replica.
        reason: Option<String>,
        /// Once the change is durable, receives the replica's id and epoch, if there is a replica.
        reply: ReplyTo<Option<(PeerId, RegionEpoch)>>,
    },
}

impl Task {
    /// Returns the Region whose other work this task is ordered with.
    #[must_use]
    pub fn region(&self) -> RegionId {
        match self {
            Self::AdoptRegion(adopted) => adopted.region.id,
            Self::ApplyCommitted { region, .. }
            | Self::Forget(region)
            | Self::SetQuarantine { region, .. } => *region,
        }
    }
}

/// State that a peer starts from.
#[derive(Clone, Debug)]
pub struct Adopted {
    pub generation: Generation,
    /// The Region descriptor as of `applied`.
    pub region: Region,
    pub applied: LogIndex,
    pub applied_term: Term,
    /// The entry that halted the replica, if any.
    pub halted: Option<Halt>,
}

/// The result of a round for one Region's peer.
#[derive(Debug)]
pub struct Done {
    pub region: RegionId,
    pub generation: Generation,
    pub outcome: ApplyOutcome,
}

/// State that Apply shares without messages: counters, the expiry schedule of raw values, and the
/// snapshots for consistency checks.
#[derive(Debug, Default)]
pub struct ApplyStats {
    pub commands: AtomicU64,
    pub entries: AtomicU64,
    /// Number of write batches.
    pub batches: AtomicU64,
    pub expiry: ExpirySchedule,
    pub pinned: PinnedSnapshots,
}

/// Applies committed entries to the engine and tracks each Region's applied state.
pub struct Executor {
    engine: Arc<dyn KvEngine>,
    faults: Arc<dyn Faults>,
    store: StoreId,
    figures: Arc<ApplyStats>,
    regions: BTreeMap<RegionId, Adopted>,
}

/// The result of applying a run of one Region's entries. Several runs may share a write batch, but
/// each reports its own applied index: raft-rs must get a membership change together with its index.
struct Round {
    entries: Vec<Applied>,
    applied: LogIndex,
    applied_term: Term,
    /// The earliest expiry time among the raw values written.
    first_end: Option<UnixMillis>,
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
        engine: Arc<dyn KvEngine>,
        faults: Arc<dyn Faults>,
        store: StoreId,
        figures: Arc<ApplyStats>,
    ) -> Self {
        Self { engine, faults, store, figures, regions: BTreeMap::new() }
    }

    /// Runs `tasks` in order. Consecutive entries share a write batch.
    pub fn run(&mut self, tasks: Vec<Task>) -> Vec<Done> {
        let mut done = Vec::new();
        let mut together = Vec::new();
        for task in tasks {
            match task {
                Task::ApplyCommitted { region, generation, entries } => {
                    together.push((region, generation, entries));
                }
                Task::AdoptRegion(adopted) => {
                    self.entries(std::mem::take(&mut together), &mut done);
                    self.adopt(adopted);
                }
                Task::Forget(region) => {
                    self.entries(std::mem::take(&mut together), &mut done);
                    self.regions.remove(&region);
                    self.figures.expiry.forget(region);
                }
                Task::SetQuarantine { region, reason, reply } => {
                    self.entries(std::mem::take(&mut together), &mut done);
                    reply.send(self.set_quarantine(region, reason));
                }
            }
        }
        self.entries(together, &mut done);
        done
    }

    fn adopt(&mut self, adopted: Adopted) {
        let region = adopted.region.id;
        match may_expire(self.engine.as_ref(), region) {
            Ok(true) => self.figures.expiry.note_unknown(region),
            Ok(false) => {}
            Err(error) => failure::fatal(&error),
        }
        self.regions.insert(region, adopted);
    }

    fn entries(&mut self, mut work: Vec<EntriesOfRegion>, done: &mut Vec<Done>) {
        while !work.is_empty() {
            let touched = work.iter().filter_map(|(region, ..)| self.regions.get(region).cloned());
            let before: Vec<Adopted> = touched.collect();
            let attempt = catch_unwind(AssertUnwindSafe(|| self.attempt(&work)));
            let Ok((batch, applied, count)) = attempt else {
                self.regions.extend(before.into_iter().map(|state| (state.region.id, state)));
                return self.one_by_one(work, done);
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
            if self.figures.expiry.take_none_expire(*region) {
                let row = codec::encode(&false);
                batch.put_raw_cf(Cf::Raft, may_expire_key(*region), row.into());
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
                if state.halted.is_some() || committed.entry.index <= state.applied.get() {
                    round.push(Applied { commands: 0, results: Vec::new(), conf_change: None });
                    continue;
                }
                self.faults.hit(FaultPoint::Apply, *region);
                round.push(apply_entry(state, committed, &mut batch, self.store));
            }
            count += round.len();
            let row = codec::encode(&apply_state(state));
            batch.put_raw_cf(Cf::Raft, apply_key(*region), row.into());
            let (applied, applied_term) = (state.applied, state.applied_term);
            let first_end = batch.take_earliest_expiry();
            if first_end.is_some() {
                let row = codec::encode(&true);
                batch.put_raw_cf(Cf::Raft, may_expire_key(*region), row.into());
            }
            all.push(Some(Round { entries: round, applied, applied_term, first_end }));
        }
        (batch.finish(), all, count)
    }

    fn write(&self, batch: WriteBatch) {
        self.figures.batches.fetch_add(1, Ordering::Relaxed);
        if let Err(error) = self.engine.write(batch, Durability::Buffered) {
            failure::fatal(&error);
        }
    }

    /// Replies to the waiters and appends each Region's outcome to `done`.
    fn finish(&self, work: Vec<EntriesOfRegion>, rounds: Vec<Option<Round>>, done: &mut Vec<Done>) {
        for ((region, generation, entries), round) in work.into_iter().zip(rounds) {
            let Some(state) = self.regions.get(&region) else { continue };
            let Some(round) = round else { continue };
            if let Some(end) = round.first_end {
                self.figures.expiry.note(region, end);
            }
            let mut conf_changes = Vec::new();
            self.figures.entries.fetch_add(entries.len() as u64, Ordering::Relaxed);
            for (committed, one) in entries.into_iter().zip(round.entries) {
                self.figures.commands.fetch_add(one.commands as u64, Ordering::Relaxed);
                conf_changes.extend(one.conf_change);
                // A halted Region has no results. Dropping a waiter signals an unknown outcome.
                for (waiter, result) in committed.waiters.into_iter().zip(one.results) {
                    waiter.send(result);
                }
            }
            let outcome = ApplyOutcome {
                applied: round.applied,
                applied_term: round.applied_term,
                conf_changes,
                halted: state.halted.is_some(),
            };
            done.push(Done { region, generation, outcome });
        }
    }

    /// Isolates the entry that panics.
    fn one_by_one(&mut self, work: Vec<EntriesOfRegion>, done: &mut Vec<Done>) {
        for (region, generation, entries) in work {
            for committed in entries {
                let index = LogIndex(committed.entry.index);
                let term = Term(committed.entry.term);
                let crc = crc32c::crc32c(&committed.entry.data);
                let before = self.regions.get(&region).cloned();
                let one = vec![(region, generation, vec![committed])];
                match catch_unwind(AssertUnwindSafe(|| self.attempt(&one))) {
                    Ok((batch, applied, _)) => {
                        self.write(batch);
                        self.finish(one, applied, done);
                    }
                    Err(panic) => {
                        let message = panic_message(panic.as_ref());
                        let halt = Halt { index, term, crc32c: crc, message };
                        if let Some(state) = before {
                            self.halt(state, halt);
                        }
                        self.finish(one, Vec::new(), done);
                        self.report_halt(region, generation, done);
                    }
                }
            }
        }
    }

    fn halt(&mut self, mut state: Adopted, halt: Halt) {
        tracing::error!(
            region = %state.region.id, index = %halt.index, term = %halt.term, crc = halt.crc32c,
            panic = %halt.message,
            "an entry cannot be applied: the Region is halted on this Store"
        );
        state.halted = Some(halt);
        let row = codec::encode(&apply_state(&state));
        self.write_synced(vec![Modify::Put(Cf::Raft, apply_key(state.region.id), row.into())]);
        self.regions.insert(state.region.id, state);
    }

    fn report_halt(&self, region: RegionId, generation: Generation, done: &mut Vec<Done>) {
        let Some(state) = self.regions.get(&region) else { return };
        let outcome = ApplyOutcome {
            applied: state.applied,
            applied_term: state.applied_term,
            conf_changes: Vec::new(),
            halted: true,
        };
        done.push(Done { region, generation, outcome });
    }

    /// Returns the Region's replica, if the Store has one. A replica that never had data gets no
    /// quarantine row: it stays out of service until the node restarts.
    fn set_quarantine(
        &mut self,
        region: RegionId,
        reason: Option<String>,
    ) -> Option<(PeerId, RegionEpoch)> {
        self.regions.remove(&region);
        let found = self.replica_state(region)?;
        let member = found.member();
        let (ReplicaState::Normal { peer, region: descriptor }
        | ReplicaState::Quarantined { peer, region: descriptor, .. }) = found
        else {
            return member;
        };
        let state = match reason {
            Some(reason) => {
                tracing::warn!(%region, store = %self.store, reason, "replica quarantined");
                ReplicaState::Quarantined { peer, region: descriptor, reason }
            }
            None => {
                tracing::info!(%region, store = %self.store, "replica released from quarantine");
                ReplicaState::Normal { peer, region: descriptor }
            }
        };
        let row = codec::encode(&state);
        self.write_synced(vec![Modify::Put(Cf::Raft, replica_key(region), row.into())]);
        member
    }

    fn replica_state(&self, region: RegionId) -> Option<ReplicaState> {
        match read_replica_state(self.engine.as_ref(), region) {
            Ok(state) => state,
            Err(error) => failure::fatal(&error),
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

fn apply_state(state: &Adopted) -> ApplyState {
    ApplyState {
        applied: state.applied,
        applied_term: state.applied_term,
        halted: state.halted.clone(),
    }
}

/// Applies one entry to `state` and `batch`.
fn apply_entry(
    state: &mut Adopted,
    CommittedEntry { entry, waiters }: &CommittedEntry<Waiter>,
    batch: &mut ApplyBatch<'_>,
    store: StoreId,
) -> Applied {
    assert!(entry.index == state.applied.get() + 1, "entries are applied without a gap");
    let applied = match entry.get_entry_type() {
        EntryType::EntryNormal => {
            let (mut commands, mut results) = (0, Vec::with_capacity(waiters.len()));
            normal(state, &entry.data, batch, |result| {
                commands += 1;
                // Keep results only if there are waiters.
                results.extend((!waiters.is_empty()).then_some(result));
            });
            Applied { commands, results, conf_change: None }
        }
        EntryType::EntryConfChangeV2 | EntryType::EntryConfChange => {
            let conf_change = Some(members(state, entry, batch, store));
            Applied { commands: 0, results: Vec::new(), conf_change }
        }
    };
    state.applied = LogIndex(entry.index);
    state.applied_term = Term(entry.term);
    applied
}

fn normal(
    state: &Adopted,
    data: &Bytes,
    batch: &mut ApplyBatch<'_>,
    result: impl FnMut(RegionResult),
) {
    if data.is_empty() {
        return;
    }
    let EntryPayload::Writes { epoch, commands } = codec::decode(data)
        .unwrap_or_else(|error| panic!("this build cannot decode the entry: {error}"))
    else {
        return;
    };
    let region = &state.region;
    let is_stale = epoch.version != region.epoch.version && !planted!(EpochUnchecked);
    let one = |command: &troupe_types::WriteCommand| {
        if is_stale {
            return Err(RegionError::epoch_not_match(region));
        }
        if !command.is_inside(&region.range) {
            return Err(RegionError::KeyNotInRegion { region: region.id });
        }
        match batch.apply(command) {
            Ok(reply) => Ok(RegionReply::Write(reply)),
            Err(error) if error.is_deterministic() => {
                Err(RegionError::Malformed { what: error.to_string() })
            }
            Err(error) => failure::fatal(&error),
        }
    };
    commands.iter().map(one).for_each(result);
}

fn members(
    state: &mut Adopted,
    entry: &Entry,
    batch: &mut ApplyBatch<'_>,
    store: StoreId,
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
    state.region = after_entry(&state.region, &changes);
    if let Some(me) = state.region.peer_on(store) {
        let row = ReplicaState::Normal { peer: me.id, region: state.region.clone() };
        batch.put_raw_cf(Cf::Raft, replica_key(state.region.id), codec::encode(&row).into());
    }
    AppliedConfChange { change, region: state.region.clone() }
}
