//! Snapshots: requested when a replica is too far behind, sent as files, and installed in order
//! with the surrounding entries.
//!
//! Log writes are held back during an installation, because the log may be reset to the snapshot
//! only once the data is in place. After a crash in between, the next start repeats the
//! installation and resets the log to the applied index. Responses to the leader are held back too,
//! possibly for minutes, except for heartbeat responses: a leader gives up on a silent replica.
//!
//! A snapshot is useless without the entries that follow it. The leader keeps them from the start
//! of generation until the receiver is within the normal allowance for slow replicas. Otherwise
//! every snapshot of a busy Region would be stale on arrival and trigger another. Nothing is kept
//! while the request is still queued, since the snapshot will cover those entries. If the receiver
//! has not caught up after `log_after_snapshot` bytes, the log is truncated and it gets a new one.
//!
//! A snapshot is generated only if some receiver has space for it. Each message carries the largest
//! snapshot size that its sender can store, and generation starts as soon as that is enough.
use super::donate::Donation;
use super::donors::Donors;
use super::{LastContact, Output, RegionCore};
use crate::snapshot::{NoSnapshot, Receivers};
use raft::SnapshotStatus;
use raft::eraftpb::{Message, MessageType, SnapshotMetadata};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use troupe_types::error::UnknownReason;
use troupe_types::raft_message::SnapshotManifest;
use troupe_types::{LogIndex, Moment, Peer, PeerId, RAFT_INIT_TERM, RegionError, StoreId, Term};

/// A manifest and the directory that holds its files.
pub(super) type Files = (SnapshotManifest, PathBuf);

/// A snapshot that has been generated but not yet sent.
#[derive(Serialize, Deserialize)]
struct UnsentSnapshot {
    files: Files,
    at: Moment,
}

/// A replica that was sent a snapshot and is still far behind.
#[derive(Serialize, Deserialize)]
struct Receiver {
    /// The index of its snapshot, or the later index it has acknowledged since.
    has: LogIndex,
    /// The snapshot's index while it is in flight. The transfer is retried for several minutes,
    /// even if the replica is silent.
    sending: Option<LogIndex>,
    /// When the transfer started or, once complete, when it finished.
    since: Moment,
}

/// The state of the next snapshot that this leader will send.
#[derive(Serialize, Deserialize)]
enum NextSnapshot {
    /// `not_before` is the backoff after a failed generation.
    Idle {
        not_before: Moment,
    },
    Requested,
    /// Being generated at this index.
    Generating(LogIndex),
    /// Generated, but not yet sent to a replica.
    Ready(Box<UnsentSnapshot>),
}

impl Default for NextSnapshot {
    fn default() -> Self {
        Self::Idle { not_before: Moment(0) }
    }
}

impl NextSnapshot {
    fn is_in_progress(&self) -> bool {
        matches!(self, Self::Requested | Self::Generating(_))
    }

    fn index(&self) -> Option<LogIndex> {
        match self {
            Self::Idle { .. } | Self::Requested => None,
            Self::Generating(index) => Some(*index),
            Self::Ready(unsent) => Some(unsent.files.0.index),
        }
    }

    /// Takes the snapshot if it is ready and `is_match` accepts it.
    fn take_if(
        &mut self,
        is_match: impl FnOnce(&UnsentSnapshot) -> bool,
    ) -> Option<UnsentSnapshot> {
        match std::mem::take(self) {
            Self::Ready(unsent) if is_match(&unsent) => Some(*unsent),
            other => {
                *self = other;
                None
            }
        }
    }
}

#[derive(Serialize, Deserialize)]
pub(super) struct Snapshots<W> {
    next: NextSnapshot,
    /// Size of the last snapshot, or of one that was too large for every receiver.
    pub(super) bytes: u64,
    /// The local disk had too little space to generate the last snapshot.
    pub(super) lacks_room: bool,
    /// The last request was turned down, usually because others were ahead of it.
    was_refused: bool,
    catching_up: BTreeMap<PeerId, Receiver>,
    /// Replicas whose last snapshot was not delivered despite minutes of retries.
    pub(super) undelivered: BTreeSet<PeerId>,
    pub(super) donors: Donors,
    pub(super) donation: Option<Donation>,
    /// Snapshots received in this batch; raft-rs accepts at most one.
    incoming: Vec<Files>,
    /// `Some` during an installation, holding the outputs that wait for it.
    #[serde(skip, default = "Option::default")]
    pub(super) installing: Option<Vec<Output<W>>>,
    /// When the last heartbeat response was sent during an installation.
    answered: Moment,
}

