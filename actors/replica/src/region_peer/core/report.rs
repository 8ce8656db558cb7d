//! Region reports for PD, and replies to status queries.
use super::{Output, RegionCore};
use raft::ProgressState;
use troupe_types::census::{BEHIND_ENTRIES, Standing};
use troupe_types::pd::RegionReport;
use troupe_types::request::PeerStatus;
use troupe_types::{LogIndex, Peer, PeerId, PeerRole};

/// A replica that lacks few entries, but more bytes than this, would also hold up a write.
const BEHIND_BYTES: u64 = 16 << 20;

impl<W> RegionCore<W> {
    /// Returns the reply to a status query.
    pub fn status(&self) -> PeerStatus {
        let log = &self.node.raft.raft_log;
        let matched = if self.is_leader() { self.matched() } else { Vec::new() };
        PeerStatus {
            region: self.region().clone(),
            peer: self.region().peer(self.me.id).unwrap_or(self.me),
            leader: self.leader(),
            term: self.term(),
            first_index: self.node.store().truncated().0.next(),
            last_index: LogIndex(log.last_index()),
            committed: LogIndex(log.committed),
            applied: self.applied,
            matched,
            lease_valid: self.is_leader() && (self.lease.is_valid(self.now) || self.is_backed()),
        }
    }

    fn matched(&self) -> Vec<(troupe_types::Peer, LogIndex)> {
        let progress = |id: PeerId| self.node.raft.prs().get(id.get());
        let peers = self.region().peers.iter();
        peers.filter_map(|p| Some((*p, LogIndex(progress(p.id)?.matched)))).collect()
    }

    /// Reports to PD if something has changed or the report interval has elapsed.
    pub(super) fn report(&mut self, out: &mut Vec<Output<W>>) {
        if !self.is_leader() || self.region().peers.is_empty() {
            return;
        }
        let without_room = self.without_room();
        let (down, pending) = (self.down(&without_room), self.pending());
        let lacks_room = self.snapshots.lacks_room && !pending.is_empty();
        let trouble = (down.clone(), pending.clone(), lacks_room);
        let is_due = self.report_due
            || self.now.since(self.last_report) >= self.options.report_interval
            || self.reported_trouble != trouble;
        if !is_due {
            return;
        }
        self.report_due = false;
        self.last_report = self.now;
        self.reported_trouble = trouble;
        // `self.me` has the role that the replica started with, which may be learner.
        let leader = self.region().peer(self.me.id).unwrap_or(self.me);
        let plain = RegionReport::new(self.region().clone(), leader, self.term());
        out.push(Output::Report(RegionReport { down, without_room, pending, lacks_room, ..plain }));
    }

    fn down(&self, without_room: &[PeerId]) -> Vec<PeerId> {
        let led_for = self.now.since(self.led_since);
        let is_down = |peer: &&Peer| {
            let id = peer.id;
            if id == self.me.id {
                return self.halted;
            }
            // A learner that has never answered may just have been added.
            let is_new = peer.role == PeerRole::Learner
                && !self.last_contact.contains_key(&id)
                && self.now.since(self.members_changed) < self.options.down_after;
            let is_silent =
                self.time_since_contact(id).min(led_for) >= self.options.down_after && !is_new;
            let gets_no_snapshot = without_room.contains(&id) || self.is_stranded(peer);
            is_silent || self.is_peer_halted(id) || gets_no_snapshot
        };
        self.region().peers.iter().filter(is_down).map(|peer| peer.id).collect()
    }

    /// Returns whether `peer` is a learner whose snapshot cannot be delivered. It should be moved
    /// to another Store.
    fn is_stranded(&self, peer: &Peer) -> bool {
        peer.role == PeerRole::Learner
            && self.snapshots.undelivered.contains(&peer.id)
            && self.is_far_behind(peer.id)
    }

    /// Returns the members that could not help to commit a write at once, if this replica leads.
    pub fn laggards(&self) -> Option<Vec<(PeerId, Standing)>> {
        let laggard = |peer: &Peer| Some((peer.id, self.lag_of(peer.id)?));
        self.is_leader().then(|| self.region().peers.iter().filter_map(laggard).collect())
    }

    fn lag_of(&self, id: PeerId) -> Option<Standing> {
        if id == self.me.id {
            return self.halted.then_some(Standing::Stuck);
        }
        let (log, matched) = (self.node.store(), LogIndex(self.matched_by(id)));
        let committed = LogIndex(self.node.raft.raft_log.committed);
        let lacks_much = || {
            self.is_far_behind(id)
                || !log.knows_sizes_after(matched)
                || log.bytes_between(matched, committed) > BEHIND_BYTES
        };
        if self.is_peer_halted(id) || self.withholds_entries_from(id) {
            Some(Standing::Stuck)
        } else if matched == LogIndex(0) && !self.has_asked_for_snapshot(id) && self.is_new_leader()
        {
            Some(Standing::Unconfirmed)
        } else if matched < committed && lacks_much() {
            Some(if self.without_room().contains(&id) { Standing::Stuck } else { Standing::Behind })
        } else {
            self.reported_trouble.0.contains(&id).then_some(Standing::Unconfirmed)
        }
    }

    pub(super) fn pending(&self) -> Vec<PeerId> {
        let is_behind = |id: &PeerId| self.is_far_behind(*id) || self.withholds_entries_from(*id);
        self.region().peers.iter().map(|p| p.id).filter(is_behind).collect()
    }

    /// Returns whether `peer` lacks many entries, or any that this leader has truncated.
    pub(super) fn is_far_behind(&self, peer: PeerId) -> bool {
        let committed = self.node.raft.raft_log.committed;
        self.node.raft.prs().get(peer.get()).is_none_or(|progress| {
            progress.state == ProgressState::Snapshot
                || progress.matched + BEHIND_ENTRIES < committed
                || self.needs_snapshot(peer)
        })
    }

    /// Returns whether `peer` lacks entries that this leader has truncated.
    pub(super) fn needs_snapshot(&self, peer: PeerId) -> bool {
        self.matched_by(peer) < self.node.store().truncated().0.get()
    }
}
