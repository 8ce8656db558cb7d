//! The logic of one Region replica: a pure state machine around raft-rs.
//!
//! ```text
//!  Input                     this core                         Output
//!  PeerTick ─────────┐   ┌──────────────────┐   ┌──► Send      (leader: before its own sync)
//!  Raft message ─────┤   │ propose  read    │   ├──► Persist   ──► EntriesPersisted comes back
//!  Propose, Read… ───┼──►│ members  lease   │──►├──► Apply     ──► EntriesApplied comes back
//!  EntriesPersisted ─┤   │ snapshots        │   ├──► InstallSnapshot, GenerateSnapshot, SendSnapshot
//!  EntriesApplied ───┤   │                  │   │
//!  Flush ────────────┘   │ ready ◄─ RawNode │   └──► Reply, Publish, Report, Compact, Destroy
//!                        └──────────────────┘
//! ```
//! Only `Flush` (the end of a mailbox batch) turns raft-rs's decisions into outputs; `ready.rs`
//! documents their required order. `W` is an opaque handle for replying to a request.
//!
//! | file | subject |
//! |---|---|
//! | `io.rs` | [`Input`] and [`Output`] |
//! | `propose.rs` | batching writes into entries, tracking proposals |
//! | `read.rs` | ReadIndex with leader-generated contexts, waiting for an applied index |
//! | `ready.rs` | turning raft-rs's Ready into outputs |
//! | `elections.rs` | when a replica campaigns, votes and steps down |
//! | `pledges.rs` | pledges, and leases by support between Stores |
//! | `sleep.rs` | when an idle replica rests and sleeps, and how it wakes |
//! | `admin.rs` | membership changes and leader transfer |
//! | `ranges.rs` | proposing the steps of splits and merges |
//! | `snapshots.rs` | requesting, sending, receiving and installing snapshots |
//! | `halted.rs` | a replica that cannot apply an entry |
//! | `plausible.rs` | rejecting messages that no correct replica would send |
//! | `backlog.rs`, `memory.rs` | committed entries waiting for Apply; the memory budget for entries |
//! | `heard.rs` | liveness and progress of other replicas |
//! | `room.rs` | replicas that are low on disk space |
//! | `report.rs` | reports to PD and status queries |
//! | `node.rs`, `log_reader.rs`, `recording.rs`, `serde_raft.rs` | saving and restoring the core for a replay |
//! | `lease.rs`, `members.rs`, `storage.rs`, `outline.rs` | pure helpers |
mod io;
pub mod lease;
pub mod members;
pub mod memory;
pub mod sleep;
pub mod storage;

mod admin;
mod backlog;
mod elections;
mod halted;
mod heard;
mod log_reader;
mod node;
mod outline;
mod plausible;
mod pledges;
mod propose;
mod ranges;
mod read;
mod ready;
mod recording;
mod report;
mod room;
mod serde_raft;
mod snapshots;

pub use io::{AppliedConfChange, ApplyOutcome, CommittedEntry, Delegate, Input, Output};
pub use log_reader::LogRead;
pub(super) use plausible::MISSED_COMMIT;

use crate::support::SupportView;
use backlog::Backlog;
use elections::SplitMix;
use heard::LastContact;
use lease::Lease;
use log_reader::LogReader;
use memory::EntryMemory;
use node::RaftNode;
use pledges::Pledged;
use propose::Proposals;
use raft::StateRole;
use raft::eraftpb::{Message, MessageType};
use ranges::Steps;
use read::{Reader, Reads};
use room::Throttle;
use serde::{Deserialize, Serialize};
use sleep::Rest;
use snapshots::Snapshots;
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;
use storage::{DurableState, PeerStorage};
use troupe_storage::raft_log::RaftLog;
use troupe_types::support::PledgeNote;
use troupe_types::{
    Key, LogIndex, Merge, Moment, Peer, PeerId, RAFT_INIT_TERM, Region, RegionEpoch, RegionError,
    StoreId, Term,
};

