//! raft-rs's state machine, in a form that can be saved and restored for a replay.
//!
//! raft-rs offers neither, and keeps part of its state private. [`RaftNode`] tracks that part as it
//! hands out Readies, and `node/checkpoint.rs` drives a new node into the same state.
use super::storage::PeerStorage;
use super::{CoreOptions, serde_raft};
use raft::{RawNode, Ready, StateRole};
use serde::{Deserialize, Serialize};
use std::collections::VecDeque;
use std::ops::{Deref, DerefMut};

mod checkpoint;

pub(super) struct RaftNode {
    raw: RawNode<PeerStorage>,
    options: CoreOptions,
    readies: Readies,
}

/// What raft-rs remembers about its Readies.
#[derive(Clone, Default, Serialize, Deserialize)]
struct Readies {
    count: u64,
    /// The leader and this replica's role, as of the last Ready.
    #[serde(with = "serde_raft")]
    soft_state: (u64, StateRole),
    /// The last committed entry that a Ready has contained.
    released: u64,
    unpersisted: VecDeque<Unpersisted>,
}

#[derive(Clone, Serialize, Deserialize)]
struct Unpersisted {
    number: u64,
    /// Differs from `number` in a restored node, where raft-rs counts from 1 again.
    raw_number: u64,
    /// Index and term.
    last_entry: Option<(u64, u64)>,
    has_snapshot: bool,
}

impl RaftNode {
    pub(super) fn new(
        options: CoreOptions,
        id: u64,
        applied: u64,
        storage: PeerStorage,
    ) -> raft::Result<Self> {
        let election = usize::try_from(options.election_ticks).unwrap_or(usize::MAX);
        let config = raft::Config {
            id,
            election_tick: election,
            heartbeat_tick: usize::try_from(options.heartbeat_ticks).unwrap_or(1),
            min_election_tick: election,
            max_election_tick: election * 2,
            applied,
            max_size_per_msg: options.max_message_bytes,
            max_inflight_msgs: options.max_inflight_messages,
            check_quorum: true,
            pre_vote: true,
            // With batching, raft-rs 0.7 adds re-sent entries to a queued empty append, however far
            // ahead that append's index is. The follower then acknowledges an entry it does not
            // have, and the leader commits it.
            batch_append: false,
            skip_bcast_commit: true,
            max_uncommitted_size: options.max_uncommitted_bytes,
            max_committed_size_per_ready: options.max_message_bytes * 4,
            ..raft::Config::default()
        };
        let raw = RawNode::new(&config, storage, &slog::Logger::root(slog::Discard, slog::o!()))?;
        Ok(Self { raw, options, readies: Readies { released: applied, ..Readies::default() } })
    }

    /// Returns the next Ready and its number.
    pub(super) fn ready(&mut self) -> (u64, Ready) {
        let (ready, readies) = (self.raw.ready(), &mut self.readies);
        let committed = ready.committed_entries().last().map_or(0, |entry| entry.index);
        readies.released =
            readies.released.max(committed).max(ready.snapshot().get_metadata().index);
        readies.soft_state = (self.raw.raft.leader_id, self.raw.raft.state);
        readies.count += 1;
        readies.unpersisted.push_back(Unpersisted {
            number: readies.count,
            raw_number: ready.number(),
            last_entry: ready.entries().last().map(|entry| (entry.index, entry.term)),
            has_snapshot: !ready.snapshot().is_empty(),
        });
        (readies.count, ready)
    }

    /// Records that all Readies up to `number` are durable.
    pub(super) fn on_persist_ready(&mut self, number: u64) {
        let unpersisted = &mut self.readies.unpersisted;
        let durable = unpersisted.partition_point(|it| it.number <= number);
        if let Some(last) = unpersisted.drain(..durable).next_back() {
            self.raw.on_persist_ready(last.raw_number);
        }
    }

    /// Returns the last committed entry that raft-rs has released. It is durable, unless it is the
    /// index of a snapshot.
    pub(super) fn released(&self) -> u64 {
        self.readies.released
    }

    /// Returns whether a snapshot has been accepted and is not durable yet.
    pub(super) fn has_unpersisted_snapshot(&self) -> bool {
        self.raw.snap().is_some() || self.readies.unpersisted.iter().any(|it| it.has_snapshot)
    }
}

impl Deref for RaftNode {
    type Target = RawNode<PeerStorage>;

    fn deref(&self) -> &Self::Target {
        &self.raw
    }
}

impl DerefMut for RaftNode {
    fn deref_mut(&mut self) -> &mut Self::Target {
        &mut self.raw
    }
}
