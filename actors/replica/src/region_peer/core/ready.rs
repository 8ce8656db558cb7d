//! Turns raft-rs's Ready into outputs. The order is required for safety:
//!
//! 1. A leader's messages are sent immediately, so that followers write in parallel with it (Raft
//!    thesis 10.2.1). raft-rs returns a follower's responses separately; they wait for step 3. So
//!    do the first messages of a sole voter, which wins its election before the term is durable.
//!    After a crash it would lead the same term again, and write different entries with indexes
//!    and terms that a learner already has.
//! 2. Entries, votes and terms are persisted.
//! 3. Once they are durable, the responses that depend on them are sent and more entries commit.
//! 4. Committed entries are applied. raft-rs 0.7 releases only those that are persisted locally, and
//!    `late_sync.rs` adds those that a majority has persisted without this leader.
//!
//! A commit index is normally not worth a write, unless it may commit a step of a split or merge.
//! That write is queued before the step is applied, and so before anything that a child logs. After a
//! crash, the Store can therefore repeat the step without a leader.
use super::serde_raft;
use super::{
    ApplyOutcome, CommittedEntry, Delegate, Input, Output, RegionCore, Steps, lease::Lease,
};
use raft::StateRole;
use raft::eraftpb::{Entry, Message, MessageType};
use serde::{Deserialize, Serialize};
use troupe_storage::raft_log::RegionLogWrite;
use troupe_types::error::UnknownReason;
use troupe_types::support::Pledge;
use troupe_types::{Moment, PeerId, RegionError, Term};

/// A Ready whose write is not durable yet.
#[derive(Serialize, Deserialize)]
pub(super) struct Unpersisted {
    number: u64,
    /// The term that this write persists.
    term: Term,
    needs_sync: bool,
    pledge: Option<Pledge>,
    #[serde(with = "serde_raft")]
    messages: Vec<Message>,
    /// Since when the others have committed entries that this replica lacks, with this write next in line.
    overtaken_at: Option<Moment>,
}

impl<W> RegionCore<W> {
    pub(super) fn on_flush(&mut self, out: &mut Vec<Output<W>>) {
        if self.is_leader() && self.role == StateRole::Leader && self.ask_for_pledges_if_supported()
        {
            if !planted!(BothLeases) {
                self.lease.suspend();
                out.push(Output::Lease(Moment(0)));
            }
            self.ping();
        }
        self.throttle_full_disks();
        self.retry_fetches(out);
        self.seal_or_cancel(out);
        if !self.waits_for_last_entry() {
            self.submit_proposals(out);
        }
        self.submit_reads();
        self.resume_transfer();
        self.drain_ready(out);
        // If the term's first commit happened in this batch, waiting readers can now proceed.
        self.submit_reads();
        self.drain_ready(out);
        self.ask_for_commit(out);
        self.send_collected_if_due(out);
        self.maybe_generate_snapshot(out);
        self.drop_refused_snapshots(out);
        self.publish(out);
        self.publish_backing(out);
        self.report(out);
        self.rest_if_unused(out);
        self.evict_entries();
        self.begin_doze();
    }

    pub(super) fn drain_ready(&mut self, out: &mut Vec<Output<W>>) {
        self.on_role(out);
        while self.node.has_ready() {
            self.on_ready(out);
            self.on_role(out);
        }
        self.release_unsynced(out);
    }

    fn on_ready(&mut self, out: &mut Vec<Output<W>>) {
        let is_unread = self.leaves_entries_unread();
        self.node.store().leave_unread(is_unread);
        let (number, mut ready) = self.node.ready();
        self.node.store().leave_unread(false);
        let has_snapshot = !ready.snapshot().is_empty();
        let mut answers = ready.take_persisted_messages();
        if self.durable_term == self.term() {
            self.send(ready.take_messages(), out);
        } else {
            answers.extend(ready.take_messages());
        }
        if planted!(SendBeforePersist) {
            self.send(std::mem::take(&mut answers), out);
        }
        let committed_before = self.node.store().hard_state().commit;
        if let Some(hard_state) = ready.hs() {
            self.node.mut_store().set_hard_state(hard_state.clone());
        }
        let mut write = RegionLogWrite::default();
        if has_snapshot {
            self.send_collected(out);
            let metadata = ready.snapshot().get_metadata().clone();
            write.reset_to = self.accept_snapshot(&metadata, out);
        }
        self.respond_to_heartbeats(&mut answers, out);
        let commits_step = self.node.store().hard_state().commit > committed_before
            && self.node.store().may_have_step_after(committed_before)
            && !planted!(ParentCommitVolatile);
        let pledge = self.pledged.take_unwritten();
        write.pledge = pledge.filter(|_| !planted!(PledgeNotSynced));
        let needs_sync = has_snapshot
            || commits_step
            || pledge.is_some()
            || ready.must_sync()
            || !ready.entries().is_empty();
        write.entries = ready.take_entries();
        self.node.mut_store().append(&write.entries);
        let reads = ready.take_read_states();
        let committed = ready.take_committed_entries();
        self.node.advance_append_async(ready);
        let (term, overtaken_at) = (self.term(), None);
        let unpersisted =
            Unpersisted { number, term, needs_sync, pledge, messages: answers, overtaken_at };
        self.persist(unpersisted, write, out);
        self.release(committed, is_unread, out);
        self.on_read_states(reads, out);
    }

