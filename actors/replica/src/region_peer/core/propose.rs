//! Validates writes, batches them into Raft entries and tracks them until their outcome is known.
//!
//! A proposal's outcome depends on what commits, not on a loss of leadership, so proposals are
//! tracked across terms. Terms never decrease along a log. Hence a committed entry of term T
//! * is the proposal with the same index and term, which is about to be applied;
//! * rules out every outstanding proposal from an earlier term, whatever its index, since that
//!   entry would have to follow one of term T ([`RegionError::StaleCommand`]).
//!
//! The index alone is not enough: a re-elected leader that lost entries 102 to 110 proposes at 103.
use super::storage::{CHECK, FILES, entry_context};
use super::{Output, RegionCore};
use raft::eraftpb::Entry;
use serde::{Deserialize, Serialize};
use std::collections::VecDeque;
use std::time::Duration;
use troupe_types::command::EntryPayload;
use troupe_types::error::{BusyReason, NotReadyReason, UnknownReason};
use troupe_types::{LogIndex, Moment, RegionEpoch, RegionError, Term, WriteCommand, codec};

/// This many concurrent writes never wait for each other: they would save too little.
const FEW_WRITES: usize = 2;

/// An uncommitted entry proposed by this replica.
#[derive(Serialize, Deserialize)]
struct Proposal<W> {
    term: Term,
    index: LogIndex,
    sent: Moment,
    waiters: Vec<W>,
}

/// The newest entry of writes that this replica has proposed.
#[derive(Clone, Copy, Serialize, Deserialize)]
struct LastEntry {
    term: Term,
    index: LogIndex,
    sent: Moment,
    writes: usize,
}

/// A write that has not been proposed yet.
#[derive(Serialize, Deserialize)]
struct Pending<W> {
    command: WriteCommand,
    /// The version that the command was checked against.
    version: u64,
    /// If set, the write may be proposed only in this term.
    term: Option<Term>,
    waiter: W,
}

/// Writes that have not been proposed yet, and proposed entries whose outcome is not yet known.
#[derive(Serialize, Deserialize)]
pub(super) struct Proposals<W> {
    pending: Vec<Pending<W>>,
    /// In the order proposed: terms never decrease, and indexes grow within a term.
    outstanding: VecDeque<Proposal<W>>,
    /// Number of waiters in `pending` and `outstanding`.
    in_flight: usize,
    last: Option<LastEntry>,
    /// How long the newest committed proposal took to commit.
    pub(super) commit_time: Duration,
}

impl<W> Default for Proposals<W> {
    fn default() -> Self {
        let (pending, outstanding) = (Vec::new(), VecDeque::new());
        Self { pending, outstanding, in_flight: 0, last: None, commit_time: Duration::ZERO }
    }
}

/// The proposals that a committed entry resolves.
pub(super) struct Resolution<W> {
    /// When the entry was proposed; `None` if another replica proposed it.
    pub sent: Option<Moment>,
    pub waiters: Vec<W>,
    /// Waiters of proposals that can no longer commit.
    pub overtaken: Vec<W>,
}

impl<W> Proposals<W> {
    pub(super) fn on_committed(&mut self, entry: &Entry) -> Resolution<W> {
        let mut resolution = Resolution { sent: None, waiters: Vec::new(), overtaken: Vec::new() };
        while let Some(first) = self.outstanding.front() {
            let is_match = (first.index.get(), first.term.get()) == (entry.index, entry.term);
            let is_open = match planted!(FateByIndex) {
                true => first.index.get() > entry.index,
                false => !is_match && first.term.get() >= entry.term,
            };
            if is_open {
                break;
            }
            let Some(first) = self.outstanding.pop_front() else { break };
            self.in_flight -= first.waiters.len();
            if is_match {
                resolution.sent = Some(first.sent);
                resolution.waiters = first.waiters;
                break;
            }
            resolution.overtaken.extend(first.waiters);
        }
        resolution
    }

    /// A snapshot replaced the log up to `through`. Returns the waiters of proposals that may be in it.
    pub(super) fn on_snapshot(&mut self, through: LogIndex) -> Vec<W> {
        let outstanding = std::mem::take(&mut self.outstanding).into_iter();
        let (lost, kept): (VecDeque<_>, VecDeque<_>) =
            outstanding.partition(|one| one.index <= through);
        self.outstanding = kept;
        let lost: Vec<W> = lost.into_iter().flat_map(|one| one.waiters).collect();
        self.in_flight -= lost.len();
        lost
    }

    pub(super) fn is_empty(&self) -> bool {
        self.pending.is_empty() && self.outstanding.is_empty()
    }