/// A replica's limits and timeouts.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct CoreOptions {
    /// Interval between ticks.
    pub tick: Duration,
    /// Ticks between heartbeats.
    pub heartbeat_ticks: u64,
    /// Minimum ticks without a leader before an election; randomised up to twice this value.
    pub election_ticks: u64,
    /// Lease duration; capped at 90% of (minimum election timeout - one tick).
    pub lease: Duration,
    /// Maximum size of a Raft entry.
    pub max_entry_bytes: u64,
    /// Maximum size of an append message.
    pub max_message_bytes: u64,
    /// Maximum append messages in flight to one replica.
    pub max_inflight_messages: usize,
    /// Maximum bytes proposed but not yet committed.
    pub max_uncommitted_bytes: u64,
    /// Maximum commands batched into one entry.
    pub batch_commands: usize,
    /// Maximum bytes of commands batched into one entry.
    pub batch_bytes: usize,
    /// Writes wait for the entry in flight only while commits take less than this.
    pub batch_wait: Duration,
    /// Maximum writes in flight.
    pub proposals: usize,
    /// Applied entries kept for slow followers.
    pub log_keep_entries: u64,
    /// Bytes of applied entries kept for slow followers.
    pub log_keep_bytes: u64,
    /// Bytes of entries kept after a snapshot until its receiver has caught up.
    pub log_after_snapshot: u64,
    /// Memory budget in bytes for the entries of all replicas on a Store.
    pub log_memory: u64,
    /// How long a replica may be silent before it is reported as down.
    pub down_after: Duration,
    /// Interval between reports to PD when nothing changes.
    pub report_interval: Duration,
    /// How long a replica must be idle before it sleeps.
    pub sleep_after: Duration,
}

impl CoreOptions {
    /// Returns the effective lease duration. Invariant: it is shorter than the time for which a
    /// replica withholds its vote after acknowledging the leader, even though that replica's
    /// election clock may be almost one tick ahead.
    #[must_use]
    pub fn lease_length(&self) -> Duration {
        let ticks = u32::try_from(self.election_ticks.saturating_sub(1)).unwrap_or(u32::MAX);
        self.lease.min(self.tick * ticks * 9 / 10)
    }

    /// Returns the time between a leader's heartbeats.
    #[must_use]
    pub fn heartbeat_interval(&self) -> Duration {
        self.tick * u32::try_from(self.heartbeat_ticks).unwrap_or(u32::MAX)
    }

    /// Returns the minimum time before a silent leader can be replaced.
    #[must_use]
    pub fn election_timeout(&self) -> Duration {
        self.tick * u32::try_from(self.election_ticks).unwrap_or(u32::MAX)
    }
}

/// The deterministic state machine of one replica.
#[derive(Serialize, Deserialize)]
pub struct RegionCore<W> {
    options: CoreOptions,
    me: Peer,
    node: RaftNode,
    rng: SplitMix,
    now: Moment,
    started: Moment,
    /// The replica does not vote before this time, because a timed lease may rely on what an
    /// earlier incarnation acknowledged.
    votes_from: Moment,
    #[serde(skip)]
    support: Arc<SupportView>,
    pledged: Pledged,
    rest: Rest,
    /// Randomised election timeout in ticks, and the term and role it was drawn for.
    election_ticks: usize,
    #[serde(with = "serde_raft")]
    last_timeout_key: (u64, StateRole),
    lease: Lease,
    applied: LogIndex,
    applied_term: Term,
    halted: bool,
    /// Bytes of entries accepted since the replica halted.
    halted_backlog: u64,
    /// When this replica last had a known leader.
    leader_known: Moment,
    destroyed: bool,
    proposals: Proposals<W>,
    reads: Reads<W>,
    snapshots: Snapshots<W>,
    backlog: Backlog,
    steps: Steps,
    /// The commit index that this replica started with.
    replay_to: LogIndex,
    /// Until when a new child or a former leader asks for votes with every tick.
    campaigns_until: Moment,
    /// A former leader's vote requests, kept for resending.
    #[serde(with = "serde_raft")]
    vote_requests: Vec<Message>,
    /// Readies whose writes are not yet durable, oldest first.
    unpersisted: VecDeque<ready::Unpersisted>,
    persisted_number: u64,
    /// The term that this replica would recover after a crash.
    durable_term: Term,
    conf_waiters: Vec<W>,
    /// Peers that have sent messages to this replica but are not in its descriptor.
    unknown_peers: BTreeMap<PeerId, Peer>,
    last_contact: BTreeMap<PeerId, LastContact>,
    /// Replicas that are low on disk space or catching up afterwards; see `room.rs`.
    throttled: BTreeMap<PeerId, Throttle>,
    published: Option<Delegate>,
    last_report: Moment,
    report_due: bool,
    /// The `down`, `pending` and `lacks_room` fields of the last report.
    reported_trouble: (Vec<PeerId>, Vec<PeerId>, bool),
    led_since: Moment,
    /// When the last membership change was applied.
    members_changed: Moment,
    /// The peer that transferred leadership to this replica, and the resulting term.
    received_lead_from: Option<(PeerId, Term)>,
    #[serde(with = "serde_raft")]
    role: StateRole,
}