    fn persist(
        &mut self,
        unpersisted: Unpersisted,
        mut write: RegionLogWrite,
        out: &mut Vec<Output<W>>,
    ) {
        let number = unpersisted.number;
        if !unpersisted.needs_sync && self.unpersisted.is_empty() {
            // A new commit index alone is not worth a sync: it is relearned after a crash.
            self.send(unpersisted.messages, out);
            self.node.on_persist_ready(number);
            return;
        }
        if unpersisted.needs_sync {
            write.hard_state = Some(self.node.store().hard_state().clone());
            let persist = Output::Persist { number, write };
            match &mut self.snapshots.installing {
                Some(held) => held.push(persist),
                None => out.push(persist),
            }
        }
        self.unpersisted.push_back(unpersisted);
    }

    pub(super) fn on_persisted(&mut self, number: u64, out: &mut Vec<Output<W>>) {
        assert!(number > self.persisted_number, "a write became durable twice");
        self.persisted_number = number;
        let mut last = None;
        while let Some(first) = self.unpersisted.front() {
            if first.number > number && first.needs_sync {
                break;
            }
            if let Some(first) = self.unpersisted.pop_front() {
                last = Some(first.number);
                self.durable_term = first.term;
                self.pledged.durable = first.pledge.or(self.pledged.durable);
                self.send(first.messages, out);
            }
        }
        if let Some(last) = last {
            self.node.on_persist_ready(last);
            self.note_applied();
        }
    }

    pub(super) fn has_unpersisted_entries(&self) -> bool {
        let log = &self.node.raft.raft_log;
        log.last_index() > log.persisted
    }

    /// Returns whether only this leader's disk is stalled: for an election timeout, the others have had
    /// entries committed that it has not persisted, and it has finished no write. If all disks are slow,
    /// or the quorum needs this replica, another leader would do no better.
    pub(super) fn is_stalled_alone(&self) -> bool {
        let overtaken_at = self.unpersisted.front().and_then(|first| first.overtaken_at);
        overtaken_at.is_some_and(|at| self.now.since(at) >= self.options.election_timeout())
    }

    pub(super) fn note_if_overtaken(&mut self) {
        let log = &self.node.raft.raft_log;
        if let Some(first) = self.unpersisted.front_mut()
            && log.committed > log.persisted
        {
            first.overtaken_at.get_or_insert(self.now);
        }
    }

    /// Advances raft-rs's applied index, which must not pass the persisted index. Snapshots and
    /// a leader's entries may be applied before they are persisted.
    pub(super) fn note_applied(&mut self) {
        let log = &self.node.raft.raft_log;
        let applied = self.applied.get().min(log.persisted).min(log.committed);
        if applied > log.applied {
            self.node.advance_apply_to(applied);
        }
    }

    /// Sends messages, routing snapshots separately.
    pub(super) fn send(&mut self, messages: Vec<Message>, out: &mut Vec<Output<W>>) {
        let mut outgoing = Vec::with_capacity(messages.len());
        for mut message in messages {
            let id = PeerId(message.to);
            let known = self.region().peer(id).or_else(|| self.unknown_peers.get(&id).copied());
            let Some(to) = known else { continue };
            if message.get_msg_type() == MessageType::MsgSnapshot {
                self.send_snapshot(to, message, out);
            } else if message.get_msg_type() == MessageType::MsgTimeoutNow
                && self.must_delay_transfer()
            {
                self.is_transfer_delayed = true;
            } else {
                self.withhold_entries(&mut message);
                outgoing.push((to, message));
            }
        }
        if !outgoing.is_empty() {
            out.push(Output::Send(outgoing));
        }
    }

    pub(super) fn apply(&mut self, entries: Vec<Entry>, out: &mut Vec<Output<W>>) {
        let mut committed = Vec::with_capacity(entries.len());
        for entry in entries {
            let resolution = self.proposals.on_committed(&entry);
            let overtaken = resolution.overtaken.into_iter();
            out.extend(overtaken.map(|w| Output::Reply(w, Err(RegionError::StaleCommand))));
            if let Some(sent) = resolution.sent {
                self.proposals.commit_time = self.now.since(sent);
                self.renew_lease(Term(entry.term), sent, out);
            }
            committed.push(CommittedEntry { entry, waiters: resolution.waiters });
        }
        if !committed.is_empty() {
            out.push(Output::Apply(committed));
        }
    }