impl<W> Default for Snapshots<W> {
    fn default() -> Self {
        Self {
            next: NextSnapshot::default(),
            bytes: 0,
            lacks_room: false,
            was_refused: false,
            catching_up: BTreeMap::new(),
            undelivered: BTreeSet::new(),
            donors: Donors::default(),
            donation: None,
            incoming: Vec::new(),
            installing: None,
            answered: Moment(0),
        }
    }
}

impl<W> Snapshots<W> {
    pub(super) fn is_idle(&self) -> bool {
        matches!(self.next, NextSnapshot::Idle { .. })
            && self.catching_up.is_empty()
            && self.incoming.is_empty()
            && self.installing.is_none()
            && self.donation.is_none()
            && self.donors.targets().next().is_none()
    }

    pub(super) fn is_generating(&self) -> bool {
        self.next.is_in_progress()
    }

    /// Returns the end of the backoff, unless a snapshot is under way.
    pub(super) fn not_before(&self) -> Option<Moment> {
        let NextSnapshot::Idle { not_before } = self.next else { return None };
        Some(not_before)
    }

    /// Returns when the last request may be repeated, if it was turned down.
    pub(super) fn refused_until(&self) -> Option<Moment> {
        self.not_before().filter(|_| self.was_refused)
    }

    /// Restores [`Snapshots::refused_until`] after sleep.
    pub(super) fn refuse_until(&mut self, not_before: Moment) {
        (self.next, self.was_refused) = (NextSnapshot::Idle { not_before }, true);
    }

    /// Handles a change in a replica's snapshot capacity from `before` to `now` bytes. Cancels the
    /// backoff if the last snapshot did not fit but now would.
    pub(super) fn note_room(&mut self, before: u64, now: u64) {
        if before < self.bytes
            && self.bytes <= now
            && let NextSnapshot::Idle { not_before } = &mut self.next
        {
            *not_before = Moment(0);
        }
    }
}

impl<W> RegionCore<W> {
    /// Requests a snapshot if a replica needs one and none is being generated. A replica that needs
    /// a later index than is applied here will repeat its request.
    pub(super) fn maybe_generate_snapshot(&mut self, out: &mut Vec<Output<W>>) {
        // Let requests accumulate during the backoff, so the next attempt lists every receiver.
        if self.snapshots.not_before().is_some_and(|until| self.now < until) {
            return;
        }
        let mut wanted = self.node.store().take_wanted();
        let has_donor = |id: &PeerId| self.snapshots.donors.targets().any(|it| it == *id);
        wanted.retain(|id, index| *index <= self.applied && !has_donor(id));
        let receivers = wanted.keys().filter_map(|id| self.region().peer(*id));
        let room = receivers.clone().map(|peer| self.disk_of(peer.id).snapshot).max().unwrap_or(0);
        let stores: Vec<StoreId> = receivers.map(|peer| peer.store).collect();
        let may_ask = self.is_leader() && !self.halted && !self.snapshots.next.is_in_progress();
        if stores.is_empty() || !may_ask {
            return;
        }
        // Any existing snapshot is older than what is needed now.
        self.discard_unsent_snapshot(out);
        let is_urgent = self.is_snapshot_urgent();
        self.request_generation(Receivers { stores, room, is_urgent }, out);
    }

    pub(super) fn request_generation(&mut self, to: Receivers, out: &mut Vec<Output<W>>) {
        self.snapshots.next = NextSnapshot::Requested;
        out.push(Output::GenerateSnapshot(to));
    }

    /// Returns whether the Region cannot commit until a replica has had a snapshot.
    pub(super) fn is_snapshot_urgent(&self) -> bool {
        !self.is_majority(|id| self.answers(id) && !self.needs_snapshot(id))
    }

    fn discard_unsent_snapshot(&mut self, out: &mut Vec<Output<W>>) {
        if let Some(unsent) = self.snapshots.next.take_if(|_| true) {
            self.node.mut_store().withdraw_snapshot();
            out.push(Output::DiscardSnapshot(unsent.files.1));
        }
    }

