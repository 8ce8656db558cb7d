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
//! | `options.rs` | limits and timeouts |
//! | `tick.rs` | what happens with each tick |
//! | `receive.rs` | which Raft messages reach raft-rs |
//! | `propose.rs` | batching writes into entries, tracking proposals |
//! | `read.rs` | ReadIndex with leader-generated contexts, waiting for an applied index |
//! | `ready.rs` | turning raft-rs's Ready into outputs |
//! | `late_sync.rs` | applying committed entries before this replica has synced them |
//! | `elections.rs` | when a replica campaigns, votes and steps down |
//! | `pledges.rs` | pledges, and leases by support between Stores |
//! | `sleep.rs` | when an idle replica rests and sleeps, and how it wakes |
//! | `doze.rs` | which ticks a replica can do without |
//! | `defer.rs` | which messages can wait for its next input |
//! | `admin.rs` | membership changes and leader transfer |
//! | `ranges.rs` | proposing the steps of splits and merges |
//! | `snapshots.rs` | requesting, sending, receiving and installing snapshots |
//! | `donors.rs`, `donate.rs` | snapshots that a follower sends for a far leader |
//! | `truncate.rs` | how much of the log is kept |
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
mod defer;
mod donate;
mod donors;
mod doze;
mod elections;
mod halted;
mod heard;
mod late_sync;
mod log_reader;
mod node;
mod options;
mod outline;
mod plausible;
mod pledges;
mod propose;
mod ranges;
mod read;
mod ready;
mod receive;
mod recording;
mod report;
mod room;
mod serde_raft;
mod snapshots;
mod tick;
mod truncate;

pub use io::{AppliedConfChange, ApplyOutcome, CommittedEntry, Delegate, Input, Output};
pub use log_reader::LogRead;
pub use options::CoreOptions;
pub(super) use plausible::MISSED_COMMIT;

use crate::support::SupportView;
use backlog::Backlog;
use doze::Doze;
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
use storage::{DurableState, PeerStorage};
use troupe_storage::raft_log::RaftLog;
use troupe_types::{
    Key, LogIndex, Moment, Peer, PeerId, RAFT_INIT_TERM, Region, RegionEpoch, RegionError, StoreId,
    Term,
};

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
    doze: Doze,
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
    /// The order to take over was held back; see `late_sync.rs`.
    is_transfer_delayed: bool,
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
            doze: Doze::default(),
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
            is_transfer_delayed: false,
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
        self.end_doze();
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
            Input::CommitQuery { deadline, waiter } => {
                self.on_await_committed(Reader { deadline, waiter }, out);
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
            Input::DistancesMeasured(far) => self.on_distances(&far, out),
            Input::DonorAnswered { order, answer } => self.on_donor_answered(order, answer, out),
            Input::SnapshotOrdered { order, round_trip, waiter } => {
                self.on_snapshot_ordered(order, round_trip, waiter, out);
            }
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
        self.note_if_overtaken();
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