    pub(super) fn on_applied(&mut self, outcome: ApplyOutcome, out: &mut Vec<Output<W>>) {
        assert!(outcome.applied >= self.applied, "the applied index went back");
        // A snapshot accepted in the meantime already includes these changes and later ones. It
        // also replaces any entry that could not be applied. raft-rs adopts the snapshot's members
        // on receipt, before the flush that starts the installation.
        let is_overtaken = self.snapshots.installing.is_some() || self.node.raft.snap().is_some();
        for applied in outcome.conf_changes.into_iter().filter(|_| !is_overtaken) {
            let state = self.node.apply_conf_change(&applied.change);
            assert!(state.is_ok(), "raft-rs rejected a committed membership change: {state:?}");
            self.node.mut_store().set_region(applied.region);
            self.members_changed = self.now;
            self.report_due = true;
            // The old members' pledges need not overlap a majority of the next change's.
            self.publish_backing(out);
        }
        self.applied = outcome.applied;
        self.applied_term = outcome.applied_term;
        self.steps.pending.take_if(|step| *step <= outcome.applied);
        self.steps.raw_files.take_if(|index| *index <= outcome.applied);
        if let Some(region) = outcome.range_change.filter(|_| !is_overtaken) {
            self.node.mut_store().set_region(region);
            self.report_due = true;
            // Readers must see the new range before the lease is renewed.
            self.publish(out);
        }
        self.note_applied();
        self.permit_reads(out);
        if outcome.halted && !self.halted && !is_overtaken {
            self.halt(out);
        }
        self.on_backlog_applied(out);
        if !self.region().is_joint() && !self.node.raft.has_pending_conf() {
            let region = self.region().clone();
            for waiter in std::mem::take(&mut self.conf_waiters) {
                let reply = troupe_types::request::RegionReply::Admin(region.clone());
                out.push(Output::Reply(waiter, Ok(reply)));
            }
        }
        if self.has_left() {
            self.destroy(out);
        }
    }

    pub(super) fn destroy(&mut self, out: &mut Vec<Output<W>>) {
        self.destroyed = true;
        out.push(Output::Lease(Moment(0)));
        self.refuse_reads(&self.not_leader(), out);
        self.fail_all_proposals(UnknownReason::PeerRemoved, out);
        for waiter in std::mem::take(&mut self.conf_waiters) {
            let reply = troupe_types::request::RegionReply::Admin(self.region().clone());
            out.push(Output::Reply(waiter, Ok(reply)));
        }
        out.push(Output::Destroy);
    }

    /// Rejects input after destruction. It has no effect, so the sender may retry elsewhere.
    pub(super) fn refuse(&self, input: Input<W>, out: &mut Vec<Output<W>>) {
        let Some(waiter) = input.into_waiter() else { return };
        let error = RegionError::RegionNotFound { region: self.region().id, store: self.me.store };
        out.push(Output::Reply(waiter, Err(error)));
    }

    /// Handles a change of Raft role, if there was one.
    pub(super) fn on_role(&mut self, out: &mut Vec<Output<W>>) {
        let role = self.node.raft.state;
        // A leader may have lost a term and won the next one within a batch.
        let is_same_term = role != StateRole::Leader || self.lease.term() == self.term();
        if role == self.role && is_same_term {
            return;
        }
        let was_leader = self.role == StateRole::Leader;
        self.role = role;
        if was_leader {
            self.lease = Lease::default();
            self.steps = Steps::default();
            out.push(Output::Lease(Moment(0)));
            // Even a confirmed read could now see entries that the new leader has not applied.
            self.refuse_reads(&self.not_leader(), out);
            self.stop_sending_snapshots(out);
            let error = RegionError::OutcomeUnknown { why: UnknownReason::LeaderChanged };
            let waiters = std::mem::take(&mut self.conf_waiters);
            out.extend(waiters.into_iter().map(|w| Output::Reply(w, Err(error.clone()))));
        }
        if role == StateRole::Leader {
            self.lease = Lease::of_term(self.term());
            self.pledge_to_self();
            self.led_since = self.now;
            self.report_due = true;
        }
        let name = match role {
            StateRole::Leader => "leader",
            StateRole::Follower => "follower",
            StateRole::Candidate => "candidate",
            StateRole::PreCandidate => "pre-candidate",
        };
        out.push(Output::Role { role: name, term: self.term() });
    }

    fn publish(&mut self, out: &mut Vec<Output<W>>) {
        let has_applied = self.applied_term == self.term() || planted!(NoopSkipped);
        let is_frozen = self.region().is_frozen() && !planted!(FrozenServes);
        let is_settled = has_applied && !self.halted && !is_frozen;
        let (region, may_serve) = (self.node.store().region(), self.is_leader() && is_settled);
        let (term, leader, halted) = (self.term(), self.leader(), self.halted);
        let is_same = |it: &Delegate| {
            (it.term, it.leader, it.may_serve, it.halted) == (term, leader, may_serve, halted)
                && it.region == *region
        };
        if !self.published.as_ref().is_some_and(is_same) {
            let delegate = Delegate { region: region.clone(), term, leader, may_serve, halted };
            self.published = Some(delegate.clone());
            out.push(Output::Publish(delegate));
        }
    }
}