    pub(super) fn has_pending(&self) -> bool {
        !self.pending.is_empty()
    }

    /// Returns when the newest entry of writes was sent.
    pub(super) fn last_sent(&self) -> Moment {
        self.last.map_or(Moment(0), |last| last.sent)
    }

    pub(super) fn pending_bytes(&self) -> u64 {
        self.pending.iter().map(|it| it.command.approximate_bytes() as u64).sum()
    }

    pub(super) fn take_all(&mut self) -> Vec<W> {
        self.in_flight = 0;
        let pending = std::mem::take(&mut self.pending).into_iter().map(|one| one.waiter);
        let booked = std::mem::take(&mut self.outstanding).into_iter().flat_map(|one| one.waiters);
        pending.chain(booked).collect()
    }
}

impl<W> RegionCore<W> {
    pub(super) fn on_propose(
        &mut self,
        (epoch, term): (RegionEpoch, Option<Term>),
        command: WriteCommand,
        waiter: W,
        out: &mut Vec<Output<W>>,
    ) {
        if let Some(error) = self.propose_refusal(epoch, &command) {
            out.push(Output::Reply(waiter, Err(error)));
            return;
        }
        self.proposals.in_flight += 1;
        self.proposals.pending.push(Pending { command, version: epoch.version, term, waiter });
    }

    fn propose_refusal(&self, epoch: RegionEpoch, command: &WriteCommand) -> Option<RegionError> {
        let region = self.region();
        let bytes = command.approximate_bytes() as u64;
        if self.halted {
            return Some(self.region_halted());
        }
        if !self.is_leader() {
            return Some(self.not_leader());
        }
        if region.is_frozen() && !planted!(WritesBehindFreeze) {
            return Some(self.merging());
        }
        if epoch.version != region.epoch.version {
            return Some(RegionError::epoch_not_match(region));
        }
        if !command.is_inside(&region.range) {
            return Some(RegionError::KeyNotInRegion { region: region.id });
        }
        if bytes > self.options.max_entry_bytes {
            let limit = self.options.max_entry_bytes;
            return Some(RegionError::EntryTooLarge { actual: bytes, limit });
        }
        if self.node.raft.lead_transferee.is_some() {
            let why = NotReadyReason::TransferringLeader;
            return Some(RegionError::NotReady { region: region.id, why });
        }
        if command.stores_values()
            && let Some(store) = self.store_out_of_space()
        {
            return Some(RegionError::DiskFull { store });
        }
        let is_full =
            self.proposals.in_flight >= self.options.proposals || self.is_too_far_ahead_of_disk();
        (is_full || self.backlog.is_behind() || self.is_out_of_memory()).then_some(busy())
    }

    /// Returns whether the pending writes should wait until the last entry is applied, so that later
    /// writes can share their entry. Most of an entry's cost is fixed. Slow commits, as
    /// between distant zones, are not worth the wait.
    pub(super) fn waits_for_last_entry(&self) -> bool {
        let (proposals, options) = (&self.proposals, &self.options);
        let Some(last) = proposals.last.filter(|it| it.term == self.term()) else { return false };
        let pending = proposals.pending.iter().map(|it| writes_in(&it.command));
        self.is_leader()
            && last.index > self.applied
            && self.now.since(last.sent).max(proposals.commit_time) < options.batch_wait
            && proposals.in_flight.max(last.writes + pending.sum::<usize>()) > FEW_WRITES
            && proposals.pending.len() < options.batch_commands
            && proposals.pending_bytes() < options.batch_bytes as u64
    }

    /// Call after a flush. If writes are waiting for the last entry, returns when to flush again in
    /// case no other input arrives.
    pub fn batch_wait(&self) -> Option<Duration> {
        let is_waiting = self.steps.pending.is_none() && !self.proposals.pending.is_empty();
        is_waiting.then_some(self.options.batch_wait)
    }

    /// Batches the pending writes into entries and proposes them.
    pub(super) fn submit_proposals(&mut self, out: &mut Vec<Output<W>>) {
        if self.steps.pending.is_some() {
            return;
        }
        let pending = self.take_current_writes(out);
        let mut pending = pending.into_iter().peekable();
        while pending.peek().is_some() {
            let mut commands = Vec::new();
            let mut waiters = Vec::new();
            let mut bytes = 0;
            while let Some(next) = pending.peek() {
                let size = match &next.command {
                    WriteCommand::Ingest(_) => self.options.batch_bytes + 1,
                    command if command.copies_large_value() => self.options.batch_bytes,
                    command => command.approximate_bytes(),
                };
                let is_full = commands.len() >= self.options.batch_commands
                    || bytes + size > self.options.batch_bytes;
                if is_full && !commands.is_empty() {
                    break;
                }
                let Some(Pending { command, waiter, .. }) = pending.next() else { break };
                bytes += size;
                commands.push(command);
                waiters.push(waiter);
            }
            self.submit_entry(commands, waiters, out);
        }
    }