impl<W> RegionCore<W> {
    /// Creates a replica from `state` at `now`. `seed` determines all its random choices.
    ///
    /// # Errors
    /// Fails if raft-rs finds the state inconsistent.
    pub fn new(
        options: CoreOptions,
        me: Peer,
        state: &DurableState,
        log: Arc<dyn RaftLog>,
        (now, seed): (Moment, u64),
    ) -> Result<Self, raft::Error> {
        let is_newborn =
            state.hard_state.vote == 0 && state.hard_state.term <= RAFT_INIT_TERM.get();
        let pledge = state.pledge.filter(|pledge| pledge.term.get() == state.hard_state.term);
        let may_vote = is_newborn || pledge.is_some();
        let memory = EntryMemory::new(options.log_memory);
        let storage =
            PeerStorage::new(LogReader::new(log), state, &memory, options.log_keep_bytes / 16);
        let mut core = Self {
            options,
            me,
            node: RaftNode::new(options, me.id.get(), state.applied.get(), storage)?,
            rng: SplitMix(seed),
            now,
            started: now,
            votes_from: if may_vote { now } else { now.after(options.election_timeout()) },
            support: Arc::default(),
            pledged: Pledged::recovered(state.pledge),
            rest: Rest::default(),
            election_ticks: 0,
            last_timeout_key: (u64::MAX, StateRole::Follower),
            lease: Lease::default(),
            applied: state.applied,
            applied_term: state.applied_term,
            halted: false,
            halted_backlog: 0,
            leader_known: now,
            destroyed: false,
            proposals: Proposals::default(),
            reads: Reads::default(),
            snapshots: Snapshots::default(),
            backlog: Backlog::new(state.applied, &memory),
            steps: Steps::default(),
            replay_to: LogIndex(state.hard_state.commit),
            campaigns_until: Moment(0),
            vote_requests: Vec::new(),
            unpersisted: VecDeque::new(),
            persisted_number: 0,
            durable_term: Term(state.hard_state.term),
            conf_waiters: Vec::new(),
            unknown_peers: BTreeMap::new(),
            last_contact: BTreeMap::new(),
            throttled: BTreeMap::new(),
            published: None,
            last_report: Moment(0),
            report_due: false,
            reported_trouble: (Vec::new(), Vec::new(), false),
            led_since: now,
            members_changed: now,
            received_lead_from: None,
            role: StateRole::Follower,
        };
        if let Some(pledge) = pledge.filter(|pledge| pledge.leader.id != me.id) {
            core.node.raft.leader_id = pledge.leader.id.get();
        }
        core.spread_elections();
        Ok(core)
    }

