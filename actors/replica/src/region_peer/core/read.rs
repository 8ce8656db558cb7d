//! Linearizable reads without a lease: ReadIndex (Raft thesis 6.4).
//!
//! All reads in a batch share one round of heartbeats. The round's context is (term, number),
//! generated only by the leader and never reused. raft-rs identifies a read by its context alone,
//! so with a reused context a delayed heartbeat response from an *earlier* round could confirm a
//! *later* read. For the same reason a replica never forwards its readers' contexts: followers get
//! the index from the leader with an ordinary request.
use super::{Output, RegionCore};
use raft::ReadState;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, VecDeque};
use troupe_types::support::PledgeNote;
use troupe_types::{LogIndex, Moment, RegionError, Term};

/// A pending read and its deadline.
#[derive(Serialize, Deserialize)]
pub(super) struct Reader<W> {
    pub deadline: Moment,
    pub waiter: W,
}

#[derive(Serialize, Deserialize)]
struct Round<W> {
    term: Term,
    number: u64,
    sent: Moment,
    readers: Vec<Reader<W>>,
}

/// Reads in progress.
#[derive(Serialize, Deserialize)]
pub(super) struct Reads<W> {
    /// Waiting for the next flush, or for the first commit of a new term.
    unsent: Vec<Reader<W>>,
    /// Waiting for confirmation by a majority.
    rounds: VecDeque<Round<W>>,
    /// Waiting for this replica to apply an index.
    applying: BTreeMap<LogIndex, Vec<Reader<W>>>,
    last_number: u64,
    /// The last index whose commit this replica has announced for a reader, or asked its leader to.
    asked_for: LogIndex,
}

impl<W> Default for Reads<W> {
    fn default() -> Self {
        Self {
            unsent: Vec::new(),
            rounds: VecDeque::new(),
            applying: BTreeMap::new(),
            last_number: 0,
            asked_for: LogIndex(0),
        }
    }
}

impl<W> Reads<W> {
    pub(super) fn is_empty(&self) -> bool {
        self.unsent.is_empty() && self.rounds.is_empty() && self.applying.is_empty()
    }
}

/// Encodes a read context: term and number, big-endian.
fn context(term: Term, number: u64) -> Vec<u8> {
    [term.get().to_be_bytes(), number.to_be_bytes()].concat()
}

impl<W> RegionCore<W> {
    pub(super) fn on_read_index(&mut self, reader: Reader<W>, out: &mut Vec<Output<W>>) {
        let refusal = if self.halted {
            Some(self.region_halted())
        } else if !self.is_leader() {
            Some(self.not_leader())
        } else {
            (self.region().is_frozen() && !planted!(FrozenServes)).then(|| self.merging())
        };
        match refusal {
            Some(error) => out.push(Output::Reply(reader.waiter, Err(error))),
            None if planted!(NoopSkipped) && !self.node.raft.commit_to_current_term() => {
                let known = LogIndex(self.node.raft.raft_log.committed);
                self.on_await_applied(known, reader, out);
            }
            None => self.reads.unsent.push(reader),
        }
    }

    pub(super) fn on_await_applied(
        &mut self,
        index: LogIndex,
        reader: Reader<W>,
        out: &mut Vec<Output<W>>,
    ) {
        if self.halted {
            out.push(Output::Reply(reader.waiter, Err(self.region_halted())));
        } else if self.applied >= index {
            out.push(Output::Permit(reader.waiter, self.applied));
        } else {
            self.reads.applying.entry(index).or_default().push(reader);
        }
    }

    /// Announces the commit index without waiting for the followers, which saves a far one from asking for it.
    pub(super) fn on_await_committed(&mut self, reader: Reader<W>, out: &mut Vec<Output<W>>) {
        let index = LogIndex(self.node.raft.raft_log.committed);
        if self.is_leader() && index > self.reads.asked_for {
            self.reads.asked_for = index;
            self.ping();
        }
        self.on_await_applied(index, reader, out);
    }

    /// Asks the leader for a heartbeat if a reader waits for an entry that this follower has, but does not
    /// know to be committed. It would otherwise learn that only with the next write or regular heartbeat.
    pub(super) fn ask_for_commit(&mut self, out: &mut Vec<Output<W>>) {
        let Some(index) = self.reads.applying.keys().next_back().copied() else { return };
        let log = &self.node.raft.raft_log;
        let known = log.committed.max(self.reads.asked_for.get());
        if (known + 1..=log.persisted).contains(&index.get())
            && let Some(pledge) = self.binding_pledge()
            && pledge.term == self.term()
        {
            self.reads.asked_for = index;
            out.push(Output::Note(pledge.leader, PledgeNote::Reminder(pledge.term)));
        }
    }

