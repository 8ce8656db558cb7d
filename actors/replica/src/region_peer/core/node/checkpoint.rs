//! Saves and restores raft-rs's state through its public interface. Only a replay restores it.
//!
//! Two details are lost: the order in which raft-rs visits the replicas, and which of a new leader's
//! entries count towards `max_uncommitted_bytes`. A replay notices if either makes a difference.
use super::{CoreOptions, PeerStorage, RaftNode, Readies, serde_raft};
use raft::eraftpb::{Entry, HardState, Message};
use raft::{Inflights, Progress, ProgressState, Raft, ReadState, StateRole};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

#[derive(Serialize, Deserialize)]
struct SavedRaft {
    id: u64,
    #[serde(with = "serde_raft")]
    hard_state: HardState,
    #[serde(with = "serde_raft")]
    soft_state: (u64, StateRole),
    persisted: u64,
    applied: u64,
    /// The first index that is not in the storage, and the entries from there on.
    #[serde(with = "serde_raft")]
    unstable: (u64, Vec<Entry>),
    #[serde(with = "serde_raft")]
    messages: Vec<Message>,
    progress: Vec<(u64, SavedProgress)>,
    votes: Vec<(u64, bool)>,
    pending_reads: Vec<SavedRead>,
    confirmed_reads: Vec<(u64, Vec<u8>)>,
    lead_transferee: Option<u64>,
    pending_conf_index: u64,
    pending_request_snapshot: u64,
    priority: i64,
    uncommitted_bytes: usize,
    heartbeat_elapsed: usize,
    election_elapsed: usize,
    election_timeout: usize,
}

#[derive(Serialize, Deserialize)]
struct SavedProgress {
    matched: u64,
    next_idx: u64,
    committed_index: u64,
    #[serde(with = "serde_raft")]
    state: ProgressState,
    paused: bool,
    recent_active: bool,
    pending_snapshot: u64,
    pending_request_snapshot: u64,
    /// The last index of each message in flight.
    inflight: Vec<u64>,
    max_inflight: usize,
}

#[derive(Serialize, Deserialize)]
struct SavedRead {
    #[serde(with = "serde_raft")]
    request: Message,
    index: u64,
    acks: Vec<u64>,
}

impl Serialize for RaftNode {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        (&self.options, self.store(), &self.readies, SavedRaft::of(&self.raft)).serialize(to)
    }
}

impl<'de> Deserialize<'de> for RaftNode {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        let (options, storage, readies, raft): (CoreOptions, PeerStorage, Readies, SavedRaft) =
            Deserialize::deserialize(from)?;
        // With an empty log, raft-rs reads no entries while it is set up.
        let empty = storage.emptied_at(readies.released);
        let node = Self::new(options, raft.id, readies.released, empty);
        let mut node = node.map_err(serde::de::Error::custom)?;
        node.repeat_readies(readies, storage.hard_state());
        *node.mut_store() = storage;
        raft.restore(&mut node.raft);
        Ok(node)
    }
}

impl RaftNode {
    /// Makes a new node hand out Readies until it remembers what `readies` says.
    fn repeat_readies(&mut self, mut readies: Readies, last: &HardState) {
        let raft = &mut self.raw.raft.r;
        (raft.leader_id, raft.state) = readies.soft_state;
        (raft.term, raft.vote, raft.raft_log.committed) = (last.term, last.vote, last.commit);
        let mut hand_out = |last_entry: Option<(u64, u64)>| {
            let entry = last_entry.map(|(index, term)| Entry { index, term, ..Entry::default() });
            self.raw.raft.raft_log.unstable.entries.extend(entry);
            let ready = self.raw.ready();
            let number = ready.number();
            self.raw.advance_append_async(ready);
            number
        };
        hand_out(None);
        readies.unpersisted.iter_mut().for_each(|it| it.raw_number = hand_out(it.last_entry));
        self.readies = readies;
    }
}

