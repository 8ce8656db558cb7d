//! What [`replay`](crate::region_peer::replay) needs from the core: everything that a step
//! depends on besides its input.
use super::memory::EntryMemory;
use super::{LogRead, Output, RegionCore};
use crate::support::SupportView;
use raft::eraftpb::Message;
use std::sync::Arc;
use troupe_types::StoreId;

impl<W> RegionCore<W> {
    /// Returns whether the core can be saved now, with at most about `bytes` of entries and writes.
    /// Call before the first step or after a flush.
    pub fn can_be_saved(&self, bytes: u64) -> bool {
        let entries = self.node.store().held().bytes() + self.backlog.collected_bytes();
        self.snapshots.installing.is_none()
            && !self.node.has_unpersisted_snapshot()
            && entries + self.proposals.pending_bytes() <= bytes
    }

    /// Replaces the list of reads from the log. A live core adds to it, and a restored one reads from it.
    pub fn replace_log_reads(&self, reads: Option<Vec<LogRead>>) -> Option<Vec<LogRead>> {
        self.node.store().log.reads.replace(reads)
    }

    /// Returns the bytes of entries that all replicas on the Store hold.
    pub fn shared_memory(&self) -> u64 {
        self.node.store().held().memory().held()
    }

    /// Makes a restored core see `held` as its [`RegionCore::shared_memory`].
    pub fn assume_shared_memory(&mut self, held: u64) {
        self.share_memory(&EntryMemory::holding(self.options.log_memory, held));
    }

    /// Returns the view of support that the last step relied on.
    pub fn support_view(&self) -> &Arc<SupportView> {
        &self.support
    }

    /// Returns the Stores whose support may concern this replica, some of them more than once.
    pub fn known_stores(&self) -> impl Iterator<Item = StoreId> {
        let peers = self.region().peers.iter().chain(self.unknown_peers.values());
        let leader = self.pledged.current.map(|pledge| pledge.leader.store);
        peers.map(|peer| peer.store).chain(leader).chain(self.pledged.lost)
    }

    /// Returns a cheap hash of the core's position and a step's outputs, whatever their order.
    pub fn digest(&self, out: &[Output<W>]) -> u64 {
        let (raft, log) = (&self.node.raft, &self.node.raft.raft_log);
        let position = hash([log.last_index(), log.persisted, log.committed, self.applied.get()]);
        hash([raft.term, raft.vote, raft.state as u64, position, out.iter().map(of_output).sum()])
    }
}

fn of_output<W>(output: &Output<W>) -> u64 {
    hash(match output {
        Output::Persist { number, write } => [0, *number, write.entries.len() as u64],
        Output::Send(all) => [1, all.iter().map(|(_, message)| of_message(message)).sum(), 0],
        Output::Apply(entries) => [2, entries.len() as u64, 0],
        Output::InstallSnapshot { manifest, .. } => [3, manifest.index.get(), 0],
        Output::GenerateSnapshot(_) => [4, 0, 0],
        Output::SendSnapshot { message, .. } => [5, of_message(message), 0],
        Output::DiscardSnapshot(_) => [6, 0, 0],
        Output::Reply(_, result) => [7, result.is_ok().into(), 0],
        Output::Permit(_, index) => [8, index.get(), 0],
        Output::Describe(..) => [9, 0, 0],
        Output::Publish(it) => [10, it.may_serve.into(), it.region.epoch.version],
        Output::Lease(until) => [11, until.0, 0],
        Output::Backed(_) => [12, 0, 0],
        Output::Note(to, _) => [13, to.id.get(), 0],
        Output::Withdraw(store) => [14, store.get(), 0],
        Output::Compact((index, _)) => [15, index.get(), 0],
        Output::Report(it) => [16, it.down.len() as u64, it.pending.len() as u64],
        Output::Tombstone(to) => [17, to.id.get(), 0],
        Output::Destroy => [18, 0, 0],
        Output::Refuse { .. } => [19, 0, 0],
        Output::Role { .. } => [20, 0, 0],
        Output::AskDonor(donor, order) => [21, donor.id.get(), order.floor.get()],
    })
}

fn of_message(it: &Message) -> u64 {
    let entries = it.entries.len() as u64;
    hash([it.to, it.msg_type as u64, it.term, it.index, it.commit, it.reject.into(), entries])
}

/// Returns 28 bits, which take four bytes in a recording.
fn hash<const N: usize>(numbers: [u64; N]) -> u64 {
    let mix = |hash: u64, it: u64| (hash.rotate_left(5) ^ it).wrapping_mul(0x9E37_79B9_7F4A_7C15);
    numbers.into_iter().fold(1, mix) >> 36
}