    /// Processes `input` at `now` and appends the resulting actions to `out`.
    pub fn step(&mut self, now: Moment, input: Input<W>, out: &mut Vec<Output<W>>) {
        assert!(now >= self.now, "the monotonic clock went back");
        self.now = now;
        if self.destroyed {
            return self.refuse(input, out);
        }
        self.note_use(&input);
        match input {
            Input::PeerTick => self.on_tick(out),
            Input::RaftReceived { from, epoch, is_halted, room, note, message } => {
                if let Some(why) = self.invalid_reason(from.id, &message) {
                    return out.push(Output::Refuse { from: from.id, why });
                }
                self.record_contact(from.id, (is_halted, room), &message);
                // Throttle before raft-rs responds with every entry the sender lacks.
                self.throttle_full_disks();
                self.forget_snapshot_request(from.id, is_halted);
                self.note_refused_snapshot(from.id, &message);
                self.before_message(from, note, out);
                self.on_message(from, epoch, (*message, note), out);
                self.note_progress(from.id);
            }
            Input::SnapshotReceived { from, message, manifest, folder } => {
                self.on_snapshot_received(from, message, (*manifest, folder), out);
            }
            Input::ProposeWrite { epoch, term, command, waiter } => {
                self.on_propose((epoch, term), command, waiter, out);
            }
            Input::ReadIndexQuery { deadline, waiter } => {
                self.on_read_index(Reader { deadline, waiter }, out);
            }
            Input::AppliedQuery { index, deadline, waiter } => {
                self.on_await_applied(index, Reader { deadline, waiter }, out);
            }
            Input::AdminRequest { command, planned_for, waiter } => {
                self.on_admin(command, planned_for, waiter, out)
            }
            Input::StatusQuery { waiter } => {
                out.push(Output::Describe(waiter, Box::new(self.status())))
            }
            Input::EntriesPersisted { number } => self.on_persisted(number, out),
            Input::EntriesApplied(outcome) => self.on_applied(outcome, out),
            Input::SnapshotBegun { index } => self.on_snapshot_begun(index),
            Input::SnapshotGenerated(made) => self.on_snapshot_generated(made, out),
            Input::SnapshotInstalled { index, term } => {
                self.on_snapshot_installed(index, term, out)
            }
            // raft-rs cannot take over another state, so the actor replaces this core instead.
            Input::SnapshotUnusable | Input::StateCreated => {}
            Input::SnapshotSent { to, index, ok } => self.on_snapshot_sent(to, index, ok),
            Input::StoreUnreachable { store } => self.on_unreachable(store),
            Input::LogMayBeCut { durable, is_nearly_full } => {
                self.on_cut_log(durable, is_nearly_full, out);
            }
            Input::LogIsLarge => self.node.mut_store().shorten_retention(true),
            Input::ReportNow => self.report_due = true,
            Input::StepAside { require_free_space } => self.on_step_aside(require_free_space, out),
            Input::Expelled { epoch } => self.on_expelled(epoch, out),
            Input::NeighboursSeen(neighbours) => self.on_neighbours(&neighbours, out),
            Input::SupportChanged | Input::LeaderSought => self.follow_support(out),
            Input::PlaceGranted { until } => self.take_place(until),
            Input::Flush => self.on_flush(out),
        }
        self.spread_elections();
    }

    /// Records that the replica is in use. A request to a follower suggests that the leader is down.
    fn note_use(&mut self, input: &Input<W>) {
        match input {
            Input::ProposeWrite { .. } | Input::ReadIndexQuery { .. } | Input::LeaderSought => {
                self.rest.last_used = self.now;
                self.pledged.has_doubts |= self.binding_pledge().is_some();
            }
            Input::RaftReceived { is_halted: true, from, .. } => {
                self.pledged.has_doubts |=
                    self.binding_pledge().is_some_and(|it| it.leader.id == from.id);
            }
            Input::RaftReceived { message, .. } => {
                // Entries that are already committed only show that this replica was behind.
                let mut new = message.entries.iter().filter(|entry| entry.index > message.commit);
                let has_data = new.any(|entry| !entry.data.is_empty());
                if has_data || !message.context.is_empty() && !is_vote_request(message) {
                    self.rest.last_used = self.now;
                }
            }
            _ => {}
        }
    }