    /// Takes the pending writes, and rejects those whose term or version has passed.
    fn take_current_writes(&mut self, out: &mut Vec<Output<W>>) -> Vec<Pending<W>> {
        let mut pending = std::mem::take(&mut self.proposals.pending);
        let (term, version) = (self.term(), self.region().epoch.version);
        let is_stale = |one: &mut Pending<W>| {
            one.version != version || one.term.is_some_and(|only| only != term)
        };
        for stale in pending.extract_if(.., is_stale) {
            self.proposals.in_flight -= 1;
            let error = match stale.version == version {
                true => RegionError::StaleCommand,
                false => RegionError::epoch_not_match(self.region()),
            };
            out.push(Output::Reply(stale.waiter, Err(error)));
        }
        pending
    }

    fn submit_entry(
        &mut self,
        commands: Vec<WriteCommand>,
        waiters: Vec<W>,
        out: &mut Vec<Output<W>>,
    ) {
        let before = self.node.raft.raft_log.last_index();
        let last_value = self.node.store().last_value();
        let stores_values = commands.iter().any(WriteCommand::stores_values);
        if stores_values {
            self.node.mut_store().note_value(LogIndex(before + 1));
            self.throttle_full_disks();
        }
        let writes = commands.iter().map(writes_in).sum();
        let (context, has_raw_files) = match &commands[..] {
            [WriteCommand::Ingest(files)] => (vec![FILES], files.span.is_raw()),
            _ => (entry_context(stores_values), false),
        };
        let payload = EntryPayload::Writes { epoch: self.region().epoch, commands };
        let proposed = self.node.propose(context, codec::encode(&payload));
        let index = self.node.raft.raft_log.last_index();
        if proposed.is_ok() && index == before + 1 {
            let (term, index, sent) = (self.term(), LogIndex(index), self.now);
            self.proposals.outstanding.push_back(Proposal { term, index, sent, waiters });
            self.proposals.last = Some(LastEntry { term, index, sent, writes });
            if has_raw_files {
                // A follower shows the rows before its applied index does. Once a reader has seen them
                // there, a read here must wait for the entry. Transactional rows have a lock for that.
                self.steps.raw_files = Some(index);
                self.lease.suspend();
                out.push(Output::Lease(Moment(0)));
            }
            return;
        }
        assert!(index == before, "a rejected proposal leaves no entry");
        self.node.mut_store().note_value(last_value);
        self.proposals.in_flight -= waiters.len();
        let error = if self.is_leader() { busy() } else { self.not_leader() };
        out.extend(waiters.into_iter().map(|w| Output::Reply(w, Err(error.clone()))));
    }

    /// Appends the entry of a consistency check. Apply replies to `waiter`.
    pub(super) fn propose_check(&mut self, waiter: W, out: &mut Vec<Output<W>>) {
        let error = if self.halted {
            self.region_halted()
        } else if self.region().is_frozen() {
            self.merging()
        } else if self.steps.pending.is_some()
            || self.proposals.in_flight >= self.options.proposals
            || self.node.propose(vec![CHECK], codec::encode(&EntryPayload::Check)).is_err()
        {
            busy()
        } else {
            let (term, index) = (self.term(), LogIndex(self.node.raft.raft_log.last_index()));
            let proposal = Proposal { term, index, sent: self.now, waiters: vec![waiter] };
            self.proposals.in_flight += 1;
            return self.proposals.outstanding.push_back(proposal);
        };
        out.push(Output::Reply(waiter, Err(error)));
    }

    pub(super) fn fail_all_proposals(&mut self, why: UnknownReason, out: &mut Vec<Output<W>>) {
        let error = RegionError::OutcomeUnknown { why };
        let waiters = self.proposals.take_all();
        out.extend(waiters.into_iter().map(|w| Output::Reply(w, Err(error.clone()))));
    }
}

/// A gateway may have combined the puts of many clients.
fn writes_in(command: &WriteCommand) -> usize {
    match command {
        WriteCommand::RawWrite { changes } => changes.len(),
        WriteCommand::Stamped { command, .. } => writes_in(command),
        _ => 1,
    }
}

fn busy() -> RegionError {
    RegionError::ServerIsBusy { what: BusyReason::Proposals, backoff_ms: 5 }
}