    /// Drops all outgoing snapshot state after a loss of leadership.
    pub(super) fn stop_sending_snapshots(&mut self, out: &mut Vec<Output<W>>) {
        self.discard_unsent_snapshot(out);
        self.snapshots.bytes = 0;
        self.snapshots.lacks_room = false;
        self.snapshots.catching_up.clear();
        self.snapshots.undelivered.clear();
        self.snapshots.donors = Donors::default();
    }

    /// Returns the index after which entries must be kept for snapshot receivers. Entries after
    /// `kept` are retained anyway, and entries up to `oldest` are never retained for a receiver.
    pub(super) fn needed_after_snapshots(
        &mut self,
        kept: LogIndex,
        oldest: LogIndex,
        out: &mut Vec<Output<W>>,
    ) -> Option<LogIndex> {
        // An unclaimed snapshot's receiver has died or has caught up from the log.
        let timeout = self.options.election_timeout();
        if let NextSnapshot::Ready(unsent) = &self.snapshots.next
            && self.now.since(unsent.at) > timeout
        {
            self.discard_unsent_snapshot(out);
        }
        let mut catching_up = std::mem::take(&mut self.snapshots.catching_up);
        catching_up.retain(|peer, receiver| {
            let Some(progress) = self.node.raft.prs().get(peer.get()) else { return false };
            let matched = LogIndex(progress.matched);
            receiver.has = receiver.has.max(matched);
            // Only the acknowledged index counts: a fresh snapshot may be stale once installed.
            let is_slow = matched < kept && receiver.has >= oldest;
            is_slow
                && (receiver.sending.is_some()
                    || self.time_since_contact(*peer) < self.options.down_after)
        });
        self.snapshots.catching_up = catching_up;
        let all = self.snapshots.catching_up.values().map(|receiver| receiver.has);
        all.chain(self.snapshots.next.index()).filter(|index| *index >= oldest).min()
    }

    pub(super) fn on_snapshot_begun(&mut self, index: LogIndex) {
        if self.snapshots.next.is_in_progress() {
            self.snapshots.next = NextSnapshot::Generating(index);
        }
    }

    pub(super) fn on_snapshot_generated(
        &mut self,
        result: Result<Files, NoSnapshot>,
        out: &mut Vec<Output<W>>,
    ) {
        if self.generates_donation() {
            self.snapshots.next = NextSnapshot::default();
            return self.on_donation_generated(result, out);
        }
        // The files of a snapshot in flight may be what is using the space.
        let sends = self.snapshots.catching_up.values().any(|receiver| receiver.sending.is_some());
        self.snapshots.lacks_room = self.is_leader() && !sends && result == Err(NoSnapshot::NoRoom);
        self.snapshots.was_refused = matches!(result, Err(NoSnapshot::NotNow | NoSnapshot::Failed));
        let (manifest, folder) = match result {
            Ok(files) => files,
            Err(why) => {
                if let NoSnapshot::TooLarge { bytes } = why {
                    self.snapshots.bytes = bytes;
                }
                let not_before = self.now.after(self.options.election_timeout());
                self.snapshots.next = NextSnapshot::Idle { not_before };
                return;
            }
        };
        if !self.is_leader() {
            self.snapshots.next = NextSnapshot::default();
            out.push(Output::DiscardSnapshot(folder));
            return;
        }
        self.snapshots.bytes = manifest.bytes();
        let mut not_for = self.without_room_for(manifest.bytes());
        not_for.extend(self.snapshots.donors.targets());
        self.node.mut_store().offer_snapshot(manifest.clone(), not_for);
        self.snapshots.next = NextSnapshot::Ready(Box::new(UnsentSnapshot {
            files: (manifest, folder),
            at: self.now,
        }));
    }

    /// Returns the replicas that need a snapshot but have no space for `bytes`. Empty if that is
    /// all of them: the size was then underestimated, and the receiver decides.
    fn without_room_for(&self, bytes: u64) -> BTreeSet<PeerId> {
        let receivers = self.region().peers.iter().map(|peer| peer.id);
        let receivers = receivers.filter(|id| self.needs_snapshot(*id));
        let (with_room, without): (BTreeSet<_>, BTreeSet<_>) =
            receivers.partition(|id| self.disk_of(*id).snapshot >= bytes);
        if with_room.is_empty() { BTreeSet::new() } else { without }
    }