    fn on_tick(&mut self, out: &mut Vec<Output<W>>) {
        if self.has_left() && self.snapshots.installing.is_none() {
            // The replica applied its own removal, but crashed before it was destroyed.
            return self.destroy(out);
        }
        self.set_priority();
        self.campaign_early();
        self.repeat_vote_requests();
        self.follow_support(out);
        if self.is_leader() {
            if !self.rest_as_leader() {
                self.node.tick();
            }
        } else {
            self.rest_as_follower();
            if self.may_campaign()
                && (self.binding_pledge().is_none() || planted!(PledgedCampaigns))
            {
                self.node.tick();
            } else {
                // Keep the election clock running so that this replica can still vote for another.
                self.node.raft.election_elapsed += 1;
            }
            self.send_notes(out);
        }
        self.expire_reads(out);
        if self.is_leader() {
            self.tick_leader(out);
        } else {
            self.forget_silent_leader();
        }
        if self.node.raft.leader_id != raft::INVALID_ID {
            self.leader_known = self.now;
        }
    }

    fn tick_leader(&mut self, out: &mut Vec<Output<W>>) {
        // PD's replies drive the steps of a merge.
        let is_merging = self.region().merge != Merge::None;
        if is_merging || self.now.since(self.last_report) >= self.options.report_interval {
            self.report_due = true;
        }
        match self.node.raft.lead_transferee {
            Some(target) => self.resend_timeout_now(target),
            None if self.lease.is_forfeited() => self.end_term(),
            None if self.must_step_down() => self.step_aside(false, out),
            None if self.needs_timed_lease() && !self.node.raft.has_pending_conf() => {
                self.forfeit_lease(out);
                self.end_term();
            }
            None => self.renew_idle_lease(),
        }
    }

    fn on_message(
        &mut self,
        from: Peer,
        epoch: RegionEpoch,
        (message, note): (Message, PledgeNote),
        out: &mut Vec<Output<W>>,
    ) {
        if self.region().peer(from.id).is_none() {
            let is_older = epoch.conf_ver < self.region().epoch.conf_ver;
            if is_older && !self.region().peers.is_empty() && is_campaign(&message) {
                out.push(Output::Tombstone(from));
                return;
            }
            self.unknown_peers.insert(from.id, from);
        }
        let term = Term(message.term);
        let is_leader_message =
            matches!(message.get_msg_type(), MessageType::MsgAppend | MessageType::MsgHeartbeat);
        if self.is_leader() && message.get_msg_type() == MessageType::MsgRequestPreVote {
            // The candidate may not know of this leader, which sends no heartbeats while it rests.
            self.ping();
        }
        self.step_message(message, out);
        if is_leader_message {
            self.after_leader_message(from, term, note);
        }
    }

    fn step_message(&mut self, message: Message, out: &mut Vec<Output<W>>) {
        let Some(mut message) = self.filter_vote_request(message, out) else { return };
        let is_refused = is_vote_request(&message) && !self.may_vote()
            || message.get_msg_type() == MessageType::MsgTimeoutNow && !self.may_campaign()
            || self.would_abandon_leader(&message)
            || self.lacks_memory_for(&message);
        if is_refused {
            return;
        }
        if self.halted && !self.filter_while_halted(&mut message) {
            return;
        }
        if !self.halted && self.is_overrun() {
            message.mut_entries().clear();
        }
        // Only the leader's own contexts confirm reads (see `read.rs`). Snapshots arrive with their
        // files as a separate input.
        if matches!(
            message.get_msg_type(),
            MessageType::MsgReadIndex | MessageType::MsgPropose | MessageType::MsgSnapshot
        ) {
            return;
        }
        if message.get_msg_type() == MessageType::MsgTimeoutNow {
            self.received_lead_from = Some((PeerId(message.from), Term(message.term).next()));
        }
        // No response is needed if raft-rs rejects the message (unknown sender, stale term, or the
        // empty message sent for a quarantined replica).
        let _ = self.node.step(message);
    }

    fn on_unreachable(&mut self, store: StoreId) {
        if let Some(peer) = self.region().peer_on(store) {
            self.node.report_unreachable(peer.id.get());
        }
    }

    fn on_expelled(&mut self, epoch: RegionEpoch, out: &mut Vec<Output<W>>) {
        let is_newer = epoch.conf_ver > self.region().epoch.conf_ver;
        // The log may hold a split that a crash undid, whose children are still members.
        let has_replayed = self.halted || self.applied >= self.replay_to;
        // Apply finishes any snapshot installation before it removes the data.
        if is_newer && has_replayed && !self.is_leader() {
            self.destroy(out);
        }
    }