    /// Drops readers whose deadline has passed: a lagging replica, or a new leader that cannot commit, may
    /// never serve them.
    pub(super) fn expire_reads(&mut self, out: &mut Vec<Output<W>>) {
        let now = self.now;
        let mut expire = |readers: &mut Vec<Reader<W>>| {
            let expired = readers.extract_if(.., |reader| reader.deadline <= now);
            refuse_all(expired, &RegionError::DeadlineExceeded, out);
        };
        expire(&mut self.reads.unsent);
        self.reads.applying.retain(|_, readers| {
            expire(readers);
            !readers.is_empty()
        });
    }

    /// Renews an idle leader's lease with a heartbeat round once half of the lease has elapsed.
    pub(super) fn renew_idle_lease(&mut self) {
        let is_fresh = self.lease.left(self.now) >= self.options.lease_length() / 2;
        let may_ask = self.may_start_round() && !self.lease.is_forfeited();
        let is_timed = self.lease.collected.is_none() || planted!(BothLeases);
        if is_timed && may_ask && !is_fresh && self.reads.rounds.is_empty() {
            self.start_round();
        }
    }

    /// Starts a round for this batch's reads.
    pub(super) fn submit_reads(&mut self) {
        if !self.reads.unsent.is_empty() && self.is_leader() && self.may_start_round() {
            self.start_round();
        }
    }

    /// A leader does not know the commit index until it has committed an entry in its own term. If there
    /// is only one voter, raft-rs confirms a round at once, even if that voter is not the leader.
    fn may_start_round(&self) -> bool {
        self.node.raft.commit_to_current_term() && !self.is_demoted()
    }

    fn start_round(&mut self) {
        if !planted!(ReadContextReused) || !self.reads.rounds.is_empty() {
            // Numbers must not repeat in a term, even after the replica has slept.
            self.reads.last_number = (self.reads.last_number + 1).max(self.started.0);
        }
        let round = Round {
            term: self.term(),
            number: self.reads.last_number,
            sent: self.now,
            readers: std::mem::take(&mut self.reads.unsent),
        };
        self.node.read_index(context(round.term, round.number));
        self.reads.rounds.push_back(round);
    }

    pub(super) fn on_read_states(&mut self, states: Vec<ReadState>, out: &mut Vec<Output<W>>) {
        for state in states {
            let is_match = |r: &Round<W>| context(r.term, r.number) == state.request_ctx;
            let Some(at) = self.reads.rounds.iter().position(is_match) else { continue };
            let index = LogIndex(state.index);
            // A round that a majority confirmed also confirms the rounds before it.
            let confirmed: Vec<_> = self.reads.rounds.drain(..=at).collect();
            for round in confirmed {
                assert!(round.term <= self.term(), "a read from a future term");
                self.renew_lease(round.term, round.sent, out);
                self.reads.applying.entry(index).or_default().extend(round.readers);
            }
        }
        self.permit_reads(out);
    }

    /// Issues permits to the readers whose index has now been applied.
    pub(super) fn permit_reads(&mut self, out: &mut Vec<Output<W>>) {
        while let Some(first) = self.reads.applying.first_entry() {
            if *first.key() > self.applied {
                return;
            }
            let applied = self.applied;
            out.extend(first.remove().into_iter().map(|r| Output::Permit(r.waiter, applied)));
        }
    }

    /// Fails every read with `error`, because this replica has stopped serving or leading.
    pub(super) fn refuse_reads(&mut self, error: &RegionError, out: &mut Vec<Output<W>>) {
        let Reads { unsent, rounds, applying, last_number, .. } = std::mem::take(&mut self.reads);
        self.reads.last_number = last_number;
        let rounds = rounds.into_iter().flat_map(|round| round.readers);
        let applying = applying.into_values().flatten();
        refuse_all(unsent.into_iter().chain(rounds).chain(applying), error, out);
    }

    pub(super) fn renew_lease(&mut self, term: Term, sent: Moment, out: &mut Vec<Output<W>>) {
        let is_changing = self.steps.suspend_lease();
        if !self.is_leader() || self.halted || is_changing {
            return;
        }
        if let Some(until) = self.lease.renew(term, sent, self.options.lease_length()) {
            out.push(Output::Lease(until));
        }
    }
}

fn refuse_all<W>(
    readers: impl Iterator<Item = Reader<W>>,
    error: &RegionError,
    out: &mut Vec<Output<W>>,
) {
    out.extend(readers.map(|reader| Output::Reply(reader.waiter, Err(error.clone()))));
}