    pub(super) fn send_snapshot(&mut self, to: Peer, message: Message, out: &mut Vec<Output<W>>) {
        let index = message.get_snapshot().get_metadata().index;
        match self.snapshots.next.take_if(|unsent| unsent.files.0.index.get() == index) {
            Some(UnsentSnapshot { files: (manifest, folder), .. }) => {
                self.node.mut_store().withdraw_snapshot();
                self.keep_entries_for(to.id, manifest.index);
                out.push(Output::SendSnapshot { to, message, manifest, folder });
            }
            // Another replica took the snapshot, or a newer one replaced it. raft-rs will retry.
            None => self.node.report_snapshot(to.id.get(), SnapshotStatus::Failure),
        }
    }

    /// Keeps the entries after `index`, because a snapshot that reaches it is on its way to `peer`.
    pub(super) fn keep_entries_for(&mut self, peer: PeerId, index: LogIndex) {
        let receiver = Receiver { has: index, sending: Some(index), since: self.now };
        self.snapshots.catching_up.insert(peer, receiver);
    }

    /// Handles the end of a donor's attempt, which has delivered a snapshot at `sent` if there is one.
    pub(super) fn on_donation_ended(
        &mut self,
        to: PeerId,
        floor: LogIndex,
        sent: Option<LogIndex>,
    ) {
        let catching_up = &self.snapshots.catching_up;
        if catching_up.get(&to).is_some_and(|receiver| receiver.sending != Some(floor)) {
            return; // This leader has sent a snapshot of its own.
        }
        // The target's acknowledgement counts even if the donor's answer was lost.
        let matched = LogIndex(self.matched_by(to));
        let Some(has) = sent.or((matched >= floor).then_some(matched)) else {
            self.snapshots.catching_up.remove(&to);
            return;
        };
        self.snapshots.catching_up.insert(to, Receiver { has, sending: None, since: self.now });
        self.snapshots.undelivered.remove(&to);
        if let Some(progress) = self.node.raft.mut_prs().get_mut(to.get()).filter(|_| matched < has)
        {
            // raft-rs then probes after the snapshot, as if it had sent it.
            progress.become_snapshot(has.get());
            self.node.report_snapshot(to.get(), SnapshotStatus::Finish);
        }
    }

    /// Handles the delivery, or final failure, of the snapshot at `index`.
    pub(super) fn on_snapshot_sent(&mut self, to: PeerId, index: LogIndex, ok: bool) {
        if self.note_donation_sent(to, index, ok) {
            return;
        }
        if let Some(receiver) = self.snapshots.catching_up.get_mut(&to) {
            if receiver.sending != Some(index) {
                return; // It was sent in an earlier term, and another one is in flight.
            }
            (receiver.sending, receiver.since) = (None, self.now);
        }
        let status = if ok { SnapshotStatus::Finish } else { SnapshotStatus::Failure };
        if ok {
            self.snapshots.undelivered.remove(&to);
        } else {
            self.snapshots.catching_up.remove(&to);
            self.snapshots.undelivered.insert(to);
        }
        self.node.report_snapshot(to.get(), status);
    }

    pub(super) fn on_snapshot_received(
        &mut self,
        from: Peer,
        message: Message,
        files: Files,
        out: &mut Vec<Output<W>>,
    ) {
        if let Some(why) = self.invalid_snapshot_reason(from.id, &message, &files.0) {
            out.push(Output::Refuse { from: from.id, why });
            out.push(Output::DiscardSnapshot(files.1));
            return;
        }
        let room = self.disk_of(from.id);
        self.last_contact.insert(from.id, LastContact::new(self.now, false, room));
        if self.region().peer(from.id).is_none() {
            self.unknown_peers.insert(from.id, from);
        }
        if self.snapshots.installing.is_some() {
            out.push(Output::DiscardSnapshot(files.1));
            return;
        }
        self.snapshots.incoming.push(files);
        self.step_snapshot(from.id, message);
    }