    fn on_cut_log(&mut self, durable: LogIndex, is_nearly_full: bool, out: &mut Vec<Output<W>>) {
        let durable = durable.min(self.applied);
        let kept = self.kept_after(durable);
        self.node.mut_store().shorten_retention(false);
        let for_snapshots = if is_nearly_full { 0 } else { self.options.log_after_snapshot };
        let oldest = self.node.store().before_last(for_snapshots, durable);
        let needed = self.needed_after_snapshots(kept, oldest, out);
        let needed = needed.filter(|_| !planted!(SnapshotsOutrun)).unwrap_or(durable);
        let through = durable.min(self.held_by_all().max(kept)).min(needed);
        // A frozen replica must not need a snapshot: its target may be about to absorb it.
        let frozen = self.region().merge.handover().map(|it| LogIndex(it.frozen_at.get() - 1));
        let through = frozen.map_or(through, |last| through.min(last));
        let (truncated, _) = self.node.store().truncated();
        if through > truncated && self.node.mut_store().compact(through).is_ok() {
            out.push(Output::Compact(self.node.store().truncated()));
        }
    }

    /// Returns the index after which entries up to `end` are kept for slow replicas.
    fn kept_after(&self, end: LogIndex) -> LogIndex {
        let CoreOptions { log_keep_entries, log_keep_bytes, .. } = self.options;
        self.node.store().keeping(log_keep_entries, log_keep_bytes, end)
    }

    /// Returns the last entry that every replica is known to have.
    fn held_by_all(&self) -> LogIndex {
        // Only the leader knows which entries the others lack, and this replica may lead next.
        let matched = self.node.raft.prs().iter().map(|(_, progress)| progress.matched).min();
        LogIndex(matched.filter(|_| self.is_leader()).unwrap_or(0))
    }

    /// Returns the Region's start key if `message` may be the first that its receiver's Store gets,
    /// or if that Store may have lost the receiver. Without the key, a Store cannot tell a lost replica
    /// from one that a split is about to create again.
    pub fn start_key_for(&self, message: &Message) -> Option<Key> {
        let is_unheard = self.is_leader() && self.matched_by(PeerId(message.to)) == 0;
        let is_first = is_vote_request(message) || (is_unheard && !is_response(message));
        let (down, ..) = &self.reported_trouble;
        // Only a heartbeat shows that the receiver has acknowledged entries, and must not start empty.
        let may_be_lost = message.get_msg_type() == MessageType::MsgHeartbeat
            && down.contains(&PeerId(message.to));
        (is_first || may_be_lost).then(|| self.region().range.start.clone())
    }

    fn has_left(&self) -> bool {
        self.region().peer(self.me.id).is_none() && !self.region().peers.is_empty()
    }

    fn is_leader(&self) -> bool {
        self.node.raft.state == StateRole::Leader
    }

    /// Returns the applied descriptor.
    pub fn region(&self) -> &Region {
        self.node.store().region()
    }

    fn term(&self) -> Term {
        Term(self.node.raft.term)
    }

    fn leader(&self) -> Option<Peer> {
        let id = PeerId(self.node.raft.leader_id);
        self.region().peer(id).or_else(|| self.unknown_peers.get(&id).copied())
    }

    fn not_leader(&self) -> RegionError {
        let leader = self.leader().filter(|peer| peer.id != self.me.id);
        RegionError::NotLeader { region: self.region().id, leader }
    }
}

fn is_vote_request(message: &Message) -> bool {
    matches!(message.get_msg_type(), MessageType::MsgRequestVote | MessageType::MsgRequestPreVote)
}

fn is_response(message: &Message) -> bool {
    matches!(
        message.get_msg_type(),
        MessageType::MsgAppendResponse
            | MessageType::MsgHeartbeatResponse
            | MessageType::MsgRequestVoteResponse
            | MessageType::MsgRequestPreVoteResponse
    )
}

fn is_campaign(message: &Message) -> bool {
    is_vote_request(message) || message.get_msg_type() == MessageType::MsgTimeoutNow
}