impl SavedRaft {
    fn of(raft: &Raft<PeerStorage>) -> Self {
        let (log, reads) = (&raft.raft_log, &raft.read_only);
        let pending =
            reads.read_index_queue.iter().filter_map(|it| reads.pending_read_index.get(it));
        let pending = pending.map(|it| SavedRead {
            request: it.req.clone(),
            index: it.index,
            acks: it.acks.iter().copied().collect(),
        });
        Self {
            id: raft.id,
            hard_state: raft.hard_state(),
            soft_state: (raft.leader_id, raft.state),
            persisted: log.persisted,
            applied: log.applied,
            unstable: (log.unstable.offset, log.unstable.entries.clone()),
            messages: raft.msgs.clone(),
            progress: raft.prs().iter().map(|(id, it)| (*id, SavedProgress::of(it))).collect(),
            votes: raft.prs().votes().iter().map(|(id, vote)| (*id, *vote)).collect(),
            pending_reads: pending.collect(),
            confirmed_reads: raft
                .read_states
                .iter()
                .map(|it| (it.index, it.request_ctx.clone()))
                .collect(),
            lead_transferee: raft.lead_transferee,
            pending_conf_index: raft.pending_conf_index,
            pending_request_snapshot: raft.pending_request_snapshot,
            priority: raft.priority,
            uncommitted_bytes: raft.uncommitted_size(),
            heartbeat_elapsed: raft.heartbeat_elapsed(),
            election_elapsed: raft.election_elapsed,
            election_timeout: raft.randomized_election_timeout(),
        }
    }

    fn restore(self, raft: &mut Raft<PeerStorage>) {
        (raft.leader_id, raft.state) = self.soft_state;
        // These two counters have no setters.
        (0..self.heartbeat_elapsed).for_each(|_| _ = raft.tick());
        let data = vec![0; self.uncommitted_bytes].into();
        raft.maybe_increase_uncommitted_size(&[Entry { data, ..Entry::default() }]);

        (raft.term, raft.vote) = (self.hard_state.term, self.hard_state.vote);
        raft.msgs = self.messages;
        raft.lead_transferee = self.lead_transferee;
        raft.pending_conf_index = self.pending_conf_index;
        raft.pending_request_snapshot = self.pending_request_snapshot;
        raft.priority = self.priority;
        raft.election_elapsed = self.election_elapsed;
        raft.set_randomized_election_timeout(self.election_timeout);

        let log = &mut raft.raft_log;
        (log.committed, log.persisted, log.applied) =
            (self.hard_state.commit, self.persisted, self.applied);
        (log.unstable.offset, log.unstable.entries) = self.unstable;
        log.unstable.entries_size =
            log.unstable.entries.iter().map(raft::util::entry_approximate_size).sum();

        for (id, saved) in self.progress {
            if let Some(progress) = raft.mut_prs().get_mut(id) {
                *progress = saved.restore();
            }
        }
        self.votes.into_iter().for_each(|(id, vote)| raft.mut_prs().record_vote(id, vote));
        for SavedRead { request, index, acks } in self.pending_reads {
            raft.read_only.add_request(index, request, self.id);
            let context = raft.read_only.last_pending_request_ctx().unwrap_or_default();
            acks.into_iter().for_each(|id| _ = raft.read_only.recv_ack(id, &context));
        }
        let confirmed = self.confirmed_reads.into_iter();
        raft.read_states =
            confirmed.map(|(index, request_ctx)| ReadState { index, request_ctx }).collect();
    }
}

impl SavedProgress {
    fn of(progress: &Progress) -> Self {
        // The window reveals only its length, so empty a copy of it and then fill that.
        let (mut window, mut inflight) = (progress.ins.clone(), Vec::new());
        let mut index = progress.matched;
        while window.count() > 0 {
            window.free_to(index);
            inflight.resize(progress.ins.count() - window.count(), index);
            index += 1;
        }
        while !window.full() {
            window.add(0);
        }
        Self {
            matched: progress.matched,
            next_idx: progress.next_idx,
            committed_index: progress.committed_index,
            state: progress.state,
            paused: progress.paused,
            recent_active: progress.recent_active,
            pending_snapshot: progress.pending_snapshot,
            pending_request_snapshot: progress.pending_request_snapshot,
            inflight,
            max_inflight: window.count(),
        }
    }

    fn restore(self) -> Progress {
        let mut ins = Inflights::new(self.max_inflight.max(self.inflight.len()));
        self.inflight.into_iter().for_each(|index| ins.add(index));
        ins.set_cap(self.max_inflight);
        Progress {
            matched: self.matched,
            next_idx: self.next_idx,
            committed_index: self.committed_index,
            state: self.state,
            paused: self.paused,
            recent_active: self.recent_active,
            pending_snapshot: self.pending_snapshot,
            pending_request_snapshot: self.pending_request_snapshot,
            commit_group_id: 0,
            ins,
        }
    }
}