    /// Starts installing the snapshot that raft-rs accepted. Returns the point to reset the log to.
    pub(super) fn accept_snapshot(
        &mut self,
        metadata: &SnapshotMetadata,
        out: &mut Vec<Output<W>>,
    ) -> Option<(LogIndex, Term)> {
        let is_match = |(manifest, _): &Files| {
            (manifest.index.get(), manifest.term.get()) == (metadata.index, metadata.term)
        };
        let at = self.snapshots.incoming.iter().position(is_match);
        let at = at.expect("invariant: raft-rs accepts only a received snapshot");
        let (manifest, folder) = self.snapshots.incoming.swap_remove(at);
        assert!(manifest.index >= self.applied, "the snapshot is older than the applied index");
        let lost = self.proposals.on_snapshot(manifest.index);
        let error = RegionError::OutcomeUnknown { why: UnknownReason::Snapshot };
        out.extend(lost.into_iter().map(|w| Output::Reply(w, Err(error.clone()))));
        self.node.mut_store().reset_to(&manifest);
        self.recover_from_halt();
        self.backlog.skip_to(manifest.index);
        let start = (manifest.index, manifest.term);
        self.snapshots.installing = Some(Vec::new());
        out.push(Output::InstallSnapshot { manifest, folder });
        Some(start)
    }

    /// During an installation, sends the latest heartbeat response in `answers` without waiting.
    ///
    /// The response says nothing about the log. It only promises not to vote for another replica
    /// for an election timeout, which `may_vote` upholds after a crash unless the durable term is
    /// still the initial one. At most one is sent per tick, because each makes the leader re-send
    /// the first entries after the snapshot.
    pub(super) fn respond_to_heartbeats(
        &mut self,
        answers: &mut Vec<Message>,
        out: &mut Vec<Output<W>>,
    ) {
        if self.snapshots.installing.is_none() || self.durable_term <= RAFT_INIT_TERM {
            return;
        }
        let is_match =
            |answer: &mut Message| answer.get_msg_type() == MessageType::MsgHeartbeatResponse;
        let mut last = answers.extract_if(.., is_match).last();
        if let Some(last) = last.as_mut().filter(|it| it.term != self.durable_term.get()) {
            // Renew no lease in an unpersisted term: after a crash, this replica could vote at once.
            last.clear_context();
        }
        if self.now.since(self.snapshots.answered) >= self.options.tick {
            self.snapshots.answered = self.now;
            self.send(last.into_iter().collect(), out);
        }
    }

    /// Returns whether `peer` has disk space for a snapshot as large as the last one.
    pub(super) fn takes_last_snapshot(&self, peer: PeerId) -> bool {
        self.disk_of(peer).snapshot >= self.snapshots.bytes
    }

    /// Returns whether `peer`, with match index `matched`, has yet to install a snapshot sent to it.
    pub(super) fn is_installing(&self, peer: PeerId, matched: u64) -> bool {
        self.snapshots.catching_up.get(&peer).is_some_and(|receiver| matched < receiver.has.get())
    }

    /// Stops tracking `peer`'s snapshot if a heartbeat response shows that it was not installed,
    /// for example because the disk filled up. During an installation, responses report the
    /// snapshot's index as committed unless they were delayed.
    pub(super) fn note_refused_snapshot(&mut self, peer: PeerId, message: &Message) {
        let timeout = self.options.election_timeout();
        let is_refused = |receiver: &Receiver| {
            receiver.sending.is_none()
                && self.now.since(receiver.since) >= timeout
                && message.commit < receiver.has.get()
        };
        if message.get_msg_type() == MessageType::MsgHeartbeatResponse
            && self.is_installing(peer, self.matched_by(peer))
            && self.snapshots.catching_up.get(&peer).is_some_and(is_refused)
        {
            self.snapshots.catching_up.remove(&peer);
        }
    }

    /// Discards the received snapshots that raft-rs did not accept.
    pub(super) fn drop_refused_snapshots(&mut self, out: &mut Vec<Output<W>>) {
        let refused = std::mem::take(&mut self.snapshots.incoming);
        out.extend(refused.into_iter().map(|(_, folder)| Output::DiscardSnapshot(folder)));
    }

    pub(super) fn on_snapshot_installed(
        &mut self,
        index: LogIndex,
        term: Term,
        out: &mut Vec<Output<W>>,
    ) {
        let held = self.snapshots.installing.take();
        out.extend(held.expect("invariant: one snapshot is installed at a time"));
        self.applied = index;
        self.applied_term = term;
        self.note_applied();
        self.on_backlog_applied(out);
        self.permit_reads(out);
        self.unknown_peers.clear();
    }
}
